//! The interface between the replicated log and the state that it replicates.

/// A snapshot could not be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the snapshot cannot be restored: {reason}")]
pub struct RestoreError {
    /// What is wrong with the snapshot, as a readable message.
    pub reason: String,
}

/// The state that a group of members replicates.
///
/// It must be deterministic: the same commands in the same order produce the same state, the same
/// outcomes and the same snapshot bytes on every member. It uses no clock, no randomness and no
/// I/O.
pub trait StateMachine {
    /// Applies one committed command and returns its outcome, which goes to the proposer.
    ///
    /// `index` is the command's position in the log, and increases from call to call. If a command
    /// cannot be carried out, the outcome says so. This must never panic, because every member
    /// applies the command.
    fn apply(&mut self, index: u64, command: &[u8]) -> Vec<u8>;

    /// The format that a release must support to read a command or a snapshot.
    fn format_of(&self, _bytes: &[u8]) -> u32 {
        1
    }

    /// Whether a command has converted the state to another format since the last call. The member
    /// then takes a snapshot, so that a restart does not need the old format again.
    fn take_conversion(&mut self) -> bool {
        false
    }

    /// Encodes the whole state.
    fn snapshot(&self) -> Vec<u8>;

    /// Whether [`StateMachine::restore`] would accept these bytes. This is checked before they are
    /// written to disk, because a member restarts from them.
    ///
    /// # Errors
    ///
    /// The bytes are not a snapshot, or have a version that this build does not support.
    fn check(&self, snapshot: &[u8]) -> Result<(), RestoreError>;

    /// Replaces the whole state with that of a snapshot.
    ///
    /// # Errors
    ///
    /// The same as for [`StateMachine::check`]. The state must not be used after that, so the
    /// member stops.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError>;
}
