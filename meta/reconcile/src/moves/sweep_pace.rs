//! How large the steps of a sweep are, and how long it rests between them.

use std::time::Duration;

/// How many buckets one SCAN visits. Clients wait for it, and for the removal of the keys found
/// before.
const COUNT_MIN: usize = 64;
const COUNT_MAX: usize = 1024;

/// How much longer than the fastest step a step may take. The fastest one shows what the network
/// costs, which delays no client.
const WORK_MAX: Duration = Duration::from_micros(600);

/// Round trips vary by this part of their length, which a step's time cannot tell from work.
const JITTER_PARTS: u32 = 20;

/// The shortest possible rest. Shorter ones add up.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// How much of a rest that was too long counts towards later ones.
const CREDIT_MAX: Duration = Duration::from_millis(2);

/// Lets the server rest for at least as long as its steps take.
#[derive(Debug)]
pub(super) struct SweepPace {
    /// The number of buckets for the next step.
    pub(super) count: usize,
    fastest: Duration,
    /// When the server has rested enough.
    rested: Duration,
    /// A server without slots has no clients, and so needs no rest.
    has_clients: bool,
    /// The round trip to a distant server, in which that rests anyway. Zero for a near one.
    distance: Duration,
}

impl SweepPace {
    pub(super) fn new(has_clients: bool, round_trip: Duration) -> Self {
        let is_distant = round_trip / JITTER_PARTS > WORK_MAX;
        let distance = if is_distant { round_trip } else { Duration::ZERO };
        let (fastest, rested) = (Duration::MAX, Duration::ZERO);
        Self { count: COUNT_MIN, fastest, rested, has_clients, distance }
    }

    /// Records when a step was sent and answered. Returns the pause before the next one, if any.
    /// `least` is the rest that the settings ask for.
    pub(super) fn after(
        &mut self,
        (sent, answered): (Duration, Duration),
        least: Duration,
    ) -> Option<Duration> {
        let took = answered.saturating_sub(sent);
        self.fastest = self.fastest.min(took);
        let distance = self.distance.min(self.fastest);
        // Gentle settings allow the smallest step per rest, and a round trip is many such rests.
        let rests = distance.as_nanos().checked_div(least.as_nanos());
        let rests = rests.and_then(|it| usize::try_from(it + 1).ok()).unwrap_or(usize::MAX);
        let most = COUNT_MIN.saturating_mul(rests).min(COUNT_MAX);
        let count = match took - self.fastest {
            _ if !self.has_clients => COUNT_MAX,
            work if work > WORK_MAX.max(distance / JITTER_PARTS) => self.count / 2,
            _ if !distance.is_zero() => self.count * 2,
            _ => self.count + self.count / 32,
        };
        self.count = count.clamp(COUNT_MIN, most);
        let rest =
            if self.has_clients { took.saturating_sub(2 * distance).max(least) } else { least };
        self.rested = self.rested.max(sent.saturating_sub(CREDIT_MAX)) + took + rest;
        Some(self.rested.saturating_sub(answered)).filter(|pause| *pause >= PAUSE_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sweeps a server that needs `bucket_ns` per bucket. Returns the largest step of the second
    /// half, and the percentage of the time that the steps took.
    fn sweep(round_trip_us: u64, bucket_ns: u64, least: Duration) -> (usize, u128) {
        let mut pace = SweepPace::new(true, Duration::from_micros(round_trip_us));
        let (mut now, mut busy) = (CREDIT_MAX, Duration::ZERO);
        let counts = (0..2000).map(|_| {
            let count = pace.count;
            let took = Duration::from_nanos(round_trip_us * 1000 + bucket_ns * count as u64);
            let pause = pace.after((now, now + took), least);
            // Timers are late.
            now += took + pause.map_or(Duration::ZERO, |pause| pause + PAUSE_MIN);
            busy += took;
            count
        });
        let largest = counts.skip(1000).max().unwrap_or(0);
        (largest, busy.as_nanos() * 100 / now.as_nanos())
    }

    #[test]
    fn steps_grow_as_far_as_they_are_cheap_and_take_half_of_the_time() {
        for (round_trip_us, bucket_ns, counts) in
            [(50, 200, 1024..=1024), (5000, 2000, 300..=420), (50, 100_000, 64..=72)]
        {
            let (largest, percent) = sweep(round_trip_us, bucket_ns, Duration::ZERO);
            assert!(
                counts.contains(&largest) && (49..=50).contains(&percent),
                "{largest} {percent}"
            );
        }
    }

    #[test]
    fn a_distant_server_soon_gets_large_steps_although_round_trips_vary() {
        let (mut pace, mut now) = (SweepPace::new(true, Duration::from_millis(200)), CREDIT_MAX);
        for ms in [200, 204, 201, 207, 203] {
            let answered = now + Duration::from_millis(ms);
            assert_eq!(pace.after((now, answered), Duration::ZERO), None);
            now = answered;
        }
        assert_eq!(pace.count, COUNT_MAX);
        let pause = pace.after((now, now + Duration::from_millis(500)), Duration::ZERO);
        let rest = Duration::from_millis(100) - CREDIT_MAX;
        assert_eq!((pace.count, pause), (COUNT_MAX / 2, Some(rest)));
    }

    #[test]
    fn a_server_without_clients_gets_large_steps_and_no_rest() {
        let mut pace = SweepPace::new(false, Duration::ZERO);
        let pause = pace.after((Duration::ZERO, Duration::from_millis(9)), Duration::ZERO);
        assert_eq!((pause, pace.count), (None, COUNT_MAX));
    }

    #[test]
    fn gentle_settings_keep_steps_small_and_rests_long() {
        assert_eq!(sweep(100, 0, Duration::from_micros(4800)), (COUNT_MIN, 2));
    }

    #[test]
    fn gentle_settings_allow_a_distant_server_as_many_keys_per_second_as_a_near_one() {
        assert_eq!(sweep(200_000, 0, Duration::from_millis(1)).0, COUNT_MAX);
        assert_eq!(sweep(13_000, 0, Duration::from_millis(1)).0, 14 * COUNT_MIN);
    }
}
