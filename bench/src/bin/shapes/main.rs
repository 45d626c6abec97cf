//! Compares the CPU time per request of codis-proxy, its peers and a forwarder, for many shapes of
//! load, over loopback and over veth. Everything runs on one core. Then compares the latency of
//! small requests beside large ones. Prints Markdown, and all figures to the standard error.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

mod beside;
mod clients;
mod forwarder;
mod list;
mod table;

use clap::{Parser, Subcommand};
use codis_bench::{
    CODIS, Contender, Deployed, EPOLL_SETTING, Kind, Pinning, Proxies, Setup, describe_machine,
    median_of, start_in,
};
use codis_testbed::{Host, Network, Redis, RedisOptions, Sandbox, need_open_files};
use list::{SHAPES, Shape};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::error::Error;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;
use table::{Costs, DEPLOYED, DEPLOYED_EPOLL, Row};

/// Compares codis-proxy with its peers for many shapes of load
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    proxies: Proxies,
    /// Core for all processes
    #[arg(long, default_value_t = codis_testbed::cores() - 1)]
    core: usize,
    /// Number of rounds; the tables show medians
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Number of requests, in percent of the default
    #[arg(long, default_value_t = 100)]
    percent: u32,
    /// Measure only the shapes whose name contains this; "beside" is the table of latencies
    #[arg(long, default_value = "")]
    shapes: String,
    /// Leave out veth, which needs a network namespace
    #[arg(long)]
    loopback_only: bool,
    /// This process has a network of its own
    #[arg(long, hide = true)]
    in_sandbox: bool,
    #[command(subcommand)]
    role: Option<Role>,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// Be the forwarder, to the first server in a file
    #[command(hide = true)]
    Forward { way: forwarder::Way, listen: String, servers: PathBuf },
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<(), Box<dyn Error>> {
    if let Some(Role::Forward { way, listen, servers }) = &options.role {
        let servers = std::fs::read_to_string(servers)?;
        return Ok(forwarder::run(*way, listen, servers.lines().next().unwrap_or_default())?);
    }
    let mut hosts = vec![None];
    if options.in_sandbox {
        succeed(Command::new("ip").args(["link", "set", "lo", "up"]))?;
        hosts.push(Some(Arc::new(Network::new().host())));
    } else if !options.loopback_only {
        let mut again = Sandbox::command(&std::env::current_exe()?)
            .map_err(|why| format!("{why}; or use --loopback-only"))?;
        return Err(again.args(std::env::args_os().skip(1)).arg("--in-sandbox").exec().into());
    }
    need_open_files(10_000);
    let kinds = options.proxies.kinds()?;
    println!("# Shapes of load\n\n{}; {} rounds.\n", describe_machine(&kinds), options.rounds);
    let rows = measure_all(options, &hosts)?;
    if !rows.is_empty() {
        let peers = kinds.iter().filter(|kind| matches!(kind, Kind::Peer(_))).map(Kind::name);
        let networks = &["loopback", "veth"][..hosts.len()];
        println!("{}", table::markdown(&peers.collect::<Vec<_>>(), networks, &rows));
    }
    if "beside".contains(&options.shapes) {
        let kinds = Vec::from_iter(kinds.into_iter().filter(|it| !matches!(it, Kind::Epoll(_))));
        let round = Duration::from_millis(20) * options.percent;
        println!("A small GET while four clients read 1 MB, on all cores:\n");
        print!("{}", beside::table(&kinds, options.rounds, round));
    }
    Ok(())
}

/// Measures the chosen shapes with the proxies on each host.
fn measure_all(options: &Options, hosts: &[Option<Arc<Host>>]) -> Result<Vec<Row>, Box<dyn Error>> {
    let certificates = tempfile::tempdir()?;
    make_certificate(certificates.path())?;
    let chosen = SHAPES.iter().filter(|shape| shape.name.contains(&options.shapes));
    let scaled = |shape: &Shape| {
        let requests = shape.requests * u64::from(options.percent) / 100;
        let least = shape.clients * shape.pipeline;
        (Shape { requests: requests.max(least.into()), ..*shape }, Vec::new())
    };
    let mut rows: Vec<Row> = chosen.map(scaled).collect();
    let share_proxies = |(one, _): &Row, (next, _): &Row| {
        (one.servers, one.is_encrypted) == (next.servers, next.is_encrypted)
    };
    for host in hosts {
        for rows in rows.chunk_by_mut(share_proxies) {
            let bed = Bed::start(options, &rows[0].0, host.clone(), certificates.path())?;
            for (shape, costs) in rows {
                costs.push(bed.measure(shape, options)?);
            }
        }
    }
    Ok(rows)
}

