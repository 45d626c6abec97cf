//! The product in which situations are made.

use std::net::TcpStream;
use std::path::PathBuf;

use codis_testbed::{
    Client, Cluster, HttpAnswer, MemberOptions, Redis, RedisOptions, Value, eventually, http_get,
};

use crate::product::Programs;

/// Group 1 has `master` and `replica`, and group 2 has `single`. There is one proxy.
pub(super) struct Stage {
    pub(super) programs: Programs,
    pub(super) cluster: Cluster,
    pub(super) master: Redis,
    pub(super) replica: Redis,
    pub(super) single: Redis,
    /// A connection that must stay open.
    pub(super) client: Option<Client>,
    /// The pages `/metrics` while all was well, in the order of [`Stage::pages`].
    pub(super) healthy_metrics: Vec<String>,
}

/// The answer of a program's admin port; `None` if the program is down.
pub(super) struct Page {
    pub(super) program: &'static str,
    pub(super) answer: Option<HttpAnswer>,
}

impl Stage {
    pub(super) fn start(members: usize) -> Self {
        let programs = Programs::under_test();
        let founders = MemberOptions::founders(&programs.path("codis-meta"), members);
        let mut cluster = Cluster::start(founders, &programs.path("codis-admin"), "");
        let args = vec!["--repl-diskless-sync-delay".to_owned(), "0".to_owned()];
        let [master, replica, single] = [(); 3]
            .map(|()| Redis::start_with(RedisOptions { args: args.clone(), ..Default::default() }));
        // On a busy machine, a slow proxy or server must not count as failed.
        cluster.admin.run("config set barrier_deadline 1m");
        let _ = cluster.admin.try_run("config set failover_after 0");
        cluster.add_group(1, &[master.address(), replica.address()], 0..=511);
        cluster.add_group(2, &[single.address()], 512..=1023);
        cluster.add_proxies(1, &programs.proxy_options(cluster.admin.members()));
        let serves = || cluster.proxies[0].client().run("MSET apple 1 red 2") == Value::ok();
        eventually("the proxy serves", serves);
        let healthy_metrics = Vec::new();
        let mut stage =
            Self { programs, cluster, master, replica, single, client: None, healthy_metrics };
        eventually("the leader finds all well", || {
            let status = stage.cluster.admin.run("--json status");
            let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
            let replica = &status["groups"]["groups"][0]["servers"][1]["facts"];
            let count = |list: &serde_json::Value| list.as_array().map_or(0, Vec::len);
            // A group without a replica is a note.
            count(&status["warnings"]) == count(&status["risks"]["open"])
                && replica["master_link_up"] == true
        });
        let bodies = stage.pages("/metrics").into_iter().flat_map(|page| page.answer);
        stage.healthy_metrics = bodies.map(|answer| answer.body).collect();
        stage
    }

    /// Turns failovers on, if the release has them.
    pub(super) fn allow_failovers(&self) {
        let _ = self.cluster.admin.try_run("config set failover_after 2s");
        // A replica takes over only if the leader has seen it keep up.
        let seen = |server: &Redis| {
            let is_up = TcpStream::connect(server.address()).is_ok();
            is_up.then(|| server.client().run("GET __codis_tick__"))
        };
        let mut ticks = Vec::new();
        eventually("the replica gets two new ticks", || {
            let Some(tick) = seen(&self.replica) else { return true };
            ticks.push(tick);
            ticks.dedup();
            ticks.len() > 2
        });
    }

    /// A page of the proxy, and then of each member.
    pub(super) fn pages(&self, path: &str) -> Vec<Page> {
        let proxy = ("codis-proxy", self.cluster.proxies[0].admin_address());
        let members = self.cluster.admin.members().iter().map(|it| ("codis-meta", it.as_str()));
        let page = |(program, address): (&'static str, &str)| {
            let answer = TcpStream::connect(address).is_ok().then(|| http_get(address, path));
            Page { program, answer }
        };
        [proxy].into_iter().chain(members).map(page).collect()
    }

    /// Replaces the addresses of the servers, which differ in each run, with their names.
    pub(super) fn with_names(&self, text: &str) -> String {
        let names =
            [(&self.master, "MASTER"), (&self.replica, "REPLICA"), (&self.single, "SINGLE")];
        names.iter().fold(text.to_owned(), |text, (it, name)| text.replace(&it.address(), name))
    }
}

/// A file or a folder beside this one.
pub(super) fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/interfaces/behaviour").join(name)
}
