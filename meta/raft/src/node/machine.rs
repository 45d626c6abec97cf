//! The product's state as a Raft state machine.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use codis_proto::meta::v1 as pb;
use codis_state::{SnapshotError, State, migration, version};
use pb::command::Change;
use pb::outcome::Result as Answer;
use prost::Message;

use super::Event;
use crate::{RestoreError, StateMachine};

/// A change that the state accepted.
#[derive(Debug, Clone, PartialEq)]
pub struct Accepted {
    /// Its index in the log.
    pub index: u64,
    /// The state's epoch after it.
    pub epoch: u64,
    /// The command that made the change.
    pub command: pb::Command,
}

/// The state, and the channel for its news.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) state: State,
    news: Sender<Event>,
    /// The cluster version has risen since the last snapshot.
    is_converted: bool,
}

impl Machine {
    /// The state before any command.
    pub(super) fn new(news: Sender<Event>) -> Self {
        Self { state: State::new(), news, is_converted: false }
    }

    fn publish(&self, news: Event) {
        // The receiver belongs to the thread that owns this machine, and both are dropped together.
        let _ = self.news.send(news);
    }
}

fn unfit(error: SnapshotError) -> RestoreError {
    RestoreError { reason: error.to_string() }
}

impl StateMachine for Machine {
    fn apply(&mut self, index: u64, command: &[u8]) -> Vec<u8> {
        let decoded = pb::Command::decode(command).ok();
        let notes = decoded.iter().flat_map(|command| self.state.migration_notes(command));
        let (notes, before) = (Vec::from_iter(notes), self.state.version());
        let bytes = self.state.apply(index, command);
        // A retry changes nothing, and is answered with the index of its first run.
        let outcome = pb::Outcome::decode(bytes.as_slice()).unwrap_or_default();
        let ran = outcome.index == index && matches!(outcome.result, Some(Answer::Accepted(_)));
        if let Some(mut command) = decoded.filter(|_| ran) {
            notes.iter().for_each(|note| tracing::warn!("{note}"));
            let version = self.state.version();
            if version != before && !matches!(command.change, Some(Change::ProductCreate(_))) {
                tracing::info!("the cluster version has risen from {before} to {version}");
                self.is_converted = true;
            }
            migration::reasons::read(&mut command);
            let accepted = Accepted { index, epoch: outcome.epoch, command };
            self.publish(Event::Accepted(Arc::new(accepted)));
        }
        bytes
    }

    fn format_of(&self, bytes: &[u8]) -> u32 {
        version::in_bytes(bytes)
    }

    fn take_conversion(&mut self) -> bool {
        std::mem::take(&mut self.is_converted)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.state.snapshot()
    }

    fn check(&self, snapshot: &[u8]) -> Result<(), RestoreError> {
        State::from_snapshot(snapshot).map(drop).map_err(unfit)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.publish(Event::Replaced);
        self.state.restore(snapshot).map_err(unfit)
    }
}
