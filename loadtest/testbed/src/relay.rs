//! A TCP relay that simulates network faults.

use parking_lot::Mutex;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// How many reads may be on their way in one direction of a distant relay.
const IN_FLIGHT_MAX: usize = 1024;

/// Sits between a client and a server on this machine. All settings can be changed at any time, and
/// apply to existing and new connections.
#[derive(Debug)]
pub struct Relay {
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    upstream: Mutex<String>,
    /// How long bytes are on their way. Unlike `delay_us`, that does not limit their rate.
    latency: Duration,
    /// The maximum number of bytes that are forwarded at a time; 0 for no limit.
    piece_bytes: AtomicUsize,
    /// The delay before each piece.
    delay_us: AtomicU64,
    /// No bytes are forwarded in either direction. To each side, the other one looks frozen.
    blackhole: AtomicBool,
    /// New connections are closed at once.
    refuse: AtomicBool,
    /// How many more bytes from the server are forwarded before the client's connection is cut;
    /// `u64::MAX` for no limit.
    reply_bytes_left: AtomicU64,
    closed: AtomicBool,
    connections: Mutex<Vec<TcpStream>>,
}

impl Relay {
    /// Starts a relay to `upstream` (`host:port`).
    ///
    /// # Panics
    /// No port is available.
    #[must_use]
    pub fn to(upstream: &str) -> Self {
        Self::distant(upstream, Duration::ZERO)
    }

