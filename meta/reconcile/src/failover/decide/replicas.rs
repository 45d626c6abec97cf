//! Decides what to do about the other servers of a group whose master is healthy.
//!
//! A master that was replaced while it did not answer may have writes that no other server has.
//! Some were made just before it failed. Others came from proxies that had lost the metadata group
//! but not the master. So it is fenced first, which prevents more of them. Then it becomes a
//! replica, if the [`gate`] agrees.

use std::time::Duration;

use codis_conventions::server_errors::Condition;
use codis_conventions::shell::word;
use codis_problems::{Reason, problem, reason};
use codis_proto::meta::v1 as pb;

use super::lineage::has_sync_file;
use super::{Inputs, links};
use crate::failover::act::Action;
use crate::failover::gate::{self, Extra, Return, Snapshot};
use crate::failover::memory::{elapsed, is_within};
use crate::failover::observe::Decided;
use crate::leader::problems::About;
use crate::redis::commands::host_and_port;
use crate::server::findings::Finding;
use crate::server::{Observation, ServerError};

/// How long to leave a server alone after its sync has failed.
const BACKOFF: Duration = Duration::from_secs(60);

/// How often to help a replica that cannot connect to its master, or cannot be protected.
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// How long a sentinel may take to announce a replica that it has promoted. It asks servers for
/// their role every second in a failover, and every ten otherwise.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(15);

/// For how long a server that has started from its last snapshot is kept. With Redis's default save
/// points, the server itself would replace that file after this time.
const KEPT_BRIEFLY: Duration = Duration::from_mins(5);

/// The maintenance that is due.
pub(super) fn decide(inputs: Inputs<'_>) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let retries = !is_within(memory.master.readmitted, RETRY_EVERY, facts.now);
    let mut actions = links::decide(inputs, retries)?;
    if !group.guarded && !group.replicas.is_empty() {
        actions.push(Action::Guard);
    }
    for server in group.replicas.iter().filter(|server| server.sync.is_none()) {
        let remembered = memory.server(&server.address);
        let polled = facts.polled(&server.address);
        // Someone has probably repaired a server that was restarted after the failure.
        let backs_off = remembered.synced.as_ref().is_some_and(|(at, run_id)| {
            let is_repaired = polled.is_some_and(|it| !it.is_run(run_id) || it.is_linked());
            let pause = if is_repaired { RETRY_EVERY } else { BACKOFF };
            server.sync_failure_code.is_some() && is_within(Some(*at), pause, facts.now)
        });
        let may_be_promoted = group.has_sentinels
            && !server.restarted
            && is_within(remembered.promoted, ANNOUNCED_WITHIN, facts.now);
        let is_linked = polled.is_some_and(|polled| polled.is_linked());
        actions.extend(match (&server.deposed, polled) {
            _ if backs_off => Vec::new(),
            (Some(deposed), _)
                if deposed.kept
                    && elapsed(remembered.kept_briefly, facts.now) < KEPT_BRIEFLY
                    && !is_linked
                    && polled.is_none_or(|it| it.keys_of_clients() > 0) =>
            {
                Vec::new()
            }
            // Someone else has made it follow, with the ordinary login.
            (Some(deposed), Some(polled)) if is_linked => {
                [protect(inputs, server, polled), take_back(inputs, server, deposed)?].concat()
            }
            (Some(deposed), _) => take_back(inputs, server, deposed)?,
            (None, None) => Vec::new(),
            (None, Some(_)) if may_be_promoted => Vec::new(),
            (None, Some(polled)) if polled.is_master() => sync(inputs, server, "no master")?,
            (None, Some(polled))
                if server.has_missed_promotion
                    && polled.labels[1].is_some_and(|it| it.cluster == group.cluster) =>
            {
                sync(inputs, server, "the leader of a standby")?
            }
            // Its configuration names a former master, or that name is another server's now.
            (None, Some(polled))
                if facts.is_misdirected(group, polled)
                    && (group.has_names || polled.has(Finding::StartedAsReplica)) =>
            {
                sync(inputs, server, "another replica")?
            }
            (None, Some(polled)) if is_linked && server.sync_failure_code.is_some() => {
                [protect(inputs, server, polled), confirm(inputs, server)?].concat()
            }
            (None, Some(polled)) if is_linked => protect(inputs, server, polled),
            (None, Some(polled)) if retries => reconnect(inputs, server, polled)?,
            (None, Some(_)) => Vec::new(),
        });
    }
    Ok(actions)
}

