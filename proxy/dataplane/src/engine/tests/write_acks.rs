//! Replies to writes that are held back until replicas have the writes.

use super::*;
use crate::topology::WriteAcks;

const SET: &str = "*3 $3 SET $1 k $1 v ";
const ASKED: &str = "*2 $4 INCR $14 __codis_acks__ *3 $4 WAIT $1 1 $3 400 ";

/// A master whose writes must be confirmed by one replica.
fn rig() -> Rig {
    let mut rig = Rig::new(settings());
    rig.acknowledge(2, 1);
    rig
}

impl Rig {
    /// Requires this many replicas to confirm each write, from this epoch on.
    fn acknowledge(&mut self, epoch: u64, replicas: u8) {
        let mut topology = (*one_group(epoch, "a:1", &[])).clone();
        topology.groups[0].write_acks = WriteAcks { replicas, timeout_us: 1_000_000 };
        self.epoch = epoch;
        self.engine.on_topology(&Arc::new(topology));
        self.turn();
        // The master has been asked about its replicas.
        let shared = self.backend("a:1", 0);
        self.sent(shared);
        self.has_replicas(1);
    }

    /// The master reports how many replicas it has, if it was asked.
    fn has_replicas(&mut self, count: usize) {
        let one = |place| format!("slave{place}:ip=b,port=1,state=online,offset=1,lag=0\r\n");
        let replicas: String = (0..count).map(one).collect();
        let info = format!("role:master\r\n{replicas}");
        let shared = self.backend("a:1", 0);
        let is_asked = |entry: &InFlight| entry.kind == Kind::Role;
        if self.engine.core.backends[shared].in_flight.front().is_some_and(is_asked) {
            self.says(shared, &bulk(&info));
        }
    }

    /// The connections on which a master is asked for its replicas' acknowledgements.
    fn waiters(&self) -> Vec<BackendId> {
        let backends = self.engine.core.backends.iter();
        let waiters = backends.filter(|(_, backend)| backend.role == backend::Role::Waiter);
        waiters.map(|(backend, _)| backend).collect()
    }

    fn waiter(&self) -> BackendId {
        *self.waiters().first().expect("a master is asked")
    }

    /// Sends a write, which the master answers.
    fn writes(&mut self, shared: BackendId) {
        self.asks(SET);
        self.sent(shared);
        self.says(shared, "+OK\r\n");
        self.turn();
    }

    /// Another client.
    fn other(&mut self) -> SessionId {
        self.engine.on_client_open(2, None)
    }
}

#[test]
fn the_reply_to_a_write_waits_for_replicas_and_delays_only_its_client() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.asks(&format!("{SET}{GET}"));
    let (writer, reader) = (rig.session, rig.other());
    rig.session = reader;
    rig.asks(GET);
    rig.sent(shared);
    rig.says(shared, "+OK\r\n$1\r\nv\r\n$1\r\nv\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "$1\r\nv\r\n");
    rig.session = writer;
    assert_eq!(rig.replies(), "");
    let waiter = rig.waiter();
    assert_eq!(rig.words(waiter), ASKED);
    // It arrives too late to be covered by the marker.
    rig.writes(shared);
    let other = rig.waiters()[1];
    assert_eq!(rig.words(other), ASKED, "the next round does not wait for the first");
    rig.says(waiter, "+OK\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n$1\r\nv\r\n");
    rig.says(other, "+OK\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n");
    assert_eq!((rig.words(waiter), rig.words(other)), Default::default(), "nobody waits");
}

#[test]
fn a_later_round_confirms_earlier_writes_too() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.writes(shared);
    rig.writes(shared);
    let [first, second] = rig.waiters()[..] else { panic!("two rounds run") };
    assert_eq!((rig.words(first).as_str(), rig.words(second).as_str()), (ASKED, ASKED));
    rig.says(second, "+OK\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n+OK\r\n");
    rig.says(first, "+OK\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "");
}

#[test]
fn a_request_that_wrote_nothing_does_not_wait() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    for (request, reply) in
        [(SET, "-WRONGTYPE x\r\n"), (GET, "$-1\r\n"), ("*3 $7 PUBLISH $1 c $1 m ", ":0\r\n")]
    {
        rig.asks(request);
        rig.sent(shared);
        rig.says(shared, reply);
        rig.turn();
        assert_eq!(rig.replies(), reply);
    }
}

