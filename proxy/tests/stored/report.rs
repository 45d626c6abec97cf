//! What `codis-admin --json` reports about a product: that of a release, or that of today.

use crate::fixture::Fixture;
use codis_state::migration::settings::is_removed;
use codis_testbed::{PATIENCE, eventually};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The items of a list; none if it is missing.
pub fn list(json: &Json) -> &[Json] {
    json.as_array().map_or(&[], Vec::as_slice)
}

/// Checks that `now` has every field of `then`, at any depth. Later releases may add fields.
pub fn assert_has_fields(now: &Json, then: &Json) {
    match then {
        Json::Object(fields) => {
            for (name, value) in fields {
                assert_has_fields(&now[name], value);
            }
        }
        Json::Array(items) => {
            assert_eq!(list(now).len(), items.len(), "{now} was {then}");
            list(now).iter().zip(items).for_each(|(now, then)| assert_has_fields(now, then));
        }
        _ => assert_eq!(now, then),
    }
}

/// Waits until the cluster version has risen.
pub fn await_upgrade(fixture: &Fixture) {
    eventually("the cluster version rises", || {
        let status = fixture.ask("status");
        status["upgrade"]["cluster_version"] == status["upgrade"]["version_max"]
    });
}

/// The status, the settings and the placement rules.
pub struct Report {
    status: Json,
    settings: Json,
    /// Those of all servers; null before release 0.4.
    server_settings: Json,
    /// Null for the first release, which had no rules.
    placement: Json,
}

impl Report {
    /// What the release reported before it ended.
    pub fn of_release(fixture: &Fixture) -> Self {
        let optional = |name| if fixture.has(name) { fixture.json(name) } else { Json::Null };
        let mut placement = optional("expected/placement.json");
        // Releases before 0.5 have no rules for whole databases, and print no `whole`.
        for rules in ["/rules", "/change/rules"] {
            let rules = placement.pointer_mut(rules).and_then(Json::as_array_mut);
            for rule in rules.into_iter().flatten().filter_map(Json::as_object_mut) {
                rule.entry("whole").or_insert(false.into());
            }
        }
        Self {
            status: fixture.json("expected/status.json"),
            settings: fixture.json("expected/settings.json"),
            server_settings: optional("expected/server-settings.json"),
            placement,
        }
    }

    pub fn of_today(fixture: &Fixture) -> Self {
        let mut config = fixture.ask("config get");
        Self {
            status: fixture.ask("status"),
            settings: config["settings"].take(),
            server_settings: config["servers"].take(),
            placement: fixture.ask("placement list"),
        }
    }

