//! What `codis-admin top` shows: a few lines about the whole product, and lists.

use codis_conventions::text::bytes;
use codis_member::load::{self, Meter, Rates};
use codis_member::states;
use codis_member::users::usage;
use codis_problems::Phrase;
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{BusyClient, UserUsage};
use codis_service::latency::percentile_us;
use codis_state::users::DEFAULT;
use indicatif::FormattedDuration;
use std::cmp::Reverse;
use std::time::Duration;

/// How many keys and clients are listed.
const BUSIEST_MAX: usize = 50;

/// How many characters of a key are shown.
const KEY_CHARS_MAX: usize = 60;

/// How serious the value of a cell is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    Good,
    Warning,
    Bad,
}

/// One value of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) tone: Tone,
}

fn cell(text: impl ToString, tone: Tone) -> Cell {
    Cell { text: text.to_string(), tone }
}

fn plain(text: impl ToString) -> Cell {
    cell(text, Tone::Plain)
}

fn state((tone, state): (states::Tone, Phrase)) -> Cell {
    let tone = match tone {
        states::Tone::Good => Tone::Good,
        states::Tone::Warn => Tone::Warning,
        states::Tone::Bad => Tone::Bad,
    };
    cell(codis_problems::english(&state), tone)
}

/// A list with its title and the names of its columns.
#[derive(Debug)]
pub(super) struct List {
    pub(super) title: &'static str,
    pub(super) columns: &'static [&'static str],
    pub(super) rows: Vec<Vec<Cell>>,
}

/// Everything that can be shown.
#[derive(Debug)]
pub(super) struct Content {
    /// The product, its epoch and its leader.
    pub(super) product: String,
    /// The load on all proxies together.
    pub(super) load: String,
    /// The warnings, the most severe first.
    pub(super) warnings: Vec<Cell>,
    pub(super) lists: Vec<List>,
    /// Why the content is out of date; `None` if it is current.
    pub(super) outdated: Option<String>,
}

impl Content {
    /// The content for this status. `meter` keeps the counters that rates are computed from.
    pub(super) fn of(status: &api::Status, meter: &mut Meter) -> Self {
        let proxies = status.proxies.as_ref().map_or(&[][..], |proxies| &proxies.proxies);
        let groups = status.groups.as_ref().map_or(&[][..], |groups| &groups.groups);
        meter.read_connected(proxies);
        let warnings = crate::output::problems(status).into_iter().map(|problem| {
            let tone = if problem.is_severe { Tone::Bad } else { Tone::Warning };
            cell([vec![problem.text], problem.details].concat().join("\n  "), tone)
        });
        let members = status.members.clone().unwrap_or_default();
        let leader = members.members.iter().find(|member| member.id == members.leader);
        let leader = leader.map_or("none", |member| &member.addr);
        Self {
            product: format!("{}   epoch {}   leader {leader}", status.product, status.epoch),
            load: load_of_all(&meter.all(), proxies, groups),
            warnings: warnings.collect(),
            lists: vec![
                moves(status.moves.as_ref()),
                groups_list(groups, proxies),
                proxies_list(proxies, meter),
                hot_keys(proxies),
                big_keys(proxies),
                clients(proxies),
                users(proxies),
            ],
            outdated: None,
        }
    }
}

/// A number with at most four digits.
fn count(number: u64) -> String {
    let scaled = |unit: f64, name| match number as f64 / unit {
        few if few < 10.0 => format!("{few:.2}{name}"),
        some if some < 100.0 => format!("{some:.1}{name}"),
        many => format!("{many:.0}{name}"),
    };
    match number {
        0..10_000 => number.to_string(),
        10_000..1_000_000 => scaled(1e3, "k"),
        1_000_000..1_000_000_000 => scaled(1e6, "M"),
        _ => scaled(1e9, "G"),
    }
}

fn milliseconds(latencies: &[u64], percent: f64) -> String {
    format!("{:.1} ms", percentile_us(latencies, percent) / 1000.0)
}

fn load_of_all(rates: &Rates, proxies: &[api::Proxy], groups: &[api::Group]) -> String {
    let clients: u64 = load::present(proxies).map(|(stats, _)| stats.sessions_alive).sum();
    let masters = || groups.iter().filter_map(|group| group.servers.first()?.facts.as_ref());
    format!(
        "{} requests/s   {} errors/s   {} median   {} p99   {} clients   {} keys   {}",
        count(rates.ops as u64),
        count(rates.errors as u64),
        milliseconds(&rates.latencies, 50.0),
        milliseconds(&rates.latencies, 99.0),
        count(clients),
        count(masters().map(|facts| facts.keys).sum()),
        bytes(masters().map(|facts| facts.used_memory_bytes).sum()),
    )
}

