//! The stream of one proxy.

use std::sync::Arc;
use std::time::Duration;

use codis_conventions::held_writes::LEASE;
use codis_proto::link::v1::proxy_message::Body;
use codis_proto::link::v1::{
    Demand, Done, Lateness, MemberMessage, ProxyMessage, Verdict, member_message,
};
use codis_proto::meta::v1::command::Change;
use codis_proto::meta::v1::{Flush, Presence, ProxyRegister};
use codis_state::restore::EPOCHS_SKIPPED;
use codis_state::version::{V7, check_program};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tonic::{Status, Streaming};

use super::held::Coverage;
use super::limits::Claim;
use super::peers::Attendance;
use super::registry::{Order, RegistryEntry};
use super::scripts::Exchange;
use super::{Links, Stand};
use codis_raft::node::Membership;

/// How long to wait for a proxy that reads no messages to take the last one, which says why its
/// stream ends.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a proxy may fail to reach masters that answer. It needs a moment to reconnect to one
/// that has just returned.
const UNREACHED_MAX: Duration = Duration::from_secs(5);

/// The stream of a registered proxy.
pub(super) struct Stream {
    links: Arc<Links>,
    token: String,
    /// Identifies the process.
    process: u64,
    place: RegistryEntry,
    inbox: Streaming<ProxyMessage>,
    out: mpsc::Sender<Result<MemberMessage, Status>>,
    stand: watch::Receiver<Stand>,
    /// The epoch that the proxy was last sent.
    at: Option<u64>,
    /// Whether the proxy has said that it stops.
    stopped: bool,
    /// The highest cluster version that the proxy supports.
    protocol: u32,
    scripts: Exchange,
    /// Its part in the users' limits.
    claim: Claim,
    /// Its part in the list of peers, until the stream ends.
    attendance: Option<Attendance>,
    /// Whether the proxy understands that list.
    takes_peers: bool,
    /// Since when the proxy has reached no master although masters answer.
    unreached: Option<Instant>,
    coverage: Coverage,
}

/// How a stream ends.
enum End {
    /// With this status for the proxy.
    With(Status),
    /// The proxy has disconnected.
    Gone,
    /// This member has become the leader or is no longer the leader.
    Stand,
}

impl Stream {
    /// Adds a proxy's stream to the registry.
    pub(super) fn new(
        links: Arc<Links>,
        register: &ProxyRegister,
        attendance: Attendance,
        inbox: Streaming<ProxyMessage>,
        out: mpsc::Sender<Result<MemberMessage, Status>>,
        stand: watch::Receiver<Stand>,
    ) -> Self {
        let (token, process) = (register.token.clone(), register.process);
        let place = links.registry.enter(&token, process, register.protocol);
        Self {
            scripts: Exchange::new(&links.scripts),
            claim: Claim::new(&links.limits, place.serial),
            coverage: Coverage::since(links.feed.newest_epoch()),
            links,
            token,
            process,
            place,
            inbox,
            out,
            stand,
            at: None,
            stopped: false,
            protocol: register.protocol,
            attendance: Some(attendance),
            takes_peers: false,
            unreached: None,
        }
    }

    /// Runs the stream until it ends. The proxy was told of the `known` members, and of the id
    /// that the group had at the epoch `welcomed`.
    pub(super) async fn run(mut self, known: Arc<Membership>, welcomed: u64) {
        let end = self.serve(&known, welcomed).await;
        self.attendance = None;
        self.claim.report(Demand::default());
        let led = matches!(*self.stand.borrow(), Stand::Leads(_));
        let own = self.links.registry.leave(&self.token, self.place.serial);
        let goodbye = match end {
            End::With(status) => Some(status),
            End::Stand => Some(self.links.redirect()),
            End::Gone => None,
        };
        if let Some(status) = goodbye {
            // Do not wait long for a proxy that reads no messages.
            let _ = timeout(GOODBYE_TIMEOUT, self.out.send(Err(status))).await;
        }
        if own && led {
            self.links.offline(&self.token, self.process, self.stopped).await;
        }
    }

