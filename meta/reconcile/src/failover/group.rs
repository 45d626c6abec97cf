//! A group as the replicated state has it.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_conventions::reserved::StandbyLabel;
use codis_proto::meta::v1 as pb;
use codis_service::names::is_name;
use codis_state::barrier;
use codis_state::in_sync::{self, Membership};
use codis_state::settings::{self, Setting};

use crate::server::{Observation, Polled};

/// Who replaces a master that is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Authority {
    Leader,
    Sentinels,
    /// `failover_after` is 0.
    Operator,
}

/// A group that has a master, with the settings that apply to it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    pub(crate) id: u32,
    /// The cluster id of the product.
    pub(crate) cluster: u64,
    pub(crate) master: pb::Server,
    pub(crate) replicas: Vec<pb::Server>,
    pub(crate) promotion: Option<pb::Promotion>,
    /// Proxies use its master only in a run that is admitted.
    pub(crate) guarded: bool,
    /// Proxies have been told that no replica can replace its master.
    pub(crate) stranded: bool,
    /// The lowest fence that its master must hold.
    pub(crate) fence: u64,
    /// The epoch of the whole state.
    pub(crate) epoch: u64,
    /// The setting `failover_after`; zero if only operators change masters.
    pub(crate) after: Duration,
    /// The setting `failover_busy_wait`.
    pub(crate) busy_wait: Duration,
    pub(crate) keep_diverged: bool,
    pub(crate) in_sync: pb::InSyncSet,
    /// False until an upgrade has finished. The members are then the replicas in step.
    pub(crate) stores_in_sync: bool,
    /// How many replicas confirm each write while the set has a member.
    pub(crate) acks: u32,
    /// How many must do so in any case.
    pub(crate) minimum_acks: u32,
    /// See `Group.is_cache`.
    pub(crate) is_stored_as_cache: bool,
    /// An operator has accepted that a new master evicts keys.
    pub(crate) accepts_small_master: bool,
    /// See `Group.sync_steps`.
    pub(crate) sync_steps: u64,
    /// See `Group.restarted_run_id`.
    pub(crate) restarted_run_id: String,
    pub(crate) has_sentinels: bool,
    /// Some of its servers have host names, which may move.
    pub(crate) has_names: bool,
    /// The number of proxies that may use its master.
    pub(crate) proxies: usize,
    /// All its servers follow the leader of a standby, see [`crate::standby`].
    pub(crate) is_of_standby: bool,
    /// The product is a standby, or has one.
    pub(crate) needs_backlog: bool,
}

impl Group {
    /// `None` if the group does not exist or has no servers.
    pub(crate) fn of(state: &pb::State, id: u32) -> Option<Group> {
        let group = state.groups.get(&id)?;
        let (master, replicas) = group.servers.split_first()?;
        let time = |setting| Duration::from_micros(settings::number(state, setting));
        Some(Group {
            id,
            cluster: state.cluster,
            master: master.clone(),
            replicas: replicas.to_vec(),
            promotion: group.promotion.clone(),
            guarded: group.guarded,
            stranded: group.stranded,
            fence: state.fence_epoch,
            epoch: state.epoch,
            after: time(Setting::FailoverAfter),
            busy_wait: time(Setting::FailoverBusyWait),
            keep_diverged: settings::flag(state, Setting::FailoverKeepDiverged),
            in_sync: in_sync::of(state, group).into_owned(),
            stores_in_sync: codis_state::version::is_upgraded(state),
            acks: in_sync::acks(state, group),
            minimum_acks: settings::write_acks(state, group),
            is_stored_as_cache: group.is_cache,
            accepts_small_master: !state.acknowledged_risks.is_empty()
                && !crate::risks::must_fit_successor(state, id),
            sync_steps: group.sync_steps,
            restarted_run_id: group.restarted_run_id.clone(),
            has_sentinels: !state.sentinels.is_empty(),
            has_names: group.servers.iter().any(|it| is_name(&it.address)),
            proxies: state.proxies.values().filter(|proxy| barrier::may_use(proxy, group)).count(),
            is_of_standby: codis_state::pairing::is_standby(state),
            needs_backlog: state.pairing.is_some(),
        })
    }

