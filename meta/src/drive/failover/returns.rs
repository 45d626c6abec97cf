//! Maintains a group whose master is healthy: servers that come back after a failover, and replicas
//! that are not protected.
//!
//! A master that was replaced while it did not answer may have writes that no other server has.
//! Some were made just before it failed, and had not reached a replica. Others came from proxies
//! that had lost the metadata group but not the master. So it is fenced first, which prevents more
//! of them. Then the amount is logged, and it becomes a replica, unless [`super::diverged`]
//! decides to keep its data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::identity;
use pb::command::Change;
use tokio::time::Instant;

use super::diverged::extra;
use super::lineage::is_spare;
use super::view::View;
use crate::drive::member::{Lost, Member};
use crate::drive::promotion::follow::replication_address;
use crate::drive::server::{Masters, Processes, Seen, ServerError};
use crate::drive::troubles::About;
use crate::drive::{Context, fence};
use crate::node::unix_ms;

/// How long to leave a server alone after its sync has failed.
const AGAIN_AFTER: Duration = Duration::from_secs(60);

/// How often a master is let in again while a replica cannot connect to it, and how often to try to
/// protect a replica.
const MEND_EVERY: Duration = Duration::from_secs(5);

/// How long a sentinel may take to announce a replica that it has promoted. It asks servers for
/// their role every second in a failover, and every ten otherwise.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(15);

/// What a leader remembers about a group's servers other than the master.
#[derive(Debug, Default)]
pub(super) struct Chores {
    /// When each server was last told to sync.
    told: BTreeMap<String, Instant>,
    /// The replicas that were to be protected, with their run ids, and when that has failed.
    protected: BTreeMap<String, (String, Option<Instant>)>,
    /// When the master was last let in again for replicas that could not connect.
    mended: Option<Instant>,
    /// Since when each replica has been a master, while there are sentinels.
    promoted: BTreeMap<String, Instant>,
}

impl Chores {
    /// Whether a server is to be left alone, because its last sync has failed just now.
    fn rests(&self, server: &pb::Server) -> bool {
        let was_told = |told: &Instant| told.elapsed() < AGAIN_AFTER;
        !server.sync_failure.is_empty() && self.told.get(&server.address).is_some_and(was_told)
    }

    /// Whether a replica has just become a master, which a sentinel may have done and not yet
    /// announced.
    fn waits_for_sentinels<M: Member, S: Masters>(
        &mut self,
        context: &Context<M, S>,
        view: &View,
        server: &pb::Server,
    ) -> bool {
        let is_master = context.facts().get(&server.address).is_some_and(|it| it.role == "master");
        if !view.has_sentinels || !is_master || server.restarted {
            self.promoted.remove(&server.address);
            return false;
        }
        let since = self.promoted.entry(server.address.clone()).or_insert_with(Instant::now);
        since.elapsed() < ANNOUNCED_WITHIN
    }

    /// Begins a sync of a server. Refused if an operator has already started one.
    async fn sync<M: Member, S: Masters>(
        &mut self,
        context: &Context<M, S>,
        server: &pb::Server,
    ) -> Result<(), Lost> {
        self.told.insert(server.address.clone(), Instant::now());
        let change = pb::GroupSyncBegin { address: server.address.clone() };
        let _ = context.member.step(Change::GroupSyncBegin(change), 0).await?;
        Ok(())
    }
}

/// Does the maintenance that is due. Must be called only while the master is healthy and let in.
pub(super) async fn look_after<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    run_id: &str,
    chores: &mut Chores,
) -> Result<(), Lost> {
    mend(context, view, run_id, chores).await?;
    if !view.guarded && !view.replicas.is_empty() {
        let change = pb::ServersSeen { guarded: vec![view.id], ..pb::ServersSeen::default() };
        let _ = context.member.step(Change::ServersSeen(change), 0).await?;
    }
    for server in view.replicas.iter().filter(|server| server.sync.is_none()) {
        match &server.deposed {
            Some(deposed) if deposed.kept && !follows(context, server) => {}
            Some(deposed) => take_back(context, view, (server, deposed), chores).await?,
            None if chores.rests(server) => {}
            None if chores.waits_for_sentinels(context, view, server) => {}
            None if has_strayed(context, view, server) || is_alone(context, view, server).await => {
                tracing::warn!(
                    "{} of group {} follows no master, and has no data of its own: syncing it",
                    server.address,
                    view.id
                );
                chores.sync(context, server).await?;
            }
            None => protect(context, view, server, chores).await,
        }
    }
    Ok(())
}

