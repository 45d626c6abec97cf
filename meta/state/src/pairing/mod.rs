//! A product's part in a pair of a primary and its standby.
//!
//! - `roles` decides which of the two takes writes, and [`messages`] is what they tell each other.
//! - `mirror` has the steps by which a standby keeps up with its primary, and [`settings`] the
//!   settings that it takes with them.
//! - [`holds`] has the losses of a primary that may hold its standby back.
//! - This file has what a new role means for the product's servers and operations.

pub mod holds;
pub mod messages;
mod mirror;
mod roles;
pub mod settings;

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::pairing::Phase;
use pb::pairing_change::{Follow, Heard, Promote, Promoted, Step};

use crate::address::{self, Kind};
use crate::limits::NAME_BYTES_MAX;
use crate::operations::{self, Scope, Wanted};
use crate::refusal::Refusal;
use crate::{groups, identity, sync, text, version};

pub(crate) use mirror::{is_changing, lose_reader};
pub use mirror::{layout_of, moment_of_group, owners};
use roles::{Event, Role, SWITCHOVER_GENERATIONS};

/// How many addresses of the other product are kept.
pub const ADDRESSES_MAX: usize = 16;

/// The phase of a product. One without a pairing is a primary.
#[must_use]
pub fn phase(data: &pb::State) -> Phase {
    data.pairing.as_ref().map_or(Phase::Primary, pb::Pairing::phase)
}

/// Whether the product's servers follow its leader, and not their groups' masters.
#[must_use]
pub fn is_standby(data: &pb::State) -> bool {
    matches!(phase(data), Phase::Standby | Phase::Promoting)
}

/// What proxies do with writes.
#[must_use]
pub fn access(data: &pb::State) -> pb::Access {
    match phase(data) {
        Phase::Primary => pb::Access::ReadWrite,
        Phase::Deposed => pb::Access::ReadOnly,
        Phase::Standby if data.pairing.as_ref().is_some_and(|it| !it.hands_over) => {
            pb::Access::Standby
        }
        Phase::Yielding | Phase::Standby | Phase::Promoting => pb::Access::Switching,
    }
}

/// Whether a goal changes which group has a key.
fn moves_keys(data: &pb::State, goal: &pb::Goal) -> bool {
    let owners = [owners(data), crate::placement_rules::groups_with_slots(data)];
    let is_used = |group: &u32| owners.iter().any(|owners| owners.contains(group));
    goal.assigns || goal.balances || goal.placement.is_some() || goal.drained.iter().any(is_used)
}

/// Refuses the changes that only a primary may make.
pub(crate) fn refuse_unless_primary(data: &pb::State, change: &Change) -> Result<(), Refusal> {
    let changes_layout = match change {
        Change::GoalSet(set) => {
            data.version < version::V6 || set.goal.iter().any(|it| moves_keys(data, it))
        }
        Change::SlotsAssign(_)
        | Change::SlotsOffline(_)
        | Change::SlotActionCreate(_)
        | Change::PlacementEdit(_)
        | Change::SentinelAdd(_)
        | Change::UsersChange(_) => true,
        _ => false,
    };
    let needs_masters = match change {
        // It waits for the day when the standby takes over.
        Change::BackupSchedule(schedule) => !schedule.url.is_empty() && data.version < version::V6,
        Change::BackupOrder(_)
        | Change::GroupPromoteBegin(_)
        | Change::GroupFailover(_)
        | Change::GroupSyncBegin(_)
        | Change::ServerSetAddress(_)
        | Change::MasterRestarted(_) => true,
        Change::SpareUse(it) => it.syncs || data.version < version::V6,
        Change::ServerFound(_) | Change::ServerRetire(_) | Change::SpareReturn(_) => {
            data.version < version::V6
        }
        _ => false,
    };
    let writes_keys =
        matches!(change, Change::ImportChange(it) if it.step() == pb::import_change::Step::Begin);
    let why = match phase(data) {
        Phase::Yielding => {
            let admit =
                |wanted| operations::admit_beside(data, wanted, operations::Kind::Switchover);
            return Wanted::of(change).map_or(Ok(()), admit);
        }
        Phase::Standby | Phase::Promoting if changes_layout => {
            "this product is a standby, and takes its slots, rules and users from its primary: \
             make the change there"
        }
        Phase::Standby | Phase::Promoting if needs_masters => {
            "this product is a standby, whose leader feeds every server and chooses the one for \
             reads: it has no master to promote or to sync from, and backups are made at the \
             primary"
        }
        Phase::Standby if writes_keys => {
            "this product is a standby, and takes no writes: import or restore at its primary"
        }
        _ => return Ok(()),
    };
    Err(Refusal::new(Code::Standby, why))
}

