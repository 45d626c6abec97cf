//! The programs under test, and a small product that they run.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use codis_testbed::{
    Admin, Cluster, Member, MemberOptions, Proxy, ProxyOptions, Ran, Redis, beside, eventually,
    split_words,
};

const BUILT: &str = env!("CARGO_BIN_EXE_codis-meta");

pub(crate) fn program(name: &str) -> PathBuf {
    beside(Path::new(BUILT), name)
}

/// Runs a command line that begins with the name of a program.
pub(crate) fn run(line: &str) -> Ran {
    let words = split_words(line);
    let mut command = Command::new(program(&words[0]));
    // The help is wrapped to this width, and shows the values of variables.
    command.env_clear().env("COLUMNS", "100").args(&words[1..]).stdin(Stdio::null());
    let output = command.output().expect("the program can be run");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ran { code: output.status.code(), out: text(&output.stdout), err: text(&output.stderr) }
}

/// One member, and the servers of two groups.
pub(crate) struct Product {
    pub(crate) member: Member,
    pub(crate) admin: Admin,
    pub(crate) masters: [Redis; 2],
    /// Of the first group.
    pub(crate) replica: Redis,
    /// In no group; the source of imports.
    pub(crate) spare: Redis,
    /// In no group, and without keys.
    pub(crate) empty: Redis,
}

impl Product {
    pub(crate) fn start() -> Self {
        let founders = MemberOptions::founders(&program("codis-meta"), 1);
        let cluster = Cluster::start(founders, &program("codis-admin"), "");
        let Cluster { mut group, admin, .. } = cluster;
        // On a busy machine, a slow proxy or server must not count as failed.
        admin.run("config set barrier_deadline 1m");
        admin.run("config set failover_after 0");
        let [first, second, replica, spare, empty] = [(); 5].map(|()| Redis::start());
        let masters = [first, second];
        Self { member: group.members.remove(0), admin, masters, replica, spare, empty }
    }

    pub(crate) fn start_proxy(&self) -> Proxy {
        let members = [self.member.address().to_owned()];
        let proxy = Proxy::start(&ProxyOptions::following(&program("codis-proxy"), &members));
        eventually("the proxy serves", || proxy.client().run("SET key value").error().is_none());
        proxy
    }
}