fn moves(moves: Option<&api::Moves>) -> List {
    let row = |source: &api::MoveSource| {
        let left = source.keys_total.saturating_sub(source.keys_moved);
        let ends = left.checked_div(source.keys_a_second).map(Duration::from_secs);
        let ends = ends.map_or_else(String::new, |ends| FormattedDuration(ends).to_string());
        let doing = match &*source.trouble {
            "" => plain(&source.doing),
            trouble => cell(trouble, Tone::Bad),
        };
        vec![
            plain(source.gid),
            plain(&source.addr),
            plain(count(left)),
            plain(count(source.keys_a_second)),
            plain(bytes(source.bytes_a_second)),
            plain(ends),
            doing,
        ]
    };
    List {
        title: "Slots on the move",
        columns: &["from group", "server", "keys left", "keys/s", "bytes/s", "ends in", "state"],
        rows: moves.iter().flat_map(|moves| &moves.sources).map(row).collect(),
    }
}

fn groups_list(groups: &[api::Group], proxies: &[api::Proxy]) -> List {
    let nothing = api::ServerFacts::default();
    let master = |group: &api::Group| group.servers.first().and_then(|master| master.facts.clone());
    let rates = load::server_rates(proxies);
    let ops = |group: &api::Group| -> Option<u64> {
        let rates = rates.as_ref()?;
        Some(group.servers.iter().filter_map(|server| rates.get(&*server.addr)).sum())
    };
    let row = |group: &api::Group| {
        let facts = master(group).unwrap_or_else(|| nothing.clone());
        let state = match group.servers.is_empty() {
            true => cell("no servers", Tone::Warning),
            false => state(states::of_server(group, 0)),
        };
        let is_unknown = facts.role.is_empty() || !facts.error.is_empty();
        let memory = match (facts.used_memory_bytes, facts.max_memory_bytes) {
            _ if is_unknown => plain("-"),
            (used, 0) => plain(bytes(used)),
            (used, max) => {
                let tone = if used / 10 >= max / 11 { Tone::Warning } else { Tone::Plain };
                cell(format!("{} of {}", bytes(used), bytes(max)), tone)
            }
        };
        vec![
            plain(group.gid),
            plain(group.servers.first().map_or("", |master| &master.addr)),
            plain(group.slots),
            ops(group).map_or_else(|| plain("-"), |ops| plain(count(ops))),
            if is_unknown { plain("-") } else { plain(count(facts.keys)) },
            memory,
            replicas(group),
            state,
        ]
    };
    let mut busiest: Vec<&api::Group> = groups.iter().collect();
    busiest.sort_by_cached_key(|group| Reverse(ops(group)));
    List {
        title: "Groups",
        columns: &["group", "master", "slots", "ops/s", "keys", "memory", "replicas", "state"],
        rows: busiest.into_iter().map(row).collect(),
    }
}

/// How many replicas follow their master, and their largest lag.
fn replicas(group: &api::Group) -> Cell {
    let replicas = group.servers.get(1..).unwrap_or_default();
    let facts = replicas.iter().filter_map(|replica| replica.facts.as_ref());
    let linked = || facts.clone().filter(|facts| facts.error.is_empty() && facts.master_link_up);
    let lag_ms = linked().map(|facts| facts.lag_ms).max().unwrap_or(0);
    match (linked().count(), replicas.len()) {
        (_, 0) => cell("none", Tone::Warning),
        (up, all) if up < all => cell(format!("{up} of {all}"), Tone::Bad),
        (up, _) if lag_ms >= 1000 => {
            cell(format!("{up}, {:.0} s behind", lag_ms as f64 / 1000.0), Tone::Warning)
        }
        (up, _) => plain(up),
    }
}

fn proxies_list(proxies: &[api::Proxy], meter: &Meter) -> List {
    let rates = |proxy: &api::Proxy| {
        let model = proxy.model.as_ref().filter(|_| proxy.connected);
        model.and_then(|model| meter.of(&model.token)).cloned().unwrap_or_default()
    };
    let row = |(proxy, rates): (&api::Proxy, Rates)| {
        let (model, stats) =
            (proxy.model.clone().unwrap_or_default(), proxy.stats.clone().unwrap_or_default());
        let busiest = rates.shards.iter().map(|(_, core)| core * 100.0).fold(0.0, f64::max);
        let state = state(states::of_proxy(proxy, None));
        let tone = if busiest > 90.0 { Tone::Warning } else { Tone::Plain };
        let present = |cell: Cell| if proxy.connected { cell } else { plain("-") };
        vec![
            plain(&model.proxy_addr),
            present(plain(count(rates.ops as u64))),
            present(plain(count(rates.errors as u64))),
            present(plain(milliseconds(&rates.latencies, 50.0))),
            present(plain(milliseconds(&rates.latencies, 99.0))),
            present(plain(count(stats.sessions_alive))),
            present(cell(format!("{busiest:.0} %"), tone)),
            present(plain(bytes(stats.resident_bytes))),
            plain(&model.version),
            state,
        ]
    };
    let mut busiest: Vec<_> = proxies.iter().map(|proxy| (proxy, rates(proxy))).collect();
    busiest.sort_by_key(|(_, rates)| Reverse(rates.ops as u64));
    List {
        title: "Proxies",
        columns: &[
            "proxy",
            "requests/s",
            "errors/s",
            "median",
            "p99",
            "clients",
            "busiest core",
            "memory",
            "version",
            "state",
        ],
        rows: busiest.into_iter().map(row).collect(),
    }
}

