//! A proxy with Redis servers, and a plain Redis server to compare it with.

use codis_proxy::slots::slot;
use codis_testbed::{Client, Proxy, ProxyOptions, Redis, Value, encode, split_words};
use std::path::Path;

/// The proxy's program, built by cargo for these tests.
pub const BINARY: &str = env!("CARGO_BIN_EXE_codis-proxy");

/// A proxy with its servers, ordered by their slots.
pub struct Cluster {
    front: Front,
    pub backends: Vec<Redis>,
}

enum Front {
    Proxy(Box<Proxy>),
    /// See `CODIS_TEST_TARGET` in the documentation of `main.rs`.
    Redis(Box<Redis>),
}

impl Cluster {
    /// Starts two servers and a proxy with one shard and the default configuration.
    pub fn start() -> Self {
        Self::with(|options| options)
    }

    /// The same with a proxy that divides all transactions.
    pub fn splitting() -> Self {
        Self::with(|options| options.set("transactions = 'split'"))
    }

    /// Starts two servers and a proxy with changed options.
    pub fn with(change: impl FnOnce(ProxyOptions) -> ProxyOptions) -> Self {
        Self::over(vec![Redis::start(), Redis::start()], change)
    }

    /// Starts a proxy with changed options in front of the given servers.
    pub fn over(backends: Vec<Redis>, change: impl FnOnce(ProxyOptions) -> ProxyOptions) -> Self {
        if std::env::var("CODIS_TEST_TARGET").as_deref() == Ok("redis") {
            return Self { front: Front::Redis(Box::new(Redis::start())), backends };
        }
        let addresses: Vec<String> = backends.iter().map(Redis::address).collect();
        let options = ProxyOptions::over(Path::new(BINARY), &addresses);
        let options = match std::env::var("CODIS_TEST_IO") {
            Ok(io) => options.set(&format!("io = {io:?}")),
            Err(_) => options,
        };
        let options = change(options);
        Self { front: Front::Proxy(Box::new(Proxy::start(&options))), backends }
    }

    /// A new connection.
    pub fn client(&self) -> Client {
        match &self.front {
            Front::Proxy(proxy) => proxy.client(),
            Front::Redis(redis) => redis.client(),
        }
    }

    /// The address for clients.
    pub fn address(&self) -> String {
        match &self.front {
            Front::Proxy(proxy) => proxy.address(),
            Front::Redis(redis) => redis.address(),
        }
    }

    /// The tested process.
    pub fn process(&self) -> &codis_testbed::Process {
        match &self.front {
            Front::Proxy(proxy) => proxy.process(),
            Front::Redis(redis) => redis.process(),
        }
    }

    /// The proxy.
    pub fn proxy(&mut self) -> &mut Proxy {
        match &mut self.front {
            Front::Proxy(proxy) => proxy,
            Front::Redis(_) => {
                panic!("CODIS_TEST_TARGET=redis: this test is about the proxy alone")
            }
        }
    }

    /// A key that starts with `name` and belongs to the server `backends[index]`.
    pub fn key_on(&self, index: usize, name: &str) -> String {
        let count = self.backends.len();
        let lives_there = |key: &String| usize::from(slot(key.as_bytes())) * count / 1024 == index;
        let found = (0..).map(|n| format!("{name}:{n}")).find(lives_there);
        found.expect("the numbers do not end before a key is found")
    }
}

/// Two connections that get the same commands, and must return the same replies byte for byte.
pub struct Pair {
    pub tested: Client,
    pub reference: Client,
    servers: (Cluster, Redis),
}

impl Pair {
    /// Compares a proxy with two servers to a plain server.
    pub fn start() -> Self {
        Self::of(Cluster::start(), Redis::start())
    }

    /// The same with a proxy that divides all transactions.
    pub fn splitting() -> Self {
        Self::of(Cluster::splitting(), Redis::start())
    }

    /// Compares the given cluster to the given server.
    pub fn of(cluster: Cluster, redis: Redis) -> Self {
        Self { tested: cluster.client(), reference: redis.client(), servers: (cluster, redis) }
    }

    /// A key on this server of the proxy.
    pub fn key_on(&self, index: usize, name: &str) -> String {
        self.servers.0.key_on(index, name)
    }

    /// Another connection to each of them.
    pub fn others(&self) -> (Client, Client) {
        (self.servers.0.client(), self.servers.1.client())
    }

    /// Sends the same command to both. `?` at the start of the line means that the reply is an
    /// array without a defined order.
    pub fn same(&mut self, line: &str) -> Value {
        let (unordered, line) = match line.strip_prefix('?') {
            Some(line) => (true, line),
            None => (false, line),
        };
        let words = split_words(line);
        let (mut ours, mut theirs) = (self.tested.call(&words), self.reference.call(&words));
        if unordered {
            (ours, theirs) = (ours.sorted(), theirs.sorted());
        }
        assert_eq!(ours, theirs, "`{line}`: left is the proxy's reply, right is Redis's");
        ours
    }

    /// Sends the same bytes to both, and reads `replies` replies from each.
    pub fn same_bytes(&mut self, bytes: &[u8], replies: usize) {
        self.tested.send(bytes);
        self.reference.send(bytes);
        for i in 0..replies {
            let (ours, theirs) = (self.tested.read(), self.reference.read());
            let sent = String::from_utf8_lossy(&bytes[..bytes.len().min(200)]);
            assert_eq!(
                ours, theirs,
                "reply {i} to {sent:?}: left is the proxy's, right is Redis's"
            );
        }
    }

    /// Sends the same command, given as bytes, to both.
    pub fn same_args<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Value {
        self.same_bytes(&encode(args), 0);
        let (ours, theirs) = (self.tested.read(), self.reference.read());
        assert_eq!(ours, theirs, "left is the proxy's reply, right is Redis's");
        ours
    }
}
