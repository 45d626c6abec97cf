//! A store in S3-compatible storage. The usual `AWS_` variables of the environment configure it.

use super::{Backend, Listing, Pending, Sink};
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{
    ClientConfigKey, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig, WriteMultipart,
};
use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

/// The parts of a large file. S3 accepts 10,000 of them.
const PART_BYTES: usize = 16 << 20;

/// How often a request is repeated, and for how long.
const RETRIES: usize = 4;
const RETRY_TIME: Duration = Duration::from_secs(20);

/// A download may take long, but not be silent for long. The environment can change both.
const TIMEOUTS: [(ClientConfigKey, &str, &str); 2] = [
    (ClientConfigKey::Timeout, "AWS_TIMEOUT", "24h"),
    (ClientConfigKey::ReadTimeout, "AWS_READ_TIMEOUT", "30s"),
];

/// Where credentials may come from. The library would otherwise ask a cloud's metadata service.
const CREDENTIALS: [Key; 5] = [
    Key::AccessKeyId,
    Key::WebIdentityTokenFile,
    Key::ContainerCredentialsRelativeUri,
    Key::ContainerCredentialsFullUri,
    Key::MetadataEndpoint,
];

#[derive(Debug)]
pub(super) struct Bucket {
    s3: AmazonS3,
    prefix: Path,
}

/// The settings of a profile in a file of credentials.
fn profile<'a>(file: &'a str, name: &str) -> impl Iterator<Item = (Key, &'a str)> {
    let title = format!("[{name}]");
    let lines = file.lines().map(str::trim).skip_while(move |line| *line != title).skip(1);
    lines.take_while(|line| !line.starts_with('[')).filter_map(|line| {
        let (key, value) = line.split_once('=')?;
        Some((key.trim().parse().ok()?, value.trim()))
    })
}

impl Bucket {
    pub(super) fn new(name: &str, prefix: &str) -> Result<Self, String> {
        // It fails if there is a provider already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let retry =
            RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_TIME, ..Default::default() };
        let mut builder = AmazonS3Builder::from_env().with_bucket_name(name).with_retry(retry);
        for (key, _, value) in TIMEOUTS.into_iter().filter(|it| std::env::var_os(it.1).is_none()) {
            builder = builder.with_config(Key::Client(key), value);
        }
        if let (None, Ok(path)) = (
            builder.get_config_value(&Key::AccessKeyId),
            std::env::var("AWS_SHARED_CREDENTIALS_FILE"),
        ) {
            let file = std::fs::read_to_string(&path)
                .map_err(|error| format!("cannot read the credentials in {path}: {error}"))?;
            let name = std::env::var("AWS_PROFILE").unwrap_or_else(|_| "default".to_owned());
            builder = profile(&file, &name).fold(builder, |it, (key, to)| it.with_config(key, to));
        }
        if CREDENTIALS.iter().all(|key| builder.get_config_value(key).is_none()) {
            return Err("there are no credentials: set AWS_ACCESS_KEY_ID and \
                        AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE, for the members and \
                        for codis-admin"
                .to_owned());
        }
        let endpoints = [Key::Endpoint, Key::S3Endpoint].map(|key| builder.get_config_value(&key));
        if endpoints.iter().flatten().any(|endpoint| endpoint.starts_with("http://")) {
            builder = builder.with_allow_http(true);
        }
        let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
        Ok(Self { s3: builder.build().map_err(|error| error.to_string())?, prefix })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }
}

/// An error with its root cause, such as a refused connection.
fn failed(error: object_store::Error) -> io::Error {
    let mut text = error.to_string();
    let root = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    if let Some(root) = root.map(ToString::to_string).filter(|root| !text.contains(root)) {
        text = format!("{text}: {root}");
    }
    let is_missing = matches!(error, object_store::Error::NotFound { .. });
    let is_missing = is_missing && !text.contains("NoSuchBucket");
    io::Error::new(if is_missing { ErrorKind::NotFound } else { ErrorKind::Other }, text)
}

/// `None` when it is finished.
struct Parts(Option<WriteMultipart>);

impl Sink for Parts {
    fn write(&mut self, bytes: Vec<u8>) -> Pending<'_, ()> {
        Box::pin(async move {
            let parts = self.0.as_mut().ok_or(ErrorKind::BrokenPipe)?;
            parts.wait_for_capacity(2).await.map_err(failed)?;
            parts.put(bytes.into());
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>) -> Pending<'static, ()> {
        Box::pin(async move {
            self.0.take().ok_or(ErrorKind::BrokenPipe)?.finish().await.map(drop).map_err(failed)
        })
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        if let (Some(parts), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(parts.abort());
        }
    }
}

impl Backend for Bucket {
    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        Box::pin(async move {
            let found = self.s3.list_with_delimiter(Some(&self.path(folder))).await;
            let found = found.map_err(failed)?;
            let name = |path: &Path| path.filename().unwrap_or_default().to_owned();
            Ok(Listing {
                folders: found.common_prefixes.iter().map(name).collect(),
                files: found.objects.iter().map(|file| (name(&file.location), file.size)).collect(),
            })
        })
    }

    fn make_folder<'a>(&'a self, _: &'a str) -> Pending<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn read<'a>(&'a self, name: &'a str) -> Pending<'a, BoxStream<'static, io::Result<Vec<u8>>>> {
        Box::pin(async move {
            let pieces = self.s3.get(&self.path(name)).await.map_err(failed)?.into_stream();
            Ok(pieces.map_ok(Vec::from).map_err(failed).boxed())
        })
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Vec<u8>, is_exclusive: bool) -> Pending<'a, ()> {
        Box::pin(async move {
            let mode = if is_exclusive { PutMode::Create } else { PutMode::Overwrite };
            let put = self.s3.put_opts(&self.path(name), bytes.into(), mode.into()).await;
            put.map(drop).map_err(failed)
        })
    }

    fn begin<'a>(&'a self, name: &'a str) -> Pending<'a, Box<dyn Sink>> {
        Box::pin(async move {
            let upload = self.s3.put_multipart(&self.path(name)).await.map_err(failed)?;
            let parts = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
            Ok(Box::new(Parts(Some(parts))) as Box<dyn Sink>)
        })
    }

    fn delete<'a>(&'a self, folder: &'a str, files: Vec<String>) -> Pending<'a, ()> {
        let paths: Vec<_> =
            files.iter().map(|it| Ok(self.path(&format!("{folder}/{it}")))).collect();
        let deleted = self.s3.delete_stream(stream::iter(paths).boxed());
        Box::pin(deleted.map_err(failed).try_for_each(|_| async { Ok(()) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_profile_of_a_file_counts() {
        let file = "[a]\naws_access_key_id=1\n[b]\n# note\n aws_access_key_id = 2=\n[c]\nregion=x";
        assert_eq!(profile(file, "b").collect::<Vec<_>>(), [(Key::AccessKeyId, "2=")]);
        assert_eq!(profile(file, "d").count(), 0);
    }
}
