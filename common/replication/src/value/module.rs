//! The values of modules, for their [`Digest`].
//!
//! A module saves a value as a list of fields. Two equal values have the same fields, except for
//! the types that this module knows.

use super::digest::{Digest, hash};
use crate::rdb::parts::Parts;
use crate::rdb::{Kind, ModuleName};

/// A field. All but whole numbers count by their hashes.
#[derive(Debug, Clone, Copy, Hash)]
enum Field {
    Number(u64),
    Float(u64),
    Text(u64),
}

impl Field {
    fn number(&self) -> Option<u64> {
        if let Self::Number(number) = self { Some(*number) } else { None }
    }

    fn is_text(&self) -> bool {
        matches!(self, Self::Text(_))
    }
}

/// A hash of the compaction rules whose source or result a time series is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Compactions(u64);

impl Compactions {
    /// Whether there is no rule.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Adds the rule by which another time series fills this one.
    #[must_use]
    pub fn with_source(self, source: &[u8]) -> Self {
        self.with(Field::Text(hash(source)))
    }

    /// Adds a rule that fills another time series. `buckets` has their duration and alignment.
    #[must_use]
    pub fn with_rule(self, result: &[u8], aggregator: &str, buckets: [u64; 2]) -> Self {
        self.with((Field::Text(hash(result)), aggregator, buckets))
    }

    fn with(self, rule: impl std::hash::Hash) -> Self {
        Self(self.0.wrapping_add(hash(rule)))
    }
}

/// The digest of a module's value. `None` if it has another type, or is damaged.
pub(super) fn digest(kind: Kind, value: &[u8]) -> Option<Digest> {
    const VERSION_BITS: u64 = 1023;
    let mut parts = Parts::new(value);
    let id = parts.number().ok().filter(|_| kind.code == 7)?;
    // Each field follows the number of its type, and 0 ends them.
    let mut fields = Vec::new();
    loop {
        fields.push(match parts.number().ok()? {
            0 => break,
            1 | 2 => Field::Number(parts.number().ok()?),
            code @ (3 | 4) => Field::Float(hash(parts.take(4 * (code - 2)).ok()?)),
            5 => Field::Text(hash(parts.text().ok()?)),
            _ => return None,
        });
    }
    let known = match ModuleName::from_id(id).to_string().as_str() {
        "vectorset" => vector_set(&fields),
        "TSDB-TYPE" => time_series(id & VERSION_BITS, &fields),
        _ => None,
    };
    known.or_else(|| Some(Digest::of_contents((id, fields))))
}

/// A vector set's elements, with their attributes and vectors. Loading changes the order of
/// elements and links, and each server that runs VADD chooses the links at random.
fn vector_set(fields: &[Field]) -> Option<Digest> {
    const HAS_PROJECTION: u64 = 1;
    let flags = fields.get(3)?.number()?;
    let (header, rest) =
        fields.split_at_checked(if flags & HAS_PROJECTION == 0 { 4 } else { 6 })?;
    // An element has some strings, numbers for its links, and one for the scale of its vector.
    let elements = rest.chunk_by(|field, next| field.is_text() || !next.is_text());
    let without_links = |element: &[Field]| {
        hash((&element[..element.partition_point(Field::is_text)], element.last()))
    };
    Some(Digest::of_contents(elements.map(without_links).fold(hash(header), u64::wrapping_add)))
}

/// A time series' settings, labels and samples. A snapshot has its compaction rules too, but DUMP
/// leaves them out (`series_rdb_save` in RedisTimeSeries).
fn time_series(version: u64, fields: &[Field]) -> Option<Digest> {
    const UNCOMPRESSED: u64 = 1;
    // The names of `TS_AGG_TYPES_T`, as TS.INFO shows them.
    const AGGREGATORS: [&str; 14] = [
        "", "MIN", "MAX", "SUM", "AVG", "COUNT", "FIRST", "LAST", "RANGE", "STD.P", "STD.S",
        "VAR.P", "VAR.S", "TWA",
    ];
    // Older versions have fewer settings, and their DUMP has the rules.
    let (settings, rest) = fields.split_at_checked(8).filter(|_| version >= 5)?;
    let (sources, rest) = counted(rest)?;
    let (sources, rest) = rest.split_at_checked(sources)?;
    let (ignored, rest) = rest.split_at_checked(if version < 8 { 0 } else { 2 })?;
    let (labels, rest) = counted(rest)?;
    let (labels, rest) = rest.split_at_checked(labels.checked_mul(2)?)?;
    let (rules, rest) = counted(rest)?;
    // Each rule begins with its only string, and each chunk of samples ends with its only string.
    let mut strings = (0..rest.len()).filter(|at| rest[*at].is_text());
    let mut compactions = sources.iter().fold(Compactions::default(), Compactions::with);
    for at in strings.by_ref().take(rules) {
        let [result, duration, alignment, aggregator] = rest[at..].first_chunk()?;
        let aggregator = AGGREGATORS.get(usize::try_from(aggregator.number()?).ok()?)?;
        compactions =
            compactions.with((result, aggregator, [duration.number()?, alignment.number()?]));
    }
    let first_samples = strings.next()?;
    let header = if settings[3].number()? & UNCOMPRESSED == 0 { 10 } else { 3 };
    let chunks = &rest[first_samples.checked_sub(header)?..];
    let digest = Digest::of_contents((settings, ignored, labels, chunks));
    Some(Digest { compactions: Some(compactions), ..digest })
}

/// The number in the first field, and the other fields.
fn counted(fields: &[Field]) -> Option<(usize, &[Field])> {
    let (count, rest) = fields.split_first()?;
    Some((usize::try_from(count.number()?).ok()?, rest))
}
