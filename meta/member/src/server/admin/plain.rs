//! The change of the state that each of these calls makes.
//!
//! A new change needs no call here. The call `Change` takes every change that
//! [`codis_state::changes::is_for_operators`] allows.

use codis_problems::reason;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use pb::command::Change;

/// A request that makes a single change.
pub(super) trait OneChange {
    /// Splits the request into the call options and the change.
    fn take_apart(self) -> (Option<api::Call>, Change);
}

macro_rules! plain {
    ($($request:ident => $change:ident { $($field:ident: $from:ident),* };)+) => { $(
        impl OneChange for api::$request {
            fn take_apart(self) -> (Option<api::Call>, Change) {
                #[allow(clippy::needless_update, reason = "some have fields for the leader")]
                let change = pb::$change { $($field: self.$from,)* ..Default::default() };
                (self.call, Change::$change(change))
            }
        }
    )+ };
}

plain! {
    SyncServerRequest => GroupSyncBegin { address: addr };
    AddSentinelRequest => SentinelAdd { address: addr };
    RemoveSentinelRequest => SentinelRemove { address: addr };
    RemoveProxyRequest => ProxyRemove { token: token, force: force };
    SetSettingsRequest => SettingsSet { values: values };
    EditPlacementRequest => PlacementEdit { remove: remove, add: add };
}

impl OneChange for api::PromoteServerRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        let (group, target) = (self.gid, self.addr);
        if !self.force {
            return (self.call, Change::GroupPromoteBegin(pb::GroupPromoteBegin { group, target }));
        }
        let reason_code = Some(reason!(Forced {}).into());
        // The target's data is not checked, so all recent writes of the old master count as missing
        // on the target.
        let change = pb::GroupFailover { group, target, reason_code, ..Default::default() };
        (self.call, Change::GroupFailover(change))
    }
}

impl OneChange for api::AssignSlotsRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        let slots = Some(pb::SlotRange { first: self.beg, last: self.end });
        (self.call, Change::SlotsAssign(pb::SlotsAssign { slots, group: self.gid }))
    }
}

impl OneChange for api::MigrateSlotsRequest {
    fn take_apart(self) -> (Option<api::Call>, Change) {
        let Self { call, beg, end, gid: target, from_gid: from, count, moves, drain_gid: drained } =
            self;
        let one = |api::PlannedMove { slot, from, to }| pb::SlotMove { slot, from, target: to };
        let moves = moves.into_iter().map(one).collect();
        let slots = Some(pb::SlotRange { first: beg, last: end });
        let change = pb::SlotActionCreate {
            slots,
            target,
            moves,
            from,
            count,
            drained,
            must_fit: Vec::new(),
        };
        (call, Change::SlotActionCreate(change))
    }
}
