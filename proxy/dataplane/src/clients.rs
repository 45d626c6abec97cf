//! What the proxy knows about one client connection, as `CLIENT LIST` and `CLIENT INFO` show it.
//! The reasons for which the proxy closes such a connection are here too ([`CutReason`]).

use crate::resp::Protocol;
use std::fmt::Write;
use std::net::SocketAddr;

/// Generates [`CutReason`] from its rows: meaning, variant and name.
macro_rules! cut_reasons {
    ($( $(#[doc = $doc:literal])+ $reason:ident: $name:literal, )+) => {
        /// Why the proxy closed a client's connection without waiting for its requests.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum CutReason {
            $( $(#[doc = $doc])+ $reason, )+
        }

        impl CutReason {
            /// Every reason, in the order of its number.
            pub const ALL: &'static [Self] = &[ $( Self::$reason, )+ ];

            /// The name in `/metrics` (`codis_sessions_cut_total`) and, after `sessions_cut_`, in
            /// INFO.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $( Self::$reason => $name, )+
                }
            }
        }
    };
}

cut_reasons! {
    /// `proxy_max_clients` clients were connected.
    MaxClients: "max_clients",
    /// More than `session_input_max` bytes of requests that have not run.
    Input: "input_limit",
    /// More than `session_output_hard` bytes of unsent replies.
    Output: "output_limit",
    /// The client sent nothing for `session_recv_timeout`.
    Idle: "idle",
    /// The client read no replies for `session_send_timeout`.
    Unread: "unread",
    /// The client spoke HTTP.
    Http: "http",
    /// The connection to a backend was lost in the middle of a reply.
    Backend: "backend_lost",
    /// CLIENT KILL.
    Killed: "killed",
    /// A panic: the session's request or its reply may be half done.
    Fault: "fault",
    /// All clients together used more memory than `maxmemory_clients`, and this one used the most.
    Evicted: "evicted",
    /// The TLS handshake failed.
    Tls: "tls",
    /// A load balancer in `proxy_protocol_from` sent no valid header.
    ProxyProtocol: "proxy_protocol",
    /// The client left while a read waited for a slow server.
    GaveUp: "gave_up",
    /// The proxy was nearly full, and this client only waited for replies of a slow server.
    Crowded: "crowded",
    /// It was subscribed on the cluster port, and would now miss messages or get them twice.
    NodesChanged: "nodes_changed",
    /// It was blocked, subscribed, tracking or in a transaction when the other site took over.
    Deposed: "deposed",
}

/// What a port of the proxy appears to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Port {
    /// A single Redis server: `proxy_addr` and `proxy_tls_addr`.
    #[default]
    Ordinary,
    /// A node of a Redis Cluster: `proxy_cluster_addr`.
    Cluster,
    /// A Sentinel: `proxy_sentinel_addr`.
    Sentinel,
}

/// How a client has reached the proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Entrance {
    /// The port.
    pub port: Port,
    /// Whether it uses TLS.
    pub is_encrypted: bool,
    /// Whether it comes through a load balancer in `proxy_protocol_from`.
    pub is_balanced: bool,
    /// Whether it is on another machine, and has shown no certificate. Protected mode refuses such
    /// a client until it gives a password.
    pub is_remote: bool,
}

/// Shown as the address of a unix socket.
const UNIX_ADDR: &str = "unix:0";

/// One client connection at one moment.
#[derive(Debug, Clone, Default)]
pub struct ClientInfo {
    /// Unique in the process; increases with each accepted connection.
    pub id: u64,
    /// The client's address; `None` over a unix socket.
    pub addr: Option<SocketAddr>,
    /// The proxy's own end of the connection; `None` over a unix socket.
    pub laddr: Option<SocketAddr>,
    /// The shard that owns the connection.
    pub shard: usize,
    /// Its file descriptor.
    pub fd: i32,
    /// As set by CLIENT SETNAME.
    pub name: String,
    /// As set by CLIENT SETINFO LIB-NAME.
    pub lib_name: String,
    /// As set by CLIENT SETINFO LIB-VER.
    pub lib_ver: String,
    /// Seconds since it connected.
    pub age_s: u64,
    /// Seconds since the last bytes arrived from it, or were sent to it.
    pub idle_s: u64,
    /// The selected database.
    pub db: u32,
    /// The protocol of its replies.
    pub protocol: Protocol,
    /// Bytes read from it.
    pub bytes_in: u64,
    /// Bytes sent to it.
    pub bytes_out: u64,
    /// Bytes read but not yet executed.
    pub query_bytes: usize,
    /// Bytes of replies not yet sent.
    pub output_bytes: usize,
    /// Requests without a reply yet.
    pub in_flight: usize,
    /// The last command, as Redis names it (`client|list`).
    pub command: &'static str,
    /// Its user.
    pub user: String,
    /// How many channels, patterns and shard channels it is subscribed to.
    pub subscriptions: [usize; 3],
    /// Whether CLIENT NO-EVICT is on.
    pub no_evict: bool,
    /// Whether CLIENT NO-TOUCH is on.
    pub no_touch: bool,
    /// Whether it is in MONITOR mode.
    pub monitors: bool,
    /// Whether CLIENT TRACKING is on.
    pub tracking: bool,
    /// The client that gets the invalidation messages instead (CLIENT TRACKING REDIRECT).
    pub redirect: Option<u64>,
    /// Whether CLIENT TRACKING is on with BCAST.
    pub tracking_bcast: bool,
    /// Whether it is in a blocking command, waiting for a server's reply.
    pub blocked: bool,
    /// How many requests are queued since MULTI; `None` outside a transaction.
    pub queued: Option<usize>,
}

