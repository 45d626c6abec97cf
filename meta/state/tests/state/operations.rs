//! The rules of the state do what the table of operations says, and the reference has that table.

use codis_proto::meta::v1 as pb;
use codis_state::operations::table::{self, Overlap, Verdict};
use codis_state::operations::{self, Kind, Phase, Wanted};
use pb::command::Change;
use pb::import_change::Step::{Begin, Interrupt};
use pb::pairing_change::{Empty, Step};
use pb::{PlacementStep, PromoteStep, SlotStep};

use crate::changes::*;
use crate::cluster::{Cluster, address};

fn pairing(step: Step) -> Change {
    Change::PairingChange(pb::PairingChange { step: Some(step), pairing_id: 0 })
}

fn advance_rules(cluster: &mut Cluster, step: PlacementStep, phase_epoch: u64) -> u64 {
    let (step, rules) = (step.into(), vec![rule("a:*")]);
    let advance = pb::PlacementAdvance { step, phase_epoch, rules, ..Default::default() };
    cluster.ok(Change::PlacementAdvance(advance))
}

/// Group 1 has slot 0, and group 2 has slot 1. The operation concerns group 1 and slot 0.
fn with_operation(kind: Kind, phase: Phase) -> Cluster {
    let mut cluster = Cluster::with_groups(2);
    let peer = pb::Peer { product: "other".into(), cluster: 5, ..Default::default() };
    for change in [assign(0, 0, 1), assign(1, 1, 2), pairing(Step::Accept(peer))] {
        cluster.ok(change);
    }
    match kind {
        Kind::Promotion | Kind::Failover => {
            let begin = if kind == Kind::Promotion { promote } else { failover };
            let epoch = cluster.ok(begin(1, &address(1, 2)));
            if phase == Phase::Finishing {
                cluster.fence();
                cluster.ok(promote_step(1, epoch, PromoteStep::Prepared));
                cluster.ok(promote_step(1, epoch, PromoteStep::Finished));
            }
        }
        Kind::Sync => {
            cluster.ok(sync(&address(1, 2)));
            if phase == Phase::Running {
                cluster.ok(sync_run(&address(1, 2), 1));
            }
        }
        Kind::Move | Kind::Sweep => {
            cluster.ok(action(0, 0, 2));
            let steps = [(Phase::Running, SlotStep::Copy), (Phase::AtBarrier, SlotStep::Prepare)];
            for (_, next) in steps.into_iter().filter(|(from, _)| phase >= *from) {
                cluster.ok(step(&[0], next, 0, ""));
            }
            if kind == Kind::Sweep {
                cluster.ok(cancel(0, 0));
            }
        }
        Kind::Rules | Kind::RulesSweep => {
            cluster.ok(add_rule("a:*"));
            let steps =
                [(Phase::Running, PlacementStep::Copy), (Phase::AtBarrier, PlacementStep::Prepare)];
            for (_, next) in steps.into_iter().filter(|(from, _)| phase >= *from) {
                advance_rules(&mut cluster, next, 0);
            }
            if kind == Kind::RulesSweep {
                cluster.ok(Change::PlacementEdit(pb::PlacementEdit::default()));
            }
        }
        Kind::Plan => drop(cluster.ok(goal(pb::Goal::default()))),
        Kind::Recovery => {
            let backup = Some(cluster.state.data().clone());
            cluster = Cluster::with_groups(0);
            cluster.ok(Change::StateRestore(pb::StateRestore {
                backup,
                check: Some(Default::default()),
            }));
        }
        Kind::Switchover => drop(cluster.ok(pairing(Step::BeginYield(Empty {})))),
        Kind::Backup => {
            if phase == Phase::Queued {
                cluster.ok(import(Begin, 8, &["other:*"]));
            }
            cluster.ok(backup(1));
        }
        Kind::Maintenance => drop(cluster.ok(maintenance(&address(1, 3), 60))),
        Kind::Import | Kind::Restore => {
            let token = if kind == Kind::Import { 1 } else { 2 };
            cluster.ok(import(Begin, token, &[]));
            if phase == Phase::Interrupted {
                cluster.ok(import(Interrupt, token, &[]));
            }
        }
    }
    let running = operations::running(cluster.state.data());
    assert!(running.iter().any(|it| (it.kind, it.phase) == (kind, phase)), "{running:?}");
    cluster
}

