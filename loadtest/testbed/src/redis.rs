//! Redis servers.

use crate::ports::free_cluster_port;
use crate::{Client, Process, free_port};
use std::env;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The options of a [`Redis`].
#[derive(Debug, Clone)]
pub struct RedisOptions {
    /// The address to bind.
    pub host: &'static str,
    /// `requirepass`; empty for none.
    pub password: &'static str,
    /// Further command line options for redis-server: `["--databases", "4"]`.
    pub args: Vec<String>,
    /// The core that it is bound to; `None` for all cores.
    pub core: Option<usize>,
    /// The program; `None` for the default one.
    pub program: Option<PathBuf>,
    /// It has a configuration file, so that CONFIG REWRITE works.
    pub has_config: bool,
}

impl Default for RedisOptions {
    fn default() -> Self {
        Self {
            host: "127.0.0.1",
            password: "",
            args: Vec::new(),
            core: None,
            program: None,
            has_config: false,
        }
    }
}

impl RedisOptions {
    /// Whether it is a node of a Redis Cluster, which listens on a second port for other nodes.
    fn is_clustered(&self) -> bool {
        self.args.iter().any(|arg| arg == "--cluster-enabled")
    }
}

/// A redis-server without persistence, with its own folder. It ends when dropped.
/// `CODIS_TEST_SERVER` selects another program to run instead: Valkey, or another version of Redis.
#[derive(Debug)]
pub struct Redis {
    options: RedisOptions,
    port: u16,
    // Dropped before its folder, which has its output.
    process: Process,
    folder: TempDir,
}

impl Redis {
    /// The program that servers run, unless their options name another one.
    #[must_use]
    pub fn program() -> PathBuf {
        env::var_os("CODIS_TEST_SERVER").map_or("redis-server".into(), PathBuf::from)
    }

    /// Starts a server with the default options.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(RedisOptions::default())
    }

    /// Starts a server with a password.
    #[must_use]
    pub fn start_with_password(password: &'static str) -> Self {
        Self::start_with(RedisOptions { password, ..RedisOptions::default() })
    }

    /// Starts a server.
    ///
    /// # Panics
    /// It does not start. The message has its output.
    #[must_use]
    pub fn start_with(options: RedisOptions) -> Self {
        let port = if options.is_clustered() { free_cluster_port() } else { free_port() };
        Self::start_on(port, options)
    }

    /// The same on this port, which must be free.
    #[must_use]
    pub fn start_on(port: u16, options: RedisOptions) -> Self {
        let folder = TempDir::with_prefix("codis-redis-").expect("a temporary folder can be made");
        let process = launch(&options, port, folder.path());
        let mut redis = Self { options, port, folder, process };
        redis.wait_until_ready();
        redis
    }

    /// `host:port`, with brackets if the host is an IPv6 address.
    #[must_use]
    pub fn address(&self) -> String {
        if self.options.host.contains(':') {
            format!("[{}]:{}", self.options.host, self.port)
        } else {
            format!("{}:{}", self.options.host, self.port)
        }
    }

    /// The port that it listens on.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// A direct connection, authenticated if there is a password.
    #[must_use]
    pub fn client(&self) -> Client {
        let mut client = Client::connect(self.address());
        if !self.options.password.is_empty() {
            assert_eq!(client.call(&["AUTH", self.options.password]), crate::Value::ok());
        }
        client
    }

    /// Its process, to freeze or inspect.
    #[must_use]
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// Kills it (SIGKILL). Its data is lost.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// A snapshot of its data, for [`Redis::restart_with`].
    ///
    /// # Panics
    /// It cannot save its data.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        // It may still be busy with a snapshot for a replica.
        crate::eventually("it saves", || self.client().call(&["SAVE"]) == crate::Value::ok());
        std::fs::read(self.snapshot_file()).expect("it has saved its data")
    }

    /// Restarts it on the same port, empty, and waits until it replies.
    pub fn restart(&mut self) {
        self.restart_with(None);
    }

    /// Restarts it on the same port with the data of a snapshot, and waits until it replies.
    pub fn restart_with(&mut self, snapshot: Option<&[u8]>) {
        self.process.kill();
        let file = self.snapshot_file();
        // A server that was a replica has kept its master's snapshot.
        match snapshot {
            Some(data) => std::fs::write(file, data).expect("its folder can be written"),
            None => drop(std::fs::remove_file(file)),
        }
        self.process = launch(&self.options, self.port, self.folder.path());
        self.wait_until_ready();
    }

    /// Like [`Redis::restart_with`], but as another program.
    pub fn restart_as(&mut self, program: PathBuf, snapshot: Option<&[u8]>) {
        self.options.program = Some(program);
        self.restart_with(snapshot);
    }

    /// Like [`Redis::restart_with`], but at another IP address.
    pub fn restart_at(&mut self, host: &'static str, snapshot: Option<&[u8]>) {
        self.options.host = host;
        self.restart_with(snapshot);
    }

    /// Its configuration file, if it has one.
    ///
    /// # Panics
    /// It has none.
    #[must_use]
    pub fn config(&self) -> String {
        let file = self.folder.path().join("redis.conf");
        std::fs::read_to_string(file).expect("it was started with has_config")
    }

    /// Adds lines to its configuration file, as an operator would before a restart.
    ///
    /// # Panics
    /// It has none.
    pub fn add_to_config(&self, lines: &str) {
        let text = format!("{}\n{lines}\n", self.config());
        std::fs::write(self.folder.path().join("redis.conf"), text).expect("it can be written");
    }

    fn snapshot_file(&self) -> PathBuf {
        self.folder.path().join("dump.rdb")
    }

    fn wait_until_ready(&mut self) {
        let deadline = Instant::now() + crate::PATIENCE;
        loop {
            if let Some(status) = self.process.ended() {
                panic!("redis-server ended ({status}); it printed: {}", self.process.printed());
            }
            let answer = Client::try_connect(self.address()).and_then(|mut client| {
                client.try_send(crate::encode(&["PING"]))?;
                client.try_read()
            });
            if answer.is_ok() {
                return;
            }
            assert!(Instant::now() < deadline, "redis-server does not answer: {answer:?}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

fn launch(options: &RedisOptions, port: u16, folder: &Path) -> Process {
    let mut args: Vec<String> = Vec::new();
    if options.has_config {
        let config = folder.join("redis.conf");
        File::options().create(true).append(true).open(&config).expect("its folder can be written");
        args.push(config.display().to_string());
    }
    let mut set = |name: &str, value: &str| args.extend([name.to_owned(), value.to_owned()]);
    set("--port", &port.to_string());
    set("--bind", options.host);
    set("--dir", &folder.display().to_string());
    set("--save", "");
    set("--appendonly", "no");
    set("--maxclients", "20000");
    // The full size keeps the server's default: a wait of 5 s for further replicas.
    if env::var("CODIS_TEST_SIZE").is_ok_and(|size| size == "small") {
        set("--repl-diskless-sync-delay", "0");
    }
    if !options.password.is_empty() {
        set("--requirepass", options.password);
    }
    args.extend_from_slice(&options.args);
    let program = options.program.clone().unwrap_or_else(Redis::program);
    let log = folder.join("redis.log");
    match options.core {
        None => Process::start(&program, &args, &log),
        Some(core) => Process::start_on_core(core, &program, &args, &log),
    }
}
