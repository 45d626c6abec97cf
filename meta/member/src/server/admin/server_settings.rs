//! The settings that every Redis server gets.

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use pb::command::Change;
use tonic::{Request, Status};

use super::change;
use super::groups::not_fit;
use crate::server::refused;
use crate::server::serving::Serving;

/// Tries new values on the servers, stores them, and puts them in force. Applications repeat their
/// CONFIG SET at every start, so a call that changes nothing leaves no entry in the log.
pub(crate) async fn set(
    serving: &Serving,
    request: Request<api::SetServerSettingsRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, api::SetServerSettingsRequest { call, values, remove }) =
        request.into_parts();
    let names = Vec::from_iter(values.keys().chain(&remove).cloned());
    let change = pb::ServerSettingsSet { values: values.clone(), remove };
    let change = Change::ServerSettingsSet(change);
    let checked = change.clone();
    // The rules are checked first: no server must try a setting that is not harmless.
    let checked = serving.node.read(move |state| {
        let after = state.after(&checked);
        // A running goal must hear of it even then.
        let goal = codis_state::goal::running(state.data());
        let amends = goal.is_some_and(|goal| {
            names.iter().any(|name| {
                let planned = goal.server_settings.get(name);
                planned.is_some() && planned != state.data().server_settings.get(name)
            })
        });
        after.map(|after| {
            (amends || after.server_settings != state.data().server_settings, state.epoch())
        })
    });
    let (is_new, epoch) = checked.await?.map_err(refused::by_rule)?;
    let mut changed = api::Changed { epoch, ..api::Changed::default() };
    if is_new {
        if !values.is_empty() {
            serving
                .servers
                .try_settings(&values, &[])
                .await
                .map_err(|why| not_fit(serving, why))?;
        }
        changed = change::with(serving, &metadata, call, change).await?;
    }
    if !values.is_empty() {
        serving.servers.enforce_settings().await.map_err(|why| {
            not_fit(serving, format!("the value is stored, but not all servers have it yet: {why}"))
        })?;
    }
    Ok(changed)
}