    /// Waits until all operations have ended, and a running proxy knows the result. Until then,
    /// the operator repeats the commands `meanwhile`, which may be refused.
    pub fn once_settled(fixture: &Fixture, meanwhile: &[&str]) -> Self {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let now = Self::of_today(fixture);
            let has_none = |holder: &Json| list(&holder["leftovers_at"]).is_empty();
            let is_swept = now.slots().iter().all(has_none) && has_none(&now.placement);
            let is_served = list(&now.status["proxies"]["proxies"]).iter().any(|proxy| {
                proxy["connected"] == true && proxy["model"]["acked_epoch"] == now.epoch()
            });
            if !now.is_busy() && is_swept && is_served {
                return now;
            }
            assert!(Instant::now() < deadline, "no end: {}", fixture.admin().run("status"));
            meanwhile.iter().for_each(|line| drop(fixture.admin().try_run(line)));
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    /// Checks that this is the state `then`, in which operations may have made progress.
    pub fn assert_continues(&self, then: &Self) {
        assert_eq!(self.status["product"], then.status["product"]);
        assert_eq!(self.owners_after_moves(), then.owners_after_moves());
        assert_eq!(self.rules_after_change(), then.rules_after_change());
        self.assert_has_settings_of(then);
        assert_eq!(self.spares(), then.spares());
        assert_eq!(self.schedule(), then.schedule());
        self.assert_is_before_or_after_operations(then);
    }

    /// Checks that this is the state `then`, with each operation either done or not.
    pub fn assert_is_before_or_after_operations(&self, then: &Self) {
        let possible = then.owners().into_iter().zip(then.owners_after_moves());
        for (slot, (owner, (source, target))) in self.owners().into_iter().zip(possible).enumerate()
        {
            assert!(owner == source || owner == target, "slot {slot} is on group {owner}");
        }
        assert_eq!(self.servers(), then.servers());
        assert!([then.masters(), then.masters_after_promotions()].contains(&self.masters()));
        assert!([then.rules(), then.rules_after_change()].contains(&self.rules()));
    }

    fn assert_has_settings_of(&self, then: &Self) {
        assert!(!list(&then.settings).is_empty());
        assert!(then.server_settings.is_null() || self.server_settings == then.server_settings);
        for old in list(&then.settings) {
            let Some(new) = list(&self.settings).iter().find(|new| new["name"] == old["name"])
            else {
                assert!(is_removed(text(&old["name"])), "the setting {old} is gone");
                continue;
            };
            let follows_default = old["value"] == old["default"] && new["value"] == new["default"];
            // Products have begun with it turned on, so the upgrade turns it off.
            let is_reset = old["name"] == "maint_notifications" && new["value"] == "false";
            assert!(
                new["value"] == old["value"] || follows_default || is_reset,
                "{old} is now {new}"
            );
        }
    }

    pub fn epoch(&self) -> u64 {
        self.status["epoch"].as_u64().expect("an epoch")
    }

    /// How many epochs can begin because everything is restarted: one for the run id of each
    /// master, and one for the rise of the version.
    pub fn epochs_of_restart(&self) -> u64 {
        self.groups().len() as u64 + 1
    }

    /// Whether a move, a promotion, a sync or a change of rules is under way.
    pub fn is_busy(&self) -> bool {
        let mut servers = self.groups().iter().flat_map(|group| list(&group["servers"]));
        self.slots().iter().any(|slot| slot["action"].is_object())
            || self.groups().iter().any(|group| group["promotion"].is_object())
            || servers.any(|server| server["sync"].is_object())
            || self.placement["change"].is_object()
    }

    /// Whether the keys of a slot are divided between two groups, as in moves of the first release.
    pub fn is_migrating(&self) -> bool {
        self.slots().iter().any(|slot| slot["action"]["migrating"].is_object())
    }

    /// The group of each slot.
    pub fn owners(&self) -> Vec<u64> {
        self.slots().iter().map(|slot| slot["group"].as_u64().expect("a group")).collect()
    }

    pub fn owners_after_moves(&self) -> Vec<u64> {
        let targets = self.slots().iter().map(|slot| slot["action"]["target"].as_u64());
        targets.zip(self.owners()).map(|(target, owner)| target.unwrap_or(owner)).collect()
    }

    /// The master of each group.
    pub fn masters(&self) -> Vec<&str> {
        self.groups().iter().map(|group| text(&group["servers"][0]["addr"])).collect()
    }

    pub fn masters_after_promotions(&self) -> Vec<&str> {
        let targets = self.groups().iter().map(|group| group["promotion"]["target"].as_str());
        targets.zip(self.masters()).map(|(target, master)| target.unwrap_or(master)).collect()
    }

    pub fn replicas(&self) -> Vec<String> {
        let replicas = self.groups().iter().flat_map(|group| &list(&group["servers"])[1..]);
        replicas.map(|server| text(&server["addr"]).to_owned()).collect()
    }

    /// The tokens of the proxies.
    pub fn proxies(&self) -> Vec<&str> {
        let proxies = list(&self.status["proxies"]["proxies"]);
        proxies.iter().map(|proxy| text(&proxy["model"]["token"])).collect()
    }

    pub fn rules(&self) -> &[Json] {
        list(&self.placement["rules"])
    }

    pub fn rules_after_change(&self) -> &[Json] {
        self.placement["change"].get("rules").map_or(self.rules(), list)
    }

    /// Each server with its group, its data center and whether it may serve reads.
    fn servers(&self) -> BTreeSet<String> {
        let mut servers = BTreeSet::new();
        for group in self.groups() {
            for server in list(&group["servers"]) {
                let [addr, place, reads] =
                    ["addr", "datacenter", "replica_reads"].map(|field| &server[field]);
                servers.insert(format!("{} {addr} {place} {reads}", group["gid"]));
            }
        }
        servers
    }

    fn spares(&self) -> Vec<&str> {
        list(&self.status["spares"]).iter().map(|spare| text(&spare["addr"])).collect()
    }

    fn schedule(&self) -> [&Json; 4] {
        let schedule = &self.status["backups"]["stored"]["schedule"];
        ["url", "every_s", "keep_s", "continuous"].map(|field| &schedule[field])
    }

    fn slots(&self) -> &[Json] {
        list(&self.status["slots"]["slots"])
    }

    fn groups(&self) -> &[Json] {
        list(&self.status["groups"]["groups"])
    }
}

fn text(json: &Json) -> &str {
    json.as_str().expect("a text")
}
