//! The slow logs of the servers and the proxies, as one.
//!
//! A server knows how long a request has run, but its client is a proxy. A proxy knows the client,
//! but only the time until the reply. So the two entries of a request are joined.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::slow_log::Entry;
use codis_client::{Value, request};
use codis_conventions::connection;
use codis_conventions::reserved::is_reserved;
use codis_problems::{Notes as _, Reason, problem};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::SlowRequest;
use codis_proto::meta::v1 as pb;
use codis_raft::node::unix_ms;
use futures_util::future::join_all;
use tonic::{Request, Status};

use super::view;
use crate::load;
use crate::server::serving::Serving;

/// How many entries are read of each server, and returned in all.
const OF_SERVER_MAX: usize = 128;
const ENTRIES_MAX: usize = 1000;

/// Both logs have whole seconds, by clocks whose offsets are known to about a second.
const SLACK_S: u64 = 2;

/// The commands whose arguments may be passwords, and how many of their words are shown.
const SECRET: [(&str, usize); 5] =
    [("auth", 1), ("hello", 1), ("migrate", 1), ("acl", 2), ("config", 3)];

/// A server's slow log.
#[derive(Debug, Default)]
struct ServerLog {
    address: String,
    entries: Vec<Entry>,
    /// Its slowlog-log-slower-than, if it is known and the log is on.
    threshold_us: Option<u64>,
    /// It has all slow requests since this time. `None` if it is empty, as after a reset.
    complete_since_s: Option<u64>,
}

pub(super) async fn get(
    serving: &Serving,
    request: Request<api::GetSlowLogRequest>,
) -> Result<api::SlowLog, Status> {
    let links = Arc::clone(&serving.links);
    let read = serving.node.read(move |state| {
        let data = state.data();
        (data.groups.clone(), view::proxies(data, |token| links.seen_briefly(token)).proxies)
    });
    let (groups, proxies) = read.await?;
    let servers = groups.values().flat_map(|group| group.servers.iter().map(move |it| (group, it)));
    let servers = Vec::from_iter(servers);
    let asked =
        Vec::from_iter(servers.iter().map(|(group, it)| of_server(serving, group, it, &proxies)));
    let (mut reply, mut logs) = (api::SlowLog::default(), Vec::new());
    for ((group, server), found) in servers.iter().zip(join_all(asked).await) {
        let (server, group) = (&server.address, group.id);
        match found {
            Ok(log) => logs.push(log),
            Err(reason) => reply.note(problem!(ServerNotRead { server, group, reason })),
        }
    }
    let mut of_proxies = BTreeMap::<String, Vec<Entry>>::new();
    for entry in proxies.iter().flat_map(of_proxy) {
        of_proxies.entry(entry.server.clone()).or_default().push(entry);
    }
    let mut entries = Vec::new();
    for log in logs {
        let own = of_proxies.remove(&log.address).unwrap_or_default();
        entries.extend(joined(log, own));
    }
    entries.extend(of_proxies.into_values().flatten());
    let logged = entries.iter().filter(|entry| entry.run_us.is_some() && !entry.is_bound);
    reply.longest = logged.max_by_key(|entry| entry.run_us).cloned();
    entries.sort_by_key(|it| Reverse((it.unix_time_s, !it.is_bound, it.run_us, it.wait_us)));
    let count = match request.get_ref().count as usize {
        0 => ENTRIES_MAX,
        count => count.min(ENTRIES_MAX),
    };
    reply.omitted = entries.len().saturating_sub(count) as u32;
    entries.truncate(count);
    Ok(api::SlowLog { entries, ..reply })
}

