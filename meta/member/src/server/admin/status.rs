//! The complete status for operators, in one reply.

use std::sync::Arc;

use codis_problems::{Problem, Severity, texts};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_service::clock;
use codis_state::losses;
use codis_state::settings::{self, Setting};
use tonic::{Request, Status};

use super::operations::{self, LeaderFacts};
use super::{groups, members, problems, view};
use crate::server::live::INFO_FIELDS;
use crate::server::serving::Serving;
use crate::server::survival;
use codis_raft::node::unix_ms;

/// The status for programs. It also lists the parts of problems.
pub(crate) async fn get(
    serving: &Serving,
    request: Request<api::GetStatusRequest>,
) -> Result<api::Status, Status> {
    if request.get_ref().brief {
        brief(serving).await
    } else {
        let links = Arc::clone(&serving.links);
        of(serving, groups::facts(serving).await?, move |token| links.seen(token)).await
    }
}

/// The status with one problem per cause, and without most of the details that servers and proxies
/// report. It is cheap enough to be computed every second.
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
    let backups = Arc::clone(&serving.backups);
    let standby = serving.standby.clone();
    let (mut cross_slots, libraries) =
        (serving.links.cross_slots(), Arc::clone(&serving.libraries));
    let (shape, sentinels) = (serving.shape.lock().clone(), serving.servers.sentinels());
    let troubles = serving.servers.problems();
    let (polled, of_leader) = (serving.servers.polled(), LeaderFacts::of(serving));
    let (mut status, data, found, troubles) = serving
        .node
        .read(move |state| {
            let data = state.data();
            let losses = losses::all(data);
            let of_losses = problems::losses(&losses, data);
            let proxies = view::proxies(data, seen);
            let unreached = problems::unreached_admin_ports(&proxies);
            let of_users = super::users::problems(data, &proxies);
            let risks = api::Risks {
                open: codis_reconcile::risks::open(data, &polled, unreached),
                acknowledged: data.acknowledged_risks.clone(),
            };
            let mut status = api::Status {
                product: data.product.clone(),
                cluster: data.cluster,
                epoch: data.epoch,
                groups: Some(api::Groups { groups: view::groups(data, &facts, &troubles) }),
                slots: Some(view::slots(data)),
                proxies: Some(proxies),
                sentinels: data.sentinels.keys().cloned().collect(),
                fence_epoch: data.fence_epoch,
                moves: Some(view::moves(data, moves, &verdicts)),
                upgrade: Some(upgrade.progress(data)),
                backups: data.backups.as_ref().map(|_| backups.status(data)),
                spares: super::shape::spares(data, &shape.spares),
                manual_failover: settings::number(data, Setting::FailoverAfter) == 0,
                losses: Some(api::Losses { losses }),
                risks: Some(risks.clone()),
                standby: standby.status(data),
                operations: Some(of_leader.list(data)),
                maintenances: data.maintenances.values().cloned().collect(),
                agreed_unix_ms: clock::agreed().filter(|it| it.is_certain).map(|_| unix_ms()),
                ..api::Status::default()
            };
            // The slots include them already.
            status.moves.iter_mut().for_each(|moves| moves.moves.clear());
            // What the list of members needs in addition.
            let rest =
                pb::State { members_seen: data.members_seen.clone(), ..pb::State::default() };
            cross_slots.retain(|kind| !libraries.cures(data, kind));
            let strays = super::refusals::problems(data, cross_slots, unix_ms());
            let mut found =
                [problems::of_state(state), of_losses, strays, of_users, shape.problems].concat();
            found.extend(super::shape::unfinished(data, shape.waits));
            found.extend(super::sentinels::too_few(data, &sentinels));
            found.extend(libraries.problems());
            found.extend(data.imports.iter().filter_map(operations::interrupted));
            found.extend(risks.open);
            let of_pair = status.standby.iter().flat_map(|it| [&it.problems, &it.differences]);
            found.extend(of_pair.flatten().cloned());
            (status, rest, found, troubles)
        })
        .await?;
    status.survival = survival::now(serving).await?;
    let member = serving.node.status().await?;
    status.members = Some(members::members(&member, &members::versions(&data)));
    let of_backups = super::data_backups::problems(&status);
    let mut found = [serving.counters.news(), serving.servers.news(), found, of_backups].concat();
    found.extend(problems::unresolved(&status, serving.servers.names().failures()));
    found.extend(serving.certificates.problems(member.id, &status));
    found.extend(serving.clocks.problems());
    status.clocks_off = serving.clocks.off();
    let problems = problems::of(&status, found, troubles);
    Ok(with_problems(status, problems))
}

fn with_problems(status: api::Status, problems: Vec<Problem>) -> api::Status {
    let severe = problems.iter().filter(|problem| problem.severity() < Severity::Note);
    let severe_warnings = u32::try_from(severe.count()).unwrap_or(u32::MAX);
    api::Status { warnings: texts(&problems), severe_warnings, problems, ..status }
}