/// Servers, and every contender in front of them.
struct Bed {
    contenders: Vec<Contender>,
    /// The same without TLS, to write the keys.
    plain: Vec<Contender>,
    _product: Option<Deployed>,
    _servers: Vec<Redis>,
}

impl Bed {
    fn start(
        options: &Options,
        shape: &Shape,
        host: Option<Arc<Host>>,
        certificates: &Path,
    ) -> Result<Self, Box<dyn Error>> {
        let core = Some(options.core);
        let server = RedisOptions {
            host: if host.is_some() { Network::ADDRESS } else { "127.0.0.1" },
            args: vec!["--protected-mode".into(), "no".into()],
            core,
            ..RedisOptions::default()
        };
        let servers = Vec::from_iter((0..shape.servers).map(|_| Redis::start_with(server.clone())));
        // The table has its costs over loopback only. All contenders share its servers, because
        // the work of a server affects the proxy on the same core.
        let product = host.is_none().then(|| Deployed::start(&options.proxies.proxy, &servers));
        let start_all = |kinds: Vec<Kind>, certificates: Option<&Path>| {
            let pinning = Pinning { threads: 1, core };
            let setup = Setup { pinning, host: host.clone(), certificates };
            let deployed = |kind: &Kind| {
                let (name, config) = match kind {
                    Kind::Codis(_) => (DEPLOYED, ""),
                    Kind::Epoll(_) => (DEPLOYED_EPOLL, EPOLL_SETTING),
                    Kind::Peer(_) | Kind::Direct => return None,
                };
                Some(Deployed::contender(
                    name,
                    product.as_ref()?.proxy_options().set(config),
                    &setup,
                ))
            };
            let proxies = kinds.iter().filter(|kind| **kind != Kind::Direct);
            let bare = proxies.map(|kind| start_in(kind, &servers, &setup));
            bare.chain(kinds.iter().filter_map(deployed)).collect::<Vec<_>>()
        };
        let mut kinds = options.proxies.kinds()?;
        let (contenders, plain) = if shape.is_encrypted {
            (start_all(options.proxies.with_tls()?, Some(certificates)), start_all(kinds, None))
        } else {
            // A forwarder uses one server, so it says nothing about many.
            kinds.extend(forwarder::kinds()?.into_iter().filter(|_| shape.servers <= 2));
            (start_all(kinds, None), Vec::new())
        };
        Ok(Self { contenders, plain, _product: product, _servers: servers })
    }

    /// The contenders take turns, so that a slow phase of the machine affects all. Each round has
    /// another order.
    fn measure(&self, shape: &Shape, options: &Options) -> Result<Costs, Box<dyn Error>> {
        for writer in if shape.is_encrypted { &self.plain } else { &self.contenders } {
            clients::fill(shape, writer);
        }
        let (before, mut core) = (sched_getaffinity(None)?, CpuSet::new());
        core.set(options.core);
        sched_setaffinity(None, &core)?;
        let mut samples: Vec<_> = self.contenders.iter().map(|one| (one, Ok(Vec::new()))).collect();
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..options.rounds {
            random.shuffle(&mut samples);
            for (contender, result) in &mut samples {
                let Ok(costs) = result else { continue };
                match clients::run(shape, contender, options.core) {
                    Ok(cost) => costs.push(cost),
                    Err(why) => *result = Err(why),
                }
            }
        }
        sched_setaffinity(None, &before)?;
        let mut costs = Costs::new();
        for (Contender { name, address, .. }, result) in samples {
            let what = format!("{}, {name} at {address}", shape.name);
            match result {
                Ok(all) => {
                    eprintln!("{what}: {all:.2?}");
                    costs.push((name.clone(), median_of(all)));
                }
                Err(why) if shape.is_common() || name.starts_with(CODIS) => {
                    return Err(format!("{what}: {why}").into());
                }
                Err(why) => eprintln!("{what}: not supported: {why}"),
            }
        }
        Ok(costs)
    }
}

/// Makes a certificate, `cert.pem`, and its key, `key.pem`.
fn make_certificate(folder: &Path) -> Result<(), String> {
    let mut command = Command::new("openssl");
    command.current_dir(folder).args(["req", "-x509", "-newkey", "ec", "-nodes", "-days", "2"]);
    command.args(["-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj", "/CN=localhost"]);
    succeed(command.args(["-keyout", "key.pem", "-out", "cert.pem"]))
}

fn succeed(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    let failure = || format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    output.status.success().then_some(()).ok_or_else(failure)
}
