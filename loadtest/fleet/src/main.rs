//! `make fleet`: random histories of operations and faults on real servers and the real programs.
//!
//! A seed decides the [`plan::Plan`]. [`history`] carries it out on a [`cluster::Cluster`] while
//! [`clients`] write, and checks the [`rules`] after each episode. Each seed is a process with its
//! own network, in which every server, member and proxy has a host. The seed does not decide the
//! timing, so a failure may need several runs to appear again.
//!
//! This crate knows only what users know of the programs: command lines, files and replies, and
//! the table of operations.

#![allow(clippy::print_stdout, reason = "the output is the result of this program")]

mod backups;
mod clients;
mod clocks;
mod cluster;
mod distance;
mod draw;
mod faults;
mod history;
mod imports;
mod kept;
mod ledger;
mod losses;
mod machines;
mod names;
mod operations;
mod operator;
mod pairs;
mod password;
mod plan;
mod pressure;
mod promotions;
mod releases;
mod rules;
mod server;
mod shapes;
mod sites;
mod status;
mod tools;
mod traits;
mod transfers;
mod transitions;
mod users;
mod values;
mod watchdog;

use clap::Parser;
use codis_testbed::{FakeClock, Network, Sandbox, beside, not_tested};
use parking_lot::Mutex;
use plan::{NameFault, Plan};
use releases::{Installed, Release};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Runs random histories on real servers, and checks that no data is lost.
#[derive(Debug, Parser)]
struct Options {
    /// The first seed
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// The number of seeds
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// How many seeds run at a time
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// The folder with codis-proxy, codis-meta and codis-admin [default: that of this program]
    #[arg(long)]
    programs: Option<PathBuf>,
    /// Where the files of failed seeds are kept
    #[arg(long)]
    logs: PathBuf,
    /// Also keep the files of seeds that pass
    #[arg(long)]
    keep: bool,
    /// Skip everything of a seed but the moves of its host names
    #[arg(long)]
    only_names: bool,
    /// Skip everything of a seed but its stall, slow pipeline or full disk
    #[arg(long)]
    only_pressure: bool,
    /// Skip everything of a seed but the product whose machines die, which every fourth seed has
    #[arg(long)]
    only_machines: bool,
    /// Give every seed a standby, and not only every fourth
    #[arg(long)]
    only_standby: bool,
    /// Take each seed for the number of a pair in the table of operations, up to the last one
    #[arg(long)]
    only_pairs: bool,
    /// Do not fail if releases are missing, or if this machine allows no network namespace
    #[arg(long)]
    skip_missing: bool,
    /// Run one seed in this process, which is in a sandbox
    #[arg(long, hide = true)]
    inside: bool,
}

impl Options {
    fn programs(&self) -> PathBuf {
        let this = || std::env::current_exe().expect("this program has a path");
        let any = self.programs.as_ref().map_or_else(this, |folder| folder.join("codis-proxy"));
        for name in ["codis-proxy", "codis-meta", "codis-admin"] {
            let _ = beside(&any, name);
        }
        any.with_file_name("")
    }

    fn folder(&self, seed: u64) -> PathBuf {
        std::path::absolute(self.logs.join(format!("seed-{seed}"))).expect("the path is valid")
    }
}

