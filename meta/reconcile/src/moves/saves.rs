//! Finds out whether a server has its data on disk, and asks it for a snapshot if it has not.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_conventions::copies::MarkCopy;
use codis_conventions::info::{Info, Persistence};
use codis_problems::reason;
use codis_proto::meta::v1 as pb;
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::link::{self, CALL_MAX, Link};
use super::plan;
use super::trouble::{Trouble, unfit};
use super::{Member, Mover, Servers};
use crate::redis::config_file::{DUE, STARTED_AS_REPLICA};
use codis_client::{Connection, Net, Value, request};

/// How long BGSAVE may take to fork: about 20 ms per GB.
const FORK_MAX: Duration = Duration::from_secs(10);

/// How long a write may take from an append-only file to the disk. Redis delays a sync by up to 2 s
/// with `appendfsync everysec`. Without syncs, Linux writes after 30 s, and checks every 5 s.
const SYNC_MAX: Duration = Duration::from_secs(2);
const WRITEBACK_MAX: Duration = Duration::from_secs(35);

/// The snapshots that this leader has asked for, by run id. All moves to a server share them.
#[derive(Debug, Default)]
pub(super) struct Saves(Mutex<BTreeMap<String, Save>>);

/// The snapshot that may be running, and when the last one that succeeded was asked for.
#[derive(Debug, Default)]
struct Save {
    running: Option<Asked>,
    done: Option<Duration>,
    /// A position of its master that a replica was seen to have, and when.
    reached: Option<(pb::Receipt, Duration)>,
}

/// A request for a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Asked {
    at: Duration,
    /// The server's `rdb_last_save_time` just before, while it wrote no snapshot. Only a complete
    /// snapshot changes that. `rdb_saves` also counts those that are cancelled or fail, and a
    /// cancelled one leaves `rdb_last_bgsave_status` as it was.
    last_save_unix_s: u64,
}

impl Saves {
    /// Forgets the processes with other run ids.
    pub(super) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.0.lock().retain(|run_id, _| exists(run_id));
    }

    fn with<T>(&self, run_id: &str, what: impl FnOnce(&mut Save) -> T) -> T {
        let mut saves = self.0.lock();
        what(saves.entry(run_id.to_owned()).or_default())
    }
}

/// How far the data of a server is on its way to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disk {
    /// A snapshot that includes it is not complete yet.
    Saving,
    /// It is in the append-only file, but the kernel may not have written it yet.
    Appended,
    Saved,
}

/// A setting of a server; `None` if it does not tell.
async fn setting<C: Connection>(link: &mut Link<C>, name: &str) -> Result<Option<String>, Trouble> {
    let answer = link.ask(vec![(0, request(&["CONFIG", "GET", name]))], CALL_MAX).await?.pop();
    let value = answer.and_then(Value::into_items).and_then(|mut items| items.pop());
    Ok(value.as_ref().and_then(Value::text).map(str::to_owned))
}

/// Whether a server may keep its data on disk. One that does not tell its settings may.
async fn persists<C: Connection>(link: &mut Link<C>) -> Result<bool, Trouble> {
    Ok(link.info(&["persistence"]).await?.persistence.has_aof == Some(true)
        || setting(link, "save").await?.is_none_or(|points| !points.is_empty()))
}