    async fn serve(&mut self, known: &Membership, welcomed: u64) -> End {
        let links = Arc::clone(&self.links);
        let mut new_member = std::pin::pin!(links.new_member(known));
        let mut feed = self.links.feed.epoch();
        let mut peers = self.links.roster.list();
        peers.mark_changed();
        let mut shares = self.claim.shares();
        let mut held = self.links.held.all();
        let out = self.out.clone();
        loop {
            let behind = *feed.borrow_and_update() != self.at;
            let peers_due = self.takes_peers && peers.has_changed().unwrap_or(false);
            let shares_due = shares.has_changed().unwrap_or(false);
            // The first topology follows the welcome at once.
            let takes_held = self.at.is_some() && self.protocol >= V7;
            let held_due = takes_held && held.has_changed().unwrap_or(false);
            tokio::select! {
                room = out.reserve(), if held_due => match room {
                    Ok(room) => {
                        let all = held.borrow_and_update().clone();
                        let body = Some(member_message::Body::HeldWrites(all));
                        room.send(Ok(MemberMessage { body }));
                    }
                    Err(_) => return End::Gone,
                },
                Ok(()) = held.changed(), if takes_held && !held_due => held.mark_changed(),
                room = out.reserve(), if peers_due && !behind => match room {
                    Ok(room) => if let Some(peers) = peers.borrow_and_update().clone() {
                        let body = Some(member_message::Body::Peers(peers));
                        room.send(Ok(MemberMessage { body }));
                    },
                    Err(_) => return End::Gone,
                },
                Ok(()) = peers.changed(), if self.takes_peers && !peers_due => peers.mark_changed(),
                room = out.reserve(), if shares_due && !behind => match room {
                    Ok(room) => {
                        let body = member_message::Body::Shares(shares.borrow_and_update().clone());
                        room.send(Ok(MemberMessage { body: Some(body) }));
                    }
                    Err(_) => return End::Gone,
                },
                Ok(()) = shares.changed(), if !shares_due => shares.mark_changed(),
                // The claims of held writes go before a topology that may release these.
                room = out.reserve(), if behind && !held_due => match room {
                    // Slow proxies get no queue. When there is room, the newest change or topology
                    // is sent.
                    Ok(room) => if let Some((epoch, message)) = self.links.feed.after(self.at) {
                        // The proxy would store this topology with the id from before the restore.
                        // It notices a later restore by itself.
                        if self.at.is_none() && epoch.saturating_sub(welcomed) >= EPOCHS_SKIPPED {
                            let message = "a backup has just been restored: connect again";
                            return End::With(Status::unavailable(message));
                        }
                        // It may have registered just before the version rose.
                        let agreed = self.links.node.standing().borrow().version;
                        if let Err(why) = check_program("the proxy", self.protocol, agreed) {
                            return End::With(Status::failed_precondition(why));
                        }
                        self.at = Some(epoch);
                        room.send(Ok(message));
                    },
                    Err(_) => return End::Gone,
                },
                changed = feed.changed(), if !behind => if changed.is_err() {
                    return End::Gone;
                },
                room = async {
                    self.scripts.due().await;
                    out.reserve().await
                }, if !behind => match room {
                    Ok(room) => {
                        let body = Some(member_message::Body::Scripts(self.scripts.next()));
                        room.send(Ok(MemberMessage { body }));
                    }
                    Err(_) => return End::Gone,
                },
                message = self.inbox.message() => match message {
                    Ok(Some(message)) => if let Err(status) = self.take(message).await {
                        return End::With(status);
                    },
                    Ok(None) | Err(_) => return End::Gone,
                },
                Some(order) = self.place.orders.recv() => self.pass_on(order),
                status = &mut self.place.ended => {
                    return status.map_or(End::Gone, End::With);
                }
                status = &mut new_member => return End::With(status),
                _ = self.stand.changed() => return End::Stand,
            }
        }
    }

    /// Sends an order to the proxy.
    fn pass_on(&self, order: Order) {
        let number = order.number;
        if self.out.try_send(Ok(message(order))).is_err() {
            let error = "it does not read its messages: see its log".to_owned();
            self.links.registry.done(Done { number, error, ..Done::default() });
        }
    }