/// A change that overlaps with the operations above.
fn change(wanted: Wanted) -> Change {
    match wanted {
        Wanted::Servers => server(1, "10.0.9.9:6379"),
        Wanted::Promotion => promote(1, &address(1, 3)),
        Wanted::Failover => failover(1, &address(1, 3)),
        Wanted::Sync => sync(&address(1, 3)),
        Wanted::Assign => assign(0, 0, 1),
        Wanted::Offline => offline(0, 0),
        Wanted::Move => planned(&[(0, 1, 2)]),
        Wanted::Drain => drain(2, &[(1, 2, 1)]),
        Wanted::Sweep => Change::SweepsUndone(pb::SweepsUndone { group: 1, number: 0 }),
        Wanted::Rules => add_rule("b:*"),
        Wanted::Settings => set(&[("write_acks", "1")]),
        Wanted::Access => sentinel("10.0.9.9:26379"),
        Wanted::Plan => goal(pb::Goal::default()),
        Wanted::Switchover => pairing(Step::BeginYield(Empty {})),
        Wanted::Backup => backup(2),
        Wanted::Import => import(Begin, 3, &["key:*"]),
        Wanted::Restore => import(Begin, 4, &["key:*"]),
        Wanted::Maintenance => maintenance(&address(1, 2), 60),
    }
}

#[test]
fn each_pair_is_refused_in_the_operations_name_exactly_if_the_table_says_so() {
    for (kind, _, phases) in Kind::ALL {
        for phase in *phases {
            let cluster = with_operation(*kind, *phase);
            let running = operations::running(cluster.state.data());
            let name = running.iter().find(|it| it.kind == *kind).unwrap().name();
            for (wanted, _) in Wanted::ALL {
                let pair = format!("{wanted:?} beside {kind:?} {phase:?}");
                let verdict = table::rule(*wanted, *kind, *phase).verdict;
                let refusal = cluster.state.after(&change(*wanted)).err().map(|it| it.message);
                // A restore waits in its command, which repeats the change.
                if verdict == Verdict::Refused
                    || (verdict, *wanted) == (Verdict::Waits, Wanted::Restore)
                {
                    let name = codis_problems::english(&name);
                    assert!(
                        refusal.as_ref().is_some_and(|it| it.contains(&name)),
                        "{pair}: {refusal:?}"
                    );
                } else if (*wanted, *kind) != (Wanted::Switchover, Kind::Switchover) {
                    assert_eq!(refusal, None, "{pair}");
                }
            }
        }
    }
}

#[test]
fn a_failover_waits_for_nothing() {
    for (kind, _, phases) in Kind::ALL {
        let mut verdicts =
            phases.iter().map(|it| table::rule(Wanted::Failover, *kind, *it).verdict);
        let is_change_of_master = matches!(kind, Kind::Promotion | Kind::Failover);
        assert!(
            is_change_of_master || verdicts.all(|it| matches!(it, Verdict::Runs | Verdict::Amends))
        );
    }
}

#[test]
fn a_queued_move_and_a_queued_rule_name_what_they_wait_for_and_not_each_other_in_a_circle() {
    let mut cluster = with_operation(Kind::Move, Phase::Running);
    cluster.ok(add_rule("a:*"));
    cluster.ok(action(1, 1, 1));
    let (data, running) = (cluster.state.data(), operations::running(cluster.state.data()));
    let waits = running.iter().map(|it| {
        let awaited = it.awaited((data, &running)).map(|other| (other.kind, other.phase));
        ((it.kind, it.phase), Vec::from_iter(awaited))
    });
    let [queued, copying, rules] =
        [(Kind::Move, Phase::Queued), (Kind::Move, Phase::Running), (Kind::Rules, Phase::Queued)];
    assert_eq!(
        Vec::from_iter(waits),
        [(queued, vec![rules]), (copying, vec![]), (rules, vec![copying])]
    );
}

