//! Undoes what another tool's CONFIG REWRITE or ACL SAVE does to the protection of replicas.
//!
//! On an admitted master, these commands save the user that replicas follow as. After a restart, it
//! would accept them at once, and they would copy whatever it has. So the leader saves again, with
//! that user disabled for the moment. Replicas that are connected do not notice that.
//!
//! Redis counts both commands from 7.0 on. An older server shows a save only after its restart.

use codis_conventions::copies::ADMITTED;
use codis_conventions::info::Info;

use super::copies::Copies;
use super::password::Logins;
use super::settings::{self, LOGIN_USER};
use super::setup::Setup;
use super::{CallError, CallResult, Client, Request, Value, request};

/// After this many saves, the file was known to lack the user, or to have it disabled.
const HARMLESS: &str = "__codis_saves_harmless__";

/// The leader could not save again after this many saves.
pub(crate) const NOT_UNDONE: &str = "__codis_saves_not_undone__";

/// The command that saves a server's users, and how often it has succeeded.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Saves {
    command: [&'static str; 2],
    count: u64,
    /// CONFIG RESETSTAT has run, so there may have been more.
    pub(crate) was_reset: bool,
}

impl Saves {
    pub(crate) fn question() -> Request {
        request(&["INFO", "commandstats"])
    }

    /// From the reply to [`Saves::question`].
    pub(crate) fn of(reply: Value, logins: &Logins) -> Self {
        let command = if logins.has_acl_file { ["acl", "save"] } else { ["config", "rewrite"] };
        let (stats, name) = (Info::parse(&reply.into_text()).stats, command.join("|"));
        let was_reset = stats.calls.get("config|resetstat") > Some(&0);
        let [calls, failed] = [stats.calls, stats.failed_calls].map(|it| it.get(&name).copied());
        Self { command, count: calls.unwrap_or(0).saturating_sub(failed.unwrap_or(0)), was_reset }
    }

    async fn read(connection: &mut Client) -> CallResult<Self> {
        let questions = [&Logins::questions()[..], &[Self::question()]].concat();
        let mut replies = connection.ask(&questions).await?;
        let reply = replies.pop().ok_or_else(CallError::odd)?;
        Ok(Self::of(reply, &Logins::of(replies)?))
    }

    /// Whether [`undo`] has something to do.
    pub(crate) fn need_repair(self, copies: &Copies) -> bool {
        self.may_have_user(copies) || self.has_outdated_mark(copies)
    }

    /// After CONFIG RESETSTAT, a harmful save could get the number of a harmless one.
    fn has_outdated_mark(self, copies: &Copies) -> bool {
        self.count == 0 && copies.get(HARMLESS).is_some()
    }

    /// Whether a master's file may have the user enabled, and no leader has tried to change that.
    fn may_have_user(self, copies: &Copies) -> bool {
        let is_new = self.count > 0 && copies.get(HARMLESS) != Some(self.count);
        // The file of an admitted master also has the copy of its admission.
        let is_saved = is_new && copies.fence().admitted.is_some() || copies.has_void(ADMITTED);
        is_saved && copies.is_master && copies.get(NOT_UNDONE) != Some(self.count)
    }
}

/// The requests to send before a master gets the user. The saves until then have not included it.
pub(super) fn note_harmless(setup: &Setup) -> Vec<Request> {
    match setup.saves.count > 0 && setup.has_login_user() == Some(false) {
        true => setup.held.copies.set(HARMLESS, Some(setup.saves.count)),
        false => Vec::new(),
    }
}

/// Saves again, without what the leader has changed. All requests are sent together, so that these
/// changes return even if the leader dies.
pub(crate) async fn undo(connection: &mut Client, secret: &str, address: &str) -> CallResult<bool> {
    let saves = Saves::read(connection).await?;
    let mut copies = Copies::read(connection, secret).await?;
    if !saves.may_have_user(&copies) {
        let outdated =
            if saves.has_outdated_mark(&copies) { copies.set(HARMLESS, None) } else { vec![] };
        return copies.write(connection, outdated).await.map(|()| false);
    }
    let switch = |to: &str| request(&["ACL", "SETUSER", LOGIN_USER, to]);
    let (remove, restore) = copies.set_aside();
    let (undo, redo) = settings::set_aside(connection, &copies).await?;
    let mut all: Vec<Request> = [switch("off")].into_iter().chain(remove).chain(undo).collect();
    let place = all.len();
    all.push(request(&saves.command));
    all.extend(redo.into_iter().chain(restore));
    all.extend(copies.fence().admitted.map(|_| switch("on")));
    // Not after the reply: a save that takes longer than a call may would be repeated for ever.
    all.extend(copies.set(HARMLESS, Some(saves.count + 1)));
    all.extend(copies.set(NOT_UNDONE, None));
    let replies = connection.ask(&all).await?;
    let command = saves.command.join(" ").to_uppercase();
    let Some(Value::Error(why)) = [0, place]
        .into_iter()
        .filter_map(|it| replies.get(it))
        .find(|it| matches!(it, Value::Error(_)))
    else {
        tracing::warn!(
            "somebody has run {command} on the master {address}, which saved the user of its \
             replicas. It was run again with that user disabled"
        );
        return Ok(true);
    };
    tracing::warn!(
        "{command} has saved the user of the replicas of {address}, and now fails: {why}"
    );
    let mut copies = Copies::read(connection, secret).await?;
    let count = Saves::read(connection).await?.count;
    let marks = [copies.set(HARMLESS, None), copies.set(NOT_UNDONE, Some(count))].concat();
    copies.write(connection, marks).await.map(|()| true)
}
