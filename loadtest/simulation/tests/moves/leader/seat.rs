//! The interfaces that the migrator uses: the group, the servers and the clock.

use super::queue::{Answer, Order, SharedQueue, Waiting, order};
use crate::faults::fence_value;
use crate::group::SharedGroup;
use crate::plan::Bug;
use codis_client::{Connection, Net, Request, Value, request};
use codis_conventions::reserved::FENCE_KEY;
use codis_problems::Reason;
use codis_proto::meta::v1 as pb;
use codis_reconcile::{
    Guard, Lost, Marks, Member, Observation, ProcessAt, Processes, ServerError, Servers,
};
use pb::RefusalCode;
use pb::command::Change;
use std::io;
use std::time::Duration;

/// How long a server may take to answer a fence command.
const CALL_MAX: Duration = Duration::from_secs(1);

/// Raises the fence of a server, and returns the new epoch. The arguments are the epoch and the
/// value to write.
const RAISE: &str = "local held = string.match(redis.call('GET', KEYS[1]) or '0', '^%d+') \
    if tonumber(held) < tonumber(ARGV[1]) then \
      redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], ARGV[2]) held = ARGV[1] \
    end return held";

/// See the module's documentation.
#[derive(Clone)]
pub(crate) struct Seat {
    pub(crate) leader: usize,
    pub(crate) queue: SharedQueue,
    pub(crate) group: SharedGroup,
    pub(crate) bug: Bug,
    /// The servers' password.
    pub(crate) password: &'static str,
}

impl Seat {
    fn order(&self, what: Order) -> Waiting {
        order(&self.queue, self.leader, what)
    }
}

impl Member for Seat {
    async fn read_linearizable<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        match self.order(Order::Look).await {
            Answer::Done => Ok(look(self.group.lock().seen_by(self.leader).data())),
            _ => Err(Lost),
        }
    }

    async fn read_stale<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        Ok(look(self.group.lock().seen_by(self.leader).data()))
    }

    async fn step(
        &self,
        change: Change,
        expect_epoch: u64,
    ) -> Result<Result<pb::Outcome, RefusalCode>, Lost> {
        match self.order(Order::Step { change: Box::new(change), expect_epoch }).await {
            Answer::Outcome(outcome) => match &outcome.result {
                Some(pb::outcome::Result::Refused(refused)) => Ok(Err(refused.code())),
                _ => Ok(Ok(outcome)),
            },
            _ => Err(Lost),
        }
    }

    fn applied(&self) -> u64 {
        self.group.lock().applied_at(self.leader)
    }

    async fn applied_beyond(&self, index: u64, patience: Duration) {
        self.order(Order::Beyond { index, patience }).await;
    }
}

impl Net for Seat {
    type Connection = Call;

    async fn dial(&self, address: &str, _: Duration) -> io::Result<Call> {
        match self.order(Order::Connect { address: address.to_owned() }).await {
            Answer::Connected(Ok(connection)) => Ok(Call { seat: self.clone(), connection }),
            Answer::Connected(Err(error)) => Err(error),
            _ => Err(io::Error::other("the leader is gone")),
        }
    }

    async fn sleep(&self, length: Duration) {
        self.order(Order::Sleep(length)).await;
    }

    fn now(&self) -> Duration {
        Duration::from_micros(self.group.lock().now_us)
    }
}

/// A connection to a server.
pub(crate) struct Call {
    seat: Seat,
    connection: u64,
}

impl Drop for Call {
    fn drop(&mut self) {
        // The result does not matter.
        drop(self.seat.order(Order::Close { connection: self.connection }));
    }
}

impl Connection for Call {
    fn now(&self) -> Duration {
        self.seat.now()
    }

    async fn exchange(
        &mut self,
        requests: &[u8],
        replies: usize,
        patience: Duration,
    ) -> io::Result<Vec<Value>> {
        let (connection, bytes) = (self.connection, requests.to_vec());
        match self.seat.order(Order::Ask { connection, bytes, replies, patience }).await {
            Answer::Replies(replies) => replies,
            _ => Err(io::Error::other("the leader is gone")),
        }
    }

