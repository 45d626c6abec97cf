//! Keeps a server's configuration file safe to restart from, and changes it as seldom as possible.
//!
//! A server whose file has no `replicaof` restarts as a master that follows nobody. That is the
//! safest state, and the leader repairs it. So such a file is never rewritten.
//!
//! A file with `replicaof` must stay up to date. Otherwise a restarted replica would copy an
//! emptied master, or a restarted new master a stale old one. So it is rewritten when the replica
//! gets the leader's login, when it gets another master, and when it becomes the master. The last
//! of these removes `replicaof`, after which the file is left alone.
//!
//! A rewrite reaches neither arguments nor included files. It repeats their users and modules in
//! the main file, and Redis does not start with either twice. So such servers are left alone.
//!
//! No command shows a file. It is assumed to name a master if the server follows one, or has the
//! leader's login, without a leader having told it so in this run. What leaders know is kept in
//! [`Copies`], so that it outlives them and ends with the run.

use std::collections::BTreeMap;

use super::copies::Copies;
use super::password::Logins;
use super::settings::{self, LOGIN_USER};
use super::setup::Setup;
use super::{CallError, CallResult, Client, Request, Value, request};
use codis_conventions::info::Info;
use codis_problems::{Reason, reason};

/// The file names no master. The number is how often it had been rewritten when that was found:
/// whoever rewrites a replica's file adds its master.
pub(crate) const NO_MASTER: &str = "__codis_file_plain__";

/// The file names a master, and has yet to be rewritten.
pub(crate) const DUE: &str = "__codis_file_due__";

/// A leader has rewritten the file. The number is the server's uptime then, plus one; 0 if that is
/// unknown.
pub(crate) const REWRITTEN: &str = "__codis_file_rewritten__";

/// 1 if the server was a replica from its start, by an argument or a file. 0 if a command made it
/// one.
pub(crate) const STARTED_AS_REPLICA: &str = "__codis_file_replicaof__";

/// What is known about the file before the server's role or login changes.
#[derive(Debug, Clone, Copy)]
struct Known {
    is_due: bool,
    /// A leader has found that it names no master, and nobody has rewritten it since.
    was_plain: bool,
    follows: bool,
    /// It has run the command FAILOVER, which makes it follow without a change of its file.
    has_failed_over: bool,
    login: Login,
}

/// The user as which a server follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Login {
    Default,
    Leaders,
    Own,
}

impl Known {
    fn may_name_master(self) -> bool {
        match (self.is_due, self.was_plain) {
            (true, _) => true,
            // Somebody else made it follow, and may have edited the file too.
            (false, true) => self.follows && self.login == Login::Default && !self.has_failed_over,
            (false, false) => self.follows || self.login == Login::Leaders,
        }
    }
}

/// How often the server has run each command.
async fn calls(connection: &mut Client) -> CallResult<BTreeMap<String, u64>> {
    Ok(Info::parse(&connection.call(&["INFO", "commandstats"]).await?.into_text()).stats.calls)
}

/// How often CONFIG REWRITE has run. `None` before Redis 7.0, which does not count subcommands.
fn rewrites(calls: &BTreeMap<String, u64>) -> Option<u64> {
    calls.contains_key("acl|users").then(|| calls.get("config|rewrite").copied().unwrap_or(0))
}

/// Whether a server is found following for the first time in its run.
pub(crate) fn is_start_unknown(copies: &Copies) -> bool {
    !copies.is_master && copies.are_kept() && copies.get(STARTED_AS_REPLICA).is_none()
}

/// Records [`STARTED_AS_REPLICA`] on such a server.
pub(crate) async fn note_start(connection: &mut Client, copies: &mut Copies) -> CallResult<()> {
    if !is_start_unknown(copies) {
        return Ok(());
    }
    let calls = calls(connection).await?;
    let has_run = |command| calls.get(command).is_some_and(|count| *count > 0);
    let was_told = ["replicaof", "slaveof", "failover"].into_iter().any(has_run);
    let mark = copies.set(STARTED_AS_REPLICA, Some((!was_told).into()));
    copies.write(connection, mark).await
}

/// Why the server might not start after a rewrite of its file.
pub(crate) async fn hazard(connection: &mut Client) -> CallResult<Option<Reason>> {
    let questions = [Copies::question(), request(&["MODULE", "LIST"])];
    let mut replies = connection.ask(&[&questions[..], &Logins::questions()].concat()).await?;
    let logins = Logins::of(replies.split_off(questions.len()))?;
    let [users, modules] = <[Value; 2]>::try_from(replies).map_err(|_| CallError::odd())?;
    let is_declared = |user: &String| match user.as_str() {
        "default" => !logins.is_default_plain(),
        user => !settings::is_our_user(user),
    };
    let user = users.into_texts().into_iter().find(is_declared).filter(|_| !logins.has_acl_file);
    // Built-in modules have no file.
    let is_file = |word: &String| word.contains('/') || word.contains(".so");
    let module =
        modules.into_items().into_iter().flatten().flat_map(Value::into_texts).find(is_file);
    let user = user.map(|it| reason!(UserFromElsewhere { user: format!("{it:?}") }));
    Ok(user.or(module.map(|it| reason!(ModuleFromElsewhere { module: format!("{it:?}") }))))
}

