//! What holds while a group has an older cluster version, and when that rises.

use codis_problems::reason;
use codis_proto::meta::v1 as pb;
use codis_state::migration::settings::groups_that_need_outside_replicas;
use codis_state::settings::{self, Setting};
use codis_state::version::{PREVIOUS, V1, V2, V3, V4};
use codis_state::{State, VERSION};
use pb::RefusalCode as Code;
use pb::SlotStep as Step;
use pb::command::Change;
use pb::outcome::Result as Answer;
use prost::Message as _;

use crate::changes::*;

/// A state whose log an older release has begun.
struct Group {
    state: State,
    index: u64,
}

impl Group {
    /// Of version 1, with all slots on group 1, and an empty group 2.
    fn of_v1() -> Self {
        let mut old = Self { state: State::new(), index: 0 };
        let servers = [server(1, "a:1"), server(1, "a:2"), server(2, "b:1")];
        for change in [product("demo"), group(1), group(2)].into_iter().chain(servers) {
            old.old(change).unwrap();
        }
        old.old(assign(0, 1023, 1)).unwrap();
        old
    }

    /// Of a later version, with all slots on group 1, which has one replica.
    fn of_version(version: u32) -> Self {
        let mut old = Self { state: State::new(), index: 0 };
        let servers = [server(1, "a:1"), server(1, "a:2")];
        for change in
            [product("demo"), group(1)].into_iter().chain(servers).chain([assign(0, 1023, 1)])
        {
            old.apply(&pb::Command { version, ..command(change) }).unwrap();
        }
        old
    }

    /// Of version 1, with slots 0 and 1 migrating to group 2. Returns the epoch of that phase too.
    fn migrating() -> (Self, u64) {
        let mut old = Self::of_v1();
        old.old(action(0, 1, 2)).unwrap();
        let barrier = old.old(step(&[0, 1], Step::Prepare, 0, "")).unwrap();
        let since = old.old(step(&[0, 1], Step::Migrate, barrier, "")).unwrap();
        (old, since)
    }

    /// Applies a change as an older release proposes it. Returns the epoch.
    fn old(&mut self, change: Change) -> Result<u64, Code> {
        self.apply(&command(change))
    }

    /// The same as this release proposes it.
    fn newest(&mut self, change: Change) -> Result<u64, Code> {
        let mut command = command(change);
        self.state.stamp(&mut command).map_err(|refusal| refusal.code)?;
        self.apply(&command)
    }

    fn raise(&mut self) -> Result<u64, Code> {
        self.newest(Change::VersionRaise(pb::VersionRaise::default()))
    }

    fn apply(&mut self, command: &pb::Command) -> Result<u64, Code> {
        self.index += 1;
        let outcome = self.state.apply_command(self.index, command);
        match outcome.result {
            Some(Answer::Refused(refused)) => Err(refused.code()),
            _ => Ok(outcome.epoch),
        }
    }

    fn stored(&self) -> pb::State {
        pb::State::decode(self.state.snapshot().as_slice()).unwrap()
    }
}

fn command(change: Change) -> pb::Command {
    pb::Command { version: 1, time_unix_ms: 1000, change: Some(change), ..Default::default() }
}

#[test]
fn the_command_that_creates_the_product_decides_the_version() {
    let Change::ProductCreate(create) = product("demo") else { unreachable!() };
    let placement = vec![pb::PlacementRule {
        database: None,
        keys: "a*".into(),
        tag: "a".into(),
        whole: false,
    }];
    let of_v2 = Change::ProductCreate(pb::ProductCreate { placement, ..create });
    let bare = || Group { state: State::new(), index: 0 };
    let (mut first, mut second, mut newest) = (bare(), bare(), bare());
    first.old(product("demo")).unwrap();
    second.old(of_v2.clone()).unwrap();
    newest.newest(of_v2).unwrap();
    for (group, version, stored) in [(first, V1, 1), (second, V2, 1), (newest, VERSION, VERSION)] {
        assert_eq!((group.state.version(), group.stored().version), (version, stored));
        assert_eq!(State::from_snapshot(&group.state.snapshot()).unwrap().version(), version);
    }
}

