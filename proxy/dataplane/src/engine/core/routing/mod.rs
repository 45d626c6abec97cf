//! Decides which server gets a request.
//!
//! - [`route`] installs the routes of a topology, and finds the connection for a slot.
//! - [`keys`] finds out whether one server has all keys of a request. [`cross_slot`] remembers the
//!   requests for which that matters.
//! - [`forward`] sends a request to the server of its slot.
//! - [`split`] and [`lending`] run a request whose keys are on several servers. Transactions use
//!   them too.
//! - [`walk`] and [`tags`] keep cursors of HSCAN, SSCAN and ZSCAN valid when the server changes.
//! - [`replicas`] moves reads from replicas that cannot answer.
//! - [`resend`] sends the requests of a lost connection again, where that is safe.
//! - [`settle`] keeps requests in order while slots change servers.

pub(crate) mod cross_slot;
pub(crate) mod forward;
pub(crate) mod keys;
pub(crate) mod lending;
mod replicas;
pub(crate) mod resend;
pub(crate) mod route;
pub(crate) mod settle;
pub(crate) mod split;
pub(crate) mod tags;
pub(crate) mod walk;
