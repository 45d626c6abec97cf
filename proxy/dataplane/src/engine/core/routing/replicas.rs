//! Reads that replicas cannot answer.
//!
//! A replica that is loading its data replies with an error. So does one that has lost its master
//! and may not return old data. Such a replica gets no reads for a while, and the read goes to the
//! master. A replica that has not replied for a moment gets no further reads until it does. When it
//! stays silent or its connection is lost, its reads are [sent again](super::resend).
//!
//! A read is moved only if the session has nothing else in flight, so that it cannot overtake
//! another request. Otherwise the client gets the error, or waits for the replica.

use super::walk::tags_of_script;
use crate::command;
use crate::engine::core::{Body, Core, InFlight, Kind, Location, runs_script};
use crate::ids::BackendId;
use crate::resp::Request;
use crate::resp::request::{Parsed, Progress, parse};
use crate::slots::SlotSet;
use codis_conventions::server_errors::Condition;

/// How long a replica that cannot answer gets no reads, in microseconds.
const BACKOFF_US: u64 = 1_000_000;
/// A replica that has been silent for this long while a request waits gets no more reads, in
/// microseconds.
const SLOW_US: u64 = 100_000;

impl Core {
    /// Whether a replica's connection can be used for reads now.
    pub(super) fn can_read(&self, backend: BackendId) -> bool {
        let target = &self.backends[backend];
        let (waits_us, _) = target.waits_us(self.now_us);
        target.times.backoff_until_us <= self.now_us
            && waits_us.is_none_or(|waits_us| waits_us < SLOW_US)
            && self.is_fit(target.server)
    }

    /// Sends a read that a replica has refused to the master. Returns whether it did.
    #[cold]
    pub(crate) fn retry_at_master(
        &mut self,
        backend: BackendId,
        entry: &InFlight,
        reply: &[u8],
    ) -> bool {
        let replica = &mut self.backends[backend];
        let is_refused = || {
            matches!(Condition::of_reply(reply), Some(Condition::Loading | Condition::MasterDown))
        };
        if !replica.replica || !is_refused() {
            return false;
        }
        replica.times.backoff_until_us = self.now_us + BACKOFF_US;
        self.read_at_master(backend, entry)
    }

    /// Sends the reads that a silent replica has to the master, as far as they can be moved. The
    /// replica's replies to them are dropped.
    pub(crate) fn move_reads_to_master(&mut self, backend: BackendId) {
        // The first one may have a part of its reply.
        let first = usize::from(!self.backends[backend].is_between_pieces());
        for place in first..self.backends[backend].in_flight.len() {
            let entry = self.backends[backend].in_flight[place];
            if self.read_at_master(backend, &entry) {
                self.backends[backend].in_flight[place].kind = Kind::Swallow;
            }
        }
    }

    fn read_at_master(&mut self, backend: BackendId, entry: &InFlight) -> bool {
        let (Kind::Reply { session, .. } | Kind::Walk { session, .. }) = entry.kind else {
            return false;
        };
        let Some(target) = self.sessions.get(session) else { return false };
        if target.in_flight() != 1 || self.has_outdated_checks(entry) {
            return false;
        }
        let lane = target.lane();
        let Some((bytes, slots)) = self.read_again(backend, entry) else { return false };
        let Some((slot, master)) = self.common_master(&slots) else { return false };
        let master = self.backend_at(master, lane, slot);
        if !self.backends[master].takes_requests() || self.is_full(master) {
            return false;
        }
        let mut progress = Progress::default();
        let parsed = parse(&bytes, &mut progress, &self.settings.limits);
        if matches!(parsed, Parsed::Complete(_)) {
            let request = Request::new(&bytes, &progress.args);
            // Its checks would let the master continue the replica's cursor.
            if runs_script(entry.command) && tags_of_script(&request).next().is_some() {
                return false;
            }
            self.before_script(master, entry.command, &request);
        }
        self.push(master, *entry, Body::Copy(&bytes));
        true
    }

    /// The master that has all of these slots now, with one of them. `None` if they have parted
    /// since the request was sent.
    fn common_master(&self, slots: &SlotSet) -> Option<(u16, u16)> {
        match self.routes.locate(slots) {
            Location::At(master) => Some((slots.iter().next()?, master)),
            _ => None,
        }
    }

    /// The bytes of a request that was sent, if they are still kept, and the slots of its keys.
    fn read_again(&self, backend: BackendId, entry: &InFlight) -> Option<(Vec<u8>, SlotSet)> {
        let bytes = self.backends[backend].piece_from(entry.offset())?;
        let mut progress = Progress::default();
        let Parsed::Complete(len) = parse(bytes, &mut progress, &self.settings.limits) else {
            return None;
        };
        let request = Request::new(&bytes[..len], &progress.args);
        let mut keys = Vec::new();
        command::keys(entry.command, &request, &mut keys).ok()?;
        let database = self.backends[backend].database;
        let mut slots = SlotSet::default();
        for key in keys {
            slots.insert(self.routes.slot(database, request.arg(key as usize)));
        }
        Some((request.bytes.to_vec(), slots))
    }
}
