//! Undoes what leaders and proxies have done to servers, so that they run on without Codis.
//!
//! Only servers in no group are released, so no leader puts anything back. Replicas get the
//! ordinary login first, and only then does their master lose the user that they followed as. Every
//! step can be repeated.

use std::time::Duration;

use codis_client::Value;
use codis_conventions::library::original;
use codis_conventions::reserved::{KEPT_KEYS, RESERVED_KEYS, StandbyLabel};
use codis_conventions::text::count;
use codis_problems::{Notes as _, Reason, problem};
use codis_proto::admin::v1::{self as api, ReleasedServer};
use codis_proto::meta::v1 as pb;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::failover::inquiry;
use crate::leader::member::Member;
use crate::membership::take_over;
use crate::moves::functions::{Library, library};
use crate::redis::config_file::{DUE, NO_MASTER, REWRITTEN, STARTED_AS_REPLICA, hazard};
use crate::redis::copies::{Copies, delete};
use crate::redis::marks::{FORGET_OLD_MOVES, write_marks};
use crate::redis::servers::{Kept, RedisServers};
use crate::redis::settings::{
    LOGIN_USER, REPLACED, SUBSCRIBERS, forget_login, is_our_user, set, setting,
};
use crate::redis::{CallError, CallResult, Client, request};
use crate::redis::{backlog, stream};
use crate::server::{Masters, Observation, master_address};
use crate::timeouts::Wait;
use crate::{Context, OperationError, OperationResult};
use codis_conventions::info::Replication;
use codis_raft::node::Node;

/// How long a replica may take to reconnect with its new login, and how often that is checked.
const RECONNECT_MAX: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Deletes its arguments in every database, and returns how many there were.
const DELETE_KEYS: &str = "\
if redis.replicate_commands then redis.replicate_commands() end
local deleted = 0
for database in string.gmatch(redis.call('INFO', 'keyspace'), 'db(%d+):') do
  redis.call('SELECT', database)
  deleted = deleted + redis.call('DEL', unpack(ARGV))
end
redis.call('SELECT', 0)
return deleted";

/// A server that is being released.
struct ReleasingServer {
    report: ReleasedServer,
    answers: bool,
    /// Its INFO, if it answers.
    seen: Observation,
    /// Its configuration file may have lines of a leader, or lack its master.
    rewrites: bool,
}

/// See [`crate::Operations::release`].
pub(crate) async fn release(
    context: &Context<Node, RedisServers>,
    request: api::ReleaseServersRequest,
) -> OperationResult<api::Released> {
    let api::ReleaseServersRequest { addrs, confirm, force } = request;
    let mut all = join_all(addrs.into_iter().map(|address| examine(context, address))).await;
    let is_clear = all.iter().all(|server| server.report.error.is_empty());
    let done = confirm && (is_clear || force);
    if done {
        refuse_grouped(context, &all).await?;
        // What the leader began while the servers were in a group must have ended.
        sleep(Wait::Usual.length()).await;
        crate::poll::now(context).await?;
        undo(&context.servers, &mut all, force).await;
    }
    Ok(api::Released { servers: all.into_iter().map(|server| server.report).collect(), done })
}

/// Reads a server without changing it. The report has the reason not to release it, if any.
async fn examine(context: &Context<Node, RedisServers>, addr: String) -> ReleasingServer {
    // A connection from before a restart would fail.
    context.servers.forget(&addr);
    // A repair may be needed to log in.
    let answer =
        inquiry::repaired(&context.servers, &addr, context.servers.info(&addr).await).await;
    let error = match &answer {
        Err(error) => error.to_string(),
        Ok(seen) if !seen.is_master() && !seen.is_linked() => format!(
            "{addr} has no link to its master {}. Once released, it copies whatever that server \
             has, even less data than its own",
            seen.master().unwrap_or_default()
        ),
        Ok(_) => match take_over::left(context, &addr).await {
            Err(error) => error.to_string(),
            Ok((_, left)) if left.marks.is_empty() && left.strangers.is_empty() => String::new(),
            Ok(_) => format!(
                "{addr} has marks or proxies of another metadata group: `codis-admin group \
                 take-over --addr {typed}` shows them",
                typed = codis_conventions::shell::word(&addr)
            ),
        },
    };
    let (answers, seen) = (answer.is_ok(), answer.unwrap_or_default());
    let master_addr = seen.master().unwrap_or_default();
    let report = ReleasedServer { addr, master_addr, error, ..ReleasedServer::default() };
    ReleasingServer { report, answers, seen, rewrites: false }
}

/// Refuses servers that are in a group, under any address.
async fn refuse_grouped(
    context: &Context<Node, RedisServers>,
    all: &[ReleasingServer],
) -> OperationResult<()> {
    let name =
        |one: &ReleasingServer| (one.report.addr.clone(), one.seen.stored_run_id().to_owned());
    let names: Vec<(String, String)> = all.iter().map(name).collect();
    let grouped = Member::read_linearizable(&context.member, move |state: &pb::State| {
        names.into_iter().find_map(|(address, run)| {
            let is_it =
                |it: &pb::Server| it.address == address || !run.is_empty() && it.run_id == run;
            let group = state.groups.values().find(|group| group.servers.iter().any(is_it))?;
            Some((address, group.id))
        })
    });
    match grouped.await? {
        None => Ok(()),
        Some((address, gid)) => Err(OperationError::Grouped(address, gid)),
    }
}