pub(crate) fn change(
    data: &mut pb::State,
    change: &pb::PairingChange,
    unix_ms: u64,
) -> Result<(), Refusal> {
    let step = change.step.as_ref();
    let step = step.ok_or_else(|| Refusal::new(Code::Malformed, "the step is missing: report it"));
    let id = change.pairing_id;
    let role = Role::of(data);
    match step? {
        Step::Follow(step) => Refusal::whole(data, |data| follow(data, id, step)),
        Step::Accept(peer) => accept(data, id, peer, unix_ms),
        Step::Forget(_) => role.after(Event::Forget).map(|role| role.store(data)),
        Step::Heard(step) => heard(data, id, step),
        Step::Staff(step) => Refusal::whole(data, |data| mirror::staff(data, step)),
        Step::Release(step) => mirror::release(data, step),
        Step::Serve(step) => mirror::serve(data, step),
        Step::Incomplete(step) => mirror::note_incomplete(data, step),
        Step::Hold(loss) => {
            role.need(&[Phase::Primary, Phase::Yielding], "only a primary holds a standby back")?;
            holds::hold(data, *loss)
        }
        Step::BeginYield(_) => {
            let role = role.after(Event::BeginYield { id })?;
            admit_switchover(data)?;
            role.store(data);
            get_mut(data).failure.clear();
            Ok(())
        }
        Step::AbortYield(reason) => {
            role.after(Event::AbortYield)?.store(data);
            get_mut(data).failure = text::failure(reason);
            Ok(())
        }
        Step::EndYield(last_writes) => end_yield(data, last_writes),
        Step::Promote(step) => promote(data, *step),
        Step::Promoted(step) => Refusal::whole(data, |data| promoted(data, step)),
    }
}

/// The pairing, if it is in one of these phases. `rule` says why it must be.
fn in_phase<'a>(
    data: &'a pb::State,
    phases: &[Phase],
    rule: &str,
) -> Result<&'a pb::Pairing, Refusal> {
    Role::of(data).need(phases, rule)?;
    Ok(data.pairing.as_ref().expect("a product with a phase has a pairing"))
}

fn get_mut(data: &mut pb::State) -> &mut pb::Pairing {
    data.pairing.as_mut().expect("the pairing was found when the rules were checked")
}

fn peer_cluster(pairing: &pb::Pairing) -> u64 {
    pairing.peer.as_ref().map_or(0, |peer| peer.cluster)
}

fn check_addresses(addresses: &[String]) -> Result<(), Refusal> {
    Refusal::unless(addresses.len() <= ADDRESSES_MAX, Code::LimitReached, || {
        format!("a product has at most {ADDRESSES_MAX} addresses for its peer: give fewer")
    })?;
    addresses.iter().try_for_each(|it| address::canonical(it, Kind::Tcp).map(drop))
}

/// Refuses a peer that is this product, or other than the one that it has.
fn check_peer(data: &pb::State, peer: &pb::Peer) -> Result<(), Refusal> {
    text::check_name("product", &peer.product)?;
    check_addresses(&peer.addresses)?;
    Refusal::unless(![0, data.cluster].contains(&peer.cluster), Code::InvalidValue, || {
        "both sides are the same product, or were restored from the same backup of a metadata \
         group: a standby needs members of its own"
            .into()
    })?;
    let known = data.pairing.as_ref().and_then(|it| it.peer.as_ref());
    let Some(other) = known.filter(|known| known.cluster != peer.cluster) else { return Ok(()) };
    let (product, addresses) = (&other.product, other.addresses.join(", "));
    let advice = match phase(data) {
        Phase::Primary => "run `codis-admin standby remove` at it first",
        _ => "promote it, and run `codis-admin standby remove` at it first",
    };
    let message = format!("{} is paired with {product} at {addresses}: {advice}", data.product);
    Err(Refusal::new(Code::StandbyPhase, message))
}

/// Refuses while the product needs its masters.
fn admit_switchover(data: &pb::State) -> Result<(), Refusal> {
    operations::admit(data, Wanted::Switchover, &Scope::default())?;
    let mut servers = data.groups.values().flat_map(|group| &group.servers);
    let why = if servers.any(|server| server.deposed.as_ref().is_some_and(|it| it.kept)) {
        "a server is kept for writes that its master lacks: sync it, or remove it"
    } else if !data.sentinels.is_empty() {
        "it has sentinels, which would replace its masters: remove them"
    } else {
        return Ok(());
    };
    let message = format!("{} cannot become a standby, because {why}", data.product);
    Err(Refusal::new(Code::StandbyPhase, message))
}

