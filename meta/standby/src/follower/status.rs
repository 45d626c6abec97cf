//! What a standby's leader reports, to operators and to the primary.

use codis_conventions::text::count;
use codis_problems::{Code, Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::demand::Progress;
use codis_state::pairing::settings;
use codis_state::settings::lacking_replicas;

use super::Session;
use super::model::{Age, Condition, Facts, GroupCopy, Model, shortfall};
use super::port::Port;
use crate::error::Unfit;

/// Why the standby gets no further, as far as its link shows.
fn problem(model: &Model) -> String {
    let of_groups = model.groups.values().map(|copy| &copy.problem);
    let of_primary = model.heartbeat.iter().map(|heartbeat| &heartbeat.problem);
    let copying = model.groups.values().filter(|copy| copy.copied_bytes.is_some()).count();
    match [&model.problem]
        .into_iter()
        .chain(of_groups)
        .chain(of_primary)
        .find(|problem| !problem.is_empty())
    {
        Some(problem) => problem.clone(),
        None if copying > 0 => {
            format!("it is receiving the snapshot of {}", count(copying, "group"))
        }
        None if model.unreached.is_empty() => "it waits for the primary's writes".to_owned(),
        None => "its servers have yet to load what it has received".to_owned(),
    }
}

/// Why a server cannot load its group's data, or could not once the primary sends it.
fn unfit_for(copy: &GroupCopy, facts: &Facts) -> Option<Unfit> {
    let needed = copy.snapshot().filter(|_| !copy.continues(&facts.position));
    match needed.filter(|snapshot| !facts.reads(snapshot.format)) {
        Some(snapshot) => Some(Unfit::Format(snapshot.format)),
        None => shortfall(&facts.capacity, copy.master.as_ref()?),
    }
}

fn of_server(model: &Model, port: &Port, group: u32, server: &str) -> Option<Problem> {
    let unfit =
        |why: &Unfit| problem!(StandbyServerUnfit { server, group, reason: format!("it {why}") });
    let small = |(used, max): (u64, u64)| problem!(StandbyServerSmall { server, group, used, max });
    match model.condition(server)? {
        Condition::Silent | Condition::Loading => None,
        Condition::Unfit(why) => Some(unfit(why)),
        Condition::Fed(facts) if facts.has_skipped => Some(unfit(&Unfit::Skipped)),
        Condition::Fed(facts) if facts.is_cut_off => {
            Some(unfit(&Unfit::NoLink(format!("{}:{}", port.host, port.number))))
        }
        Condition::Fed(facts) => {
            let why = model.groups.get(&group).and_then(|copy| unfit_for(copy, facts));
            why.as_ref().map(unfit).or_else(|| facts.excess.map(small))
        }
    }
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
        let (moment, age) = model.reached.unzip();
        status.connected = model.heartbeat.is_some();
        status.moment_unix_ms = moment.unwrap_or(0);
        (status.lag_ms, status.lag_bytes) = (age.map(Age::ms), model.lag_bytes(state));
        for (group, copy) in &model.groups {
            status.copying.extend(copy.copied_bytes.map(|_| *group));
            status.copied_bytes += copy.copied_bytes.unwrap_or(0);
        }
        status
            .problems
            .extend(model.unstaffed.iter().map(|group| problem!(StandbyNeedsServer { group })));
        for group in state.groups.values() {
            status.problems.extend(
                group
                    .servers
                    .iter()
                    .filter_map(|it| of_server(&model, &self.port, group.id, &it.address)),
            );
        }
        let lacks = |(group, count, wanted): (u32, u32, u32)| {
            problem!(StandbyLacksReplicas { group, count, wanted })
        };
        status.problems.extend(lacking_replicas(state).map(lacks));
        let schedule = state.backups.iter().filter_map(|backups| backups.schedule.as_ref());
        let primary = model.primary_settings.as_ref();
        if status.connected
            && model.reached.is_some()
            && !primary.is_some_and(settings::has_backups)
        {
            status
                .problems
                .extend(schedule.map(|it| problem!(StandbyBackupsPaused { url: it.url })));
        }
        if let Some(primary) = primary {
            status.differences = settings::differences(primary, &settings::of(state));
        }
        problem(&model)
    }

    pub(super) fn progress(&self) -> Progress {
        let (state, mut status) = (self.context.state(), api::StandbyStatus::default());
        let problem = self.report(&state, &mut status);
        // A moment that a group has lost must not reassure the primary's operators.
        let is_complete = self.incomplete(&state).is_some_and(|groups| groups.is_empty());
        // These do not hold it up.
        let codes = [Code::StandbyLacksReplicas, Code::StandbyBackupsPaused];
        status.problems.retain(|it| !codes.iter().any(|code| code.is_of(it)));
        Progress {
            moment_unix_ms: if is_complete { status.moment_unix_ms } else { 0 },
            lag_bytes: status.lag_bytes,
            lag_ms: status.lag_ms,
            settings: Some(settings::of(&state)),
            groups: state
                .groups
                .values()
                .filter(|it| !it.servers.is_empty())
                .map(|it| it.id)
                .collect(),
            spares: state.spares.values().filter(|it| !it.leaves && it.former.is_none()).count()
                as u32,
            received: Default::default(),
            problem: status.problems.into_iter().next().map_or(problem, |problem| problem.text),
        }
    }
}
