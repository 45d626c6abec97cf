//! Finds the files of an import, and reads them whatever their compression.

use super::manifest;
use crate::{ImportError, Result};
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::{mpsc, oneshot};

/// The size of a piece.
const PIECE_BYTES: u64 = 256 << 10;
/// How many layers of compression a file may have.
const LAYERS_MAX: usize = 3;

/// An open file, which is read several times. A running server may append to it meanwhile, or
/// delete it.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) path: PathBuf,
    file: Arc<File>,
    /// Its size when it was opened.
    pub(super) size: u64,
}

impl Part {
    pub(super) fn open(path: &Path) -> Result<Self> {
        File::open(path)
            .and_then(|file| Self::of(path, file))
            .map_err(|error| ImportError::file(path, error))
    }

    fn of(path: &Path, file: File) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), size: file.metadata()?.len(), file: Arc::new(file) })
    }

    /// Its contents without compression. `read` counts the bytes of the file itself.
    fn contents(&self, read: Arc<AtomicU64>) -> io::Result<Box<dyn Read + Send>> {
        let mut contents: Box<dyn Read + Send> = Box::new(Raw { part: self.clone(), at: 0, read });
        for _ in 0..=LAYERS_MAX {
            let mut head = Vec::new();
            contents.by_ref().take(7).read_to_end(&mut head)?;
            // The envelope of Valkey's compressed snapshots is followed by an ordinary frame.
            if head.starts_with(b"VCS") {
                continue;
            }
            let whole = Cursor::new(head.clone()).chain(contents);
            contents = match head[..] {
                [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(whole)),
                [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                    let mut decoder = zstd::Decoder::new(whole)?;
                    // That of `zstd --long=31`.
                    decoder.window_log_max(31)?;
                    Box::new(decoder)
                }
                [0x04, 0x22, 0x4d, 0x18, ..] => Box::new(lz4_flex::frame::FrameDecoder::new(whole)),
                _ => return Ok(Box::new(whole)),
            };
        }
        Err(io::Error::other("it is compressed too many times"))
    }

    /// The beginning of its contents.
    pub(super) fn head(&self) -> Result<Vec<u8>> {
        let read = self.contents(Arc::default()).and_then(|mut contents| piece(&mut contents));
        read.map_err(|error| self.failed(&error))
    }

    /// Reads its contents on a thread of their own.
    pub(super) fn pieces(&self, read: Arc<AtomicU64>) -> mpsc::Receiver<Result<Vec<u8>>> {
        let (part, (sender, receiver)) = (self.clone(), mpsc::channel(4));
        std::thread::spawn(move || {
            let sent = part.contents(read).and_then(|mut contents| {
                loop {
                    let piece = piece(&mut contents)?;
                    if piece.is_empty() || sender.blocking_send(Ok(piece)).is_err() {
                        return Ok(());
                    }
                }
            });
            // The receiver may be gone.
            let _ = sent.map_err(|error| sender.blocking_send(Err(part.failed(&error))));
        });
        receiver
    }

    fn failed(&self, error: &io::Error) -> ImportError {
        ImportError::file(&self.path, format!("it cannot be read to its end: {error}"))
    }
}

fn piece(contents: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut piece = Vec::with_capacity(PIECE_BYTES as usize);
    contents.take(PIECE_BYTES).read_to_end(&mut piece)?;
    Ok(piece)
}

/// The bytes of a file, from its start.
struct Raw {
    part: Part,
    at: u64,
    read: Arc<AtomicU64>,
}

impl Read for Raw {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left =
            usize::try_from(self.part.size - self.at).unwrap_or(usize::MAX).min(buffer.len());
        let len = self.part.file.read_at(&mut buffer[..left], self.at)?;
        if len == 0 && left > 0 {
            return Err(io::Error::other("it has become shorter"));
        }
        self.at += len as u64;
        self.read.fetch_add(len as u64, Relaxed);
        Ok(len)
    }
}

/// The files that `path` stands for, in order. A pipe is first copied to a file in `folder`.
pub(super) async fn parts(path: &Path, folder: &Path) -> Result<Vec<Part>> {
    if path.is_dir() {
        return manifest::parts(&manifest::only_one_in(path)?);
    }
    let is_file = path != Path::new("-") && path.is_file();
    let part = if is_file { Part::open(path)? } else { spooled(path, folder).await? };
    let head = part.head()?;
    if head.is_empty() {
        return Err(ImportError::file(&part.path, "it is empty"));
    }
    match (manifest::is_one(&head), is_file) {
        (true, true) => manifest::parts(path),
        (true, false) => Err(ImportError::file(&part.path, "it is a manifest: name its folder")),
        (false, _) => manifest::refuse_part(path).map(|()| vec![part]),
    }
}

async fn spooled(path: &Path, folder: &Path) -> Result<Part> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".into() } else { path.to_owned() };
    let (folder, (sender, receiver)) = (folder.to_owned(), oneshot::channel());
    let copy = move || {
        let unreadable = |error| ImportError::file(&name, error);
        let no_room = |error| ImportError::no_room(&folder, &error);
        let mut pipe: Box<dyn Read> = match is_stdin {
            true => Box::new(io::stdin()),
            false => Box::new(File::open(&name).map_err(unreadable)?),
        };
        let mut file = tempfile::tempfile_in(&folder).map_err(no_room)?;
        loop {
            match piece(&mut pipe).map_err(unreadable)? {
                piece if piece.is_empty() => return Part::of(&name, file).map_err(no_room),
                piece => io::Write::write_all(&mut file, &piece).map_err(no_room)?,
            }
        }
    };
    // Not a task of the runtime, which would wait for the pipe when it ends.
    std::thread::spawn(move || sender.send(copy()));
    receiver.await.map_err(|error| ImportError::file(path, error))?
}
