//! Combines the replies of several masters.

use super::Part;
use super::scan::is_in;
use crate::cluster_slots::Share;
use crate::engine::core::servers::notes::{is_note, read_note};
use crate::resp::{Protocol, encode, read, write};
use codis_conventions::server_errors::Condition;
use std::collections::{BTreeMap, BTreeSet};

/// The error of LATENCY GRAPH on a server that has no samples of the event.
const NO_SAMPLES: &[u8] = b"-ERR No samples available";

/// How to combine replies. If there is an error among them, it is the result, unless the rule says
/// otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// All did the same: the first reply.
    Alike,
    /// The sum of the numbers.
    Sum,
    /// The minimum of the numbers.
    Least,
    /// All texts, each under its group's number. Groups without samples are left out, unless none
    /// has any.
    Text,
    /// All arrays joined into one.
    List,
    /// All arrays joined into one, without duplicates and without the notes about how many
    /// subscribers shards have.
    Names,
    /// Each master sends two replies. The first has names and numbers, with the same names in the
    /// same order. The second has notes about how many subscribers shards have. The result is the
    /// greatest number for each name, because a shard may be subscribed at several masters, plus
    /// what the notes add.
    Counts,
    /// The maximum of the numbers.
    Most,
    /// The first reply that is not an error, or else a BUSY error.
    Ping,
    /// OK if one of them killed something, otherwise the first reply.
    Kill,
    /// The reply of the master that runs a function, otherwise the first reply.
    Running,
}

impl Rule {
    pub(super) fn merge(self, parts: &[Part], protocol: Protocol) -> Vec<u8> {
        if self == Self::Kill {
            return killed(parts);
        }
        if self == Self::Ping {
            return ponged(parts);
        }
        let is_failure = |part: &&Part| {
            let is_left_out = self == Self::Text && part.reply.starts_with(NO_SAMPLES);
            read::error(&part.reply).is_some() && !is_left_out
        };
        if let Some(failed) = parts.iter().find(is_failure) {
            return failed.reply.clone();
        }
        let merged = match self {
            Self::Alike | Self::Kill | Self::Ping => None,
            Self::Sum => numbers(parts).map(|numbers| number(numbers.iter().sum())),
            Self::Least => numbers(parts).and_then(|all| all.into_iter().min()).map(number),
            Self::Text => texts(parts, protocol),
            Self::List => list(parts),
            Self::Names => names(parts),
            Self::Counts => counts(parts),
            Self::Most => numbers(parts).and_then(|all| all.into_iter().max()).map(number),
            Self::Running => running(parts, protocol),
        };
        merged.unwrap_or_else(|| parts.first().map_or_else(Vec::new, |part| part.reply.clone()))
    }
}

/// Limits a list of shard channels, or of channels with their numbers of subscribers, to a node.
pub(super) fn channels_in(share: Share, reply: Vec<u8>) -> Vec<u8> {
    let Some(elements) = read::elements(&reply).filter(|_| !share.is_all()) else { return reply };
    let mut elements: Vec<&[u8]> = elements.collect();
    match elements.get(1).copied().and_then(read::integer) {
        None => elements.retain(|channel| is_in(share, channel)),
        Some(_) => {
            let of_others =
                elements.as_chunks_mut::<2>().0.iter_mut().filter(|pair| !is_in(share, pair[0]));
            of_others.for_each(|pair| pair[1] = b":0\r\n");
        }
    }
    let mut out = Vec::new();
    write::array(&mut out, elements.len());
    out.extend(elements.concat());
    out
}

fn number(value: i64) -> Vec<u8> {
    encode::integer(value)
}

/// The numbers, if all replies are numbers.
fn numbers(parts: &[Part]) -> Option<Vec<i64>> {
    parts.iter().map(|part| read::integer(&part.reply)).collect()
}

/// SCRIPT KILL and FUNCTION KILL. It is not an error that most masters have nothing to kill.
fn killed(parts: &[Part]) -> Vec<u8> {
    let idle = |part: &&Part| part.reply.starts_with(b"-NOTBUSY");
    let told = parts.iter().find(|part| !idle(part) && read::error(&part.reply).is_some());
    let killed = parts.iter().find(|part| !idle(part));
    let first = told.or(killed).or(parts.first());
    first.map_or_else(Vec::new, |part| part.reply.clone())
}

/// PING while a script keeps a master busy. It is an error only if all masters are busy.
fn ponged(parts: &[Part]) -> Vec<u8> {
    let alive = parts.iter().find(|part| read::error(&part.reply).is_none());
    let busy = parts.iter().find(|part| Condition::of_reply(&part.reply) == Some(Condition::Busy));
    alive.or(busy).map_or_else(|| b"+PONG\r\n".to_vec(), |part| part.reply.clone())
}

