//! Measures how long clients cannot write after a master fails, how many requests fail, and how
//! many writes are lost, with Codis and with Redis Sentinel. Prints Markdown.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

use clap::{Parser, ValueEnum};
use codis_bench::{Programs, describe_machine};
use codis_testbed::{Admin, Client, Process, Redis, RedisOptions, Value, encode, free_port};
use hdrhistogram::Histogram;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Measures failovers under load
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// Number of masters for each fault; half as many are restarted
    #[arg(long, default_value_t = 100)]
    rounds: u64,
    /// The faults
    #[arg(long, value_delimiter = ',', value_enum)]
    #[arg(default_values_t = Fault::value_variants().to_vec())]
    faults: Vec<Fault>,
    /// Writes per second of all clients together
    #[arg(long, default_value_t = 20_000)]
    rate: u64,
    /// Replicas that confirm each write with Codis, which then has one more replica [default: auto]
    #[arg(long)]
    write_acks: Option<usize>,
    /// Measure only Codis, not Sentinel
    #[arg(long)]
    alone: bool,
    /// Path of codis-loadtest, whose `check` then runs against Codis in each round
    #[arg(long)]
    loadtest: Option<PathBuf>,
}

/// The number of clients, and the number of writes that each sends at a time.
const WRITERS: u64 = 8;
const BATCH: u64 = 50;

/// The number of further clients that send one request at a time, and their pause between two. Half
/// of them read, and the others write.
const PROBES: u64 = 8;
const PROBE_PAUSE: Duration = Duration::from_millis(10);

/// How long half of the clients wait for a master's reply. The others have no such limit, like
/// those of node-redis and ioredis by default.
const PATIENCE: Duration = Duration::from_secs(1);

/// How long clients write after a frozen master continues.
const THAWED: Duration = Duration::from_secs(1);

/// How long `codis-loadtest check` writes in each round.
const CHECKED: &str = "5s";

/// A round that takes longer has failed.
const ROUND_MAX: Duration = Duration::from_secs(60);

/// The pause after a replica has connected to its master, so that the monitoring has time to notice
/// it.
const SETTLE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Fault {
    /// Its process is killed
    Killed,
    /// Its process gets SIGTERM
    Terminated,
    /// Its process does not run, but its connections stay open
    Frozen,
    /// It is killed and restarted at once, without its data
    Emptied,
    /// It is killed and restarted at once, with a snapshot from before the load
    Outdated,
    /// It stays, and the process of a replica is killed
    ReplicaKilled,
    /// It stays, and the process of a replica does not run
    ReplicaFrozen,
}

impl Fault {
    /// Whether the master is back at once.
    fn restarts(self) -> bool {
        matches!(self, Fault::Emptied | Fault::Outdated)
    }
}

fn main() {
    let options = Options::parse();
    println!("# Failovers\n\n{}.\n", describe_machine(&[]));
    if let Some(acks) = options.write_acks {
        println!("With Codis {acks} of {} replicas confirm each write.\n", acks + 1);
    }
    println!(
        "A master with one replica, {} writes/s by {WRITERS} clients. From the last write that the \
         old master answered to the first of the new one. A frozen master continues when the new \
         one serves. Half of the clients wait at most {PATIENCE:?} for a reply, the others without \
         a limit. Failed requests are those of {PROBES} further clients, which either read or \
         write, one request at a time with pauses of {PROBE_PAUSE:?}.\n",
        options.rate
    );
    println!(
        "| | master | rounds | p50 s | p99 s | longest s | writes lost per round | rounds with \
         losses | failed reads, all rounds | most failed writes of a client in a round |"
    );
    println!("|---|---|--:|--:|--:|--:|--:|--:|--:|--:|");
    let mut systems = vec![System::new("Codis", [codis(&options)])];
    if !options.alone {
        // A master that is back follows the new one only after 10 s.
        systems.push(System::new("Sentinel", [sentinels(), sentinels(), sentinels()]));
    }
    for &fault in &options.faults {
        let rounds = if fault.restarts() { options.rounds.div_ceil(2) } else { options.rounds };
        for round in 0..rounds {
            systems =
                systems.into_iter().map(|system| system.once(&options, fault, round)).collect();
        }
        systems.iter_mut().for_each(|system| system.print(fault));
    }
    if options.loadtest.is_some() {
        println!("\n`codis-loadtest check` ran in each round with Codis, and found no violation.");
    }
}

