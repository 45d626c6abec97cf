//! Replaces a running proxy with a new process of the same program, without refusing a connection.
//!
//! ```text
//! running process                           successor
//!   releases its data directory and member
//!   starts the program again     ────────>  reads the configuration
//!   passes its listening sockets ────────>  listens on them, follows the group, starts shards
//!   closes its connections       <──ready── serves
//! ```
//!
//! The two processes talk through a unix socket, which is the successor's standard input. Until the
//! old process stops accepting, either process may accept new connections. If the successor fails,
//! the running process takes back what it released and continues as before.

use crate::member::Member;
use crate::persisted::DataDir;
use codis_service::command_line;
use rustix::cmsg_space;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Seek, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};

/// The environment variable that marks a successor, whose standard input is the socket to the
/// process that it replaces. Its value is the id of that process.
const VARIABLE: &str = "CODIS_PREDECESSOR";

/// The most sockets and files that can be passed on.
const SOCKETS_MAX: usize = 7;

/// The longest list of sockets, in bytes.
const LIST_BYTES_MAX: usize = 4096;

/// The longest answer of a successor, in bytes.
const ANSWER_BYTES_MAX: u64 = 4096;

/// How long a successor may take until it serves clients.
const START_MAX: Duration = Duration::from_secs(50);

/// The name of the file with the slots, which is passed on like a socket.
const SLOTS: &str = "slots";

/// The same for the file with the sentinels.
const SENTINELS: &str = "sentinels";

/// Programs that, as the first process of a container, end with their child.
const INITS: [&str; 9] = [
    "ash",
    "bash",
    "catatonit",
    "docker-init",
    "dumb-init",
    "podman-init",
    "sh",
    "tini",
    "tini-static",
];

/// A listening socket, with the name and the value of the setting that it is for.
pub type Named = (&'static str, String, OwnedFd);

/// What a proxy hands over to its successor.
#[derive(Default)]
pub struct Handover {
    /// Copies of its listening sockets.
    pub sockets: Vec<Named>,
    /// The file of its unix socket, which is removed when the proxy ends.
    pub socket_file: Option<PathBuf>,
    /// The token that identifies the proxy.
    pub token: String,
    /// The sentinels that a Codis dashboard has named to the process that this one replaces.
    pub sentinels: Vec<String>,
    /// Its data directory.
    pub dir: Option<Arc<DataDir>>,
    /// The embedded member of the metadata group.
    pub member: Option<Inside>,
}

/// An embedded member of the metadata group, which can be stopped and started again.
pub struct Inside {
    /// The member, while it runs.
    pub running: Option<Member>,
    /// Starts the member.
    pub start: Box<dyn Fn() -> Result<Member, String> + Send>,
}

/// The process that has replaced this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Successor {
    /// Its process id.
    pub pid: u32,
    /// The token that identifies it as a proxy.
    pub token: String,
}

impl Handover {
    /// Leaves `slots`, as JSON, to the successor. They are needed if no metadata group sends them.
    ///
    /// # Errors
    /// The kernel's error for a file in memory.
    pub fn leave_slots(&mut self, slots: &[u8]) -> io::Result<()> {
        self.leave(SLOTS, slots)
    }

    /// Leaves `servers`, the sentinels that a Codis dashboard has named, to the successor. The
    /// dashboard does not send them again.
    ///
    /// # Errors
    /// The kernel's error for a file in memory.
    pub fn leave_sentinels(&mut self, servers: &[String]) -> io::Result<()> {
        self.leave(SENTINELS, &serde_json::to_vec(servers)?)
    }

    fn leave(&mut self, name: &'static str, content: &[u8]) -> io::Result<()> {
        self.sockets.retain(|(other, _, _)| *other != name);
        let mut file = File::from(memfd_create(name, MemfdFlags::CLOEXEC)?);
        file.write_all(content)?;
        file.rewind()?;
        self.sockets.push((name, String::new(), file.into()));
        Ok(())
    }

    /// Starts the successor and waits until it serves clients.
    ///
    /// # Errors
    /// The reason why it does not serve. In this case, this process has everything back.
    pub async fn hand_over(&mut self) -> Result<Successor, String> {
        if ends_container() {
            return Err("this is the main process of a container, which would end with it: \
                        replace the container"
                .into());
        }
        self.give_up().await;
        let begun = begin(&self.sockets);
        let served = match begun {
            Ok(begun) => begun.serves().await,
            Err(reason) => Err(reason),
        };
        match served {
            // The file now belongs to the successor.
            Ok(_) => self.socket_file = None,
            Err(_) => self.take_back(),
        }
        served
    }

