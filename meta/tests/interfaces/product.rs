//! The programs under test, and a small product that they run.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use codis_testbed::{
    Admin, Cluster, Member, MemberOptions, Proxy, ProxyOptions, Ran, Redis, beside, eventually,
    split_words,
};

const BUILT: &str = env!("CARGO_BIN_EXE_codis-meta");

/// The folder with the programs.
#[derive(Clone)]
pub(crate) struct Programs(PathBuf);

impl Programs {
    /// Those in the folder `CODIS_INTERFACES_OF`, or else those of this build.
    pub(crate) fn under_test() -> Self {
        let other = std::env::var_os("CODIS_INTERFACES_OF").filter(|folder| !folder.is_empty());
        Self(other.map_or(BUILT.into(), |folder| Path::new(&folder).join("any")))
    }

    pub(crate) fn is_this_build(&self) -> bool {
        self.0 == Path::new(BUILT)
    }

    /// The options of a proxy that follows these members.
    pub(crate) fn proxy_options(&self, members: &[String]) -> ProxyOptions {
        ProxyOptions::following(&self.path("codis-proxy"), members)
    }

    /// Earlier releases have fewer programs.
    pub(crate) fn has(&self, program: &str) -> bool {
        self.0.with_file_name(program).exists()
    }

    pub(crate) fn path(&self, program: &str) -> PathBuf {
        beside(&self.0, program)
    }

    /// Runs a command line that begins with the name of a program.
    pub(crate) fn run(&self, line: &str) -> Ran {
        let words = split_words(line);
        let mut command = Command::new(self.path(&words[0]));
        // The help is wrapped to this width, and shows the values of variables.
        command.env_clear().env("COLUMNS", "100").args(&words[1..]).stdin(Stdio::null());
        let output = command.output().expect("the program can be run");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ran { code: output.status.code(), out: text(&output.stdout), err: text(&output.stderr) }
    }
}

/// One member, and the servers of two groups.
pub(crate) struct Product {
    pub(crate) programs: Programs,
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
    pub(crate) fn start(programs: &Programs) -> Self {
        let founders = MemberOptions::founders(&programs.path("codis-meta"), 1);
        let cluster = Cluster::start(founders, &programs.path("codis-admin"), "");
        let Cluster { mut group, admin, .. } = cluster;
        // On a busy machine, a slow proxy or server must not count as failed.
        admin.run("config set barrier_deadline 1m");
        let _ = admin.try_run("config set failover_after 0");
        let [first, second, replica, spare, empty] = [(); 5].map(|()| Redis::start());
        let (programs, masters) = (programs.clone(), [first, second]);
        Self { programs, member: group.members.remove(0), admin, masters, replica, spare, empty }
    }

    pub(crate) fn start_proxy(&self) -> Proxy {
        let members = [self.member.address().to_owned()];
        let proxy = Proxy::start(&self.programs.proxy_options(&members));
        eventually("the proxy serves", || proxy.client().run("SET key value").error().is_none());
        proxy
    }
}
