//! Leaders of the group. Each runs the real migrator during its term, polled in virtual time.
//!
//! A leader may be deposed at any time, and may be frozen for a while before it notices. It
//! continues its current work until it is dropped. A real process behaves in the same way: its
//! steps are refused, but its commands to servers are not.

pub(crate) mod queue;
pub(crate) mod seat;

use crate::group::REFUSED_LATE;
use crate::plan::PASSWORD;
use crate::server::{Near, Wire};
use crate::world::{Event, World};
use codis_client::Value;
use codis_reconcile::moves::{Board, Exclusion, Mover};
use codis_simulation::reply::Reply;
use queue::{Answer, Order};
use seat::Seat;
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// The maximum delay of a message to or from the group, in microseconds.
const GROUP_US_MAX: u64 = 3_000;

type Working = Pin<Box<dyn Future<Output = ()>>>;

/// The process of a leader.
pub(crate) struct Leader {
    working: Option<Working>,
    woken: Arc<Woken>,
    pub(crate) board: Arc<Board>,
    pub(crate) frozen: bool,
}

/// Whether an event has occurred that a leader waits for.
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A connection of a leader.
pub(crate) struct Line {
    wire: usize,
    /// The order that waits for the connection to open.
    connecting: Option<u64>,
    /// The order that waits for replies, and how many more it needs.
    waiting: Option<(u64, usize)>,
    /// The order that waits for unsolicited data.
    listening: Option<u64>,
    received: Vec<u8>,
    replies: Vec<Value>,
    lost: bool,
    /// It is to a replica, and has sent nothing yet. The model has no separate processes for
    /// replicas: the master answers visitors in their place, and all others are refused.
    to_replica: bool,
}

fn value(reply: Reply) -> Value {
    match reply {
        Reply::Nil => Value::Nil,
        Reply::Int(number) => Value::Integer(number),
        Reply::Status(text) => Value::Bytes(text.into_bytes()),
        Reply::Bulk(bytes) => Value::Bytes(bytes),
        Reply::Error(words) => Value::Error(words),
        // Leaders use RESP2.
        Reply::Array(items) | Reply::Map(items) | Reply::Push(items) => {
            Value::Array(items.into_iter().map(value).collect())
        }
    }
}

impl World {
    /// Elects another leader.
    pub(crate) fn elect(&mut self) {
        let leader = self.leaders.len();
        let term = {
            let mut group = self.group.lock();
            group.elect(leader);
            group.term()
        };
        let password = if self.plan.codis { PASSWORD } else { "" };
        let seat = Seat {
            leader,
            queue: Arc::clone(&self.queue),
            group: Arc::clone(&self.group),
            bug: self.plan.bug,
            password,
        };
        let board = Arc::new(Board::default());
        let own = Arc::clone(&board);
        let working: Working = Box::pin(async move {
            let exclusion = Exclusion::default();
            Mover::new((&seat, &seat, &seat), &exclusion, &own, password, term).run().await;
        });
        let woken = Arc::new(Woken(AtomicBool::new(true)));
        self.leaders.push(Leader { working: Some(working), woken, board, frozen: false });
        self.soon(GROUP_US_MAX, Event::LeaderTurn(leader));
    }

    /// Lets a leader continue after an event.
    pub(crate) fn leader_turn(&mut self, leader: usize) {
        let target = &mut self.leaders[leader];
        if target.frozen || !target.woken.0.swap(false, Ordering::Relaxed) {
            return;
        }
        let waker = Waker::from(Arc::clone(&target.woken));
        if let Some(working) = &mut target.working {
            let ended = working.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
            if ended {
                self.fail("a migrator ended by itself".into());
            }
        }
        self.take_orders();
        if self.leaders[leader].woken.0.load(Ordering::Relaxed) {
            self.at(self.now, Event::LeaderTurn(leader));
        }
    }

    /// Ends a leader's process.
    pub(crate) fn drop_leader(&mut self, leader: usize) {
        self.leaders[leader].working = None;
        self.take_orders();
    }

    /// Lets a frozen leader continue.
    pub(crate) fn thaw_leader(&mut self, leader: usize) {
        self.leaders[leader].frozen = false;
        self.leader_turn(leader);
    }

    fn take_orders(&mut self) {
        let orders = std::mem::take(&mut self.queue.lock().orders);
        for (id, leader, order) in orders {
            self.take_order(id, leader, order);
        }
    }

