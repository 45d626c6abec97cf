//! What `codis-admin status` reports.

use codis_testbed::Admin;
use serde_json::Value;

#[derive(Debug, Clone)]
pub(crate) struct Status {
    /// Whether `status --check` exits with 0.
    pub(crate) passes: bool,
    pub(crate) problems: Vec<String>,
    /// The losses that it names: the group, and the whole problem.
    pub(crate) losses: Vec<(u64, String)>,
    /// The codes of the risks that can be acknowledged.
    pub(crate) risks: Vec<String>,
    pub(crate) groups: Vec<Group>,
    pub(crate) slots: Vec<Slot>,
    pub(crate) proxies_connected: usize,
    /// The address of the leader.
    pub(crate) leader: String,
    /// The leader works towards a declared shape.
    pub(crate) is_reshaping: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Group {
    pub(crate) gid: u64,
    /// Addresses; the master is the first.
    pub(crate) servers: Vec<String>,
    /// A promotion is running, or a replaced master is not a replica yet.
    pub(crate) is_changing: bool,
    /// The replicas that are no members of the in-sync set.
    pub(crate) out_of_sync: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Slot {
    pub(crate) gid: u64,
    /// The group that it moves to.
    pub(crate) target: Option<u64>,
    /// Why its move waits; empty if it does not.
    pub(crate) failure: String,
    pub(crate) has_leftovers: bool,
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl Status {
    pub(crate) fn get(admin: &Admin) -> Result<Self, String> {
        let ran = admin.try_run("--json --timeout=3 status --check");
        let status: Value =
            serde_json::from_str(&ran.out).map_err(|_| format!("status fails: {}", ran.err))?;
        let group = |group: &Value| Group {
            gid: group["gid"].as_u64().unwrap_or(0),
            servers: list(&group["servers"]).map(|server| text(&server["addr"])).collect(),
            is_changing: !group["promotion"].is_null()
                || list(&group["servers"]).any(|server| !server["deposed"].is_null()),
            out_of_sync: list(&group["servers"])
                .skip(1)
                .filter(|server| server["is_in_sync"] == false)
                .map(|server| text(&server["addr"]))
                .collect(),
        };
        let slot = |slot: &Value| Slot {
            gid: slot["group"].as_u64().unwrap_or(0),
            target: slot["action"]["target"].as_u64(),
            failure: text(&slot["action"]["failure"]),
            has_leftovers: list(&slot["leftovers_at"]).next().is_some(),
        };
        let leader = list(&status["members"]["members"]).find(|member| member["role"] == "leader");
        // A group has no server for a moment before it is removed.
        let groups = list(&status["groups"]["groups"]).map(group);
        let problems = || list(&status["problems"]);
        let with_details = |problem: &Value| {
            let parts = list(&problem["causes"]).chain(list(&problem["details"]));
            parts.map(|part| text(&part["text"])).collect::<Vec<_>>()
        };
        let warnings = list(&status["warnings"]).map(text);
        let risks = Vec::from_iter(list(&status["risks"]["open"]).map(|it| text(&it["code"])));
        let is_loss = |it: &&Value| {
            text(&it["effect"]).to_lowercase().ends_with("data_loss")
                && !risks.iter().any(|code| it["code"] == *code)
        };
        let loss = |it: &Value| Some((it["subject"]["gid"].as_u64()?, it.to_string()));
        Ok(Self {
            losses: problems().filter(is_loss).filter_map(loss).collect(),
            risks,
            is_reshaping: problems().any(|problem| problem["code"] == "ShapeUnfinished"),
            proxies_connected: list(&status["proxies"]["proxies"])
                .filter(|it| it["connected"] == true)
                .count(),
            passes: ran.code == Some(0),
            problems: warnings.chain(problems().flat_map(with_details)).collect(),
            groups: groups.filter(|group| !group.servers.is_empty()).collect(),
            slots: list(&status["slots"]["slots"]).map(slot).collect(),
            leader: leader.map(|member| text(&member["addr"])).unwrap_or_default(),
        })
    }

    pub(crate) fn group(&self, gid: u64) -> &Group {
        self.groups.iter().find(|group| group.gid == gid).expect("the group exists")
    }

    pub(crate) fn master(&self, gid: u64) -> &str {
        &self.group(gid).servers[0]
    }

    pub(crate) fn slot_count(&self, gid: u64) -> usize {
        self.slots.iter().filter(|slot| slot.gid == gid).count()
    }

    /// Whether `status --check` fails, and a problem contains all these words.
    pub(crate) fn reports(&self, words: &[&str]) -> bool {
        !self.passes && self.problems.iter().any(|one| words.iter().all(|word| one.contains(word)))
    }

    /// The arguments of a command `codis-admin group <verb>` that a problem offers for a server.
    pub(crate) fn offered(&self, verb: &str, address: &str) -> Option<&str> {
        let quoted = self.problems.iter().flat_map(|text| text.split('`').skip(1).step_by(2));
        let mut lines = quoted.filter_map(|command| command.strip_prefix("codis-admin "));
        let is_wanted = |line: &&str| {
            line.split(' ').nth(1) == Some(verb) && line.split(' ').any(|word| word == address)
        };
        lines.find(is_wanted).filter(|_| !self.passes)
    }

    /// A key in a slot of this group, if it has slots.
    pub(crate) fn key_in(&self, gid: u64) -> Option<String> {
        let mut keys = (0..20_000).map(|number| format!("probe:{number}"));
        keys.find(|key| self.slots[slot_of(key)].gid == gid)
    }
}

/// The slot of a key without a hash tag.
pub(crate) fn slot_of(key: &str) -> usize {
    crc32fast::hash(key.as_bytes()) as usize % 1024
}

/// A key in the `part`th of `parts` equal ranges of slots. Keys that differ only in their last
/// digit would not spread over the groups.
pub(crate) fn key_in_part(prefix: &str, part: usize, parts: usize) -> String {
    let mut keys = (0..).map(|number| format!("{prefix}:{number}"));
    keys.find(|key| slot_of(key) * parts / 1024 == part).expect("the numbers do not end")
}
