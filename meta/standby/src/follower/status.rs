//! What a standby's leader reports, to operators and to the primary.

use codis_conventions::text::count;
use codis_problems::{Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::demand::Progress;
use codis_raft::node::unix_ms;

use super::Session;
use super::model::{Condition, Model};
use crate::error::Unfit;

/// Why the standby gets no further, as far as its link shows.
fn trouble(model: &Model) -> String {
    let of_groups = model.groups.values().map(|copy| &copy.trouble);
    let of_primary = model.heartbeat.iter().map(|heartbeat| &heartbeat.trouble);
    let copying = model.groups.values().filter(|copy| copy.copied_bytes.is_some()).count();
    match [&model.trouble]
        .into_iter()
        .chain(of_groups)
        .chain(of_primary)
        .find(|trouble| !trouble.is_empty())
    {
        Some(trouble) => trouble.clone(),
        None if copying > 0 => {
            format!("it is receiving the snapshot of {}", count(copying, "group"))
        }
        None if model.unreached.is_empty() => "it waits for the primary's writes".to_owned(),
        None => "its servers have yet to load what it has received".to_owned(),
    }
}

fn of_server(model: &Model, group: u32, server: &str) -> Option<Problem> {
    let unreadable = model.groups.get(&group).and_then(|copy| Some((copy, copy.snapshot()?)));
    let why = match model.condition(server)? {
        Condition::Silent | Condition::Loading => return None,
        Condition::Unfit(why) => why.clone(),
        Condition::Fed(facts) if facts.has_skipped => Unfit::Skipped,
        Condition::Fed(facts) => match unreadable {
            Some((copy, it)) if !facts.reads(it.format) && !copy.continues(&facts.position) => {
                Unfit::Format(it.format)
            }
            _ => {
                return facts
                    .excess
                    .map(|(used, max)| problem!(StandbyServerSmall { server, group, used, max }));
            }
        },
    };
    Some(problem!(StandbyServerUnfit { server, group, reason: format!("it {why}") }))
}

impl Session {
    /// The groups with slots that cannot reach the released moment; `None` until all servers have
    /// been asked.
    pub(crate) fn incomplete(&self, state: &pb::State) -> Option<Vec<u32>> {
        let model = self.model.lock();
        let mut servers = state.groups.values().flat_map(|group| &group.servers);
        servers.all(|it| model.condition(&it.address).is_some()).then(|| model.incomplete(state))
    }

    /// Fills in a status. Returns why the standby gets no further, in case it lags.
    pub(crate) fn report(&self, state: &pb::State, status: &mut api::StandbyStatus) -> String {
        let model = self.model.lock();
        let moment = model.reached.as_ref().map(|moment| moment.unix_ms);
        status.connected = model.heartbeat.is_some();
        status.moment_unix_ms = moment.unwrap_or(0);
        let now = model.primary_unix_ms().unwrap_or_else(unix_ms);
        (status.lag_ms, status.lag_bytes) =
            (moment.map(|it| now.saturating_sub(it)), model.lag_bytes(state));
        for (group, copy) in &model.groups {
            status.copying.extend(copy.copied_bytes.map(|_| *group));
            status.copied_bytes += copy.copied_bytes.unwrap_or(0);
        }
        status
            .problems
            .extend(model.unstaffed.iter().map(|group| problem!(StandbyNeedsServer { group })));
        for group in state.groups.values() {
            status.problems.extend(
                group.servers.iter().filter_map(|it| of_server(&model, group.id, &it.address)),
            );
        }
        trouble(&model)
    }

    pub(super) fn progress(&self) -> Progress {
        let (state, mut status) = (self.context.state(), api::StandbyStatus::default());
        let trouble = self.report(&state, &mut status);
        // A moment that a group has lost must not reassure the primary's operators.
        let is_complete = self.incomplete(&state).is_some_and(|groups| groups.is_empty());
        Progress {
            moment_unix_ms: if is_complete { status.moment_unix_ms } else { 0 },
            lag_bytes: status.lag_bytes,
            trouble: status.problems.into_iter().next().map_or(trouble, |problem| problem.text),
        }
    }
}
