//! Large quantities: requests with many arguments, and how much memory a session can make the proxy
//! use.

use super::waits::{FOUND, ON_B, POP};
use super::*;

/// The number of arguments of the smaller and the larger request.
const FEW: usize = 300;
const MANY: usize = 10 * FEW;

/// How many times the instructions of the smaller request the larger one may need. Quadratic time
/// would be a hundred times.
const RATIO_MAX: u64 = 20;

/// Set in the process of this test whose instructions callgrind counts.
const COUNTED: &str = "CODIS_TEST_COUNTED";

/// A request that begins with `first`, has the arguments that `make` returns for each number, and
/// ends with `last`.
fn request(first: &str, count: usize, make: fn(usize) -> String, last: &str) -> String {
    let middle = (0..count).map(make).collect::<Vec<_>>().join(" ");
    let words = format!("{first} {middle} {last}");
    let words: Vec<&str> = words.split_ascii_whitespace().collect();
    let bulk = |word: &&str| format!("${} {word} ", word.len());
    format!("*{} {}", words.len(), words.iter().map(bulk).collect::<String>())
}

fn key(number: usize) -> String {
    format!("{{t}}{number}")
}

/// A session of a user with rules, and a server without data.
fn limited_user() -> Rig {
    let users = r#"
        [[users]]
        name = "default"
        no_password = true
        commands = "+@all"
        keys = ["{t}*"]
        channels = ["*"]
    "#;
    let config = crate::config::parse(users, "proxy.toml").expect("valid").config;
    let users = config.users;
    Rig::new(Settings { users, ..settings() })
}

/// Lets the proxy serve these requests. Callgrind counts the instructions of each call.
#[inline(never)]
fn counted(rig: &mut Rig, requests: &str) {
    rig.ask(requests);
    for _ in 0..3 {
        rig.serve();
        rig.answer();
    }
}

/// The instructions of each call of `counted` by the test with this name, which runs in a process
/// of its own. Unlike times they are the same on every machine, busy or not.
fn instructions_of(test: &str) -> Vec<u64> {
    let directory = tempfile::tempdir().expect("a directory");
    let function = concat!(module_path!(), "::counted");
    let output = std::process::Command::new("valgrind")
        .args(["--tool=callgrind", "--collect-atstart=no"])
        .arg(format!("--toggle-collect={function}"))
        .arg(format!("--dump-after={function}"))
        .arg(format!("--callgrind-out-file={}", directory.path().join("counts").display()))
        .arg(std::env::current_exe().expect("this program"))
        .args(["--include-ignored", "--exact", test])
        .env(COUNTED, "yes")
        .output()
        .expect("valgrind is installed, as `make test-full` does");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let count = |call: usize| {
        let path = directory.path().join(format!("counts.{call}"));
        let text = std::fs::read_to_string(path).ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix("summary: "))?;
        Some(line.trim().parse().expect("a number of instructions"))
    };
    (1..).map_while(count).collect()
}

#[test]
#[ignore = "runs in make test-full"]
fn ten_times_as_many_arguments_or_queued_requests_cost_about_ten_times_as_much() {
    let pair = |number| format!("{} v", key(number));
    let score = |number| format!("{number} m{number}");
    type Make = fn(usize) -> String;
    let kinds: [(&str, Make, &str); 16] = [
        ("MGET", key, ""),
        ("MSET", pair, ""),
        ("DEL", key, ""),
        ("EVAL x COUNT", key, ""),
        ("ZUNION COUNT", key, ""),
        ("PFMERGE {t}", key, ""),
        ("ZADD {t}", score, ""),
        ("SORT {t} BY nosort", |_| "GET #".into(), ""),
        ("XREAD STREAMS", key, "IDS"),
        ("XREAD BLOCK 1 STREAMS", key, "IDS"),
        ("BLPOP", key, "1"),
        ("WATCH", key, ""),
        ("SUBSCRIBE", key, ""),
        ("PSUBSCRIBE", key, ""),
        ("CLIENT TRACKING ON BCAST", |number| format!("PREFIX {}.", key(number)), ""),
        ("ACL DRYRUN default MGET", key, ""),
    ];
    let with_arguments = |(first, make, last): (&str, Make, &str), count: usize| {
        let first = first.replace("COUNT", &count.to_string());
        request(&first, count, make, &last.replace("IDS", &"$ ".repeat(count)))
    };
    let set = request("SET {t}", 1, |_| "v".into(), "");
    let transaction = |count: usize| format!("*1 $5 MULTI {}*1 $4 EXEC ", set.repeat(count));

    if std::env::var_os(COUNTED).is_some() {
        let of_kinds = kinds.iter().flat_map(|kind| [FEW, MANY].map(|n| with_arguments(*kind, n)));
        for requests in of_kinds.chain([FEW, MANY].map(transaction)) {
            let mut rig = limited_user();
            counted(&mut rig, &requests);
            rig.serve();
            rig.engine.audit().expect("healthy");
        }
        return;
    }
    let name = "ten_times_as_many_arguments_or_queued_requests_cost_about_ten_times_as_much";
    let module = module_path!().split_once("::").expect("a module of the crate").1;
    let counts = instructions_of(&format!("{module}::{name}"));
    let names = kinds.iter().map(|kind| kind.0).chain(["MULTI"]);
    assert_eq!(counts.len(), 2 * names.clone().count(), "{counts:?}");
    for (name, counts) in names.zip(counts.chunks(2)) {
        assert!(counts[1] < RATIO_MAX * counts[0], "{name}: {counts:?} instructions");
    }
}

