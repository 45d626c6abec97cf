//! The connections of a shard: to clients ([`session`]) and to servers ([`backend`]).
//!
//! Most of this is data. Nothing here decides where a request goes, or what a reply means. Four
//! files act on sessions: [`io`] opens them, [`answers`] sends their replies and closes them,
//! [`held`] ends those whose client has left, and [`timeouts`] finds idle and slow ones. The
//! reasons to close a session are in [`crate::clients::CutReason`].

pub(crate) mod acting;
pub(crate) mod answers;
pub(crate) mod backend;
pub(crate) mod flags;
pub(crate) mod gather;
mod held;
pub(crate) mod in_flight;
mod io;
pub(crate) mod lane;
pub(crate) mod output;
pub(crate) mod pool;
mod reorder;
pub(crate) mod session;
mod timeouts;
pub(crate) mod written;
