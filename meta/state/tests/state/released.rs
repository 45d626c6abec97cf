//! A committed log entry means the same for ever.
//!
//! `released/` has a log for each released cluster version: what the tests of that release applied,
//! with the outcome, the topology and the snapshot that its rules gave after each command. If this
//! test fails, a released rule has changed. Do not record the log again: make the new rule depend
//! on the cluster version, see `version.rs`.
//!
//! `scripts/record-logs.sh` makes the log of a new release.

use std::path::Path;
use std::process::Command;

use codis_proto::meta::v1 as pb;
use codis_state::version::V4;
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
    assert!(commands.len() >= 5 && commands.iter().all(|count| *count > 2000), "{commands:?}");
}

#[test]
fn no_setting_joins_a_released_version() {
    let specs = codis_state::settings::SPECS;
    let counts =
        [1, 2, 3, 4, 5].map(|version| specs.iter().filter(|it| it.since == version).count());
    assert_eq!(counts, [20, 5, 1, 5, 1], "members of that release would refuse a new one");
}

#[test]
fn raising_the_version_changes_no_route_and_no_setting() {
    let change = Some(Change::VersionRaise(pb::VersionRaise {}));
    let raise = pb::Command { version: VERSION, change, ..Default::default() };
    let settings = |state: &State| {
        let value = |spec: codis_state::settings::Spec| {
            codis_state::settings::text(state.data(), spec.setting).to_owned()
        };
        codis_state::settings::SPECS.map(value)
    };
    for path in logs() {
        let (mut seen, mut raised, mut is_older) = (0, 0, false);
        replay(&path, |before| {
            seen += 1;
            is_older = before.version() < VERSION;
            if seen % codis_testbed::sized(23, 7) != 0 || !is_older {
                return;
            }
            let mut after = State::from_snapshot(&before.snapshot()).unwrap();
            after.apply_command(u64::MAX, &raise);
            if !before.may_raise() {
                return assert!(after.snapshot() == before.snapshot());
            }
            raised += 1;
            assert_eq!(after.version(), VERSION);
            assert_eq!(invariants::check(after.data()), Ok(()));
            assert_eq!(*after.topology(), topology::of(after.data()));
            assert_eq!(settings(&after), settings(before));
            let fails_over = after.topology().groups.iter().any(|group| group.failing_over);
            if before.version() > V4 || before.version() == V4 && !fails_over {
                let mut expected = before.topology().clone();
                if let Some(rules) = &mut expected.rules {
                    (rules.checks_functions, expected.epoch) = (true, expected.epoch + 1);
                    rules.compatibility = before.version();
                }
                for (group, after) in expected.groups.iter_mut().zip(&after.topology().groups) {
                    group.copies.clone_from(&after.copies);
                }
                return assert_eq!(*after.topology(), expected);
            }
            // Proxies only learn of rules, run ids, failovers and copies. One epoch begins.
            let report = pb::ScriptKeys::Report.into();
            let rules = (!before.topology().groups.is_empty())
                .then(|| after.topology().rules.unwrap_or_default())
                .map(|rules| pb::ProxyRules { script_keys: report, compatibility: V4, ..rules });
            let epoch = before.epoch() + u64::from(rules.is_some());
            let mut groups = before.topology().groups.clone();
            for (group, after) in groups.iter_mut().zip(&after.topology().groups) {
                group.failing_over = after.failing_over;
                group.copies.clone_from(&after.copies);
                group.run_id.clone_from(&before.data().groups[&group.id].servers[0].run_id);
            }
            assert_eq!(
                *after.topology(),
                pb::Topology { epoch, moves: None, rules, groups, ..before.topology().clone() }
            );
        });
        assert!(
            raised > codis_testbed::sized(30, 100) || !is_older,
            "{raised} states of {}",
            path.display()
        );
    }
}
