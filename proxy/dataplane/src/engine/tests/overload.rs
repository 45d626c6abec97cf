//! Servers that are slower than their clients.

use super::silence::patient;
use super::waits::ON_B;
use super::*;
use crate::clients::CutReason;

const SLOW: &str = "*3 $4 LPOS $1 k $1 x ";

/// A proxy whose server takes 10 ms for LPOS, and 1 µs for anything else.
struct Slow {
    rig: Rig,
    shared: BackendId,
}

impl Slow {
    /// The server has just answered a batch late.
    fn new() -> Self {
        let mut rig = patient();
        let shared = rig.backend("a:1", 0);
        rig.to(1_000_000);
        rig.ask(&SLOW.repeat(8));
        let mut slow = Self { rig, shared };
        slow.batch();
        slow.rig.replies();
        slow
    }

    /// The server runs what the proxy sends now. Returns the clients' commands.
    fn batch(&mut self) -> Vec<String> {
        self.batch_of(self.shared)
    }

    fn batch_of(&mut self, backend: BackendId) -> Vec<String> {
        self.rig.engine.finish_turn();
        let (mut now_us, mut replies) = (self.rig.engine.core.now_us, String::new());
        let mut names: Vec<String> =
            requests(&self.rig.sent(backend)).into_iter().map(|it| it[0].clone()).collect();
        for name in &names {
            now_us += if name == "LPOS" { 10_000 } else { 1 };
            let [s, us] = [now_us / 1_000_000, now_us % 1_000_000].map(|it| bulk(&it.to_string()));
            replies += &if name == "TIME" { format!("*2\r\n{s}{us}") } else { "$-1\r\n".into() };
        }
        self.rig.to(now_us);
        self.rig.says(backend, &replies);
        names.retain(|name| !["TIME", "PING"].contains(&name.as_str()));
        names
    }

    fn pass_ms(&mut self, ms: u64) {
        self.rig.to(self.rig.engine.core.now_us + ms * 1000);
    }

    fn cuts(&self, reason: CutReason) -> u64 {
        self.rig.engine.core.stats.cuts[reason as usize]
    }
}

#[test]
fn a_fast_server_gets_every_request_at_once() {
    let mut rig = patient();
    let shared = rig.backend("a:1", 0);
    for round in 1..100 {
        rig.ask(&GET.repeat(8));
        assert!(rig.words(shared).ends_with(&GET.repeat(8)));
        rig.to(round * 50_000);
        rig.answer();
        rig.turn();
    }
}

#[test]
fn a_long_pipeline_takes_turns_with_other_clients() {
    let mut slow = Slow::new();
    slow.rig.ask(&SLOW.repeat(100));
    assert_eq!(slow.batch(), ["LPOS"; 4], "40 ms of work");
    let pipeline = slow.rig.next_client();
    slow.rig.ask(GET);
    assert!(slow.batch().contains(&"GET".to_owned()));
    assert_eq!(slow.rig.replies(), "$-1\r\n");
    let sizes: Vec<usize> = (0..40).map(|_| slow.batch().len()).collect();
    assert!(sizes.iter().all(|size| *size <= 5), "{sizes:?}");
    slow.rig.session = pipeline;
    assert_eq!(slow.rig.replies(), "$-1\r\n".repeat(100));
    slow.pass_ms(1000);
    slow.rig.turn();
    slow.rig.ask(GET);
    assert_eq!(slow.rig.words(slow.shared), GET, "the throttle has ended");
}

#[test]
fn a_cheap_pipeline_needs_at_most_one_turn() {
    // Redis does not flag LRANGE as fast, so it has to be measured once.
    for (line, most) in [("GET k", [1, 1]), ("LRANGE k 0 9", [5, 1])] {
        let mut slow = Slow::new();
        let cheap = slow.rig.session;
        slow.rig.engine.core.sessions[cheap].window.requests = 100;
        for _ in 0..3 {
            slow.rig.next_client();
            slow.rig.ask(&SLOW.repeat(100));
        }
        slow.rig.session = cheap;
        for most in most {
            slow.rig.engine.on_client_bytes(cheap, &request(line).repeat(50));
            (0..most).for_each(|_| _ = slow.batch());
            assert_eq!(slow.rig.replies(), "$-1\r\n".repeat(50), "{line}");
        }
    }
}

