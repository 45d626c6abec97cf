//! The state of the product, as tables.

use super::moves::{Alike, alike};
pub(super) use codis_conventions::text::bytes;
use codis_member::clock::time_text;
use codis_member::load;
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{BigKey, HotKey, KeyWriter};
use codis_proto::meta::v1 as meta;
use codis_state::compatibility::Compatibility;
use codis_state::ranges;
use comfy_table::presets::UTF8_BORDERS_ONLY;
use comfy_table::{Cell, Color, ContentArrangement, Table};
use indicatif::BinaryBytes;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;

pub(super) fn table<const N: usize>(header: [&str; N]) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY).set_header(header);
    // Without a terminal, lines are not wrapped: scripts and logs need them whole. A terminal of
    // unknown size reports a width of 0.
    if std::io::stdout().is_terminal() && table.width().is_some_and(|width| width > 0) {
        table.set_content_arrangement(ContentArrangement::Dynamic);
    }
    table
}

/// A cell that is red if something is wrong.
fn judged(text: impl ToString, good: bool) -> Cell {
    let cell = Cell::new(text);
    if good { cell } else { cell.fg(Color::Red) }
}

/// The complete status, part by part.
pub(crate) fn status(status: &api::Status) -> String {
    let version = status.upgrade.as_ref().map_or_else(String::new, |upgrade| {
        let (number, kept) = (upgrade.cluster_version, Compatibility::of_status(status));
        match kept == Compatibility::of_version(number) {
            true => format!(", cluster version {number}"),
            false => format!(", cluster version {number}, compatibility {}", kept.release()),
        }
    });
    let mut parts = vec![format!(
        "product {}, epoch {}, servers fenced at epoch {}{version}",
        status.product, status.epoch, status.fence_epoch
    )];
    if let Some(found) = &status.members {
        parts.push(members(found));
    }
    if let Some(found) = &status.groups {
        // The warnings report promotions, and say what to do.
        parts.push(servers(&found.groups, ""));
    }
    parts.extend((!status.spares.is_empty()).then(|| super::shape::spares(&status.spares)));
    if let Some(found) = &status.slots {
        parts.push(slots(&found.slots));
    }
    if let Some(found) = &status.proxies {
        parts.push(proxies(found, Some(status.epoch)));
    }
    if !status.sentinels.is_empty() {
        parts.push(format!("sentinels: {}", status.sentinels.join(", ")));
    }
    parts.extend(status.backups.iter().flat_map(super::backups::status));
    parts.extend(status.standby.iter().flat_map(super::standby::lines));
    parts.extend(status.operations.as_ref().and_then(super::operations::in_status));
    parts.extend(status.survival.as_ref().map(|survival| survival.text.clone()));
    for problem in super::problems(status) {
        let word = if problem.is_severe { "warning" } else { "note" };
        parts.push(format!("{word}: {}", problem.text));
        parts.extend(problem.details.iter().map(|detail| format!("  {detail}")));
    }
    if status.upgrade.is_none() && runs_several_releases(status) {
        let note = "note: an upgrade is half done: the leader runs an older release than other \
                    members or proxies";
        parts.push(note.to_owned());
    }
    parts.join("\n")
}

/// For a leader before cluster version 3, which does not report upgrades.
fn runs_several_releases(status: &api::Status) -> bool {
    let members = status.members.iter().flat_map(|all| &all.members).map(|one| &one.version);
    let proxies = status.proxies.iter().flat_map(|all| &all.proxies);
    let proxies = proxies.filter_map(|one| Some(&one.model.as_ref()?.version));
    let mut versions = members.chain(proxies).filter(|version| !version.is_empty());
    versions.next().is_some_and(|first| versions.any(|other| other != first))
}

/// How many characters of a key are shown.
const KEY_CHARS_MAX: usize = 80;

/// The keys with the most requests.
pub(crate) fn hot_keys(keys: &[HotKey]) -> String {
    let header = ["key", "database", "requests/s", "cached", "server", "written by"];
    let mut table = table(header);
    for hot in keys {
        table.add_row([
            load::shown(&hot.key, KEY_CHARS_MAX),
            hot.database.to_string(),
            super::estimate(hot.ops_per_s, hot.ops_per_s_error, |rate| rate.to_string()),
            if hot.cached { "yes" } else { "no" }.to_owned(),
            hot.server.clone(),
            written_by(&hot.writers),
        ]);
    }
    table.to_string()
}