#[test]
fn a_distant_master_gets_the_longest_round_at_once() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.writes(shared);
    let waiter = rig.waiter();
    assert_eq!(rig.words(waiter), ASKED);
    rig.says(waiter, "+OK\r\n:1\r\n");
    rig.turn();
    // The first round of a client's WAIT is short.
    rig.asks("*3 $4 WAIT $1 1 $1 0 ");
    rig.turn();
    assert_eq!(rig.words(waiter), ASKED.replace("$3 400", "$2 50"));
    rig.engine.set_now(250_000);
    rig.says(waiter, "+OK\r\n:0\r\n");
    rig.turn();
    assert_eq!(rig.words(waiter), "*3 $4 WAIT $1 1 $3 400 ");
}

#[test]
fn a_write_that_replicas_do_not_confirm_in_time_is_an_error_that_says_where_it_is() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.writes(shared);
    let waiter = rig.waiter();
    // The replica may only be slow, so it gets more time for the same marker.
    for (now_us, asked, answer) in
        [(400_000, ASKED, "+OK\r\n:0\r\n"), (900_000, "*3 $4 WAIT $1 1 $3 400 ", ":0\r\n")]
    {
        assert_eq!(rig.words(waiter), asked);
        rig.engine.set_now(now_us);
        rig.says(waiter, answer);
        rig.turn();
        assert_eq!(rig.replies(), "");
    }
    assert_eq!(rig.words(waiter), "*3 $4 WAIT $1 1 $3 100 ");
    rig.engine.set_now(1_000_001);
    rig.says(waiter, ":0\r\n");
    rig.turn();
    let reply = rig.replies();
    assert!(reply.starts_with("-NOREPLICAS The write is on the master a:1 only"), "{reply}");
}

#[test]
fn a_master_that_has_lost_its_replicas_takes_no_writes_until_it_has_them_again() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    for now_us in [1_100_000, 2_200_000] {
        // A new master has no replicas for a moment.
        rig.asks(SET);
        assert_eq!(rig.words(shared), SET);
        rig.says(shared, "-WRONGTYPE x\r\n");
        rig.replies();
        rig.to(now_us);
        rig.sent(shared);
        rig.has_replicas(0);
    }
    for request in [SET, "*2 $3 DEL $1 k ", "*1 $8 FLUSHALL ", "*3 $5 BLPOP $1 k $1 0 "] {
        rig.asks(request);
        let reply = rig.replies();
        assert!(reply.starts_with("-NOREPLICAS Not enough good replicas"), "{request}: {reply}");
    }
    rig.asks(&format!("*1 $5 MULTI {SET}*1 $4 EXEC "));
    let replies = rig.replies();
    assert!(replies.contains("-NOREPLICAS") && replies.contains("-EXECABORT"), "{replies}");
    rig.asks(GET);
    assert_eq!(rig.words(shared), GET);
    rig.says(shared, "$-1\r\n");
    rig.replies();
    rig.to(3_300_000);
    rig.sent(shared);
    rig.has_replicas(1);
    rig.asks(SET);
    assert_eq!(rig.words(shared), SET);
}

#[test]
fn a_new_master_that_gets_its_replicas_while_clients_are_held_refuses_no_write() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    let released = (*rig.engine.core.routes.topology).clone();
    let mut held = Topology { epoch: 3, ..released.clone() };
    held.slots.iter_mut().for_each(|slot| slot.locked = true);
    rig.engine.on_topology(&Arc::new(held));
    for now_us in [1_100_000, 2_200_000] {
        rig.to(now_us);
        assert!(rig.words(shared).contains("INFO"));
        rig.has_replicas(0);
    }
    rig.engine.on_topology(&Arc::new(Topology { epoch: 4, ..released }));
    rig.asks(SET);
    assert_eq!((rig.replies(), rig.words(shared)), (String::new(), SET.to_owned()));
}

