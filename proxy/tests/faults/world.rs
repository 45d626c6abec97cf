//! Three members, two groups of Redis servers, and two proxies in front of them.

use crate::round::{is_served, key_of};
use codis_testbed::{
    Cluster, Host, Member, MemberOptions, Network, Proxy, Redis, RedisOptions, SmallDisk, beside,
    cores, eventually,
};
use std::path::Path;
use std::sync::Arc;

const PROXY: &str = env!("CARGO_BIN_EXE_codis-proxy");
const MEMBERS: usize = 3;

/// Enough for a member's log and for the free space that it requires after its disk was full.
const DISK_MEGABYTES: u32 = 96;

/// A member with its host and its disk.
pub struct Machine {
    // Dropped before its disk, which it uses.
    pub member: Member,
    disk: Option<SmallDisk>,
}

impl Machine {
    /// Its network host. Only members in a sandbox have one.
    pub fn host(&self) -> &Host {
        self.member.host().expect("only members in a sandbox are cut off")
    }

    /// Its disk. Only members in a sandbox have one.
    pub fn disk(&self) -> &SmallDisk {
        self.disk.as_ref().expect("only members in a sandbox have their disks filled")
    }
}

/// All processes. They end when this is dropped.
pub struct World {
    pub proxies: Vec<Proxy>,
    pub machines: Vec<Machine>,
    pub runtime: tokio::runtime::Runtime,
    _servers: Vec<Redis>,
    _network: Option<Network>,
}

impl World {
    /// Starts everything, and sets it up as an operator would. Without a sandbox, the members use
    /// the loopback interface and this machine's disk.
    pub fn start(sandboxed: bool) -> Self {
        let network = sandboxed.then(Network::new);
        let binary = beside(Path::new(PROXY), "codis-meta");
        let mut founders = match &network {
            Some(network) => {
                let hosts: Vec<_> = (0..MEMBERS).map(|_| Arc::new(network.host())).collect();
                MemberOptions::founders_on(&binary, &hosts)
            }
            None => MemberOptions::founders(&binary, MEMBERS),
        };
        let disks: Vec<_> =
            founders.iter().map(|_| sandboxed.then(|| SmallDisk::new(DISK_MEGABYTES))).collect();
        for (options, disk) in founders.iter_mut().zip(&disks) {
            options.data_dir = disk.as_ref().map(|disk| disk.path().join("data"));
        }
        let mut cluster = Cluster::start(founders, &beside(Path::new(PROXY), "codis-admin"), "");
        // Members connect to the servers from their own hosts.
        let servers = (0..4).map(|_| redis(if sandboxed { Network::ADDRESS } else { "127.0.0.1" }));
        let servers: Vec<Redis> = servers.collect();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("a runtime can be made");
        for ((gid, pair), slots) in (1..).zip(servers.chunks(2)).zip([0..=449, 450..=899]) {
            cluster.add_group(gid, &[pair[0].address(), pair[1].address()], slots);
        }
        cluster.add_proxies(2, &cluster.proxy_options(Path::new(PROXY)).shards(cores().min(2)));
        let Cluster { proxies, group, .. } = cluster;
        let machines = group.members.into_iter().zip(disks);
        let machines = machines.map(|(member, disk)| Machine { member, disk }).collect();
        // A proxy listens before it has a topology. A fault at that time would leave it without.
        for proxy in &proxies {
            let mut client = proxy.client();
            let key = key_of(0);
            eventually("a proxy has the topology", || is_served(&mut client, &key));
        }
        Self { proxies, machines, runtime, _servers: servers, _network: network }
    }

    /// `host:port` of each member.
    pub fn addresses(&self) -> Vec<String> {
        self.machines.iter().map(|machine| machine.member.address().to_owned()).collect()
    }
}

fn redis(host: &'static str) -> Redis {
    let args = ["--protected-mode", "no"].map(str::to_owned).to_vec();
    Redis::start_with(RedisOptions { host, args, ..RedisOptions::default() })
}
