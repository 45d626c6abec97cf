//! One open stream: receives topologies, acknowledges them, sends counters, and says when the proxy
//! stops.

use super::super::SharedToken;
use super::super::peers::Listed;
use super::failure::Failure;
use super::open::{Opened, decode, message, next};
use super::scripts::Exchange;
use super::{Received, Registration, Shared};
use crate::persisted::DataDir;
use codis_dataplane::topology::from_group;
use codis_proto::link::v1 as wire;
use codis_proto::meta::v1 as pb;
use codis_state::delta;
use codis_state::restore::EPOCHS_SKIPPED;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tonic::Streaming;
use tracing::{error, warn};
use wire::member_message::Body as MemberBody;
use wire::proxy_message::Body as ProxyBody;

/// How many pending changes are applied before the newest topology is passed on.
const COALESCED_MAX: usize = 1024;

/// The identity of this proxy.
#[derive(Debug)]
pub(super) struct Me {
    /// The registration, without the fields that [`Self::registration`] fills in.
    pub(super) registration: pb::ProxyRegister,
    /// The id of the group that the topology on disk came from at start; 0 for none.
    pub(super) persisted_cluster: u64,
    pub(super) persisted: Option<pb::Topology>,
    /// Whether the process goes on if another group than that of the persisted topology refuses it.
    /// The member inside is needed to restore the backup of the proxy's own group there.
    pub(super) awaits_backup: bool,
    /// The proxy's data center.
    pub(super) datacenter: String,
    /// The token that the whole process shares, and the directory where it is persisted.
    pub(super) token: SharedToken,
    pub(super) dir: Arc<DataDir>,
}

impl Me {
    /// Replaces the token after another process has registered with it, while both processes run.
    /// One of the two was started on a copy of the other's data directory. It does not matter
    /// which: both keep their clients, and this one gets a new token.
    pub(super) async fn take_another_token(&mut self, shared: &Shared) {
        let (old, new) = (self.token.get(), SharedToken::draw());
        warn!(
            "another process has registered with the token of this proxy, {old}: one data_dir is a \
             copy of the other. This proxy continues with a new token, {new}"
        );
        let (dir, kept) = (Arc::clone(&self.dir), new.clone());
        let kept = spawn_blocking(move || dir.keep_token(&kept)).await;
        if let Ok(Err(error)) = kept {
            error!(
                "the new token cannot be persisted, and will change again after a restart: {error}"
            );
        }
        self.token.set(&new);
        shared.place.send_modify(|place| place.token.clone_from(&new));
        self.registration.token = new;
    }

    /// The newest topology that the proxy has. A group that was restored may lack it.
    pub(super) fn last_topology(&self, shared: &Shared) -> Option<pb::Topology> {
        let received = shared.received.borrow();
        received.as_ref().map(|it| pb::Topology::clone(&it.sent)).or_else(|| self.persisted.clone())
    }

    /// The registration to send now.
    pub(super) fn registration(&self, shared: &Shared) -> pb::ProxyRegister {
        let received = shared.received.borrow();
        // A topology without groups does not tie the proxy to its group, where a backup with
        // another id may have been restored.
        let cluster = received.as_ref().map_or(self.persisted_cluster, |received| {
            if received.sent.groups.is_empty() { 0 } else { received.cluster }
        });
        // A topology that is not acknowledged yet may be lost in a restart, so its epoch does not
        // count.
        let epoch = *shared.acks.epoch().borrow();
        let Registration { token, admin_addr } = shared.place.borrow().clone();
        pb::ProxyRegister { epoch, cluster, token, admin_addr, ..self.registration.clone() }
    }
}

/// The outcomes of operators' orders, and clients' flushes. They wait for the next stream.
pub(super) struct Outcomes {
    pub(super) arriving: mpsc::UnboundedReceiver<ProxyBody>,
    /// Outcomes that are ready to be sent.
    pub(super) waiting: VecDeque<ProxyBody>,
}

/// A stream that the leader has accepted.
pub(super) struct Session<'a> {
    shared: &'a Shared,
    datacenter: &'a str,
    inbound: Streaming<wire::MemberMessage>,
    out: mpsc::Sender<wire::ProxyMessage>,
    cluster: u64,
    /// The newest topology as it was sent. Changes are applied to it.
    newest: pb::Topology,
    /// The newest epoch that the group knows this proxy to have applied.
    acked: u64,
    /// The outcomes of orders. The order may have arrived on an earlier stream.
    outcomes: &'a mut Outcomes,
    scripts: Exchange<'a>,
}

/// What a session can wait for.
enum Event {
    /// The proxy stops.
    Stopping(wire::Stopping),
    /// An order has been carried out, or a client has flushed.
    Done(Box<ProxyBody>),
    /// There is room to send what is due.
    Room,
    /// The leader has sent something.
    Message(MemberBody),
    /// There is something to say about scripts.
    Scripts,
    /// There is something to send.
    Due,
}

