//! `codis-admin watch` and `codis-admin history`

use super::Session;
use crate::{Failure, output};
use codis_member::client::{Api, ClientError, Retry};
use codis_proto::admin::v1 as api;
use std::time::Duration;

/// How long a watch may last.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);

/// How long to wait before a closed stream is reopened.
const REOPEN_PAUSE: Duration = Duration::from_millis(100);

/// How long `history` waits for the list of running operations.
const LIST_MAX: Duration = Duration::from_secs(1);

const NOT_LISTED: &str =
    "note: the leader has not said what is running: see `codis-admin operation list`";

impl Session {
    pub(super) async fn history(&mut self) -> Result<(), Failure> {
        let history = self.client.call(api::GetHistoryRequest::default(), Api::get_history).await?;
        self.output.answer("codis.admin.v1.History", &history, || output::history(&history))?;
        if !self.output.is_for_people() {
            return Ok(());
        }
        // Any member has a history, but only a leader has the list.
        let running = match tokio::time::timeout(LIST_MAX, self.operations()).await {
            Ok(Ok(listed)) => output::operations(&listed),
            _ => Some(NOT_LISTED.to_owned()),
        };
        if let Some(text) = running {
            eprintln!("{text}");
        }
        Ok(())
    }

    /// Prints changes until the reader or the operator stops it. Continues on another member if
    /// this one goes away.
    pub(super) async fn watch(&mut self, all: bool) -> Result<(), Failure> {
        loop {
            let mut events = self
                .client
                .call(api::WatchRequest { all }, async |api, mut q| {
                    q.set_timeout(WATCH_TIMEOUT);
                    api.watch(q).await
                })
                .await?;
            loop {
                match events.message().await {
                    Ok(Some(event)) => {
                        let name = "codis.admin.v1.WatchEvent";
                        self.output.line(name, &event, || output::event(&event))?;
                    }
                    Err(status) if Retry::of(&status) == Retry::Final => {
                        return Err(ClientError::Refused(Box::new(status)).into());
                    }
                    Ok(None) | Err(_) => break,
                }
            }
            // Avoids a busy loop if a member ends each stream at once.
            tokio::time::sleep(REOPEN_PAUSE).await;
        }
    }
}
