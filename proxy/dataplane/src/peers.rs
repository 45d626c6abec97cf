//! What a proxy tells its clients about the product's proxies: the nodes of a Redis Cluster, the
//! master that a Sentinel names, and where to go when this proxy stops.
//!
//! Each proxy announces its addresses, and the leader of the metadata group sends everyone the list
//! of those that serve. A [`View`] follows from that list alone, so all proxies show the same.

use crate::address::host_port;
use crate::cluster_slots::Share;
use crate::topology::Process;
use codis_proto::link::v1::{Peer, Peers};
use codis_service::hex::hex;
use sha1::{Digest, Sha1};
use std::fmt;
use std::net::IpAddr;
use std::ops::Range;

/// An address that clients are told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// A name, or an IP address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Endpoint {
    fn parse(address: &str) -> Option<Self> {
        host_port(address).ok().map(|(host, port)| Self { host: host.to_owned(), port })
    }

    /// The id of the node or the Sentinel here: 40 hexadecimal digits that survive a restart.
    #[must_use]
    pub fn id(&self) -> String {
        hex(&Sha1::digest(self.to_string()))
    }

    /// Whether the host is an IPv6 address.
    #[must_use]
    pub fn is_ipv6(&self) -> bool {
        self.host.contains(':')
    }

    /// Whether only its own machine can reach it.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

/// As Redis writes it: an IPv6 address has no brackets.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// The state of this proxy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OwnState {
    /// It stops, and no process has replaced it at its addresses.
    pub is_leaving: bool,
    /// Its list comes from the leader, so the other proxies have it too.
    pub is_current: bool,
}

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// Identifies the list that it was made from.
    pub number: u64,
    /// This proxy's cluster port.
    pub node: Option<Endpoint>,
    /// The cluster ports that have slots, the oldest first. Not empty if there is a `node`.
    pub nodes: Vec<Endpoint>,
    /// The cluster ports of the proxies that have left `nodes` on purpose, and still run.
    pub stopping: Vec<Endpoint>,
    /// The slots whose keys this node answers for.
    pub share: Share,
    /// This proxy's Sentinel port.
    pub sentinel: Option<Endpoint>,
    /// The Sentinel ports of the other proxies.
    pub sentinels: Vec<Endpoint>,
    /// The proxy that the Sentinel port names.
    pub master: Option<Endpoint>,
    /// Whether this proxy stops.
    pub is_leaving: bool,
    /// Whether requests for the slots of other nodes get MOVED.
    pub redirects: bool,
    /// Whether the list comes from the leader, so that all proxies get it at the same time.
    pub is_current: bool,
    /// If it stops: the best proxies for its clients without TLS, and for those with TLS.
    pub refuges: [Vec<Endpoint>; 2],
    /// The ports that it announces to these clients.
    pub ports: [Option<u16>; 2],
    /// The replicas that serve reads.
    pub replicas: Vec<Process>,
}

impl View {
    /// The view of the proxy `me`. Where the list has no fitting proxy, `me` takes the part.
    #[must_use]
    pub fn new(me: &Peer, list: &Peers, own_state: OwnState) -> Self {
        let OwnState { is_leaving, is_current } = own_state;
        // Without the leader, nobody else takes this proxy off the list.
        let is_gone = is_leaving && !is_current;
        let peers: Vec<&Peer> = list.peers.iter().filter(|peer| !is_gone || *peer != me).collect();
        let all = |address: &dyn Fn(&Peer) -> &str| endpoints(me, &peers, address);
        let (node, sentinel) =
            (Endpoint::parse(&me.cluster_addr), Endpoint::parse(&me.sentinel_addr));
        let mut view = Self { number: list.number, is_leaving, is_current, ..Self::default() };
        if let Some(node) = &node {
            view.nodes =
                all(&|peer| only_if(peer.cluster_tls == me.cluster_tls, &peer.cluster_addr));
            // All nodes of a cluster must show the same nodes, also those on other machines.
            view.nodes.retain(|other| other.is_loopback() == node.is_loopback());
            if view.nodes.is_empty() {
                view.nodes.push(node.clone());
            }
            view.stopping = list.stopping.iter().filter_map(|it| Endpoint::parse(it)).collect();
            let place = view.nodes.iter().position(|other| other == node);
            view.share = match place {
                Some(place) => Share::of(place, view.nodes.len()),
                None => Share::NONE,
            };
            // The others send clients to a proxy that starts before it finds itself in the list.
            view.redirects = !is_gone && place.map_or(is_leaving, |_| !view.share.is_all());
        }
        if let Some(sentinel) = &sentinel {
            view.sentinels =
                all(&|peer| only_if(peer.sentinel_tls == me.sentinel_tls, &peer.sentinel_addr));
            view.sentinels.retain(|other| other != sentinel);
            let oldest = all(&|peer| ordinary(peer, me.sentinel_tls)).into_iter().next();
            view.master = oldest.or_else(|| Endpoint::parse(ordinary(me, me.sentinel_tls)));
        }
        if view.is_leaving {
            view.refuges = [false, true].map(|is_encrypted| refuges(me, &peers, is_encrypted));
            view.ports = [false, true].map(|it| Some(Endpoint::parse(ordinary(me, it))?.port));
        }
        view.replicas = list.replica_processes.iter().copied().map(Process).collect();
        Self { node, sentinel, ..view }
    }

