//! The servers, members and proxies of one seed, each on its own host.

use crate::clocks;
use crate::distance;
use crate::plan::{Naming, Place, Replication, Setup, Victim};
use crate::releases::{Installed, Release};
use crate::rules::{Checked, PATIENCE, Rule};
use crate::server::{PASSWORD, Server};
use crate::status::Status;
use codis_testbed::{Admin, ClusterError, Host, MemberOptions, NameServer, Network, Node, Process};
use codis_testbed::{ProxyOptions, Ran, Site, even_slots};
use parking_lot::Mutex;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

const PROXIES: usize = 2;
const PRODUCT: &str = "fleet";
const PROXY_PORT: u16 = 19000;
pub(crate) const PROXY_ADMIN_PORT: u16 = 11080;

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) setup: Setup,
    pub(crate) installed: Installed,
    pub(crate) servers: Vec<Server>,
    pub(crate) members: Vec<Node>,
    pub(crate) proxies: Vec<Node>,
    pub(crate) admin: Admin,
    pub(crate) folder: PathBuf,
    /// The groups in which the operator has given up a server's data since the last check.
    pub(crate) discarded: Mutex<Vec<u64>>,
    pub(crate) network: Rc<Network>,
    pub(crate) names: Rc<Mutex<NameServer>>,
}

/// Adds a line to the history, with the time of day in UTC as in the programs' logs.
pub(crate) fn say(what: &str) {
    let ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let (hours, minutes, seconds) = (ms / 3_600_000 % 24, ms / 60_000 % 60, ms / 1000 % 60);
    println!("{hours:02}:{minutes:02}:{seconds:02}.{:03} {what}", ms % 1000);
}

/// The end of a command's output, for the history.
pub(crate) fn last_lines(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    lines[lines.len().saturating_sub(3)..].join(" | ")
}

/// Kills a member or a proxy, and waits until its port is closed.
pub(crate) fn kill(program: &mut Node) {
    assert!(program.kill_and_close(), "something still listens on {}", program.address);
}

/// Starts a member or a proxy again, without waiting for it.
pub(crate) fn relaunch(program: &mut Node) {
    program.relaunch().unwrap_or_else(ClusterError::panic)
}

impl Cluster {
    /// Starts the members and the servers, forms the groups as an operator would, and starts the
    /// proxies.
    pub(crate) fn start(
        setup: &Setup,
        installed: &Installed,
        programs: &Path,
        site: (Rc<Network>, &Path),
    ) -> Checked<Self> {
        Self::start_with(setup, (installed, programs), site, Rc::new(NameServer::start().into()))
    }

    /// Starts another product in the same network.
    pub(crate) fn start_beside(&self, setup: &Setup, programs: &Path) -> Checked<Self> {
        let site = (Rc::clone(&self.network), &*self.folder);
        Self::start_with(setup, (&self.installed, programs), site, Rc::clone(&self.names))
    }

