//! A store in S3-compatible storage. The usual `AWS_` variables of the environment configure it.

use super::credentials::{self, Profile};
use super::parts::Parts;
use super::requests::Requests;
use super::{Backend, Listing, Pending, Retries, Sink};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{
    ClientConfigKey, GetOptions, GetRange, ObjectStore as _, ObjectStoreExt as _, PutMode,
    RetryConfig,
};
use std::io;
use std::sync::Arc;

/// With 4 MB each, these carry 35 MB/s even if a request takes more than a second.
const WRITES_MAX: usize = 16;

/// S3 deletes this many files with one request.
const DELETES_MAX: usize = 1000;

/// A download may take long, but not be silent for long. The environment can change both.
const TIMEOUT: (ClientConfigKey, &str, &str) = (ClientConfigKey::Timeout, "AWS_TIMEOUT", "24h");
const SILENCE: (ClientConfigKey, &str, &str) =
    (ClientConfigKey::ReadTimeout, "AWS_READ_TIMEOUT", "30s");

#[derive(Debug, Clone)]
pub(super) struct Bucket {
    pub(super) s3: AmazonS3,
    /// It has no limit for silence, because the time to send a request would count as that.
    pub(super) writer: AmazonS3,
    pub(super) requests: Arc<Requests>,
    prefix: Path,
}

fn with_default(
    builder: AmazonS3Builder,
    (key, variable, value): (ClientConfigKey, &str, &str),
) -> AmazonS3Builder {
    match std::env::var_os(variable) {
        Some(_) => builder,
        None => builder.with_config(Key::Client(key), value),
    }
}

impl Bucket {
    pub(super) fn new(name: &str, prefix: &str, retries: Retries) -> Result<Self, String> {
        // It fails if there is a provider already.
        let _ = rustls::crypto::CryptoProvider::clone(&codis_service::tls::provider())
            .install_default();
        let retry = RetryConfig { max_retries: 0, ..Default::default() };
        let mut builder = AmazonS3Builder::from_env().with_bucket_name(name).with_retry(retry);
        builder = with_default(builder, TIMEOUT);
        builder = credentials::complete(builder, Profile::of_environment())
            .map_err(|it| it.to_string())?;
        let endpoints = [Key::Endpoint, Key::S3Endpoint].map(|key| builder.get_config_value(&key));
        if endpoints.iter().flatten().any(|endpoint| endpoint.starts_with("http://")) {
            builder = builder.with_allow_http(true);
        }
        let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
        let build = |builder: AmazonS3Builder| builder.build().map_err(|error| error.to_string());
        let (writer, s3) = (build(builder.clone())?, build(with_default(builder, SILENCE))?);
        Ok(Self { s3, writer, requests: Arc::new(Requests::new(retries)), prefix })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }
}

/// A file that is being read. It continues at the same byte if its connection is lost.
struct Download {
    bucket: Bucket,
    path: Path,
    pieces: BoxStream<'static, object_store::Result<Bytes>>,
    position: u64,
    size: u64,
}

impl Download {
    async fn next(mut self) -> io::Result<Option<(Vec<u8>, Self)>> {
        let Bucket { s3, requests, .. } = self.bucket.clone();
        let mut failures = requests.failures();
        loop {
            match self.pieces.next().await {
                Some(Ok(piece)) => {
                    self.position += piece.len() as u64;
                    return Ok(Some((piece.into(), self)));
                }
                Some(Err(error)) if self.position < self.size => failures.add(error).await?,
                _ => return Ok(None),
            }
            let rest = GetOptions::new().with_range(Some(GetRange::Offset(self.position)));
            let path = &self.path;
            self.pieces = requests.run(|| s3.get_opts(path, rest.clone())).await?.into_stream();
        }
    }
}

impl Backend for Bucket {
    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        Box::pin(async move {
            let path = self.path(folder).to_string();
            let prefix = (!path.is_empty()).then(|| format!("{path}/"));
            let name = |path: &Path| path.filename().unwrap_or_default().to_owned();
            let mut listing = Listing::default();
            let mut next =
                PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
            // Each page is repeated by itself, or a long list might never succeed.
            loop {
                let ask = || self.s3.list_paginated(prefix.as_deref(), next.clone());
                let page = self.requests.run(ask).await?;
                listing.folders.extend(page.result.common_prefixes.iter().map(name));
                let files = page.result.objects.iter();
                listing.files.extend(files.map(|file| (name(&file.location), file.size)));
                next.page_token = page.page_token;
                if next.page_token.is_none() {
                    return Ok(listing);
                }
            }
        })
    }

    fn make_folder<'a>(&'a self, _: &'a str) -> Pending<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn read<'a>(&'a self, name: &'a str) -> Pending<'a, BoxStream<'static, io::Result<Vec<u8>>>> {
        Box::pin(async move {
            let (bucket, path) = (self.clone(), self.path(name));
            let file = self.requests.run(|| self.s3.get(&path)).await?;
            let (size, pieces) = (file.meta.size, file.into_stream());
            let download = Download { bucket, path, pieces, position: 0, size };
            Ok(stream::try_unfold(download, Download::next).boxed())
        })
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, is_exclusive: bool) -> Pending<'a, ()> {
        Box::pin(async move {
            let mode = if is_exclusive { PutMode::Create } else { PutMode::Overwrite };
            let path = self.path(name);
            let put = || self.writer.put_opts(&path, bytes.clone().into(), mode.clone().into());
            self.requests.write(bytes.len(), put).await.map(drop)
        })
    }

    fn begin<'a>(&'a self, name: &'a str) -> Pending<'a, Box<dyn Sink>> {
        Box::pin(async { Ok(Box::new(Parts::new(self.clone(), self.path(name))) as Box<dyn Sink>) })
    }

    fn delete<'a>(&'a self, folder: &'a str, files: Vec<String>) -> Pending<'a, ()> {
        Box::pin(async move {
            for some in files.chunks(DELETES_MAX) {
                let delete = || {
                    let paths: Vec<_> =
                        some.iter().map(|it| Ok(self.path(&format!("{folder}/{it}")))).collect();
                    self.s3.delete_stream(stream::iter(paths).boxed()).try_collect::<Vec<_>>()
                };
                self.requests.run(delete).await?;
            }
            Ok(())
        })
    }

    fn without_retries(&self) -> Arc<dyn Backend> {
        Arc::new(Self { requests: Arc::new(Requests::once()), ..self.clone() })
    }

    fn free_bytes(&self) -> Pending<'_, Option<u64>> {
        Box::pin(async { Ok(None) })
    }

    fn writes_max(&self) -> usize {
        WRITES_MAX
    }
}
