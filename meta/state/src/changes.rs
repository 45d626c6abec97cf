//! All changes: the rule of each one, its sentence for the history, and who may request it.

use std::collections::BTreeSet;

use super::placement::shown;
use super::refusal::Refusal;
use super::text::ranges;
use super::{
    actions, backups, barrier, eviction, goal, groups, hours, identity, imports, in_sync, losses,
    members, pairing, placement_rules, product, promotion, proxies, recovery, requests_seen,
    restore, risks, sentinels, server_settings, settings, slots, spares, sweeps, sync, users,
};
use codis_problems::{Phrase, Reason, phrase};
use codis_proto::meta::v1 as pb;
use pb::SlotStep;
use pb::command::Change;

/// Makes the change. Returns the id of the proxy that registered, or else 0.
pub(super) fn make(data: &mut pb::State, change: &Change, now: u64) -> Result<u64, Refusal> {
    pairing::refuse_unless_primary(data, change)?;
    match change {
        Change::ProxyRegister(change) => return proxies::register(data, change),
        Change::ProductCreate(change) => product::create(data, change),
        Change::GroupCreate(change) => groups::create(data, change),
        Change::GroupRemove(change) => groups::remove(data, change),
        Change::ServerAdd(change) => groups::add_server(data, change),
        Change::ServerRemove(change) => groups::remove_server(data, change),
        Change::ServerSetReplicaReads(change) => groups::set_replica_reads(data, change),
        Change::GroupSetWriteAcks(change) => {
            pairing::settings::change(data, |data| groups::set_write_acks(data, change))
        }
        Change::SlotsAssign(change) => slots::assign(data, change),
        Change::SlotsOffline(change) => slots::offline(data, change),
        Change::SlotActionCreate(change) => actions::create(data, change),
        // Otherwise the leader would queue the moves again.
        Change::SlotActionCancel(change) => {
            actions::cancel(data, change).map(|()| goal::give_up(data))
        }
        Change::SlotActionAdvance(change) => actions::advance(data, change),
        Change::SlotsSwept(change) => actions::swept(data, change),
        Change::SweepsUndone(change) => sweeps::undo(data, change),
        Change::PlacementEdit(change) => placement_rules::edit(data, change),
        Change::PlacementAdvance(change) => placement_rules::advance(data, change),
        Change::PlacementSwept(change) => placement_rules::swept(data, change),
        Change::GroupPromoteBegin(change) => promotion::begin(data, change),
        Change::GroupFailover(change) => promotion::begin_failover(data, change),
        Change::GroupPromoteAdvance(change) => promotion::advance(data, change, now),
        Change::GroupPromoteAbort(change) => promotion::abort(data, change, now),
        Change::GroupPromoteFinish(change) => promotion::finish(data, change, now),
        Change::GroupSyncBegin(change) => sync::begin(data, change),
        Change::GroupSyncAdvance(change) => sync::advance(data, change),
        Change::GroupSyncFinish(change) => sync::finish(data, change),
        Change::ProxyOnline(change) => proxies::online(data, change),
        Change::ProxyOffline(change) => proxies::offline(data, change),
        Change::ProxyRemove(change) => proxies::remove(data, change),
        Change::ProxyAck(change) => proxies::acknowledge(data, change),
        Change::SentinelAdd(change) => sentinels::add(data, change, now),
        Change::SentinelRemove(change) => sentinels::remove(data, change),
        Change::SettingsSet(change) => {
            pairing::settings::change(data, |data| settings::set(data, change))
        }
        Change::ServerSettingsSet(change) => {
            pairing::settings::change(data, |data| server_settings::set(data, change))
        }
        Change::BackupSchedule(change) => backups::schedule(data, change, now),
        Change::BackupOrder(change) => backups::order(data, change),
        Change::BackupResult(change) => backups::ended(data, change),
        Change::GoalSet(change) => goal::set(data, change),
        Change::GoalCancel(_) => goal::cancel(data),
        Change::GoalReached(change) => goal::reached(data, change),
        Change::SpareAdd(change) => spares::add(data, change),
        Change::SpareRemove(change) => spares::remove(data, change),
        Change::SpareEmptied(change) => spares::emptied(data, change),
        Change::SpareUse(change) => spares::take(data, change),
        Change::SpareReturn(change) => spares::take_back(data, change, now),
        Change::ServerRetire(change) => spares::retire(data, change),
        Change::ServerAcknowledge(change) => groups::acknowledge(data, change),
        Change::ServerSetAddress(change) => groups::set_address(data, change),
        Change::FenceAdvance(change) => barrier::advance_fence(data, change),
        Change::MemberStarted(change) => members::started(data, change),
        Change::ScriptKeysRefuse(change) => crate::migration::scripts::refuse(data, change),
        Change::RequestsSeen(change) => requests_seen::record(data, change),
        Change::HourPassed(change) => hours::passed(data, change),
        // The migration has the rule of a raise.
        Change::MemberChange(_) | Change::VersionRaise(_) => Ok(()),
        Change::StateRestore(change) => restore::restore(data, change, now),
        Change::ServersSeen(change) => identity::seen(data, change),
        Change::InSyncChange(change) => in_sync::change(data, change),
        Change::ServerFound(change) => identity::found(data, change),
        Change::MasterRestarted(change) => losses::of_restart(data, change, now),
        Change::LossesAcknowledge(change) => losses::acknowledge(data, change),
        Change::RestoreCheck(change) => recovery::check(data, change),
        Change::SlotsRecover(change) => recovery::recover(data, change),
        Change::RiskAcknowledge(change) => risks::acknowledge(data, change),
        Change::UsersChange(change) => users::change(data, change),
        Change::PairingChange(change) => pairing::change(data, change, now),
        Change::ImportChange(change) => imports::change(data, change),
        Change::EvictionAllow(change) => eviction::allow(data, change),
        Change::CopiesFound(change) => recovery::note_copies(data, change),
        Change::MaintenanceBegin(change) => crate::maintenance::begin(data, change, now),
        Change::MaintenanceEnd(change) => crate::maintenance::end(data, change),
        // It is only for the history.
        Change::Flush(_) => Ok(()),
    }?;
    if data.version >= crate::version::V7 && may_be_seen_by_proxies(change) {
        in_sync::follow(data);
    }
    Ok(0)
}

