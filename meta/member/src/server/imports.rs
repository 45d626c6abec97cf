//! Notices the imports and restores whose commands have fallen silent.
//!
//! Renewals stay in the leader's memory, so a long import does not fill the log. A new leader
//! counts the silence from its own start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_raft::node::{Job, JobError, Node, Wake};
use parking_lot::Mutex;
use pb::command::Change;
use pb::import_change::Step;
use tokio::time::Instant;

/// After this silence, a record is listed as interrupted. Its command may still finish it.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// How often the silences are checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// When each command was last heard, and how many keys it had written, by its token.
#[derive(Default)]
pub(super) struct Renewals(Mutex<BTreeMap<u64, (Instant, Option<u64>)>>);

impl Renewals {
    pub(super) fn note(&self, token: u64, keys: Option<u64>) {
        self.0.lock().insert(token, (Instant::now(), keys));
    }

    pub(super) fn keys(&self, token: u64) -> Option<u64> {
        self.0.lock().get(&token)?.1
    }

    /// The running imports that have been silent for too long. Forgets those that have ended.
    fn silent(&self, mut imports: Vec<pb::Import>) -> Vec<pb::Import> {
        let (mut heard, now) = (self.0.lock(), Instant::now());
        heard.retain(|token, _| imports.iter().any(|import| import.token == *token));
        imports.retain(|import| {
            let (at, _) = heard.entry(import.token).or_insert((now, None));
            !import.is_interrupted && now - *at >= SILENCE_MAX
        });
        imports
    }
}

pub(super) struct WatchImports(pub(super) Node, pub(super) Arc<Renewals>);

impl Job for WatchImports {
    const NAME: &'static str = "imports";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let imports = self.0.read_stale(|state| state.data().imports.clone()).await;
        for import in self.1.silent(imports.unwrap_or_default()) {
            let change = pb::ImportChange { step: Step::Interrupt.into(), import: Some(import) };
            self.0.step(Change::ImportChange(change)).await?;
        }
        Ok(Wake::after(INTERVAL))
    }

    async fn end_term(&mut self) {
        self.1.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_renewal_or_from_the_leaders_first_sight() {
        let (renewals, import) =
            (Renewals::default(), |token| pb::Import { token, ..Default::default() });
        assert_eq!(renewals.silent(vec![import(1), import(2)]), []);
        tokio::time::advance(SILENCE_MAX / 2).await;
        renewals.note(2, Some(7));
        tokio::time::advance(SILENCE_MAX / 2).await;
        assert_eq!(renewals.silent(vec![import(1), import(2)]), [import(1)]);
        assert_eq!([1, 2].map(|token| renewals.keys(token)), [None, Some(7)]);
    }
}
