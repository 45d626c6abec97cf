//! Collects what scripts decide by. Texts for people, times and sizes are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value as Json;

use super::stage::{Stage, path};

pub(super) type Facts = BTreeSet<String>;

type Probe = fn(&Stage) -> Facts;

/// Each probe, with the first word of its facts.
pub(super) const PROBES: [(&str, Probe); 4] =
    [("status", status), ("page", pages), ("exit", exit_codes), ("script", scripts)];

/// Without a leader, codis-admin gives up after this time.
const TIMEOUT: &str = "--timeout 1";

/// The gauges that describe the state of the product.
const METRICS: &str = "codis_meta_connected codis_meta_failovers_total codis_meta_groups \
    codis_meta_proxies codis_meta_raft_fault codis_meta_raft_has_leader codis_meta_raft_voters \
    codis_meta_server_is_master codis_meta_server_link_up codis_meta_server_troubled \
    codis_meta_server_up codis_meta_slots codis_moves_waiting codis_shard_up";

/// Later releases may add other labels.
const LABELS: [&str; 5] = ["group", "presence", "server", "state", "wanted"];

fn list(json: &Json) -> &[Json] {
    json.as_array().map_or(&[], Vec::as_slice)
}

/// Whether a field has more than its default. `None` if the release lacks it.
fn is_set(holder: &Json, field: &str) -> Option<bool> {
    let value = holder.get(field)?;
    Some(!value.is_null() && value != "" && value != 0 && value.as_array() != Some(&Vec::new()))
}

/// Facts of the JSON of `status`.
#[derive(Default)]
struct Fields(Vec<String>);

impl Fields {
    /// Notes the values of some fields, and of others only whether they are set.
    fn note(&mut self, name: &str, holder: &Json, values: &[&str], presences: &[&str]) {
        let values = values.iter().filter_map(|it| Some((it, holder.get(it)?.to_string())));
        let presence = |is_set| if is_set { "set" } else { "unset" }.to_owned();
        let presences = presences.iter().filter_map(|it| Some((it, presence(is_set(holder, it)?))));
        self.0.extend(values.chain(presences).map(|(field, it)| format!("{name}.{field} = {it}")));
    }

    fn note_problem(&mut self, name: &str, problem: &Json) {
        let text = |field: &str| problem[field].as_str().unwrap_or_default();
        let subject = &problem["subject"];
        let (gid, server, member) = (&subject["gid"], &subject["server"], &subject["member"]);
        let name = format!("{name}[{} gid={gid} server={server} member={member}]", text("code"));
        let arguments = problem["arguments"].as_object().into_iter().flat_map(|all| all.keys());
        self.0.extend(arguments.map(|argument| format!("{name} has {argument}")));
        let class = ["severity", "effect", "remedy"].map(text).join(" ");
        self.0.push(format!("{name} = {class}"));
        for cause in list(&problem["causes"]) {
            self.note_problem(&format!("{name}.causes"), cause);
        }
    }

    fn note_group(&mut self, group: &Json) {
        let name = format!("groups[{}]", group["gid"]);
        self.note(&name, group, &["slots", "out_of_sync", "write_acks"], &["promotion"]);
        for (place, server) in list(&group["servers"]).iter().enumerate() {
            let (name, facts) = (format!("{name}.servers[{place}]"), &server["facts"]);
            self.note(&name, server, &["addr"], &["sync", "deposed", "problem"]);
            self.note(&format!("{name}.problem"), &server["problem"], &["code", "severity"], &[]);
            // The other facts of a server that does not answer are old ones.
            let is_current = is_set(facts, "error") == Some(false);
            let values =
                if is_current { &["role", "master_addr", "master_link_up"][..] } else { &[] };
            self.note(&format!("{name}.facts"), facts, values, &["error"]);
        }
    }
}

