//! The connections of a shard: to clients ([`session`]) and to servers ([`backend`]).
//!
//! Most of this is data. Nothing here decides where a request goes, or what a reply means. Two
//! files act on sessions: [`answers`] sends their replies and closes them, and [`timeouts`] finds
//! idle and slow ones. The reasons to close a session are in [`crate::clients::CutReason`].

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
