//! A Valkey Cluster with atomic slot migration.

use crate::clients::Service;
use crate::fill;
use codis_testbed::{Client, Redis, RedisOptions, Value};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the cluster may take to start, and slots to migrate.
const PATIENCE: Duration = Duration::from_secs(120);

/// Two masters with half of the slots each.
pub(crate) struct ValkeyCluster {
    servers: [Redis; 2],
    ids: [String; 2],
    keys: Arc<Vec<String>>,
}

impl ValkeyCluster {
    /// Starts it, and writes this many keys of 100 bytes in the slots to migrate.
    pub(crate) fn start(program: &Path, keys: usize) -> Self {
        let server = || {
            // Otherwise, a master that has given away its last slot would become a replica of the
            // other one.
            let args = ["--cluster-enabled", "yes", "--cluster-allow-replica-migration", "no"];
            let args = args.map(str::to_owned).to_vec();
            let program = Some(program.to_owned());
            Redis::start_with(RedisOptions { program, args, ..RedisOptions::default() })
        };
        let servers = [server(), server()];
        let run = |place: usize, command: &str| servers[place].client().run(command);
        for (place, slots) in ["0 8191", "8192 16383"].iter().enumerate() {
            let answer = run(place, &format!("CLUSTER ADDSLOTSRANGE {slots}"));
            assert_eq!(answer, Value::ok());
        }
        run(0, &format!("CLUSTER MEET 127.0.0.1 {}", servers[1].port()));
        let is_up = |place| {
            let info = run(place, "CLUSTER INFO").text();
            info.contains("cluster_state:ok") && info.contains("cluster_slots_assigned:16384")
        };
        wait("the cluster is up", || is_up(0) && is_up(1));
        let ids = [0, 1].map(|place| run(place, "CLUSTER MYID").text());
        // Keys in the other half of the slots are refused.
        let keys = fill(&servers[0], (0..).map(|number| format!("key:{number}")), keys);
        Self { servers, ids, keys }
    }
}

impl Service for ValkeyCluster {
    fn connect(&self) -> Vec<Client> {
        self.servers.iter().map(Redis::client).collect()
    }

    fn keys(&self) -> Arc<Vec<String>> {
        Arc::clone(&self.keys)
    }

    fn move_to(&self, place: usize) -> Duration {
        let mut client = self.servers[1 - place].client();
        let began = Instant::now();
        let ask = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 8191 NODE {}", self.ids[place]);
        assert_eq!(client.run(&ask), Value::ok());
        wait("the slots have moved", || {
            let states = states(&client.run("CLUSTER GETSLOTMIGRATIONS"));
            assert!(!states.iter().any(|state| state == "failed"), "{states:?}");
            states.iter().all(|state| state == "success")
        });
        let took = began.elapsed();
        // The other server owns the slots before the whole cluster knows, which the way back
        // requires.
        wait("both know it", || {
            let slots = self.servers[place].client().run("CLUSTER NODES").text();
            slots.lines().any(|line| line.contains("myself") && line.contains("0-"))
        });
        wait("the old copies are removed", || client.run("DBSIZE").integer() == 0);
        took
    }
}

/// The states of all migrations that a server reports.
fn states(migrations: &Value) -> Vec<String> {
    let Value::Array(migrations) = migrations else { return Vec::new() };
    let state = |migration: &Value| {
        let Value::Array(fields) = migration else { return None };
        let name = fields.iter().position(|field| *field == Value::bulk("state"))?;
        fields.get(name + 1).map(Value::text)
    };
    migrations.iter().filter_map(state).collect()
}

fn wait(what: &str, mut is: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is() {
        assert!(began.elapsed() < PATIENCE, "this did not happen: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
