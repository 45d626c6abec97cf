//! Turns the commands of a replication stream or an append-only file into those of a client.
//!
//! A server logs some commands in a form that it refuses from clients, and others that older
//! servers or a product of several groups cannot run. It logs a command only if its condition was
//! met, so conditions are left out. Moves, imports and restores all replay through this module, and
//! `proxy/tests/cluster/replay` checks it against real servers.

use std::borrow::Cow;
use xxhash_rust::xxh3::Xxh3;

/// A command and its arguments.
pub type Words<'a> = Vec<&'a [u8]>;

/// The commands that have the same effect as a logged one.
#[derive(Debug)]
pub struct Replayed<'a>(Vec<Vec<Cow<'a, [u8]>>>);

impl<'a> Replayed<'a> {
    /// Rewrites a command, if it needs that.
    #[must_use]
    pub fn of(words: Words<'a>) -> Self {
        let borrowed = |words: Words<'a>| words.into_iter().map(Cow::Borrowed).collect();
        let plain = || rewritten(&words).map(|all| all.into_iter().map(borrowed).collect());
        let commands = match words[..] {
            [name, key, ref rest @ ..] if is_any(name, &["XADD", "XTRIM"]) => {
                stream_write(name, key, rest)
            }
            _ => plain(),
        };
        Self(commands.unwrap_or_else(|| vec![borrowed(words)]))
    }

    /// The commands, in their order.
    pub fn commands(&self) -> impl DoubleEndedIterator<Item = Words<'_>> {
        self.0.iter().map(|command| command.iter().map(|word| &word[..]).collect())
    }
}

/// Whether a command may be logged in another form than a client would send to the same server.
#[must_use]
pub fn has_own_form(name: &[u8]) -> bool {
    is_any(name, &["XADD", "XTRIM", "HSETEX", "HPEXPIREAT"])
}

fn is(word: &[u8], wanted: &str) -> bool {
    word.eq_ignore_ascii_case(wanted.as_bytes())
}

fn is_any(word: &[u8], wanted: &[&str]) -> bool {
    wanted.iter().any(|wanted| is(word, wanted))
}

fn number(word: &[u8]) -> Option<usize> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

fn rewritten<'a>(words: &[&'a [u8]]) -> Option<Vec<Words<'a>>> {
    let (name, key, rest) = (words[0], words.get(1).copied()?, words.get(2..)?);
    let one = |name: &'a [u8], rest: &[&'a [u8]]| Some(vec![[&[name, key], rest].concat()]);
    let sets = |pairs: &[&'a [u8]], options: &[&'a [u8]]| {
        Some(pairs.chunks(2).map(|pair| [&[&b"SET"[..]], pair, options].concat()).collect())
    };
    let without = |words: &[&'a [u8]], unwanted: &[&str]| -> Words<'a> {
        words.iter().copied().filter(|word| !is_any(word, unwanted)).collect()
    };
    let after = |word: &str| rest.iter().position(|it| is(it, word)).map(|at| rest.split_at(at));
    // The options, which Redis 8 also accepts behind the fields; and FIELDS with the fields.
    let with_fields = |words_each: usize| {
        let (before, tail) = after("FIELDS")?;
        let length = number(tail.get(1)?)?.checked_mul(words_each)?.checked_add(2)?;
        let (fields, behind) = tail.split_at_checked(length)?;
        Some(([before, behind].concat(), fields))
    };
    match &name.to_ascii_uppercase()[..] {
        // It only caches the count.
        b"PFCOUNT" => Some(Vec::new()),
        b"DEL" | b"UNLINK" => Some(words[1..].iter().map(|key| vec![name, *key]).collect()),
        b"MSET" | b"MSETNX" => sets(&words[1..], &[]),
        b"MSETEX" => {
            let (pairs, options) = rest.split_at_checked(number(key)?.checked_mul(2)?)?;
            sets(pairs, &without(options, &["NX", "XX"]))
        }
        b"SET" => {
            let is_condition = |word: &&[u8]| is_any(word, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]);
            let at = 1 + rest.get(1..)?.iter().position(is_condition)?;
            one(name, &[&rest[..at], rest.get(at + 2..)?].concat())
        }
        b"GEORADIUS" => geosearch(key, b"FROMLONLAT", rest.split_at_checked(2)?),
        b"GEORADIUSBYMEMBER" => geosearch(key, b"FROMMEMBER", rest.split_at_checked(1)?),
        b"RESTORE-ASKING" => one(b"RESTORE", rest),
        b"HGETDEL" => one(b"HDEL", with_fields(1)?.1.get(2..)?),
        b"HPEXPIREAT" => {
            with_fields(1).and_then(|(options, all)| one(name, &[&options, all].concat()))
        }
        b"HSETEX" => {
            let (options, fields) = with_fields(2)?;
            match &without(&options, &["NX", "XX", "FNX", "FXX"])[..] {
                [] => one(b"HSET", fields.get(2..)?),
                options => one(name, &[options, fields].concat()),
            }
        }
        // KEEPREF is what servers have always done.
        b"XDELEX" => match after("IDS")? {
            (options, ids) if without(options, &["KEEPREF"]).is_empty() => {
                one(b"XDEL", ids.get(2..)?)
            }
            _ => None,
        },
        _ => None,
    }
}