    /// The group, if `master` is its master and is not being replaced.
    pub(crate) fn led_by(state: &pb::State, id: u32, master: &str) -> Option<Group> {
        Group::of(state, id).filter(|now| now.promotion.is_none() && now.master.address == master)
    }

    pub(crate) fn authority(&self) -> Authority {
        match (self.has_sentinels, self.after.is_zero()) {
            (true, _) => Authority::Sentinels,
            (false, true) => Authority::Operator,
            (false, false) => Authority::Leader,
        }
    }

    /// Whether a server has missed the promotion of this standby, and has at most its copy.
    pub(crate) fn has_left_behind(&self, server: &pb::Server, seen: &Observation) -> bool {
        let label = Some(StandbyLabel { cluster: self.cluster, group: self.id });
        server.has_missed_promotion && (seen.labels[0] == label || seen.keys_of_clients() == 0)
    }

    /// Whether the master has been restarted since it got that role.
    pub(crate) fn has_restarted(&self, master: &Observation) -> bool {
        self.master.restarted
            || !self.master.run_id.is_empty() && !master.is_run(&self.master.run_id)
    }

    /// Whether it prefers any master to an outage.
    pub(crate) fn always_fails_over(&self) -> bool {
        self.is_stored_as_cache && self.acks == 0
    }

    /// Whether it is set up to lose its data: it has no persistence, and needs no replica.
    pub(crate) fn is_volatile(&self, poll: &BTreeMap<String, Polled>) -> bool {
        self.minimum_acks == 0 && !self.may_persist(poll)
    }

    /// Whether a server that the leader has seen may have persistence.
    pub(crate) fn may_persist(&self, poll: &BTreeMap<String, Polled>) -> bool {
        let polled =
            self.replicas.iter().chain([&self.master]).filter_map(|it| poll.get(&it.address));
        let mut seen = polled.map(|polled| &polled.last).filter(|seen| seen.unix_ms > 0);
        seen.any(Observation::may_persist)
    }

    pub(crate) fn membership(&self, address: &str) -> Membership {
        in_sync::membership(&self.in_sync, address)
    }

    /// The command that takes a step with these replicas of the in-sync set.
    pub(crate) fn in_sync_change(
        &self,
        step: pb::in_sync_change::Step,
        replicas: Vec<&pb::Server>,
    ) -> pb::InSyncChange {
        let replicas = replicas.iter().map(|it| (it.address.clone(), it.run_id.clone())).collect();
        let (group, revision) = (self.id, self.in_sync.revision);
        pb::InSyncChange { group, revision, step: step.into(), replicas }
    }

    /// The replicas that may have confirmed writes.
    fn witnesses(&self) -> impl Iterator<Item = &pb::Server> {
        self.replicas.iter().filter(|it| self.membership(&it.address) != Membership::Out)
    }

    /// Whether an outside replica may confirm writes in the place of one of its own. Where there
    /// are outside replicas, the master has a name too.
    pub(crate) fn has_indistinct_replica(&self) -> bool {
        !self.master.listed_as.is_empty() && self.witnesses().any(|it| it.listed_as.is_empty())
    }

    /// Whether a replica that confirms writes may return to the master after it was cut off. The
    /// command of a sync can arrive at any time, also after that sync has failed. The `successor`
    /// keeps what it confirms.
    pub(crate) fn may_relink(&self, successor: &str) -> bool {
        let has_open_sync = |it: &pb::Server| it.sync.is_some() || it.sync_failure_code.is_some();
        self.witnesses().any(|it| it.address != successor && has_open_sync(it))
    }

    pub(crate) fn has_server(&self, address: &str) -> bool {
        self.replicas
            .iter()
            .chain([&self.master])
            .any(|it| it.address.eq_ignore_ascii_case(address))
    }

    pub(crate) fn replica(&self, address: &str) -> Option<&pb::Server> {
        self.replicas.iter().find(|server| server.address == address)
    }
}
