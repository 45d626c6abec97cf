//! A token bucket for a shard's share of a rate, which also measures the demand for it.

use codis_proto::link::v1::RateDemand;

/// A bucket holds the tokens of this many seconds.
const DEPTH_S: f64 = 1.0;

/// The use of a bucket is measured over at least this long, in microseconds.
pub(super) const WINDOW_US: u64 = 200_000;

/// How much of the measured use is forgotten per second, at most.
const FORGOTTEN_PER_S: f64 = 2.0;

/// Work may begin while there are tokens, and may overdraw them. The default is no limit.
#[derive(Debug, Default)]
pub(super) struct Bucket {
    /// The limit for all proxies, per second; 0 for none.
    limit: f64,
    /// The part of it that this shard has.
    share: f64,
    tokens: f64,
    filled_us: u64,
    /// The tokens that were taken in the present window, and per second before it.
    taken: f64,
    taken_per_s: f64,
    /// Whether work has waited in the present window, and in the one before it.
    is_short: [bool; 2],
}

impl Bucket {
    /// Sets the limit. A new one begins with a full bucket of this share.
    pub(super) fn set_limit(&mut self, limit: u64, share: f64, now_us: u64) {
        if self.limit == 0.0 || limit == 0 {
            *self = Self { share, tokens: f64::MAX, filled_us: now_us, ..Self::default() };
        }
        self.limit = limit as f64;
        self.fill(now_us);
    }

    pub(super) fn set_share(&mut self, share: f64, now_us: u64) {
        self.fill(now_us);
        self.share = share;
    }

    /// Adds the tokens up to now, and returns how many there are.
    #[inline]
    pub(super) fn fill(&mut self, now_us: u64) -> f64 {
        if self.limit == 0.0 {
            return f64::INFINITY;
        }
        let (rate, elapsed_s) = (self.limit * self.share, (now_us - self.filled_us) as f64 / 1e6);
        self.tokens = (self.tokens + rate * elapsed_s).min(rate * DEPTH_S);
        self.filled_us = now_us;
        self.tokens
    }

    /// Takes tokens.
    #[inline]
    pub(super) fn take(&mut self, tokens: f64) {
        self.tokens -= tokens;
        self.taken += tokens;
    }

    /// Takes tokens if it has enough, and returns whether it had.
    #[inline]
    pub(super) fn try_take(&mut self, tokens: f64) -> bool {
        let has_enough = self.tokens >= tokens;
        if has_enough {
            self.take(tokens);
        }
        has_enough
    }

    /// Takes over the balance of a session. The bucket never owes more than it holds.
    pub(super) fn settle(&mut self, balance: f64) {
        self.tokens = (self.tokens + balance).max(-self.limit * self.share * DEPTH_S);
    }

    pub(super) fn has_limit(&self) -> bool {
        self.limit > 0.0
    }

    fn is_empty(&self) -> bool {
        self.limit > 0.0 && self.tokens <= 0.0
    }

    /// Notes that work waits. Returns whether that is news.
    pub(super) fn note_waiting(&mut self) -> bool {
        let is_news = self.is_empty() && self.is_short == [false; 2];
        self.is_short[0] |= self.is_empty();
        is_news
    }

    /// When it has tokens again.
    pub(super) fn due_us(&self) -> u64 {
        let wait_s = if self.is_empty() { -self.tokens / (self.limit * self.share) } else { 0.0 };
        self.filled_us.saturating_add((wait_s * 1e6) as u64)
    }

    /// Ends a window of this length.
    pub(super) fn measure(&mut self, elapsed_us: u64) {
        let elapsed_s = elapsed_us as f64 / 1e6;
        let per_s = std::mem::take(&mut self.taken).max(0.0) / elapsed_s;
        let kept = self.taken_per_s * (1.0 - FORGOTTEN_PER_S * elapsed_s);
        // A rise counts at once. Less than one in a minute is none, so that reports end.
        self.taken_per_s = Some(per_s.max(kept)).filter(|it| *it > 1.0 / 60.0).unwrap_or(0.0);
        self.is_short = [false, self.is_short[0]];
    }

    pub(super) fn demand(&self) -> Option<RateDemand> {
        let (used, is_short) = (self.taken_per_s / self.limit, self.is_short != [false; 2]);
        (self.limit > 0.0).then_some(RateDemand { used, is_short })
    }
}
