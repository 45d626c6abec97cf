//! A committed log entry means the same for ever.
//!
//! `released/` has a log for each released cluster version: what the tests of that release applied,
//! with the outcome, the topology and the snapshot that its rules gave after each command. If this
//! test fails, a released rule has changed. Do not record the log again: keep the old rule in the
//! migration, see `version.rs`.
//!
//! `scripts/record-logs.sh` makes the log of a new release.

use std::path::Path;
use std::process::Command;

use codis_proto::meta::v1 as pb;
use codis_state::reasons::{HasReasons as _, with_texts};
use codis_state::settings::{self, SPECS};
use codis_state::version::{V1, V4};
use codis_state::{State, VERSION, invariants, topology};
use pb::command::Change;
use prost::Message as _;

use crate::recorder::result;

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// Replays a log, and calls `visit` with the state after each command. Returns how many there were.
fn replay(path: &Path, mut visit: impl FnMut(&State)) -> usize {
    let unpacked = Command::new("gzip").arg("-dc").arg(path).output().unwrap();
    assert!(unpacked.status.success(), "{} cannot be unpacked", path.display());
    let (mut state, mut commands) = (State::new(), 0);
    for (number, line) in (1..).zip(String::from_utf8(unpacked.stdout).unwrap().lines()) {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["start", snapshot] => state = State::from_snapshot(&bytes(snapshot)).unwrap(),
            [index, command, expected] => {
                let command = pb::Command::decode(bytes(command).as_slice()).unwrap();
                let outcome = state.apply_command(index.parse().unwrap(), &command);
                if state.data().product.is_empty() {
                    // Its topology may differ, because no proxy can register and see it.
                    continue;
                }
                let found = result(&outcome, state.topology(), &state.snapshot());
                assert_eq!(found, expected, "line {number} of {}: {command:?}", path.display());
                visit(&state);
                commands += 1;
            }
            _ => panic!("line {number} of {} cannot be read", path.display()),
        }
    }
    commands
}

fn logs() -> Vec<std::path::PathBuf> {
    let folder = std::env::var_os("CODIS_RELEASED_LOGS");
    let folder = folder.unwrap_or_else(|| "tests/state/released".into());
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn the_log_of_each_release_gives_the_bytes_that_the_release_gave() {
    let commands: Vec<usize> = logs().iter().map(|path| replay(path, |_| ())).collect();
    assert!(commands.len() >= 6 && commands.iter().all(|count| *count > 2000), "{commands:?}");
}

#[test]
fn raising_the_version_changes_no_route_and_only_the_defaults() {
    let change = Some(Change::VersionRaise(pb::VersionRaise::default()));
    let raise = pb::Command { version: VERSION, change, ..Default::default() };
    for path in logs() {
        let (mut seen, mut raised) = (0, 0);
        replay(&path, |before| {
            seen += 1;
            if seen % codis_testbed::sized(23, 7) != 0 || before.version() == VERSION {
                return;
            }
            let mut after = State::from_snapshot(&before.snapshot()).unwrap();
            after.apply_command(u64::MAX, &raise);
            raised += 1;
            assert_eq!(after.version(), VERSION);
            assert_eq!(invariants::check(after.data()), Ok(()));
            assert_eq!(*after.topology(), topology::of(after.data()));
            assert_eq!(State::from_snapshot(&after.snapshot()).unwrap().data(), after.data());
            assert_keeps_settings(before.data(), after.data());
            assert_keeps_routes(before, &after);
            let [old, new] = [before, &after].map(|it| with_texts(it.data().clone()));
            assert_eq!(reasons(old), reasons(new));
        });
        assert!(raised > codis_testbed::sized(30, 100), "{raised} states of {}", path.display());
    }
}

fn reasons(mut data: pb::State) -> Vec<String> {
    let mut all = Vec::new();
    data.visit(&mut |text, _| all.push(text.clone()));
    all
}

/// A value that an operator has set stays. Any other one is today's default.
fn assert_keeps_settings(before: &pb::State, after: &pb::State) {
    for spec in SPECS {
        let wanted = match before.settings.get(spec.name) {
            Some(value) => value,
            None if spec.name == "maint_notifications" && before.version >= V4 => "false",
            None => spec.default,
        };
        assert_eq!(settings::text(after, spec.setting), wanted, "{}", spec.name);
    }
}

fn assert_keeps_routes(before: &State, after: &State) {
    let (old, new) = (before.topology(), after.topology());
    assert!((old.epoch..=old.epoch + 1).contains(&new.epoch));
    assert_eq!((&old.placement, &old.users), (&new.placement, &new.users));
    let servers = |all: &pb::Topology| {
        let one = |it: &pb::TopologyGroup| (it.id, it.master.clone(), it.replicas.clone());
        Vec::from_iter(all.groups.iter().map(one))
    };
    assert_eq!(servers(old), servers(new));
    for (old, new) in old.slots.iter().zip(&new.slots) {
        match old.kind() {
            // No key has moved yet.
            pb::SlotKind::Preparing if before.version() == V1 => {
                assert_eq!((new.kind(), new.to), (pb::SlotKind::Stable, old.from));
            }
            _ => assert_eq!(old, new),
        }
    }
}
