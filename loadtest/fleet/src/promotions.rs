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
}

fn full_syncs(cluster: &Cluster, address: &str) -> u64 {
    cluster.server(address).info().map_or(0, |info| info.number("sync_full"))
}

impl Before {
    pub(crate) fn measure(cluster: &Cluster, clients: &Clients, group: &Group) -> Checked<Self> {
        // On a busy machine, a slow proxy would be fenced off.
        cluster.must("config set barrier_deadline=1m")?;
        let count = |address: &String| (address.clone(), full_syncs(cluster, address));
        let full_syncs = group.servers[1..].iter().map(count).collect();
        Ok(Self { failures: clients.failures(), full_syncs })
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
            let count = full_syncs(cluster, address) - before;
            if count > 0 {
                return Err(
                    Rule::Promotion.broken(format!("{address} has served {count} full syncs"))
                );
            }
        }
        Ok(())
    }
}
