//! HSCAN, SSCAN and ZSCAN: a walk over one key that survives a change of server.
//!
//! A server's cursor is a place in a hash table, and each process has its own hash seed. So the
//! client's cursor also names the process, by a [tag](super::tags) above the server's bits. Any
//! proxy can check it. If another process answers, the client gets a cursor that starts the walk
//! again. Redis allows an element to be returned more than once.
//!
//! | form | high bits | low bits |
//! |---|---|---|
//! | short | a 1, and a tag of 12 bits | 18 bits: the bucket before the server's cursor |
//! | restart | a 1, and the lowest level of the next tag | 18 zeros |
//! | long | a tag of 15 bits | 32 bits: the server's cursor |
//!
//! The [checks of scripts](crate::lua) use the long form, with a tag of the last level.
//!
//! Any other cursor is passed on unchecked, because it comes from code without checks. Such code
//! passes our cursors on whole, and servers ignore the bits above their table's size. A large table
//! does not ignore the tag of the short form, and takes it for a place further on. That is why this
//! form names the bucket before.

use super::tags::{LEVELS, Tags, tag_of};
use crate::command::{CommandId, ids};
use crate::engine::core::{Call, Core, Destination, Flow, Kind, State, is_reserved};
use crate::ids::BackendId;
use crate::resp::request::strict_integer;
use crate::resp::{Request, encode, read, write};
use crate::topology::Process;

/// All cursors are below this number, because Lua 5.1 and LuaJIT print numbers with 14 digits.
pub(crate) const CURSOR_END: u64 = 100_000_000_000_000;

/// The cursors of small tables have this many bits, because some clients have no larger integers.
pub(crate) const SHORT_CURSOR_BITS: u32 = 31;

/// The highest bit of the short form. Alone, it is the start of a walk at the master.
const SHORT: u64 = 1 << (SHORT_CURSOR_BITS - 1);

const SHORT_SERVER_BITS: u32 = 18;
const SHORT_TAG_BITS: u32 = SHORT_CURSOR_BITS - 1 - SHORT_SERVER_BITS;
const LONG_SERVER_BITS: u32 = 32;

/// The tag of a script that is sent before the handshake. The next call starts its iteration again.
const UNKNOWN: u32 = 1;

/// The index of the cursor among the arguments.
const CURSOR: usize = 2;

/// The process that a cursor names. Bytes, so that it fits into [`Kind`]: see [`Tag::form`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tag([u8; 3]);

/// What a [`Tag`] holds.
enum Form {
    Unchecked,
    /// A walk that starts again, with a tag of this level or a higher one.
    Restart(usize),
    Checked(u32),
}

/// How a walk goes on at a process, and the lowest level of its next tag. The level never falls
/// while the process stays, or two proxies that know different processes would restart it for ever.
#[derive(Clone, Copy)]
enum Verdict {
    Continue(usize),
    Restart(usize),
}

impl Tag {
    fn new(bits: u64, is_restart: bool) -> Self {
        let [low, middle, high, ..] = (bits << 1 | u64::from(is_restart)).to_le_bytes();
        Self([low, middle, high])
    }

    fn form(self) -> Form {
        let [low, middle, high] = self.0;
        match (u32::from_le_bytes([low, middle, high, 0]) >> 1, low & 1 == 1) {
            (level, true) => Form::Restart(level as usize),
            (0, false) => Form::Unchecked,
            (bits, false) => Form::Checked(bits),
        }
    }

    /// Whether a cursor with this tag can be continued at a process.
    fn check(self, process: Process, tags: &Tags) -> Verdict {
        match self.form() {
            Form::Unchecked => Verdict::Continue(0),
            Form::Restart(level) => Verdict::Continue(level),
            Form::Checked(bits) => match (0..LEVELS).find(|it| tag_of(process, *it) == bits) {
                None => Verdict::Restart(0),
                Some(level) => match tags.level_of(process, level) {
                    same if same == level => Verdict::Continue(level),
                    higher => Verdict::Restart(higher),
                },
            },
        }
    }
}

/// The bucket that is `steps` after another one, in a table that just fits the short form. Servers
/// count in the high bits first.
fn step(bucket: u64, steps: i32) -> u64 {
    let counted = (bucket as u32).reverse_bits();
    counted.wrapping_add_signed(steps << (32 - SHORT_SERVER_BITS)).reverse_bits().into()
}

/// The tag of a client's cursor, and the server's cursor.
fn decode(cursor: u64) -> (Tag, u64) {
    match cursor.checked_sub(SHORT).filter(|rest| *rest < SHORT) {
        Some(rest) if rest >> SHORT_SERVER_BITS < LEVELS as u64 => {
            (Tag::new(rest >> SHORT_SERVER_BITS, true), 0)
        }
        Some(rest) => {
            let bucket = step(rest % (1 << SHORT_SERVER_BITS), 1);
            (Tag::new(rest >> SHORT_SERVER_BITS, false), bucket)
        }
        None => (Tag::new(cursor >> LONG_SERVER_BITS, false), cursor % (1 << LONG_SERVER_BITS)),
    }
}

