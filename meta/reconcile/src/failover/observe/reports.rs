//! The proxies' reports on masters: which ones do not answer them, and for how long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_proto::link::v1::Silence;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Proxies send their counters every second. A proxy that has been silent for this long is no
/// longer connected.
const CONNECTED_MAX: Duration = Duration::from_secs(3);

/// The latest report of each proxy.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    proxies: Mutex<BTreeMap<String, Report>>,
    /// When a proxy has last reported a server as overloaded.
    overloaded: Mutex<BTreeMap<String, Instant>>,
    /// The tasks that wait for news, by the address of their master.
    waiting: Mutex<BTreeMap<String, oneshot::Sender<()>>>,
}

#[derive(Debug)]
struct Report {
    at: Instant,
    silences: Vec<Silence>,
}

/// What the connected proxies report about one master.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Votes {
    /// One for each proxy that uses the master.
    pub(crate) silent: Vec<Vote>,
    /// How many proxies have sent it no requests lately.
    pub(crate) idle: usize,
    /// The time since the last reply to any proxy that reports a silence or is idle, and the age of
    /// their oldest request that may take long.
    pub(crate) unheard: Option<Duration>,
    pub(crate) work: Option<Duration>,
    /// A proxy gets its replies late.
    pub(crate) is_overloaded: bool,
}

/// How long a master has not answered one proxy. The times are zero if it answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Vote {
    /// Since a request has been waiting.
    pub(crate) waited: Duration,
    /// Since its last reply.
    pub(crate) unheard: Option<Duration>,
    /// The time since the report.
    pub(crate) age: Duration,
    /// A request that may take long was sent before the proxy's silence began.
    pub(crate) is_explained: bool,
}

impl Vote {
    /// Whether the proxy has got no answer for at least this long.
    pub(crate) fn has_waited(&self, patience: Duration) -> bool {
        self.waited >= patience && !self.waited.is_zero()
    }
}

impl Votes {
    /// How many proxies have got no answer for at least this long.
    pub(crate) fn against(&self, patience: Duration) -> usize {
        self.silent.iter().filter(|vote| vote.has_waited(patience)).count()
    }

    /// The longest silence by now, of the proxies that meet a condition.
    pub(crate) fn longest(&self, meets: impl Fn(&Vote) -> bool) -> Option<Duration> {
        let votes = self.silent.iter().filter(|vote| !vote.waited.is_zero() && meets(vote));
        votes.map(|vote| vote.waited + vote.age).max()
    }

    /// Whether a proxy waits for a request that may take long.
    pub(crate) fn is_busy(&self) -> bool {
        self.work.is_some() || self.silent.iter().any(|vote| vote.is_explained)
    }
}

impl Reports {
    /// Records a report that a proxy has just sent.
    pub(crate) fn note(&self, token: &str, silences: Vec<Silence>) {
        let mut proxies = self.proxies.lock();
        let is_silent = |silence: &&Silence| silence.ms > 0;
        let known = proxies.get(token).into_iter().flat_map(|report| &report.silences);
        let known: BTreeSet<&String> = known.filter(is_silent).map(|it| &it.address).collect();
        for new in silences.iter().filter(is_silent).filter(|it| !known.contains(&it.address)) {
            // Dropping the sender wakes the task.
            self.waiting.lock().remove(&new.address);
        }
        let report = Report { at: Instant::now(), silences };
        if proxies.insert(token.to_owned(), report).is_none() {
            proxies.retain(|_, report| report.at.elapsed() < CONNECTED_MAX);
        }
    }

    /// Whether a proxy has sent a report after this time.
    pub(crate) fn has_come_since(&self, token: &str, since: Instant) -> bool {
        self.proxies.lock().get(token).is_some_and(|report| report.at >= since)
    }

