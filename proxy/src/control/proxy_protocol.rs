//! The PROXY protocol, in which a load balancer names the client at the start of a connection.
//!
//! The header is read before a shard gets the connection, and no byte after it is. So TLS and the
//! engine see an ordinary connection from the real client.
//!
//! Amazon's Network Load Balancer may send the header only with the client's first bytes, and puts
//! one before its health checks too.

use codis_dataplane::balancers::Header;
use codis_dataplane::clients::canonical;
use proxy_header::{Error, ParseConfig, ProxyHeader};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// How long the header may take from its first byte. The protocol asks for at least 3 s, to cover a
/// retransmission.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two checks for the second byte of a connection.
const SECOND_BYTE_PAUSE: Duration = Duration::from_millis(20);

/// How many bytes are inspected at a time. Nearly all headers are shorter, and none exceeds 64 KB.
const PIECE_BYTES: usize = 512;

/// Reads the header from a connection that has just been accepted. If `idle` ends before the first
/// byte comes, the connection is closed like any idle one.
pub(super) async fn read_header(socket: OwnedFd, idle: impl Future<Output = ()>) -> Header {
    let read = async {
        let socket = std::net::TcpStream::from(socket);
        socket.set_nonblocking(true)?;
        let (mut stream, mut first) = (TcpStream::from_std(socket)?, [0]);
        let has_begun = tokio::select! {
            biased;
            seen = stream.peek(&mut first) => seen? > 0,
            () = idle => false,
        };
        if !has_begun {
            return Ok(Header::Nothing);
        }
        let client = take_header(&mut stream).await?;
        let socket = stream.into_std()?;
        socket.set_nonblocking(false)?;
        io::Result::Ok(Header::Read(socket.into(), client))
    };
    read.await.unwrap_or_else(|error| match error.kind() {
        io::ErrorKind::ConnectionReset | io::ErrorKind::TimedOut => Header::Nothing,
        _ => Header::Invalid(error.to_string()),
    })
}

/// Removes the header before an HTTP request, if there is one. Some load balancers check health
/// without it. The caller limits the time.
///
/// # Errors
/// The header is invalid, or the connection has failed.
pub(super) async fn skip_header(stream: &mut TcpStream) -> io::Result<()> {
    let mut start = [0; 2];
    // `P` may begin either. A peek does not wait for more bytes.
    while stream.peek(&mut start).await? == 1 && start[0] == b'P' {
        tokio::time::sleep(SECOND_BYTE_PAUSE).await;
    }
    // No method of the admin pages begins like either version.
    if matches!(&start, b"PR" | [b'\r', _]) {
        take_header(stream).await?;
    }
    Ok(())
}

/// Reads a header that has begun to arrive, and returns the client that it names.
async fn take_header(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let invalid = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why);
    let config = ParseConfig { include_tlvs: false, allow_v1: true, allow_v2: true };
    let (mut bytes, mut piece) = (Vec::new(), [0; PIECE_BYTES]);
    let read = async {
        loop {
            let (taken, seen) = (bytes.len(), stream.peek(&mut piece).await?);
            if seen == 0 {
                return Err(invalid("the connection ended inside it"));
            }
            bytes.extend_from_slice(&piece[..seen]);
            match ProxyHeader::parse(&bytes, config) {
                Ok((header, len)) => {
                    let client = header.proxied_address().map(|it| canonical(it.source));
                    stream.read_exact(&mut piece[..len.saturating_sub(taken)]).await?;
                    return Ok(client);
                }
                // All of these bytes belong to the header.
                Err(Error::BufferTooShort) => stream.read_exact(&mut piece[..seen]).await?,
                Err(_) => return Err(invalid("its first bytes are something else")),
            };
        }
    };
    let late = |_| Err(invalid(&format!("it was not complete after {HEADER_TIMEOUT:?}")));
    tokio::time::timeout(HEADER_TIMEOUT, read).await.unwrap_or_else(late)
}
