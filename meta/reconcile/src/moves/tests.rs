//! Tests of single steps, in a metadata group whose state does not change.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use codis_conventions::slots::slot;
use codis_proto::meta::v1 as pb;
use codis_testbed::{Redis, Relay, Value};
use pb::RefusalCode;
use pb::command::Change;
use pb::slot_action::{Copying as CopyingPhase, Pending, Phase};

use super::copy::Copying;
use super::destinations::Destinations;
use super::follow::Followers;
use super::plan::{Placing, Plan};
use super::snapshot_history::SnapshotHistory;
use super::trouble::Trouble;
use super::{Board, Exclusion, Member, Moment, Mover, Net};
use crate::leader::member::Lost;
use crate::redis::servers::RedisServers;
use codis_client::Dialer;

/// A leader that accepts every step, but has always the same state.
#[derive(Clone)]
pub(super) struct Still(Arc<pb::State>);

impl Member for Still {
    async fn read_linearizable<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        Ok(look(&self.0))
    }

    async fn read_stale<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        Ok(look(&self.0))
    }

    async fn step(&self, _: Change, _: u64) -> Result<Result<pb::Outcome, RefusalCode>, Lost> {
        Ok(Ok(pb::Outcome::default()))
    }

    fn applied(&self) -> u64 {
        1
    }

    async fn applied_beyond(&self, _: u64, patience: Duration) {
        tokio::time::sleep(patience).await;
    }
}

/// What a migrator needs.
pub(super) struct Parts {
    member: Still,
    servers: RedisServers,
    dialer: Dialer,
    exclusion: Exclusion,
    board: Board,
}

impl Parts {
    pub(super) fn new(state: &pb::State) -> Self {
        Self {
            member: Still(Arc::new(state.clone())),
            servers: RedisServers::new(String::new()),
            dialer: Dialer::default(),
            exclusion: Exclusion::default(),
            board: Board::default(),
        }
    }

    pub(super) fn mover(&self) -> Mover<'_, Still, RedisServers, Dialer> {
        let sides = (&self.member, &self.servers, &self.dialer);
        Mover::new(sides, &self.exclusion, &self.board, "", 1)
    }
}

/// A state with groups 1 and 2 on these servers.
pub(super) fn state_of(masters: [String; 2]) -> pb::State {
    let mut state = codis_state::State::new().data().clone();
    for (id, address) in (1..).zip(masters) {
        let server = pb::Server { address, ..Default::default() };
        let group = pb::Group { id, servers: vec![server], ..Default::default() };
        state.groups.insert(id, group);
    }
    state
}

/// A slot that moves from group 1 to group 2.
fn moving(phase: Phase) -> pb::Slot {
    let action = pb::SlotAction { target: 2, order: 1, phase: Some(phase), ..Default::default() };
    pb::Slot { group: 1, action: Some(action), ..Default::default() }
}

/// A state in which the slot of the key `large` moves between these servers, in pieces.
fn with_large_key(from: &Redis, to: &Redis) -> pb::State {
    let mut state = state_of([from.address(), to.address()]);
    state.slots[usize::from(slot(b"large"))] = moving(Phase::Copying(CopyingPhase {}));
    for (name, value) in [("migration_big_bytes", "10kb"), ("barrier_deadline", "60s")] {
        state.settings.insert(name.to_owned(), value.to_owned());
    }
    state
}

/// Copies a large hash that expires in 100 s, and then runs `rest` before the handover.
async fn with_large_copy(
    (from, to): (&Redis, &Redis),
    rest: impl AsyncFnOnce(&mut Copying<'_, '_, Still, RedisServers, Dialer>),
) {
    let fill = "for i = 1, 5000 do redis.call('HSET', 'large', 'field ' .. i, i) end";
    assert!(from.client().call(&["EVAL", fill, "0"]).error().is_none());
    assert_eq!(from.client().run("PEXPIRE large 100000"), Value::Integer(1));
    with_copy(&with_large_key(from, to), rest).await;
}

