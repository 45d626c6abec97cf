//! Faults and their repair, and which writes Redis itself may lose in each.

use crate::clients::Session;
use crate::cluster::{Cluster, PROXY_ADMIN_PORT, kill, relaunch, say};
use crate::operator::{POLL_INTERVAL, follows};
use crate::plan::{Disk, Fault, Persistence, Setup, Victim};
use crate::rules::{Checked, PATIENCE, Rule};
use crate::status::Status;
use codis_testbed::{Node, http_get};
use fastrand::Rng;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// With `appendfsync everysec`, Redis delays a write to its file by up to 2 s.
const APPEND_DELAY_MAX: Duration = Duration::from_secs(3);

/// Replicas that lag by this much stay in the in-sync set.
const REPLICA_LAG: Duration = Duration::from_millis(300);

/// What a fault may have cost one group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Damage {
    pub(crate) gid: u64,
    pub(crate) survives: Survives,
    /// Writes that were sent after this are safe; `None` for the end of the episode.
    pub(crate) until: Option<Instant>,
    /// The fault itself has destroyed writes that were older than a second.
    pub(crate) destroys: bool,
}

impl Damage {
    /// The group has a new master, and the old one still had its data.
    pub(crate) fn of_failover(gid: u64) -> Self {
        Self { gid, survives: Survives::Replicated, until: None, destroys: false }
    }
}

/// How a process ends and returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Crash {
    Restart,
    Kill,
    Reboot,
}

/// Which of a group's writes survive for certain.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Survives {
    /// Those that were on its replicas. With `write_acks=1`, that is every acknowledged one. By
    /// default, [`crate::losses`] decides.
    Replicated,
    /// Those in the snapshots that were made before the history began.
    Saved,
    /// Those that were replicated, and acknowledged before this moment.
    Appended(Instant),
    Nothing,
}

/// Which writes are on a server's disk.
pub(crate) fn on_disk(setup: &Setup, disk: Disk) -> Survives {
    match (disk, setup.persistence) {
        (Disk::Lost, _) | (_, Persistence::None) => Survives::Nothing,
        // Moved keys may be in no snapshot of their new group.
        (_, Persistence::Snapshots) if setup.migration_durability == "none" => Survives::Nothing,
        (_, Persistence::Snapshots) => Survives::Saved,
        (_, Persistence::AppendOnly) => Survives::Appended(Instant::now() - APPEND_DELAY_MAX),
    }
}

/// One fault, from its start to its repair.
pub(crate) struct Strike<'a> {
    pub(crate) cluster: &'a mut Cluster,
    /// The status at the start of the episode, or after its operation.
    pub(crate) status: &'a Status,
    pub(crate) gid: u64,
    /// No operation is running, and the group is in no transition.
    pub(crate) is_alone: bool,
    pub(crate) rng: &'a mut Rng,
}

