//! The process: command line, signals, cores, listeners, and its cost when idle.

use crate::cluster::{BINARY, Cluster};
use codis_testbed::{
    Client, Orphan, Process, Proxy, ProxyOptions, Redis, Value, cores, encode, eventually,
    free_port, http_request, metric_by_label,
};
use sha2::{Digest, Sha256};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// Runs the program until it ends. Returns its exit code and its output.
fn run(args: &[&str]) -> (Option<i32>, String) {
    let folder = TempDir::new().expect("a temporary folder can be made");
    let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
    let mut process = Process::start(Path::new(BINARY), &args, &folder.path().join("output"));
    let status = process.wait();
    (status.code(), process.printed())
}

#[test]
fn the_version_is_printed() {
    let (code, printed) = run(&["--version"]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains(env!("CARGO_PKG_VERSION")), "{printed}");
}

#[test]
fn the_default_configuration_is_printed_and_is_accepted_back() {
    let (code, printed) = run(&["--default-config"]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("session_max_pipeline"), "{printed}");
    let values: toml::Table = printed.parse().expect("it is TOML");
    assert!(values.contains_key("proxy_addr"), "{printed}");
}

#[test]
fn more_shards_than_cores_are_reduced_with_a_warning() {
    // It ends at the missing file.
    let (code, printed) = run(&["--ncpu=100000", "--fillslots=/no/such/file"]);
    assert_eq!(code, Some(1), "{printed}");
    let warning = format!(
        "--ncpu=100000 is more than the cores that this process may use: it uses {}",
        cores()
    );
    assert!(printed.contains(&warning), "{printed}");
}

#[test]
fn an_unknown_setting_is_refused_with_its_place_and_the_nearest_known_one() {
    let folder = TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("mistake.toml");
    std::fs::write(&file, "product_name = \"x\"\nsession_max_pipelin = 3\n")
        .expect("it can be written");
    let (code, printed) = run(&["-c", &file.display().to_string()]);
    assert_eq!(code, Some(1), "{printed}");
    for part in ["mistake.toml", "2", "session_max_pipelin", "session_max_pipeline"] {
        assert!(printed.contains(part), "no {part} in {printed}");
    }
}

#[test]
fn a_port_that_is_taken_is_an_error_that_names_it() {
    let cluster = Cluster::start();
    let taken = format!("--host-proxy={}", cluster.address());
    let folder = TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("proxy.toml");
    let config = format!("proxy_addr = \"{}\"\nadmin_addr = \"127.0.0.1:0\"\n", cluster.address());
    std::fs::write(&file, config).expect("it can be written");
    let (code, printed) = run(&["--ncpu=1", "-c", &file.display().to_string(), &taken]);
    assert_ne!(code, Some(0), "{printed}");
    assert!(printed.contains(&cluster.address()), "{printed}");
}

/// Starts a proxy with its admin pages at `host`, and with `more` in its configuration. Returns the
/// process, and its ports for clients and for the admin pages.
fn with_admin_at(host: &str, more: &str) -> (Process, [u16; 2], TempDir) {
    let folder = TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("proxy.toml");
    let ports = [free_port(), free_port()];
    let [clients, admin] = ports;
    let config =
        format!("{more}\nproxy_addr = \"0.0.0.0:{clients}\"\nadmin_addr = \"{host}:{admin}\"\n");
    std::fs::write(&file, config).expect("it can be written");
    let args = ["--ncpu=1".to_owned(), "-c".to_owned(), file.display().to_string()];
    (Process::start(Path::new(BINARY), &args, &folder.path().join("output")), ports, folder)
}

#[test]
fn an_admin_port_without_a_password_serves_only_this_machine() {
    // A process that listens on all addresses can be reached at this one. One that listens on
    // 127.0.0.1 cannot.
    let elsewhere = |port: u16| TcpStream::connect(("127.0.0.2", port)).is_ok();
    for (more, open) in [
        ("", [true, false]),
        ("protected_mode = false", [true; 2]),
        ("product_auth = \"a\"", [true; 2]),
    ] {
        let (_proxy, ports, _folder) = with_admin_at("0.0.0.0", more);
        eventually("it serves", || {
            ports.iter().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_ok())
        });
        assert_eq!(ports.map(elsewhere), open, "{more:?}");
    }
}