async fn undo(servers: &RedisServers, all: &mut [ReleasingServer], force: bool) {
    let mut logins_are_back = true;
    for server in all.iter_mut().filter(|server| server.answers) {
        let address = server.report.addr.clone();
        let reset =
            async |mut connection: Kept| reset_login(&mut connection, servers, server).await;
        let failure = servers.call(&address, "CONFIG SET", reset).await.err();
        logins_are_back &= failure.is_none();
        server.report.error = failure.map(|error| error.to_string()).unwrap_or_default();
    }
    for server in all.iter_mut().filter(|server| server.report.error.is_empty()) {
        let address = server.report.addr.clone();
        if server.seen.is_master() && !logins_are_back && !force {
            server.report.error = format!("{address} was left alone, because a replica needs it");
            continue;
        }
        let clean = async |mut connection: Kept| clean(&mut connection, servers, server).await;
        match servers.call(&address, "a command that releases it", clean).await {
            Ok(()) => tracing::warn!("released {address}: {}", server.report.changes.join("; ")),
            Err(error) => server.report.error = error.to_string(),
        }
    }
    let is_cleaned = |one: &&ReleasingServer| one.seen.is_master() && one.report.error.is_empty();
    let cleaned: Vec<Option<String>> =
        all.iter().filter(is_cleaned).map(|one| one.seen.info.replication.id.clone()).collect();
    let replicas =
        all.iter_mut().filter(|one| one.report.error.is_empty() && !one.seen.is_master());
    join_all(replicas.map(|replica| check_link(servers, replica, &cleaned))).await;
    let replicas = all.iter().filter(|one| one.answers && !one.seen.is_master()).count();
    for server in all {
        servers.forget(&server.report.addr);
        let has_others = server.seen.info.replication.followers > Some(replicas as u64);
        if has_others {
            server.report.note(problem!(ReleasedHasOtherReplicas { server: server.report.addr }));
        }
    }
}

/// Gives a server the ordinary login back, and finds out whether its file is to be rewritten.
async fn reset_login(
    connection: &mut Client,
    servers: &RedisServers,
    server: &mut ReleasingServer,
) -> CallResult<()> {
    let password = setting(connection, "masterauth").await?.unwrap_or_default();
    if !server.seen.is_master() && StandbyLabel::parse(&password).is_some() {
        connection.call(&["REPLICAOF", "NO", "ONE"]).await?;
        server.seen = Observation::of_info(&connection.call(&["INFO"]).await?.into_text());
        server.report.master_addr.clear();
        server.report.changes.push("detached it from the standby's leader".to_owned());
    }
    let mut copies = Copies::read(connection, servers.seal()).await?;
    let has_login = setting(connection, "masteruser").await?.as_deref() == Some(LOGIN_USER);
    let has = |name: &str| copies.get(name).is_some();
    // A master's file has the login only if it was started as a replica, or by release 0.2.
    let is_marked =
        has(DUE) || copies.get(REWRITTEN) == Some(0) || copies.get(STARTED_AS_REPLICA) == Some(1);
    let is_unsaved = !copies.is_master && has(NO_MASTER);
    server.rewrites = copies.has_file && (has_login || is_marked || is_unsaved);
    // For the next attempt, if this one fails.
    let due = copies.set(DUE, server.rewrites.then_some(1));
    copies.write(connection, due).await?;
    if forget_login(connection, &servers.password).await? {
        let change = match servers.user() {
            "" => "cleared masteruser, and set masterauth to the servers' password",
            _ => "set masteruser and masterauth to the servers' user and password",
        };
        server.report.changes.push(change.to_owned());
    }
    Ok(())
}

