//! Failover: detects masters that are down, and replaces them without an operator.
//!
//! One task per group checks its master's pulse ([`watch`]). Pure functions decide what follows:
//!
//! - [`judge`]: whether a master is down. Both the leader *and* most of the proxies ([`reports`])
//!   must get no answer.
//! - [`choice`]: which replica has the most data, and whether a restarted master has less than one
//!   of them.
//! - [`lineage`]: how much of a common history two servers have, by their replication ids and
//!   offsets.
//!
//! The switch itself is a promotion without the old master (`promotion/previous.rs`). [`returns`]
//! handles servers that come back.
//!
//! **Ticks.** Once a second the leader raises a number under a reserved key of each master. It is
//! replicated like any other write. So a server's tick shows how recent its data is, regardless of
//! restarts. With `write_acks`, proxies raise another number each time that they have writes
//! confirmed. It decides between servers with the same tick. A full cache may evict both numbers. A
//! missing tick then means that the age is unknown, and [`lineage`] compares replication offsets.
//!
//! **A master that comes back with less data** than its replicas is the worst failure of Redis. It
//! starts within a second, empty or from an old snapshot, its replicas copy that, and everything is
//! lost. Nobody even notices that a server was down. This is prevented as follows:
//!
//! 1. Replicas follow as a user that exists on the master only at run time. After a restart they
//!    are refused, and keep their data.
//! 2. Proxies use a master of a guarded group only in the run whose id is stored beside its fence.
//!    A restarted master has another run id there, or none, so clients can neither read nor write.
//! 3. The leader notices the new run and compares the data. If no replica has more, the run is *let
//!    in* (`let_in.rs`), and clients have waited for some tenths of a second. If one has more, it
//!    becomes the master, and the old master its replica.
//!
//! Code that raises marks on a master must not change its tick or let its run in before that
//! comparison. So `poll.rs` does not touch a master that is not let in. A barrier may still write a
//! fence there, which does no harm because it does not include the run id.
//!
//! **Clocks are never compared.** Each leader measures the time since it last saw a master answer,
//! on its own monotonic clock. Proxies report durations, not timestamps. A new leader gives every
//! master the full timeout.

mod choice;
mod diverged;
mod judge;
mod lineage;
mod reports;
mod returns;
mod view;
mod watch;

pub(super) use lineage::first_tick;
pub(super) use reports::Reports;
pub(super) use watch::{follow, run};
