//! Slows the copy down to what the replicas of the targets can take, and to the operator's limit.
//!
//! A master buffers what its replicas have not read. It disconnects them if the buffer overflows,
//! and its clients' WAIT is behind the whole buffer. So after a window of bytes, the copy waits for
//! the replicas. The window grows while they answer quickly, and shrinks when they do not.

use codis_problems::reason;
use parking_lot::Mutex;
use std::time::Duration;

use super::super::plan::Durability;
use super::super::settle::Wait;
use super::super::trouble::Trouble;
use super::super::{Member, Servers};
use super::Copying;
use super::lane::Lane;
use codis_client::Net;

/// The limits of a window. A replica's buffer takes 64 MB for long by default
/// (`client-output-buffer-limit`).
const WINDOW_MIN: u64 = 128 << 10;
const WINDOW_MAX: u64 = 8 << 20;

/// The lag that the copy may add to a replica. `write_acks_timeout` is 1 s by default.
const LAG_MAX: Duration = Duration::from_millis(100);

/// At most this much of a wait is put down to the distance of the replicas.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(200);

/// A replica that takes longer for a window is treated as stuck.
const STUCK: Duration = Duration::from_secs(5);

/// The timeout of one WAIT at a near server, and the longest sleep. The source is followed in
/// between.
const WAIT_EACH: Duration = Duration::from_millis(50);
const SLEEP_MAX: Duration = Duration::from_millis(20);

/// The longest pause after a large key. The source expects an acknowledgement every second.
const STALL_MAX: Duration = Duration::from_millis(500);

/// Under a limit, a step copies at most what the limit allows in this time.
const BURST: Duration = Duration::from_millis(100);

/// The bytes that a target has received, and how many its replicas may lack.
#[derive(Debug)]
pub(super) struct Window {
    size: u64,
    unconfirmed: u64,
    /// Not yet counted for the limit.
    uncharged: u64,
    /// Sent since the target's memory was measured.
    pub(super) unmeasured: u64,
    /// The shortest wait for the replicas so far.
    wait_min: Duration,
    /// How many replicas are waited for at most, because the others are stuck.
    replicas_max: usize,
    /// How many the next WAIT asks for. Its reply shows how many are online.
    replicas_wanted: usize,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: WINDOW_MIN,
            unconfirmed: 0,
            uncharged: 0,
            unmeasured: 0,
            wait_min: Duration::MAX,
            replicas_max: usize::MAX,
            replicas_wanted: 1,
        }
    }
}

impl Window {
    pub(super) fn add(&mut self, bytes: u64) {
        self.unconfirmed += bytes;
        self.uncharged += bytes;
        self.unmeasured += bytes;
    }

    /// The replicas have caught up after `waited`, which includes the leader's round trip to their
    /// master.
    fn confirm(&mut self, waited: Duration, of_leader: Duration) {
        self.unconfirmed = 0;
        self.wait_min = self.wait_min.min(waited);
        let lag = waited - self.wait_min.min(ROUND_TRIP_MAX + of_leader);
        if lag > LAG_MAX {
            self.size = (self.size / 2).max(WINDOW_MIN);
        } else if lag < LAG_MAX / 2 {
            self.size = (self.size * 2).min(WINDOW_MAX);
        }
    }
}

/// The limit on the bytes per second of all moves together: the moment up to which it is used.
#[derive(Debug, Default)]
pub(in super::super) struct Throttle(Mutex<Duration>);