/// The client's cursor for that of a server.
fn encode(server: u32, verdict: Verdict, process: Process, tags: &Tags) -> u64 {
    let tag = match verdict {
        Verdict::Restart(level) => return SHORT | (level as u64) << SHORT_SERVER_BITS,
        Verdict::Continue(_) if server == 0 => return 0,
        Verdict::Continue(lowest) => tag_of(process, tags.level_of(process, lowest)),
    };
    if server >> SHORT_SERVER_BITS == 0 && tag >> SHORT_TAG_BITS == 0 {
        SHORT | u64::from(tag) << SHORT_SERVER_BITS | step(server.into(), -1)
    } else {
        u64::from(tag) << LONG_SERVER_BITS | u64::from(server)
    }
}

pub(crate) fn is_walk(id: CommandId) -> bool {
    matches!(id, ids::HSCAN | ids::SSCAN | ids::ZSCAN)
}

/// The tags of those arguments of a script that look like its cursors.
pub(super) fn tags_of_script(request: &Request<'_>) -> impl Iterator<Item = u32> {
    let lowest = u64::from(tag_of(Process(0), LEVELS - 1)) << LONG_SERVER_BITS;
    let numbers = (3..request.len()).filter_map(|at| strict_integer(request.arg(at)));
    let cursors = numbers.filter(move |it| (lowest as i64..CURSOR_END as i64).contains(it));
    cursors.map(|cursor| (cursor >> LONG_SERVER_BITS) as u32)
}

/// The tag of a request's cursor, and the request's arguments with the server's own cursor.
pub(crate) fn untagged(request: &Request<'_>) -> (Tag, Vec<Vec<u8>>) {
    let mut words: Vec<Vec<u8>> = (0..request.len()).map(|at| request.arg(at).to_vec()).collect();
    let issued = 0..CURSOR_END as i64;
    let cursor = strict_integer(request.arg(CURSOR)).filter(|it| issued.contains(it));
    let Some(cursor) = cursor else { return (Tag::new(0, false), words) };
    let (tag, server) = decode(cursor as u64);
    words[CURSOR] = server.to_string().into_bytes();
    (tag, words)
}

fn tagged(reply: &[u8], asked: Tag, process: Process, tags: &Tags) -> Vec<u8> {
    let page = read::elements(reply).and_then(|mut parts| {
        let next: u64 = str::from_utf8(read::text(parts.next()?)?).ok()?.parse().ok()?;
        Some((next, parts.next()?))
    });
    let Some((next, elements)) = page else { return reply.to_vec() };
    let Ok(next) = u32::try_from(next) else { return encode::error(CURSOR_TOO_LARGE) };
    let cursor = encode(next, asked.check(process, tags), process, tags);
    let mut out = Vec::with_capacity(reply.len() + 16);
    write::array(&mut out, 2);
    write::bulk(&mut out, cursor.to_string().as_bytes());
    out.extend_from_slice(elements);
    out
}

pub(crate) const CURSOR_TOO_LARGE: &str =
    "ERR the cursor of the server does not fit into the proxy's: it has more than 32 bits";

impl Core {
    /// The client's reply, if `process` has answered a request whose cursor had the tag `asked`.
    pub(crate) fn tag_cursor(&self, reply: &[u8], asked: Tag, process: Process) -> Vec<u8> {
        tagged(reply, asked, process, &self.tags)
    }

    /// The tag for the cursors of a script.
    pub(crate) fn tag_for_scripts(&self, backend: BackendId) -> u32 {
        let target = &self.backends[backend];
        if target.state == State::Ready { tag_of(target.process, LEVELS - 1) } else { UNKNOWN }
    }

    /// Whether a call of a script seems to have the cursor of another server than this one.
    pub(super) fn has_foreign_cursor(&self, request: &Request<'_>, backend: BackendId) -> bool {
        tags_of_script(request).any(|tag| tag != self.tag_for_scripts(backend))
    }