#[test]
fn all_that_a_transaction_queues_counts_against_the_limit() {
    for (bytes, queued) in [1_000, 500_000].into_iter().flat_map(|bytes| {
        ["*2 $4 ECHO", "*2 $4 PING", "*3 $7 PUBLISH $1 c", "*3 $3 SET $1 k"].map(|one| (bytes, one))
    }) {
        let value = "x".repeat(bytes);
        let mut rig = Rig::new(Settings { input_bytes_max: 100 * bytes, ..settings() });
        rig.ask("*1 $5 MULTI ");
        for _ in 0..200 {
            rig.ask(&format!("{queued} ${bytes} {value} "));
        }
        assert!(rig.replies().contains("larger than session_input_max"), "{queued} {bytes}");
        rig.ask("*1 $4 EXEC ");
        assert!(rig.replies().starts_with("-EXECABORT"), "{queued} {bytes}");
    }
}

#[test]
fn a_transaction_of_nothing_but_short_requests_is_limited_too() {
    let mut rig = Rig::new(Settings { input_bytes_max: 100_000, ..settings() });
    rig.ask("*1 $5 MULTI ");
    for _ in 0..200 {
        rig.ask(&"*2 $6 SELECT $1 0 ".repeat(100));
    }
    assert!(rig.replies().contains("larger than session_input_max"));
}

#[test]
fn a_server_that_sends_the_proxy_an_endless_reply_is_given_up() {
    let mut rig = Rig::new(Settings { ping_us: 1_000_000, recv_timeout_us: 0, ..settings() });
    let backend = rig.backend("a:1", 0);
    rig.sent(backend);
    assert!(!rig.engine.core.backends[backend].in_flight.is_empty(), "the proxy asks by itself");
    rig.engine.on_backend_bytes(backend, b"$1000000000\r\n");
    for _ in 0..100 {
        rig.engine.on_backend_bytes(backend, &[b'x'; 10_000]);
    }
    let target = &rig.engine.core.backends[backend];
    assert!(target.reply.partial.capacity() < 200_000, "{}", target.reply.partial.capacity());
    assert!(target.last_error.contains("is too long"), "{}", target.last_error);
}

/// The size of a request that gets its own connection, and of a value in it.
const LARGE: usize = 1 << 20;

/// `SET k` with a value of this size.
fn set(bytes: usize) -> String {
    format!("*3 $3 SET $1 k ${bytes} {} ", "x".repeat(bytes))
}

#[test]
fn a_request_that_makes_a_server_close_the_connection_affects_no_other_request() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    let large = rig.session;
    rig.asks(&format!("{GET}{}{GET}", set(LARGE)));
    assert!(rig.words(shared).starts_with(GET), "what came before has to be answered first");
    rig.says(shared, "$1\r\n1\r\n");
    rig.turn();
    let own = rig.only_dedicated("a:1");
    assert!(rig.sent(own).len() > LARGE);
    rig.session = rig.engine.on_client_open(2, None);
    rig.asks(GET);
    assert_eq!(rig.words(shared), GET, "and not what comes after the large one");
    rig.says(own, "-ERR Protocol error: invalid bulk length\r\n");
    rig.engine.on_backend_closed(own, "the server closed the connection");
    rig.turn();
    assert_eq!(rig.words(shared), GET);
    rig.says(shared, "$1\r\n2\r\n$1\r\n3\r\n");
    assert_eq!(rig.replies(), "$1\r\n2\r\n");
    rig.session = large;
    let replies = "$1\r\n1\r\n-ERR Protocol error: invalid bulk length\r\n$1\r\n3\r\n";
    assert_eq!(rig.replies(), replies);
    rig.turn();
}

