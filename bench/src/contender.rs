//! The programs that are compared.

use crate::adapter::{Adapter, SLOTS_FILE};
use clap::Args;
use codis_testbed::{
    Client, CpuTime, Host, Process, Proxy, ProxyOptions, Redis, encode, eventually, free_port,
    slots_over,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// The name of codis-proxy in tables.
pub const CODIS: &str = "codis-proxy";
/// The name for codis-proxy without io_uring.
pub const EPOLL: &str = "codis-proxy, epoll";
/// The line of its configuration for that.
pub const EPOLL_SETTING: &str = "io = \"epoll\"";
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

/// Where and how a contender runs.
#[derive(Debug)]
pub struct Setup<'a> {
    /// Its threads and its core.
    pub pinning: Pinning,
    /// `None` for this machine.
    pub host: Option<Arc<Host>>,
    /// If its clients use TLS, the folder with `cert.pem` and `key.pem`.
    pub certificates: Option<&'a Path>,
}

impl Setup<'_> {
    fn ip(&self) -> String {
        self.host.as_ref().map_or("127.0.0.1".to_owned(), |host| host.ip())
    }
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
    pub proxy: PathBuf,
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

    /// Those of them that serve TLS.
    ///
    /// # Errors
    /// As for [`contenders`].
    pub fn with_tls(&self) -> Result<Vec<Kind>, String> {
        let (chosen, all) = (self.kinds()?, contenders(&self.proxy, &self.peers.join("tls"), &[])?);
        let is_chosen = |kind: &Kind| chosen.iter().any(|one| one.name() == kind.name());
        Ok(all.into_iter().filter(is_chosen).collect())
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
    /// `host:port`.
    pub address: String,
    /// The user and the password of its clients, if they log in.
    pub(crate) login: Option<[&'static str; 2]>,
    running: Running,
}

#[derive(Debug)]
enum Running {
    Codis(Box<Proxy>),
    Peer(Process, #[expect(dead_code, reason = "removed when dropped")] TempDir),
    Direct,
}

impl Contender {
    pub(crate) fn of_codis(
        name: &str,
        (address, proxy): (String, Proxy),
        login: Option<[&'static str; 2]>,
    ) -> Self {
        Self { name: name.to_owned(), address, login, running: Running::Codis(Box::new(proxy)) }
    }

    /// The request with which its clients log in, if they do.
    #[must_use]
    pub fn auth(&self) -> Option<Vec<u8>> {
        self.login.map(|[user, password]| encode(&["AUTH", user, password]))
    }

    /// The proxy's process; `None` for a direct connection.
    #[must_use]
    pub fn process(&self) -> Option<&Process> {
        match &self.running {
            Running::Codis(proxy) => Some(proxy.process()),
            Running::Peer(process, _) => Some(process),
            Running::Direct => None,
        }
    }

    /// The two parts of its address.
    #[must_use]
    pub fn host_and_port(&self) -> (&str, &str) {
        self.address.rsplit_once(':').unwrap_or((&self.address, ""))
    }

    /// Does some work, and returns its result with the CPU time that the proxy used meanwhile.
    pub fn timed<T>(&self, work: impl FnOnce() -> T) -> (T, Option<CpuTime>) {
        let before = self.process().map(|process| (process, process.cpu_time()));
        let result = work();
        (result, before.map(|(process, before)| process.cpu_time().since(before)))
    }
}

/// Starts a contender on this machine, in front of `backends`.
///
/// # Panics
/// It does not start.
#[must_use]
pub fn start(kind: &Kind, backends: &[Redis], pinning: Pinning) -> Contender {
    start_in(kind, backends, &Setup { pinning, host: None, certificates: None })
}

/// Starts a contender in front of `backends`.
///
/// # Panics
/// It does not start.
#[must_use]
pub fn start_in(kind: &Kind, backends: &[Redis], setup: &Setup<'_>) -> Contender {
    let addresses: Vec<String> = backends.iter().map(Redis::address).collect();
    let codis = |program: &Path, config: &str| {
        let options = ProxyOptions::over(program, &addresses).set(config);
        Contender::of_codis(kind.name(), start_codis(options, setup), None)
    };
    let (address, running) = match kind {
        Kind::Codis(program) => return codis(program, ""),
        Kind::Epoll(program) => return codis(program, EPOLL_SETTING),
        Kind::Direct => (backends[0].address(), Running::Direct),
        Kind::Peer(adapter) => start_peer(adapter, &addresses, setup),
    };
    Contender { name: kind.name().to_owned(), address, login: None, running }
}

/// Returns the address for clients, and the proxy.
pub(crate) fn start_codis(options: ProxyOptions, setup: &Setup<'_>) -> (String, Proxy) {
    let mut options = options.set("proxy_max_clients = 20000");
    (options.ncpu, options.core) = (setup.pinning.threads, setup.pinning.core);
    options.site.host.clone_from(&setup.host);
    let tls = setup.certificates.map(|folder| (folder, format!("{}:{}", setup.ip(), free_port())));
    if let Some((folder, address)) = &tls {
        let (certificate, key) = (folder.join("cert.pem"), folder.join("key.pem"));
        options = options.set(&format!(
            "proxy_tls_addr = {address:?}\nproxy_tls_certificate = {certificate:?}\n\
             proxy_tls_key = {key:?}"
        ));
    }
    let proxy = Proxy::start(&options);
    (tls.map_or_else(|| proxy.address(), |(_, address)| address), proxy)
}

fn start_peer(adapter: &Adapter, backends: &[String], setup: &Setup<'_>) -> (String, Running) {
    let folder = TempDir::with_prefix("codis-bench-").expect("a temporary folder can be made");
    let folders = (folder.path(), setup.certificates.unwrap_or(Path::new("")));
    let filled = adapter.fill(backends, (&setup.ip(), setup.pinning.threads), folders);
    let write = |file: &str, text: &str| {
        std::fs::write(folder.path().join(file), text).expect("the folder can be written");
    };
    write(&adapter.file, &filled.config);
    write(SLOTS_FILE, &slots_over(backends));
    let (program, args) = match &setup.host {
        Some(host) => host.command(&adapter.program, &filled.args),
        None => (adapter.program.clone(), filled.args),
    };
    let output = folder.path().join("output");
    let mut process = match setup.pinning.core {
        Some(core) => Process::start_on_core(core, &program, &args, &output),
        None => Process::start(&program, &args, &output),
    };
    let address = format!("{}:{}", setup.ip(), filled.port);
    eventually(&format!("{} takes connections", adapter.name), || {
        if let Some(status) = process.ended() {
            panic!("{} ended ({status}); it printed: {}", adapter.name, process.printed());
        }
        Client::try_connect(&address).is_ok()
    });
    (address, Running::Peer(process, folder))
}
