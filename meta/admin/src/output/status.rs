//! `codis-admin status`: the verdict, the problems, what is running, and then the tables.

use super::tables::{self, NO_GROUP, NO_PROXY, member_state, present, table, toned};
use super::words::ShownProblem;
use super::{folded, operations};
use codis_conventions::text::count;
use codis_member::states;
use codis_problems::Severity;
use codis_proto::admin::v1 as api;
use comfy_table::{Cell, ContentArrangement, Table};
use std::io::IsTerminal as _;

const COLUMNS_MAX: u16 = 100;

/// With `is_verbose`, it also has epochs, terms, tokens and the ranges of slots.
pub(crate) fn status(status: &api::Status, is_verbose: bool) -> String {
    let columns = std::io::stdout().is_terminal().then(|| Table::new().width()).flatten();
    let columns = columns.filter(|columns| *columns > 0);
    let width = columns.map_or(COLUMNS_MAX, |columns| columns.min(COLUMNS_MAX));
    let problems = super::problems(status);
    let mut lines = vec![verdict(status, &problems)];
    for ShownProblem { is_severe, text, details } in &problems {
        let first = format!("{}: {text}", if *is_severe { "warning" } else { "note" });
        let all = [first].into_iter().chain(details.iter().map(|detail| format!("  {detail}")));
        // Scripts and logs need a problem in the line that has its prefix.
        lines.extend(all.map(|line| if columns.is_some() { wrapped(&line, width) } else { line }));
    }
    lines.extend(facts(status).iter().map(|line| wrapped(line, width)));
    lines.push(String::new());
    lines.extend(if is_verbose { all_tables(status) } else { short_tables(status, width) });
    lines.join("\n")
}

/// Lines that continue another one are indented.
fn wrapped(text: &str, width: u16) -> String {
    let one = |line| Vec::from_iter(folded(line, width.saturating_sub(4), " ")).join("\n    ");
    Vec::from_iter(text.lines().map(one)).join("\n")
}

fn verdict(status: &api::Status, problems: &[ShownProblem]) -> String {
    let warnings = problems.iter().filter(|problem| problem.is_severe).count();
    let state = match warnings {
        0 => "is healthy",
        _ if status.problems.iter().any(|it| it.severity() == Severity::Outage) => "has an outage",
        _ => "needs attention",
    };
    let counts = [(warnings, "warning"), (problems.len() - warnings, "note")];
    let counts = counts.iter().filter(|it| it.0 > 0).map(|(number, what)| count(*number, what));
    match Vec::from_iter(counts).join(", ") {
        counts if counts.is_empty() => format!("product {} {state}", status.product),
        counts => format!("product {} {state} ({counts})", status.product),
    }
}

/// What is running, and what protects the data.
fn facts(status: &api::Status) -> Vec<String> {
    let mut lines = Vec::from_iter(status.operations.as_ref().and_then(operations::in_status));
    lines.extend(status.standby.iter().flat_map(super::standby::lines));
    if let Some(mut backups) = status.backups.clone() {
        // A problem has the reason already.
        let is_named = |work: &mut api::BackupWork| {
            status.problems.iter().any(|it| it.arguments.get("reason") == Some(&work.trouble))
        };
        backups.scheduled.take_if(is_named);
        lines.extend(super::backups::status(&backups));
    }
    // The problems name a failure that has happened.
    let has_failed = |loss: &api::FatalLoss| loss.machine.is_empty() && loss.zone.is_empty();
    let is_news =
        |it: &&api::Survival| status.severe_warnings == 0 || !it.fatal.iter().any(has_failed);
    lines.extend(status.survival.iter().filter(is_news).map(|survival| survival.text.clone()));
    lines.extend(status.groups.as_ref().and_then(|all| tables::protection(&all.groups)));
    if !status.sentinels.is_empty() {
        lines.push(format!("sentinels: {}", status.sentinels.join(", ")));
    }
    lines
}

fn versions(status: &api::Status) -> String {
    status.upgrade.as_ref().map_or_else(String::new, |upgrade| {
        format!(", cluster version {}", upgrade.cluster_version)
    })
}

