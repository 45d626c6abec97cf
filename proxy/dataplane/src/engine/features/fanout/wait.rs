//! WAIT and WAITAOF of a session: which masters are asked, and what a change of master means.
//!
//! The masters that have the session's writes are asked, in the rounds of [`super::acks`]. If one
//! of them changes, or slots move, the request is *suspended* like any other, and then starts over
//! with the rest of its timeout. It fails if a write may have been
//! [lost](crate::engine::core::connections::written).

use super::acks::{self, Acks};
use super::{FanOuts, Part, Work};
use crate::engine::core::connections::answers::UNBLOCKED;
use crate::engine::core::routing::forward::Master;
use crate::engine::core::{Call, Core, Flags, Flow, Stall};
use crate::ids::SessionId;
use crate::resp::encode;
use crate::topology::{Address, Slot, SlotState};

/// In place of a master's reply: it has to be asked again, or its successor.
pub(super) const INTERRUPTED: &[u8] = b"";

const LOST: &str = "ERR writes of this connection may be lost, because their master was restarted \
                    or replaced by a failover: check or repeat them";

/// A session's WAIT or WAITAOF.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    wants: Acks,
    /// When it accepts the present number; `None` for never.
    due_us: Option<u64>,
}

impl Wait {
    /// The same wait after a pause that does not count against its timeout.
    pub(super) fn delayed(self, pause_us: u64) -> Self {
        Self { due_us: self.due_us.map(|due_us| due_us.saturating_add(pause_us)), ..self }
    }
}

/// Whether the server at an address is a master whose slots stay with it for now.
pub(super) fn is_steady(core: &Core, address: &Address) -> bool {
    let topology = &core.routes.topology;
    let is_changing = |slot: &Slot| {
        (slot.locked || matches!(slot.state, SlotState::Preparing { .. }))
            && slot.state.group().is_some_and(|it| topology.group(it).master == *address)
    };
    topology.groups.iter().any(|group| group.master == *address)
        && (core.routes.is_steady || !topology.slots.iter().any(is_changing))
}

/// The masters that have a session's writes; all masters if it has not written.
fn masters_of(core: &Core, session: SessionId) -> Vec<Master> {
    let written = core.sessions[session].written.groups();
    let all = core.masters();
    let has_writes = |it: &Master| written.contains(core.routes.topology.group(it.group).id);
    let own: Vec<Master> = all.iter().copied().filter(has_writes).collect();
    if own.is_empty() { all } else { own }
}

/// Whether a master can be asked now. The error is the reply if it stays down.
fn can_ask(core: &mut Core, master: Master) -> Result<bool, String> {
    let address = core.routes.address(master.server);
    let backend = core.waiter(&address, 0).filter(|_| is_steady(core, &address));
    let Some(backend) = backend else { return Ok(false) };
    if core.backends[backend].takes_requests() {
        return Ok(true);
    }
    let until_us = core.failover_deadline(backend).ok_or_else(|| core.down_text(backend))?;
    core.wake_parked_at(until_us);
    Ok(false)
}

impl FanOuts {
    /// Runs `WAIT replicas timeout` or `WAITAOF local replicas timeout`.
    pub(super) fn wait_for_acks(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let (wants, timeout_ms) = match Acks::read(id, request) {
            Ok(read) => read,
            Err(text) => return core.reject(session, id, text),
        };
        if core.routes.topology.groups.is_empty() {
            return core.refuse_nowhere(session, id);
        }
        let due_us = match timeout_ms {
            _ if core.sessions[session].flags.contains(Flags::REPLAYING) => Some(core.now_us),
            0 => None,
            _ => Some(core.now_us.saturating_add(timeout_ms.saturating_mul(1000))),
        };
        let wait = Wait { wants, due_us };
        let fan = self.begin(core, session, id, Work::Acks(wait));
        core.sessions[session].stall = Stall::Acks;
        self.ask_masters(core, fan, wait);
        Flow::Next
    }

    /// Asks the masters, or suspends the request until they can be asked.
    pub(super) fn ask_masters(&mut self, core: &mut Core, fan: u32, wait: Wait) {
        let session = self.fans[fan as usize].session;
        if !core.is_open(session) || core.sessions[session].written.may_be_lost() {
            return self.fail_lost(core, fan);
        }
        let masters = masters_of(core, session);
        if masters.is_empty() {
            return self.end_fan(core, fan, &encode::error("ERR no group serves a slot"));
        }
        let ready: Result<Vec<bool>, _> = masters.iter().map(|it| can_ask(core, *it)).collect();
        match ready.map(|ready| !ready.contains(&false)) {
            Ok(true) => self.join_lines(core, fan, &masters, (wait.wants, wait.due_us)),
            Ok(false) if core.has_left(session) => {
                self.end_fan(core, fan, &wait.wants.none().reply());
            }
            Ok(false) => self.suspended.push((fan, core.now_us)),
            Err(text) => self.end_fan(core, fan, &encode::error(&text)),
        }
    }

    fn fail_lost(&mut self, core: &mut Core, fan: u32) {
        if let Some(target) = core.sessions.get_mut(self.fans[fan as usize].session) {
            target.written.settle();
        }
        self.end_fan(core, fan, &encode::error(LOST));
    }

    /// Continues after every master has answered.
    pub(super) fn on_waited(&mut self, core: &mut Core, fan: u32, wait: Wait, parts: &[Part]) {
        let session = core.sessions.get_mut(self.fans[fan as usize].session);
        let Some(written) = session.map(|it| &mut it.written).filter(|it| !it.may_be_lost()) else {
            return self.fail_lost(core, fan);
        };
        if parts.iter().any(|part| part.reply == INTERRUPTED) {
            // It starts over when the lines are done with the present reply.
            core.resends.is_due = true;
            return self.suspended.push((fan, core.now_us));
        }
        let reply = acks::merge(parts);
        if Acks::of(&reply).is_some_and(|acks| acks.confirm(wait.wants)) {
            written.settle();
        }
        self.end_fan(core, fan, &reply);
    }

    /// [`FanOuts::end_wait_of`] for a suspended request.
    pub(super) fn end_suspended(&mut self, core: &mut Core, client: u64, error: bool) -> bool {
        let is_its = |(fan, _): &mut (u32, u64)| {
            let session = core.sessions.get(self.fans[*fan as usize].session);
            session.is_some_and(|one| one.client == client && one.stall == Stall::Acks)
        };
        let Some((fan, _)) = self.suspended.extract_if(.., is_its).next() else { return false };
        let reply = match &self.fans[fan as usize].work {
            Work::Acks(wait) if !error => wait.wants.none().reply(),
            _ => encode::error(UNBLOCKED),
        };
        self.end_fan(core, fan, &reply);
        true
    }
}
