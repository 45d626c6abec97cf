//! Requests that wait for a failover, and those that are sent again.

use super::*;
use crate::slots::slot;

const WAIT_US: u64 = 5_000_000;

/// Group 1 has this master and a replica. Group 2, at `z:1`, has the slot of the key `other`.
fn replicated(epoch: u64, master: &str) -> Arc<Topology> {
    let mut topology = Topology::clone(&one_group(epoch, master, &[]));
    topology.groups = vec![group(1, master, true), group(2, "z:1", false)];
    topology.slots[usize::from(slot(b"other"))].state = SlotState::Stable(GroupIndex(1));
    Arc::new(topology)
}

impl Rig {
    fn with_replica() -> (Self, BackendId) {
        let mut rig = Rig::new(settings());
        rig.promote("a:1");
        let master = rig.backend("a:1", 0);
        (rig, master)
    }

    fn promote(&mut self, master: &str) {
        self.epoch += 1;
        self.engine.on_topology(&replicated(self.epoch, master));
        self.serve();
    }

    fn send_all(&mut self, all: &[&str]) {
        all.iter().for_each(|words| self.engine.on_client_bytes(self.session, &request(words)));
    }

    /// The server at `a:1` dies. Attempts to connect get no answer.
    fn kill_master(&mut self) {
        let backends = self.engine.core.backends.iter();
        let lost = backends.filter(|(_, backend)| &*backend.address == "a:1" && backend.asked);
        for backend in lost.map(|(backend, _)| backend).collect::<Vec<_>>() {
            self.engine.on_backend_closed(backend, "reset");
        }
        self.engine.finish_turn();
        self.engine.audit().expect("healthy");
    }

    /// What the new master is sent.
    fn fail_over(&mut self) -> (BackendId, Vec<String>) {
        self.promote("b:1");
        self.engine.audit().expect("healthy");
        let master = self.backend("b:1", 0);
        (master, self.words_to(master))
    }

    fn words_to(&mut self, backend: BackendId) -> Vec<String> {
        requests(&self.sent(backend)).iter().map(|words| words.join(" ")).collect()
    }

    fn dedicated_at(&self, address: &str) -> BackendId {
        let mut all = self.engine.core.backends.iter();
        let is_it = |it: &Backend| it.role == backend::Role::Dedicated && &*it.address == address;
        all.find(|(_, backend)| is_it(backend)).expect("a dedicated connection").0
    }
}

#[test]
fn reads_and_unsent_writes_go_to_the_new_master_in_order() {
    let (mut rig, master) = Rig::with_replica();
    rig.send_all(&["GET a", "INCR b", "GET b"]);
    rig.sent(master);
    rig.send_all(&["SET a 1"]);
    rig.kill_master();
    rig.send_all(&["GET c"]);
    assert_eq!(rig.replies(), "");
    let (master, sent) = rig.fail_over();
    assert_eq!(sent, ["GET a", "GET b", "SET a 1"]);
    rig.engine.on_backend_bytes(master, b":1\r\n:2\r\n+OK\r\n");
    rig.serve();
    assert_eq!(rig.words_to(master), ["GET c"]);
    let lost = "-ERR backend a:1: connection lost before the reply arrived, the command may have \
                run: reset";
    assert_eq!(rig.replies(), format!(":1\r\n{lost}\r\n:2\r\n+OK\r\n"));
}

#[test]
fn a_read_that_the_driver_is_still_sending_is_sent_again() {
    let (mut rig, master) = Rig::with_replica();
    rig.send_all(&["GET a"]);
    let _segment = rig.engine.take_backend_output(master).expect("a request");
    rig.kill_master();
    assert_eq!(rig.fail_over().1, ["GET a"]);
}

#[test]
fn a_read_fails_if_it_could_see_a_later_write_of_its_client() {
    let (mut rig, master) = Rig::with_replica();
    rig.send_all(&["GET {a}data", "DEL {a}lock"]);
    rig.sent(master);
    rig.kill_master();
    assert_eq!(rig.replies().matches("may have run").count(), 2);
    assert!(rig.fail_over().1.is_empty());
}

#[test]
fn a_transaction_is_sent_again_whole_unless_it_may_have_written() {
    for (command, is_sent, is_repeated) in
        [("GET a", true, true), ("INCR a", false, true), ("INCR a", true, false)]
    {
        let (mut rig, master) = Rig::with_replica();
        let all = ["MULTI", "GET b", command, "EXEC"];
        rig.send_all(&all);
        if is_sent {
            rig.sent(master);
        }
        rig.kill_master();
        assert_eq!(rig.replies().contains("may have run"), !is_repeated);
        assert_eq!(rig.fail_over().1, if is_repeated { &all[..] } else { &[] });
    }
}

