//! Changes of the product's shape: `scale`, `apply`, and a spare that replaces a replica.

use crate::clients::Clients;
use crate::cluster::{Cluster, say};
use crate::distance;
use crate::operator::{HESITATION, POLL_INTERVAL, allow_evictions, follows, sync_left_alone};
use crate::plan::Reshape;
use crate::rules::{Checked, Rule};
use crate::server::Server;
use crate::status::{Group, Status};
use fastrand::Rng;
use serde_json::Value;
use std::thread::sleep;
use std::time::Instant;

/// A change that the leader has accepted, and the shape that it must end in.
#[derive(Debug)]
pub(crate) struct Declared {
    /// The number of servers in each group, in the order of the groups.
    sizes: Vec<usize>,
    /// The servers that must be in groups.
    servers: Vec<String>,
    /// The replica that was killed, for a spare to replace it.
    dead: Option<String>,
}

/// Begins a change. `None` if the product has no replica to replace.
pub(crate) fn begin(
    change: Reshape,
    cluster: &mut Cluster,
    status: &Status,
    rng: &mut Rng,
) -> Checked<Option<Declared>> {
    let (mut groups, release) = (status.groups.clone(), cluster.setup.groups[0][0]);
    let last = groups[groups.len() - 1].gid;
    let (mut dead, mut scale) = (None, String::new());
    match change {
        Reshape::Grow => {
            let sizes = || groups.iter().map(|group| group.servers.len());
            let usual = sizes().max_by_key(|size| (sizes().filter(|it| it == size).count(), *size));
            let start = |_| cluster.start_server(last + 1, release);
            let servers: Vec<String> = (0..usual.unwrap_or(1)).map(start).collect();
            scale = format!("--add {}", servers.join(" "));
            groups.push(Group {
                gid: last + 1,
                servers,
                is_changing: false,
                out_of_sync: Vec::new(),
            });
        }
        Reshape::Shrink => {
            groups.pop();
            scale = format!("--groups {}", groups.len());
        }
        Reshape::Replace => {
            let Some(group) = groups.iter_mut().find(|group| group.servers.len() > 1) else {
                return Ok(None);
            };
            let spare = cluster.start_server(group.gid, release);
            cluster.must(&format!("spare add --addr {spare}"))?;
            cluster.must("config set replace_after=5s")?;
            let replica = std::mem::replace(&mut group.servers[1], spare);
            cluster.server_mut(&replica).note_evictions();
            cluster.server_mut(&replica).kill();
            say(&format!("{replica} is killed, and stays down"));
            dead = Some(replica);
        }
    }
    let servers: Vec<String> = groups.iter().flat_map(|group| group.servers.clone()).collect();
    let consent = cluster.consent();
    if dead.is_none() && rng.bool() {
        cluster.must(&format!("scale {scale} {consent} --detach"))?;
    } else if dead.is_none() {
        let listed: Vec<String> = servers.iter().map(|it| format!("{{ addr = {it:?} }}")).collect();
        let text = format!("groups = {}\nservers = [{}]\n", groups.len(), listed.join(", "));
        let file = cluster.folder.join("product.toml");
        std::fs::write(&file, text).expect("the folder of the seed can be written");
        cluster.must(&format!("apply -f \"{}\" {consent} --detach", file.display()))?;
    }
    let sizes = groups.iter().map(|group| group.servers.len()).collect();
    Ok(Some(Declared { sizes, servers, dead }))
}

impl Declared {
    /// Waits until the product has this shape. Then the servers that have left it are stopped.
    pub(crate) fn converge(self, cluster: &mut Cluster, clients: &Clients) -> Checked {
        wait(cluster, |status| {
            // A master on a narrow link cannot send its writes to all who follow it. The move then
            // asks for less load.
            let asks = status.slots.iter().any(|it| it.failure.contains("when its load is lower"));
            if asks && cluster.setup.replica_megabits.is_some() {
                clients.pause();
            }
            self.difference(cluster, status)
        })?;
        if let Some(dead) = &self.dead {
            cluster.must("config set replace_after=0")?;
            cluster.server_mut(dead).start();
            wait(cluster, |_| {
                let ran = cluster.admin.try_run("--json spare list");
                let list: Value = serde_json::from_str(&ran.out).unwrap_or_default();
                (list["spares"][0]["ready"] != true).then(|| format!("{dead} is no spare: {list}"))
            })?;
            cluster.must(&format!("spare del --addr {dead} --force"))?;
        }
        for server in cluster.servers_in_use().filter(|it| !self.servers.contains(&it.address())) {
            server.note_evictions();
            server.kill();
            server.removed = true;
        }
        Ok(())
    }

    /// The first thing in which the product differs from this shape.
    fn difference(&self, cluster: &Cluster, status: &Status) -> Option<String> {
        let groups = &status.groups;
        let is_declared = |address| self.servers.contains(address);
        if !groups.iter().map(|group| group.servers.len()).eq(self.sizes.iter().copied())
            || !groups.iter().flat_map(|group| &group.servers).all(is_declared)
        {
            return Some(format!("the groups are {groups:?}"));
        }
        let counts: Vec<usize> = groups.iter().map(|group| status.slot_count(group.gid)).collect();
        if self.dead.is_none() && counts.iter().any(|it| it.abs_diff(1024 / counts.len()) > 1) {
            return Some(format!("the groups have {counts:?} slots"));
        }
        let is_apart = |group: &&Group| {
            let mut replicas = group.servers[1..].iter().map(|it| cluster.server(it));
            let master = cluster.server(&group.servers[0]);
            !replicas.all(|it: &Server| it.info().is_ok_and(|info| follows(&info, master)))
        };
        let apart = groups.iter().find(is_apart).map(|it| format!("{it:?} does not replicate"));
        apart.or(status.is_reshaping.then(|| "the leader is not done".to_owned()))
    }
}

/// Waits until `difference` finds none. Kept servers and evictions need an operator.
fn wait(cluster: &Cluster, difference: impl Fn(&Status) -> Option<String>) -> Checked {
    let (began, mut acted) = (Instant::now(), Instant::now());
    loop {
        let status = cluster.status()?;
        let Some(how) = difference(&status) else { return Ok(()) };
        if began.elapsed() > 2 * distance::patience(&cluster.setup) {
            return Err(Rule::Shapes.broken(format!("{how}; status says {:?}", status.problems)));
        }
        allow_evictions(cluster, &status);
        if acted.elapsed() > HESITATION {
            for group in &status.groups {
                sync_left_alone(cluster, &status, group);
            }
            acted = Instant::now();
        }
        sleep(POLL_INTERVAL);
    }
}
