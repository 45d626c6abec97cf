//! Runs the rules on every combination of states of two and three servers, and compares what they
//! decide with what each server really has.

mod model;

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::in_sync::Membership::{Joining, Member};
use codis_testbed::sized;
use tokio::time::Instant;

use super::act::Action;
use super::decide::Inputs;
use super::decide::choice::Successor;
use super::decide::master::decide;
use super::decide::tests::{members_in_step, seen};
use super::gate::{self, Ground, Objection, Snapshot};
use super::group::Group;
use super::memory::Memory;
use super::observe::{Facts, Health, Question, Reach};
use crate::server::{Observation, Offset};
use model::{BYTES_PER_S, END_S, ServerCase, State, Writes};

const ADDRESSES: [&str; 3] = ["m:1", "a:1", "b:1"];

#[derive(Debug, Clone)]
struct Case {
    /// The master first.
    servers: Vec<ServerCase>,
    mode: Mode,
    /// The leader was elected after the failure.
    is_leader_new: bool,
    /// Every bounded wait is over.
    has_waited: bool,
}

/// Which writes were acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// All that the master has run. The members lag by under a second.
    Asynchronous,
    /// Those that a member has confirmed.
    Protected,
    /// All that the master has run, because the replicas have only begun to join.
    Joining,
    /// The same, because they have left.
    Left,
}

const MODES: [Mode; 4] = [Mode::Asynchronous, Mode::Protected, Mode::Joining, Mode::Left];

/// A group that serves again.
#[derive(Debug)]
struct Outcome {
    served: Writes,
    is_loss_named: bool,
    /// The data of the servers that are not overwritten when they answer again.
    kept: Vec<Writes>,
}

fn place_of(address: &str) -> usize {
    ADDRESSES.iter().position(|one| *one == address).expect("it is in the group")
}

impl Case {
    fn is_cache(&self) -> bool {
        self.servers[0].writes == Writes::None && self.mode == Mode::Asynchronous
    }

    fn group(&self) -> Group {
        let mut records = self.servers.iter().zip(ADDRESSES).map(|(one, at)| one.record(at));
        let (master, replicas) =
            (records.next().expect("it has a master"), Vec::from_iter(records));
        let mut in_sync = members_in_step(&replicas);
        in_sync.replicas.retain(|address, replica| {
            let server = self.servers[place_of(address)];
            replica.set_membership(if self.mode == Mode::Joining { Joining } else { Member });
            match self.mode {
                Mode::Asynchronous => server.is_restarted() || server.writes.until_s() == END_S,
                Mode::Protected | Mode::Joining => true,
                Mode::Left => false,
            }
        });
        Group {
            id: 1,
            master,
            replicas,
            in_sync,
            acks: (self.mode != Mode::Asynchronous).into(),
            is_stored_as_cache: self.is_cache(),
            after: Duration::from_secs(2),
            busy_wait: Duration::from_secs(10),
            ..Group::default()
        }
    }

    fn memory(&self, group: &Group, failed: Instant) -> Memory {
        let mut memory = Memory::new(failed);
        memory.adapt(group, failed);
        let master = &mut memory.master;
        (master.changed, master.waits) = (Some(failed), Some(failed));
        if !self.is_leader_new {
            (master.run_id, master.last.tick) = ("first".to_owned(), END_S);
            for second in END_S - 10..=END_S {
                let offset = Offset { replication_id: "x".to_owned(), bytes: second * BYTES_PER_S };
                master.last.pass(failed - Duration::from_secs(END_S - second), &offset);
            }
        }
        memory
    }

