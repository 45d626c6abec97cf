//! A complete cluster: a metadata group, groups of Redis servers, proxies, and an operator.

use codis_member::backup::Backup;
use codis_proto::meta::v1 as pb;
use codis_proxy::slots::slot;
use codis_testbed::{
    Admin, Client, Cluster, ClusterError, MemberGroup, MemberOptions, Proxy, ProxyOptions, Redis,
    Traffic, beside, cores, eventually, sized,
};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

pub const PROXY: &str = env!("CARGO_BIN_EXE_codis-proxy");

/// How many shards a proxy has at most.
pub const SHARDS: usize = 2;

/// The slots of group 1 and of group 2: half of all for each.
pub const HALVES: [RangeInclusive<u32>; 2] = [0..=511, 512..=1023];

/// The first slot that [`Bed::traffic`] does not use. Its clients would notice if a slot were taken
/// offline.
pub const IDLE: u32 = 1000;

/// The path of codis-meta.
pub fn meta() -> PathBuf {
    beside(Path::new(PROXY), "codis-meta")
}

/// The command line tool for the group with these members.
pub fn operator(members: &[String]) -> Admin {
    Admin::new(&beside(Path::new(PROXY), "codis-admin"), members)
}

/// Starts a metadata group with long timers. On a machine that is busy with other tests, a slow
/// process would otherwise be fenced off or replaced.
pub fn patient(founders: Vec<MemberOptions>, admin: &Path, password: &str) -> Cluster {
    let founders = founders.into_iter().map(|member| member.set("election_timeout = \"3s\""));
    let cluster = Cluster::start(founders.collect(), admin, password);
    cluster.admin.run("config set barrier_deadline=1m failover_after=1m");
    cluster
}

/// Restores the default time after which a master is replaced, for a test that is about that.
pub fn expect_failovers(admin: &Admin) {
    admin.run("config set failover_after=");
}

/// The state of the metadata group, from a backup.
pub fn state(admin: &Admin) -> pb::State {
    let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("backup");
    admin.run(&format!("meta backup {}", file.display()));
    assert_eq!(file.metadata().expect("it is written").mode() & 0o777, 0o600);
    let bytes = std::fs::read(file).expect("the backup is written");
    Backup::decode(bytes.into()).and_then(Backup::into_state).expect("the backup is valid")
}

/// The whole cluster. It ends when dropped.
pub struct Bed {
    pub proxies: Vec<Proxy>,
    pub group: MemberGroup,
    pub admin: Admin,
    /// Two groups of two servers each: the master, and a server that [`Bed::sync`] makes its
    /// replica.
    pub servers: [[Redis; 2]; 2],
}

impl Bed {
    /// Starts `members` members, two groups with all slots, and two proxies.
    pub fn start(members: usize) -> Self {
        Self::start_with_password(members, "")
    }

    /// Like [`Bed::start`], with this password for all processes.
    pub fn start_with_password(members: usize, password: &'static str) -> Self {
        let founders = MemberOptions::founders(&meta(), members);
        Self::start_with(founders, &beside(Path::new(PROXY), "codis-admin"), password)
    }

    /// The same with these members, and with this program as codis-admin.
    pub fn start_with(founders: Vec<MemberOptions>, admin: &Path, password: &'static str) -> Self {
        Self::start_shards(founders, admin, password, &[SHARDS, sized(1, SHARDS)])
    }

    /// Starts one member, and two groups with all slots.
    pub fn without_proxies() -> Self {
        Self::of_members(1)
    }

    /// The same with this many members.
    pub fn of_members(members: usize) -> Self {
        Self::of_founders(MemberOptions::founders(&meta(), members))
    }

    /// The same with these members.
    pub fn of_founders(founders: Vec<MemberOptions>) -> Self {
        Self::start_shards(founders, &beside(Path::new(PROXY), "codis-admin"), "", &[])
    }

    /// Starts one member, and servers that it does not know.
    pub fn without_groups() -> Self {
        let admin = beside(Path::new(PROXY), "codis-admin");
        let Cluster { proxies, group, admin, .. } =
            patient(MemberOptions::founders(&meta(), 1), &admin, "");
        Self { proxies, group, admin, servers: [(); 2].map(|()| [Redis::start(), Redis::start()]) }
    }

