//! Which requests can keep a server busy for long.

use crate::command::{CommandId, Flags, ids, may_write};
use crate::engine::core::runs_script;
use codis_state::compatibility::Compatibility;

/// The commands that work on whole databases, or combine or copy whole values.
const SLOWEST: [CommandId; 23] = [
    ids::BITOP,
    ids::COPY,
    ids::DEBUG,
    ids::DUMP,
    ids::FLUSHALL,
    ids::FLUSHDB,
    ids::KEYS,
    ids::RESTORE,
    ids::SDIFF,
    ids::SDIFFSTORE,
    ids::SINTER,
    ids::SINTERCARD,
    ids::SINTERSTORE,
    ids::SORT,
    ids::SORT_RO,
    ids::SUNION,
    ids::SUNIONSTORE,
    ids::ZDIFF,
    ids::ZDIFFSTORE,
    ids::ZINTER,
    ids::ZINTERSTORE,
    ids::ZUNION,
    ids::ZUNIONSTORE,
];

/// A server that runs a script replies BUSY to others after 5 s (`busy-reply-threshold`). By this
/// time the leader has seen that too; in microseconds.
const BUSY_SEEN_US: u32 = 7_000_000;

fn is_slowest(id: CommandId) -> bool {
    SLOWEST.contains(&id) || id.command().flags.intersects(Flags::MODULE)
}

/// Whether a request of this age can be the reason why its server is silent.
pub(super) fn explains_silence(id: CommandId, age_us: u32, compatibility: Compatibility) -> bool {
    match compatibility.any_slow_command_explains_silence() {
        true => may_take_long(id),
        false => is_slowest(id) || runs_script(id) && age_us < BUSY_SEEN_US,
    }
}

/// Whether the time of a command depends on the data, so that it can take seconds.
///
/// Redis flags the other commands as `fast`. Those that set strings lack the flag only because they
/// may overwrite a large value of another type. An EXEC that may take long is in flight under
/// [another command](command_of_exec).
pub(crate) fn may_take_long(id: CommandId) -> bool {
    let sets_strings = matches!(id, ids::SET | ids::SETEX | ids::PSETEX | ids::MSET | ids::MSETNX);
    !(sets_strings || id == ids::EXEC || id.command().flags.intersects(Flags::FAST))
}

/// The command under which the EXEC of a transaction is in flight. It writes, runs a script and may
/// take long if a command of the transaction does.
pub(crate) fn command_of_exec(mut commands: impl Iterator<Item = CommandId> + Clone) -> CommandId {
    let writes = commands.clone().any(may_write);
    let long = commands.clone().filter(|id| may_take_long(*id));
    match long.max_by_key(|id| (runs_script(*id), is_slowest(*id), may_write(*id))) {
        Some(id) if may_write(id) == writes => id,
        Some(id) if runs_script(id) => ids::EVAL,
        Some(id) if is_slowest(id) => ids::SORT,
        Some(_) => ids::DEL,
        None if writes => ids::EXEC,
        None => commands.next().unwrap_or(ids::MULTI),
    }
}
