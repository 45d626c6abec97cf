//! Slow requests, and the memory of keys.

use super::estimate;
use super::tables::{bytes, table};
use api::memory_estimate::Usage;
use api::slow_log::Entry;
use codis_conventions::text::count;
use codis_import::printable;
use codis_member::clock::{recent_text, time_text};
use codis_member::load::{self, cut};
use codis_proto::admin::v1 as api;
use codis_service::clock::own_unix_ms;

/// How many characters of a request, and of each argument, are shown in the table.
const REQUEST_CHARS_MAX: usize = 48;
const WORD_CHARS_MAX: usize = 24;

pub(crate) fn slow_log(log: &api::SlowLog) -> String {
    let mut table = table(["time", "ran", "waited", "request", "server", "sent by"]);
    for entry in &log.entries {
        let time = |us: Option<u64>, sign: &str| {
            let sign = if entry.is_bound { sign } else { "" };
            us.map_or_else(|| "?".to_owned(), |us| format!("{sign}{}", super::moves::micros(us)))
        };
        let waited = match entry.run_us {
            Some(_) => time(entry.wait_us, "> "),
            None => format!("up to {}", time(entry.wait_us, "")),
        };
        // The text of a script would hide its keys.
        let words =
            load::arguments(&entry.request).map(|word| cut(word.to_owned(), WORD_CHARS_MAX));
        let mut request = cut(Vec::from_iter(words).join(" "), REQUEST_CHARS_MAX);
        if entry.others > 0 {
            request.push_str(&format!(" (and {} more)", entry.others));
        }
        let (at, ran) =
            (recent_text(entry.unix_time_s * 1000, own_unix_ms()), time(entry.run_us, "< "));
        table.add_row([at, ran, waited, request, entry.server.clone(), sender(entry)]);
    }
    let mut lines = Vec::from_iter(log.longest.iter().map(|entry| {
        let ran = super::moves::micros(entry.run_us.unwrap_or(0));
        let (at, server, by) = (time_text(entry.unix_time_s * 1000), &entry.server, sender(entry));
        format!("the longest ran for {ran} on {server} at {at}, sent by {by}:\n  {}", entry.request)
    }));
    lines.push(if log.entries.is_empty() {
        "no request is logged as slow".to_owned()
    } else {
        table.to_string()
    });
    lines.extend((log.omitted > 0).then(|| format!("and {} older ones: see --count", log.omitted)));
    super::noted(&lines.join("\n"), &log.notes)
}

/// Who has sent a request, as far as that is known.
fn sender(Entry { user, client, name, proxy, is_own, .. }: &Entry) -> String {
    let name = if name.is_empty() { String::new() } else { format!(" ({name})") };
    printable(&match (&**user, &**client) {
        _ if *is_own => "Codis itself".to_owned(),
        (_, "lua") => "a script".to_owned(),
        (_, "") if proxy.is_empty() => "an unknown client".to_owned(),
        (_, "") => format!("a client of proxy {proxy}"),
        _ if proxy.is_empty() => format!("{client}{name}, directly"),
        ("", _) => format!("{client}{name}"),
        _ => format!("{user} at {client}{name}"),
    })
}

/// The `shown` largest patterns, and the sum of each database.
pub(crate) fn key_memory(found: &api::MemoryEstimate, shown: usize) -> String {
    if found.patterns.is_empty() {
        return super::noted("no keys were found", &found.notes);
    }
    let total = found.databases.iter().map(|database| database.bytes).sum::<u64>();
    let percent = |part: u64, all: u64| (100.0 * part as f64 / all.max(1) as f64).round();
    let mut table = table(["db", "pattern", "memory", "share", "keys", "without expiry"]);
    let mut add = |usage: &Usage, pattern: &str| {
        let lasting = percent(usage.lasting_keys, usage.keys);
        // The error of the number of all keys cancels out.
        let own = (usage.lasting_keys_error as f64).powi(2)
            - (usage.keys_error as f64 * lasting / 100.0).powi(2);
        let error = percent(own.max(0.0).sqrt() as u64, usage.keys);
        table.add_row([
            usage.database.to_string(),
            pattern.to_owned(),
            estimate(usage.bytes, Some(usage.bytes_error), bytes),
            format!("{} %", percent(usage.bytes, total)),
            estimate(usage.keys, Some(usage.keys_error), |keys| keys.to_string()),
            if error > 0.0 { format!("{lasting} % ±{error}") } else { format!("{lasting} %") },
        ]);
    };
    found.patterns.iter().take(shown).for_each(|usage| add(usage, &usage.pattern));
    found.databases.iter().for_each(|usage| add(usage, "(all keys)"));
    let mut lines = vec![table.to_string()];
    let more = found.patterns.len().saturating_sub(shown);
    lines.extend((more > 0).then(|| format!("and {more} smaller patterns: see --count")));
    lines.push(format!(
        "An estimate from {} and {}, on {}.",
        count(found.keys_read, "name"),
        count(found.keys_measured, "measured key"),
        count(found.servers.len(), "server"),
    ));
    lines.push(
        "Errors hold 19 times out of 20, unless the sample has missed a few huge keys.".into(),
    );
    lines.push("A key counts for its longest pattern, so * has the rest.".into());
    let [keys, used] = [total, found.used_memory_bytes].map(bytes);
    lines.push(format!("The keys have {keys}. With tables and buffers, these servers use {used}."));
    super::noted(&lines.join("\n"), &found.notes)
}
