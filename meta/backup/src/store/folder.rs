//! A store in a folder. `object_store` has one too, but it would be part of every build.

use super::{Backend, Listing, Pending, Sink};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::NamedTempFile;

/// How much is read at once.
const PIECE_BYTES: u64 = 256 << 10;

/// A file is synced after this much. One large sync would delay those of Raft on the same disk.
const SYNC_BYTES: usize = 16 << 20;

/// Other users must not read the data.
const FOLDER_MODE: u32 = 0o750;
const FILE_MODE: u32 = 0o640;

#[derive(Debug)]
pub(super) struct Folder(pub(super) PathBuf);

/// Works on another thread, because a file system may hang.
fn beside<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Pending<'static, T> {
    Box::pin(async { tokio::task::spawn_blocking(work).await? })
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// A file under a temporary name.
struct Unfinished {
    file: NamedTempFile,
    path: PathBuf,
    unsynced: usize,
}

impl Unfinished {
    fn new(path: PathBuf) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        let file =
            builder.permissions(Permissions::from_mode(FILE_MODE)).tempfile_in(parent(&path));
        // The error of `tempfile` would name the temporary file.
        Ok(Self { file: file.map_err(|error| io::Error::from(error.kind()))?, path, unsynced: 0 })
    }

    fn write(mut self, bytes: &[u8]) -> io::Result<Self> {
        self.file.as_file().write_all(bytes)?;
        self.unsynced += bytes.len();
        if self.unsynced >= SYNC_BYTES {
            self.file.as_file().sync_data()?;
            self.unsynced = 0;
        }
        Ok(self)
    }

    fn finish(self, is_exclusive: bool) -> io::Result<()> {
        self.file.as_file().sync_all()?;
        match is_exclusive {
            true => self.file.persist_noclobber(&self.path)?,
            false => self.file.persist(&self.path)?,
        };
        File::open(parent(&self.path))?.sync_all()
    }
}

/// `None` after an error.
impl Sink for Option<Unfinished> {
    fn write(&mut self, bytes: Vec<u8>) -> Pending<'_, ()> {
        Box::pin(async move {
            let file = self.take().ok_or(ErrorKind::BrokenPipe)?;
            *self = Some(beside(move || file.write(&bytes)).await?);
            Ok(())
        })
    }

    fn finish(self: Box<Self>) -> Pending<'static, ()> {
        beside(move || self.ok_or(ErrorKind::BrokenPipe)?.finish(false))
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Backend for Folder {
    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        let path = self.0.join(folder);
        beside(move || {
            let mut listing = Listing::default();
            for entry in unless_missing(fs::read_dir(path))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                match unless_missing(fs::metadata(entry.path()))? {
                    Some(found) if found.is_dir() => listing.folders.push(name),
                    Some(found) => listing.files.push((name, found.len())),
                    None => {}
                }
            }
            Ok(listing)
        })
    }

    fn make_folder<'a>(&'a self, folder: &'a str) -> Pending<'a, ()> {
        let path = self.0.join(folder);
        beside(move || {
            DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(&path)?;
            File::open(parent(&path))?.sync_all()
        })
    }

    fn read<'a>(&'a self, name: &'a str) -> Pending<'a, BoxStream<'static, io::Result<Vec<u8>>>> {
        let next = |file: File| {
            beside(move || {
                let mut piece = Vec::new();
                (&file).take(PIECE_BYTES).read_to_end(&mut piece)?;
                Ok((!piece.is_empty()).then_some((piece, file)))
            })
        };
        let path = self.0.join(name);
        beside(move || Ok(stream::try_unfold(File::open(path)?, next).boxed()))
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, is_exclusive: bool) -> Pending<'a, ()> {
        let path = self.0.join(name);
        beside(move || Unfinished::new(path)?.write(&bytes)?.finish(is_exclusive))
    }

    fn begin<'a>(&'a self, name: &'a str) -> Pending<'a, Box<dyn Sink>> {
        let path = self.0.join(name);
        beside(move || Ok(Box::new(Some(Unfinished::new(path)?)) as Box<dyn Sink>))
    }

    fn delete<'a>(&'a self, folder: &'a str, files: Vec<String>) -> Pending<'a, ()> {
        let path = self.0.join(folder);
        beside(move || {
            for file in files {
                unless_missing(fs::remove_file(path.join(file)))?;
            }
            match fs::remove_dir(path) {
                Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
                removed => unless_missing(removed).map(drop),
            }
        })
    }

    fn without_retries(&self) -> Arc<dyn Backend> {
        Arc::new(Self(self.0.clone()))
    }

    fn free_bytes(&self) -> Pending<'_, Option<u64>> {
        let path = self.0.clone();
        beside(move || Ok(rustix::fs::statvfs(path).ok().map(|it| it.f_bavail * it.f_frsize)))
    }

    fn writes_max(&self) -> usize {
        1
    }
}
