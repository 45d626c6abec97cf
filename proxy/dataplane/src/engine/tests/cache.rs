//! The cache for hot keys, in single situations. The simulation `hot_keys` checks what clients see.

use super::*;

const STALE_US: u64 = 20_000;
const ASKED: &str = "*2 $4 PTTL $1 k *2 $3 get $1 k ";
const PING: &str = "*1 $4 PING ";
const CHANGED: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";

fn with_cache() -> Settings {
    let hot_keys = HotKeySettings {
        stale_us: STALE_US,
        include: Vec::new(),
        exclude: vec!["x*".into()],
        databases: vec![0],
    };
    Settings { hot_keys: Some(hot_keys), ..settings() }
}

impl Rig {
    /// An engine with the hot key `k`, and its server's connections: the shared one, and the one
    /// that the cache uses.
    fn cached() -> (Self, BackendId, BackendId) {
        let mut rig = Self::new(with_cache());
        rig.heat(GET);
        rig.supply("v");
        let (shared, source) = (rig.backend("a:1", 0), rig.source());
        (rig, shared, source)
    }

    /// The connection that the cache uses.
    fn source(&self) -> BackendId {
        let is_source = |backend: &&Backend| backend.role == backend::Role::Lookout;
        let mut sources =
            self.engine.core.backends.iter().filter(|(_, backend)| is_source(backend));
        sources.next().expect("a source").0
    }

    /// Reads a key until it is hot. Servers answer with `v`.
    fn heat(&mut self, request: &str) {
        let end = self.engine.core.now_us + 3_000_000;
        while self.engine.core.now_us < end {
            self.to(self.engine.core.now_us + 1_000);
            self.asks(request);
            let shared = self.backend("a:1", 0);
            for sent in requests(&self.sent(shared)) {
                let is_ping = sent[0] == "PING";
                self.says(shared, if is_ping { "+PONG\r\n" } else { "$1\r\nv\r\n" });
            }
            self.supply("v");
            self.replies();
        }
    }

    /// Answers the cache's requests with a value. The key does not expire.
    fn supply(&mut self, value: &str) {
        self.supply_until(value, -1);
    }

    fn supply_until(&mut self, value: &str, left_ms: i64) {
        let sources = self.engine.core.backends.iter();
        let sources = sources.filter(|(_, backend)| backend.role == backend::Role::Lookout);
        for source in sources.map(|(id, _)| id).collect::<Vec<_>>() {
            for request in requests(&self.sent(source)) {
                let reply = match &*request[0] {
                    "PTTL" => format!(":{left_ms}\r\n"),
                    "get" => bulk(value),
                    "PING" => "+PONG\r\n".to_owned(),
                    other => panic!("{other} on the cache's connection"),
                };
                self.says(source, &reply);
            }
        }
        self.turn();
    }

    fn is_cached(&self, key: &str) -> bool {
        !self.engine.cache.is_empty()
            && self
                .engine
                .stats()
                .hot_keys
                .iter()
                .any(|hot| hot.cached && hot.key == key.as_bytes())
    }
}

#[test]
fn a_hot_key_is_read_without_its_server() {
    let mut rig = Rig::new(with_cache());
    rig.heat(GET);
    let (shared, source) = (rig.backend("a:1", 0), rig.source());
    assert!(rig.is_cached("k"));
    let hits = rig.engine.stats().metrics.hot_key_hits;
    rig.asks(&GET.repeat(3));
    assert_eq!((rig.words(shared), rig.replies()), (String::new(), bulk("v").repeat(3)));
    assert_eq!(rig.engine.stats().metrics.hot_key_hits, hits + 3);
    // The connection is asked before it has been silent for too long.
    rig.says(source, CHANGED);
    rig.asks(GET);
    rig.supply("v");
    rig.replies();
    rig.to(rig.engine.core.now_us + STALE_US / 2 + 1);
    rig.asks(GET);
    assert_eq!((rig.replies(), &*rig.words(source)), (bulk("v"), PING));
}

