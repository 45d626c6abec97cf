//! The migrator: moves slots between groups while the member is the leader. The protocol is
//! described in docs/internals/slot-moves.md.
//!
//! A [`Mover`] lives for one leader's term. It runs one task for each group that slots leave
//! ([`source`]). The task removes old keys at the targets ([`survey`]), and copies keys while
//! clients write to them ([`copy`], [`follow`]). Then it hands the slots over ([`handover`]), and
//! removes the keys that they leave behind ([`sweep`]), once they are safe at the target
//! ([`evidence`]), and again if they come back ([`returned`]). [`link`] handles the connections.
//!
//! **Tests simulate exactly this code.** [`Net`] provides the servers, the network and the clock,
//! [`Member`] the metadata group, and [`Servers`] the fences. There are no other tasks, timers or
//! sockets. [`codis_client::Dialer`] is the real implementation.
//!
//! **Only the end of the term interrupts work.** Within a term, no request to a server is
//! abandoned. Either it is answered, or its connection is lost. A lost connection is killed on the
//! server before the next one is used there.

mod abilities;
mod absent;
mod admission;
mod backoff;
mod big;
mod board;
mod copy;
mod destinations;
mod evidence;
mod exclusion;
mod files;
mod filling;
mod follow;
mod foreign_counts;
mod forget;
pub(crate) mod formats;
pub(crate) mod functions;
mod handover;
pub(crate) mod indexes;
mod interrupted;
mod keys;
mod link;
mod memory;
mod migration;
mod misplaced;
mod names;
mod patterns;
mod placing;
mod plan;
mod returned;
mod saves;
mod settle;
mod snapshot_history;
mod source;
mod survey;
mod sweep;
mod sweep_pace;
#[cfg(test)]
mod tests;
mod touched;
mod trouble;
mod usage;
mod verdicts;
mod walk;
mod weigh;

use codis_client::Net;
use codis_service::backoff::Backoff;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::lock::Mutex as AsyncMutex;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;

use super::server::Servers;
use crate::leader::member::{IDLE_MAX, Lost, Member};
use crate::server::ProcessAt;
use crate::timeouts::{Distance, Timeouts};
use absent::Absent;
use admission::Admission;
use backoff::Backoffs;
use copy::Throttle;
use evidence::Inquiries;
use files::Files;
use filling::Filling;
use forget::Inventory;
use link::{Hosts, Link};
use plan::{GroupMaster, Placing, Plan, Plans};
use returned::Checks;
use saves::Saves;
use trouble::Trouble;

pub use board::Board;
pub use exclusion::Exclusion;
#[cfg(test)]
pub(super) use exclusion::Moment;
pub(super) use exclusion::Shut;
pub(super) use link::older_mover;
pub use memory::{Evicts, Memory, Ranks};
pub use patterns::{Estimate, KeyChoice, KeyFigures, KeyUsage};
pub(super) use patterns::{key_usage, read};
pub use verdicts::Verdicts;
pub use weigh::{KeySample, SlotWeight};
pub(super) use weigh::{memory, sample, weigh};

/// The pseudo group that represents a change of placement rules among the source groups. No group
/// has this number.
const PLACING: u32 = 0;

/// The pseudo group that represents the search for old copies that have returned.
const RETURNED: u32 = u32::MAX;

/// The pseudo group that represents the search for copies after a restore.
const INTERRUPTED: u32 = u32::MAX - 1;

/// The pause after the group did not answer.
const PAUSE: Duration = Duration::from_millis(100);

/// The pause after a failed sweep.
const SWEEP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(10));

/// The longest time between two checks whether a target has saved the moved keys.
const PENDING_MAX: Duration = Duration::from_millis(250);

/// The migrator of one term. See the module documentation.
pub struct Mover<'a, M, S, N> {
    member: &'a M,
    servers: &'a S,
    net: &'a N,
    exclusion: &'a Exclusion,
    /// Keeps sweeps apart from upcoming copies.
    sweeps: Exclusion,
    filling: Filling,
    files: Files,
    board: &'a Board,
    /// Has the round trips of servers. Without it, all are near.
    timeouts: Option<&'a Timeouts>,
    password: &'a str,
    term: u64,
    hosts: Hosts,
    admission: Admission,
    absent: Absent,
    /// Groups that are left alone for a while, because a sweep failed there.
    retries: Mutex<Backoffs<u32>>,
    throttle: Throttle,
    saves: Saves,
    inquiries: Inquiries,
    checks: Mutex<Checks>,
    /// The master of each group that has been asked for copies since a restore.
    asked: Mutex<BTreeMap<u32, String>>,
    misplaced: Mutex<misplaced::Records>,
    /// For each pair of a source and a target, the run of the target in which old keys were removed
    /// last.
    cleared: Mutex<BTreeMap<(u32, u32), String>>,
    /// The latest plans, with the last log entry that they certainly include. All tasks use them:
    /// in a large product, a plan for each task would take longer than the changes that they
    /// follow.
    plans: AsyncMutex<(u64, Arc<Plans>)>,
}

