//! Copies large keys in pieces.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use codis_problems::reason;

use super::super::big::{Means, Mirror, PIECE, known};
use super::super::board::StepResult;
use super::super::follow::{WAIT_MIN, offset_in, offset_question};
use super::super::keys::{Measured, Named};
use super::super::link::CALL_MAX;
use super::super::memory::Ranks;
use super::super::trouble::Trouble;
use super::super::usage::Usage;
use super::super::{Member, Servers};
use super::lane::Lane;
use super::{Copying, IDLE, STEP_MAX};
use codis_client::{Net, Request, Value, request};

/// The maximum number of round trips for pieces per step.
const ROUNDS_MAX: usize = 16;

/// Keys share a round trip while they are at most this large together. The source serves no client
/// while it reads their pieces.
const TOGETHER_BYTES_MAX: u64 = 4 * PIECE;
const TOGETHER_KEYS_MAX: usize = 16;

/// Larger keys do not get their usage, because that would block the target for too long.
const USAGE_BYTES_MAX: u64 = 16 << 20;

/// A key of this size is copied in pieces too once it is written to, so that its next writes do not
/// copy all of it again...
const BUSY_BYTES_MIN: u64 = 16 << 10;

/// ...but only this many, because they may cost round trips while clients wait.
const BUSY_KEYS_MAX: usize = 256;