/// Clusters of the same kind that are measured in turns, and their figures for the current fault.
struct System {
    name: &'static str,
    /// Each returns its cluster when it has recovered from the last fault.
    recovering: VecDeque<JoinHandle<Bed>>,
    /// Milliseconds without a successful write, per round.
    gaps: Histogram<u64>,
    /// Acknowledged writes that were lost, per round.
    lost: Vec<u64>,
    failed: Failed,
}

/// The failed requests of the clients that send one at a time.
#[derive(Debug, Clone, Copy, Default)]
struct Failed {
    reads: u64,
    /// The most of one client in one round.
    writes_max: u64,
}

impl Failed {
    fn and(self, other: Self) -> Self {
        Self { reads: self.reads + other.reads, writes_max: self.writes_max.max(other.writes_max) }
    }
}

impl System {
    fn new(name: &'static str, beds: impl IntoIterator<Item = Bed>) -> Self {
        let gaps = Histogram::new_with_bounds(1, 120_000, 3).expect("bounds that can be");
        let recovering = beds.into_iter().map(recover).collect();
        Self { name, recovering, gaps, lost: Vec::new(), failed: Failed::default() }
    }

    fn once(mut self, options: &Options, fault: Fault, round: u64) -> Self {
        let recovery = self.recovering.pop_front().expect("there is a cluster");
        let mut bed = recovery.join().expect("it recovers");
        let (gap, missing, failed) = once(&mut bed, options, fault, round);
        self.gaps.saturating_record(gap.as_millis() as u64);
        self.lost.push(missing);
        self.failed = self.failed.and(failed);
        self.recovering.push_back(recover(bed));
        self
    }

    /// Prints a row of the table, and starts the next one.
    fn print(&mut self, fault: Fault) {
        let (lost, failed) = (std::mem::take(&mut self.lost), std::mem::take(&mut self.failed));
        let s = |ms: u64| ms as f64 / 1e3;
        println!(
            "| {} | {fault:?} | {} | {:.2} | {:.2} | {:.2} | {:.1} | {} | {} | {} |",
            self.name,
            lost.len(),
            s(self.gaps.value_at_quantile(0.5)),
            s(self.gaps.value_at_quantile(0.99)),
            s(self.gaps.max()),
            lost.iter().sum::<u64>() as f64 / lost.len() as f64,
            lost.iter().filter(|&&lost| lost > 0).count(),
            failed.reads,
            failed.writes_max,
        );
        self.gaps.reset();
    }
}

/// A cluster for clients to write to, with all its parts.
struct Bed {
    servers: Vec<Redis>,
    connect: Arc<dyn Fn(u64) -> io::Result<Client> + Send + Sync>,
    /// The addresses of the proxies, if there are any.
    proxies: Vec<String>,
    admin: Option<Admin>,
    _rest: Vec<Box<dyn std::any::Any + Send>>,
}

/// Starts a master and its replicas.
fn servers(replicas: usize) -> Vec<Redis> {
    let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).to_vec();
    let start =
        || Redis::start_with(RedisOptions { args: args.clone(), ..RedisOptions::default() });
    let servers: Vec<Redis> = (0..=replicas).map(|_| start()).collect();
    let port = servers[0].port().to_string();
    for replica in &servers[1..] {
        assert_eq!(replica.client().call(&["REPLICAOF", "127.0.0.1", &port]), Value::ok());
    }
    servers
}

/// Starts two proxies with two shards each, and a metadata member.
fn codis(options: &Options) -> Bed {
    let servers = servers(options.write_acks.unwrap_or(0) + 1);
    let mut cluster = options.programs.cluster(1);
    servers[1..].iter().for_each(wait_for_link);
    cluster.add_group(1, &Vec::from_iter(servers.iter().map(Redis::address)), 0..=1023);
    if let Some(acks) = options.write_acks {
        cluster.admin.run(&format!("config set write_acks {acks}"));
    }
    let proxy = cluster.proxy_options(&options.programs.proxy).shards(2);
    cluster.add_proxies(2, &proxy);
    let addresses = [0, 1].map(|place: usize| cluster.proxies[place].address());
    let known = addresses.to_vec();
    let connect = move |writer: u64| Client::try_connect(&*addresses[(writer % 2) as usize]);
    let admin = Some(cluster.admin.clone());
    Bed {
        servers,
        connect: Arc::new(connect),
        proxies: known,
        admin,
        _rest: vec![Box::new(cluster)],
    }
}

