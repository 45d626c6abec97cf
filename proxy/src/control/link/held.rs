//! Exchanges the [claims of held writes](codis_conventions::held_writes) with the other proxies.

use super::Shared;
use codis_conventions::held_writes::{LEASE, PROMPT, bounded};
use codis_proto::link::v1::proxy_message::Body;
use codis_proto::link::v1::{HeldWrites, Lateness};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The time between reports: at least, and at most while there are claims.
const PERIOD_MIN: Duration = Duration::from_millis(2);
const PERIOD: Duration = Duration::from_millis(250);

/// How long the shards may take to see which clients have closed while the process was frozen.
const WAKING: Duration = Duration::from_millis(20);

/// Reports this proxy's claims to the leader, for as long as the process runs.
pub(super) async fn report(shared: Arc<Shared>) {
    let (mut held, mut status) = (shared.claims.held(), shared.status.subscribe());
    let mut has_claims = false;
    loop {
        tokio::select! {
            _ = held.changed() => {}
            () = sleep(PERIOD), if has_claims => {}
            // A new leader must have them before it ends the barrier.
            _ = status.changed(), if has_claims => {}
        }
        let claims = bounded(held.borrow_and_update().values().flatten().copied());
        has_claims = !claims.is_empty();
        if status.borrow_and_update().connected {
            // The link may have ended.
            let _ = shared.done.send(Body::HeldWrites(HeldWrites { claims }));
        }
        sleep(PERIOD_MIN).await;
    }
}

/// Whether retries may have overtaken the writes that the topology of `epoch` holds. Requests have
/// been held `since` that time, and a newer topology has just arrived.
pub(super) async fn is_overtaken(shared: &Shared, epoch: u64, since: Instant) -> bool {
    if since.elapsed() < PROMPT {
        return false;
    }
    sleep(WAKING).await;
    if shared.claims.held().borrow().is_empty() {
        return false;
    }
    let mut answers = shared.lateness.subscribe();
    // The link may have ended.
    let _ = shared.done.send(Body::Lateness(Lateness { epoch, is_late: false }));
    let answer = timeout(LEASE, answers.wait_for(|answer| answer.epoch == epoch)).await;
    !matches!(answer, Ok(Ok(answer)) if !answer.is_late)
}

/// Makes the shards respect the claims that the leader has sent last, until their lease ends.
pub(super) async fn respect(shared: Arc<Shared>) {
    let mut listed = shared.held_elsewhere.subscribe();
    while listed.wait_for(|held| !held.claims.is_empty()).await.is_ok() {
        let publish = |held: &HeldWrites| shared.claims.publish_of_proxies(&held.claims);
        let mut publication = Some(publish(&listed.borrow_and_update()));
        while publication.is_some() {
            let is_renewed = timeout(LEASE, listed.changed()).await.is_ok();
            if !is_renewed {
                shared.held_elsewhere.send_replace(HeldWrites::default());
            }
            // The new claims are in force before the old ones end.
            let held = listed.borrow_and_update();
            publication = (!held.claims.is_empty()).then(|| publish(&held));
        }
    }
}
