//! Runs codis-admin as an operator would.

use crate::{ClusterError, PATIENCE, Process, eventually, split_words};
use serde_json::Value as Json;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The command line tool, with the members that it connects to.
#[derive(Debug, Clone)]
pub struct Admin {
    binary: PathBuf,
    members: Vec<String>,
    auth: Option<String>,
    ca: Option<PathBuf>,
}

/// The result of a run of [`Admin`].
#[derive(Debug, Clone)]
pub struct Ran {
    /// The exit code; `None` if a signal ended the program.
    pub code: Option<i32>,
    /// Its standard output.
    pub out: String,
    /// Its standard error.
    pub err: String,
}

impl Admin {
    /// An operator of the group with these members.
    #[must_use]
    pub fn new(binary: &Path, members: &[String]) -> Self {
        Self { binary: binary.to_owned(), members: members.to_vec(), auth: None, ca: None }
    }

    /// The same operator with a token.
    #[must_use]
    pub fn with_auth(mut self, auth: &str) -> Self {
        self.auth = Some(auth.to_owned());
        self
    }

    /// The same operator, using TLS with members whose certificates this CA has signed.
    #[must_use]
    pub fn with_ca(mut self, ca: &Path) -> Self {
        self.ca = Some(ca.to_owned());
        self
    }

    /// `host:port` of each member that it connects to.
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.members
    }

    fn args(&self, line: &str) -> Vec<String> {
        let mut args = vec![format!("--meta={}", self.members.join(","))];
        args.extend(self.auth.iter().map(|auth| format!("--auth={auth}")));
        args.extend(self.ca.iter().map(|ca| format!("--tls-ca={}", ca.display())));
        args.extend(split_words(line));
        args
    }

    /// Starts a command in the background. Its output is appended to the file `log`.
    #[must_use]
    pub fn spawn(&self, line: &str, log: &Path) -> Process {
        Process::start(&self.binary, &self.args(line), log)
    }

    /// Runs a command, written as after `codis-admin --meta=...`.
    ///
    /// # Panics
    /// When the program cannot be run.
    #[must_use]
    pub fn try_run(&self, line: &str) -> Ran {
        self.output(line).unwrap_or_else(ClusterError::panic)
    }

    fn output(&self, line: &str) -> Result<Ran, ClusterError> {
        let output = Command::new(&self.binary).args(self.args(line)).stdin(Stdio::null()).output();
        let output = output.map_err(ClusterError::file("cannot run", &self.binary))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        Ok(Ran { code: output.status.code(), out, err })
    }

    /// Runs a command and returns its output.
    ///
    /// # Errors
    /// The command fails. The error has the output.
    pub fn operate(&self, line: &str) -> Result<String, ClusterError> {
        let Ran { code, out, err } = self.output(line)?;
        if code == Some(0) { Ok(out) } else { Err(ClusterError::admin(line, (err + &out).trim())) }
    }

    /// Runs a command and returns its output. It waits for a leader for [`PATIENCE`]: on a busy
    /// machine, a start and an election can take longer than the default of `--timeout`.
    ///
    /// # Panics
    /// The command fails. The message has the output.
    pub fn run(&self, line: &str) -> String {
        let patient = format!("--timeout={} {line}", PATIENCE.as_secs());
        let Ran { code, out, err } = self.try_run(&patient);
        assert!(code == Some(0), "`codis-admin {line}` ended with {code:?}: {err}{out}");
        out
    }

    /// Waits until these replicas are members of their in-sync sets, and so can take over. Earlier
    /// releases have no such sets.
    ///
    /// # Panics
    /// That takes longer than [`PATIENCE`].
    pub fn await_in_sync(&self, replicas: &[String]) {
        let is_missing = |server: &Json| {
            server["is_in_sync"] == false && replicas.iter().any(|it| server["addr"] == **it)
        };
        let has_all =
            |group: &Json| !group["servers"].as_array().into_iter().flatten().any(is_missing);
        eventually("the replicas are in sync", || {
            let list = serde_json::from_str::<Json>(&self.run("group list --json"));
            list.is_ok_and(|list| list["groups"].as_array().into_iter().flatten().all(has_all))
        });
    }

    /// Runs a command that must fail, and returns its error output.
    ///
    /// # Panics
    /// The exit code is not 1.
    pub fn refused(&self, line: &str) -> String {
        let Ran { code, out, err } = self.try_run(line);
        assert!(
            code == Some(1),
            "`codis-admin {line}` ended with {code:?}, not with 1: {err}{out}"
        );
        err
    }
}