fn texts(parts: &[Part], protocol: Protocol) -> Option<Vec<u8>> {
    if parts.len() == 1 {
        return None;
    }
    let mut whole = Vec::new();
    for part in parts.iter().filter(|part| !part.reply.starts_with(NO_SAMPLES)) {
        whole.extend_from_slice(format!("# group {}\n", part.group).as_bytes());
        whole.extend_from_slice(read::text(&part.reply)?);
        if !whole.ends_with(b"\n") {
            whole.push(b'\n');
        }
    }
    if whole.is_empty() {
        return None;
    }
    let mut out = Vec::with_capacity(whole.len() + 32);
    write::verbatim(&mut out, protocol, &whole);
    Some(out)
}

fn list(parts: &[Part]) -> Option<Vec<u8>> {
    let mut elements = Vec::new();
    for part in parts {
        elements.extend(read::elements(&part.reply)?);
    }
    let mut out = Vec::new();
    write::array(&mut out, elements.len());
    elements.iter().for_each(|element| out.extend_from_slice(element));
    Some(out)
}

fn names(parts: &[Part]) -> Option<Vec<u8>> {
    let mut names = BTreeSet::new();
    for part in parts {
        names.extend(read::elements(&part.reply)?);
    }
    names.retain(|name| !read::text(name).is_some_and(is_note));
    let mut out = Vec::new();
    write::array(&mut out, names.len());
    names.iter().for_each(|name| out.extend_from_slice(name));
    Some(out)
}

fn counts<'a>(parts: &'a [Part]) -> Option<Vec<u8>> {
    let elements = |part: &'a Part| Some(read::elements(&part.reply)?.collect::<Vec<&[u8]>>());
    let all: Vec<Vec<&[u8]>> = parts.iter().step_by(2).map(elements).collect::<Option<_>>()?;
    let first = all.first()?;
    // While a slot is about to move, both masters have the same notes about its channels.
    let notes: BTreeSet<&[u8]> =
        parts.iter().skip(1).step_by(2).filter_map(elements).flatten().collect();
    let mut more: BTreeMap<&[u8], i64> = BTreeMap::new();
    for (channel, count) in notes.into_iter().filter_map(|note| read_note(read::text(note)?)) {
        // The server has already counted each shard once.
        *more.entry(channel).or_default() += count as i64 - 1;
    }
    let mut out = Vec::new();
    write::array(&mut out, first.len());
    for (place, name) in first.iter().enumerate().step_by(2) {
        out.extend_from_slice(name);
        let counts = all.iter().map(|elements| read::integer(elements.get(place + 1)?));
        let more = read::text(name).and_then(|name| more.get(name)).copied().unwrap_or(0);
        let most = counts.collect::<Option<Vec<i64>>>()?.into_iter().max().unwrap_or(0);
        write::integer(&mut out, most + more);
    }
    Some(out)
}

/// The reply to FUNCTION STATS. The request was sent on a connection in RESP2.
fn running(parts: &[Part], protocol: Protocol) -> Option<Vec<u8>> {
    let busy = parts.iter().find(|part| runs(&part.reply)).or(parts.first())?;
    match protocol {
        Protocol::Resp2 => Some(busy.reply.clone()),
        Protocol::Resp3 => {
            let mut out = Vec::with_capacity(busy.reply.len());
            map(&busy.reply, &mut out)?;
            Some(out)
        }
    }
}

/// Converts a map from RESP2 to RESP3, including the maps among its values.
fn map(reply: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let elements: Vec<&[u8]> = read::elements(reply)?.collect();
    write::map(out, Protocol::Resp3, elements.len() / 2);
    for pair in elements.as_chunks::<2>().0 {
        out.extend_from_slice(pair[0]);
        match pair[1] {
            b"$-1\r\n" | b"*-1\r\n" => write::null(out, Protocol::Resp3),
            // The value of `command` is an array, not a map.
            array if array[0] == b'*' && read::text(pair[0]) != Some(b"command") => {
                map(array, out)?
            }
            value => out.extend_from_slice(value),
        }
    }
    Some(())
}

