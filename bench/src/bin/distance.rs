//! Measures how long clients wait for a change of master if machines are far apart. Prints
//! Markdown.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{Programs, describe_machine};
use codis_testbed::{Client, Cluster, Host, MemberOptions, Network, Process, ProxyOptions};
use codis_testbed::{Sandbox, Site, encode, eventually, split_words};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::sleep;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Measures promotions and failovers between regions
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// Number of promotions, and of killed masters, for each row
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Milliseconds that a packet takes from one region to another
    #[arg(long, value_delimiter = ',', default_values_t = [1, 30, 100])]
    delays: Vec<u64>,
    /// Run in this process, which is in a sandbox
    #[arg(long, hide = true)]
    inside: bool,
}

/// The regions of the three members, of which the last leads, and of the two servers. The proxy is
/// in region 0.
struct Layout {
    name: &'static str,
    members: [u8; 3],
    servers: [u8; 2],
}

const LAYOUTS: [Layout; 2] = [
    Layout { name: "the leader", members: [0, 0, 1], servers: [0, 0] },
    Layout { name: "all three regions", members: [0, 1, 2], servers: [0, 1] },
];

/// The client's pause between two writes.
const WRITE_PAUSE: Duration = Duration::from_millis(2);

/// The pause before each change, in which the leader finds that the replica is in step.
const SETTLE: Duration = Duration::from_secs(3);

