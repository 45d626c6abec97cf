//! Clients that leave while their requests wait.

use super::silence::patient;
use super::users::{shop, shop_with_rate};
use super::*;
use crate::engine::core::Stall;
use codis_proto::meta::v1 as pb;

/// Makes requests wait, or ends that.
type Step = fn(&mut Rig);

fn lock(rig: &mut Rig, is_locked: bool) {
    let mut topology = Topology::clone(&rig.engine.core.routes.topology);
    topology.epoch += 1;
    topology.slots.iter_mut().for_each(|slot| slot.locked = is_locked);
    rig.engine.on_topology(&Arc::new(topology));
}

fn limit(rig: &mut Rig) {
    rig.has_users(&[pb::UserEdit { name: "default".into(), ..shop_with_rate(10) }, shop()]);
    rig.runs(&["PING"; 10]);
}

fn silence(rig: &mut Rig) {
    rig.ask(GET);
    rig.to(1_000_000);
}

const WAITS: [(&str, Step, Step); 5] = [
    ("its own window", |_| {}, |_| {}),
    ("a backup", |rig| rig.engine.hold_writes(1, 900_000), |rig| _ = rig.engine.release_writes(1)),
    ("a move or a promotion", |rig| lock(rig, true), |rig| lock(rig, false)),
    ("a limit", limit, |_| {}),
    ("a silent server", silence, |_| {}),
];

impl Rig {
    /// Lets the server work for this many tenths of a second, and returns the start of each SET. It
    /// reads its shared connection first.
    fn sets(&mut self, tenths: u64) -> Vec<String> {
        let mut all = Vec::new();
        for _ in 0..tenths {
            self.turn();
            for backend in Vec::from_iter(self.engine.core.backends.iter().map(|it| it.0)) {
                for mut line in self.lines(backend) {
                    let time = "*2\r\n$1\r\n1\r\n$1\r\n0\r\n";
                    self.says(backend, if line == "TIME" { time } else { "+OK\r\n" });
                    line.truncate("SET k old".len());
                    all.extend(line.strip_prefix("SET ").map(str::to_owned));
                }
            }
            self.to(self.engine.core.now_us + 100_000);
        }
        all
    }

    /// A new client sends these requests, and its last byte a moment later.
    fn leaves_after(&mut self, requests: &[&str]) -> SessionId {
        self.next_client();
        self.runs(requests);
        self.to(self.engine.core.now_us + 20_000);
        self.engine.on_client_eof(self.session);
        self.turn();
        self.session
    }
}

#[test]
fn writes_run_before_the_retry_whatever_they_wait_for() {
    let large = format!("SET k old{}", "x".repeat(1 << 20));
    for (reason, begin, end) in WAITS {
        for (writes, is_reset) in [&["SET k old"; 20][..], &[&large]]
            .into_iter()
            .flat_map(|writes| [(writes, false), (writes, true)])
        {
            let mut rig = patient();
            begin(&mut rig);
            let first = rig.leaves_after(writes);
            if is_reset {
                rig.engine.on_client_deaf(first);
            }
            assert_eq!(rig.engine.departed(), 1, "{reason}");
            rig.next_client();
            rig.runs(&["SET k new"]);
            end(&mut rig);
            let expected = [vec!["k old"; writes.len()], vec!["k new"]].concat();
            assert_eq!(rig.sets(30), expected, "{reason}");
            rig.session = first;
            let replies = if is_reset { 0 } else { writes.len() };
            assert_eq!(rig.replies(), "+OK\r\n".repeat(replies), "{reason}");
            assert!(!rig.engine.is_open(first) && rig.engine.core.claims.is_empty(), "{reason}");
        }
    }
}

/// Two shards of one proxy. A client of the first has left while `SET k old` waits.
fn two_shards(begin: Step) -> (Rig, Rig) {
    let (mut first, mut second) = (patient(), patient());
    begin(&mut first);
    (first.engine.core.settings.shards, second.engine.core.shard) = (2, 1);
    second.engine.core.claims.shared = Arc::clone(&first.engine.core.claims.shared);
    first.leaves_after(&["SET k old"; 20]);
    second.to(1);
    (first, second)
}

