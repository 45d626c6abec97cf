//! Copies the contents of RDB and append-only files.

use crate::apply::{Ahead, Applier};
use crate::commands::Commands;
use crate::expiry::Expiries;
use crate::lane::Lane;
use crate::progress::Phase;
use crate::snapshot::Snapshot;
use crate::{ImportError, Shared};
use codis_replication::rdb::{Event, RdbReader};
use codis_replication::stream::CommandStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;

/// The size of a read buffer.
const READ_BYTES: usize = 1 << 20;
/// The suffix of the file that lists the parts of an append-only file (Redis 7.0 and newer).
const MANIFEST: &str = ".manifest";

/// Reads a file in pieces.
struct Reader {
    file: File,
    path: PathBuf,
    buffer: Vec<u8>,
    read: u64,
}

fn failed(path: &Path, why: impl ToString) -> ImportError {
    ImportError::File { path: path.display().to_string(), why: why.to_string() }
}

impl Reader {
    async fn open(path: &Path) -> Result<Self, ImportError> {
        let file = File::open(path).await.map_err(|error| failed(path, error))?;
        Ok(Self { file, path: path.to_owned(), buffer: vec![0; READ_BYTES], read: 0 })
    }

    async fn piece(&mut self) -> Result<&[u8], ImportError> {
        let len =
            self.file.read(&mut self.buffer).await.map_err(|error| failed(&self.path, error))?;
        self.read += len as u64;
        Ok(&self.buffer[..len])
    }
}

/// Copies files and reports its progress.
pub(crate) struct Files {
    shared: Arc<Shared>,
    number: usize,
}

impl Files {
    pub(crate) fn new(shared: Arc<Shared>, path: &Path) -> Self {
        let number = shared.progress.add_source(&path.display().to_string());
        Self { shared, number }
    }

    /// Copies an RDB file.
    pub(crate) async fn rdb(&self, path: &Path) -> Result<(), ImportError> {
        let mut reader = Reader::open(path).await?;
        self.snapshot(&mut reader, b"", None).await?;
        self.shared.progress.source(self.number, |source| source.phase = Phase::Ended);
        Ok(())
    }

    /// Copies a snapshot that begins with `head`. If commands follow it, `base` gets its keys and
    /// their expiry times. Returns the data after it that was already read.
    async fn snapshot(
        &self,
        reader: &mut Reader,
        head: &[u8],
        mut base: Option<(&mut Ahead, &mut Expiries)>,
    ) -> Result<Vec<u8>, ImportError> {
        let size = reader.file.metadata().await.map_or(0, |metadata| metadata.len());
        let mut rdb = RdbReader::new();
        rdb.feed(head);
        let mut snapshot = Snapshot::new(self.shared.clone(), None, false);
        loop {
            match rdb.next().map_err(|error| failed(&reader.path, error))? {
                Some(Event::End) => break,
                Some(mut event) => {
                    if let (Event::Key(key), Some((ahead, expiries))) = (&mut event, &mut base)
                        && self.shared.scope.takes(key.name)
                    {
                        ahead.add(key.database, key.name);
                        let hold = |time| expiries.hold(key.database, key.name, time);
                        key.expires_at_ms = key.expires_at_ms.map(hold);
                    }
                    snapshot.take(event);
                }
                None => {
                    let piece = reader.piece().await?;
                    if piece.is_empty() {
                        return Err(failed(&reader.path, "the file is incomplete"));
                    }
                    rdb.feed(piece);
                    self.shared.progress.source(self.number, |source| {
                        source.phase = Phase::Snapshot;
                        (source.snapshot_bytes, source.snapshot_size) = (rdb.position(), size);
                    });
                }
            }
            if snapshot.is_full() {
                snapshot.flush().await?;
            }
        }
        snapshot.finish().await?;
        self.shared.progress.source(self.number, |source| source.snapshot_bytes = rdb.position());
        Ok(rdb.take_rest())
    }

    /// Copies an append-only file, or the folder that contains its parts.
    pub(crate) async fn aof(&self, path: &Path) -> Result<(), ImportError> {
        let mut lane = Lane::new(self.shared.proxies.clone(), 0);
        // No source server is left that could report the positions of keys, but the target knows
        // the same commands.
        let commands = Commands::new(lane.call(0, &[b"COMMAND"]).await?);
        let mut applier = Applier::new(self.shared.clone(), commands, None);
        applier.expiries = Some(Expiries::default());
        let mut ahead = Ahead::new();
        let copied: Result<(), ImportError> = async {
            for part in parts(path)? {
                self.part(&part, &mut applier, &mut ahead).await?;
            }
            Ok(())
        }
        .await;
        // Also after an error, because the target has the keys.
        let released = applier.release().await;
        copied.and(released)?;
        self.shared.progress.source(self.number, |source| source.phase = Phase::Ended);
        Ok(())
    }

