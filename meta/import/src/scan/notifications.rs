//! Learns from keyspace notifications which keys have changed. Any of them may be lost.

use crate::lane::PAUSE;
use crate::source::Source;
use crate::wire::{self, Pipeline, number};
use codis_client::{Socket, Value};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The memory for the names of changed keys, and what each takes besides its bytes. Further changes
/// are left to the comparison at the end.
const BYTES_MAX: usize = 16 << 20;
const KEY_BYTES: usize = 80;

/// The keys that have changed.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// By database and key, whether more than a removal has happened.
    pub(super) keys: BTreeMap<(u64, Vec<u8>), bool>,
    bytes: usize,
}

/// A subscription that a separate task reads.
#[derive(Debug)]
pub(super) struct Notifications {
    changes: Arc<Mutex<Changes>>,
    task: JoinHandle<()>,
}

impl Drop for Notifications {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn subscribe(source: &Source) -> io::Result<Socket> {
    let mut socket = wire::connect(&source.server()).await?;
    // A server may send either kind.
    let request = Pipeline::of(&[b"PSUBSCRIBE", b"__keyspace@*__:*", b"__keyevent@*__:*"]);
    socket.send(&request.bytes).await?;
    wire::good(socket.reply().await?).map(|_| socket)
}

/// The database, the key and the event of a message.
fn parsed(message: Value) -> Option<(u64, Vec<u8>, Vec<u8>)> {
    let mut parts = message.into_items()?.into_iter().skip(2).map(Value::into_bytes);
    let (channel, text) = (parts.next()??, parts.next()??);
    let (kind, rest) = channel.split_at_checked("__keyspace@".len())?;
    let (database, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'_')?);
    let (database, name) = (number(database)?, rest.strip_prefix(b"__:")?.to_vec());
    Some(if kind == b"__keyspace@" { (database, name, text) } else { (database, text, name) })
}

impl Notifications {
    /// Subscribes now if the source allows it, and again whenever the connection is lost or silent.
    pub(super) async fn of(source: Arc<Source>) -> Self {
        let changes = Arc::new(Mutex::new(Changes::default()));
        let (mut subscribed, into) = (subscribe(&source).await, changes.clone());
        let task = tokio::spawn(async move {
            loop {
                while let Ok(socket) = &mut subscribed
                    && let Ok(message) = socket.reply().await
                {
                    parsed(message).into_iter().for_each(|it| into.lock().add(it));
                }
                sleep(if subscribed.is_ok() { PAUSE } else { 25 * PAUSE }).await;
                subscribed = subscribe(&source).await;
            }
        });
        Self { changes, task }
    }

    /// The changes since the last call.
    pub(super) fn take(&self) -> Changes {
        std::mem::take(&mut self.changes.lock())
    }
}

impl Changes {
    fn add(&mut self, (database, key, event): (u64, Vec<u8>, Vec<u8>)) {
        if self.bytes < BYTES_MAX && event != b"keymiss" {
            let removes = matches!(&event[..], b"del" | b"expired" | b"evicted" | b"hexpired");
            let size = key.len() + KEY_BYTES;
            *self.keys.entry((database, key)).or_insert_with(|| {
                self.bytes += size;
                false
            }) |= !removes;
        }
    }

    /// The size of the keys' names.
    pub(super) fn bytes(&self) -> u64 {
        (self.bytes - KEY_BYTES * self.keys.len()) as u64
    }
}