    /// The same with this time for a round trip.
    ///
    /// # Panics
    /// No port is available.
    #[must_use]
    pub fn distant(upstream: &str, round_trip: Duration) -> Self {
        let listener =
            TcpListener::bind(("127.0.0.1", crate::free_port())).expect("the port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let shared = Arc::new(Shared {
            upstream: Mutex::new(upstream.to_owned()),
            latency: round_trip / 2,
            reply_bytes_left: AtomicU64::new(u64::MAX),
            ..Shared::default()
        });
        let for_thread = Arc::clone(&shared);
        thread::spawn(move || accept(&listener, &for_thread));
        Self { port, shared }
    }

    /// `127.0.0.1:port` of the relay.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Sends new connections to another server. Existing ones stay, as when a DNS name changes.
    ///
    /// # Panics
    /// A thread of the relay has panicked.
    pub fn set_upstream(&self, upstream: &str) {
        upstream.clone_into(&mut self.shared.upstream.lock());
    }

    /// Limits how many bytes are forwarded at a time; 0 for no limit.
    pub fn set_piece(&self, bytes: usize) {
        self.shared.piece_bytes.store(bytes, SeqCst);
    }

    /// Sets a delay before each piece.
    pub fn set_delay(&self, delay: Duration) {
        let us = u64::try_from(delay.as_micros()).expect("a delay of a test is short");
        self.shared.delay_us.store(us, SeqCst);
    }

    /// Sets whether forwarding stops, with all connections left open.
    pub fn set_blackhole(&self, on: bool) {
        self.shared.blackhole.store(on, SeqCst);
    }

    /// Whether new connections are closed at once.
    pub fn set_refuse(&self, on: bool) {
        self.shared.refuse.store(on, SeqCst);
    }

    /// Cuts a connection after `bytes` more bytes from the server have been forwarded.
    pub fn cut_after_reply_bytes(&self, bytes: u64) {
        self.shared.reply_bytes_left.store(bytes, SeqCst);
    }

    /// Cuts all existing connections.
    pub fn cut_all(&self) {
        self.shared.cut_all();
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.closed.store(true, SeqCst);
        self.shared.cut_all();
        // Wakes the accepting thread, which sees `closed` and ends.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl Shared {
    fn cut_all(&self) {
        let connections = std::mem::take(&mut *self.connections.lock());
        for stream in connections {
            // An error means that it is already closed.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Takes up to `wanted` bytes from the remaining limit on reply bytes.
    fn allowed_reply_bytes(&self, wanted: usize) -> usize {
        let mut allowed = wanted;
        let _ = self.reply_bytes_left.try_update(SeqCst, SeqCst, |left| {
            if left == u64::MAX {
                return None;
            }
            allowed = wanted.min(usize::try_from(left).unwrap_or(usize::MAX));
            // Once the limit is exceeded, the connection is cut, and the limit no longer applies to
            // later ones.
            Some(left - allowed as u64).map(|left| if allowed < wanted { u64::MAX } else { left })
        });
        allowed
    }
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    for client in listener.incoming().filter_map(Result::ok) {
        if shared.closed.load(SeqCst) {
            return;
        }
        if shared.refuse.load(SeqCst) {
            continue;
        }
        let upstream = shared.upstream.lock().clone();
        let Ok(server) = TcpStream::connect(upstream) else {
            continue;
        };
        let copies =
            [client.try_clone(), server.try_clone(), client.try_clone(), server.try_clone()];
        let Ok([a, b, c, d]) = copies
            .into_iter()
            .collect::<Result<Vec<_>, _>>()
            .map(|copies| <[TcpStream; 4]>::try_from(copies).expect("there are four"))
        else {
            continue;
        };
        if !shared.latency.is_zero() {
            [&a, &b].into_iter().for_each(|stream| drop(stream.set_nodelay(true)));
        }
        shared.connections.lock().extend([a, b]);
        let (up, down) = (Arc::clone(shared), Arc::clone(shared));
        thread::spawn(move || pump(client, server, &up, false));
        thread::spawn(move || pump(d, c, &down, true));
    }
}

/// What arrives on a connection, each read after this latency.
fn reads(mut from: TcpStream, latency: Duration) -> Box<dyn Iterator<Item = Vec<u8>>> {
    let mut buffer = vec![0; 64 << 10];
    let read =
        move || from.read(&mut buffer).ok().filter(|it| *it > 0).map(|it| buffer[..it].to_vec());
    let mut reads = std::iter::from_fn(read);
    if latency.is_zero() {
        return Box::new(reads);
    }
    let (sender, receiver) = mpsc::sync_channel(IN_FLIGHT_MAX);
    thread::spawn(move || {
        reads.try_for_each(|bytes| sender.send((Instant::now() + latency, bytes)))
    });
    Box::new(receiver.into_iter().map(|(due, bytes): (Instant, _)| {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        bytes
    }))
}

/// Forwards bytes until either side closes.
fn pump(from: TcpStream, mut to: TcpStream, shared: &Shared, replies: bool) {
    let Ok(reader) = from.try_clone() else { return };
    for bytes in reads(reader, shared.latency) {
        let count = bytes.len();
        let allowed = if replies { shared.allowed_reply_bytes(count) } else { count };
        let passed = pass_on(&bytes[..allowed], &mut to, shared);
        if !passed || allowed < count {
            let _ = from.shutdown(Shutdown::Both);
            let _ = to.shutdown(Shutdown::Both);
            return;
        }
    }
    // The other direction may still have bytes to forward.
    let _ = to.shutdown(Shutdown::Write);
}

fn pass_on(bytes: &[u8], to: &mut TcpStream, shared: &Shared) -> bool {
    let mut rest = bytes;
    while !rest.is_empty() {
        while shared.blackhole.load(SeqCst) && !shared.closed.load(SeqCst) {
            thread::sleep(Duration::from_millis(1));
        }
        let delay_us = shared.delay_us.load(SeqCst);
        if delay_us > 0 {
            thread::sleep(Duration::from_micros(delay_us));
        }
        let piece = match shared.piece_bytes.load(SeqCst) {
            0 => rest.len(),
            limit => rest.len().min(limit),
        };
        if to.write_all(&rest[..piece]).is_err() {
            return false;
        }
        rest = &rest[piece..];
    }
    true
}

#[cfg(test)]
mod tests {
    use super::Relay;
    use crate::{Client, Redis, Value};
    use std::time::Duration;

    #[test]
    fn a_relay_passes_replies_on_byte_by_byte() {
        let redis = Redis::start();
        let relay = Relay::to(&redis.address());
        relay.set_piece(1);
        let mut client = Client::connect(relay.address());
        assert_eq!(client.run("ECHO hello"), Value::bulk("hello"));
    }

    #[test]
    fn a_relay_cuts_after_the_given_byte_of_a_reply_and_new_connections_work() {
        let redis = Redis::start();
        let relay = Relay::to(&redis.address());
        relay.cut_after_reply_bytes(4);
        let mut client = Client::connect(relay.address());
        client.send("PING\r\n");
        assert_eq!(client.read_to_end(), b"+PON");
        assert_eq!(Client::connect(relay.address()).run("PING"), Value::Simple(b"PONG".to_vec()));
    }

    #[test]
    fn a_blackhole_holds_bytes_until_it_is_lifted() {
        let redis = Redis::start();
        let relay = Relay::to(&redis.address());
        relay.set_blackhole(true);
        let mut client = Client::connect(relay.address());
        client.send("PING\r\n");
        assert!(!client.something_comes_within(Duration::from_millis(100)));
        relay.set_blackhole(false);
        assert_eq!(client.read(), Value::Simple(b"PONG".to_vec()));
    }
}
