//! Scripts without keys, which cluster clients send to every master to list or delete keys by a
//! pattern. Each node must show such a script only its own keys, so `node_keys.lua` precedes it.

use crate::command::{CommandId, ids};
use crate::engine::core::{Call, Core};
use std::sync::LazyLock;

/// The commands that `node_keys.lua` changes.
const OF_ALL_KEYS: [&str; 6] = ["keys", "scan", "dbsize", "randomkey", "flushdb", "flushall"];

/// It is one line, so that errors have the line numbers of the client's script.
static PRELUDE: LazyLock<String> = LazyLock::new(|| {
    let lines = include_str!("node_keys.lua").lines().map(str::trim);
    lines.filter(|line| !line.starts_with("--")).flat_map(|line| [line, " "]).collect()
});

/// The command and the script that run in place of a call, if it may list the keys of other nodes.
pub(crate) fn limited(core: &Core, call: Call<'_>) -> Option<(CommandId, Vec<u8>)> {
    let Call { session, id, request } = call;
    let by_text = match id {
        ids::EVAL | ids::EVALSHA => ids::EVAL,
        ids::EVAL_RO | ids::EVALSHA_RO => ids::EVAL_RO,
        _ => return None,
    };
    let share = core.share_of(session);
    if share.is_all() || request.arg(2) != b"0" {
        return None;
    }
    let script = if id == by_text { request.arg(1) } else { core.scripts.named(request.arg(1))? };
    // Any string may be the name of a command. A needless prelude changes nothing.
    let strings = script.split(|byte| b"'\"[]".contains(byte));
    let mut words = strings.chain((3..request.len()).map(|at| request.arg(at)));
    if !words.any(|word| OF_ALL_KEYS.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes())))
    {
        return None;
    }
    let (shebang, code) = crate::lua::split_shebang(script)?;
    let prelude = PRELUDE
        .replace("__codis_start", &share.slots().start.to_string())
        .replace("__codis_end", &share.slots().end.to_string());
    Some((by_text, [shebang, prelude.as_bytes(), code].concat()))
}