    /// Decides whether it is the proxy's fault that it reaches no master, and tells the proxy.
    fn judge(&mut self, reaches_no_master: bool) -> bool {
        let is_at_fault = reaches_no_master && self.links.has_serving_master();
        self.unreached = is_at_fault.then(|| self.unreached.unwrap_or_else(Instant::now));
        let failing = self.unreached.is_some_and(|since| since.elapsed() >= UNREACHED_MAX);
        if reaches_no_master {
            // If the proxy reads nothing now, the verdict on its next report will do.
            let body = Some(member_message::Body::Verdict(Verdict { failing }));
            let _ = self.out.try_send(Ok(MemberMessage { body }));
        }
        failing
    }

    /// Tells the proxy whether retries may have overtaken the writes that it holds at `epoch`.
    async fn answer_lateness(&mut self, epoch: u64) {
        let (links, token) = (&self.links, self.token.clone());
        let is_late = self.coverage.is_late(epoch, links.feed.outdated_for(epoch));
        let is_alone = links.node.read_stale(move |state| {
            let mut all = state.data().proxies.values();
            all.all(|proxy| proxy.token == token || proxy.presence() == Presence::Stopped)
        });
        let is_late = is_late && !is_alone.await.unwrap_or(false);
        let body = Some(member_message::Body::Lateness(Lateness { epoch, is_late }));
        // A proxy that gets no answer takes the release for late.
        let _ = timeout(LEASE, self.out.send(Ok(MemberMessage { body }))).await;
    }

    /// Adds a client's flush to the history.
    fn record(&self, flush: Flush) {
        let node = self.links.node.clone();
        let change = Change::Flush(Flush { proxy: self.token.clone(), ..flush });
        // The proxy has logged it too.
        let deadline = Instant::now() + super::CHANGE_TIMEOUT;
        tokio::spawn(async move { node.change_for("a client", None, 0, change, deadline).await });
    }

    /// Handles a message from the proxy.
    async fn take(&mut self, message: ProxyMessage) -> Result<(), Status> {
        match message.body {
            Some(Body::Ack(ack)) if self.at.is_some_and(|at| ack.epoch <= at) => {
                // Ignore the last messages of a process whose token belongs to another one now.
                let is_newest = self.links.registry.is_newest(&self.token, self.place.serial);
                if is_newest {
                    self.links.acks.note(&self.token, self.process, ack.epoch);
                }
            }
            Some(Body::Ack(ack)) => {
                return Err(Status::invalid_argument(format!(
                    "the proxy acknowledged epoch {}, which it was not sent: report it",
                    ack.epoch
                )));
            }
            Some(Body::Stats(mut stats)) => {
                self.links.servers.heard(&self.token, std::mem::take(&mut stats.silences));
                let overloaded = stats.overloads.iter().map(|it| it.address.clone());
                self.links.servers.heard_late(overloaded.collect());
                stats.failing = self.judge(stats.reaches_no_master);
                self.takes_peers = stats.peer.is_some();
                if let Some(attendance) = &self.attendance {
                    let peer = stats.peer.take().filter(|_| stats.serves);
                    attendance.report(peer, stats.place);
                }
                self.links.registry.count_up(&self.token, stats);
            }
            Some(Body::Stopping(stopping)) => {
                self.stopped = true;
                self.links.offline(&self.token, self.process, true).await;
                if stopping.succeeded {
                    self.links.forget(&self.token).await;
                }
            }
            Some(Body::Done(done)) => self.links.registry.done(done),
            Some(Body::Demand(demand)) => self.claim.report(demand),
            Some(Body::HeldWrites(held)) => {
                self.coverage.note(&held, self.links.feed.newest_epoch());
                self.links.held.report(self.process, held);
            }
            Some(Body::Lateness(asked)) => self.answer_lateness(asked.epoch).await,
            Some(Body::Flush(flush)) => self.record(flush),
            Some(Body::Scripts(message)) => self.scripts.take(message),
            Some(Body::Register(_)) => {
                return Err(Status::invalid_argument("a stream registers one proxy, once"));
            }
            // A message of a type that only newer releases know.
            None => {}
        }
        Ok(())
    }
}

fn message(Order { number, what }: Order) -> MemberMessage {
    let order = codis_proto::link::v1::Order { number, what: Some(what) };
    MemberMessage { body: Some(member_message::Body::Order(order)) }
}
