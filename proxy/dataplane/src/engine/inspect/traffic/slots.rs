//! The requests for each slot: the sum of what its samples stand for.

use crate::slots::SLOT_COUNT;

/// A round counts half after this many seconds.
const HALF_LIFE_S: f32 = 120.0;

#[derive(Debug, Default)]
pub(super) struct SlotLoads {
    /// The slots of this round's samples, and the requests that each stands for.
    sampled: Vec<(u16, u64)>,
    /// The requests of past rounds by slot, and the seconds of these rounds. Both fade alike.
    requests: Vec<f32>,
    seconds: f32,
}

fn kept_after(seconds: f32) -> f32 {
    (-seconds / HALF_LIFE_S).exp2()
}

impl SlotLoads {
    pub(super) fn count(&mut self, slot: u16, requests: u64) {
        self.sampled.push((slot, requests));
    }

    /// Ends a round.
    pub(super) fn age(&mut self, elapsed_us: u64) {
        if self.requests.is_empty() && self.sampled.is_empty() {
            return;
        }
        let elapsed = elapsed_us as f32 / 1e6;
        let kept = kept_after(elapsed);
        self.requests.resize(SLOT_COUNT, 0.0);
        self.requests.iter_mut().for_each(|requests| *requests *= kept);
        for (slot, requests) in self.sampled.drain(..) {
            self.requests[usize::from(slot)] += requests as f32;
        }
        // A shard that has slept ends one long round.
        self.seconds = self.seconds * kept + elapsed.min(HALF_LIFE_S);
    }

    /// Requests in 1,000 seconds, `idle_us` after the last round.
    pub(super) fn rates(&self, idle_us: u64) -> Vec<u64> {
        let scale = 1000.0 * kept_after(idle_us as f32 / 1e6) / self.seconds.max(1.0);
        self.requests.iter().map(|requests| (requests * scale).round() as u64).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requests_of_samples_add_up_and_fade_while_a_shard_is_idle() {
        let mut loads = SlotLoads::default();
        assert_eq!(loads.rates(0), [0u64; 0]);
        for _ in 0..10 {
            [7, 7, 7, 9].into_iter().for_each(|slot| loads.count(slot, 100));
            loads.age(1_000_000);
        }
        let per_second = |rates: Vec<u64>| [7, 8, 9].map(|slot| (rates[slot] + 500) / 1000);
        assert_eq!(per_second(loads.rates(0)), [300, 0, 100]);
        assert_eq!(per_second(loads.rates(120_000_000)), [150, 0, 50]);
    }
}
