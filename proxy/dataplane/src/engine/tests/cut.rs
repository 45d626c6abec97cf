//! Writes are held for a backup, and the engine says when none is in flight.

use super::several::two_servers;
use super::*;

const TRANSFER: [&str; 4] = ["MULTI", "DECR a", "INCR k", "EXEC"];
const QUEUED: &str = "+OK\r\n+QUEUED\r\n";

impl Rig {
    /// Whether the engine has reported a cut since the last call.
    fn reports_cut(&mut self) -> bool {
        let effects = self.serve();
        self.engine.audit().expect("healthy");
        effects.iter().any(|effect| matches!(effect, Effect::WritesHeld { cut: 7 }))
    }

    /// The connection to a server that has requests in flight.
    fn busy_at(&self, address: &str) -> Option<BackendId> {
        let mut all = self.engine.core.backends.iter();
        all.find(|(_, it)| &*it.address == address && !it.in_flight.is_empty()).map(|(id, _)| id)
    }

    /// Both servers reply, one after the other. Returns whether the cut was reported after each.
    fn both_say(&mut self, reply: &str) -> [bool; 2] {
        ["a:1", "b:1"].map(|address| {
            let backend = self.busy_at(address).expect("it was asked");
            self.sent(backend);
            self.says(backend, reply);
            self.reports_cut()
        })
    }
}

#[test]
fn a_cut_waits_until_a_write_has_run_on_all_of_its_servers() {
    for requests in [&["MSET a 1 k 1"][..], &["FLUSHALL"], &TRANSFER] {
        let mut rig = two_servers();
        rig.runs(requests);
        let mut reply = "+OK\r\n";
        if requests == TRANSFER {
            rig.both_say(QUEUED);
            reply = "*1\r\n:1\r\n";
        } else if requests == ["FLUSHALL"] {
            reply = "+OK\r\n*0\r\n";
        }
        rig.engine.hold_writes(7, 20_000);
        assert!(!rig.reports_cut(), "{requests:?}");
        assert_eq!(rig.both_say(reply), [false, true], "{requests:?}");
        assert!(rig.engine.release_writes(7), "{requests:?}");
    }
}

#[test]
fn a_transaction_that_is_only_queued_on_its_servers_runs_after_the_cut() {
    let mut rig = two_servers();
    rig.runs(&TRANSFER);
    rig.engine.hold_writes(7, 20_000);
    assert!(rig.reports_cut() | rig.both_say(QUEUED).contains(&true));
    assert_eq!([rig.busy_at("a:1"), rig.busy_at("b:1")], [None; 2]);
    assert!(rig.engine.release_writes(7));
    rig.serve();
    rig.both_say("*1\r\n:1\r\n");
    assert!(rig.replies().ends_with("*2\r\n:1\r\n:1\r\n"));
}

#[test]
fn a_cut_lets_reads_pass_and_holds_writes_until_its_release_or_its_limit() {
    for is_released in [true, false] {
        let mut rig = Rig::new(settings());
        let (backend, began_us) = (rig.backend("a:1", 0), rig.engine.core.now_us);
        rig.engine.hold_writes(7, 20_000);
        assert!(rig.reports_cut());
        rig.runs(&["GET a", "INCR a"]);
        assert_eq!(rig.words(backend), "*2 $3 GET $1 a ");
        rig.to(began_us + if is_released { 19_000 } else { 21_000 });
        assert!(!rig.engine.release_writes(8));
        assert_eq!(rig.engine.release_writes(7), is_released, "a hold that ended does not count");
        rig.serve();
        assert_eq!(rig.words(backend), "*2 $4 INCR $1 a ");
    }
}
