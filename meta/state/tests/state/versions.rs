//! What holds while a group has an older cluster version, and when that rises.

use codis_proto::meta::v1 as pb;
use codis_state::placement::{Placement, whole_database};
use codis_state::version::{V1, V2, V3};
use codis_state::{State, UndoneMove, VERSION};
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

    /// The same, with slots 0 and 1 migrating to group 2. Returns the epoch of that phase too.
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
        self.newest(Change::VersionRaise(pb::VersionRaise {}))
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
fn no_older_member_or_proxy_takes_a_whole_database_for_another_rule() {
    let mut group = Group { state: State::new(), index: 0 };
    let add = vec![whole_database(1)];
    let edit = Change::PlacementEdit(pb::PlacementEdit { add, ..Default::default() });
    group.old(product("demo")).unwrap();
    assert_eq!(group.newest(edit.clone()), Err(Code::UnsupportedVersion));
    group.raise().unwrap();
    group.newest(edit).unwrap();

    let mut rules = group.state.topology().placement.clone();
    assert!(Placement::of(&rules).unwrap().of_whole(1).is_some());
    rules[0].whole = false;
    assert!(Placement::of(&rules).is_err(), "so an older proxy reads it");
    let old = pb::ProxyRegister { product: "demo".into(), protocol: 4, ..Default::default() };
    assert_eq!(group.newest(Change::ProxyRegister(old)), Err(Code::ProxyTooOld));
}

#[test]
fn changes_and_settings_that_older_members_lack_wait_for_the_version() {
    let mut old = Group::of_v1();
    assert_eq!(old.newest(failover(1, "a:2")), Err(Code::UnsupportedVersion));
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
    assert_eq!(old.newest(set(&[("script_keys", "off")])), Err(Code::SettingUnknown));
    assert_eq!(old.state.topology().rules, None);
    old.raise().unwrap();
    old.newest(spare).unwrap();
    old.newest(set(&[("script_keys", "off")])).unwrap();
    assert!(old.state.topology().rules.is_some());
}

#[test]
fn this_release_stores_under_version_1_what_that_release_would_store() {
    let (mut old, mut mixed) = (Group::of_v1(), Group::of_v1());
    let register = |process| {
        let proxy = registration("p", 1, process, 0);
        Change::ProxyRegister(pb::ProxyRegister { start_unix_ms: 77, ..proxy })
    };
    let stopped = pb::ProxyOffline { token: "p".into(), stopped: true, ..Default::default() };
    old.old(server(2, "b:2")).unwrap();
    old.old(register(0)).unwrap();
    old.old(Change::ProxyOffline(pb::ProxyOffline { start_unix_ms: 77, ..stopped })).unwrap();
    mixed.newest(server_in_run(2, "b:2", "run")).unwrap();
    mixed.newest(register(5)).unwrap();
    mixed.newest(gone("p", 77, true)).unwrap();
    assert_eq!(mixed.stored(), old.stored());
}

#[test]
fn the_version_does_not_rise_at_a_barrier_of_the_old_rules() {
    let mut old = Group::of_v1();
    let epoch = old.old(promote(1, "a:2")).unwrap();
    assert_eq!(old.raise(), Err(Code::PromotionUnderWay));
    old.old(promote_abort(1, epoch, "late")).unwrap();
    old.old(action(0, 0, 2)).unwrap();
    old.old(step(&[0], Step::Prepare, 0, "")).unwrap();
    assert_eq!(old.raise(), Err(Code::SlotBusy));
    assert_eq!(old.state.version(), V1);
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
fn a_backup_of_version_1_keeps_its_migrating_slots_and_its_settings() {
    let (old, since) = Group::migrating();
    let mut new = Group { state: State::new(), index: 0 };
    new.newest(product("demo")).unwrap();
    new.newest(restore(&old.stored())).unwrap();
    let data = new.state.data();
    assert_eq!(codis_state::actions::migrating_since(&data.slots[0]), Some(since));
    assert_eq!((data.version, data.has_served), (VERSION, true));
    assert_eq!(data.settings["migration_async_numkeys"], "500");
}

#[test]
fn a_proxy_that_cannot_read_sealed_fences_is_refused_once_the_version_has_risen() {
    let mut old = Group::of_v1();
    let first = pb::ProxyRegister { protocol: 1, ..registration("p", 1, 0, 0) };
    old.newest(Change::ProxyRegister(first.clone())).unwrap();
    old.raise().unwrap();
    assert_eq!(old.newest(Change::ProxyRegister(first)), Err(Code::ProxyTooOld));
}

#[test]
fn a_log_that_the_second_release_has_continued_is_read_as_that_release_read_it() {
    let (mut old, since) = Group::migrating();
    old.old(step(&[0], Step::Done, since, "")).unwrap();
    old.old(member(1)).unwrap();
    assert_eq!((old.state.version(), old.state.data().slots[0].group), (V1, 2));
    old.old(seen(&[("a:1", "run")])).unwrap();
    assert_eq!((old.state.version(), old.state.data().slots[0].group), (V2, 1));
    let undone = [0, 1].map(|slot| UndoneMove { slot, moved_to: 2 });
    assert_eq!(old.state.undone_moves(), undone);
}

#[test]
fn the_default_of_a_setting_follows_the_compatibility_and_a_given_value_stays() {
    use codis_state::settings::{Setting, text};
    let mut group = Group::of_v1();
    group.raise().unwrap();
    for (name, value, expected) in [
        ("failover_after", "5s", ["0.4", "30s"]),
        ("compatibility", "0.5", ["0.5", "10s"]),
        ("failover_busy_wait", "10s", ["0.5", "10s"]),
        ("compatibility", "0.4", ["0.4", "10s"]),
        ("failover_busy_wait", "", ["0.4", "30s"]),
        ("compatibility", "", ["0.6", "10s"]),
    ] {
        let values = [(name.to_owned(), value.to_owned())].into();
        group.newest(Change::SettingsSet(pb::SettingsSet { values })).unwrap();
        group.raise().unwrap();
        let state = State::from_snapshot(&group.state.snapshot()).unwrap();
        let settings = [Setting::Compatibility, Setting::FailoverBusyWait];
        assert_eq!(settings.map(|setting| text(state.data(), setting)), expected, "{name}={value}");
    }
}
