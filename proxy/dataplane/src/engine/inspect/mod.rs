//! What operators see of a shard, and the engine's checks of itself.
//!
//! - [`show`] has the counters and the clients, [`weight`] their memory.
//! - [`slowlog`], [`monitor`] and [`traffic`] record requests, and [`acl_log`] refused ones.
//! - [`audit`] checks the engine's invariants.

pub(super) mod acl_log;
pub(super) mod audit;
pub(super) mod monitor;
mod show;
pub(super) mod slowlog;
pub(super) mod traffic;
mod weight;