    async fn push(&mut self, bytes: &[u8], patience: Duration) -> io::Result<()> {
        self.exchange(bytes, 0, patience).await.map(drop)
    }

    async fn receive(&mut self, patience: Duration) -> io::Result<Vec<u8>> {
        let connection = self.connection;
        match self.seat.order(Order::Listen { connection, patience }).await {
            Answer::Bytes(bytes) => bytes,
            _ => Err(io::Error::other("the leader is gone")),
        }
    }
}

/// Fences, implemented like in a real member's driver.
impl Servers for Seat {
    async fn raise(&self, address: &str, marks: Marks) -> Result<Marks, ServerError> {
        if self.bug == Bug::NoFence {
            return Ok(marks);
        }
        let (epoch, value) = (marks.fence.to_string(), fence_value(marks.fence, self.password));
        let raise = request(&["EVAL", RAISE, "1", FENCE_KEY, &epoch, &value]);
        let held = self.ask_once(address, vec![raise]).await?.pop();
        let fence = held.as_ref().and_then(Value::integer).unwrap_or(0) as u64;
        Ok(Marks { fence, order: 0 })
    }

    async fn kill_older(
        &self,
        address: &str,
        processes: &Processes,
        epoch: u64,
    ) -> Result<usize, ServerError> {
        if self.bug == Bug::NoFence {
            return Ok(0);
        }
        let silent = |error: io::Error| silent(address, &error);
        let mut call = self.dial(address, CALL_MAX).await.map_err(silent)?;
        let list = call.ask(vec![request(&["CLIENT", "LIST"])], CALL_MAX).await.map_err(silent)?;
        let list = list.first().and_then(Value::text).unwrap_or_default().to_owned();
        let older = list.lines().filter_map(|line| processes.older_connection(line, epoch));
        let kill = |id: &str| request(&["CLIENT", "KILL", "ID", id]);
        let kills: Vec<Request> = older.map(kill).collect();
        let count = kills.len();
        if count > 0 {
            call.ask(kills, CALL_MAX).await.map_err(silent)?;
        }
        Ok(count)
    }

    async fn observe(&self, address: &str) -> Result<Observation, ServerError> {
        Err(not_asked(address))
    }

    async fn follow(
        &self,
        server: ProcessAt<'_>,
        _: Option<ProcessAt<'_>>,
        _: Guard,
    ) -> Result<bool, ServerError> {
        Err(not_asked(server.address))
    }

    async fn forget_ticks(&self, address: &str) -> Result<(), ServerError> {
        Err(not_asked(address))
    }

    async fn keep_movers_off(&self, address: &str, _: u64) -> Result<(), ServerError> {
        Err(not_asked(address))
    }

    async fn databases(&self, address: &str) -> Result<Option<u32>, ServerError> {
        Err(not_asked(address))
    }
}

impl Seat {
    async fn ask_once(
        &self,
        address: &str,
        requests: Vec<Request>,
    ) -> Result<Vec<Value>, ServerError> {
        let silent = |error: io::Error| silent(address, &error);
        let mut call = self.dial(address, CALL_MAX).await.map_err(silent)?;
        let replies = call.ask(requests, CALL_MAX).await.map_err(silent)?;
        match replies
            .iter()
            .find_map(|reply| if let Value::Error(why) = reply { Some(why) } else { None })
        {
            None => Ok(replies),
            Some(why) => Err(ServerError::Refused {
                address: address.to_owned(),
                what: "a fence",
                why: why.clone(),
            }),
        }
    }
}

fn silent(address: &str, error: &io::Error) -> ServerError {
    ServerError::Silent { address: address.to_owned(), why: Reason::from(error) }
}

/// Promotions and checks of servers are simulated elsewhere.
fn not_asked(address: &str) -> ServerError {
    silent(address, &io::Error::other("the migrator asks for fences alone"))
}
