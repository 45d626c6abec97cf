//! Clients that move amounts between keys on different groups, and their record of it.
//!
//! A *pair* is two keys that begin at 0. Each transfer takes 1 from the first, and gives it to the
//! second, in one transaction. A client soon takes a new pair, so that a fault spoils few of them.

use crate::clients::Session;
use crate::status::key_in_part;
use crate::values::command;
use codis_testbed::Value;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, SystemTime};

/// All keys of transfers match this.
pub(crate) const PATTERN: &str = "bank:*";

const TRANSFERS_PER_PAIR: usize = 100;
const PAUSE: Duration = Duration::from_millis(2);

pub(crate) fn unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

#[derive(Debug, Clone)]
pub(crate) struct Pair {
    pub(crate) keys: [String; 2],
    /// When each transfer was sent and acknowledged, in milliseconds since 1970.
    times: Vec<(u64, u64)>,
    /// One more transfer has failed, and may have run in part.
    has_failed: bool,
}

impl Pair {
    /// Whether it was written between two times.
    pub(crate) fn is_during(&self, (from, until): (u64, u64)) -> bool {
        self.times.iter().any(|(sent, acknowledged)| *acknowledged >= from && *sent <= until)
    }

    /// Checks the amounts at a moment, which is between two times. With `may_have_lost`, Redis
    /// itself may have lost writes.
    pub(crate) fn check(
        &self,
        amounts: [i64; 2],
        [from_ms, until_ms]: [u64; 2],
        may_have_lost: bool,
    ) -> Result<(), String> {
        let count =
            |is_so: &dyn Fn(&&(u64, u64)) -> bool| self.times.iter().filter(is_so).count() as i64;
        let least =
            if may_have_lost { 0 } else { count(&|(_, acknowledged)| *acknowledged < from_ms) };
        let most = count(&|(sent, _)| *sent <= until_ms) + i64::from(self.has_failed);
        let [taken, given] = [-amounts[0], amounts[1]];
        let adds_up = taken == given || may_have_lost || self.has_failed;
        match adds_up && [taken, given].iter().all(|amount| (least..=most).contains(amount)) {
            true => Ok(()),
            false => {
                Err(format!("{:?} are {amounts:?} after {least} to {most} transfers", self.keys))
            }
        }
    }
}

pub(crate) struct Transfers {
    pairs: Arc<Mutex<Vec<Pair>>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

fn fill(pair: &mut Pair, session: &mut Session, stop: &AtomicBool) {
    let [from, to] = &pair.keys;
    let words: [&[&str]; 4] = [&["MULTI"], &["DECR", from], &["INCR", to], &["EXEC"]];
    let transfer = words.map(command);
    while pair.times.len() < TRANSFERS_PER_PAIR && !pair.has_failed && !stop.load(Relaxed) {
        let sent = unix_ms();
        let reply = session.pipeline(&transfer).ok().and_then(|mut replies| replies.pop());
        match reply {
            Some(Value::Array(both)) if both.iter().all(|it| it.error().is_none()) => {
                pair.times.push((sent, unix_ms()));
            }
            _ => pair.has_failed = true,
        }
        sleep(if pair.has_failed { PAUSE * 50 } else { PAUSE });
    }
}

impl Transfers {
    /// Starts a client for each proxy.
    pub(crate) fn start(proxies: Vec<String>) -> Self {
        let (pairs, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let start = |(client, proxy): (usize, String)| {
            let (pairs, stop) = (Arc::clone(&pairs), Arc::clone(&stop));
            std::thread::spawn(move || {
                let mut session = Session::to(&proxy);
                for number in (0..).take_while(|_: &u64| !stop.load(Relaxed)) {
                    let keys =
                        [0, 1].map(|half| key_in_part(&format!("bank:{client}:{number}"), half, 2));
                    let mut pair = Pair { keys, times: Vec::new(), has_failed: false };
                    fill(&mut pair, &mut session, &stop);
                    pairs.lock().push(pair);
                }
            })
        };
        let threads = proxies.into_iter().enumerate().map(start).collect();
        Self { pairs, stop, threads }
    }

    pub(crate) fn stop(self) -> Vec<Pair> {
        self.stop.store(true, Relaxed);
        self.threads.into_iter().for_each(|thread| thread.join().expect("it does not panic"));
        self.pairs.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::Pair;

    #[test]
    fn a_pair_adds_up_and_has_the_transfers_before_the_moment_and_none_after_it() {
        let times = vec![(10, 11), (20, 30), (40, 41)];
        let pair = Pair { keys: Default::default(), times, has_failed: false };
        let right = [[0, 0], [-1, 1], [-2, 2], [-3, 3], [-1, 2]]
            .map(|it| pair.check(it, [25; 2], false).is_ok());
        assert_eq!(right, [false, true, true, false, false]);
        assert!(
            pair.check([0, 2], [25; 2], true).is_ok() && pair.check([0, 3], [25; 2], true).is_err()
        );
    }
}
