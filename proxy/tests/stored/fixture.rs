//! Unpacks a fixture, and starts today's programs on its files.

use codis_testbed::{Admin, Client, Process, Value, beside, eventually, sized};
use parking_lot::Mutex;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The port of the server that has the keys that clients must find.
const REFERENCE: u16 = 7400;
/// The port of the server that is imported.
pub const IMPORT_SOURCE: u16 = 7409;
/// The port of the proxy for clients.
pub const PROXY: u16 = 7410;
/// The port of the proxy's admin pages.
pub const PROXY_ADMIN: u16 = 7411;
const MEMBER: u16 = 7420;
/// Whoever listens on this port may use the fixture's address.
const CLAIM: u16 = 7430;
const PASSWORD: &str = "fixture";
/// The releases of the small size.
const FIRST_AND_LAST: [&str; 2] = ["cae2d55", "3699fdf7"];
/// How many fixtures a test runs at a time. They mostly wait.
const AT_ONCE: usize = 10;

/// The path of one of the four programs.
pub fn program(name: &str) -> PathBuf {
    beside(Path::new(env!("CARGO_BIN_EXE_codis-proxy")), name)
}

/// An authenticated connection to a server or the proxy of a fixture.
pub fn connect(address: &str) -> Client {
    let mut client = Client::connect(address);
    assert_eq!(client.call(&["AUTH", PASSWORD]), Value::ok());
    client
}

/// Runs `test` with each fixture, and fails with the names and logs of those that failed.
/// At the small size, it takes only those of two releases with `few` in their name.
pub fn for_each_fixture(few: &str, test: impl Fn(&Fixture) + Sync) {
    // The tests take turns, because they need the same addresses.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    let wanted = std::env::var("CODIS_FIXTURE").unwrap_or_else(|_| sized(few, "").to_owned());
    let mut releases =
        entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/fixtures"));
    if sized(std::env::var_os("CODIS_FIXTURE").is_none(), false) {
        releases.retain(|path| FIRST_AND_LAST.iter().any(|commit| path.ends_with(commit)));
    }
    let mut archives: Vec<PathBuf> = releases.iter().flat_map(|path| entries(path)).collect();
    archives.retain(|path| path.to_string_lossy().contains(&wanted));
    assert!(!archives.is_empty(), "no fixture has {wanted:?} in its name");

    let (archives, failed) = (Mutex::new(archives), Mutex::new(String::new()));
    let next = || archives.lock().pop();
    let work = || {
        while let Some(archive) = next() {
            let fixture = Fixture::unpack(&archive);
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| test(&fixture))) {
                let why = panic.downcast_ref::<String>().map_or("see above", String::as_str);
                let log = fs::read_to_string(fixture.path("log")).unwrap_or_default();
                let text = format!("\n=== {} failed: {why}\n{log}", archive.display());
                failed.lock().push_str(&text);
            }
        }
    };
    std::thread::scope(|scope| (0..AT_ONCE).for_each(|_| drop(scope.spawn(work))));
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "{failed}");
}

/// Runs `test` with the fixture of one scenario, for each release that has it.
pub fn for_scenario(name: &str, test: impl Fn(&Fixture) + Sync) {
    for_each_fixture(&format!("/{name}."), |fixture| {
        if fixture.archive.ends_with(format!("{name}.tar.xz")) {
            test(fixture);
        }
    });
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("the folder exists");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("it can be read").path()).collect();
    paths.sort();
    paths
}

/// Corrects the inode number that a token file may contain. An upgrade keeps the file, but the
/// proxy would take the unpacked one for a copy.
fn renumber_token(path: &Path) {
    let text = fs::read_to_string(path).expect("the proxy has a token");
    if let Some((token, _)) = text.split_once(' ') {
        let inode = fs::metadata(path).expect("it was just read").ino();
        fs::write(path, format!("{token} {inode}\n")).expect("the folder can be written");
    }
}

/// The files of a fixture in a temporary folder.
pub struct Fixture {
    archive: PathBuf,
    folder: TempDir,
    host: String,
    /// The address of the server [`REFERENCE`], which both sites of a standby share.
    reference: String,
    _claim: TcpListener,
}

impl Fixture {
    fn unpack(archive: &Path) -> Self {
        let folder = TempDir::with_prefix("codis-stored-").expect("a temporary folder");
        let tar = Command::new("tar").arg("-xf").arg(archive).current_dir(&folder).status();
        assert!(tar.is_ok_and(|status| status.success()), "cannot unpack {}", archive.display());
        Self::open(archive, folder)
    }

    /// Moves the second site of the scenario `standby` into a fixture of its own.
    pub fn take_standby(&self) -> Self {
        let folder = TempDir::with_prefix("codis-stored-").expect("a temporary folder");
        fs::rename(self.path("standby"), folder.path()).expect("the fixture has a standby");
        Self { reference: self.reference.clone(), ..Self::open(&self.archive, folder) }
    }