#[test]
fn a_retry_on_another_shard_waits_for_the_reply_to_the_write() {
    for (reason, begin, end) in WAITS {
        let (mut first, mut second) = two_shards(begin);
        second.runs(&["SET l own", "SET k new"]);
        end(&mut first);
        first.turn();
        assert_eq!(second.sets(3), ["l own"], "{reason}");
        assert_eq!(first.sets(30), ["k old"; 20], "{reason}");
        assert_eq!(second.sets(3), ["k new"], "{reason}");
        assert!(second.engine.core.claims.is_empty(), "{reason}");
    }
}

#[test]
fn a_retry_on_another_shard_waits_for_a_write_that_its_server_has_not_answered() {
    // The keys of a transaction are unknown, so all writes to its group wait.
    for (requests, passing) in
        [(&["SET k old"][..], &["l own"][..]), (&["MULTI", "SET k old", "EXEC"], &[])]
    {
        let (mut first, mut second) = (patient(), patient());
        (first.engine.core.settings.shards, second.engine.core.shard) = (2, 1);
        second.engine.core.claims.shared = Arc::clone(&first.engine.core.claims.shared);
        first.next_client();
        first.runs(requests);
        first.engine.on_client_eof(first.session);
        let backend = first.backend("a:1", 0);
        let count = first.lines(backend).len();
        second.to(1);
        second.runs(&["SET l own", "SET k new"]);
        assert_eq!(second.sets(3), passing);
        first.says(backend, if count == 1 { "+OK\r\n" } else { "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n" });
        first.turn();
        assert_eq!(second.sets(3).last().expect("it goes on"), "k new");
    }
}

#[test]
fn a_retry_at_another_proxy_waits_for_a_write_that_a_barrier_has_held() {
    let held = |rig: &Rig| {
        let all = rig.engine.core.claims.shared.held();
        Vec::from_iter(all.borrow().values().flatten().copied())
    };
    for (reason, begin, end) in &WAITS[1..3] {
        for (old, new, waits) in PAIRS {
            let (mut first, mut second) = (patient(), patient());
            begin(&mut first);
            first.leaves_after(&Vec::from_iter(old.lines()));
            let _claims = second.engine.core.claims.shared.publish_of_proxies(&held(&first));
            second.has_users(&[shop()]);
            second.to(1);
            assert_eq!(second.is_ordered(new), waits, "{reason}: {old}, {new}");
            second.next_client();
            second.runs(&["AUTH shop any", new]);
            assert_ne!(second.engine.core.sessions[second.session].stall, Stall::Order);
        }
        let (mut first, mut second) = (patient(), patient());
        begin(&mut first);
        first.leaves_after(&["SET k old"]);
        let claims = second.engine.core.claims.shared.publish_of_proxies(&held(&first));
        second.to(1);
        second.runs(&["SET k new"]);
        end(&mut first);
        first.turn();
        assert_eq!((held(&first).len(), second.sets(3).len()), (1, 0), "it is unanswered");
        assert_eq!((first.sets(3), held(&first)), (vec!["k old".to_owned()], Vec::new()));
        drop(claims);
        assert_eq!(second.sets(3), ["k new"], "{reason}");
    }
}

#[test]
fn a_late_release_fails_the_held_writes_of_closed_clients_and_no_others() {
    let mut rig = patient();
    lock(&mut rig, true);
    rig.leaves_after(&["SET k old", "SET j old"]);
    rig.leaves_after(&["SET k mid"]);
    rig.next_client();
    rig.runs(&["SET k new"]);
    rig.engine.on_overtaken();
    lock(&mut rig, false);
    assert_eq!(rig.sets(3), ["k new"]);
    assert_eq!(rig.engine.core.stats.shard.held_sessions_ended, 2);
    assert!(rig.engine.core.claims.shared.held().borrow().is_empty());
}