#[test]
fn a_read_is_sent_to_two_masters_at_most() {
    let (mut rig, master) = Rig::with_replica();
    rig.send_all(&["GET a"]);
    rig.sent(master);
    rig.kill_master();
    let (master, _) = rig.fail_over();
    rig.engine.on_backend_closed(master, "reset");
    assert!(rig.replies().starts_with("-ERR backend b:1: connection lost"));
}

#[test]
fn other_groups_are_not_held_up() {
    let (mut rig, _) = Rig::with_replica();
    rig.kill_master();
    rig.send_all(&["GET a"]);
    let second = rig.engine.on_client_open(2, None);
    rig.engine.on_client_bytes(second, &request("GET other"));
    let other = rig.backend("z:1", 0);
    assert_eq!(rig.words_to(other), ["GET other"]);
}

#[test]
fn requests_fail_after_failover_wait_and_then_at_once() {
    let (mut rig, master) = Rig::with_replica();
    rig.send_all(&["GET a"]);
    rig.sent(master);
    rig.kill_master();
    rig.send_all(&["SET b 1"]);
    for (now_us, errors) in [(WAIT_US - 1, 0), (WAIT_US, 2)] {
        rig.to(now_us);
        rig.engine.finish_turn();
        assert_eq!(rig.replies().matches("-ERR backend a:1").count(), errors);
    }
    rig.send_all(&["GET c"]);
    assert!(rig.replies().starts_with("-ERR backend a:1 is down"));
    rig.engine.audit().expect("healthy");
}

#[test]
fn requests_fail_at_once_if_no_failover_can_follow() {
    let changes: [fn(&mut Rig); 4] = [
        |rig| {
            rig.epoch += 1;
            let mut topology = Topology::clone(&replicated(rig.epoch, "a:1"));
            topology.rules.manual_failover = true;
            rig.engine.on_topology(&Arc::new(topology));
        },
        |rig| rig.install("a:1", &[]),
        |rig| rig.engine.on_settings(Settings { failover_wait_us: 0, ..settings() }),
        |rig| rig.engine.on_cut_off(true),
    ];
    for change in changes {
        let (mut rig, master) = Rig::with_replica();
        change(&mut rig);
        rig.send_all(&["GET a"]);
        rig.sent(master);
        rig.kill_master();
        rig.send_all(&["GET b"]);
        assert_eq!(rig.replies().matches("-ERR backend a:1").count(), 2);
    }
}

#[test]
fn a_named_server_is_not_waited_for() {
    let (mut rig, _) = Rig::with_replica();
    rig.kill_master();
    rig.send_all(&["PING a:1"]);
    assert!(rig.replies().starts_with("-ERR backend a:1 is down"));
}

#[test]
fn a_blocked_client_keeps_waiting_at_the_new_master_for_the_rest_of_its_time() {
    let (mut rig, _) = Rig::with_replica();
    rig.send_all(&["BLPOP list 10.5"]);
    rig.serve();
    rig.sent(rig.dedicated_at("a:1"));
    rig.to(900_000);
    rig.kill_master();
    rig.fail_over();
    let lease = rig.dedicated_at("b:1");
    let sent = requests(&rig.sent(lease));
    assert_eq!((&sent[0][1][..], sent[0][2].parse()), ("list", Ok(9.6)));
    rig.engine.on_backend_bytes(lease, b"*2\r\n+list\r\n+x\r\n");
    rig.serve();
    assert_eq!(rig.replies(), "*2\r\n+list\r\n+x\r\n");
}

#[test]
fn a_blocked_client_gets_an_error_if_only_its_connection_is_lost() {
    let (mut rig, master) = Rig::with_replica();
    rig.send_all(&["BLPOP list 0"]);
    rig.serve();
    let lease = rig.dedicated_at("a:1");
    rig.sent(lease);
    rig.engine.on_backend_closed(lease, "reset");
    rig.serve();
    assert_eq!(rig.replies(), "");
    assert_eq!(rig.words_to(master), ["INFO replication"]);
    rig.engine.on_backend_bytes(master, bulk("role:master\r\n").as_bytes());
    rig.serve();
    assert!(rig.replies().contains("may have run"));
}

#[test]
fn a_watch_that_is_lost_makes_exec_report_a_change() {
    let (mut rig, _) = Rig::with_replica();
    rig.send_all(&["WATCH a"]);
    rig.serve();
    rig.sent(rig.dedicated_at("a:1"));
    rig.kill_master();
    rig.send_all(&["MULTI", "INCR a", "EXEC"]);
    assert!(rig.fail_over().1.is_empty());
    assert_eq!(rig.replies(), "+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n");
}

