//! Simulates both sites of a pair. Operators give any command at either site, while the link
//! delays, repeats and drops the messages. The states and their answers are the product's own.

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Site;
use codis_state::pairing::{access, messages, phase};
use codis_state::version::V5;
use codis_state::{State, VERSION};
use codis_testbed::Seeds;
use fastrand::Rng;
use pb::command::Change;
use pb::pairing::Phase;
use pb::pairing_change::{Empty, Follow, Promote, Promoted, Release, Step};

const SEEDS: Seeds = Seeds { few: 60, all: 5000 };

const STEPS: usize = 120;

/// More rounds of work than a switchover needs.
const ROUNDS_TO_REST: usize = 8;

#[derive(Clone, Copy)]
enum Command {
    Follow,
    Switchover,
    Promote,
    Remove,
}

/// The first two must never lead to two primaries.
const COMMANDS: [Command; 4] =
    [Command::Follow, Command::Switchover, Command::Promote, Command::Remove];

#[derive(Debug, Clone)]
enum Message {
    Greeting(Site),
    Join(Site),
    /// The answer to that.
    Joined(pb::PairingChange),
    StepDown(Site),
    Moment(Release),
}

struct Pair {
    version: u32,
    sites: [State; 2],
    /// Each message with the site that it is for.
    link: Vec<(usize, Message)>,
    /// The clock of moments.
    now: u64,
    history: Vec<String>,
}

fn own(step: Step) -> pb::PairingChange {
    pb::PairingChange { step: Some(step), pairing_id: 0 }
}

impl Pair {
    fn new(version: u32) -> Self {
        let sites = [State::new(), State::new()];
        let mut pair = Self { version, sites, link: Vec::new(), now: 0, history: Vec::new() };
        for (at, cluster) in [(0, 1), (1, 2)] {
            let product = pb::ProductCreate { name: "demo".into(), cluster, ..Default::default() };
            assert!(pair.apply(at, Change::ProductCreate(product)));
        }
        pair.follow(1);
        pair.rest();
        pair
    }

    fn data(&self, at: usize) -> &pb::State {
        self.sites[at].data()
    }

    fn site(&self, at: usize) -> Site {
        messages::site(self.data(at))
    }

    fn writers(&self) -> usize {
        (0..2).filter(|at| access(self.data(*at)) == pb::Access::ReadWrite).count()
    }

    fn apply(&mut self, at: usize, change: Change) -> bool {
        self.now += 1;
        let command =
            pb::Command { version: self.version, change: Some(change), ..Default::default() };
        let outcome = self.sites[at].apply_command(self.now, &command);
        matches!(outcome.result, Some(pb::outcome::Result::Accepted(_)))
    }

    fn change(&mut self, at: usize, change: pb::PairingChange) -> bool {
        let (before, step) = (self.site(at), format!("{:?}", change.step));
        let is_accepted = self.apply(at, Change::PairingChange(change));
        let role = |it: &Site| (it.phase(), it.pairing_id, it.generation);
        if role(&before) != role(&self.site(at)) {
            self.history.push(format!("site {at} is {:?} after {step}", role(&self.site(at))));
        }
        is_accepted
    }

    fn send(&mut self, from: usize, message: Message) {
        self.link.push((1 - from, message));
    }

    fn follow(&mut self, at: usize) {
        let primary = self.site(1 - at);
        if primary.phase() == Phase::Primary {
            let pairing_id = messages::pairing_id_with(self.data(at), &primary);
            self.send(at, Message::Join(Site { pairing_id, ..self.site(at) }));
        }
    }

    fn operate(&mut self, at: usize, command: Command) {
        match command {
            Command::Follow => self.follow(at),
            Command::Switchover => self.send(at, Message::StepDown(self.site(at))),
            Command::Promote => {
                _ = self.change(at, own(Step::Promote(Promote { is_partial: false })))
            }
            Command::Remove => _ = self.change(at, own(Step::Forget(Empty {}))),
        }
    }

    /// Takes the next step of a site's leader.
    fn work(&mut self, at: usize, fails: bool) {
        let Some(pairing) = self.data(at).pairing.clone() else { return };
        self.send(at, Message::Greeting(self.site(at)));
        let now = pb::Moment { unix_ms: self.now, ..Default::default() };
        let mark = |moment, is_last| {
            let generation = Some(pairing.generation);
            Release { moment: Some(moment), is_last, generation, ..Default::default() }
        };
        let is_linked = messages::is_in_step(self.data(1 - at), &self.site(at))
            && access(self.data(1 - at)) == pb::Access::Standby;
        let step = match (pairing.phase(), pairing.moment.clone()) {
            (Phase::Primary, _) if is_linked => {
                return self.send(at, Message::Moment(mark(now, false)));
            }
            (Phase::Yielding, _) if fails => Step::AbortYield("a proxy hangs".into()),
            (Phase::Yielding, _) => Step::EndYield(now),
            (Phase::Standby, None) if pairing.hands_over => {
                Step::Release(Release { after: pairing.releases, ..mark(now, false) })
            }
            (Phase::Standby, Some(last)) if pairing.hands_over && is_linked => {
                return self.send(at, Message::Moment(mark(last, true)));
            }
            (Phase::Promoting, _) => {
                Step::Promoted(Promoted { is_exact: true, ..Default::default() })
            }
            _ => return,
        };
        self.change(at, own(step));
    }