/// False for frequent changes that never affect the topology.
pub(super) fn may_be_seen_by_proxies(change: &Change) -> bool {
    !matches!(
        change,
        Change::ProxyAck(_)
            | Change::ProxyOnline(_)
            | Change::ProxyOffline(_)
            | Change::FenceAdvance(_)
            | Change::MemberStarted(_)
            | Change::MemberChange(_)
            | Change::HourPassed(_)
            | Change::ServerSettingsSet(_)
            | Change::BackupResult(_)
            | Change::ImportChange(_)
            | Change::Flush(_)
    )
}

/// Whether an operator may request this change as it is. The others are steps of the leader, or
/// need more than the rules of the state, such as a look at the servers.
///
/// The admin call `Change` takes these changes, so none of them needs its own call.
#[must_use]
pub fn is_for_operators(change: &Change) -> bool {
    matches!(
        change,
        Change::GroupCreate(_)
            | Change::GroupRemove(_)
            | Change::ServerRemove(_)
            | Change::ServerAcknowledge(_)
            | Change::LossesAcknowledge(_)
            | Change::RiskAcknowledge(_)
            | Change::SlotsRecover(_)
            | Change::ServerSetReplicaReads(_)
            | Change::GroupSetWriteAcks(_)
            | Change::SlotsOffline(_)
            | Change::SlotActionCancel(_)
            | Change::GoalSet(_)
            | Change::GoalCancel(_)
            | Change::SpareRemove(_)
            | Change::EvictionAllow(_)
            | Change::MaintenanceBegin(_)
            | Change::MaintenanceEnd(_)
    )
}

