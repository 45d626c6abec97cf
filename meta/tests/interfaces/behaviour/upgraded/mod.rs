//! A product that a release has created treats clients and scripts as that release did.
//!
//! `products/` has the state of a new product of each release, as `meta backup` wrote it. A test
//! restores that into today's programs, runs a scenario, and compares the results with those that
//! the release itself gave. Releases may contradict each other here: see `compatibility`.

mod clients;
mod commands;

use std::fmt::Debug;
use std::fs;
use std::time::{Duration, Instant};

use codis_testbed::{
    Client, Cluster, MemberOptions, PATIENCE, Redis, RedisOptions, Value, even_slots, eventually,
    sized,
};
use serde_json::Value as Json;

use super::SETTLING_TIME;
use super::probes::Facts;
use super::record::{Record, order};
use super::stage::path;
use crate::product::Programs;

/// The first release that `compatibility` can name.
const OLDEST: &str = "0.4";

/// Whose results a product must give.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Promise {
    /// Those of the release that has created it.
    OwnRelease,
    /// Those of [`OLDEST`], because no program for a later release needs others.
    Oldest,
}

/// A product, and the results of a scenario so far.
struct Trial {
    programs: Programs,
    cluster: Cluster,
    found: Facts,
    /// `None` while a release is being recorded.
    expected: Option<Facts>,
}

/// Runs a scenario on the product of each release, or records it.
fn check(name: &str, promise: Promise, scenario: impl Fn(&mut Trial)) {
    let mut record = Record::read(name);
    if let Ok(release) = std::env::var("CODIS_RECORD_RELEASE") {
        if release == OLDEST || promise == Promise::OwnRelease && order(&release) > order(OLDEST) {
            let mut trial = Trial::start(&release, None);
            scenario(&mut trial);
            record.add(&release, trial.found);
            record.write(name);
        }
        return;
    }
    let mut releases = releases();
    // The small size takes the product whose result is most likely to break.
    if promise == Promise::Oldest {
        releases.reverse();
    }
    for release in releases.iter().take(sized(1, usize::MAX)) {
        let expected = record.of(if promise == Promise::Oldest { OLDEST } else { release });
        assert!(!expected.is_empty(), "nothing is recorded: run `make behaviour`");
        let mut trial = Trial::start(release, Some(expected.clone()));
        scenario(&mut trial);
        let (missing, instead) = (&expected - &trial.found, &trial.found - &expected);
        assert!(
            missing.is_empty(),
            "a product of {release} lacks {missing:#?}, and has {instead:#?}"
        );
    }
}

/// The releases in `products/`, the oldest first.
fn releases() -> Vec<String> {
    let files = fs::read_dir(path("products")).expect("the folder exists").flatten();
    let mut all =
        Vec::from_iter(files.filter_map(|file| {
            Some(file.file_name().to_str()?.strip_suffix(".backup")?.to_owned())
        }));
    all.sort_by_key(|release| order(release));
    assert_eq!(all[0], OLDEST);
    all
}

fn server(options: &str) -> Redis {
    let args = ["--repl-diskless-sync-delay", "0"].into_iter().chain(options.split_whitespace());
    Redis::start_with(RedisOptions {
        args: args.map(str::to_owned).collect(),
        ..Default::default()
    })
}

/// A reply with only the class of its error, because the wording may change.
fn without_wording(reply: Value) -> Value {
    let class = reply.error().map(|text| text.split(' ').next().unwrap_or_default().into());
    class.map_or(reply, Value::Error)
}

impl Trial {
    fn start(release: &str, expected: Option<Facts>) -> Self {
        let programs = Programs::under_test();
        let founders = MemberOptions::founders(&programs.path("codis-meta"), 1);
        let cluster = Cluster::start(founders, &programs.path("codis-admin"), "");
        let kept = path(&format!("products/{release}.backup"));
        if expected.is_some() {
            cluster.admin.run(&format!("meta restore \"{}\" --confirm", kept.display()));
        } else if !kept.exists() {
            // Other scenarios do the same meanwhile.
            let folder = tempfile::tempdir_in(path("products")).expect("a temporary folder");
            let file = folder.path().join("backup");
            cluster.admin.run(&format!("meta backup \"{}\"", file.display()));
            fs::rename(file, kept).expect("the folder can be written");
        }
        // On a busy machine, a slow proxy or server must not count as failed.
        cluster.admin.run("config set barrier_deadline=1m failover_after=0");
        Self { programs, cluster, found: Facts::new(), expected }
    }

    /// Makes each server a group, with an equal share of the slots.
    fn add_groups(&self, servers: &[Redis]) {
        for (gid, server) in (1..).zip(servers) {
            self.cluster.add_group(gid, &[server.address()], even_slots(gid, servers.len()));
        }
    }

    /// Starts a proxy with these lines in its file, and returns a client.
    fn add_proxy_with(&mut self, lines: &str) -> Client {
        let options = self.programs.proxy_options(self.cluster.admin.members()).set(lines);
        self.cluster.add_proxies(1, &options);
        let mut client = self.cluster.proxies.last().expect("it was added").client();
        eventually("the proxy serves", || client.run("EXISTS apple red").error().is_none());
        client
    }

    /// The same for a proxy that waits for a slow server in any release.
    fn add_proxy(&mut self, lines: &str) -> Client {
        self.add_proxy_with(&format!("backend_ping_timeout = 0\n{lines}"))
    }

    fn json(&self, line: &str) -> Json {
        serde_json::from_str(&self.cluster.admin.run(&format!("--json {line}"))).expect("JSON")
    }

    fn note(&mut self, name: &str, result: impl Debug) {
        self.found.insert(format!("{name} = {result:?}"));
    }

    /// Notes a result that the product needs some time for.
    fn note_settled<T: Debug>(&mut self, name: &str, mut probe: impl FnMut(&Self) -> T) {
        let limit = if self.expected.is_some() { PATIENCE } else { SETTLING_TIME };
        let deadline = Instant::now() + limit;
        loop {
            let fact = format!("{name} = {:?}", probe(self));
            let is_expected = self.expected.as_ref().is_some_and(|all| all.contains(&fact));
            if is_expected || Instant::now() > deadline {
                self.found.insert(fact);
                return;
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Runs a command of codis-admin without a terminal, and notes its exit code.
    fn note_exit(&mut self, name: &str, line: &str) {
        let code = self.cluster.admin.try_run(line).code.unwrap_or(-1);
        self.note(&format!("exit of {name}"), code);
    }

    /// Notes the exit code of `status --check`, once the leader has heard of all requests so far.
    fn note_check(&mut self, when: &str) {
        let mut reports = Vec::new();
        eventually("the proxy sends two more reports", || {
            std::thread::sleep(Duration::from_millis(300));
            reports.push(self.json("proxy list")["proxies"][0]["stats_unix_ms"].take());
            reports.dedup();
            reports.len() > 2
        });
        self.note_settled(&format!("exit of status --check {when}"), |trial| {
            trial.cluster.admin.try_run("status --check").code.unwrap_or(-1)
        });
    }
}