impl<'a> Session<'a> {
    /// Checks the leader's first messages, and passes the topology on.
    pub(super) fn begin(
        shared: &'a Shared,
        me: &'a Me,
        registered: &pb::ProxyRegister,
        opened: Opened,
        outcomes: &'a mut Outcomes,
    ) -> Result<Self, Failure> {
        let Opened { inbound, out, welcome, topology } = opened;
        let cluster = welcome.cluster;
        if registered.cluster != 0 && registered.cluster != cluster {
            let reason = format!(
                "it belongs to the metadata group {cluster:016x}, but this proxy belongs to \
                 {:016x}: correct meta_addr",
                registered.cluster
            );
            return Err(Failure::Nonsense(reason));
        }
        let acked = registered.epoch;
        if topology.epoch < acked {
            return Err(went_back(acked, topology.epoch));
        }
        let datacenter = me.datacenter.as_str();
        let newest = topology;
        let scripts = Exchange::new(&shared.scripts);
        let session =
            Self { shared, datacenter, inbound, out, cluster, newest, acked, outcomes, scripts };
        // Before the topology, with which the shards start.
        if let Some(list) = welcome.peers {
            shared.peers.send_replace(Listed::from_leader(list));
        }
        session.hand_on()?;
        shared.status.send_modify(|status| (status.acked_epoch, status.cluster) = (acked, cluster));
        Ok(session)
    }