#[test]
fn requests_behind_those_for_a_hung_master_end_with_their_client() {
    for first in ["GET a", "SET a 1"] {
        let (mut rig, master) = Rig::with_replica();
        let session = rig.session;
        rig.send_all(&[first; 8]);
        rig.sent(master);
        rig.send_all(&["SET a old"; 5000]);
        assert_eq!(rig.serve(), [Effect::Pause { session }]);
        let mut locked = Topology::clone(&replicated(3, "a:1"));
        locked.slots.iter_mut().for_each(|slot| slot.locked = true);
        rig.epoch = 3;
        rig.engine.on_topology(&Arc::new(locked));
        assert_eq!(rig.serve(), [Effect::Resume { session }], "its end may follow");
        rig.engine.on_client_eof(session);
        rig.promote("b:1");
        rig.kill_master();
        assert_eq!(rig.fail_over().1, [""; 0], "{first}");
    }
}

#[test]
fn a_client_that_stops_sending_loses_only_its_requests_for_a_failed_master() {
    let (mut rig, _) = Rig::with_replica();
    rig.kill_master();
    rig.send_all(&["GET other", "SET a old", "SET other 1"]);
    rig.engine.on_client_eof(rig.session);
    // It refuses the next connection.
    rig.to(100_000);
    rig.engine.take_effects(Vec::new());
    rig.kill_master();
    assert_eq!(rig.words_to(rig.backend("z:1", 0)), ["GET other", "SET other 1"]);
    rig.answer();
    let replies = rig.replies();
    assert!(replies.starts_with("$-1\r\n-ERR backend a:1 is down: it has failed"), "{replies}");
    assert!(rig.serve().contains(&Effect::CloseClient { session: rig.session }));
    assert_eq!(rig.fail_over().1, [""; 0]);
}

#[test]
fn a_master_that_refuses_connections_in_a_planned_promotion_fails_no_write_of_a_closed_client() {
    let (mut rig, _) = Rig::with_replica();
    let mut topology = Topology::clone(&rig.engine.core.routes.topology);
    (topology.epoch, topology.groups[0].tenure.is_promoting) = (topology.epoch + 1, true);
    topology.slots.iter_mut().for_each(|slot| slot.locked = true);
    rig.engine.on_topology(&Arc::new(topology));
    rig.kill_master();
    rig.send_all(&["SET a old"]);
    rig.engine.on_client_eof(rig.session);
    rig.to(100_000);
    rig.engine.take_effects(Vec::new());
    rig.kill_master();
    assert_eq!(rig.engine.core.sessions[rig.session].stall, core::Stall::Parked);
    assert_eq!(rig.engine.core.stats.shard.held_sessions_ended, 0);
}

#[test]
fn wait_fails_for_a_write_that_a_restarted_master_may_have_lost() {
    let (mut rig, master) = Rig::with_replica();
    rig.send_all(&["SET a 1"]);
    rig.answer();
    rig.engine.on_backend_closed(master, "reset");
    // It no longer says who it is.
    rig.unknown = Some("server");
    rig.to(100_000);
    rig.serve();
    rig.send_all(&["WAIT 1 0"]);
    assert!(rig.replies().contains("may be lost"));
}

/// The next topology, in which group 1 may have lost a slot.
fn checked(rig: &mut Rig, master: &str, has_other_slots: bool) -> Vec<u64> {
    rig.epoch += 1;
    let mut topology = Topology::clone(&replicated(rig.epoch, master));
    if has_other_slots {
        topology.slots[0].state = SlotState::Offline;
    }
    rig.to(rig.epoch * 1_000);
    rig.engine.on_topology(&Arc::new(topology));
    rig.to(rig.epoch * 1_000 + 1);
    rig.settled()
}

#[test]
fn a_held_script_is_sent_again_only_with_the_checks_that_it_would_get_now() {
    for has_other_slots in [false, true] {
        let (mut rig, _) = Rig::with_replica();
        checked(&mut rig, "a:1", false);
        rig.send_all(&["EVAL return(1) 1 a", "SET a 1"]);
        rig.kill_master();
        checked(&mut rig, "b:1", has_other_slots);
        let sent = rig.words_to(rig.backend("b:1", 0));
        assert_eq!(sent, ["EVAL return(1) 1 a", "SET a 1"][usize::from(has_other_slots)..]);
        let replies = rig.replies();
        assert_eq!(replies.starts_with("-ERR") && !replies.contains("may have"), has_other_slots);
    }
}
