//! Shows function libraries as their clients have loaded them; see [`crate::lua::library`].

use super::{FanOuts, Part, Work, check};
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
        let backend = core.lane_to(master.server, core.sessions[session].lane());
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

/// The masters' replies to FUNCTION STATS without twins. In `parts`, each is followed by the reply
/// to FUNCTION LIST, which a busy master refuses.
pub(super) fn own_stats(core: &Core, parts: &[Part]) -> Vec<Part> {
    let twins = |list: &Part| {
        let functions = read::elements(&list.reply)?.filter_map(|it| read::field(it, b"functions"));
        Some(functions.filter_map(read::elements).flatten().filter(|it| is_twin(it)).count() as i64)
    };
    let of_any =
        parts.as_chunks::<2>().0.iter().find_map(|pair| twins(&pair[1])).or(core.twins_listed());
    let own = |pair: &[Part; 2]| {
        let own = stats(&pair[0].reply, twins(&pair[1]).or(of_any));
        Part { group: pair[0].group, reply: own.unwrap_or_else(|| pair[0].reply.clone()) }
    };
    parts.as_chunks::<2>().0.iter().map(own).collect()
}

/// A map of FUNCTION STATS. If the number of `twins` is unknown but one runs, all functions are
/// taken to have one.
fn stats(map: &[u8], twins: Option<i64>) -> Option<Vec<u8>> {
    let all = || {
        read::field(map, b"running_script").filter(|running| is_twin(running))?;
        let lua = read::field(read::field(map, b"engines")?, b"LUA")?;
        Some(read::integer(read::field(lua, b"functions_count")?)? / 2)
    };
    let (mut out, twins) = (header(map)?.to_vec(), twins.or_else(all));
    for (name, value) in fields(map)? {
        out.extend_from_slice(name);
        match read::word(name)? {
            b"name" if is_twin(map) => write::bulk(&mut out, &read::word(value)?[TWIN.len()..]),
            b"command" if is_twin(map) => {
                let mut words = Vec::from_iter(read::elements(value)?.filter_map(read::text));
                words.pop();
                words[1] = words.get(1)?.get(TWIN.len()..)?;
                out.extend(encode::request(&words));
            }
            b"functions_count" => {
                write::integer(&mut out, (read::integer(value)? - twins.unwrap_or(0)).max(0));
            }
            b"running_script" | b"engines" | b"LUA" => {
                out.extend_from_slice(stats(value, twins).as_deref().unwrap_or(value));
            }
            _ => out.extend_from_slice(value),
        }
    }
    Some(out)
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
