//! The settings that the leader changes on servers at run time, and how to undo that.

use codis_conventions::reserved::PREFIX;
use codis_conventions::server_errors::Condition;

use super::copies::Copies;
use super::{CallError, CallResult, Client, Request, Value, backlog, request, stream};
use crate::server::settings::{REPLIES_MAX, SUBSCRIBERS_DEFAULT, SUBSCRIBERS_MAX};

/// The user that replicas follow as, see [`crate::redis::admission`].
pub(crate) const LOGIN_USER: &str = "codis-replica";

/// Whether the leader or a proxy has made a user. Proxies do so for the scripts of restricted
/// users.
pub(crate) fn is_our_user(user: &str) -> bool {
    user == LOGIN_USER || user.starts_with(PREFIX) || user.starts_with("codis:")
}

/// A value of a setting that the leader replaces.
pub(crate) struct Replaced {
    pub(crate) name: &'static str,
    pub(crate) found: &'static str,
    pub(crate) wanted: &'static str,
    /// The name of the copy that shows that the leader has replaced it, and not the operator.
    pub(crate) mark: &'static str,
    reason: &'static str,
}

/// One large message would make the server close the connection on which all clients of a proxy's
/// shard receive theirs. There is still a limit, because a proxy that hangs reads nothing.
pub(crate) const SUBSCRIBERS: Replaced = Replaced {
    name: REPLIES_MAX,
    found: SUBSCRIBERS_DEFAULT,
    wanted: SUBSCRIBERS_MAX,
    mark: "__codis_set_subscribers__",
    reason: "one large message would have cut off all subscribers of a proxy",
};

/// A replica with `no` refuses almost every command while its master is down. Proxies decide by
/// themselves how old the data may be that they read. All releases know the setting's old name.
pub(crate) const STALE_DATA: Replaced = Replaced {
    name: "slave-serve-stale-data",
    found: "no",
    wanted: "yes",
    mark: "__codis_set_stale_data__",
    reason: "a replica that does not answer cannot replace its master",
};

/// Set on masters, where it has no effect until someone demotes them.
pub(crate) const READ_ONLY: Replaced = Replaced {
    name: "slave-read-only",
    found: "no",
    wanted: "yes",
    mark: "__codis_set_read_only__",
    reason: "as a replica, it would acknowledge writes of proxies that its master never gets",
};

/// A server loads `dump.rdb` at its start even if it never saves. Redis removes the file only while
/// all persistence is off.
pub(crate) const SYNC_FILES: Replaced = Replaced {
    name: "rdb-del-sync-files",
    found: "no",
    wanted: "yes",
    mark: "__codis_set_sync_files__",
    reason: "after a restart, the file of its last sync would bring deleted keys back",
};

/// All of them.
pub(crate) const REPLACED: [Replaced; 4] = [SUBSCRIBERS, STALE_DATA, READ_ONLY, SYNC_FILES];

impl Replaced {
    /// Replaces the value, if the server still has it. Returns whether it did.
    pub(crate) async fn apply(
        &self,
        connection: &mut Client,
        secret: &str,
        address: &str,
    ) -> CallResult<bool> {
        let Self { name, found, wanted, reason, .. } = self;
        if setting(connection, name).await?.is_none_or(|value| !value.contains(found)) {
            return Ok(false);
        }
        let mut copies = Copies::read(connection, secret).await?;
        match connection.calls(&[set(name, wanted)]).await {
            Ok(_) => tracing::info!("`{name}` was set to `{wanted}` on {address}: {reason}"),
            Err(CallError::Refused(_)) => return Ok(false),
            Err(lost) => return Err(lost),
        }
        let mark = copies.set(self.mark, Some(1));
        copies.write(connection, mark).await.map(|()| true)
    }