#[test]
fn a_slot_that_leaves_waits_for_the_writes_that_replicas_have_yet_to_confirm() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.writes(shared);
    let waiter = rig.waiter();
    let mut parked = (*one_group(3, "a:1", &[])).clone();
    parked.slots.iter_mut().for_each(|slot| slot.locked = true);
    rig.engine.on_topology(&Arc::new(parked));
    assert!(rig.settled().is_empty());
    rig.sent(waiter);
    rig.says(waiter, "+OK\r\n:1\r\n");
    assert_eq!(rig.settled(), [3]);
    assert_eq!(rig.replies(), "+OK\r\n");
}

#[test]
fn a_master_without_memory_or_with_a_clients_value_is_marked_by_a_script() {
    for error in
        ["-OOM command not allowed", "-WRONGTYPE x", ":-4", "-ERR value is not an integer or"]
    {
        is_marked_by_a_script(error);
    }
}

fn is_marked_by_a_script(error: &str) {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.asks("*2 $3 DEL $1 k ");
    rig.sent(shared);
    rig.says(shared, ":1\r\n");
    rig.turn();
    let waiter = rig.waiter();
    rig.sent(waiter);
    rig.says(waiter, &format!("{error}\r\n:0\r\n"));
    rig.turn();
    assert!(rig.words(waiter).starts_with("*4 $4 EVAL "));
    rig.says(waiter, "$-1\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), ":1\r\n");
}

#[test]
fn an_element_that_was_popped_waits_and_a_lost_master_says_so() {
    let mut rig = rig();
    rig.asks(waits::POP);
    let own = rig.only_dedicated("a:1");
    rig.sent(own);
    rig.says(own, waits::FOUND);
    rig.turn();
    assert_eq!(rig.replies(), "");
    let waiter = rig.waiter();
    rig.sent(waiter);
    rig.engine.on_backend_closed(waiter, "reset");
    rig.engine.on_backend_closed(own, "reset");
    rig.turn();
    let reply = rig.replies();
    assert!(reply.starts_with("-NOREPLICAS The write is on the master a:1, and"), "{reply}");
}

#[test]
fn a_write_outlasts_the_loss_of_the_connection_that_confirms_it() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.writes(shared);
    let waiter = rig.waiter();
    rig.sent(waiter);
    rig.engine.on_backend_closed(waiter, "reset");
    for now_us in [100_000, 200_000] {
        rig.turn();
        rig.to(now_us);
    }
    rig.turn();
    assert_eq!((rig.replies(), rig.words(waiter)), (String::new(), ASKED.to_owned()));
    rig.says(waiter, ":1\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n");
}

#[test]
fn a_transaction_that_only_reads_does_not_wait() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.asks(&format!("*1 $5 MULTI {GET}*1 $4 EXEC "));
    rig.sent(shared);
    let replies = "+OK\r\n+QUEUED\r\n*1\r\n$1\r\nv\r\n";
    rig.says(shared, replies);
    rig.turn();
    assert_eq!(rig.replies(), replies);
}

#[test]
fn an_invalidation_does_not_overtake_a_transaction_that_waits_for_replicas() {
    const CHANGED: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";
    // With PING, the proxy completes the reply.
    for more in [None, Some("PING")] {
        let mut rig = rig();
        for line in ["HELLO 3", "CLIENT TRACKING ON", "MULTI", "GET k", "SET l 1"] {
            rig.run(line);
        }
        more.iter().for_each(|line| rig.run(line));
        rig.run("EXEC");
        rig.replies();
        let own = rig.tracker("a:1");
        rig.sent(own);
        rig.says(own, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n$3\r\nold\r\n+OK\r\n");
        rig.says(own, CHANGED);
        rig.turn();
        assert_eq!(rig.replies(), "");
        let waiter = rig.waiter();
        rig.sent(waiter);
        rig.says(waiter, "+OK\r\n:1\r\n");
        rig.turn();
        let expected = match more {
            None => format!("*2\r\n$3\r\nold\r\n+OK\r\n{CHANGED}"),
            Some(_) => format!("*3\r\n$3\r\nold\r\n+OK\r\n+PONG\r\n{CHANGED}"),
        };
        assert_eq!(rig.replies(), expected);
    }
}

#[test]
fn writes_after_write_acks_was_raised_need_as_many_replicas() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    // Both connections to ask on are busy when the third write is answered.
    (0..3).for_each(|_| rig.writes(shared));
    rig.acknowledge(3, 2);
    rig.writes(shared);
    let [first, second] = rig.waiters()[..] else { panic!("two rounds run") };
    for waiter in [first, second, first] {
        rig.says(waiter, "+OK\r\n:1\r\n");
        rig.turn();
    }
    assert_eq!(rig.replies(), "+OK\r\n".repeat(3));
}

