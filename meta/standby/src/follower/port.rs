//! The leader's port for the standby's servers, on which it is their master.
//!
//! It sends nothing but the primary's bytes, because every byte counts for the offset. So a server
//! times out while the link is cut, and connects again.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use codis_conventions::reserved::StandbyLabel;
use codis_proto::meta::v1::StreamPosition;
use codis_reconcile::standby::NO_ID;
use codis_replication::CommandStream;
use codis_service::hex::hex;
use codis_service::tls::provider;
use subtle::ConstantTimeEq as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use super::Session;
use crate::capture::PIECE_BYTES_MAX;
use crate::{PortSettings, Result, StandbyError};

/// How long a connection may take until PSYNC, how much it may send, and how many may do so.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
const HANDSHAKE_BYTES_MAX: u64 = 4096;
const HANDSHAKES_MAX: usize = 256;

/// How long a server may take for a piece. It reads nothing while it loads a snapshot.
const WRITE_MAX: Duration = Duration::from_secs(60);

/// How often a server that waits for its answer is checked, and hears that the leader is alive.
const WAIT_PAUSE: Duration = Duration::from_millis(100);

/// How often the model hears that a server is still connected.
const NOTE_EVERY: Duration = Duration::from_millis(500);

/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

pub(super) struct Port {
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
}

impl Port {
    /// Also returns its number, and a new secret.
    pub(super) async fn open(settings: &PortSettings) -> Result<(Self, u16, String)> {
        let failed = |error| StandbyError::Port { address: settings.listen.clone(), error };
        let listener = TcpListener::bind(&settings.listen).await.map_err(failed)?;
        let number = listener.local_addr().map_err(failed)?.port();
        let mut secret = [0; 16];
        let drawn = provider().secure_random.fill(&mut secret);
        drawn.map_err(|_| failed(io::Error::other("the system has no random numbers")))?;
        let tls = settings.identity.clone().map(|identity| {
            let config = ServerConfig::builder_with_provider(provider())
                .with_safe_default_protocol_versions()
                .expect("the provider supports the default versions");
            TlsAcceptor::from(Arc::new(
                config.with_no_client_auth().with_cert_resolver(Arc::new(identity)),
            ))
        });
        Ok((Self { listener, tls }, number, hex(&secret)))
    }
}