/// Starts three sentinels. Clients ask them for the master, as client libraries do.
fn sentinels() -> Bed {
    let servers = servers(1);
    wait_for_link(&servers[1]);
    let folder = TempDir::with_prefix("codis-sentinels-").expect("a temporary folder can be made");
    let ports = [free_port(), free_port(), free_port()];
    let mut rest: Vec<Box<dyn std::any::Any + Send>> = Vec::new();
    for port in ports {
        let file = folder.path().join(format!("{port}.conf"));
        let config = format!(
            "port {port}\nbind 127.0.0.1\nsentinel monitor m 127.0.0.1 {} 2\nsentinel \
             down-after-milliseconds m 2000\nsentinel failover-timeout m 10000\n",
            servers[0].port()
        );
        std::fs::write(&file, config).expect("the folder can be written");
        let args = [file.display().to_string(), "--sentinel".to_owned()];
        let log = folder.path().join(format!("{port}.log"));
        rest.push(Box::new(Process::start(Path::new("redis-server"), &args, &log)));
    }
    rest.push(Box::new(folder));
    let connect = move |writer: u64| {
        let mut sentinel = Client::try_connect(("127.0.0.1", ports[(writer % 3) as usize]))?;
        sentinel.set_patience(PATIENCE);
        sentinel.try_send(encode(&["SENTINEL", "get-master-addr-by-name", "m"]))?;
        match sentinel.try_read()? {
            Value::Array(address) if address.len() == 2 => {
                Client::try_connect(format!("{}:{}", address[0].text(), address[1].text()))
            }
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    };
    Bed { servers, connect: Arc::new(connect), proxies: Vec::new(), admin: None, _rest: rest }
}

/// Runs `codis-loadtest check` against the proxies, if that is wanted.
fn check(bed: &Bed, options: &Options) -> Option<Child> {
    let program = options.loadtest.as_ref().filter(|_| !bed.proxies.is_empty())?;
    let mut command = Command::new(program);
    command.args(["check", "--duration", CHECKED, "--rate", "2000", "--timeout", "1s"]);
    // A read may see a write that no replica has confirmed yet.
    command.args(["--ignore-reads", "-t"]);
    command.arg(bed.proxies.join(",")).stdin(Stdio::null()).stdout(Stdio::piped());
    Some(
        command.spawn().unwrap_or_else(|error| panic!("{} cannot run: {error}", program.display())),
    )
}

/// Waits for the end of a check, if there is one. It must have found nothing.
fn finish(check: Option<Child>) {
    let Some(check) = check else { return };
    let ended = check.wait_with_output().expect("it is waited for only once");
    let report = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "`codis-loadtest check` failed ({}): {report}", ended.status);
}

fn info(server: &Redis) -> String {
    let Ok(mut client) = Client::try_connect(server.address()) else { return String::new() };
    client.set_patience(PATIENCE);
    let answer = client.try_send(encode(&["INFO", "replication"])).and_then(|()| client.try_read());
    answer.map_or_else(|_| String::new(), |info| info.text())
}

fn wait(what: &str, is: impl Fn() -> bool) {
    let began = Instant::now();
    while !is() {
        assert!(began.elapsed() < ROUND_MAX, "this did not happen: {what}");
        sleep(Duration::from_millis(20));
    }
}

fn wait_for_link(replica: &Redis) {
    wait("the replica has its link", || info(replica).contains("master_link_status:up"));
    sleep(SETTLE);
}

