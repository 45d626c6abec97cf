//! The thread that drives a member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use codis_proto::meta::v1 as pb;
use prost::Message;
use tokio::sync::{broadcast, oneshot, watch};

use super::change::{ChangeError, Ended};
use super::history::History;
use super::machine::Machine;
use super::standing::{Published, patience, watch_thread};
use super::{
    Answered, CHANGES_BEHIND_MAX, Event, Membership, Node, NodeConfig, Outbox, Reader, Request,
    Standing, Stopper, unix_ms,
};
use crate::{
    AnswerKind, Loaded, LogStore, Member, Notice, Output, ReceiveError, Refusal, Role, StartError,
    Ticket,
};

/// How many requests are taken before the member is driven. They share one sync of the disk.
const TURN_REQUESTS_MAX: usize = 1024;

/// The minimum time between two log lines about invalid messages, so that their sender cannot fill
/// the disk.
const NONSENSE_PAUSE: Duration = Duration::from_secs(1);

/// What waits for a ticket.
enum Waiter {
    Proposal(oneshot::Sender<Ended>),
    Members(Answered<u64>),
    Read(Reader),
}

struct Thread<S> {
    member: Member<Machine, S>,
    tick: Duration,
    waiters: BTreeMap<Ticket, Waiter>,
    outbox: Outbox,
    standing: Arc<Published>,
    topology: watch::Sender<Arc<pb::Topology>>,
    members: watch::Sender<Arc<Membership>>,
    delivered: Arc<AtomicUsize>,
    events: broadcast::Sender<Event>,
    history: Arc<History>,
    news: Receiver<Event>,
    removed: bool,
    /// The proposal that migrates the state of an old release, while it has no answer.
    migration: Option<Ticket>,
    /// When invalid messages of peers may be logged again, and how many were not logged since the
    /// last line.
    nonsense: (Instant, u64),
}

impl Node {
    /// Starts a member from what its store loaded. Must be called on a tokio runtime.
    ///
    /// # Errors
    /// The member cannot start with the contents of the store, or the system cannot create a
    /// thread.
    pub fn start<S: LogStore + Send + 'static>(
        config: NodeConfig,
        store: S,
        loaded: Loaded,
        outbox: Outbox,
    ) -> Result<(Node, Stopper), StartError> {
        let (tick, patience) = (config.tick, patience(&config));
        let (queue, inbox) = mpsc::channel();
        let (events, _) = broadcast::channel(CHANGES_BEHIND_MAX);
        let standing = Arc::new(Published::default());
        let published = Arc::downgrade(&standing);
        let (topology, members) = (watch::Sender::default(), watch::Sender::default());
        let (delivered, history) = (Arc::default(), Arc::default());
        let node = Node {
            queue: queue.clone(),
            id: config.raft.id,
            // A client id for this start of the member, so that its request ids are unique.
            client: fastrand::u64(1..),
            standing: standing.subscribe(),
            topology: topology.subscribe(),
            events: events.clone(),
            members: members.subscribe(),
            history: Arc::clone(&history),
            requests: Arc::default(),
            delivered: Arc::clone(&delivered),
            failed_jobs: Arc::default(),
        };
        let (made, is_made) = mpsc::channel();
        // The member is created in its own thread, because Raft's parts may not be movable between
        // threads.
        let body = move || {
            let (teller, news) = mpsc::channel();
            let member = match Member::new(config.raft, store, loaded, Machine::new(teller)) {
                Ok(member) => member,
                Err(error) => {
                    let _ = made.send(Err(error));
                    return;
                }
            };
            let mut thread = Thread {
                member,
                tick,
                waiters: BTreeMap::new(),
                outbox,
                standing,
                topology,
                members,
                delivered,
                events,
                history,
                news,
                removed: false,
                migration: None,
                nonsense: (Instant::now(), 0),
            };
            thread.turn();
            if made.send(Ok(())).is_ok() {
                drop(made);
                thread.run(&inbox);
            }
        };
        let thread = std::thread::Builder::new()
            .name("meta-raft".to_owned())
            .spawn(body)
            .map_err(|error| StartError::Config(format!("cannot create a thread: {error}")))?;
        let ended = |_| StartError::Config("the member's thread ended during startup".to_owned());
        is_made.recv().map_err(ended)??;
        tokio::spawn(watch_thread(published, patience));
        Ok((node, Stopper { queue, thread: Some(thread) }))
    }
}

