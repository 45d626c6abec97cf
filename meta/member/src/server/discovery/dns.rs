//! Finding proxies through DNS: a small authoritative server for one domain, at `dns_addr`.
//!
//! ```text
//! PRODUCT.codis               A, AAAA   the address of every proxy, in random order
//! primary.PRODUCT.codis       A, AAAA   the same, but only at the site that takes writes
//! _redis._tcp.PRODUCT.codis   SRV       host and port of every proxy; _rediss._tcp for TLS
//! TOKEN.PRODUCT.codis         A, AAAA   the host in such an answer; tls-TOKEN for TLS
//! PRODUCT.codis               SOA, NS   the zone, and its server ns.PRODUCT.codis
//! ns.PRODUCT.codis            A, AAAA   the address of this member
//! ```
//!
//! A proxy may listen on different addresses with and without TLS, so each has its own name.
//!
//! Resolvers forward the domain to this server (in CoreDNS: `forward codis. 10.0.0.1:5353`), and
//! may keep answers for five seconds. An answer that does not fit into a datagram is truncated and
//! marked as such, so that the client repeats the query over TCP.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use codis_proto::admin::v1::{FoundProxies, FoundProxy};
use codis_service::address::host_port;
use codis_service::unauthenticated::Acceptor;
use parking_lot::Mutex;
use simple_dns::rdata::{A, AAAA, NS, RData, SOA, SRV};
use simple_dns::{
    CLASS, Name, OPCODE, Packet, PacketFlag, QCLASS, QTYPE, RCODE, ResourceRecord, SimpleDnsError,
    TYPE,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

use super::{find, is_loopback};
use crate::server::Services;

/// What the name of a proxy's host for TLS begins with, before the token.
const TLS_PREFIX: &str = "tls-";

/// The label of this server in the zone.
const SERVER_LABEL: &str = "ns";

/// How long resolvers may keep an answer, in seconds.
const TTL_S: u32 = 5;

/// The largest UDP answer in bytes: for clients that state no size (RFC 1035), and for all others.
const DATAGRAM_MIN: usize = 512;
const DATAGRAM_MAX: usize = 1232;

/// The largest query over UDP, in bytes.
const QUESTION_MAX: usize = 4096;

/// The most TCP connections at a time: in total, and per client address.
const CONNECTIONS_MAX: usize = 256;
const CONNECTIONS_BY_ADDRESS_MAX: usize = 32;

/// How long a client may take over TCP to send a query and read the answer.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

/// The most UDP queries that are processed at a time.
const DATAGRAMS_AT_A_TIME: usize = 64;

/// How long the addresses of a proxy's host name are fresh. After that they are looked up again.
/// The old ones are used until the new ones arrive.
const HOST_FRESH: Duration = Duration::from_secs(30);

/// How long a failed lookup is not repeated.
const HOST_UNKNOWN: Duration = Duration::from_secs(2);

/// How long the addresses of a host name are kept without being used.
const HOST_KEPT: Duration = Duration::from_secs(600);

/// How long a lookup of a host name may take.
const HOST_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after the system failed to receive a datagram or accept a connection.
const PAUSE: Duration = Duration::from_millis(100);

/// What a query is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wanted<'a> {
    /// The product's own name.
    All,
    /// The same for clients that write.
    Primary,
    /// `_redis._tcp`, or `_rediss._tcp` for TLS.
    Service { tls: bool },
    /// One proxy, by its token; with `tls`, the host at which it serves TLS.
    One { token: &'a str, tls: bool },
}

/// The DNS server.
#[derive(Clone)]
pub struct Dns {
    services: Services,
    /// `PRODUCT.DOMAIN`, in lower case, without a dot at the end.
    zone: Arc<str>,
    hosts: Arc<Mutex<Hosts>>,
}

/// The addresses of host names, and when they were looked up.
type Hosts = HashMap<String, (Instant, Vec<IpAddr>)>;

/// The server's sockets.
#[derive(Debug)]
pub struct Sockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Sockets {
    /// Binds a UDP and a TCP socket to `address`.
    ///
    /// # Errors
    /// The system refuses.
    pub async fn bind(address: &str) -> io::Result<Self> {
        let tcp = TcpListener::bind(address).await?;
        // The same port, even if the system chose it.
        let udp = UdpSocket::bind(tcp.local_addr()?).await?;
        Ok(Self { udp, tcp })
    }

    /// The address that the sockets are bound to.
    ///
    /// # Errors
    /// The system does not report it.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}

impl Dns {
    /// A server for the name of `product` in `domain`.
    #[must_use]
    pub fn new(services: Services, product: &str, domain: &str) -> Self {
        let zone = format!("{product}.{}", domain.trim_matches('.')).to_ascii_lowercase();
        Self { services, zone: zone.into(), hosts: Arc::default() }
    }

    /// Answers queries until the future is dropped.
    pub async fn serve(self, sockets: Sockets) {
        let Sockets { udp, tcp } = sockets;
        tokio::join!(self.clone().serve_datagrams(udp), self.serve_connections(tcp));
    }

    async fn serve_datagrams(self, socket: UdpSocket) {
        let socket = Arc::new(socket);
        let mut answering = JoinSet::new();
        let mut question = vec![0; QUESTION_MAX];
        loop {
            while answering.len() >= DATAGRAMS_AT_A_TIME {
                answering.join_next().await;
            }
            let (len, from) = match socket.recv_from(&mut question).await {
                Ok(received) => received,
                // For example, an earlier client can no longer be reached.
                Err(error) => {
                    debug!("cannot receive a DNS query over UDP: {error}");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            let (dns, socket, question) =
                (self.clone(), Arc::clone(&socket), question[..len].to_vec());
            answering.spawn(async move {
                if let Some(answer) = dns.answer(&question, None).await {
                    // If this fails, the client repeats its query.
                    let _ = socket.send_to(&answer, from).await;
                }
            });
            while answering.try_join_next().is_some() {}
        }
    }

    async fn serve_connections(self, listener: TcpListener) {
        let mut acceptor = Acceptor::new(listener, CONNECTIONS_MAX, CONNECTIONS_BY_ADDRESS_MAX);
        let spawn = |stream| tokio::spawn(self.clone().serve_connection(stream));
        loop {
            let error = acceptor.run(spawn).await;
            warn!("cannot accept a DNS connection: {error}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Answers queries, each preceded by its length, until the client disconnects or is silent.
    async fn serve_connection(self, mut stream: TcpStream) {
        loop {
            let exchange = async {
                let len = stream.read_u16().await?;
                let mut question = vec![0; usize::from(len)];
                stream.read_exact(&mut question).await?;
                let answer = self.answer(&question, Some(usize::from(u16::MAX))).await;
                let answer = answer.ok_or(io::ErrorKind::InvalidData)?;
                let len = u16::try_from(answer.len()).map_err(|_| io::ErrorKind::InvalidData)?;
                let mut framed = len.to_be_bytes().to_vec();
                framed.extend(answer);
                stream.write_all(&framed).await
            };
            if !matches!(timeout(TCP_TIMEOUT, exchange).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// The answer to a query, in at most `bytes_max` bytes. `None` for `bytes_max` means UDP, where
    /// the client states its limit. Returns `None` if the message is not a query.
    async fn answer(&self, question: &[u8], bytes_max: Option<usize>) -> Option<Vec<u8>> {
        let header = [question.get(..4)?, &[0; 8]].concat();
        let question = match Packet::parse(question) {
            // Its id and flags without any section get FORMERR, as RFC 9619 asks.
            Err(SimpleDnsError::TooManyQuestions) => Packet::parse(&header),
            parsed => parsed,
        };
        let question = question.ok()?;
        if question.has_flags(PacketFlag::RESPONSE) {
            return None;
        }
        let taken = question.opt().map_or(DATAGRAM_MIN, |opt| usize::from(opt.udp_packet_size));
        let bytes_max = bytes_max.unwrap_or(taken.clamp(DATAGRAM_MIN, DATAGRAM_MAX));
        let mut answer = Packet::new_reply(question.id());
        answer.questions.clone_from(&question.questions);
        // A response repeats these (RFC 1035, section 4.1.1; RFC 4035, section 3.1.6).
        *answer.opcode_mut() = question.opcode();
        for flag in [PacketFlag::RECURSION_DESIRED, PacketFlag::CHECKING_DISABLED] {
            if question.has_flags(flag) {
                answer.set_flags(flag);
            }
        }
        if let Some(mut opt) = question.opt().cloned() {
            opt.udp_packet_size = DATAGRAM_MAX as u16;
            opt.opt_codes.clear();
            *answer.opt_mut() = Some(opt);
        }
        *answer.rcode_mut() = self.fill(&question, &mut answer).await;
        fit(answer, bytes_max)
    }

    /// Adds the requested records to the answer. Returns the response code.
    async fn fill(&self, question: &Packet<'_>, answer: &mut Packet<'_>) -> RCODE {
        if question.opcode() != OPCODE::StandardQuery {
            return RCODE::NotImplemented;
        }
        let [asked] = &question.questions[..] else { return RCODE::FormatError };
        let name = asked.qname.to_string().to_ascii_lowercase();
        if !matches!(asked.qclass, QCLASS::CLASS(CLASS::IN) | QCLASS::ANY) {
            return RCODE::Refused;
        }
        if let Some(records) = self.of_zone(&name, asked.qtype).await {
            answer.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
            answer.answers = records;
            return match answer.answers.is_empty() {
                true => self.nothing(answer, RCODE::NoError),
                false => RCODE::NoError,
            };
        }
        let Some(wanted) = wanted(&name, &self.zone) else {
            return match name.strip_suffix(&*self.zone).is_some_and(|head| head.ends_with('.')) {
                true => self.nothing(answer, RCODE::NameError),
                false => RCODE::Refused,
            };
        };
        let found = match self.services.begun() {
            Ok(serving) => find(&serving).await,
            Err(status) => Err(status),
        };
        let Ok(found) = found else { return RCODE::ServerFailure };
        if wanted == Wanted::Primary && found.takes_writes != Some(true) {
            // A resolver would keep an empty answer. After this one, it asks its next server.
            return RCODE::ServerFailure;
        }
        let proxies = self.resolve(&found, wanted).await;
        if proxies.is_empty() && !matches!(wanted, Wanted::All | Wanted::Primary) {
            return self.nothing(answer, RCODE::NameError);
        }
        answer.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        let wants = |kind: TYPE| asked.qtype == QTYPE::TYPE(kind) || asked.qtype == QTYPE::ANY;
        match wanted {
            Wanted::Service { tls } if wants(TYPE::SRV) => {
                let prefix = if tls { TLS_PREFIX } else { "" };
                let Ok(service) = Name::new(&name).map(Name::into_owned) else {
                    return RCODE::FormatError;
                };
                for proxy in &proxies {
                    let host = format!("{prefix}{}.{}", proxy.token, self.zone);
                    let Ok(host) = Name::new(&host).map(Name::into_owned) else { continue };
                    let target = host.clone();
                    let srv = SRV { priority: 0, weight: 0, port: proxy.port, target };
                    answer.answers.push(record(service.clone(), RData::SRV(srv)));
                    let addresses = proxy.addresses.iter();
                    let more = addresses.map(|address| record(host.clone(), of_address(*address)));
                    answer.additional_records.extend(more);
                }
            }
            Wanted::Service { .. } => {}
            Wanted::All | Wanted::Primary | Wanted::One { .. } => {
                let Ok(host) = Name::new(&name).map(Name::into_owned) else {
                    return RCODE::FormatError;
                };
                let all = proxies.iter().flat_map(|proxy| &proxy.addresses).copied();
                let mut all: Vec<IpAddr> = all.collect::<BTreeSet<_>>().into_iter().collect();
                fastrand::shuffle(&mut all);
                let kind = |address: &IpAddr| if address.is_ipv4() { TYPE::A } else { TYPE::AAAA };
                let all = all.into_iter().filter(|address| wants(kind(address)));
                answer.answers.extend(all.map(|address| record(host.clone(), of_address(address))));
            }
        }
        if answer.answers.is_empty() {
            return self.nothing(answer, RCODE::NoError);
        }
        RCODE::NoError
    }

    /// Answers that there is no such record, and how long resolvers may remember that (RFC 2308).
    fn nothing(&self, answer: &mut Packet<'_>, code: RCODE) -> RCODE {
        answer.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        answer.name_servers.extend(self.soa());
        code
    }

    /// The records that describe the zone itself; `None` if the query is about something else.
    async fn of_zone(&self, name: &str, kind: QTYPE) -> Option<Vec<ResourceRecord<'static>>> {
        let label = name.strip_suffix(&*self.zone)?;
        let owner = Name::new(name).ok()?.into_owned();
        match (label.strip_suffix('.'), kind) {
            (None, QTYPE::TYPE(TYPE::SOA)) if label.is_empty() => Some(vec![self.soa()?]),
            (None, QTYPE::TYPE(TYPE::NS)) if label.is_empty() => {
                Some(vec![record(owner, RData::NS(NS(self.below(SERVER_LABEL)?)))])
            }
            // It has no records, but exists: NXDOMAIN would deny the names below it (RFC 8020).
            (Some("_tcp"), _) => Some(Vec::new()),
            (Some(SERVER_LABEL), _) => {
                let addresses = self.addresses_of(&self.own_host().unwrap_or_default()).await;
                let all = addresses.into_iter().map(|one| record(owner.clone(), of_address(one)));
                Some(all.filter(|one| one.match_qtype(kind)).collect())
            }
            _ => None,
        }
    }

    /// The name of `label` in the zone.
    fn below(&self, label: &str) -> Option<Name<'static>> {
        Name::new(&format!("{label}.{}", self.zone)).map(Name::into_owned).ok()
    }

    fn soa(&self) -> Option<ResourceRecord<'static>> {
        let soa = SOA {
            mname: self.below(SERVER_LABEL)?,
            rname: self.below("hostmaster")?,
            serial: 1,
            refresh: 3600,
            retry: 600,
            expire: 86_400,
            minimum: 1,
        };
        Some(record(Name::new(&self.zone).ok()?.into_owned(), RData::SOA(soa)))
    }

    /// The requested proxies in random order, with the addresses of their hosts.
    async fn resolve(&self, found: &FoundProxies, wanted: Wanted<'_>) -> Vec<Resolved> {
        let mut resolved = Vec::new();
        for proxy in &found.proxies {
            if let Wanted::One { token, .. } = wanted
                && !proxy.token.eq_ignore_ascii_case(token)
            {
                continue;
            }
            let Some((host, port)) = place(proxy, wanted) else { continue };
            let addresses = self.addresses_of(host).await;
            if !addresses.is_empty() {
                resolved.push(Resolved { token: proxy.token.clone(), port, addresses });
            }
        }
        fastrand::shuffle(&mut resolved);
        resolved
    }

    async fn addresses_of(&self, host: &str) -> Vec<IpAddr> {
        if let Ok(address) = host.parse() {
            return vec![address];
        }
        let is_known = |(at, addresses): &&mut (Instant, Vec<IpAddr>)| {
            !addresses.is_empty() || at.elapsed() < HOST_UNKNOWN
        };
        if let Some((at, addresses)) = self.hosts.lock().get_mut(host).filter(is_known) {
            if at.elapsed() >= HOST_FRESH {
                *at = Instant::now();
                tokio::spawn(self.clone().look_up(host.to_owned()));
            }
            return addresses.clone();
        }
        self.clone().look_up(host.to_owned()).await
    }

    /// Looks up the addresses of a host and remembers them. If the lookup fails, the old ones stay.
    /// Failures are remembered too, so that an unknown host does not delay every answer.
    async fn look_up(self, host: String) -> Vec<IpAddr> {
        let found = timeout(HOST_TIMEOUT, lookup_host((host.clone(), 0))).await;
        let mut hosts = self.hosts.lock();
        let addresses: Vec<IpAddr> = match found {
            Ok(Ok(found)) => {
                let own = if is_loopback(&host) { None } else { self.own_address() };
                for_others(found.map(|address| address.ip()), own)
            }
            _ => hosts.get(&host).map(|(_, addresses)| addresses.clone()).unwrap_or_default(),
        };
        hosts.retain(|_, (at, _)| at.elapsed() < HOST_KEPT);
        hosts.insert(host, (Instant::now(), addresses.clone()));
        addresses
    }

    /// The address at which other members reach this machine, unless they use a host name.
    fn own_address(&self) -> Option<IpAddr> {
        self.own_host()?.parse().ok()
    }

    fn own_host(&self) -> Option<String> {
        let serving = self.services.begun().ok()?;
        let members = Arc::clone(&serving.node.members().borrow());
        let (host, _) = host_port(members.addresses.get(&serving.node.id())?).ok()?;
        Some(host.to_owned())
    }
}

/// A proxy with the addresses of its host.
struct Resolved {
    token: String,
    port: u16,
    addresses: Vec<IpAddr>,
}

/// The addresses of a host for clients on other machines. Many systems resolve their own name to a
/// loopback address. Such a host is this machine, which others reach at its `own` address.
fn for_others(found: impl Iterator<Item = IpAddr>, own: Option<IpAddr>) -> Vec<IpAddr> {
    let shown = |address: IpAddr| own.filter(|_| address.is_loopback()).unwrap_or(address);
    found.map(shown).collect::<BTreeSet<_>>().into_iter().collect()
}

/// What a name asks for; `None` if it is not a valid name in `zone`. Both are in lower case.
fn wanted<'a>(name: &'a str, zone: &str) -> Option<Wanted<'a>> {
    let head = name.strip_suffix(zone)?;
    match head.strip_suffix('.') {
        None if head.is_empty() => Some(Wanted::All),
        Some("primary") => Some(Wanted::Primary),
        Some("_redis._tcp") => Some(Wanted::Service { tls: false }),
        Some("_rediss._tcp") => Some(Wanted::Service { tls: true }),
        Some(label) if !label.is_empty() && !label.contains('.') => {
            Some(match label.strip_prefix(TLS_PREFIX) {
                Some(token) => Wanted::One { token, tls: true },
                None => Wanted::One { token: label, tls: false },
            })
        }
        _ => None,
    }
}

/// The host and port at which clients on other machines reach a proxy for what they want. `None` if
/// there is no such address, for example because the proxy has only a unix socket.
fn place<'a>(proxy: &'a FoundProxy, wanted: Wanted<'_>) -> Option<(&'a str, u16)> {
    let tls = host_port(&proxy.tls_addr).ok();
    let is_open = tls.is_some_and(|(host, _)| !is_loopback(host));
    // If the proxy accepts other machines with TLS only, its plain address is useless to them.
    let plain = host_port(&proxy.addr).ok();
    let plain = plain.filter(|(host, _)| !(is_open && is_loopback(host)));
    match wanted {
        Wanted::Service { tls: true } | Wanted::One { tls: true, .. } => tls,
        Wanted::Service { tls: false } => plain,
        Wanted::All | Wanted::Primary | Wanted::One { tls: false, .. } => plain.or(tls),
    }
}

fn record<'a>(name: Name<'a>, data: RData<'a>) -> ResourceRecord<'a> {
    ResourceRecord::new(name, CLASS::IN, TTL_S, data)
}

fn of_address(address: IpAddr) -> RData<'static> {
    match address {
        IpAddr::V4(address) => RData::A(A { address: address.to_bits() }),
        IpAddr::V6(address) => RData::AAAA(AAAA { address: address.to_bits() }),
    }
}

/// Encodes the message in at most `bytes_max` bytes. Additional records are dropped first, because
/// the client can query them separately.
fn fit(mut packet: Packet<'_>, bytes_max: usize) -> Option<Vec<u8>> {
    loop {
        let bytes = packet.build_bytes_vec_compressed().ok()?;
        if bytes.len() <= bytes_max {
            return Some(bytes);
        }
        let over = bytes.len() - bytes_max;
        if !packet.additional_records.is_empty() {
            shorten(&mut packet.additional_records, over, bytes.len());
        } else if !packet.answers.is_empty() {
            packet.set_flags(PacketFlag::TRUNCATION);
            shorten(&mut packet.answers, over, bytes.len());
        } else {
            return None;
        }
    }
}

/// Drops the share of records that corresponds to `over` of `all` bytes, but at least one.
fn shorten<T>(records: &mut Vec<T>, over: usize, all: usize) {
    let dropped = (records.len() * over / all).max(1);
    records.truncate(records.len() - dropped);
}

#[cfg(test)]
mod tests;
