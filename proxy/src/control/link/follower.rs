//! The task that keeps a stream to the group's leader open for as long as the proxy runs.

use super::addresses::Addresses;
use super::failure::Failure;
use super::open::Dialer;
use super::session::{Me, Outcomes, Session};
use super::{Registration, Shared, Status};
use codis_proto::link::v1::Former;
use codis_proto::link::v1::proxy_message::Body;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, error, info, warn};

/// How long a member may take from the connection to the first topology. This includes committing
/// the registration to the group's log.
const OPEN_MAX: Duration = Duration::from_secs(3);

/// How long a refusal that may pass soon is retried before it counts as final.
const SOON: Duration = Duration::from_secs(3);

/// The pause between attempts to tell the group that the proxy stops. The time for this is short,
/// and the only member may have been replaced together with this process.
const LAST_PAUSE: Duration = Duration::from_millis(50);

/// How often the log repeats that the group does not answer.
const SILENCE_SAID_AGAIN: Duration = Duration::from_secs(60);

/// See the module's documentation.
pub(super) struct Follower {
    shared: Arc<Shared>,
    addresses: Addresses,
    dialer: Dialer,
    me: Me,
    /// The tokens that this process has registered with since the last accepted registration, which
    /// is the first.
    tokens: Vec<String>,
    /// The outcomes of operators' orders.
    outcomes: Outcomes,
    /// Since when every attempt has been refused in a way that may pass soon.
    soon_since: Option<Instant>,
    /// How many attempts have found no leader since another group refused the proxy.
    silent: usize,
    said: Said,
}

/// What has been logged already, so that a lasting problem does not fill the log.
#[derive(Default)]
struct Said {
    /// The last refusal.
    refusal: String,
    /// When the log last said that the group does not answer.
    away: Option<Instant>,
}

impl Follower {
    pub(super) fn new(
        shared: Arc<Shared>,
        listed: Vec<String>,
        (dialer, me): (Dialer, Me),
        outcomes: mpsc::UnboundedReceiver<Body>,
    ) -> Self {
        let addresses = Addresses::new(listed, fastrand::Rng::new());
        let said = Said::default();
        let outcomes = Outcomes { arriving: outcomes, waiting: VecDeque::new() };
        let tokens = Vec::new();
        let (soon_since, silent) = (None, 0);
        Self { shared, addresses, dialer, me, tokens, outcomes, soon_since, silent, said }
    }

    /// Follows the group until it knows that the proxy stops, or refuses a proxy that serves no
    /// client yet.
    pub(super) async fn run(mut self) {
        let mut stopping = self.shared.stopping.subscribe();
        loop {
            let last = *stopping.borrow();
            let is_stopping = last.is_some();
            // A proxy that has registered would count as lost, and one that was replaced must leave
            // the list. The leader may be changing, as in a rollout of all programs.
            if last.is_some_and(|last| !last.succeeded && self.tokens.is_empty()) {
                return;
            }
            let address = self.addresses.take();
            let ended = self.attempt(&address).await;
            self.shared.peers.send_if_modified(|listed| std::mem::take(&mut listed.is_current));
            let failure = match ended {
                Ok(()) => return,
                Err(Failure::Outdated) => {
                    self.addresses.failed(Some(address));
                    continue;
                }
                Err(failure) => failure,
            };
            self.judge_persisted(&failure);
            if self.must_end(&failure) {
                let reason =
                    format!("the metadata group refuses this proxy: {failure} (from {address})");
                self.shared.refused.send_replace(Some(reason));
                return;
            }
            if failure == Failure::TokenTaken {
                self.me.take_another_token(&self.shared).await;
            }
            self.note(&address, &failure);
            if failure == Failure::Removed {
                self.shared.removed.send_replace(true);
                let _ = stopping.wait_for(Option::is_some).await;
                return;
            }
            let pause = self.addresses.failed(failure.leader());
            tokio::select! {
                () = sleep(if is_stopping { LAST_PAUSE } else { pause }) => {}
                _ = stopping.wait_for(Option::is_some), if !is_stopping => {}
            }
        }
    }

