//! A user's limits on requests and bytes per second, and its sessions that wait for them.
//!
//! A request or a reply may have the bytes of many seconds. A debt of that size in the bucket would
//! stop all of the user's sessions. So such a session has an account of its own, to which each of
//! its turns adds what the bucket has. With equal turns, all large requests would be paid for at
//! the same time, and late. So most rounds begin with the session that is nearest to its end.

use super::bucket::{Bucket, WINDOW_US};
use super::queue::Queue;
use crate::engine::core::{Core, Flags, Stall};
use crate::engine::effect::Effect;
use crate::ids::SessionId;
use std::collections::BTreeMap;

/// The size of the shortest request that is not inline.
const REQUEST_BYTES_MIN: f64 = 14.0;

/// Replies over the limit are sent in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;

/// The shortest time between turns, in microseconds, so that they have batches.
const TURN_US: u64 = 1_000;

/// One of this many rounds prefers no session, so that none starves. It is odd, because the lines
/// of the queue alternate.
const ROUNDS: u8 = 5;

/// The bytes of one session.
#[derive(Debug, Default)]
struct Account {
    /// It is negative for a debt.
    balance: f64,
    /// The balance that its next request waits for, and its next output.
    request: f64,
    output: Option<f64>,
}

impl Account {
    /// Takes tokens, until it has `bytes` or the bucket has none. Returns whether it has enough.
    fn save(&mut self, bucket: &mut Bucket, bytes: f64, now_us: u64) -> bool {
        let (missing, tokens) = ((bytes - self.balance).max(0.0), bucket.fill(now_us).max(0.0));
        bucket.take(missing.min(tokens));
        self.balance =
            if missing <= tokens { self.balance.max(bytes) } else { self.balance + tokens };
        missing <= tokens
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Rates {
    pub(super) requests: Bucket,
    pub(super) bytes: Bucket,
    accounts: BTreeMap<SessionId, Account>,
    pub(super) queue: Queue,
    /// The number of the present round, and how many turns it may still have.
    round: u8,
    turns_left: usize,
    /// The start of the present window.
    window_us: u64,
}

impl Rates {
    pub(super) fn new(now_us: u64) -> Self {
        Self { window_us: now_us, ..Self::default() }
    }

    /// Within how many bytes of input requests may begin now; 0 if none may.
    #[inline]
    pub(super) fn room(&mut self, now_us: u64) -> usize {
        let (requests, bytes) = (self.requests.fill(now_us), self.bytes.fill(now_us));
        match requests > 0.0 && bytes > 0.0 {
            true => (((requests - 1.0) * REQUEST_BYTES_MIN).min(bytes) as usize).saturating_add(1),
            false => 0,
        }
    }

    /// Sets bytes aside for a session's next request. Returns whether there are enough.
    pub(super) fn reserve(&mut self, session: SessionId, bytes: usize, now_us: u64) -> bool {
        self.bytes.fill(now_us) >= bytes as f64
            || self.accounts.entry(session).or_default().save(&mut self.bytes, bytes as f64, now_us)
    }

    /// Counts bytes that a session has sent, or is sent.
    #[inline]
    pub(super) fn charge(&mut self, core: &mut Core, session: SessionId, bytes: usize) {
        if !(self.accounts.is_empty() && self.bytes.try_take(bytes as f64)) {
            self.charge_account(core, session, bytes);
        }
    }

    #[cold]
    fn charge_account(&mut self, core: &mut Core, session: SessionId, bytes: usize) {
        let account = self.accounts.entry(session).or_default();
        account.balance -= bytes as f64;
        if !account.save(&mut self.bytes, 0.0, core.now_us) {
            self.enqueue(core, session);
        }
    }

    /// Counts a session's next output if it may be sent now, and returns whether it may.
    #[inline]
    pub(super) fn admit_output(&mut self, core: &mut Core, session: SessionId) -> bool {
        let bytes = core.sessions[session].output.next_len() as f64;
        self.accounts.is_empty() && self.bytes.try_take(bytes) || self.pace_output(core, session)
    }

    #[cold]
    fn pace_output(&mut self, core: &mut Core, session: SessionId) -> bool {
        let target = &mut core.sessions[session];
        let account = self.accounts.entry(session).or_default();
        // The limit must not be the reason why a session is closed.
        let held_max = core.settings.held_bytes_max().min(core.settings.output_bytes_hard / 2);
        let must_go = target.reply_bytes() > held_max || target.flags.contains(Flags::LEAVING);
        if !must_go {
            if account.output.is_some() {
                return false;
            }
            if target.output.next_len() as f64 > account.balance + self.bytes.fill(core.now_us) {
                target.output.split_next(&mut core.pool, PIECE_BYTES);
            }
            let bytes = target.output.next_len() as f64;
            if !account.save(&mut self.bytes, bytes, core.now_us) {
                account.output = Some(bytes);
                self.enqueue(core, session);
                return false;
            }
        }
        let bytes = target.output.next_len();
        self.charge_account(core, session, bytes);
        true
    }

    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        self.queue.len() > 0
    }

    /// Makes a session wait for its turn, with a request of this size.
    pub(super) fn hold(&mut self, core: &mut Core, session: SessionId, bytes: usize) {
        core.sessions[session].stall = Stall::Limit;
        if self.bytes.has_limit() {
            self.accounts.entry(session).or_default().request = bytes as f64;
        }
        self.enqueue(core, session);
    }

    fn enqueue(&mut self, core: &mut Core, session: SessionId) {
        if core.sessions[session].flags.raise(Flags::QUEUED) {
            self.queue.push((session, core.now_us), core.has_left(session));
        }
        if self.requests.note_waiting() | self.bytes.note_waiting() {
            core.effects.push(Effect::Short);
        }
    }

    /// When the next turn is due; `u64::MAX` for never.
    pub(super) fn due_us(&self, now_us: u64) -> u64 {
        match self.has_waiting() {
            true => self.requests.due_us().max(self.bytes.due_us()).max(now_us + TURN_US),
            false => u64::MAX,
        }
    }

    /// Allows one turn for each session that waits now.
    pub(super) fn begin_round(&mut self, core: &Core) {
        (self.round, self.turns_left) = ((self.round + 1) % ROUNDS, self.queue.len());
        let missing = |session: SessionId| {
            let (account, target) = (self.accounts.get(&session)?, core.sessions.get(session)?);
            let bytes = account.output.map_or(account.request, |_| target.reply_bytes() as f64);
            Some((bytes - account.balance) as u64)
        };
        if self.round > 0 && self.bytes.demand().is_some_and(|demand| demand.is_short) {
            self.queue.prefer(|session| missing(session).unwrap_or(0));
        }
    }

    /// Gives turns to the sessions of `user`, until one may run requests.
    pub(super) fn next(&mut self, core: &mut Core, user: u16) -> Option<SessionId> {
        while self.turns_left > 0 && self.room(core.now_us) > 0 {
            self.turns_left -= 1;
            let (session, since_us) = self.queue.pop()?;
            if core.is_open(session) {
                core.user_stats(user).held_us += core.now_us - since_us;
                if self.take_turn(core, session) {
                    return Some(session);
                }
            }
        }
        None
    }

    /// Returns whether the session may run requests. Its replies come first.
    fn take_turn(&mut self, core: &mut Core, session: SessionId) -> bool {
        let (now_s, target) = (core.now_s(), &mut core.sessions[session]);
        target.flags.remove(Flags::QUEUED);
        let has_request = target.stall == Stall::Limit;
        let Some(account) = self.accounts.get_mut(&session) else { return has_request };
        let has_output = account.output.is_some();
        if has_output {
            // It is not the client that is slow.
            target.progress_s = now_s;
        }
        let bytes = account.output.unwrap_or(if has_request { account.request } else { 0.0 });
        let is_paid = account.save(&mut self.bytes, bytes, core.now_us);
        if is_paid && account.output.take().is_some() {
            core.after_output(session);
        }
        let waits = !is_paid || has_output && has_request;
        if waits {
            self.enqueue(core, session);
        }
        has_request && !waits
    }

    /// Takes a session out of the queue, which has logged in as another user.
    pub(super) fn forget(&mut self, session: SessionId) {
        self.queue.retain(|(waiting, _)| *waiting != session);
        self.bytes.settle(self.accounts.remove(&session).map_or(0.0, |it| it.balance));
    }

    /// Empties the queue, because the user has no limits any more.
    pub(super) fn release_all(&mut self, core: &mut Core) -> Vec<SessionId> {
        let all = std::iter::from_fn(|| self.queue.pop()).map(|(session, _)| session);
        let open = Vec::from_iter(all.filter(|session| core.is_open(*session)));
        for session in &open {
            core.sessions[*session].flags.remove(Flags::QUEUED);
            core.after_output(*session);
        }
        open
    }

    /// Measures the demand of `user`, if a window is over.
    pub(super) fn measure(&mut self, core: &mut Core, user: u16) {
        let now_us = core.now_us;
        if now_us < self.window_us + WINDOW_US {
            return;
        }
        let since_us = std::mem::replace(&mut self.window_us, now_us);
        self.accounts.retain(|session, account| {
            if !core.is_open(*session) {
                self.bytes.settle(account.balance);
                return false;
            }
            account.balance != 0.0 || core.sessions[*session].flags.contains(Flags::QUEUED)
        });
        self.queue.retain(|(session, counted_us)| {
            core.user_stats(user).held_us += now_us - std::mem::replace(counted_us, now_us);
            core.is_open(*session)
        });
        for bucket in [&mut self.requests, &mut self.bytes] {
            bucket.measure(now_us - since_us);
            if self.queue.len() > 0 {
                bucket.note_waiting();
            }
        }
    }
}