    /// Records that a proxy has just reported these servers as overloaded.
    pub(crate) fn note_overloaded(&self, addresses: Vec<String>) {
        let (mut overloaded, now) = (self.overloaded.lock(), Instant::now());
        overloaded.retain(|_, at| now - *at < CONNECTED_MAX);
        overloaded.extend(addresses.into_iter().map(|address| (address, now)));
    }

    /// Waits until a proxy begins to report that a master is silent, or until `deadline`.
    pub(crate) async fn await_silence(&self, master: &str, deadline: Instant) {
        let (wake, woken) = oneshot::channel();
        self.waiting.lock().insert(master.to_owned(), wake);
        let _ = timeout_at(deadline, woken).await;
        self.waiting.lock().remove(master);
    }

    /// The reports on one master.
    pub(crate) fn of(&self, master: &str) -> Votes {
        // When many masters fail together, this runs thousands of times per second.
        let (proxies, now) = (self.proxies.lock(), Instant::now());
        let is_overloaded =
            self.overloaded.lock().get(master).is_some_and(|at| now - *at < CONNECTED_MAX);
        let mut votes = Votes { is_overloaded, ..Votes::default() };
        for report in proxies.values().filter(|report| now - report.at < CONNECTED_MAX) {
            let silence = report.silences.iter().find(|silence| silence.address == master);
            let by_now = |ms: u64| (ms > 0).then(|| Duration::from_millis(ms) + (now - report.at));
            let unheard = silence.and_then(|it| by_now(it.unheard_ms));
            votes.unheard = votes.unheard.into_iter().chain(unheard).min();
            votes.work = votes.work.max(silence.and_then(|it| by_now(it.work_ms)));
            match silence {
                None => votes.silent.push(Vote::default()),
                Some(silence) if silence.ms == 0 => votes.idle += 1,
                Some(silence) => votes.silent.push(Vote {
                    waited: Duration::from_millis(silence.ms),
                    unheard: (silence.unheard_ms > 0)
                        .then(|| Duration::from_millis(silence.unheard_ms)),
                    age: now - report.at,
                    is_explained: silence.busy,
                }),
            }
        }
        votes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_new_silence_of_its_master_ends_a_wait() {
        let (reports, limit) = (Reports::default(), Duration::from_secs(1));
        for (address, ms, wakes) in
            [("b:1", 5, false), ("a:1", 0, false), ("a:1", 5, true), ("a:1", 205, false)]
        {
            let (began, address) = (Instant::now(), address.to_owned());
            let report =
                async { reports.note("one", vec![Silence { address, ms, ..Silence::default() }]) };
            tokio::join!(biased; reports.await_silence("a:1", Instant::now() + limit), report);
            assert_eq!(began.elapsed() < limit, wakes, "{ms}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_report_of_each_proxy_counts_while_it_is_connected() {
        let reports = Reports::default();
        let silence = |ms| {
            vec![Silence { address: "a:1".to_owned(), ms, busy: ms == 1000, ..Default::default() }]
        };
        reports.note("one", silence(100));
        reports.note("two", Vec::new());
        tokio::time::advance(Duration::from_secs(2)).await;
        reports.note("one", silence(2100));
        let votes = reports.of("a:1");
        assert_eq!(Vec::from_iter(votes.silent.iter().map(|it| it.waited.as_millis())), [2100, 0]);
        assert_eq!((votes.against(Duration::from_secs(1)), votes.against(Duration::ZERO)), (1, 1));
        tokio::time::advance(Duration::from_millis(1500)).await;
        assert_eq!(reports.of("a:1").silent.len(), 1, "the other one has gone");
        assert_eq!(reports.of("b:1").against(Duration::ZERO), 0);
        reports.note("one", silence(0));
        assert_eq!(reports.of("a:1"), Votes { idle: 1, ..Votes::default() });
        reports.note("two", silence(1000));
        tokio::time::advance(Duration::from_millis(200)).await;
        let explained = reports.of("a:1").longest(|vote| vote.is_explained);
        assert_eq!(explained, Some(Duration::from_millis(1200)));
    }
}
