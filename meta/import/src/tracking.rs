//! Learns from the target which of its keys change, whoever writes them.
//!
//! It uses client tracking in broadcast mode, which names every key that is written, expires or is
//! evicted. A proxy reports that any key may have changed if it has lost a server.

use crate::server::Server;
use crate::wire::{self, Pipeline};
use codis_client::{Socket, Value};
use std::collections::HashSet;
use std::io;

/// The memory for a set of names, and what each name takes besides its bytes.
const BYTES_MAX: usize = 64 << 20;
const NAME_BYTES: usize = 48;

/// The names of keys in any database, because the target does not tell the database.
#[derive(Debug, Default)]
pub(crate) struct KeyNames {
    names: HashSet<Vec<u8>>,
    bytes: usize,
    is_incomplete: bool,
}

impl KeyNames {
    pub(crate) fn insert(&mut self, name: Vec<u8>) {
        let bytes = name.len() + NAME_BYTES;
        if self.bytes + bytes > BYTES_MAX {
            self.is_incomplete = true;
        } else if self.names.insert(name) {
            self.bytes += bytes;
        }
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        if self.names.remove(name) {
            self.bytes -= name.len() + NAME_BYTES;
        }
    }

    /// Whether a name was dropped for lack of memory.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// Removes all names, and returns them.
    pub(crate) fn take(&mut self) -> Vec<Vec<u8>> {
        self.bytes = 0;
        std::mem::take(&mut self.names).into_iter().collect()
    }
}

/// A tracking connection to a proxy or a server, or one to each master of a Redis Cluster.
#[derive(Debug)]
pub(crate) struct Tracking {
    sockets: Vec<Socket>,
}

impl Tracking {
    /// Begins to track. Returns the target's error if it does not support or allow that.
    pub(crate) async fn open(servers: &[Server]) -> io::Result<Result<Self, String>> {
        let mut sockets = Vec::new();
        for server in servers {
            let mut socket = wire::connect(server).await?;
            let track: &[&[u8]] = &[b"CLIENT", b"TRACKING", b"ON", b"BCAST"];
            for request in [&[&b"HELLO"[..], b"3"][..], track] {
                if let Value::Error(refusal) = wire::call(&mut socket, request).await? {
                    return Ok(Err(refusal));
                }
            }
            sockets.push(socket);
        }
        Ok(Ok(Self { sockets }))
    }

    /// Visits the keys that have changed since the last call.
    ///
    /// # Errors
    /// Any key may have changed.
    pub(crate) async fn read(&mut self, mut visit: impl FnMut(Vec<u8>)) -> io::Result<()> {
        for socket in &mut self.sockets {
            socket.send(&Pipeline::of(&[b"PING"]).bytes).await?;
            while let Value::Array(message) = wire::good(socket.reply().await?)? {
                let Some(Value::Array(keys)) = message.into_iter().nth(1) else {
                    return Err(io::Error::other("slots have moved, or a server was lost"));
                };
                keys.into_iter().filter_map(Value::into_bytes).for_each(&mut visit);
            }
        }
        Ok(())
    }
}
