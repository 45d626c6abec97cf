//! A standby that follows the product of a seed through its whole history. It has the same kind of
//! machines, and faults of its own.

use super::site::wait_for;
use crate::clients::Clients;
use crate::clocks;
use crate::cluster::{Cluster, say};
use crate::distance;
use crate::draw;
use crate::faults::Strike;
use crate::plan::{Extras, Memory, Naming, Replication, Setup};
use crate::rules::{Checked, Rule};
use crate::server::Server;
use crate::status::Status;
use crate::values::Seen;
use codis_testbed::Host;
use fastrand::Rng;
use std::path::Path;

pub(crate) struct Standby {
    cluster: Cluster,
    rng: Rng,
    pub(crate) has_first_copy: bool,
}

/// The replication id and the offset of a server.
fn position(server: &Server) -> Result<(String, u64), String> {
    let info = server.info()?;
    Ok((info.text("master_replid").to_owned(), info.number("master_repl_offset")))
}

/// The size that `scale` gives a new group: that of most groups, and the larger one of two.
fn usual_size(status: &Status) -> usize {
    let sizes = || status.groups.iter().map(|group| group.servers.len());
    sizes().max_by_key(|size| (sizes().filter(|it| it == size).count(), *size)).unwrap_or(1)
}

/// The command by which a site follows another, whatever its servers have.
fn follow(site: &Cluster, primary: &Cluster) -> String {
    let members = Vec::from_iter(primary.members.iter().map(|it| it.address.as_str())).join(",");
    let servers = site.servers.iter().filter(|it| !it.removed).map(Server::address);
    format!(
        "standby follow --primary {members} --wipe {} --confirm",
        Vec::from_iter(servers).join(",")
    )
}

/// Waits until all servers of a standby have all that the primary's masters have now.
fn catch_up(standby: &Cluster, primary: &Cluster) -> Checked {
    let mut due = None;
    wait_for("the standby catches up", 2 * distance::patience(&primary.setup), || {
        let (own, other) = (Status::get(&standby.admin)?, Status::get(&primary.admin)?);
        let says = |what: &str| format!("{what}; its status says {:?}", own.problems);
        // A server lacks its label for a second after FLUSHALL, and may have restarted then.
        if own.reports(&["keys of unknown origin"]) {
            standby.run(&follow(standby, primary));
        }
        // A loss of unknown extent is only a note at the primary, so it may still be listed.
        if own.reports(&["loss acknowledge --gid"]) && !other.losses.is_empty() {
            primary.run("loss acknowledge --all");
        }
        let of_master =
            |it: &crate::status::Group| Ok((it.gid, position(primary.server(&it.servers[0]))?));
        let now = other.groups.iter().map(of_master).collect::<Result<Vec<_>, String>>()?;
        let ids =
            |all: &[(u64, (String, u64))]| Vec::from_iter(all.iter().map(|it| it.1.0.clone()));
        due.take_if(|due: &mut Vec<_>| ids(due) != ids(&now));
        for (gid, (id, offset)) in due.get_or_insert(now).iter() {
            let group =
                own.groups.iter().find(|it| it.gid == *gid).ok_or(says("it lacks a group"))?;
            for address in &group.servers {
                let (own_id, own_offset) = position(standby.server(address))?;
                if own_id != *id || own_offset < *offset {
                    return Err(says(&format!("{address} is at {own_offset}, not {offset}")));
                }
            }
        }
        let has_same_slots =
            own.slots.iter().zip(&other.slots).all(|(one, other)| one.gid == other.gid);
        has_same_slots.then_some(()).ok_or(says("it has other slots"))
    })
}

impl Standby {
    pub(crate) fn start(primary: &Cluster, programs: &Path, seed: u64) -> Checked<Self> {
        let setup = Setup {
            memory: Memory::Roomy,
            naming: Naming::Ip,
            replica_megabits: None,
            replication: Replication::default(),
            extras: Extras::default(),
            ..primary.setup.clone()
        };
        let cluster = primary.start_beside(&setup, programs)?;
        cluster.must(&follow(&cluster, primary))?;
        Ok(Self { cluster, rng: Rng::with_seed(seed.rotate_left(32) ^ 5), has_first_copy: false })
    }

