//! What a standby's leader reports, to operators and to the primary.

use codis_conventions::text::count;
use codis_problems::{Code, Problem, Reason, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::demand::Progress;
use codis_reconcile::standby::{Condition, Facts, Misfit, servers_of, shortfall};
use codis_state::pairing::{self, settings};
use codis_state::settings::write_acks;

use super::Session;
use super::journal::{GroupCopy, Model};
use crate::Mirrored;

/// Why the standby gets no further, as far as its link shows.
fn problem(model: &Model) -> String {
    let of_groups = model.journal.groups.values().map(|copy| &copy.problem);
    let of_primary = model
        .journal
        .heartbeat
        .iter()
        .filter(|_| model.journal.is_connected)
        .map(|heartbeat| &heartbeat.problem);
    let copying = model.journal.groups.values().filter(|copy| copy.copied_bytes.is_some()).count();
    match [&model.journal.problem]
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

/// How much of the primary's streams the readers lack, if the link shows that.
fn lag_bytes(model: &Model, state: &pb::State) -> Option<u64> {
    let of = |group: u32| {
        let copy = model
            .journal
            .groups
            .get(&group)
            .filter(|it| it.is_steady() && it.problem.is_empty())?;
        let received = copy.received.as_ref()?.lock().end().offset;
        let marked = model.journal.marks.back().and_then(|mark| mark.moment.positions.get(&group));
        let newest = received.max(marked.map_or(0, |position| position.offset));
        Some(newest.saturating_sub(model.reader(state, group)?.1.position.offset))
    };
    model.reached.as_ref().filter(|_| model.journal.is_connected)?;
    pairing::owners(state).into_iter().map(of).sum()
}

/// Why a server cannot load its group's data, or could not once the primary sends it.
fn unfit_for(copy: &GroupCopy, facts: &Facts) -> Option<Misfit> {
    let needed = copy.snapshot().filter(|_| !copy.continues(&facts.position));
    match needed.filter(|snapshot| !facts.reads(snapshot.format)) {
        Some(snapshot) => Some(Misfit::Format(snapshot.format)),
        None => shortfall(&facts.capacity, copy.master.as_ref()?),
    }
}

fn of_server(model: &Model, port: &str, group: u32, server: &str) -> Option<Problem> {
    let unfit = |why: &Misfit| {
        problem!(StandbyServerUnfit { server, group, reason: Reason::quote(format!("it {why}")) })
    };
    let small = |(used, max): (u64, u64)| problem!(StandbyServerSmall { server, group, used, max });
    match model.condition(server)? {
        Condition::Silent | Condition::Loading => None,
        Condition::Unfit(why) => Some(unfit(why)),
        Condition::Fed(facts) if facts.has_skipped => Some(unfit(&Misfit::Skipped)),
        Condition::Fed(facts) if facts.is_cut_off => Some(unfit(&Misfit::NoLink(port.to_owned()))),
        Condition::Fed(facts) => {
            let why = model.journal.groups.get(&group).and_then(|copy| unfit_for(copy, facts));
            why.as_ref().map(unfit).or_else(|| facts.excess.map(small))
        }
    }
}

impl Session {
    /// The groups with slots that cannot reach the released moment; `None` until all servers have
    /// been asked.
    pub(crate) fn incomplete(&self, state: &pb::State) -> Option<Vec<u32>> {
        let model = self.model();
        state.groups.keys().all(|id| model.has_asked(state, *id)).then(|| model.incomplete(state))
    }

    pub(crate) fn mirrored(&self, state: &pb::State) -> Mirrored {
        let model = self.model();
        let heartbeat = model.journal.heartbeat.clone().unwrap_or_default();
        let mut in_step = std::collections::BTreeMap::new();
        for group in state.groups.keys().copied() {
            let has_data =
                heartbeat.groups.contains_key(&group) || pairing::owners(state).contains(&group);
            let servers = match has_data {
                true => Vec::from_iter(model.on_time(state, group)),
                false => Vec::from_iter(model.fed(state, group)),
            };
            let usable = servers.into_iter().filter(|(_, facts)| facts.takes_data());
            in_step.extend(usable.map(|(address, it)| (address.to_owned(), it.run_id.clone())));
        }
        Mirrored { groups: heartbeat.groups, owners: heartbeat.owners, in_step }
    }

    /// Fills in a status. Returns why the standby gets no further, in case it lags.
    pub(crate) fn report(&self, state: &pb::State, status: &mut api::StandbyStatus) -> String {
        let model = self.model();
        let (reached, port) =
            (model.reached.as_ref(), format!("{}:{}", self.upstream.host, self.upstream.port));
        status.connected = model.journal.is_connected;
        status.moment_unix_ms = reached.map_or(0, |it| it.moment.unix_ms);
        status.lag_ms =
            reached.map(|it| it.age_ms.saturating_add(it.since.elapsed().as_millis() as u64));
        status.lag_bytes = lag_bytes(&model, state);
        for (group, copy) in &model.journal.groups {
            status.copying.extend(copy.copied_bytes.map(|_| *group));
            status.copied_bytes += copy.copied_bytes.unwrap_or(0);
        }
        let of_primary =
            model.journal.heartbeat.iter().flat_map(|heartbeat| heartbeat.groups.keys());
        let unstaffed = of_primary.filter(|group| servers_of(state, **group).is_empty());
        status.problems.extend(unstaffed.map(|group| problem!(StandbyNeedsServer { group })));
        for group in state.groups.values() {
            status.problems.extend(
                group
                    .servers
                    .iter()
                    .filter_map(|it| of_server(&model, &port, group.id, &it.address)),
            );
        }
        for group in pairing::owners(state).iter().filter_map(|id| state.groups.get(id)) {
            let is_known = reached.is_some() && model.has_asked(state, group.id);
            let usable = model.in_step(state, group.id).filter(|(_, it)| it.takes_data()).count();
            let count = if is_known { usable } else { group.servers.len() }.saturating_sub(1);
            let (group, wanted) = (group.id, write_acks(state, group) as usize);
            let lacks = problem!(StandbyLacksReplicas { group, count, wanted });
            status.problems.extend((count < wanted).then_some(lacks));
        }
        let schedule = state.backups.iter().filter_map(|backups| backups.schedule.as_ref());
        let primary = model.journal.primary_settings.as_ref();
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