async fn of_server(
    serving: &Serving,
    group: &pb::Group,
    server: &pb::Server,
    proxies: &[api::Proxy],
) -> Result<ServerLog, Reason> {
    let count = OF_SERVER_MAX.to_string();
    let words: [&[&str]; 4] = [
        &["TIME"],
        &["CONFIG", "GET", "slowlog-log-slower-than"],
        &["CONFIG", "GET", "slowlog-max-len"],
        &["SLOWLOG", "GET", &count],
    ];
    let replies = serving.servers.read(&server.address, words.map(request).into()).await;
    let mut replies = replies.map_err(Reason::quote)?.into_iter();
    let mut number = |place: usize| replies.next()?.into_texts().get(place)?.parse::<u64>().ok();
    let (now_s, clock_s, threshold_us, room) = (unix_ms() / 1000, number(0), number(1), number(1));
    let logged = match replies.next() {
        Some(Value::Error(why)) => return Err(Reason::quote(format_args!("SLOWLOG: {why}"))),
        reply => reply.map(Value::into_list).unwrap_or_default(),
    };
    let mut log = ServerLog { address: server.address.clone(), threshold_us, ..Default::default() };
    // A replica also logs what its master has run.
    let master = group.servers.first().filter(|master| master.address != server.address);
    let master_port = master.and_then(|master| master.address.rsplit(':').next());
    let is_full = logged.len() >= OF_SERVER_MAX.min(room.unwrap_or(0) as usize);
    for mut entry in logged.into_iter().filter_map(|value| parsed(value, proxies)) {
        entry.unix_time_s = (entry.unix_time_s + now_s).saturating_sub(clock_s.unwrap_or(now_s));
        // The oldest comes last. A full log may have dropped others of the same second.
        let oldest_s = entry.unix_time_s;
        log.complete_since_s =
            Some(if is_full { oldest_s + SLACK_S } else { oldest_s.saturating_sub(SLACK_S) });
        if entry.client.rsplit(':').next() != master_port {
            log.entries.push(Entry { server: server.address.clone(), ..entry });
        }
    }
    Ok(log)
}

/// An entry of a server's log. Servers before Redis 4.0 name no client.
fn parsed(value: Value, proxies: &[api::Proxy]) -> Option<Entry> {
    let mut parts = value.into_items()?.into_iter();
    let mut number = || u64::try_from(parts.next()?.integer()?).ok();
    let (_id, unix_time_s, run_us) = (number()?, number()?, number());
    let mut args =
        Vec::from_iter(parts.next()?.into_list().into_iter().filter_map(Value::into_bytes));
    // MONITOR has this name for the commands of a script.
    let client = parts.next().map(Value::into_text);
    let client = client.map(|it| if ["", "?:0"].contains(&&*it) { "lua".to_owned() } else { it });
    let [client, name] =
        [client, parts.next().map(Value::into_text)].map(Option::unwrap_or_default);
    let mut entry = Entry { unix_time_s, run_us, ..Entry::default() };
    if let Some(named) = connection::parse(&name) {
        let mut models = proxies.iter().filter_map(|proxy| proxy.model.as_ref());
        let model = models.find(|model| model.token == named.token);
        entry.proxy = model.map_or(client, |model| model.proxy_addr.clone());
    } else {
        (entry.is_own, entry.client, entry.name) = (name.starts_with("codis-"), client, name);
    }
    entry.is_own |= args.iter().any(|arg| is_reserved(arg));
    let is_command =
        |name: &str| args.first().is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    let words = SECRET.iter().find(|(name, _)| is_command(name)).map(|(_, words)| *words);
    args.truncate(words.unwrap_or(if entry.is_own { 1 } else { usize::MAX }));
    Some(Entry { request: load::shown_request(&args), ..entry })
}

/// The entries of a proxy. All their time counts as waiting until they are joined.
fn of_proxy(proxy: &api::Proxy) -> Vec<Entry> {
    let (Some(model), Some(stats)) = (&proxy.model, &proxy.stats) else { return Vec::new() };
    let clock_ms = if stats.clock_unix_ms > 0 { stats.clock_unix_ms } else { proxy.stats_unix_ms };
    let one = |slow: SlowRequest| {
        let ended_ms = slow.unix_time_s * 1000 + 500 + slow.duration_us / 1000;
        Entry {
            unix_time_s: (ended_ms + proxy.stats_unix_ms).saturating_sub(clock_ms) / 1000,
            wait_us: Some(slow.duration_us),
            request: slow.request,
            // A remark on a hot key may follow.
            server: slow.server.split(' ').next().unwrap_or_default().to_owned(),
            proxy: model.proxy_addr.clone(),
            user: slow.user,
            client: slow.client,
            name: slow.name,
            others: slow.others,
            ..Entry::default()
        }
    };
    stats.slow.iter().cloned().map(one).collect()
}