/// Whether a server has a link to a master, as far as is known.
fn follows<M: Member, S: Masters>(context: &Context<M, S>, server: &pb::Server) -> bool {
    let facts = context.facts();
    let facts = facts.get(&server.address).filter(|facts| facts.error.is_empty());
    facts.is_some_and(|facts| facts.role == "slave" && facts.master_link_up)
}

/// Whether a replica stopped following because a promotion was aborted at that moment, and can
/// follow again without data loss.
fn has_strayed<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    server: &pb::Server,
) -> bool {
    let facts = context.facts();
    let seen = |address: &str| {
        let facts =
            facts.get(address).filter(|facts| facts.error.is_empty() && facts.role == "master");
        facts.map(|facts| Seen { facts: facts.clone(), ..Seen::default() })
    };
    match (seen(&server.address), seen(&view.master.address)) {
        (Some(server), Some(master)) => is_spare(&server, &master),
        _ => false,
    }
}

/// Whether a replica was restarted and has not followed anyone since, with nothing that its master
/// lacks. A server that restarts from an append-only file, or without data, does not report which
/// master it followed.
async fn is_alone<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    server: &pb::Server,
) -> bool {
    let facts = context.facts();
    let is_master = |facts: &api::ServerFacts| facts.error.is_empty() && facts.role == "master";
    // A server that an operator promotes by hand, to change the group from outside, was not
    // restarted for that.
    let is_candidate = server.has_followed && server.restarted;
    if !is_candidate || !facts.get(&server.address).is_some_and(is_master) {
        return false;
    }
    let master = context.servers.look(&view.master.address);
    let (Ok(seen), Ok(master)) = tokio::join!(context.servers.look(&server.address), master) else {
        return false;
    };
    let is_own = seen.marks.is_some() && !seen.is_of_another(view.id);
    seen.is_master() && is_own && seen.tick <= master.tick
}

/// Lets the master in again if a replica cannot connect to it: `ACL LOAD` removes the user that
/// replicas follow as.
async fn mend<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    run_id: &str,
    chores: &mut Chores,
) -> Result<(), Lost> {
    let facts = context.facts();
    let lost = |server: &pb::Server| {
        let facts = facts.get(&server.address);
        facts.is_some_and(|facts| {
            facts.error.is_empty() && facts.role == "slave" && !facts.master_link_up
        })
    };
    let was_mended = chores.mended.is_some_and(|mended| mended.elapsed() < MEND_EVERY);
    if was_mended || !view.replicas.iter().any(lost) {
        return Ok(());
    }
    chores.mended = Some(Instant::now());
    let is_free = |server: &pb::Server| server.sync.is_none() && server.deposed.is_none();
    let master = &view.master.address;
    if let Err(error) = context.servers.let_in(master, (run_id, view.id), view.fence).await {
        tracing::debug!(
            "cannot let replicas of group {} reconnect to their master: {error}",
            view.id
        );
    }
    for server in view.replicas.iter().filter(|server| lost(server) && is_free(server)) {
        if chores.rests(server) {
            continue;
        }
        // Reconnects replicas that were cut off for a failover that did not happen, or that a
        // former leader has told to follow another server. This needs a sync, because a former
        // leader must not return a replica to a master that has been replaced.
        let of = facts.get(&server.address).map_or("", |facts| facts.master_addr.as_str());
        let strays = view.replicas.iter().any(|other| other.address.eq_ignore_ascii_case(of));
        if strays || context.servers.is_cut_off(&server.address).await == Ok(Some(true)) {
            chores.sync(context, server).await?;
        }
    }
    Ok(())
}