/// Begins a first attempt.
async fn begin<'p, 'm>(
    mover: &'p Mover<'m, Still, RedisServers, Dialer>,
    (plan, moment): (&'p Plan, &'p Moment),
    destinations: Destinations,
) -> Copying<'p, 'm, Still, RedisServers, Dialer> {
    let (followers, mut snapshots) = (Followers::new(), SnapshotHistory::default());
    let begun = Copying::begin(mover, (plan, moment), destinations, &followers, &mut snapshots);
    begun.await.expect("it begins")
}

/// Copies the moving slots of group 1, and then runs `rest` before the handover.
async fn with_copy(
    state: &pb::State,
    rest: impl AsyncFnOnce(&mut Copying<'_, '_, Still, RedisServers, Dialer>),
) {
    let parts = Parts::new(state);
    let (mover, moment) = (parts.mover(), parts.exclusion.moment());
    let plan: &Plan = &Plan::all(state)[&1];
    let destinations = Destinations::of_slots(plan, &plan.moves);
    let mut copying = begin(&mover, (plan, &moment), destinations).await;
    copying.catch_up().await.expect("it is copied");
    rest(&mut copying).await;
}

#[tokio::test]
async fn a_handover_does_not_chase_evictions_and_the_next_attempt_copies_them() {
    let (from, to) = (Redis::start(), Redis::start());
    let fill = "for i = 1, 10000 do
        redis.call('SET', '{large}' .. i, i)
        redis.call('HSET', 'large', i, i)
    end";
    assert!(from.client().call(&["EVAL", fill, "0"]).error().is_none());
    let (mut state, relay) =
        (with_large_key(&from, &to), Relay::distant(&to.address(), Duration::from_millis(30)));
    state.groups.get_mut(&2).expect("it is there").servers[0].address = relay.address();
    with_copy(&state, async |copying| {
        // In the replication stream, an eviction or an expiry is a DEL or an HDEL.
        let (mut client, (running, stopped)) = (from.client(), std::sync::mpsc::channel::<()>());
        // These take several steps, during which more follow.
        let delete = "for i = 1, 3000 do redis.call('DEL', '{large}' .. i) end";
        assert!(client.call(&["EVAL", delete, "0"]).error().is_none());
        let evictions = std::thread::spawn(move || {
            let runs = |_: &u32| {
                stopped.recv_timeout(Duration::from_millis(2)) == Err(RecvTimeoutError::Timeout)
            };
            for number in (3001..=10000).take_while(runs) {
                client.run(&format!("DEL {{large}}{number}"));
                client.run(&format!("HDEL large {number}"));
            }
        });
        copying.finish(copying.mover.net.now()).await.expect("clients write nothing");
        drop(running);
        evictions.join().expect("it does not panic");
        let keys = |server: &Redis| server.client().run("KEYS {large}*").items().len();
        assert!(keys(&from) > 0, "it has waited for the last eviction");
        assert_eq!(to.client().run("EXISTS {large}1"), Value::Integer(0));

        copying.catch_up().await.expect("it is copied");
        copying.finish(copying.mover.net.now()).await.expect("nothing is written");
        assert_eq!(keys(&to), keys(&from));
        assert_eq!(to.client().run("HLEN large"), from.client().run("HLEN large"));
    })
    .await;
}

#[tokio::test]
async fn keys_that_must_be_copied_again_count_as_left() {
    let (from, to) = (Redis::start(), Redis::start());
    let write = |value| {
        let script = "for i = 1, 100 do redis.call('SET', '{large}' .. i, ARGV[1]) end";
        assert!(from.client().call(&["EVAL", script, "0", value]).error().is_none());
    };
    write("old");
    with_copy(&with_large_key(&from, &to), async |copying| {
        write("new");
        let mut left = Vec::new();
        while to.client().run("MGET {large}1 {large}99").items()
            != [0; 2].map(|_| Value::bulk("new"))
        {
            copying.step().await.expect("the servers answer");
            let shown = &copying.mover.board.show(copying.mover.net.now()).sources[0];
            left.push(shown.keys_total - shown.keys_moved);
        }
        assert_eq!((left.iter().max(), left.last()), (Some(&100), Some(&0)), "{left:?}");
    })
    .await;
}

