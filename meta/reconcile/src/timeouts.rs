//! How long the leader waits for servers and proxies.
//!
//! A timeout measures silence: the time since a server's last reply. So it does not matter how many
//! round trips a step has, or how many other steps use the connection first. Each timeout grows
//! with the measured round trip.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_client::Contact;
use codis_problems::Reason;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::server::ServerError;

/// The round trips until a proxy's acknowledgement is committed: the topology's way there, its
/// requests in flight, the way back and the commit. One more is spare.
const ACKNOWLEDGEMENT_ROUND_TRIPS: u32 = 4;

/// A promotion needs 8 round trips until it names the new master. New connections and the rewrite
/// of a configuration file double that. A handover of slots needs 8 too, and 3 for each round of
/// keys that were written meanwhile.
const BARRIER_ROUND_TRIPS: u32 = 24;

/// A replica needs 6 round trips until it has its link to a new master, or twice as many if it must
/// be repaired first.
const ATTACHMENT_ROUND_TRIPS: u32 = 16;

/// How long somebody may take to answer, besides the time on the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    Usual,
    /// Clients wait meanwhile, or will if there is no answer.
    Urgent,
    /// The same, and it has probably failed.
    Doubtful,
    /// A proxy whose writes probably hang at a master that shuts down.
    Brief,
}

impl Wait {
    pub(crate) const fn length(self) -> Duration {
        Duration::from_millis(match self {
            Wait::Usual => 1000,
            Wait::Urgent => 500,
            Wait::Doubtful => 250,
            Wait::Brief => 50,
        })
    }
}

/// How long a sync may show no progress, and not be queued. Once it `has_begun`, that is Redis's
/// own `repl-timeout`. Until then it only delays promotions in its group.
pub(crate) const fn sync_without_progress(has_begun: bool) -> Duration {
    Duration::from_secs(if has_begun { 60 } else { 5 })
}

/// The longest round trip among those that take part in a change of master, or in a move.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Distance(Duration);

impl Distance {
    /// How long proxies may take to acknowledge a topology.
    pub(crate) fn acknowledgement(self, wait: Wait) -> Duration {
        wait.length() + self.0 * ACKNOWLEDGEMENT_ROUND_TRIPS
    }

    /// How long a replica may take to attach. Before Redis 6.2, it connects only once a second.
    pub(crate) fn attachment(self) -> Duration {
        Wait::Usual.length() + self.0 * ATTACHMENT_ROUND_TRIPS
    }

    /// How long a barrier may take, if it may take `near` where the network takes no time.
    pub(crate) fn barrier(self, near: Duration) -> Duration {
        near + self.0 * BARRIER_ROUND_TRIPS
    }
}

/// What the replies of servers, and of the majority of members, have shown.
#[derive(Debug, Default)]
pub struct Timeouts {
    servers: Mutex<BTreeMap<String, Arc<Contact>>>,
    pub(crate) majority: Contact,
}

impl Timeouts {
    /// Where the replies of a server are recorded.
    pub(crate) fn contact(&self, address: &str) -> Arc<Contact> {
        let mut servers = self.servers.lock();
        match servers.get(address) {
            Some(contact) => Arc::clone(contact),
            None => Arc::clone(servers.entry(address.to_owned()).or_default()),
        }
    }

    /// Forgets the servers that are not `known`, and have no connection.
    pub(crate) fn retain(&self, known: impl Fn(&str) -> bool) {
        self.servers.lock().retain(|address, it| known(address) || Arc::strong_count(it) > 1);
    }

    /// The distance of these servers and the majority.
    pub(crate) fn distance<'a>(&self, addresses: impl Iterator<Item = &'a str>) -> Distance {
        let round_trips = addresses.map(|address| self.contact(address).round_trip());
        Distance(round_trips.fold(self.majority.round_trip(), Duration::max))
    }

    /// Runs a step on a server for as long as that server keeps answering.
    pub(crate) fn unless_silent<T>(
        &self,
        address: &str,
        wait: Wait,
        step: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, ServerError>> {
        // On the heap, because an unoptimised build keeps room for it at each level of nesting.
        let (contact, mut step) = (self.contact(address), Box::pin(step));
        async move {
            let began = Instant::now();
            let deadline = || {
                contact.heard().map_or(began, |at| at.max(began)) + contact.timeout(wait.length())
            };
            loop {
                if let Ok(result) = timeout_at(deadline(), &mut step).await {
                    return Ok(result);
                }
                if Instant::now() >= deadline() {
                    let why = Reason::timeout(wait.length());
                    return Err(ServerError::Silent { address: address.to_owned(), why });
                }
            }
        }
    }

    /// The same for a step that can fail.
    pub(crate) fn within<T>(
        &self,
        address: &str,
        wait: Wait,
        step: impl Future<Output = Result<T, ServerError>>,
    ) -> impl Future<Output = Result<T, ServerError>> {
        let result = self.unless_silent(address, wait, step);
        async move { result.await? }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    /// How long a step lasts whose replies take these times, and whether it ends by itself.
    async fn step(timeouts: &Timeouts, replies_ms: &[u64]) -> (u128, bool) {
        let (began, contact) = (Instant::now(), timeouts.contact("a:1"));
        let conversation = async {
            for took in replies_ms.iter().map(|ms| Duration::from_millis(*ms)) {
                sleep(took).await;
                contact.note(took);
            }
        };
        let has_ended = timeouts.unless_silent("a:1", Wait::Doubtful, conversation).await.is_ok();
        (began.elapsed().as_millis(), has_ended)
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_lasts_for_as_long_as_its_server_answers() {
        assert_eq!(step(&Timeouts::default(), &[200; 20]).await, (4000, true));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_reply_and_allows_for_the_distance() {
        assert_eq!(step(&Timeouts::default(), &[9000]).await, (250, false));
        assert_eq!(step(&Timeouts::default(), &[100, 9000]).await, (100 + 250 + 400, false));
    }
}