fn main() -> ExitCode {
    let options = Options::parse();
    let result = if options.inside { measure(&options) } else { run_in_sandbox() };
    result
        .inspect_err(|why| eprintln!("error: {why}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run_in_sandbox() -> Result<(), String> {
    let mut command = Sandbox::command(&std::env::current_exe().expect("this program has a path"))?;
    let status = command.args(std::env::args_os().skip(1)).arg("--inside").status();
    let status = status.map_err(|error| format!("cannot run unshare: {error}"))?;
    status.success().then_some(()).ok_or_else(|| format!("the benchmark has ended with {status}"))
}

fn measure(options: &Options) -> Result<(), String> {
    let network = Network::new();
    network.allow_regions()?;
    println!("# Changes of master between regions\n\n{}.\n", describe_machine(&[]));
    println!(
        "One client writes through a proxy, one key at a time, and the keys expire. Each figure is \
         the longest time without a successful write, less the usual time of a write afterwards: \
         median / longest of {} rounds, in seconds.\n",
        options.rounds
    );
    println!("| Far away | Each way, ms | Promotion | Killed master | Full syncs in promotions |");
    println!("|---|--:|--:|--:|--:|");
    for layout in &LAYOUTS {
        network.set_delay(Duration::ZERO);
        let mut product = Product::start(&options.programs, &network, layout);
        for &delay_ms in &options.delays {
            network.set_delay(Duration::from_millis(delay_ms));
            let syncs = product.full_syncs();
            let promotions = product.rounds(options.rounds, Product::promote);
            let syncs = product.full_syncs() - syncs;
            let failovers = product.rounds(options.rounds, Product::kill_master);
            println!("| {} | {delay_ms} | {promotions} | {failovers} | {syncs} |", layout.name);
        }
    }
    Ok(())
}

/// A Redis server on its own host.
struct Server {
    host: Arc<Host>,
    folder: TempDir,
    process: Option<Process>,
}

impl Server {
    fn start(&mut self) {
        let folder = self.folder.path();
        let line = "--save '' --protected-mode no --repl-diskless-sync-delay 0 --dir";
        let args = [split_words(line), vec![folder.display().to_string()]].concat();
        let (program, args) = self.host.command(Path::new("redis-server"), &args);
        self.process = Some(Process::start(&program, &args, &folder.join("log")));
        eventually("the server listens", || Client::try_connect(self.address()).is_ok());
    }

    fn address(&self) -> String {
        format!("{}:6379", self.host.ip())
    }

    /// A field of INFO. Empty if the server is not running.
    fn info(&self, name: &str) -> String {
        let client = Client::try_connect(self.address());
        let info = client.map(|mut client| client.run("INFO").text()).unwrap_or_default();
        let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.unwrap_or_default().to_owned()
    }
}

struct Product {
    cluster: Cluster,
    /// The master is first.
    servers: [Server; 2],
}

impl Product {
    fn start(programs: &Programs, network: &Network, layout: &Layout) -> Self {
        let host_in = |region| {
            let host = network.host();
            host.move_to(region);
            Arc::new(host)
        };
        let founders = MemberOptions::founders_on(&programs.meta, &layout.members.map(host_in));
        let mut cluster = Cluster::start(founders, &programs.admin, "");
        let servers = layout.servers.map(|region| {
            let folder = TempDir::with_prefix("codis-server-").expect("a folder can be made");
            let mut server = Server { host: host_in(region), folder, process: None };
            server.start();
            server
        });
        cluster.add_group(1, &servers.each_ref().map(Server::address), 0..=1023);
        let proxy = cluster.proxy_options(&programs.proxy).shards(1);
        let site = Site { host: Some(host_in(0)), ..proxy.site.clone() };
        cluster.add_proxies(1, &ProxyOptions { site, ports: Some((19000, 11080)), ..proxy });
        Self { cluster, servers }
    }

    fn full_syncs(&self) -> u64 {
        self.servers.iter().map(|it| it.info("sync_full").parse::<u64>().expect("it runs")).sum()
    }

    /// Changes the master back and forth. Returns the cell of the table.
    fn rounds(&mut self, count: u8, change: fn(&mut Self)) -> String {
        let mut waits = Vec::from_iter((0..count).map(|_| self.once(change).as_secs_f64()));
        waits.sort_by(f64::total_cmp);
        format!("{:.2} / {:.2}", waits[waits.len() / 2], waits[waits.len() - 1])
    }

    fn once(&mut self, change: fn(&mut Self)) -> Duration {
        // It is refused if that member leads already.
        let _ = self.cluster.admin.try_run("meta transfer --to 3");
        let (proxy, stop) = (self.cluster.proxies[0].address(), AtomicBool::new(false));
        let answers = std::thread::scope(|scope| {
            sleep(SETTLE);
            let client = scope.spawn(|| write(&proxy, &stop));
            sleep(Duration::from_millis(fastrand::u64(1000..2000)));
            change(self);
            eventually("the replica is the master", || self.servers[1].info("role") == "master");
            let has_write = || Client::connect(&proxy).run("SET probe 1").error().is_none();
            eventually("it serves", has_write);
            sleep(SETTLE);
            stop.store(true, SeqCst);
            client.join().expect("the client does not panic")
        });
        self.servers.reverse();
        if self.servers[1].process.is_none() {
            self.servers[1].start();
        }
        eventually("the replica follows", || self.servers[1].info("master_link_status") == "up");
        eventually("its sync has ended", || !self.cluster.admin.run("group list").contains("sync"));
        let gaps = Vec::from_iter(answers.windows(2).map(|pair| pair[1] - pair[0]));
        let usual = gaps.iter().rev().take(3).min().expect("writes succeed");
        *gaps.iter().max().expect("writes succeed") - *usual
    }

    fn promote(&mut self) {
        self.cluster
            .admin
            .run(&format!("group promote --gid 1 --addr {}", self.servers[1].address()));
    }

    fn kill_master(&mut self) {
        self.servers[0].process = None;
    }
}

/// Writes until it is stopped. Returns when each write has succeeded.
fn write(proxy: &str, stop: &AtomicBool) -> Vec<Instant> {
    let (mut client, mut answers) = (Client::connect(proxy), Vec::new());
    while !stop.load(SeqCst) {
        client.send(encode(&["SET", &answers.len().to_string(), "value", "PX", "1000"]));
        answers.extend(client.read().error().is_none().then(Instant::now));
        sleep(WRITE_PAUSE);
    }
    answers
}
