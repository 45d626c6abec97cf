//! Writes settings back into the configuration file, for CONFIG REWRITE.

use super::ProxyConfig;
use codis_service::text_file::TextFile;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};
use toml_edit::{DocumentMut, Item, Value};

/// Why a file was not written.
#[derive(Debug, thiserror::Error)]
pub enum RewriteError {
    /// The system failed to read or write.
    #[error("{}: {error}", .path.display())]
    Io {
        /// The file that was read or written.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// The file is no longer valid TOML.
    #[error("{}: {error}", .path.display())]
    Toml {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        error: toml_edit::TomlError,
    },
}

impl ProxyConfig {
    /// Writes the values of `keys` into the file at `path`. Everything else in the file stays the
    /// same, including comments. The file is replaced atomically if its directory allows that.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn rewrite(&self, path: &Path, keys: &[&str]) -> Result<(), RewriteError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |error| RewriteError::Io { path, error }
        };
        // A symbolic link stays, and its target is rewritten.
        let path = fs::canonicalize(path).map_err(failed(path))?;
        let file = TextFile::read(&path).map_err(failed(&path))?;
        let changed = self
            .in_text(&file.text, keys)
            .map_err(|error| RewriteError::Toml { path: path.clone(), error })?;
        let content = file.encode(&changed);
        let written = replace(&path, &content).or_else(|error| match error.kind() {
            // The directory or the file belongs to root, or the file is mounted into a container.
            ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::ResourceBusy => overwrite(&path, &content),
            _ => Err(error),
        });
        written.map_err(failed(&path))
    }

    fn in_text(&self, text: &str, keys: &[&str]) -> Result<String, toml_edit::TomlError> {
        let mut document: DocumentMut = text.parse()?;
        for key in keys {
            let Some((_, setting)) = self.find(key) else { continue };
            let mut value: Value = setting.to_keep().to_string().parse()?;
            if let Some(old) = document.get(key).and_then(Item::as_value) {
                // Keep the comment after the value.
                *value.decor_mut() = old.decor().clone();
            }
            match document.get_mut(key) {
                Some(item) => *item = Item::Value(value),
                None => drop(document.insert(key, Item::Value(value))),
            }
        }
        let changed = document.to_string();
        // The library ends every line with LF. In a text of several lines, that is part of a value.
        let has_long_text = changed.contains("\"\"\"") || changed.contains("'''");
        let is_crlf = text.contains("\r\n") && !has_long_text;
        Ok(if is_crlf { changed.replace("\r\n", "\n").replace('\n', "\r\n") } else { changed })
    }
}

/// Replaces the content of a file, and keeps its owner and permissions.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let before = fs::metadata(path)?;
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let beside = PathBuf::from(beside);
    let write = || {
        let mut file = codis_service::private_file::create(&beside)?;
        file.set_permissions(before.permissions())?;
        // Only root can change the owner. Other users must own the file already.
        if file.metadata()?.uid() != before.uid() || file.metadata()?.gid() != before.gid() {
            fchown(&file, Some(before.uid()), Some(before.gid()))?;
        }
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&beside, path)
    };
    let written = write();
    if written.is_err() {
        // Do not leave an incomplete file behind.
        let _ = fs::remove_file(&beside);
    }
    written
}

/// Writes into the file itself. It grows first, so that a full disk leaves the old text whole.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let file = fs::OpenOptions::new().write(true).open(path)?;
    let before = file.metadata()?.len();
    let more = content.get(before as usize..).unwrap_or_default();
    if let Err(error) = file.write_all_at(more, before) {
        file.set_len(before)?;
        return Err(error);
    }
    file.write_all_at(content, 0)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const FILE: &str = "\
# Ours.
session_max_pipeline = 500 # for the batch jobs
product_name = \"shop\"

[meta]
embedded = true
";

    fn changed() -> ProxyConfig {
        let mut config = ProxyConfig::default();
        for (key, value) in
            [("session_max_pipeline", "700"), ("session_auth", "a \"b\""), ("timeout", "1")]
        {
            // The last one is not a setting.
            let _ = config.set(key, value);
        }
        config
    }

    #[test]
    fn changed_settings_are_written_and_everything_else_is_kept() {
        let keys = ["session_max_pipeline", "session_auth"];
        let text = changed().in_text(FILE, &keys).expect("it is TOML");
        assert!(text.starts_with("# Ours.\nsession_max_pipeline = 700 # for the batch jobs\n"));
        assert!(text.ends_with("\n[meta]\nembedded = true\n"), "{text}");
        let read = crate::config::parse(&text, "proxy.toml").expect("it is read").config;
        assert_eq!((read.session_max_pipeline, &*read.product_name), (700, "shop"));
        assert!(read.session_auth.matches(b"a \"b\"") && read.meta.embedded);
    }

    #[test]
    fn a_file_keeps_its_permissions_and_a_symlink_stays_a_symlink() {
        let directory = tempfile::tempdir().expect("a directory");
        let (file, link) = (directory.path().join("real.toml"), directory.path().join("link"));
        fs::write(&file, FILE).expect("written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).expect("allowed");
        std::os::unix::fs::symlink(&file, &link).expect("linked");
        changed().rewrite(&link, &["session_max_pipeline"]).expect("rewritten");
        assert!(fs::symlink_metadata(&link).expect("it is there").is_symlink());
        assert_eq!(fs::metadata(&file).expect("it is there").mode() & 0o777, 0o640);
        assert!(fs::read_to_string(&file).expect("read").contains("= 700 # for"));
        let missing = changed().rewrite(&directory.path().join("nowhere"), &[]);
        assert!(missing.expect_err("no file").to_string().ends_with("(os error 2)"));
    }

    #[test]
    fn a_file_keeps_its_byte_order_mark_its_line_ends_and_the_bytes_of_its_comments() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, b"\xef\xbb\xbf# \xb2\xfa\r\nsession_max_pipeline = 5\r\n")
            .expect("written");
        changed().rewrite(file.path(), &["session_max_pipeline"]).expect("rewritten");
        let expected = b"\xef\xbb\xbf# \xb2\xfa\r\nsession_max_pipeline = 700\r\n";
        assert_eq!(fs::read(&file).expect("read"), expected);
    }

    #[test]
    fn a_file_that_cannot_be_replaced_is_overwritten_with_a_text_of_any_length() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for text in ["one", "a longer one", "two"] {
            overwrite(file.path(), text.as_bytes()).expect("written");
            assert_eq!(fs::read_to_string(&file).expect("read"), text);
        }
    }
}