/// The group and the address of the server that has a password.
fn server_with(session: &Session, password: &str) -> Option<(u32, String)> {
    let (StandbyLabel { group, .. }, rest) = StandbyLabel::parse(password)?;
    let (_, address) = rest.split_once(':')?;
    let is_right = session.upstream.password(group, address).as_bytes().ct_eq(password.as_bytes());
    bool::from(is_right).then(|| (group, address.to_owned()))
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A server that has asked for the stream after a position.
struct Replica {
    group: u32,
    address: String,
    position: StreamPosition,
}

pub(super) async fn run(session: Arc<Session>) -> Result<!> {
    let (mut connections, turns) = (JoinSet::new(), Arc::new(Semaphore::new(HANDSHAKES_MAX)));
    loop {
        while connections.try_join_next().is_some() {}
        let turn = Arc::clone(&turns).acquire_owned().await;
        let Ok((socket, _)) = session.port.listener.accept().await else {
            // The process may be out of file descriptors for the moment.
            sleep(WAIT_PAUSE).await;
            continue;
        };
        let session = Arc::clone(&session);
        connections.spawn(async move {
            let (stream, replica) = timeout(HANDSHAKE_MAX, shake_hands(&session, socket)).await??;
            drop(turn);
            let (mut input, mut output) = tokio::io::split(stream);
            let mut ignored = tokio::io::sink();
            tokio::select! {
                biased;
                never = note_link(&session, replica.address.clone()) => match never {},
                fed = feed(&session, replica, &mut output) => fed,
                // Its acknowledgements come only once a second, so INFO is asked instead.
                read = tokio::io::copy(&mut input, &mut ignored) => read.map(drop),
            }
        });
    }
}

async fn note_link(session: &Session, address: String) -> ! {
    loop {
        session.model().linked.insert(address.clone(), Instant::now());
        sleep(NOTE_EVERY).await;
    }
}

async fn shake_hands(
    session: &Session,
    socket: TcpStream,
) -> io::Result<(Box<dyn Stream>, Replica)> {
    socket.set_nodelay(true)?;
    let mut first = [0];
    socket.peek(&mut first).await?;
    let mut stream: Box<dyn Stream> =
        match session.port.tls.as_ref().filter(|_| first == [TLS_HANDSHAKE]) {
            Some(tls) => Box::new(tls.accept(socket).await?),
            None => Box::new(socket),
        };
    let (mut commands, mut buffer, mut server) = (CommandStream::new(0), [0; 512], None);
    loop {
        let Some(command) = commands.next().map_err(io::Error::other)? else {
            let len = stream.read(&mut buffer).await?;
            if len == 0 || commands.received() > HANDSHAKE_BYTES_MAX {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            commands.feed(&buffer[..len]);
            continue;
        };
        let last = String::from_utf8_lossy(command.arg(command.len() - 1));
        if command.is("AUTH") {
            server = server_with(session, &last);
        }
        let reply = match server.clone() {
            _ if command.is("PING") => "+PONG\r\n",
            None => "-NOAUTH this port is for the servers of a Codis standby\r\n",
            Some((group, address)) if command.is("PSYNC") && command.len() == 3 => {
                // A replica asks for the first byte that it lacks, or for -1.
                let offset = last.parse::<u64>().unwrap_or(0).wrapping_sub(1);
                let replication_id = String::from_utf8_lossy(command.arg(1)).into_owned();
                let position = StreamPosition { replication_id, offset };
                return Ok((stream, Replica { group, address, position }));
            }
            Some(_) => "+OK\r\n",
        };
        write(&mut stream, reply.as_bytes()).await?;
    }
}

async fn write(output: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    let written = async {
        output.write_all(bytes).await?;
        output.flush().await
    };
    timeout(WRITE_MAX, written).await?
}

async fn write_file(
    output: &mut (impl AsyncWrite + Unpin),
    file: &File,
    range: Range<u64>,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    for start in range.clone().step_by(PIECE_BYTES_MAX) {
        buffer.resize(PIECE_BYTES_MAX.min((range.end - start) as usize), 0);
        file.read_exact_at(&mut buffer, start)?;
        write(output, &buffer).await?;
    }
    Ok(())
}

/// Feeds a server until its group has another track or replication id. It then connects again.
async fn feed(
    session: &Session,
    Replica { group, address, position }: Replica,
    output: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut releases = session.upstream.released.subscribe();
    let released = || session.model().journal.groups.get(&group)?.released.clone();
    let (snapshot, (track, first)) = loop {
        let offered = {
            let (state, mut model) = (session.context.state(), session.model());
            model.blank.extend((position.replication_id == NO_ID).then(|| address.clone()));
            model.journal.groups.get(&group).and_then(|copy| {
                let snapshot = match copy.continues(&position) {
                    true => None,
                    false => {
                        Some(copy.snapshot().filter(|_| model.may_load(&state, group, &address))?)
                    }
                };
                Some((snapshot, copy.released.clone()?))
            })
        };
        match offered {
            Some(offered) => break offered,
            // Before the answer to PSYNC, empty lines do not count.
            None => write(output, b"\n").await?,
        }
        let _ = timeout(WAIT_PAUSE, releases.changed()).await;
    };
    let id = first.replication_id;
    let mut offset = match snapshot {
        None => {
            write(output, format!("+CONTINUE {id}\r\n").as_bytes()).await?;
            position.offset
        }
        Some(snapshot) => {
            tracing::info!("{address} of group {group} gets a snapshot");
            let (file, offset) = (File::open(&snapshot.path)?, snapshot.offset);
            let len = file.metadata()?.len();
            write(output, format!("+FULLRESYNC {id} {offset}\r\n${len}\r\n").as_bytes()).await?;
            write_file(output, &file, 0..len).await?;
            offset
        }
    };
    loop {
        releases.mark_unchanged();
        let is_same =
            |(now, end): &(_, StreamPosition)| Arc::ptr_eq(now, &track) && end.replication_id == id;
        let Some((_, end)) = released().filter(is_same) else { return output.shutdown().await };
        while offset < end.offset {
            let (path, range) =
                track.lock().locate(offset, end.offset).ok_or(io::ErrorKind::NotFound)?;
            offset += range.end - range.start;
            write_file(output, &File::open(path)?, range).await?;
        }
        // The session holds the sender.
        let _ = releases.changed().await;
    }
}
