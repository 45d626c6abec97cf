//! Random commands, checked against the invariants. A failure prints its seed.

use crate::changes::*;
use crate::cluster::Cluster;
use crate::leftovers::Leftovers;
use crate::losses;
use crate::shadow::Shadow;
use codis_proto::meta::v1 as pb;
use codis_state::{State, VERSION, barrier};
use codis_testbed::{Seeds, sized};
use fastrand::Rng;
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::outcome::Result as Answer;
use pb::slot_action::Phase;
use pb::{PlacementStep, PromoteStep, SlotStep};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: Seeds = Seeds { few: 60, all: 200 };
const COMMANDS: usize = 1000;
pub(crate) const SLOTS: u32 = 12;
const TOKENS: [&str; 4] = ["a", "b", "c", "d"];

/// Prints the seed if a check fails.
struct Seed(u64);

impl Drop for Seed {
    #[allow(clippy::print_stderr, reason = "a test's own output")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("SEED={} repeats this", self.0);
        }
    }
}

fn seeds() -> std::ops::Range<u64> {
    SEEDS.range(SEEDS.all)
}

/// Draws random changes, most of which the state may accept.
struct Draw<'a> {
    rng: &'a mut Rng,
    data: &'a pb::State,
}

impl Draw<'_> {
    fn group(&mut self) -> u32 {
        let odd = self.rng.u8(..) < 8;
        self.rng.u32(if odd { 0..6 } else { 1..5 })
    }

    fn address(&mut self) -> String {
        format!("10.0.0.{}:6379", self.rng.u8(1..14))
    }

    /// A server of `group`, or any server.
    fn server_of(&mut self, group: u32) -> String {
        let servers = self.data.groups.get(&group).map_or(&[][..], |group| &group.servers);
        match self.rng.choice(servers) {
            Some(server) if self.rng.u8(..) > 16 => server.address.clone(),
            _ => self.address(),
        }
    }

    fn range(&mut self) -> (u32, u32) {
        let first = self.rng.u32(0..SLOTS);
        (first, (first + self.rng.u32(0..3)).min(SLOTS))
    }

    fn token(&mut self) -> &'static str {
        TOKENS[self.rng.usize(..TOKENS.len())]
    }

    fn process_of(&mut self, token: &str) -> u64 {
        let known = self.data.proxies.get(token).map(|proxy| proxy.process);
        known.filter(|_| self.rng.u8(..) > 16).unwrap_or_else(|| self.rng.u64(1..100))
    }

    /// The current epoch, or one close to it.
    fn epoch(&mut self) -> u64 {
        let back = if self.rng.bool() { 0 } else { self.rng.u64(0..4) };
        (self.data.epoch + u64::from(self.rng.u8(..) < 4)).saturating_sub(back)
    }

    fn change(&mut self) -> Change {
        match self.rng.u8(0..115) {
            109..115 => self.in_sync(),
            106..109 => self.import(),
            0..3 => group(self.group()),
            3..5 => group_remove(self.group()),
            5..13 => server(self.group(), &self.address()),
            13..17 => {
                let group = self.group();
                server_remove(group, &self.server_of(group))
            }
            17..19 => {
                let group = self.group();
                reads(group, &self.server_of(group), self.rng.bool())
            }
            19..23 => {
                let (first, last) = self.range();
                assign(first, last, self.group())
            }
            23..24 => {
                let (first, last) = self.range();
                offline(first, last)
            }
            24..30 => self.action(),
            30..31 => {
                let (first, last) = self.range();
                cancel(first, last)
            }
            31..55 => self.slot_step(),
            55..67 => self.promotion(),
            67..74 => self.sync(),
            74..92 => self.proxy(),
            92..94 if self.rng.bool() => self.user(),
            92..94 => self.setting(),
            94 if self.rng.u8(..) < 64 => {
                let risk = Some(pb::Risk { code: "Some".into(), group: self.rng.u32(0..3) });
                Change::RiskAcknowledge(pb::RiskAcknowledge { risk, undo: self.rng.bool() })
            }
            94 if self.rng.bool() => match self.data.maintenances.keys().next().cloned() {
                Some(machine) => {
                    Change::MaintenanceEnd(pb::MaintenanceEnd { machine, until_unix_ms: 0 })
                }
                None => maintenance(&self.address(), self.rng.u64(..3)),
            },
            94 if self.rng.bool() => losses::acknowledged(&[self.rng.u64(0..3)]),
            94 => losses::restarted(self.group(), &self.address(), 1, self.rng.bool()),
            95..96 if self.rng.bool() => sentinel(&self.address()),
            95..97 => self.placement(),
            97..98 => sentinel_remove(&self.address()),
            98..99 => match self.rng.u8(0..5) {
                2 => seen(&[(&self.address(), ["a", "b", "c", "d"][self.rng.usize(0..4)])]),
                0 => restore(self.data),
                1 => member(self.rng.u64(0..4)),
                _ => product(if self.rng.bool() { "demo" } else { "other" }),
            },
            99 => shut_out(self.epoch(), &TOKENS),
            _ => self.pool(),
        }
    }

    fn in_sync(&mut self) -> Change {
        use pb::in_sync_change::Step::{Join, Leave, Settle};
        let id = self.group();
        let (server, step) = (self.server_of(id), [Join, Leave, Settle][self.rng.usize(..3)]);
        match self.data.groups.get(&id).filter(|_| self.rng.u8(..) > 64) {
            Some(group) => in_sync_step(group, step, &[server]),
            None => steps(&[(&server, true)]),
        }
    }

    /// A change of the spares, of the goal, or of an address.
    fn pool(&mut self) -> Change {
        let (group, other, run_id) = (self.group(), self.address(), String::new());
        let address = self.rng.choice(self.data.spares.keys()).unwrap_or(&other).clone();
        let (server, yes) = (self.server_of(group), self.rng.bool());
        let added = pb::SpareAdd { address: other.clone(), ..Default::default() };
        match self.rng.u8(0..12) {
            0 | 1 => Change::SpareAdd(added),
            2 => Change::SpareRemove(pb::SpareRemove { address, at_once: yes }),
            3..6 => {
                let replaces = if yes { server } else { String::new() };
                let syncs = self.rng.bool();
                Change::SpareUse(pb::SpareUse { address, group, run_id, syncs, replaces })
            }
            6 => Change::SpareReturn(pb::SpareReturn { address, run_id, tick: 1 }),
            7 | 8 => {
                let (fate, left_keys) = (self.rng.i32(0..4), yes.into());
                Change::ServerRetire(pb::ServerRetire { address: server, fate, left_keys })
            }
            9 => Change::ServerSetAddress(pb::ServerSetAddress {
                address: server,
                new_address: other,
                run_id,
            }),
            10 => {
                let joins = vec![pb::goal::Join { address: other, group }];
                let drained = Vec::from_iter(yes.then(|| self.group()));
                let goal = Some(pb::Goal { joins, drained, ..Default::default() });
                Change::GoalSet(pb::GoalSet { goal, added: vec![added], ..Default::default() })
            }
            _ if yes => Change::GoalCancel(pb::GoalCancel {}),
            _ => Change::GoalReached(pb::GoalReached { number: self.rng.u64(0..4) }),
        }
    }

    /// A step of an import or a restore, or of the backup that they wait for.
    fn import(&mut self) -> Change {
        let (token, patterns) = (self.rng.u64(1..5), [&[][..], &["a*"], &["b*"]]);
        match pb::import_change::Step::try_from(self.rng.i32(1..9)) {
            Ok(step) => import(step, token, patterns[self.rng.usize(..3)]),
            Err(_) if self.rng.bool() => backup(1),
            Err(_) => {
                let (id, url) = (1, "file:///backups".into());
                Change::BackupResult(pb::BackupResult { id, url, ..Default::default() })
            }
        }
    }

    fn action(&mut self) -> Change {
        match self.rng.u8(0..4) {
            1 if self.rng.u8(..4) == 0 => drain(self.group(), &[self.planned_move()]),
            0 => action_from(self.group(), self.group(), self.rng.u32(0..3)),
            1 => {
                let moves: Vec<_> = (0..self.rng.u8(1..4)).map(|_| self.planned_move()).collect();
                planned(&moves)
            }
            _ => {
                let (first, last) = self.range();
                action(first, last, self.group())
            }
        }
    }

    fn planned_move(&mut self) -> (u32, u32, u32) {
        let slot = self.rng.u32(0..SLOTS);
        let there = self.data.slots[slot as usize].group;
        let from = if self.rng.u8(..) < 16 { self.group() } else { there };
        (slot, from, self.group())
    }

    fn slot_step(&mut self) -> Change {
        let busy = |slot: &u32| self.data.slots[*slot as usize].action.is_some();
        let busy: Vec<u32> = (0..SLOTS).filter(busy).collect();
        let Some(&slot) = self.rng.choice(&busy) else { return action(0, 1, self.group()) };
        let found = self.data.slots[slot as usize].action.as_ref();
        let (mut forward, mut epoch) = match found.and_then(|action| action.phase.as_ref()) {
            Some(Phase::Preparing(barrier)) => (SlotStep::Done, barrier.epoch),
            Some(Phase::Copying(_)) => (SlotStep::Prepare, 0),
            Some(Phase::Migrating(since)) => (SlotStep::Done, since.epoch),
            Some(Phase::Pending(_)) | None => (SlotStep::Copy, 0),
        };
        match self.rng.u8(..) {
            0..16 => forward = SlotStep::RollBack,
            16..24 => forward = SlotStep::Note,
            24..32 => forward = SlotStep::Done,
            32..40 => epoch = self.epoch(),
            _ => {}
        }
        let mut slots = vec![slot];
        if self.rng.bool() {
            slots.push(self.rng.u32(0..SLOTS));
        }
        step(&slots, forward, epoch, if self.rng.bool() { "why" } else { "" })
    }

    fn promotion(&mut self) -> Change {
        let id = self.group();
        let found = self.data.groups.get(&id).and_then(|group| group.promotion.as_ref());
        let Some(found) = found else {
            let target = self.server_of(id);
            return if self.rng.u8(..) < 64 { failover(id, &target) } else { promote(id, &target) };
        };
        let epoch = if self.rng.u8(..) < 8 { self.epoch() } else { found.epoch };
        match self.rng.u8(0..10) {
            0 => promote_abort(id, epoch, "why"),
            1..5 => promote_step(id, epoch, PromoteStep::Prepared),
            5..7 => promote_step(id, epoch, PromoteStep::Finished),
            7 => promote(id, &self.server_of(id)),
            8 => promote_finish(id, epoch, &[(&self.server_of(id), "it is down")]),
            _ => promote_finish(id, epoch, &[]),
        }
    }

    fn sync(&mut self) -> Change {
        let group = self.group();
        let address = self.server_of(group);
        let mut servers = self.data.groups.values().flat_map(|group| &group.servers);
        let found = servers.find(|server| server.address == address);
        let order = found.and_then(|server| server.sync.as_ref()).map_or(0, |sync| sync.order);
        match self.rng.u8(0..4) {
            0 | 1 => sync(&address),
            2 => sync_run(&address, order),
            _ => sync_end(&address, order, if self.rng.bool() { "" } else { "why" }),
        }
    }

    fn proxy(&mut self) -> Change {
        let token = self.token();
        let process = self.process_of(token);
        match self.rng.u8(0..18) {
            0 | 1 => register(token, self.rng.u8(1..5), process, self.epoch()),
            2 => online(token, process),
            3 => gone(token, process, self.rng.bool()),
            4 => proxy_remove(token, self.rng.bool()),
            5..9 => fence(self.data, self.epoch(), &[self.group(), 1, 2, 3, 4]),
            _ => {
                let all = TOKENS.map(|token| (token, self.process_of(token), self.epoch()));
                ack(&all)
            }
        }
    }

    fn user(&mut self) -> Change {
        let name = ["default", "shop", "jobs"][self.rng.usize(..3)].to_owned();
        let rules = ["on", "reset", "nopass", "~*", "~a", "+get", "(-get)", "wrong"];
        let rules = (0..self.rng.u8(..3)).map(|_| rules[self.rng.usize(..rules.len())].to_owned());
        let (rules, connections) = (rules.collect(), self.rng.bool().then(|| self.rng.u32(..2)));
        let edit = pb::UserEdit { name, rules, connections, ..Default::default() };
        Change::UsersChange(match self.rng.u8(..4) {
            0 => pb::UsersChange { remove: vec![edit.name], edits: Vec::new() },
            _ => pb::UsersChange { remove: Vec::new(), edits: vec![edit] },
        })
    }

    fn placement(&mut self) -> Change {
        let all = self.data.placement.clone().unwrap_or_default();
        if let Some(group) = self.rng.choice(&all.leftovers_at).filter(|_| self.rng.u8(..) > 16) {
            return Change::PlacementSwept(pb::PlacementSwept { group: *group, number: 0 });
        }
        let rule = |number: u8| pb::PlacementRule {
            database: None,
            keys: format!("{number}:*"),
            tag: "tag".into(),
            whole: false,
        };
        let Some(change) = all.change.filter(|_| self.rng.u8(..) > 32) else {
            let of = |wanted: bool, number| if wanted { vec![rule(number)] } else { Vec::new() };
            let remove = of(self.rng.u8(..4) == 0, self.rng.u8(..4));
            let add = of(self.rng.u8(..8) != 0, self.rng.u8(..4));
            return Change::PlacementEdit(pb::PlacementEdit { remove, add, must_fit: Vec::new() });
        };
        let (forward, phase_epoch) = match &change.phase {
            Some(pb::placement_change::Phase::Preparing(barrier)) => {
                (PlacementStep::Done, barrier.epoch)
            }
            Some(pb::placement_change::Phase::Copying(_)) => (PlacementStep::Prepare, 0),
            _ => (PlacementStep::Copy, 0),
        };
        let step = match self.rng.u8(..) {
            0..32 => PlacementStep::RollBack,
            32..48 => PlacementStep::Note,
            _ => forward,
        };
        let reason = if self.rng.bool() { "why" } else { "" };
        let (step, rules) = (step.into(), change.rules);
        let receipts = vec![pb::Receipt { group: 1, run_id: "run".into(), ..Default::default() }];
        Change::PlacementAdvance(pb::PlacementAdvance {
            step,
            phase_epoch,
            reason: String::new(),
            reason_code: code(reason),
            rules,
            receipts,
        })
    }

    fn setting(&mut self) -> Change {
        let name = ["migration_disabled", "migration_parallel_slots", "migration_durability", "x"];
        let value = ["false", "false", "true", "2", "100", "aof", "none", ""];
        let name = name[self.rng.usize(..name.len())];
        set(&[(name, value[self.rng.usize(..value.len())])])
    }
}