/// Whether a master may follow its former master after a restart, by an argument or a file.
async fn may_start_as_replica<C: Connection>(link: &mut Link<C>) -> Result<bool, Trouble> {
    let users = link.ask(vec![(0, request(&["ACL", "USERS"]))], CALL_MAX).await?.pop();
    let users = users.map(Value::into_texts).unwrap_or_default();
    let mut copies = users.iter().filter_map(|user| MarkCopy::parse(user));
    Ok(copies.any(|copy| {
        copy.run == link.run_id && copy.number > 0 && [STARTED_AS_REPLICA, DUE].contains(&copy.name)
    }))
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Whether a group has on disk what its master had at `since`, which was up to `position`.
    /// Starts the snapshots that are needed.
    pub(super) async fn is_saved_by_group(
        &self,
        master: &mut Link<N::Connection>,
        (since, position): (Duration, &pb::Receipt),
    ) -> Result<bool, Trouble> {
        let is_saved = self.save(master, since).await? == Disk::Saved;
        if !is_saved || !may_start_as_replica(master).await? {
            return Ok(is_saved);
        }
        // After a power cut, it would replace its data with that of one of them.
        let group = position.group;
        let replicas =
            self.member.read_stale(move |state| plan::replica_records(state, group)).await?;
        let answers = join_all(replicas.iter().map(|it| self.is_saved_by_replica(it, position)));
        answers.await.into_iter().try_fold(true, |all, one| Ok(all & one?))
    }

    /// The same for one replica. One that is away is awaited only while it is in step.
    async fn is_saved_by_replica(
        &self,
        server: &pb::Server,
        position: &pb::Receipt,
    ) -> Result<bool, Trouble> {
        let Ok(mut link) = link::visit_replica(self.net, server, self.password).await else {
            return Ok(!server.in_step);
        };
        let info = link.info(&["replication"]).await?.replication;
        let is_of_master = info.id.as_ref() == Some(&position.replication_id);
        if !info.is_linked() || !is_of_master {
            return Ok(!server.in_step);
        }
        if info.data_offset() < Some(position.offset) {
            return Ok(false);
        }
        let since = self.saves.with(&link.run_id, |save| {
            save.reached.take_if(|(known, _)| {
                known.replication_id != position.replication_id || known.offset < position.offset
            });
            save.reached.get_or_insert_with(|| (position.clone(), self.net.now())).1
        });
        Ok(self.save(&mut link, since).await? == Disk::Saved)
    }

    /// Whether a group may keep its data on disk. Often only its replicas do.
    pub(super) async fn group_persists(
        &self,
        master: &mut Link<N::Connection>,
        group: u32,
    ) -> Result<bool, Trouble> {
        if persists(master).await? {
            return Ok(true);
        }
        let replicas =
            self.member.read_stale(move |state| plan::replica_records(state, group)).await?;
        let may_persist = async |server: &pb::Server| {
            let asked = async {
                persists(&mut link::visit_replica(self.net, server, self.password).await?).await
            };
            // A replica that does not answer now applies the deletions later.
            asked
                .await
                .unwrap_or(server.unsaved.as_ref().is_none_or(|it| it.run_id != server.run_id))
        };
        Ok(join_all(replicas.iter().map(may_persist)).await.contains(&true))
    }

    /// Whether a server has on disk what it had in memory at `since`. Starts a snapshot if one is
    /// needed, but does not wait for it.
    pub(super) async fn save(
        &self,
        link: &mut Link<N::Connection>,
        since: Duration,
    ) -> Result<Disk, Trouble> {
        // Before INFO, which says nothing about a snapshot that another task starts meanwhile.
        let running = self.saves.with(&link.run_id, |save| save.running);
        let at = self.net.now();
        let Info { process, persistence: info, .. } = link.info(&["server", "persistence"]).await?;
        if info.has_aof == Some(true) {
            // Such a server does not load snapshots.
            return appended(link, &info, at.saturating_sub(since)).await;
        }
        let is_busy = info.is_saving != Some(false);
        let last_save_unix_s = info.last_save_unix_s.ok_or_else(|| link.unlike_redis("INFO"))?;
        let saved = running.filter(|asked| asked.last_save_unix_s != last_save_unix_s);
        let has_ended = saved.is_some() || running.is_some() && !is_busy;
        let done = self.saves.with(&link.run_id, |save| {
            if has_ended {
                save.running.take_if(|now| Some(*now) == running);
                save.done = save.done.max(saved.map(|asked| asked.at));
            }
            save.done
        });
        if done >= Some(since) {
            return Ok(Disk::Saved);
        }
        if has_ended && saved.is_none() && info.is_last_save_ok != Some(true) {
            return Err(unfit!(link, CannotSave { reason: reason!(SnapshotFails {}) }));
        }
        // A snapshot that ends in the same second as the last one would not show.
        let is_too_soon = process.unix_us.is_some_and(|us| us / 1_000_000 == last_save_unix_s);
        if !is_busy && !is_too_soon {
            let asked = Asked { at, last_save_unix_s };
            match link.ask(vec![(0, request(&["BGSAVE"]))], FORK_MAX).await?.pop() {
                // Another child process is running.
                Some(Value::Error(why))
                    if why.contains("in progress") || why.contains("BGSAVE SCHEDULE") => {}
                Some(Value::Error(why)) => {
                    return Err(unfit!(
                        link,
                        CannotSave { reason: codis_problems::Reason::quote(why) }
                    ));
                }
                _ => self.saves.with(&link.run_id, |save| save.running = Some(asked)),
            }
        }
        Ok(Disk::Saving)
    }
}

/// How far the writes that a server had made `waited` ago are in its append-only file.
async fn appended<C: Connection>(
    link: &mut Link<C>,
    info: &Persistence,
    waited: Duration,
) -> Result<Disk, Trouble> {
    if info.is_last_append_ok != Some(true) {
        return Err(unfit!(link, CannotSave { reason: reason!(AofFails {}) }));
    }
    // The first rewrite creates the file. With `no-appendfsync-on-rewrite`, any rewrite or
    // snapshot suspends syncs.
    let is_quiet = [info.is_rewriting, info.is_rewrite_due, info.is_saving] == [Some(false); 3]
        && info.pending_fsyncs == Some(0);
    let needs = match setting(link, "appendfsync").await?.as_deref() {
        Some("always") => Duration::ZERO,
        Some("everysec") => SYNC_MAX,
        _ => WRITEBACK_MAX,
    };
    let is_synced = waited >= needs && is_quiet;
    Ok(if is_synced { Disk::Saved } else { Disk::Appended })
}
