//! Counts the hours for the whole group, see `State.hours`.

use std::time::Duration;

use codis_proto::meta::v1 as pb;
use pb::command::Change;
use tokio::time::sleep;

use crate::leader::member::Member;

const HOUR: Duration = Duration::from_secs(3600);

/// Counts until it is dropped. What a leader has measured of an hour is lost with it.
pub(crate) async fn run(member: &impl Member) {
    loop {
        let hours = member.read_stale(|state| state.hours).await.unwrap_or_default() + 1;
        sleep(HOUR).await;
        // A former leader stops by itself.
        let _ = member.step(Change::HourPassed(pb::HourPassed { hours }), 0).await;
    }
}
