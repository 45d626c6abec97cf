//! Keyspace notifications about the key `k`, while it moves from `a:1` to `b:1`.

use super::*;
use codis_conventions::reserved::HANDOVER_CHANNEL;

const CHANNEL: &str = "$16 __keyspace@0__:k ";
const PONG: &str = "*2 $4 pong $0  ";

/// A session that is subscribed to the notifications, at the barrier of the move.
fn at_barrier() -> Rig {
    let mut rig = Rig::new(settings());
    rig.change(2, &[("x", AT_B)]);
    rig.ask(&format!("*2 $9 SUBSCRIBE {CHANNEL}"));
    rig.serve();
    for master in ["a:1", "b:1"] {
        assert!(rig.told(master).contains(HANDOVER_CHANNEL));
        rig.say(master, &format!("*3 $9 subscribe $1 ? :1 *3 $9 subscribe {CHANNEL}:2 "));
    }
    rig.heard();
    rig.notify("b:1", "restore expired");
    rig.notify("a:1", "one");
    assert_eq!(rig.events(), "one");
    rig.change(3, &[("x", AT_B), ("k", TO_B)]);
    rig
}

impl Rig {
    /// Sends events. `MARK` stands for the mover's mark, and `PONG` for the reply to a PING.
    fn notify(&mut self, master: &str, events: &str) {
        let source = self.engine.core.routes.topology.groups[0].id;
        for event in events.split(' ') {
            self.told(master);
            let bytes = match event {
                "PONG" => PONG.to_owned(),
                "MARK" => format!("*3 $7 message $30 {HANDOVER_CHANNEL} $1 {source} "),
                _ => format!("*3 $7 message {CHANNEL}${} {event} ", event.len()),
            };
            self.say(master, &bytes);
        }
    }

    /// The events that the client has got.
    fn events(&mut self) -> String {
        let heard = self.heard();
        heard.split(' ').skip(6).step_by(7).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn a_proxy_that_learns_of_the_handover_late_delivers_only_the_real_events() {
    let mut rig = at_barrier();
    rig.notify("b:1", "restore MARK three");
    rig.notify("a:1", "two MARK del");
    assert_eq!(rig.events(), "two");
    rig.change(4, &[("x", AT_B), ("k", AT_B)]);
    // One PING is for the notifications, and one for the channels of the slot.
    rig.notify("a:1", "expired PONG PONG del");
    rig.notify("b:1", "four PONG five");
    assert_eq!(rig.events(), "three four five");
}

#[test]
fn events_that_arrive_after_the_new_topology_keep_their_order() {
    let mut rig = at_barrier();
    rig.change(4, &[("x", AT_B), ("k", AT_B)]);
    rig.notify("b:1", "del restore MARK three PONG four");
    rig.notify("a:1", "two MARK del PONG PONG");
    assert_eq!(rig.events(), "two three four");
}

#[test]
fn after_a_rollback_the_events_of_the_source_count_without_waiting_for_the_target() {
    let mut rig = at_barrier();
    rig.notify("a:1", "two MARK three");
    rig.notify("b:1", "restore MARK expired");
    rig.change(4, &[("x", AT_B)]);
    rig.notify("a:1", "four");
    rig.notify("b:1", "del");
    assert_eq!(rig.events(), "two three four");
}

#[test]
fn a_source_that_is_lost_does_not_hold_back_the_events_of_the_target() {
    let mut rig = at_barrier();
    rig.change(4, &[("x", AT_B), ("k", AT_B)]);
    rig.notify("b:1", "MARK two PONG");
    assert_eq!(rig.events(), "");
    let source = rig.feed("a:1");
    rig.engine.on_backend_closed(source, "reset");
    rig.engine.finish_turn();
    assert_eq!(rig.events(), "two");
}
