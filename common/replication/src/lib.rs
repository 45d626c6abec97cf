//! Reads what a Redis or Valkey master sends to its replicas.
//!
//! Sans-I/O: bytes in, events out. The crate uses no sockets, clocks or files, and does not know
//! about slots or products.
//!
//! - [`rdb`] reads and writes snapshots, which are RDB files.
//! - [`stream`] reads the commands that follow, with their offsets.
//! - [`writes`] says which keys those commands write.
//! - [`expiry`] finds their times to live.
//! - [`replay`] turns them into commands that a client may send.
//! - [`link`] is a replica's connection to its master, which carries both.
//! - [`payload`] converts a value from a snapshot to the argument of `RESTORE`.
//! - [`rewrite`] converts values for servers that do not support their encoding.
//! - [`value`] reads the elements of values, to write them in pieces and to compare them.

pub mod expiry;
pub mod link;
pub mod payload;
pub mod rdb;
pub mod replay;
pub mod rewrite;
pub mod stream;
pub mod value;
pub mod writes;

pub use link::{Link, LinkError, LinkEvent, Start, Temporary};
pub use rdb::{Event, Key, Kind, RdbError, RdbReader, RdbWriter};
pub use stream::{Command, CommandStream, StreamError};
pub use writes::Writes;