    fn start_with(
        setup: &Setup,
        (installed, programs): (&Installed, &Path),
        (network, folder): (Rc<Network>, &Path),
        names: Rc<Mutex<NameServer>>,
    ) -> Checked<Self> {
        let site = |program: &str, host: Arc<Host>| {
            let name = format!("{program}-{}", host.ip());
            Site { folder: Some(folder.join(&name)), name, host: Some(host) }
        };
        let hosts: Vec<_> = (0..setup.members)
            .map(|it| Arc::new(clocks::host(&network, setup, Victim::Leader, it)))
            .collect();
        let mut founders = MemberOptions::founders_on(&programs.join("codis-meta"), &hosts);
        for (member, host) in founders.iter_mut().zip(hosts) {
            (member.product, member.site) = (PRODUCT.to_owned(), site("codis-meta", host));
        }
        let password = if setup.password { PASSWORD } else { "" };
        let mut product =
            codis_testbed::Cluster::start(founders, &programs.join("codis-admin"), password);
        let mut cluster = Self {
            setup: setup.clone(),
            installed: installed.clone(),
            servers: Vec::new(),
            members: Vec::new(),
            proxies: Vec::new(),
            admin: product.admin.clone(),
            folder: folder.to_owned(),
            discarded: Mutex::default(),
            network,
            names,
        };
        for (gid, releases) in (1..).zip(&setup.groups) {
            let master = cluster.start_server(gid, releases[0]).replace(':', " ");
            for (release, priority) in releases[1..].iter().zip([10, 0]) {
                let mut server = cluster.new_server(gid, *release);
                if let Some(place) = setup.replication.replicaof {
                    server.configure(place, &format!("replicaof {master}"));
                }
                if setup.replication.priorities {
                    server.configure(Place::Argument, &format!("replica-priority {priority}"));
                }
                cluster.launch(server);
            }
        }
        cluster.form_groups(&product)?;
        let proxies: [_; PROXIES] = std::array::from_fn(|number| ProxyOptions {
            product: PRODUCT.to_owned(),
            ports: Some((PROXY_PORT, PROXY_ADMIN_PORT)),
            site: site(
                "codis-proxy",
                Arc::new(clocks::host(&cluster.network, setup, Victim::Proxy, number)),
            ),
            // The transfers during backups span groups.
            ..product
                .proxy_options(&programs.join("codis-proxy"))
                .shards(1)
                .set("transactions = 'split'")
        });
        product.try_add_proxies(&proxies).unwrap_or_else(ClusterError::panic::<()>);
        cluster.members = product.group.members.into_iter().map(Node::from).collect();
        cluster.proxies = product.proxies.into_iter().map(Node::from).collect();
        Ok(cluster)
    }

    /// Starts an empty server that is meant for a group, and returns its address.
    pub(crate) fn start_server(&mut self, gid: u64, release: Release) -> String {
        self.launch(self.new_server(gid, release))
    }

    fn new_server(&self, gid: u64, release: Release) -> Server {
        let program = (release, self.installed.program(release));
        let host = distance::host(&self.network, &self.setup);
        Server::new(&self.setup, gid, program, host, &self.folder)
    }

    fn launch(&mut self, mut server: Server) -> String {
        self.names.lock().set(server.name.clone().zip(Some(server.host.ip())));
        server.start();
        let address = server.address();
        say(&format!("{address} is {}, for group {}", server.release, server.gid));
        self.servers.push(server);
        address
    }

    /// Starts a server that is not part of the product.
    pub(crate) fn start_outside(&mut self, setup: &Setup, release: Release) -> Server {
        let program = (release, self.installed.program(release));
        let setup =
            Setup { replication: Replication::default(), naming: Naming::Ip, ..setup.clone() };
        let mut server = Server::new(&setup, 0, program, self.network.host(), &self.folder);
        server.start();
        server
    }

    fn form_groups(&self, product: &codis_testbed::Cluster) -> Checked {
        let Setup { keep_diverged, migration_snapshot, migration_durability, .. } = self.setup;
        let mut settings = format!(
            "config set migration_big_bytes=32kb failover_keep_diverged={keep_diverged} \
             migration_snapshot={migration_snapshot} migration_durability={migration_durability}"
        );
        if self.setup.gentle_moves {
            // A step takes about five round trips. At any distance, a move must outrun the writers.
            let keys = 64 * (1 + distance::delay(&self.setup).as_millis() * 10 / 50);
            settings += &format!(" migration_async_numkeys={keys} migration_interval=50ms");
        }
        self.must(&settings)?;
        let count = self.setup.groups.len();
        std::thread::scope(|scope| {
            let form = |gid: u32| {
                let servers = self.servers.iter().filter(|server| server.gid == u64::from(gid));
                let servers: Vec<String> = servers.map(Server::address).collect();
                scope.spawn(move || {
                    product.try_add_group(gid, &servers, even_slots(gid, count), must)
                })
            };
            let threads: Vec<_> = (1..=count as u32).map(form).collect();
            threads.into_iter().try_for_each(|thread| thread.join().expect("it does not panic"))
        })
    }

