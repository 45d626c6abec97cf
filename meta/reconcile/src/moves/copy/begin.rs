//! Chooses the server that makes a snapshot of the source, and lets it begin.
//!
//! A snapshot contains all keys, also those that stay. And the fork stops the server for about 20
//! ms per GB. So snapshots are used if many of the source's keys move. A replica makes it if
//! possible, else the master, if that is small. Only the master knows how its keys are used, so no
//! replica makes the snapshot of a server that evicts by that.

use codis_conventions::info::Info;
use codis_replication::{Start, Temporary};

use super::super::destinations::Destinations;
use super::super::follow;
use super::super::link::{CALL_MAX, Link, Release, log_in, release};
use super::super::memory::Ranks;
use super::super::plan::{Plan, Rules, Snapshots};
use super::super::snapshot_history::SnapshotHistory;
use super::super::trouble::unfit;
use super::super::walk::Walk;
use super::super::{Member, Mover, Servers};
use super::snapshot::{SILENT_MAX, Snapshot, read_clock};
use super::{IDLE, Trouble};
use codis_client::{Connection, FollowError, Follower, Net, Timeouts, Value, request};

/// With `migration_snapshot = "auto"`, at least one of this many of the source's slots must move.
/// Reading a key from a snapshot takes about a sixth of the time of SCAN, DUMP and PTTL.
const SHARE: usize = 6;

/// The least number of keys for a snapshot.
pub(super) const KEYS_MIN: u64 = 20_000;

/// The most memory that a master may use to make the snapshot.
const MEMORY_MAX: u64 = 512 << 20;