    /// Gives the server its own value back, if the leader has replaced it.
    pub(crate) async fn undo(
        &self,
        connection: &mut Client,
        copies: &mut Copies,
    ) -> CallResult<()> {
        if copies.get(self.mark).is_none() {
            return Ok(());
        }
        let requests = [vec![set(self.name, self.found)], copies.set(self.mark, None)].concat();
        copies.write(connection, requests).await
    }

    /// Whether the setting has the wanted value.
    pub(crate) async fn holds(&self, connection: &mut Client) -> CallResult<bool> {
        Ok(setting(connection, self.name).await?.is_some_and(|value| value.contains(self.wanted)))
    }
}

/// The requests that give a server its own values back, and those that replace them again.
pub(crate) async fn set_aside(
    connection: &mut Client,
    copies: &Copies,
) -> CallResult<(Vec<Request>, Vec<Request>)> {
    let backlog = backlog::set_aside(connection, copies).await?;
    let others = stream::set_aside(copies).into_iter().chain(backlog);
    let (mut undo, mut redo): (Vec<_>, Vec<_>) = others.unzip();
    for one in &REPLACED {
        if copies.get(one.mark).is_some() && one.holds(connection).await? {
            undo.push(set(one.name, one.found));
            redo.push(set(one.name, one.wanted));
        }
    }
    Ok((undo, redo))
}

/// The request that changes a setting.
pub(crate) fn set(name: &str, value: &str) -> Request {
    request(&["CONFIG", "SET", name, value])
}

/// The value of a setting. `None` if the server has no such setting, or does not say.
pub(crate) async fn setting(connection: &mut Client, name: &str) -> CallResult<Option<String>> {
    let pair = connection.ask(&[request(&["CONFIG", "GET", name])]).await?.pop();
    Ok(pair.and_then(|pair| pair.into_texts().into_iter().nth(1)))
}

/// Settings that make a server refuse writes, with the values that turn them off. All releases know
/// the old name of `min-replicas-to-write`.
pub(crate) const MEMORY_LIMIT: (&str, &str) = ("maxmemory", "0");
pub(crate) const REPLICAS_NEEDED: (&str, &str) = ("min-slaves-to-write", "0");
pub(crate) const DISK_NEEDED: (&str, &str) = ("stop-writes-on-bgsave-error", "no");

/// The requests that turn such settings off, and those that restore them. `None` without CONFIG.
pub(crate) async fn lift(
    connection: &mut Client,
    limits: &[(&str, &str)],
) -> CallResult<Option<(Vec<Request>, Vec<Request>)>> {
    let questions =
        Vec::from_iter(limits.iter().map(|(name, _)| request(&["CONFIG", "GET", name])));
    let both = |((name, off), known): (&(&str, &str), Value)| {
        Some((set(name, off), set(name, known.into_texts().get(1)?)))
    };
    Ok(limits.iter().zip(connection.ask(&questions).await?).map(both).collect())
}

/// Runs a transaction. A server that `is_full` queues no commands, so its limit is off meanwhile.
/// All requests are sent together, so the limit returns even if the leader dies.
///
/// Without CONFIG, a short pause of writes has that effect, but only for commands such as REPLICAOF
/// that are no writes. It ends by itself, because CLIENT UNPAUSE would end other pauses too.
pub(crate) async fn transact(
    connection: &mut Client,
    requests: Vec<Request>,
    is_full: bool,
) -> CallResult<Option<Vec<Value>>> {
    if !is_full {
        return connection.transact(requests).await;
    }
    let pause = || (vec![request(&["CLIENT", "PAUSE", "100", "WRITE"])], Vec::new());
    let (before, after) = lift(connection, &[MEMORY_LIMIT]).await?.unwrap_or_else(pause);
    connection.transact_between(before, requests, after).await
}

