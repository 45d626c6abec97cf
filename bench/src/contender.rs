//! The programs that are compared.

use crate::adapter::{Adapter, SLOTS_FILE};
use clap::Args;
use codis_testbed::{
    Client, Process, Proxy, ProxyOptions, Redis, RedisOptions, eventually, free_port, slots_over,
};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The name of codis-proxy in tables.
pub const CODIS: &str = "codis-proxy";
/// The name for codis-proxy without io_uring.
pub const EPOLL: &str = "codis-proxy, epoll";
/// The name for a direct connection in tables.
pub const DIRECT: &str = "direct";

/// A program that can be started and compared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// codis-proxy, with the path of the program.
    Codis(PathBuf),
    /// The same without io_uring.
    Epoll(PathBuf),
    /// Another proxy.
    Peer(Adapter),
    /// No proxy: clients connect to the first Redis server.
    Direct,
}

/// The threads and the core of a contender.
#[derive(Debug, Clone, Copy)]
pub struct Pinning {
    /// The number of threads.
    pub threads: usize,
    /// The core that it is bound to; `None` for all cores.
    pub core: Option<usize>,
}

impl Kind {
    /// Its name in the tables.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Codis(_) => CODIS,
            Self::Epoll(_) => EPOLL,
            Self::Peer(adapter) => &adapter.name,
            Self::Direct => DIRECT,
        }
    }

    /// Whether it supports this number of threads.
    #[must_use]
    pub fn can_have(&self, threads: usize) -> bool {
        threads == 1 || !matches!(self, Self::Peer(Adapter { threads: false, .. }))
    }
}

/// The proxies to measure, as command line options.
#[derive(Debug, Args)]
pub struct Proxies {
    /// Path of codis-proxy
    #[arg(long, default_value = "target/release/codis-proxy")]
    proxy: PathBuf,
    /// Folder with the peers' adapters
    #[arg(long, default_value = "bench/peers")]
    peers: PathBuf,
    /// Names of the proxies to measure; all installed ones by default
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
}

impl Proxies {
    /// The chosen programs.
    ///
    /// # Errors
    /// As for [`contenders`].
    pub fn kinds(&self) -> Result<Vec<Kind>, String> {
        contenders(&self.proxy, &self.peers, &self.only)
    }
}

/// codis-proxy, the installed peers, and a direct connection. If `only` is not empty, it selects
/// some of them by name.
///
/// # Errors
/// A sentence: an adapter cannot be read, or a name is unknown.
pub fn contenders(proxy: &Path, peers: &Path, only: &[String]) -> Result<Vec<Kind>, String> {
    let installed = crate::adapter::adapters(peers)?.into_iter().filter(Adapter::is_installed);
    let all: Vec<Kind> = [Kind::Codis(proxy.to_owned()), Kind::Epoll(proxy.to_owned())]
        .into_iter()
        .chain(installed.map(Kind::Peer))
        .chain([Kind::Direct])
        .collect();
    let is_known = |name: &&String| all.iter().any(|kind| kind.name() == name.as_str());
    if let Some(name) = only.iter().find(|name| !is_known(name)) {
        let known: Vec<&str> = all.iter().map(Kind::name).collect();
        return Err(format!("no installed proxy is named {name}: there are {}", known.join(", ")));
    }
    let is_wanted = |kind: &Kind| only.is_empty() || only.iter().any(|name| name == kind.name());
    Ok(all.into_iter().filter(is_wanted).collect())
}

/// A running program that clients can connect to.
#[derive(Debug)]
pub struct Contender {
    /// Its name in the tables.
    pub name: String,
    /// Its port on 127.0.0.1.
    pub port: u16,
    running: Running,
}

#[derive(Debug)]
enum Running {
    Codis(Box<Proxy>),
    Peer(Process, #[expect(dead_code, reason = "removed when dropped")] TempDir),
    Server(Redis),
    Direct,
}

impl Contender {
    /// The proxy's process; `None` for a direct connection.
    #[must_use]
    pub fn process(&self) -> Option<&Process> {
        match &self.running {
            Running::Codis(proxy) => Some(proxy.process()),
            Running::Peer(process, _) => Some(process),
            Running::Server(server) => Some(server.process()),
            Running::Direct => None,
        }
    }