#[test]
fn a_changed_key_is_fetched_once_for_all_its_readers() {
    let (mut rig, shared, source) = Rig::cached();
    rig.says(source, CHANGED);
    rig.asks(&GET.repeat(2));
    let other = rig.engine.on_client_open(2, None);
    rig.engine.on_client_bytes(other, GET.replace(' ', "\r\n").as_bytes());
    rig.turn();
    assert_eq!((rig.replies(), rig.words(shared)), (String::new(), String::new()));
    assert_eq!(rig.words(source), ASKED);
    rig.says(source, ":-1\r\n$3\r\nnew\r\n");
    rig.turn();
    assert_eq!(rig.replies(), bulk("new").repeat(2));
    assert_eq!(rig.engine.take_client_output(other).as_deref(), Some(bulk("new").as_bytes()));
}

#[test]
fn a_reply_is_not_cached_if_the_key_changes_after_its_time_to_live_was_read() {
    let (mut rig, shared, source) = Rig::cached();
    rig.says(source, CHANGED);
    rig.asks(GET);
    assert_eq!(rig.words(source), ASKED);
    rig.says(source, &format!(":-1\r\n{CHANGED}$3\r\nnew\r\n"));
    rig.turn();
    // The session waits only once.
    assert_eq!((rig.replies(), &*rig.words(shared)), (String::new(), GET));
}

#[test]
fn clients_see_their_own_writes() {
    let (mut rig, shared, source) = Rig::cached();
    let set = "*3 $3 SET $1 k $1 w ";
    rig.asks(&[set, GET].concat());
    assert_eq!(rig.words(shared), [set, GET].concat(), "in order");
    rig.says(shared, &format!("+OK\r\n{}", bulk("w")));
    rig.turn();
    rig.replies();
    // The message about the change has not arrived yet.
    rig.asks(GET);
    assert_eq!((rig.replies(), &*rig.words(source)), (String::new(), PING));
    rig.says(source, &format!("{CHANGED}+PONG\r\n"));
    rig.turn();
    assert_eq!(rig.words(shared), GET);
    // A client that has written nothing is not affected.
    rig.says(shared, &bulk("w"));
    assert_eq!(rig.replies(), bulk("w"));
}

#[test]
fn a_script_or_a_transaction_counts_as_a_write() {
    for request in
        ["*3 $4 EVAL $1 x $1 0 ", "*1 $5 MULTI *2 $3 DEL $1 k *1 $4 EXEC ", "*1 $8 FLUSHALL "]
    {
        let (mut rig, shared, source) = Rig::cached();
        rig.asks(request);
        assert!(!rig.sent(shared).is_empty());
        rig.asks(GET);
        assert_eq!(rig.replies().matches('v').count(), 0, "{request}");
        assert_eq!(rig.words(source), "", "{request}");
    }
}

#[test]
fn nothing_is_answered_from_the_cache_once_its_connection_is_silent_or_lost() {
    let (mut rig, shared, source) = Rig::cached();
    let asked_us = rig.engine.core.now_us;
    rig.asks(GET);
    assert_eq!(rig.replies(), bulk("v"));
    rig.to(asked_us + STALE_US + 1_000);
    rig.asks(GET);
    assert_eq!((rig.replies(), &*rig.words(source)), (String::new(), PING));
    rig.engine.on_backend_closed(source, "lost");
    rig.turn();
    assert_eq!((rig.replies(), &*rig.words(shared)), (String::new(), GET));
}

#[test]
fn no_session_waits_long_for_the_cache() {
    let (mut rig, shared, source) = Rig::cached();
    rig.says(source, CHANGED);
    rig.asks(GET);
    let asked_us = rig.engine.core.now_us;
    rig.to(asked_us + 19_999);
    rig.turn();
    assert_eq!(rig.words(shared), "");
    rig.to(asked_us + 20_000);
    rig.turn();
    assert_eq!(rig.words(shared), GET);
    // The next request does not wait at all.
    let other = rig.engine.on_client_open(2, None);
    rig.engine.on_client_bytes(other, GET.replace(' ', "\r\n").as_bytes());
    rig.turn();
    assert_eq!(rig.words(shared), GET);
}