#[test]
fn a_reply_that_is_being_passed_on_stays_whole_when_a_replica_joins() {
    let mut rig = rig();
    rig.acknowledge(3, 0);
    let shared = rig.backend("a:1", 0);
    rig.asks("*2 $6 GETDEL $1 k ");
    rig.sent(shared);
    rig.says(shared, "$9\r\nabc");
    let first = rig.replies();
    let mut topology = (*one_group(4, "a:1", &[])).clone();
    topology.groups[0].write_acks = WriteAcks { replicas: 1, timeout_us: 1_000_000 };
    rig.engine.on_topology(&Arc::new(topology));
    for piece in ["def", "ghi\r\n"] {
        rig.says(shared, piece);
    }
    assert_eq!([first, rig.replies()], ["$9\r\nabc", "defghi\r\n"]);
}

#[test]
fn held_writes_go_on_at_once_when_the_topology_needs_no_replica_for_them() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    // Both connections to ask on are busy when the third write is answered.
    (0..3).for_each(|_| rig.writes(shared));
    assert_eq!(rig.replies(), "");
    rig.acknowledge(3, 0);
    assert_eq!(rig.replies(), "+OK\r\n".repeat(3));
    for waiter in rig.waiters() {
        rig.says(waiter, ":1\r\n:0\r\n");
    }
    rig.writes(shared);
    assert_eq!(rig.replies(), "+OK\r\n");
}

#[test]
fn a_held_write_fails_if_its_master_was_replaced_in_topologies_that_the_proxy_has_missed() {
    let mut rig = rig();
    let shared = rig.backend("a:1", 0);
    rig.writes(shared);
    let mut topology = (*one_group(9, "a:1", &[])).clone();
    topology.groups[0].tenure.failover_epoch = Some(5);
    rig.epoch = 9;
    rig.engine.on_topology(&Arc::new(topology));
    rig.turn();
    let reply = rig.replies();
    assert!(reply.starts_with('-') && reply.contains("replaced or restarted"), "{reply}");
}

const ROLE: &str = "*1 $4 ROLE ";

impl Rig {
    /// Makes this replica the only one that counts, from the next epoch on.
    fn counts(&mut self, name: &str) {
        self.epoch += 1;
        let mut topology = (*one_group(self.epoch, "a:1", &[])).clone();
        topology.groups[0].write_acks = WriteAcks { replicas: 1, timeout_us: 1_000_000 };
        let own =
            codis_proto::meta::v1::OwnReplicas { names: vec![name.into()], ..Default::default() };
        topology.groups[0].own_replicas = Some(own.into());
        self.engine.on_topology(&Arc::new(topology));
        self.turn();
    }

    /// Sends a write, and returns the connection on which its confirmation has begun with it.
    fn writes_early(&mut self) -> BackendId {
        self.asks(SET);
        let (shared, waiter) = (self.backend("a:1", 0), self.waiter());
        assert_eq!(self.words(shared), format!("{SET}{ROLE}"));
        assert_eq!(self.words(waiter), format!("{ROLE}{ASKED}{ROLE}"));
        waiter
    }
}

/// The reply to ROLE of a master at this offset.
fn at(offset: u64) -> String {
    format!("*3\r\n{}:{offset}\r\n*0\r\n", bulk("master"))
}

/// A master whose only own replica is b:1, with a write that waits on the returned connection.
fn with_own_replica() -> (Rig, BackendId) {
    let mut rig = rig();
    rig.counts("b:1");
    let (waiter, shared) = (rig.writes_early(), rig.backend("a:1", 0));
    rig.says(shared, &format!("+OK\r\n{}", at(7)));
    rig.says(waiter, &at(7));
    rig.turn();
    (rig, waiter)
}

