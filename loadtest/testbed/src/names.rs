//! Host names that a test can move, and a name server that it can stop.

use crate::sandbox::run;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Command;
use tempfile::TempDir;

/// The file is always this long, so that one write replaces all of it.
const HOSTS_BYTES: usize = 4096;

/// The names of a [`Sandbox`](crate::Sandbox), for all its processes. They are in its `/etc/hosts`.
#[derive(Debug)]
pub struct NameServer {
    hosts: File,
    names: BTreeMap<String, String>,
    is_down: bool,
    _folder: TempDir,
}

impl NameServer {
    /// Takes the place of the system's names.
    ///
    /// # Panics
    /// Outside of a sandbox.
    #[must_use]
    pub fn start() -> Self {
        let mounts = |process: String| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
        let parent = std::os::unix::process::parent_id().to_string();
        assert_ne!(mounts("self".into()), mounts(parent), "this is not a sandbox");
        let folder = TempDir::with_prefix("codis-names-").expect("a temporary folder can be made");
        // Nothing listens there, so a name that is not in the file fails as if DNS were down.
        let files = [
            ("hosts", ""),
            ("nsswitch.conf", "hosts: files dns\n"),
            ("resolv.conf", "nameserver 127.0.0.1\n"),
        ];
        for (name, text) in files {
            let file = folder.path().join(name);
            fs::write(&file, text).expect("its folder can be written");
            run(Command::new("mount").arg("--bind").arg(file).arg(format!("/etc/{name}")));
        }
        let hosts = File::create(folder.path().join("hosts")).expect("its folder can be written");
        let server = Self { hosts, names: BTreeMap::new(), is_down: false, _folder: folder };
        server.write();
        server
    }

    /// Gives names their IP addresses, all at one moment.
    pub fn set(&mut self, names: impl IntoIterator<Item = (String, String)>) {
        self.names.extend(names);
        self.write();
    }

    /// Makes every lookup fail, or ends that.
    pub fn set_down(&mut self, is_down: bool) {
        self.is_down = is_down;
        self.write();
    }

    fn write(&self) {
        let lines = self.names.iter().filter(|_| !self.is_down);
        let text: String = lines.map(|(name, ip)| format!("{ip} {name}\n")).collect();
        let text = format!("{:\n<HOSTS_BYTES$}", format!("127.0.0.1 localhost\n{text}"));
        self.hosts.write_all_at(text.as_bytes(), 0).expect("the file can be written");
    }
}