    /// `127.0.0.1:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

/// Starts a contender in front of `backends`.
///
/// # Panics
/// It does not start.
#[must_use]
pub fn start(kind: &Kind, backends: &[Redis], place: Pinning) -> Contender {
    let addresses: Vec<String> = backends.iter().map(Redis::address).collect();
    let (port, running) = match kind {
        Kind::Direct => (backends[0].port(), Running::Direct),
        Kind::Codis(program) => start_codis(program, &addresses, place, ""),
        Kind::Epoll(program) => start_codis(program, &addresses, place, "io = \"epoll\""),
        Kind::Peer(adapter) => start_peer(adapter, &addresses, place, Path::new("")),
    };
    Contender { name: kind.name().to_owned(), port, running }
}

/// Starts a contender that clients connect to with TLS. `certificates` has `cert.pem` and
/// `key.pem`. A direct connection leads to a dedicated server, whose CPU time counts.
///
/// # Panics
/// It does not start.
#[must_use]
pub fn start_with_tls(
    kind: &Kind,
    backends: &[Redis],
    place: Pinning,
    certificates: &Path,
) -> Contender {
    let addresses: Vec<String> = backends.iter().map(Redis::address).collect();
    let file = |name: &str| certificates.join(name).display().to_string();
    let (certificate, key, port) = (file("cert.pem"), file("key.pem"), free_port());
    let codis = |program, io: &str| {
        let config = format!(
            "{io}\nproxy_tls_addr = \"127.0.0.1:{port}\"\nproxy_tls_certificate = {certificate:?}\n\
             proxy_tls_key = {key:?}"
        );
        (port, start_codis(program, &addresses, place, &config).1)
    };
    let (port, running) = match kind {
        Kind::Codis(program) => codis(program, ""),
        Kind::Epoll(program) => codis(program, "io = \"epoll\""),
        Kind::Peer(adapter) => start_peer(adapter, &addresses, place, certificates),
        Kind::Direct => {
            let port_text = port.to_string();
            let args = [
                ["--tls-port", &port_text],
                ["--tls-cert-file", &certificate],
                ["--tls-key-file", &key],
                ["--tls-ca-cert-file", &certificate],
                ["--tls-auth-clients", "no"],
            ];
            let args = args.concat().into_iter().map(str::to_owned).collect();
            let options = RedisOptions { args, core: place.core, ..RedisOptions::default() };
            (port, Running::Server(Redis::start_with(options)))
        }
    };
    let name = if *kind == Kind::Direct { "redis-server" } else { kind.name() };
    Contender { name: name.to_owned(), port, running }
}

fn start_codis(
    program: &Path,
    backends: &[String],
    place: Pinning,
    config: &str,
) -> (u16, Running) {
    let mut options =
        ProxyOptions::over(program, backends).set("proxy_max_clients = 20000").set(config);
    options.ncpu = place.threads;
    options.core = place.core;
    let proxy = Proxy::start(&options);
    (proxy.port(), Running::Codis(Box::new(proxy)))
}

fn start_peer(
    adapter: &Adapter,
    backends: &[String],
    place: Pinning,
    certificates: &Path,
) -> (u16, Running) {
    let folder = TempDir::with_prefix("codis-bench-").expect("a temporary folder can be made");
    let filled = adapter.fill(backends, place.threads, (folder.path(), certificates));
    let write = |file: &str, text: &str| {
        std::fs::write(folder.path().join(file), text).expect("the folder can be written");
    };
    write(&adapter.file, &filled.config);
    write(SLOTS_FILE, &slots_over(backends));
    let output = folder.path().join("output");
    let mut process = match place.core {
        Some(core) => Process::start_on_core(core, &adapter.program, &filled.args, &output),
        None => Process::start(&adapter.program, &filled.args, &output),
    };
    eventually(&format!("{} takes connections", adapter.name), || {
        if let Some(status) = process.ended() {
            panic!("{} ended ({status}); it printed: {}", adapter.name, process.printed());
        }
        Client::try_connect(("127.0.0.1", filled.port)).is_ok()
    });
    (filled.port, Running::Peer(process, folder))
}