/// Whether an accepted change passes a barrier.
fn passes_barrier(change: &Change) -> bool {
    match change {
        Change::SlotActionAdvance(advance) => advance.step() == SlotStep::Done,
        Change::GroupPromoteAdvance(advance) => advance.step() == PromoteStep::Prepared,
        Change::PlacementAdvance(advance) => advance.step() == PlacementStep::Done,
        _ => false,
    }
}

/// The group of each slot, and the group that its keys are moving to.
struct Owners(Vec<(u32, Option<u32>)>);

impl Owners {
    fn of(slots: &[pb::Slot]) -> Self {
        let owner = |slot: &pb::Slot| {
            let action = slot.action.as_ref();
            let moving = action.filter(|one| matches!(one.phase, Some(Phase::Preparing(_))));
            (slot.group, moving.map(|action| action.target))
        };
        Self(slots.iter().map(owner).collect())
    }

    /// Checks that slots change their group only in these ways.
    fn check(&self, change: &Change, after: &pb::State) {
        for (&(old, moving_to), slot) in self.0.iter().zip(&after.slots) {
            let new = slot.group;
            let fine = match change {
                Change::SlotsAssign(assign) => old == 0 && new == assign.group,
                Change::SlotsOffline(_) => new == 0,
                Change::SlotActionAdvance(_) => moving_to == Some(new),
                _ => false,
            };
            assert!(old == new || fine, "{change:?}: from group {old} to {new}");
        }
    }
}

