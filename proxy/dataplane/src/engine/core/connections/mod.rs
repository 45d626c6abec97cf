//! The connections of a shard: to clients ([`session`]) and to servers ([`backend`]).
//!
//! Most of this is data. Nothing here decides where a request goes, or what a reply means. These
//! files act on sessions: [`io`] opens them, [`answers`] sends their replies and closes them,
//! [`read_ahead`] pauses them, and [`timeouts`] finds idle and slow ones. [`departures`] and
//! [`claims`] are for those whose client has left. The reasons to close a session are in
//! [`crate::clients::CutReason`].

pub(crate) mod answers;
pub(crate) mod backend;
pub(crate) mod claims;
pub(crate) mod departures;
pub(crate) mod flags;
pub(crate) mod gather;
pub(crate) mod in_flight;
mod io;
mod kept;
pub(crate) mod lane;
pub(crate) mod login;
pub(crate) mod output;
pub(crate) mod pool;
pub(crate) mod read_ahead;
mod reorder;
pub(crate) mod session;
pub(crate) mod shared_claims;
mod timeouts;
mod waiting;
pub(crate) mod written;
