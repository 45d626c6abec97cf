//! One product of a pair: three members, two proxies, and two groups of two servers.

use crate::clients::Session;
use crate::cluster::{must, say};
use crate::operator::POLL_INTERVAL;
use crate::rules::{Checked, PATIENCE, Rule};
use crate::transfers::unix_ms;
use codis_testbed::{Admin, Cluster, ClusterError, MemberOptions, ProxyOptions};
use codis_testbed::{Redis, RedisOptions, Relay, split_words};
use fastrand::Rng;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

const ROUND_TRIP: Duration = Duration::from_millis(50);

pub(super) struct Site {
    name: String,
    cluster: Cluster,
    pub(super) admin: Admin,
    pub(super) proxies: Vec<String>,
    pub(super) servers: Vec<Redis>,
    /// By which the other site reaches each member.
    pub(super) relays: Arc<[Relay]>,
}

pub(super) fn wait(what: &str, attempt: impl FnMut() -> Result<(), String>) -> Checked {
    wait_for(what, PATIENCE, attempt)
}

pub(super) fn wait_for(
    what: &str,
    patience: Duration,
    mut attempt: impl FnMut() -> Result<(), String>,
) -> Checked {
    let began = Instant::now();
    while let Err(why) = attempt() {
        if began.elapsed() > patience {
            return Err(Rule::Standby.broken(format!("it is not true that {what}: {why}")));
        }
        sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

impl Site {
    pub(super) fn start(
        name: &str,
        (programs, server): (&Path, &Path),
        persists: bool,
        folder: &Path,
    ) -> Checked<Self> {
        let place = |program: &str, number: usize| {
            let name = format!("{name}-{program}-{number}");
            codis_testbed::Site { folder: Some(folder.join(&name)), name, host: None }
        };
        let mut founders = MemberOptions::founders(&programs.join("codis-meta"), 3);
        (1..).zip(&mut founders).for_each(|(number, it)| it.site = place("codis-meta", number));
        let mut cluster = Cluster::start(founders, &programs.join("codis-admin"), "");
        let proxies = [1, 2].map(|number| ProxyOptions {
            site: place("codis-proxy", number),
            ..cluster
                .proxy_options(&programs.join("codis-proxy"))
                .shards(1)
                .set("transactions = 'split'")
        });
        cluster.try_add_proxies(&proxies).unwrap_or_else(ClusterError::panic::<()>);
        let appends = if persists { "yes" } else { "no" };
        let args = split_words(&format!("--repl-diskless-sync-delay 0 --appendonly {appends}"));
        let options = RedisOptions { args, program: Some(server.to_owned()), ..Default::default() };
        let servers = Vec::from_iter((0..4).map(|_| Redis::start_with(options.clone())));
        let addresses = Vec::from_iter(servers.iter().map(Redis::address)).join(",");
        must(&cluster.admin, &format!("create {addresses} --replicas 1 --confirm"))?;
        Ok(Self {
            name: name.to_owned(),
            admin: cluster.admin.clone(),
            proxies: cluster.proxies.iter().map(codis_testbed::Proxy::address).collect(),
            relays: cluster
                .group
                .addresses()
                .iter()
                .map(|it| Relay::distant(it, ROUND_TRIP))
                .collect(),
            servers,
            cluster,
        })
    }

    pub(super) fn session(&self) -> Session {
        Session::to(&self.proxies[0])
    }

    /// The command that makes it the standby of another site.
    pub(super) fn follow(&self, primary: &Self) -> String {
        let [primary, own] = [primary, self]
            .map(|site| Vec::from_iter(site.relays.iter().map(Relay::address)).join(","));
        format!("standby follow --primary {primary} --advertise {own} --confirm")
    }

    fn json(&self, line: &str) -> Result<Value, String> {
        let ran = self.admin.try_run(&format!("--json {line}"));
        serde_json::from_str(&ran.out).map_err(|_| ran.err)
    }

    pub(super) fn phase(&self) -> Result<String, String> {
        Ok(self.json("standby status")?["phase"].as_str().unwrap_or_default().to_owned())
    }

    /// The same, with the agreement that its keys are deleted.
    pub(super) fn follow_anew(&self, primary: &Self) -> String {
        let wipe = Vec::from_iter(self.servers.iter().map(Redis::address)).join(",");
        format!("{} --wipe {wipe}", self.follow(primary))
    }

    /// Waits until the standby has all writes of its primary up to now.
    pub(super) fn catch_up(&self, primary: &Self) -> Checked {
        let now_ms = unix_ms();
        wait(&format!("{} catches up", self.name), || {
            let status = self.json("standby status")?;
            // A server lacks its label for a second after FLUSHALL, and may have restarted then.
            if status["problems"].to_string().contains("keys of unknown origin") {
                say(&format!("{} follows the advice to wipe", self.name));
                let _ = self.admin.try_run(&self.follow_anew(primary));
            }
            // A new leader cannot tell how much a failover has lost.
            if status["problems"].to_string().contains("loss acknowledge --gid") {
                say(&format!("{} acknowledges its losses", primary.name));
                let _ = primary.admin.try_run("loss acknowledge --all");
            }
            let has_problems = status["problems"].as_array().is_some_and(|it| !it.is_empty());
            match number(&status["moment_unix_ms"]) > now_ms && !has_problems {
                true => self.session().call(&["DBSIZE"]).map(drop),
                false => Err(status.to_string()),
            }
        })
    }

    /// Waits until each server of the primary has its role.
    pub(super) fn heal(&self) -> Checked {
        wait(&format!("{} heals", self.name), || {
            let groups = self.json("group list")?["groups"].as_array().cloned().unwrap_or_default();
            let is_well = |it: &&Value| it["out_of_sync"] != true && it["promotion"].is_null();
            groups.iter().find(|it| !is_well(it)).map_or(Ok(()), |it| Err(it.to_string()))
        })?;
        // Replicas count as in step after the leader's next polls.
        sleep(Duration::from_secs(2));
        Ok(())
    }

    pub(super) fn restart_server(&mut self, rng: &mut Rng) -> Checked {
        let server = &mut self.servers[rng.usize(..4)];
        say(&format!("the server {} of {} restarts", server.address(), self.name));
        server.kill();
        sleep(Duration::from_millis(rng.u64(..3000)));
        server.restart();
        // The leader's facts may be older than the restart.
        sleep(Duration::from_millis(1500));
        Ok(())
    }

    pub(super) fn restart_leader(&mut self) -> Checked {
        let mut leader = 0;
        wait("there is a leader", || {
            self.json("meta status").map(|it| leader = number(&it["leader"]))
        })?;
        say(&format!("the leader {leader} of {} restarts", self.name));
        let member = &mut self.cluster.group.members[leader.saturating_sub(1) as usize];
        member.kill();
        member.restart();
        Ok(())
    }

    pub(super) fn move_slots(&self, rng: &mut Rng) -> Checked {
        let first = rng.usize(..1000);
        let mut owner = 0;
        let last = first + rng.usize(..24);
        wait("the slots are listed", || {
            self.json("slots list").map(|it| owner = number(&it["slots"][first]["group"]))
        })?;
        say(&format!("slots {first} to {last} of {} move", self.name));
        // A range that has both owners is refused, which is no fault of the standby.
        let _ = self.admin.try_run(&format!(
            "slots migrate --beg {first} --end {last} --gid {} --wait",
            3 - owner
        ));
        Ok(())
    }

    /// Promotes it by force. Returns the moment that it names.
    pub(super) fn promote(&self) -> Checked<u64> {
        wait("a promotion succeeds", || {
            if self.phase()? == "PHASE_PRIMARY" {
                return Ok(());
            }
            let ran = self.admin.try_run("standby promote --force --confirm");
            say(&format!("promote: {}{}", ran.out.trim(), ran.err.trim()));
            if ran.code == Some(0) { Ok(()) } else { Err(ran.err) }
        })?;
        let status = self.json("standby status").map_err(|why| Rule::Standby.broken(why))?;
        Ok(number(&status["promoted_unix_ms"]))
    }
}
