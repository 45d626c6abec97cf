//! The complete status for operators, in one reply.

use std::sync::Arc;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::identity;
use tonic::{Request, Status};

use super::{groups, members, view, warnings};
use crate::server::live::INFO_FIELDS;
use crate::server::serving::Serving;

pub(crate) async fn get(
    serving: &Serving,
    request: Request<api::GetStatusRequest>,
) -> Result<api::Status, Status> {
    if request.get_ref().brief {
        return brief(serving).await;
    }
    let links = Arc::clone(&serving.links);
    of(serving, groups::facts(serving).await?, move |token| links.seen(token)).await
}

/// The same status, without most of the details that servers and proxies report. It is cheap enough
/// to be computed every second.
pub(in crate::server) async fn brief(serving: &Serving) -> Result<api::Status, Status> {
    let links = Arc::clone(&serving.links);
    let facts = groups::facts(serving).await?;
    let facts = Arc::new(view::brief(&facts, &INFO_FIELDS));
    of(serving, facts, move |token| links.seen_briefly(token)).await
}

async fn of(
    serving: &Serving,
    facts: Arc<view::Facts>,
    seen: impl Fn(&str) -> view::Seen + Send + 'static,
) -> Result<api::Status, Status> {
    let (verdicts, moves) = (serving.servers.verdicts(), serving.servers.moves());
    let upgrade = Arc::clone(&serving.upgrade);
    let (mut status, data, (twins, rules)) = serving
        .node
        .read(move |state| {
            let data = state.data();
            let mut status = api::Status {
                product: data.product.clone(),
                cluster: data.cluster,
                epoch: data.epoch,
                groups: Some(api::Groups { groups: view::groups(data, &facts) }),
                slots: Some(view::slots(data)),
                proxies: Some(view::proxies(data, seen)),
                sentinels: data.sentinels.keys().cloned().collect(),
                fence_epoch: data.fence_epoch,
                moves: Some(view::moves(data, moves, &verdicts)),
                upgrade: Some(upgrade.progress(data)),
                ..api::Status::default()
            };
            // The slots include them already.
            status.moves.iter_mut().for_each(|moves| moves.moves.clear());
            // What the warnings need in addition.
            let rest =
                pb::State { members_seen: data.members_seen.clone(), ..pb::State::default() };
            let twins = identity::twins(data).into_iter().map(|twins| twins.to_string());
            let twins = twins.chain(warnings::undone_moves(state)).collect();
            let change = data.placement.as_ref().and_then(|placement| placement.change.as_ref());
            let rules = change.map(|change| change.failure.clone()).filter(|why| !why.is_empty());
            (status, rest, (twins, rules))
        })
        .await?;
    let member = serving.node.status().await?;
    status.members = Some(members::members(&member, &members::versions(&data)));
    let news = [serving.counters.news(), serving.servers.news()].concat();
    let found = warnings::of(&status, twins, serving.servers.troubles(), rules, news);
    (status.warnings, status.severe_warnings) = (found.sentences, found.severe);
    Ok(status)
}
