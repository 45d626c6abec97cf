//! Problems for operators to read.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long news are shown.
const NEWS_FOR: Duration = Duration::from_secs(3600);

/// The subject of a problem. Each subject has one message at a time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum About {
    /// Proxies that were removed by force and could not be shut out.
    Fence,
    /// A group whose master is down or was restarted, by its id.
    Master(u32),
    /// A replica that would copy the data of its master after a restart, whatever that is, by its
    /// address.
    Unprotected(String),
    /// A replaced master whose script cannot be ended, by its address.
    Script(String),
    /// A server, by its address.
    Server(String),
    /// A sentinel, by its address.
    Sentinel(String),
    /// The condition of a server that has the right role, by its address.
    Condition(String),
}

/// The current problems.
#[derive(Debug, Default)]
pub(super) struct Troubles {
    sentences: Mutex<BTreeMap<About, String>>,
    /// The latest event of each group that is over, but that operators must hear of.
    news: Mutex<BTreeMap<u32, (Instant, String)>>,
}

impl Troubles {
    /// Sets the problem of `about`; `None` if there is none. A new problem is logged, but not one
    /// of which only the numbers have changed.
    pub(super) fn set(&self, about: About, sentence: Option<String>) {
        let mut sentences = self.sentences.lock();
        match sentence {
            None => {
                if let (Some(was), About::Server(address) | About::Condition(address)) =
                    (sentences.remove(&about), &about)
                {
                    tracing::info!("{address} has recovered; the problem was: {was}");
                }
            }
            Some(sentence) => {
                if !sentences.get(&about).is_some_and(|known| is_alike(known, &sentence)) {
                    tracing::warn!("{sentence}");
                }
                sentences.insert(about, sentence);
            }
        }
    }

    /// Logs an event of a group, and keeps it for [`NEWS_FOR`].
    pub(super) fn announce(&self, group: u32, sentence: String) {
        tracing::warn!("{sentence}");
        let mut news = self.news.lock();
        news.insert(group, (Instant::now(), sentence));
    }

    pub(super) fn news(&self) -> Vec<String> {
        let mut news = self.news.lock();
        news.retain(|_, (at, _)| at.elapsed() < NEWS_FOR);
        news.values().map(|(_, sentence)| sentence.clone()).collect()
    }

    /// Removes the servers that are not `known`.
    pub(super) fn retain_servers(&self, known: impl Fn(&str) -> bool) {
        let mut sentences = self.sentences.lock();
        sentences.retain(|about, _| match about {
            About::Server(address)
            | About::Condition(address)
            | About::Script(address)
            | About::Unprotected(address) => known(address),
            About::Fence | About::Master(_) | About::Sentinel(_) => true,
        });
    }

    /// Removes the sentinels that are not `known`.
    pub(super) fn retain_sentinels(&self, known: impl Fn(&str) -> bool) {
        let mut sentences = self.sentences.lock();
        sentences.retain(|about, _| !matches!(about, About::Sentinel(address) if !known(address)));
    }

    pub(super) fn clear(&self) {
        self.sentences.lock().clear();
    }

    /// All problems.
    pub(super) fn all(&self) -> Vec<String> {
        let sentences = self.sentences.lock();
        sentences.values().cloned().collect()
    }
}

/// Whether two messages differ only in their numbers.
fn is_alike(one: &str, other: &str) -> bool {
    let words = |sentence: &str| sentence.replace(|letter: char| letter.is_ascii_digit(), "");
    words(one) == words(other)
}
