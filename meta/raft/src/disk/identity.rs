//! The identity file: the member that a data directory belongs to.
//!
//! It has a few lines of text, and is replaced by a rename. `format` is the highest cluster version
//! of anything in the directory, and `release` the release that has recorded it.
//!
//! ```text
//! format = 3
//! release = 0.1.0 (0123abcd)
//! group = 00000000000000ab
//! member = 3
//! begun = yes
//! crc32 = 9f3a0c11
//! ```

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::OpenError;

/// The format of a new directory, which every release reads.
pub(super) const FORMAT_MIN: u32 = 1;

/// The newest format that this release reads.
pub(super) const FORMAT_MAX: u32 = codis_state::VERSION;

/// The name of the file in the data directory.
const FILE_NAME: &str = "identity";

/// The member and group that a data directory belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The group's id.
    pub group: u64,
    /// The member's id.
    pub member: u64,
}

/// The contents of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) identity: Identity,
    /// The first write to the log has become durable. From then on the log is never empty.
    pub(super) begun: bool,
    pub(super) format: u32,
}

/// A format that this release does not read, and the release that wrote it.
type Newer = (u32, String);

impl Found {
    fn to_text(self) -> String {
        let Found { identity: Identity { group, member }, begun, format } = self;
        let begun = if begun { "yes" } else { "no" };
        let lines = format!(
            "format = {format}\nrelease = {}\ngroup = {group:016x}\nmember = {member}\n\
             begun = {begun}\n",
            codis_service::release::NAME
        );
        let crc32 = crc32fast::hash(lines.as_bytes());
        format!("{lines}crc32 = {crc32:08x}\n")
    }

    fn from_text(text: &str) -> Option<Result<Found, Newer>> {
        let (lines, crc32) = text.split_at_checked(text.find("crc32 = ")?)?;
        let crc32 = crc32.strip_prefix("crc32 = ")?.strip_suffix('\n')?;
        if u32::from_str_radix(crc32, 16).ok()? != crc32fast::hash(lines.as_bytes()) {
            return None;
        }
        let value =
            |key: &str| lines.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "));
        let format = value("format")?.parse().ok()?;
        if format > FORMAT_MAX {
            return Some(Err((format, value("release").unwrap_or("unknown").to_owned())));
        }
        let group = u64::from_str_radix(value("group")?, 16).ok()?;
        let member = value("member")?.parse().ok()?;
        let begun = value("begun")? == "yes";
        Some(Ok(Found { identity: Identity { group, member }, begun, format }))
    }
}

/// Reads the file; `None` if it does not exist.
pub(super) fn read(dir: &Path) -> Result<Option<Found>, OpenError> {
    let path = dir.join(FILE_NAME);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io("read", &path, error)),
    };
    match Found::from_text(&text) {
        Some(Ok(found)) => Ok(Some(found)),
        Some(Err((found, release))) => {
            Err(OpenError::Format { dir: dir.to_owned(), found, release })
        }
        None => Err(OpenError::damaged(path, "its checksum does not match its contents")),
    }
}

/// Writes the file, durably.
pub(super) fn write(dir: &Path, found: Found) -> Result<(), OpenError> {
    store(dir, found).map_err(|error| OpenError::io("write", &dir.join(FILE_NAME), error))
}

/// The same, with the error of the operating system.
pub(super) fn store(dir: &Path, found: Found) -> io::Result<()> {
    replace(dir, FILE_NAME, found.to_text().as_bytes())
}

/// Replaces a file atomically and durably: writes a new file, then renames it.
pub(super) fn replace(dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let beside = dir.join(format!("{name}.new"));
    // An image has the hashes of users' passwords.
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o660).open(&beside)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&beside, dir.join(name))?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOUND: Found =
        Found { identity: Identity { group: 0xab, member: 3 }, begun: true, format: 3 };

    #[test]
    fn an_identity_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        assert_eq!(read(dir.path()).expect("readable"), None);
        write(dir.path(), FOUND).expect("writable");
        assert_eq!(read(dir.path()).expect("readable"), Some(FOUND));
    }

    #[test]
    fn a_changed_byte_anywhere_is_noticed() {
        let text = FOUND.to_text();
        for at in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            let Ok(changed) = String::from_utf8(bytes) else { continue };
            assert_eq!(Found::from_text(&changed), None, "byte {at} changed");
        }
    }

    #[test]
    fn a_directory_in_a_newer_format_is_refused_with_the_release_that_it_needs() {
        let lines = "format = 9\nrelease = 7.0.0 (abc)\nmember = 3\nbegun = yes\n";
        let text = format!("{lines}crc32 = {:08x}\n", crc32fast::hash(lines.as_bytes()));
        assert_eq!(Found::from_text(&text), Some(Err((9, "7.0.0 (abc)".to_owned()))));
    }
}
