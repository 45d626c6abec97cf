//! The slow logs of the servers and the proxies, as one.
//!
//! A server knows how long a request has run, but its client is a proxy. A proxy knows the client,
//! but only the time until the reply. So the two entries of a request are joined.

use std::cmp::Reverse;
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
const OF_SERVER_MAX: &str = "128";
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
    /// It has dropped entries from before this time.
    complete_since_s: u64,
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
    let mut entries = joined(logs, proxies.iter().flat_map(of_proxy).collect());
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
    let words: [&[&str]; 3] = [
        &["TIME"],
        &["CONFIG", "GET", "slowlog-log-slower-than"],
        &["SLOWLOG", "GET", OF_SERVER_MAX],
    ];
    let replies = serving.servers.read(&server.address, words.map(request).into()).await;
    let mut replies = replies.map_err(Reason::quote)?.into_iter();
    let mut number = |place: usize| replies.next()?.into_texts().get(place)?.parse::<u64>().ok();
    let (now_s, clock_s, threshold_us) = (unix_ms() / 1000, number(0), number(1));
    let logged = match replies.next() {
        Some(Value::Error(why)) => return Err(Reason::quote(format_args!("SLOWLOG: {why}"))),
        reply => reply.map(Value::into_list).unwrap_or_default(),
    };
    let mut log = ServerLog { address: server.address.clone(), threshold_us, ..Default::default() };
    // A replica also logs what its master has run.
    let master = group.servers.first().filter(|master| master.address != server.address);
    let master_port = master.and_then(|master| master.address.rsplit(':').next());
    for (id, mut entry) in logged.into_iter().filter_map(|value| parsed(value, proxies)) {
        entry.unix_time_s = (entry.unix_time_s + now_s).saturating_sub(clock_s.unwrap_or(now_s));
        log.complete_since_s = if id == 0 { 0 } else { entry.unix_time_s };
        if entry.client.rsplit(':').next() != master_port {
            log.entries.push(Entry { server: server.address.clone(), ..entry });
        }
    }
    Ok(log)
}

/// An entry of a server's log, with its id. Servers before Redis 4.0 name no client.
fn parsed(value: Value, proxies: &[api::Proxy]) -> Option<(u64, Entry)> {
    let mut parts = value.into_items()?.into_iter();
    let mut number = || u64::try_from(parts.next()?.integer()?).ok();
    let (id, unix_time_s, run_us) = (number()?, number()?, number());
    let mut args =
        Vec::from_iter(parts.next()?.into_list().into_iter().filter_map(Value::into_bytes));
    let [client, name] = [(); 2].map(|()| parts.next().map(Value::into_text).unwrap_or_default());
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
    Some((id, Entry { request: load::shown_request(&args), ..entry }))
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

/// A proxy sends its own text of a script, and a server logs the commands of a transaction.
fn may_be_rewritten(of_server: &Entry, of_proxy: &Entry) -> bool {
    let runs_script = |entry| ["eval", "fcall"].iter().any(|name| command(entry).starts_with(name));
    command(of_proxy) == "exec" || runs_script(of_server) && runs_script(of_proxy)
}

fn joined(mut logs: Vec<ServerLog>, mut of_proxies: Vec<Entry>) -> Vec<Entry> {
    let is_same = |of_server: &Entry, of_proxy: &Entry| of_server.request == of_proxy.request;
    // The longest request has the first choice, because others may have waited for it.
    of_proxies.sort_by_key(|entry| Reverse(entry.wait_us));
    for fits in [is_same, may_be_rewritten] {
        for entry in of_proxies.iter_mut().filter(|entry| entry.run_us.is_none()) {
            let Some(log) = logs.iter_mut().find(|log| log.address == entry.server) else {
                continue;
            };
            let is_twin = |other: &Entry| {
                other.proxy == entry.proxy
                    && other.unix_time_s.abs_diff(entry.unix_time_s) <= SLACK_S
                    && other.run_us <= entry.wait_us
                    && fits(other, entry)
            };
            let twins = log.entries.iter().enumerate().filter(|(_, other)| is_twin(other));
            let Some((place, _)) = twins.max_by_key(|(_, other)| other.run_us) else { continue };
            let twin = log.entries.remove(place);
            if command(entry) == "exec" && command(&twin) != "exec" {
                entry.request = format!("{} (in a transaction)", twin.request);
            }
            entry.wait_us = entry.wait_us.zip(twin.run_us).map(|(all, run)| all - run);
            (entry.run_us, entry.unix_time_s) = (twin.run_us, twin.unix_time_s);
        }
    }
    for entry in of_proxies.iter_mut().filter(|it| it.run_us.is_none() && command(it) != "exec") {
        let log = logs.iter().find(|log| log.address == entry.server);
        let log = log.filter(|log| log.complete_since_s + SLACK_S <= entry.unix_time_s);
        let most_us = log.and_then(|log| log.threshold_us).filter(|it| Some(*it) < entry.wait_us);
        if let Some(most_us) = most_us {
            (entry.run_us, entry.is_bound) = (Some(most_us), true);
            entry.wait_us = entry.wait_us.map(|all| all - most_us);
        }
    }
    of_proxies.into_iter().chain(logs.into_iter().flat_map(|log| log.entries)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(request: &str, run_us: Option<u64>, wait_us: Option<u64>) -> Entry {
        let (request, server, proxy) = (request.into(), "a:1".into(), "p:1".into());
        Entry { unix_time_s: 100, request, server, proxy, run_us, wait_us, ..Entry::default() }
    }

    fn join(complete_since_s: u64, server: &[(&str, u64)], proxy: &[(&str, u64)]) -> Vec<Entry> {
        let entries = server.iter().map(|(request, us)| entry(request, Some(*us), None)).collect();
        let (address, threshold_us) = ("a:1".into(), Some(10));
        let log = ServerLog { address, entries, threshold_us, complete_since_s };
        joined(
            vec![log],
            proxy.iter().map(|(request, us)| entry(request, None, Some(*us))).collect(),
        )
    }

    #[test]
    fn running_is_told_from_waiting() {
        let server = [("EVALSHA 12ab 1 k", 300), ("KEYS *", 40), ("SORT l", 50), ("DEL big", 20)];
        let proxy = [("EVAL text 1 k", 305), ("GET k", 280), ("KEYS *", 200), ("EXEC", 60)];
        let expected = [
            entry("EVAL text 1 k", Some(300), Some(5)),
            Entry { is_bound: true, ..entry("GET k", Some(10), Some(270)) },
            entry("KEYS *", Some(40), Some(160)),
            entry("SORT l (in a transaction)", Some(50), Some(10)),
            entry("DEL big", Some(20), None),
        ];
        assert_eq!(join(0, &server, &proxy), expected);
    }

    #[test]
    fn a_log_that_has_dropped_entries_says_nothing_about_their_time() {
        assert_eq!(join(101, &[], &[("GET k", 280)]), [entry("GET k", None, Some(280))]);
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
            let (_, entry) = parsed(Value::Array(parts), &[]).expect("it is complete");
            assert_eq!((&*entry.request, entry.is_own), (shown, is_own));
        }
    }
}