/// A client that a load balancer has passed on from this address.
fn client_from(address: &str, port: u16) -> Client {
    eventually("it serves", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    let mut client = Client::connect(("127.0.0.1", port));
    client.send(format!("PROXY TCP4 {address} 127.0.0.1 5000 {port}\r\n"));
    client
}

#[test]
fn without_a_password_the_ports_for_clients_serve_only_this_machine() {
    let (cluster, sentinel) = (free_port(), free_port());
    let hash = codis_service::hex::hex(&Sha256::digest("pw"));
    let settings = format!(
        "proxy_protocol_from = ['127.0.0.1']\nproxy_cluster_addr = '127.0.0.1:{cluster}'\n\
         proxy_sentinel_addr = '127.0.0.1:{sentinel}'\nproduct_auth = 'of the servers'\n\
         users = [{{name = 'app', passwords = ['{hash}'], commands = '+@all'}}]"
    );
    let (proxy, [ordinary, _], _folder) = with_admin_at("127.0.0.1", &settings);
    let is_denied = |client: &mut Client, line: &str| {
        let reply = client.run(line);
        reply.error().is_some_and(|it| it.starts_with("DENIED") && it.contains("session_auth"))
    };
    for port in [ordinary, cluster, sentinel] {
        assert_eq!(client_from("127.0.0.9", port).run("PING").text(), "PONG");
        let mut remote = client_from("192.0.2.7", port);
        assert!(is_denied(&mut remote, "PING") && is_denied(&mut remote, "HELLO 2"), "{port}");
        assert!(remote.run("AUTH default any").error().is_some());
        assert!(is_denied(&mut remote, "PING"), "{port}");
        assert_eq!(remote.pipeline(&["AUTH app pw", "PING"])[1].text(), "PONG");
    }
    let mut remote = client_from("192.0.2.7", ordinary);
    remote.pipeline(&["AUTH app pw", "RESET"]);
    assert!(is_denied(&mut remote, "FLUSHALL") && is_denied(&mut remote, "AUTH any"));
    eventually("it is logged", || proxy.printed().contains("refused requests from other machines"));

    for (line, reply) in [("protected_mode = false", "PONG"), ("session_auth = 'pw'", "NOAUTH")] {
        let settings = format!("proxy_protocol_from = ['127.0.0.1']\n{line}");
        let (_proxy, [port, _], _folder) = with_admin_at("127.0.0.1", &settings);
        let answer = format!("{:?}", client_from("192.0.2.7", port).run("PING"));
        assert!(answer.contains(reply), "{line}: {answer}");
    }
}

#[test]
fn passwords_of_flags_and_urls_are_shown_nowhere() {
    let backend = Redis::start();
    let mut options = ProxyOptions::over(Path::new(BINARY), &[backend.address()])
        .set("metrics_report_server = 'http://me:hunter2@127.0.0.1:1/'")
        .set("metrics_report_influxdb_server = 'http://127.0.0.1:1/?p=hunter2'");
    options.args.push("--session_auth=hunter2".into());
    let proxy = Proxy::launch(&options);
    let logged_in = || {
        let mut client = proxy.try_client().ok()?;
        (client.run("AUTH hunter2") == Value::ok()).then_some(client)
    };
    eventually("it serves", || logged_in().is_some());
    let pid = proxy.process_id().expect("it runs");
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("Linux has it");
    assert!(line.contains("--session_auth=*"), "{line}");
    let settings = format!("{:?}", logged_in().expect("it serves").run("CONFIG GET metrics*"));
    for shown in [line, settings, proxy.admin("/proxy").body, proxy.process().printed()] {
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn a_network_address_without_a_password_is_refused_with_advice() {
    // An address for documentation, which no machine has. It is refused before anything listens
    // there.
    let (mut proxy, _, _folder) = with_admin_at("192.0.2.1", "");
    assert_eq!(proxy.wait().code(), Some(1));
    let printed = proxy.printed();
    assert!(printed.contains("set product_auth, or protected_mode = false"), "{printed}");
}

#[test]
fn sigterm_answers_requests_in_flight_and_exits_with_0() {
    let mut cluster = Cluster::start();
    let key = cluster.key_on(0, "k");
    let mut client = cluster.client();
    assert_eq!(client.call(&["SET", &key, "1"]), Value::ok());
    let mut idle = cluster.client();
    assert_eq!(idle.run("PING"), Value::Simple(b"PONG".to_vec()));
    cluster.backends[0].process().freeze();
    client.send(encode(&["GET", &key]).repeat(3));
    // The shard has read those requests once it has answered a later one.
    assert_eq!(idle.run("PING"), Value::Simple(b"PONG".to_vec()));
    assert!(
        !client.something_comes_within(Duration::from_millis(100)),
        "a frozen server cannot answer"
    );
    cluster.proxy().process().terminate();
    eventually("no new connection is taken", || {
        cluster.proxy().try_client().is_err()
            || cluster.proxy().try_client().is_ok_and(|mut late| late.try_send("PING\r\n").is_err())
    });
    cluster.backends[0].process().thaw();
    for _ in 0..3 {
        assert_eq!(client.read(), Value::bulk("1"));
    }
    assert!(client.is_closed());
    assert!(idle.is_closed());
    let status = cluster.proxy().process_mut().wait();
    assert_eq!(status.code(), Some(0), "{}", cluster.proxy().process().printed());
}

#[test]
fn sigterm_ends_waits_so_that_nothing_is_popped_for_a_client_that_is_gone() {
    let mut cluster = Cluster::start();
    let key = cluster.key_on(0, "list");
    let mut waiting = cluster.client();
    waiting.send(encode(&["BLPOP", &key, "0"]));
    let mut server = cluster.backends[0].client();
    eventually("it waits at the server", || {
        server.run("INFO clients").text().contains("blocked_clients:1\r\n")
    });
    cluster.proxy().process().terminate();
    assert_eq!(waiting.read(), Value::NullArray);
    assert!(waiting.is_closed());
    assert_eq!(server.call(&["RPUSH", &key, "element"]), Value::Integer(1));
    assert_eq!(server.call(&["LLEN", &key]), Value::Integer(1));
    let status = cluster.proxy().process_mut().wait();
    assert_eq!(status.code(), Some(0), "{}", cluster.proxy().process().printed());
}

#[test]
fn an_element_pushed_during_shutdown_reaches_a_client_or_stays_in_its_list() {
    let mut cluster = Cluster::start();
    let key = cluster.key_on(0, "list");
    let mut waiting: Vec<Client> = (0..200).map(|_| cluster.client()).collect();
    waiting.iter_mut().for_each(|client| client.send(encode(&["BLPOP", &key, "0"])));
    let mut server = cluster.backends[0].client();
    eventually("all wait at the server", || {
        server.run("INFO clients").text().contains("blocked_clients:200\r\n")
    });
    let (ended, pushed) = (AtomicBool::new(false), AtomicUsize::new(0));
    let mut pusher = cluster.backends[0].client();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                let element = pushed.fetch_add(1, Ordering::Relaxed).to_string();
                pusher.call(&["RPUSH", &key, &element]);
                std::thread::sleep(Duration::from_micros(100));
            }
        });
        eventually("some have their element", || pushed.load(Ordering::Relaxed) > 20);
        cluster.proxy().process().terminate();
        for client in &mut waiting {
            client.something_comes_within(Duration::from_secs(10));
        }
        ended.store(true, Ordering::Relaxed);
    });
    let mut elements: Vec<usize> = waiting
        .iter_mut()
        .filter_map(|client| match client.read() {
            Value::Array(pair) => Some(pair[1].text()),
            Value::NullArray => None,
            other => panic!("BLPOP was answered {other:?}"),
        })
        .chain(server.call(&["LRANGE", &key, "0", "-1"]).items().iter().map(Value::text))
        .map(|element| element.parse().expect("a number"))
        .collect();
    elements.sort_unstable();
    let all: Vec<usize> = (0..pushed.into_inner()).collect();
    assert_eq!(elements, all, "an element is lost, or doubled");
    assert_eq!(cluster.proxy().process_mut().wait().code(), Some(0));
}