/// Statistics of a run.
struct Run {
    log: Vec<(Vec<u8>, Vec<u8>)>,
    end: Vec<u8>,
    refusals: BTreeSet<Code>,
    barriers: usize,
    /// The number of commands until the first slot had been given away.
    leftovers: usize,
}

fn run(seed: u64) -> Run {
    let mut rng = Rng::with_seed(seed);
    let mut cluster = Cluster::bare();
    let mut shadow = Shadow::default();
    let mut leftovers = Leftovers::default();
    let mut run =
        Run { log: vec![], end: vec![], refusals: BTreeSet::new(), barriers: 0, leftovers: 0 };
    let mut asked: BTreeMap<u64, (pb::Command, pb::Outcome)> = BTreeMap::new();
    for number in 0..COMMANDS {
        cluster.now += rng.u64(0..2000);
        let retry = rng.choice(asked.values()).filter(|_| number % 8 == 0).cloned();
        let command = match &retry {
            Some((command, _)) => pb::Command { time_unix_ms: cluster.now, ..command.clone() },
            None if number == 3 => cluster.command(product("demo")),
            None => {
                let change = Draw { rng: &mut rng, data: cluster.state.data() }.change();
                let (client, request) = (u64::from(rng.bool()), number as u64);
                pb::Command { client, request, ..cluster.command(change) }
            }
        };
        let slots = cluster.state.data().slots[..=SLOTS as usize].to_vec();
        let before = Owners::of(&slots);
        let bytes = retry.is_some().then(|| cluster.bytes.clone());
        let outcome = cluster.apply(&command);
        run.log.push((command.encode_to_vec(), outcome.encode_to_vec()));
        let change = command.change.expect("every command has one");
        match (&outcome.result, retry) {
            (Some(Answer::Accepted(_)), Some((_, first))) => {
                assert_eq!(outcome, first, "a retry is given the first outcome");
                assert!(bytes.is_some_and(|bytes| bytes == cluster.bytes), "a retry does not run");
            }
            (Some(Answer::Accepted(_)), None) => {
                run.barriers += usize::from(passes_barrier(&change));
                let danger = shadow.danger(&change, cluster.state.data());
                assert_eq!(danger, None, "{change:?} broke the one rule");
                before.check(&change, cluster.state.data());
                shadow.accepted(&change, cluster.state.topology());
                leftovers.accepted(&change, &slots, cluster.state.data());
                leftovers.check(&cluster.state.data().slots);
                run.leftovers +=
                    usize::from(!cluster.state.data().slots[0].leftovers_at.is_empty());
                if command.client != 0 {
                    let change = Some(change);
                    let command = pb::Command { change, ..command };
                    asked.insert(command.request, (command, outcome));
                }
            }
            (Some(Answer::Refused(refused)), retry) => {
                assert!(retry.is_none(), "a retry of what was accepted: {}", refused.message);
                run.refusals.insert(refused.code());
            }
            (None, _) => panic!("an outcome without a result"),
        }
        // Old requests are forgotten after some time, so the test does not retry them.
        let now = cluster.now;
        asked.retain(|_, (command, _)| now - command.time_unix_ms < 500_000);
    }
    run.end = cluster.state.snapshot();
    run
}

