//! The product of a pair: a member, two proxies, and two groups of two servers.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use codis_state::operations::{Kind, Wanted};
use codis_testbed::{Admin, Client, Cluster, ClusterError, MemberOptions, ProxyOptions};
use codis_testbed::{Redis, RedisOptions, Site, split_words};
use serde_json::Value;

use crate::cluster::must;
use crate::rules::{Checked, PATIENCE, Rule};

/// How many keys each prefix has. A gentle move needs seconds for those of `stock`.
pub(super) const KEYS: usize = 600;

/// The slots that are taken offline and assigned, which group 2 has at first.
pub(super) const LAST_SLOTS: &str = "--beg 1000 --end 1023";

pub(super) struct Product<'a> {
    pub(super) cluster: Cluster,
    /// The master and the replica of group 1, those of group 2, and then any others.
    pub(super) servers: Vec<Redis>,
    pub(super) standby: Option<Box<Self>>,
    programs: (&'a Path, &'a Path),
    pub(super) folder: PathBuf,
}

pub(super) fn wait(what: &str, mut is_so: impl FnMut() -> bool) -> Checked {
    let began = Instant::now();
    while !is_so() {
        if began.elapsed() > PATIENCE {
            return Err(Rule::OperationsEnd.broken(format!("it is not true that {what}")));
        }
        sleep(Duration::from_millis(20));
    }
    Ok(())
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Sends a command with all keys of a prefix, each followed by `value` if that is not empty.
pub(super) fn with_keys(
    client: &mut Client,
    (command, prefix, value): (&str, &str, &str),
) -> codis_testbed::Value {
    let keys = String::from_iter((0..KEYS).map(|number| format!(" {prefix}:{number} {value}")));
    client.run(&format!("{command}{keys}"))
}

impl<'a> Product<'a> {
    pub(super) fn start((programs, server): (&'a Path, &'a Path), folder: &Path) -> Checked<Self> {
        let place =
            |name: &str| Site { folder: Some(folder.join(name)), name: name.into(), host: None };
        let mut founders = MemberOptions::founders(&programs.join("codis-meta"), 1);
        founders[0].site = place("codis-meta");
        let mut cluster = Cluster::start(founders, &programs.join("codis-admin"), "");
        let proxies = ["codis-proxy-1", "codis-proxy-2"].map(|name| ProxyOptions {
            site: place(name),
            ..cluster.proxy_options(&programs.join("codis-proxy")).shards(1)
        });
        cluster.try_add_proxies(&proxies).unwrap_or_else(ClusterError::panic::<()>);
        let (programs, folder) = ((programs, server), folder.to_owned());
        let mut product = Self { cluster, servers: Vec::new(), standby: None, programs, folder };
        for gid in [1, 2] {
            let servers = [product.add_server(), product.add_server()];
            let slots = codis_testbed::even_slots(gid, 2);
            product.cluster.try_add_group(gid, &servers, slots, must)?;
        }
        product.must("config set barrier_deadline=20s")?;
        Ok(product)
    }

    /// Starts a server, and returns its address.
    pub(super) fn add_server(&mut self) -> String {
        let args = split_words("--repl-diskless-sync-delay 0");
        let program = Some(self.programs.1.to_owned());
        self.servers.push(Redis::start_with(RedisOptions { args, program, ..Default::default() }));
        self.servers[self.servers.len() - 1].address()
    }

    pub(super) fn admin(&self) -> &Admin {
        &self.cluster.admin
    }

    pub(super) fn must(&self, line: &str) -> Checked {
        must(self.admin(), line)
    }

    /// The proxy of the writers. The other one is frozen to hold barriers open.
    pub(super) fn proxy(&self) -> String {
        self.cluster.proxies[0].address()
    }

    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.admin().try_run(&format!("--json {line}")).out)
            .unwrap_or_default()
    }

    pub(super) fn store(&self, name: &str) -> String {
        format!("file://{}", self.folder.join(name).display())
    }

    /// Gives it keys, and the backup or the standby that a pair needs.
    pub(super) fn prepare(&mut self, kind: Kind, wanted: Wanted) -> Checked {
        let mut client = self.cluster.proxies[0].client();
        wait("it serves", || with_keys(&mut client, ("MSET", "stock", "x")).error().is_none())?;
        if kind == Kind::Restore || wanted == Wanted::Restore {
            with_keys(&mut client, ("MSET", "shared", "restored"));
            self.must(&format!("backup create --wait --to {}", self.store("old")))?;
            with_keys(&mut client, ("DEL", "shared", ""));
        }
        if kind == Kind::Switchover || wanted == Wanted::Switchover {
            let standby = Self::start(self.programs, &self.folder.join("standby"))?;
            let primary = self.cluster.group.addresses().join(",");
            standby.must(&format!("standby follow --primary {primary} --confirm"))?;
            wait("the standby has the keys", || {
                // Its proxy closes all connections when it learns of its role.
                let mut reader = standby.cluster.proxies[0].client();
                let value = reader.try_send("GET stock:1\r\n").and_then(|()| reader.try_read());
                value.is_ok_and(|value| value == codis_testbed::Value::bulk("x"))
            })?;
            self.standby = Some(Box::new(standby));
        } else {
            for master in [0, 2] {
                self.servers[master].client().pipeline(&["DEL nothing", "WAIT 1 5000"]);
            }
        }
        Ok(())
    }

    /// The kinds of the operations that run. `None` if the leader does not answer.
    pub(super) fn running(&self) -> Option<Vec<String>> {
        let listed = self.json("operation list");
        let running =
            listed.get("operations").map(items)?.iter().filter(|it| it["phase"] != "interrupted");
        Some(running.map(|it| it["kind"].as_str().unwrap_or_default().to_owned()).collect())
    }

    /// Waits until an operation of this kind is listed, or over.
    pub(super) fn await_kind(&self, kind: Kind, is_over: impl Fn() -> bool) -> Checked {
        wait(&format!("a {} runs", kind.name()), || {
            self.running().iter().flatten().any(|it| it == kind.name()) || is_over()
        })
    }

    /// Waits until nothing runs.
    pub(super) fn await_rest(&self) -> Checked {
        let rested = wait("all operations end", || self.running().is_some_and(|it| it.is_empty()));
        rested.inspect_err(|_| crate::cluster::say(&self.admin().try_run("operation list").out))
    }

    /// The servers of a group, the master first, and the number of its slots.
    pub(super) fn group(&self, gid: u64) -> (Vec<String>, u64) {
        let groups = self.json("group list");
        let group =
            items(&groups["groups"]).iter().find(|it| it["gid"] == gid).unwrap_or(&Value::Null);
        let address = |server: &Value| server["addr"].as_str().unwrap_or_default().to_owned();
        (
            items(&group["servers"]).iter().map(address).collect(),
            group["slots"].as_u64().unwrap_or(0),
        )
    }

    /// Whether a group has these slots; 0 stands for offline.
    pub(super) fn has_slots(&self, gid: u64, slots: std::ops::RangeInclusive<usize>) -> bool {
        let all = self.json("slots list");
        items(&all["slots"])
            .get(slots)
            .is_some_and(|slots| slots.iter().all(|it| it["group"] == gid))
    }

    /// Whether all keys of a prefix have this value.
    pub(super) fn has_keys(&self, prefix: &str, value: &str) -> bool {
        let values = with_keys(&mut self.cluster.proxies[0].client(), ("MGET", prefix, ""));
        values == codis_testbed::Value::Array(vec![codis_testbed::Value::bulk(value); KEYS])
    }

    /// Makes the keys of slots that are offline readable again.
    pub(super) fn assign_all(&self) -> Checked {
        match self.has_slots(0, 1000..=1023) {
            true => self.must(&format!("slots assign {LAST_SLOTS} --gid 2")),
            false => Ok(()),
        }
    }

    /// From now on, it stands for its former standby.
    pub(super) fn follow_switchover(&mut self) {
        if let Some(standby) = &mut self.standby {
            std::mem::swap(&mut self.cluster, &mut standby.cluster);
        }
    }
}