    async fn give_up(&mut self) {
        if let Some(member) = self.member.as_mut().and_then(|inside| inside.running.take()) {
            // An error means a panic, which has been logged.
            let _ = spawn_blocking(move || drop(member)).await;
        }
        if let Some(dir) = &self.dir {
            dir.lend();
        }
    }

    fn take_back(&mut self) {
        if let Some(Err(error)) = self.dir.as_ref().map(|dir| dir.take_back()) {
            error!("the topology is no longer persisted to disk: {error}");
        }
        if let Some(inside) = &mut self.member {
            match (inside.start)() {
                Ok(member) => inside.running = Some(member),
                Err(reason) => error!("cannot restart the embedded metadata member: {reason}"),
            }
        }
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        if let Some(path) = &self.socket_file {
            drop(std::fs::remove_file(path));
        }
    }
}

/// Starts the program again in this process, with the same arguments. Returns only if that fails.
#[must_use]
pub fn start_again() -> io::Error {
    let mut arguments = command_line::arguments().iter().cloned();
    let name = arguments.next().unwrap_or_default();
    match program() {
        Ok(program) => Command::new(program).arg0(name).args(arguments).env_remove(VARIABLE).exec(),
        Err(error) => error,
    }
}

/// Whether a container ends with this process.
fn ends_container() -> bool {
    // A successor's first parent has ended, and the container has not.
    std::env::var_os(VARIABLE).is_none() && {
        let init = std::fs::read_to_string("/proc/1/comm").unwrap_or_default();
        is_main(std::process::id(), parent_id(), init.trim_end())
    }
}

/// Whether a process is the main one of a container, whose first process is `init`. The parent is 0
/// if it is outside the container, as when containers of a pod share their processes.
fn is_main(process: u32, parent: u32, init: &str) -> bool {
    process == 1 || parent == 0 || (parent == 1 && INITS.contains(&init))
}

/// A successor that has been started and may not serve yet. Dropping this before it serves kills
/// it.
struct Begun {
    child: std::process::Child,
    stream: Option<UnixStream>,
    serves: bool,
}