fn short_tables(status: &api::Status, width: u16) -> Vec<String> {
    let fitted = |mut table: Table| {
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width).to_string()
    };
    let mut parts = Vec::new();
    parts.extend(status.groups.as_ref().map(|all| match all.groups.is_empty() {
        true => NO_GROUP.to_owned(),
        false => fitted(tables::servers(&all.groups)),
    }));
    parts.extend((!status.spares.is_empty()).then(|| fitted(super::shape::pool(&status.spares))));
    if let Some(all) = &status.proxies {
        let is_empty = all.proxies.is_empty();
        parts.push(if is_empty { NO_PROXY.to_owned() } else { fitted(proxies(all, status.epoch)) });
    }
    if let Some(all) = &status.members {
        parts.push(fitted(members(all)));
        parts.push(format!("member {} is the leader{}", all.leader, versions(status)));
    }
    parts
}

fn proxies(proxies: &api::Proxies, epoch: u64) -> Table {
    let mut table = table(["proxy", "address", "state", "requests/s", "clients", "version"]);
    for proxy in &proxies.proxies {
        let (model, stats) = (proxy.model.clone().unwrap_or_default(), proxy.stats.as_ref());
        table.add_row([
            Cell::new(model.id),
            Cell::new(model.proxy_addr),
            toned(states::of_proxy(proxy, Some(epoch))),
            present(proxy, stats.map_or(0, |stats| stats.ops_per_second)),
            present(proxy, stats.map_or(0, |stats| stats.sessions_alive)),
            Cell::new(model.version),
        ]);
    }
    table
}

fn members(members: &api::Members) -> Table {
    let mut table = table(["member", "address", "votes", "state", "version"]);
    for member in &members.members {
        table.add_row([
            Cell::new(member.id),
            Cell::new(&member.addr),
            Cell::new(if member.role == "learner" { "no" } else { "yes" }),
            member_state(members, member),
            Cell::new(&member.version),
        ]);
    }
    table
}

fn all_tables(status: &api::Status) -> Vec<String> {
    let api::Status { epoch, fence_epoch, .. } = status;
    let groups = status.groups.as_ref().filter(|all| !all.groups.is_empty());
    [
        Some(format!("epoch {epoch}, servers fenced at epoch {fence_epoch}{}", versions(status))),
        groups.map(|all| tables::servers(&all.groups).to_string()),
        (!status.spares.is_empty()).then(|| super::shape::spares(&status.spares)),
        status.slots.as_ref().map(|all| tables::slots(&all.slots)),
        status.proxies.as_ref().map(|all| tables::proxies(all, Some(*epoch))),
        status.members.as_ref().map(tables::members),
    ]
    .into_iter()
    .flatten()
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_proto::meta::v1 as meta;

    #[test]
    fn the_verdict_and_the_problems_come_first_and_the_rest_fits_100_columns() {
        let addr = format!("{}.example.org:6379", "long-name".repeat(8));
        let server = api::Server { addr: addr.clone(), ..Default::default() };
        let group = api::Group { gid: 1, servers: vec![server], ..Default::default() };
        let model =
            Some(meta::Proxy { token: "a1b2".into(), proxy_addr: addr, ..Default::default() });
        let proxies = vec![api::Proxy { model, ..Default::default() }];
        let all = api::Status {
            product: "shop".into(),
            problems: ["it is bad", "it is odd"]
                .map(|text| codis_problems::Problem { text: text.into(), ..Default::default() })
                .into(),
            severe_warnings: 1,
            groups: Some(api::Groups { groups: vec![group] }),
            proxies: Some(api::Proxies { proxies, ..Default::default() }),
            survival: Some(api::Survival { text: "a word ".repeat(30), ..Default::default() }),
            ..Default::default()
        };
        let shown = status(&all, false);
        let first =
            "product shop needs attention (1 warning, 1 note)\nwarning: it is bad\nnote: it";
        assert!(shown.starts_with(first), "{shown}");
        assert!(shown.lines().all(|line| line.chars().count() <= 100), "{shown}");
        for word in ["epoch", "a1b2"] {
            assert!(!shown.contains(word) && status(&all, true).contains(word), "{word}");
        }
    }
}