#[test]
fn the_connection_of_a_large_request_is_lent_again() {
    let mut rig = Rig::new(settings());
    for _ in 0..3 {
        rig.asks(&set(LARGE));
        let own = rig.only_dedicated("a:1");
        assert!(rig.sent(own).len() > LARGE);
        rig.says(own, "+OK\r\n");
        rig.turn();
        assert_eq!(rig.replies(), "+OK\r\n");
    }
}

#[test]
fn large_requests_of_every_kind_have_a_connection_to_themselves() {
    let value = "x".repeat(LARGE);
    for request in [
        format!("*5 $4 MSET $1 k $1 v $1 l ${LARGE} {value} "),
        format!("*4 $4 EVAL $8 return_1 $1 0 ${LARGE} {value} "),
        format!("*3 $7 PUBLISH $1 c ${LARGE} {value} "),
        format!("*3 $6 SCRIPT $4 LOAD ${LARGE} {value} "),
        format!("*1 $5 MULTI {}{}*1 $4 EXEC ", set(LARGE / 2), set(LARGE / 2)),
    ] {
        let mut rig = Rig::new(settings());
        let shared = rig.backend("a:1", 0);
        rig.asks(&request);
        let own = rig.only_dedicated("a:1");
        let head = &request[..30];
        assert!(rig.sent(own).len() > LARGE, "{head}");
        assert!(rig.sent(shared).is_empty(), "{head}");
    }
}

#[test]
fn a_large_channel_name_is_refused_because_all_subscribers_share_a_connection() {
    let mut rig = Rig::new(settings());
    rig.asks(&format!("*2 $9 SUBSCRIBE ${LARGE} {} ", "x".repeat(LARGE)));
    assert!(rig.replies().starts_with("-ERR a channel name must be shorter"));
}

#[test]
fn a_client_has_few_requests_for_large_values_in_flight_and_many_for_small_ones() {
    for (value, few) in [("x".repeat(10 << 20), true), ("x".to_owned(), false)] {
        let mut rig = Rig::new(settings());
        let backend = rig.backend("a:1", 0);
        rig.ask(&GET.repeat(2_000));
        let (mut answered, mut most) = (0, 0);
        while answered < 30 {
            rig.turn();
            let waiting = rig.words(backend).matches("GET").count();
            most = most.max(waiting);
            for _ in 0..waiting {
                rig.says(backend, &format!("${}\r\n{value}\r\n", value.len()));
                answered += 1;
            }
            assert!(waiting > 0, "it goes on");
            rig.replies();
        }
        assert_eq!(most <= 8, few, "{most}");
    }
}

/// A rig whose client requested this many large values of 1 MB each and disconnected. Another
/// client has a request behind them. Also returns the connection.
fn with_a_client_gone(requests: &str) -> (Rig, BackendId) {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    rig.ask(requests);
    let gone = std::mem::replace(&mut rig.session, rig.engine.on_client_open(2, None));
    rig.ask("*3 $3 SET $1 k $1 v ");
    rig.sent(backend);
    rig.engine.on_client_lost(gone);
    rig.engine.on_client_closed(gone);
    (rig, backend)
}

/// The server sends a value of 1 MB.
fn send_large(rig: &mut Rig, backend: BackendId) {
    rig.says(backend, "$1000000\r\n");
    for _ in 0..100 {
        rig.engine.on_backend_bytes(backend, &[b'x'; 10_000]);
    }
    rig.says(backend, "\r\n");
}

#[test]
fn requests_do_not_wait_behind_replies_to_a_client_that_has_left() {
    let (mut rig, old) = with_a_client_gone(&GET.repeat(8));
    let waiting = std::mem::replace(&mut rig.session, rig.engine.on_client_open(3, None));
    for _ in 0..5 {
        send_large(&mut rig, old);
    }
    rig.asks(GET);
    let new = rig.backend("a:1", 0);
    assert_ne!(new, old);
    assert_eq!(rig.words(new), GET);
    // A session that waits on the old connection cannot overtake its own requests.
    rig.session = waiting;
    rig.asks(GET);
    assert_eq!(rig.words(new), "");
    for _ in 0..3 {
        send_large(&mut rig, old);
    }
    rig.says(old, "+OK\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n");
    assert_eq!(rig.words(new), GET);
    assert!(!rig.engine.core.backends.contains(old), "it is closed when all is answered");
}

