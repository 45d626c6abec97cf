//! The path of a request, from a client's bytes to the reply.
//!
//! - [`input`] parses requests. [`limited`] decides how many, for a user with limits.
//! - [`dispatch`] looks up the command and passes the request to the feature that runs it, or to
//!   the server of its key. [`checks`] comes before that for some sessions, with [`login`] for
//!   those of restricted users. [`keys`] is for requests with several keys.
//! - [`replies`] finds the end of each reply and passes it to the session. [`owners`] passes other
//!   replies to the feature that asked.
//! - [`large`] moves large values without copying them, and [`relay`] without reading them.
//! - [`departures`] decides what becomes of the requests of a client that has left.
//! - [`drain`] ends all sessions when the proxy stops.
//!
//! Each branch off the path of a plain GET calls a function that is marked `#[cold]`, even if some
//! clients take it often. Otherwise the compiler takes the end of that long path for rare, and
//! inlines nothing there. `make bench-instructions` shows the difference.

mod checks;
mod departures;
mod dispatch;
pub(super) mod drain;
mod input;
mod keys;
pub(super) mod large;
mod limited;
mod login;
mod owners;
mod ports;
pub(super) mod relay;
mod replies;
