//! Converts values for a target that cannot read the format of the source, and finds the types
//! that such a target lacks.

use std::collections::BTreeSet;

use codis_client::{Connection, Net, Request, Value, request};
use codis_conventions::info::{keyspace, part};
use codis_conventions::reserved::MOVER_KEY;
use codis_problems::Reason;
use codis_replication::rdb::reads;
use codis_replication::{payload, rewrite};

use super::link::{self, CALL_MAX, Link};
use super::names::shown;
use super::trouble::{Trouble, unfit};
use super::walk::{Page, Walk};
use super::weigh::{MEASURE_MAX, SAMPLE_KEYS, size_requests, sizes};
use crate::server::versions::listed_format;

/// The format of Redis 4.0.
const REDIS_4: u16 = 8;

/// The format of Redis 7.0. Older servers do not count the entries of streams, and some exit if
/// they get the value of a module that they lack.
const REDIS_7: u16 = 10;

/// The types that every server has, as TYPE names them.
const COMMON_TYPES: [&str; 7] = ["none", "string", "list", "set", "zset", "hash", "stream"];

/// A plan reads no larger value.
const TRIAL_BYTES_MAX: u64 = 1 << 20;

/// The target's version of RDB, if it cannot read that of the source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Converter(Option<u16>);

/// The version of RDB that a server writes; `None` if that is unknown.
async fn format<C: Connection>(link: &mut Link<C>) -> Result<Option<u16>, Trouble> {
    for question in [["DUMP", MOVER_KEY], ["FUNCTION", "DUMP"]] {
        if let Some(Value::Bytes(dump)) =
            link.ask(vec![(0, request(&question))], CALL_MAX).await?.pop()
        {
            return Ok(payload::version(&dump));
        }
    }
    Ok(link.release.as_ref().and_then(|(vendor, version)| listed_format(vendor, version)))
}

impl Converter {
    pub(super) async fn between<C: Connection>(
        source: &mut Link<C>,
        target: &mut Link<C>,
    ) -> Result<Self, Trouble> {
        if source.release == target.release {
            return Ok(Self(None));
        }
        let both = format(target).await?.zip(format(source).await?);
        Ok(Self(both.filter(|(own, other)| !reads(*own, *other)).map(|(own, _)| own)))
    }

    pub(super) fn is_needed(self) -> bool {
        self.0.is_some()
    }

    /// Whether the target survives the value of a module that it lacks.
    pub(super) fn may_get_modules(self) -> bool {
        self.0.is_none_or(|format| format >= REDIS_7)
    }

    /// Changes a write to one that the target understands. `false` if there is none.
    fn convert(self, write: &mut Request) -> bool {
        let Some(format) = self.0 else { return true };
        let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        match &mut write[..] {
            [name, _, _, dump, ..] if name == b"RESTORE" => {
                let is_module =
                    payload::open(dump).is_some_and(|(kind, _)| kind.name() == "module");
                let is_safe = !is_module || self.may_get_modules();
                let Some(new) = rewrite::readable(format, dump).filter(|_| is_safe) else {
                    return false;
                };
                *dump = new;
            }
            _ if format >= REDIS_7 => {}
            [name, ..] if is(name, "XSETID") => write.truncate(3),
            [name, ..] if is(name, "XGROUP") => {
                if let Some(at) = (5..write.len()).find(|at| is(&write[*at], "ENTRIESREAD")) {
                    write.drain(at..write.len().min(at + 2));
                }
            }
            _ => {}
        }
        true
    }

    /// Converts writes for `target`.
    pub(super) fn apply<C: Connection>(
        self,
        target: &Link<C>,
        writes: &mut [(u32, Request)],
    ) -> Result<(), Trouble> {
        for (_, write) in writes {
            if !self.convert(write) {
                let kind = payload::open(&write[3]).map_or("unknown", |(kind, _)| kind.name());
                return Err(unfit!(target, ValueUnsupported { key: shown(&write[1]), kind }));
            }
        }
        Ok(())
    }
}

