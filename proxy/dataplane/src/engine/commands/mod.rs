//! The commands that the proxy answers itself, and what it has to ask servers for them.
//!
//! - [`local`] answers most of them, or passes them to the control thread.
//! - [`hello`] has HELLO, SELECT and RESET, and [`pause`] has CLIENT PAUSE.
//! - [`acl`] has AUTH, ACL and the check of permissions. [`logins`] logs failed logins.
//! - [`survey`] asks the masters for INFO and CONFIG GET, and [`version`] for HELLO.
//! - [`learn`] asks the masters about commands that the table does not have.

pub(super) mod acl;
pub(super) mod hello;
pub(super) mod learn;
pub(super) mod local;
mod logins;
pub(super) mod pause;
pub(super) mod survey;
pub(super) mod version;