    /// `shards` has the number of shards of each proxy.
    fn start_shards(
        founders: Vec<MemberOptions>,
        admin: &Path,
        password: &'static str,
        shards: &[usize],
    ) -> Self {
        let mut cluster = patient(founders, admin, password);
        // By default, small moves do not use a snapshot.
        cluster.admin.run("config set migration_snapshot always");
        let redis = || Redis::start_with_password(password);
        let servers = [[redis(), redis()], [redis(), redis()]];
        for ((gid, [master, _]), half) in (1..).zip(&servers).zip(HALVES) {
            cluster.add_group(gid, &[master.address()], half);
        }
        let options = cluster.proxy_options(Path::new(PROXY));
        let proxies =
            Vec::from_iter(shards.iter().map(|it| options.clone().shards(cores().min(*it))));
        cluster.try_add_proxies(&proxies).unwrap_or_else(ClusterError::panic);
        // A proxy is listed before it has its first topology.
        for proxy in &cluster.proxies {
            eventually("the proxy serves", || proxy.admin("/healthz").status == 200);
        }
        let Cluster { proxies, group, admin, .. } = cluster;
        Self { proxies, group, admin, servers }
    }

    /// Restores the default time after which a proxy that does not answer is fenced off. Its
    /// clients get errors then. Tests that expect no errors must not depend on the speed of this
    /// machine.
    pub fn impatient(&self) {
        self.admin.run("config set barrier_deadline 2s");
    }

    /// A proxy with two shards that follows the group.
    pub fn proxy_options(&self) -> ProxyOptions {
        ProxyOptions::following(Path::new(PROXY), &self.group.addresses())
            .shards(cores().min(SHARDS))
    }

    /// Adds each group's second server, makes it a replica, and waits until it is in sync and
    /// the group is guarded. Both raise the epoch, and the latter restarts a move's copy.
    pub fn sync(&self) {
        for (gid, [_, replica]) in (1..).zip(&self.servers) {
            let address = replica.address();
            self.admin.run(&format!("group add --gid {gid} --addr {address}"));
            self.admin.run(&format!("group sync --addr {address} --confirm"));
        }
        eventually("the groups are guarded", || {
            let state = self.state();
            state.groups.values().all(|group| group.guarded || group.servers.len() < 2)
        });
        self.admin.await_in_sync(&Vec::from_iter(self.servers.iter().map(|it| it[1].address())));
    }

    /// The replicated state, from a backup: no other command shows all of it.
    pub fn state(&self) -> pb::State {
        state(&self.admin)
    }

    /// Several clients per proxy, so that every shard has one: a proxy distributes connections
    /// evenly.
    pub fn clients(&self) -> Vec<Client> {
        let several = |proxy: &Proxy| (0..4).map(|_| proxy.client()).collect::<Vec<_>>();
        self.proxies.iter().flat_map(several).collect()
    }

    /// Clients that run commands all the time, through every proxy, in the slots below [`IDLE`].
    pub fn traffic(&self) -> Traffic {
        let clients = self.clients().into_iter().step_by(sized(2, 1)).enumerate();
        let keys = |number: usize| {
            let keys = (0..).map(|n| format!("traffic:{number}:{n}"));
            keys.filter(|key| u32::from(slot(key.as_bytes())) < IDLE).take(sized(5, 50)).collect()
        };
        Traffic::start(clients.map(|(number, client)| (client, keys(number))).collect())
    }
}

/// A key in this slot.
pub fn key_of(wanted: u32) -> String {
    static KEYS: LazyLock<BTreeMap<u32, String>> = LazyLock::new(|| {
        let mut keys = BTreeMap::new();
        for key in (0..).map(|n| format!("of:{n}")) {
            keys.entry(slot(key.as_bytes()).into()).or_insert(key);
            if keys.len() == 1024 {
                break;
            }
        }
        keys
    });
    KEYS[&wanted].clone()
}

/// A field in the INFO reply of a server.
pub fn info(redis: &Redis, field: &str) -> String {
    let text = redis.client().run("INFO").text();
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap_or_default().trim().to_owned()
}

/// The JSON output of an operator's command.
pub fn json(admin: &Admin, line: &str) -> Json {
    let printed = admin.run(&format!("{line} --json"));
    serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{line}: {error} in {printed}"))
}

/// Whether there is a group with this number.
pub fn has_group(admin: &Admin, gid: u64) -> bool {
    let list = json(admin, "group list");
    let groups = list["groups"].as_array().unwrap_or_else(|| panic!("no groups in {list}"));
    groups.iter().any(|group| group["gid"] == gid)
}
