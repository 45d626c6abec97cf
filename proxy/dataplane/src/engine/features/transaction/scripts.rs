//! The scripts of a transaction; see [`crate::engine::core::servers::scripts`].

use super::{Item, Queued, Transaction, runs_anywhere, slots_of_queued};
use crate::command::CommandId;
use crate::engine::core::servers::scripts::{Company, Obstacle};
use crate::engine::core::{Call, Core, Login, runs_script};
use crate::ids::{BackendId, SessionId};
use crate::slots::SlotSet;
use std::collections::{BTreeSet, VecDeque};

/// For each call of a script that one server gets: the request to send in its place, if any.
pub(super) struct QueuedScripts(VecDeque<Option<Vec<u8>>>);

impl QueuedScripts {
    /// Loads the scripts on the server, before MULTI. `is_own` says whether the request with an
    /// index among those for servers runs there.
    pub(super) fn prepare(
        core: &mut Core,
        (session, backend): (SessionId, BackendId),
        transaction: &Transaction,
        is_own: impl Fn(usize) -> bool,
    ) -> Self {
        let (mut calls, mut index) = (VecDeque::new(), 0);
        if transaction.runs_script() {
            transaction.each(|item| {
                let Item::Request(id, request, database) = item else { return };
                if runs_script(id) && is_own(index) {
                    let call = core.script_call(Call { session, id, request }, database);
                    let replacement = core.prepare_script(backend, call, Company::Transaction);
                    calls.push_back(replacement.map(|it| it.bytes));
                }
                index += 1;
            });
        }
        if calls.iter().any(Option::is_some) {
            core.backends[backend].loaded.get_or_insert_default().has_queued_checks = true;
        }
        Self(calls)
    }

    /// What to send in place of the next request, which has this command.
    #[inline]
    pub(super) fn replaced(&mut self, id: CommandId) -> Option<Vec<u8>> {
        (!self.0.is_empty() && runs_script(id)).then(|| self.0.pop_front())??
    }
}

/// As whom the scripts of a transaction that concerns these slots run, or the first obstacle.
pub(super) fn admit_scripts(
    core: &mut Core,
    session: SessionId,
    transaction: &Transaction,
    slots: &SlotSet,
) -> Result<Login, Obstacle> {
    // SCRIPT LOAD runs after the servers have answered, which is too late for calls behind it.
    for queued in &transaction.queue {
        if let Queued::After(bytes) = queued {
            core.remember_if_loaded(bytes);
        }
    }
    let mut outcome = Ok(core.login_for_scripts(session));
    transaction.each(|item| match item {
        Item::Request(id, request, database) if runs_script(id) && outcome.is_ok() => {
            let mut own = slots_of_queued(core, database, id, request);
            if runs_anywhere(core, database, id, request) {
                own.extend(slots);
            }
            let topology = &core.routes.topology;
            let groups = own.iter().filter_map(|it| topology.slots[usize::from(it)].state.group());
            let groups: BTreeSet<u32> =
                groups.map(|group| topology.group(group).identity()).collect();
            let call = core.script_call(Call { session, id, request }, database);
            for group in groups {
                let Ok(so_far) = outcome else { break };
                outcome = core.admit_script(group, call).map(|login| login.max(so_far));
            }
        }
        _ => {}
    });
    outcome
}