    /// Whether clients of the cluster port know other nodes than this one.
    #[must_use]
    pub fn has_other_nodes(&self) -> bool {
        self.nodes.iter().any(|node| Some(node) != self.node.as_ref())
    }

    /// Each node with its slots.
    pub fn shares(&self) -> impl Iterator<Item = (&Endpoint, Range<u16>)> {
        let slots = |place: usize| Share::of(place, self.nodes.len()).slots();
        self.nodes.iter().enumerate().map(move |(place, node)| (node, slots(place)))
    }

    /// The node that has a slot.
    #[must_use]
    pub fn owner(&self, slot: u16) -> Option<&Endpoint> {
        self.shares().find(|(_, slots)| slots.contains(&slot)).map(|(node, _)| node)
    }
}

fn only_if(fits: bool, address: &str) -> &str {
    if fits { address } else { "" }
}

fn ordinary(peer: &Peer, is_encrypted: bool) -> &str {
    if is_encrypted { &peer.tls_addr } else { &peer.addr }
}

/// One address of each peer, where it has one that the clients of `me` can use. Proxies that
/// announce the same address, that of a load balancer, count once.
fn endpoints(me: &Peer, peers: &[&Peer], address: &dyn Fn(&Peer) -> &str) -> Vec<Endpoint> {
    let mut found = Vec::new();
    for peer in peers {
        if let Some(endpoint) = Endpoint::parse(address(peer))
            && (!endpoint.is_loopback() || peer.hostname == me.hostname)
            && !found.contains(&endpoint)
        {
            found.push(endpoint);
        }
    }
    found
}

