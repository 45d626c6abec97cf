//! Snapshots and streams without the primary's marks, which would shut the standby's proxies out.
//!
//! The standby's servers keep the primary's offsets, so a command is replaced by one of its length.
//! Empty lines alone would not do: a replica counts them only with the next command.

use std::time::Duration;

use codis_backup::BackupError;
use codis_backup::capture::Begun;
use codis_client::resp;
use codis_conventions::reserved::{KEPT_KEYS, PREFIX, StandbyLabel, TICK_KEY, WAIT_KEY};
use codis_replication::{Command, Event, LinkEvent, Writes};

use crate::{Result, StandbyError};

/// The size of a piece of a snapshot or a stream on the link, before it is compressed.
pub(crate) const PIECE_BYTES_MAX: usize = 256 << 10;

/// The fastest of the ordinary levels of zstd.
const LEVEL: i32 = 1;

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

const _: () = assert!(TICK_KEY.len() == WAIT_KEY.len(), "a label takes the place of a tick");

/// The other reserved keys count the copies of moves, so the standby's proxies need them too.
fn is_mark(key: &[u8]) -> bool {
    key.starts_with(PREFIX.as_bytes()) && KEPT_KEYS.iter().any(|mark| mark.as_bytes() == key)
}

/// It shows after a restart that a server's keys are only a copy.
pub(crate) fn label(cluster: u64, group: u32) -> String {
    StandbyLabel { cluster, group }.to_string()
}

/// Appends what the standby gets for a command of `len` bytes, empty lines before it included.
pub(crate) fn pass_on(command: &Command<'_>, len: usize, label: &str, out: &mut Vec<u8>) {
    let (mut keys, mut marks) = (0, 0);
    if command.len() > 1 && command.args().skip(1).take(3).any(is_mark) {
        let count = |at: usize, _| {
            (keys, marks) = (keys + 1, marks + usize::from(is_mark(command.arg(at))))
        };
        Writes::of(command.name()).visit(command.len(), |at| command.arg(at), count);
    }
    let mut labelled = Vec::new();
    let is_tick =
        || command.len() == 3 && command.is("SET") && command.arg(1) == TICK_KEY.as_bytes();
    let kept = if keys == 0 || marks < keys {
        command.as_resp()
    } else if is_tick() && command.arg(2).len() >= label.len() {
        let value = format!("{label:<width$}", width = command.arg(2).len());
        resp::encode(&["SET", WAIT_KEY, &value], &mut labelled);
        &labelled
    } else {
        PING
    };
    out.resize(out.len() + len - kept.len(), b'\n');
    out.extend_from_slice(kept);
}

pub(crate) fn compress(piece: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(piece, LEVEL).expect("the level is valid, and the output is memory")
}

pub(crate) fn decompress(piece: &[u8]) -> Result<Vec<u8>> {
    zstd::bulk::decompress(piece, PIECE_BYTES_MAX)
        .map_err(|_| StandbyError::Protocol("a damaged piece of data"))
}

/// Reads a snapshot, with a [`label`] in place of the marks.
pub(crate) struct SnapshotReader {
    pub(crate) begun: Begun,
    is_at_end: bool,
}

impl SnapshotReader {
    pub(crate) fn new(mut begun: Begun, label: &str) -> Self {
        let reader = begun.replica.link.snapshot_reader();
        reader.begin_copy();
        // A server keeps this file, and may restart from it.
        reader.add_to_copy(WAIT_KEY.as_bytes(), label.as_bytes());
        Self { begun, is_at_end: false }
    }

    /// Its RDB version, once it has begun.
    pub(crate) fn format(&mut self) -> u16 {
        self.begun.replica.link.snapshot_reader().version()
    }

    /// The next bytes of the RDB file; `None` after its end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let Begun { address, replica, .. } = &mut self.begun;
        let failed = |why: String| BackupError::Server { address: address.clone(), why };
        let mut bytes = Vec::new();
        while !self.is_at_end && bytes.len() < PIECE_BYTES_MAX / 2 {
            // The streams of other groups must be read meanwhile.
            tokio::task::yield_now().await;
            replica.fill(Duration::MAX).await.map_err(|error| failed(error.to_string()))?;
            while !self.is_at_end
                && let Some(event) = replica.link.next().map_err(|it| failed(it.to_string()))?
            {
                match event {
                    LinkEvent::Snapshot(Event::Key(key)) if is_mark(key.name) => {
                        replica.link.snapshot_reader().leave_key_out();
                    }
                    LinkEvent::Snapshot(Event::End) => self.is_at_end = true,
                    _ => {}
                }
            }
            bytes.extend(replica.link.snapshot_reader().take_copy());
        }
        Ok(Some(bytes).filter(|bytes| !bytes.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_replication::CommandStream;

    fn commands(bytes: &[u8], mut each: impl FnMut(&Command<'_>)) {
        let mut stream = CommandStream::new(0);
        stream.feed(bytes);
        while let Some(command) = stream.next().expect("it is valid") {
            each(&command);
        }
    }

    #[test]
    fn marks_are_replaced_and_every_command_keeps_its_offset() {
        let tick = format!("SET __codis_tick__ 7:{}", "a".repeat(40));
        let labelled = format!("SET __codis_wait__ {:<42}", label(255, 3));
        let cases = [
            ("SET key __codis_fence__", None),
            ("SET __codis_fence__ 9", Some("PING")),
            ("DEL __codis_fence__ key", None),
            ("INCR __codis_acks__", Some("PING")),
            ("HSET __codis_copy__ keys 5", None),
            ("PUBLISH __codis_fence__ news", None),
            (&tick, Some(&labelled)),
        ];
        let (mut sent, mut offsets, mut out) = (Vec::new(), Vec::new(), Vec::new());
        for (line, _) in cases {
            sent.push(b'\n');
            resp::encode(&Vec::from_iter(line.split(' ')), &mut sent);
            offsets.push(sent.len() as u64);
        }
        commands(&sent, |it| pass_on(it, it.offset as usize - out.len(), &label(255, 3), &mut out));
        let mut got = Vec::new();
        commands(&out, |it| {
            let words = Vec::from_iter(it.args().map(String::from_utf8_lossy));
            got.push((words.join(" "), it.offset));
        });
        let wanted = cases.map(|(line, replaced)| replaced.unwrap_or(line).to_owned());
        assert_eq!(got, Vec::from_iter(wanted.into_iter().zip(offsets)));
    }
}