    /// What the leader makes of it; `None` if the group waits.
    fn run(&self) -> Option<Outcome> {
        let (group, failed) = (&self.group(), Instant::now() + Duration::from_secs(END_S));
        let (memory, master) = (&self.memory(group, failed), self.servers[0]);
        let is_volatile = master.writes == Writes::None && !self.is_leader_new;
        let poll = is_volatile
            .then(|| (ADDRESSES[0].to_owned(), seen(0, "aof_enabled:0 save:\"\"").into()));
        let now = failed + Duration::from_secs(if self.has_waited { 3600 } else { 3 });
        let mut facts = Facts::new(Arc::new(poll.into_iter().collect()), now, 0);
        facts.add_cut(group, [].into());
        facts.reach = Some(Reach::default());
        self.servers.iter().zip(ADDRESSES).for_each(|(one, at)| facts.add(at, one.answer(at)));
        let health = if master.state == State::Silent { Health::Silent } else { Health::Changed };
        let actions = decide(Inputs { group, memory, facts: &facts }, health);
        let mut actions = actions.expect("it has all facts");
        match actions.pop()? {
            Action::Admit(_) => Some(Outcome {
                served: master.writes,
                is_loss_named: matches!(actions[..], [Action::RecordLoss(_)]),
                kept: Vec::new(),
            }),
            Action::FailOver { successor, .. } => Some(self.fail_over(&successor, facts)),
            _ => None,
        }
    }

    /// Promotes the successor, and takes all other servers through the gate.
    fn fail_over(&self, successor: &Successor, mut facts: Facts) -> Outcome {
        let target = place_of(&successor.address);
        let source = successor.donor.as_deref().map_or(target, place_of);
        let served = match self.servers[target].writes {
            Writes::All(_) => Writes::All(self.servers[source].writes.until_s()),
            writes => writes,
        };
        let data = self.servers[source];
        let state = if data.is_restarted() { data.state } else { State::FromSnapshot };
        let master = ServerCase { state, ..data }.answer("new").expect("it answers");
        let master = Observation { is_admitted: true, ..master };
        facts.add(&successor.address, Ok(master.clone()));
        let (tick, _) = successor.data.stored();
        let replaced = pb::Deposed { epoch: 5, tick, loss: successor.loss, ..Default::default() };
        let absent = pb::Deposed { spare: true, absent: true, ..replaced.clone() };
        let mut group = self.group();
        group.master.deposed = Some(replaced.clone());
        std::mem::swap(&mut group.master, &mut group.replicas[target - 1]);
        let promotion =
            pb::Promotion { previous: ADDRESSES[0].to_owned(), epoch: 5, ..Default::default() };
        let is_kept = |record: &&pb::Server| {
            let (address, place) = (&record.address, place_of(&record.address));
            let server = self.servers[place];
            let state = match server.state {
                State::Silent if place > 0 => State::Linked,
                State::Silent | State::Loading => State::FromAppendOnlyFile,
                state => state,
            };
            let back = ServerCase { state, ..server }.answer(address).expect("it answers");
            let ground = Ground::Promotion(&promotion);
            let deposed = match gate::expendable(&group, record, &successor.address, ground, &facts)
            {
                _ if place == 0 => &replaced,
                Ok(Err(Objection::Wait(_))) => &absent,
                // It is synced at the latest when the new master has passed its tick.
                Ok(Ok(_) | Err(Objection::Refuse(_))) | Err(Question::Identity { .. }) => {
                    return false;
                }
                Err(question) => panic!("{question:?}"),
            };
            let snapshot = Snapshot { is_unclaimed: true, ..Snapshot::default() };
            let back = gate::returned(&group, (address, deposed), (&back, &master), snapshot);
            back.expect("it has its data").superseded.is_none()
        };
        let kept = group.replicas.iter().filter(is_kept);
        let kept = kept.map(|record| self.servers[place_of(&record.address)].writes).collect();
        Outcome { served, is_loss_named: successor.loss.is_some(), kept }
    }

