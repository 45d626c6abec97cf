//! Divides the users' limits among the proxies, by the demand that they report.
//!
//! Nothing of this is stored. A proxy keeps its shares during an election, and takes equal ones
//! if it finds no leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::link::v1::{Demand, Shares, UserDemand};
use codis_proto::meta::v1 as pb;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::Links;
use crate::users::shares;

/// The pause between divisions, and how much longer it is per proxy.
const PAUSE: Duration = Duration::from_millis(10);
const PAUSE_PER_PROXY: Duration = Duration::from_millis(1);

/// How long the first division waits for proxies that have not reported. They still use the shares
/// of an earlier leader.
const FIRST_WAIT: Duration = Duration::from_millis(1500);

/// The last demand and shares of each stream, by its serial number.
#[derive(Default)]
pub(super) struct Divider {
    streams: Mutex<BTreeMap<u64, (Demand, watch::Sender<Shares>)>>,
    news: Notify,
}

/// A stream's place in the [`Divider`].
pub(super) struct Claim {
    divider: Arc<Divider>,
    serial: u64,
    sender: watch::Sender<Shares>,
}

impl Claim {
    pub(super) fn new(divider: &Arc<Divider>, serial: u64) -> Self {
        Self { divider: Arc::clone(divider), serial, sender: watch::Sender::default() }
    }

    pub(super) fn shares(&self) -> watch::Receiver<Shares> {
        self.sender.subscribe()
    }

    pub(super) fn report(&self, demand: Demand) {
        let mut streams = self.divider.streams.lock();
        match demand.users.is_empty() {
            true => streams.remove(&self.serial),
            false => streams.insert(self.serial, (demand, self.sender.clone())),
        };
        self.divider.news.notify_one();
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.report(Demand::default());
    }
}

impl Divider {
    fn divide(&self, users: &BTreeMap<String, pb::User>) {
        let streams = self.streams.lock();
        let mut all = vec![Shares::default(); streams.len()];
        for (name, limits) in users.iter().filter_map(|(name, user)| Some((name, user.limits?))) {
            let demand = |(demand, sent): &(Demand, watch::Sender<Shares>)| {
                let own = demand.users.get(name).copied().unwrap_or_default();
                // The last share may still be on its way.
                let sent = sent.borrow().users.get(name).map_or(0, |share| share.connections);
                UserDemand { connections_allowed: own.connections_allowed.max(sent), ..own }
            };
            let demands: Vec<UserDemand> = streams.values().map(demand).collect();
            for (own, share) in all.iter_mut().zip(shares::divide(shares::whole(limits), &demands))
            {
                own.users.insert(name.clone(), share);
            }
        }
        for ((_, sent), new) in streams.values().zip(all) {
            if *sent.borrow() != new {
                sent.send_replace(new);
                // Connections that this has taken back can be given away next.
                self.news.notify_one();
            }
        }
    }
}

impl Links {
    /// Divides the limits whenever a demand or a limit has changed.
    pub(super) async fn divide_limits(self: Arc<Self>) {
        let (mut topology, mut first_report) = (self.node.topology(), None);
        loop {
            tokio::select! {
                () = self.limits.news.notified() => {}
                Ok(()) = topology.changed() => {}
            }
            let newest = Arc::clone(&topology.borrow_and_update());
            let count = self.limits.streams.lock().len() as u32;
            first_report = (count > 0).then(|| first_report.unwrap_or_else(Instant::now));
            let Some(since) = first_report else { continue };
            match count < newest.proxies && since.elapsed() < FIRST_WAIT {
                true => self.limits.news.notify_one(),
                false => self.limits.divide(&newest.users),
            }
            sleep(PAUSE + PAUSE_PER_PROXY * count).await;
        }
    }
}
