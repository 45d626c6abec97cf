//! Accepts connections for all shards. A new connection goes to the shard with the fewest sessions,
//! so that they are spread evenly. (`SO_REUSEPORT` distributes by hash, which is uneven when there
//! are few connections.)

use super::mailbox::ShardSender;
use super::options::{self, ClientOptions, Probes};
use super::{Shard, User};
use crate::balancers::{Header, Network};
use crate::clients::{CutReason, Entrance};
use crate::config::ProxyConfig;
use crate::engine::Settings;
use crate::messages::{Accepted, Arrival, ControlMessage, ShardGone, ShardMessage};
use rustix::process::{Resource, getrlimit};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Redis's reply to a client over the limit.
const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// The shortest time between two log lines about invalid headers, in microseconds.
const HEADER_LOG_PAUSE_US: u64 = 10_000_000;

/// The state of the shard that accepts connections.
#[derive(Debug)]
pub struct Acceptor {
    /// The listening sockets, until the driver has them. The index of each is its user number.
    listeners: Vec<OwnedFd>,
    /// What the clients of each listener get.
    entrances: Vec<Entrance>,
    options: Vec<ClientOptions>,
    shards: Vec<ShardSender>,
    /// The shards that have not been woken for their new connections yet.
    to_wake: Vec<usize>,
    next_client: u64,
    /// See `proxy_max_clients`.
    clients_max: usize,
    refused: u64,
    /// See `proxy_protocol_from`.
    balancers: Vec<Network>,
    /// Connections whose header is being read. They count as clients.
    headers_pending: usize,
    headers_invalid: u64,
    /// When the next invalid header may be logged.
    header_log_us: u64,
}

impl Acceptor {
    /// Accepts from `listeners` for `shards`, which are ordered by number.
    #[must_use]
    pub fn new(
        listeners: Vec<(OwnedFd, Entrance)>,
        shards: Vec<ShardSender>,
        config: &ProxyConfig,
    ) -> Self {
        let (listeners, entrances): (Vec<_>, _) = listeners.into_iter().unzip();
        let options =
            listeners.iter().map(|it| ClientOptions::new(it, Probes::of(config))).collect();
        let mut acceptor = Self {
            listeners,
            entrances,
            options,
            shards,
            to_wake: Vec::new(),
            next_client: 1,
            clients_max: 0,
            refused: 0,
            balancers: Vec::new(),
            headers_pending: 0,
            headers_invalid: 0,
            header_log_us: 0,
        };
        acceptor.on_settings(config);
        acceptor
    }

    pub(super) fn on_settings(&mut self, config: &ProxyConfig) {
        self.clients_max = config.proxy_max_clients;
        let networks = config.proxy_protocol_from.iter();
        self.balancers = networks.filter_map(|text| Network::parse(text).ok()).collect();
    }

    pub(super) fn take_listeners(&mut self) -> Vec<OwnedFd> {
        std::mem::take(&mut self.listeners)
    }

    /// How many connections were closed before they had a session, by reason.
    pub(super) fn cuts(&self) -> impl Iterator<Item = (CutReason, u64)> {
        [(CutReason::MaxClients, self.refused), (CutReason::ProxyProtocol, self.headers_invalid)]
            .into_iter()
            .filter(|(_, count)| *count > 0)
    }

    /// Whether accepted connections have yet to become sessions.
    pub(super) fn awaits_headers(&self) -> bool {
        self.headers_pending > 0
    }

    /// Whether there is room for a new connection. If not, sends the client an error.
    fn admits(&mut self, socket: &OwnedFd, entrance: Entrance, loads: &[AtomicUsize]) -> bool {
        let sessions: usize = loads.iter().map(|load| load.load(Ordering::Relaxed)).sum();
        if sessions + self.headers_pending < self.clients_max {
            return true;
        }
        self.refused += 1;
        let flags = rustix::net::SendFlags::DONTWAIT | rustix::net::SendFlags::NOSIGNAL;
        // A TLS client could not read the text.
        let text = if entrance.is_encrypted { &[][..] } else { TOO_MANY };
        if let Err(error) = rustix::net::send(socket.as_fd(), text, flags) {
            tracing::debug!(%error, "cannot send the error to a client over the limit");
        }
        false
    }

    /// The address of the load balancer, if the connection comes from one.
    fn balancer_of(&self, socket: &OwnedFd) -> Option<SocketAddr> {
        if self.balancers.is_empty() {
            return None;
        }
        let peer = options::peer_address(socket)?;
        self.balancers.iter().any(|network| network.contains(peer.ip())).then_some(peer)
    }

    /// Gives a connection to another shard. [`Self::wake_shards`] has to follow.
    fn hand_over(&mut self, shard: usize, accepted: Accepted) -> Result<(), ShardGone> {
        if !self.to_wake.contains(&shard) {
            self.to_wake.push(shard);
        }
        self.shards[shard].enqueue(ShardMessage::Accepted(accepted))
    }