/// One entry of the slow log.
#[derive(Debug, Clone)]
pub struct SlowEntry {
    /// Unique in its shard, increasing.
    pub id: u64,
    /// When the request arrived, in seconds since 1970.
    pub unix_time_s: u64,
    /// How long it took, in microseconds.
    pub duration_us: u64,
    /// The request, truncated as Redis does: at most 32 arguments of at most 128 bytes.
    pub args: Vec<Vec<u8>>,
    /// The client's address.
    pub addr: String,
    /// The client's name.
    pub name: String,
    /// The client's user.
    pub user: String,
    /// How many more requests of its kind have waited for the same stall, and have no entry.
    pub others: u64,
    /// The address of the server that replied, or `cache`. ` (hot key)` follows if the request's
    /// first key is hot.
    pub backend: String,
}

/// The shard of a client. The client's id encodes it, so that any shard can find it.
#[must_use]
pub fn shard_of(client: u64, shards: usize) -> usize {
    (client % shards.max(1) as u64) as usize
}

/// The address in its usual form. On a socket that accepts both families, IPv4 addresses arrive as
/// `[::ffff:10.0.0.1]:5000`.
#[must_use]
pub fn canonical(end: SocketAddr) -> SocketAddr {
    SocketAddr::new(end.ip().to_canonical(), end.port())
}

/// Brings an address that a client wrote for `CLIENT KILL` into the form of [`address`].
#[must_use]
pub fn named_address(text: &str) -> String {
    text.parse().map_or_else(|_| text.to_owned(), |end| canonical(end).to_string())
}

/// An address as `CLIENT LIST` and `CLIENT INFO` show it, and as `CLIENT KILL` compares it.
#[must_use]
pub fn address(end: Option<SocketAddr>) -> String {
    end.map_or_else(|| UNIX_ADDR.to_owned(), |end| end.to_string())
}

/// The client as one line of `CLIENT LIST`, without the line ending.
///
/// Fields and order are those of Redis 7.0, then `lib-name` and `lib-ver` of 7.2, and `tot-net-in`
/// and `tot-net-out` of 8.0. Two fields are the proxy's own: `shard` and `in-flight` (requests
/// without a reply yet).
#[must_use]
pub fn line(client: &ClientInfo) -> String {
    let ClientInfo { id, fd, name, age_s, idle_s, db, query_bytes, output_bytes, .. } = client;
    let memory = query_bytes + output_bytes;
    let [sub, psub, ssub] = client.subscriptions;
    let mut line = String::with_capacity(320);
    // Writing to a String cannot fail.
    let _ = write!(
        line,
        "id={id} addr={} laddr={} fd={fd} name={name} age={age_s} idle={idle_s} flags={} db={db} \
         sub={sub} psub={psub} ssub={ssub} multi={} qbuf={query_bytes} qbuf-free=0 argv-mem=0 \
         multi-mem=0 rbs=0 rbp=0 obl={output_bytes} oll=0 omem={output_bytes} tot-mem={memory} \
         events=r cmd={} user={} redir={} resp={} lib-name={} lib-ver={} tot-net-in={} \
         tot-net-out={} shard={} in-flight={}",
        address(client.addr),
        address(client.laddr),
        flags(client),
        client.queued.map_or(-1, |queued| queued as i64),
        client.command,
        client.user,
        if client.tracking { client.redirect.unwrap_or(0) as i64 } else { -1 },
        client.protocol.version(),
        client.lib_name,
        client.lib_ver,
        client.bytes_in,
        client.bytes_out,
        client.shard,
        client.in_flight,
    );
    line
}

/// Redis's flags for a client: `O` monitor, `P` subscribed, `x` in a transaction, `b` blocked, `t`
/// tracking, `B` tracking with BCAST, `U` unix socket, `e` NO-EVICT, `T` NO-TOUCH, `N` none of
/// these.
fn flags(client: &ClientInfo) -> String {
    let letters = [
        ('O', client.monitors),
        ('P', client.is_subscribed()),
        ('x', client.queued.is_some()),
        ('b', client.blocked),
        ('t', client.tracking),
        ('B', client.tracking_bcast),
        ('U', client.addr.is_none()),
        ('e', client.no_evict),
        ('T', client.no_touch),
    ];
    let set: String = letters.iter().filter(|(_, set)| *set).map(|(letter, _)| *letter).collect();
    if set.is_empty() { "N".into() } else { set }
}

impl ClientInfo {
    /// Whether it is subscribed to anything. `CLIENT KILL TYPE` then counts it as `pubsub`, not
    /// `normal`.
    #[must_use]
    pub fn is_subscribed(&self) -> bool {
        self.subscriptions != [0; 3]
    }
}

