//! From Raft's `Ready` to the store, the state machine and the messages.

use raft::eraftpb::{Entry, EntryType, Message, MessageType, Snapshot};
use raft::{Ready, StateRole};

use super::super::machine::StateMachine;
use super::super::message::{Body, ProposalId};
use super::super::store::{Compacted, Image, LogStore, StoreError, Write};
use super::outcome::{AnswerKind, Fault, Notice, Ticket};
use super::{Member, image, membership, new_node};

impl<M: StateMachine, S: LogStore> Member<M, S> {
    /// Takes turns until there is nothing left to do.
    pub(super) fn run(&mut self) {
        while self.fault.is_none() {
            self.ask_for_reads();
            if !self.node.has_ready() {
                break;
            }
            self.turn();
        }
        self.incoming.forget_whole();
        if self.node.raft.state == StateRole::Leader {
            for (to, chunk) in self.outgoing.chunks(self.config.chunk_bytes) {
                self.send(to, Body::Chunk(chunk));
            }
        }
        for ticket in self.reads.readable(self.applied) {
            self.answer(ticket, AnswerKind::Readable { index: self.applied });
        }
        self.notice_leader();
    }

    /// Processes one `Ready`: makes it durable, then sends messages, then applies entries.
    fn turn(&mut self) {
        let mut ready = self.node.ready();
        // A leader's messages need not wait for its own disk: it counts itself only afterwards.
        self.post(ready.take_messages());
        for state in ready.take_read_states() {
            self.take_read_state(&state.request_ctx, state.index);
        }
        let Some(installed) = self.persist(&mut ready) else { return };
        self.post(ready.take_persisted_messages());
        if let Some(image) = installed {
            self.install(&image);
            if self.fault.is_some() {
                return;
            }
        }
        let mut committed = ready.take_committed_entries();
        let mut light = self.node.advance_append(ready);
        if let Some(commit) = light.commit_index() {
            self.node.mut_store().note_commit(commit);
        }
        self.post(light.take_messages());
        // Entries are applied only now. Raft counts a leader's own disk in `advance_append`, which
        // fails once the leader has applied its own removal.

        committed.extend(light.take_committed_entries());
        if committed.iter().any(|entry| entry.get_entry_type() != EntryType::EntryNormal) {
            // A member restarts with the members of the last committed entry that its disk knows.
            // It must not be more than one change behind, or it could still be a majority by
            // itself.
            let hard_state = Some(self.node.store().hard_state().clone());
            if self.write(Write { hard_state, sync: true, ..Write::default() }).is_err() {
                return;
            }
        }
        self.apply(committed);
        if self.fault.is_some() {
            return;
        }
        self.node.advance_apply_to(self.applied);
        self.leave_if_removed();
        self.take_image_if_due();
    }