/// The clients that write a key, each with its writes per second.
fn written_by(writers: &[KeyWriter]) -> String {
    let one = |KeyWriter { host, name, ops_per_s }: &KeyWriter| match name.as_str() {
        "" => format!("{host} {ops_per_s}/s"),
        name => format!("{host} ({name}) {ops_per_s}/s"),
    };
    writers.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// The largest keys.
pub(crate) fn big_keys(keys: &[BigKey]) -> String {
    let mut table = table(["key", "database", "memory", "server"]);
    for big in keys {
        table.add_row([
            load::shown(&big.key, KEY_CHARS_MAX),
            big.database.to_string(),
            BinaryBytes(big.bytes).to_string(),
            big.server.clone(),
        ]);
    }
    table.to_string()
}

/// The members of the metadata group.
pub(crate) fn members(members: &api::Members) -> String {
    let mut table = table(["member", "address", "role", "log", "version", "state"]);
    for member in &members.members {
        let heard = member.active || member.id == members.leader;
        let state = match (member.fault.as_str(), heard) {
            ("", true) => "ok".to_owned(),
            ("", false) => "does not answer".to_owned(),
            (fault, _) => fault.to_owned(),
        };
        let lag = members.commit_index.saturating_sub(member.matched);
        let log = if lag == 0 { format!("{}", member.matched) } else { format!("{lag} behind") };
        table.add_row([
            Cell::new(member.id),
            Cell::new(&member.addr),
            Cell::new(&member.role),
            Cell::new(log),
            Cell::new(&member.version),
            judged(state, heard && member.fault.is_empty()),
        ]);
    }
    let led = match members.leader {
        0 => "there is no leader".to_owned(),
        leader => format!("member {leader} is the leader in term {}", members.term),
    };
    format!("{led}, entry {} is committed\n{table}", members.commit_index)
}

const SYNC: &str = ": sync it";

/// The groups with their servers. `advice` is for those that do not follow their master.
fn servers(groups: &[api::Group], advice: &str) -> String {
    if groups.is_empty() {
        return "there is no group yet: see `codis-admin create --help`".to_owned();
    }
    let mut table =
        table(["group", "slots", "server", "role", "state", "memory", "keys", "version"]);
    for group in groups {
        if group.servers.is_empty() {
            table.add_row([group.gid.to_string(), group.slots.to_string(), "(none)".to_owned()]);
        }
        let master = group.servers.first().map(|master| master.addr.as_str());
        let facts = group.servers.first().and_then(|master| master.facts.as_ref());
        // Without its master, a replica may have the only copy of the data.
        let advice = if facts.is_some_and(codis_reconcile::is_serving) { advice } else { "" };
        for (place, server) in group.servers.iter().enumerate() {
            let first = |text: u32| if place == 0 { text.to_string() } else { String::new() };
            let facts = server.facts.clone().unwrap_or_default();
            let (state, good) = match group.is_of_standby {
                true => copy_state(server),
                false => server_state(server, master.filter(|_| place > 0), advice),
            };
            let if_seen = |text| if facts.role.is_empty() { "?".to_owned() } else { text };
            let mut name = server.addr.clone();
            if !server.datacenter.is_empty() {
                name.push_str(&format!(" ({})", server.datacenter));
            }
            table.add_row([
                Cell::new(first(group.gid)),
                Cell::new(first(group.slots)),
                Cell::new(name),
                Cell::new(if place == 0 { "master" } else { "replica" }),
                judged(state, good),
                Cell::new(if_seen(bytes(facts.used_memory_bytes))),
                Cell::new(if_seen(facts.keys.to_string())),
                Cell::new(&facts.version),
            ]);
        }
    }
    table.to_string()
}

/// The groups with their servers, followed by the latest promotions.
pub(crate) fn groups(groups: &[api::Group]) -> String {
    let mut text = servers(groups, SYNC);
    for group in groups {
        if group.write_acks > 0 {
            let (group, acks) = (group.gid, group.write_acks);
            text.push_str(&format!("\ngroup {group}: write_acks is {acks}"));
        }
        if let Some(promotion) = &group.promotion {
            let target = &promotion.target;
            text.push_str(&format!("\ngroup {}: {target} is becoming its master", group.gid));
        }
        if !group.promotion_failure.is_empty() {
            let (why, when) =
                (&group.promotion_failure, time_text(group.promotion_failure_unix_ms));
            text.push_str(&format!(
                "\ngroup {}: its master was not changed at {when}: {why}",
                group.gid
            ));
        }
    }
    text
}

/// The state of a standby's server, and whether it is as expected.
fn copy_state(server: &api::Server) -> (String, bool) {
    match &server.facts {
        Some(facts)
            if facts.error.is_empty() && !facts.sync_in_progress && !facts.master_link_up =>
        {
            ("not fed by the leader".to_owned(), false)
        }
        facts => {
            let facts = facts.clone().map(|facts| api::ServerFacts { lag_ms: 0, ..facts });
            let leader = facts.as_ref().map(|facts| facts.master_addr.clone()).unwrap_or_default();
            server_state(&api::Server { facts, ..Default::default() }, Some(&leader), "")
        }
    }
}

/// The state of a server, and whether it is as expected. `master` is the server that it should
/// follow, and `advice` says how.
fn server_state(server: &api::Server, master: Option<&str>, advice: &str) -> (String, bool) {
    if let Some(sync) = &server.sync {
        return (
            if sync.running { "being synced" } else { "waiting to be synced" }.to_owned(),
            true,
        );
    }
    if !server.sync_failure.is_empty() {
        // No sync of a kept server has failed. Its text says that it is kept, and why.
        let is_kept = server.deposed.as_ref().is_some_and(|deposed| deposed.kept);
        let lead = if is_kept { "" } else { "not synced: " };
        return (format!("{lead}{}", server.sync_failure), false);
    }
    if server.deposed.is_some() {
        return ("will become a replica when it answers".to_owned(), false);
    }
    let is_master = master.is_none();
    match &server.facts {
        None => ("not checked yet".to_owned(), true),
        Some(facts) if !facts.error.is_empty() => (facts.error.clone(), false),
        Some(facts) if is_master && facts.role == "master" => match facts.trouble.as_str() {
            "" => ("ok".to_owned(), true),
            trouble => (trouble.to_owned(), false),
        },
        Some(facts) if is_master => (format!("is a replica of {}", facts.master_addr), false),
        Some(facts) if facts.role == "master" => (format!("is not a replica{advice}"), false),
        Some(facts)
            if master.is_some_and(|master| !facts.master_addr.eq_ignore_ascii_case(master)) =>
        {
            (format!("follows {}{advice}", facts.master_addr), false)
        }
        Some(facts) if facts.master_link_up => match facts.trouble.as_str() {
            "" if facts.lag_ms < 1000 => ("ok".to_owned(), true),
            "" => (format!("{} s behind", facts.lag_ms / 1000), true),
            trouble => (trouble.to_owned(), false),
        },
        Some(facts) if facts.sync_in_progress => ("copying its master's data".to_owned(), true),
        Some(facts) => (format!("no connection to {}", facts.master_addr), false),
    }
}

/// The slots of each group.
pub(crate) fn slots(slots: &[meta::Slot]) -> String {
    let mut by_group: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for (number, slot) in (0..).zip(slots) {
        by_group.entry(slot.group).or_default().push(number);
    }
    let mut table = table(["slots of", "count", "slots"]);
    for (group, numbers) in by_group {
        let name = match group {
            0 => judged("(offline)", false),
            group => Cell::new(format!("group {group}")),
        };
        table.add_row([name, Cell::new(numbers.len()), Cell::new(ranges(numbers))]);
    }
    let mut text = table.to_string();
    let actions = (0..)
        .zip(slots)
        .filter_map(|(number, slot)| Some((number, slot.group, slot.action.as_ref()?)));
    for Alike { slots, from, to, phase, failure } in alike(actions) {
        let slots = ranges(slots);
        text.push_str(&format!("\nslots {slots} move from group {from} to {to}: {phase}"));
        if !failure.is_empty() {
            text.push_str(&format!(" ({failure})"));
        }
    }
    text
}

/// The placement rules, and the pending ones.
pub(crate) fn placement(placement: &meta::Placement) -> String {
    let mut text = rules(&placement.rules);
    if let Some(change) = &placement.change {
        text.push_str("\n\nwill take effect as soon as the keys have moved:\n");
        text.push_str(&rules(&change.rules));
        if !change.failure.is_empty() {
            text.push_str(&format!("\nnot yet: {}", change.failure));
        }
    }
    text
}

fn rules(rules: &[meta::PlacementRule]) -> String {
    if rules.is_empty() {
        return "no rules: each key is in the slot of its name, or of its hash tag".to_owned();
    }
    let mut table = table(["db", "keys", "placed by the tag"]);
    for meta::PlacementRule { database, keys, tag, whole } in rules {
        let database = database.map_or("any".to_owned(), |database| database.to_string());
        let keys = match (&keys[..], whole) {
            ("", true) => "all, also with hash tags",
            ("", false) => "all",
            (keys, _) => keys,
        };
        table.add_row([&database, keys, tag]);
    }
    let notes = rules.iter().filter_map(|rule| codis_state::placement::shadow_note(rules, rule));
    notes.fold(table.to_string(), |text, note| format!("{text}\nnote: {}", note.text))
}

/// The sentinels, and the masters that they monitor.
pub(crate) fn sentinels(sentinels: &[api::Sentinel]) -> String {
    if sentinels.is_empty() {
        return "there is no sentinel: the metadata group decides when a master is down".to_owned();
    }
    let mut table = table(["sentinel", "monitors", "state"]);
    for sentinel in sentinels {
        let (state, good) = match &*sentinel.trouble {
            "" => ("in sync".to_owned(), true),
            trouble => (format!("out of sync: {trouble}"), false),
        };
        let masters = sentinel.masters.join(", ");
        table.add_row([Cell::new(&sentinel.addr), Cell::new(masters), judged(state, good)]);
    }
    table.to_string()
}

/// The proxies. With the group's `epoch`, also marks those that are behind.
pub(crate) fn proxies(proxies: &api::Proxies, epoch: Option<u64>) -> String {
    if proxies.proxies.is_empty() && proxies.leaving.is_empty() {
        return "there is no proxy yet: start one with --meta".to_owned();
    }
    let header =
        ["proxy", "address", "admin", "state", "epoch", "ops/s", "sessions", "token", "version"];
    let mut table = table(header);
    for proxy in &proxies.proxies {
        let model = proxy.model.clone().unwrap_or_default();
        let stats = proxy.stats.clone().unwrap_or_default();
        let (state, good) = match model.presence() {
            meta::Presence::Online if stats.draining => ("draining", true),
            meta::Presence::Online if stats.failing => ("reaches no master", false),
            meta::Presence::Online if proxy.connected => ("online", true),
            meta::Presence::Online => ("reconnecting", true),
            meta::Presence::Lost => ("lost", false),
            meta::Presence::Stopped => ("stopped", true),
        };
        let present = |rate: u64| if proxy.connected { Cell::new(rate) } else { Cell::new("-") };
        let behind = epoch.is_some_and(|epoch| model.acked_epoch < epoch);
        table.add_row([
            Cell::new(model.id),
            Cell::new(model.proxy_addr),
            Cell::new(model.admin_addr),
            judged(state, good),
            judged(model.acked_epoch, !behind),
            present(stats.ops_per_second),
            present(stats.sessions_alive),
            Cell::new(model.token),
            Cell::new(model.version),
        ]);
    }
    let mut text = table.to_string();
    for token in &proxies.leaving {
        text.push_str(&format!("\nproxy {token} is being shut out of the servers"));
    }
    text
}

/// The product's settings.
pub(crate) fn settings(settings: &[api::Setting]) -> String {
    let mut table = table(["setting", "value", "default", "can be", "what it does"]);
    for setting in settings {
        let cells =
            [&setting.name, &setting.value, &setting.default, &setting.values, &setting.about];
        table.add_row(cells);
    }
    table.to_string()
}

/// The settings that all Redis servers get.
pub(crate) fn server_settings<'a>(
    settings: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> String {
    let mut table = table(["setting of all servers", "value"]);
    table.add_rows(settings.into_iter().map(|(name, value)| [name.clone(), format!("{value:?}")]));
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_told_to_sync_a_server_while_its_master_is_down() {
        let server = |addr: &str, error: &str| {
            let (role, error) = ("master".into(), error.into());
            let facts = Some(api::ServerFacts { role, error, ..Default::default() });
            api::Server { addr: addr.into(), facts, ..Default::default() }
        };
        let shown = |error| {
            let group = vec![server("a:1", error), server("b:1", "")];
            servers(&[api::Group { gid: 1, servers: group, ..Default::default() }], SYNC)
        };
        assert!(shown("").contains("is not a replica: sync it"));
        assert!(!shown("no answer").contains("sync it"));
    }

    #[test]
    fn a_server_is_called_not_synced_once() {
        for (kept, why, expected) in [
            (true, "it is not synced: it has 3 writes", "it is not synced: it has 3 writes"),
            (false, "no room", "not synced: no room"),
        ] {
            let deposed = Some(meta::Deposed { kept, ..Default::default() });
            let server = api::Server { deposed, sync_failure: why.into(), ..Default::default() };
            assert_eq!(server_state(&server, Some("a:1"), SYNC), (expected.to_owned(), false));
        }
    }

    #[test]
    fn groups_whose_writes_wait_for_replicas_are_named() {
        let group = |gid, write_acks| api::Group { gid, write_acks, ..Default::default() };
        let shown = groups(&[group(1, 0), group(2, 1)]);
        assert!(!shown.contains("group 1:") && shown.ends_with("group 2: write_acks is 1"));
    }

    #[test]
    fn sizes_have_the_unit_that_fits() {
        assert_eq!(bytes(12), "12 B");
        assert_eq!(bytes(1536), "1.5 KB");
        assert_eq!(bytes(3 << 30), "3.0 GB");
    }

    #[test]
    fn clients_that_write_a_key_are_shown_with_their_names_and_rates() {
        let writer = |host: &str, name: &str, ops_per_s| KeyWriter {
            host: host.into(),
            name: name.into(),
            ops_per_s,
        };
        let writers = [writer("10.0.2.7", "cart", 1890), writer("10.0.2.8", "", 410)];
        assert_eq!(written_by(&writers), "10.0.2.7 (cart) 1890/s, 10.0.2.8 410/s");
        assert_eq!(written_by(&[]), "");
    }

    #[test]
    fn a_replica_without_its_link_is_named_with_its_master() {
        let facts = api::ServerFacts {
            role: "slave".into(),
            master_addr: "10.0.0.1:6379".into(),
            ..Default::default()
        };
        let server = api::Server { facts: Some(facts), ..Default::default() };
        let expected = ("no connection to 10.0.0.1:6379".to_owned(), false);
        assert_eq!(server_state(&server, Some("10.0.0.1:6379"), SYNC), expected);
        let expected = ("follows 10.0.0.1:6379: sync it".to_owned(), false);
        assert_eq!(server_state(&server, Some("10.0.0.2:6379"), SYNC), expected);
        let deposed = Some(meta::Deposed::default());
        let expected = ("will become a replica when it answers".to_owned(), false);
        assert_eq!(server_state(&api::Server { deposed, ..server }, Some("a:1"), SYNC), expected);
    }

    #[test]
    fn a_server_that_answers_but_has_a_problem_is_shown_with_it() {
        let facts = |role: &str, trouble: &str, lag_ms| api::ServerFacts {
            role: role.into(),
            trouble: trouble.into(),
            master_addr: if role == "slave" { "a:1".into() } else { String::new() },
            master_link_up: role == "slave",
            lag_ms,
            ..Default::default()
        };
        for (facts, is_master, expected, good) in [
            (facts("master", "", 0), true, "ok", true),
            (facts("master", "loads its data", 0), true, "loads its data", false),
            (facts("slave", "", 900), false, "ok", true),
            (facts("slave", "", 3_100), false, "3 s behind", true),
            (facts("slave", "is 13 s behind", 13_000), false, "is 13 s behind", false),
        ] {
            let server = api::Server { facts: Some(facts), ..Default::default() };
            let master = (!is_master).then_some("a:1");
            assert_eq!(server_state(&server, master, SYNC), (expected.to_owned(), good));
        }
    }

    #[test]
    fn slots_are_shown_by_group_and_those_offline_first() {
        let slot = |group| meta::Slot { group, ..Default::default() };
        let action =
            meta::SlotAction { target: 7, failure: "no room".into(), ..Default::default() };
        let moving = meta::Slot { action: Some(action), ..slot(2) };
        let text = slots(&[slot(1), slot(1), slot(0), slot(2), moving]);
        let at = |what: &str| text.find(what).unwrap_or_else(|| panic!("no {what} in {text}"));
        assert!(at("(offline)") < at("group 1") && at("0-1") < at("group 2"));
        at("slots 4 move from group 2 to 7: pending (no room)");
    }
}