#[test]
fn a_server_that_has_moved_away_gets_more_work_at_a_time() {
    let mut slow = Slow::new();
    slow.rig.engine.core.sessions[slow.rig.session].window.requests = 1000;
    slow.rig.ask(&SLOW.repeat(200));
    let mut sizes = (0..5).map(|_| {
        slow.rig.engine.finish_turn();
        slow.pass_ms(100);
        slow.batch().len()
    });
    assert!(sizes.nth(4) >= Some(20));
}

#[test]
fn only_a_read_that_has_to_queue_is_refused_after_its_client_has_left() {
    for (others, line, runs) in [(0, "LPOS k x", true), (8, "LPOS k x", false), (8, "DEL k", true)]
    {
        let mut slow = Slow::new();
        slow.rig.ask(&SLOW.repeat(others));
        slow.rig.next_client();
        slow.rig.runs(&[line]);
        slow.rig.engine.on_client_eof(slow.rig.session);
        let sent: usize = (0..4).map(|_| slow.batch().len()).sum();
        assert_eq!(sent, others + usize::from(runs), "{line}");
        assert_eq!(slow.cuts(CutReason::GaveUp), u64::from(!runs));
        assert!(slow.rig.replies().starts_with(if runs {
            "$-1"
        } else {
            "-ERR the server is over"
        }));
    }
}

#[test]
fn clients_that_give_up_and_retry_get_what_the_server_can_do() {
    let mut slow = Slow::new();
    let (mut clients, mut answers) = (vec![None; 60], 0);
    while slow.rig.engine.core.now_us < 11_000_000 {
        let now_us = slow.rig.engine.core.now_us;
        for client in &mut clients {
            if let Some((session, since_us)) = *client {
                slow.rig.session = session;
                let (is_answered, is_late) =
                    (!slow.rig.replies().is_empty(), now_us - since_us > 300_000);
                if !is_answered && !is_late {
                    continue;
                }
                answers += u32::from(!is_late);
                slow.rig.engine.on_client_eof(session);
                slow.rig.engine.on_client_closed(session);
            }
            slow.rig.next_client();
            slow.rig.ask(SLOW);
            *client = Some((slow.rig.session, now_us));
        }
        slow.batch();
    }
    assert!(answers > 900, "{answers} of 1,000");
    let overloads = slow.rig.engine.stats().overloads;
    let [overload] = &overloads[..] else { panic!("{overloads:?}") };
    assert_eq!((&*overload.commands[0].name, &*overload.clients[0].name), ("lpos", "unix"));
    assert!(overload.commands[0].per_mille > 900 && overload.waiting > 50, "{overload:?}");
}

#[test]
fn a_patient_client_is_not_passed_over_for_ever() {
    let mut slow = Slow::new();
    slow.rig.ask(&SLOW.repeat(4));
    slow.rig.next_client();
    slow.rig.runs(&["DEL k"]);
    let (patient, since_us) = (slow.rig.next_client(), slow.rig.engine.core.now_us);
    slow.rig.ask(SLOW);
    slow.pass_ms(300);
    slow.rig.engine.on_client_eof(slow.rig.session);
    let mut turns = (0..10).map(|_| {
        slow.rig.next_client();
        slow.rig.ask(&SLOW.repeat(8));
        slow.batch().contains(&"DEL".to_owned())
    });
    assert!(turns.any(|has_turn| has_turn));
    let waited_ms = (slow.rig.engine.core.now_us - since_us) / 1000;
    assert!((600..700).contains(&waited_ms), "after twice the others' timeout: {waited_ms}");
    slow.rig.session = patient;
    assert_eq!(slow.rig.replies(), "$-1\r\n");
}

#[test]
fn a_silent_server_gets_nothing_more_and_clients_that_have_given_up_do_not_count() {
    let mut rig = patient();
    let shared = rig.backend("a:1", 0);
    rig.ask(SLOW);
    rig.to(300_000);
    rig.engine.on_client_eof(rig.session);
    rig.to(1_000_000);
    rig.sent(shared);
    for request in ["SET k v", "WATCH k", "BLPOP k 0", &format!("SET k {}", "v".repeat(1 << 20))] {
        rig.next_client();
        rig.runs(&[request]);
        rig.turn();
        assert_eq!((rig.sent(shared).len(), rig.engine.core.leases.connections), (0, 0));
        rig.to(rig.engine.core.now_us + 300_000);
        rig.engine.on_client_eof(rig.session);
        assert_eq!(rig.engine.departed(), rig.engine.sessions());
    }
}