/// Must be called before the server's role or login is changed. Returns whether its file is to be
/// rewritten afterwards, and records that on the server, for the next leader.
pub(crate) async fn prepare(connection: &mut Client, copies: &mut Copies) -> CallResult<bool> {
    if !copies.has_file {
        return Ok(false);
    }
    let user = settings::master_user(connection).await?;
    let calls = calls(connection).await?;
    record(connection, copies, user.as_deref(), &calls).await
}

/// The same for a server whose setup was just read. That usually needs no round trip.
pub(super) async fn prepare_by(connection: &mut Client, setup: &mut Setup) -> CallResult<bool> {
    let Setup { held, master_user, calls, .. } = setup;
    Ok(held.copies.has_file
        && record(connection, &mut held.copies, master_user.as_deref(), calls).await?)
}

async fn record(
    connection: &mut Client,
    copies: &mut Copies,
    master_user: Option<&str>,
    calls: &BTreeMap<String, u64>,
) -> CallResult<bool> {
    let login = match master_user {
        None | Some("") => Login::Default,
        Some(LOGIN_USER) => Login::Leaders,
        Some(_) => Login::Own,
    };
    let rewrites = rewrites(calls).unwrap_or(0);
    let known = Known {
        is_due: copies.get(DUE).is_some(),
        was_plain: copies.get(NO_MASTER) == Some(rewrites),
        follows: !copies.is_master,
        has_failed_over: calls.contains_key("failover"),
        login,
    };
    let is_due = known.may_name_master();
    let due = copies.set(DUE, is_due.then_some(1));
    let plain = copies.set(NO_MASTER, (!is_due).then_some(rewrites));
    copies.write(connection, [due, plain].concat()).await?;
    Ok(is_due)
}

/// Rewrites the file of the server at `address`, for a reason that the log gives. Returns why
/// that is unsafe or has failed.
///
/// Only the role and the login are to be saved. So the leader's users and settings are set aside
/// meanwhile. All requests are sent together, so that they return even if the leader dies.
pub(crate) async fn rewrite(
    connection: &mut Client,
    secret: &str,
    (address, reason): (&str, &str),
) -> CallResult<Option<Reason>> {
    let copies = Copies::read(connection, secret).await?;
    if !copies.has_file {
        return Ok(None);
    }
    if let Some(why) = hazard(connection).await? {
        return Ok(Some(why));
    }
    let rewrites = rewrites(&calls(connection).await?).map_or(0, |before| before + 1);
    let (remove, restore) = copies.set_aside();
    let (undo, redo) = settings::set_aside(connection, &copies).await?;
    // A restarted master must not have the user that replicas follow as.
    let mut all: Vec<Request> = vec![request(&["ACL", "DELUSER", LOGIN_USER])];
    all.extend(remove.into_iter().chain(undo));
    let place = all.len();
    all.push(request(&["CONFIG", "REWRITE"]));
    all.extend(redo.into_iter().chain(restore));
    // Not after the reply: a rewrite that takes longer than a call may would be repeated for ever.
    all.extend(copies.set(DUE, None));
    all.extend(copies.set(NO_MASTER, copies.is_master.then_some(rewrites)));
    let reply = connection.ask(&all).await?.into_iter().nth(place).ok_or_else(CallError::odd)?;
    let mut copies = Copies::read(connection, secret).await?;
    if let Value::Error(why) = reply {
        let due = [copies.set(DUE, Some(1)), copies.set(NO_MASTER, None)].concat();
        copies.write(connection, due).await?;
        return Ok(Some(Reason::quote(why)));
    }
    tracing::warn!(
        "rewrote the configuration file of {address} with CONFIG REWRITE, {reason}. Its line \
         `user default` overrides `requirepass`: remove that line when you change the password"
    );
    let rewritten = copies.set(REWRITTEN, Some(copies.uptime_s + 1));
    copies.write(connection, rewritten).await.map(|()| None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_taken_to_name_a_master_unless_a_leader_made_the_server_follow() {
        for (what, is_due, was_plain, follows, login, wanted) in [
            ("a new master", false, false, false, Login::Default, false),
            ("a master with a login of its own", false, false, false, Login::Own, false),
            ("an adopted replica", false, false, true, Login::Default, true),
            ("a restarted replica", false, false, true, Login::Leaders, true),
            ("that one, promoted by a sentinel", false, false, false, Login::Leaders, true),
            ("a synced replica", false, true, true, Login::Leaders, false),
            ("that one, promoted", false, true, false, Login::Leaders, false),
            ("a master that a sentinel made follow", false, true, true, Login::Default, true),
            ("a leader died before the rewrite", true, false, false, Login::Default, true),
        ] {
            let known = Known { is_due, was_plain, follows, has_failed_over: false, login };
            assert_eq!(known.may_name_master(), wanted, "{what}");
        }
    }

    #[test]
    fn the_failover_command_of_redis_changes_no_file() {
        let (is_due, was_plain, follows, login) = (false, true, true, Login::Default);
        let known = Known { is_due, was_plain, follows, has_failed_over: true, login };
        assert!(!known.may_name_master());
    }
}
