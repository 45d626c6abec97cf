//! Finds what a restarted master has lost, before it is admitted.

use codis_conventions::info::Info;
use codis_proto::meta::v1 as pb;
use pb::data_loss::{Cause, Extent};

use super::Inputs;
use super::lineage::{Age, has_started_empty, may_evict};
use crate::failover::act::Action;
use crate::failover::memory::{Memory, Note};
use crate::server::Observation;
use crate::server::recency::Recency;

/// The `actions`, after one that records the loss of the master which they admit. In this order, a
/// leader that fails between the two forgets nothing.
pub(super) fn with_loss(inputs: Inputs<'_>, mut actions: Vec<Action>) -> Vec<Action> {
    let admitted = actions.iter().find_map(|action| match action {
        Action::Admit(admission) => Some(admission.seen()),
        Action::Remember(Note::Admitted(seen)) => Some(&**seen),
        _ => None,
    });
    let restart = admitted.and_then(|seen| {
        let run_id = seen.stored_run_id().to_owned();
        let loss = loss(inputs, seen)?;
        let has_all_data = loss.extent() == Extent::LastSecond && has_stopped_cleanly(inputs, seen);
        Some(pb::MasterRestarted { loss: Some(loss), run_id, has_all_data })
    });
    if let Some(restart) = restart {
        actions.insert(0, Action::RecordLoss(restart));
    }
    actions
}

/// What the group loses with this run of its master. `None` unless that is a new one.
pub(super) fn loss(inputs: Inputs<'_>, seen: &Observation) -> Option<pb::DataLoss> {
    let Inputs { group, memory, facts } = inputs;
    let (run_id, last) = (&memory.master.run_id, &memory.master.last);
    let is_restarted = match run_id.as_str() {
        // A new leader has only the state.
        "" => !seen.is_admitted && group.has_restarted(seen),
        run_id => !seen.is_run(run_id),
    };
    if !is_restarted || seen.is_run(&group.restarted_run_id) {
        return None;
    }
    let (extent, ticks) = match last.age_of(seen) {
        _ if has_loaded_nothing(seen) => (Extent::All, 0),
        Age::Current if !last.is_lower_bound => (Extent::LastSecond, 0),
        Age::Second if last.is_lower_bound => (Extent::Unknown, 0),
        Age::Current | Age::Unknown | Age::Undated => (Extent::Unknown, 0),
        Age::Second | Age::Recent | Age::Old => (Extent::Seconds, last.tick - seen.tick),
    };
    // The last poll may be newer than the last tick.
    let polled = facts.last_polled(&group.master.address).filter(|it| it.is_run(run_id));
    let keys = polled.map(Observation::keys_of_clients).or(last.keys);
    Some(pb::DataLoss {
        group: group.id,
        unix_ms: facts.unix_ms,
        cause: Cause::Restart.into(),
        server: group.master.address.clone(),
        extent: extent.into(),
        lag_ms: ticks.saturating_mul(1000),
        keys: keys.map(|before| pb::KeyCounts { before, after: seen.keys_of_clients() }),
        expires: inputs.is_volatile(seen),
        tick: seen.tick,
        ..pb::DataLoss::default()
    })
}

/// Whether a master that has its last tick also has the writes after it. Redis leaves no sign of a
/// shutdown, so this excludes the other ways in which its file can have got that tick.
pub(super) fn has_stopped_cleanly(inputs: Inputs<'_>, seen: &Observation) -> bool {
    let Inputs { group, memory: Memory { master, .. }, facts } = inputs;
    // No tick was raised while the leader could not reach it.
    if master.outage.may_have_served || master.last.lag_of(seen).is_some_and(|lag| !lag.is_zero()) {
        return false;
    }
    // The poll may have seen the new run already.
    let before = facts.last_polled(&group.master.address).filter(|it| it.is_run(&master.run_id));
    match before.map_or(master.last.saving, Saving::of) {
        // The kernel has the file's end, unless the machine or its disk has failed or hung.
        Saving::EachWrite => seen.has_aof() && !master.outage.was_silent,
        Saving::AtShutdown => true,
        Saving::Otherwise => false,
    }
}

/// How a master's files can get its last tick.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Saving {
    /// It has an append-only file.
    EachWrite,
    /// It has `save` points, but has not been making a snapshot.
    AtShutdown,
    #[default]
    Otherwise,
}

impl Saving {
    pub(super) fn of(master: &Observation) -> Self {
        /// A snapshot that was this old at the last poll cannot have the last tick.
        const RECENT_SAVE_S: u64 = 2;
        let Info { process, persistence, .. } = &master.info;
        let since_save_s = process.unix_us.zip(persistence.last_save_unix_s);
        let since_save_s =
            since_save_s.map(|(now_us, saved_s)| (now_us / 1_000_000).saturating_sub(saved_s));
        let has_not_saved = persistence.saves == Some(0) || since_save_s > Some(RECENT_SAVE_S);
        let is_idle = persistence.is_saving == Some(false) && has_not_saved;
        match master.settings.saves() {
            _ if master.has_failing_disk() => Self::Otherwise,
            _ if master.has_aof() => Self::EachWrite,
            Some(true) if is_idle => Self::AtShutdown,
            _ => Self::Otherwise,
        }
    }
}

/// Whether a server has only what clients have written since its start. Proxies use a master
/// without replicas at once, so it is rarely empty by the time that the leader sees it.
fn has_loaded_nothing(seen: &Observation) -> bool {
    // Loading a snapshot counts no changes. An append-only file does, but it has the tick, unless
    // that was evicted.
    let changes = seen.info.persistence.changes_since_save;
    let has_only_new = seen.has_lost_tick() && changes >= Some(seen.keys_of_clients());
    let may_have_loaded = seen.info.persistence.keys_loaded.is_some_and(|keys| keys > 0)
        || seen.has_aof() && may_evict(seen);
    Recency::of(seen) == Recency::Empty
        || has_started_empty(seen)
        || has_only_new && !may_have_loaded
}
