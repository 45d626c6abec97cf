//! The cluster whose slots are migrated.

use crate::clients::Service;
use crate::{Options, fill};
use codis_testbed::{Admin, Client, MemberGroup, Proxy, Redis, RedisOptions};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The slots to migrate: half of all.
const SLOTS: &str = "--beg 0 --end 511";

/// How many keys of its own Codis keeps on a server, at most.
const RESERVED_MAX: i64 = 10;

/// Two groups with one server each, and a proxy.
pub(crate) struct Cluster {
    pub(crate) proxy: Proxy,
    pub(crate) servers: [Redis; 2],
    keys: Arc<Vec<String>>,
    admin: Admin,
    _group: MemberGroup,
}

impl Cluster {
    /// Starts it, and writes keys of 100 bytes in the slots to migrate.
    pub(crate) fn start(options: &Options) -> Self {
        let mut cluster = options.programs.cluster(1);
        let server = || {
            let program = options.valkey.clone();
            Redis::start_with(RedisOptions { program, ..RedisOptions::default() })
        };
        let servers = [server(), server()];
        cluster.add_group(1, &[servers[0].address()], 0..=511);
        cluster.add_group(2, &[servers[1].address()], 512..=1023);
        for setting in &options.set {
            cluster.admin.run(&format!("config set {}", setting.replacen('=', " ", 1)));
            println!("With {setting}.\n");
        }
        cluster.add_proxies(1, &cluster.proxy_options(&options.programs.proxy));
        let codis_testbed::Cluster { mut proxies, group, admin, .. } = cluster;
        let proxy = proxies.remove(0);
        let mut client = proxy.client();
        while client.run("GET a").error().is_some() {
            std::thread::sleep(Duration::from_millis(10));
        }
        let keys = fill(&servers[0], names(options.keys), options.keys);
        Self { proxy, servers, keys, admin, _group: group }
    }

    /// The longest time that clients waited while a slot changed its group.
    pub(crate) fn slowest_barrier(&self) -> String {
        let status = self.admin.run("slots status --json");
        let found = status.split("slowest_barrier_us").nth(1).unwrap_or_default();
        let digits = found.chars().skip_while(|c| !c.is_ascii_digit());
        let digits: String = digits.take_while(char::is_ascii_digit).collect();
        let us: f64 = digits.parse().unwrap_or_default();
        format!("The slowest barrier held clients for {:.1} ms.", us / 1e3)
    }
}

impl Service for Cluster {
    fn connect(&self) -> Vec<Client> {
        vec![self.proxy.client()]
    }

    fn keys(&self) -> Arc<Vec<String>> {
        Arc::clone(&self.keys)
    }

    fn move_to(&self, place: usize) -> Duration {
        let began = Instant::now();
        self.admin.run(&format!("slots migrate {SLOTS} --gid {} --wait", place + 1));
        let took = began.elapsed();
        let mut source = self.servers[1 - place].client();
        while source.run("DBSIZE").integer() > RESERVED_MAX {
            std::thread::sleep(Duration::from_millis(10));
        }
        took
    }
}

/// Names of keys in the slots to migrate.
pub(crate) fn names(count: usize) -> impl Iterator<Item = String> {
    let moves = |name: &String| crc32fast::hash(name.as_bytes()) % 1024 < 512;
    (0..).map(|n| format!("key:{n}")).filter(moves).take(count)
}