#[test]
fn sigterm_ends_the_proxy_even_when_a_server_never_answers() {
    let mut cluster = Cluster::with(|options| options.set("shutdown_timeout = \"500ms\""));
    let key = cluster.key_on(0, "k");
    let mut client = cluster.client();
    assert_eq!(client.call(&["SET", &key, "1"]), Value::ok());
    cluster.backends[0].process().freeze();
    client.send(encode(&["GET", &key]));
    assert!(
        !client.something_comes_within(Duration::from_millis(100)),
        "a frozen server cannot answer"
    );
    cluster.proxy().process().terminate();
    client.read_to_end();
    assert!(cluster.proxy().process_mut().wait().code().is_some());
}

#[test]
fn sighup_opens_the_log_again() {
    let folder = TempDir::new().expect("a temporary folder can be made");
    let log = folder.path().join("proxy.log").display().to_string();
    let mut cluster = Cluster::with(|mut options| {
        options.args = vec!["-l".to_owned(), log, "--log-level=DEBUG".to_owned()];
        options
    });
    let logs = || -> Vec<PathBuf> {
        let entries = std::fs::read_dir(folder.path()).expect("the folder is there");
        let is_log = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            name.starts_with("proxy.log") && !name.ends_with(".moved")
        };
        entries.filter_map(Result::ok).map(|entry| entry.path()).filter(is_log).collect()
    };
    eventually("a log is written", || !logs().is_empty());
    for path in logs() {
        let moved = PathBuf::from(format!("{}.moved", path.display()));
        std::fs::rename(path, moved).expect("a file can be renamed");
    }
    cluster.proxy().process().hang_up();
    eventually("a new log is opened", || !logs().is_empty());
    assert_eq!(cluster.client().run("PING"), Value::Simple(b"PONG".to_vec()));
}