#[test]
fn a_connection_is_closed_as_soon_as_nobody_waits_for_its_replies() {
    let (mut rig, old) = with_a_client_gone(GET);
    // The last client with a pending reply disconnects too. Only reads of clients that are gone
    // remain.
    let last = std::mem::replace(&mut rig.session, rig.engine.on_client_open(3, None));
    rig.ask(&GET.repeat(20));
    rig.sent(old);
    rig.engine.on_client_closed(rig.session);
    send_large(&mut rig, old);
    rig.says(old, "+OK\r\n");
    for _ in 0..4 {
        send_large(&mut rig, old);
    }
    rig.turn();
    assert!(!rig.engine.core.backends.contains(old));
    rig.session = last;
    assert_eq!(rig.replies(), "+OK\r\n");
    rig.asks(GET);
    let new = rig.backend("a:1", 0);
    assert_eq!(rig.words(new), GET);
}

#[test]
fn a_write_of_a_client_that_has_left_is_given_the_time_to_run() {
    let (mut rig, old) = with_a_client_gone(&format!("{}*3 $3 SET $1 k $1 w ", GET.repeat(6)));
    for _ in 0..6 {
        send_large(&mut rig, old);
    }
    rig.turn();
    assert!(rig.engine.core.backends.contains(old));
    rig.says(old, "+OK\r\n+OK\r\n");
    rig.turn();
    assert!(!rig.engine.core.backends.contains(old));
    assert_eq!(rig.replies(), "+OK\r\n");
}

#[test]
fn clients_of_one_address_leave_connections_for_others() {
    let mut rig = Rig::new(settings_with(|config| config.backend_dedicated_max = 100));
    let open = |rig: &mut Rig, client: u64, address: &str| {
        let peer = format!("{address}:{}", 1000 + client).parse().expect("an address");
        rig.session = rig.engine.on_client_open(client, Some(peer));
        rig.asks(POP);
        rig.replies().is_empty()
    };
    // Each client has a whole /64 network.
    let greedy =
        (0..100).filter(|client| open(&mut rig, *client, &format!("[2001:db8::{client}]")));
    assert_eq!(greedy.count(), 75);
    let modest = (100..110).filter(|client| open(&mut rig, *client, "10.0.0.1"));
    assert_eq!(modest.count(), 10);
    // A session that ends makes room.
    let last = rig.session;
    rig.engine.on_client_closed(last);
    rig.turn();
    assert!(open(&mut rig, 200, "10.0.0.1"));
    assert!(!open(&mut rig, 201, "[2001:db8::1]"));
}

#[test]
fn an_idle_connection_makes_room_for_one_to_another_server() {
    let mut rig = Rig::new(settings_with(|config| config.backend_dedicated_max = 1));
    rig.change(2, &[("l", ON_B)]);
    for (key, server) in [("k", "a:1"), ("l", "b:1"), ("k", "a:1")] {
        rig.asks(&POP.replace('k', key));
        let own = rig.only_dedicated(server);
        rig.sent(own);
        rig.says(own, FOUND);
        rig.turn();
        assert_eq!(rig.replies(), FOUND);
    }
}

#[test]
fn the_client_that_takes_the_most_memory_is_closed_first() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    // An incomplete request, unread replies, a queued transaction, and a request that the server
    // has not answered.
    let value = |bytes: usize| "x".repeat(bytes);
    let kinds = [
        format!("*3 $3 SET $1 k $900000 {}", value(500_000)),
        format!("*2 $4 ECHO $400000 {} ", value(400_000)),
        format!("*1 $5 MULTI *2 $4 ECHO $300000 {} ", value(300_000)),
        format!("*3 $3 SET $1 k $200000 {} ", value(200_000)),
    ];
    let sessions: Vec<SessionId> = (10..)
        .zip(&kinds)
        .map(|(client, request)| {
            rig.session = rig.engine.on_client_open(client, None);
            rig.ask(request);
            rig.session
        })
        .collect();
    rig.sent(backend);
    let spared = rig.engine.on_client_open(20, None);
    rig.session = spared;
    rig.ask("*3 $6 CLIENT $8 NO-EVICT $2 ON ");
    rig.ask(&kinds[0]);
    for (session, bytes) in sessions.into_iter().zip([500_000, 400_000, 300_000, 200_000]) {
        let weight = rig.engine.weigh_clients();
        assert!((bytes..bytes + 100_000).contains(&weight.largest), "{weight:?}");
        assert!(weight.total > weight.largest + 500_000);
        rig.engine.evict_client(weight.largest + 1);
        assert_eq!(rig.serve(), [], "it has shrunk meanwhile");
        rig.engine.evict_client(weight.largest / 2);
        assert_eq!(rig.serve(), [Effect::CloseClient { session }]);
    }
}
