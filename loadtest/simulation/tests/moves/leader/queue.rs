//! The requests of leaders to the outside world. Each future of a leader adds an order, and the
//! simulation answers it later.

use codis_client::Value;
use codis_proto::meta::v1 as pb;
use parking_lot::Mutex;
use pb::command::Change;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A request of a leader.
#[derive(Debug)]
pub(crate) enum Order {
    Connect {
        address: String,
    },
    /// Send these bytes on a connection, and wait for a number of replies, up to a timeout.
    Ask {
        connection: u64,
        bytes: Vec<u8>,
        replies: usize,
        patience: Duration,
    },
    /// Wait for unsolicited data, up to a timeout.
    Listen {
        connection: u64,
        patience: Duration,
    },
    Close {
        connection: u64,
    },
    Sleep(Duration),
    /// Read the newest state.
    Look,
    Step {
        change: Box<Change>,
        expect_epoch: u64,
    },
    /// Wait until more than this index has been applied, up to a timeout.
    Beyond {
        index: u64,
        patience: Duration,
    },
}

/// The result of an order.
#[derive(Debug)]
pub(crate) enum Answer {
    Connected(io::Result<u64>),
    Replies(io::Result<Vec<Value>>),
    Bytes(io::Result<Vec<u8>>),
    Done,
    Outcome(pb::Outcome),
    /// The leader has lost its leadership.
    Lost,
}

/// The orders of all leaders.
#[derive(Default)]
pub(crate) struct OrderQueue {
    last: u64,
    pub(crate) orders: Vec<(u64, usize, Order)>,
    answers: BTreeMap<u64, Answer>,
    wakers: BTreeMap<u64, Waker>,
}

/// The orders, shared by the leaders and the world.
pub(crate) type SharedQueue = Arc<Mutex<OrderQueue>>;

impl OrderQueue {
    /// Completes an order.
    pub(crate) fn answer(&mut self, id: u64, answer: Answer) {
        if let Some(waker) = self.wakers.remove(&id) {
            self.answers.insert(id, answer);
            waker.wake();
        }
    }
}

/// Adds an order of a leader.
pub(crate) fn order(queue: &SharedQueue, leader: usize, order: Order) -> Waiting {
    let mut open = queue.lock();
    open.last += 1;
    let id = open.last;
    open.orders.push((id, leader, order));
    // The order is polled only after it has been answered.
    open.wakers.insert(id, Waker::noop().clone());
    Waiting { queue: Arc::clone(queue), id }
}

/// The future for the answer to an order.
pub(crate) struct Waiting {
    queue: SharedQueue,
    id: u64,
}

impl Future for Waiting {
    type Output = Answer;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        let mut queue = self.queue.lock();
        match queue.answers.remove(&self.id) {
            Some(answer) => Poll::Ready(answer),
            None => {
                queue.wakers.insert(self.id, context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut queue = self.queue.lock();
        queue.answers.remove(&self.id);
        queue.wakers.remove(&self.id);
    }
}