/// XADD or XTRIM. A server logs an approximate trim as an exact one, but keeps its LIMIT, which
/// clients may give only with `~`. It accepts IDMP with an entry's id only from its master or its
/// file, so the producer's id is recorded separately, before a trim can remove the entry.
fn stream_write<'a>(
    name: &'a [u8],
    key: &'a [u8],
    mut rest: &[&'a [u8]],
) -> Option<Vec<Vec<Cow<'a, [u8]>>>> {
    let (mut trim, mut others, mut producer) = (Words::new(), Words::new(), None);
    while let Some(option) = rest.first() {
        match &option.to_ascii_uppercase()[..] {
            b"KEEPREF" => _ = rest.split_off(..1)?,
            b"IDMPAUTO" => producer = Some(&rest.split_off(..2)?[1..]),
            b"IDMP" => producer = Some(&rest.split_off(..3)?[1..]),
            b"NOMKSTREAM" => others.extend(rest.split_off(..1)?),
            b"DELREF" | b"ACKED" => trim.extend(rest.split_off(..1)?),
            b"MAXLEN" | b"MINID" => {
                let length = 2 + usize::from(is_any(rest.get(1)?, &["=", "~"]));
                trim.splice(..0, rest.split_off(..length)?.iter().copied());
            }
            b"LIMIT" => trim.extend(rest.split_off(..2)?),
            _ => break,
        }
    }
    if let Some(at) = trim.windows(2).position(|it| is(it[0], "LIMIT")).filter(|_| trim[1] != b"~")
    {
        trim.drain(at..at + 2);
    }
    let command = |parts: &[&[&'a [u8]]]| parts.concat().into_iter().map(Cow::Borrowed).collect();
    let Some((producer, (id, pairs))) = producer.zip(rest.split_first()) else {
        return Some(vec![command(&[&[name, key], &others, &trim, rest])]);
    };
    // Redis 8.8 also logs a duplicate, which adds nothing and gets no id.
    if *id == b"*" {
        return Some(Vec::new());
    }
    let mut record: Vec<Cow<'_, [u8]>> = command(&[&[b"XIDMPRECORD", key], producer]);
    record.extend((producer.len() == 1).then(|| id_of_contents(pairs).into()));
    record.push(Cow::Borrowed(id));
    let is_trimmed = trim.first().is_some_and(|word| is_any(word, &["MAXLEN", "MINID"]));
    let trim = is_trimmed.then(|| command(&[&[b"XTRIM", key], &trim]));
    Some([command(&[&[name, key], &others, rest]), record].into_iter().chain(trim).collect())
}

/// The id that IDMPAUTO gives an entry. It does not depend on the order of the fields.
fn id_of_contents(pairs: &[&[u8]]) -> Vec<u8> {
    let (mut sums, mut xors) = ([0_u64; 2], [0_u64; 2]);
    for [field, value] in pairs.as_chunks().0 {
        let mut hasher = Xxh3::new();
        [field, &(field.len() as u64).to_le_bytes()[..], value]
            .iter()
            .for_each(|it| hasher.update(it));
        let hash = hasher.digest128();
        for (half, bits) in [hash as u64, (hash >> 64) as u64].into_iter().enumerate() {
            (sums[half], xors[half]) = (sums[half].wrapping_add(bits), xors[half] ^ bits);
        }
    }
    [0, 1].map(|half| (sums[half] ^ xors[1 - half].rotate_left(1)).to_le_bytes()).concat()
}

/// GEORADIUS with STORE as GEOSEARCHSTORE, which a proxy runs over several servers.
fn geosearch<'a>(
    key: &'a [u8],
    from: &'a [u8],
    (center, rest): (&[&'a [u8]], &[&'a [u8]]),
) -> Option<Vec<Words<'a>>> {
    let at = 2 + rest.get(2..)?.iter().position(|word| is_any(word, &["STORE", "STOREDIST"]))?;
    let (to, after) = rest[at + 1..].split_first()?;
    let distances = &rest[at..at + usize::from(is(rest[at], "STOREDIST"))];
    Some(vec![
        [
            &[b"GEOSEARCHSTORE", *to, key, from],
            center,
            &[b"BYRADIUS"],
            &rest[..at],
            after,
            distances,
        ]
        .concat(),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_and_wider_commands_become_plain_ones() {
        for (line, expected) in [
            ("MSETEX 2 a 1 b 2 NX PXAT 5", "SET a 1 PXAT 5; SET b 2 PXAT 5"),
            ("msetnx a 1 b 2", "SET a 1; SET b 2"),
            ("UNLINK a b", "UNLINK a; UNLINK b"),
            ("SET a IFEQ IFNE 1 KEEPTTL", "SET a IFEQ KEEPTTL"),
            ("SET a IFEQ", "SET a IFEQ"),
            ("HGETDEL h FIELDS 2 f g", "HDEL h f g"),
            ("HSETEX h FNX FIELDS 1 f NX", "HSET h f NX"),
            ("HSETEX h FXX KEEPTTL FIELDS 1 f 1", "HSETEX h KEEPTTL FIELDS 1 f 1"),
            ("XDELEX s KEEPREF IDS 1 1-1", "XDEL s 1-1"),
            ("XDELEX s DELREF IDS 1 1-1", "XDELEX s DELREF IDS 1 1-1"),
            ("XADD s MINID = 1-0 KEEPREF 1-1 a b", "XADD s MINID = 1-0 1-1 a b"),
            ("XADD s IDMP p-1 i 1-1 a b", "XADD s 1-1 a b; XIDMPRECORD s p-1 i 1-1"),
            (
                "XADD s IDMP p i MAXLEN 0 1-1 a b",
                "XADD s 1-1 a b; XIDMPRECORD s p i 1-1; XTRIM s MAXLEN 0",
            ),
            ("XADD s IDMP p i * a b", ""),
            ("XADD s MAXLEN = 5 LIMIT 9 1-1 a b", "XADD s MAXLEN = 5 1-1 a b"),
            ("XTRIM s LIMIT 9 ACKED MINID ~ 5", "XTRIM s MINID ~ 5 LIMIT 9 ACKED"),
            ("HSETEX h FIELDS 1 f v FXX PXAT 5", "HSETEX h PXAT 5 FIELDS 1 f v"),
            ("HPEXPIREAT h 5 FIELDS 1 f GT", "HPEXPIREAT h 5 GT FIELDS 1 f"),
            ("XADD s 1-1 KEEPREF b", "XADD s 1-1 KEEPREF b"),
            (
                "GEORADIUS g 1 2 3 km STOREDIST d COUNT 4",
                "GEOSEARCHSTORE d g FROMLONLAT 1 2 BYRADIUS 3 km COUNT 4 STOREDIST",
            ),
            ("XTRIM s MAXLEN LIMIT", "XTRIM s MAXLEN LIMIT"),
            ("MSETEX 9 a 1", "MSETEX 9 a 1"),
            ("PING", "PING"),
        ] {
            let replayed = Replayed::of(line.split(' ').map(str::as_bytes).collect());
            let lines: Vec<Vec<u8>> = replayed.commands().map(|words| words.join(&b' ')).collect();
            assert_eq!(lines.join(&b"; "[..]).escape_ascii().to_string(), expected);
        }
    }

    #[test]
    fn the_id_of_idmpauto_is_that_of_redis_8_8() {
        let pairs: [&[u8]; 4] = [b"sensor", b"kitchen-01", b"temperature", b"21.5"];
        assert_eq!(
            id_of_contents(&pairs),
            0x785d_fc6f_7424_a0f4_b159_9df0_54a9_550a_u128.to_be_bytes()
        );
    }
}
