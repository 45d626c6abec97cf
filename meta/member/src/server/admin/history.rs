//! The history of changes: who changed what.

use api::watch_event;
use codis_problems::english;
use codis_proto::admin::v1 as api;
use codis_state::changes::describe;
use codis_state::reasons::with_texts;
use codis_state::users::hide_passwords;
use tonic::{Request, Status};

use crate::server::serving::Serving;
use codis_raft::node::Accepted;

pub(super) async fn list(
    serving: &Serving,
    request: Request<api::GetHistoryRequest>,
) -> Result<api::History, Status> {
    let changes = serving.node.history(request.into_inner().after);
    Ok(api::History { changes: changes.iter().map(|accepted| shown(accepted)).collect() })
}

/// An accepted change as operators see it.
pub(super) fn shown(accepted: &Accepted) -> watch_event::Change {
    let Accepted { index, epoch, mut command } = accepted.clone();
    command.change.iter_mut().for_each(hide_passwords);
    let phrase = command.change.as_ref().map(describe);
    let text = phrase.as_ref().map(english).unwrap_or_default();
    watch_event::Change { index, epoch, command: Some(with_texts(command)), text, phrase }
}
