//! Requests from other members to the leader, over HTTP on the existing connection between them.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use codis_problems::{problem, unavailable};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::service::Interceptor as _;
use tower::ServiceExt as _;

use super::PERIOD_MAX;
use crate::server::ANSWER_BYTES_MAX;
use crate::transport::Peers;
use codis_raft::node::Node;

/// Marks requests from other members. Scripts in a browser cannot set a header with this prefix.
pub(in crate::server) const MEMBER_HEADER: &str = "sec-codis-member";

/// The leader's next frame for web pages, after the frame with this number.
pub(in crate::server) const FRAME_PATH: &str = "/api/live/frame/{after}";
/// Samples of the last hour, after this time.
pub(in crate::server) const HOUR_PATH: &str = "/api/live/hour/{after}";

/// How long the leader may take to answer, once it has news.
const PATIENCE: Duration = Duration::from_secs(4);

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
    let mut standing = node.standing();
    let is_replaced = async { drop(standing.wait_for(|now| now.leader != leader).await) };
    tokio::select! {
        answer = answer => answer,
        () = silence(is_replaced) => Err(failed("does not answer".to_owned())),
    }
}

/// Waits until a leader that has not answered counts as silent. A large or busy one has news only
/// after [`PERIOD_MAX`], so it gets that time too, unless it is replaced.
async fn silence(is_replaced: impl Future<Output = ()>) {
    sleep(PATIENCE).await;
    let _ = timeout(PERIOD_MAX, is_replaced).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_slow_to_have_news_is_not_called_silent() {
        let slowest = PERIOD_MAX + Duration::from_secs(1);
        assert!(timeout(slowest, silence(std::future::pending())).await.is_err());
        assert!(timeout(PERIOD_MAX, silence(async {})).await.is_ok());
    }
}