    /// Follows the group until the stream ends. Returns `Ok` once the proxy has said that it stops.
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        let mut acks = self.shared.acks.epoch();
        let mut stats = self.shared.stats.subscribe();
        let mut stopping = self.shared.stopping.subscribe();
        let mut place = self.shared.place.subscribe();
        let registered = self.shared.registered.borrow().clone();
        // Older counters were meant for an earlier stream.
        stats.mark_unchanged();
        let mut demand = self.shared.demand.subscribe();
        if !demand.borrow().users.is_empty() {
            demand.mark_changed();
        }
        let mut scripts_due = false;
        loop {
            let ack = *acks.borrow_and_update();
            let ack_due = ack > self.acked;
            let stats_due = stats.has_changed().unwrap_or(false);
            let demand_due = demand.has_changed().unwrap_or(false);
            let any_due = ack_due
                || stats_due
                || demand_due
                || scripts_due
                || !self.outcomes.waiting.is_empty();
            let event = tokio::select! {
                biased;
                Ok(last) = stopping.wait_for(Option::is_some) => {
                    Event::Stopping(last.unwrap_or_default())
                }
                _ = place.wait_for(|now| *now != registered) => return Err(Failure::Outdated),
                Some(done) = self.outcomes.arriving.recv() => Event::Done(Box::new(done)),
                room = self.out.reserve(), if any_due => match room {
                    Ok(_) => Event::Room,
                    Err(_closed) => return Err(Failure::unreachable("the stream was cut")),
                },
                body = next(&mut self.inbound) => Event::Message(body?),
                () = self.scripts.due(), if !scripts_due => Event::Scripts,
                _ = acks.changed(), if !ack_due => Event::Due,
                _ = demand.changed(), if !demand_due => {
                    demand.mark_changed();
                    Event::Due
                }
                _ = stats.changed(), if !stats_due => {
                    stats.mark_changed();
                    Event::Due
                }
            };
            match event {
                Event::Stopping(last) => return self.say_goodbye(last).await,
                Event::Message(body) => self.take(body).await?,
                Event::Done(done) => self.outcomes.waiting.push_back(*done),
                Event::Room if ack_due => self.acknowledge(ack),
                Event::Room if !self.outcomes.waiting.is_empty() => {
                    let done = self.outcomes.waiting.pop_front();
                    done.into_iter().for_each(|done| self.say(done));
                }
                Event::Scripts => scripts_due = true,
                Event::Room if demand_due && !stats_due => {
                    self.say(ProxyBody::Demand(demand.borrow_and_update().clone()));
                }
                Event::Room if !stats_due => {
                    scripts_due = false;
                    let message = self.scripts.next();
                    self.say(ProxyBody::Scripts(message));
                }
                Event::Room => {
                    let stats = stats.borrow_and_update().clone();
                    self.say(ProxyBody::Stats(stats.unwrap_or_default()));
                }
                Event::Due => {}
            }
        }
    }

    fn acknowledge(&mut self, epoch: u64) {
        self.say(ProxyBody::Ack(wire::Ack { epoch }));
        self.acked = epoch;
        self.shared.status.send_modify(|status| status.acked_epoch = epoch);
    }

    /// Sends a message for which room has been reserved.
    fn say(&self, body: ProxyBody) {
        // Only this task uses the room. If the stream has ended in the meantime, the next read
        // reports it.
        let _ = self.out.try_send(message(body));
    }

    /// Applies a message and all pending ones after it, then passes on the resulting topology.
    /// Nobody needs the ones in between.
    async fn take(&mut self, first: MemberBody) -> Result<(), Failure> {
        let mut taken = self.apply(&first);
        for _ in 1..COALESCED_MAX {
            if taken.is_err() {
                break;
            }
            taken = tokio::select! {
                biased;
                body = next(&mut self.inbound) => body.and_then(|body| self.apply(&body)),
                () = std::future::ready(()) => break,
            };
        }
        self.hand_on()?;
        taken
    }

    fn apply(&mut self, body: &MemberBody) -> Result<(), Failure> {
        match body {
            MemberBody::Topology(bytes) => {
                let topology: pb::Topology = decode(bytes)?;
                if topology.epoch < self.newest.epoch {
                    return Err(went_back(self.newest.epoch, topology.epoch));
                }
                check_not_restored(self.newest.epoch, topology.epoch)?;
                self.newest = topology;
                Ok(())
            }
            MemberBody::Change(bytes) => {
                let change: wire::TopologyChange = decode(bytes)?;
                if change.epoch <= change.from_epoch {
                    return Err(went_back(change.from_epoch, change.epoch));
                }
                check_not_restored(change.from_epoch, change.epoch)?;
                delta::apply(&mut self.newest, &change)
                    .map_err(|error| Failure::Nonsense(error.to_string()))
            }
            MemberBody::Order(order) => {
                // The task that carries out orders ends only with the proxy.
                let _ = self.shared.orders.send(order.clone());
                Ok(())
            }
            MemberBody::Scripts(message) => {
                self.scripts.take(message.clone());
                Ok(())
            }
            MemberBody::Peers(list) => {
                self.shared.peers.send_replace(Listed::from_leader(list.clone()));
                Ok(())
            }
            MemberBody::Shares(shares) => {
                self.shared.shares.send_replace(shares.clone());
                Ok(())
            }
            MemberBody::HeldWrites(held) => {
                self.shared.held_elsewhere.send_replace(held.clone());
                Ok(())
            }
            MemberBody::Lateness(answer) => {
                self.shared.lateness.send_replace(*answer);
                Ok(())
            }
            MemberBody::Verdict(verdict) => {
                self.shared.status.send_modify(|status| status.failing = verdict.failing);
                Ok(())
            }
            MemberBody::Welcome(_) => Err(Failure::Nonsense("a second welcome".into())),
        }
    }

    /// Passes on the newest topology, if it is newer than the last one.
    fn hand_on(&self) -> Result<(), Failure> {
        let epoch = self.newest.epoch;
        let known = self.shared.received.borrow().as_ref().map(|known| known.topology.epoch);
        match known {
            Some(known) if known == epoch => return Ok(()),
            Some(known) if known > epoch => return Err(went_back(known, epoch)),
            _ => {}
        }
        let topology = from_group(&self.newest, self.datacenter).map_err(|wrong| {
            Failure::Nonsense(format!("the topology of epoch {epoch}: {wrong}"))
        })?;
        let sent = Arc::new(self.newest.clone());
        let received = Received { cluster: self.cluster, sent, topology: Arc::new(topology) };
        self.shared.received.send_replace(Some(received));
        self.shared.status.send_modify(|status| status.epoch = epoch);
        Ok(())
    }

    /// Sends the remaining outcomes of orders, tells the member that the proxy stops, and waits
    /// until the member has ended the stream. It fails if the member does not lead any more.
    async fn say_goodbye(self, last: wire::Stopping) -> Result<(), Failure> {
        let Self { out, mut inbound, outcomes, .. } = self;
        while let Ok(done) = outcomes.arriving.try_recv() {
            outcomes.waiting.push_back(done);
        }
        for body in outcomes.waiting.drain(..).chain([ProxyBody::Stopping(last)]) {
            // If the stream has ended in the meantime, its last message says why.
            let _ = out.send(message(body)).await;
        }
        drop(out);
        loop {
            match inbound.message().await.map_err(|status| Failure::of_status(&status)) {
                Ok(Some(_)) => {}
                Err(failure @ Failure::Unavailable { .. }) => return Err(failure),
                Ok(None) | Err(_) => return Ok(()),
            }
        }
    }
}

/// Only a restored backup skips that many epochs. It also changes the id of the group, which the
/// proxy learns when it registers again.
fn check_not_restored(from: u64, to: u64) -> Result<(), Failure> {
    if to.saturating_sub(from) < EPOCHS_SKIPPED { Ok(()) } else { Err(Failure::Outdated) }
}

fn went_back(from: u64, to: u64) -> Failure {
    Failure::Nonsense(format!(
        "its topology of epoch {to} is older than epoch {from}, which this proxy uses"
    ))
}