#[test]
fn a_write_keeps_its_place_behind_a_login_that_waits() {
    for login in ["AUTH shop any", "HELLO 2 AUTH shop any"] {
        let mut rig = patient();
        limit(&mut rig);
        rig.leaves_after(&["PING", "PING", "PING", login, "SET k old"]);
        rig.next_client();
        rig.runs(&["AUTH shop any", "SET k new"]);
        assert_eq!(rig.sets(30), ["k old", "k new"], "{login}");
    }
}

const COMPUTES: &str = "EVAL redis.call('set',ARGV[1],1) 1 a k";
const DECLARES: &str = "EVAL redis.call('set',KEYS[1],1) 1 a";

/// Two writes, and whether they may concern the same data.
const PAIRS: [(&str, &str, bool); 12] = [
    (COMPUTES, "SET k new", true),
    ("SET k old", COMPUTES, true),
    ("EVAL redis.call('set','k',1) 0", "SET k new", true),
    ("EVALSHA 0123456789012345678901234567890123456789 1 a", "SET k new", true),
    ("FCALL name 1 a", "SET k new", true),
    ("FUNCTION LOAD code", "FUNCTION DELETE name", true),
    (DECLARES, "SET a new", true),
    ("SET a old\nMODULE.COPY a k", "SET k new", true),
    ("SET a old\nSET k", "SET k new", false),
    (DECLARES, "SET k new", false),
    ("SET k old", DECLARES, false),
    ("SET k old", "EVAL_RO redis.call('get',ARGV[1]) 1 a k", false),
];

impl Rig {
    /// Whether this write of a new client waits for one that has left.
    fn is_ordered(&mut self, request: &str) -> bool {
        self.next_client();
        self.runs(&[request]);
        self.engine.core.sessions[self.session].stall == Stall::Order
    }
}

#[test]
fn a_script_that_computes_keys_keeps_its_order_with_all_writes_of_its_user() {
    for (old, new, waits) in PAIRS {
        let (mut first, mut second) = (patient(), patient());
        (first.engine.core.settings.shards, second.engine.core.shard) = (2, 1);
        second.engine.core.claims.shared = Arc::clone(&first.engine.core.claims.shared);
        lock(&mut first, true);
        first.leaves_after(&Vec::from_iter(old.lines()));
        second.to(1);
        assert_eq!(first.is_ordered(new), waits, "{old}, {new}");
        assert_eq!(second.is_ordered(new), waits, "{old}, {new} on another shard");
    }
}

#[test]
fn it_also_does_so_on_another_shard_until_the_server_answers() {
    for (old, new) in [(COMPUTES, "SET k new"), ("SET k old", COMPUTES)] {
        let (mut first, mut second) = (patient(), patient());
        (first.engine.core.settings.shards, second.engine.core.shard) = (2, 1);
        second.engine.core.claims.shared = Arc::clone(&first.engine.core.claims.shared);
        first.leaves_after(&[old]);
        second.to(1);
        assert!(second.is_ordered(new), "{old}");
        first.sets(2);
        second.sets(3);
        assert_eq!(second.replies(), "+OK\r\n", "{old}");
    }
}

#[test]
fn all_users_wait_for_the_flush_of_a_node_once_its_client_has_left() {
    use crate::clients::{Entrance, Port};
    use crate::peers::{Endpoint, View};
    let nodes = [1, 2].map(|port| Endpoint { host: "proxy".into(), port });
    let (node, share) = (Some(nodes[0].clone()), crate::cluster_slots::Share::of(0, 2));
    let view = Arc::new(View { number: 1, node, nodes: nodes.into(), share, ..View::default() });
    for begins_later in [false, true] {
        let (mut first, mut second) = (patient(), patient());
        (first.engine.core.settings.shards, second.engine.core.shard) = (2, 1);
        second.engine.core.claims.shared = Arc::clone(&first.engine.core.claims.shared);
        first.engine.on_view(&view);
        [&mut first, &mut second].into_iter().for_each(|rig| rig.has_users(&[shop()]));
        lock(&mut first, begins_later);
        let entrance = Entrance { port: Port::Cluster, ..Entrance::default() };
        first.session = first.engine.on_client_enter(9, None, entrance);
        first.runs(&["FLUSHALL"]);
        first.engine.on_client_eof(first.session);
        lock(&mut first, false);
        first.turn();
        second.to(1);
        for rig in [&mut first, &mut second] {
            rig.next_client();
            rig.runs(&["AUTH shop any", "SET k new"]);
        }
        second.engine.on_client_eof(second.session);
        let backend = first.backend("a:1", 0);
        assert_eq!(first.lines(backend), ["INFO keyspace"]);
        assert_eq!(second.sets(3), [""; 0]);
        first.says(backend, "$0\r\n\r\n");
        assert_eq!([first.sets(3), second.sets(3)], [["k new"]; 2]);
    }
}

