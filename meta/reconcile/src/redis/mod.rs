//! The leader's connections to Redis servers.
//!
//! [`Servers`](servers::RedisServers) keeps a connection to each server, for calls that can be
//! repeated. Moves of slots use separate connections ([`Net`]), which also carry values in
//! pieces and the replication stream.
//!
//! The leader leaves traces on servers: [`copies`] of its marks, a few [`settings`], and in some
//! cases a rewritten [`config_file`], which can override a [`password`]. [`needed`] lists the
//! commands that servers must have.

pub(super) mod admission;
pub(super) mod commands;
pub(super) mod config_file;
pub(super) mod copies;
mod dial;
pub(super) mod marks;
pub(super) mod needed;
mod net;
mod observe;
pub(super) mod password;
mod repair;
pub(super) mod servers;
pub(super) mod settings;
mod sockets;

pub(super) use codis_client::{CallError, CallResult, Client, resp};
pub use codis_client::{Request, Socket, Value, request};
pub use dial::{ServerDialer, TlsSettings};
pub use net::{Connection, Net, NetError};
pub use sockets::Sockets;
