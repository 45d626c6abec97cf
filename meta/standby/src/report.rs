//! The status of a pair, as the leader of either product knows it.

use std::collections::BTreeSet;

use codis_backup::moment;
use codis_problems::{Problem, Reason, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Site;
use codis_proto::standby::v1::demand::Progress;
use codis_raft::node::unix_ms;
use codis_state::pairing::{self, messages, settings};
use codis_state::placement_rules::groups_with_slots;
use codis_state::ranges;
use codis_state::settings::write_acks;
use pb::pairing::Phase;

use crate::{Mirrored, Standby};

/// A standby that is further behind than this is a problem, in milliseconds.
pub(crate) const LAG_MS_MAX: u64 = 10_000;

fn addresses(pairing: &pb::Pairing) -> String {
    pairing.peer.as_ref().map(|peer| peer.addresses.join(", ")).unwrap_or_default()
}

fn deposed(pairing: &pb::Pairing, at: Option<&pb::Moment>) -> Problem {
    let addresses = addresses(pairing);
    match at {
        Some(it) => problem!(PrimaryDeposed { addresses, time: moment::text(it.unix_ms) }),
        None => problem!(PrimaryDeposedWithoutMoment { addresses }),
    }
}

/// The problem of a standby that is not where it should be. `reason` is what holds it up.
fn of_link(status: &api::StandbyStatus, reason: &str) -> Option<Problem> {
    match status.lag_ms {
        Some(lag_ms) if lag_ms > LAG_MS_MAX => {
            Some(problem!(StandbyLags { seconds: lag_ms / 1000, reason: Reason::quote(reason) }))
        }
        _ if !status.connected => {
            Some(problem!(StandbyDisconnected { reason: Reason::quote(reason) }))
        }
        None => Some(problem!(StandbyWithoutCopy { reason: Reason::quote(reason) })),
        Some(_) => None,
    }
}

/// Whether a group can confirm writes only after a sync that is under way.
fn awaits_replicas(state: &pb::State, group: &pb::Group) -> bool {
    let (syncing, others): (Vec<_>, Vec<_>) =
        group.servers.iter().skip(1).partition(|server| server.sync.is_some());
    !syncing.is_empty() && others.len() < write_acks(state, group) as usize
}

/// The groups that get their first slots, if a standby may lack servers for them.
fn lacking((before, after): (&pb::State, &pb::State), standby: &Progress) -> Vec<u32> {
    let target = |slot: &pb::Slot| slot.action.as_ref().map_or(slot.group, |it| it.target);
    let mut new = BTreeSet::from_iter(after.slots.iter().map(target));
    let owners = groups_with_slots(before);
    new.retain(|id| *id != 0 && !owners.contains(id) && !standby.groups.contains(id));
    let size = |id: &u32| after.groups.get(id).map_or(0, |group| group.servers.len());
    let unused = standby.groups.iter().filter(|id| size(id) == 0).count();
    // A group may take all the spares that it wants before the next one exists.
    let needed: usize = new.iter().skip(unused + 1).map(size).sum();
    match new.len() <= unused || needed < standby.spares as usize {
        true => Vec::new(),
        false => new.into_iter().collect(),
    }
}

fn or(reason: String, usual: &str) -> String {
    if reason.is_empty() { usual.to_owned() } else { reason }
}

impl Standby {
    /// The status; `None` unless the product is a standby, or has one.
    #[must_use]
    pub fn status(&self, state: &pb::State) -> Option<api::StandbyStatus> {
        let pairing = state.pairing.as_ref()?;
        let promoted = pairing.moment.as_ref().filter(|_| pairing.phase() != Phase::Standby);
        let mut status = api::StandbyStatus {
            peer: pairing.peer.clone(),
            phase: pairing.phase,
            hands_over: pairing.hands_over,
            awaits_replicas: state.groups.values().any(|group| awaits_replicas(state, group)),
            promoted_unix_ms: promoted.map_or(0, |moment| moment.unix_ms),
            ..api::StandbyStatus::default()
        };
        let (peer, problem) = {
            let seen = self.context.seen.lock();
            (seen.peer.clone(), seen.problem.clone())
        };
        let trouble = self.context.servers.standby_trouble().filter(|_| pairing::is_standby(state));
        let problem = trouble.unwrap_or(problem);
        let primary = peer.filter(|site| site.phase() == Phase::Primary);
        let first = match pairing::is_standby(state) {
            true => self.of_standby((state, pairing), primary.as_ref(), problem, &mut status),
            false => self.of_primary((state, pairing), primary.as_ref(), problem, &mut status),
        };
        status.problems.splice(..0, first);
        Some(status)
    }

    /// Whether a group with slots would have no data without a server, and the link is down.
    #[must_use]
    pub fn is_last_copy(&self, state: &pb::State, group: u32, address: &str) -> bool {
        let Some(Mirrored { in_step, .. }) = self.mirrored(state) else { return false };
        let servers = state.groups.get(&group).into_iter().flat_map(|group| &group.servers);
        servers.map(|it| &it.address).filter(|it| in_step.contains_key(*it)).eq([address])
            && pairing::owners(state).contains(&group)
            && self.status(state).is_some_and(|status| !status.connected)
    }

    /// `None` unless the product is a standby.
    #[must_use]
    pub fn mirrored(&self, state: &pb::State) -> Option<Mirrored> {
        let session = self.context.seen.lock().session.upgrade();
        pairing::is_standby(state).then(|| session.map(|it| it.mirrored(state)).unwrap_or_default())
    }

    /// What a change of a primary that `moves_keys`, or adds groups, does to its standby.
    #[must_use]
    pub fn notes_on(
        &self,
        (before, after): (&pb::State, &pb::State),
        moves_keys: bool,
    ) -> Vec<Problem> {
        if before.pairing.is_none() || pairing::is_standby(before) {
            return Vec::new();
        }
        let progress = self.context.seen.lock().fed.progress.clone();
        let lacking = lacking((before, after), &progress.map(|it| it.0).unwrap_or_default());
        let lacks = (!lacking.is_empty())
            .then(|| problem!(PlanOutgrowsStandby { groups: ranges(lacking) }));
        lacks.into_iter().chain(moves_keys.then(|| problem!(PlanDelaysStandby {}))).collect()
    }

    fn of_primary(
        &self,
        (state, pairing): (&pb::State, &pb::Pairing),
        other_primary: Option<&Site>,
        problem: String,
        status: &mut api::StandbyStatus,
    ) -> Option<Problem> {
        if pairing.phase() == Phase::Deposed {
            return Some(deposed(pairing, pairing.moment.as_ref()));
        }
        status.spooled_bytes = self.context.spool.bytes();
        let seen = self.context.seen.lock();
        // A greeting may arrive after its sender has begun to follow.
        if seen.fed.feed.is_none() && other_primary.is_some_and(|it| messages::is_rival(state, it))
        {
            return Some(problem!(TwoPrimaries { addresses: addresses(pairing) }));
        }
        let (progress, came) = seen.fed.progress.clone().unzip();
        let progress = progress.unwrap_or_default();
        (status.connected, status.moment_unix_ms) =
            (seen.fed.feed.is_some(), progress.moment_unix_ms);
        let lag_ms = match progress.lag_ms.zip(came) {
            Some((lag_ms, came)) => lag_ms.saturating_add(came.elapsed().as_millis() as u64),
            None => unix_ms().abs_diff(progress.moment_unix_ms),
        };
        status.lag_ms = (progress.moment_unix_ms > 0).then_some(lag_ms);
        if let Some(standby) = &progress.settings {
            status.differences = settings::differences(&settings::of(state), standby);
        }
        status.lag_bytes = progress.lag_bytes.filter(|_| status.connected);
        let usual = match seen.peer.as_ref().map(Site::phase) {
            Some(Phase::Deposed) => "the former primary waits for `codis-admin standby follow`",
            _ => "see `codis-admin standby status` there",
        };
        of_link(status, &or(if status.connected { progress.problem } else { problem }, usual))
    }

    fn of_standby(
        &self,
        (state, pairing): (&pb::State, &pb::Pairing),
        primary: Option<&Site>,
        problem: String,
        status: &mut api::StandbyStatus,
    ) -> Option<Problem> {
        let session = self.context.seen.lock().session.upgrade();
        let held_up = session.as_ref().map(|it| it.report(state, status)).unwrap_or_default();
        let incomplete =
            session.and_then(|it| it.incomplete(state)).filter(|_| pairing.moment.is_some());
        if let Some(groups) = incomplete.filter(|groups| !groups.is_empty()) {
            status.problems.push(problem!(StandbyIncomplete {
                groups: ranges(groups),
                member: pairing.holder
            }));
        }
        match primary.filter(|site| site.generation > pairing.generation) {
            _ if pairing.phase() == Phase::Promoting => Some(problem!(StandbyPromotionWaits {
                reason: Reason::quote(or(problem, &or(held_up, "it has just begun")))
            })),
            Some(primary) if pairing.hands_over => Some(deposed(pairing, primary.moment.as_ref())),
            _ if pairing.hands_over => Some(problem!(SwitchoverWaits {
                reason: Reason::quote(or(problem, "it has just begun"))
            })),
            _ if status.connected => of_link(status, &held_up),
            _ => of_link(status, &or(problem, "the leader is connecting")),
        }
    }
}