/// Which sessions `CLIENT KILL` closes. All given conditions must hold.
#[derive(Debug, Clone, Default)]
pub struct KillFilter {
    /// The client's id.
    pub id: Option<u64>,
    /// `ip:port` of the client.
    pub addr: Option<String>,
    /// `ip:port` of the proxy's side.
    pub laddr: Option<String>,
    /// Not this client (SKIPME yes: the client that sent the command).
    pub not: Option<u64>,
    /// At least this old, in seconds.
    pub max_age_s: Option<u64>,
    /// Its user's name.
    pub user: Option<String>,
    /// Whether it is subscribed to channels (TYPE pubsub) or not (TYPE normal).
    pub subscribed: Option<bool>,
    /// No session matches (a TYPE that no session here can have).
    pub none: bool,
}

impl KillFilter {
    /// Whether the filter selects `client`.
    #[must_use]
    pub fn matches(&self, client: &ClientInfo) -> bool {
        !self.none
            && self.id.is_none_or(|id| id == client.id)
            && self.not.is_none_or(|not| not != client.id)
            && self.user.as_ref().is_none_or(|user| *user == client.user)
            && self.subscribed.is_none_or(|subscribed| subscribed == client.is_subscribed())
            && self.max_age_s.is_none_or(|least| client.age_s >= least)
            && self.addr.as_ref().is_none_or(|addr| *addr == address(client.addr))
            && self.laddr.as_ref().is_none_or(|laddr| *laddr == address(client.laddr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> ClientInfo {
        ClientInfo {
            id: 7,
            addr: Some("127.0.0.1:52972".parse().expect("an address")),
            laddr: Some("127.0.0.1:19000".parse().expect("an address")),
            shard: 1,
            fd: 8,
            name: "worker".into(),
            user: "default".into(),
            age_s: 30,
            idle_s: 2,
            db: 3,
            query_bytes: 26,
            output_bytes: 5,
            in_flight: 1,
            command: "client|list",
            ..ClientInfo::default()
        }
    }

    #[test]
    fn a_line_has_the_fields_of_redis_in_their_order() {
        assert_eq!(
            line(&client()),
            "id=7 addr=127.0.0.1:52972 laddr=127.0.0.1:19000 fd=8 name=worker age=30 idle=2 \
             flags=N db=3 sub=0 psub=0 ssub=0 multi=-1 qbuf=26 qbuf-free=0 argv-mem=0 multi-mem=0 \
             rbs=0 rbp=0 obl=5 oll=0 omem=5 tot-mem=31 events=r cmd=client|list user=default \
             redir=-1 resp=2 lib-name= lib-ver= tot-net-in=0 tot-net-out=0 shard=1 in-flight=1"
        );
    }

    #[test]
    fn an_ipv4_client_of_a_dual_stack_socket_is_shown_like_any_other() {
        let mapped = "[::ffff:127.0.0.1]:52972";
        assert_eq!(canonical(mapped.parse().expect("an address")).to_string(), "127.0.0.1:52972");
        assert_eq!(named_address(mapped), "127.0.0.1:52972");
        for same in ["127.0.0.1:52972", "[::1]:7", "unix:0", "nonsense"] {
            assert_eq!(named_address(same), same);
        }
    }

    #[test]
    fn a_client_over_a_unix_socket_has_an_address_and_a_flag_that_say_so() {
        let line = line(&ClientInfo { addr: None, laddr: None, no_evict: true, ..client() });
        assert!(line.contains(" addr=unix:0 laddr=unix:0 "), "{line}");
        assert!(line.contains(" flags=Ue "), "{line}");
    }

    #[test]
    fn a_client_that_is_subscribed_is_shown_with_its_numbers() {
        let line = line(&ClientInfo { subscriptions: [2, 1, 3], ..client() });
        assert!(line.contains(" flags=P db=3 sub=2 psub=1 ssub=3 multi=-1 "), "{line}");
    }

    #[test]
    fn a_filter_matches_a_client_only_if_all_its_conditions_hold() {
        let client = client();
        let all = KillFilter {
            id: Some(7),
            addr: Some("127.0.0.1:52972".into()),
            laddr: Some("127.0.0.1:19000".into()),
            not: Some(8),
            max_age_s: Some(30),
            user: Some("default".into()),
            subscribed: Some(false),
            none: false,
        };
        assert!(KillFilter::default().matches(&client));
        assert!(all.matches(&client));
        let broken = [
            KillFilter { id: Some(6), ..all.clone() },
            KillFilter { addr: Some("127.0.0.1:1".into()), ..all.clone() },
            KillFilter { laddr: Some("127.0.0.1:1".into()), ..all.clone() },
            KillFilter { not: Some(7), ..all.clone() },
            KillFilter { max_age_s: Some(31), ..all.clone() },
            KillFilter { subscribed: Some(true), ..all.clone() },
            KillFilter { none: true, ..all },
        ];
        for filter in broken {
            assert!(!filter.matches(&client), "{filter:?}");
        }
    }
}
