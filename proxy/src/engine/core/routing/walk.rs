//! HSCAN, SSCAN and ZSCAN: a walk over one key that survives a change of server.
//!
//! A server's cursor is a place in a hash table, and each process has its own hash seed. So the
//! client's cursor also names the process, by a *tag* above the server's bits. Any proxy can check
//! it. If another process answers, the client gets a cursor that starts the walk again.
//! Redis allows an element to be returned more than once.
//!
//! | form | high bits | low bits |
//! |---|---|---|
//! | short | a 1, and a tag of 12 bits | 18 bits: the bucket before the server's cursor |
//! | long | a tag of 14 bits | 32 bits: the server's cursor |
//! | release 0.4 | a tag of 21 bits | the same |
//!
//! Release 0.4 checks only its own form, so that is issued while the leader reports such a proxy.
//!
//! Any other cursor is passed on unchecked. It comes from a script, or from a proxy before release
//! 0.4. These pass our cursors on whole, and servers ignore the bits above their table's size. A
//! large table does not ignore the tag of the short form, and takes it for a place further on. That
//! is why this form names the bucket before.

use crate::command::{CommandId, ids};
use crate::engine::core::{Call, Core, Destination, Flow, Kind, is_reserved};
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
const LONG_TAG_BITS: u32 = CURSOR_END.ilog2() - LONG_SERVER_BITS;
const RELEASED_TAG_BITS: u32 = 21;

/// The index of the cursor among the arguments.
const CURSOR: usize = 2;

/// The process that a cursor names. Bytes, so that it fits into [`Kind`]: see [`Tag::form`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tag([u8; 3]);

/// What a [`Tag`] holds.
enum Form {
    Unchecked,
    /// A walk that starts again.
    Restart,
    Short(u64),
    Long(u64),
}

/// The tag of a process in this many bits. It is never 0.
fn tag_of(process: Process, bits: u32) -> u64 {
    u64::from(process.0 % ((1 << bits) - 1) + 1)
}

impl Tag {
    fn new(bits: u64, is_short: bool) -> Self {
        let [low, middle, high, ..] = (bits << 1 | u64::from(is_short)).to_le_bytes();
        Self([low, middle, high])
    }

    fn form(self) -> Form {
        let [low, middle, high] = self.0;
        match (u64::from(u32::from_le_bytes([low, middle, high, 0]) >> 1), low & 1 == 1) {
            (0, false) => Form::Unchecked,
            (0, true) => Form::Restart,
            (bits, true) => Form::Short(bits),
            (bits, false) => Form::Long(bits),
        }
    }

    /// Whether a cursor with this tag can be continued at a process.
    fn fits(self, process: Process) -> bool {
        match self.form() {
            Form::Unchecked | Form::Restart => true,
            Form::Short(bits) => bits == tag_of(process, SHORT_TAG_BITS),
            Form::Long(bits) => {
                [LONG_TAG_BITS, RELEASED_TAG_BITS].iter().any(|all| bits == tag_of(process, *all))
            }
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
        Some(rest) if rest >> SHORT_SERVER_BITS == 0 => (Tag::new(0, true), 0),
        Some(rest) => {
            let bucket = step(rest % (1 << SHORT_SERVER_BITS), 1);
            (Tag::new(rest >> SHORT_SERVER_BITS, true), bucket)
        }
        None => (Tag::new(cursor >> LONG_SERVER_BITS, false), cursor % (1 << LONG_SERVER_BITS)),
    }
}

/// The client's cursor for that of a server; `None` for a walk that starts again.
fn encode(server: Option<u32>, process: Process, is_for_release_0_4: bool) -> u64 {
    let long = |bits, server: u32| tag_of(process, bits) << LONG_SERVER_BITS | u64::from(server);
    match server {
        Some(0) => 0,
        _ if is_for_release_0_4 => long(RELEASED_TAG_BITS, server.unwrap_or(0)),
        None => SHORT,
        Some(server) if server >> SHORT_SERVER_BITS == 0 => {
            SHORT | tag_of(process, SHORT_TAG_BITS) << SHORT_SERVER_BITS | step(server.into(), -1)
        }
        Some(server) => long(LONG_TAG_BITS, server),
    }
}

pub(crate) fn is_walk(id: CommandId) -> bool {
    matches!(id, ids::HSCAN | ids::SSCAN | ids::ZSCAN)
}

/// The tag of a request's cursor, and the request's arguments with the server's own cursor.
pub(crate) fn untagged(request: &Request<'_>) -> (Tag, Vec<Vec<u8>>) {
    let mut words: Vec<Vec<u8>> = (0..request.len()).map(|at| request.arg(at).to_vec()).collect();
    let issued = 0..1 << (LONG_SERVER_BITS + RELEASED_TAG_BITS);
    let cursor = strict_integer(request.arg(CURSOR)).filter(|it| issued.contains(it));
    let Some(cursor) = cursor else { return (Tag::new(0, false), words) };
    let (tag, server) = decode(cursor as u64);
    words[CURSOR] = server.to_string().into_bytes();
    (tag, words)
}

/// The client's reply, if `process` has answered a request whose cursor had the tag `asked`.
pub(crate) fn tagged(reply: &[u8], asked: Tag, process: Process, needs_long: bool) -> Vec<u8> {
    let page = read::elements(reply).and_then(|mut parts| {
        let next: u64 = str::from_utf8(read::text(parts.next()?)?).ok()?.parse().ok()?;
        Some((next, parts.next()?))
    });
    let Some((next, elements)) = page else { return reply.to_vec() };
    let Ok(next) = u32::try_from(next) else { return encode::error(CURSOR_TOO_LARGE) };
    let cursor = encode(asked.fits(process).then_some(next), process, needs_long);
    let mut out = Vec::with_capacity(reply.len() + 16);
    write::array(&mut out, 2);
    write::bulk(&mut out, cursor.to_string().as_bytes());
    out.extend_from_slice(elements);
    out
}

pub(crate) const CURSOR_TOO_LARGE: &str =
    "ERR the cursor of the server does not fit into the proxy's: it has more than 32 bits";

impl Core {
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
            && (matches!(tag.form(), Form::Restart) || !tag.fits(self.backends[backend].process))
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
    use super::*;
    use proptest::prelude::*;

    fn page(cursor: u64) -> Vec<u8> {
        let cursor = cursor.to_string();
        format!("*2\r\n${}\r\n{cursor}\r\n*1\r\n$1\r\ne\r\n", cursor.len()).into_bytes()
    }

    /// The cursor that a client gets for the server's `next`, if it has asked with `tag`.
    fn answer(next: u64, tag: Tag, process: u32) -> u64 {
        let reply = tagged(&page(next), tag, Process(process), false);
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
            prop_assert!(matches!(restart.form(), Form::Restart) && sent == 0);
            prop_assert_eq!(answer(server, restart, process), cursor);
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
        fn a_cursor_of_release_0_4_is_continued_only_at_its_process(
            process: u32,
            server in servers(),
        ) {
            let released = u64::from(process % 0x1f_ffff + 1) << 32 | server;
            let reply = tagged(&page(server), ask(0).0, Process(process), true);
            prop_assert_eq!(reply, page(released));
            let (tag, sent) = ask(released);
            prop_assert_eq!(sent, server);
            prop_assert_eq!([process, process ^ 1].map(|it| answer(0, tag, it)), [0, SHORT]);
        }

        #[test]
        fn the_cursor_of_a_script_is_passed_on(server in 0..SHORT, process: u32) {
            let (tag, sent) = ask(server);
            prop_assert_eq!((sent, answer(0, tag, process)), (server, 0));
        }
    }
}
