//! Checks that a planned promotion which no fault disturbs fails no request, and copies no data.

use crate::clients::Clients;
use crate::cluster::Cluster;
use crate::rules::{Checked, Rule};
use crate::status::Group;

/// The counters before a promotion.
#[derive(Debug)]
pub(crate) struct Before {
    failures: usize,
    /// The full syncs that each replica has served.
    full_syncs: Vec<(String, u64)>,
    /// The leader needs snapshots anyway, for a scheduled backup or the first copy of a standby.
    has_snapshots_due: bool,
}

fn full_syncs(cluster: &Cluster, address: &str, has_snapshots_due: bool) -> u64 {
    let server = cluster.server(address);
    let of_leader = || {
        let log = std::fs::read_to_string(server.file("log")).unwrap_or_default();
        let run = log.rsplit("Ready to accept connections").next().unwrap_or_default();
        let requests = run.lines().filter(|line| line.contains("Full resync requested"));
        requests.filter(|line| line.contains("<unknown-replica-port>")).count() as u64
    };
    loop {
        let due = if has_snapshots_due { of_leader() } else { 0 };
        let all = server.info().map_or(0, |info| info.number("sync_full"));
        if !has_snapshots_due || due == of_leader() {
            return all.saturating_sub(due);
        }
    }
}

impl Before {
    pub(crate) fn measure(
        cluster: &Cluster,
        clients: &Clients,
        group: &Group,
        has_snapshots_due: bool,
    ) -> Checked<Self> {
        // On a busy machine, a slow proxy would be fenced off.
        cluster.must("config set barrier_deadline=1m")?;
        let count =
            |address: &String| (address.clone(), full_syncs(cluster, address, has_snapshots_due));
        let full_syncs = group.servers[1..].iter().map(count).collect();
        Ok(Self { failures: clients.failures(), full_syncs, has_snapshots_due })
    }

    /// Compares them with those of now. The promotion has ended.
    pub(crate) fn check(&self, cluster: &Cluster, clients: &Clients) -> Checked {
        cluster.must("config set barrier_deadline=2s")?;
        let (setup, failures) = (&cluster.setup, clients.failures() - self.failures);
        if failures > 0 && !setup.may_run_out_of_memory() {
            return Err(Rule::Promotion.broken(format!("{failures} batches of writes have failed")));
        }
        // Without CONFIG, the old master goes on pinging its replicas.
        for (address, before) in self.full_syncs.iter().filter(|_| !setup.config_renamed) {
            let count = full_syncs(cluster, address, self.has_snapshots_due) - before;
            if count > 0 {
                return Err(
                    Rule::Promotion.broken(format!("{address} has served {count} full syncs"))
                );
            }
        }
        Ok(())
    }
}
