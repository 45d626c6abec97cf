//! The proxy's files on disk: its token, and the last topology that it accepted from the metadata
//! group.
//!
//! ```text
//! LOCK       locked while a process uses the directory
//! token      identifies this proxy within its product; followed by the inode number of the file
//! token.mark the same, if `token` has no inode number, which the first release would not read
//! topology   the last topology, with the product's users; see `file`
//! proxies    the last list of proxies, if this one has a cluster port or a Sentinel port
//! members    the metadata group, if no setting names it; see `compat::join`
//! ```
//!
//! The token identifies the proxy to people and in lists, so only one process at a time may use the
//! directory. A copy of the directory is detected by the inode number in the token file: no copy on
//! the same file system has the same one. If this check fails, the group notices two processes with
//! one token. No data depends on it, because the group tells processes apart by separate ids.
//!
//! The proxy has acknowledged the persisted topology, so the file is replaced as a whole or not at
//! all. Calls block. Nothing here knows about the group or the shards.

mod file;
#[cfg(test)]
mod tests;

pub use file::{Damage, PersistedTopology};

use codis_conventions::identity::is_token;
use codis_proto::link::v1::Peers;
use codis_service::release::NewerFormat;
use parking_lot::Mutex;
use prost::Message;
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

const LOCK: &str = "LOCK";
const TOKEN: &str = "token";
const TOKEN_MARK: &str = "token.mark";
const TOPOLOGY: &str = "topology";
const PROXIES: &str = "proxies";

/// Why the directory or a file in it cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PersistedError {
    /// Another process uses it.
    #[error("{} is in use by another process: set data_dir to a separate directory for this \
             proxy", .0.display())]
    InUse(PathBuf),
    /// A later release wrote it.
    #[error("cannot use the data directory {}: {newer}", .path.display())]
    Newer {
        /// The directory.
        path: PathBuf,
        /// Its format, and the release that it needs.
        newer: NewerFormat,
    },
    /// The operating system returned an error.
    #[error("cannot {what} {}: {error}", .path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// The file does not hold a valid topology.
    #[error("{}: {damage}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        damage: Damage,
    },
}

/// A proxy's data directory, locked against other processes.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    token: String,
    /// Held until the process ends. The kernel releases it even if the process is killed.
    lock: File,
    /// Whether the directory is left to the process that replaces this one.
    lent: AtomicBool,
    /// The newest topology that was not written for that reason.
    skipped: Mutex<Option<PersistedTopology>>,
}

impl DataDir {
    /// Opens the directory. It is created if it is missing. `fresh_token` becomes the token if
    /// there is none, or if the directory is a copy of another proxy's.
    ///
    /// # Errors
    /// Another process uses the directory, it has a later format, or the system refuses access.
    pub fn open(path: &Path, fresh_token: &str) -> Result<Self, PersistedError> {
        fs::create_dir_all(path).map_err(io_error("make the directory", path))?;
        let lock = lock(path)?;
        // Before anything is written. A topology that cannot be read is reported by `load`.
        file::check_format(&fs::read(path.join(TOPOLOGY)).unwrap_or_default())
            .map_err(|newer| PersistedError::Newer { path: path.to_path_buf(), newer })?;
        let found = find_token(path)?;
        codis_service::data_dir::announce("proxy", path, !matches!(found, Found::Nothing));
        let token = match found {
            Found::Own(token) => token,
            Found::Unmarked(token) => write_token(path, TOKEN_MARK, token)?,
            Found::Nothing => write_token(path, TOKEN, fresh_token.to_owned())?,
            Found::Copied(token) => {
                tracing::warn!(
                    "{} is a copy of the data directory of proxy {token}: this proxy gets a new \
                     token, {fresh_token}",
                    path.display()
                );
                write_token(path, TOKEN, fresh_token.to_owned())?
            }
        };
        Ok(Self {
            path: path.to_path_buf(),
            token,
            lock,
            lent: AtomicBool::new(false),
            skipped: Mutex::default(),
        })
    }

    /// Releases the directory for the process that replaces this one. From then on, nothing is
    /// written to it.
    pub fn lend(&self) {
        self.lent.store(true, Ordering::Relaxed);
        if let Err(errno) = flock(&self.lock, FlockOperation::Unlock) {
            tracing::warn!("cannot unlock {}: {errno}", self.path.display());
        }
    }

    /// Locks the directory again after [`Self::lend`], and writes to it again, beginning with the
    /// topology that has arrived meanwhile.
    ///
    /// # Errors
    /// Another process still uses it, or the system refuses the lock or the topology.
    pub fn take_back(&self) -> Result<(), PersistedError> {
        lock_file(&self.lock, &self.path)?;
        self.lent.store(false, Ordering::Relaxed);
        let skipped = self.skipped.lock().take();
        let Some(skipped) = skipped else { return Ok(()) };
        // The other process may have persisted a newer one.
        match self.load() {
            Ok(Some(known)) if known.topology.epoch >= skipped.topology.epoch => Ok(()),
            _ => self.save(skipped),
        }
    }

    /// Replaces the token on disk.
    ///
    /// # Errors
    /// The system refuses. The old token stays in place.
    pub fn keep_token(&self, token: &str) -> Result<(), PersistedError> {
        if self.lent.load(Ordering::Relaxed) {
            return Ok(());
        }
        write_token(&self.path, TOKEN, token.to_owned()).map(drop)
    }

