//! A client of Redis servers.
//!
//! [`Servers`](servers::RedisServers) keeps a connection to each server, for calls that can be
//! repeated. Moves of slots use separate connections ([`Net`]), which also carry values in
//! pieces and the replication stream.

mod client;
mod dial;
mod net;
pub(super) mod resp;
pub(super) mod servers;
mod sockets;
mod value;

pub(super) use client::{CallError, CallResult, Client};
pub use dial::ServerDialer;
pub use net::{Connection, Net, NetError};
pub use sockets::{Socket, Sockets};
pub use value::{Request, Value, request};