#[test]
fn nobody_waits_for_a_shard_that_has_restarted() {
    let (mut first, mut second) = two_shards(limit);
    second.runs(&["SET k new"]);
    first.engine.restart();
    assert_eq!(second.sets(3), ["k new"]);
}

#[test]
fn other_keys_and_other_users_do_not_wait_for_a_client_that_has_left() {
    let mut rig = patient();
    limit(&mut rig);
    rig.leaves_after(&[&["SET l old"][..], &["SET k old"; 100]].concat());
    for requests in [&["SET l own"][..], &["AUTH shop any", "SET k its"], &["SET k new"]] {
        rig.next_client();
        rig.runs(requests);
    }
    let mut others = rig.sets(10);
    others.retain(|set| set != "k old");
    assert_eq!(others, ["l old", "k its", "l own"]);
}

#[test]
fn client_pause_drops_the_requests_of_a_client_that_has_left() {
    let mut rig = patient();
    rig.engine.pause_clients(500_000, false);
    let session = rig.leaves_after(&["SET k old", "SET l old"]);
    assert!(!rig.engine.is_open(session));
    assert_eq!(rig.sets(10), [""; 0]);
}

#[test]
fn a_worker_that_leaves_while_its_key_moves_takes_no_element() {
    let mut rig = patient();
    rig.runs(&["BLPOP k 0"]);
    let own = rig.only_dedicated("a:1");
    rig.sent(own);
    lock(&mut rig, true);
    rig.says(own, "*-1\r\n");
    rig.turn();
    rig.engine.on_client_eof(rig.session);
    rig.turn();
    assert_eq!(rig.replies(), "*-1\r\n");
}

#[test]
fn too_many_sessions_of_clients_that_have_left_end_without_losing_a_write() {
    for begin in [limit, silence] {
        let mut rig = patient();
        rig.engine.core.settings.departed_max = 8;
        begin(&mut rig);
        let writes = Vec::from_iter((100..140).map(|number| format!("k {number}")));
        for write in &writes {
            rig.leaves_after(&[&format!("SET {write}")]);
            for session in rig.engine.core.session_ids() {
                if !rig.engine.is_open(session) {
                    rig.engine.on_client_closed(session);
                }
            }
            assert!(rig.engine.sessions() <= 10);
        }
        assert_eq!(rig.sets(30), writes);
    }
}

#[test]
fn clients_that_have_left_share_one_turn_of_their_user() {
    let mut rig = patient();
    limit(&mut rig);
    (100..150).for_each(|key| _ = rig.leaves_after(&[&format!("SET {key} v")]));
    rig.next_client();
    rig.runs(&["SET k new"]);
    assert!(rig.sets(4).contains(&"k new".to_owned()));
}

#[test]
fn the_end_of_a_connection_is_read_behind_a_large_write_whatever_others_hold() {
    for (idle, clients_bytes_max, count) in [(1000, None, 3), (0, Some(1 << 20), 1)] {
        let mut rig = patient();
        rig.engine.core.settings.clients_bytes_max = clients_bytes_max;
        (0..idle).for_each(|_| _ = rig.next_client());
        lock(&mut rig, true);
        rig.runs(&[format!("SET k {}", "v".repeat(1 << 20)).as_str()].repeat(count));
        rig.runs(&["EXPIRE k 9"]);
        assert!(!rig.engine.core.sessions[rig.session].flags.contains(Flags::PAUSED));
    }
}