/// Removes settings, users and keys, and rewrites the file if that is needed.
async fn clean(
    connection: &mut Client,
    servers: &RedisServers,
    server: &mut ReleasingServer,
) -> CallResult<()> {
    let copies = Copies::read(connection, servers.seal()).await?;
    // It may have left its group in the middle of a promotion.
    connection.ask(&stream::resume_requests(&copies)).await?;
    let report = &mut server.report;
    for one in &REPLACED {
        let is_limit = one.name == SUBSCRIBERS.name;
        // Without copies, only the unusual value shows who has set it.
        let is_leaders = copies.get(one.mark).is_some() || is_limit && !copies.are_kept();
        let (name, found, wanted) = (one.name, one.found, one.wanted);
        match one.holds(connection).await? {
            true if is_leaders => {
                connection.calls(&[set(name, found)]).await?;
                report.changes.push(format!("set {name} back to \"{found}\""));
            }
            true if is_limit => {
                let server = &report.addr;
                report.note(problem!(ReleasedKeepsSetting {
                    server,
                    setting: name,
                    value: wanted
                }));
            }
            _ => {}
        }
    }
    if let Some((undo, _)) = backlog::undo_and_redo(connection, &copies).await? {
        connection.calls(&[undo]).await?;
        report.changes.push(format!("set {} back", backlog::SETTING));
    }
    let users = connection.ask(&[Copies::question()]).await?.pop().ok_or_else(CallError::odd)?;
    let users = users.into_texts();
    if let Some(delete) = delete(users.iter().map(String::as_str).filter(|user| is_our_user(user)))
    {
        report.changes.push(format!("deleted {}", count(delete.len() - 2, "ACL user")));
        connection.calls(&[delete]).await?;
    }
    if copies.is_master {
        write_marks(connection, &request(&["EVAL", FORGET_OLD_MOVES, "0"])).await?;
        let script = request(&[&["EVAL", DELETE_KEYS, "0"][..], &RESERVED_KEYS].concat());
        let deleted = write_marks(connection, &script).await?.integer().unwrap_or(0);
        if deleted > 0 {
            report.changes.push(format!("deleted {}", count(deleted, "reserved key")));
        }
        remove_checks(connection, report).await?;
    }
    if !copies.is_master && !copies.has_file {
        report
            .note(problem!(ReleasedHasNoFile { server: report.addr, master: report.master_addr }));
    }
    if server.rewrites { rewrite(connection, servers, server).await } else { Ok(()) }
}

/// Gives a master's function libraries their clients' own code back.
async fn remove_checks(connection: &mut Client, report: &mut ReleasedServer) -> CallResult<()> {
    // Servers before Redis 7.0 reply with an error, and have no libraries.
    let list = connection.ask(&[request(&["FUNCTION", "LIST", "WITHCODE"])]).await?;
    for Library { name, code } in list.into_iter().flat_map(Value::into_list).filter_map(library) {
        if original(&code) != code {
            let load = [&b"FUNCTION"[..], b"LOAD", b"REPLACE", original(&code)];
            let library = name.escape_ascii();
            match connection.ask(&[load.map(<[u8]>::to_vec).into()]).await?.pop() {
                // A full server, for example.
                Some(Value::Error(reason)) => {
                    let server = &report.addr;
                    report.note(problem!(ReleasedKeepsChecks {
                        server,
                        library,
                        reason: Reason::quote(reason)
                    }));
                }
                _ => report.changes.push(format!("removed the checks from the library {library}")),
            }
        }
    }
    Ok(())
}

async fn rewrite(
    connection: &mut Client,
    servers: &RedisServers,
    server: &mut ReleasingServer,
) -> CallResult<()> {
    let file = server.seen.info.process.config_file.clone().unwrap_or_default();
    if let Some(reason) = hazard(connection).await? {
        server.report.note(problem!(FileNotRewritten { server: server.report.addr, file, reason }));
        return Ok(());
    }
    if let Err(error) = connection.call(&["CONFIG", "REWRITE"]).await {
        let CallError::Refused(why) = error else { return Err(error) };
        let mut copies = Copies::read(connection, servers.seal()).await?;
        let due = copies.set(DUE, Some(1));
        copies.write(connection, due).await?;
        return Err(CallError::Refused(format!(
            "{why}: make {file} writable, or correct `replicaof`, `masteruser` and `masterauth` there"
        )));
    }
    server.report.changes.push(format!("saved its role and its login in {file}"));
    server.report.note(problem!(ReleasedFileHasUser { server: server.report.addr, file }));
    Ok(())
}

/// Waits until a replica follows. If the replication id of its master is among the `cleaned`, the
/// deletion of the reserved keys must arrive, which only the new login can bring.
async fn check_link(
    servers: &RedisServers,
    replica: &mut ReleasingServer,
    cleaned: &[Option<String>],
) {
    let is_cleaned = cleaned.contains(&replica.seen.info.replication.id);
    let report = &mut replica.report;
    let questions =
        [request(&["INFO", "replication"]), request(&[&["EXISTS"][..], &KEPT_KEYS].concat())];
    let until = Instant::now() + RECONNECT_MAX;
    while Instant::now() < until {
        let ask = servers.call(&report.addr, "INFO", async |mut it| it.calls(&questions).await);
        if let Ok(Ok([info, keys])) = ask.await.map(<[_; 2]>::try_from) {
            let (info, has_keys) =
                (Replication::parse(&info.into_text()), keys.integer() != Some(0));
            if info.is_syncing == Some(true) {
                let (server, master) = (&report.addr, master_address(&info).unwrap_or_default());
                return report.note(problem!(ReleasedIsCopying { server, master }));
            }
            if info.is_linked() && !(has_keys && is_cleaned) {
                if has_keys {
                    report.note(problem!(ReleasedKeepsKeys { server: report.addr }));
                }
                return;
            }
        }
        sleep(LOOK_EVERY).await;
    }
    let ReleasedServer { addr, master_addr, .. } = report;
    report.error = format!(
        "{addr} is released, but has not reached {master_addr} within {RECONNECT_MAX:?}: see its log"
    );
}
