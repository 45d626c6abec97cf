//! The times that a store can restore, for the page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_backup::format::Flush;
use codis_backup::{Catalogue, Series, Store};
use codis_proto::admin::v1 as api;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tonic::{Request, Status};

use super::data_backups::brief;
use super::groups::not_fit;
use crate::server::serving::Serving;

/// How long a list may take.
const LIST_TIMEOUT: Duration = Duration::from_secs(120);

/// A list is reused for this many times as long as it took, so that viewers cost the store less.
const REUSE_FACTOR: u32 = 2;

/// The last result for each store, and until when it is reused. Viewers of a store wait for each
/// other, but not for those of another.
#[derive(Default)]
pub(in crate::server) struct Lists(parking_lot::Mutex<BTreeMap<String, Arc<Mutex<Last>>>>);

type Last = Option<(Instant, Listed)>;

type Listed = codis_backup::Result<api::BackupList>;

pub(super) async fn list(
    serving: &Serving,
    request: Request<api::ListBackupsRequest>,
) -> Result<api::BackupList, Status> {
    let url = request.into_inner().url;
    let known = serving.node.read(|state| state.data().backups.clone()).await?.unwrap_or_default();
    let results = [known.last_good, known.last_scheduled, known.last_ordered].into_iter().flatten();
    // Viewers must not be able to make the leader read any folder or bucket.
    let urls = Vec::from_iter(results.map(|it| it.url).chain(known.schedule.map(|it| it.url)));
    if !urls.contains(&url) {
        let why = "this is not the store of the schedule, or of a recent backup: use `codis-admin \
                   backup list`";
        return Err(not_fit(serving, why.to_owned()));
    }
    let last = {
        let mut lists = serving.backups.lists.0.lock();
        lists.retain(|url, _| urls.contains(url));
        Arc::clone(lists.entry(url.clone()).or_default())
    };
    let mut last = last.lock().await;
    let listed = match last.as_ref().filter(|(until, _)| Instant::now() < *until) {
        Some((_, listed)) => listed.clone(),
        None => {
            let began = Instant::now();
            let late = |_| Err(format!("{url} takes too long to list").into());
            let listed = timeout(LIST_TIMEOUT, read(&url)).await.unwrap_or_else(late);
            *last = Some((Instant::now() + began.elapsed() * REUSE_FACTOR, listed.clone()));
            listed
        }
    };
    listed.map_err(|error| not_fit(serving, format!("on member {}: {error}", serving.node.id())))
}

async fn read(url: &str) -> Listed {
    let store = Store::open(url, &brief())?;
    let catalogue = Catalogue::read(&store).await?;
    let contents = catalogue.contents(&store).await;
    let ranges = |of: &Series| {
        let series = of.name.to_string();
        // The start is not rounded, because a flush may follow within its second.
        let both = of.ranges().into_iter().zip(of.seconds());
        both.map(move |((from_unix_ms, _), (_, to_unix_ms))| api::BackupRange {
            series: series.clone(),
            from_unix_ms,
            to_unix_ms,
        })
    };
    let flush = |flush: &Flush| api::BackupFlush {
        unix_ms: flush.unix_ms,
        command: flush.command().unwrap_or_default().to_owned(),
        database: flush.database,
        group: flush.restart_of,
        before_unix_ms: flush.before_ms,
    };
    let damages = contents.damages.iter().flatten().chain(catalogue.owner.as_ref().err());
    Ok(api::BackupList {
        ranges: catalogue.series.iter().flat_map(ranges).collect(),
        flushes: contents.flushes.iter().map(flush).collect(),
        damages: damages.map(ToString::to_string).collect(),
    })
}