/// Why a server makes no snapshot.
#[derive(Debug, thiserror::Error)]
enum NoSnapshot {
    #[error(transparent)]
    Connect(#[from] Trouble),
    #[error(transparent)]
    Lost(#[from] std::io::Error),
    #[error(transparent)]
    Follow(#[from] FollowError),
    #[error("it does not follow the source")]
    Unlinked,
    #[error("it is of another release than the source")]
    OtherRelease,
    #[error("it has other data than the source")]
    OtherData,
    #[error("it lags")]
    Lags,
    #[error("it is a master that uses more than 512 MB")]
    LargeMaster,
    #[error("it does not tell its {0}")]
    HiddenSetting(&'static str),
}

/// What a server must have in common with the source to make the snapshot.
struct Needs {
    release: Release,
    /// The id of the replication stream, and the offset that the snapshot must include.
    id: String,
    offset: u64,
}

impl Needs {
    /// Why a replica with this INFO cannot make the snapshot, however long it is waited for.
    fn missing(&self, info: &Info) -> Option<NoSnapshot> {
        if info.replication.id.as_ref() != Some(&self.id) || !info.replication.is_linked() {
            return Some(NoSnapshot::Unlinked);
        }
        // Targets may be unable to read the format of its values.
        (release(info) != self.release).then_some(NoSnapshot::OtherRelease)
    }
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Begins a snapshot, if that is the faster way to copy the keys. It includes everything that
    /// the source had written up to `offset`. Later writes must be followed already.
    pub(super) async fn snapshot(
        &self,
        (plan, destinations, walk): (&Plan, &Destinations, &Walk),
        source: &mut Link<N::Connection>,
        (offset, ranks): (u64, Ranks),
        history: &mut SnapshotHistory,
    ) -> Result<Option<Snapshot<N::Connection>>, Trouble> {
        if !is_wanted(plan, destinations, walk) || !history.allows(&plan.source.address) {
            return Ok(None);
        }
        let id = follow::replication_id(source).await?;
        let needs = Needs { release: source.release.clone(), id, offset };
        let time = source.all_well(vec![request(&["TIME"])]).await?.pop();
        let time = time.as_ref().and_then(read_clock);
        let clock = (
            time.ok_or_else(|| {
                unfit!(source, UnlikeRedis { command: codis_problems::Reason::quote("TIME") })
            })?,
            self.net.now(),
        );
        let replicas = plan.replicas.iter().filter(|_| ranks == Ranks::Not);
        for address in replicas.chain([&plan.source.address]) {
            match self.begin_at(plan, address, &needs).await {
                Ok(follower) => {
                    tracing::info!("{address} makes a snapshot to copy keys from");
                    history.begin(&plan.source.address);
                    let is_of_replica = *address != plan.source.address;
                    return Ok(Some(Snapshot::new(follower, is_of_replica, clock)));
                }
                Err(why) => tracing::info!("{address} makes no snapshot to copy keys from: {why}"),
            }
        }
        Ok(None)
    }

    async fn begin_at(
        &self,
        plan: &Plan,
        address: &str,
        needs: &Needs,
    ) -> Result<Follower<N::Connection>, NoSnapshot> {
        let mut connection = log_in(self.net, address, self.password).await?;
        let settings = self.check(&mut connection, (plan, address), needs).await?;
        let timeouts = Timeouts { start: CALL_MAX, silence: SILENT_MAX };
        let connections = [connection, log_in(self.net, address, self.password).await?];
        let follower =
            Follower::start(connections, Start::SnapshotAlone { settings }, timeouts).await?;
        match follower.link.id() == needs.id && follower.link.offset() >= needs.offset {
            true => Ok(follower),
            false => Err(NoSnapshot::OtherData),
        }
    }

    /// Waits until a server has everything that the snapshot must include. Returns the settings to
    /// change for the snapshot.
    async fn check(
        &self,
        connection: &mut N::Connection,
        (plan, address): (&Plan, &str),
        needs: &Needs,
    ) -> Result<Vec<Temporary>, NoSnapshot> {
        let until = self.net.now() + CALL_MAX;
        let replication = loop {
            let answers = connection.ask(vec![request(&["INFO"])], CALL_MAX).await?;
            let info = Info::parse(answers.first().and_then(Value::text).unwrap_or_default());
            if address == plan.source.address {
                if plan.rules.snapshots == Snapshots::Auto
                    && info.memory.used_bytes > Some(MEMORY_MAX)
                {
                    return Err(NoSnapshot::LargeMaster);
                }
                break info.replication;
            }
            if let Some(missing) = needs.missing(&info) {
                return Err(missing);
            }
            if info.replication.offset >= Some(needs.offset) {
                break info.replication;
            }
            if self.net.now() >= until {
                return Err(NoSnapshot::Lags);
            }
            self.net.sleep(IDLE).await;
        };
        let ask = Temporary::USUAL.map(|name| request(&["CONFIG", "GET", name]));
        let mut answers = connection.ask(ask.into(), CALL_MAX).await?.into_iter();
        let [delay, diskless, compression] = Temporary::USUAL.map(|name| {
            let usual = answers.next().and_then(|answer| answer.into_texts().pop());
            usual.ok_or(NoSnapshot::HiddenSetting(name))
        });
        Ok(Temporary::for_speed([delay?, diskless?, compression?], &replication))
    }
}

/// A server has one fork at a time, and can neither save nor sync a replica meanwhile. So a move
/// that is slowed down makes no snapshot, unless the operator insists.
pub(super) fn may_hold_fork(rules: &Rules) -> bool {
    let is_slowed = rules.bytes_per_second.is_some() || !rules.interval.is_zero();
    !is_slowed || rules.snapshots == Snapshots::Always
}

fn is_wanted(plan: &Plan, destinations: &Destinations, walk: &Walk) -> bool {
    match plan.rules.snapshots {
        Snapshots::Never => false,
        Snapshots::Always => true,
        // It is unknown how many keys a change of placement rules moves.
        Snapshots::Auto => {
            walk.total() >= KEYS_MIN
                && may_hold_fork(&plan.rules)
                && !destinations.are_of_change()
                && destinations.slots().count() * SHARE >= plan.slots
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_of_another_release_makes_no_snapshot() {
        let info = |version: &str, id: &str| {
            Info::parse(&format!(
                "redis_version:{version}\r\nmaster_link_status:up\r\nmaster_replid:{id}\r\n"
            ))
        };
        let needs = Needs { release: release(&info("7.0.15", "a")), id: "a".into(), offset: 7 };
        assert!(needs.missing(&info("7.0.15", "a")).is_none());
        assert!(
            needs
                .missing(&info("7.2.4", "a"))
                .is_some_and(|why| why.to_string().contains("release"))
        );
        assert!(
            needs
                .missing(&info("7.0.15", "b"))
                .is_some_and(|why| why.to_string().contains("follow"))
        );
    }
}