/// Runs requests, each preceded by its number of words, and returns their replies.
const AT_ONCE: &str = "\
local answers, at = {}, 1
while at <= #ARGV do
  local words = tonumber(ARGV[at])
  answers[#answers + 1] = redis.pcall(unpack(ARGV, at + 1, at + words))
  at = at + words + 1
end
return answers";

/// The smaller keys for which pieces have been tried.
#[derive(Debug, Default)]
pub(super) struct Busy {
    /// For each, whether it had a write that could not be followed.
    keys: BTreeMap<Named, bool>,
    /// The move is about to end.
    is_closed: bool,
}

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// Divides keys into those that are copied in pieces, and those that are copied as a whole.
    pub(super) fn by_size(&mut self, keys: Vec<Measured>) -> (Vec<Measured>, Vec<Measured>) {
        keys.into_iter().partition(|one| {
            let was_given_up = self.given_up.remove(&one.key);
            if one.size > self.rules.big_bytes {
                self.busy.keys.remove(&one.key);
                return true;
            }
            let Busy { keys, is_closed } = &mut self.busy;
            if let Some(is_lost) = keys.get_mut(&one.key) {
                *is_lost |= was_given_up;
                return !*is_lost && (!*is_closed || self.large.contains_key(&one.key));
            }
            let is_busy = one.again && one.size > BUSY_BYTES_MIN && !was_given_up;
            let is_taken = is_busy && keys.len() < BUSY_KEYS_MAX && !*is_closed;
            keys.extend(is_taken.then(|| (one.key.clone(), false)));
            is_taken
        })
    }

    /// Copies busy keys as a whole from now on: all of them, or those whose copies lag.
    pub(in super::super) fn drop_busy(&mut self, all: bool) {
        self.busy.is_closed = true;
        for named in self.busy.keys.keys() {
            if self.large.get(named).is_some_and(|mirror| all || !mirror.is_nearly_equal()) {
                self.large.remove(named);
                self.keys.written.insert(named.clone());
            }
            self.given_up.remove(named);
        }
    }

    /// Whether little is left to copy of the large keys.
    pub(in super::super) fn large_are_nearly_equal(&self) -> bool {
        self.large.values().all(Mirror::is_nearly_equal)
    }

    /// Copies pieces of large keys until the given moment, but at least one.
    pub(super) async fn copy_pieces(&mut self, until: Duration) -> Result<(), Trouble> {
        for _ in 0..ROUNDS_MAX {
            let keys = self.next_large();
            let Some(last) = keys.last() else { return Ok(()) };
            self.last_large = last.clone();
            let _inside = self.inside()?;
            match self.large.get(last).is_some_and(Mirror::is_missing_text) {
                true => self.send_text(last.clone()).await?,
                false => self.copy_piece_of_each(last.0, &keys).await?,
            }
            for named in keys {
                let is_there = self.large.get(&named).is_some_and(Mirror::has_arrived);
                if is_there && self.arrived.insert(named) {
                    self.report(StepResult { keys: 1, ..StepResult::default() });
                }
            }
            let pending: u64 = self.lanes.values().map(Lane::pending_bytes).sum();
            if self.mover.net.now() >= until || pending >= self.step_bytes() {
                break;
            }
        }
        Ok(())
    }

    fn report(&self, step: StepResult) {
        self.mover.board.piece(self.plan.source.group, self.mover.net.now(), step);
    }

    /// Gives up the copy of a large key. The key is copied again.
    pub(super) fn start_over(&mut self, named: Named) {
        self.large.remove(&named);
        self.given_up.insert(named.clone());
        self.keys.written.insert(named);
    }

    /// The large keys whose turn it is: a string that is sent whole, or keys of one database.
    fn next_large(&self) -> Vec<Named> {
        let after = self.large.range((Bound::Excluded(&self.last_large), Bound::Unbounded));
        let all = after.chain(self.large.range(..=&self.last_large));
        let mut unequal = all.filter(|(_, mirror)| !mirror.is_equal());
        let Some((first, mirror)) = unequal.next() else { return Vec::new() };
        let (mut keys, mut size) = (vec![first.clone()], mirror.size());
        if mirror.is_missing_text() {
            return keys;
        }
        let size_max = self.step_bytes().clamp(PIECE, TOGETHER_BYTES_MAX);
        for (named, mirror) in unequal.take(TOGETHER_KEYS_MAX - 1) {
            size = size.saturating_add(mirror.size());
            if size > size_max || named.0 != first.0 || mirror.is_missing_text() {
                break;
            }
            keys.push(named.clone());
        }
        keys
    }

    /// Copies a piece of each of these large keys.
    async fn copy_piece_of_each(&mut self, database: u32, keys: &[Named]) -> Result<(), Trouble> {
        let (mut questions, mut counts) = (Vec::new(), Vec::new());
        for named in keys {
            let own = self.large.get_mut(named).map(|it| it.ask(&named.1)).unwrap_or_default();
            counts.push(own.len());
            questions.extend(own);
        }
        questions.push(offset_question());
        let mut answers = self.ask_at_once(database, questions).await?;
        let offset = answers.pop().as_ref().and_then(offset_in);
        let offset =
            offset.ok_or_else(|| self.source.refused("EXEC", "the reply is not one of Redis"))?;
        let mut heard = (self.follower.received(), self.mover.net.now());
        while self.follower.offset() < offset {
            self.read_written(IDLE).await?;
            let (received, now) = (self.follower.received(), self.mover.net.now());
            if received > heard.0 {
                heard = (received, now);
            } else if now.saturating_sub(heard.1) >= STEP_MAX.min(self.most) {
                return Err(self.source.away(reason!(StreamStopped {})));
            }
        }
        let mut answers = answers.into_iter();
        for (named, count) in keys.iter().zip(counts) {
            self.take_piece(named, offset, answers.by_ref().take(count).collect());
        }
        Ok(())
    }

    /// Turns what the source had of a large key at `offset` into writes.
    fn take_piece(&mut self, named: &Named, offset: u64, answers: Vec<Value>) {
        let Some(mirror) = self.large.get_mut(named) else { return };
        let begins = !mirror.is_begun();
        match mirror.answer(&named.1, offset, answers) {
            Some(writes) => {
                // Without the command and the key.
                let words = writes.iter().flat_map(|write| write.iter().skip(2));
                let bytes = words.map(|word| word.len() as u64).sum();
                self.report(StepResult { bytes, ..StepResult::default() });
                self.write(named, writes, begins);
            }
            // The key has been replaced by another one.
            None => self.start_over(named.clone()),
        }
    }

    /// Sends several requests to the source that run atomically.
    async fn ask_at_once(
        &mut self,
        database: u32,
        questions: Vec<Request>,
    ) -> Result<Vec<Value>, Trouble> {
        let items = |answers: Vec<Value>| {
            answers.into_iter().next_back().and_then(Value::into_items).unwrap_or_default()
        };
        if !self.is_full {
            let (multi, exec) = (request(&["MULTI"]), request(&["EXEC"]));
            let all = [vec![multi], questions.clone(), vec![exec]].concat();
            match self.source.all_well_in(database, all, STEP_MAX).await {
                // A server that is out of memory queues no commands.
                Err(trouble) if trouble.is_full() => self.is_full = true,
                answers => return Ok(items(answers?)),
            }
        }
        let mut script = request(&["EVAL", AT_ONCE, "0"]);
        for question in questions {
            script.push(question.len().to_string().into_bytes());
            script.extend(question);
        }
        Ok(items(self.source.all_well_in(database, vec![script], STEP_MAX).await?))
    }

    /// Sends a long string as a single command.
    async fn send_text(&mut self, named: Named) -> Result<(), Trouble> {
        let group = self.destinations.of_named(&named);
        let Some(lane) = self.lanes.get_mut(&group) else { return Ok(()) };
        // The pending writes may include a copy from before the key was large. They use another
        // connection.
        let written = lane.send(self.mover.net.now(), group, true).await;
        if !self.take_written(written) {
            return Ok(());
        }
        match self.send_text_alone(group, &named).await {
            Ok(()) => Ok(()),
            Err(trouble @ (Trouble::Lost(_) | Trouble::Stale)) => Err(trouble),
            Err(trouble) if trouble.server() == Some(self.source.address()) => Err(trouble),
            Err(trouble) => {
                self.block(group, trouble);
                Ok(())
            }
        }
    }

    /// Sends the string over a connection of its own.
    async fn send_text_alone(&mut self, group: u32, named: &Named) -> Result<(), Trouble> {
        let Some(lane) = self.lanes.get_mut(&group) else { return Ok(()) };
        let mut target = self.mover.open(lane.place).await?;
        target.hurry(self.most);
        let key = || named.1.clone();
        // The target may have a copy from before the key was large.
        let gone = target.all_well_in(named.0, vec![vec![b"UNLINK".to_vec(), key()]], CALL_MAX);
        let gone = gone.await?.pop().and_then(|gone| gone.integer()).unwrap_or(0);
        lane.foreign_counts.add(named.0, 1 - gone);
        target.ask(lane.foreign_counts.tell(self.mover.net.now()), CALL_MAX).await?;
        let length =
            self.source.all_well_in(named.0, vec![vec![b"STRLEN".to_vec(), key()]], CALL_MAX);
        let length = length.await?.pop().and_then(|length| length.integer()).unwrap_or(0);
        let length = u64::try_from(length).unwrap_or(0);
        lane.pieces.note_whole(named);
        target.begin(named.0, vec![b"SET".to_vec(), key()], length).await?;
        let mut sent = 0;
        while sent < length {
            // This pauses unless writes arrive. Pieces without a pause delay the servers' clients.
            self.read_written(WAIT_MIN).await?;
            if !self.large.contains_key(named) || self.mover.net.now() >= self.late {
                // The rest of the command will not be sent.
                target.lost(reason!(CommandCancelled {}));
                return Ok(());
            }
            let end = (sent + PIECE).min(length);
            let mut range = vec![b"GETRANGE".to_vec(), key()];
            range.extend(request(&[sent.to_string(), (end - 1).to_string()]));
            let piece = self.source.all_well_in(named.0, vec![range], STEP_MAX).await?.pop();
            let mut piece = piece.and_then(Value::into_bytes).unwrap_or_default();
            // The length is already announced. If the string has become shorter, the next check
            // gives this copy up.
            piece.resize(usize::try_from(end - sent).unwrap_or(usize::MAX), 0);
            target.push(&piece, STEP_MAX).await?;
            self.report(StepResult { bytes: end - sent, ..StepResult::default() });
            self.pace_text(group, end - sent).await?;
            sent = end;
        }
        target.finish("SET", STEP_MAX).await?;
        if let Some(mirror) = self.large.get_mut(named) {
            mirror.sent(length);
        }
        Ok(())
    }

    /// Keeps a long string to the limit in MB/s, unless clients are waiting.
    async fn pace_text(&mut self, group: u32, bytes: u64) -> Result<(), Trouble> {
        if let Some(lane) = self.lanes.get_mut(&group) {
            lane.window.add(bytes);
        }
        if self.rules.bytes_per_second.is_none() || self.most < Duration::MAX {
            return Ok(());
        }
        // This keeps the other connections open.
        self.flush().await?;
        self.throttle().await
    }

    /// Adds writes for a key's target to the next step. `is_new` means that they create the key.
    pub(super) fn write(&mut self, named: &Named, writes: Vec<Request>, is_new: bool) {
        if writes.iter().any(|write| write[0] == b"UNLINK" && write[1] == named.1) {
            // Its provisional time to live goes with it.
            self.expiring.remove(named);
        }
        let group = self.destinations.of_named(named);
        if let Some(lane) = self.lanes.get_mut(&group) {
            lane.foreign_counts.add(named.0, i64::from(is_new));
            // Pieces have no value that could be unreadable.
            let skew = lane.skew;
            writes
                .into_iter()
                .filter_map(|it| skew.apply(it))
                .for_each(|it| lane.add_piece(named, it));
        }
    }

    /// Begins to copy keys in pieces. Keys that pieces may not copy exactly are copied as a whole.
    pub(super) async fn begin_large(&mut self, mut keys: Vec<Measured>) -> Result<(), Trouble> {
        // A key that was written to is found again by the scan or in the snapshot. Its copy has
        // followed every write, and need not start over.
        keys.retain(|one| !self.large.contains_key(&one.key));
        if keys.is_empty() {
            return Ok(());
        }
        let ask = |Measured { key: (database, key), .. }: &Measured| {
            let kind = vec![b"TYPE".to_vec(), key.clone()];
            let encoding = vec![b"OBJECT".to_vec(), b"ENCODING".to_vec(), key.clone()];
            [kind, encoding, Usage::question(self.ranks, key)].map(|one| (*database, one))
        };
        let answers = self.source.ask(keys.iter().flat_map(ask).collect(), CALL_MAX).await?;
        self.open_lanes(keys.iter().map(|one| self.destinations.of_named(&one.key)).collect())
            .await?;
        for (one, [kind, encoding, usage]) in keys.into_iter().zip(answers.as_chunks::<3>().0) {
            self.expiring.remove(&one.key);
            let group = self.destinations.of_named(&one.key);
            let Some(lane) = self.lanes.get(&group) else { continue };
            // The target may have an older copy, whose memory becomes free.
            if let Err(trouble) = lane.ensure_room(if one.again { 0 } else { one.size }) {
                self.block(group, trouble);
                continue;
            }
            let (source, target) = (self.source.abilities, lane.link.abilities);
            let is_known = self.is_known && encoding.text().is_some_and(known::is_encoding);
            let is_ranked = lane.memory.ranks != Ranks::Not && target.restores_usage;
            let means = Means {
                is_exact: is_known && (target.field_ttl || !source.field_ttl),
                field_ttl: source.field_ttl,
                has_replicas: lane.place.has_replicas,
                is_same_release: self.source.release == lane.link.release,
                is_converted: lane.converter.is_needed(),
                size: one.size,
                usage: Usage::read(self.ranks, usage)
                    .filter(|_| is_ranked && one.size <= USAGE_BYTES_MAX),
            };
            // Most writes replace a string, and shift the positions in a list.
            let is_worth_it = one.size > self.rules.big_bytes
                || matches!(kind.text(), Some("hash" | "set" | "zset"));
            match Mirror::of(kind.bytes().unwrap_or_default(), means).filter(|_| is_worth_it) {
                Some(mirror) => drop(self.large.insert(one.key, mirror)),
                None => self.keys.measured.push_back(one),
            }
        }
        Ok(())
    }
}
