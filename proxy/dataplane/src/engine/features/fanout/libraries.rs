//! Shows function libraries as their clients have loaded them; see [`crate::lua::library`].

use super::{FanOuts, Work, check};
use crate::command::{CommandId, ids};
use crate::engine::core::{Call, Core, Flow};
use crate::lua::library::TWIN;
use crate::resp::{encode, read, write};
use codis_conventions::library::original;
use codis_replication::payload;

impl FanOuts {
    /// Asks the first master, because all have the same libraries.
    pub(super) fn ask_for_libraries(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let Some(master) = core.masters().first().copied() else {
            return core.refuse_nowhere(session, id);
        };
        let backend = core.lane_to(master.server, core.sessions[session].own_lane());
        if let Err(flow) = check(core, session, id, &[backend]) {
            return flow;
        }
        let mut own = [backend];
        if let Err(flow) = core.keep_apart(session, id, request.bytes.len(), &mut own) {
            return flow;
        }
        let fan = self.begin(core, session, id, Work::Libraries);
        self.put(core, fan, master.number, own[0], request.bytes);
        Flow::Next
    }
}

/// Ends FUNCTION LOAD or FUNCTION RESTORE. An error may name a twin that exists already.
pub(super) fn on_loaded(core: &mut Core, mut reply: Vec<u8>) -> Vec<u8> {
    core.forget_functions();
    if let Some(start) = read::error(&reply).and_then(|_| memchr::memmem::find(&reply, TWIN)) {
        reply.drain(start..start + TWIN.len());
    }
    reply
}

/// A master's reply without checks and twins.
pub(super) fn without_checks(id: CommandId, reply: &[u8]) -> Vec<u8> {
    let own = match id {
        ids::FUNCTION_DUMP => dump(reply),
        _ => list(reply),
    };
    own.unwrap_or_else(|| reply.to_vec())
}

fn dump(reply: &[u8]) -> Option<Vec<u8>> {
    let (dump, mut has_checks) = (read::text(reply)?, false);
    let own = payload::with_libraries(dump, |code| {
        has_checks |= original(&code).len() < code.len();
        original(&code).to_vec()
    })?;
    has_checks.then(|| encode::bulk(&own))
}

fn list(reply: &[u8]) -> Option<Vec<u8>> {
    let mut out = header(reply)?.to_vec();
    for library in read::elements(reply)? {
        out.extend_from_slice(header(library)?);
        for (name, value) in fields(library)? {
            out.extend_from_slice(name);
            match read::word(name)? {
                b"library_code" => write::bulk(&mut out, original(read::text(value)?)),
                b"functions" => {
                    let own: Vec<&[u8]> =
                        read::elements(value)?.filter(|it| !is_twin(it)).collect();
                    write::array(&mut out, own.len());
                    out.extend_from_slice(&own.concat());
                }
                _ => out.extend_from_slice(value),
            }
        }
    }
    Some(out)
}

/// The first line of an array or a map.
fn header(reply: &[u8]) -> Option<&[u8]> {
    Some(&reply[..=memchr::memchr(b'\n', reply)?])
}

fn fields(map: &[u8]) -> Option<impl Iterator<Item = (&[u8], &[u8])>> {
    let mut elements = read::map(map)?;
    Some(std::iter::from_fn(move || elements.next().zip(elements.next())))
}

fn is_twin(function: &[u8]) -> bool {
    fields(function).into_iter().flatten().any(|(name, value)| {
        read::word(name) == Some(b"name")
            && read::word(value).is_some_and(|it| it.starts_with(TWIN))
    })
}