#[test]
fn a_state_before_the_previous_version_needs_the_migration() {
    assert!(!State::new().needs_migration());
    assert!(!Group::of_version(PREVIOUS).state.needs_migration());
    for mut old in [Group::of_v1(), Group::of_version(PREVIOUS - 1)] {
        assert!(old.state.needs_migration());
        old.raise().unwrap();
        assert!(!old.state.needs_migration() && codis_state::is_upgraded(old.state.data()));
    }
}

#[test]
fn a_proxy_of_the_previous_release_is_refused_after_the_upgrade_and_an_older_one_at_once() {
    let register = |protocol| {
        Change::ProxyRegister(pb::ProxyRegister { protocol, ..registration("p", 1, 5, 0) })
    };
    let mut group = Group::of_version(PREVIOUS);
    let refusal = group.state.stamp(&mut command(register(PREVIOUS - 1))).unwrap_err();
    assert_eq!(refusal.code, Code::ProxyTooOld);
    assert!(refusal.message.contains("stop all members and proxies"), "{}", refusal.message);
    group.newest(register(PREVIOUS)).unwrap();
    group.raise().unwrap();
    assert_eq!(group.newest(register(PREVIOUS)), Err(Code::ProxyTooOld));
    // The member that proposes it may not know yet that the version has risen.
    let late = pb::Command { version: PREVIOUS, ..command(register(PREVIOUS)) };
    assert_eq!(group.apply(&late), Err(Code::ProxyTooOld));
    group.newest(register(VERSION)).unwrap();
}

#[test]
fn a_reason_is_stored_as_text_until_the_upgrade_has_finished_and_then_as_a_code() {
    let mut group = Group::of_version(PREVIOUS);
    let why = reason!(Silent { server: "a:2", reason: reason!(ConnectionRefused {}) });
    let abort = |group: &mut Group| {
        let epoch = group.newest(promote(1, "a:2")).unwrap();
        let reason_code = Some(why.clone().into());
        let abort = pb::GroupPromoteAbort { group: 1, epoch, reason_code, ..Default::default() };
        group.newest(Change::GroupPromoteAbort(abort)).unwrap();
        let failure = group.state.data().groups[&1].promotion_failure_code.as_ref();
        assert!(codis_state::reasons::is_stored(failure, Some(&why)));
        group.stored().groups.remove(&1).unwrap()
    };
    let text = "a:2 does not answer (connection refused)";
    let stored = abort(&mut group);
    assert_eq!((&*stored.promotion_failure, stored.promotion_failure_code), (text, None));
    group.raise().unwrap();
    assert_eq!(group.stored().groups[&1].promotion_failure_code, code(text));
    let stored = abort(&mut group);
    assert_eq!(stored.promotion_failure, "");
    assert_eq!(stored.promotion_failure_code.text(), text);
    assert_eq!(stored.promotion_failure_code.unwrap().code, "reason.Silent");
}

#[test]
fn changes_and_settings_that_older_members_lack_wait_for_the_version() {
    let mut old = Group::of_v1();
    assert_eq!(old.newest(failover(1, "a:2")), Err(Code::Malformed));
    assert_eq!(old.newest(set(&[("write_acks", "1")])), Err(Code::SettingUnknown));
    old.raise().unwrap();
    old.newest(set(&[("write_acks", "1")])).unwrap();
    old.newest(failover(1, "a:2")).unwrap();
}

#[test]
fn a_change_that_is_tried_before_the_product_exists_does_not_blame_the_version() {
    let refusal = State::new().after(&set(&[("failover_after", "1m")])).unwrap_err();
    assert_eq!(refusal.code, Code::NoProduct);
}

