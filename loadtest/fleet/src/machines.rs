//! A second product of each seed, whose machines have several servers, a member and a proxy. Whole
//! machines and zones die, if `status` says that it survives that.

use crate::clients::Session;
use crate::cluster::{must, relaunch, say};
use crate::operator::POLL_INTERVAL;
use crate::rules::{Checked, PATIENCE, Rule};
use codis_testbed::{Admin, Client, ClusterError, Host, MemberOptions, Network, Node, Process};
use codis_testbed::{ProxyOptions, Site, eventually, split_words};
use fastrand::Rng;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::sleep;
use std::time::Instant;

/// How many keys the product has, and how many machines or zones die one after the other.
const KEYS: usize = 100;
const LOSSES_MAX: usize = 2;

const PRODUCT: &str = "machines";

struct Machine {
    host: Arc<Host>,
    /// Empty for none.
    zone: String,
    /// One for each port from 7000 on; `None` while it is dead.
    servers: Vec<Option<Process>>,
}

struct Product<'a> {
    machines: Vec<Machine>,
    /// The members and the proxies.
    programs: Vec<Node>,
    proxies: Vec<String>,
    admin: Admin,
    server: &'a Path,
    folder: PathBuf,
}

impl Machine {
    fn addresses(&self) -> impl Iterator<Item = String> {
        (0..self.servers.len()).map(|at| format!("{}:{}", self.host.ip(), 7000 + at))
    }

    /// Starts its servers, without data.
    fn boot(&mut self, program: &Path, logs: &Path) {
        for (at, address) in Vec::from_iter(self.addresses().enumerate()) {
            let folder = logs.join(format!("server-{address}"));
            // An error means that this is its first start.
            let _ = std::fs::remove_file(folder.join("dump.rdb"));
            std::fs::create_dir_all(&folder).expect("the folder of the seed can be written");
            let settings = "--protected-mode no --save \"\" --repl-diskless-sync-delay 0";
            let line = format!("--port {} --dir \"{}\" {settings}", 7000 + at, folder.display());
            let (program, args) = self.host.command(program, &split_words(&line));
            self.servers[at] = Some(Process::start(&program, &args, &folder.join("log")));
            eventually("a server starts", || Client::try_connect(&address).is_ok());
        }
    }

    fn listed(&self) -> String {
        self.addresses().map(|address| format!("{address}={},", self.zone)).collect()
    }
}

/// Creates a product, adds a machine to it, and tries what it is said to survive.
pub(crate) fn run(
    seed: u64,
    network: &Network,
    (programs, server): (&Path, &Path),
    folder: &Path,
) -> Checked<String> {
    let mut rng = Rng::with_seed(seed);
    let (size, zones) = (rng.usize(2..=3), [0, 2, 3, 3][rng.usize(..4)]);
    let mut counts: Vec<usize> = (0..rng.usize(3..=4)).map(|_| rng.usize(1..=3)).collect();
    counts[0] += (size - counts.iter().sum::<usize>() % size) % size;
    counts.push(size);
    let machine = |(at, count): (usize, usize)| Machine {
        host: Arc::new(network.host()),
        zone: at.checked_rem(zones).map(|zone| format!("zone{zone}")).unwrap_or_default(),
        servers: (0..count).map(|_| None).collect(),
    };
    let machines = counts.into_iter().enumerate().map(machine).collect();
    let mut product = Product::start(machines, (programs, server), folder.join(PRODUCT));
    let mut listed: Vec<String> = product.machines.iter().map(Machine::listed).collect();
    let last = listed.pop().unwrap_or_default();
    must(&product.admin, &format!("create {} --replicas {} --confirm", listed.concat(), size - 1))?;
    if size == 3 && rng.bool() {
        must(&product.admin, "config set write_acks=1")?;
    }
    product.wait("it serves", |it| it.set_keys(&it.proxies[0], 0))?;
    must(&product.admin, &format!("scale --add {last} --confirm"))?;
    let survived = product.survived()?;
    let losses = rng.choose_multiple(survived, LOSSES_MAX);
    for (round, place) in losses.iter().enumerate() {
        product.lose(place, round)?;
    }
    Ok(format!("{} losses of machines or zones were survived", losses.len()))
}

