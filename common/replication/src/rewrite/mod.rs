//! Converts values to encodings that other servers support.
//!
//! Servers can read the encodings of older releases, but not those of newer ones. Since Redis 7.4
//! and Valkey 9.0, they cannot read those of each other either. Most encodings differ only in form:
//! a set of Redis 7.2 has the same contents as one of 7.0. [`older`] converts a value to the next
//! older encoding, and returns nothing if none can represent all of it.

mod split;

use crate::payload;
use crate::rdb::parts::{Parts, write_number, write_text};
use crate::rdb::{Damage, Flavour, Kind, reads};
use crate::value::{Element, elements};
use std::borrow::Cow;
use std::ops::Range;

pub use split::SplitStream;

/// Represents "no time to live" in Valkey's hashes.
const NEVER: u64 = u64::MAX;

/// Converts a value to the next older encoding, or to that of the other kind of server. `from` is
/// the kind of server that the value originally came from, so that it is not converted back and
/// forth.
///
/// `None` means that there is no such encoding, or that the value is damaged.
#[must_use]
pub fn older(from: Flavour, kind: Kind, value: &[u8]) -> Option<(Kind, Vec<u8>)> {
    let redis = |code| Kind { code, flavour: Flavour::Redis };
    let lasts =
        || elements(kind, value).is_some_and(|all| all.iter().all(|it| it.expires_at_ms.is_none()));
    let to = match (kind.code, kind.flavour) {
        // A hash keeps its encoding when the last time to live of its fields is gone.
        (22..=25, _) if kind.has_field_times() && lasts() => redis(4),
        (16, _) | (29 | 31, Flavour::Redis) => redis(4),
        (17, _) => redis(5),
        (18, _) => redis(1),
        (20, _) => redis(2),
        (19, _) => redis(15),
        (21, _) => redis(19),
        (26, Flavour::Redis) => redis(21),
        (27, Flavour::Redis) => redis(26),
        (24 | 25, Flavour::Redis) if from == Flavour::Redis => {
            Kind { code: 22, flavour: Flavour::Valkey }
        }
        (22, Flavour::Valkey) if from == Flavour::Valkey => redis(24),
        _ => return None,
    };
    let written = match kind.name() {
        "stream" => stream(value, Shape::of(kind.code), Shape::of(to.code)).ok(),
        _ => encode(to.code, &elements(kind, value)?),
    };
    Some((to, written?))
}

/// Converts a payload of `DUMP` for a server whose own version of RDB is `format`. `None` if no
/// encoding of that server can represent all of it.
#[must_use]
pub fn readable(format: u16, dump: &[u8]) -> Option<Vec<u8>> {
    let (mut kind, value) = payload::open(dump)?;
    let (from, mut value) = (kind.flavour, Cow::Borrowed(value));
    while !reads(format, kind.payload_version()) {
        let (to, converted) = older(from, kind, &value)?;
        (kind, value) = (to, converted.into());
    }
    Some(payload::seal(kind, &value))
}

/// Changes the times at which the fields of a hash expire. `None` if the value has no such fields,
/// or is damaged.
#[must_use]
pub fn with_field_times(
    kind: Kind,
    value: &[u8],
    change: impl Fn(u64) -> u64,
) -> Option<(Kind, Vec<u8>)> {
    let mut fields = kind.has_field_times().then(|| elements(kind, value))??;
    fields.iter_mut().for_each(|field| field.expires_at_ms = field.expires_at_ms.map(&change));
    let to = Kind { code: if kind.flavour == Flavour::Valkey { 22 } else { 24 }, ..kind };
    Some((to, encode(to.code, &fields)?))
}

/// Writes elements as a value of a type that is not packed. 22 is Valkey's.
fn encode(code: u8, elements: &[Element]) -> Option<Vec<u8>> {
    let earliest = elements.iter().filter_map(|element| element.expires_at_ms).min().unwrap_or(0);
    let mut into = if code == 24 { earliest.to_le_bytes().to_vec() } else { Vec::new() };
    write_number(&mut into, elements.len() as u64);
    for Element { name, value, expires_at_ms } in elements {
        if code == 24 {
            write_number(&mut into, expires_at_ms.map_or(0, |at| (at - earliest).wrapping_add(1)));
        }
        write_text(&mut into, name);
        match code {
            1 | 2 => {}
            5 => into.extend(std::str::from_utf8(value).ok()?.parse::<f64>().ok()?.to_le_bytes()),
            _ => write_text(&mut into, value),
        }
        if code == 22 {
            into.extend(expires_at_ms.unwrap_or(NEVER).to_le_bytes());
        }
    }
    Some(into)
}