#[test]
fn what_the_third_release_lacks_waits_for_version_4() {
    let mut old = Group { state: State::new(), index: 0 };
    for change in [product("demo"), group(1), server(1, "a:1")] {
        old.apply(&pb::Command { version: V3, ..command(change) }).unwrap();
    }
    let spare = Change::SpareAdd(pb::SpareAdd { address: "b:1".into(), ..Default::default() });
    assert_eq!(old.newest(spare.clone()), Err(Code::UnsupportedVersion));
    assert_eq!(old.newest(set(&[("replace_after", "1m")])), Err(Code::SettingUnknown));
    assert_eq!(old.state.topology().rules, None);
    old.raise().unwrap();
    old.newest(spare).unwrap();
    old.newest(set(&[("replace_after", "1m")])).unwrap();
    assert!(old.state.topology().rules.is_some());
}

#[test]
fn the_migration_queues_a_move_at_its_barrier_again_because_it_has_copied_no_key() {
    let mut old = Group::of_v1();
    old.old(action(0, 0, 2)).unwrap();
    old.old(step(&[0], Step::Prepare, 0, "")).unwrap();
    let raise = command(Change::VersionRaise(pb::VersionRaise::default()));
    assert_eq!(old.apply(&pb::Command { version: PREVIOUS, ..raise }), Err(Code::SlotBusy));
    old.raise().unwrap();
    let slot = &old.state.data().slots[0];
    let phase = slot.action.as_ref().and_then(|action| action.phase);
    assert!(slot.group == 1 && matches!(phase, Some(pb::slot_action::Phase::Pending(_))));
}

#[test]
fn a_migrating_slot_can_only_be_completed_after_the_version_has_risen() {
    let (mut old, since) = Group::migrating();
    assert_eq!(old.raise(), Ok(since + 1), "proxies get their rules");
    assert_eq!(old.newest(cancel(0, 5)), Err(Code::ActionPhase));
    for wrong in [Step::Copy, Step::GiveUp, Step::Prepare, Step::RollBack] {
        assert_eq!(old.newest(step(&[0], wrong, since, "no")), Err(Code::ActionPhase));
    }
    old.newest(step(&[0, 1], Step::Done, since, "")).unwrap();
    assert_eq!(old.state.data().slots[1].group, 2);
}

#[test]
fn a_backup_of_version_1_keeps_its_migrating_slots_and_gets_todays_defaults() {
    let (old, since) = Group::migrating();
    let mut new = Group { state: State::new(), index: 0 };
    new.newest(product("demo")).unwrap();
    new.newest(restore(&old.stored())).unwrap();
    let data = new.state.data();
    assert_eq!(codis_state::actions::migrating_since(&data.slots[0]), Some(since));
    assert_eq!((data.version, data.has_served), (VERSION, true));
    assert_eq!(data.settings, [].into());
}

#[test]
fn a_log_that_the_second_release_has_continued_is_read_as_that_release_read_it() {
    let (mut old, since) = Group::migrating();
    old.old(step(&[0], Step::Done, since, "")).unwrap();
    old.old(member(1)).unwrap();
    assert_eq!((old.state.version(), old.state.data().slots[0].group), (V1, 2));
    old.old(seen(&[("a:1", "run")])).unwrap();
    assert_eq!((old.state.version(), old.state.data().slots[0].group), (V2, 1));
    assert_eq!(old.state.undone_moves(), [(0, 2), (1, 2)].into());

    // The snapshot after the migration has them, until a slot is on its target again.
    old.raise().unwrap();
    old.state = State::from_snapshot(&old.state.snapshot()).unwrap();
    assert_eq!(old.state.undone_moves(), [(0, 2), (1, 2)].into());
    old.newest(cancel(0, 1023)).unwrap();
    for group in [2, 1] {
        old.newest(offline(0, 0)).unwrap();
        old.newest(assign(0, 0, group)).unwrap();
        assert_eq!(old.state.undone_moves(), [(1, 2)].into());
    }
}