/// Runs the steps of a primary and a standby among other commands. Returns the refusals.
fn run_paired(seed: u64) -> Vec<Code> {
    let (mut rng, mut cluster) = (Rng::with_seed(seed), Cluster::bare());
    cluster.ok(product("demo"));
    let refusal = |number| {
        let data = cluster.state.data();
        let change = match number > 60 && rng.bool() {
            true => crate::pairing::draw(&mut rng, data),
            false => Draw { rng: &mut rng, data }.change(),
        };
        match cluster.apply(&cluster.command(change)).result? {
            Answer::Refused(refused) => Some(refused.code()),
            Answer::Accepted(_) => None,
        }
    };
    (0..COMMANDS / 4).filter_map(refusal).collect()
}

#[test]
fn random_commands_break_no_invariant_and_meet_every_rule() {
    let mut met = BTreeSet::new();
    let (mut barriers, mut leftovers) = (0, 0);
    for seed in seeds() {
        let guard = Seed(seed);
        let run = run(seed);
        met.extend(run.refusals);
        met.extend(run_paired(seed));
        barriers += run.barriers;
        leftovers += run.leftovers;
        drop(guard);
    }
    assert!(barriers > 200, "only {barriers} barriers were passed");
    assert!(leftovers > 200, "a slot was given away in {leftovers} states only");
    // These checks concern single commands and need no history.
    let elsewhere = [
        Code::Unspecified,
        Code::Malformed,
        Code::UnsupportedVersion,
        Code::RequestReused,
        Code::ProxyTooOld,
        Code::LimitReached,
    ];
    let all = (0..).map_while(|number| Code::try_from(number).ok());
    let missed: Vec<Code> =
        all.filter(|code| !met.contains(code) && !elsewhere.contains(code)).collect();
    assert_eq!(missed, [], "no random command was refused for these reasons");
}