/// Describes an accepted change, for the history: "group 1 is created".
#[must_use]
pub fn describe(change: &Change) -> Phrase {
    match change {
        Change::ProductCreate(it) => phrase!(ProductCreated { name: it.name }),
        Change::GroupCreate(it) => phrase!(GroupCreated { group: it.group }),
        Change::GroupRemove(it) => phrase!(GroupRemoved { group: it.group }),
        Change::ServerAdd(it) => phrase!(ServerAdded { server: it.address, group: it.group }),
        Change::ServerRemove(it) => phrase!(ServerRemoved { server: it.address, group: it.group }),
        Change::ServerAcknowledge(it) => match it.acknowledged {
            true => phrase!(RiskAcknowledged { server: it.address }),
            false => phrase!(RiskReported { server: it.address }),
        },
        Change::ServerSetReplicaReads(it) => match it.enabled {
            true => phrase!(ReadsAllowed { server: it.address }),
            false => phrase!(ReadsForbidden { server: it.address }),
        },
        Change::GroupSetWriteAcks(it) => match it.replicas {
            Some(0) => phrase!(AcksOff { group: it.group }),
            Some(count) => phrase!(AcksSet { group: it.group, count }),
            None => phrase!(AcksDefault { group: it.group }),
        },
        Change::SlotsAssign(it) => {
            let pb::SlotRange { first, last } = it.slots.unwrap_or_default();
            phrase!(SlotsAssigned { first, last, group: it.group })
        }
        Change::SlotsOffline(it) => {
            let pb::SlotRange { first, last } = it.slots.unwrap_or_default();
            phrase!(SlotsUnassigned { first, last })
        }
        Change::SlotActionCreate(it) => queued(it),
        Change::SlotActionCancel(it) => {
            let pb::SlotRange { first, last } = it.slots.unwrap_or_default();
            phrase!(MovesCancelled { first, last })
        }
        Change::SlotActionAdvance(it) => {
            let slots = ranges(it.slots.iter().copied());
            let step = step_name(it.step().as_str_name(), "SLOT_STEP_");
            match it.step() {
                SlotStep::GiveUp => phrase!(MovesGivenUp { slots, reason: it.reason_code }),
                _ => phrase!(MovesAdvanced { slots, step: Reason::quote(step) }),
            }
        }
        Change::SlotsSwept(it) => phrase!(SlotsSwept { group: it.group }),
        Change::SweepsUndone(it) => phrase!(SweepsUndone { group: it.group }),
        Change::PlacementEdit(it) => match (rules(&it.remove), rules(&it.add)) {
            (None, None) => phrase!(RulesCancelled {}),
            (None, Some(added)) => phrase!(RulesAdded { added }),
            (Some(removed), None) => phrase!(RulesRemoved { removed }),
            (Some(removed), Some(added)) => phrase!(RulesChanged { removed, added }),
        },
        Change::PlacementAdvance(it) => {
            phrase!(RulesAdvanced {
                step: Reason::quote(step_name(it.step().as_str_name(), "PLACEMENT_STEP_"))
            })
        }
        Change::PlacementSwept(it) => phrase!(RulesSwept { group: it.group }),
        Change::GroupPromoteBegin(it) => {
            phrase!(PromotionBegun { group: it.group, server: it.target })
        }
        Change::GroupFailover(it) => {
            phrase!(FailoverBegun { group: it.group, server: it.target, reason: it.reason_code })
        }
        Change::GroupPromoteAdvance(it) => {
            let step = step_name(it.step().as_str_name(), "PROMOTE_STEP_");
            phrase!(PromotionAdvanced { group: it.group, step: Reason::quote(step) })
        }
        Change::GroupPromoteAbort(it) => {
            phrase!(PromotionAborted { group: it.group, reason: it.reason_code })
        }
        Change::GroupPromoteFinish(it) => phrase!(PromotionFinished { group: it.group }),
        Change::GroupSyncBegin(it) if it.saves_data => {
            phrase!(SyncQueuedAfterSave { server: it.address })
        }
        Change::GroupSyncBegin(it) => phrase!(SyncQueued { server: it.address }),
        Change::GroupSyncAdvance(it) => phrase!(SyncBegun { server: it.address }),
        Change::GroupSyncFinish(it) => match &it.failure_code {
            None => phrase!(SyncFinished { server: it.address }),
            Some(reason) => phrase!(SyncFailed { server: it.address, reason }),
        },
        Change::ServersSeen(it) => phrase!(ServersSeen { facts: seen(it) }),
        Change::InSyncChange(it) => {
            let (group, servers) = (it.group, listed(it.replicas.keys()));
            match it.step() {
                pb::in_sync_change::Step::Leave => phrase!(InSyncLeft { group, servers }),
                pb::in_sync_change::Step::Join => phrase!(InSyncJoined { group, servers }),
                _ => phrase!(InSyncSettled { group, servers }),
            }
        }
        Change::ProxyRegister(it) => {
            phrase!(ProxyRegistered { address: it.proxy_addr, proxy: it.token })
        }
        Change::ProxyOnline(it) => phrase!(ProxyConnected { proxy: it.token }),
        Change::ProxyOffline(it) if it.stopped => phrase!(ProxyStopped { proxy: it.token }),
        Change::ProxyOffline(it) => phrase!(ProxyLost { proxy: it.token }),
        Change::ProxyRemove(it) => phrase!(ProxyRemoved { proxy: it.token }),
        Change::ProxyAck(it) => {
            let one = |(token, acked): (&String, &pb::proxy_ack::Acked)| {
                format!("{token} has applied epoch {}", acked.epoch)
            };
            phrase!(ProxiesAcknowledged { epochs: listed(it.proxies.iter().map(one)) })
        }
        Change::FenceAdvance(it) => match it.masters.is_empty() {
            true => phrase!(ProxiesFenced { proxies: listed(&it.tokens) }),
            false => phrase!(FenceRaised { epoch: it.epoch, masters: listed(it.masters.values()) }),
        },
        Change::SentinelAdd(it) => phrase!(SentinelAdded { sentinel: it.address }),
        Change::SentinelRemove(it) => phrase!(SentinelRemoved { sentinel: it.address }),
        Change::SettingsSet(it) => {
            let one = |(name, value): (&String, &String)| match value.as_str() {
                "" => format!("{name} = default"),
                value => format!("{name} = {value}"),
            };
            phrase!(SettingsSet { values: listed(it.values.iter().map(one)) })
        }
        Change::ServerSettingsSet(it) => {
            let set = it.values.iter().map(|(name, value)| format!("{name} = {value:?}"));
            let removed = it.remove.iter().map(|name| format!("{name} = unset"));
            phrase!(ServerSettingsSet { values: listed(removed.chain(set)) })
        }
        Change::BackupSchedule(it) if it.url.is_empty() => phrase!(BackupsUnscheduled {}),
        Change::BackupSchedule(it) => phrase!(BackupsScheduled { url: it.url }),
        Change::BackupOrder(it) => phrase!(BackupOrdered { url: it.url }),
        Change::BackupResult(it) => match it.failure.as_str() {
            "" => phrase!(BackupMade { url: it.url }),
            reason => phrase!(BackupNotMade { url: it.url, reason: Reason::quote(reason) }),
        },
        Change::GoalSet(_) => phrase!(GoalSet {}),
        Change::GoalCancel(_) => phrase!(GoalCancelled {}),
        Change::GoalReached(_) => phrase!(GoalReached {}),
        Change::SpareAdd(it) => phrase!(SpareAdded { server: it.address }),
        Change::SpareRemove(it) => phrase!(SpareRemoved { server: it.address }),
        Change::SpareEmptied(it) => phrase!(SpareEmptied { server: it.address }),
        Change::SpareUse(it) => match it.replaces.as_str() {
            "" => phrase!(ServerAdded { server: it.address, group: it.group }),
            dead => phrase!(SpareUsed { server: it.address, dead, group: it.group }),
        },
        Change::SpareReturn(it) => phrase!(SpareReturned { server: it.address }),
        Change::ServerRetire(it) => match it.left_keys {
            0 => phrase!(ServerRetired { server: it.address }),
            keys => phrase!(ServerRetiredWithKeys { server: it.address, keys }),
        },
        Change::ServerSetAddress(it) => {
            phrase!(AddressChanged { server: it.address, address: it.new_address })
        }
        Change::ServerFound(it) => match it.keeps_place {
            true => phrase!(AddressesExchanged { server: it.known_as, address: it.address }),
            false => phrase!(ProcessReturned { server: it.known_as, address: it.address }),
        },
        Change::MasterRestarted(it) => {
            let pb::DataLoss { server, group, .. } = it.loss.clone().unwrap_or_default();
            match it.has_all_data {
                true => phrase!(MasterReturned { server, group }),
                false => phrase!(MasterRestarted { server, group }),
            }
        }
        Change::LossesAcknowledge(it) => phrase!(LossesAcknowledged { ids: listed(&it.ids) }),
        Change::RestoreCheck(it) => match &it.topology {
            Some(topology) => phrase!(TopologyFound { epoch: topology.epoch }),
            None => phrase!(TopologyChecked { count: it.servers.len() }),
        },
        Change::SlotsRecover(it) => {
            phrase!(SlotsRecovered { slots: ranges(it.owners.keys().copied()) })
        }
        Change::RiskAcknowledge(it) => {
            let pb::Risk { code, group } = it.risk.clone().unwrap_or_default();
            match (it.undo, group) {
                (true, _) => phrase!(RiskReopened { code }),
                (false, 0) => phrase!(RiskAccepted { code }),
                (false, _) => phrase!(RiskAcceptedFor { code, group }),
            }
        }
        Change::UsersChange(it) => users_changed(it),
        Change::Flush(it) => flushed(it),
        Change::ImportChange(it) => imported(it),
        Change::EvictionAllow(it) => phrase!(EvictionAllowed { group: it.group }),
        Change::MaintenanceBegin(it) => {
            phrase!(MaintenanceBegun {
                machine: it.maintenance.clone().unwrap_or_default().machine
            })
        }
        Change::MaintenanceEnd(it) => match it.until_unix_ms {
            0 => phrase!(MaintenanceEnded { machine: it.machine }),
            _ => phrase!(MaintenanceExpired { machine: it.machine }),
        },
        Change::CopiesFound(it) => {
            phrase!(CopiesFound { slots: ranges(it.slots.keys().copied()), group: it.group })
        }
        Change::PairingChange(it) => paired(it),
        Change::MemberStarted(it) => phrase!(MemberStarted { member: it.id }),
        Change::MemberChange(it) => match it.address.as_str() {
            "" => phrase!(MemberRemoved { member: it.id }),
            address => phrase!(MemberAdded { member: it.id, address }),
        },
        Change::ScriptKeysRefuse(_) => phrase!(ScriptKeysRefused {}),
        Change::RequestsSeen(_) => phrase!(RequestsRecorded {}),
        Change::HourPassed(it) => phrase!(HoursPassed { hours: it.hours }),
        Change::VersionRaise(_) => phrase!(VersionRaised {}),
        Change::StateRestore(_) => phrase!(BackupRestored {}),
    }
}

