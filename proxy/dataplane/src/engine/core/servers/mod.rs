//! The servers of the topology, and the connections to them.
//!
//! - [`table`] has the servers and their slots, and [`server`] the connections to each of them.
//! - [`connection`] makes a connection, gives it up and makes it again. [`handshake`] is its start.
//! - [`abandoned`] kills lost connections on their server, so that no write arrives late.
//! - [`failover`] lets requests wait while a master is replaced.
//! - [`processes`] finds out when a server has another process, and which writes may be lost.
//! - [`identity`] gives up connections whose address may belong to another server now.
//! - [`requests`] writes requests to connections, and [`scripts`] loads their scripts first.
//! - [`dedicated`] lends connections to one session at a time. [`apart`] uses them for requests
//!   that would harm others on a shared one.
//! - [`heavy`] keeps sessions with large values on other shared connections.
//! - [`tracked`] has the connections of sessions that use client tracking.
//! - [`lookout`] has the connections on which servers report changes of keys.
//! - [`notes`] names the channels that count subscribers.
//! - [`flush`] has the requests that remove all keys.
//! - [`user`] runs the scripts of restricted users.
//! - [`overload`] lets requests for a slow server wait in the proxy.
//! - [`health`] finds servers that hang, lag or have another role.

pub(crate) mod abandoned;
pub(crate) mod apart;
pub(crate) mod connection;
pub(crate) mod dedicated;
pub(crate) mod failover;
pub(crate) mod flush;
pub(crate) mod handshake;
pub(crate) mod health;
pub(crate) mod heavy;
mod identity;
pub(crate) mod lookout;
pub(crate) mod notes;
pub(crate) mod overload;
pub(crate) mod processes;
pub(crate) mod requests;
pub(crate) mod scripts;
pub(crate) mod server;
pub(crate) mod table;
pub(crate) mod tracked;
pub(crate) mod user;
