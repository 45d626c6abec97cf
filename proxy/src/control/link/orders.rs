//! Carries out the orders of operators and of backups, which arrive through the metadata group.

use crate::control::reload;
use crate::control::state::State;
use codis_dataplane::clients::KillFilter;
use codis_dataplane::messages::ShardMessage;
use codis_problems::{Notes as _, Problem, problem};
use codis_proto::link::v1 as wire;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tracing::{error, info};
use wire::order::What;
use wire::proxy_message::Body;

/// Carries out orders, each in its own task, and sends the outcomes to `done`.
pub(super) async fn obey(
    state: Arc<State>,
    mut orders: mpsc::UnboundedReceiver<wire::Order>,
    done: mpsc::UnboundedSender<Body>,
) {
    while let Some(order) = orders.recv().await {
        let (state, done) = (Arc::clone(&state), done.clone());
        tokio::spawn(async move {
            let outcome = carry_out(&state, order.what).await;
            let outcome =
                outcome.unwrap_or_else(|error| wire::Done { error, ..Default::default() });
            // The link may have ended in the meantime.
            let _ = done.send(Body::Done(wire::Done { number: order.number, ..outcome }));
        });
    }
}

async fn carry_out(state: &State, what: Option<What>) -> Result<wire::Done, String> {
    let notes: Result<Vec<Problem>, String> = match what {
        Some(What::ReadAclLog(read)) => {
            let acl_log =
                state.shards.acl_log(read).await.map_err(|missing| missing.to_string())?;
            return Ok(wire::Done { acl_log, ..Default::default() });
        }
        Some(What::KillClients(wire::KillClients { user, max_age_s, subscribed, .. })) => {
            let filter =
                KillFilter { user: Some(user), max_age_s, subscribed, ..Default::default() };
            let killed = state.shards.kill(&filter).await.map_err(|missing| missing.to_string())?;
            return Ok(wire::Done { killed, ..Default::default() });
        }
        Some(What::AddChecks(code)) => {
            // A large library must not delay a topology.
            let rewrite = move || codis_dataplane::library_with_checks(&code);
            let library = spawn_blocking(rewrite).await.map_err(|error| error.to_string())?;
            return Ok(wire::Done { library, ..Default::default() });
        }
        Some(What::Reload(_)) => {
            info!("reloading the settings for an operator");
            reload::reload(state, reload::Cause::Operator).map_err(|error| {
                error!("the settings stay as they were: {error}");
                error.to_string()
            })
        }
        Some(What::Restart(_)) => {
            info!("replacing this process for an operator");
            let successor = state.restart().await?;
            Ok(vec![problem!(ProxyReplaced { pid: successor.pid, proxy: successor.token })])
        }
        Some(What::HoldWrites(wire::HoldWrites { cut, limit_us })) => {
            let asked =
                state.shards.ask_all(|held| ShardMessage::HoldWrites { cut, limit_us, held });
            asked.await.complete().map_err(|_| "its writes in flight took too long")?;
            Ok(Vec::new())
        }
        Some(What::ReleaseWrites(wire::ReleaseWrites { cut })) => {
            let asked =
                state.shards.ask_all(|was_held| ShardMessage::ReleaseWrites { cut, was_held });
            let were_held = asked.await.complete().map_err(|_| "a shard does not answer")?;
            let is_good = cut == 0 || !were_held.contains(&false);
            is_good.then(Vec::new).ok_or_else(|| "it could not hold writes any longer".into())
        }
        None => Err("this release of the proxy does not support this: upgrade it by hand".into()),
    };
    Ok(wire::Done::default().with_notes(notes?))
}
