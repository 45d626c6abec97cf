//! Measures a backup and a restore, beside `redis-cli --rdb` and a server that loads those files.
//! Then [`bucket`] measures the lag of a continuous backup. Prints Markdown tables.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

mod bucket;

use clap::Parser;
use codis_bench::{Programs, describe_machine, median_of, peak_mb};
use codis_testbed::{Client, Cluster, Redis, Value, encode, even_slots, eventually};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

const GROUPS: usize = 4;

/// Measures a backup and a restore of mixed types in four groups
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// The sizes of the data, as the memory of all masters in MB
    #[arg(long, value_delimiter = ',', default_value = "100,1000")]
    megabytes: Vec<u64>,
    /// Number of rounds; the table has medians
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// For how many seconds clients write during the continuous backup
    #[arg(long, default_value_t = 30)]
    seconds: u64,
}

const ROWS: [&str; 10] = [
    "`redis-cli --rdb`, one master after the other, s",
    "`backup create`, s",
    "ratio; the goal is 1.5",
    "a server loads those files, one after the other, s",
    "`backup restore`, s",
    "ratio; the goal is 2",
    "longest wait of a client during `redis-cli --rdb`, ms",
    "longest wait of a client during the backup, ms; the goal is 25",
    "most memory of the leader, MB; the goal is 200",
    "most memory of `codis-admin`, MB; the goal is 200",
];

fn main() {
    let options = Options::parse();
    let columns: Vec<_> = options.megabytes.iter().map(|size| measure(&options, *size)).collect();
    println!("# Backup and restore\n\n{}.\n", describe_machine(&[]));
    let sizes: String = options.megabytes.iter().map(|size| format!(" {size} MB |")).collect();
    println!("| |{sizes}\n|---|{}", "--:|".repeat(columns.len()));
    for (row, title) in ROWS.iter().enumerate() {
        let cell = |rounds: &Vec<[f64; 10]>| {
            let values = rounds.iter().map(|it| it[row]);
            let is_peak = title.starts_with("longest") || title.starts_with("most");
            format!(
                " {:.1} |",
                if is_peak { values.fold(0.0, f64::max) } else { median_of(values) }
            )
        };
        println!("| {title} |{}", columns.iter().map(cell).collect::<String>());
    }
    bucket::measure(&options.programs, options.seconds);
}

fn measure(options: &Options, megabytes: u64) -> Vec<[f64; 10]> {
    let mut cluster = options.programs.cluster(1);
    let masters = [(); GROUPS].map(|()| Redis::start());
    for (gid, master) in (1..).zip(&masters) {
        master.client().run("CONFIG SET repl-diskless-sync-delay 0");
        cluster.add_group(gid, &[master.address()], even_slots(gid, GROUPS));
    }
    cluster.add_proxies(1, &cluster.proxy_options(&options.programs.proxy).shards(1));
    let mut client = cluster.proxies[0].client();
    eventually("the proxy serves", || client.run("MGET a b c d e f g h").error().is_none());
    let rng = &mut fastrand::Rng::with_seed(1);
    while masters.iter().map(used_memory).sum::<u64>() < megabytes << 20 {
        fill(&mut client, rng);
    }
    (0..options.rounds).map(|_| round(&cluster, &masters)).collect()
}

fn used_memory(server: &Redis) -> u64 {
    let info = server.client().run("INFO memory").text();
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse().ok());
    used.expect("INFO has it")
}