fn status(stage: &Stage) -> Facts {
    let ran = stage.cluster.admin.try_run(&format!("{TIMEOUT} --json status"));
    let mut fields = Fields::default();
    let Ok(status) = serde_json::from_str::<Json>(&ran.out) else {
        fields.note("error", &serde_json::from_str(&ran.err).unwrap_or_default(), &["code"], &[]);
        return fields.0.iter().map(|fact| format!("status {fact}")).collect();
    };
    // A later release may add a note, even for a healthy product.
    let lists = ["warnings", "problems"].into_iter().filter(|it| is_set(&status, it) == Some(true));
    fields.note("", &status, &["product"], &Vec::from_iter(lists.chain(["severe_warnings"])));
    fields.note("moves", &status["moves"], &["paused"], &[]);
    list(&status["problems"]).iter().for_each(|problem| fields.note_problem("problems", problem));
    list(&status["groups"]["groups"]).iter().for_each(|group| fields.note_group(group));
    for proxy in list(&status["proxies"]["proxies"]) {
        fields.note("proxies[]", proxy, &["connected"], &[]);
        fields.note("proxies[].model", &proxy["model"], &["presence"], &[]);
    }
    for member in list(&status["members"]["members"]) {
        fields.note(&format!("members[{}]", member["id"]), member, &["active"], &["fault"]);
    }
    let mut slots: BTreeMap<String, usize> = BTreeMap::new();
    for slot in list(&status["slots"]["slots"]) {
        let (group, action) = (&slot["group"], &slot["action"]);
        let (target, pending) = (&action["target"], action["pending"].is_object());
        *slots.entry(format!("group={group} target={target} pending={pending}")).or_default() += 1;
    }
    fields.0.extend(slots.iter().map(|(kind, count)| format!("slots[{kind}] = {count}")));
    fields.0.iter().map(|fact| format!("status {}", stage.with_names(fact))).collect()
}

/// The status of `/healthz`, and the metrics. A fact about members holds for one of them at least.
fn pages(stage: &Stage) -> Facts {
    let health = stage.pages("/healthz").into_iter().filter_map(|page| {
        Some(format!("page {} /healthz = {}", page.program, page.answer?.status))
    });
    let mut facts: Facts = health.collect();
    for page in stage.pages("/metrics") {
        for line in page.answer.iter().flat_map(|answer| answer.body.lines()) {
            let Some((sample, value)) = line.rsplit_once(' ') else { continue };
            let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
            if METRICS.split(' ').any(|kept| kept == name) {
                let labels = labels.trim_end_matches('}').split(',');
                let labels = labels.filter(|it| LABELS.iter().any(|kept| it.starts_with(kept)));
                let labels = stage.with_names(&labels.collect::<Vec<_>>().join(","));
                facts.insert(format!("page {} {name}{{{labels}}} = {value}", page.program));
            }
        }
    }
    // The other gauges of a server that does not answer have old values.
    let is_down = |fact: &&String| fact.contains("_server_up{") && fact.ends_with(" = 0");
    let labels = |fact: &str| fact.split(['{', '}']).nth(1).map(str::to_owned);
    let down: Vec<_> = facts.iter().filter(is_down).map(|fact| labels(fact)).collect();
    facts.retain(|fact| is_down(&fact) || !down.contains(&labels(fact)));
    facts
}

fn exit_codes(stage: &Stage) -> Facts {
    let fact = |line: &str| {
        let code = stage.cluster.admin.try_run(&format!("{TIMEOUT} {line}")).code?;
        // A release without this command promises nothing.
        (code != 2).then(|| format!("exit codis-admin {line} = {code}"))
    };
    ["status", "status --check", "group list", "meta status"].into_iter().filter_map(fact).collect()
}

/// Each line that the scripts of the manuals print.
fn scripts(stage: &Stage) -> Facts {
    let members = stage.cluster.admin.members();
    let output = Command::new("bash")
        .arg(path("manuals/scripts.sh"))
        .env("ADMIN", stage.programs.path("codis-admin"))
        .env("CODIS_META", members.join(","))
        .env("DASHBOARD", &members[0])
        .env("PROXY", stage.cluster.proxies[0].admin_address())
        .output();
    let printed = String::from_utf8(output.expect("bash can be run").stdout).expect("text");
    printed.lines().map(|line| format!("script {}", stage.with_names(line))).collect()
}
