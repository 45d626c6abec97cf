//! Makes servers follow a master: the address that a replica gets, and the other servers after a
//! promotion.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::view::View;
use crate::drive::identity::Doubt;
use crate::drive::member::{Lost, Member};
use crate::drive::server::{Guard, Seen, ServerError, Servers};
use crate::drive::{Context, identity, kind};

/// How often a server is told to follow before it is left to the operator.
const ATTEMPTS_MAX: usize = 3;

/// The pause between these attempts.
const PAUSE: Duration = Duration::from_millis(300);

/// How often, and at which interval, to check whether a server has a link to its new master. A
/// server that takes longer is doing a full sync, which its INFO shows.
const LOOKS_MAX: usize = 20;
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The address by which a replica reaches `master`, or why there is none.
///
/// Unix sockets are only for clients. A deployment that uses them has everything on one machine, so
/// replicas reach the master by its port there.
pub(in crate::drive) fn replication_address(
    address: &str,
    master: &Seen,
) -> Result<String, String> {
    if !address.starts_with('/') {
        return Ok(address.to_owned());
    }
    match master.info("tcp_port") {
        "" | "0" => Err(format!(
            "{address} is a unix socket, which replicas cannot use: let the server listen on a \
             port too"
        )),
        port => Ok(format!("127.0.0.1:{port}")),
    }
}

/// The servers that do not follow a new master.
#[derive(Debug, Default)]
pub(super) struct Left {
    /// Servers that the operator must look after, with the reasons.
    pub(super) not_following: BTreeMap<String, String>,
    /// Servers that did not answer. They will be made to follow when they are back.
    pub(super) absent: Vec<String>,
}

/// Why a server does not follow.
#[derive(Debug)]
enum Unled {
    /// The server, or the new master, does not answer.
    Silent,
    /// This member is no longer the leader. The next leader continues.
    Lost,
    /// The new master was restarted and accepts no replicas yet. The server will follow once the
    /// master has been let in.
    Shut,
    Other(String),
}

impl From<String> for Unled {
    fn from(why: String) -> Unled {
        Unled::Other(why)
    }
}

/// Makes the other servers of the group follow the target. Returns those that do not.
///
/// After a failover the previous master is left alone. It follows by a sync
/// (`failover/returns.rs`), so that it confirms no writes before the state says that it may.
pub(super) async fn all<M: Member, S: Servers>(
    context: &Context<M, S>,
    view: &View,
) -> Result<Left, Lost> {
    let is_other = |server: &&String| {
        **server != view.target && !(view.is_failover && **server == view.previous)
    };
    let others = view.servers.iter().filter(is_other);
    let mut told = Vec::new();
    for server in others.clone() {
        told.push(one(context, view, server));
    }
    let mut left = Left::default();
    for (server, told) in others.zip(join_all(told).await) {
        match told {
            Ok(()) => {}
            Err(Unled::Lost) => return Err(Lost),
            Err(Unled::Shut) => left.absent.push(server.clone()),
            Err(Unled::Silent) => left.absent.push(server.clone()),
            Err(Unled::Other(why)) => {
                left.not_following.insert(server.clone(), why);
            }
        }
    }
    Ok(left)
}

async fn one<M: Member, S: Servers>(
    context: &Context<M, S>,
    view: &View,
    server: &str,
) -> Result<(), Unled> {
    let mut attempt = 1;
    loop {
        let failure = match try_one(context, view, server).await {
            Ok(()) => return Ok(()),
            Err(failure) => failure,
        };
        // After a failover, silent servers are handled later: the next failover must not wait for
        // them.
        let is_looked_for = view.is_failover && !matches!(failure, Unled::Other(_));
        let is_over = is_looked_for || matches!(failure, Unled::Lost);
        if attempt == ATTEMPTS_MAX || is_over {
            return Err(failure);
        }
        attempt += 1;
        sleep(PAUSE).await;
    }
}

async fn try_one<M: Member, S: Servers>(
    context: &Context<M, S>,
    view: &View,
    server: &str,
) -> Result<(), Unled> {
    let seen = context.servers.look(server).await.map_err(|_| Unled::Silent)?;
    refuse_own_data(view, server, &seen)?;
    let target = context.servers.look(&view.target).await.map_err(|_| Unled::Silent)?;
    let (of, to) = ((server, &seen.facts), (view.target.as_str(), &target.facts));
    if let Some(why) = kind::unreadable(of, to) {
        return Err(Unled::Other(format!(
            "{why}. It was not changed: upgrade it, then `codis-admin group sync --addr {server}`"
        )));
    }
    let single = identity::ensure_single(context, server, &seen).await;
    single.map_err(|doubt| match doubt {
        Doubt::Lost(_) => Unled::Lost,
        doubt => Unled::Other(doubt.to_string()),
    })?;
    let master = replication_address(&view.target, &target)?;
    let (id, epoch) = (view.group, view.epoch);
    let still = context.member.look(move |state| {
        let promotion = state.groups.get(&id).and_then(|group| group.promotion.as_ref());
        promotion.is_some_and(|promotion| promotion.epoch == epoch)
    });
    if !still.await.map_err(|_| Unled::Lost)? {
        return Ok(());
    }
    let guard = Guard::AtMost(view.seal());
    match context.servers.follow(server, Some(&master), guard).await {
        Ok(()) => {}
        Err(ServerError::Silent { address, .. }) if address == master => return Err(Unled::Shut),
        Err(error) => {
            let again = format!("{error}: retry with `codis-admin group sync --addr {server}`");
            return Err(Unled::Other(again));
        }
    }
    for _ in 0..LOOKS_MAX {
        let now = context.servers.look(server).await;
        if now.is_ok_and(|now| now.is_linked_to(&target) || now.facts.sync_in_progress) {
            break;
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// Refuses a master with data that nobody has agreed to lose. The previous master holds the
/// promotion's order, which is the last write of all. A server in its place without that order is a
/// different server, or was started from an old snapshot.
fn refuse_own_data(view: &View, server: &str, seen: &Seen) -> Result<(), Unled> {
    let keys = seen.keys_of_clients();
    let handed_over = server == view.previous && seen.order() == view.epoch;
    if !seen.is_master() || keys == 0 || handed_over {
        return Ok(());
    }
    Err(Unled::Other(format!(
        "{server} did not follow the previous master and has {keys} keys of its own: a sync \
         replaces them"
    )))
}
