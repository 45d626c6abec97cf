//! Starts a `redis-server` for a test.

use codis_dataplane::resp::Protocol;
use codis_testbed::{Client, Value};
use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// A running server. It ends when dropped.
pub(crate) struct Redis {
    child: Child,
    /// A connection to it.
    pub(crate) client: Client,
    /// The folder with its socket.
    _folder: TempDir,
}

impl Redis {
    /// Starts a server on a unix socket. Unlike a port, no other process can take it.
    pub(crate) fn start(release: &str) -> Option<Self> {
        let program = codis_testbed::release_for("the command table", release)?;
        let folder = tempfile::tempdir().expect("a folder for temporary files");
        let path = folder.path().join("redis.sock");
        let mut child = Command::new(program)
            .args(["--port", "0", "--save", "", "--unixsocket"])
            .arg(&path)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("the installed server starts");
        loop {
            if let Ok(client) = Client::try_connect_unix(&path) {
                return Some(Self { child, client, _folder: folder });
            }
            let ended = child.try_wait().expect("the server is our child");
            assert!(ended.is_none(), "redis-server ended: {ended:?}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Starts the release that describes the commands of the table, if it is installed.
    pub(crate) fn start_of_the_table_s_version() -> Option<Self> {
        Self::start("redis-8.8")
    }

    /// Starts the release whose error texts the proxy uses, if it is installed.
    pub(crate) fn start_of_the_error_texts() -> Option<Self> {
        Self::start("redis-7.0")
    }

    /// Switches the connection to this protocol.
    pub(crate) fn speak(&mut self, protocol: Protocol) {
        self.ask(&["HELLO", &protocol.version().to_string()]);
    }

    /// The names of all its commands. The table has more: those of other releases, and Codis's own.
    pub(crate) fn commands(&mut self) -> BTreeSet<String> {
        let list = self.ask(&["COMMAND", "LIST"]);
        list.items().iter().map(|name| name.as_str().to_owned()).collect()
    }

    /// Sends one request and reads its reply.
    pub(crate) fn ask<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Value {
        self.client.call(args)
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The server may have ended by itself. Errors do not matter here.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