#[test]
fn a_reply_that_cannot_be_cached_is_not_fetched_each_time() {
    let (mut rig, shared, source) = Rig::cached();
    let ttl = "*2 $3 TTL $1 k ";
    rig.asks(ttl);
    assert_eq!(rig.words(source), "*2 $4 PTTL $1 k *2 $3 ttl $1 k ");
    rig.says(source, ":9000\r\n:9\r\n");
    for _ in 0..2 {
        rig.turn();
        assert_eq!((&*rig.words(source), &*rig.words(shared)), ("", ttl));
        rig.says(shared, ":9\r\n");
        assert_eq!(rig.replies(), ":9\r\n");
        rig.asks(ttl);
    }
}

#[test]
fn a_key_whose_reads_are_not_cached_is_given_up_for_a_while_and_shown_with_its_rate() {
    let mut rig = Rig::new(with_cache());
    rig.heat("*2 $4 HLEN $1 k ");
    assert!(rig.engine.cache.is_empty());
    let shown = rig.engine.stats().hot_keys;
    assert_eq!((shown.len(), shown[0].cached), (1, false));
    assert!((900..1_100).contains(&shown[0].ops_per_s), "{}", shown[0].ops_per_s);
}

#[test]
#[ignore = "runs in make test-full"]
fn keys_become_hot_once_their_server_was_upgraded() {
    let mut rig = Rig::new(with_cache());
    rig.old = vec!["a:1"];
    rig.heat(GET);
    assert!(!rig.is_cached("k"), "the server does not support tracking");
    rig.old.clear();
    // A key that could not be cached is left alone for a while.
    let mut is_cached = || {
        rig.heat(GET);
        rig.is_cached("k")
    };
    assert!((0..20).any(|_| is_cached()));
}

#[test]
fn reads_that_go_to_replicas_do_not_use_the_cache() {
    let mut settings = with_cache();
    settings.config.backend_primary_only = false;
    let mut rig = Rig::new(settings);
    rig.heat(GET);
    rig.supply("v");
    rig.install("a:1", &["b:1"]);
    rig.asks(GET);
    assert_eq!(rig.replies(), "");
}

#[test]
fn a_reply_is_not_used_after_its_key_has_expired() {
    let mut rig = Rig::new(with_cache());
    rig.heat(GET);
    let source = rig.source();
    rig.supply("v");
    rig.says(source, CHANGED);
    rig.asks(GET);
    let asked_us = rig.engine.core.now_us;
    rig.supply_until("brief", 10);
    assert_eq!(rig.replies(), bulk("brief"));
    rig.to(asked_us + 9_999);
    rig.asks(GET);
    assert_eq!(rig.replies(), bulk("brief"));
    rig.supply_until("brief", 1);
    rig.to(asked_us + 10_000);
    rig.asks(GET);
    assert_eq!(rig.replies(), "");
}

