//! What groups have lost.

use codis_problems::{Problem, Severity, problem};
use codis_proto::meta::v1 as pb;
use codis_state::losses::is_certain;
use pb::data_loss::{Cause, Extent};

use crate::clock::time_text;

/// How many losses get a problem of their own.
const SHOWN_MAX: usize = 20;

/// The problems of the losses: the most severe first, and then the newest.
pub(in crate::server) fn losses(all: &[pb::DataLoss], data: &pb::State) -> Vec<Problem> {
    let one = |loss: &pb::DataLoss| {
        let servers = data.groups.get(&loss.group).into_iter().flat_map(|group| &group.servers);
        let mut deposed = servers.filter_map(|server| server.deposed.as_ref());
        of(loss, data, deposed.any(|deposed| deposed.unix_ms == loss.unix_ms))
    };
    let mut problems: Vec<Problem> = all.iter().rev().map(one).collect();
    problems.sort_by_key(Problem::severity);
    if let Some(first) = problems.get(SHOWN_MAX) {
        let more = problem!(MoreLosses { count: problems.len() - SHOWN_MAX });
        let more = Problem { severity: first.severity, ..more };
        problems.splice(SHOWN_MAX.., [more]);
    }
    problems
}

/// Whether the loss is certain, or its extent is unknown and the group has fewer keys than before.
fn is_evident(loss: &pb::DataLoss) -> bool {
    let has_fewer_keys = loss.keys.is_some_and(|keys| keys.after < keys.before);
    is_certain(loss) || loss.extent() == Extent::Unknown && has_fewer_keys
}

/// Whether a loss fails `status --check`. An evident one does until it is acknowledged. Where
/// nobody is expected to do that, it does while the old master may have the writes, and a total one
/// for an hour at least.
fn is_risk(loss: &pb::DataLoss, data: &pb::State, has_old_master: bool) -> bool {
    if !loss.expires {
        return is_evident(loss) || has_old_master && loss.extent() == Extent::Seconds;
    }
    match loss.extent() {
        Extent::All => has_old_master || data.hours <= loss.hour + 1,
        Extent::Seconds | Extent::LastSecond | Extent::SkippedCommands => has_old_master,
        Extent::Unknown | Extent::WritesOfProxy => false,
    }
}

pub(super) fn of(loss: &pb::DataLoss, data: &pb::State, has_old_master: bool) -> Problem {
    let (server, group, time) = (&loss.server, loss.group, time_text(loss.unix_ms));
    let (seconds, keys) = (loss.lag_ms.div_ceil(1000), loss.keys.filter(|keys| keys.before > 0));
    let mut problem = match (loss.cause(), loss.extent()) {
        (Cause::Unrecorded, _) => problem!(LossesUnrecorded { time }),
        (Cause::Restart, Extent::All) => problem!(RestartLostAll { server, group, time }),
        (Cause::Restart, Extent::Seconds) => {
            problem!(RestartLostSeconds { server, group, time, seconds })
        }
        (Cause::Restart, Extent::LastSecond) => {
            problem!(RestartLostLastSecond { server, group, time })
        }
        (Cause::Restart, _) => problem!(RestartLossUnknown { server, group, time }),
        (_, Extent::All) => {
            let (previous, keys) = (server, keys.unwrap_or_default().before);
            problem!(PromotedEmpty { server: loss.successor, group, time, previous, keys })
        }
        (_, Extent::Seconds) => problem!(FailoverLostSeconds { server, group, time, seconds }),
        (_, Extent::SkippedCommands) => problem!(FailoverLostCommands { server, group, time }),
        (_, Extent::WritesOfProxy) => problem!(FailoverLeftProxy { server, group, time }),
        (_, _) => problem!(FailoverLossUnknown { server, group, time }),
    };
    let is_risk = is_risk(loss, data, has_old_master);
    problem.set_severity(if is_risk { Severity::Risk } else { Severity::Note });
    let counted = keys.filter(|keys| keys.after < keys.before && is_evident(loss));
    let details = [
        counted.map(|pb::KeyCounts { before, after }| problem!(LossOfKeys { before, after })),
        (loss.omitted > 0).then(|| problem!(LossesOmitted { group, count: loss.omitted })),
        (loss.id > 0).then(|| match loss.expires {
            _ if loss.holds_standby => problem!(LossHoldsStandby { loss: loss.id }),
            true => problem!(LossExpires { loss: loss.id }),
            false => problem!(LossUnacknowledged { loss: loss.id }),
        }),
    ];
    Problem { details: details.into_iter().flatten().collect(), ..problem }
}