    /// Wakes each shard that has new connections, once for all of them.
    pub(super) fn wake_shards(&mut self) {
        for shard in self.to_wake.drain(..) {
            if self.shards[shard].wake().is_err() {
                tracing::debug!(shard, "cannot wake a shard for its new connections");
            }
        }
    }
}

/// Lets clients that have left use only a quarter of the descriptors that are not for clients.
pub(super) fn within_open_files(mut settings: Settings) -> Settings {
    let limit = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |limit| limit as usize);
    let others = limit.saturating_sub(settings.config.proxy_max_clients);
    settings.departed_max = settings.departed_max.min(others / 4 / settings.shards);
    settings
}

impl Shard {
    /// Takes closed sessions out of the shard's load, and those whose clients have left. A drain
    /// waits for the latter too.
    #[inline]
    pub(super) fn update_load(&mut self, closed: usize) {
        let departed = if self.draining { 0 } else { self.engine.departed() };
        let fewer =
            (closed + departed).wrapping_sub(std::mem::replace(&mut self.departed, departed));
        if fewer != 0 {
            self.loads[self.number].fetch_sub(fewer, Ordering::Relaxed);
        }
    }

    /// Takes a new connection of the listener with this user number.
    pub(super) fn accept(&mut self, socket: OwnedFd, listener: u64) {
        let Some(acceptor) = &mut self.acceptor else { return };
        let entrance = acceptor.entrances[listener as usize];
        if !acceptor.admits(&socket, entrance, &self.loads) {
            return;
        }
        acceptor.options[listener as usize].apply(&socket, self.probes, self.now_us);
        let Some(balancer) = acceptor.balancer_of(&socket) else {
            return self.place(socket, entrance, None);
        };
        acceptor.headers_pending += 1;
        let entrance = Entrance { is_balanced: true, ..entrance };
        self.tell(ControlMessage::ReadHeader(Arrival { balancer, entrance }, socket));
    }

    /// Continues with a load balancer's connection.
    pub(super) fn on_header(&mut self, Arrival { balancer, entrance }: Arrival, header: Header) {
        let Some(acceptor) = &mut self.acceptor else { return };
        acceptor.headers_pending -= 1;
        match header {
            Header::Read(socket, named) => {
                self.place(socket, entrance, named);
                self.acceptor.iter_mut().for_each(Acceptor::wake_shards);
            }
            Header::Nothing => {}
            Header::Invalid(reason) => {
                acceptor.headers_invalid += 1;
                if self.now_us >= acceptor.header_log_us {
                    acceptor.header_log_us = self.now_us + HEADER_LOG_PAUSE_US;
                    tracing::warn!(
                        "closed a connection from {balancer}, which is in proxy_protocol_from and \
                         must send a header of the PROXY protocol: {reason}"
                    );
                }
            }
        }
    }

    /// Gives a connection to the shard with the fewest sessions.
    fn place(&mut self, socket: OwnedFd, entrance: Entrance, named: Option<SocketAddr>) {
        let Some(acceptor) = &mut self.acceptor else { return };
        let least = (0..self.loads.len()).min_by_key(|i| self.loads[*i].load(Ordering::Relaxed));
        let shard = least.unwrap_or(self.number);
        // Increasing, and the remainder is the shard: see `clients::shard_of`.
        let client = acceptor.next_client * self.loads.len() as u64 + shard as u64;
        acceptor.next_client += 1;
        let accepted = Accepted { socket, client, entrance, named };
        self.loads[shard].fetch_add(1, Ordering::Relaxed);
        if shard == self.number {
            return self.add_client(accepted);
        }
        if acceptor.hand_over(shard, accepted).is_err() {
            self.loads[shard].fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub(super) fn add_client(&mut self, Accepted { socket, client, entrance, named }: Accepted) {
        let direct = options::peer_address(&socket);
        let is_elsewhere = |it: &SocketAddr| !it.ip().to_canonical().is_loopback();
        // A load balancer on another machine may name its own loopback address.
        let is_remote = named.iter().chain(&direct).any(is_elsewhere);
        let (peer, entrance) = (named.or(direct), Entrance { is_remote, ..entrance });
        let opened = self.engine.run(None, |engine| engine.on_client_enter(client, peer, entrance));
        let Some(session) = opened else {
            self.loads[self.number].fetch_sub(1, Ordering::Relaxed);
            return self.insist(|engine| engine.forget_client(client));
        };
        let user = User::Session(session).to_number();
        let token = match self.tls.clients.as_ref().filter(|_| entrance.is_encrypted) {
            None => self.sockets.add(socket, user),
            Some(serving) => self.sockets.add_encrypted(socket, user, serving),
        };
        self.connections.set_session(session, token);
    }
}