impl<'a> Product<'a> {
    /// The first three machines have a member, and the second and third a proxy.
    fn start(
        mut machines: Vec<Machine>,
        (programs, server): (&Path, &'a Path),
        folder: PathBuf,
    ) -> Self {
        machines.iter_mut().for_each(|machine| machine.boot(server, &folder));
        let hosts: Vec<_> = machines[..3].iter().map(|it| Arc::clone(&it.host)).collect();
        let site = |program: &str, host: &Arc<Host>| {
            let name = format!("{program}-{}", host.ip());
            Site { folder: Some(folder.join(&name)), name, host: Some(Arc::clone(host)) }
        };
        let mut founders = MemberOptions::founders_on(&programs.join("codis-meta"), &hosts);
        for (member, host) in founders.iter_mut().zip(&hosts) {
            (member.product, member.site) = (PRODUCT.to_owned(), site("codis-meta", host));
        }
        let mut cluster =
            codis_testbed::Cluster::start(founders, &programs.join("codis-admin"), "");
        let proxies = [1, 2].map(|at| ProxyOptions {
            product: PRODUCT.to_owned(),
            ports: Some((19000, 11080)),
            site: site("codis-proxy", &hosts[at]),
            ..cluster.proxy_options(&programs.join("codis-proxy")).shards(1)
        });
        cluster.try_add_proxies(&proxies).unwrap_or_else(ClusterError::panic::<()>);
        let mut programs: Vec<Node> = cluster.proxies.into_iter().map(Node::from).collect();
        let proxies = programs.iter().map(|proxy| proxy.address.clone()).collect();
        programs.extend(cluster.group.members.into_iter().map(Node::from));
        Self { machines, programs, proxies, admin: cluster.admin, server, folder }
    }

    fn wait(&self, what: &str, attempt: impl Fn(&Self) -> Result<(), String>) -> Checked {
        let began = Instant::now();
        while let Err(why) = attempt(self) {
            if began.elapsed() > PATIENCE {
                return Err(Rule::Survives.broken(format!("it is not true that {what}: {why}")));
            }
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Writes the keys of a round.
    fn set_keys(&self, proxy: &str, round: usize) -> Result<(), String> {
        let mut session = Session::to(proxy);
        (0..KEYS)
            .try_for_each(|key| session.call(&["SET", &format!("{round}:{key}"), "x"]).map(drop))
    }

    fn status(&self) -> Result<Value, String> {
        let ran = self.admin.try_run("--json --timeout=3 status");
        serde_json::from_str(&ran.out).map_err(|_| ran.err)
    }

    /// The machines and zones whose loss `status` says is survived, once all processes work.
    fn survived(&self) -> Checked<Vec<String>> {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        self.wait("it is whole", |it| {
            let problems = list(&it.status()?["problems"]);
            let is_open = |it: &&Value| {
                it["severity"] != "SEVERITY_NOTE" && it["effect"] != "EFFECT_DATA_LOSS"
            };
            problems.iter().find(is_open).map_or(Ok(()), |it| Err(it["text"].to_string()))
        })?;
        // Replicas count as in step after the leader's next polls.
        sleep(std::time::Duration::from_secs(2));
        let status = self.status().map_err(|why| Rule::Survives.broken(why))?;
        say(&format!("status says: {}", status["survival"]["text"]));
        let fatal = list(&status["survival"]["fatal"]);
        let places = self.machines.iter().flat_map(|it| [it.host.ip(), it.zone.clone()]);
        let is_fatal = |place: &String| {
            fatal.iter().any(|it| {
                [&it["machine"], &it["zone"]].iter().any(|it| *it == place)
                    || it["machine"] == it["zone"]
            })
        };
        let places = places.filter(|place| !place.is_empty() && !is_fatal(place));
        Ok(std::collections::BTreeSet::from_iter(places).into_iter().collect())
    }

    /// Cuts off and kills a machine or a zone, checks that all else works, and starts it again.
    fn lose(&mut self, place: &str, round: usize) -> Checked {
        if !self.survived()?.iter().any(|it| it == place) {
            return Err(Rule::Survives.broken(format!("the whole product now needs {place}")));
        }
        say(&format!("{place} dies"));
        let is_lost = |it: &Machine| it.host.ip() == place || it.zone == place;
        let lost: Vec<String> =
            self.machines.iter().filter(|it| is_lost(it)).map(|it| it.host.ip()).collect();
        let is_there = |address: &str| lost.iter().any(|ip| address.starts_with(&format!("{ip}:")));
        for machine in self.machines.iter_mut().filter(|it| is_lost(it)) {
            machine.host.unplug();
            machine.servers.fill_with(|| None);
        }
        self.programs.iter_mut().filter(|it| is_there(&it.address)).for_each(Node::kill);
        let proxy = self.proxies.iter().find(|it| !is_there(it)).cloned().unwrap_or_default();
        self.wait("all slots accept writes", |it| it.set_keys(&proxy, round + 1))?;
        self.wait("the metadata group answers", |it| it.status().map(drop))?;
        let mut session = Session::to(&proxy);
        for key in (0..KEYS).map(|key| format!("{round}:{key}")) {
            let value = session.call(&["GET", &key]).map_err(|why| Rule::Survives.broken(why))?;
            if value.is_null() {
                return Err(Rule::Survives.broken(format!("the key {key} is lost")));
            }
        }
        for machine in self.machines.iter_mut().filter(|it| is_lost(it)) {
            machine.host.plug();
            machine.boot(self.server, &self.folder);
        }
        self.programs.iter_mut().filter(|it| is_there(&it.address)).for_each(relaunch);
        Ok(())
    }
}
