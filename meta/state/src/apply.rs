//! Applies one command: from the bytes of a log entry to its outcome.
//!
//! Each change checks all its rules before it modifies anything, so a refused command changes
//! nothing. An accepted one raises the epoch if, and only if, proxies can see a difference.

use super::limits::COMMAND_BYTES_MAX;
use super::refusal::Refusal;
use super::{State, amendments, changes, migration, topology, users, version};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::outcome::{Accepted, Refused, Result as Answer};
use prost::Message;

impl State {
    /// Applies the log entry at `index`. It takes a [`Command`](pb::Command) and returns an
    /// [`Outcome`](pb::Outcome), both encoded as bytes.
    pub fn apply(&mut self, index: u64, command: &[u8]) -> Vec<u8> {
        let outcome = match decode(command) {
            Ok(command) => self.apply_command(index, &command),
            Err(refusal) => self.refused(index, refusal),
        };
        outcome.encode_to_vec()
    }

    /// Like [`apply`](Self::apply), for a decoded command.
    pub fn apply_command(&mut self, index: u64, command: &pb::Command) -> pb::Outcome {
        self.follow_v2(index, command);
        let command = migration::as_read(version::of_command(&self.data, command), command);
        match self.run(index, &command) {
            Ok(outcome) => outcome,
            Err(refusal) => self.refused(index, refusal),
        }
    }

    /// The data as it would be after a change. Changes nothing.
    ///
    /// # Errors
    /// The change would be refused.
    pub fn after(&self, change: &Change) -> Result<pb::State, Refusal> {
        self.check_product(change)?;
        amendments::check(&self.data, change)?;
        let mut data = self.data.clone();
        migration::make(&mut data, change, 0)?;
        Ok(data)
    }

    fn check_product(&self, change: &Change) -> Result<(), Refusal> {
        let created = !self.data.product.is_empty() || matches!(change, Change::ProductCreate(_));
        Refusal::unless(created, Code::NoProduct, || {
            "this metadata group has no product yet: try again, a member creates it as soon as \
             there is a leader"
                .into()
        })
    }

    fn refused(&self, index: u64, Refusal { code, message }: Refusal) -> pb::Outcome {
        let result = Some(Answer::Refused(Refused { code: code.into(), message }));
        pb::Outcome { index, epoch: self.data.epoch, result }
    }

    fn run(&mut self, index: u64, command: &pb::Command) -> Result<pb::Outcome, Refusal> {
        version::check(&self.data, command)?;
        let change = command.change.as_ref().ok_or_else(|| {
            Refusal::new(Code::Malformed, "the command names no change: report it")
        })?;
        if let Some(outcome) = self.first_outcome(command, change)? {
            return Ok(outcome);
        }
        self.check_epoch(command.expect_epoch)?;
        self.check_product(change)?;
        let is_step = amendments::check_step(&self.data, command)?;
        if !is_step {
            amendments::check(&self.data, change)?;
        }
        let (before, order_before) = (self.data.version, self.data.order_last);
        let proxy_id = version::make(&mut self.data, command, change)?;
        if !is_step {
            amendments::amend(&mut self.data, change, order_before);
        }
        if self.data.version != before {
            self.retries.forget_times();
            self.as_v2 = None;
        }
        if changes::may_be_seen_by_proxies(change) {
            self.renew_topology(change);
        }
        self.remember(index, command, change, proxy_id);
        if matches!(change, Change::ProductCreate(_)) && self.as_v2.is_none() {
            self.as_v2 = self.read_as_v2();
        }
        let result = Some(Answer::Accepted(Accepted { proxy_id }));
        Ok(pb::Outcome { index, epoch: self.data.epoch, result })
    }