fn paired(change: &pb::PairingChange) -> Phrase {
    use pb::pairing_change::Step;
    let place = |peer: &pb::Peer| listed(&peer.addresses);
    match &change.step {
        Some(Step::Follow(it)) => {
            phrase!(PrimaryFollowed { addresses: it.peer.as_ref().map(place).unwrap_or_default() })
        }
        Some(Step::Accept(peer)) => phrase!(StandbyAccepted { addresses: place(peer) }),
        Some(Step::Forget(_)) => phrase!(StandbyForgotten {}),
        Some(Step::Heard(_)) | None => phrase!(PeerHeard {}),
        Some(Step::Staff(it)) => phrase!(GroupMirrored { group: it.group }),
        Some(Step::Release(it)) if it.is_last => phrase!(StandbyPromoting {}),
        Some(Step::Release(_)) => phrase!(MomentReleased {}),
        Some(Step::Serve(it)) if it.runs.is_empty() => phrase!(MomentReached {}),
        Some(Step::Serve(it)) => phrase!(ReadsServed { servers: listed(it.runs.keys()) }),
        Some(Step::Incomplete(it)) if it.is_incomplete => {
            phrase!(CommandsSkipped { server: it.address })
        }
        Some(Step::Incomplete(it)) => phrase!(CopiedAgain { server: it.address }),
        Some(Step::Hold(0)) => phrase!(StandbyGoesOn {}),
        Some(Step::Hold(loss)) => phrase!(StandbyHeld { loss }),
        Some(Step::BeginYield(_)) => phrase!(SwitchoverBegun {}),
        Some(Step::AbortYield(reason)) => {
            phrase!(SwitchoverAborted { reason: Reason::quote(reason) })
        }
        Some(Step::EndYield(_)) => phrase!(PrimaryYielded {}),
        Some(Step::Promote(_)) => phrase!(StandbyPromoting {}),
        Some(Step::Promoted(_)) => phrase!(StandbyPromoted {}),
    }
}