#[test]
fn an_idle_proxy_uses_no_cpu() {
    let mut cluster = Cluster::start();
    let mut clients: Vec<_> = (0..100).map(|_| cluster.client()).collect();
    for (i, client) in clients.iter_mut().enumerate() {
        assert_eq!(client.call(&["SET", &format!("k{i}"), "1"]), Value::ok());
    }
    let process = cluster.proxy().process();
    std::thread::sleep(Duration::from_millis(200));
    let before = process.cpu_time();
    std::thread::sleep(Duration::from_secs(4));
    let used = process.cpu_time().since(before);
    println!("CPU in 4 s without a request: {} us", used.total_ns / 1000);
    // One percent of a core. A fixed tick of 5 ms or a spinning thread would use much more.
    assert!(used.total_ns < 40_000_000, "{used:?}");
}

#[test]
fn connections_and_commands_spread_over_the_shards() {
    assert!(cores() >= 2, "this needs two cores, and this process may use {}", cores());
    let mut cluster = Cluster::with(|options| options.shards(2));
    let proxy = cluster.proxy();
    for count in [1_usize, 2, 5, 16] {
        let mut clients: Vec<_> = (0..count).map(|_| proxy.client()).collect();
        for client in &mut clients {
            for i in 0..50 {
                assert_eq!(client.call(&["SET", &format!("k{i}"), "1"]), Value::ok());
            }
        }
        let metrics = proxy.admin("/metrics").body;
        let alive = metric_by_label(&metrics, "codis_sessions_alive", "shard");
        let total: f64 = alive.values().sum();
        assert!((total - count as f64).abs() < 0.5, "{alive:?} with {count} connections");
        let fair = count.div_ceil(2) + 1;
        assert!(
            alive.values().all(|&on_one| on_one <= fair as f64),
            "{alive:?} with {count} connections"
        );
        drop(clients);
        eventually("the sessions are gone", || {
            codis_testbed::metric_sum(&proxy.admin("/metrics").body, "codis_sessions_alive") < 0.5
        });
    }
    let commands =
        metric_by_label(&proxy.admin("/metrics").body, "codis_shard_commands_total", "shard");
    assert_eq!(commands.len(), 2, "{commands:?}");
    assert!(commands.values().all(|&calls| calls > 300.0), "{commands:?}");
}

#[test]
fn the_admin_port_serves_health_metrics_and_codis_json() {
    let mut cluster = Cluster::start();
    let mut client = cluster.client();
    assert_eq!(client.run("MSET a 1 b 2 c 3"), Value::ok());
    let backends: Vec<String> = cluster.backends.iter().map(Redis::address).collect();
    let proxy = cluster.proxy();
    assert_eq!(proxy.admin("/healthz").status, 200);
    assert_eq!(proxy.admin("/no-such-page").status, 404);
    let metrics = proxy.admin("/metrics");
    assert_eq!(metrics.status, 200);
    for backend in &backends {
        assert!(metrics.body.contains(backend), "no {backend} in {}", metrics.body);
    }
    let overview = proxy.admin("/proxy").body;
    let overview: serde_json::Value = serde_json::from_str(&overview).expect("it is JSON");
    assert_eq!(overview["config"]["product_name"], "test");
    assert_eq!(overview["model"]["proxy_addr"], proxy.address());
    assert_eq!(overview["stats"]["sessions"]["alive"], 1);
    assert_eq!(overview["slots"].as_array().map(Vec::len), Some(1024));
    assert_eq!(overview["slots"][1023]["backend_addr"], backends[1].as_str());
}

