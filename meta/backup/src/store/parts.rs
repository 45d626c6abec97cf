//! Writes a large file to a bucket, several parts at a time.

use super::bucket::Bucket;
use super::{Pending, Sink};
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{MultipartId, ObjectStoreExt as _, PutPayload, PutPayloadMut};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use tokio::task::JoinSet;

/// S3 accepts 10,000 parts. Some stores need all but the last to have the same size.
const PART_BYTES: usize = 16 << 20;
const UPLOADS_MAX: usize = 2;

pub(super) struct Parts {
    bucket: Bucket,
    path: Path,
    /// Set while the store has an unfinished upload.
    id: Option<MultipartId>,
    next: PutPayloadMut,
    bytes: u64,
    running: JoinSet<io::Result<(usize, PartId)>>,
    stored: BTreeMap<usize, PartId>,
}

impl Parts {
    pub(super) fn new(bucket: Bucket, path: Path) -> Self {
        let (id, next, bytes, running, stored) = Default::default();
        Self { bucket, path, id, next, bytes, running, stored }
    }

    /// Waits until at most this many parts are on their way.
    async fn wait(&mut self, most: usize) -> io::Result<()> {
        while self.running.len() > most {
            self.stored.extend(self.running.join_next().await.transpose()?.transpose()?);
        }
        Ok(())
    }

    async fn send(&mut self) -> io::Result<MultipartId> {
        let (Bucket { s3, writer, requests, .. }, path) = (self.bucket.clone(), self.path.clone());
        let id = match &self.id {
            Some(id) => id.clone(),
            None => self.id.insert(requests.run(|| s3.create_multipart(&path)).await?).clone(),
        };
        self.wait(UPLOADS_MAX - 1).await?;
        let (number, of) = (self.stored.len() + self.running.len(), id.clone());
        let part = PutPayload::from(std::mem::take(&mut self.next));
        self.running.spawn(async move {
            let put = || writer.put_part(&path, &of, number, part.clone());
            Ok((number, requests.write(part.content_length(), put).await?))
        });
        Ok(id)
    }

    async fn complete(&mut self) -> io::Result<()> {
        let (Bucket { s3, writer, requests, .. }, path) = (self.bucket.clone(), self.path.clone());
        if self.id.is_none() {
            let whole = PutPayload::from(std::mem::take(&mut self.next));
            let put = || writer.put(&path, whole.clone());
            return requests.write(whole.content_length(), put).await.map(drop);
        }
        let id = self.send().await?;
        self.wait(0).await?;
        let parts = || self.stored.values().cloned().collect();
        match requests.run(|| s3.complete_multipart(&path, &id, parts())).await {
            // The reply to an earlier attempt may have been lost.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let found = requests.run(|| s3.head(&path)).await;
                found.ok().filter(|file| file.size == self.bytes).ok_or(error)?;
            }
            completed => drop(completed?),
        }
        self.id = None;
        Ok(())
    }
}

impl Sink for Parts {
    fn write(&mut self, bytes: Vec<u8>) -> Pending<'_, ()> {
        Box::pin(async move {
            self.bytes += bytes.len() as u64;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                if self.next.content_length() == PART_BYTES {
                    self.send().await?;
                }
                let piece;
                (piece, rest) =
                    rest.split_at(rest.len().min(PART_BYTES - self.next.content_length()));
                self.next.push(piece.to_vec().into());
            }
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>) -> Pending<'static, ()> {
        Box::pin(async move { self.complete().await })
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        if let (Some(id), Ok(runtime)) = (self.id.take(), tokio::runtime::Handle::try_current()) {
            let (s3, path) = (self.bucket.s3.clone(), self.path.clone());
            runtime.spawn(async move { s3.abort_multipart(&path, &id).await });
        }
    }
}