impl<S: LogStore> Thread<S> {
    fn run(&mut self, inbox: &Receiver<Request>) {
        let mut next_tick = Instant::now() + self.tick;
        loop {
            let patience = next_tick.saturating_duration_since(Instant::now());
            match inbox.recv_timeout(patience) {
                Ok(request) => {
                    let more = std::iter::from_fn(|| inbox.try_recv().ok());
                    for request in std::iter::once(request).chain(more).take(TURN_REQUESTS_MAX) {
                        if let Request::Stop = request {
                            return;
                        }
                        self.take(request);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let now = Instant::now();
            if now >= next_tick {
                self.member.tick();
                // A process that was suspended does not catch up on ticks: only its peers' clocks
                // continued.
                next_tick = (next_tick + self.tick).max(now);
            }
            self.turn();
        }
    }

    fn take(&mut self, request: Request) {
        match request {
            Request::Propose(command, answer) => self.propose(*command, answer),
            Request::ChangeMembers(changes, answer) => match self.member.change_members(changes) {
                Ok(ticket) => drop(self.waiters.insert(ticket, Waiter::Members(answer))),
                Err(refusal) => drop(answer.send(Err(refusal))),
            },
            Request::Transfer(to, answer) => drop(answer.send(self.member.transfer_leadership(to))),
            Request::Read(reader) => match self.member.read() {
                Ok(ticket) => drop(self.waiters.insert(ticket, Waiter::Read(reader))),
                Err(refusal) => reader(Err(refusal)),
            },
            Request::Look(looker) => {
                looker(&self.member.machine().state, &|| self.member.status());
            }
            Request::Deliver(envelope) => {
                self.delivered.fetch_sub(1, Ordering::Relaxed);
                if let Err(error) = self.member.receive(*envelope) {
                    self.complain(&error);
                }
            }
            Request::Stop => {}
        }
    }

    fn propose(&mut self, mut command: pb::Command, answer: oneshot::Sender<Ended>) {
        if self.member.machine().state.needs_migration() {
            return drop(answer.send(Err(ChangeError::NotTaken(Refusal::NoLeader))));
        }
        if let Err(refusal) = self.member.machine().state.stamp(&mut command) {
            return drop(answer.send(Err(refusal.into())));
        }
        match self.member.propose(command.encode_to_vec()) {
            Ok(ticket) => drop(self.waiters.insert(ticket, Waiter::Proposal(answer))),
            Err(refusal) => drop(answer.send(Err(ChangeError::NotTaken(refusal)))),
        }
    }

    /// Migrates the state of an old release. That is a leader's first act, and until it is done,
    /// the rest of the process does not learn that this member leads.
    fn migrate(&mut self) {
        let state = &self.member.machine().state;
        let is_due = state.needs_migration() && self.member.leads_with_whole_log();
        if !is_due || self.migration.is_some() {
            return;
        }
        let change = Some(pb::command::Change::VersionRaise(pb::VersionRaise::default()));
        let mut command = pb::Command { change, time_unix_ms: unix_ms(), ..Default::default() };
        // After a failure, the next turn tries again.
        if state.stamp(&mut command).is_ok() {
            self.migration = self.member.propose(command.encode_to_vec()).ok();
        }
    }

    /// Logs what was wrong with a peer's message.
    fn complain(&mut self, error: &ReceiveError) {
        let (again_at, passed_over) = &mut self.nonsense;
        let now = Instant::now();
        if now < *again_at {
            *passed_over += 1;
            return;
        }
        match std::mem::take(passed_over) {
            0 => tracing::warn!("{error}"),
            more => tracing::warn!("{error}; {more} more such messages since the last line"),
        }
        *again_at = now + NONSENSE_PAUSE;
    }

    /// Drives the member, and distributes its output.
    fn turn(&mut self) {
        self.migrate();
        let Output { messages, answers, notices } = self.member.drive();
        for message in messages {
            (self.outbox)(message);
        }
        for notice in notices {
            self.note(&notice);
        }
        self.publish();
        for answer in answers {
            self.migration.take_if(|ticket| *ticket == answer.ticket);
            if let Some(waiter) = self.waiters.remove(&answer.ticket) {
                self.answer(waiter, answer.kind);
            }
        }
    }

    fn answer(&self, waiter: Waiter, kind: AnswerKind) {
        match (waiter, kind) {
            (Waiter::Proposal(answer), AnswerKind::Applied { outcome, .. }) => {
                let outcome = pb::Outcome::decode(outcome.as_slice())
                    .expect("the state machine's own outcome can be read");
                drop(answer.send(Ok(outcome)));
            }
            (Waiter::Proposal(answer), AnswerKind::Refused(refusal)) => {
                drop(answer.send(Err(ChangeError::NotTaken(refusal))));
            }
            (Waiter::Proposal(answer), _) => drop(answer.send(Err(ChangeError::Unknown))),
            (Waiter::Members(answer), AnswerKind::Applied { index, .. }) => {
                drop(answer.send(Ok(index)));
            }
            (Waiter::Members(answer), AnswerKind::Refused(refusal)) => {
                drop(answer.send(Err(refusal)));
            }
            (Waiter::Members(answer), _) => drop(answer.send(Err(Refusal::NoLeader))),
            (Waiter::Read(reader), AnswerKind::Readable { .. }) => {
                reader(Ok(&self.member.machine().state));
            }
            (Waiter::Read(reader), AnswerKind::Refused(refusal)) => reader(Err(refusal)),
            (Waiter::Read(reader), _) => reader(Err(Refusal::NoLeader)),
        }
    }

    fn note(&mut self, notice: &Notice) {
        match notice {
            Notice::Leader { leader: 0, term } => tracing::warn!(term, "no leader is known"),
            Notice::Leader { leader, term } => tracing::info!(leader, term, "new leader"),
            Notice::Members => tracing::info!("the group's members changed"),
            Notice::Removed => {
                tracing::warn!("this member was removed from the group: it may be stopped");
                self.removed = true;
            }
            Notice::Installed { index } => {
                tracing::info!(index, "the leader's state replaced the state of this member");
            }
            // These are logged where they are detected.
            Notice::Fault(_) | Notice::Recovered | Notice::LogLost { .. } => {}
        }
    }

    /// Publishes news to listeners. This happens before the answers are sent, so that a caller with
    /// an answer finds its change here.
    fn publish(&mut self) {
        let mut replaced = false;
        while let Ok(event) = self.news.try_recv() {
            match &event {
                Event::Accepted(change) => self.history.note(change),
                Event::Replaced => replaced = true,
            }
            // It is not an error if there are no listeners.
            let _ = self.events.send(event);
        }
        let state = &self.member.machine().state;
        if self.topology.borrow().slots.is_empty()
            || self.topology.borrow().epoch != state.epoch()
            || replaced
        {
            self.topology.send_replace(Arc::new(state.topology().clone()));
        }
        let status = self.member.status();
        // It may have been added again.
        let is_in = status.voters.contains(&status.id) || status.learners.contains(&status.id);
        self.standing.publish(Standing {
            applied: status.applied,
            epoch: state.epoch(),
            version: state.version(),
            hours: state.data().hours,
            term: status.term,
            leader: status.leader,
            leads: status.role == Role::Leader && !state.needs_migration(),
            fault: status.fault.map(|fault| fault.to_string()),
            removed: self.removed && !is_in,
        });
        let mut members = Membership {
            voters: status.voters,
            learners: status.learners,
            addresses: status.addresses,
        };
        // Raft returns them in any order.
        members.voters.sort_unstable();
        members.learners.sort_unstable();
        if **self.members.borrow() != members {
            self.members.send_replace(Arc::new(members));
        }
    }
}
