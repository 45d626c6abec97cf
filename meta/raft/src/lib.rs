//! One member of the Raft group. It agrees with its peers on a sequence of commands, and applies
//! each of them once, in order, to a [`StateMachine`].
//!
//! The modules, in reading order:
//!
//! - [`machine`]: the interface to the replicated state. Commands and snapshots are bytes here:
//!   only [`node`] knows what a slot or a proxy is.
//! - [`member`]: the member itself, without I/O and clocks. It takes ticks, messages from peers,
//!   proposals and reads. It returns messages to send, answers and notices. Its only side effects
//!   go through one [`LogStore`].
//! - [`message`]: the messages between members, and their encoding. The caller provides the
//!   sockets. [`proposal`] has the types that both the member and its messages use.
//! - [`store`]: what a member needs from its disk, as a trait.
//! - [`disk`]: that trait on a real directory: `raft-engine` for the log, one file per snapshot, a
//!   lock and an identity file. This is the only module that touches files.
//! - [`log`]: the part of the log that is not compacted, in memory, as `raft` reads it. It contains
//!   exactly what the store has made durable.
//! - [`node`]: a member with the product's state on its own thread, and the handle through which
//!   everything else changes and reads that state.
//!
//! One rule governs all of this code: **nothing is acknowledged, to a peer or to a caller, before
//! the store has made durable what the acknowledgement relies on.** If the store refuses a write,
//! the member forgets what it could not write, exactly as after a crash. It stays silent until the
//! store accepts writes again.

pub mod disk;
pub mod log;
pub mod machine;
pub mod member;
pub mod message;
mod nesting;
pub mod node;
pub mod proposal;
pub mod store;

#[cfg(test)]
mod sim;

pub use disk::{DiskStore, Founding, Identity, OpenError};
pub use machine::{RestoreError, StateMachine};
pub use member::{
    Answer, AnswerKind, Config, Fault, Member, Notice, Output, Progress, ReceiveError, Role,
    StartError, Status, Ticket,
};
pub use message::{Body, DecodeError, Envelope};
pub use proposal::{Change, Refusal};
pub use store::{Image, Loaded, LogStore, StoreError, Write};