fn command(entry: &Entry) -> String {
    entry.request.split(' ').next().unwrap_or_default().to_ascii_lowercase()
}

/// Whether a server's entry may stem from the request of a proxy's entry.
fn may_stem_from(of_server: &Entry, of_proxy: &Entry) -> bool {
    let is_near = of_server.proxy == of_proxy.proxy
        && of_server.unix_time_s.abs_diff(of_proxy.unix_time_s) <= SLACK_S
        && of_server.run_us <= of_proxy.wait_us;
    is_near && (command(of_proxy) == "exec" || is_same_request(of_server, of_proxy))
}

/// A proxy sends its own text of a script or twin of a function, with more arguments.
fn is_same_request(of_server: &Entry, of_proxy: &Entry) -> bool {
    let are_both = |name| [of_server, of_proxy].iter().all(|it| command(it).starts_with(name));
    let [sent, own] = [of_server, of_proxy].map(|it| Vec::from_iter(load::arguments(&it.request)));
    let is_same_function =
        sent.get(1).zip(own.get(1)).is_some_and(|(sent, own)| sent.ends_with(own));
    // Both logs cut long requests, at different places.
    let is_cut = |word: &&str| word.ends_with("...") || word.starts_with("\"... (");
    let mut rest =
        sent.iter().zip(&own).skip(2).take_while(|(sent, own)| !is_cut(sent) && !is_cut(own));
    of_server.request == of_proxy.request
        || (are_both("eval") || are_both("fcall") && is_same_function)
            && rest.all(|(sent, own)| sent == own)
}

/// Joins only entries that are known to belong together, because a guess would blame a client.
fn joined(mut log: ServerLog, mut of_proxies: Vec<Entry>) -> Vec<Entry> {
    let (mut of_servers, mut all) = (std::mem::take(&mut log.entries), Vec::new());
    // The longest request has the first choice, and transactions the last one.
    of_proxies.sort_by_key(|entry| (command(entry) != "exec", entry.wait_us));
    while let Some(mut entry) = of_proxies.pop() {
        let (mut twins, rest): (Vec<_>, Vec<_>) =
            of_servers.into_iter().partition(|other| may_stem_from(other, &entry));
        of_servers = rest;
        twins.sort_by_key(|twin| Reverse(twin.run_us));
        let is_exec = command(&entry) == "exec";
        let is_rival = |other: &&Entry| {
            twins.first().is_some_and(|twin| may_stem_from(twin, other))
                && (is_exec || command(other) != "exec")
        };
        let open = twins.first().into_iter().flat_map(|_| of_proxies.iter().chain(&all));
        let rivals = Vec::from_iter(open.filter(|it| it.run_us.is_none()).filter(is_rival));
        let are_alike =
            rivals.iter().all(|it| it.client == entry.client && it.request == entry.request);
        // Each of them has been slow by itself.
        let is_known = are_alike || !is_exec && twins.len() > rivals.len();
        let taken = if is_exec { twins.len() } else { twins.len().min(1) };
        let run_us = twins[..taken].iter().filter_map(|twin| twin.run_us).sum::<u64>();
        let wait_us = entry.wait_us.and_then(|all| all.checked_sub(run_us)).filter(|_| is_known);
        if taken > 0 && wait_us.is_some() {
            all.extend(twins.drain(..taken).map(
                |Entry { request, run_us, unix_time_s, .. }| {
                    let request =
                        if is_exec { format!("EXEC: {request}") } else { entry.request.clone() };
                    Entry { request, run_us, wait_us, unix_time_s, ..entry.clone() }
                },
            ));
        } else {
            if twins.is_empty() && !is_exec {
                bound(&mut entry, &log);
            }
            all.push(entry);
        }
        of_servers.extend(twins);
    }
    all.into_iter().chain(of_servers).collect()
}