#[test]
fn one_round_trip_confirms_a_write_only_if_it_has_run_before_the_marker() {
    for (written, is_confirmed) in [(6, true), (7, true), (8, false)] {
        for is_reply_first in [true, false] {
            let mut rig = rig();
            rig.counts("b:1");
            let (waiter, shared) = (rig.writes_early(), rig.backend("a:1", 0));
            let mut replies = [
                (waiter, format!("{}:5\r\n:1\r\n{}", at(7), role("9", "3"))),
                (shared, format!("+OK\r\n{}", at(written))),
            ];
            replies.rotate_left(is_reply_first.into());
            for (backend, reply) in replies {
                assert_eq!(rig.replies(), "");
                rig.says(backend, &reply);
                rig.turn();
            }
            let expected = match is_confirmed {
                true => ("+OK\r\n".to_owned(), String::new()),
                false => (String::new(), format!("{ASKED}{ROLE}")),
            };
            assert_eq!((rig.replies(), rig.words(waiter)), expected, "{written} {is_reply_first}");
            assert_eq!(rig.waiters().len(), 1);
        }
    }
}

#[test]
fn a_replica_that_has_left_the_set_confirms_no_write_that_was_still_in_flight() {
    let mut rig = rig();
    rig.counts("b:1");
    let (waiter, shared) = (rig.writes_early(), rig.backend("a:1", 0));
    rig.counts("x:1");
    rig.says(shared, &format!("+OK\r\n{}", at(7)));
    rig.says(waiter, &format!("{}:5\r\n:1\r\n{}", at(7), role("9", "3")));
    rig.turn();
    assert_eq!((rig.replies(), rig.words(waiter)), (String::new(), format!("{ASKED}{ROLE}")));
}

#[test]
fn a_read_gets_no_probe_and_begins_no_round() {
    let mut rig = rig();
    rig.counts("b:1");
    rig.asks(GET);
    let shared = rig.backend("a:1", 0);
    assert_eq!((rig.words(shared), rig.waiters()), (GET.to_owned(), Vec::new()));
}

/// The reply to ROLE, with the offsets of the own replica and an outside one.
fn role(own: &str, outside: &str) -> String {
    let one = |host, offset| format!("*3\r\n{}{}{}", bulk(host), bulk("1"), bulk(offset));
    format!("*3\r\n{}:9\r\n*2\r\n{}{}", bulk("master"), one("b", own), one("x", outside))
}

#[test]
fn a_replica_outside_the_group_confirms_no_write() {
    let (mut rig, waiter) = with_own_replica();
    rig.says(waiter, &format!(":5\r\n:1\r\n{}", role("3", "9")));
    rig.turn();
    assert_eq!(rig.replies(), "");
    assert_eq!(
        rig.words(waiter),
        "*2 $4 INCR $14 __codis_acks__ *3 $4 WAIT $1 2 $2 50 *1 $4 ROLE "
    );
    rig.says(waiter, &format!(":6\r\n:2\r\n{}", role("9", "9")));
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n");

    // The outside one may hang by now, so the next write asks for one replica again.
    let (waiter, shared) = (rig.writes_early(), rig.backend("a:1", 0));
    rig.says(shared, &format!("+OK\r\n{}", at(10)));
    rig.says(waiter, &format!("{}:7\r\n:1\r\n{}", at(10), role("12", "9")));
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n");
}

#[test]
fn a_master_without_role_lists_its_replicas_in_info() {
    let (mut rig, waiter) = with_own_replica();
    rig.says(waiter, ":5\r\n:1\r\n-ERR unknown command 'ROLE'\r\n");
    rig.turn();
    assert_eq!(rig.words(waiter), format!("{ASKED}*2 $4 INFO $11 replication "));
    rig.engine.set_now(1_000_001);
    let info = bulk("role:master\r\nslave0:ip=x,port=1,state=online,offset=9,lag=0\r\n");
    rig.says(waiter, &format!(":6\r\n:1\r\n{info}"));
    rig.turn();
    let reply = rig.replies();
    assert!(reply.starts_with("-NOREPLICAS") && reply.contains("0 of 1 confirmed"), "{reply}");
}
