//! A Codis server: Redis 3.2 with commands of its own, emulated in front of a current Redis.
//!
//! It refuses what Redis 3.2 does not know: commands, arguments, and operations in scripts. It
//! implements the commands that Codis added to migrate keys: SLOTSMGRTONE sends a key with
//! SLOTSRESTORE, which overwrites, and authenticates with the server's own password. It writes the
//! DUMP format of that time, and does not read newer ones. Each client connection has its own
//! connection to the Redis behind, so that CLIENT LIST and CLIENT KILL refer to the same
//! connections.
//!
//! [`session`] handles a client connection. [`way_out`] is the connection to another server that
//! keys are migrated to. [`commands`] has the known commands, and [`payload`] the format of DUMP.

mod commands;
mod payload;
mod session;
mod way_out;

use crate::{Client, Redis, RedisOptions, Value, free_port};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

/// The version that it reports.
const VERSION: &str = "3.2.11";

/// See the module's documentation. It ends when dropped.
#[derive(Debug)]
pub struct CodisServer {
    redis: Redis,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    password: &'static str,
    /// The port for clients, the port for outgoing migrations, and the address of the Redis behind.
    port: u16,
    way_out: u16,
    inside: String,
    state: Mutex<State>,
    /// Replies of other servers to migrations are lost.
    loses_answers: AtomicBool,
    closed: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    run_id: String,
    /// Scripts by their SHA1.
    scripts: HashMap<Vec<u8>, Vec<u8>>,
    /// The last command of each connection.
    last: HashMap<i64, String>,
    /// Migration connections: those to other servers, and those from the Redis behind.
    ways: Vec<TcpStream>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn cut_ways(&self) {
        for way in std::mem::take(&mut self.state().ways) {
            // An error means that it is already closed.
            let _ = way.shutdown(Shutdown::Both);
        }
    }
}

impl CodisServer {
    /// Starts a server without a password.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with_password("")
    }

    /// Starts a server with a password, which it also uses when it migrates keys. An empty text
    /// means no password.
    ///
    /// # Panics
    /// No port is available, or the Redis behind does not start.
    #[must_use]
    pub fn start_with_password(password: &'static str) -> Self {
        let redis = Redis::start_with(RedisOptions::default());
        let listen = || {
            let listener = TcpListener::bind(("127.0.0.1", free_port())).expect("the port is free");
            let port = listener.local_addr().expect("it is bound").port();
            (listener, port)
        };
        let ((front, port), (back, way_out)) = (listen(), listen());
        let inside = redis.address();
        let shared = Shared { password, port, way_out, inside, ..Shared::default() };
        let shared = Arc::new(shared);
        let (of_front, of_back) = (Arc::clone(&shared), Arc::clone(&shared));
        thread::spawn(move || session::accept(&front, &of_front));
        thread::spawn(move || way_out::accept(&back, &of_back));
        let server = Self { redis, shared };
        server.begin_run();
        server
    }

    /// The setup for each run of the server.
    fn begin_run(&self) {
        let mut client = self.redis.client();
        let port = self.shared.port.to_string();
        // Replicas get a snapshot at once, as in Redis 3.2.
        for (name, value) in
            [("replica-announce-port", port.as_str()), ("repl-diskless-sync", "no")]
        {
            assert_eq!(client.call(&["CONFIG", "SET", name, value]), Value::ok());
        }
        let info = client.run("INFO server").text();
        let id = info.lines().find_map(|line| line.strip_prefix("run_id:"));
        let mut state = self.shared.state();
        state.run_id = id.expect("it has a run id").trim().to_owned();
        state.scripts.clear();
    }

    /// `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.shared.port)
    }

    /// A client connection, authenticated if there is a password.
    #[must_use]
    pub fn client(&self) -> Client {
        let mut client = Client::connect(self.address());
        if !self.shared.password.is_empty() {
            assert_eq!(client.call(&["AUTH", self.shared.password]), Value::ok());
        }
        client
    }

    /// The Redis behind, to inspect the data with current commands, or to freeze it.
    #[must_use]
    pub fn inside(&self) -> &Redis {
        &self.redis
    }

    /// Restarts it on the same port, empty.
    pub fn restart(&mut self) {
        self.redis.restart();
        self.begin_run();
    }

    /// Cuts all connections through which it migrates keys.
    pub fn cut_ways_out(&self) {
        self.shared.cut_ways();
    }

    /// Sets whether the replies of other servers to migrations are lost. The keys still arrive
    /// there.
    pub fn lose_answers(&self, on: bool) {
        self.shared.loses_answers.store(on, SeqCst);
    }
}

impl Drop for CodisServer {
    fn drop(&mut self) {
        self.shared.closed.store(true, SeqCst);
        self.shared.cut_ways();
        // Wakes the accepting threads, which see `closed` and end.
        for port in [self.shared.port, self.shared.way_out] {
            let _ = TcpStream::connect(("127.0.0.1", port));
        }
    }
}

#[cfg(test)]
mod tests;
