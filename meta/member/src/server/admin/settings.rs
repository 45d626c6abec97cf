//! The product's settings.

use codis_problems::{Notes as _, Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::settings::{SPECS, Setting, Spec, lacking_replicas, number, text};
use pb::command::Change;
use tonic::{Request, Status};

use crate::server::refused;
use crate::server::serving::Serving;

use super::change;
use super::plain::OneChange;

pub(super) async fn set(
    serving: &Serving,
    request: Request<api::SetSettingsRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, mut request) = request.into_parts();
    crate::config::respell(&mut request.values).map_err(refused::by_rule)?;
    let (call, change) = request.take_apart();
    refuse_without_replicas(serving, &change).await?;
    change::with(serving, &metadata, call, change).await
}

/// Reports the protections that these settings would turn off.
pub(super) async fn check(
    serving: &Serving,
    request: Request<api::SetSettingsRequest>,
) -> Result<api::Changed, Status> {
    let mut request = request.into_inner();
    crate::config::respell(&mut request.values).map_err(refused::by_rule)?;
    let (_, change) = request.take_apart();
    let lost = serving
        .node
        .read(move |state| state.after(&change).map(|after| consequences(state.data(), &after)));
    Ok(api::Changed::default().with_notes(lost.await?.map_err(refused::by_rule)?))
}

/// What the settings of `after` no longer protect against.
pub(in crate::server) fn consequences(before: &pb::State, after: &pb::State) -> Vec<Problem> {
    let ends = |setting| number(before, setting) > 0 && number(after, setting) == 0;
    let becomes = |setting, value| text(before, setting) != value && text(after, setting) == value;
    let quorum = number(after, Setting::SentinelQuorum);
    let sentinels = after.sentinels.len() as u64;
    let lacks_quorum = (number(before, Setting::SentinelQuorum)..quorum).contains(&sentinels);
    [
        (ends(Setting::FailoverAfter), problem!(FailoverOff {})),
        (becomes(Setting::WriteAcks, "0"), problem!(WriteAcksOff {})),
        (ends(Setting::ReplaceAfter), problem!(SparesOff {})),
        (becomes(Setting::MigrationDurability, "none"), problem!(DurabilityOff {})),
        (becomes(Setting::FailoverKeepDiverged, "false"), problem!(DivergedDiscarded {})),
        (lacks_quorum, problem!(SentinelsTooFew { count: sentinels, needed: quorum })),
    ]
    .into_iter()
    .filter_map(|(is_lost, note)| is_lost.then_some(note))
    .collect()
}

/// Refuses a `write_acks` that a group has too few replicas for, because its clients could no
/// longer write.
pub(super) async fn refuse_without_replicas(
    serving: &Serving,
    change: &Change,
) -> Result<(), Status> {
    if !matches!(change, Change::SettingsSet(_) | Change::GroupSetWriteAcks(_)) {
        return Ok(());
    }
    let change = change.clone();
    let lacking = serving.node.read(move |state| {
        // Other faults of the change are reported when it is made.
        let after = state.after(&change).ok()?;
        lacking_replicas(&after)
            .find(|group| !lacking_replicas(state.data()).any(|before| before == *group))
    });
    let Some((group, replicas, wanted)) = lacking.await? else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "group {group} has too few replicas ({replicas}) for write_acks {wanted}: no write to it \
         could be confirmed. Add replicas first, or set write_acks for other groups alone: see \
         `codis-admin group write-acks --help`"
    )))
}

pub(super) async fn list(
    serving: &Serving,
    _: Request<api::GetSettingsRequest>,
) -> Result<api::Settings, Status> {
    Ok(serving.node.read(|state| all(state.data())).await?)
}

pub(super) fn all(data: &pb::State) -> api::Settings {
    let settings = SPECS.iter().map(|spec| setting(data, spec)).collect();
    api::Settings { settings, servers: data.server_settings.clone() }
}

fn setting(data: &pb::State, spec: &Spec) -> api::Setting {
    api::Setting {
        name: spec.name.to_owned(),
        value: text(data, spec.setting).to_owned(),
        default: spec.default_in(data).to_owned(),
        values: spec.values.describe(),
        about: spec.about.to_owned(),
        has_no_effect: spec.has_no_effect(),
        phrase: Some(spec.values.phrase()),
        choices: spec.values.choices().iter().map(|word| (*word).to_owned()).collect(),
    }
}