    /// The first outcome of this request, if it has run before.
    fn first_outcome(
        &self,
        command: &pb::Command,
        change: &Change,
    ) -> Result<Option<pb::Outcome>, Refusal> {
        let found = self.retries.get(command.client, command.request);
        let Some(first) = found.filter(|_| command.client != 0) else { return Ok(None) };
        Refusal::unless(first.change_crc == crc(change), Code::RequestReused, || {
            format!(
                "request {:016x}-{:016x} was a different change: use a new id for each change",
                command.client, command.request
            )
        })?;
        let result = Some(Answer::Accepted(Accepted { proxy_id: first.proxy_id }));
        Ok(Some(pb::Outcome { index: first.index, epoch: first.epoch, result }))
    }

    fn check_epoch(&self, expected: u64) -> Result<(), Refusal> {
        let epoch = self.data.epoch;
        Refusal::unless(expected == 0 || expected == epoch, Code::EpochConflict, || {
            format!("the topology is at epoch {epoch}, not {expected}: read it again, then decide")
        })
    }

    fn renew_topology(&mut self, change: &Change) {
        let mut topology = topology::of(&self.data);
        if topology.moves.is_some() != self.topology.moves.is_some() {
            // No epoch begins because the rules of version 1 for moves come or go.
            self.topology.moves = topology.moves.map(|_| migration::v1::default_move_rules());
        }
        if topology != self.topology {
            self.data.epoch += 1;
            topology.epoch = self.data.epoch;
            self.topology = topology;
            if !matches!(change, Change::UsersChange(_)) {
                self.epoch_before_users = self.data.epoch;
            }
        }
    }

    fn remember(&mut self, index: u64, command: &pb::Command, change: &Change, proxy_id: u64) {
        if command.client == 0 {
            return;
        }
        self.retries.push(pb::Remembered {
            client: command.client,
            request: command.request,
            change_crc: crc(change),
            time_unix_ms: self.data.time_unix_ms,
            index,
            epoch: self.data.epoch,
            proxy_id,
        });
    }
}

fn decode(bytes: &[u8]) -> Result<pb::Command, Refusal> {
    Refusal::unless(bytes.len() <= COMMAND_BYTES_MAX, Code::Malformed, || {
        format!("the command is longer than {COMMAND_BYTES_MAX} bytes: report it")
    })?;
    pb::Command::decode(bytes).map_err(|error| {
        Refusal::new(Code::Malformed, format!("the command cannot be read ({error}): report it"))
    })
}

/// The checksum of what the client requested. Values that the leader adds may differ in a retry.
fn crc(change: &Change) -> u32 {
    let asked = match change {
        Change::ServerAdd(add) => {
            Change::ServerAdd(pb::ServerAdd { run_id: String::new(), ..add.clone() })
        }
        Change::ServerSetAddress(set) => {
            Change::ServerSetAddress(pb::ServerSetAddress { run_id: String::new(), ..set.clone() })
        }
        Change::SpareAdd(add) => {
            Change::SpareAdd(pb::SpareAdd { expendable_run: String::new(), ..add.clone() })
        }
        Change::GroupSyncBegin(begin) => {
            Change::GroupSyncBegin(pb::GroupSyncBegin { run_id: String::new(), ..begin.clone() })
        }
        Change::SlotActionCreate(create) => Change::SlotActionCreate(pb::SlotActionCreate {
            must_fit: Vec::new(),
            ..create.clone()
        }),
        Change::PlacementEdit(edit) => {
            Change::PlacementEdit(pb::PlacementEdit { must_fit: Vec::new(), ..edit.clone() })
        }
        // Members of release 0.4 do not know these, and must compute the same.
        Change::GroupPromoteAdvance(step) => Change::GroupPromoteAdvance(pb::GroupPromoteAdvance {
            keys: None,
            is_cache: false,
            ..*step
        }),
        Change::StateRestore(restore) => {
            Change::StateRestore(pb::StateRestore { backup: restore.backup.clone(), check: None })
        }
        // Backups have these checksums, which would confirm a guessed password.
        Change::UsersChange(_) => {
            let mut hidden = change.clone();
            users::hide_passwords(&mut hidden);
            hidden
        }
        other => other.clone(),
    };
    let mut bytes = Vec::with_capacity(asked.encoded_len());
    asked.encode(&mut bytes);
    crc32fast::hash(&bytes)
}
