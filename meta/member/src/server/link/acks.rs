//! Collects the acknowledgements of proxies and writes them to the log: one proposal at a time,
//! with the newest of each proxy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use parking_lot::Mutex;
use pb::command::Change;
use pb::proxy_ack::Acked;
use tokio::sync::Notify;

use super::{Links, Stand};
use codis_raft::node::ChangeError;

/// The most acknowledgements in one proposal. This is far below the maximum size of a command.
const PROPOSAL_ACKS_MAX: usize = 4096;

/// The pause before a failed proposal is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The newest acknowledgement of each proxy that is not in the log yet.
#[derive(Default)]
pub(super) struct Acks {
    gathered: Mutex<BTreeMap<String, Acked>>,
    news: Notify,
}

impl Acks {
    /// Adds an acknowledgement.
    pub(super) fn note(&self, token: &str, process: u64, epoch: u64) {
        let mut gathered = self.gathered.lock();
        let known = gathered.entry(token.to_owned()).or_default();
        // The process that sends now is the later one. No clock is needed.
        let before = if known.process == process { known.epoch } else { 0 };
        *known = Acked { process, epoch: epoch.max(before), ..Acked::default() };
        drop(gathered);
        self.news.notify_one();
    }

    /// Removes as many acknowledgements as fit into one proposal.
    fn take(&self) -> BTreeMap<String, Acked> {
        let mut gathered = self.gathered.lock();
        let rest = gathered.keys().nth(PROPOSAL_ACKS_MAX).cloned();
        let rest = rest.map(|first| gathered.split_off(&first)).unwrap_or_default();
        if !rest.is_empty() {
            self.news.notify_one();
        }
        std::mem::replace(&mut gathered, rest)
    }

    /// Puts back acknowledgements whose proposal failed.
    fn put_back(&self, acks: BTreeMap<String, Acked>) {
        let mut gathered = self.gathered.lock();
        for (token, acked) in acks {
            let newest = gathered.entry(token).or_insert(acked);
            if newest.process == acked.process {
                newest.epoch = newest.epoch.max(acked.epoch);
            }
        }
        self.news.notify_one();
    }
}

impl Links {
    /// Proposes the collected acknowledgements. A member that is not the leader drops them, because
    /// each proxy sends its epoch to the next leader when it registers.
    pub(super) async fn propose_acks(self: Arc<Self>) {
        loop {
            self.acks.news.notified().await;
            let proxies = self.acks.take();
            if proxies.is_empty() || !matches!(*self.stand.borrow(), Stand::Leads(_)) {
                continue;
            }
            let change = Change::ProxyAck(pb::ProxyAck { proxies: proxies.clone() });
            match self.node.step(change).await {
                Ok(_) => {}
                Err(ChangeError::Refused(refusal)) => {
                    tracing::error!("acknowledgements of proxies were refused: {refusal}");
                }
                Err(ChangeError::Gone(_)) => return,
                Err(ChangeError::NotTaken(_) | ChangeError::Unknown) => {
                    self.acks.put_back(proxies);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_acknowledgement_of_each_proxy_is_kept() {
        let acks = Acks::default();
        acks.note("a", 1, 5);
        acks.note("a", 1, 4);
        acks.note("b", 2, 9);
        acks.note("b", 1, 1);
        let taken = acks.take();
        assert_eq!(taken["a"], Acked { process: 1, epoch: 5, start_unix_ms: 0 });
        assert_eq!(taken["b"], Acked { process: 1, epoch: 1, start_unix_ms: 0 });
        assert!(acks.take().is_empty());
        acks.note("a", 1, 6);
        acks.note("b", 3, 0);
        acks.put_back(taken);
        let again = acks.take();
        assert_eq!(again["a"].epoch, 6, "what came meanwhile is newer than what was put back");
        assert_eq!(
            again["b"],
            Acked { process: 3, epoch: 0, start_unix_ms: 0 },
            "of the process that came last"
        );
    }

    #[test]
    fn a_proposal_holds_no_more_than_fits() {
        let acks = Acks::default();
        for number in 0..PROPOSAL_ACKS_MAX + 3 {
            acks.note(&format!("{number:05}"), 1, 1);
        }
        assert_eq!(acks.take().len(), PROPOSAL_ACKS_MAX);
        assert_eq!(acks.take().len(), 3);
    }
}
