//! Large values, with both drivers.

use crate::cluster::Cluster;
use codis_testbed::{Client, Redis, Value, encode, eventually, metric_sum, sized};
use std::thread;

const MB: usize = 1 << 20;

fn with_each_driver(test: impl Fn(Cluster)) {
    for io in ["auto", "epoll"] {
        test(Cluster::with(|mut options| {
            options.config = format!("io = {io:?}\n");
            options
        }));
    }
}

/// Bytes that differ for each seed, and from place to place.
fn value(seed: u64, bytes: usize) -> Vec<u8> {
    let mut block = vec![0; 4099];
    fastrand::Rng::with_seed(seed).fill(&mut block);
    let mut value = block.repeat(bytes / block.len() + 1);
    value.truncate(bytes);
    value
}

fn set(client: &mut Client, key: &str, value: &[u8]) {
    assert_eq!(client.call(&[b"SET", key.as_bytes(), value]), Value::ok());
}

/// Writes and reads two keys in pipelines. Each read must return the write before it.
fn write_and_read(mut client: Client, keys: [String; 2], seed: u64) {
    const SIZES: [usize; 8] = [0, 16_384, 32_767, 65_536, 131_050, 262_144, 999_950, MB];
    let mut rng = fastrand::Rng::with_seed(seed);
    for _ in 0..sized(4, 15) {
        let mut draw = |_| value(rng.u64(..), SIZES[rng.usize(..8)] + rng.usize(..60));
        let values: Vec<Vec<u8>> = (0..seed % 4 + 1).map(&mut draw).collect();
        for (value, key) in values.iter().zip(keys.iter().cycle()) {
            let set = encode(&[b"SET", key.as_bytes(), value, b"EX", b"1000"]);
            client.send([set, encode(&["GET", key]), encode(&["MGET", key, key])].concat());
        }
        for value in values.into_iter().map(Value::Bulk) {
            assert_eq!(client.read(), Value::ok());
            assert!(client.read() == value, "seed {seed}");
            assert!(client.read().items() == [value.clone(), value], "seed {seed}");
        }
    }
}

#[test]
fn clients_with_values_of_all_sizes_read_what_they_have_written() {
    with_each_driver(|mut cluster| {
        thread::scope(|scope| {
            for seed in 0..8 {
                let keys = [0, 1].map(|server| cluster.key_on(server, &format!("key{seed}")));
                let client = cluster.client();
                scope.spawn(move || write_and_read(client, keys, seed));
            }
        });
        let (mut client, large) = (cluster.client(), value(9, MB));
        set(&mut client, "large", &large);
        eventually("a reply is spliced", || {
            assert!(client.run("GET large") == Value::Bulk(large.clone()));
            let metrics = cluster.proxy().admin("/metrics").body;
            metric_sum(&metrics, "codis_client_spliced_bytes_total") > 0.0
        });
    });
}

#[test]
fn a_large_write_that_arrives_slowly_or_in_part_holds_nobody_up_and_runs_only_when_whole() {
    with_each_driver(|mut cluster| {
        let (mut client, mut other) = (cluster.client(), cluster.client());
        for (seed, bytes) in (0..).zip([200_000, MB, 3 * MB].repeat(4)) {
            let (value, before) = (value(seed, bytes), other.run("GET k"));
            let request = encode(&[b"SET", &b"k"[..], &value, b"EX", b"1000"]);
            let cut = request.len() - [bytes / 2, 21, 20, 1][seed as usize / 3];
            for piece in [&request[..5000], &request[5000..cut]] {
                client.send(piece);
                assert!(other.run("GET k") == before);
            }
            client.send([&request[cut..], b"TTL k\r\n"].concat());
            assert_eq!((client.read(), client.read().integer() > 0), (Value::ok(), true));
            // The socket is readable again for a few bytes.
            assert!(client.run("GET k") == Value::Bulk(value));
        }
        // The system must be able to look behind a value.
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("Linux");
        let release: Vec<u32> = release.split('.').map_while(|it| it.parse().ok()).collect();
        eventually("a request is spliced", || {
            set(&mut client, "k", &value(1, MB));
            let metrics = cluster.proxy().admin("/metrics").body;
            metric_sum(&metrics, "codis_request_spliced_bytes_total") > 0.0 || release < vec![6, 9]
        });
        client.send(&encode(&[b"SET", &b"k"[..], &value(2, MB)])[..MB / 2]);
        client.finish_sending();
        client.read_to_end();
        assert!(other.run("GET k") == Value::Bulk(value(1, MB)));
    });
}

/// Makes `SO_PEEK_OFF` succeed without an effect, as in gVisor, for this thread and its children.
fn ignore_peek_offsets() {
    use seccompiler::{SeccompCmpArgLen, SeccompCmpOp, SeccompCondition};
    let is = |(argument, value): (u8, i32)| {
        SeccompCondition::new(argument, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, value as u64)
    };
    let conditions = [(1, libc::SOL_SOCKET), (2, libc::SO_PEEK_OFF)].map(is);
    let rule = seccompiler::SeccompRule::new(conditions.into_iter().flatten().collect());
    intercept(libc::SYS_setsockopt, vec![rule.expect("a rule")], 0);
}