    async fn part(
        &self,
        path: &Path,
        applier: &mut Applier,
        ahead: &mut Ahead,
    ) -> Result<(), ImportError> {
        let mut reader = Reader::open(path).await?;
        let mut head = reader.piece().await?.to_vec();
        if head.starts_with(b"REDIS") || head.starts_with(b"VALKEY") {
            let base = (&mut *ahead, applier.expiries.get_or_insert_default());
            head = self.snapshot(&mut reader, &head, Some(base)).await?;
        }
        applier.database = 0;
        ahead.begin();
        ahead.feed(&head);
        applier.meet(ahead).await?;
        let mut stream = CommandStream::new(0).with_comments();
        stream.feed(&head);
        let mut is_in_transaction = false;
        loop {
            match stream.next().map_err(|error| failed(path, error))? {
                Some(command) => {
                    is_in_transaction =
                        command.is("MULTI") || (is_in_transaction && !command.is("EXEC"));
                    applier.take(&command)?;
                }
                None => {
                    let piece = reader.piece().await?;
                    if piece.is_empty() {
                        break;
                    }
                    ahead.feed(piece);
                    stream.feed(piece);
                    applier.meet(ahead).await?;
                    self.shared.progress.source(self.number, |source| source.phase = Phase::Live);
                }
            }
            if applier.is_full() {
                applier.flush(None).await?;
            }
        }
        applier.flush(None).await?;
        if is_in_transaction {
            self.shared.progress.trouble(format!(
                "{} ends in the middle of a transaction: a server would leave out all of it, but \
                 its first commands were copied",
                path.display()
            ));
        } else if stream.buffered() > 0 {
            // The server was stopped while it was writing, and would drop this command itself
            // (`aof-load-truncated`).
            self.shared.progress.trouble(format!(
                "{} ends in the middle of a command, which is left out as a server would",
                path.display()
            ));
        }
        Ok(())
    }
}

/// The parts of an append-only file, in order.
fn parts(path: &Path) -> Result<Vec<PathBuf>, ImportError> {
    if path.is_file() && !path.to_string_lossy().ends_with(MANIFEST) {
        return Ok(vec![path.to_owned()]);
    }
    let manifest = if path.is_file() { path.to_owned() } else { manifest_in(path)? };
    let text = std::fs::read_to_string(&manifest).map_err(|error| failed(&manifest, error))?;
    let folder = manifest.parent().unwrap_or(Path::new("."));
    let mut parts = Vec::new();
    for line in text.lines() {
        // `file NAME seq N type T`. Type h means history, which is about to be deleted.
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["file", name, "seq", _, "type", "b" | "i", ..] => {
                parts.push(folder.join(name.trim_matches('"')))
            }
            ["file", _, "seq", _, "type", "h", ..] | [""] => {}
            _ => {
                return Err(failed(
                    &manifest,
                    format!("'{line}' is not a valid line of a manifest"),
                ));
            }
        }
    }
    if parts.is_empty() {
        return Err(failed(&manifest, "it names no file"));
    }
    Ok(parts)
}

fn manifest_in(folder: &Path) -> Result<PathBuf, ImportError> {
    let entries = std::fs::read_dir(folder).map_err(|error| failed(folder, error))?;
    let mut found = entries.filter_map(Result::ok).map(|entry| entry.path());
    let is_manifest = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // A server whose disk was full leaves an incomplete `temp-appendonly.aof.manifest`.
        name.ends_with(MANIFEST) && !name.starts_with("temp-")
    };
    found.find(is_manifest).ok_or_else(|| {
        failed(
            folder,
            "it has no manifest: name the folder appendonlydir, or the .aof file of an old server",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{OnConflict, Scope, Server, Settings};
    use codis_testbed::{Redis, Value};

    #[test]
    fn a_manifest_truncated_by_a_full_disk_is_ignored() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        std::fs::write(path("temp-appendonly.aof.manifest"), "").expect("there is room");
        assert!(parts(folder.path()).is_err());
        let manifest = path("appendonly.aof.manifest");
        std::fs::write(&manifest, "file a seq 1 type i\n").expect("there is room");
        assert_eq!(parts(folder.path()).expect("whole"), [path("a")]);
        std::fs::write(&manifest, "").expect("there is room");
        assert!(parts(folder.path()).is_err());
    }

    #[tokio::test]
    async fn only_expiry_times_of_keys_that_are_copied_are_held() {
        let (source, target) = (Redis::start(), Redis::start());
        for line in ["SET wanted 1 EX 1000", "SET other 1 EX 1000"] {
            assert_eq!(source.client().run(line), Value::ok());
        }
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("base.rdb");
        std::fs::write(&path, source.snapshot()).expect("there is room");
        let settings = Settings {
            proxies: vec![Server::at(target.address())],
            scope: Scope::new(vec!["wanted".into()], [].into()).expect("a pattern"),
            on_conflict: OnConflict::Stop,
            folder: folder.path().into(),
            state: folder.path().join("state"),
            resume: false,
        };
        let files = Files::new(Shared::new(&settings, Arc::default(), Default::default()), &path);
        let mut reader = Reader::open(&path).await.expect("it is there");
        let (mut ahead, mut expiries) = (Ahead::new(), Expiries::default());
        let base = Some((&mut ahead, &mut expiries));
        files.snapshot(&mut reader, b"", base).await.expect("the target answers");
        // A far time stays as it is, unless the key is held.
        let far = 4_102_444_800_123;
        assert_eq!(expiries.hold(0, b"other", far), far);
        assert_ne!(expiries.hold(0, b"wanted", far), far);
    }
}
