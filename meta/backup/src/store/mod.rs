//! A folder, or a place in S3-compatible storage. Files appear whole or not at all, and are never
//! changed.

#[cfg(feature = "s3")]
mod bucket;
#[cfg(feature = "s3")]
mod credentials;
mod folder;
#[cfg(feature = "s3")]
mod parts;
#[cfg(feature = "s3")]
mod requests;

use crate::{BackupError, Result};
use bytes::Bytes;
use codis_state::backups::Location;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt as _};
use std::fmt::{Debug, Display};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

type Pending<'a, T> = BoxFuture<'a, io::Result<T>>;

/// The file that shows whether a store can be written, and its size.
const PROBE_FILE: &str = ".tmp-probe";
const PROBE_BYTES: usize = 64 << 10;

/// How failed requests to a bucket are repeated.
#[derive(Debug, Clone)]
pub struct Retries {
    /// For how long each of them is.
    pub limit: Duration,
    /// Has the error while a request is being repeated.
    pub error: watch::Sender<Option<String>>,
}

impl Retries {
    /// The limit for callers that must answer soon, and for a store that has never answered.
    pub const BRIEF: Duration = Duration::from_secs(6);
}

impl Default for Retries {
    fn default() -> Self {
        Self { limit: Duration::from_secs(600), error: watch::Sender::default() }
    }
}

/// What a folder has.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) folders: Vec<String>,
    /// With their sizes.
    pub(crate) files: Vec<(String, u64)>,
}

/// Names are relative, with `/` after a folder.
trait Backend: Debug + Send + Sync {
    /// A folder that does not exist is empty.
    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing>;
    fn make_folder<'a>(&'a self, folder: &'a str) -> Pending<'a, ()>;
    fn read<'a>(&'a self, name: &'a str) -> Pending<'a, BoxStream<'static, io::Result<Vec<u8>>>>;
    /// With `is_exclusive`, it fails if the file exists.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, is_exclusive: bool) -> Pending<'a, ()>;
    fn begin<'a>(&'a self, name: &'a str) -> Pending<'a, Box<dyn Sink>>;
    /// Deletes files of a folder in this order, and then the folder if it is empty.
    fn delete<'a>(&'a self, folder: &'a str, files: Vec<String>) -> Pending<'a, ()>;
    fn without_retries(&self) -> Arc<dyn Backend>;
    /// `None` if it does not tell.
    fn free_bytes(&self) -> Pending<'_, Option<u64>>;
    /// How many files should be written at a time.
    fn writes_max(&self) -> usize;
}

/// A file that is being written. It is discarded unless it is finished.
trait Sink: Send {
    fn write(&mut self, bytes: Vec<u8>) -> Pending<'_, ()>;
    fn finish(self: Box<Self>) -> Pending<'static, ()>;
}

/// Where backups are kept. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Store {
    url: Arc<str>,
    backend: Arc<dyn Backend>,
}

/// A large file that is being written.
pub(crate) struct Upload {
    sink: Box<dyn Sink>,
    url: String,
}

fn failed(action: &'static str, url: String, why: impl Display) -> BackupError {
    BackupError::Store { action, url, why: why.to_string() }
}

impl Store {
    /// Prepares to use a store, without reaching it.
    ///
    /// # Errors
    /// The URL is invalid, or there are no credentials for it.
    #[cfg_attr(not(feature = "s3"), expect(unused_variables, reason = "folders have no retries"))]
    pub fn open(url: &str, retries: &Retries) -> Result<Self> {
        let backend: Arc<dyn Backend> = match Location::parse(url)? {
            Location::Folder(path) => Arc::new(folder::Folder(path.into())),
            #[cfg(feature = "s3")]
            Location::Bucket { name, prefix } => {
                let bucket = bucket::Bucket::new(name, prefix, retries.clone());
                Arc::new(bucket.map_err(|why| failed("use", url.to_owned(), why))?)
            }
            #[cfg(not(feature = "s3"))]
            Location::Bucket { .. } => {
                let why = "this program was built without the feature s3: use a release, or build \
                           it with `cargo build`";
                return Err(failed("use", url.to_owned(), why));
            }
        };
        Ok(Self { url: url.into(), backend })
    }