/// Lets a system call only return this error number, if a rule matches or there is none.
fn intercept(call: i64, rules: Vec<seccompiler::SeccompRule>, error: i32) {
    use seccompiler::SeccompAction;
    let rules = [(call, rules)].into();
    let machine = std::env::consts::ARCH.try_into().expect("a known processor");
    let filter = seccompiler::SeccompFilter::new(
        rules,
        SeccompAction::Allow,
        SeccompAction::Errno(error as u32),
        machine,
    );
    let program: seccompiler::BpfProgram = filter.and_then(TryInto::try_into).expect("a filter");
    seccompiler::apply_filter(&program).expect("the kernel has seccomp");
}

#[test]
fn large_writes_are_copied_if_the_system_ignores_the_offset_of_a_peek() {
    ignore_peek_offsets();
    with_each_driver(|mut cluster| {
        let (mut client, mut other) = (cluster.client(), cluster.client());
        // Half of the places in the second value look like its end.
        for value in [value(1, 600_000), b"\r\n".repeat(300_000)] {
            for cut in [5000, 5001, 60_000] {
                let request = encode(&[b"SET", &b"k"[..], &value]);
                for piece in [&request[..cut], &request[cut..400_000], &request[400_000..]] {
                    client.send(piece);
                    assert!(other.run("INCR {k}count").integer() > 0);
                }
                assert_eq!(client.read(), Value::ok());
                assert!(other.run("GET k") == Value::Bulk(value.clone()));
            }
        }
        let metrics = cluster.proxy().admin("/metrics").body;
        assert_eq!(metric_sum(&metrics, "codis_request_spliced_bytes_total"), 0.0);
    });
}

#[test]
fn a_proxy_that_may_not_splice_copies_large_values_and_says_so() {
    intercept(libc::SYS_splice, Vec::new(), libc::EPERM);
    with_each_driver(|mut cluster| {
        let (mut client, large) = (cluster.client(), value(9, MB));
        assert!(client.run("INFO").text().contains("shards_without_splice:0"));
        set(&mut client, "large", &large);
        eventually("it has tried", || {
            assert!(client.run("GET large") == Value::Bulk(large.clone()));
            metric_sum(&cluster.proxy().admin("/metrics").body, "codis_shards_without_splice") > 0.0
        });
    });
}

#[test]
fn a_client_that_does_not_read_or_leaves_holds_nobody_up() {
    with_each_driver(|cluster| {
        let (large, mut other) = (value(1, 30 * MB), cluster.client());
        let [key, small] = ["large", "small"].map(|name| cluster.key_on(0, name));
        set(&mut other, &key, &large);
        let [mut slow, gone] = [(); 2].map(|()| {
            let mut client = cluster.client();
            client.send(encode(&["GET", &key]));
            assert!(client.something_comes_within(codis_testbed::PATIENCE));
            client
        });
        drop(gone);
        set(&mut other, &small, b"served");
        assert!(other.call(&["GET", &key]) == Value::Bulk(large.clone()));
        assert!(slow.read() == Value::Bulk(large));
    });
}

/// The ids of the connections on which a server has last run this command.
fn connections(server: &Redis, command: &str) -> Vec<String> {
    let list = server.client().run("CLIENT LIST").text();
    let lines = list.lines().filter(|line| line.contains(&format!(" cmd={command} ")));
    lines.filter_map(|line| line.split(' ').next().map(str::to_owned)).collect()
}

#[test]
fn a_client_with_large_values_gets_another_connection_unless_the_server_is_full() {
    for is_full in [false, true] {
        let cluster = Cluster::over(vec![Redis::start()], |options| {
            options.set("backend_ping_period = \"0s\"")
        });
        let (server, large) = (&cluster.backends[0], value(1, MB / 2));
        let (mut heavy, mut light, mut operator) =
            (cluster.client(), cluster.client(), server.client());
        set(&mut light, "large", &large);
        let mut read = || assert!(heavy.run("GET large") == Value::Bulk(large.clone()));
        if is_full {
            assert_eq!(operator.run("CONFIG SET maxclients 2"), Value::ok());
            (0..20).for_each(|_| read());
            assert!(!operator.run("INFO stats").text().contains("rejected_connections:0"));
            continue;
        }
        eventually("the clients use different connections", || {
            assert_eq!(light.run("STRLEN small"), Value::Integer(0));
            read();
            ["get", "strlen"].iter().all(|command| connections(server, command).len() == 1)
        });
    }
}

#[test]
fn memory_returns_after_a_burst_while_its_clients_stay() {
    with_each_driver(|cluster| {
        let (process, large) = (cluster.process(), value(1, 2 * MB));
        let mut clients: Vec<Client> = (0..40).map(|_| cluster.client()).collect();
        set(&mut clients[0], "key", b"small");
        let before = process.resident_bytes();
        let request = encode(&[b"SET", &b"key"[..], &large]);
        let (most, end) = request.split_at(request.len() - 1);
        clients.iter_mut().for_each(|client| client.send(most));
        eventually("it holds them", || process.resident_bytes() > before + 70 * MB as u64);
        for client in &mut clients {
            client.send(end);
            assert_eq!(client.read(), Value::ok());
        }
        eventually("it is given back", || process.resident_bytes() < before + 10 * MB as u64);
    });
}