/// Syncs a server that follows `whom`, if it has no data of its own.
fn sync(inputs: Inputs<'_>, server: &pb::Server, whom: &str) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let Ok(seen) = facts.server(&server.address)? else { return Ok(Vec::new()) };
    let Ok(master) = facts.server(&group.master.address)? else { return Ok(Vec::new()) };
    // It has saved newer data since, so someone has put this file there.
    let saved_tick = memory.server(&server.address).saved_tick;
    let is_restored = seen.is_master() && (1..saved_tick).contains(&seen.tick);
    let superseded = gate::superseded(group, server, seen, master).filter(|_| !is_restored);
    // The poll may be older than a sync that has just ended.
    let follows = seen.is_linked_to(master) && !facts.is_misdirected(group, seen);
    let (address, id) = (&server.address, group.id);
    let about = About::Unsynced(address.clone());
    let Some(superseded) = superseded.filter(|_| !follows) else {
        let is_declined = seen.is_master() && seen.marks.is_some() && master.is_admitted;
        let (master, quoted) = (&group.master.address, word(address));
        let declined = || problem!(ReplicaIsMaster { server: address, group: id, master, quoted });
        return Ok(vec![Action::Report(about, is_declined.then(declined))]);
    };
    let log =
        format!("{address} of group {id} follows {whom}, and has no data of its own: syncing it");
    Ok(vec![Action::Report(about, None), Action::Log(log), Action::Sync(superseded)])
}

/// Clears the failure of a sync if the replica has reached its master after all. Another sync finds
/// nothing to do.
fn confirm(Inputs { group, facts, .. }: Inputs<'_>, server: &pb::Server) -> Decided<Vec<Action>> {
    let Ok(seen) = facts.server(&server.address)? else { return Ok(Vec::new()) };
    let Ok(master) = facts.server(&group.master.address)? else { return Ok(Vec::new()) };
    let is_whole = seen.is_linked_to(master) && !server.incomplete;
    let superseded = gate::superseded(group, server, seen, master).filter(|_| is_whole);
    Ok(Vec::from_iter(superseded.map(Action::Sync)))
}

/// Reconnects a replica that was cut off for a failover that did not happen, or that a former
/// leader has told to follow another server. This needs a sync, because a former leader must not
/// return a replica to a master that has been replaced.
fn reconnect(
    inputs: Inputs<'_>,
    server: &pb::Server,
    polled: &Observation,
) -> Decided<Vec<Action>> {
    if inputs.facts.is_misdirected(inputs.group, polled) {
        return sync(inputs, server, "another replica");
    }
    match inputs.facts.is_cut_off(&server.address)? {
        Some(true) => sync(inputs, server, "its master with a login that is refused"),
        Some(false) | None => Ok(Vec::new()),
    }
}