#[test]
fn sessions_that_wait_for_a_silent_group_make_room_in_a_proxy_that_is_nearly_full() {
    let mut rig = patient();
    rig.engine.core.settings.config.proxy_max_clients = 32;
    rig.change(2, &[("l", ON_B)]);
    rig.ask(GET);
    for tenth in 10..100 {
        rig.to(tenth * 100_000);
        rig.next_client();
        rig.ask(GET);
        for effect in rig.serve() {
            if let Effect::CloseClient { session } = effect {
                rig.engine.on_client_closed(session);
            }
        }
        assert!(rig.engine.sessions() <= 30);
    }
    assert_eq!(rig.engine.sessions(), 30);
}

#[test]
fn a_server_that_refuses_time_is_not_throttled() {
    let mut slow = Slow::new();
    slow.rig.ask(&SLOW.repeat(8));
    slow.rig.turn();
    let sent = requests(&slow.rig.sent(slow.shared));
    let reply = |it: &Sent| if it[0] == "TIME" { "-NOPERM no\r\n" } else { "$-1\r\n" };
    slow.pass_ms(60);
    slow.rig.says(slow.shared, &sent.iter().map(reply).collect::<String>());
    assert_eq!(slow.batch().len(), 4);
    slow.rig.ask(SLOW);
    assert_eq!(slow.rig.words(slow.shared), SLOW);
}

#[test]
fn a_script_of_another_client_does_not_end_the_throttle() {
    let mut slow = Slow::new();
    slow.rig.ask(&SLOW.repeat(8));
    slow.rig.turn();
    let sent = requests(&slow.rig.sent(slow.shared));
    slow.rig.says(slow.shared, &"-BUSY Redis is busy running a script.\r\n".repeat(sent.len()));
    slow.batch();
    slow.rig.ask(SLOW);
    assert_eq!(slow.rig.lines(slow.shared), ["TIME", "LPOS k x"], "it is measured");
}

#[test]
fn a_request_with_several_steps_needs_one_turn() {
    let mut slow = Slow::new();
    slow.rig.change(2, &[("l", ON_B)]);
    slow.rig.runs(&["SUNIONSTORE l k"]);
    slow.rig.turn();
    assert_eq!(slow.rig.lines(slow.shared), ["TIME", "MEMORY USAGE k", "TIME"]);
    let time = "*2\r\n$1\r\n1\r\n$1\r\n0\r\n";
    slow.rig.next_client();
    slow.rig.ask(&SLOW.repeat(8));
    slow.rig.turn();
    slow.rig.sent(slow.shared);
    slow.rig.says(slow.shared, &format!("{time}:60\r\n{time}"));
    slow.rig.turn();
    assert_eq!(slow.rig.lines(slow.shared), ["TIME", "DUMP k", "PTTL k", "TIME"]);
}

#[test]
fn transactions_after_watch_take_turns_and_count_as_load() {
    let mut slow = Slow::new();
    let mut leases = Vec::new();
    for _ in 0..3 {
        slow.rig.next_client();
        slow.rig.runs(&["WATCH k"]);
        slow.batch();
        slow.rig.serve();
        let session = Some(slow.rig.session);
        let mut all = slow.rig.engine.core.backends.iter();
        let lease = all.find(|(_, it)| it.lease.lessee == session).expect("it watches").0;
        slow.rig.sent(lease);
        slow.rig.says(lease, "+OK\r\n");
        leases.push((slow.rig.session, lease));
    }
    for (at, (session, lease)) in leases.iter().enumerate() {
        // The first one shows what they cost.
        for (session, _) in [&leases[..1], &leases[1..], &[]][at] {
            slow.rig.session = *session;
            slow.rig.runs(&["MULTI", "LPOS k x", "EXEC"]);
        }
        slow.rig.engine.finish_turn();
        assert_eq!(slow.rig.lines(*lease), ["TIME", "MULTI", "LPOS k x", "EXEC", "TIME"]);
        assert!(leases[at + 1..].iter().all(|(_, later)| slow.rig.sent(*later).is_empty()));
        slow.pass_ms(600);
        let time = |us| format!("*2\r\n$1\r\n1\r\n{}", bulk(us));
        slow.rig.says(
            *lease,
            &format!("{}+OK\r\n+QUEUED\r\n*1\r\n:7\r\n{}", time("0"), time("590000")),
        );
        slow.rig.session = *session;
        assert!(slow.rig.replies().ends_with("*1\r\n:7\r\n"));
    }
    let overloads = slow.rig.engine.stats().overloads;
    let lpos = overloads[0].commands.iter().find(|it| it.name == "lpos");
    assert!(lpos.is_some_and(|it| it.per_mille > 900), "{overloads:?}");
}
