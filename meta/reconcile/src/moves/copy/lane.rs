//! A target of copies, and its pending writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use codis_conventions::server_errors::Condition;
use codis_problems::reason;

use super::super::board::Board;
use super::super::files::File;
use super::super::foreign_counts::{ForeignCounts, KEEP_EVERY};
use super::super::formats::Converter;
use super::super::keys::Named;
use super::super::link::{CALL_MAX, Link};
use super::super::memory::Memory;
use super::super::plan::GroupMaster;
use super::super::trouble::Trouble;
use super::super::usage::Usage;
use super::STEP_MAX;
use super::batch::Batch;
use super::eviction::{Counters, Pieces};
use super::field_times::Skew;
use super::pace::Window;
use codis_client::{Connection, Request, Value, request};

/// Compressed values and tiny keys may take this many times their transferred size in memory.
const EXPANSION_MAX: u64 = 64;

/// A target that is nearly full is measured after this many bytes.
const MEASURE_BYTES_MIN: u64 = 8 << 10;

/// The most batches that a target has yet to answer, and their size if there are several. They keep
/// it busy during a round trip, and while the mover waits for a core. Its own clients do not queue
/// behind them, because a server reads a little from each connection in turn.
const AHEAD_MAX: usize = 8;
const AHEAD_BYTES_MAX: usize = 4 << 20;

/// If a batch is answered later than this, the next ones go one at a time. More would only queue on
/// a narrow link, and a time to live begins only when its key arrives.
const LATE: Duration = Duration::from_millis(500);

/// The trouble of a full server of a group.
pub(super) fn no_room(server: &str, group: u32, can_evict: bool) -> Trouble {
    Trouble::Full(match can_evict {
        true => reason!(NoRoomWithoutEviction { server, group }),
        false => reason!(NoRoom { server }),
    })
}

/// See the module documentation.
pub(super) struct Lane<'p, C> {
    pub(super) place: &'p GroupMaster,
    pub(super) link: Link<C>,
    _file: File,
    /// The target has saved the bulk of the copies.
    pub(super) is_saved: bool,
    pub(super) window: Window,
    pub(super) skew: Skew,
    pub(super) converter: Converter,
    /// Keys from a snapshot, to send next.
    pub(super) batches: Vec<Batch>,
    /// The batches whose answers have not been read, oldest first, each with when it was sent. All
    /// are for one database.
    sent: VecDeque<(Duration, Batch)>,
    /// How many of them there may be.
    ahead: usize,
    /// When the batch was sent that has been answered since the last one was sent.
    answered: Option<Duration>,
    /// The writes to send after them.
    pub(super) writes: Vec<(u32, Request)>,
    /// The large keys of which writes are pieces, by position, if the target may evict them.
    piece_of: BTreeMap<usize, Named>,
    pub(super) pieces: Pieces,
    /// Its counters before the first copy.
    pub(super) counters: Counters,
    /// Its memory when it was last measured.
    pub(super) memory: Memory,
    /// Nobody has agreed that it evicts keys for the copies.
    pub(super) must_fit: bool,
    /// If so, its replica with the least room, and that one's memory before the first copy.
    pub(super) replica: Option<(String, Memory)>,
    /// How many keys it has received.
    pub(super) foreign_counts: ForeignCounts,
    /// When it was last shown that the connection is in use, if it has received no keys.
    told: Duration,
}

impl<'p, C: Connection> Lane<'p, C> {
    /// Creates a target for copies of keys of a group.
    pub(super) fn new(
        place: &'p GroupMaster,
        (link, file): (Link<C>, File),
        foreign_counts: ForeignCounts,
        counters: Counters,
    ) -> Self {
        Self {
            place,
            link,
            _file: file,
            is_saved: false,
            window: Window::default(),
            skew: Skew::default(),
            converter: Converter::default(),
            batches: Vec::new(),
            sent: VecDeque::new(),
            ahead: 1,
            answered: None,
            writes: Vec::new(),
            piece_of: BTreeMap::new(),
            pieces: Pieces::default(),
            memory: counters.memory,
            counters,
            must_fit: false,
            replica: None,
            foreign_counts,
            told: Duration::ZERO,
        }
    }