#[test]
fn the_upgrade_drops_removed_settings_with_one_line_each_and_brings_todays_defaults() {
    let mut group = Group::of_version(PREVIOUS);
    let old = [("compatibility", "0.4"), ("migration_batch_time", "1ms"), ("failover_after", "5s")];
    group.newest(set(&old)).unwrap();
    let values = |group: &Group| {
        [Setting::FailoverAfter, Setting::FailoverBusyWait]
            .map(|setting| settings::text(group.state.data(), setting).to_owned())
    };
    assert_eq!(values(&group), ["5s", "30s"]);
    let raise = command(Change::VersionRaise(pb::VersionRaise::default()));
    let notes = group.state.migration_notes(&pb::Command { version: VERSION, ..raise });
    assert_eq!(
        notes,
        [
            "compatibility = \"0.4\" is skipped, because this setting has been removed",
            "migration_batch_time = \"1ms\" is skipped, because this setting has been removed",
            "failover_busy_wait changes from 30s to 10s, which is its default now",
            "write_acks changes from 0 to auto, which is its default now",
            "scripts that use keys of other servers are refused from now on",
        ]
    );
    group.raise().unwrap();
    assert_eq!(values(&group), ["5s", "10s"]);
    assert_eq!(Vec::from_iter(group.stored().settings.into_keys()), ["failover_after"]);
    assert_eq!(group.newest(set(&old)), Err(Code::SettingUnknown));
}

#[test]
fn the_upgrade_lowers_write_acks_only_where_it_has_counted_replicas_outside_the_group() {
    for (version, compatibility, acks, expected) in [
        (V4, "", "2", 1),
        (PREVIOUS, "0.4", "2", 1),
        (PREVIOUS, "0.4", "1", 1),
        (PREVIOUS, "0.5", "2", 2),
        (PREVIOUS, "", "2", 2),
    ] {
        let mut group = Group::of_version(version);
        group.newest(set(&[("write_acks", acks)])).unwrap();
        if !compatibility.is_empty() {
            group.newest(set(&[("compatibility", compatibility)])).unwrap();
        }
        group.raise().unwrap();
        assert_eq!(
            group.state.topology().groups[0].write_acks,
            expected,
            "{version} {compatibility}"
        );
    }
}

#[test]
fn the_upgrade_makes_replicas_in_step_members_only_if_they_have_confirmed_writes() {
    use codis_state::in_sync::{self, Membership};
    for (acks, expected) in [("0", Membership::Joining), ("1", Membership::Member)] {
        let mut group = Group::of_version(PREVIOUS);
        assert_eq!(group.newest(set(&[("write_acks", "auto")])), Err(Code::SettingInvalid));
        group.newest(set(&[("write_acks", acks), ("failover_max_lag", "5s")])).unwrap();
        group.newest(steps(&[("a:2", true)])).unwrap();
        assert_eq!(group.state.topology().groups[0].write_acks.to_string(), acks);
        group.raise().unwrap();
        let data = group.state.data();
        assert_eq!(in_sync::membership(&in_sync::of(data, &data.groups[&1]), "a:2"), expected);
        assert_eq!(in_sync::awaited_acks(data, &data.groups[&1]), 1);
    }
}

#[test]
fn the_upgrade_waits_while_an_outside_replica_may_stand_in_for_one_that_is_down() {
    let mut group = Group::of_version(PREVIOUS);
    group.newest(set(&[("write_acks", "1")])).unwrap();
    assert_eq!(groups_that_need_outside_replicas(group.state.data()), [0; 0]);
    group.newest(set(&[("compatibility", "0.4")])).unwrap();
    assert_eq!(groups_that_need_outside_replicas(group.state.data()), [1]);
    let in_step = [("a:2".to_owned(), true)].into();
    group.newest(Change::ServersSeen(pb::ServersSeen { in_step, ..Default::default() })).unwrap();
    assert_eq!(groups_that_need_outside_replicas(group.state.data()), [0; 0]);
}
