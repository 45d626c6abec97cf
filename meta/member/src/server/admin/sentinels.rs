//! Redis Sentinel, if it monitors the masters instead of the metadata group.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_problems::{Notes as _, Problem, Reason, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::canonical_address;
use codis_state::settings::{self, Setting};
use tokio::time::sleep;
use tonic::{Request, Status};

use super::change;
use super::groups::not_fit;
use crate::server::refused;
use crate::server::serving::Serving;

/// How long to wait after a reset, so that the list shows the new state of the sentinels.
const TOLD_WITHIN: Duration = Duration::from_millis(1500);

pub(super) async fn list(
    serving: &Serving,
    _: Request<api::ListSentinelsRequest>,
) -> Result<api::Sentinels, Status> {
    let known = serving.servers.sentinels();
    let sentinels = serving.node.read(move |state| {
        let reason = "it has not been checked yet";
        let unknown = |addr: &String| api::Sentinel {
            addr: addr.clone(),
            masters: Vec::new(),
            trouble: reason.to_owned(),
            problem: Some(problem!(SentinelOutOfSync {
                sentinel: addr,
                reason: Reason::quote(reason)
            })),
        };
        let one = |addr: &String| known.get(addr).cloned().unwrap_or_else(|| unknown(addr));
        state.data().sentinels.keys().map(one).collect()
    });
    Ok(api::Sentinels { sentinels: sentinels.await? })
}

/// Adds a sentinel, after a check that the address is one.
pub(super) async fn add(
    serving: &Serving,
    request: Request<api::AddSentinelRequest>,
) -> Result<api::Changed, Status> {
    let address = canonical_address(&request.get_ref().addr).map_err(refused::by_rule)?;
    let found = serving.servers.forget_masters(&address).await;
    found.map_err(|why| {
        not_fit(serving, format!("{address} cannot be added as a sentinel: {why}"))
    })?;
    let changed = change::one(serving, request).await?;
    let lacking = serving.node.read_stale(|state| too_few(state.data(), &BTreeMap::new())).await?;
    Ok(changed.with_notes(lacking))
}

/// Sentinels replace a master only if their quorum finds it down, and most of them elect a leader.
/// `seen` has those that were asked.
pub(super) fn too_few(data: &pb::State, seen: &BTreeMap<String, api::Sentinel>) -> Option<Problem> {
    let works = |address: &&String| seen.get(*address).is_none_or(|it| it.trouble.is_empty());
    let (count, all) =
        (data.sentinels.keys().filter(works).count() as u64, data.sentinels.len() as u64);
    let needed = settings::number(data, Setting::SentinelQuorum).max(all / 2 + 1);
    (all > 0 && count < needed).then(|| problem!(SentinelsTooFew { count, needed }))
}

/// Removes a sentinel and makes it forget the masters. An unreachable sentinel is removed as well.
pub(super) async fn remove(
    serving: &Serving,
    request: Request<api::RemoveSentinelRequest>,
) -> Result<api::Changed, Status> {
    let address = canonical_address(&request.get_ref().addr).map_err(refused::by_rule)?;
    let mut changed = change::one(serving, request).await?;
    if let Err(why) = serving.servers.forget_masters(&address).await {
        changed.note(problem!(SentinelRemembers { sentinel: address, reason: why }));
    }
    Ok(changed)
}

pub(super) async fn resync(
    serving: &Serving,
    _: Request<api::ResyncSentinelsRequest>,
) -> Result<api::Sentinels, Status> {
    for address in serving.servers.sentinels().keys() {
        // Failures show up in the list below.
        let _ = serving.servers.forget_masters(address).await;
    }
    sleep(TOLD_WITHIN).await;
    list(serving, Request::new(api::ListSentinelsRequest {})).await
}