#[test]
fn clients_may_connect_over_a_unix_socket() {
    let cluster = Cluster::with(|mut options| {
        options.unix = true;
        options
    });
    let mut client = cluster.client();
    assert_eq!(client.run("MSET a 1 b 2 c 3"), Value::ok());
    assert_eq!(client.run("EXISTS a b c"), Value::Integer(3));
    assert!(client.run("CLIENT LIST").text().contains("id="));
}

#[test]
fn a_file_that_is_not_a_socket_is_not_replaced_by_one() {
    let folder = TempDir::new().expect("a temporary folder can be made");
    let precious = folder.path().join("precious");
    std::fs::write(&precious, "data").expect("it can be written");
    let file = folder.path().join("proxy.toml");
    let config = format!(
        "proto_type = \"unix\"\nproxy_addr = \"{}\"\nadmin_addr = \"127.0.0.1:0\"\n",
        precious.display()
    );
    std::fs::write(&file, config).expect("it can be written");
    let (code, printed) = run(&["--ncpu=1", "-c", &file.display().to_string()]);
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("precious"), "{printed}");
    assert_eq!(std::fs::read_to_string(&precious).expect("it is there"), "data");
}

#[test]
fn the_reason_why_the_proxy_does_not_start_is_also_logged() {
    let folder = TempDir::new().expect("a temporary folder can be made");
    let log = folder.path().join("proxy.log").display().to_string();
    let (code, printed) = run(&["--ncpu=1", "-l", &log, "--fillslots=/no/such/file"]);
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("/no/such/file"), "{printed}");
    assert!(logged(folder.path()).contains("/no/such/file"), "{}", logged(folder.path()));
}

#[test]
fn a_server_that_is_lost_and_comes_back_is_logged_once_each() {
    let folder = TempDir::new().expect("a temporary folder can be made");
    let log = folder.path().join("proxy.log").display().to_string();
    let mut cluster = Cluster::with(|mut options| {
        options.args = vec!["-l".to_owned(), log];
        options
    });
    let key = cluster.key_on(0, "k");
    let mut client = cluster.client();
    assert_eq!(client.call(&["SET", &key, "1"]), Value::ok());
    cluster.backends[0].kill();
    eventually("the loss is logged", || logged(folder.path()).contains("lost the connection"));
    cluster.backends[0].restart();
    eventually("its return is logged", || logged(folder.path()).contains("a server is back"));
    let log = logged(folder.path());
    assert_eq!(log.matches("lost the connection to a server").count(), 1, "{log}");
    assert!(log.contains(&cluster.backends[0].address()), "{log}");
}

/// The content of all log files in `folder`.
fn logged(folder: &Path) -> String {
    let entries = std::fs::read_dir(folder).expect("the folder is there");
    let paths = entries.filter_map(Result::ok).map(|entry| entry.path());
    paths.map(|path| std::fs::read_to_string(path).unwrap_or_default()).collect()
}

/// Waits until another process serves the admin port. Dropping the result kills that process.
fn successor(proxy: &Proxy) -> Orphan {
    let old = proxy.process().id();
    let mut new = None;
    eventually("another process serves", || {
        new = proxy.process_id().filter(|id| *id != old);
        new.is_some()
    });
    Orphan::new(new.unwrap_or_default())
}

/// A client that reconnects if its connection was closed while it was idle, as client libraries do.
struct Pooled {
    address: String,
    client: Option<Client>,
    /// How many requests got no reply and were sent again.
    repeated: usize,
}

impl Pooled {
    fn call(&mut self, args: &[&str]) -> Value {
        for _ in 0..3 {
            let client = self.client.get_or_insert_with(|| {
                Client::try_connect(&self.address).expect("no connection is refused")
            });
            if !client.something_comes_within(Duration::from_micros(1))
                && client.try_send(encode(args)).is_ok()
                && let Ok(reply) = client.try_read()
            {
                return reply;
            }
            self.repeated += 1;
            self.client = None;
        }
        panic!("three connections in a row were closed");
    }
}

