//! The server program that replays writes, and its temporary process.

use crate::{BackupError, Result};
use codis_client::{CallError, Client, Dialer, Net as _};
use codis_conventions::server_errors::Condition;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The server has no port, and accepts all that a master has written.
const SETTINGS: &str = "port 0\nsave \"\"\nappendonly yes\nappendfsync no\naof-load-truncated no
auto-aof-rewrite-percentage 0\nrdbcompression no\nunixsocketperm 700\nproto-max-bulk-len 4gb\n";

const LOOK_EVERY: Duration = Duration::from_millis(10);

/// How much of the server's log an error quotes, in characters.
const QUOTED_MAX: usize = 200;

/// A server program on this machine.
pub(super) struct Program<'a> {
    /// Its path and its arguments.
    line: &'a str,
    /// What it says about itself, such as `Redis server v=8.8.0`.
    release: String,
    /// The release that has made the snapshot.
    wanted: &'a str,
}

/// A process that ends when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail if it has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) fn private_folder(parent: &Path) -> io::Result<TempDir> {
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    tempfile::Builder::new().prefix("codis-restore-").permissions(mode).tempdir_in(parent)
}

fn unfit(wanted: &str, why: &str) -> BackupError {
    BackupError::Other(format!(
        "the backup is from {wanted}, and a server of that release or a newer one must replay its \
         writes on this machine. Name one, and its modules, with --replay-server: {why}"
    ))
}

impl<'a> Program<'a> {
    /// The one that the operator has `named`, or else one in `PATH`.
    pub(super) fn find(named: Option<&'a str>, wanted: &'a str) -> Result<Self> {
        let lines = match named {
            Some(line) => vec![line],
            None if wanted.starts_with("Valkey") => vec!["valkey-server", "redis-server"],
            None => vec!["redis-server", "valkey-server"],
        };
        for line in &lines {
            let path = line.split_whitespace().next().unwrap_or_default();
            match Command::new(path).arg("--version").stdin(Stdio::null()).output() {
                Ok(output) => {
                    let said = String::from_utf8_lossy(&output.stdout);
                    let release = said.split(" sha=").next().unwrap_or_default().trim().to_owned();
                    return Ok(Self { line, release, wanted });
                }
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(unfit(wanted, &format!("cannot run {path}: {error}"))),
            }
        }
        Err(unfit(wanted, &format!("there is no {}", lines.join(" or "))))
    }

    pub(super) fn is_redis(&self) -> bool {
        self.release.starts_with("Redis")
    }

    pub(super) fn failed(&self, why: &str) -> BackupError {
        unfit(self.wanted, &format!("{} ({}) {why}", self.line, self.release))
    }

    /// Loads the append-only file in a folder, and saves the result there.
    pub(super) async fn load_and_save(&self, folder: &Path, databases: u64) -> Result<()> {
        let full = |error| BackupError::local(folder.parent().unwrap_or(folder), error);
        // The path of a socket must be short.
        let sockets = private_folder(Path::new("/tmp")).or_else(|_| private_folder(folder));
        let sockets = sockets.map_err(full)?;
        let socket = sockets.path().join("socket").display().to_string();
        let settings = format!("{SETTINGS}databases {databases}\nunixsocket {socket:?}\n");
        fs::write(folder.join("settings"), settings).map_err(full)?;
        let mut process = self.start(folder).map_err(full)?;
        let logged = |word: &str| {
            let log = fs::read(folder.join("log")).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let line = log.lines().rfind(|line| !line.is_empty() && line.contains(word))?;
            // The rest is advice on repairing the temporary file.
            let line = line.split_once(" # ").map_or(line, |it| it.1).split(": make a").next()?;
            Some(line.chars().take(QUOTED_MAX).collect::<String>())
        };
        let last_words = || logged("").unwrap_or_default();
        loop {
            if process.0.try_wait().map_err(full)?.is_some() {
                return Err(self.failed(&format!("has ended: {}", last_words())));
            }
            let saved = async {
                let mut client = Client::new(Dialer::default().dial(&socket, Duration::MAX).await?);
                client.call(&["SAVE"]).await
            };
            match (saved.await, logged("CRITICAL")) {
                (_, Some(line)) => return Err(self.failed(&format!("refuses a write: {line}"))),
                (Ok(_), None) => return Ok(()),
                (Err(CallError::Refused(why)), None) if !Condition::Loading.is_in(&why) => {
                    return Err(self.failed(&format!("cannot save: {}", last_words())));
                }
                (Err(_), None) => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    }

    fn start(&self, folder: &Path) -> io::Result<Process> {
        let (log, mut words) = (File::create(folder.join("log"))?, self.line.split_whitespace());
        let mut command = Command::new(words.next().unwrap_or_default());
        command.arg(folder.join("settings")).arg("--dir").arg(folder).args(words);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn().map(Process)
    }
}