#[tokio::test]
async fn a_saved_copy_of_a_large_key_expires_and_one_that_has_expired_is_not_handed_over() {
    for (at_source, at_target) in [
        ("PEXPIRE large 90000", "PING"),
        ("PERSIST large", "PING"),
        ("HSET large late 1", "DEL large"),
    ] {
        let (from, to) = (Redis::start(), Redis::start());
        assert_eq!(from.client().run("CONFIG SET save \"3600 1\""), Value::ok());
        with_large_copy((&from, &to), async |copying| {
            let folder = to.client().run("CONFIG GET dir").items()[1].text();
            let mut after_power_cut = Redis::start();
            after_power_cut
                .restart_with(std::fs::read(format!("{folder}/dump.rdb")).ok().as_deref());
            assert!(after_power_cut.client().run("PTTL large").integer() > 100_000);

            to.client().run(at_target);
            from.client().run(at_source);
            copying.finish(copying.mover.net.now()).await.expect("little is written");
            if at_target != "PING" {
                assert!(matches!(copying.conclude().await, Err(Trouble::Unfit(_))));
                copying.catch_up().await.expect("it is copied again");
                copying.finish(copying.mover.net.now()).await.expect("nothing is written");
            }
            copying.conclude().await.expect("the servers answer");
        })
        .await;
        let [wanted, found] = [&from, &to].map(|server| {
            let [fields, left] = ["HLEN large", "PTTL large"].map(|it| server.client().run(it));
            (fields, left.integer() == -1, left.integer() <= 100_000)
        });
        assert_eq!(found, wanted, "{at_source}");
    }
}

#[tokio::test]
async fn a_large_key_that_is_not_saved_gets_its_time_to_live_only_in_the_last_step() {
    let (from, to) = (Redis::start(), Redis::start());
    with_large_copy((&from, &to), async |copying| {
        copying.finish(copying.mover.net.now()).await.expect("nothing is written");
        assert_eq!(to.client().run("PTTL large"), Value::Integer(-1));
        assert!(copying.is_done(), "the copy is still valid");
        copying.conclude().await.expect("the servers answer");
    })
    .await;
    assert!(to.client().run("PTTL large").integer() > 0);
    assert_eq!(to.client().run("HLEN large"), Value::Integer(5000));
}