/// The operations that give a change this verdict, with their conditions.
fn cell(wanted: Wanted, verdict: Verdict) -> String {
    let one = |(kind, name, phases): &(Kind, &str, &[Phase])| {
        let rules = phases.iter().map(|phase| (phase.name(), table::rule(wanted, *kind, *phase)));
        let found = Vec::from_iter(rules.filter(|(_, rule)| rule.verdict == verdict));
        let overlap = match found.first()?.1.overlap {
            Overlap::Product => None,
            Overlap::Group => Some("same group".to_owned()),
            Overlap::Slot => Some("same slot".to_owned()),
            Overlap::Server => Some("same server".to_owned()),
            Overlap::Key => Some("same keys".to_owned()),
        };
        let names = Vec::from_iter(found.iter().map(|(name, _)| *name)).join(" or ");
        let conditions = (found.len() < phases.len()).then_some(names).into_iter().chain(overlap);
        Some(match Vec::from_iter(conditions).join(", ") {
            conditions if conditions.is_empty() => format!("`{name}`"),
            conditions => format!("`{name}` ({conditions})"),
        })
    };
    Vec::from_iter(Kind::ALL.iter().filter_map(one)).join(", ")
}

#[test]
fn the_page_of_operations_has_every_kind_and_every_pair() {
    const HEAD: &str = "| Change | Waits for | Changes | Is refused by |\n|---|---|---|---|\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/operations.md");
    let page = std::fs::read_to_string(path).unwrap();
    let mut wanted = page.split(HEAD).next().unwrap().to_owned() + HEAD;
    for (place, (change, commands)) in Wanted::ALL.iter().enumerate() {
        assert_eq!(*change as usize, place);
        let cells = [Verdict::Waits, Verdict::Amends, Verdict::Refused].map(|it| cell(*change, it));
        wanted += &format!("| {commands} | {} |\n", cells.join(" | "));
    }
    for (place, (kind, name, phases)) in Kind::ALL.iter().enumerate() {
        assert_eq!(*kind as usize, place);
        let phases = Vec::from_iter(phases.iter().map(|phase| phase.name())).join(", ");
        assert!(page.contains(&format!("| `{name}` | {phases} |")), "{name}");
    }
    if std::env::var_os("CODIS_WRITE_OPERATIONS").is_some() {
        return std::fs::write(path, wanted).unwrap();
    }
    assert_eq!(page, wanted, "run `make operations`");
}

#[test]
fn a_plan_is_made_again_if_one_of_its_servers_has_joined_another_group() {
    let mut cluster = Cluster::with_groups(2);
    let join = |group| pb::goal::Join { address: address(1, 2), group };
    let plan = |group| goal(pb::Goal { joins: vec![join(group)], ..Default::default() });
    cluster.refused(pb::RefusalCode::EpochConflict, plan(2));
    cluster.ok(plan(1));
}

#[test]
fn the_time_limit_of_a_maintenance_does_not_end_a_prolonged_one() {
    let (mut cluster, machine) = (Cluster::with_groups(1), address(1, 2));
    let expiry = |cluster: &Cluster| {
        let until_unix_ms = cluster.state.data().maintenances[&machine].until_unix_ms;
        Change::MaintenanceEnd(pb::MaintenanceEnd { machine: machine.clone(), until_unix_ms })
    };
    for seconds in [0, u64::MAX] {
        cluster.refused(pb::RefusalCode::InvalidValue, maintenance(&machine, seconds));
    }
    cluster.ok(maintenance(&machine, 60));
    let first = expiry(&cluster);
    cluster.ok(maintenance(&machine, 3600));
    cluster.ok(first);
    cluster.refused(pb::RefusalCode::MaintenanceUnderWay, promote(1, &machine));
    cluster.ok(expiry(&cluster));
    cluster.ok(promote(1, &machine));
}
