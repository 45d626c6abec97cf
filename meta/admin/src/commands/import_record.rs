//! Keeps the record of an import or a restore in the metadata group, see [`codis_state::imports`].

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use codis_import::Progress;
use codis_member::client::{Api, Client, ClientError};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_state::imports::FILTERS_MAX;
use codis_state::limits::TEXT_BYTES_MAX;
use meta::import_change::Step;
use tokio::time::sleep;

use super::Session;
use super::import::Scope;
use crate::Failure;

/// How often the record is renewed, and how often a restore asks whether a backup has ended.
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// What a command writes. No `databases` stand for all.
pub(super) fn describe(source: &str, scope: &Scope, mut databases: Vec<u64>) -> meta::Import {
    let mut source = source.replace(char::is_control, " ");
    source.truncate(source.floor_char_boundary(TEXT_BYTES_MAX));
    let is_fit = |it: &String| it.len() <= TEXT_BYTES_MAX && !it.contains(char::is_control);
    let patterns = match scope.filter.len() <= FILTERS_MAX && scope.filter.iter().all(is_fit) {
        true => scope.filter.clone(),
        false => vec!["*".to_owned()],
    };
    databases.sort_unstable();
    databases.dedup();
    if databases.len() > FILTERS_MAX {
        databases.clear();
    }
    let token = RandomState::new().hash_one(&source).max(1);
    meta::Import { token, source, databases, patterns, ..meta::Import::default() }
}

/// A record that has begun.
pub(super) struct ImportRecord {
    client: Client,
    import: meta::Import,
}

impl Session {
    /// Begins a record. There is none with `--to`, which needs no metadata group, or for a viewer.
    pub(super) async fn begin_record(
        &mut self,
        scope: &Scope,
        import: meta::Import,
    ) -> Result<Option<ImportRecord>, Failure> {
        if !scope.to.is_empty() {
            return Ok(None);
        }
        let mut record = ImportRecord { client: self.client.another(), import };
        for attempt in 0_u64.. {
            let Err(error) = record.send(Step::Begin, None).await else { break };
            match (error.code().as_str(), error.rule()) {
                ("PERMISSION_DENIED", _) => return Ok(None),
                (_, Some("BACKUP_UNDER_WAY")) if attempt == 0 => {
                    self.output.said("waiting for the backup that was ordered before");
                }
                (_, Some("BACKUP_UNDER_WAY")) => {}
                _ => return Err(error.into()),
            }
            sleep(RENEW_EVERY).await;
        }
        Ok(Some(record))
    }
}

impl ImportRecord {
    async fn send(&mut self, step: Step, keys: Option<u64>) -> Result<(), ClientError> {
        let change = meta::ImportChange { step: step.into(), import: Some(self.import.clone()) };
        let call = Some(self.client.change(Duration::ZERO));
        let request = api::ChangeImportRequest { call, change: Some(change), keys };
        self.client.call(request, Api::change_import).await.map(drop)
    }

    /// Renews the record until it is refused. The work goes on while the group does not answer.
    async fn renew(&mut self, progress: &Progress) -> Result<!, ClientError> {
        loop {
            sleep(RENEW_EVERY).await;
            match self.send(Step::Renew, Some(progress.seen().keys)).await {
                Err(error) if error.rule() == Some("IMPORT_UNKNOWN") => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
    }
}

/// Does work under its record. It succeeds only if nothing else has written its keys meanwhile.
/// `is_untouched` says whether work that has failed has left the product as it was.
pub(super) async fn recorded<T>(
    record: Option<ImportRecord>,
    (progress, is_untouched): (&Progress, impl FnOnce() -> bool),
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let Some(mut record) = record else { return work.await };
    let ended = tokio::select! {
        ended = work => ended,
        Err(refusal) = record.renew(progress) => return Err(refusal.into()),
    };
    let keys = Some(progress.seen().keys);
    if ended.is_err() {
        let step = if is_untouched() { Step::Abandon } else { Step::Interrupt };
        // Otherwise the leader notices the silence.
        let _ = tokio::time::timeout(2 * RENEW_EVERY, record.send(step, keys)).await;
        return ended;
    }
    record.send(Step::Finish, keys).await.map_err(|error| {
        Failure::Said(format!(
            "the keys are copied, but the metadata group has not confirmed that no other command \
             wrote them meanwhile: {error}"
        ))
    })?;
    ended
}