#[test]
fn a_replay_gives_the_same_bytes_whether_or_not_snapshots_are_taken_on_the_way() {
    for seed in seeds().step_by(10) {
        let _guard = Seed(seed);
        let run = run(seed);
        let mut rng = Rng::with_seed(!seed);
        let (mut plain, mut restored) = (State::new(), State::new());
        for (index, (command, outcome)) in run.log.iter().enumerate() {
            let index = index as u64 + 1;
            assert_eq!(plain.apply(index, command), *outcome);
            assert_eq!(restored.apply(index, command), *outcome);
            if rng.u8(..) < 16 {
                let snapshot = restored.snapshot();
                restored = State::from_snapshot(&snapshot).expect("it was just taken");
                assert!(restored.snapshot() == snapshot);
            }
        }
        assert!(plain.snapshot() == run.end && restored.snapshot() == run.end);
        assert_eq!(plain.topology(), restored.topology());
    }
}

#[test]
fn the_end_of_any_run_can_be_restored_into_a_new_group() {
    for seed in seeds().step_by(sized(5, 1)) {
        let _guard = Seed(seed);
        let backup = pb::State::decode(run(seed).end.as_slice()).expect("it was just taken");
        let mut cluster = Cluster::bare();
        cluster.ok(product(&backup.product));
        cluster.ok(restore(&backup));
        let data = cluster.state.data();
        assert!(data.slots.iter().map(|slot| slot.group).eq(backup.slots.iter().map(|s| s.group)));
        assert!(data.groups.keys().eq(backup.groups.keys()));
        // The lost group's proxies may have applied any topology, so no barrier is passed without a
        // fence.
        let groups: BTreeSet<u32> = data.groups.keys().copied().collect();
        let waiting = barrier::waiting(data, data.epoch, &groups);
        assert_eq!(waiting.groups, groups);
        let known = backup.proxies.keys().filter(|_| !groups.is_empty());
        assert!(waiting.tokens.iter().eq(known), "{:?}", waiting.tokens);
    }
}

#[test]
fn damaged_bytes_are_refused_or_harmless() {
    for seed in seeds().step_by(20) {
        let _guard = Seed(seed);
        let mut rng = Rng::with_seed(seed);
        let run = run(seed);
        let mut state = State::from_snapshot(&run.end).expect("it was just taken");
        for _ in 0..50 {
            let mut snapshot = run.end.clone();
            let place = rng.usize(..snapshot.len());
            snapshot[place] ^= 1 << rng.u8(0..8);
            if let Ok(damaged) = State::from_snapshot(&snapshot) {
                assert!((1..=VERSION).contains(&damaged.data().version));
                assert_eq!(damaged.topology().slots.len(), 1024);
            }
            let (mut command, _) = run.log[rng.usize(..run.log.len())].clone();
            let place = rng.usize(..command.len());
            command[place] ^= 1 << rng.u8(0..8);
            state.apply(COMMANDS as u64 + 1, &command);
        }
    }
}