/// Visits what every release and replica keeps of a stream: its entries, its last id, and its
/// groups with the pending entries of each consumer. `visit_delivery` gets the names of all
/// consumers, and the counts of deliveries. `None` for other types, and if it is damaged.
pub(crate) fn visit_stream(
    kind: Kind,
    value: &[u8],
    mut visit: impl FnMut(&[Vec<u8>]),
    mut visit_delivery: impl FnMut(&[u8]),
) -> Option<()> {
    (kind.name() == "stream").then_some(())?;
    let shape = Shape::of(kind.code);
    let mut parts = Parts::new(value);
    for _ in 0..parts.number().ok()? {
        let from = parts.at;
        parts.pass_text().and_then(|()| parts.pass_text()).ok()?;
        split::additions(b"", &value[from..parts.at])?.iter().for_each(|entry| visit(entry));
    }
    let numbers = |parts: &mut Parts<'_>, count: usize| {
        (0..count)
            .map(|_| Ok(parts.number()?.to_le_bytes().to_vec()))
            .collect::<Result<Vec<_>, _>>()
    };
    let mut groups = || -> Result<(), Damage> {
        visit(&numbers(&mut parts, if shape.has_history { 8 } else { 3 })?[..3]);
        for _ in 0..parts.number()? {
            visit(&[parts.text()?]);
            visit(&numbers(&mut parts, 2 + usize::from(shape.has_history))?[..2]);
            for _ in 0..parts.number()? {
                visit(&[parts.take(16)?.to_vec()]);
                parts.take(8)?;
                visit_delivery(&parts.number()?.to_le_bytes());
            }
            for _ in 0..parts.number()? {
                let consumer = parts.text()?;
                visit_delivery(&consumer);
                parts.take(if shape.has_active_time { 16 } else { 8 })?;
                for _ in 0..parts.number()? {
                    visit(&[consumer.clone(), parts.take(16)?.to_vec()]);
                }
            }
            if shape.has_returned {
                parts.number().and_then(|count| parts.take(count.saturating_mul(16)))?;
            }
        }
        Ok(())
    };
    groups().ok()
}

/// The parts of a stream's encoding that some versions lack.
#[derive(Clone, Copy)]
struct Shape {
    has_history: bool,
    has_active_time: bool,
    has_producers: bool,
    has_returned: bool,
}

impl Shape {
    fn of(code: u8) -> Self {
        Self {
            has_history: code >= 19,
            has_active_time: code >= 21,
            has_producers: code >= 26,
            has_returned: code >= 27,
        }
    }
}

/// Copies a stream without the parts that `to` lacks.
fn stream(value: &[u8], from: Shape, to: Shape) -> Result<Vec<u8>, Damage> {
    const LOST: Damage = Damage("nothing that older servers lack");
    let mut parts = Parts::new(value);
    // The ranges to omit.
    let mut gaps: Vec<Range<usize>> = Vec::new();
    let mut optional = |parts: &mut Parts<'_>,
                        from: bool,
                        to: bool,
                        pass: fn(&mut Parts<'_>) -> Result<(), Damage>| {
        let start = parts.at;
        if from {
            pass(parts)?;
        }
        if from && !to {
            gaps.push(start..parts.at);
        }
        Ok(())
    };
    for _ in 0..parts.number()? {
        parts.pass_text()?;
        parts.pass_text()?;
    }
    (0..3).try_for_each(|_| parts.number().map(|_| ()))?;
    optional(&mut parts, from.has_history, to.has_history, |parts| {
        (0..5).try_for_each(|_| parts.number().map(|_| ()))
    })?;
    for _ in 0..parts.number()? {
        parts.pass_text()?;
        parts.number()?;
        parts.number()?;
        optional(&mut parts, from.has_history, to.has_history, |parts| parts.number().map(|_| ()))?;
        for _ in 0..parts.number()? {
            parts.take(24)?;
            parts.number()?;
        }
        for _ in 0..parts.number()? {
            parts.pass_text()?;
            parts.take(8)?;
            optional(&mut parts, from.has_active_time, to.has_active_time, |parts| {
                parts.take(8).map(drop)
            })?;
            for _ in 0..parts.number()? {
                parts.take(16)?;
            }
        }
        // Older streams cannot represent entries that belong to no consumer.
        optional(&mut parts, from.has_returned, to.has_returned, |parts| {
            match parts.number()? {
                0 => Ok(()),
                _ => Err(LOST),
            }
        })?;
    }
    if from.has_producers && !to.has_producers {
        let start = parts.at;
        parts.number()?;
        parts.number()?;
        // Without these ids, requests that were sent twice would be added twice.
        if parts.number()? > 0 {
            return Err(LOST);
        }
        gaps.push(start..value.len());
    }
    let mut into = Vec::with_capacity(value.len());
    let mut at = 0;
    for gap in gaps {
        into.extend_from_slice(&value[at..gap.start]);
        at = gap.end;
    }
    into.extend_from_slice(&value[at..]);
    Ok(into)
}

#[cfg(test)]
mod tests;
