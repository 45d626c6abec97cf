//! A product's role beside its primary or its standby.

use codis_backup::moment;
use codis_import::printable;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::pairing::Phase;
use codis_state::ranges;

use super::tables::bytes;

/// The role and the lag.
pub(crate) fn lines(status: &api::StandbyStatus) -> Vec<String> {
    let Some(peer) = &status.peer else {
        return vec!["this product is no standby, and has none".to_owned()];
    };
    let other = printable(&format!("{} at {}", peer.product, peer.addresses.join(", ")));
    let mut lines = vec![match status.phase() {
        Phase::Primary => format!("primary; its standby is {other}"),
        Phase::Yielding => format!("primary, in a switchover to {other}"),
        Phase::Standby => format!("standby of {other}"),
        Phase::Promoting => format!("standby of {other}, being promoted"),
        Phase::Deposed => format!("former primary, replaced by {other}"),
    }];
    if let Some(lag_ms) = status.lag_ms {
        let size = status.lag_bytes.map(|it| format!(" and {}", bytes(it))).unwrap_or_default();
        let (seconds, time) = (lag_ms as f64 / 1e3, moment::text(status.moment_unix_ms));
        lines.push(format!("the standby is {seconds:.1} s{size} behind, with the data of {time}"));
    }
    if !status.copying.is_empty() {
        let (groups, size) = (ranges(status.copying.iter().copied()), bytes(status.copied_bytes));
        lines.push(format!("copying group {groups}: {size} so far"));
    }
    if status.spooled_bytes > 0 {
        lines.push(format!("{} wait for it on the leader's disk", bytes(status.spooled_bytes)));
    }
    lines
}

/// The same with its problems.
pub(crate) fn whole(status: &api::StandbyStatus) -> String {
    let problems = status.problems.iter().map(|it| format!("warning: {}", super::problem(it)));
    with_differences(&Vec::from_iter(lines(status).into_iter().chain(problems)).join("\n"), status)
}

/// A text, followed by the settings in which the two sites differ.
pub(crate) fn with_differences(text: &str, status: &api::StandbyStatus) -> String {
    let notes = status.differences.iter().map(|it| printable(&super::problem(it)));
    super::noted(text, &Vec::from_iter(notes))
}
