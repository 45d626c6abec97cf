//! Problems for operators to read.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_problems::Problem;
use codis_raft::node::unix_ms;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long news are shown.
const NEWS_FOR: Duration = Duration::from_secs(3600);

/// The subject of a problem. Each subject has one problem at a time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum About {
    /// Proxies that were removed by force and could not be shut out.
    Fence,
    /// A group whose master is down or was restarted, by its id.
    Master(u32),
    /// A replica that would copy the data of its master after a restart, whatever that is, by its
    /// address.
    Unprotected(String),
    /// A replaced master whose script cannot be ended, by its address.
    Script(String),
    /// A replica that the leader does not sync, because it may have data of its own, by its
    /// address.
    Unsynced(String),
    /// A replica whose link leads to another server than its master, by its address.
    Link(String),
    /// A server, by its address.
    Server(String),
    /// A server that refuses a setting for all servers, by its address.
    Settings(String),
    /// A sentinel, by its address.
    Sentinel(String),
    /// The condition of a server that has the right role, by its address.
    Condition(String),
}

/// The current problems.
#[derive(Debug, Default)]
pub(crate) struct ProblemList {
    problems: Mutex<BTreeMap<About, Problem>>,
    /// The latest event of each subject that is over, but that operators must hear of.
    news: Mutex<BTreeMap<About, (Instant, Problem)>>,
}

impl ProblemList {
    /// Sets the problem of `about`; `None` if there is none. A new problem is logged, but not one
    /// of which only the numbers have changed.
    pub(crate) fn set(&self, about: About, problem: Option<Problem>) {
        let mut problems = self.problems.lock();
        match problem {
            None => {
                if let (Some(was), About::Server(address) | About::Condition(address)) =
                    (problems.remove(&about), &about)
                {
                    tracing::info!("{address} has recovered; the problem was: {}", was.text);
                }
            }
            Some(mut problem) => {
                let since = problems.get(&about).unwrap_or(&problem).since_unix_ms;
                problem.since_unix_ms = if since == 0 { unix_ms() } else { since };
                if !problems.get(&about).is_some_and(|known| is_alike(&known.text, &problem.text)) {
                    tracing::warn!("{}", problem.text);
                }
                problems.insert(about, problem);
            }
        }
    }

    pub(crate) fn has(&self, about: &About) -> bool {
        self.problems.lock().contains_key(about)
    }

    /// Logs an event, and keeps it for [`NEWS_FOR`].
    pub(crate) fn announce(&self, about: About, problem: Problem) {
        tracing::warn!("{}", problem.text);
        let mut news = self.news.lock();
        news.insert(about, (Instant::now(), Problem { since_unix_ms: unix_ms(), ..problem }));
    }

    pub(crate) fn news(&self) -> Vec<Problem> {
        let mut news = self.news.lock();
        news.retain(|_, (at, _)| at.elapsed() < NEWS_FOR);
        news.values().map(|(_, problem)| problem.clone()).collect()
    }

    /// Removes the servers that are not `known`.
    pub(crate) fn retain_servers(&self, known: impl Fn(&str) -> bool) {
        let mut problems = self.problems.lock();
        problems.retain(|about, _| match about {
            About::Server(address)
            | About::Condition(address)
            | About::Link(address)
            | About::Script(address)
            | About::Settings(address)
            | About::Unsynced(address)
            | About::Unprotected(address) => known(address),
            About::Fence | About::Master(_) | About::Sentinel(_) => true,
        });
    }

    /// Removes the sentinels that are not `known`.
    pub(crate) fn retain_sentinels(&self, known: impl Fn(&str) -> bool) {
        let mut problems = self.problems.lock();
        problems.retain(|about, _| !matches!(about, About::Sentinel(address) if !known(address)));
    }

    pub(crate) fn clear(&self) {
        self.problems.lock().clear();
    }

    /// All problems but the conditions, which the facts of servers have.
    pub(crate) fn all(&self) -> Vec<Problem> {
        let problems = self.problems.lock();
        let shown = problems.iter().filter(|(about, _)| !matches!(about, About::Condition(_)));
        shown.map(|(_, problem)| problem.clone()).collect()
    }
}

/// Whether two messages differ only in their numbers.
fn is_alike(one: &str, other: &str) -> bool {
    let words = |sentence: &str| sentence.replace(|letter: char| letter.is_ascii_digit(), "");
    words(one) == words(other)
}
