//! Finds the credentials for a bucket, and keeps `object_store` from looking elsewhere.

use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;

/// The settings that make a provider, in the order in which the library looks for them. If it finds
/// only a part of one, it goes on, and finally asks the metadata service of a cloud.
const PROVIDERS: [&[Key]; 4] = [
    &[Key::AccessKeyId, Key::SecretAccessKey],
    &[Key::WebIdentityTokenFile, Key::RoleArn],
    &[Key::ContainerCredentialsRelativeUri],
    &[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile],
];

/// Why a bucket cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum CredentialsError {
    #[error(
        "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
         AWS_SHARED_CREDENTIALS_FILE, for the members and for codis-admin"
    )]
    Missing,
    #[error("the credentials have {} without {}: set both", variable(*.has), variable(*.lacks))]
    Partial { has: Key, lacks: Key },
    #[error("cannot read the credentials in {}: {error}", path.display())]
    Unreadable { path: PathBuf, error: std::io::Error },
}

fn variable(key: Key) -> String {
    key.as_ref().to_uppercase()
}

/// A profile in a file of credentials. Tools renew such a file, so it is read for each request.
#[derive(Debug)]
pub(super) struct Profile {
    path: PathBuf,
    name: String,
    /// The last key that the file had in full.
    last: Mutex<Option<Arc<AwsCredential>>>,
}

/// The settings of a profile in the text of such a file.
fn settings<'a>(file: &'a str, name: &str) -> impl Iterator<Item = (Key, &'a str)> + use<'a> {
    let title = format!("[{name}]");
    let lines = file.lines().map(str::trim).skip_while(move |line| *line != title).skip(1);
    lines.take_while(|line| !line.starts_with('[')).filter_map(|line| {
        let (key, value) = line.split_once('=')?;
        Some((key.trim().parse().ok()?, value.trim()))
    })
}

impl Profile {
    /// The one that the environment names.
    pub(super) fn of_environment() -> Option<Self> {
        let path = std::env::var_os("AWS_SHARED_CREDENTIALS_FILE")?.into();
        let name = std::env::var("AWS_PROFILE").unwrap_or_else(|_| "default".to_owned());
        Some(Self { path, name, last: Mutex::default() })
    }

    /// The newest key. A file that is being replaced may have none.
    fn key(&self) -> Option<Arc<AwsCredential>> {
        let file = std::fs::read_to_string(&self.path).unwrap_or_default();
        let value = |wanted: Key| {
            let found = settings(&file, &self.name).filter(|(key, _)| *key == wanted).last();
            found.map(|(_, value)| value.to_owned())
        };
        let mut last = self.last.lock();
        if let Some((key_id, secret_key)) = value(Key::AccessKeyId).zip(value(Key::SecretAccessKey))
        {
            *last = Some(Arc::new(AwsCredential { key_id, secret_key, token: value(Key::Token) }));
        }
        last.clone()
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Profile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let missing = || object_store::Error::Generic {
            store: "S3",
            source: CredentialsError::Missing.into(),
        };
        self.key().ok_or_else(missing)
    }
}

/// Adds a profile to the settings, unless these have a key. Fails unless they then name a provider.
pub(super) fn complete(
    mut builder: AmazonS3Builder,
    profile: Option<Profile>,
) -> Result<AmazonS3Builder, CredentialsError> {
    if let Some(profile) = profile.filter(|_| builder.get_config_value(&Key::AccessKeyId).is_none())
    {
        let unreadable = |error| CredentialsError::Unreadable { path: profile.path.clone(), error };
        let file = std::fs::read_to_string(&profile.path).map_err(unreadable)?;
        builder =
            settings(&file, &profile.name).fold(builder, |it, (key, to)| it.with_config(key, to));
        if profile.key().is_some() {
            return Ok(builder.with_credentials(Arc::new(profile)));
        }
    }
    let is_set = |key: &&Key| builder.get_config_value(key).is_some();
    let is_whole = |keys: &&[Key]| keys.iter().all(|key| is_set(&key));
    if PROVIDERS.iter().any(is_whole) || is_set(&&Key::MetadataEndpoint) {
        return Ok(builder);
    }
    let partial = |keys: &[Key]| {
        let (has, lacks) = (*keys.iter().find(is_set)?, *keys.iter().find(|key| !is_set(key))?);
        Some(CredentialsError::Partial { has, lacks })
    };
    Err(PROVIDERS.into_iter().find_map(partial).unwrap_or(CredentialsError::Missing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_profile_of_a_file_counts() {
        let file = "[a]\naws_access_key_id=1\n[b]\n# note\n aws_access_key_id = 2=\n[c]\nregion=x";
        assert_eq!(settings(file, "b").collect::<Vec<_>>(), [(Key::AccessKeyId, "2=")]);
        assert_eq!(settings(file, "d").count(), 0);
    }

    #[test]
    fn settings_with_which_the_library_would_ask_a_metadata_service_are_refused() {
        let checked = |keys: &[Key]| {
            let builder =
                keys.iter().fold(AmazonS3Builder::new(), |it, key| it.with_config(*key, "x"));
            complete(builder, None).map(drop).map_err(|error| error.to_string())
        };
        assert!(checked(&[]).is_err_and(|why| why.contains("no credentials")));
        for keys in PROVIDERS {
            assert_eq!(checked(keys), Ok(()));
            for part in keys.chunks(1).filter(|_| keys.len() > 1) {
                assert!(checked(part).is_err_and(|why| why.contains("set both")), "{part:?}");
            }
        }
        let why = checked(&[Key::WebIdentityTokenFile]).expect_err("it has no role");
        assert!(why.contains("AWS_WEB_IDENTITY_TOKEN_FILE without AWS_ROLE_ARN"), "{why}");
        assert_eq!(checked(&[Key::MetadataEndpoint]), Ok(()));
    }

    #[test]
    fn a_renewed_key_is_used_at_once_and_a_file_without_one_changes_nothing() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (path, name) = (file.path().to_owned(), "default".to_owned());
        let profile = Profile { path, name, last: Mutex::default() };
        let key = |id: &str| format!("[default]\naws_access_key_id={id}\naws_secret_access_key=s");
        for (text, wanted) in [(key("a"), "a"), ("[default]".to_owned(), "a"), (key("b"), "b")] {
            std::fs::write(file.path(), text).expect("it can be written");
            assert_eq!(profile.key().expect("it has had one").key_id, wanted);
        }
    }
}