/// Whether a reply to FUNCTION STATS names a running function.
fn runs(reply: &[u8]) -> bool {
    const NAME: &[u8] = b"running_script\r\n";
    let Some(at) = memchr::memmem::find(reply, NAME) else { return false };
    let value = &reply[at + NAME.len()..];
    !["$-1\r", "*-1\r", "_\r"].iter().any(|null| value.starts_with(null.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(rule: Rule, replies: &[&str]) -> String {
        let part = |(group, reply): (u16, &&str)| Part { group, reply: reply.as_bytes().to_vec() };
        let parts: Vec<Part> = (1..).zip(replies).map(part).collect();
        String::from_utf8(rule.merge(&parts, Protocol::Resp2)).expect("text")
    }

    #[test]
    fn an_error_from_any_server_is_the_answer() {
        for rule in [Rule::Alike, Rule::Sum, Rule::Least, Rule::Text, Rule::List, Rule::Running] {
            assert_eq!(merged(rule, &[":1\r\n", "-ERR b\r\n", "-ERR c\r\n"]), "-ERR b\r\n");
        }
    }

    #[test]
    fn numbers_are_added_and_compared() {
        assert_eq!(merged(Rule::Sum, &[":1\r\n", ":2\r\n", ":-4\r\n"]), ":-1\r\n");
        assert_eq!(merged(Rule::Least, &[":7\r\n", ":5\r\n", ":6\r\n"]), ":5\r\n");
    }

    #[test]
    fn texts_of_several_groups_are_labelled_and_a_single_one_is_unchanged() {
        assert_eq!(merged(Rule::Text, &["$1\r\na\r\n"]), "$1\r\na\r\n");
        let both = "# group 1\na\n# group 2\nb\n";
        let expected = format!("${}\r\n{both}\r\n", both.len());
        assert_eq!(merged(Rule::Text, &["$1\r\na\r\n", "$2\r\nb\n\r\n"]), expected);
    }

    #[test]
    fn groups_without_samples_are_left_out_of_a_text_unless_none_has_any() {
        let none = "-ERR No samples available for event 'fork'\r\n";
        let text = "# group 2\na\n";
        let expected = format!("${}\r\n{text}\r\n", text.len());
        assert_eq!(merged(Rule::Text, &[none, "$1\r\na\r\n", none]), expected);
        assert_eq!(merged(Rule::Text, &[none, none]), none);
        assert_eq!(merged(Rule::Text, &[none, "-ERR b\r\n"]), "-ERR b\r\n");
    }

    #[test]
    fn arrays_become_one() {
        assert_eq!(
            merged(Rule::List, &["*1\r\n:1\r\n", "*0\r\n", "*1\r\n:2\r\n"]),
            "*2\r\n:1\r\n:2\r\n"
        );
    }

    #[test]
    fn each_name_appears_once_with_its_count_plus_that_of_the_notes() {
        let (a, b) = ("$1\r\na\r\n", "$1\r\nb\r\n");
        let replies = [format!("*2\r\n{a}{b}"), format!("*1\r\n{b}"), "*0\r\n".to_owned()];
        let replies: Vec<&str> = replies.iter().map(String::as_str).collect();
        assert_eq!(merged(Rule::Names, &replies), format!("*2\r\n{a}{b}"));
        let note = "__codis_subscribers__:c:1:a:7:x";
        let notes = format!("*1\r\n${}\r\n{note}\r\n", note.len());
        let replies = [
            format!("*4\r\n{a}:1\r\n{b}:0\r\n"),
            notes.clone(),
            format!("*4\r\n{a}:2\r\n{b}:5\r\n"),
            "*0\r\n".to_owned(),
        ];
        let replies: Vec<&str> = replies.iter().map(String::as_str).collect();
        assert_eq!(merged(Rule::Counts, &replies), format!("*4\r\n{a}:8\r\n{b}:5\r\n"));
        assert_eq!(merged(Rule::Counts, &["*0\r\n"; 4]), "*0\r\n");
        assert_eq!(merged(Rule::Names, &[notes.as_str()]), "*0\r\n");
        assert_eq!(merged(Rule::Most, &[":1\r\n", ":3\r\n", ":2\r\n"]), ":3\r\n");
    }

    #[test]
    fn a_note_that_two_masters_have_is_added_once() {
        let note = "__codis_subscribers__:c:1:a:7:x";
        let notes = format!("*1\r\n${}\r\n{note}\r\n", note.len());
        let counts = "*2\r\n$1\r\na\r\n:1\r\n";
        let sum = "*2\r\n$1\r\na\r\n:7\r\n";
        assert_eq!(merged(Rule::Counts, &[counts, &notes, counts, &notes]), sum);
    }

    #[test]
    fn a_kill_succeeds_if_any_server_had_something_to_kill() {
        let idle = "-NOTBUSY No scripts in execution right now.\r\n";
        assert_eq!(merged(Rule::Kill, &[idle, "+OK\r\n"]), "+OK\r\n");
        assert_eq!(merged(Rule::Kill, &[idle, idle]), idle);
        let never = "-UNKILLABLE it has written\r\n";
        assert_eq!(merged(Rule::Kill, &[idle, "+OK\r\n", never]), never);
    }

    #[test]
    fn a_ping_is_answered_unless_all_masters_are_busy() {
        let (busy, lost) = ("-BUSY Redis is busy running a script.\r\n", "-ERR lost\r\n");
        assert_eq!(merged(Rule::Ping, &[busy, "+PONG\r\n"]), "+PONG\r\n");
        assert_eq!(merged(Rule::Ping, &[lost, busy]), busy);
        assert_eq!(merged(Rule::Ping, &[lost, lost]), "+PONG\r\n");
    }

    #[test]
    fn the_master_that_is_running_a_function_answers_for_all() {
        let idle = "*2\r\n$14\r\nrunning_script\r\n$-1\r\n";
        let busy = "*2\r\n$14\r\nrunning_script\r\n*2\r\n+name\r\n$1\r\nf\r\n";
        assert_eq!(merged(Rule::Running, &[idle, busy]), busy);
        assert_eq!(merged(Rule::Running, &[idle, idle]), idle);
        let part = Part { group: 1, reply: idle.as_bytes().to_vec() };
        let resp3 = Rule::Running.merge(&[part], Protocol::Resp3);
        assert_eq!(resp3, b"%1\r\n$14\r\nrunning_script\r\n_\r\n");
    }
}