#[test]
fn a_new_process_takes_over_without_refusing_anybody() {
    let mut cluster = Cluster::start();
    let address = cluster.address();
    let keys = [cluster.key_on(0, "k"), cluster.key_on(1, "k")];
    let mut waiting = cluster.client();
    waiting.send(encode(&["BLPOP", "{nothing}", "0"]));
    let (over, calls) = (AtomicBool::new(false), AtomicUsize::new(0));
    let client = |number: usize| {
        let mut client = Pooled { address: address.clone(), client: None, repeated: 0 };
        let key = format!("{}:{number}", keys[number % 2]);
        let mut count = 0;
        while !over.load(Ordering::Relaxed) {
            count += 1;
            // A repeated request may already have run, so it must be idempotent.
            let value = client.call(&["SET", &key, &count.to_string()]);
            assert_eq!(value, Value::ok());
            assert_eq!(client.call(&["GET", &key]), Value::bulk(count.to_string()));
            calls.fetch_add(2, Ordering::Relaxed);
        }
        client.repeated
    };
    std::thread::scope(|scope| {
        let client = &client;
        let clients: Vec<_> = (0..20).map(|number| scope.spawn(move || client(number))).collect();
        let progress = || {
            let before = calls.load(Ordering::Relaxed);
            eventually("clients go on", || calls.load(Ordering::Relaxed) > before + 500);
        };
        progress();
        cluster.proxy().process().replace();
        let _new = successor(cluster.proxy());
        let status = cluster.proxy().process_mut().wait();
        assert_eq!(status.code(), Some(0), "{}", cluster.proxy().process().printed());
        progress();
        over.store(true, Ordering::Relaxed);
        let repeated: usize = clients.into_iter().map(|one| one.join().expect("no error")).sum();
        println!("{repeated} requests met the end of their connection");
    });
    assert_eq!(waiting.read(), Value::NullArray, "its wait was ended in order");
}

#[test]
fn a_process_that_cannot_be_replaced_keeps_serving() {
    let mut cluster = Cluster::start();
    let file = cluster.proxy().folder().join("proxy.toml");
    let config = std::fs::read_to_string(&file).expect("it is there");
    std::fs::write(&file, format!("nonsense = 1\n{config}")).expect("written");
    let mut client = cluster.client();
    cluster.proxy().process().replace();
    eventually("it says why", || {
        let printed = cluster.proxy().process().printed();
        printed.contains("this process goes on") && printed.contains("nonsense: unknown key")
    });
    assert_eq!(client.run("PING"), Value::Simple(b"PONG".to_vec()));
    eventually("the pages are back", || {
        cluster.proxy().process_id() == Some(cluster.proxy().process().id())
    });
    assert_eq!(cluster.client().run("PING"), Value::Simple(b"PONG".to_vec()));
    std::fs::write(&file, config).expect("written");
    cluster.proxy().process().replace();
    let _new = successor(cluster.proxy());
    assert!(client.is_closed(), "the second attempt succeeds");
}

#[test]
fn clients_are_served_for_drain_time_while_the_health_check_fails() {
    let mut cluster = Cluster::with(|options| options.set("drain_time = \"1h\""));
    let mut client = cluster.client();
    assert_eq!(cluster.proxy().admin("/healthz").status, 200);
    cluster.proxy().process().terminate();
    eventually("the health check fails", || cluster.proxy().admin("/healthz").status == 503);
    assert_eq!(client.run("PING"), Value::Simple(b"PONG".to_vec()));
    assert_eq!(cluster.client().run("PING"), Value::Simple(b"PONG".to_vec()), "a new one too");
    cluster.proxy().process().terminate();
    assert!(client.is_closed(), "told twice, it does not wait");
    assert_eq!(cluster.proxy().process_mut().wait().code(), Some(0));
}

