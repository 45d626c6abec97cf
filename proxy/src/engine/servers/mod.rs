//! The servers of the topology, and the connections to them.
//!
//! - [`table`] has the servers and their slots, and [`server`] the connections to each of them.
//! - [`connection`] makes a connection, gives it up and makes it again. [`handshake`] is its start.
//! - [`abandoned`] kills lost connections on their server, so that no write arrives late.
//! - [`requests`] writes requests to connections, and [`scripts`] loads their scripts first.
//! - [`dedicated`] lends connections to one session at a time. [`apart`] uses them for requests
//!   that would harm others on a shared one.
//! - [`lookout`] has the connections on which servers report changes of keys.
//! - [`notes`] names the channels that count subscribers.
//! - [`flush`] has the requests that remove all keys.
//! - [`user`] runs the scripts of restricted users.
//! - [`health`] finds servers that hang, lag or have another role.

pub(super) mod abandoned;
pub(super) mod apart;
pub(super) mod connection;
pub(super) mod dedicated;
pub(super) mod flush;
pub(super) mod handshake;
pub(super) mod health;
pub(super) mod lookout;
pub(super) mod notes;
pub(super) mod requests;
pub(super) mod scripts;
pub(super) mod server;
pub(super) mod table;
mod user;