    fn set_link(&self, primary: &Cluster, set: fn(&Host, &Host)) {
        let members =
            [&self.cluster, primary].map(|site| site.members.iter().filter_map(|it| it.host()));
        let [own, others] = members.map(Vec::from_iter);
        for (one, other) in own.iter().flat_map(|one| others.iter().map(move |it| (one, it))) {
            set(one, other);
            set(other, one);
        }
    }

    /// Before an episode, a clock steps, and the link may be cut.
    pub(crate) fn begin_episode(&mut self, primary: &Cluster) {
        clocks::step(&self.cluster, &mut self.rng);
        if self.rng.u8(..3) == 0 {
            say("the link to the standby is cut");
            self.set_link(primary, Host::lose_what_goes_to);
        }
    }

    /// At its end, the standby may have a fault.
    pub(crate) fn end_episode(&mut self, primary: &Cluster) -> Checked {
        if self.rng.bool() {
            let (status, fault) =
                (self.cluster.status()?, draw::fault(&mut self.rng, &self.cluster.setup));
            let gid = status.groups[self.rng.usize(..status.groups.len())].gid;
            say(&format!("STANDBY: {fault:?}"));
            let (cluster, status, rng) = (&mut self.cluster, &status, &mut self.rng);
            Strike { cluster, status, gid, is_alone: false, rng }.run(fault)?;
        }
        self.set_link(primary, Host::reach);
        Ok(())
    }

    /// Gives it as many groups as the primary has, and compares their data.
    pub(crate) fn check(&mut self, primary: &Cluster, clients: &Clients) -> Checked {
        self.has_first_copy = true;
        let (own, other) = (self.cluster.status()?, primary.status()?);
        if let Some(new) = other.groups.get(own.groups.len()) {
            let release = primary.setup.groups[0][0];
            let servers =
                (0..usual_size(&own)).map(|_| self.cluster.start_server(new.gid, release));
            let servers = Vec::from_iter(servers).join(" ");
            self.cluster.must(&format!("scale --add {servers} --confirm"))?;
        }
        catch_up(&self.cluster, primary)?;
        if own.groups.len() > other.groups.len() {
            self.cluster.must(&format!("scale --groups {} --confirm", other.groups.len()))?;
            let staying =
                Vec::from_iter(self.cluster.status()?.groups.into_iter().flat_map(|it| it.servers));
            for server in
                self.cluster.servers_in_use().filter(|it| !staying.contains(&it.address()))
            {
                server.kill();
                server.removed = true;
            }
        }
        self.compare(primary, clients)
    }

    /// The primary is read last, because it may go on evicting.
    fn compare(&self, primary: &Cluster, clients: &Clients) -> Checked {
        let copied = clients.read_back_at(&self.cluster.proxies[0].address)?;
        let may_differ = |seen: &Seen| *seen == Seen::Absent && primary.setup.may_evict(true);
        let mut both = copied.into_iter().zip(clients.read_back(0)?);
        match both.find(|((_, copy), (_, original))| copy != original && !may_differ(original)) {
            Some(((index, copy), (_, original))) => {
                let key = clients.ledger().entries[index].item.key.clone();
                Err(Rule::Standby
                    .broken(format!("{key} is {copy:?} at the standby, not {original:?}")))
            }
            None => Ok(()),
        }
    }

    /// Makes it the primary. The former one must follow it.
    pub(crate) fn take_over(&self, primary: &Cluster, clients: &Clients) -> Checked {
        wait_for("a switchover succeeds", distance::patience(&primary.setup), || {
            let is_done =
                self.cluster.admin.try_run("--json standby status").out.contains("PHASE_PRIMARY");
            let ran = (!is_done).then(|| self.cluster.run("standby switchover --confirm"));
            ran.filter(|ran| ran.code != Some(0)).map_or(Ok(()), |ran| Err(ran.err))
        })?;
        catch_up(primary, &self.cluster)?;
        self.compare(primary, clients)
    }
}
