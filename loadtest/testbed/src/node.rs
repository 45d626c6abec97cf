//! A process of a cluster, with its folder and its address.

use crate::wait::holds_within;
use crate::{ClusterError, Host, PATIENCE, Process};
use std::io;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Where a [`Node`] runs.
#[derive(Debug, Clone)]
pub struct Site {
    /// Its name in messages, such as `proxy 1`.
    pub name: String,
    /// The folder for its files; `None` for a temporary one.
    pub folder: Option<PathBuf>,
    /// `None` for this machine.
    pub host: Option<Arc<Host>>,
}

impl Site {
    /// On this machine, with a temporary folder.
    pub(crate) fn temporary(name: &str) -> Self {
        Self { name: name.to_owned(), folder: None, host: None }
    }

    /// The line that lets other hosts connect to a program without a password.
    pub(crate) fn protected_mode(&self) -> &'static str {
        if self.host.is_some() { "protected_mode = false\n" } else { "" }
    }

    /// Creates the folder.
    ///
    /// # Errors
    /// Those of the operating system.
    pub fn prepare(&self) -> Result<NodeFolder, ClusterError> {
        let (path, _temporary) = if let Some(path) = &self.folder {
            std::fs::create_dir_all(path).map_err(ClusterError::file("cannot make", path))?;
            (path.clone(), None)
        } else {
            let failed = ClusterError::file("cannot make a folder in", &std::env::temp_dir());
            let folder = TempDir::with_prefix(format!("{}-", self.name)).map_err(failed)?;
            (folder.path().to_owned(), Some(folder))
        };
        Ok(NodeFolder { site: self.clone(), path, _temporary })
    }
}

/// The folder of a [`Node`].
#[derive(Debug)]
pub struct NodeFolder {
    pub(crate) path: PathBuf,
    site: Site,
    _temporary: Option<TempDir>,
}

impl NodeFolder {
    /// Writes a file, and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<String, ClusterError> {
        let path = self.path.join(name);
        std::fs::write(&path, text).map_err(ClusterError::file("cannot write", &path))?;
        Ok(path.display().to_string())
    }

    /// Starts `program` without waiting for it. It is expected to listen on `address`, which is
    /// `host:port` or the absolute path of a socket.
    ///
    /// # Errors
    /// The program cannot be run.
    pub fn launch(
        self,
        address: &str,
        program: &Path,
        args: Vec<String>,
    ) -> Result<Node, ClusterError> {
        let command = match &self.site.host {
            Some(host) => host.command(program, &args),
            None => (program.to_owned(), args),
        };
        let (process, address) = (self.spawn(&command)?, address.to_owned());
        Ok(Node { process, folder: self, address, command, state: State::Running })
    }

    fn spawn(&self, (program, args): &(PathBuf, Vec<String>)) -> Result<Process, ClusterError> {
        let process = Process::try_start(program, args, &self.path.join("log"));
        process.map_err(|why| self.cannot_start(&why.to_string()))
    }

    fn cannot_start(&self, why: &str) -> ClusterError {
        ClusterError(format!("{} does not start: {why}", self.site.name))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Frozen,
    Killed,
}

/// A process that can be stopped, and restarted with the same files and address. It ends when
/// dropped.
#[derive(Debug)]
pub struct Node {
    // Dropped before its folder, which has its output.
    pub(crate) process: Process,
    folder: NodeFolder,
    /// The address that it listens on.
    pub address: String,
    command: (PathBuf, Vec<String>),
    state: State,
}

impl Node {
    /// Its name, such as `proxy 1`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.folder.site.name
    }

    /// The folder with its files. Its output is in `log`.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder.path
    }

    /// The host that it runs on, if it is not this machine.
    #[must_use]
    pub fn host(&self) -> Option<&Host> {
        self.folder.site.host.as_deref()
    }

    /// Its process, unless it was killed.
    #[must_use]
    pub fn process(&self) -> Option<&Process> {
        (self.state != State::Killed).then_some(&self.process)
    }

    fn connect(&self) -> io::Result<()> {
        match self.address.starts_with('/') {
            true => UnixStream::connect(&self.address).map(drop),
            false => TcpStream::connect(&self.address).map(drop),
        }
    }

    /// Waits until it accepts connections.
    ///
    /// # Errors
    /// It ends, or takes too long. The error has its last output.
    pub fn wait_until_it_listens(&mut self) -> Result<(), ClusterError> {
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = self.connect() {
            let late = || (Instant::now() > deadline).then(|| format!("{}: {error}", self.address));
            if let Some(why) = late().or_else(|| self.end()) {
                return Err(self.folder.cannot_start(&why));
            }
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// How it ended, if it ended by itself.
    pub fn end(&mut self) -> Option<String> {
        let status = self.process.ended().filter(|_| self.state != State::Killed)?;
        let printed = self.process.printed();
        let lines: Vec<&str> = printed.lines().collect();
        let last = lines[lines.len().saturating_sub(5)..].join("\n");
        Some(format!("it ended ({status}); its last output:\n{last}"))
    }

    /// Kills it (SIGKILL).
    pub fn kill(&mut self) {
        self.process.kill();
        self.state = State::Killed;
    }

    /// Kills it, and waits until its address refuses connections. Returns whether that happened.
    ///
    /// The kernel closes the sockets of an io_uring some time after the process is gone. Until
    /// then, a connection would be accepted and then reset.
    pub fn kill_and_close(&mut self) -> bool {
        self.kill();
        holds_within(PATIENCE, || self.connect().is_err())
    }

    /// Restarts it, without waiting for it.
    ///
    /// # Errors
    /// The program cannot be run.
    pub fn relaunch(&mut self) -> Result<(), ClusterError> {
        self.kill();
        self.process = self.folder.spawn(&self.command)?;
        self.state = State::Running;
        Ok(())
    }

    /// Restarts it if it was killed, and waits until it accepts connections.
    ///
    /// # Errors
    /// It does not start.
    pub fn start_again(&mut self) -> Result<(), ClusterError> {
        if self.state != State::Killed {
            return Ok(());
        }
        // If the address stays taken, the program says so and ends.
        self.kill_and_close();
        self.relaunch()?;
        self.wait_until_it_listens()
    }

    /// Freezes it (SIGSTOP): its sockets stay open, but it does not run.
    pub fn freeze(&mut self) {
        if self.state == State::Running {
            self.process.freeze();
            self.state = State::Frozen;
        }
    }

    /// Lets it run again after [`Self::freeze`].
    pub fn thaw(&mut self) {
        if self.state == State::Frozen {
            self.process.thaw();
            self.state = State::Running;
        }
    }

    /// Asks it to stop (SIGTERM), if it runs.
    pub fn terminate(&mut self) {
        if self.process.ended().is_none() {
            self.thaw();
            self.process.terminate();
        }
    }

    /// Waits at most `patience` for it to end, then kills it.
    pub fn kill_after(&mut self, patience: Duration) {
        holds_within(patience, || self.process.ended().is_some());
        self.kill();
    }
}