fn follow(data: &mut pb::State, id: u64, step: &Follow) -> Result<(), Refusal> {
    let peer = step.peer.clone().unwrap_or_default();
    check_peer(data, &peer)?;
    check_addresses(&step.advertised)?;
    step.expendable_runs.iter().try_for_each(|(at, run)| identity::check_run(at, run))?;
    let before = Role::of(data);
    let role = before.after(Event::Follow { id, generation: step.generation })?;
    if data.version >= version::V6 {
        // It takes the primary's slots, so it does not matter who has owned its own.
        data.restored = None;
    }
    admit_switchover(data)?;
    crate::migration::settings::follow(data, &step.compatibility)?;
    // A repeated command keeps the data that it has copied.
    let known = data.pairing.take().unwrap_or_default();
    let known = match before.is_following() {
        true => known,
        false => pb::Pairing { releases: known.releases, ..pb::Pairing::default() },
    };
    let advertised = step.advertised.clone();
    data.pairing = Some(pb::Pairing { peer: Some(peer), advertised, ..known });
    // The primary may have been restored, and give the same ids to other losses.
    let known_losses = get_mut(data).moment.as_mut().and_then(|it| it.loss_id_last.as_mut());
    known_losses.into_iter().for_each(|id| *id = 0);
    role.store(data);
    for server in data.groups.values_mut().flat_map(|group| &mut group.servers) {
        let run = step.expendable_runs.get(&server.address);
        server.expendable_run = run.cloned().unwrap_or_default();
    }
    Ok(())
}

fn accept(data: &mut pb::State, id: u64, peer: &pb::Peer, unix_ms: u64) -> Result<(), Refusal> {
    let (role, is_new) = (Role::of(data), data.pairing.is_none());
    if role.phase == Some(Phase::Primary) {
        // Another standby is the better reason for a refusal than another id.
        check_peer(data, peer)?;
    }
    let role = role.after(Event::Accept { id })?;
    check_peer(data, peer)?;
    role.store(data);
    get_mut(data).peer = Some(peer.clone());
    if is_new {
        // The standby may still have the data of an earlier pairing.
        holds::note_gap(data, unix_ms);
    }
    Ok(())
}

fn heard(data: &mut pb::State, id: u64, step: &Heard) -> Result<(), Refusal> {
    check_addresses(&step.members)?;
    step.moment.iter().try_for_each(check_moment)?;
    let moment = step.moment.clone().map(|moment| as_stored(data, moment));
    let pairing =
        data.pairing.as_ref().filter(|it| (peer_cluster(it), it.id) == (step.cluster, id));
    let pairing = pairing.ok_or_else(|| {
        Refusal::new(Code::StandbyPhase, "the two products are not paired: see their status")
    })?;
    let (before, has_all_writes) = (Role::of(data), has_handed_over(pairing, step.moment.as_ref()));
    let role = match step.generation {
        Some(generation) => before.after(Event::HeardOfPrimary { generation, has_all_writes })?,
        None => before,
    };
    role.store(data);
    let pairing = get_mut(data);
    if let Some(peer) = pairing.peer.as_mut().filter(|it| it.is_direct && !step.members.is_empty())
    {
        peer.addresses.clone_from(&step.members);
    }
    match role.phase {
        _ if role == before => {}
        Some(Phase::Deposed) => pairing.moment = moment,
        _ => pairing.last_writes = None,
    }
    Ok(())
}

/// Whether the other product was promoted with all that clients wrote to this one. Groups without
/// slots do not count: either product may have some that the other lacks.
fn has_handed_over(pairing: &pb::Pairing, promoted: Option<&pb::Moment>) -> bool {
    let Some((own, other)) = pairing.moment.as_ref().zip(promoted) else { return false };
    let mut owners = pairing.last_writes.iter().flat_map(|it| it.positions.keys());
    own.unix_ms == other.unix_ms
        && owners.all(|it| own.positions.get(it) == other.positions.get(it))
}

fn check_moment(moment: &pb::Moment) -> Result<(), Refusal> {
    let mut ids = moment.positions.values().map(|position| &position.replication_id);
    ids.try_for_each(|id| text::check_text("replication id", id, NAME_BYTES_MAX))
}

/// Without what members of an older cluster version cannot read.
fn as_stored(data: &pb::State, moment: pb::Moment) -> pb::Moment {
    match data.version >= version::V6 {
        true => moment,
        false => pb::Moment {
            unix_ms: moment.unix_ms,
            positions: moment.positions,
            ..Default::default()
        },
    }
}

fn end_yield(data: &mut pb::State, last_writes: &pb::Moment) -> Result<(), Refusal> {
    let role = Role::of(data).after(Event::EndYield)?;
    check_moment(last_writes)?;
    admit_switchover(data)?;
    let master = |group: &pb::Group| Some((group.id, group.servers.first()?.run_id.clone()));
    let runs = data.groups.values().filter_map(master).collect();
    for group in data.groups.values_mut() {
        for (position, server) in group.servers.iter_mut().enumerate() {
            // A server that was never synced may have other data.
            if position == 0 || server.has_followed {
                server.expendable_run.clone_from(&server.run_id);
            }
        }
    }
    let last_writes = as_stored(data, last_writes.clone());
    role.store(data);
    let pairing = get_mut(data);
    (pairing.moment, pairing.runs, pairing.last_writes) = (None, runs, Some(last_writes));
    Ok(())
}