    /// Whether the target has confirmed everything.
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.sent.is_empty() && self.writes.is_empty()
    }

    /// Adds a write to a large key.
    pub(super) fn add_piece(&mut self, named: &Named, write: Request) {
        if self.counters.evicts_any() && !Usage::is_set_by(&write) {
            self.piece_of.insert(self.writes.len(), named.clone());
        }
        self.writes.push((named.0, write));
    }

    /// Reads the target's counters, and reports the keys that it has evicted.
    pub(super) async fn count(&mut self, board: &Board, source: u32) -> Result<Counters, Trouble> {
        let now = Counters::of(&mut self.link).await?;
        let target = (self.place.address.as_str(), self.link.run_id.as_str());
        board.evicted(source, target, self.counters.evicted..now.evicted);
        (self.memory, self.window.unmeasured) = (now.memory, 0);
        Ok(now)
    }

    /// The bytes that it may still receive, the server that limits them, and whether that could
    /// evict keys. `None` if it makes room by itself, or does not tell.
    fn room(&self) -> Option<(u64, &str, bool)> {
        let memory = if self.must_fit { self.memory.without_eviction() } else { self.memory };
        let room = memory.room_bytes().filter(|_| !memory.can_evict());
        let own = room.map(|room| (room, &*self.place.address, self.memory.can_evict()));
        // A replica takes more than its limit, and evicts that when it is promoted.
        let of_replica = self.replica.as_ref().and_then(|(address, memory)| {
            let grown = self.memory.used_bytes?.saturating_sub(self.counters.memory.used_bytes?);
            let room = memory.without_eviction().room_bytes()?.saturating_sub(grown);
            Some((room, &**address, memory.can_evict()))
        });
        own.into_iter().chain(of_replica).min_by_key(|(room, ..)| *room)
    }

    /// How many bytes it may receive before its memory is measured again.
    pub(super) fn measure_every(&self) -> u64 {
        self.room().map_or(u64::MAX, |(room, ..)| (room / EXPANSION_MAX).max(MEASURE_BYTES_MIN))
    }

    /// Fails unless it had room for this many bytes when it was last measured.
    pub(super) fn ensure_room(&self, bytes: u64) -> Result<(), Trouble> {
        let Some((_, server, can_evict)) = self.room().filter(|(room, ..)| *room < bytes) else {
            return Ok(());
        };
        Err(no_room(server, self.place.group, can_evict))
    }

    /// The size of the pending writes.
    pub(super) fn pending_bytes(&self) -> u64 {
        self.writes.iter().flat_map(|(_, write)| write).map(|word| word.len() as u64).sum()
    }

    /// Sends everything that is pending. Returns the keys that already existed. An error includes
    /// the group.
    ///
    /// The answers to the last batches are left for later calls, unless `ends`, so that the target
    /// always has something to do.
    pub(super) async fn send(
        &mut self,
        now: Duration,
        group: u32,
        ends: bool,
    ) -> Result<Vec<Named>, (u32, Trouble)> {
        let sending = async {
            let mut there = Vec::new();
            let ends = ends || self.batches.is_empty();
            for batch in std::mem::take(&mut self.batches) {
                self.send_batch(now, batch, &mut there).await?;
            }
            if ends {
                self.confirm(&mut there).await?;
            }
            self.write(now, &mut there).await?;
            Ok(there)
        };
        sending.await.map_err(|trouble| (group, trouble))
    }

    async fn send_batch(
        &mut self,
        now: Duration,
        mut batch: Batch,
        there: &mut Vec<Named>,
    ) -> Result<(), Trouble> {
        let database = batch.database;
        if let Some(sent) = self.answered.take() {
            let is_late = now.saturating_sub(sent) > LATE;
            self.ahead = if is_late { 1 } else { AHEAD_MAX.min(2 * self.ahead) };
        }
        if !self.foreign_counts.has_marked(database) {
            // The mark must be there before the first key.
            self.foreign_counts.add(database, 0);
            self.tell(now, there).await?;
        }
        self.foreign_counts.add(database, batch.keys);
        batch.end(&self.foreign_counts.tell_of(database, now));
        if self.sent.back().is_some_and(|(_, before)| before.database != database) {
            self.confirm(there).await?;
        }
        self.window.add(batch.requests().0.len() as u64);
        self.link.send_ahead(database, batch.requests(), STEP_MAX).await?;
        self.sent.push_back((now, batch));
        while self.is_far_ahead() {
            self.read_oldest(there).await?;
        }
        Ok(())
    }

    fn is_far_ahead(&self) -> bool {
        let bytes: usize = self.sent.iter().map(|(_, batch)| batch.requests().0.len()).sum();
        self.sent.len() > self.ahead || (self.sent.len() > 1 && bytes > AHEAD_BYTES_MAX)
    }

    /// Reads the answers to all batches.
    async fn confirm(&mut self, there: &mut Vec<Named>) -> Result<(), Trouble> {
        while !self.sent.is_empty() {
            self.read_oldest(there).await?;
        }
        Ok(())
    }

    async fn read_oldest(&mut self, there: &mut Vec<Named>) -> Result<(), Trouble> {
        let Some((sent, batch)) = self.sent.pop_front() else { return Ok(()) };
        self.answered = Some(sent);
        let answers = self.link.answers(batch.requests().1, STEP_MAX).await?;
        let keys = batch.read(&answers).map_err(|(key, why)| self.link.refused_copy(&key, &why))?;
        keys.iter().for_each(|_| self.foreign_counts.add(batch.database, -1));
        there.extend(keys.into_iter().map(|key| (batch.database, key)));
        Ok(())
    }

    /// Updates the counts.
    async fn tell(&mut self, now: Duration, there: &mut Vec<Named>) -> Result<(), Trouble> {
        let counts = self.foreign_counts.tell(now);
        if !counts.is_empty() {
            self.confirm(there).await?;
            // Only DBSIZE depends on the counts, so an error does not stop the copy.
            self.link.ask(counts, CALL_MAX).await?;
        }
        Ok(())
    }

    /// Sends the pending writes.
    async fn write(&mut self, now: Duration, there: &mut Vec<Named>) -> Result<(), Trouble> {
        self.window.add(self.pending_bytes());
        let mut writes = std::mem::take(&mut self.writes);
        self.converter.apply(&self.link, &mut writes)?;
        // The count is updated before the first key arrives, on the assumption that every write
        // succeeds.
        let expected = |write: &Request| match &write[0][..] {
            b"RESTORE" => 1,
            b"UNLINK" => -1,
            _ => 0,
        };
        writes
            .iter()
            .for_each(|(database, write)| self.foreign_counts.add(*database, expected(write)));
        self.tell(now, there).await?;
        if writes.is_empty() {
            // Servers close idle connections (`timeout`). The counts keep the others alive.
            let is_idle = self.foreign_counts.counts().next().is_none();
            if is_idle && now.saturating_sub(self.told) >= KEEP_EVERY {
                self.told = now;
                self.link.all_well(vec![request(&["PING"])]).await?;
            }
            return Ok(());
        }
        self.confirm(there).await?;
        let about =
            |(database, write): &(u32, Request)| (*database, expected(write), write[1].clone());
        let writes_are: Vec<_> = writes.iter().map(about).collect();
        let answers = self.ask(writes).await?;
        for (answer, (database, change, key)) in answers.into_iter().zip(writes_are) {
            match answer {
                // The key was written to meanwhile, and was copied before the scan reached it. Or a
                // very old write, on a connection that a proxy has abandoned, has only now reached
                // the server that had the slot then.
                Value::Error(why) if change > 0 && why.starts_with("BUSYKEY") => {
                    self.foreign_counts.add(database, -1);
                    there.push((database, key));
                }
                // Redis 8.6 cannot record the id of a producer.
                Value::Error(why)
                    if Condition::UnknownCommand.is_in(&why) && why.contains("'XIDMPRECORD'") => {}
                Value::Error(why) => {
                    return Err(self.link.refused_copy(&key, &why));
                }
                // The key did not exist.
                Value::Integer(0) if change < 0 => self.foreign_counts.add(database, 1),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends writes, and returns their answers. Removes what pieces have created of a large key
    /// after its eviction.
    async fn ask(&mut self, writes: Vec<(u32, Request)>) -> Result<Vec<Value>, Trouble> {
        let piece_of = std::mem::take(&mut self.piece_of);
        if piece_of.is_empty() {
            return self.link.ask(writes, STEP_MAX).await;
        }
        let removes: Vec<bool> = writes.iter().map(|(_, write)| write[0] == b"UNLINK").collect();
        let mut requests = Vec::new();
        for (place, (database, write)) in writes.into_iter().enumerate() {
            match piece_of.get(&place) {
                Some((_, key)) => {
                    requests.extend(Pieces::wrap(key, write).map(|one| (database, one)))
                }
                None => requests.push((database, write)),
            }
        }
        let mut replies = self.link.ask(requests, STEP_MAX).await?.into_iter();
        let mut answers = Vec::new();
        for (place, removes) in removes.into_iter().enumerate() {
            answers.extend(match piece_of.get(&place) {
                Some(named) => {
                    let replies = replies.by_ref().take(Pieces::REQUESTS).collect();
                    Some(self.pieces.unwrap(named, removes, replies))
                }
                None => replies.next(),
            });
        }
        let evicted = piece_of.into_values().filter(|named| self.pieces.is_evicted(named));
        let remove = |(database, key)| (database, vec![b"UNLINK".to_vec(), key]);
        let removals = evicted.collect::<BTreeSet<Named>>().into_iter().map(remove).collect();
        self.link.ask_well(removals, STEP_MAX).await?;
        Ok(answers)
    }
}

#[cfg(test)]
mod tests {
    use codis_client::Socket;
    use codis_testbed::Redis;

    use super::super::super::tests::{Parts, state_of};
    use super::*;

    fn place_of(server: &Redis) -> GroupMaster {
        GroupMaster {
            group: 2,
            address: server.address(),
            run_id: String::new(),
            has_replicas: false,
            guarded: false,
            acks: 0,
            held: false,
        }
    }

    async fn lane_to(place: &GroupMaster) -> Lane<'_, Socket> {
        let parts = Parts::new(&state_of([place.address.clone(), place.address.clone()]));
        let mover = parts.mover();
        let link = mover.open(place).await.expect("it answers");
        let file = mover.files.take().expect("there are enough");
        Lane::new(place, (link, file), ForeignCounts::of_group(1, []), Counters::default())
    }

    #[tokio::test]
    async fn several_batches_are_on_their_way_and_each_key_that_existed_is_named_once() {
        let server = Redis::start();
        let place = place_of(&server);
        let mut lane = lane_to(&place).await;
        server.client().run("MSET k11 old k12 old");
        let (mut there, mut ahead) = (Vec::new(), Vec::new());
        for number in 0..14 {
            let mut batch = Batch::default();
            let bytes = if number == 10 { AHEAD_BYTES_MAX } else { 1 };
            batch.text(format!("k{number}").as_bytes(), &vec![b'x'; bytes]);
            lane.batches.push(batch);
            there.extend(lane.send(Duration::ZERO, 2, false).await.expect("it is sent"));
            ahead.push(lane.sent.len());
        }
        assert_eq!(ahead, [1, 1, 2, 2, 3, 4, 4, 5, 6, 7, 1, 1, 2, 3]);
        there.extend(lane.send(Duration::ZERO, 2, true).await.expect("it is confirmed"));
        assert_eq!(there, ["k11", "k12"].map(|key| (0, key.as_bytes().to_vec())));
        assert!(lane.is_empty() && lane.foreign_counts.counts().eq([(0, 12)]));
    }

    #[tokio::test]
    async fn batches_go_one_at_a_time_while_their_answers_are_late() {
        let server = Redis::start();
        let place = place_of(&server);
        let (mut lane, mut ahead) = (lane_to(&place).await, Vec::new());
        for number in 0..20_u32 {
            let mut batch = Batch::default();
            batch.text(format!("k{number}").as_bytes(), b"x");
            lane.batches.push(batch);
            let now = 2 * LATE * number.saturating_sub(15);
            lane.send(now, 2, false).await.expect("it is sent");
            ahead.push(lane.sent.len());
        }
        assert_eq!(ahead[14..], [AHEAD_MAX, AHEAD_MAX, 1, 1, 1, 1]);
    }

    #[tokio::test]
    async fn a_target_without_keys_gets_a_request_to_keep_the_connection_open() {
        let server = Redis::start();
        let place = place_of(&server);
        let mut lane = lane_to(&place).await;
        let pings = || server.client().run("INFO commandstats").text().contains("cmdstat_ping");
        let before = pings();
        assert!(lane.send(Duration::from_secs(1), 2, true).await.is_ok());
        assert_eq!(pings(), before);
        assert!(lane.send(KEEP_EVERY, 2, true).await.is_ok());
        assert!(pings());
    }
}
