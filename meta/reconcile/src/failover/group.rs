//! A group as the replicated state has it.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_conventions::reserved::StandbyLabel;
use codis_proto::meta::v1 as pb;
use codis_service::names::is_name;
use codis_state::barrier;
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
    /// The settings `failover_max_lag`, which may have no limit, and `failover_lag_wait`.
    pub(crate) lag_max: Option<Duration>,
    pub(crate) lag_wait: Duration,
    /// How many replicas must confirm a write before the client gets its reply.
    pub(crate) acks: u32,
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
            lag_max: Some(time(Setting::FailoverMaxLag)).filter(|lag| !lag.is_zero()),
            lag_wait: time(Setting::FailoverLagWait),
            keep_diverged: settings::flag(state, Setting::FailoverKeepDiverged),
            acks: settings::write_acks(state, group),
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

    /// Whether it is set up to lose its data: no server that the leader has seen has persistence,
    /// and no replica confirms writes.
    pub(crate) fn is_cache(&self, poll: &BTreeMap<String, Polled>) -> bool {
        let polled =
            self.replicas.iter().chain([&self.master]).filter_map(|it| poll.get(&it.address));
        let mut seen = polled.map(|polled| &polled.last).filter(|seen| seen.unix_ms > 0);
        self.acks == 0 && !seen.any(Observation::may_persist)
    }

    /// Whether an outside replica may confirm writes in the place of one of its own. Where there
    /// are outside replicas, the master has a name too.
    pub(crate) fn has_indistinct_replica(&self) -> bool {
        let is_unnamed = |it: &pb::Server| it.in_step && it.listed_as.is_empty();
        !self.master.listed_as.is_empty() && self.replicas.iter().any(is_unnamed)
    }

    /// Whether a replica that confirms writes may return to the master after it was cut off. The
    /// command of a sync can arrive at any time, also after that sync has failed. The `successor`
    /// keeps what it confirms.
    pub(crate) fn may_relink(&self, successor: &str) -> bool {
        let has_open_sync = |it: &pb::Server| it.sync.is_some() || it.sync_failure_code.is_some();
        self.replicas.iter().any(|it| it.address != successor && it.in_step && has_open_sync(it))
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
