//! Creates and configures sockets, and reads their addresses.

use crate::clients::{ClientInfo, canonical};
use crate::config::ProxyConfig;
use socket2::{Domain, SockAddr, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

/// A server connection is dead if the kernel gets no acknowledgement for this long.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(20);

/// An idle server connection is probed after this time at the latest, and then twice as often.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// How often an accepted connection is checked for the options of its listener.
const CHECK_PERIOD_US: u64 = 100_000;

/// How the kernel notices dead connections.
#[derive(Debug, Clone, Copy, Default)]
pub struct Probes {
    /// When an idle connection is probed (TCP keepalive); `None` for never.
    client_idle: Option<Duration>,
    server_idle: Option<Duration>,
    /// `TCP_USER_TIMEOUT` of server connections.
    unacknowledged_max: Option<Duration>,
    /// The same while a request waits, which the shard checks itself.
    pub(super) unacknowledged_request_max: Duration,
}

impl Probes {
    /// What a configuration asks for.
    #[must_use]
    pub fn of(config: &ProxyConfig) -> Self {
        // The kernel also applies this limit to a server that is too busy to read.
        let unacknowledged_max = match config.backend_send_timeout {
            limit if limit > ProxyConfig::default().backend_send_timeout => Some(limit.0),
            limit => limit.non_zero().and(Some(UNACKNOWLEDGED_MAX)),
        };
        Self {
            client_idle: config.session_keepalive_period.non_zero(),
            server_idle: config.backend_keepalive_period.non_zero().map(|it| it.min(IDLE_MAX)),
            unacknowledged_max,
            unacknowledged_request_max: config.backend_connect_timeout.0,
        }
    }
}

/// A server's address, unless it is a host name.
pub(super) fn parse(address: &str) -> Option<SockAddr> {
    if address.starts_with('/') {
        return SockAddr::unix(Path::new(address)).ok();
    }
    address.parse::<SocketAddr>().ok().map(SockAddr::from)
}

/// Creates a socket to connect to a server.
///
/// # Errors
/// The process has no file descriptors left.
pub(super) fn socket(address: &SockAddr, probes: Probes) -> io::Result<OwnedFd> {
    let socket = Socket::new(address.domain(), Type::STREAM, None)?;
    if address.domain() != Domain::UNIX {
        let keepalive = probes.server_idle.map(|idle| {
            let interval = (idle / 2).max(Duration::from_secs(1));
            TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(2)
        });
        tune(SockRef::from(&socket), keepalive);
        if let Err(error) = socket.set_tcp_user_timeout(probes.unacknowledged_max) {
            tracing::debug!(%error, "cannot set a socket's options");
        }
        // Closing resets the connection. Otherwise the kernel would go on sending requests whose
        // clients already have an error, also after this process has ended.
        socket.set_linger(Some(Duration::ZERO))?;
    }
    Ok(socket.into())
}

/// Gives the connections of a listener their TCP options. Linux copies those of the listener, which
/// saves four system calls per connection.
#[derive(Debug)]
pub(super) struct ClientOptions {
    is_tcp: bool,
    /// The listener's keepalive time.
    idle: Option<Duration>,
    /// Until when connections are not checked, because one had the listener's options. Those that
    /// were queued earlier do not have them, and some systems do not copy them. A process that is
    /// to replace this one may change them.
    inherited_until_us: u64,
}

impl ClientOptions {
    /// Sets the options of a listener.
    pub(super) fn new(listener: &OwnedFd, probes: Probes) -> Self {
        let is_tcp = local_address(listener).is_some();
        if is_tcp {
            tune_client(SockRef::from(listener), probes.client_idle);
        }
        Self { is_tcp, idle: probes.client_idle, inherited_until_us: 0 }
    }

    /// Makes sure that the listener's next connection has the options that apply now.
    pub(super) fn apply(&mut self, socket: &OwnedFd, probes: Probes, now_us: u64) {
        let (socket, idle) = (SockRef::from(socket), probes.client_idle);
        if !self.is_tcp {
            return;
        }
        if now_us >= self.inherited_until_us && has_client_options(&socket, self.idle) {
            self.inherited_until_us = now_us + CHECK_PERIOD_US;
        }
        if now_us >= self.inherited_until_us || idle != self.idle {
            tune_client(socket, idle);
        }
    }
}

fn has_client_options(socket: &Socket, idle: Option<Duration>) -> bool {
    let has_time = |idle: Duration| {
        socket.tcp_keepalive_time().is_ok_and(|time| time.as_secs() == idle.as_secs())
    };
    socket.tcp_nodelay().unwrap_or(false)
        && socket.keepalive().is_ok_and(|is_on| is_on == idle.is_some())
        && idle.is_none_or(has_time)
}

fn tune_client(socket: SockRef<'_>, idle: Option<Duration>) {
    if idle.is_none()
        && let Err(error) = socket.set_keepalive(false)
    {
        tracing::debug!(%error, "cannot set a socket's options");
    }
    tune(socket, idle.map(|idle| TcpKeepalive::new().with_time(idle).with_interval(idle)));
}

/// The address of a TCP socket's peer.
pub(super) fn peer_address(socket: &OwnedFd) -> Option<SocketAddr> {
    SockRef::from(socket).peer_addr().ok()?.as_socket().map(canonical)
}

/// Sets TCP_NODELAY, and keepalive as configured. A connection without them still works.
fn tune(socket: SockRef<'_>, keepalive: Option<TcpKeepalive>) {
    let mut result = socket.set_tcp_nodelay(true);
    if let Some(keepalive) = keepalive {
        result = result.and_then(|()| socket.set_tcp_keepalive(&keepalive));
    }
    if let Err(error) = result {
        tracing::debug!(%error, "cannot set a socket's options");
    }
}

/// Adds the descriptor and the local address of the socket to `client`.
pub(super) fn describe(socket: &OwnedFd, client: &mut ClientInfo) {
    client.fd = socket.as_raw_fd();
    client.laddr = local_address(socket);
}

/// The local address of a TCP socket.
pub(super) fn local_address(socket: &OwnedFd) -> Option<SocketAddr> {
    SockRef::from(socket).local_addr().ok()?.as_socket().map(canonical)
}

/// The error as shown to clients and in the log: without its number.
pub(super) fn words(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((words, _)) => words.to_ascii_lowercase(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn a_dead_connection_is_noticed_within_30_s_and_a_full_one_is_not_dead() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = SockAddr::from(listener.local_addr().expect("it is bound"));
        let probes = Probes::of(&ProxyConfig::default());
        let ours = Socket::from(socket(&address, probes).expect("a descriptor is free"));
        let times = [ours.tcp_keepalive_time().ok(), ours.tcp_user_timeout().ok().flatten()];
        assert_eq!(times, [10, 20].map(|s| Some(Duration::from_secs(s))));
        ours.connect(&address).expect("it listens");
        ours.set_write_timeout(Some(Duration::from_millis(300))).expect("it is a socket");
        while ours.send(&[0; 1 << 16]).is_ok() {}
        let limit = Duration::from_millis(1);
        assert!(!crate::net::uring::is_unacknowledged(&ours.into(), limit));
    }

    #[test]
    fn a_client_has_its_options_whenever_it_has_connected() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let connect = || std::net::TcpStream::connect(listener.local_addr().expect("it is bound"));
        let probes = |idle_s: Option<u64>| Probes {
            client_idle: idle_s.map(Duration::from_secs),
            ..Probes::default()
        };
        let mut clients = vec![connect(), connect()];
        let copy = listener.try_clone().expect("a descriptor is free").into();
        let mut options = ClientOptions::new(&copy, probes(Some(75)));
        for (place, idle_s) in
            [Some(75), Some(75), Some(75), Some(75), Some(9), None].iter().enumerate()
        {
            clients.push(connect());
            let socket = listener.accept().expect("it has connected").0.into();
            options.apply(&socket, probes(*idle_s), 0);
            let socket = Socket::from(socket);
            let time = socket.keepalive().expect("a socket").then(|| socket.tcp_keepalive_time());
            assert_eq!(time.map(|it| it.expect("a socket").as_secs()), *idle_s, "client {place}");
            assert!(socket.tcp_nodelay().expect("a socket"), "client {place}");
        }
        clients.drain(..2).for_each(|_| drop(listener.accept()));
        let _of_successor = ClientOptions::new(&copy, probes(None));
        clients.push(connect());
        let socket = listener.accept().expect("it has connected").0.into();
        options.apply(&socket, probes(Some(75)), CHECK_PERIOD_US);
        assert!(has_client_options(&Socket::from(socket), Some(Duration::from_secs(75))));
    }

    #[test]
    fn closing_a_connection_to_a_server_resets_it() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = SockAddr::from(listener.local_addr().expect("it is bound"));
        let ours = Socket::from(socket(&address, Probes::default()).expect("a descriptor is free"));
        ours.connect(&address).expect("it listens");
        let (mut theirs, _) = listener.accept().expect("it has connected");
        drop(ours);
        let end = theirs.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
    }
}