/// Adds about 2 MB: strings, half of them with a time to live, and collections of 20 elements.
fn fill(client: &mut Client, rng: &mut fastrand::Rng) {
    let mut text = |len: usize| (0..len).map(|_| rng.digit(16)).collect::<String>();
    let mut commands: Vec<Vec<String>> = Vec::new();
    for _ in 0..250 {
        for expiry in [&["EX", "86400"][..], &[], &["EX", "86400"], &[]] {
            let set = ["SET".to_owned(), format!("string:{}", text(12)), text(1000)];
            commands
                .push(set.into_iter().chain(expiry.iter().map(|it| (*it).to_owned())).collect());
        }
        for name in ["HSET", "RPUSH", "SADD", "ZADD"] {
            let mut command = vec![name.to_owned(), format!("{name}:{}", text(12))];
            for number in 0..20 {
                command.extend(["HSET", "ZADD"].contains(&name).then(|| number.to_string()));
                command.push(text(40));
            }
            commands.push(command);
        }
    }
    client.send(commands.iter().flat_map(|command| encode(command)).collect::<Vec<u8>>());
    commands.iter().for_each(|_| assert_eq!(client.read().error(), None));
}

/// The seconds that some work takes, and the longest wait of a writing client meanwhile, in ms.
fn beside_a_client(mut client: Client, work: impl FnOnce()) -> (f64, f64) {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            for number in (0..1000).cycle().take_while(|_| !is_done.load(Relaxed)) {
                let sent = Instant::now();
                assert_eq!(client.run(&format!("SET written:{number} v")), Value::ok());
                longest = longest.max(sent.elapsed());
                sleep(Duration::from_millis(1));
            }
            longest
        });
        let began = Instant::now();
        work();
        let seconds = began.elapsed().as_secs_f64();
        is_done.store(true, Relaxed);
        (seconds, writer.join().expect("no write fails").as_secs_f64() * 1e3)
    })
}

/// The seconds that a server needs to load a file, by its own log.
fn load_time(file: &Path) -> f64 {
    let mut server = Redis::start();
    server.restart_with(Some(&std::fs::read(file).expect("redis-cli has written it")));
    let seconds =
        |log: String| log.rsplit_once("DB loaded from disk: ")?.1.split(' ').next()?.parse().ok();
    eventually("it has loaded the file", || seconds(server.process().printed()).is_some());
    seconds(server.process().printed()).unwrap_or(f64::NAN)
}

fn round(cluster: &Cluster, masters: &[Redis]) -> [f64; 10] {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |master: &Redis| folder.path().join(format!("{}.rdb", master.port()));
    let (plain_s, plain_wait) = beside_a_client(cluster.proxies[0].client(), || {
        for master in masters {
            let mut cli = Command::new("redis-cli");
            cli.args(["-p", &master.port().to_string(), "--rdb"]).arg(file(master));
            assert!(cli.output().expect("redis-cli is installed").status.success());
        }
    });
    let load_s: f64 = masters.iter().map(|master| load_time(&file(master))).sum();

    let url = format!("file://{}/store", folder.path().display());
    let create = || drop(cluster.admin.run(&format!("backup create --to {url} --wait")));
    let (backup_s, wait) = beside_a_client(cluster.proxies[0].client(), create);

    let mut client = cluster.proxies[0].client();
    let keys = client.run("DBSIZE").integer();
    assert_eq!(client.run("FLUSHALL"), Value::ok());
    let (began, mut admin_mb) = (Instant::now(), 0.0_f64);
    let line = format!("backup restore --from {url} --confirm --wait");
    let mut restore = cluster.admin.spawn(&line, &folder.path().join("log"));
    while restore.ended().is_none() {
        admin_mb = admin_mb.max(peak_mb(&restore));
        sleep(Duration::from_millis(10));
    }
    let restore_s = began.elapsed().as_secs_f64();
    assert!(restore.wait().success(), "{}", restore.printed());
    // The writer may have added a few keys after the moment of the backup.
    assert!((keys - 1000..=keys).contains(&client.run("DBSIZE").integer()));
    let leader_mb = peak_mb(cluster.group.members[0].process());
    let (backup, restored) = (backup_s / plain_s, restore_s / load_s);
    let all = [
        plain_s, backup_s, backup, load_s, restore_s, restored, plain_wait, wait, leader_mb,
        admin_mb,
    ];
    eprintln!("{all:.2?}");
    all
}
