//! The gate: nothing is destroyed without evidence that the data survives elsewhere.
//!
//! Each destructive action takes a value that only the gate can make. Missing evidence means that
//! the leader waits, and `status` tells the operator why. The value names the processes that gave
//! the evidence, and the connection that acts checks that it has reached them.
//!
//! | Action | Destroys | Needs |
//! |---|---|---|
//! | admit a master | the data of its replicas, which then copy it | [`Admission`] |
//! | begin a sync without an operator | the data of that server | [`Superseded`] |
//! | empty a process that has served a group under a wrong name | the same | the same |
//! | make a server follow another | the same | [`Expendable`] |
//! | make a server follow the leader of a standby | the same | [`Replaceable`] |
//! | delete the old copies of moved keys | these copies | `Evidence`, in `moves/evidence.rs` |
//!
//! The first row keeps an invariant on which the others rely: **an admitted master has the data of
//! every replica of its group**, except for the loss of a failover. A server with more is *kept*:
//! it is no replica until an operator syncs it.

mod admission;
mod diverged;
mod replica;
mod standby;

pub(crate) use admission::{Admission, Restart, has_most, restart};
pub(crate) use diverged::{Extra, Snapshot};
pub(crate) use replica::{
    Expendable, Ground, Objection, Return, Superseded, expendable, misplaced, replication_address,
    returned, superseded, would_crash_as_replica,
};
pub(crate) use standby::{Replaceable, replaceable};