#[test]
fn several_hot_keys_are_read_together() {
    let mut rig = Rig::new(with_cache());
    rig.heat(GET);
    let shared = rig.backend("a:1", 0);
    rig.supply("v");
    rig.asks("*3 $4 MGET $1 k $1 k ");
    assert_eq!(rig.replies(), format!("*2\r\n{}", bulk("v").repeat(2)));
    // Several replies are fetched at once.
    let source = rig.source();
    rig.says(source, CHANGED);
    rig.asks("*3 $6 EXISTS $1 k $1 k ");
    assert_eq!(rig.words(source), "*2 $4 PTTL $1 k *2 $6 exists $1 k ");
    rig.says(source, ":-1\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), ":2\r\n");
    // A key that is not hot has to come from its server, and the others then come with it.
    rig.asks("*3 $4 MGET $1 k $1 l ");
    assert_ne!(rig.words(shared), "");
}

#[test]
fn a_key_that_is_excluded_or_in_another_database_is_not_cached() {
    let mut rig = Rig::new(with_cache());
    rig.heat("*2 $3 GET $1 x ");
    assert!(!rig.is_cached("x"));
    let mut settings = with_cache();
    settings.hot_keys = settings.hot_keys.map(|hot| HotKeySettings { databases: vec![3], ..hot });
    let mut rig = Rig::new(settings);
    rig.heat(GET);
    assert!(!rig.is_cached("k"));
}

#[test]
fn the_cache_ends_when_it_is_switched_off_or_the_master_changes() {
    let mut rig = Rig::new(with_cache());
    rig.heat(GET);
    rig.supply("v");
    rig.install("b:1", &[]);
    rig.asks(GET);
    assert_eq!(rig.replies(), "", "from the old master");
    let mut rig = Rig::new(with_cache());
    rig.heat(GET);
    rig.supply("v");
    rig.engine.on_settings(settings());
    rig.asks(GET);
    let shared = rig.backend("a:1", 0);
    assert_eq!((rig.replies(), &*rig.words(shared)), (String::new(), GET));
}

#[test]
fn the_slow_log_shows_hot_keys_and_waits_for_the_cache() {
    let (mut rig, shared, source) = Rig::cached();
    let slow_us = u64::from(rig.engine.core.settings.slow_us);
    rig.asks(GET);
    rig.says(source, CHANGED);
    rig.asks(&["*2 $4 INCR $1 l ", GET, "*2 $4 INCR $1 k "].concat());
    rig.to(rig.engine.core.now_us + slow_us);
    rig.supply("v");
    rig.sent(shared);
    rig.to(rig.engine.core.now_us + slow_us);
    rig.says(shared, ":1\r\n:2\r\n");
    let logged = rig.engine.slowlog().into_iter().rev();
    let logged: Vec<_> =
        logged.map(|one| (one.args.concat(), one.duration_us, one.backend)).collect();
    let expected = [
        (b"GETk".to_vec(), slow_us, "cache (hot key)".to_owned()),
        (b"INCRl".to_vec(), 2 * slow_us, "a:1".to_owned()),
        (b"INCRk".to_vec(), slow_us, "a:1 (hot key)".to_owned()),
    ];
    assert_eq!(logged, expected);
}

#[test]
fn the_slow_log_shows_hot_keys_that_are_not_cached() {
    let mut rig = Rig::new(settings());
    rig.heat(GET);
    let shared = rig.backend("a:1", 0);
    rig.asks("*4 $4 EVAL $1 x $1 1 $1 k ");
    rig.sent(shared);
    rig.to(rig.engine.core.now_us + u64::from(rig.engine.core.settings.slow_us));
    rig.says(shared, &bulk("v"));
    assert_eq!(rig.engine.slowlog()[0].backend, "a:1 (hot key)");
}

#[test]
fn a_wait_for_a_key_that_has_left_the_cache_is_not_counted_for_the_next_request() {
    let (mut rig, shared, source) = Rig::cached();
    rig.engine.cache.add_hot_key(&mut rig.engine.core, 0, b"l");
    rig.asks("*2 $3 GET $1 l ");
    let mut settings = with_cache();
    settings.hot_keys.as_mut().expect("it is on").exclude.push("l".into());
    settings.slow_us = 1;
    rig.engine.on_settings(settings);
    rig.supply("v");
    assert_eq!((&*rig.words(shared), &*rig.words(source)), ("*2 $3 GET $1 l ", ""));
    rig.says(shared, &bulk("w"));
    rig.to(rig.engine.core.now_us + 100);
    rig.asks(GET);
    assert_eq!(rig.replies(), bulk("w") + &bulk("v"));
    assert!(rig.engine.slowlog().is_empty());
}

#[test]
fn a_cached_value_of_a_master_that_may_have_been_replaced_is_not_served() {
    let (mut rig, ..) = Rig::cached();
    isolation::isolate(&mut rig);
    rig.asks(GET);
    assert!(rig.replies().starts_with("-MASTERDOWN "));
}
