//! A real S3 server, SeaweedFS, behind a relay that adds faults.

use crate::s3_relay::{self, S3Faults};
use crate::{Process, converges, free_port, installed_release};
use parking_lot::Mutex;
use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use tempfile::TempDir;

const USERS: &str = r#"{"identities": [{"name": "a", "actions": ["Admin", "Read", "Write", "List"],
    "credentials": [{"accessKey": "id", "secretKey": "right"}]}]}"#;

/// It has the bucket `shop`, and ends when dropped.
#[derive(Debug)]
pub struct S3 {
    /// The server.
    pub process: Process,
    /// They can be changed at any time.
    pub faults: Arc<Mutex<S3Faults>>,
    /// The port of the relay.
    port: u16,
    folder: TempDir,
}

impl S3 {
    /// `None` unless `scripts/servers.sh` has installed the program.
    ///
    /// # Panics
    /// It does not start.
    #[must_use]
    pub fn start() -> Option<Self> {
        let (weed, folder) = (installed_release("seaweedfs")?, TempDir::new().expect("a folder"));
        let (dir, users) = (folder.path().display(), folder.path().join("users"));
        fs::write(&users, USERS).expect("it can be written");
        let ports =
            ["master", "volume", "filer", "s3"].map(|part| (part, free_port(), free_port()));
        let mut line = format!(
            "server -ip=127.0.0.1 -dir={dir} -master.volumeSizeLimitMB=1000 -volume.max=20 \
             -master.telemetry=false -s3 -s3.port.iceberg=0 -s3.config={}",
            users.display()
        );
        for (part, http, grpc) in ports {
            line += &format!(" -{part}.port={http} -{part}.port.grpc={grpc}");
        }
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let process = Process::start(&weed, &args, &folder.path().join("log"));
        let [(_, master, grpc), .., (_, s3, _)] = ports;
        converges("S3 listens", || TcpStream::connect(("127.0.0.1", s3)).is_ok());
        let mut shell = Command::new(weed);
        shell.arg("shell").arg(format!("-master=127.0.0.1:{master}.{grpc}"));
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut shell = shell.spawn().expect("it runs");
        let mut input = shell.stdin.take().expect("it is a pipe");
        input.write_all(b"s3.bucket.create -name shop\n").expect("it reads");
        drop(input);
        assert!(shell.wait().expect("it has run").success());
        let faults = Arc::default();
        let started = Self { process, port: s3_relay::start(s3, &faults), faults, folder };
        started.set_secret("right");
        Some(started)
    }

    /// Changes the secret that the programs use. The server accepts `right`.
    ///
    /// # Panics
    /// The disk is full.
    pub fn set_secret(&self, secret: &str) {
        let text = format!("[default]\naws_access_key_id = id\naws_secret_access_key = {secret}");
        fs::write(self.folder.path().join("credentials"), text).expect("it can be written");
    }

    /// A script that runs a program with this store in its environment, and no other.
    ///
    /// # Panics
    /// The disk is full.
    #[must_use]
    pub fn wrap(&self, program: &Path) -> PathBuf {
        let (port, folder) = (self.port, self.folder.path().display());
        let prefix = format!(
            "env -i PATH=\"$PATH\" AWS_ENDPOINT=http://127.0.0.1:{port} \
             AWS_SHARED_CREDENTIALS_FILE={folder}/credentials"
        );
        crate::process::wrapper(self.folder.path(), &prefix, program)
    }
}