/// Fences a deposed server, if it answers, and starts a sync of it.
async fn take_back<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    (server, deposed): (&pb::Server, &pb::Deposed),
    chores: &mut Chores,
) -> Result<(), Lost> {
    let address = &server.address;
    if chores.rests(server) {
        return Ok(());
    }
    let (seen, master) =
        tokio::join!(context.servers.look(address), context.servers.look(&view.master.address));
    if let Err(ServerError::Refused { why, .. }) = &seen
        && why.starts_with("BUSY ")
    {
        // Its address may lead to a server of another group now.
        let own = address.clone();
        let has_twin = context.member.look(move |state| {
            let mut twins = identity::twins(state).into_iter().flat_map(|twins| twins.servers);
            twins.any(|(_, address)| address == own)
        });
        if !server.restarted && !has_twin.await? {
            end_script(context, address).await;
        }
        return Ok(());
    }
    let (Ok(seen), Ok(master)) = (seen, master) else { return Ok(()) };
    context.troubles.set(About::Script(address.clone()), None);
    // Its address may lead to a server of another group now, which must be left alone.
    if seen.marks.is_none() || seen.is_of_another(view.id) {
        return Ok(());
    }
    if seen.is_master() || !seen.facts.master_link_up && !seen.is_copying() {
        // A planned promotion loses nothing.
        let may_have_more = !deposed.spare || deposed.absent && deposed.tick > 0;
        // Compared before the fence, which is also a write. A replica accepts neither that nor the
        // writes of proxies.
        let extra = extra(&seen, &master, deposed).filter(|_| may_have_more);
        let all = Processes::AllBut(BTreeSet::new());
        let fenced = match seen.is_master() {
            true => fence::shut_out_of(&context.servers, address, view.epoch, &all).await,
            false => Ok(()),
        };
        if let Err(error) = fenced {
            tracing::warn!("{address} is back after a failover, and cannot be fenced yet: {error}");
            return Ok(());
        }
        let has = extra.map(|extra| extra.describe(deposed, unix_ms()));
        let has = has.as_deref().unwrap_or("nothing that its successor lacks");
        tracing::warn!(
            "{address} of group {} is back after a change of master, with {has}",
            view.id
        );
        if extra.is_some_and(|extra| extra.is_kept(view.keep_diverged)) {
            let setting = if view.keep_diverged { " (failover_keep_diverged)" } else { "" };
            let sentence = format!(
                "it is not synced{setting}: it has {has}. `codis-admin group sync --addr \
                 {address}` replaces its data, and `group promote --force` that of the group"
            );
            let kept = [(address.clone(), sentence)].into();
            let change = pb::ServersSeen { kept, ..pb::ServersSeen::default() };
            let _ = context.member.step(Change::ServersSeen(change), 0).await?;
            return Ok(());
        }
    }
    chores.sync(context, server).await
}

/// Ends the script that a replaced master still runs. Its client was told that the server is lost.
async fn end_script<M: Member, S: Masters>(context: &Context<M, S>, address: &str) {
    let stays = match context.servers.end_script(address).await {
        Ok(()) => {
            tracing::warn!("ended the script that {address} ran when it was replaced");
            None
        }
        Err(error) => Some(format!(
            "{address} cannot follow its successor, because it still runs the script for which it \
             was replaced ({error}). Send it SHUTDOWN NOSAVE, and start it again"
        )),
    };
    context.troubles.set(About::Script(address.to_owned()), stays);
}

/// Makes a replica follow as the user that a restarted master lacks.
async fn protect<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    server: &pb::Server,
    chores: &mut Chores,
) {
    let facts = context.facts();
    let (address, master) = (&server.address, &view.master.address);
    let (Some(own), Some(of)) = (facts.get(address), facts.get(master)) else { return };
    if own.role != "slave" || !own.error.is_empty() || !own.master_link_up {
        return;
    }
    let run_id = own.info.get("run_id").cloned().unwrap_or_default();
    let is_known = chores.protected.get(address).is_some_and(|(run, failed)| {
        *run == run_id && failed.is_none_or(|failed| failed.elapsed() < MEND_EVERY)
    });
    if is_known {
        return;
    }
    let of = Seen { facts: of.clone(), ..Seen::default() };
    let link = replication_address(master, &of).unwrap_or_default();
    let why = if own.master_addr.eq_ignore_ascii_case(&link) {
        match context.servers.protect(address, &link).await {
            Ok(why) => why,
            Err(_) => return,
        }
    } else {
        Some(format!("it follows {}, and this group knows its master as {link}", own.master_addr))
    };
    chores.protected.insert(address.clone(), (run_id, why.as_ref().map(|_| Instant::now())));
    let sentence = why.map(|why| {
        format!(
            "{address} of group {} is not protected: if its master is restarted without its data, \
             it copies that ({why})",
            view.id
        )
    });
    context.troubles.set(About::Unprotected(address.clone()), sentence);
}
