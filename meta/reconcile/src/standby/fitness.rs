//! Decides whether a server can have a copy of the primary.

use codis_conventions::reserved::StandbyLabel;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Capacity;
use codis_replication::rdb::{SHARED_VERSION_MAX, VALKEY_VERSION_MIN};
use codis_state::pairing;

use crate::server::Observation;
use crate::server::findings::Finding;

/// The RDB version of Redis 7.0.
const FORMAT_MIN: u16 = 10;

/// Why a server cannot have a copy of the primary, as the end of a sentence about it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each has its sentence")]
pub enum Misfit {
    #[error("is too old for a standby, which needs Redis 7.0 or Valkey")]
    Old,
    #[error("refuses CONFIG, which a standby needs: allow it")]
    NoConfig,
    #[error("is a server of the primary too: remove it from the standby")]
    OfPrimary,
    #[error("has another address in this product too: remove one")]
    Twice,
    #[error(
        "has {0} keys of unknown origin: empty it, or repeat `codis-admin standby follow` with \
         --wipe"
    )]
    HasKeys(u64),
    #[error(
        "has skipped commands of the primary: give it the same release, modules and databases, \
         and restart it empty"
    )]
    Skipped,
    #[error("cannot read snapshots of RDB version {0}: upgrade it to the primary's release")]
    Format(u16),
    #[error("has fewer databases than the primary: set `databases {0}`, and restart it")]
    Databases(u32),
    #[error(
        "does not connect to the leader at {0}, and its log says why: see standby_port in the \
         members' settings"
    )]
    NoLink(String),
}

/// What a server can load, and so may send.
///
/// # Errors
/// It cannot be in a standby at all.
pub fn capacity(address: &str, seen: &Observation) -> Result<Capacity, Misfit> {
    let format = seen.dump_format.filter(|format| *format >= FORMAT_MIN).ok_or(Misfit::Old)?;
    let databases = seen.settings.databases.filter(|_| !seen.has(Finding::NoConfig));
    let databases = databases.ok_or(Misfit::NoConfig)?.try_into().unwrap_or(u32::MAX);
    Ok(Capacity { address: address.to_owned(), format: format.into(), databases })
}

fn rdb_version(server: &Capacity) -> u16 {
    u16::try_from(server.format).unwrap_or(u16::MAX)
}

/// Whether a server reads a snapshot with an RDB version.
pub(super) fn reads(server: &Capacity, format: u16) -> bool {
    let is_of_redis = format > SHARED_VERSION_MAX && format < VALKEY_VERSION_MIN;
    let own = rdb_version(server);
    format <= own && !(is_of_redis && own >= VALKEY_VERSION_MIN)
}

/// Why a server could not load all that a master of the primary may send.
#[must_use]
pub fn shortfall(server: &Capacity, master: &Capacity) -> Option<Misfit> {
    if !reads(server, rdb_version(master)) {
        return Some(Misfit::Format(rdb_version(master)));
    }
    (server.databases < master.databases).then_some(Misfit::Databases(master.databases))
}

/// Whether the data of a server in a standby's `group` is known to be a copy that no other group
/// needs.
#[must_use]
pub fn is_copy(state: &pb::State, group: u32, seen: &Observation) -> bool {
    let is_needed = |id: u32| {
        pairing::owners(state).contains(&id) || state.slots.iter().any(|slot| slot.group == id)
    };
    let is_free = |it: &StandbyLabel| {
        it.cluster == state.cluster && (it.group == group || !is_needed(it.group))
    };
    seen.labels.iter().flatten().any(is_free)
}