    /// Makes the contents of the `Ready` durable. Returns the image that it contained, if any. The
    /// outer `None` means that the store refused.
    #[allow(
        clippy::option_option,
        reason = "the outer level is whether to continue, the inner one is the image"
    )]
    fn persist(&mut self, ready: &mut Ready) -> Option<Option<Image>> {
        let image = match ready.snapshot() {
            snapshot if snapshot.is_empty() => None,
            snapshot => Some(self.received_image(snapshot)?),
        };
        let write = Write {
            hard_state: ready.hs().cloned(),
            entries: ready.take_entries(),
            compacted: image.as_ref().map(|image| Compacted {
                index: image.index,
                term: image.term,
                whole_log: true,
            }),
            image,
            sync: ready.must_sync(),
            ..Write::default()
        };
        if write.hard_state.is_none() && write.entries.is_empty() && write.image.is_none() {
            return Some(None);
        }
        self.write(write).ok()
    }

    /// Writes to the store, and then updates the log's mirror in memory. Returns the image of the
    /// write.
    fn write(&mut self, mut write: Write) -> Result<Option<Image>, ()> {
        let is_command = |entry: &&Entry| entry.get_entry_type() == EntryType::EntryNormal;
        let commands = write.entries.iter().filter(is_command).map(|entry| &entry.data[..]);
        let snapshot = write.image.iter().filter_map(|it| Some(image::decode(&it.data).ok()?.1));
        let formats = commands.chain(snapshot).map(|bytes| self.machine.format_of(bytes));
        write.format = formats.max().unwrap_or(0);
        match self.store.write(&write) {
            Ok(()) => {
                let image = write.image.clone();
                self.node.mut_store().absorb(write);
                Ok(image)
            }
            Err(error) => {
                self.stop(match error {
                    StoreError::Full(_) => Fault::Full(error.to_string()),
                    StoreError::Failed(_) => Fault::Failed(error.to_string()),
                });
                Err(())
            }
        }
    }

    /// The bytes of the image that Raft has accepted.
    fn received_image(&mut self, snapshot: &Snapshot) -> Option<Image> {
        let metadata = snapshot.get_metadata();
        let Some((data, crc32)) = self.incoming.take((metadata.index, metadata.term)) else {
            // Raft is offered an image only when its bytes are there, in the same call.
            self.stop(Fault::Failed(format!(
                "the image of index {} that the leader sent is missing",
                metadata.index
            )));
            return None;
        };
        Some(Image {
            index: metadata.index,
            term: metadata.term,
            conf_state: metadata.get_conf_state().clone(),
            data,
            crc32,
        })
    }

    /// Replaces the state with that of an image, which is already durable.
    fn install(&mut self, image: &Image) {
        let restored = image::decode(&image.data).map_err(|error| error.to_string()).and_then(
            |(addresses, snapshot)| {
                self.machine
                    .restore(snapshot)
                    .map(|()| addresses)
                    .map_err(|error| error.to_string())
            },
        );
        match restored {
            Ok(addresses) => self.addresses = addresses,
            Err(error) => {
                return self
                    .stop(Fault::Failed(format!("{error}, sent by a leader of a newer release")));
            }
        }
        self.applied = image.index;
        self.node.mut_store().set_conf_state(image.conf_state.clone());
        // The image may include proposals of this member, but not their outcomes.
        self.end_as_unknown(|_| true);
        self.output.notices.push(Notice::Installed { index: image.index });
    }

    fn apply(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            if self.fault.is_some() {
                return;
            }
            debug_assert_eq!(entry.index, self.applied + 1, "entries are applied in order");
            let outcome = match entry.get_entry_type() {
                // An entry without a context is the one with which a leader begins its term.
                EntryType::EntryNormal if entry.context.is_empty() => Vec::new(),
                EntryType::EntryNormal => self.machine.apply(entry.index, &entry.data),
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    if let Err(reason) = self.apply_conf_change(&entry) {
                        // All members are in the same state at this entry, so none of them applies
                        // it.
                        tracing::error!(
                            "entry {} is an invalid change of members and has no effect: {reason}",
                            entry.index
                        );
                    }
                    Vec::new()
                }
            };
            self.applied = entry.index;
            self.answer_proposal(&entry, outcome);
        }
    }

    fn apply_conf_change(&mut self, entry: &Entry) -> Result<(), String> {
        let (change, addresses) = membership::read(&entry.data)?;
        let was_member = membership::is_member(self.node.store().conf_state(), self.config.id);
        let members = self.node.apply_conf_change(&change).map_err(|error| error.to_string())?;
        self.addresses.extend(addresses);
        self.addresses.retain(|id, _| membership::is_member(&members, *id));
        self.output.notices.push(Notice::Members);
        if was_member && !membership::is_member(&members, self.config.id) {
            self.output.notices.push(Notice::Removed);
        }
        self.node.mut_store().set_conf_state(members);
        self.correct_address_if_alone();
        Ok(())
    }

    fn answer_proposal(&mut self, entry: &Entry, outcome: Vec<u8>) {
        let Some(proposal) = ProposalId::from_bytes(&entry.context) else { return };
        let own = (proposal.member, proposal.boot) == (self.config.id, self.config.boot);
        if own && self.proposals.remove(&proposal.sequence).is_some() {
            self.answer(
                Ticket(proposal.sequence),
                AnswerKind::Applied { index: entry.index, outcome },
            );
        }
    }

    /// A leader that is no longer a member steps down, so that the others can elect another one.
    fn leave_if_removed(&mut self) {
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Leader || raft.promotable() {
            return;
        }
        let term = raft.term;
        raft.become_follower(term, ::raft::INVALID_ID);
    }

    fn take_image_if_due(&mut self) {
        let is_converted = self.machine.take_conversion();
        let log = self.node.store();
        let since = self.applied - log.image().index;
        let due = since >= self.config.image_entries || log.bytes() >= self.config.image_log_bytes;
        if since > 0 && (due || is_converted || log.take_image_wanted()) {
            self.take_image();
        }
    }

    /// Takes an image of the state and drops the log before it, except for what lagging followers
    /// need.
    fn take_image(&mut self) {
        let log = self.node.store();
        let term_at = |index: u64| {
            log.term_at(index)
                .expect("applied entries are in the log, or its end, until an image covers them")
        };
        let data = image::encode(&self.addresses, &self.machine.snapshot());
        let image = Image::new(self.applied, term_at(self.applied), log.conf_state().clone(), data);
        // If the log is too large, keeping its end would trigger another image at once.
        let trailing = if log.bytes() >= self.config.image_log_bytes {
            0
        } else {
            self.config.trailing_entries
        };
        let index = self.applied.saturating_sub(trailing).max(log.compacted_index());
        let compacted = Compacted { index, term: term_at(index), whole_log: false };
        // If this fails, the member has already been stopped.
        let _ = self.write(Write {
            image: Some(image),
            compacted: Some(compacted),
            sync: true,
            ..Write::default()
        });
    }

    fn take_read_state(&mut self, context: &[u8], index: u64) {
        let Some(question) = ProposalId::from_bytes(context) else { return };
        if (question.member, question.boot) == (self.config.id, self.config.boot) {
            self.reads.answer(question.sequence, index);
        }
    }

    fn post(&mut self, messages: Vec<Message>) {
        for message in messages {
            match message.get_msg_type() {
                MessageType::MsgSnapshot => {
                    let image = self.node.store().image().clone();
                    self.outgoing.start(message, image, self.ticks);
                }
                _ => self.send(message.to, Body::Raft(message)),
            }
        }
    }

    /// Stops participating until the store is reliable again.
    ///
    /// Everything in Raft that is not durable is forgotten, as if the process had crashed: the node
    /// is rebuilt from the contents of the store. The state machine stays, because everything that
    /// it has applied is durable.
    fn stop(&mut self, fault: Fault) {
        tracing::error!("{fault}");
        self.hand_over();
        let log = std::mem::take(self.node.mut_store());
        // If an image could not be restored, the log starts after the state.
        let applied = self.applied.max(log.compacted_index());
        self.node = new_node(&self.config, log, applied)
            .expect("the configuration was good when the member started");
        self.outgoing.clear();
        self.probe_at = self.ticks + self.config.election_ticks as u64;
        self.output.notices.push(Notice::Fault(fault.clone()));
        self.fault = Some(fault);
    }

    /// When a leader stops, it asks the most up-to-date voter to start an election at once.
    fn hand_over(&mut self) {
        if self.node.raft.state != StateRole::Leader {
            return;
        }
        let voters = self.node.store().conf_state().voters.clone();
        let active = self
            .progress()
            .into_iter()
            .filter(|(id, progress)| progress.active && voters.contains(id));
        if let Some((to, _)) = active.max_by_key(|(_, progress)| progress.matched) {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgTimeoutNow);
            (message.from, message.to, message.term) = (self.config.id, to, self.node.raft.term);
            self.send(to, Body::Raft(message));
        }
    }

    /// Participates again once the store accepts writes.
    pub(super) fn try_to_recover(&mut self) {
        match self.store.probe() {
            Ok(()) => {
                tracing::info!("the log can be written again; this member participates again");
                self.fault = None;
                self.output.notices.push(Notice::Recovered);
                self.campaign_if_alone();
            }
            Err(error @ StoreError::Full(_)) => {
                self.probe_at = self.ticks + self.config.election_ticks as u64;
                self.fault = Some(Fault::Full(error.to_string()));
            }
            Err(error @ StoreError::Failed(_)) => {
                let fault = Fault::Failed(error.to_string());
                tracing::error!("{fault}");
                self.output.notices.push(Notice::Fault(fault.clone()));
                self.fault = Some(fault);
            }
        }
    }

    fn notice_leader(&mut self) {
        let raft = &self.node.raft;
        let leader = if self.fault.is_some() { 0 } else { raft.leader_id };
        if self.leader.0 != leader || (leader != 0 && self.leader.1 != raft.term) {
            self.leader = (leader, raft.term);
            let term = raft.term;
            self.output.notices.push(Notice::Leader { leader, term });
            if leader != 0 {
                // Proposals that were sent to an earlier leader may be lost with it, so their
                // senders need not wait any longer.
                self.end_as_unknown(|proposal| {
                    proposal.forwarded.is_some_and(|forwarded| forwarded.term < term)
                });
            }
        }
    }
}
