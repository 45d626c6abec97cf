//! The connections of a shard: to clients ([`session`]) and to servers ([`backend`]).
//!
//! This is data, with one exception: [`answers`] sends replies to sessions and closes them. Nothing
//! here decides where a request goes, or what a reply means.

pub(super) mod acting;
pub(super) mod answers;
pub(super) mod backend;
pub(super) mod flags;
pub(super) mod in_flight;
pub(super) mod lane;
pub(super) mod output;
mod reorder;
pub(super) mod session;
mod timeouts;