#[test]
fn sighup_reads_the_settings_again_and_config_rewrite_writes_them_down() {
    let mut cluster = Cluster::with(|options| options.set("session_max_pipeline = 500 # ours"));
    let file = cluster.proxy().folder().join("proxy.toml");
    let mut client = cluster.client();
    let mut of = |key: &str| client.call(&["CONFIG", "GET", key]).items()[1].text();
    assert_eq!(of("session_max_pipeline"), "500");
    let config = std::fs::read_to_string(&file).expect("it is there");
    let config = config
        .replace("= 500 #", "= 600 #")
        .replace("product_name = \"test\"", "product_name = \"other\"");
    let users = "[[users]]\nname = \"app\"\nno_password = true\ncommands = \"+ping\"\n";
    std::fs::write(&file, config + users).expect("written");
    cluster.proxy().process().hang_up();
    eventually("the new value is in force", || of("session_max_pipeline") == "600");
    eventually("what needs a restart is named", || {
        let printed = cluster.proxy().process().printed();
        printed.contains("needs a restart (codis-admin proxy restart): product_name")
    });
    let mut app = cluster.client();
    assert_eq!(app.run("AUTH app any"), Value::ok());
    assert!(app.run("GET k").error().is_some_and(|error| error.starts_with("NOPERM")));

    assert_eq!(client.run("CONFIG SET session_max_pipeline 700"), Value::ok());
    assert_eq!(client.run("CONFIG REWRITE"), Value::ok());
    let config = std::fs::read_to_string(&file).expect("it is there");
    assert!(config.contains("session_max_pipeline = 700 # ours\n"), "{config}");
    assert!(config.ends_with(users), "{config}");

    std::fs::write(&file, "session_max_pipeline = \"x\"").expect("written");
    cluster.proxy().process().hang_up();
    eventually("a wrong file changes nothing", || {
        cluster.proxy().process().printed().contains("the settings stay as they were")
    });
    assert_eq!(app.run("PING"), Value::Simple(b"PONG".to_vec()));
}

#[test]
fn a_proxy_of_a_codis_dashboard_keeps_its_token_and_a_new_process_gets_its_slots() {
    let redis = Redis::start();
    let mut proxy = Proxy::start(&ProxyOptions::over(BINARY.as_ref(), &[]));
    let page = |proxy: &Proxy| {
        let page = proxy.admin("/proxy").body;
        serde_json::from_str::<serde_json::Value>(&page).expect("it is JSON")
    };
    let before = page(&proxy);
    assert_eq!(before["stats"]["online"], false, "a dashboard then sends the slots");
    let token = before["model"]["token"].as_str().expect("a token").to_owned();
    let proof = Sha256::digest(format!("Codis-XAuth-[test]-[]-[{token}]"));
    let proof: String = proof[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    let slot = |id| format!(r#"{{"id":{id},"backend_addr":"{}"}}"#, redis.address());
    let slots: Vec<String> = (0..1024).map(slot).collect();
    let body = format!("[{}]", slots.join(","));
    for (call, body) in [("fillslots", body.as_str()), ("start", "")] {
        let path = format!("/api/proxy/{call}/{proof}");
        let reply = http_request(proxy.admin_address(), "PUT", &path, &[], body);
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
    eventually("it serves", || proxy.client().run("SET a b") == Value::ok());
    proxy.process().replace();
    let _new = successor(&proxy);
    assert!(proxy.process_mut().wait().success());
    assert_eq!(proxy.client().run("GET a"), Value::bulk("b"));
    let after = page(&proxy);
    assert_eq!(
        (&after["stats"]["online"], &after["model"]["token"]),
        (&true.into(), &token.into())
    );
}

#[test]
fn a_new_process_does_not_take_over_an_admin_port_that_its_settings_forbid() {
    let (proxy, ports, folder) = with_admin_at("0.0.0.0", "product_auth = \"a\"");
    eventually("it serves", || {
        ports.iter().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_ok())
    });
    let file = folder.path().join("proxy.toml");
    let config = std::fs::read_to_string(&file).expect("it is there");
    std::fs::write(&file, config.replace("product_auth = \"a\"", "")).expect("written");
    proxy.replace();
    eventually("it says why", || proxy.printed().contains("stop the proxy and start it again"));
}

#[test]
fn with_little_locked_memory_the_proxy_uses_epoll() {
    let folder = TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("proxy.toml");
    std::fs::write(&file, "proxy_addr = \"127.0.0.1:0\"\nadmin_addr = \"127.0.0.1:0\"\n")
        .expect("it can be written");
    let script = r#"ulimit -l 256 && exec "$0" --ncpu=1 -c "$1""#;
    let args = ["-c", script, BINARY, &file.display().to_string()].map(str::to_owned);
    let process = Process::start(Path::new("/bin/sh"), &args, &folder.path().join("output"));
    eventually("the proxy serves", || process.printed().contains(" serves"));
    let printed = process.printed();
    assert!(printed.contains("falling back to epoll") && printed.contains("memlock"), "{printed}");
}
