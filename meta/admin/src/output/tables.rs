//! The state of the product, as tables.

use super::moves::{Alike, alike};
pub(super) use codis_conventions::text::bytes;
use codis_member::clock::time_text;
use codis_member::load;
use codis_member::states::{self, Tone};
use codis_problems::{Phrase, english};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{BigKey, HotKey, KeyWriter};
use codis_proto::meta::v1 as meta;
use codis_state::ranges;
use comfy_table::presets::UTF8_BORDERS_ONLY;
use comfy_table::{Cell, Color, ContentArrangement, Table};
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
pub(super) fn judged(text: impl ToString, good: bool) -> Cell {
    let cell = Cell::new(text);
    if good { cell } else { cell.fg(Color::Red) }
}

/// A state in the colour of its tone.
pub(super) fn toned((tone, state): (Tone, Phrase)) -> Cell {
    judged(english(&state), tone != Tone::Bad)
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
            bytes(big.bytes),
            big.server.clone(),
        ]);
    }
    table.to_string()
}

/// The members of the metadata group.
pub(crate) fn members(members: &api::Members) -> String {
    let mut table = table(["member", "address", "role", "log", "version", "state"]);
    for member in &members.members {
        let lag = members.commit_index.saturating_sub(member.matched);
        let log = if lag == 0 { format!("{}", member.matched) } else { format!("{lag} behind") };
        table.add_row([
            Cell::new(member.id),
            Cell::new(&member.addr),
            Cell::new(&member.role),
            Cell::new(log),
            Cell::new(&member.version),
            member_state(members, member),
        ]);
    }
    let led = match members.leader {
        0 => "there is no leader".to_owned(),
        leader => format!("member {leader} is the leader in term {}", members.term),
    };
    format!("{led}, entry {} is committed\n{table}", members.commit_index)
}

pub(super) fn member_state(members: &api::Members, member: &api::Member) -> Cell {
    match (member.fault.as_str(), member.active || member.id == members.leader) {
        ("", true) => judged("ok", true),
        ("", false) => judged("does not answer", false),
        (fault, _) => judged(fault, false),
    }
}

pub(super) const NO_GROUP: &str = "there is no group yet: see `codis-admin create --help`";

/// The groups with their servers.
pub(super) fn servers(groups: &[api::Group]) -> Table {
    let mut table =
        table(["group", "slots", "server", "role", "state", "memory", "keys", "version"]);
    for group in groups {
        if group.servers.is_empty() {
            table.add_row([group.gid.to_string(), group.slots.to_string(), "(none)".to_owned()]);
        }
        for (place, server) in group.servers.iter().enumerate() {
            let first = |text: u32| if place == 0 { text.to_string() } else { String::new() };
            let facts = server.facts.clone().unwrap_or_default();
            let is_current = !facts.role.is_empty() && facts.error.is_empty();
            let if_seen = |text| if is_current { text } else { "?".to_owned() };
            let mut name = server.addr.clone();
            if !server.datacenter.is_empty() {
                name.push_str(&format!(" ({})", server.datacenter));
            }
            table.add_row([
                Cell::new(first(group.gid)),
                Cell::new(first(group.slots)),
                Cell::new(name),
                Cell::new(if place == 0 { "master" } else { "replica" }),
                toned(states::of_server(group, place)),
                Cell::new(if_seen(bytes(facts.used_memory_bytes))),
                Cell::new(if_seen(facts.keys.to_string())),
                Cell::new(&facts.version),
            ]);
        }
    }
    table
}

/// Which groups would lose no acknowledged write in a failover now, and why the others would.
/// `None` if no group with slots has a replica.
pub(super) fn protection(groups: &[api::Group]) -> Option<String> {
    let is_ready = |it: &api::Server| {
        it.is_in_sync && it.facts.as_ref().is_none_or(|facts| facts.error.is_empty())
    };
    let state = |group: &api::Group| match group {
        api::Group { is_protected: true, .. } => "protected against lost writes",
        _ if group.servers.len() < 2 => "without a replica",
        api::Group { has_auto_acks: false, write_acks: 0, .. } => "asynchronous",
        api::Group { has_auto_acks: true, is_cache: true, .. } => "asynchronous, as a cache",
        _ if group.servers.iter().any(is_ready) => "left to the choice of sentinels",
        _ => "without a replica in sync",
    };
    let serving = || groups.iter().filter(|group| group.slots > 0 && !group.is_of_standby);
    let mut by_state = BTreeMap::<_, Vec<u32>>::new();
    for group in serving() {
        by_state.entry((!group.is_protected, state(group))).or_default().push(group.gid);
    }
    let part = |((_, state), ids): ((bool, &str), Vec<u32>)| match ids[..] {
        [id] => format!("group {id} is {state}"),
        _ => format!("groups {} are {state}", ranges(ids)),
    };
    let has_replicas = serving().any(|group| group.servers.len() > 1);
    has_replicas.then(|| Vec::from_iter(by_state.into_iter().map(part)).join("; "))
}

/// The groups with their servers, followed by what is wrong with these, and the latest promotions.
pub(crate) fn groups(groups: &[api::Group]) -> String {
    let mut text =
        if groups.is_empty() { NO_GROUP.to_owned() } else { servers(groups).to_string() };
    for group in groups {
        for detail in group.servers.iter().filter_map(detail) {
            text.push_str(&format!("\n{detail}"));
        }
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

/// Why a server is not as it should be.
fn detail(server: &api::Server) -> Option<String> {
    let facts = server.facts.iter().flat_map(|facts| [&facts.error, &facts.trouble]);
    let text = [&server.sync_failure].into_iter().chain(facts).find(|text| !text.is_empty());
    let text = text.map(|text| format!("{}: {text}", server.addr));
    server.problem.as_ref().map(super::problem).or(text)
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

pub(super) const NO_PROXY: &str = "there is no proxy yet: start one with --meta";

/// A figure of a proxy, which is outdated if that is not connected.
pub(super) fn present(proxy: &api::Proxy, figure: u64) -> Cell {
    if proxy.connected { Cell::new(figure) } else { Cell::new("-") }
}

/// The proxies. With the group's `epoch`, also marks those that are behind.
pub(crate) fn proxies(proxies: &api::Proxies, epoch: Option<u64>) -> String {
    if proxies.proxies.is_empty() && proxies.leaving.is_empty() {
        return NO_PROXY.to_owned();
    }
    let header =
        ["proxy", "address", "admin", "state", "epoch", "ops/s", "sessions", "token", "version"];
    let mut table = table(header);
    for proxy in &proxies.proxies {
        let model = proxy.model.clone().unwrap_or_default();
        let stats = proxy.stats.clone().unwrap_or_default();
        table.add_row([
            Cell::new(model.id),
            Cell::new(model.proxy_addr),
            Cell::new(model.admin_addr),
            toned(states::of_proxy(proxy, epoch)),
            Cell::new(model.acked_epoch),
            present(proxy, stats.ops_per_second),
            present(proxy, stats.sessions_alive),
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
    fn the_reason_for_the_state_of_a_server_follows_the_table() {
        let facts = Some(api::ServerFacts::default());
        let (addr, sync_failure) = ("a:1".into(), "no room".into());
        let servers = vec![api::Server { addr, facts, sync_failure, ..Default::default() }];
        let shown = groups(&[api::Group { servers, ..Default::default() }]);
        assert!(shown.contains("not synced") && shown.ends_with("\na:1: no room"), "{shown}");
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