    /// The proxy's token when the directory was opened. It identifies the proxy within its product.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.token
    }

    /// The path of the persisted topology, for messages.
    #[must_use]
    pub fn topology_path(&self) -> PathBuf {
        self.path.join(TOPOLOGY)
    }

    /// The persisted topology; `None` if none has been persisted yet.
    ///
    /// # Errors
    /// It cannot be read, or is damaged.
    pub fn load(&self) -> Result<Option<PersistedTopology>, PersistedError> {
        let path = self.topology_path();
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io_error("read", &path)(error)),
        };
        let persisted = file::decode(&bytes);
        persisted.map(Some).map_err(|damage| PersistedError::Damaged { path, damage })
    }

    /// Replaces the persisted topology. Once this returns, the new one survives a crash of the
    /// machine.
    ///
    /// # Errors
    /// The system refuses. The old topology stays in place.
    pub fn save(&self, persisted: PersistedTopology) -> Result<(), PersistedError> {
        if self.lent.load(Ordering::Relaxed) {
            *self.skipped.lock() = Some(persisted);
            return Ok(());
        }
        replace(&self.path, TOPOLOGY, |_| Ok(file::encode(persisted)))
    }

    /// The persisted list of proxies; empty if there is none, or it is damaged.
    #[must_use]
    pub fn load_proxies(&self) -> Peers {
        let bytes = fs::read(self.path.join(PROXIES)).unwrap_or_default();
        Peers::decode(&bytes[..]).unwrap_or_default()
    }

    /// Replaces that list.
    ///
    /// # Errors
    /// The system refuses. The old list stays in place.
    pub fn save_proxies(&self, list: &Peers) -> Result<(), PersistedError> {
        if self.lent.load(Ordering::Relaxed) {
            return Ok(());
        }
        replace(&self.path, PROXIES, |_| Ok(list.encode_to_vec()))
    }
}

fn io_error(what: &'static str, path: &Path) -> impl Fn(io::Error) -> PersistedError {
    move |error| PersistedError::Io { what, path: path.to_path_buf(), error }
}

fn lock(dir: &Path) -> Result<File, PersistedError> {
    let path = dir.join(LOCK);
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(io_error("open", &path))?;
    lock_file(&file, dir)?;
    Ok(file)
}

fn lock_file(file: &File, dir: &Path) -> Result<(), PersistedError> {
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(PersistedError::InUse(dir.to_path_buf())),
        Err(errno) => Err(io_error("lock", &dir.join(LOCK))(errno.into())),
    }
}

/// The content of the token file.
enum Found {
    Nothing,
    /// A token written in this file.
    Own(String),
    /// A token without an inode number, written by hand or by the first release.
    Unmarked(String),
    /// A token written in another file: this file is a copy.
    Copied(String),
}

fn find_token(dir: &Path) -> Result<Found, PersistedError> {
    let found = read_token(dir, TOKEN)?;
    let Found::Unmarked(token) = &found else { return Ok(found) };
    let mark = read_token(dir, TOKEN_MARK)?;
    let is_its_mark = matches!(&mark, Found::Own(of) | Found::Copied(of) if of == token);
    Ok(if is_its_mark { mark } else { found })
}

fn read_token(dir: &Path, name: &str) -> Result<Found, PersistedError> {
    let path = dir.join(name);
    let read = || -> io::Result<(u64, String)> {
        let mut file = File::open(&path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok((file.metadata()?.ino(), String::from_utf8_lossy(&bytes).into_owned()))
    };
    let (inode, text) = match read() {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        Err(error) => return Err(io_error("read", &path)(error)),
    };
    let mut words = text.split_ascii_whitespace();
    let token = words.next().unwrap_or_default().to_owned();
    if is_token(&token) {
        return Ok(match words.next() {
            None => Found::Unmarked(token),
            Some(made_as) if made_as.parse::<u64>() == Ok(inode) => Found::Own(token),
            Some(_) => Found::Copied(token),
        });
    }
    if name == TOKEN {
        tracing::warn!(
            "{} holds no valid token: the proxy gets a new one, and the group will see it as \
             another proxy",
            path.display()
        );
    }
    Ok(Found::Nothing)
}

/// Saves the token with the inode number of its file, and returns the token.
fn write_token(dir: &Path, name: &str, token: String) -> Result<String, PersistedError> {
    replace(dir, name, |file| Ok(format!("{token} {}\n", file.metadata()?.ino()).into_bytes()))?;
    Ok(token)
}

/// Replaces the content of the file `name` in `dir`: writes a new file, syncs it, then renames it.
pub(crate) fn replace(
    dir: &Path,
    name: &str,
    content: impl FnOnce(&File) -> io::Result<Vec<u8>>,
) -> Result<(), PersistedError> {
    let beside = dir.join(format!("{name}.new"));
    let path = dir.join(name);
    let written = write_synced(&beside, content).map_err(io_error("write", &beside));
    let renamed =
        written.and_then(|()| fs::rename(&beside, &path).map_err(io_error("replace", &path)));
    if renamed.is_err() {
        // A partial file is useless, and takes up space on a disk that may be full.
        let _ = fs::remove_file(&beside);
    }
    renamed?;
    // Without this, the rename may be lost in a power failure.
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.map_err(io_error("sync", dir))
}

fn write_synced(path: &Path, content: impl FnOnce(&File) -> io::Result<Vec<u8>>) -> io::Result<()> {
    // A topology has the hashes of the users' passwords.
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    let bytes = content(&file)?;
    file.write_all(&bytes)?;
    file.sync_all()
}