/// Fences and syncs a server that has missed a change of master, if it answers.
fn take_back(
    inputs: Inputs<'_>,
    server: &pb::Server,
    deposed: &pb::Deposed,
) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let address = &server.address;
    let seen = match facts.server(address)? {
        Ok(seen) => seen,
        // It still runs the script for which it was replaced, unless it is another server now.
        Err(ServerError::Refused { why, .. })
            if Condition::Busy.is_in(why) && !server.restarted && !facts.has_twin(address)? =>
        {
            return Ok(vec![Action::EndScript(address.clone())]);
        }
        Err(_) => return Ok(Vec::new()),
    };
    let Ok(master) = facts.server(&group.master.address)? else { return Ok(Vec::new()) };
    let mut actions = vec![Action::Report(About::Script(address.clone()), None)];
    if gate::would_crash_as_replica(seen) && !seen.is_of_another(group.id) {
        actions.push(Action::Fence { address: address.clone(), then: Vec::new() });
        return Ok(actions);
    }
    let has_more_keys = seen.is_master() && seen.keys_of_clients() > master.keys_of_clients();
    let remembered = memory.server(address);
    let snapshot = Snapshot {
        is_unclaimed: elapsed(remembered.kept_briefly, facts.now) >= KEPT_BRIEFLY,
        saved_tick: remembered.saved_tick,
        moved_keys: if has_more_keys { facts.moved_keys(group, address)? } else { 0 },
        is_of_sync: has_sync_file(server, seen, master),
    };
    let Some(back) = gate::returned(group, (address, deposed), (seen, master), snapshot) else {
        return Ok(actions);
    };
    let Return { extra, superseded } = back;
    if deposed.kept && superseded.is_none() && !snapshot.is_unclaimed {
        return Ok(actions);
    }
    let has = extra.map(|extra| extra.describe(deposed, facts.unix_ms));
    let has = has.unwrap_or_else(|| reason!(NothingExtra {}));
    let log =
        format!("{address} of group {} is back after a change of master, with {has}", group.id);
    let then = superseded.map(Action::Sync).unwrap_or_else(|| {
        let why = match extra {
            Some(Extra::LastSnapshot { keys }) if !group.keep_diverged => {
                let (minutes, quoted) = (KEPT_BRIEFLY.as_secs() / 60, word(address));
                reason!(KeptBriefly { minutes, keys, group: group.id, quoted })
            }
            _ => why_kept((group.id, group.keep_diverged), (address, seen), &has),
        };
        Action::Keep { address: address.clone(), why }
    });
    let then = vec![Action::Log(log), then];
    // A replica accepts neither the fence nor the writes of proxies.
    match seen.is_master() {
        true => actions.push(Action::Fence { address: address.clone(), then }),
        false => actions.extend(then),
    }
    Ok(actions)
}

/// What to do with a server that is kept.
fn why_kept(
    (group, keep_diverged): (u32, bool),
    (address, seen): (&str, &Observation),
    reason: &Reason,
) -> Reason {
    let setting = if keep_diverged { " (failover_keep_diverged)" } else { "" };
    let (remedy, quoted) = (save_command(address, seen), word(address));
    reason!(Kept { setting, reason, remedy, group, quoted })
}

/// The command that writes a server's data to a file. A replica without a link sends no snapshot.
fn save_command(address: &str, seen: &Observation) -> Reason {
    let cli = match host_and_port(address) {
        Some((host, port)) => format!("redis-cli -h {} -p {port}", word(host)),
        None => format!("redis-cli -s {}", word(address)),
    };
    if seen.is_master() { reason!(Fetch { cli }) } else { reason!(SaveAndCopy { cli }) }
}

/// Makes a replica follow as the user that a restarted master lacks.
fn protect(inputs: Inputs<'_>, server: &pb::Server, polled: &Observation) -> Vec<Action> {
    let Inputs { group, memory, facts } = inputs;
    let Some(master) = facts.last_polled(&group.master.address) else { return Vec::new() };
    let run_id = polled.stored_run_id().to_owned();
    let is_done = memory.server(&server.address).protected.is_some_and(|(run, failed)| {
        run == run_id && (failed.is_none() || is_within(failed, RETRY_EVERY, facts.now))
    });
    if is_done {
        return Vec::new();
    }
    let link = gate::replication_address(&group.master.address, master).unwrap_or_default();
    let follows = polled.master().unwrap_or_default();
    let link = match follows.eq_ignore_ascii_case(&link) {
        true => Ok(link),
        false => Err(reason!(FollowsAlias { follows, master: link })),
    };
    let is_synced = Action::Report(About::Unsynced(server.address.clone()), None);
    vec![is_synced, Action::Protect { address: server.address.clone(), run_id, link }]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_for_a_kept_server_stay_whole_in_the_state() {
        let long = "codis-redis-11-0.codis-redis.production.svc.cluster.local:6379";
        for address in ["10.0.0.1:6379", long] {
            let has = reason!(ExtraBytes { bytes: 123_456, seconds: 100 });
            let why = why_kept((11, true), (address, &Observation::default()), &has);
            let stored = codis_state::reasons::stored(Some(&why.clone().into()));
            assert_eq!(codis_state::reasons::text_of(stored.as_ref()), why.to_string());
            assert!(why.to_string().ends_with("--force`"), "{why}");
        }
    }
}