    fn open(archive: &Path, folder: TempDir) -> Self {
        renumber_token(&folder.path().join("proxy/token"));
        let host = fs::read_to_string(folder.path().join("host")).expect("it names its host");
        let host = host.trim().to_owned();
        // The addresses are part of the stored state, so other runs on this machine have them too.
        let mut claim = None;
        eventually(&format!("no other test uses {host}"), || {
            claim = TcpListener::bind((host.as_str(), CLAIM)).ok();
            // The kernel closes the sockets of an io_uring some time after the process is gone.
            claim.is_some() && TcpStream::connect((host.as_str(), PROXY)).is_err()
        });
        let (archive, reference) = (archive.to_owned(), format!("{host}:{REFERENCE}"));
        Self { archive, folder, host, reference, _claim: claim.expect("it was waited for") }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn has(&self, name: &str) -> bool {
        self.path(name).exists()
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub fn json(&self, name: &str) -> serde_json::Value {
        serde_json::from_str(&self.read(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }

    pub fn admin(&self) -> Admin {
        Admin::new(&program("codis-admin"), &[self.address(MEMBER)]).with_auth(PASSWORD)
    }

    /// What a command of `codis-admin` prints with `--json`.
    pub fn ask(&self, line: &str) -> serde_json::Value {
        serde_json::from_str(&self.admin().run(&format!("--json {line}"))).expect("JSON")
    }

    pub fn reference_client(&self) -> Client {
        connect(&self.reference)
    }

    pub fn proxy_client(&self) -> Client {
        connect(&self.address(PROXY))
    }

    /// Starts the servers with their dumps, and waits until the replicas follow again.
    pub fn start_servers(&self) -> Vec<Process> {
        let (mut servers, mut replicas) = (Vec::new(), Vec::new());
        for folder in entries(&self.path("servers")) {
            let name = folder.file_name().and_then(|name| name.to_str()?.parse().ok());
            let port: u16 = name.expect("the folder's name is a port");
            let config = format!("servers/{port}/redis.conf");
            let mut server = self.start(Path::new("redis-server"), &config, "servers.log");
            self.await_port(&mut server, port);
            let mut client = connect(&self.address(port));
            eventually("the server has loaded its dump", || client.run("PING").error().is_none());
            servers.push(server);
            replicas.extend(self.read(&config).contains("replicaof").then_some(client));
        }
        for replica in &mut replicas {
            eventually("a replica follows", || crate::info(replica, "master_link_status") == "up");
        }
        servers
    }

    /// Removes the member's data, and restores the backup into the new group that it founds.
    pub fn restore_member(&self) -> Process {
        fs::remove_dir_all(self.path("meta")).expect("the member has a data_dir");
        let config = self.read("meta.toml");
        let alone: Vec<&str> = config.lines().filter(|line| !line.starts_with("members")).collect();
        fs::write(self.path("meta.toml"), alone.join("\n")).expect("the folder can be written");
        let member = self.start_member();
        self.admin().run(&format!("meta restore \"{}\" --confirm", self.path("backup").display()));
        member
    }

    pub fn start_member(&self) -> Process {
        let mut member = self.start(&program("codis-meta"), "--ncpu=1 -c meta.toml", "log");
        self.await_port(&mut member, MEMBER);
        eventually("the member leads", || self.admin().try_run("slots list").code == Some(0));
        member
    }

    pub fn start_proxy(&self) -> Process {
        let mut proxy = self.start(&program("codis-proxy"), "--ncpu=1 -c proxy.toml", "log");
        self.await_port(&mut proxy, PROXY);
        proxy
    }

    pub fn resume_import(&self) -> Process {
        let url = |port| format!("redis://:{PASSWORD}@{}", self.address(port));
        let (from, to) = (url(IMPORT_SOURCE), url(PROXY));
        let line = format!("import --from {from} --to {to} --state import.state --resume");
        self.start(&program("codis-admin"), &line, "log")
    }

    /// Runs a program in the fixture's folder, as the paths in its configurations are relative.
    fn start(&self, program: &Path, line: &str, log: &str) -> Process {
        let (folder, program) = (self.folder.path().display(), program.display());
        let mut args = vec![format!("--chdir={folder}"), program.to_string()];
        args.extend(line.split(' ').map(str::to_owned));
        Process::start(Path::new("env"), &args, &self.path(log))
    }

    fn await_port(&self, process: &mut Process, port: u16) {
        let address = self.address(port);
        eventually(&format!("{address} accepts connections"), || {
            assert!(process.ended().is_none(), "it has ended: {}", process.printed());
            TcpStream::connect(&address).is_ok()
        });
    }
}