    /// Runs HSCAN, SSCAN or ZSCAN.
    pub(crate) fn walk(&mut self, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        if is_reserved(request.arg(1)) {
            return self.refuse_reserved(session, id);
        }
        let (tag, words) = untagged(request);
        let target = &self.sessions[session];
        let (slot, lane) = (self.routes.slot(target.database, request.arg(1)), target.lane());
        let mut destination = self.route(slot, lane, self.may_read_replicas(session, true));
        // Proxies may choose different replicas. A walk that went back and forth between them would
        // never end, so it starts again at the master.
        if let Destination::To(backend) = destination
            && let verdict = tag.check(self.backends[backend].process, &self.tags)
            && matches!((tag.form(), verdict), (Form::Restart(_), _) | (_, Verdict::Restart(_)))
        {
            destination = self.route(slot, lane, false);
        }
        let backend = match destination {
            Destination::To(backend) => backend,
            Destination::Nowhere(reason) => return self.no_route(session, id, slot, reason),
        };
        let (bytes, args) = encode::request_with_args(&words);
        let call = Call { request: &Request::new(&bytes, &args), ..call };
        self.send_as(call, backend, |kind| match kind {
            Kind::Reply { session, sequence } => Kind::Walk { session, sequence, tag },
            silent => silent,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tags::tests::twin;
    use super::*;
    use proptest::prelude::*;

    fn page(cursor: u64) -> Vec<u8> {
        let cursor = cursor.to_string();
        format!("*2\r\n${}\r\n{cursor}\r\n*1\r\n$1\r\ne\r\n", cursor.len()).into_bytes()
    }

    /// The cursor that a client gets for the server's `next`, if it has asked with `tag`.
    fn answer(next: u64, tag: Tag, process: u32) -> u64 {
        answer_knowing(next, tag, Process(process), &Tags::default())
    }

    fn answer_knowing(next: u64, tag: Tag, process: Process, tags: &Tags) -> u64 {
        let reply = tagged(&page(next), tag, process, tags);
        let cursor = read::elements(&reply).and_then(|mut all| read::text(all.next()?));
        cursor.and_then(strict_integer).expect("a cursor") as u64
    }

    /// The tag of a client's cursor, and the cursor that the server gets.
    fn ask(cursor: u64) -> (Tag, u64) {
        let cursor = cursor.to_string();
        let (bytes, args) = encode::request_with_args(&[b"HSCAN", &b"h"[..], cursor.as_bytes()]);
        let (tag, words) = untagged(&Request::new(&bytes, &args));
        (tag, strict_integer(&words[CURSOR]).expect("a cursor") as u64)
    }

    fn servers() -> impl Strategy<Value = u64> {
        (0_u64..1 << 32, 0..32_u32).prop_map(|(server, less)| (server >> less).max(1))
    }

    proptest! {
        #[test]
        fn a_cursor_has_14_digits_at_most_and_leads_back_to_the_servers(
            process: u32,
            server in servers(),
        ) {
            let cursor = answer(server, ask(0).0, process);
            prop_assert!(cursor < 100_000_000_000_000 && (server >= 1 << 18 || cursor < 1 << 31));
            let (tag, sent) = ask(cursor);
            prop_assert_eq!((sent, answer(0, tag, process)), (server, 0));
            let (restart, sent) = ask(answer(0, tag, process ^ 1));
            prop_assert!(matches!(restart.form(), Form::Restart(0)) && sent == 0);
            prop_assert_eq!(answer(server, restart, process), cursor);
        }

        #[test]
        fn a_walk_starts_again_at_a_process_with_the_same_tag(
            process: u32,
            server in servers(),
            levels in 1..LEVELS,
        ) {
            let (old, new) = (Process(process), twin(Process(process), levels));
            let mut tags = Tags::default();
            tags.note(old);
            let before = answer_knowing(server, ask(0).0, old, &tags);
            tags.note(new);
            let after = answer_knowing(server, ask(0).0, old, &tags);
            for cursor in [before, after] {
                let (restart, sent) = ask(answer_knowing(0, ask(cursor).0, new, &tags));
                prop_assert!(matches!(restart.form(), Form::Restart(_)) && sent == 0);
            }
            let is_small = server < 1 << 18 && levels < LEVELS - 1;
            prop_assert!(after < CURSOR_END && (!is_small || after < 1 << 31));
        }

        #[test]
        fn a_walk_ends_although_only_one_of_two_proxies_knows_of_a_collision(
            process: u32,
            levels in 1..LEVELS,
            first in 0..2_usize,
        ) {
            let (process, mut proxies) = (Process(process), [Tags::default(), Tags::default()]);
            proxies[0].note(twin(process, levels));
            proxies[0].note(process);
            let (mut cursor, mut found) = (0, [false; 8]);
            let calls = (first..first + 12).position(|call| {
                let (tag, bucket) = ask(cursor);
                found[bucket as usize] = true;
                cursor = answer_knowing((bucket + 1) % 8, tag, process, &proxies[call % 2]);
                cursor == 0
            });
            prop_assert!(calls.is_some() && found == [true; 8]);
        }

        #[test]
        fn a_server_that_gets_a_cursor_whole_skips_no_bucket(
            process: u32,
            server in servers(),
            bits in 2_u32..=30,
        ) {
            // How many buckets a table of this size has before the cursor.
            let before = |cursor: u64| cursor.reverse_bits() >> (64 - bits);
            let server = server % (1 << bits);
            prop_assert!(before(answer(server, ask(0).0, process)) <= before(server));
            prop_assert_eq!(before(SHORT), 0);
        }

        #[test]
        fn the_cursor_of_a_script_is_passed_on(server in 0..SHORT, process: u32) {
            let (tag, sent) = ask(server);
            prop_assert_eq!((sent, answer(0, tag, process)), (server, 0));
        }
    }
}
