//! HSCAN, SSCAN and ZSCAN: a walk over one key that survives a change of server.
//!
//! A server's cursor is a place in a hash table, and each process has its own hash seed. So the
//! client's cursor also names the process, by 21 bits above the server's 32. Any proxy can check
//! it. If another process answers, the client gets a cursor that starts the walk again there.
//! Redis allows an element to be returned more than once.
//!
//! A cursor without these bits is passed on unchecked. It comes from a script, or from a proxy of
//! an earlier release. These pass our cursors on whole, and servers ignore the bits above their
//! table's size.

use crate::command::{CommandId, ids};
use crate::engine::core::{Call, Core, Destination, Flow, Kind, is_reserved};
use crate::resp::request::strict_integer;
use crate::resp::{Request, encode, read, write};
use crate::topology::Process;

const SERVER_BITS: u32 = 32;

/// Cursors stay below 2^53, because some clients keep them in a floating point number.
const TAG_BITS: u32 = 53 - SERVER_BITS;

/// The index of the cursor among the arguments.
const CURSOR: usize = 2;

/// The process that a cursor names; zero for none. Bytes, so that it fits into [`Kind`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tag([u8; 3]);

impl Tag {
    fn new(bits: u32) -> Self {
        let [low, middle, high, _] = bits.to_le_bytes();
        Self([low, middle, high])
    }

    fn of(process: Process) -> Self {
        Self::new(process.0 % ((1 << TAG_BITS) - 1) + 1)
    }

    fn bits(self) -> u64 {
        let [low, middle, high] = self.0;
        u32::from_le_bytes([low, middle, high, 0]).into()
    }

    /// Whether a cursor with this tag can be continued at a process.
    fn fits(self, process: Process) -> bool {
        self == Self::default() || self == Self::of(process)
    }
}

pub(crate) fn is_walk(id: CommandId) -> bool {
    matches!(id, ids::HSCAN | ids::SSCAN | ids::ZSCAN)
}

/// The tag of a request's cursor, and the request's arguments with the server's own cursor.
pub(crate) fn untagged(request: &Request<'_>) -> (Tag, Vec<Vec<u8>>) {
    let mut words: Vec<Vec<u8>> = (0..request.len()).map(|at| request.arg(at).to_vec()).collect();
    let cursor = strict_integer(request.arg(CURSOR)).filter(|it| (0..1 << 53).contains(it));
    let Some(cursor) = cursor else { return (Tag::default(), words) };
    words[CURSOR] = (cursor as u32).to_string().into_bytes();
    (Tag::new((cursor >> SERVER_BITS) as u32), words)
}

/// The client's reply, if `process` has answered a request whose cursor had the tag `asked`.
pub(crate) fn tagged(reply: &[u8], asked: Tag, process: Process) -> Vec<u8> {
    let page = read::elements(reply).and_then(|mut parts| {
        let next: u64 = str::from_utf8(read::text(parts.next()?)?).ok()?.parse().ok()?;
        Some((next, parts.next()?))
    });
    let Some((next, elements)) = page else { return reply.to_vec() };
    let start = Tag::of(process).bits() << SERVER_BITS;
    let cursor = match next {
        _ if !asked.fits(process) => start,
        0 => 0,
        _ if next >> SERVER_BITS == 0 => start | next,
        _ => return encode::error(CURSOR_TOO_LARGE),
    };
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
            && !tag.fits(self.backends[backend].process)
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

    proptest! {
        #[test]
        fn a_cursor_is_exact_as_a_float_and_leads_back_to_the_servers(
            process: u32,
            server in 1..=u32::MAX,
        ) {
            let reply = tagged(&page(server.into()), Tag::default(), Process(process));
            let cursor = read::elements(&reply).and_then(|mut all| read::text(all.next()?));
            let cursor = cursor.expect("a cursor");
            prop_assert!(strict_integer(cursor).is_some_and(|it| it < 1 << 53));
            let (bytes, args) = encode::request_with_args(&[b"HSCAN", &b"h"[..], cursor]);
            let (tag, words) = untagged(&Request::new(&bytes, &args));
            prop_assert_eq!(&words[CURSOR], &server.to_string().into_bytes());
            prop_assert_eq!(tagged(&page(0), tag, Process(process)), page(0));
            let other = Process(process ^ 1);
            let start = Tag::of(other).bits() << SERVER_BITS;
            prop_assert_eq!(tagged(&page(0), tag, other), page(start));
        }
    }
}