impl Throttle {
    /// Counts bytes that were sent. Returns when more may be sent.
    fn charge(&self, now: Duration, bytes: u64, rate: u64) -> Duration {
        let mut used = self.0.lock();
        let takes = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate);
        *used = (*used).max(now.saturating_sub(BURST)) + takes;
        *used
    }

    fn reset(&self) {
        *self.0.lock() = Duration::ZERO;
    }
}

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// The most bytes that the next step may copy.
    pub(super) fn step_bytes(&self) -> u64 {
        let replicated = self.lanes.values().filter(|lane| lane.place.has_replicas);
        let windows = replicated.map(|lane| lane.window.size);
        // The first keys decide which targets there are.
        let first = self.lanes.is_empty().then_some(WINDOW_MIN);
        let burst =
            self.rules.bytes_per_second.map(|rate| rate * BURST.subsec_millis() as u64 / 1000);
        let rooms = self.lanes.values().map(Lane::measure_every);
        windows.chain(rooms).chain(first).chain(burst).fold(self.rules.batch_bytes, u64::min)
    }

    /// Waits until the next step may run. Not for the time when clients are held up.
    pub(super) async fn pace(&mut self) -> Result<(), Trouble> {
        let replicated = self.lanes.iter().filter(|(_, lane)| lane.place.has_replicas);
        let full = replicated.filter(|(_, lane)| lane.window.unconfirmed >= lane.window.size);
        let full: Vec<u32> = full.map(|(group, _)| *group).collect();
        if !full.is_empty() {
            self.flush().await?;
        }
        for group in full {
            self.await_replicas(group).await?;
        }
        // After a large key, both servers get as much time for their clients.
        let stall = std::mem::take(&mut self.stall);
        if !stall.is_zero() {
            self.mover.net.sleep(stall.min(STALL_MAX)).await;
        }
        self.throttle().await
    }

    pub(super) async fn throttle(&mut self) -> Result<(), Trouble> {
        let sent = self.lanes.values_mut().map(|lane| std::mem::take(&mut lane.window.uncharged));
        let (sent, limit): (u64, _) = (sent.sum(), self.rules.bytes_per_second);
        let Some(rate) = limit.filter(|_| sent > 0) else { return Ok(()) };
        let until = self.mover.throttle.charge(self.mover.net.now(), sent, rate);
        while let Some(left) =
            until.checked_sub(self.mover.net.now()).filter(|left| !left.is_zero())
        {
            self.mover.net.sleep(left.min(SLEEP_MAX)).await;
            self.stay_in_touch().await?;
            if self.rules.bytes_per_second != limit {
                self.mover.throttle.reset();
                break;
            }
        }
        Ok(())
    }

    /// Follows the state and the source while nothing is copied.
    async fn stay_in_touch(&mut self) -> Result<(), Trouble> {
        self.look().await?;
        self.read_written(Duration::ZERO).await
    }

    /// Waits until the replicas of a target have everything. Those that are stuck are left behind,
    /// unless the handover needs them.
    async fn await_replicas(&mut self, group: u32) -> Result<(), Trouble> {
        let (began, mut told) = (self.mover.net.now(), false);
        let mut wait = Wait::after(self.mover.marker());
        let is_expected = self.mover.expected_replica(group).await?.is_some();
        while let Some(lane) = self.lanes.get_mut(&group) {
            let needed = usize::from(is_expected && self.rules.durability == Durability::Replica);
            let needed = needed.max(lane.place.acks as usize);
            // The round trip of a second WAIT would count as lag.
            let of_leader = self.mover.round_trip(&lane.place.address);
            let (count, timeout) = (lane.window.replicas_wanted, WAIT_EACH + of_leader);
            let (confirmed, online) = match wait.for_replicas(&mut lane.link, count, timeout).await
            {
                Ok(found) => found,
                Err(trouble) => {
                    self.block(group, trouble);
                    break;
                }
            };
            let wanted = online.len().min(lane.window.replicas_max).max(needed);
            lane.window.replicas_wanted = wanted;
            let waited = self.mover.net.now().saturating_sub(began);
            if waited >= STUCK && (needed..wanted).contains(&confirmed) {
                lane.window.replicas_max = confirmed;
            } else if confirmed < wanted {
                if waited >= STUCK {
                    let why = reason!(ReplicasStuck { server: lane.place.address });
                    if waited >= self.rules.timeout {
                        self.block(group, Trouble::Unfit(why));
                    } else if !std::mem::replace(&mut told, true) {
                        self.note(&why).await?;
                    }
                }
                self.stay_in_touch().await?;
                continue;
            }
            lane.window.confirm(waited, of_leader);
            break;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last window for these round trips to the master, and replicas that read this many bytes
    /// per ms.
    fn settled([leader_ms, replica_ms]: [u64; 2], rate: u64) -> u64 {
        let mut window = Window::default();
        for _ in 0..20 {
            let waited = Duration::from_millis(leader_ms + replica_ms + window.size / rate);
            window.confirm(waited, Duration::from_millis(leader_ms));
        }
        window.size
    }

    #[test]
    fn a_window_follows_the_bandwidth_of_the_replicas_and_no_distance() {
        for round_trips_ms in [[0, 0], [0, 150], [200, 0], [200, 200]] {
            assert_eq!(settled(round_trips_ms, 1 << 20), WINDOW_MAX, "{round_trips_ms:?}");
        }
        assert_eq!(settled([0, 0], 6 << 10), 512 << 10);
        assert_eq!(settled([0, 0], 100), WINDOW_MIN);
        assert_eq!(settled([200, 200], 100), WINDOW_MIN);
    }

    #[test]
    fn a_round_trip_of_the_leader_that_was_overestimated_once_has_no_lasting_effect() {
        let mut window = Window::default();
        for leader_ms in [110].into_iter().chain([0; 20]) {
            window.confirm(Duration::from_millis(150), Duration::from_millis(leader_ms));
        }
        assert_eq!(window.size, WINDOW_MAX);
    }
}