/// A type in a sample of the source's keys that the target lacks, if it cannot read their format.
pub(crate) async fn lacking_type<N: Net>(
    net: &N,
    [source, target]: [&str; 2],
    password: &str,
) -> Result<Option<String>, Reason> {
    let source = &mut link::visit(net, source, password).await?;
    let target = &mut link::visit(net, target, password).await?;
    let converter = Converter::between(source, target).await?;
    match converter.0 {
        None => return Ok(None),
        // The servers of Codis 3.2 cannot read any large sorted set of a newer one.
        Some(..REDIS_4) => return Ok(Some("zset".to_owned())),
        Some(_) => {}
    }
    let info = source.all_well(vec![request(&["INFO", "keyspace"])]).await?.pop();
    let has_times = |(_, counts)| {
        let of = |name| part(counts, name).is_some_and(|count| count != "0");
        of("subexpiry") || of("keys_with_volatile_items")
    };
    if !target.abilities.field_ttl
        && keyspace(&info.map(Value::into_text).unwrap_or_default()).any(has_times)
    {
        return Ok(Some("hash with HEXPIRE".to_owned()));
    }
    let mut known = BTreeSet::from(COMMON_TYPES.map(str::to_owned));
    let (mut walk, mut seen) = (Walk::begin(source).await?, 0);
    while let Some(current) = walk.database() {
        let Page { database, keys } = walk.next(source).await?.unwrap_or_default();
        let types = keys.iter().map(|key| (database, vec![b"TYPE".to_vec(), key.clone()]));
        let types = source.ask(types.collect(), MEASURE_MAX).await?;
        seen += keys.len();
        for (key, kind) in keys.into_iter().zip(types.iter().filter_map(Value::text)) {
            if known.contains(kind) {
                continue;
            }
            match accepts((source, target), converter, Page { database, keys: vec![key] }).await? {
                Some(true) => _ = known.insert(kind.to_owned()),
                Some(false) => return Ok(Some(kind.to_owned())),
                None => {}
            }
        }
        if walk.database() != Some(current) {
            seen = 0;
        } else if seen >= SAMPLE_KEYS {
            walk.skip();
            seen = 0;
        }
    }
    Ok(None)
}

/// Whether the target loads the value of one key. `None` if that is not tried.
async fn accepts<C: Connection>(
    (source, target): (&mut Link<C>, &mut Link<C>),
    converter: Converter,
    page: Page,
) -> Result<Option<bool>, Trouble> {
    let size = source.ask(size_requests(source.abilities, &page), MEASURE_MAX).await?;
    if sizes(source, size)?.pop().flatten().is_none_or(|bytes| bytes > TRIAL_BYTES_MAX) {
        return Ok(None);
    }
    let dump = vec![(page.database, [request(&["DUMP"]), page.keys].concat())];
    let Some(Value::Bytes(dump)) = source.ask(dump, MEASURE_MAX).await?.pop() else {
        return Ok(None);
    };
    // It has expired, so the server keeps nothing.
    let mut restore =
        [request(&["RESTORE", "__codis_trial__", "1"]), vec![dump, b"ABSTTL".to_vec()]].concat();
    if !converter.convert(&mut restore) {
        return Ok(Some(false));
    }
    let answer = target.ask(vec![(0, restore)], MEASURE_MAX).await?.pop();
    Ok(Some(!matches!(answer, Some(Value::Error(why)) if payload::is_unreadable(&why))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_before_redis_7_get_no_counters_of_streams() {
        let words = |line: &str| request(&Vec::from_iter(line.split(' ')));
        for (line, old) in [
            (
                "XGROUP CREATE s ENTRIESREAD 0 ENTRIESREAD 4 MKSTREAM",
                "XGROUP CREATE s ENTRIESREAD 0 MKSTREAM",
            ),
            ("XSETID s 5-0 ENTRIESADDED 7", "XSETID s 5-0"),
        ] {
            for (format, expected) in [(9, old), (REDIS_7, line)] {
                let mut write = words(line);
                assert!(Converter(Some(format)).convert(&mut write));
                assert_eq!(write, words(expected));
            }
        }
    }
}