/// Runs one failover. Returns how long no write succeeded, how many acknowledged writes were lost,
/// and which requests failed.
fn once(bed: &mut Bed, options: &Options, fault: Fault, round: u64) -> (Duration, u64, Failed) {
    let leads = |server: &Redis| info(server).contains("role:master");
    let old = bed.servers.iter().position(leads).expect("there is a master");
    let snapshot = (fault == Fault::Outdated).then(|| bed.servers[old].snapshot());
    let load = Load::start(bed, options, round);
    let check = check(bed, options);
    // Clients write every 20 ms, so the fault must not always come at the same moment.
    sleep(Duration::from_secs(1) + Duration::from_micros(fastrand::u64(..20_000)));
    load.shared.gap.store(0, SeqCst);
    let replica = (old + 1) % bed.servers.len();
    match fault {
        Fault::ReplicaKilled => bed.servers[replica].kill(),
        Fault::ReplicaFrozen => bed.servers[replica].process().freeze(),
        Fault::Killed => bed.servers[old].kill(),
        Fault::Terminated => bed.servers[old].process().terminate(),
        Fault::Frozen => bed.servers[old].process().freeze(),
        Fault::Emptied | Fault::Outdated => bed.servers[old].restart_with(snapshot.as_deref()),
    }
    let now = load.shared.now();
    if !matches!(fault, Fault::Killed | Fault::Terminated | Fault::Frozen) {
        wait("clients write again", || load.shared.last.load(SeqCst) > now + 1_000_000);
        let gap = Duration::from_micros(load.shared.gap.load(SeqCst));
        let (written, failed) = load.stop();
        finish(check);
        match fault {
            Fault::ReplicaKilled => bed.servers[replica].restart(),
            Fault::ReplicaFrozen => bed.servers[replica].process().thaw(),
            _ => {}
        }
        wait_for_replicas(&bed.servers);
        let master = bed.servers.iter().find(|server| leads(server)).expect("there is a master");
        return (gap, missing(master, &written), failed);
    }
    let others = || bed.servers.iter().enumerate().filter(|(place, _)| *place != old);
    wait("a replica is the master", || others().any(|(_, server)| leads(server)));
    let new = others().find(|(_, server)| leads(server)).expect("it stays the master").1;
    // The old master answers no write from now on.
    let now = load.shared.now();
    wait("clients write again", || load.shared.last.load(SeqCst) > now + 200_000);
    let gap = Duration::from_micros(load.shared.gap.load(SeqCst));
    if fault == Fault::Frozen {
        bed.servers[old].process().thaw();
        sleep(THAWED);
    }
    let (written, failed) = load.stop();
    let missing = missing(new, &written);
    finish(check);
    if fault != Fault::Frozen {
        bed.servers[old].restart();
    }
    (gap, missing, failed)
}

/// Waits in the background until the cluster has recovered.
fn recover(bed: Bed) -> JoinHandle<Bed> {
    std::thread::spawn(move || {
        wait_for_replicas(&bed.servers);
        sleep(SETTLE);
        let replicas = bed.servers.iter().filter(|server| info(server).contains("role:slave"));
        let replicas = Vec::from_iter(replicas.map(Redis::address));
        bed.admin.iter().for_each(|admin| admin.await_in_sync(&replicas));
        bed
    })
}

fn wait_for_replicas(servers: &[Redis]) {
    let follows = |server: &&Redis| info(server).contains("master_link_status:up");
    wait("all follow again", || servers.iter().filter(follows).count() == servers.len() - 1);
}

fn missing(server: &Redis, keys: &[String]) -> u64 {
    let mut client = server.client();
    let mut missing = 0;
    for part in keys.chunks(1000) {
        client.send(part.iter().flat_map(|key| encode(&["EXISTS", key])).collect::<Vec<u8>>());
        missing += part.iter().filter(|_| client.read() != Value::Integer(1)).count() as u64;
    }
    missing
}

/// State shared by the clients.
struct Shared {
    began: Instant,
    stop: AtomicBool,
    /// The time of the last acknowledged write, and the longest time between two of them, in
    /// microseconds.
    last: AtomicU64,
    gap: AtomicU64,
}