fn promote(data: &mut pb::State, Promote { is_partial }: Promote) -> Result<(), Refusal> {
    let role = Role::of(data).after(Event::Force)?;
    let was_deposed = phase(data) == Phase::Deposed;
    let has_data = get_mut(data).moment.is_some() || was_deposed;
    Refusal::unless(is_partial || has_data, Code::StandbyPhase, || {
        "the standby has no complete copy yet. With --partial, it takes writes on the data that \
         its servers have"
            .into()
    })?;
    role.store(data);
    match was_deposed {
        true => get_mut(data).moment = None,
        false => get_mut(data).is_partial |= is_partial,
    }
    Ok(())
}

/// Makes the product the primary, without what only a standby needs.
fn become_primary(data: &mut pb::State, role: Role, moment: Option<pb::Moment>) {
    let pb::Pairing { peer, advertised, releases, .. } = std::mem::take(get_mut(data));
    data.pairing = Some(pb::Pairing { peer, advertised, moment, releases, ..Default::default() });
    holds::begin(data);
    role.store(data);
}

fn promoted(data: &mut pb::State, step: &Promoted) -> Result<(), Refusal> {
    let role = Role::of(data).after(Event::Promoted)?;
    mirror::apply_pending(data)?;
    for address in step.masters.keys() {
        mirror::put_first(data, address)?;
    }
    if data.version >= version::V6 {
        mirror::secure_leftovers(data, &step.outdated);
    }
    // The masters then have all that a server can have which has missed the promotion.
    let (epoch, covers_all) = (data.epoch + 1, step.is_exact && data.version >= version::V6);
    for group in data.groups.values_mut() {
        (group.failover_epoch, group.stranded) = (epoch, false);
        group.sweeps.clear();
        for (position, server) in group.servers.iter_mut().enumerate() {
            let pb::Server { address, datacenter, replica_reads, acknowledged, .. } =
                server.clone();
            let run = step.masters.get(&address).or_else(|| step.replicas.get(&address));
            run.iter().try_for_each(|run| identity::check_run(&address, run))?;
            let in_step = position > 0 && step.in_step.contains(&address);
            *server = pb::Server {
                run_id: run.unwrap_or(&server.run_id).clone(),
                errors: server.errors,
                incomplete: position > 0 && server.incomplete,
                announces: server.announces,
                in_step,
                has_followed: in_step,
                has_missed_promotion: covers_all && position > 0 && run.is_none(),
                address,
                datacenter,
                replica_reads,
                acknowledged,
                ..pb::Server::default()
            };
        }
    }
    // Without a moment, the former primary keeps its data.
    let moment = get_mut(data).moment.take().filter(|_| step.is_exact);
    become_primary(data, role, moment);
    for (address, run_id) in &step.replicas {
        if groups::find(data, address).is_some() {
            // A server that cannot be synced must not hold up the promotion. `status` names it.
            let begin = pb::GroupSyncBegin {
                address: address.clone(),
                run_id: run_id.clone(),
                saves_data: false,
            };
            let _ = sync::begin(data, &begin);
        }
    }
    Ok(())
}

/// Corrects the role in a state that is restored from a backup.
pub(crate) fn restore(data: &mut pb::State, check: Option<&pb::RestoreCheck>) {
    if !is_standby(data) {
        return;
    }
    let mut was_promoted = false;
    for group in data.groups.values_mut() {
        for server in &mut group.servers {
            // It may have taken writes since.
            server.expendable_run.clear();
            // A standby admits no master.
            let marks = check.and_then(|check| check.servers.get(&server.address));
            was_promoted |= marks.is_some_and(|it| it.is_master && it.admitted_for == group.id);
        }
    }
    if was_promoted {
        let is_counted = phase(data) == Phase::Promoting;
        let role = Role::of(data);
        let generation = role.generation + if is_counted { 0 } else { SWITCHOVER_GENERATIONS };
        let role = Role { phase: Some(Phase::Primary), hands_over: false, generation, ..role };
        become_primary(data, role, None);
    }
}

/// See [`crate::invariants`].
pub(crate) fn check(data: &pb::State) -> Result<(), String> {
    let Some(pairing) = &data.pairing else { return Ok(()) };
    let is_sound = data.version >= version::V5
        && Phase::try_from(pairing.phase).is_ok()
        && pairing.peer.is_some()
        && pairing.id <= data.pairing_id_last
        && pairing.pending.as_ref().is_none_or(|it| mirror::check_layout(it).is_ok());
    if is_sound { Ok(()) } else { Err("its pairing with another product".into()) }
}
