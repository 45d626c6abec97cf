//! Requests from other members to the leader, over HTTP on the existing connection between them.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use codis_problems::{problem, unavailable};
use tokio::time::timeout;
use tonic::Status;
use tonic::service::Interceptor as _;
use tower::ServiceExt as _;

use crate::server::ANSWER_BYTES_MAX;
use crate::transport::Peers;
use codis_raft::node::Node;

/// Marks requests from other members. Scripts in a browser cannot set a header with this prefix.
pub(in crate::server) const MEMBER_HEADER: &str = "sec-codis-member";

/// The leader's next frame for web pages, after the frame with this number.
pub(in crate::server) const FRAME_PATH: &str = "/api/live/frame/{after}";
/// Samples of the last hour, after this time.
pub(in crate::server) const HOUR_PATH: &str = "/api/live/hour/{after}";

/// How long the leader may take to answer. It replies when there is news, which can take about a
/// second.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Requests one of these paths, and returns the body as received.
///
/// # Errors
/// `UNAVAILABLE`: there is no leader, or it does not answer.
pub(super) async fn ask(
    node: &Node,
    peers: &Peers,
    path: &str,
    after: u64,
) -> Result<Vec<u8>, Status> {
    let leader = node.standing().borrow().leader;
    let channel = peers.channel_of(leader).filter(|_| leader != 0 && leader != node.id());
    let Some(channel) = channel else {
        return Err(unavailable(&problem!(NoLeader {})));
    };
    let failed =
        |why: String| Status::unavailable(format!("member {leader} is the leader, but {why}"));
    let token = peers.token().clone().call(tonic::Request::new(()))?;
    let uri = path.replace("{after}", &after.to_string());
    let mut request = Request::get(uri).header(MEMBER_HEADER, "1");
    if let Some(headers) = request.headers_mut() {
        headers.extend(token.metadata().clone().into_headers());
    }
    let request = request.body(tonic::body::Body::empty());
    let request = request.map_err(|error| Status::internal(error.to_string()))?;
    let answer = async {
        let answer = channel.oneshot(request).await.map_err(|error| failed(error.to_string()))?;
        if answer.status() != StatusCode::OK {
            return Err(failed(format!("answers {}", answer.status())));
        }
        let body = to_bytes(Body::new(answer.into_body()), ANSWER_BYTES_MAX).await;
        Ok(body.map_err(|error| failed(error.to_string()))?.to_vec())
    };
    timeout(TIMEOUT, answer).await.unwrap_or_else(|_| Err(failed("does not answer".to_owned())))
}
