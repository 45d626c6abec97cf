//! What samples of the traffic show.

use super::*;
use codis_proto::link::v1::KeyWriter;

impl Rig {
    /// Sends the same requests a thousand times per second, for three seconds.
    fn repeat(&mut self, line: &str) {
        let shared = self.backend("a:1", 0);
        for ms in 1..=3_000 {
            self.to(ms * 1_000);
            self.asks(line);
            for sent in requests(&self.sent(shared)) {
                let reply = if sent[0] == "EXEC" { "*1\r\n:1\r\n" } else { ":1\r\n" };
                self.says(shared, reply);
            }
            self.replies();
        }
    }
}

#[test]
fn a_hot_key_is_shown_with_the_clients_that_write_it() {
    let write = "*2 $4 INCR $1 k ";
    let transaction = format!("*1 $5 MULTI {write}*1 $4 EXEC ");
    for (line, is_write) in [(GET, false), (write, true), (transaction.as_str(), true)] {
        let mut rig = Rig::new(settings());
        let peer = "10.0.0.7:999".parse().expect("an address");
        rig.session = rig.engine.on_client_open(2, Some(peer));
        rig.asks("*3 $6 CLIENT $7 SETNAME $4 cart ");
        rig.repeat(line);
        let shown = rig.engine.stats().hot_keys;
        assert_eq!((shown.len(), &shown[0].key[..]), (1, &b"k"[..]), "{line}");
        let ops_per_s = shown[0].ops_per_s;
        let writer = KeyWriter { host: "10.0.0.7".into(), name: "cart".into(), ops_per_s };
        assert_eq!(shown[0].writers, if is_write { vec![writer] } else { vec![] }, "{line}");
    }
}

#[test]
fn the_reply_of_a_part_may_arrive_in_pieces_whatever_the_part_runs() {
    for long in ["SORT k", "EVALSHA 0123456789012345678901234567890123456789 1 k"] {
        let mut rig = several::two_servers();
        rig.repeat("*2 $3 GET $1 l ");
        rig.runs(&["MULTI", "SET l 1", long, "EXEC"]);
        let (a, b) = (rig.only_dedicated("a:1"), rig.only_dedicated("b:1"));
        rig.lines(a);
        rig.lines(b);
        rig.says(a, "+OK\r\n+QUEUED\r\n");
        rig.says(b, "+OK\r\n+QUEUED\r\n");
        rig.turn();
        assert_eq!(rig.lines(b), ["EXEC"]);
        rig.replies();
        // Where the reply is large, the key is looked up that may be large.
        rig.says(b, "*1\r\n*1\r\n$10\r\n01234");
        rig.says(b, "56789\r\n");
        rig.says(a, "*1\r\n+OK\r\n");
        rig.turn();
        assert_eq!(rig.replies(), "*2\r\n+OK\r\n*1\r\n$10\r\n0123456789\r\n", "{long}");
    }
}

#[test]
fn a_burst_of_other_keys_does_not_change_the_rate_of_a_key_or_of_its_slot() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    for tick in 1..=1_000 {
        rig.to(tick * 10_000);
        rig.asks(GET);
        for row in (0..500).filter(|_| tick % 50 == 25) {
            rig.ask(&format!("*2 $3 GET $10 r{tick:04}:{row:04} "));
        }
        rig.turn();
        let sent = requests(&rig.sent(shared)).len();
        rig.says(shared, &":1\r\n".repeat(sent));
        rig.replies();
    }
    let stats = rig.engine.stats();
    let [hot] = &stats.hot_keys[..] else { panic!("{:?}", stats.hot_keys) };
    let error = hot.ops_per_s_error.expect("it has one");
    assert!(error < 20 && hot.ops_per_s.abs_diff(100) <= 2 * error, "{hot:?}");
    let of_slot = stats.slot_loads[usize::from(crate::slots::slot(b"k"))] / 1000;
    assert!((70..130).contains(&of_slot), "{of_slot}");
    assert_eq!(stats.server_rates, [("a:1".to_owned(), 1_100)]);
}

#[test]
fn the_requests_that_have_waited_for_a_script_do_not_push_it_out_of_the_slow_log() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    let (one, other) = ("*4 $4 EVAL $1 x $1 1 $1 k ", "*4 $4 EVAL $1 y $1 1 $1 k ");
    let lines = [vec![GET; 50], vec![one, one, one, other], vec!["*2 $4 INCR $1 k "; 150]];
    for (client, line) in (2..).zip(lines.concat()) {
        rig.session = rig.engine.on_client_open(client, None);
        rig.asks(line);
    }
    let sent = requests(&rig.sent(shared)).len();
    rig.to(rig.engine.core.now_us + 300_000);
    rig.says(shared, &":1\r\n".repeat(sent));
    let logged = rig.engine.slowlog().into_iter().rev();
    let logged = Vec::from_iter(logged.map(|one| (one.args[..2].concat(), one.others)));
    let expected = [("GETk", 0), ("GETk", 198), ("EVALx", 0), ("EVALx", 1), ("EVALy", 0)];
    assert_eq!(logged, expected.map(|(request, others)| (request.as_bytes().to_vec(), others)));
}
