//! Many clients that connect at the same moment, as they do after a network fault.

use codis_testbed::{PATIENCE, cores};
use rustix::thread::gettid;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Builder;
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;

/// The request of each client.
const GET: &[u8] = b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n";

/// How many clients share a source address. Each needs its own port there.
const PER_SOURCE: usize = 5000;

/// How many clients a thread starts before it lets the earlier ones go on.
const STARTED_TOGETHER: usize = 16;

/// When a client had its reply, and its connection.
type Outcome = io::Result<(Duration, TcpStream)>;

/// Clients that connected at the same moment. Their connections stay open until this is dropped.
#[derive(Debug)]
pub struct Rush {
    /// When each client had its reply, in order.
    waits: Vec<Duration>,
    connections: Vec<TcpStream>,
    failures: Vec<io::Error>,
}

impl Rush {
    /// Lets `count` clients connect to `server`, each of which reads `key` at once. Returns when
    /// every client has its reply or has failed.
    ///
    /// # Panics
    /// The threads that run the clients cannot be started.
    #[must_use]
    pub fn on(server: SocketAddr, count: usize) -> Self {
        let (begin, threads) = (Instant::now(), cores());
        let run = |first: usize| drive(server, (first..count).step_by(threads), begin);
        let outcomes: Vec<Outcome> = thread::scope(|scope| {
            let drivers: Vec<_> =
                (0..threads).map(|first| scope.spawn(move || run(first))).collect();
            let ended = drivers.into_iter().map(|driver| driver.join());
            ended.flat_map(|driver| driver.expect("a client fails without a panic")).collect()
        });
        let mut rush = Self { waits: Vec::new(), connections: Vec::new(), failures: Vec::new() };
        for outcome in outcomes {
            match outcome {
                Ok((wait, connection)) => {
                    rush.waits.push(wait);
                    rush.connections.push(connection);
                }
                Err(error) => rush.failures.push(error),
            }
        }
        rush.waits.sort();
        rush
    }

    /// Clients per second, until the last one had its reply.
    #[must_use]
    pub fn per_second(&self) -> f64 {
        self.waits.last().map_or(0.0, |last| self.waits.len() as f64 / last.as_secs_f64())
    }

    /// When half of the clients had their replies.
    #[must_use]
    pub fn half(&self) -> Duration {
        self.waits.get(self.waits.len() / 2).copied().unwrap_or_default()
    }

    /// Closes the connections. Returns why the other clients have no reply.
    #[must_use]
    pub fn close(self) -> Vec<io::Error> {
        self.failures
    }
}

/// Runs the clients with these numbers on this thread.
fn drive(server: SocketAddr, numbers: impl Iterator<Item = usize>, begin: Instant) -> Vec<Outcome> {
    give_way();
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a thread can wait for sockets").block_on(async {
        let mut clients = JoinSet::new();
        for number in numbers {
            clients.spawn(client(source_of(number), server, begin));
            // Without this, no client would send its request before all have connected.
            if clients.len().is_multiple_of(STARTED_TOGETHER) {
                yield_now().await;
            }
        }
        clients.join_all().await
    })
}

/// Lets all other threads go first where they share a core with this one. With only a high nice
/// value, it would still keep the core for some milliseconds at a time.
fn give_way() {
    let thread = gettid().as_raw_nonzero().to_string();
    let status = Command::new("chrt").args(["--idle", "--pid", "0", &thread]).status();
    assert!(status.is_ok_and(|status| status.success()), "chrt (util-linux) did not work");
}

async fn client(source: Ipv4Addr, server: SocketAddr, begin: Instant) -> Outcome {
    let connection = timeout(PATIENCE, connect_and_get(source, server)).await??;
    Ok((begin.elapsed(), connection))
}

async fn connect_and_get(source: Ipv4Addr, server: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    // Without this, a closed connection would keep its port for a minute.
    socket.set_zero_linger()?;
    socket.bind(SocketAddr::from((source, 0)))?;
    let mut connection = socket.connect(server).await?;
    connection.write_all(GET).await?;
    let mut reply = [0; 64];
    let length = connection.read(&mut reply).await?;
    let reply = &reply[..length];
    if reply.starts_with(b"$") {
        Ok(connection)
    } else {
        Err(io::Error::other(format!("the reply is {:?}", String::from_utf8_lossy(reply))))
    }
}

/// The address that a client connects from: 127.0.0.2 for the first ones, then 127.0.0.3.
fn source_of(number: usize) -> Ipv4Addr {
    let first = Ipv4Addr::new(127, 0, 0, 2);
    Ipv4Addr::from_bits(first.to_bits() + (number / PER_SOURCE) as u32)
}

#[cfg(test)]
mod tests {
    use super::{GET, Rush, source_of};
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;
    use std::time::Duration;

    #[test]
    fn clients_that_got_a_value_are_counted_and_the_others_report_their_reply() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let server = listener.local_addr().expect("it is bound");
        let answer = |number: usize| {
            let (mut client, _) = listener.accept().expect("a client connects");
            client.read_exact(&mut [0; GET.len()]).expect("it sends its request");
            let reply: &[u8] = if number == 3 { b"-ERR full\r\n" } else { b"$1\r\nx\r\n" };
            client.write_all(reply).expect("it waits for the reply");
        };
        let rush = thread::scope(|scope| {
            scope.spawn(|| (0..10).for_each(answer));
            Rush::on(server, 10)
        });
        assert_eq!((rush.waits.len(), rush.connections.len()), (9, 9));
        let failures: Vec<String> = rush.close().iter().map(ToString::to_string).collect();
        assert_eq!(failures, [r#"the reply is "-ERR full\r\n""#]);
    }

    #[test]
    fn the_rate_counts_until_the_last_reply() {
        let rush = |waits: &[u64]| Rush {
            waits: waits.iter().copied().map(Duration::from_millis).collect(),
            connections: Vec::new(),
            failures: Vec::new(),
        };
        let some = rush(&[100, 200, 500]);
        assert!((some.per_second() - 6.0).abs() < 1e-9);
        assert_eq!(some.half(), Duration::from_millis(200));
        let none = rush(&[]);
        assert!(none.per_second().abs() < 1e-9 && none.half().is_zero());
    }

    #[test]
    fn no_source_address_runs_out_of_ports() {
        for (number, source) in [(0, "127.0.0.2"), (4999, "127.0.0.2"), (5000, "127.0.0.3")] {
            assert_eq!(source_of(number).to_string(), source, "client {number}");
        }
        assert_eq!(source_of(999_999).to_string(), "127.0.0.201");
    }
}