    fn take_order(&mut self, id: u64, leader: usize, order: Order) {
        match order {
            Order::Connect { address } => {
                let (server, to_replica) = self.server_at(&address);
                let wire = self.connect(Wire::new(server, Near::Leader { call: id }));
                let line = Line {
                    wire,
                    connecting: Some(id),
                    waiting: None,
                    listening: None,
                    received: Vec::new(),
                    replies: Vec::new(),
                    lost: false,
                    to_replica,
                };
                self.lines.insert(id, line);
            }
            Order::Ask { connection, bytes, replies, patience } => {
                let due = self.now + patience.as_micros() as u64;
                let Some(line) = self.lines.get_mut(&connection) else { return };
                line.lost |= std::mem::take(&mut line.to_replica)
                    && !String::from_utf8_lossy(&bytes).contains("codis-replica-visitor");
                if line.lost || line.waiting.is_some() {
                    let error = io::Error::other("the connection is lost");
                    return self.reply_to(id, Answer::Replies(Err(error)));
                }
                let wire = line.wire;
                if replies == 0 {
                    self.reply_to(id, Answer::Replies(Ok(Vec::new())));
                } else {
                    line.waiting = Some((id, replies));
                    self.at(due, Event::AskLate(connection, id));
                    // The replies to requests that were sent ahead may be here.
                    self.line_bytes(connection, b"");
                }
                self.send(wire, &bytes);
            }
            Order::Listen { connection, patience } => {
                let Some(line) = self.lines.get_mut(&connection) else { return };
                if !line.received.is_empty() {
                    let bytes = std::mem::take(&mut line.received);
                    return self.reply_to(id, Answer::Bytes(Ok(bytes)));
                }
                if line.lost {
                    let error = io::Error::other("the connection is lost");
                    return self.reply_to(id, Answer::Bytes(Err(error)));
                }
                line.listening = Some(id);
                self.at(self.now + patience.as_micros() as u64, Event::AskLate(connection, id));
            }
            Order::Close { connection } => {
                if let Some(line) = self.lines.remove(&connection) {
                    self.close(line.wire);
                }
            }
            Order::Sleep(length) => {
                self.at(self.now + length.as_micros() as u64, Event::Wake(leader, id));
            }
            Order::Look => self.soon(GROUP_US_MAX, Event::Look(leader, id)),
            Order::Step { change, expect_epoch } => {
                self.steps.insert(id, (*change, expect_epoch));
                self.soon(GROUP_US_MAX, Event::Step(leader, id));
            }
            Order::Beyond { index, patience } => {
                self.beyond.insert(id, (leader, index));
                self.at(self.now + patience.as_micros() as u64, Event::Wake(leader, id));
                self.notify_applied();
            }
        }
    }

    /// Answers an order, and wakes its leader.
    fn reply_to(&mut self, id: u64, answer: Answer) {
        self.queue.lock().answer(id, answer);
        for leader in 0..self.leaders.len() {
            if self.leaders[leader].woken.0.load(Ordering::Relaxed) {
                self.at(self.now, Event::LeaderTurn(leader));
            }
        }
    }

    pub(crate) fn wake_leader(&mut self, id: u64) {
        self.beyond.remove(&id);
        self.reply_to(id, Answer::Done);
    }

    pub(crate) fn look_at_group(&mut self, leader: usize, id: u64) {
        let leads = self.group.lock().leads(leader);
        self.reply_to(id, if leads { Answer::Done } else { Answer::Lost });
    }

    /// Delivers a step to the log, or loses it. The same applies to its reply.
    pub(crate) fn step(&mut self, leader: usize, id: u64) {
        let Some((change, expect_epoch)) = self.steps.remove(&id) else { return };
        if !self.group.lock().leads(leader) {
            return self.reply_to(id, Answer::Lost);
        }
        let outcome = self.apply(change, expect_epoch);
        let lost = self.faults_may_happen() && self.rng.u8(..=255) < REFUSED_LATE;
        self.reply_to(id, if lost { Answer::Lost } else { Answer::Outcome(outcome) });
    }

    /// Wakes the leaders that wait for the log.
    pub(crate) fn notify_applied(&mut self) {
        let told: Vec<u64> = {
            let group = self.group.lock();
            let is_due = |(leader, index): &(usize, u64)| group.applied_at(*leader) > *index;
            self.beyond.iter().filter(|(_, one)| is_due(one)).map(|(id, _)| *id).collect()
        };
        told.into_iter().for_each(|id| self.wake_leader(id));
    }

    pub(crate) fn line_connected(&mut self, call: u64) {
        let id = self.lines.get_mut(&call).and_then(|line| line.connecting.take());
        if let Some(id) = id {
            self.reply_to(id, Answer::Connected(Ok(call)));
        }
    }

    pub(crate) fn line_bytes(&mut self, call: u64, bytes: &[u8]) {
        let Some(line) = self.lines.get_mut(&call) else { return };
        line.received.extend_from_slice(bytes);
        // Unsolicited data is passed on without parsing.
        while line.waiting.is_some_and(|(_, count)| line.replies.len() < count)
            && let Some((reply, length)) = Reply::parse(&line.received)
        {
            line.received.drain(..length);
            line.replies.push(value(reply));
        }
        if let Some(id) = line.listening.take() {
            let bytes = std::mem::take(&mut line.received);
            return self.reply_to(id, Answer::Bytes(Ok(bytes)));
        }
        if let Some((id, count)) = line.waiting
            && line.replies.len() >= count
        {
            line.waiting = None;
            let replies = std::mem::take(&mut line.replies);
            self.reply_to(id, Answer::Replies(Ok(replies)));
        }
    }

    pub(crate) fn line_lost(&mut self, call: u64) {
        let Some(line) = self.lines.get_mut(&call) else { return };
        line.lost = true;
        let error = || io::Error::other("the connection is lost");
        let (connecting, waiting) = (line.connecting.take(), line.waiting.take());
        let listening = line.listening.take();
        if let Some(id) = connecting {
            self.reply_to(id, Answer::Connected(Err(error())));
        }
        if let Some((id, _)) = waiting {
            self.reply_to(id, Answer::Replies(Err(error())));
        }
        if let Some(id) = listening {
            self.reply_to(id, Answer::Bytes(Err(error())));
        }
    }

    pub(crate) fn ask_late(&mut self, call: u64, id: u64) {
        let Some(line) = self.lines.get_mut(&call) else { return };
        if line.listening == Some(id) {
            line.listening = None;
            return self.reply_to(id, Answer::Bytes(Ok(Vec::new())));
        }
        if line.waiting.is_some_and(|(waiting, _)| waiting == id) {
            line.waiting = None;
            line.lost = true;
            self.reply_to(id, Answer::Replies(Err(io::Error::other("no answer in time"))));
        }
    }
}

/// The connections of leaders, by number.
pub(crate) type Lines = BTreeMap<u64, Line>;
