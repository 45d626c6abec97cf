//! The receiving side: the service for other members.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use codis_proto::member::v1::member_server::Member;
use codis_proto::member::v1::{Delivered, HelloReply, HelloRequest, Packet};
use codis_state::{State, VERSION, version};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::{Met, Peers};
use codis_raft::node::{Gone, Node};
use codis_raft::{DecodeError, Envelope, ReceiveError};

/// The metadata key with which a stream identifies its sender: `id@host:port`.
pub(super) const FROM_KEY: &str = "codis-member";

/// The metadata key with the highest cluster version that the sender supports.
pub(super) const VERSION_KEY: &str = "codis-version";

/// How long to wait for the group's knowledge about a member that asks. After that, this member's
/// own state is used.
const FRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// What a member reports about itself before it has started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hall {
    /// Its id.
    pub id: u64,
    /// The product that it is configured for.
    pub product: String,
    /// The group that it would found.
    pub group: u64,
}

/// The service `codis.member.v1.Member`. A member that has not started yet reports its identity,
/// and accepts no messages. Cheap to clone.
#[derive(Clone)]
pub struct MemberService {
    hall: Hall,
    running: Arc<OnceLock<(Node, Peers)>>,
    /// The members that have called this one before it started, with their addresses.
    callers: Arc<Mutex<BTreeMap<u64, String>>>,
}

impl MemberService {
    /// The service of a member that has not started yet.
    #[must_use]
    pub fn new(hall: Hall) -> Self {
        Self { hall, running: Arc::default(), callers: Arc::default() }
    }

    /// The members that have tried to send Raft's messages to this one since the last call of this
    /// function, with their addresses. They take this member, which has not started, for one of
    /// their group.
    #[must_use]
    pub fn take_callers(&self) -> BTreeMap<u64, String> {
        std::mem::take(&mut *self.callers())
    }

    fn callers(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.callers.lock()
    }

    /// Serves the started member from now on.
    pub fn begin(&self, node: Node, peers: Peers) {
        // A process runs one member, and starts it once.
        let _ = self.running.set((node, peers));
    }
}

/// Fills in what a running member knows about `asker` and about itself.
async fn fill_in(
    node: &Node,
    peers: &Peers,
    asker: u64,
    reply: &mut HelloReply,
) -> Result<(), Gone> {
    (reply.begun, reply.group) = (true, peers.me().group);
    let known = move |state: &State| state.data().members_seen.contains_key(&asker);
    let led = node.standing().borrow().leader != 0;
    let read =
        async { if led { timeout(FRESH_TIMEOUT, node.read(known)).await.ok() } else { None } };
    if let Some(Ok(knows_you)) = read.await {
        (reply.knows_you, reply.fresh) = (knows_you, true);
    } else {
        reply.knows_you = node.read_stale(known).await?;
    }
    reply.is_member = node.members().borrow().contains(asker);
    // The configured name is only what this member expects. The group's name has priority.
    let product = node.read_stale(|state| state.data().product.clone()).await?;
    if !product.is_empty() {
        reply.product = product;
    }
    Ok(())
}

#[tonic::async_trait]
impl Member for MemberService {
    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
        let asker = request.into_inner().id;
        let Hall { id, product, group } = self.hall.clone();
        let version = codis_service::release::VERSION.to_owned();
        let mut reply = HelloReply {
            id,
            product,
            version,
            group,
            version_max: VERSION,
            ..HelloReply::default()
        };
        if let Some((node, peers)) = self.running.get() {
            fill_in(node, peers, asker, &mut reply).await.map_err(gone)?;
        }
        Ok(Response::new(reply))
    }

    async fn deliver(
        &self,
        request: Request<Streaming<Packet>>,
    ) -> Result<Response<Delivered>, Status> {
        let (from, address) = sender(&request)?;
        let Some((node, peers)) = self.running.get() else {
            self.callers().insert(from, address);
            return Err(Status::unavailable("this member is starting: try again"));
        };
        let me = peers.me();
        if from == me.id {
            return Err(Status::failed_precondition(format!(
                "member {from} at {address} has this member's own id: each member needs an id of \
                 its own"
            )));
        }
        let _met: Option<Met> = match address.as_str() {
            "" => None,
            _ => peers.meet(from, address),
        };
        let told = request.metadata().get(VERSION_KEY).and_then(|value| value.to_str().ok());
        let version_max = told.and_then(|told| told.parse().ok()).unwrap_or(0);
        let (standing, mut packets) = (node.standing(), request.into_inner());
        while let Some(packet) = packets.message().await? {
            let envelope = Envelope::decode(&packet.envelope).map_err(unreadable)?;
            check(&envelope, from, me.group, me.id)?;
            refuse_older(from, version_max, standing.borrow().version)?;
            node.deliver(envelope).map_err(gone)?;
        }
        Ok(Response::new(Delivered {}))
    }
}

/// Keeps a member that would read the log by other rules from voting and leading.
fn refuse_older(member: u64, version_max: u32, agreed: u32) -> Result<(), Status> {
    version::check_program(&format!("member {member}"), version_max, agreed)
        .map_err(Status::failed_precondition)
}

fn gone(gone: Gone) -> Status {
    Status::unavailable(gone.to_string())
}

/// The sender of a stream, and its address.
fn sender<T>(request: &Request<T>) -> Result<(u64, String), Status> {
    let told = request.metadata().get(FROM_KEY).and_then(|value| value.to_str().ok());
    let (id, address) = told
        .and_then(|told| told.split_once('@'))
        .ok_or_else(|| Status::invalid_argument("the stream does not identify its sender"))?;
    let id = id.parse().ok().filter(|id| *id != 0);
    let id = id.ok_or_else(|| Status::invalid_argument("the stream has an invalid member id"))?;
    Ok((id, address.to_owned()))
}

fn unreadable(error: DecodeError) -> Status {
    match error {
        DecodeError::Version(_) => Status::failed_precondition(error.to_string()),
        _ => Status::invalid_argument(error.to_string()),
    }
}

/// Refuses messages that are not for this member.
fn check(envelope: &Envelope, from: u64, group: u64, id: u64) -> Result<(), Status> {
    let wrong = if envelope.group != group {
        ReceiveError::OtherGroup { from, theirs: envelope.group, ours: group }
    } else if envelope.to != id {
        ReceiveError::OtherMember { from, to: envelope.to, id }
    } else if envelope.from != from {
        let what = "a message in another member's name";
        ReceiveError::Malformed { from, what }
    } else {
        return Ok(());
    };
    Err(Status::failed_precondition(wrong.to_string()))
}