impl<'a, M: Member, S: Servers, N: Net> Mover<'a, M, S, N> {
    /// Creates the migrator for the leader of `term`. `exclusion` is shared with the promotions of
    /// this leader. `password` is that of the servers, empty if they have none.
    pub fn new(
        (member, servers, net): (&'a M, &'a S, &'a N),
        exclusion: &'a Exclusion,
        board: &'a Board,
        password: &'a str,
        term: u64,
    ) -> Self {
        Self {
            member,
            servers,
            net,
            exclusion,
            sweeps: Exclusion::default(),
            filling: Filling::default(),
            files: Files::default(),
            board,
            timeouts: None,
            password,
            term,
            hosts: Hosts::default(),
            admission: Admission::default(),
            absent: Absent::default(),
            retries: Mutex::new(Backoffs::new(SWEEP_BACKOFF)),
            throttle: Throttle::default(),
            saves: Saves::default(),
            inquiries: Inquiries::default(),
            checks: Mutex::default(),
            asked: Mutex::default(),
            misplaced: Mutex::default(),
            cleared: Mutex::default(),
            plans: AsyncMutex::default(),
        }
    }

    /// The same migrator, whose barriers allow for these round trips.
    pub(crate) fn with_timeouts(self, timeouts: &'a Timeouts) -> Self {
        Self { timeouts: Some(timeouts), ..self }
    }

    /// The distance of these servers and the majority.
    fn distance<'s>(&self, addresses: impl Iterator<Item = &'s str>) -> Distance {
        self.timeouts.map(|timeouts| timeouts.distance(addresses)).unwrap_or_default()
    }

    /// The leader's round trip to one server.
    fn round_trip(&self, address: &str) -> Duration {
        self.timeouts.map(|timeouts| timeouts.contact(address).round_trip()).unwrap_or_default()
    }

    /// Records the run in which a target was cleared for copies from a source.
    fn note_cleared(&self, pair: (u32, u32), run_id: &str) {
        let mut cleared = self.cleared.lock();
        cleared.insert(pair, run_id.to_owned());
    }

    /// Fails if a target was restarted after it was cleared: it may have loaded old keys again.
    fn ensure_cleared(&self, pair: (u32, u32), run_id: &str) -> Result<(), Trouble> {
        let cleared = self.cleared.lock();
        match cleared.get(&pair) {
            Some(run) if run != run_id => Err(Trouble::Stale),
            _ => Ok(()),
        }
    }

    /// The plan for a group, from the newest state of the metadata group. `None` if there is
    /// nothing to do.
    async fn newest_plan(&self, group: u32) -> Result<Option<Arc<Plan>>, Lost> {
        self.member.read_linearizable(|_| ()).await?;
        self.known_plan(group).await
    }

    /// The plan for a group, from the state that this member has applied.
    async fn known_plan(&self, group: u32) -> Result<Option<Arc<Plan>>, Lost> {
        Ok(self.plans().await?.get(&group).cloned())
    }

    /// The groups that have work to do.
    ///
    /// [`Self::run`] does not poll its tasks while it waits for this. So this must not wait for the
    /// lock, which a task may hold.
    async fn sources(&self) -> Vec<u32> {
        let applied = self.member.applied();
        let plans = Arc::new(self.member.read_stale(Plan::all).await.unwrap_or_default());
        if let Some(mut latest) = self.plans.try_lock()
            && latest.0 < applied
        {
            *latest = (applied, Arc::clone(&plans));
        }
        plans.keys().copied().collect()
    }

    /// Only for tasks of [`Self::run`], which are polled together.
    async fn plans(&self) -> Result<Arc<Plans>, Lost> {
        let mut plans = self.plans.lock().await;
        let applied = self.member.applied();
        if plans.0 < applied || applied == 0 {
            *plans = (applied, Arc::new(self.member.read_stale(Plan::all).await?));
        }
        Ok(Arc::clone(&plans.1))
    }

    /// Runs until it is dropped, which must happen when the term ends.
    pub async fn run(&self) {
        let mut tasks = FuturesUnordered::new();
        let (mut driven, mut inventory) = (BTreeSet::new(), Inventory::default());
        loop {
            let applied = self.member.applied();
            self.forget_removed(&mut inventory).await;
            let mut sources = self.sources().await;
            if self.member.read_stale(Placing::is_wanted).await.unwrap_or_default() {
                sources.push(PLACING);
            }
            if self.unchecked().await.is_ok_and(|groups| !groups.is_empty()) {
                sources.push(RETURNED);
            }
            if self.unasked().await.is_ok_and(|masters| !masters.is_empty()) {
                sources.push(INTERRUPTED);
            }
            for source in sources {
                if driven.insert(source) {
                    tasks.push(self.task(source));
                }
            }
            let changed = pin!(self.member.applied_beyond(applied, IDLE_MAX));
            if tasks.is_empty() {
                changed.await;
            } else if let Either::Left((Some(ended), _)) = select(tasks.next(), changed).await {
                driven.remove(&ended);
            }
        }
    }

    /// Does the work of a group or a pseudo group, and returns its number.
    async fn task(&self, source: u32) -> u32 {
        let driven = match source {
            PLACING => self.place().await,
            RETURNED => self.find_returned().await,
            INTERRUPTED => self.find_interrupted().await,
            group => self.drive(group).await,
        };
        if driven.is_err() {
            // The caller starts it again if this member is still the leader.
            self.net.sleep(PAUSE).await;
        }
        self.board.leave(source);
        source
    }

    /// Connects to the master of a group. Fails if it was restarted, and the leader has yet to
    /// compare it with its replicas: one of them may replace it, and has the right data.
    async fn open(&self, place: &GroupMaster) -> Result<Link<N::Connection>, Trouble> {
        let process = ProcessAt { address: &place.address, run_id: &place.run_id };
        let mut link = link::open(self.net, &self.hosts, process, self.password, self.term).await?;
        if place.guarded {
            link.ensure_admitted(place.group, self.password).await?;
        }
        Ok(link)
    }
}