/// The other proxies that suit the clients of `me` best.
fn refuges(me: &Peer, peers: &[&Peer], is_encrypted: bool) -> Vec<Endpoint> {
    let Some(own) = Endpoint::parse(ordinary(me, is_encrypted)) else { return Vec::new() };
    // These clients were not configured to follow addresses, and some never return from one that
    // they cannot reach. The name of a container is such an address.
    let is_safe = |peer: &Peer| !peer.is_host_guessed || peer.hostname == me.hostname;
    let among = |is_near: bool| {
        let fits = |peer: &Peer| is_safe(peer) && (peer.datacenter == me.datacenter) == is_near;
        let mut found =
            endpoints(me, peers, &|peer| only_if(fits(peer), ordinary(peer, is_encrypted)));
        found.retain(|other| *other != own && (own.is_loopback() || !other.is_loopback()));
        // redis-py takes only the host, and keeps its port.
        found.retain(|other| other.port == own.port || other.host == own.host);
        found
    };
    let mut found =
        Some(among(true)).filter(|near| !near.is_empty()).unwrap_or_else(|| among(false));
    if found.iter().any(|other| other.port == own.port) {
        found.retain(|other| other.port == own.port);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVING: OwnState = OwnState { is_leaving: false, is_current: true };
    const LEAVING: OwnState = OwnState { is_leaving: true, is_current: true };

    fn peer(host: &str) -> Peer {
        Peer {
            addr: format!("{host}:1"),
            cluster_addr: format!("{host}:2"),
            sentinel_addr: format!("{host}:3"),
            hostname: host.to_owned(),
            ..Peer::default()
        }
    }

    fn view(me: &Peer, peers: &[&Peer], own_state: OwnState) -> View {
        let peers = peers.iter().map(|peer| (*peer).clone()).collect();
        let list = Peers { number: 1, peers, ..Peers::default() };
        View::new(me, &list, own_state)
    }

    fn shown(endpoints: &[Endpoint]) -> Vec<String> {
        endpoints.iter().map(Endpoint::to_string).collect()
    }

    #[test]
    fn a_proxy_without_a_list_has_all_slots_and_names_itself() {
        let view = view(&peer("a"), &[], LEAVING);
        let shares: Vec<_> = view.shares().map(|(node, slots)| (node.to_string(), slots)).collect();
        assert_eq!(shares, [("a:2".to_owned(), 0..16_384)]);
        assert_eq!(view.master, Endpoint::parse("a:1"));
        assert!(!view.redirects);
    }

    #[test]
    fn only_addresses_that_the_same_clients_can_use_are_nodes() {
        let (me, other) = (peer("a"), peer("b"));
        let encrypted = Peer { cluster_tls: true, ..peer("c") };
        let sidecar = Peer { cluster_addr: "127.0.0.1:2".into(), ..peer("d") };
        let balanced = Peer { cluster_addr: "b:2".into(), ..peer("e") };
        let view = view(&me, &[&other, &encrypted, &sidecar, &balanced, &me], SERVING);
        assert_eq!(shown(&view.nodes), ["b:2", "a:2"]);
        assert_eq!(shown(&view.sentinels), ["b:3", "c:3", "d:3", "e:3"]);
        assert_eq!(view.master, Endpoint::parse("b:1"));
    }

    #[test]
    fn nodes_on_loopback_are_a_cluster_of_their_own() {
        let (me, other) = (peer("a"), peer("b"));
        let sidecar = Peer { cluster_addr: "127.0.0.1:2".into(), ..peer("a") };
        let nodes = |me| shown(&view(me, &[&sidecar, &peer("a"), &other], SERVING).nodes);
        assert_eq!(nodes(&me), nodes(&other));
        assert_eq!(nodes(&sidecar), ["127.0.0.1:2"]);
    }

    #[test]
    fn a_node_owns_its_share_of_the_slots() {
        let peers = vec![peer("a"), peer("b")];
        let list = Peers { number: 1, peers, ..Peers::default() };
        assert_eq!(View::new(&peer("b"), &list, SERVING).share.slots(), 8192..16_384);
    }

    #[test]
    fn a_proxy_without_slots_redirects_only_when_the_others_know_that_it_stops() {
        let (me, other) = (peer("a"), peer("b"));
        assert!(view(&me, &[&me, &other], SERVING).redirects);
        assert!(!view(&me, &[&other], SERVING).redirects);
        assert!(view(&me, &[&other], LEAVING).redirects);
        let cut_off = view(&me, &[&me, &other], OwnState { is_current: false, ..LEAVING });
        assert_eq!((cut_off.redirects, cut_off.master), (false, Endpoint::parse("b:1")));
    }

    #[test]
    fn clients_are_sent_to_a_near_proxy_with_a_chosen_address_and_the_same_port() {
        let me = peer("a");
        let far = Peer { datacenter: "far".into(), ..peer("far") };
        let guessed = Peer { is_host_guessed: true, ..peer("guessed") };
        let other_port = Peer { addr: "b:9".into(), ..peer("b") };
        let neighbour = Peer { addr: "a:9".into(), ..peer("a") };
        let refuges = |peers: &[&Peer]| shown(&view(&me, peers, LEAVING).refuges[0]);
        assert_eq!(refuges(&[&me, &far, &guessed, &neighbour, &peer("c")]), ["c:1"]);
        assert_eq!(refuges(&[&me, &far, &guessed, &neighbour]), ["a:9"]);
        assert_eq!(refuges(&[&me, &far, &guessed, &other_port]), ["far:1"]);
        assert!(refuges(&[&me, &guessed]).is_empty());
    }
}
