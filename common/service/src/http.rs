//! A small HTTP/1.1 client on hyper: each request uses its own connection.

use axum::body::Body;
use axum::http::{Response, header, request};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

/// Sends a request to `address`, which is `host:port`. Returns when the head of the response has
/// arrived. The caller limits the time, and the size of the body that it reads.
///
/// # Errors
/// Why there is no response.
pub async fn send(
    address: &str,
    request: request::Builder,
    body: Vec<u8>,
) -> Result<Response<Body>, Box<dyn std::error::Error + Send + Sync>> {
    let mut request = request.body(Body::from(body))?;
    request.headers_mut().entry(header::HOST).or_insert(address.parse()?);
    let stream = TokioIo::new(TcpStream::connect(address).await?);
    // Simple receivers compare the names of headers with their case.
    let handshake = http1::Builder::new().title_case_headers(true).handshake(stream);
    let (mut sender, connection) = handshake.await?;
    // It ends when the response is read or dropped, and reports errors through it.
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?.map(Body::new))
}