impl Drop for Begun {
    fn drop(&mut self) {
        if !self.serves {
            // It must not begin to serve later. An error means that it has already ended.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Starts the program of this process again with the same arguments, and passes `sockets` to it.
fn begin(sockets: &[Named]) -> Result<Begun, String> {
    let program = program().map_err(|error| format!("cannot find the program: {error}"))?;
    let (stream, its_end) =
        UnixStream::pair().map_err(|error| format!("cannot create a socket: {error}"))?;
    let child = Command::new(&program)
        .args(command_line::arguments().iter().skip(1).cloned())
        .env(VARIABLE, std::process::id().to_string())
        .stdin(Stdio::from(OwnedFd::from(its_end)))
        .spawn()
        .map_err(|error| format!("cannot start {}: {error}", program.display()))?;
    info!("started process {} to replace this one", child.id());
    let mut begun = Begun { child, stream: None, serves: false };
    pass(&stream, sockets)
        .map_err(|error| format!("cannot pass on the listening sockets: {error}"))?;
    begun.stream = Some(stream);
    Ok(begun)
}

/// The program to start. After an upgrade, the name that this process was started with leads to the
/// new release, even if it is a symbolic link.
fn program() -> io::Result<PathBuf> {
    let name = command_line::arguments().first().cloned().unwrap_or_default();
    if let Some(path) = find(&name, &std::env::var_os("PATH").unwrap_or_default()) {
        return Ok(path);
    }
    // Linux marks the path of a file that was replaced.
    let path = std::env::current_exe()?;
    let replaced = path.to_str().and_then(|path| path.strip_suffix(" (deleted)"));
    Ok(replaced.map_or(path.clone(), PathBuf::from))
}

/// Finds a program as a shell does. `name` is a path, or the name of a file in a directory of
/// `PATH`.
fn find(name: &OsStr, directories: &OsStr) -> Option<PathBuf> {
    if name.as_encoded_bytes().contains(&b'/') {
        return Some(PathBuf::from(name)).filter(|path| path.is_file());
    }
    std::env::split_paths(directories).map(|one| one.join(name)).find(|path| path.is_file())
}

fn pass(stream: &UnixStream, sockets: &[Named]) -> io::Result<()> {
    let list = sockets.iter().map(|(key, address, _)| format!("{key}\t{address}\n"));
    let list = list.collect::<String>() + "\n";
    let descriptors: Vec<_> = sockets.iter().map(|(_, _, socket)| socket.as_fd()).collect();
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(SOCKETS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !control.push(SendAncillaryMessage::ScmRights(&descriptors)) {
        return Err(io::Error::other("there are too many"));
    }
    sendmsg(stream, &[IoSlice::new(list.as_bytes())], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

impl Begun {
    /// Waits until the successor serves clients.
    async fn serves(mut self) -> Result<Successor, String> {
        let pid = self.child.id();
        let answer = tokio::time::timeout(START_MAX, answer(self.stream.take())).await;
        let reason = match answer {
            Ok(Ok(answer)) => match answer.split_once(' ') {
                Some(("ready", token)) => {
                    self.serves = true;
                    return Ok(Successor { pid, token: token.to_owned() });
                }
                Some(("failed", reason)) => reason.to_owned(),
                _ => "it ended before it served: see its log".to_owned(),
            },
            Ok(Err(error)) => format!("its connection to this process broke: {error}"),
            Err(_elapsed) => format!("it did not serve clients within {START_MAX:?}"),
        };
        Err(format!("the new process {pid} failed: {reason}"))
    }
}

async fn answer(stream: Option<UnixStream>) -> io::Result<String> {
    let stream = stream.ok_or(io::ErrorKind::NotConnected)?;
    stream.set_nonblocking(true)?;
    let stream = tokio::net::UnixStream::from_std(stream)?;
    let mut answer = String::new();
    BufReader::new(stream).take(ANSWER_BYTES_MAX).read_line(&mut answer).await?;
    Ok(answer.trim_end().to_owned())
}

/// What this process has received from the one that it replaces, if any.
#[derive(Debug, Default)]
pub struct Inheritance {
    predecessor: Option<UnixStream>,
    sockets: Vec<(String, String, OwnedFd)>,
}

impl Inheritance {
    /// Receives the sockets from the predecessor, if there is one.
    ///
    /// # Errors
    /// A sentence: there should be a predecessor, but nothing can be received from it.
    pub fn receive() -> Result<Self, String> {
        if std::env::var_os(VARIABLE).is_none() {
            return Ok(Self::default());
        }
        let stream = io::stdin().as_fd().try_clone_to_owned().map(UnixStream::from);
        let received = stream.and_then(|stream| {
            let sockets = received(&stream)?;
            Ok(Self { predecessor: Some(stream), sockets })
        });
        received.map_err(|error| {
            format!("{VARIABLE} is set, but standard input leads to no proxy: {error}")
        })
    }

    /// Whether this process replaces another one.
    #[must_use]
    pub fn is_successor(&self) -> bool {
        self.predecessor.is_some()
    }

    /// Takes the socket for the setting `key`, if it listens at `address`.
    pub fn take(&mut self, key: &str, address: &str) -> Option<OwnedFd> {
        let place = self.sockets.iter().position(|(k, a, _)| k == key && a == address)?;
        Some(self.sockets.remove(place).2)
    }

    /// Takes the slots of the predecessor, as JSON. `None` if it left none.
    pub fn take_slots(&mut self) -> Option<io::Result<String>> {
        self.take(SLOTS, "").map(|file| io::read_to_string(File::from(file)))
    }

    /// Takes the sentinels of the predecessor.
    ///
    /// # Errors
    /// A sentence: the list cannot be read.
    pub fn take_sentinels(&mut self) -> Result<Vec<String>, String> {
        let Some(file) = self.take(SENTINELS, "") else { return Ok(Vec::new()) };
        serde_json::from_reader(File::from(file))
            .map_err(|error| format!("cannot read the inherited sentinels: {error}"))
    }

    /// Tells the predecessor that this process serves clients, as the proxy with this token.
    pub fn say_ready(self, token: &str) {
        self.say(&format!("ready {token}"));
    }

    /// Tells the predecessor that this process cannot serve, and why.
    pub fn say_failed(self, reason: &str) {
        self.say(&format!("failed {reason}"));
    }

    fn say(self, text: &str) {
        if let Some(mut predecessor) = self.predecessor
            && let Err(error) = writeln!(predecessor, "{}", text.replace('\n', " "))
        {
            warn!("cannot answer the process that this one replaces: {error}");
        }
    }
}

fn received(stream: &UnixStream) -> io::Result<Vec<(String, String, OwnedFd)>> {
    let mut list = [0; LIST_BYTES_MAX];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(SOCKETS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let message =
        recvmsg(stream, &mut [IoSliceMut::new(&mut list)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut sockets = Vec::new();
    for part in control.drain() {
        if let RecvAncillaryMessage::ScmRights(passed) = part {
            sockets.extend(passed);
        }
    }
    let list = std::str::from_utf8(&list[..message.bytes]).map_err(io::Error::other)?;
    let named = list.lines().filter_map(|line| line.split_once('\t')).zip(sockets);
    Ok(named.map(|((key, address), socket)| (key.into(), address.into(), socket)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::path::Path;

    #[test]
    fn a_container_ends_with_its_main_process_only() {
        assert!(is_main(1, 0, "codis-proxy"));
        assert!(is_main(7, 1, "tini"));
        assert!(is_main(7, 1, "sh"));
        assert!(is_main(7, 0, "pause"), "the containers of a pod share their processes");
        assert!(!is_main(7, 1, "systemd"));
        assert!(!is_main(7, 5, "bash"));
    }

    #[test]
    fn the_program_is_found_through_the_link_that_it_was_started_from() {
        let directory = tempfile::tempdir().expect("a directory");
        let release = directory.path().join("codis-proxy-2");
        let link = directory.path().join("codis-proxy");
        std::fs::write(&release, "").expect("written");
        std::os::unix::fs::symlink(&release, &link).expect("a link");
        let directories = [Path::new("/nowhere"), directory.path()];
        let directories = std::env::join_paths(directories).expect("no colons");
        assert_eq!(find(link.as_os_str(), OsStr::new("")), Some(link.clone()));
        assert_eq!(find(OsStr::new("codis-proxy"), &directories), Some(link.clone()));
        std::fs::remove_file(&release).expect("removed");
        assert_eq!(find(link.as_os_str(), &directories), None);
        assert_eq!(find(OsStr::new("codis-proxy"), &directories), None);
    }

    #[test]
    fn the_latest_slots_are_passed_on() {
        let (one, other) = UnixStream::pair().expect("a pair");
        let mut handover = Handover::default();
        for slots in ["old", "new"] {
            handover.leave_slots(slots.as_bytes()).expect("a file");
        }
        pass(&one, &handover.sockets).expect("passed");
        let sockets = received(&other).expect("received");
        let mut inheritance = Inheritance { predecessor: None, sockets };
        assert_eq!(inheritance.take_slots().expect("there are some").expect("read"), "new");
        assert!(inheritance.take_slots().is_none());
    }

    #[test]
    fn sentinels_are_passed_on_beside_the_slots_and_three_sockets() {
        let (one, other) = UnixStream::pair().expect("a pair");
        let mut handover = Handover::default();
        for key in ["proxy_addr", "admin_addr", "proxy_tls_addr"] {
            let socket = TcpListener::bind("127.0.0.1:0").expect("a port");
            handover.sockets.push((key, String::new(), socket.into()));
        }
        let servers = ["10.0.0.1:26379".to_owned(), "10.0.0.2:26379".to_owned()];
        handover.leave_slots(b"[]").expect("a file");
        handover.leave_sentinels(&servers).expect("a file");
        pass(&one, &handover.sockets).expect("passed");
        let sockets = received(&other).expect("received");
        let mut inheritance = Inheritance { predecessor: None, sockets };
        assert_eq!(inheritance.take_sentinels().expect("read"), servers);
        assert_eq!(inheritance.take_sentinels(), Ok(Vec::new()), "an older process leaves none");
        assert_eq!(inheritance.take_slots().expect("there are some").expect("read"), "[]");
    }

    #[test]
    fn sockets_are_passed_under_their_names() {
        let (one, other) = UnixStream::pair().expect("a pair");
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let ports = listeners.each_ref().map(|one| one.local_addr().expect("an address"));
        let keys = ["proxy_addr", "proxy_tls_addr", "admin_addr"].into_iter();
        let named = keys.zip(listeners).map(|(key, one)| (key, format!("at {key}"), one.into()));
        pass(&one, &named.collect::<Vec<Named>>()).expect("passed");
        let sockets = received(&other).expect("received");
        let mut inheritance = Inheritance { predecessor: None, sockets };
        assert!(inheritance.take("proxy_addr", "elsewhere").is_none());
        let tls = inheritance.take("proxy_tls_addr", "at proxy_tls_addr").expect("it is there");
        let tls = TcpListener::from(tls);
        assert_eq!(tls.local_addr().expect("an address"), ports[1]);
        let _client = TcpStream::connect(ports[1]).expect("it listens");
        tls.accept().expect("a connection");
        assert!(inheritance.take("proxy_tls_addr", "at proxy_tls_addr").is_none(), "taken");
    }
}
