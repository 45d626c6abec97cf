//! The [claims](super::claims) of a proxy's shards on writes that were unanswered when their
//! clients left, because a retry may reach another shard.
//!
//! A retry may also reach another proxy, and a barrier releases the requests of all proxies at
//! once. So the claims of writes that wait there are [exchanged](held_writes) through the leader.
//!
//! The table is usually empty. A shard then reads one counter per turn, and takes no lock.

use super::claims::Claim;
use codis_conventions::held_writes::{self, ANY_KEY};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::SeqCst};
use tokio::sync::watch;

/// The user of a session that has not logged in.
const NO_USER: u32 = u32::MAX;

/// The shard of a claim that holds for all shards and users.
const ALL_SHARDS: usize = usize::MAX;

/// How far a session with claims is.
#[derive(Debug)]
struct Progress {
    shard: usize,
    user: AtomicU32,
    /// The users as which its waiting requests log in.
    logins: Vec<u16>,
    /// All but this many bytes of its input are known to have run.
    bytes_left: AtomicUsize,
}

/// A session's last write to a key.
#[derive(Debug, Clone)]
pub(super) struct ClaimedWrite {
    progress: Arc<Progress>,
    bytes_behind: usize,
}

impl ClaimedWrite {
    pub(super) fn has_ended(&self) -> bool {
        self.progress.bytes_left.load(SeqCst) <= self.bytes_behind
    }
}

/// What the shards of a proxy have claimed.
#[derive(Debug, Default)]
pub struct SharedClaims {
    /// By the claim and the number of its session's place.
    writes: RwLock<BTreeMap<(Claim, u64), ClaimedWrite>>,
    sessions: AtomicUsize,
    next_place: AtomicU64,
    /// The claims for other proxies, by the number of their session's place.
    held: watch::Sender<BTreeMap<u64, Vec<u64>>>,
}