impl Shared {
    fn now(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    fn answered(&self) {
        let now = self.now();
        let before = self.last.fetch_max(now, SeqCst);
        self.gap.fetch_max(now.saturating_sub(before), SeqCst);
    }
}

struct Load {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<Vec<String>>>,
    probes: Vec<JoinHandle<Failed>>,
}

impl Load {
    fn start(bed: &Bed, options: &Options, round: u64) -> Self {
        let shared = Arc::new(Shared {
            began: Instant::now(),
            stop: AtomicBool::new(false),
            last: AtomicU64::new(0),
            gap: AtomicU64::new(0),
        });
        let every = Duration::from_secs(1) * (WRITERS * BATCH) as u32 / options.rate as u32;
        let writer = |number| {
            let (shared, connect) = (Arc::clone(&shared), Arc::clone(&bed.connect));
            std::thread::spawn(move || {
                // They take turns, so that the rate is steady.
                sleep(every * number as u32 / WRITERS as u32);
                let open = || {
                    let client = connect(number)?;
                    // Two successive clients use the two proxies.
                    client.set_patience(if number % 4 < 2 { PATIENCE } else { ROUND_MAX });
                    Ok(client)
                };
                write(&shared, open, every, &format!("{round}:{number}"))
            })
        };
        let writers = (0..WRITERS).map(writer).collect();
        let prober = |number| {
            let (shared, connect) = (Arc::clone(&shared), Arc::clone(&bed.connect));
            std::thread::spawn(move || {
                let failed = |request: &[&str]| probe(&shared, || connect(number), request);
                match number < PROBES / 2 {
                    true => Failed { reads: failed(&["GET", "probe"]), writes_max: 0 },
                    false => Failed { reads: 0, writes_max: failed(&["INCR", "probe"]) },
                }
            })
        };
        let probes = (0..PROBES).map(prober).collect();
        Self { shared, writers, probes }
    }

    /// Stops the clients. Returns the keys of all acknowledged writes, and the failures.
    fn stop(self) -> (Vec<String>, Failed) {
        fn join<T>(client: JoinHandle<T>) -> T {
            client.join().expect("a client does not panic")
        }
        self.shared.stop.store(true, SeqCst);
        let failed = self.probes.into_iter().map(join).fold(Failed::default(), Failed::and);
        (self.writers.into_iter().flat_map(join).collect(), failed)
    }
}

/// Repeats a request. Returns how often it got an error, no reply or no connection.
fn probe(shared: &Shared, connect: impl Fn() -> io::Result<Client>, request: &[&str]) -> u64 {
    let (mut client, mut failed) = (None, 0);
    while !shared.stop.load(SeqCst) {
        sleep(PROBE_PAUSE);
        let ask = |mut open: Client| {
            open.set_patience(ROUND_MAX);
            let reply = open.try_send(encode(request)).and_then(|()| open.try_read());
            reply.is_ok_and(|reply| reply.error().is_none()).then_some(open)
        };
        // After a failure it connects again, because the master may have changed.
        client = client.take().or_else(|| connect().ok()).and_then(ask);
        failed += u64::from(client.is_none());
    }
    failed
}

fn write(
    shared: &Shared,
    connect: impl Fn() -> io::Result<Client>,
    every: Duration,
    name: &str,
) -> Vec<String> {
    let (mut written, mut client, mut number) = (Vec::new(), None, 0);
    let mut due = Instant::now();
    while !shared.stop.load(SeqCst) {
        due = (due + every).max(Instant::now());
        sleep(due.saturating_duration_since(Instant::now()));
        let Some(mut open) = client.take().or_else(|| connect().ok()) else { continue };
        let keys: Vec<String> = (0..BATCH).map(|one| format!("{name}:{}", number + one)).collect();
        number += BATCH;
        let set = |key: &String| encode(&["SET", key, "value", "EX", "300"]);
        if open.try_send(keys.iter().flat_map(set).collect::<Vec<u8>>()).is_err() {
            continue;
        }
        let mut is_open = true;
        for key in keys {
            match open.try_read() {
                Ok(answer) if answer == Value::ok() => {
                    shared.answered();
                    written.push(key);
                }
                // The server is now a replica, so the client must ask for the master again.
                Ok(answer) => {
                    is_open &= !answer.error().is_some_and(|error| error.contains("READONLY"));
                }
                Err(_) => {
                    is_open = false;
                    break;
                }
            }
        }
        client = is_open.then_some(open);
    }
    written
}