    /// The rule that the leader breaks, if any.
    fn check(&self, outcome: Option<&Outcome>) -> Option<&'static str> {
        let (master, replicas) = (self.servers[0], &self.servers[1..]);
        let is_plain = |one: &ServerCase| {
            matches!(one.state, State::Linked | State::Disconnected) && one.priority > 0
        };
        let all_have =
            |second| replicas.iter().all(|it| is_plain(it) && it.writes == Writes::All(second));
        let (is_volatile, is_protected) =
            (master.writes == Writes::None, self.mode == Mode::Protected);
        let has_members = is_protected || self.mode == Mode::Asynchronous;
        let Some(Outcome { served, is_loss_named, kept }) = outcome else {
            let is_due = master.state == State::Silent && (is_protected || self.is_cache());
            return (all_have(END_S) && has_members || all_have(END_S - 5) && is_due)
                .then_some("the group serves again");
        };
        let is_stale = |one: &ServerCase| is_volatile && one.state == State::FromSyncFile;
        let owed = || self.servers.iter().filter(|one| !is_stale(one)).map(|one| one.writes);
        // A replica that has fallen out of step has confirmed nothing that others lack.
        let confirmed =
            replicas.iter().map(|one| one.writes.until_s()).filter(|it| it + 30 >= END_S);
        let acknowledged_s = if is_protected { confirmed.max().unwrap_or(0) } else { END_S };
        let existing_s = owed().map(Writes::whole_s).max().unwrap_or(0).min(acknowledged_s);
        let surviving_s = kept.iter().chain([served]).map(|it| it.whole_s()).max().unwrap_or(0);
        // Without a tick, only an offset dates data, and only for a leader that has seen the
        // master.
        let has_offset =
            |one: &ServerCase| !matches!(one.state, State::FromAppendOnlyFile | State::Loading);
        let is_datable = self.servers.iter().all(|one| one.has_tick)
            || !self.is_leader_new && replicas.iter().all(|one| one.has_tick || has_offset(one));
        let loses = served.whole_s() < acknowledged_s;
        let could_wait = !(master.answers() || self.is_cache());
        // Nothing shows that a snapshot without a tick is the server's own last one.
        let may_be_restored = master.state == State::FromSnapshot && !master.has_tick;
        let rules = [
            ("the last copy survives", surviving_s < existing_s && is_datable),
            ("a loss is named", loses && !is_loss_named),
            ("a confirmed write is served", is_protected && served.whole_s() < existing_s),
            ("a master that may have more is awaited", loses && could_wait),
            ("only a member takes over", !has_members && could_wait),
            ("deleted keys stay deleted", owed().all(|it| it.until_s() < served.until_s())),
            (
                "an ordinary failure needs no operator",
                all_have(END_S) && has_members && (loses || !kept.is_empty() && !may_be_restored),
            ),
        ];
        rules.into_iter().find(|(_, is_broken)| *is_broken).map(|(rule, _)| rule)
    }
}

/// Checks every `step`th case of groups with these replicas.
fn enumerate(groups: &[Vec<ServerCase>], step: usize) {
    let masters = model::masters();
    let (mut broken, mut served) = (std::collections::BTreeMap::new(), 0);
    for number in (0..groups.len() * masters.len() * 16).step_by(step) {
        let (group, master) = (number / 16 / masters.len(), number / 16 % masters.len());
        let case = Case {
            servers: [&masters[master..=master], &groups[group][..]].concat(),
            mode: MODES[number % 4],
            is_leader_new: number & 4 != 0,
            has_waited: number & 8 != 0,
        };
        let outcome = case.run();
        served += usize::from(outcome.is_some());
        if let Some(rule) = case.check(outcome.as_ref()) {
            let example = || (0, format!("{case:?} gives {outcome:?}"));
            broken.entry((rule, master)).or_insert_with(example).0 += 1;
        }
    }
    let line = |((rule, _), (count, first))| format!("{rule}: {count} cases, such as {first}\n");
    assert!(broken.is_empty(), "{}", broken.into_iter().map(line).collect::<String>());
    assert!(served > 0, "every group waits");
}

#[test]
fn no_combination_of_two_servers_breaks_a_rule() {
    enumerate(&Vec::from_iter(model::replicas().into_iter().map(|one| vec![one])), 1);
}

#[test]
fn no_combination_of_three_servers_breaks_a_rule() {
    let all = model::replicas();
    let pairs = all.iter().flat_map(|one| all.iter().map(|other| vec![*one, *other]));
    enumerate(&pairs.collect::<Vec<_>>(), sized(301, 1));
}

#[test]
fn a_replica_that_has_skipped_commands_is_not_the_last_copy_while_another_is_away() {
    let all = model::replicas();
    let skips = |it: &&ServerCase| it.state == State::Linked && it.writes == Writes::Some(END_S);
    let incomplete = *all.iter().find(skips).expect("the model has it");
    let away = all.iter().filter(|it| !it.answers());
    enumerate(&Vec::from_iter(away.map(|other| vec![incomplete, *other])), 1);
}