impl Strike<'_> {
    /// Causes the fault, lets it last, and ends it.
    pub(crate) fn run(mut self, fault: Fault) -> Checked<Vec<Damage>> {
        let master = self.status.master(self.gid).to_owned();
        match fault {
            Fault::Kill(victim, disk) => return self.crash(victim, disk, Crash::Kill),
            Fault::KillAheadOfReplicas(disk) => {
                self.set_replicas_cut(true);
                sleep(REPLICA_LAG);
                let damages = self.crash(Victim::Master, disk, Crash::Kill);
                self.set_replicas_cut(false);
                return damages;
            }
            Fault::Restart(victim, disk) => return self.crash(victim, disk, Crash::Restart),
            Fault::Reboot(disk) => return self.crash(Victim::Master, disk, Crash::Reboot),
            Fault::PowerCut => return Ok(self.cut_power()),
            Fault::Freeze(victim) => {
                let address = self.address(victim);
                let must_fail_over = self.must_fail_over(&address);
                self.set_frozen(&address, true);
                self.last(must_fail_over)?;
                self.set_frozen(&address, false);
            }
            Fault::Isolate(victim) => {
                let address = self.address(victim);
                let must_fail_over = self.must_fail_over(&address);
                self.cluster.set_cut(&[&address], None, true);
                self.last(must_fail_over)?;
                self.cluster.set_cut(&[&address], None, false);
            }
            Fault::IsolateMasterWithProxy => {
                let (proxy, must_fail_over) =
                    (self.address(Victim::Proxy), self.must_fail_over(&master));
                self.cluster.set_cut(&[&master, &proxy], None, true);
                self.last(must_fail_over)?;
                if must_fail_over {
                    self.wait_until_proxy_notices(&proxy)?;
                }
                self.cluster.set_cut(&[&master, &proxy], None, false);
            }
            Fault::CutProxyFromMaster => {
                let proxy = self.address(Victim::Proxy);
                self.cluster.set_cut(&[&proxy], Some(&master), true);
                // Around the time after which a proxy gives up a connection, or much longer.
                let ms = if self.rng.u8(..4) == 0 { 20_000 } else { self.rng.u64(3000..5000) };
                sleep(Duration::from_millis(ms));
                self.cluster.set_cut(&[&proxy], Some(&master), false);
                // TCP may still deliver what the proxy has given up.
                sleep(Duration::from_secs(3));
            }
        }
        // No data was destroyed. The caller sees whether the master has changed.
        Ok(Vec::new())
    }

    fn set_replicas_cut(&self, is_cut: bool) {
        let servers = &self.status.group(self.gid).servers;
        for replica in &servers[1..] {
            self.cluster.set_cut(&[replica], Some(&servers[0]), is_cut);
        }
    }

    /// A group without a replica offers its master.
    fn address(&mut self, victim: Victim) -> String {
        let servers = &self.status.group(self.gid).servers;
        match victim {
            Victim::Master => &servers[0],
            Victim::Replica => self.rng.choice(&servers[1..]).unwrap_or(&servers[0]),
            Victim::Leader => {
                let members = &self.cluster.members;
                let leader = members.iter().find(|member| member.address == self.status.leader);
                &leader.unwrap_or(&members[0]).address
            }
            Victim::Proxy => &self.cluster.proxies[self.rng.usize(..2)].address,
        }
        .clone()
    }

    fn program(&mut self, address: &str) -> Option<&mut Node> {
        self.cluster.programs().find(|program| program.address == address)
    }

    /// Whether this is a master that nothing keeps from being replaced.
    pub(crate) fn must_fail_over(&self, address: &str) -> bool {
        let servers = &self.status.group(self.gid).servers;
        let is_linked = |replica: &String| {
            let info = self.cluster.server(replica).info();
            info.is_ok_and(|info| follows(&info, self.cluster.server(address)))
        };
        self.is_alone
            && address == servers[0]
            && servers[1..].iter().any(|replica| self.cluster.server(replica).is_promotable())
            && servers[1..].iter().all(is_linked)
    }

    /// Lets the fault last until the master is replaced, or else for a random time.
    pub(crate) fn last(&mut self, must_fail_over: bool) -> Checked {
        if !must_fail_over {
            sleep(Duration::from_millis(self.rng.u64(300..5500)));
            return Ok(());
        }
        let (began, master) = (Instant::now(), self.status.master(self.gid));
        sleep(Duration::from_millis(300));
        let offset = |address: &String| {
            let info = self.cluster.server(address).info().ok()?;
            let is_unchanged = info.text("master_host") == self.cluster.server(master).host_name();
            (is_unchanged && info.number("slave_priority") > 0)
                .then(|| (address.clone(), info.number("master_repl_offset")))
        };
        let offsets: Vec<_> =
            self.status.group(self.gid).servers[1..].iter().filter_map(offset).collect();
        sleep(Duration::from_millis(700));
        loop {
            let status = self.cluster.status()?;
            if status.master(self.gid) != master {
                say(&format!("{} has replaced {master}", status.master(self.gid)));
                sleep(Duration::from_millis(self.rng.u64(..800)));
                return self.check_release(status.master(self.gid), &offsets);
            }
            // Under load, a replica behind a slow link leaves the in-sync set.
            let is_slow = self.cluster.setup.replica_megabits.is_some();
            if is_slow && status.reports(&[master, "was not in sync"]) {
                return Ok(());
            }
            if began.elapsed() > PATIENCE {
                let how = format!("{master} stays the master; status says {:?}", status.problems);
                return Err(Rule::Failover.broken(how));
            }
            sleep(2 * POLL_INTERVAL);
        }
    }

    /// A replica cannot follow a newer release, so that must not win without having more writes.
    /// `offsets` are those of the replicas after the master has failed.
    fn check_release(&self, successor: &str, offsets: &[(String, u64)]) -> Checked {
        let chosen = self.cluster.server(successor);
        // This is one more than its offset at the promotion.
        let next_offset = chosen.info().map_or(0, |info| info.number("second_repl_offset"));
        let is_better = |(address, offset): &&(String, u64)| {
            !self.cluster.server(address).release.reads(chosen.release) && offset + 1 == next_offset
        };
        offsets.iter().find(is_better).map_or(Ok(()), |(address, _)| {
            let how =
                format!("{address} had all writes of {successor}, and cannot follow its release");
            Err(Rule::Failover.broken(how))
        })
    }

    fn crash(&mut self, victim: Victim, disk: Disk, how: Crash) -> Checked<Vec<Damage>> {
        let (address, stays_down) = (self.address(victim), how != Crash::Restart);
        let must_fail_over = stays_down && self.must_fail_over(&address);
        let on_disk = on_disk(&self.cluster.setup, disk);
        if let Some(program) = self.program(&address) {
            kill(program);
        } else {
            let server = self.cluster.server_mut(&address);
            server.note_evictions();
            match how {
                Crash::Reboot => server.power_off(),
                Crash::Kill | Crash::Restart => server.kill(),
            }
            if disk == Disk::Lost {
                server.lose_data_files();
            }
        }
        let killed = Instant::now();
        say(&format!("{address} is killed"));
        if stays_down {
            self.last(must_fail_over)?;
        }
        say(&format!("{address} starts"));
        if let Some(program) = self.program(&address) {
            relaunch(program);
            return Ok(Vec::new());
        }
        let server = self.cluster.server_mut(&address);
        if how == Crash::Reboot {
            server.host.power_on();
        }
        server.start();

        let (gid, servers) = (self.gid, &self.status.group(self.gid).servers);
        // During a promotion, any server may be the master.
        let may_be_master = address == servers[0] || !self.is_alone;
        // Without CONFIG, nothing can keep replicas from copying a master that has restarted.
        let is_copied = self.cluster.setup.config_renamed && !must_fail_over;
        let (survives, until) = match may_be_master {
            false => return Ok(Vec::new()),
            true if servers.len() == 1 => (on_disk, Some(killed)),
            true if is_copied => (on_disk, None),
            true => (Survives::Replicated, Some(killed)),
        };
        let destroys = !matches!(on_disk, Survives::Appended(_));
        Ok(vec![Damage { gid, survives, until, destroys }])
    }

    fn cut_power(self) -> Vec<Damage> {
        let survives = on_disk(&self.cluster.setup, Disk::Kept);
        let Self { cluster, status, rng, .. } = self;
        cluster.servers_in_use().for_each(|server| server.note_evictions());
        // Nothing may react to the death of another process.
        cluster.servers_in_use().for_each(|server| server.freeze());
        cluster.programs().for_each(Node::kill);
        cluster.servers_in_use().for_each(|server| server.kill());
        cluster.programs().for_each(kill);
        let until = (!cluster.setup.config_renamed).then(Instant::now);
        say("the power has failed");
        let servers_first = rng.bool();
        if !servers_first {
            cluster.programs().for_each(relaunch);
        }
        let mut servers: Vec<_> = cluster.servers_in_use().collect();
        rng.shuffle(&mut servers);
        for server in servers {
            sleep(Duration::from_millis(rng.u64(..400)));
            say(&format!("{} starts", server.address()));
            server.start();
        }
        if servers_first {
            cluster.programs().for_each(relaunch);
        }
        let destroys = !matches!(survives, Survives::Appended(_));
        status.groups.iter().map(|it| Damage { gid: it.gid, survives, until, destroys }).collect()
    }

    fn set_frozen(&mut self, address: &str, frozen: bool) {
        say(&format!("{address} is {}", if frozen { "frozen" } else { "thawed" }));
        match self.program(address) {
            Some(program) if frozen => program.freeze(),
            Some(program) => program.thaw(),
            None if frozen => self.cluster.server(address).freeze(),
            None => self.cluster.server(address).thaw(),
        }
    }

    /// With `write_acks`, the proxy must stop reading from the replaced master. Without, it must at
    /// least report itself unhealthy.
    fn wait_until_proxy_notices(&self, proxy: &str) -> Checked {
        let Some(key) = self.status.key_in(self.gid) else { return Ok(()) };
        let (ip, _) = proxy.split_once(':').expect("an address has a port");
        let began = Instant::now();
        while Session::to(proxy).call(&["GET", &key]).is_ok() {
            let health = http_get(&format!("{ip}:{PROXY_ADMIN_PORT}"), "/healthz").status;
            if health != 200 && !self.cluster.setup.write_acks {
                break;
            }
            if began.elapsed() > PATIENCE {
                let how = format!("{proxy} still serves reads, and /healthz answers {health}");
                return Err(Rule::NoStaleProxy.broken(how));
            }
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}
