//! The shapes of load.

/// What the clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    Get,
    Set,
    /// A GET on a new connection each time.
    Connect,
    /// MGET with this many keys.
    Mget(usize),
    Eval,
    /// LRANGE with [`LIST_ELEMENTS`].
    Lrange,
    /// MULTI, SET, GET and EXEC in one packet.
    Multi,
    /// One client publishes, and the others are subscribed. Each delivery counts as a request.
    Publish,
}

pub(crate) const LIST_ELEMENTS: usize = 300;

/// One row of the table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) name: &'static str,
    pub(crate) load: Load,
    pub(crate) requests: u64,
    pub(crate) servers: usize,
    pub(crate) clients: u32,
    pub(crate) pipeline: u32,
    pub(crate) value_bytes: u32,
    pub(crate) keys: u32,
    pub(crate) is_encrypted: bool,
}

impl Shape {
    const fn new(name: &'static str, load: Load, requests: u64) -> Self {
        let (servers, clients, pipeline, value_bytes, keys) = (2, 50, 1, 64, 10_000);
        let is_encrypted = false;
        Self { name, load, requests, servers, clients, pipeline, value_bytes, keys, is_encrypted }
    }

    const fn pipeline(self, pipeline: u32) -> Self {
        Self { pipeline, ..self }
    }

    const fn clients(self, clients: u32) -> Self {
        Self { clients, ..self }
    }

    const fn servers(self, servers: usize) -> Self {
        Self { servers, ..self }
    }

    const fn values(self, kilobytes: u32, keys: u32) -> Self {
        Self { value_bytes: kilobytes << 10, keys, ..self }
    }

    const fn encrypted(self) -> Self {
        Self { is_encrypted: true, ..self }
    }

    /// Whether every peer supports it. Only such shapes count for the mean.
    pub(crate) fn is_common(&self) -> bool {
        !self.is_encrypted && !matches!(self.load, Load::Multi | Load::Publish)
    }
}

pub(crate) const SHAPES: [Shape; 27] = [
    Shape::new("GET", Load::Get, 40_000),
    Shape::new("GET, P=16", Load::Get, 300_000).pipeline(16),
    Shape::new("SET, P=16", Load::Set, 300_000).pipeline(16),
    Shape::new("GET, P=100", Load::Get, 600_000).pipeline(100),
    Shape::new("GET, 1 client", Load::Get, 12_000).clients(1),
    Shape::new("GET, 2,000 clients", Load::Get, 40_000).clients(2000),
    Shape::new("connect, GET", Load::Connect, 5000).clients(20),
    Shape::new("MGET 10", Load::Mget(10), 20_000),
    Shape::new("MGET 100", Load::Mget(100), 5000),
    Shape::new("EVAL, P=16", Load::Eval, 100_000).pipeline(16),
    Shape::new("LRANGE 300", Load::Lrange, 6000),
    Shape::new("GET 4KB", Load::Get, 25_000).values(4, 2000),
    Shape::new("GET 4KB, P=16", Load::Get, 60_000).values(4, 2000).pipeline(16),
    Shape::new("SET 4KB, P=16", Load::Set, 60_000).values(4, 2000).pipeline(16),
    Shape::new("GET 64KB", Load::Get, 6000).values(64, 200),
    Shape::new("SET 64KB", Load::Set, 6000).values(64, 200),
    Shape::new("GET 1MB", Load::Get, 800).values(1024, 30).clients(20),
    Shape::new("SET 1MB", Load::Set, 800).values(1024, 30).clients(20),
    Shape::new("32 servers: GET", Load::Get, 20_000).servers(32),
    Shape::new("32 servers: GET, P=16", Load::Get, 150_000).servers(32).pipeline(16),
    Shape::new("32 servers: MGET 100", Load::Mget(100), 3000).servers(32),
    Shape::new("MULTI", Load::Multi, 20_000),
    Shape::new("1,000 subscribers", Load::Publish, 40_000).clients(1000),
    Shape::new("TLS: GET", Load::Get, 20_000).encrypted(),
    Shape::new("TLS: GET, P=16", Load::Get, 100_000).pipeline(16).encrypted(),
    Shape::new("TLS: GET 1MB", Load::Get, 200).values(1024, 30).clients(20).encrypted(),
    Shape::new("TLS: connect, GET", Load::Connect, 500).clients(20).encrypted(),
];