fn hot_keys(proxies: &[api::Proxy]) -> List {
    let all = load::present(proxies).flat_map(|(stats, _)| &stats.hot_keys);
    let row = |hot: codis_proto::link::v1::HotKey| {
        let key = load::shown(&hot.key, KEY_CHARS_MAX);
        let cached = plain(if hot.cached { "yes" } else { "" });
        vec![
            plain(key),
            plain(hot.database),
            plain(crate::output::estimate(hot.ops_per_s, hot.ops_per_s_error, count)),
            cached,
            plain(hot.server),
        ]
    };
    List {
        title: "Hot keys",
        columns: &["key", "database", "requests/s", "cached", "server"],
        rows: load::hot_keys(all, BUSIEST_MAX).into_iter().map(row).collect(),
    }
}

fn big_keys(proxies: &[api::Proxy]) -> List {
    let all = load::present(proxies).flat_map(|(stats, _)| &stats.big_keys);
    let row = |big: codis_proto::link::v1::BigKey| {
        let key = load::shown(&big.key, KEY_CHARS_MAX);
        vec![plain(key), plain(big.database), plain(bytes(big.bytes)), plain(big.server)]
    };
    List {
        title: "Big keys",
        columns: &["key", "database", "memory", "server"],
        rows: load::big_keys(all, BUSIEST_MAX).into_iter().map(row).collect(),
    }
}

fn clients(proxies: &[api::Proxy]) -> List {
    let all = load::present(proxies)
        .flat_map(|(stats, proxy)| stats.busy_clients.iter().map(move |client| (client, proxy)));
    let row = |(client, proxy): (&BusyClient, &str)| {
        vec![
            plain(&client.addr),
            plain(&client.name),
            plain(&client.user),
            plain(count(client.ops_per_s)),
            plain(bytes(client.bytes_per_s)),
            plain(proxy),
        ]
    };
    List {
        title: "Busiest clients",
        columns: &["client", "name", "user", "requests/s", "bytes/s", "proxy"],
        rows: load::busy_clients(all, BUSIEST_MAX).into_iter().map(row).collect(),
    }
}

/// The users that are in use, if there are others than the default one.
fn users(proxies: &[api::Proxy]) -> List {
    let mut all = Vec::from_iter(usage(load::present(proxies).map(|(stats, _)| stats)));
    if matches!(all[..], [(DEFAULT, UserUsage { held_us: 0, refusals: 0, .. })]) {
        all.clear();
    }
    all.sort_by_key(|(_, usage)| Reverse(usage.requests_per_second));
    let row = |(name, usage): (&str, UserUsage)| {
        // The seconds of waiting per second are the connections that wait.
        let held = usage.held_us_per_second as f64 / 1e6;
        vec![
            plain(name),
            plain(count(usage.requests_per_second)),
            plain(bytes(usage.bytes_per_second)),
            plain(count(usage.connections)),
            cell(format!("{held:.1}"), if held > 0.0 { Tone::Warning } else { Tone::Plain }),
            plain(count(usage.refusals)),
        ]
    };
    List {
        title: "Users",
        columns: &["user name", "requests/s", "bytes/s", "connections", "held back", "refusals"],
        rows: all.into_iter().take(BUSIEST_MAX).map(row).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_three_digits() {
        let shown = [9_999, 12_345, 123_456, 1_234_567, 12_345_678_900].map(count);
        assert_eq!(shown, ["9999", "12.3k", "123k", "1.23M", "12.3G"]);
    }

    #[test]
    fn a_replica_that_is_down_or_lags_is_marked() {
        let server = |master_link_up, lag_ms| {
            let facts = api::ServerFacts { master_link_up, lag_ms, ..Default::default() };
            api::Server { facts: Some(facts), ..Default::default() }
        };
        let group = |replicas: &[api::Server]| {
            let servers = [&[server(false, 0)], replicas].concat();
            replicas_of(&api::Group { servers, ..Default::default() })
        };
        assert_eq!(group(&[]), ("none".to_owned(), Tone::Warning));
        assert_eq!(group(&[server(true, 3)]), ("1".to_owned(), Tone::Plain));
        assert_eq!(group(&[server(true, 0), server(false, 0)]), ("1 of 2".to_owned(), Tone::Bad));
        assert_eq!(group(&[server(true, 2400)]), ("1, 2 s behind".to_owned(), Tone::Warning));
    }

    fn replicas_of(group: &api::Group) -> (String, Tone) {
        let Cell { text, tone } = replicas(group);
        (text, tone)
    }
}