/// A request that a complete log lacks has run for less than the log's threshold.
fn bound(entry: &mut Entry, log: &ServerLog) {
    let is_complete = log.complete_since_s.is_some_and(|since_s| since_s <= entry.unix_time_s);
    let most_us = log.threshold_us.filter(|most_us| is_complete && Some(*most_us) < entry.wait_us);
    if let Some(most_us) = most_us {
        (entry.run_us, entry.is_bound) = (Some(most_us), true);
        entry.wait_us = entry.wait_us.map(|all| all - most_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(request: &str, run_us: Option<u64>, wait_us: Option<u64>) -> Entry {
        let (request, server, proxy) = (request.into(), "a:1".into(), "p:1".into());
        Entry { unix_time_s: 100, request, server, proxy, run_us, wait_us, ..Entry::default() }
    }

    /// The request and the times of each entry, and its client. Each request has its own one.
    fn join(since_s: Option<u64>, server: &[(&str, u64)], proxy: &[(&str, u64)]) -> Vec<String> {
        let entries = server.iter().map(|(request, us)| entry(request, Some(*us), None)).collect();
        let (address, threshold_us) = ("a:1".into(), Some(10));
        let log = ServerLog { address, entries, threshold_us, complete_since_s: since_s };
        let own = |(client, (request, us)): (char, &(&str, u64))| Entry {
            client: client.into(),
            ..entry(request, None, Some(*us))
        };
        let time = |us: Option<u64>| us.map_or("?".to_owned(), |us| us.to_string());
        let shown = |it: Entry| {
            let sign = if it.is_bound { "<" } else { "" };
            format!("{} {sign}{} {} {}", it.request, time(it.run_us), time(it.wait_us), it.client)
        };
        let mut all = Vec::from_iter(
            joined(log, ('a'..).zip(proxy).map(own).collect()).into_iter().map(shown),
        );
        all.sort();
        all
    }

    #[test]
    fn running_is_told_from_waiting() {
        let server =
            [("EVALSHA 12ab 1 k more", 300), ("KEYS *", 40), ("SORT l", 30), ("DEL big", 20)];
        let proxy = [("EVAL \"a \\\" b\" 1 k", 305), ("GET k", 280), ("KEYS *", 200), ("EXEC", 60)];
        let expected = [
            "EVAL \"a \\\" b\" 1 k 300 5 a",
            "EXEC: DEL big 20 10 d",
            "EXEC: SORT l 30 10 d",
            "GET k <10 270 b",
            "KEYS * 40 160 c",
        ];
        assert_eq!(join(Some(0), &server, &proxy), expected);
    }

    #[test]
    fn no_client_is_blamed_for_the_request_of_another() {
        let proxy = [("EVALSHA ab 1 job:1", 310), ("FCALL f 1 job:5", 305)];
        let expected = [
            "EVALSHA ab 1 job:1 <10 300 a",
            "EVALSHA cd 1 job:5 300 ? ",
            "FCALL f 1 job:5 <10 295 b",
        ];
        assert_eq!(join(Some(0), &[("EVALSHA cd 1 job:5", 300)], &proxy), expected);
        for request in ["EXEC", "HGETALL h"] {
            let found = join(Some(0), &[("HGETALL h", 300)], &[(request, 310), (request, 305)]);
            for line in [
                format!("{request} ? 305 b"),
                format!("{request} ? 310 a"),
                "HGETALL h 300 ? ".into(),
            ] {
                assert!(found.contains(&line), "{found:?}");
            }
        }
    }

    #[test]
    fn a_log_that_may_have_dropped_entries_says_nothing_about_their_time() {
        for since_s in [None, Some(101)] {
            assert_eq!(join(since_s, &[], &[("GET k", 280)]), ["GET k ? 280 a"]);
        }
    }

    #[test]
    fn passwords_and_the_arguments_of_codis_are_left_out() {
        let text = |text: &str| Value::Bytes(text.into());
        for (line, name, shown, is_own) in [
            ("config set requirepass secret", "", "config set requirepass", false),
            ("SET __codis_fence__ 7:seal", "", "SET", true),
            ("RESTORE k 0 value", "codis-mover:3", "RESTORE", true),
            ("GET k", "codis-proxy:a:1:4", "GET k", false),
        ] {
            let mut parts = [1, 2, 3].map(Value::Integer).to_vec();
            parts.extend([
                Value::Array(line.split(' ').map(text).collect()),
                text("c:1"),
                text(name),
            ]);
            let entry = parsed(Value::Array(parts), &[]).expect("it is complete");
            assert_eq!((&*entry.request, entry.is_own), (shown, is_own));
        }
    }
}
