//! Which requests can keep a server busy for long.

use crate::command::{CommandId, Flags, ids, may_write};
use crate::engine::core::runs_script;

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
    match long.max_by_key(|id| (runs_script(*id), may_write(*id))) {
        Some(id) if may_write(id) == writes => id,
        Some(id) if runs_script(id) => ids::EVAL,
        Some(_) => ids::DEL,
        None if writes => ids::EXEC,
        None => commands.next().unwrap_or(ids::MULTI),
    }
}
