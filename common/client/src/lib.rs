//! A client of Redis servers, on tokio.
//!
//! [`connect`] connects and logs in, through a [`Dialer`] or another [`Net`]. A [`Socket`] sends
//! encoded requests and reads replies. A [`Client`] makes calls and transactions on it, and a
//! [`Follower`] reads a server's snapshot and replication stream. A server is not trusted:
//! [`resp::Reader`] limits the depth and the size of each reply.

mod client;
mod contact;
mod dial;
mod follower;
mod login;
mod net;
pub mod resp;
mod shutdown;
mod socket;
pub mod time_series;
mod value;

pub use client::{CallError, CallResult, Client, good};
pub use contact::Contact;
pub use dial::{Dialer, TlsSettings};
pub use follower::{FollowError, Follower, Timeouts};
pub use login::{ConnectError, Login, connect, connect_and_ask};
pub use net::{Connection, Net};
pub use socket::Socket;
pub use value::{Request, Value, request};
