//! Forwards calls that only the leader can answer, over one hop at most.

use std::error::Error;
use std::time::Duration;

use codis_proto::admin::v1::admin_client::AdminClient;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::ANSWER_BYTES_MAX;
use super::serving::Serving;
use crate::auth::Token;
use crate::client::MAY_HAVE_RUN_KEY;
use codis_raft::Refusal;
use codis_raft::node::Standing;

/// Marks a call that another member has forwarded.
const FORWARDED_KEY: &str = "codis-forwarded";

/// How long a member that has lost the leadership may take to answer the calls that it already has.
const DEPOSED_ANSWER_TIME: Duration = Duration::from_secs(2);

/// A client of the leader.
pub(crate) type Leader = AdminClient<InterceptedService<Channel, Token>>;

/// Where a call is answered.
pub(crate) enum Route<T, Client = Leader> {
    /// By this member.
    Here(Request<T>),
    /// By the leader.
    Leader(Box<Client>, Request<T>),
}

/// Decides where a call that needs the leader is answered.
///
/// # Errors
/// `UNAVAILABLE`: there is no leader, or it cannot be reached.
pub(crate) fn route<T>(serving: &Serving, request: Request<T>) -> Result<Route<T>, Status> {
    route_with(serving, request, |channel, token| {
        AdminClient::with_interceptor(channel, token).max_decoding_message_size(ANSWER_BYTES_MAX)
    })
}

/// The same for any service. `client` makes its client.
pub(super) fn route_with<T, Client>(
    serving: &Serving,
    mut request: Request<T>,
    client: impl FnOnce(Channel, Token) -> Client,
) -> Result<Route<T, Client>, Status> {
    let (leader, leads) = {
        let standing = serving.node.standing();
        let standing = standing.borrow();
        (standing.leader, standing.leads)
    };
    if leads {
        return Ok(Route::Here(request));
    }
    // Two members that each believe the other is the leader must not forward a call back and forth.
    if leader == 0 || request.metadata().contains_key(FORWARDED_KEY) {
        return Err(Refusal::NoLeader.into());
    }
    let client = client(channel(serving, leader)?, serving.peers.token().clone());
    request.metadata_mut().insert(FORWARDED_KEY, MetadataValue::from(serving.node.id()));
    Ok(Route::Leader(Box::new(client), request))
}

fn channel(serving: &Serving, leader: u64) -> Result<Channel, Status> {
    serving.peers.channel_of(leader).ok_or_else(|| {
        Status::unavailable(format!(
            "member {leader} is the leader, but this member does not know its address: try again, \
             or call the leader directly"
        ))
    })
}

/// The leader's reply to a forwarded call.
///
/// A frozen leader keeps its connections open. So the call ends soon after this member has stopped
/// following that leader, and the caller can try the next one.
pub(crate) async fn reply<T>(
    standing: watch::Receiver<Standing>,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<Response<T>, Status> {
    tokio::select! {
        reply = call => reply.map_err(failed),
        () = deposed(standing) => Err(may_have_run(
            "the leader did not answer, and the metadata group no longer follows it".to_owned(),
        )),
    }
}

/// Waits until the present leader has not been the leader for [`DEPOSED_ANSWER_TIME`].
async fn deposed(mut standing: watch::Receiver<Standing>) {
    let leader = standing.borrow().leader;
    loop {
        // An error means that this member's thread has ended, so it follows nobody.
        let gone = standing.wait_for(|standing| standing.leader != leader).await.is_err();
        let back = timeout(DEPOSED_ANSWER_TIME, standing.wait_for(|now| now.leader == leader));
        if !back.await.is_ok_and(|back| back.is_ok()) || gone {
            return;
        }
    }
}

/// The error of a call to the leader, for the caller of this member.
///
/// A status with a source was created on this side after a connection failure, whatever its code.
/// The caller must see that another attempt may succeed.
pub(super) fn failed(status: Status) -> Status {
    let is_late = matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled);
    if is_late || (status.source().is_none() && status.code() != Code::Unknown) {
        return status;
    }
    may_have_run(format!(
        "the connection to the leader broke before it answered ({})",
        status.message()
    ))
}

/// The error of a call whose reply was lost.
fn may_have_run(why: String) -> Status {
    let message = format!(
        "{why}: check whether the change was made, or repeat the call with the same request id"
    );
    let mut metadata = MetadataMap::new();
    metadata.insert(MAY_HAVE_RUN_KEY, MetadataValue::from_static("1"));
    Status::with_metadata(Code::Unavailable, message, metadata)
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::sync::Arc;

    use tokio::time::sleep;

    use super::*;
    use crate::client::Retry;

    #[test]
    fn a_connection_to_the_leader_that_breaks_is_unavailable_whatever_its_code() {
        for code in [Code::Unknown, Code::Internal, Code::Unavailable, Code::ResourceExhausted] {
            let mut status = Status::new(code, "h2 protocol error");
            status.set_source(Arc::new(std::io::Error::from(ErrorKind::ConnectionReset)));
            let failed = failed(status);
            assert_eq!(failed.code(), Code::Unavailable, "{code:?}");
            assert_eq!(Retry::of(&failed), Retry::Lost, "{code:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_does_not_wait_for_a_leader_that_the_group_no_longer_follows() {
        let (sender, standing) = watch::channel(Standing { leader: 1, ..Standing::default() });
        let call = tokio::spawn(reply::<()>(standing.clone(), std::future::pending()));
        sleep(Duration::from_secs(3600)).await;
        sender.send_replace(Standing::default());
        sleep(DEPOSED_ANSWER_TIME / 2).await;
        sender.send_replace(Standing { leader: 1, ..Standing::default() });
        sleep(Duration::from_secs(3600)).await;
        assert!(!call.is_finished(), "the leader is still working on it");
        sender.send_replace(Standing::default());
        let lost = call.await.expect("it ends").expect_err("there is no reply");
        assert_eq!(Retry::of(&lost), Retry::Lost);

        let is_late = async {
            sender.send_replace(Standing { leader: 2, ..Standing::default() });
            sleep(DEPOSED_ANSWER_TIME / 2).await;
            Ok(Response::new(()))
        };
        assert!(reply(standing, is_late).await.is_ok(), "a former leader finishes its calls");
    }

    #[test]
    fn the_leaders_error_is_passed_on() {
        for code in [Code::Internal, Code::FailedPrecondition, Code::DeadlineExceeded] {
            assert_eq!(failed(Status::new(code, "")).code(), code);
        }
    }
}
