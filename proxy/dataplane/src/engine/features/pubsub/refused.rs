//! Retries subscriptions that a server refuses although clients have them, with growing pauses.
//!
//! When a server refuses a new subscription, the client gets an error. An existing subscription is
//! sent again when a connection was lost or a slot has moved. At that moment the server may be out
//! of memory, or may forbid the channel. The subscribers cannot be told. So the proxy keeps
//! retrying, and reports in its log, INFO and metrics that they miss messages.

use super::PubSub;
use super::topic::SubscriptionState;
use crate::engine::core::Core;
use crate::engine::features::pubsub::feed::servers_of;
use crate::ids::BackendId;
use codis_service::backoff::Backoff;
use std::time::Duration;

/// When refused subscriptions are retried.
#[derive(Debug)]
pub(super) struct Retries {
    due_us: Option<u64>,
    backoff: Backoff,
}

impl Default for Retries {
    fn default() -> Self {
        Self {
            due_us: None,
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(5)),
        }
    }
}

impl super::topic::Topic {
    /// Whether a server refuses it although sessions are subscribed.
    pub(super) fn is_refused(&self) -> bool {
        let refuses = |place: &super::topic::TopicAtServer| {
            matches!(place.word, SubscriptionState::Refused(_))
        };
        !self.subscribers.is_empty() && self.places.iter().any(refuses)
    }
}

impl PubSub {
    /// When refused subscriptions are retried, in microseconds on the engine's clock; `u64::MAX` if
    /// there are none.
    pub(crate) fn due_us(&self) -> u64 {
        self.retries.due_us.unwrap_or(u64::MAX)
    }

    /// Handles the refusal of a topic that sessions are subscribed to.
    pub(super) fn on_refused(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        topic: u32,
        text: &str,
    ) {
        if self.retries.due_us.is_some() {
            // A retry is already scheduled, and the first refusal was logged.
            return;
        }
        let name = String::from_utf8_lossy(&self.topics[topic as usize].name).into_owned();
        tracing::warn!(
            shard = core.shard,
            backend = %core.backends[backend].address,
            name,
            text,
            "a server refuses a subscription: its subscribers miss messages until a retry succeeds"
        );
        self.schedule_retry(core);
    }

    fn schedule_retry(&mut self, core: &mut Core) {
        self.retries.due_us = Some(core.after_jitter(self.retries.backoff.failed()));
    }

    /// Whether sessions are subscribed to a topic that a server has yet to confirm. The server may
    /// have refused it, or be down.
    fn is_unconfirmed(&self, core: &Core, topic: u32) -> bool {
        let target = &self.topics[topic as usize];
        let is_confirmed = |server: u16| {
            let feed = core.routes.subscriber_of(server);
            feed.and_then(|feed| target.word(feed)) == Some(&SubscriptionState::Confirmed)
        };
        !target.subscribers.is_empty() && !servers_of(core, target).into_iter().all(is_confirmed)
    }

    /// Retries the refused subscriptions, until every server has confirmed all that it should have.
    pub(crate) fn retry_refused(&mut self, core: &mut Core) {
        let mut unconfirmed = self.all();
        unconfirmed.retain(|topic| self.is_unconfirmed(core, *topic));
        if unconfirmed.is_empty() {
            self.retries = Retries::default();
            tracing::info!(shard = core.shard, "servers accept all subscriptions again");
            return;
        }
        for topic in unconfirmed {
            self.subscribe_on_servers(core, topic);
        }
        self.schedule_retry(core);
    }
}