fn imported(change: &pb::ImportChange) -> Phrase {
    use pb::import_change::Step;
    let pb::Import { id, is_restore, source, .. } = change.import.clone().unwrap_or_default();
    match change.step() {
        Step::Begin | Step::Unspecified if is_restore => phrase!(RestoreBegun { source }),
        Step::Begin | Step::Unspecified => phrase!(ImportBegun { source }),
        Step::Renew => phrase!(ImportResumed { source }),
        Step::Interrupt => phrase!(ImportStopped { source }),
        Step::Finish => phrase!(ImportFinished { source }),
        Step::Abandon => phrase!(ImportAbandoned { source }),
        Step::Acknowledge => phrase!(ImportAcknowledged { id }),
    }
}

fn flushed(pb::Flush { command, database, client, name, proxy, .. }: &pb::Flush) -> Phrase {
    let client = if name.is_empty() { client.clone() } else { format!("{client} ({name})") };
    match command.as_str() {
        "flushall" => phrase!(FlushAll { client, proxy }),
        _ => phrase!(FlushDb { client, proxy, database }),
    }
}

fn users_changed(pb::UsersChange { remove, edits }: &pb::UsersChange) -> Phrase {
    let edit = |it: &pb::UserEdit| {
        let limits = [
            it.requests_per_second.map(|number| format!("requests_per_second={number}")),
            it.bytes_per_second.map(|number| format!("bytes_per_second={number}")),
            it.connections.map(|number| format!("connections={number}")),
        ];
        let rules = it.rules.iter().map(|rule| users::rules::shown(rule));
        Vec::from_iter(rules.chain(limits.into_iter().flatten())).join(" ")
    };
    match (&remove[..], &edits[..]) {
        ([], [one]) => phrase!(UserSet { user: one.name, rules: edit(one) }),
        (_, []) => phrase!(UsersRemoved { users: some_users(remove.iter()) }),
        _ => phrase!(UsersChanged {
            users: some_users(edits.iter().map(|it| &it.name).chain(remove))
        }),
    }
}