#[tokio::test]
async fn a_slot_that_has_to_wait_interrupts_no_sweep_of_its_target() {
    // Nobody listens there.
    let mut state = state_of(["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()]);
    state.slots[0] = moving(Phase::Pending(Pending {}));
    let parts = Parts::new(&state);
    let mover = parts.mover();
    let plan: &Plan = &Plan::all(&state)[&1];
    let before = mover.sweeps.moment();
    let ready = mover.make_room(plan, &parts.exclusion.moment(), &plan.moves).await;
    assert!(ready.expect("the slot waits").is_empty());
    assert!(mover.sweeps.enter(&before, [2, 2]).is_some());
}

#[tokio::test]
async fn a_sweep_that_began_while_moves_were_paused_lets_slots_go_first_later() {
    let (from, to) = (Redis::start(), Redis::start());
    assert_eq!(from.client().run("SET key value"), Value::ok());
    let mut state = state_of([from.address(), to.address()]);
    let left = usize::from(slot(b"key"));
    state.slots[left] = pb::Slot { group: 2, leftovers_at: vec![1], ..Default::default() };
    state.slots[(left + 1) % 1024] = moving(Phase::Pending(Pending {}));
    let parts = Parts::new(&state);
    let mover = parts.mover();
    state.settings.insert("migration_disabled".to_owned(), "true".to_owned());
    let plan: &Plan = &Plan::all(&state)[&1];
    let (moment, sweeps, mut begun) = (parts.exclusion.moment(), mover.sweeps.moment(), None);
    assert_eq!(mover.sweep(plan, (&moment, &sweeps), &mut begun).await, Ok(true));
    assert!(begun.is_some(), "it goes on later");
}

/// A change to a rule that places `key` in the slot of `t`.
fn other_rules(phase: pb::placement_change::Phase) -> Option<pb::Placement> {
    let rules = vec![pb::PlacementRule {
        database: None,
        keys: "k*".into(),
        tag: "t".into(),
        whole: false,
    }];
    let change = Some(pb::PlacementChange { rules, phase: Some(phase), ..Default::default() });
    Some(pb::Placement { change, ..Default::default() })
}

#[tokio::test]
async fn keys_moved_by_new_rules_are_not_mistaken_for_leftovers_of_a_slot() {
    let (from, to) = (Redis::start(), Redis::start());
    assert_eq!(to.client().run("SET key value"), Value::ok());
    let mut state = state_of([from.address(), to.address()]);
    state.slots[usize::from(slot(b"key"))] =
        pb::Slot { swept_at: vec![2], ..moving(Phase::Pending(Pending {})) };
    let plan: &Plan = &Plan::all(&state)[&1];
    state.placement = other_rules(pb::placement_change::Phase::Copying(CopyingPhase {}));
    let parts = Parts::new(&state);
    let mover = parts.mover();
    assert!(mover.make_room(plan, &parts.exclusion.moment(), &plan.moves).await.is_err());
    assert_eq!(to.client().run("EXISTS key"), Value::Integer(1));
}

#[tokio::test]
async fn keys_of_a_slot_that_has_begun_to_move_are_not_taken_for_leftovers_of_rules() {
    let (from, to) = (Redis::start(), Redis::start());
    assert_eq!(to.client().run("SET key value"), Value::ok());
    let mut state = state_of([from.address(), to.address()]);
    let place = usize::from(slot(b"key"));
    state.slots[place] = pb::Slot { swept_at: vec![2], ..moving(Phase::Pending(Pending {})) };
    state.slots[usize::from(slot(b"t"))].group = 2;
    state.placement = other_rules(pb::placement_change::Phase::Pending(Pending {}));
    let placing = Placing::of(&state).expect("the rules change");
    state.slots[place] =
        pb::Slot { leftovers_at: vec![2], ..moving(Phase::Copying(CopyingPhase {})) };
    let parts = Parts::new(&state);
    let mover = parts.mover();
    assert!(mover.clear_destinations(&placing, &parts.exclusion.moment()).await.is_err());
    assert_eq!(to.client().run("EXISTS key"), Value::Integer(1));
}

#[tokio::test]
async fn groups_that_move_slots_to_the_same_group_keep_each_others_functions() {
    let (one, two, to) = (Redis::start(), Redis::start(), Redis::start());
    let load = |server: &Redis, name: &str| {
        let code = format!(
            "#!lua name={name}\nredis.register_function('{name}', function() return 1 end)"
        );
        server.client().call(&["FUNCTION", "LOAD", &code])
    };
    if load(&one, "one").error().is_some() {
        return codis_testbed::not_applicable("the server has no functions");
    }
    load(&two, "two");
    load(&to, "old");
    let mut state = state_of([one.address(), to.address()]);
    let server = pb::Server { address: two.address(), ..Default::default() };
    state.groups.insert(3, pb::Group { id: 3, servers: vec![server], ..Default::default() });
    state.slots[0] = moving(Phase::Copying(CopyingPhase {}));
    state.slots[1] = pb::Slot { group: 3, ..moving(Phase::Copying(CopyingPhase {})) };
    let parts = Parts::new(&state);
    let (mover, plans) = (parts.mover(), Plan::all(&state));
    for source in [1, 3] {
        let plan = &plans[&source];
        mover.compare(plan, &plan.targets[&2]).await.expect("the servers answer");
    }
    let call = |name: &str| to.client().call(&["FCALL", name, "0"]);
    assert_eq!([call("one"), call("two")], [Value::Integer(1), Value::Integer(1)]);
    assert!(call("old").error().is_some());
}

#[tokio::test]
async fn a_sweep_ends_when_other_rules_take_effect() {
    let (from, to) = (Redis::start(), Redis::start());
    assert_eq!(from.client().run("SET key value"), Value::ok());
    let mut state = state_of([from.address(), to.address()]);
    state.slots[usize::from(slot(b"key"))] =
        pb::Slot { group: 2, leftovers_at: vec![1], ..Default::default() };
    state.slots[usize::from(slot(b"t"))].group = 1;
    let plan: &Plan = &Plan::all(&state)[&1];
    let rules = vec![pb::PlacementRule {
        database: None,
        keys: "k*".into(),
        tag: "t".into(),
        whole: false,
    }];
    state.placement = Some(pb::Placement { rules, ..Default::default() });
    let parts = Parts::new(&state);
    let mover = parts.mover();
    let (moment, sweeps) = (parts.exclusion.moment(), mover.sweeps.moment());
    assert_eq!(mover.sweep(plan, (&moment, &sweeps), &mut None).await, Ok(true));
    assert_eq!(from.client().run("EXISTS key"), Value::Integer(1));
}

#[tokio::test]
async fn a_target_that_restarts_with_old_keys_gets_no_copies_before_it_is_cleared_again() {
    let (from, mut to) = (Redis::start(), Redis::start());
    assert_eq!(from.client().run("SET {t}key value"), Value::ok());
    assert_eq!(to.client().run("SET {t}deleted old"), Value::ok());
    let snapshot = to.snapshot();
    let mut state = state_of([from.address(), to.address()]);
    state.slots[usize::from(slot(b"{t}key"))] =
        pb::Slot { leftovers_at: vec![2], ..moving(Phase::Copying(CopyingPhase {})) };
    let parts = Parts::new(&state);
    let (mover, moment) = (parts.mover(), parts.exclusion.moment());
    let plan: &Plan = &Plan::all(&state)[&1];
    let ready = mover.make_room(plan, &moment, &plan.moves).await.expect("they answer");
    to.restart_with(Some(&snapshot));
    let destinations = Destinations::of_slots(plan, &ready);
    let mut copying = begin(&mover, (plan, &moment), destinations).await;
    assert_eq!(copying.catch_up().await, Err(Trouble::Stale));
}

#[tokio::test]
async fn a_long_string_delays_no_other_request() {
    let (from, to) = (Redis::start(), Redis::start());
    assert_eq!(from.client().run("SETRANGE large 2000000 x"), Value::Integer(2_000_001));
    let state = with_large_key(&from, &to);
    let parts = Parts::new(&state);
    let (mover, moment) = (parts.mover(), parts.exclusion.moment());
    let plan: &Plan = &Plan::all(&state)[&1];
    let destinations = Destinations::of_slots(plan, &plan.moves);
    let mut copying = begin(&mover, (plan, &moment), destinations).await;
    copying.hurry(Duration::from_millis(500));
    tokio::time::sleep(Duration::from_millis(500)).await;
    for _ in 0..5 {
        copying.step().await.expect("the servers answer");
    }
    assert_eq!(to.client().run("EXISTS large"), Value::Integer(0));
    copying.hurry(Duration::MAX);
    copying.catch_up().await.expect("it is copied");
    copying.finish(parts.dialer.now()).await.expect("nothing is written");
    assert_eq!(to.client().run("STRLEN large"), Value::Integer(2_000_001));
}