impl SharedClaims {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.sessions.load(SeqCst) == 0
    }

    pub(super) fn next_place(&self) -> u64 {
        self.next_place.load(SeqCst)
    }

    pub(super) fn take_place(&self) -> u64 {
        self.next_place.fetch_add(1, SeqCst)
    }

    /// Shows a session's claims to all shards. Each comes with the bytes of input behind it.
    pub(super) fn publish(
        self: &Arc<Self>,
        (shard, logins): (usize, &[u16]),
        place: u64,
        claims: &[(Claim, usize)],
    ) -> Publication {
        let progress = Arc::new(Progress {
            shard,
            user: NO_USER.into(),
            logins: logins.to_vec(),
            bytes_left: usize::MAX.into(),
        });
        self.writes.write().extend(claims.iter().map(|&(claim, bytes_behind)| {
            ((claim, place), ClaimedWrite { progress: Arc::clone(&progress), bytes_behind })
        }));
        self.sessions.fetch_add(1, SeqCst);
        let claims = claims.iter().map(|(claim, _)| *claim).collect();
        Publication { table: Arc::clone(self), place, claims, progress }
    }

    /// Claims everything, for all shards and users.
    pub(super) fn publish_for_all(self: &Arc<Self>) -> Publication {
        self.publish((ALL_SHARDS, &[]), self.take_place(), &[(Claim::Everything, 0)])
    }

    /// The claims of the sessions that wait at a barrier, in the form for other proxies.
    #[must_use]
    pub fn held(&self) -> watch::Receiver<BTreeMap<u64, Vec<u64>>> {
        self.held.subscribe()
    }

    /// Shows the claims of the session at `place` to other proxies. They hold for these users.
    pub(super) fn hold(self: &Arc<Self>, place: u64, users: &[&str], claims: &[Claim]) -> Hold {
        let of_user = |user: &&str| {
            let user = crc32fast::hash(user.as_bytes());
            claims.iter().filter_map(move |it| Some(held_writes::claim(user, it.checksum()?)))
        };
        let claims = held_writes::bounded(users.iter().flat_map(of_user));
        self.held.send_modify(|held| _ = held.insert(place, claims));
        Hold { table: Arc::clone(self), place }
    }

    /// Shows the claims that proxies have reported to all shards.
    #[must_use]
    pub fn publish_of_proxies(self: &Arc<Self>, claims: &[u64]) -> Publication {
        let claims = Vec::from_iter(claims.iter().map(|claim| (Claim::OfProxy(*claim), 0)));
        self.publish((ALL_SHARDS, &[]), self.take_place(), &claims)
    }

    /// Such a claim that concerns a user's write with the claims `own`.
    pub(super) fn ahead_at_proxy(&self, user: &str, own: &[Claim]) -> Option<ClaimedWrite> {
        let (writes, user) = (self.writes.read(), crc32fast::hash(user.as_bytes()));
        let among = |first: u32, last: u32| {
            let claim = |key| Claim::OfProxy(held_writes::claim(user, key));
            let mut found = writes.range((claim(first), 0)..(claim(last), u64::MAX));
            found.find(|(_, write)| !write.has_ended()).map(|(_, write)| write.clone())
        };
        own.iter().find_map(|claim| match *claim {
            Claim::Key(key) => among(key, key),
            Claim::AnyKey(_) => among(ANY_KEY, ANY_KEY),
            Claim::SomeKey(_) | Claim::Everything => among(0, ANY_KEY),
            Claim::OfProxy(_) | Claim::Connection(_) => None,
        })
    }

    /// A claim of everything, for all shards and users, before `place`.
    pub(super) fn ahead_of_all(&self, place: u64) -> Option<ClaimedWrite> {
        let writes = self.writes.read();
        let mut earlier = writes.range((Claim::Everything, 0)..(Claim::Everything, place));
        let found = earlier.find(|(_, it)| it.progress.shard == ALL_SHARDS && !it.has_ended());
        found.map(|(_, write)| write.clone())
    }

    /// A user's write on another shard that must run before one with the claims `own` at `place`.
    pub(super) fn ahead_of(
        &self,
        (shard, user): (usize, u16),
        place: u64,
        own: &[Claim],
    ) -> Option<ClaimedWrite> {
        let writes = self.writes.read();
        let is_ahead = |((_, earlier), write): &(&(Claim, u64), &ClaimedWrite)| {
            *earlier < place
                && write.progress.shard != shard
                && (write.progress.user.load(SeqCst) == u32::from(user)
                    || write.progress.logins.contains(&user))
                && !write.has_ended()
        };
        let last = |claim: &Claim| writes.range((*claim, 0)..(*claim, place)).rfind(is_ahead);
        let found = match own.contains(&Claim::Everything) {
            true => writes.iter().find(is_ahead),
            false => own.iter().chain([&Claim::Everything]).find_map(last),
        };
        found.map(|(_, write)| write.clone())
    }
}

/// A session's claims for other proxies. They end with this value.
#[derive(Debug)]
pub(super) struct Hold {
    table: Arc<SharedClaims>,
    place: u64,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.table.held.send_modify(|held| _ = held.remove(&self.place));
    }
}

/// A session's entries in the table. They end with this value, also if its engine restarts.
#[derive(Debug)]
pub struct Publication {
    table: Arc<SharedClaims>,
    place: u64,
    claims: Vec<Claim>,
    progress: Arc<Progress>,
}

impl Publication {
    pub(super) fn update(&self, user: Option<u16>, bytes_left: usize) {
        self.progress.user.store(user.map_or(NO_USER, u32::from), SeqCst);
        self.progress.bytes_left.fetch_min(bytes_left, SeqCst);
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        self.update(None, 0);
        self.table.sessions.fetch_sub(1, SeqCst);
        let mut writes = self.table.writes.write();
        for claim in &self.claims {
            writes.remove(&(*claim, self.place));
        }
    }
}
