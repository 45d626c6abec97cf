//! What the masters say about themselves, for INFO and CONFIG GET. The first shard asks them.

use super::shards::Shards;
use codis_dataplane::figures::{Figures, Report};
use codis_dataplane::messages::{ShardMessage, Survey};
use codis_dataplane::topology::{Address, Topology};
use codis_service::rounds::Rounds;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// How long INFO waits for the masters, and how long while one hangs. Such a master must not block
/// a monitoring client.
const INFO_PATIENCE: Duration = Duration::from_millis(500);
const INFO_PATIENCE_AGAIN: Duration = Duration::from_millis(100);

/// How long CONFIG GET waits for the masters.
const CONFIG_PATIENCE: Duration = Duration::from_secs(2);

/// The replies of each master. Those that came too late are missing.
pub(super) type Replies = BTreeMap<Address, Vec<Vec<u8>>>;

/// Asks the masters, and remembers what they have last reported.
#[derive(Default)]
pub(super) struct Masters {
    surveys: AtomicU32,
    rounds: Rounds<()>,
    last: Mutex<Last>,
}

#[derive(Default)]
struct Last {
    /// A master that is down keeps its report, so that sums do not fall as if it had no data.
    reports: BTreeMap<Address, Report>,
    /// A master did not answer in time.
    has_waited: bool,
    figures: Arc<Figures>,
}

impl Masters {
    async fn survey(
        &self,
        (shards, topology): (&Shards, &Topology),
        what: Survey,
        patience: Duration,
    ) -> Replies {
        let masters = topology.groups.iter().map(|group| (Arc::clone(&group.master), Vec::new()));
        let mut all: Replies = masters.collect();
        let (replies, mut arriving) = mpsc::unbounded_channel();
        let survey = self.surveys.fetch_add(1, Ordering::Relaxed);
        // A shard that has ended closes the channel.
        let _ = shards.tell(0, ShardMessage::Survey { survey, what, replies });
        let (deadline, mut missing) = (Instant::now() + patience, all.len() * what.replies());
        while missing > 0
            && let Ok(Some((master, reply))) = timeout_at(deadline, arriving.recv()).await
        {
            if let Some(replies) = all.get_mut(&master) {
                replies.push(reply);
                missing -= 1;
            }
        }
        all
    }

    /// The replies to `CONFIG GET *`.
    pub(super) async fn settings(&self, shards: &Shards, topology: &Topology) -> Replies {
        self.survey((shards, topology), Survey::Config, CONFIG_PATIENCE).await
    }

    /// Updates the figures. Simultaneous callers share one survey.
    pub(super) async fn look(&self, shards: &Shards, topology: &Topology) {
        let look = async {
            let has_waited = self.last.lock().has_waited;
            let patience = if has_waited { INFO_PATIENCE_AGAIN } else { INFO_PATIENCE };
            let all = self.survey((shards, topology), Survey::Info, patience).await;
            let is_late = |replies: &Vec<Vec<u8>>| replies.len() < Survey::Info.replies();
            let mut last = self.last.lock();
            last.has_waited = all.values().any(is_late);
            last.reports.retain(|master, _| all.contains_key(master));
            let mut silent = 0;
            for (master, replies) in all {
                match Report::read(&replies).filter(|_| !is_late(&replies)) {
                    Some(report) => drop(last.reports.insert(master, report)),
                    None => silent += 1,
                }
            }
            let figures = Figures::of(&last.reports.values().collect::<Vec<_>>());
            last.figures = Arc::new(Figures { silent, ..figures });
        };
        self.rounds.ask(look).await;
    }

    /// The figures of the last [`Self::look`].
    pub(super) fn figures(&self) -> Arc<Figures> {
        Arc::clone(&self.last.lock().figures)
    }
}