    fn deliver(&mut self, (at, message): (usize, Message)) {
        let before = self.data(at).pairing.clone();
        match &message {
            Message::Greeting(caller) | Message::StepDown(caller) => {
                if let Some(change) = messages::greeted(self.data(at), caller) {
                    self.change(at, change);
                }
                let change = messages::asked_to_yield(self.data(at), caller);
                if let Some(change) = change.filter(|_| matches!(message, Message::StepDown(_))) {
                    self.change(at, change);
                }
                let is_of_another = before.as_ref().is_none_or(|it| it.id != caller.pairing_id);
                assert!(!is_of_another || self.data(at).pairing == before);
            }
            Message::Join(caller) => {
                let accept = Step::Accept(caller.product.clone().unwrap());
                if self.change(at, messages::asked_by(caller, accept)) {
                    let Site { product: peer, generation, .. } = self.site(at);
                    let follow = Step::Follow(Follow { peer, generation, ..Default::default() });
                    self.send(at, Message::Joined(messages::asked_by(caller, follow)));
                }
            }
            Message::Joined(change) => _ = self.change(at, change.clone()),
            // A site that has yielded has no link.
            Message::Moment(release) if access(self.data(at)) == pb::Access::Standby => {
                let after = before.map_or(0, |pairing| pairing.releases);
                self.change(at, own(Step::Release(Release { after, ..release.clone() })));
            }
            Message::Moment(_) => {}
        }
    }

    /// Lets both leaders work over a perfect link.
    fn rest(&mut self) {
        for _ in 0..ROUNDS_TO_REST {
            std::mem::take(&mut self.link).into_iter().for_each(|message| self.deliver(message));
            (0..2).for_each(|at| self.work(at, false));
        }
    }

    /// Whether a site reports the other one's writes, or an operator has ended the pair.
    fn are_two_primaries_known(&self) -> bool {
        (0..2).any(|at| self.data(at).pairing.is_none())
            || (0..2).all(|at| messages::is_rival(self.data(at), &self.site(1 - at)))
    }
}

/// Runs one history. Returns the rule that it breaks.
fn run(version: u32, seed: u64) -> Result<(), String> {
    let (mut pair, mut rng) = (Pair::new(version), Rng::with_seed(seed));
    let is_planned = seed.is_multiple_of(4);
    let commands = if is_planned { 2 } else { COMMANDS.len() };
    let broken =
        |pair: &Pair, rule| Err(format!("seed {seed}: {rule}\n{}", pair.history.join("\n")));
    for _ in 0..STEPS {
        match rng.u8(..10) {
            0 | 1 => pair.operate(rng.usize(..2), COMMANDS[rng.usize(..commands)]),
            2..5 => pair.work(rng.usize(..2), rng.u8(..4) == 0),
            _ if pair.link.is_empty() => {}
            _ => {
                let (at, message) = pair.link.swap_remove(rng.usize(..pair.link.len()));
                // The caller repeats neither its own step nor a moment that it has released.
                let is_call = !matches!(message, Message::Joined(_) | Message::Moment(_));
                match rng.u8(..8) {
                    0 => continue,
                    1 if is_call => pair.link.push((at, message.clone())),
                    _ => {}
                }
                pair.deliver((at, message));
            }
        }
        if is_planned && pair.writers() == 2 {
            return broken(&pair, "both sites take writes without a forced promotion");
        }
    }
    pair.rest();
    match pair.writers() {
        0 => broken(&pair, "both sites refuse writes"),
        2 if !pair.are_two_primaries_known() => broken(&pair, "both sites take writes unnoticed"),
        _ => Ok(()),
    }
}

#[test]
fn two_sites_never_both_refuse_writes_and_never_both_take_them_unnoticed() {
    for seed in SEEDS.range(SEEDS.all) {
        run(VERSION, seed).unwrap_or_else(|history| panic!("{history}"));
    }
}

#[test]
fn without_the_ids_of_pairings_the_simulation_stops_both_sites() {
    let mut faults = (0..1000).filter_map(|seed| run(V5, seed).err());
    assert!(faults.any(|history| history.contains("both sites refuse writes")));
}

#[test]
fn the_greeting_of_a_drill_deposes_the_primary_only_without_ids() {
    for (version, expected) in [(V5, Phase::Deposed), (VERSION, Phase::Primary)] {
        let mut pair = Pair::new(version);
        pair.operate(0, Command::Remove);
        pair.operate(1, Command::Promote);
        pair.rest();
        let late = Message::Greeting(pair.site(1));
        pair.follow(1);
        pair.send(1, late);
        pair.rest();
        assert_eq!([0, 1].map(|at| phase(pair.data(at))), [expected, Phase::Standby]);
    }
}

#[test]
fn the_last_moment_of_a_switchover_does_not_undo_a_forced_promotion() {
    let mut pair = Pair::new(VERSION);
    pair.deliver((0, Message::StepDown(pair.site(1))));
    (0..3).for_each(|_| pair.work(0, false));
    let late = pair.link.pop().unwrap();
    assert!(matches!(&late.1, Message::Moment(release) if release.is_last));
    pair.operate(0, Command::Promote);
    pair.rest();
    pair.deliver(late);
    pair.rest();
    assert_eq!([0, 1].map(|at| phase(pair.data(at))), [Phase::Primary, Phase::Standby]);
}
