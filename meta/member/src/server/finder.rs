//! The latest list of proxies for [`discovery`](super::discovery), and when it is made again.

use std::sync::Arc;
use std::time::Duration;

use codis_proto::admin::v1::FoundProxies;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::Status;

/// How long a list is used before the leader is asked again.
const FRESH: Duration = Duration::from_secs(1);

/// How long a new leader waits for the reports of proxies. After that, it lists the silent ones by
/// what the state has.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(5);

/// Finds proxies for all clients of this member.
#[derive(Default)]
pub(super) struct Finder {
    latest: Mutex<Option<Latest>>,
    /// The last term in which this member was asked as the leader, and when it first was.
    led: parking_lot::Mutex<Option<(u64, Instant)>>,
}

/// The latest list.
struct Latest {
    made: Instant,
    found: Arc<FoundProxies>,
    /// Whether a leader made it, and not this member from its replicated state.
    of_leader: bool,
}

impl Finder {
    /// The proxies that clients should connect to.
    ///
    /// `of_leader` gets the leader's list. `of_state` makes one from this member's state, and says
    /// why it may be incomplete. Neither runs while the latest list is fresh.
    pub(super) async fn find(
        &self,
        of_leader: impl Future<Output = Result<FoundProxies, Status>>,
        of_state: impl Future<Output = Result<(FoundProxies, Option<String>), Status>>,
    ) -> Result<Arc<FoundProxies>, Status> {
        let mut latest = self.latest.lock().await;
        if let Some(last) = &*latest
            && last.made.elapsed() < FRESH
        {
            return Ok(Arc::clone(&last.found));
        }
        let last = latest.as_ref().filter(|last| last.of_leader);
        let (found, of_leader) = match (of_leader.await, last) {
            (Ok(found), _) => (Arc::new(found), true),
            (Err(_), Some(last)) => (Arc::clone(&last.found), true),
            (Err(why), None) => match of_state.await? {
                // There are proxies, but it is not known yet how to reach them.
                (found, Some(_)) if found.proxies.is_empty() => return Err(why),
                (found, _) => (Arc::new(found), false),
            },
        };
        *latest = Some(Latest { made: Instant::now(), found: Arc::clone(&found), of_leader });
        Ok(found)
    }

    /// Whether the leader of `term` is so new that proxies may not have reported to it yet.
    pub(super) fn is_new(&self, term: u64, now: Instant) -> bool {
        let mut led = self.led.lock();
        let (_, since) = led.filter(|(known, _)| *known == term).unwrap_or((term, now));
        *led = Some((term, since));
        now.duration_since(since) < REPORTS_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_new_leader_waits_for_reports_but_not_for_long() {
        let (finder, began) = (Finder::default(), Instant::now());
        let is_new = |term, seconds| finder.is_new(term, began + Duration::from_secs(seconds));
        assert_eq!([is_new(1, 0), is_new(1, 4), is_new(1, 5)], [true, true, false]);
        assert_eq!([is_new(3, 60), is_new(3, 64), is_new(3, 65)], [true, true, false]);
    }
}
