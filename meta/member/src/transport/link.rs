//! A member's connection to another one for Raft messages. It is made again whenever it is lost.

use codis_service::backoff::{Backoff, jitter};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use codis_proto::member::v1::{Delivered, Packet};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::Me;
use super::dial::{Client, Dialer, reasons};
use super::service::{FROM_KEY, VERSION_KEY};

/// How many messages may wait for the connection.
const QUEUE_PACKETS: usize = 4096;

/// The total size of the waiting messages, in bytes. A single message may be larger.
const QUEUE_BYTES: usize = 16 << 20;

/// How many messages may be between the queue and the connection. These are lost with it.
const WINDOW_PACKETS: usize = 16;

/// The time limit for connecting, including the handshakes after TCP.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that lasted this long counts as working.
const WORKS_AFTER: Duration = Duration::from_secs(1);

/// How long the remaining messages may take when the peer is no longer a member.
const FAREWELL: Duration = Duration::from_secs(1);

/// The first pause after a failure, and the longest one. It is short, so that a member that comes
/// back is found soon.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// A member whose port has opened is called by all running members of its group within this time:
/// the time limit for a TCP connection, and the longest pause.
pub const CALLED_WITHIN: Duration = Duration::from_secs(2);

/// The sending end. When it is dropped, the connection ends after the queued messages.
pub(super) struct Link {
    pub(super) address: String,
    queue: mpsc::Sender<Packet>,
    bytes: Arc<AtomicUsize>,
}

impl Link {
    /// Starts to connect to member `to` at `address`.
    pub(super) fn start(
        me: &Me,
        to: u64,
        address: String,
        dialer: Dialer,
        runtime: &Handle,
    ) -> Self {
        let (queue, packets) = mpsc::channel(QUEUE_PACKETS);
        let bytes = Arc::new(AtomicUsize::new(0));
        let line = Line {
            from: format!("{}@{}", me.id, me.address),
            to,
            address: address.clone(),
            dialer,
            packets,
            bytes: bytes.clone(),
            trouble: None,
            works: false,
        };
        runtime.spawn(line.run());
        Self { address, queue, bytes }
    }

    /// Queues a message, or drops it if too many are waiting.
    pub(super) fn send(&self, envelope: Bytes) {
        let len = envelope.len();
        let waiting = self.bytes.fetch_add(len, Ordering::Relaxed);
        let room = waiting == 0 || waiting + len <= QUEUE_BYTES;
        if !room || self.queue.try_send(Packet { envelope }).is_err() {
            self.bytes.fetch_sub(len, Ordering::Relaxed);
        }
    }
}

/// Why a connection ended.
enum Ended {
    /// There is nothing more to send.
    Done,
    /// It was lost, could not be made, or was refused by the peer.
    Lost(String),
}

/// The task that serves a [`Link`].
struct Line {
    from: String,
    to: u64,
    address: String,
    dialer: Dialer,
    packets: mpsc::Receiver<Packet>,
    bytes: Arc<AtomicUsize>,
    /// The current problem of this connection, as logged.
    trouble: Option<String>,
    /// The current connection has lasted for a while.
    works: bool,
}

impl Line {
    async fn run(mut self) {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            self.works = false;
            let Ended::Lost(reason) = self.connect_and_send().await else { return };
            if self.works {
                backoff.reset();
            } else {
                backoff.failed();
            }
            self.note(Some(reason));
            sleep(jitter(backoff.delay(), fastrand::f64())).await;
            // Messages that waited for an unreachable peer are useless later.
            while let Ok(packet) = self.packets.try_recv() {
                self.taken(&packet);
            }
            if self.packets.is_closed() {
                return;
            }
        }
    }

    async fn connect_and_send(&mut self) -> Ended {
        let dialed = timeout(DIAL_TIMEOUT, self.dialer.connect(&self.address)).await;
        let client = match dialed {
            Ok(Ok(client)) => client,
            Ok(Err(error)) => return Ended::Lost(reasons(&error)),
            Err(_elapsed) => return Ended::Lost("it does not answer".to_owned()),
        };
        let (sender, receiver) = mpsc::channel(WINDOW_PACKETS);
        let mut request = Request::new(ReceiverStream::new(receiver));
        match self.from.parse() {
            Ok(from) => drop(request.metadata_mut().insert(FROM_KEY, from)),
            Err(_) => return Ended::Lost("this member's own address is not valid text".to_owned()),
        }
        request.metadata_mut().insert(VERSION_KEY, codis_state::VERSION.into());
        let call = deliver(client, request);
        tokio::pin!(call);
        let works = sleep(WORKS_AFTER);
        tokio::pin!(works);
        loop {
            tokio::select! {
                ended = &mut call => return lost(ended),
                () = &mut works, if !self.works => {
                    self.works = true;
                    self.note(None);
                }
                packet = next(&mut self.packets, &sender) => match packet {
                    Some((packet, permit)) => {
                        self.bytes.fetch_sub(packet.envelope.len(), Ordering::Relaxed);
                        permit.send(packet);
                    }
                    None => break,
                },
            }
        }
        drop(sender);
        // The result does not matter, because nobody is waiting for it.
        let _ = timeout(FAREWELL, call).await;
        Ended::Done
    }

    fn taken(&self, packet: &Packet) {
        self.bytes.fetch_sub(packet.envelope.len(), Ordering::Relaxed);
    }

    /// Logs a problem of the connection, but each one only once.
    fn note(&mut self, trouble: Option<String>) {
        let Line { to, address, .. } = self;
        match &trouble {
            Some(reason) if self.trouble.as_ref() != Some(reason) => {
                tracing::warn!("member {to} at {address} cannot receive messages: {reason}");
            }
            None if self.trouble.is_some() => {
                tracing::info!("member {to} at {address} can receive messages again");
            }
            _ => {}
        }
        self.trouble = trouble;
    }
}

/// The next message, once the connection has room for it. Cancelling this loses no message.
async fn next<'a>(
    packets: &mut mpsc::Receiver<Packet>,
    sender: &'a mpsc::Sender<Packet>,
) -> Option<(Packet, mpsc::Permit<'a, Packet>)> {
    let Ok(permit) = sender.reserve().await else {
        // The connection is lost, and the call is about to return the reason.
        return std::future::pending().await;
    };
    Some((packets.recv().await?, permit))
}

async fn deliver(
    mut client: Client,
    request: Request<ReceiverStream<Packet>>,
) -> Result<Response<Delivered>, Status> {
    client.deliver(request).await
}

fn lost(ended: Result<Response<Delivered>, Status>) -> Ended {
    Ended::Lost(match ended {
        Ok(_) => "it ended the connection".to_owned(),
        Err(status) if status.message().is_empty() => reasons(&status),
        Err(status) => status.message().to_owned(),
    })
}
