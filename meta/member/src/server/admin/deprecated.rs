//! The calls of earlier releases that `Change` has superseded. Each one is converted to the
//! `Change` that means the same, so it has the same checks, retries and refusals. Also the
//! fields that `Watch` only has for earlier releases.

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::{State, move_rules_of};
use pb::command::Change;
use tonic::{Request, Status};

use super::plain::OneChange;
use crate::server::serving::Serving;

/// The topology for watchers. It keeps `moves`, which proxies no longer get.
pub(super) fn topology(state: &State) -> pb::Topology {
    let moves = Some(move_rules_of(state.data()));
    // Users have the hashes of their passwords.
    pb::Topology { moves, users: Default::default(), ..state.topology().clone() }
}

pub(super) async fn change<R: OneChange>(
    serving: &Serving,
    request: Request<R>,
) -> Result<api::Changed, Status> {
    let request = request.map(|request| {
        let (call, change) = request.take_apart();
        api::ChangeRequest::new(call, change)
    });
    super::change::requested(serving, request).await
}

impl OneChange for api::CreateGroupRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        (self.call, Change::GroupCreate(pb::GroupCreate { group: self.gid }))
    }
}

impl OneChange for api::RemoveGroupRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        (self.call, Change::GroupRemove(pb::GroupRemove { group: self.gid }))
    }
}

impl OneChange for api::RemoveServerRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        let Self { call, gid: group, addr: address } = self;
        (call, Change::ServerRemove(pb::ServerRemove { group, address }))
    }
}

impl OneChange for api::SetReplicaReadsRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        let Self { call, gid: group, addr: address, enabled } = self;
        (call, Change::ServerSetReplicaReads(pb::ServerSetReplicaReads { group, address, enabled }))
    }
}

impl OneChange for api::OfflineSlotsRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        let slots = Some(pb::SlotRange { first: self.beg, last: self.end });
        (self.call, Change::SlotsOffline(pb::SlotsOffline { slots }))
    }
}

impl OneChange for api::CancelSlotsRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        let slots = Some(pb::SlotRange { first: self.beg, last: self.end });
        (self.call, Change::SlotActionCancel(pb::SlotActionCancel { slots }))
    }
}