    /// The same store, for work that backups can do without. Its requests are not repeated, and
    /// their errors are not shown as those of the store.
    pub(crate) fn optional(&self) -> Self {
        Self { url: Arc::clone(&self.url), backend: self.backend.without_retries() }
    }

    /// Tries to delete a file that does no harm if it stays. Backups need no right to delete.
    pub(crate) async fn discard(&self, folder: &str, file: String) {
        let _ = timeout(Retries::BRIEF, self.optional().delete(folder, vec![file])).await;
    }

    /// The URL of a file, or of the store for an empty name.
    pub(crate) fn url(&self, name: &str) -> String {
        let slash = if name.is_empty() || self.url.ends_with('/') { "" } else { "/" };
        format!("{}{slash}{name}", self.url)
    }

    pub(crate) fn damaged(&self, name: &str, what: impl Display) -> BackupError {
        BackupError::Damaged { url: self.url(name), what: what.to_string() }
    }

    pub(crate) async fn list(&self, folder: &str) -> Result<Listing> {
        self.backend.list(folder).await.map_err(|why| failed("list", self.url(folder), why))
    }

    pub(crate) async fn make_folder(&self, name: &str) -> Result<()> {
        self.backend.make_folder(name).await.map_err(|why| failed("create", self.url(name), why))
    }

    /// The content of a file in pieces; `None` if it does not exist.
    pub(crate) async fn read(
        &self,
        name: &str,
    ) -> Result<Option<BoxStream<'static, Result<Vec<u8>>>>> {
        let url = self.url(name);
        match self.backend.read(name).await {
            Ok(pieces) => {
                let failed = move |why| failed("read", url.clone(), why);
                Ok(Some(pieces.map(move |piece| piece.map_err(&failed)).boxed()))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(why) => Err(failed("read", url, why)),
        }
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let Some(mut pieces) = self.read(name).await? else { return Ok(None) };
        let mut bytes = Vec::new();
        while let Some(piece) = pieces.next().await {
            bytes.extend(piece?);
        }
        Ok(Some(bytes))
    }

    /// Writes a file, also for the second time. Its folder must exist.
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.backend.put(name, bytes, false).await.map_err(|why| match why.kind() {
            ErrorKind::NotFound => self.damaged(name, "cannot be written: its folder is gone"),
            _ => failed("write", self.url(name), why),
        })
    }

    /// Writes a file unless it exists.
    pub(crate) async fn create(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        self.backend
            .put(name, bytes.into(), true)
            .await
            .map_err(|why| failed("write", self.url(name), why))
    }

    /// Fails unless a small file can be written.
    pub(crate) async fn probe(&self) -> Result<()> {
        let written = self.backend.put(PROBE_FILE, vec![0; PROBE_BYTES].into(), false).await;
        written.map_err(|why| failed("write", self.url(""), why))?;
        self.discard("", PROBE_FILE.to_owned()).await;
        Ok(())
    }

    pub(crate) async fn free_bytes(&self) -> Option<u64> {
        self.backend.free_bytes().await.ok().flatten()
    }

    pub(crate) fn writes_max(&self) -> usize {
        self.backend.writes_max()
    }

    pub(crate) async fn begin(&self, name: &str) -> Result<Upload> {
        match self.backend.begin(name).await {
            Ok(sink) => Ok(Upload { sink, url: self.url(name) }),
            Err(why) => Err(failed("write", self.url(name), why)),
        }
    }

    pub(crate) async fn delete(&self, folder: &str, files: Vec<String>) -> Result<()> {
        let deleted = self.backend.delete(folder, files).await;
        deleted.map_err(|why| failed("delete", self.url(folder), why))
    }
}

impl Upload {
    pub(crate) async fn write(&mut self, bytes: Vec<u8>) -> Result<()> {
        self.sink.write(bytes).await.map_err(|why| failed("write", self.url.clone(), why))
    }

    pub(crate) async fn finish(self) -> Result<()> {
        self.sink.finish().await.map_err(|why| failed("write", self.url, why))
    }
}