    /// The options with which a command may move keys.
    pub(crate) fn consent(&self) -> &'static str {
        if self.setup.may_evict(true) { "--confirm --allow-eviction" } else { "--confirm" }
    }

    /// Runs a command of `codis-admin`, and adds it to the history.
    pub(crate) fn run(&self, line: &str) -> Ran {
        run(&self.admin, line)
    }

    /// Runs a command that must succeed. On a busy machine, that may take another attempt.
    pub(crate) fn must(&self, line: &str) -> Checked {
        must(&self.admin, line)
    }

    /// Starts a command of `codis-admin` in the background. Its output replaces the file `log`.
    pub(crate) fn spawn(&self, line: &str, log: &Path) -> Process {
        fs::write(log, "").expect("the folder of the seed can be written");
        self.admin.spawn(line, log)
    }

    /// The status, once the metadata group answers.
    pub(crate) fn status(&self) -> Checked<Status> {
        let began = Instant::now();
        loop {
            match Status::get(&self.admin) {
                Ok(status) => return Ok(status),
                Err(why) if began.elapsed() > PATIENCE => return Err(Rule::Heals.broken(why)),
                Err(_) => sleep(Duration::from_millis(200)),
            }
        }
    }

    pub(crate) fn server(&self, address: &str) -> &Server {
        self.servers.iter().find(|one| one.address() == address).expect("it was started here")
    }

    pub(crate) fn server_mut(&mut self, address: &str) -> &mut Server {
        self.servers.iter_mut().find(|one| one.address() == address).expect("it was started here")
    }

    /// The servers that have not been removed.
    pub(crate) fn servers_in_use(&mut self) -> impl Iterator<Item = &mut Server> {
        self.servers.iter_mut().filter(|server| !server.removed)
    }

    pub(crate) fn programs(&mut self) -> impl Iterator<Item = &mut Node> {
        self.members.iter_mut().chain(&mut self.proxies)
    }

    /// The host of each address.
    fn hosts(&self) -> Vec<(String, &Host)> {
        let programs = self.members.iter().chain(&self.proxies);
        let servers = self.servers.iter().map(|server| (server.address(), &server.host));
        let programs = programs.filter_map(|one| Some((one.address.clone(), one.host()?)));
        servers.chain(programs).collect()
    }

    /// Cuts or restores the paths from some hosts to another one, or to all others. Clients and the
    /// operator always reach every host.
    pub(crate) fn set_cut(&self, some: &[&str], other: Option<&str>, is_cut: bool) {
        let hosts = self.hosts();
        let (inside, outside): (Vec<_>, Vec<_>) =
            hosts.iter().partition(|(address, _)| some.contains(&address.as_str()));
        let set = if is_cut { Host::lose_what_goes_to } else { Host::reach };
        for (_, far) in outside.iter().filter(|(at, _)| other.is_none_or(|other| other == at)) {
            for (_, near) in &inside {
                set(near, far);
                set(far, near);
            }
        }
        let verb = if is_cut { "cannot reach" } else { "can reach" };
        say(&format!("{} {verb} {}", some.join(" and "), other.unwrap_or("the others")));
    }

    /// How many keys all servers have evicted so far.
    pub(crate) fn evicted(&self) -> u64 {
        self.servers.iter().map(Server::evicted).sum()
    }
}

fn run(admin: &Admin, line: &str) -> Ran {
    let ran = admin.try_run(line);
    let failure = if ran.code == Some(0) { String::new() } else { last_lines(&ran.err) };
    say(format!("codis-admin {line}: exit {} {failure}", ran.code.unwrap_or(-1)).trim_end());
    ran
}

pub(crate) fn must(admin: &Admin, line: &str) -> Checked {
    let mut failure = String::new();
    for _ in 0..3 {
        let ran = run(admin, line);
        if ran.code == Some(0) {
            return Ok(());
        }
        failure = ran.err;
        sleep(Duration::from_secs(1));
    }
    Err(Rule::OperationsEnd.broken(format!("`{line}` fails: {}", failure.trim())))
}