/// Runs a transaction that watches no key, also if the server is out of memory.
pub(crate) async fn transact_even_if_full(
    connection: &mut Client,
    requests: Vec<Request>,
) -> CallResult<Option<Vec<Value>>> {
    // An inspection may have left a watch.
    let before = vec![request(&["UNWATCH"])];
    match connection.transact_between(before, requests.clone(), Vec::new()).await {
        Err(CallError::Refused(why)) if Condition::OutOfMemory.is_in(&why) => {
            transact(connection, requests, true).await
        }
        ran => ran,
    }
}

/// Gives a server the ordinary login back, if it has the leader's. Returns whether it had.
pub(crate) async fn forget_login(connection: &mut Client, password: &str) -> CallResult<bool> {
    let has_it = follows_as_login_user(connection).await?;
    if has_it {
        set_ordinary_login(connection, password).await?;
    }
    Ok(has_it)
}

/// The same, but only for a master. Its replicas do not have [`LOGIN_USER`]. So with that login, it
/// could not follow one of them after Redis's FAILOVER command, and would block writes for ever.
///
/// The role is read after the login, because a promotion may change both at any moment.
pub(crate) async fn forget_login_of_master(
    connection: &mut Client,
    password: &str,
) -> CallResult<bool> {
    let has_it =
        follows_as_login_user(connection).await? && Copies::read(connection, "").await?.is_master;
    if has_it {
        set_ordinary_login(connection, password).await?;
    }
    Ok(has_it)
}

/// Gives a master's ordinary login the product's password. With a former one, it would block writes
/// for ever after Redis's FAILOVER command.
pub(crate) async fn renew_login(connection: &mut Client, password: &str) -> CallResult<()> {
    if master_user(connection).await?.is_some_and(|user| user.is_empty()) {
        connection.ask(&ordinary_login(connection, password)).await?;
    }
    Ok(())
}

/// A server's setting `masteruser`, or an empty text if that is the user of the ordinary login.
/// `None` if it has no such setting, or does not say.
pub(crate) async fn master_user(connection: &mut Client) -> CallResult<Option<String>> {
    let reply = connection.ask(&[request(&["CONFIG", "GET", "masteruser"])]).await?.pop();
    Ok(reply.and_then(|reply| master_user_in(reply, connection)))
}

/// The same, from the reply to CONFIG GET.
pub(crate) fn master_user_in(reply: Value, connection: &Client) -> Option<String> {
    let user = reply.into_texts().into_iter().nth(1)?;
    Some(if user == connection.user() { String::new() } else { user })
}

/// The requests that give a server the ordinary login.
pub(crate) fn ordinary_login(connection: &Client, password: &str) -> [Request; 2] {
    [set("masteruser", connection.user()), set("masterauth", password)]
}

async fn follows_as_login_user(connection: &mut Client) -> CallResult<bool> {
    Ok(setting(connection, "masteruser").await?.as_deref() == Some(LOGIN_USER))
}

async fn set_ordinary_login(connection: &mut Client, password: &str) -> CallResult<()> {
    connection.calls(&ordinary_login(connection, password)).await.map(drop)
}

/// Whether [`LOGIN_USER`] can log in. `None` if the server does not support users, or does not say.
pub(crate) async fn has_login_user(connection: &mut Client) -> CallResult<Option<bool>> {
    let reply = connection.ask(&[request(&["ACL", "GETUSER", LOGIN_USER])]).await?.pop();
    Ok(reply.as_ref().and_then(is_user_on))
}

/// The same, from the reply to ACL GETUSER.
pub(crate) fn is_user_on(reply: &Value) -> Option<bool> {
    (!matches!(reply, Value::Error(_))).then(|| user_has(reply, "flags", "on"))
}

/// Whether a list in the reply to ACL GETUSER has this item.
pub(crate) fn user_has(reply: &Value, list: &str, item: &str) -> bool {
    let Value::Array(fields) = reply else { return false };
    fields.as_chunks::<2>().0.iter().any(|pair| match pair {
        [name, Value::Array(items)] if name.text() == Some(list) => {
            items.iter().any(|one| one.text() == Some(item))
        }
        _ => false,
    })
}