    /// Follows the member at `address` for as long as it serves. Returns `Ok` once the proxy stops.
    async fn attempt(&mut self, address: &str) -> Result<(), Failure> {
        let registration = self.me.registration(&self.shared);
        let former = self.former(&registration.token);
        let last = self.me.last_topology(&self.shared);
        let open = self.dialer.open(address, registration.clone(), former, last);
        let opened = timeout(OPEN_MAX, open).await.unwrap_or_else(|_elapsed| {
            Err(Failure::unreachable(format!("no topology within {OPEN_MAX:?}")))
        })?;
        let (proxy_id, members) = (opened.welcome.proxy_id, opened.welcome.members.clone());
        let place = Registration {
            token: registration.token.clone(),
            admin_addr: registration.admin_addr.clone(),
        };
        self.shared.registered.send_replace(place);
        self.tokens = vec![registration.token.clone()];
        let Self { shared, me, outcomes, .. } = self;
        let session = Session::begin(shared, me, &registration, opened, outcomes)?;
        self.addresses.reached(&members);
        self.said = Said::default();
        shared.status.send_modify(|status| {
            status.connected = true;
            address.clone_into(&mut status.leader);
            status.last_refusal.clear();
        });
        let epoch = shared.status.borrow().epoch;
        info!("connected to the metadata group at {address} as proxy {proxy_id}, at epoch {epoch}");
        session.run().await
    }

    /// The other tokens by which the group may know this process.
    fn former(&mut self, token: &str) -> Vec<Former> {
        if !self.tokens.iter().any(|known| known == token) {
            self.tokens.push(token.to_owned());
        }
        let others = self.tokens.iter().filter(|known| *known != token);
        let own = &self.me.registration.token;
        others.map(|other| Former { token: other.clone(), temporary: other != own }).collect()
    }

    /// Records `failure` for the operator, and logs it unless it has been logged already.
    fn note(&mut self, address: &str, failure: &Failure) {
        let was_connected = self.shared.status.borrow().connected;
        let reason = format!("{address}: {failure}");
        self.shared.status.send_modify(|status| {
            let Status { connected, last_refusal, .. } = status;
            *connected = false;
            // A redirection to the leader is not a problem yet.
            if failure.leader().is_none() || last_refusal.is_empty() {
                last_refusal.clone_from(&reason);
            }
        });
        match failure {
            Failure::Unavailable { .. } => self.note_absence(was_connected, &reason),
            Failure::Refused { .. } | Failure::Nonsense(_) if self.said.refusal != reason => {
                error!("the metadata group refuses this proxy, which keeps trying: {reason}");
                self.said.refusal = reason;
            }
            Failure::Refused { .. } | Failure::Nonsense(_) => debug!("refused again: {reason}"),
            Failure::Removed => error!("{failure}"),
            // A taken token has been logged, and is resolved by a new token. An outdated
            // registration only needs a new one.
            Failure::TokenTaken | Failure::Outdated => {}
        }
    }

    fn note_absence(&mut self, was_connected: bool, reason: &str) {
        let epoch = self.shared.status.borrow().epoch;
        if was_connected {
            warn!(
                "lost the metadata group, reconnecting; clients are served with epoch {epoch}: \
                 {reason}"
            );
            self.said.away = Some(Instant::now());
            return;
        }
        debug!("no metadata group yet: {reason}");
        let since = *self.said.away.get_or_insert_with(Instant::now);
        if since.elapsed() >= SILENCE_SAID_AGAIN {
            warn!(
                "the metadata group still does not answer; clients are served with epoch {epoch}: \
                 {reason}"
            );
            self.said.away = Some(Instant::now());
        }
    }

    /// Records whether the proxy may start with its persisted topology.
    ///
    /// It may not while another group refuses it: that group may have assigned the slots to other
    /// servers. After a round of all members without a leader, the group counts as unreachable.
    fn judge_persisted(&mut self, failure: &Failure) {
        if failure.is_of_another_group() {
            self.silent = 0;
            self.shared.barred.send_replace(Some(failure.to_string()));
        } else if matches!(failure, Failure::Unavailable { leader: None, .. }) {
            self.silent += 1;
            if self.silent >= self.addresses.count() {
                self.shared.barred.send_replace(None);
            }
        }
    }

    /// Whether a refusal ends the process: it serves no client yet, and waiting will not help.
    fn must_end(&mut self, failure: &Failure) -> bool {
        if failure.may_pass_soon() {
            if self.soon_since.get_or_insert_with(Instant::now).elapsed() < SOON {
                return false;
            }
        } else {
            self.soon_since = None;
        }
        let serves =
            self.shared.received.borrow().is_some() || *self.shared.serves_persisted.borrow();
        let awaits_backup = self.me.awaits_backup && failure.is_of_another_group();
        failure.is_final() && !serves && !awaits_backup
    }
}