/// The first of these names.
fn some_users<'a>(mut names: impl Iterator<Item = &'a String>) -> String {
    const SHOWN_MAX: usize = 20;
    let shown = listed(names.by_ref().take(SHOWN_MAX).map(|name| name.escape_debug()));
    if names.next().is_some() { format!("{shown}, ...") } else { shown }
}

fn queued(it: &pb::SlotActionCreate) -> Phrase {
    let (pb::SlotRange { first, last }, target) = (it.slots.unwrap_or_default(), it.target);
    match &it.moves[..] {
        [] if it.drained != 0 => phrase!(DrainQueued { group: it.drained }),
        [] if it.count > 0 => phrase!(CountQueued { count: it.count, group: it.from, target }),
        [] => phrase!(RangeQueued { first, last, target }),
        moves => {
            let targets = listed(moves.iter().map(|one| one.target).collect::<BTreeSet<_>>());
            phrase!(PlanQueued { slots: ranges(moves.iter().map(|one| one.slot)), targets })
        }
    }
}

fn listed(items: impl IntoIterator<Item: ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

fn seen(it: &pb::ServersSeen) -> String {
    let in_step = |wanted: bool| it.in_step.iter().filter(move |(_, is)| **is == wanted);
    let lists = [
        ("new run id", it.run_ids.keys().collect::<Vec<_>>()),
        ("follows its master", in_step(true).map(|(server, _)| server).collect()),
        ("far behind its master", in_step(false).map(|(server, _)| server).collect()),
        ("new announced name", it.announces.keys().collect()),
        ("new name in its master's list", it.listed_as.keys().collect()),
        ("new announced zone", it.zones.keys().collect()),
        ("back, and left unchanged", it.kept_code.keys().collect()),
    ];
    let said = lists.iter().filter(|(_, servers)| !servers.is_empty());
    let said = said.map(|(what, servers)| format!("{what}: {}", listed(servers)));
    let mut said: Vec<String> = said.collect();
    if !it.guarded.is_empty() {
        said.push(format!(
            "restarted masters are first compared with their replicas in group {}",
            ranges(it.guarded.iter().copied())
        ));
    }
    for (id, is_cache) in &it.caches {
        said.push(format!("group {id} is {} cache", if *is_cache { "a" } else { "no longer a" }));
    }
    said.join("; ")
}

/// The keys that placement rules apply to; `None` without rules.
fn rules(rules: &[pb::PlacementRule]) -> Option<String> {
    (!rules.is_empty()).then(|| listed(rules.iter().map(shown)))
}

fn step_name(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_of_moves_is_described_by_its_slots_and_targets() {
        let describe =
            |change| codis_problems::english(&describe(&Change::SlotActionCreate(change)));
        let moves = [(7, 3), (5, 2), (6, 3)];
        let moves = moves.map(|(slot, target)| pb::SlotMove { slot, from: 1, target }).to_vec();
        let plan = pb::SlotActionCreate { moves, ..Default::default() };
        assert_eq!(describe(plan), "slots 5-7 will move to group 2, 3");
        let slots = Some(pb::SlotRange { first: 0, last: 9 });
        let some =
            pb::SlotActionCreate { slots, target: 2, from: 1, count: 4, ..Default::default() };
        assert_eq!(describe(some.clone()), "4 slots of group 1 will move to group 2");
        let range = pb::SlotActionCreate { count: 0, ..some };
        assert_eq!(describe(range), "slots 0 to 9 will move to group 2");
    }
}