fn main() -> ExitCode {
    let mut options = Options::parse();
    if options.only_pairs {
        options.seeds = options.seeds.min((pairs::all().len() as u64).saturating_sub(options.seed));
    }
    let installed = Installed::find();
    let passed = match options.inside {
        true => run_inside(&options, &installed),
        false => run_all(&options, &installed),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs one seed. The last line of the output is its result.
fn run_inside(options: &Options, installed: &Installed) -> bool {
    let is_whole = !(options.only_names || options.only_pressure || options.only_pairs);
    let has_standby = options.only_standby || is_whole && options.seed % 4 == 1;
    let mut plan = draw::plan(options.seed, &installed.releases(), has_standby);
    plan.fails_twice &= !(options.only_names || options.only_pressure);
    if options.only_names {
        plan.name_faults.retain(|fault| matches!(fault, NameFault::Move(_)));
        let (episodes, pressure, rounds, import, backups, changes_password) = Default::default();
        plan = Plan { episodes, pressure, rounds, import, backups, changes_password, ..plan };
    }
    if options.only_pressure {
        let (episodes, rounds, import, backups, changes_password, name_faults) = Default::default();
        plan = Plan { episodes, rounds, import, backups, changes_password, name_faults, ..plan };
    }
    let (programs, folder) = (options.programs(), options.folder(options.seed));
    let (network, server) = (Rc::new(Network::new()), installed.program(plan.setup.groups[0][0]));
    let machines = || machines::run(options.seed, &network, (&programs, server), &folder);
    let releases = installed.releases().into_iter().filter(|it| *it >= Release::Redis70);
    let recent = fastrand::Rng::with_seed(options.seed).choice(Vec::from_iter(releases));
    let recent = recent.map(|it| (&*programs, installed.program(it)));
    let skipped = || Ok("no release from Redis 7.0 on is installed".to_owned());
    let standby = || recent.map_or_else(skipped, |it| sites::run(options.seed, it, &folder));
    let result = if options.only_machines {
        machines()
    } else if options.only_pairs {
        recent.map_or_else(skipped, |it| pairs::run((options.seed, &plan.setup), it, &folder))
    } else {
        if let Some(Err(reason)) = plan.setup.regions.map(|_| network.allow_regions()) {
            println!("all machines are in one place, because {reason}");
            plan.setup.regions = None;
        }
        plan.setup.wrong_clock.take_if(|_| FakeClock::new().is_err());
        if plan.setup.wrong_clock.is_some() {
            FakeClock::prepare_sandbox();
        }
        println!("{plan}");
        let history = history::run(&plan, installed, &programs, (Rc::clone(&network), &folder));
        history.and_then(|summary| match options.seed % 4 {
            _ if options.only_names || options.only_pressure => Ok(summary),
            _ if has_standby => Ok(format!("{summary}; {}", standby()?)),
            3 => Ok(format!("{summary}; {}", machines()?)),
            _ => Ok(summary),
        })
    };
    match &result {
        Ok(summary) => println!("{summary}"),
        Err(broken) => println!("{broken}"),
    }
    result.is_ok()
}

fn sandbox() -> Result<Command, String> {
    Sandbox::command(&std::env::current_exe().expect("this program has a path"))
}

fn run_all(options: &Options, installed: &Installed) -> bool {
    let lacks = |what: &str| match options.skip_missing {
        true => not_tested(&format!("the fleet, because {what}")),
        false => println!("fleet: error: {what}"),
    };
    for release in installed.missing() {
        lacks(&format!("{release} is not installed; run scripts/servers.sh install"));
    }
    let missing = [Network::check_regions(), FakeClock::new().map(drop)];
    for reason in missing.into_iter().filter_map(Result::err) {
        lacks(&reason);
        if !options.skip_missing {
            return false;
        }
    }
    if let Err(reason) = Sandbox::check() {
        lacks(&reason);
        return options.skip_missing;
    }
    if installed.releases().is_empty() || !(options.skip_missing || installed.missing().is_empty())
    {
        return options.skip_missing;
    }
    let (began, next, failures) = (Instant::now(), AtomicU64::new(0), Mutex::new(Vec::new()));
    let work = || {
        let offsets = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for seed in offsets.take_while(|&offset| offset < options.seeds) {
            let seed = options.seed.wrapping_add(seed);
            if let Err(result) = run_apart(options, seed) {
                failures.lock().push((seed, result));
            }
        }
    };
    std::thread::scope(|scope| (0..options.jobs).for_each(|_| drop(scope.spawn(work))));
    let mut failures = failures.into_inner();
    failures.sort();
    let (failed, seconds) = (failures.len(), began.elapsed().as_secs());
    println!("fleet: {failed} of {} seeds failed, in {seconds} s", options.seeds);
    for (seed, result) in &failures {
        println!("  seed {seed}: {result}");
    }
    failures.is_empty()
}

/// Runs one seed in a sandbox, and prints its result. Returns the result of a seed that fails.
fn run_apart(options: &Options, seed: u64) -> Result<(), String> {
    let (folder, began) = (options.folder(seed), Instant::now());
    // An error means that no earlier run has left it.
    let _ = fs::remove_dir_all(&folder);
    let path = folder.join("history");
    let history = fs::create_dir_all(&folder).and_then(|()| File::create(&path));
    let history = history.map_err(|error| format!("cannot create {}: {error}", path.display()))?;
    let status = sandbox()?
        .args(["--inside", "--seed", &seed.to_string(), "--logs"])
        .arg(&options.logs)
        .arg("--programs")
        .arg(options.programs())
        .args(options.only_names.then_some("--only-names"))
        .args(options.only_pressure.then_some("--only-pressure"))
        .args(options.only_machines.then_some("--only-machines"))
        .args(options.only_standby.then_some("--only-standby"))
        .args(options.only_pairs.then_some("--only-pairs"))
        .stdin(Stdio::null())
        .stderr(history.try_clone().expect("a file can be opened twice"))
        .stdout(history)
        .status()
        .map_err(|error| format!("cannot run unshare: {error}"))?;
    let history = fs::read_to_string(&path).unwrap_or_default();
    let result = history.lines().last().unwrap_or_default();
    if status.success() {
        println!("seed {seed} passed in {} s: {result}", began.elapsed().as_secs());
        if !options.keep {
            fs::remove_dir_all(&folder).map_err(|error| format!("cannot clean up: {error}"))?;
        }
        return Ok(());
    }
    let folder = folder.display();
    let again =
        format!("make fleet {}SEED={seed}", if options.only_pairs { "PAIRS=1 " } else { "" });
    println!("seed {seed} FAILED\n{history}logs: {folder}\nrun it again: {again}\n");
    Err(result.to_owned())
}
