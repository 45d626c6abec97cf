//! CLIENT PAUSE: requests wait on all shards until the time is over or a client sends CLIENT
//! UNPAUSE.
//!
//! While clients are paused, a flag on each session sends its requests through the extra checks. So
//! the pause costs nothing at other times. A waiting request stays in the session's input. Earlier
//! requests continue, and later ones wait behind it. CLIENT commands still run, or no client could
//! end a pause. Replies that a server has already sent, for example to an earlier BLPOP, are still
//! delivered.

use crate::command::{self, CommandId, ids};
use crate::engine::core::{Core, Flags, Flow, Stall};
use crate::ids::SessionId;

/// Commands that are replicated although they change no data.
const MAY_REPLICATE: [CommandId; 3] = [ids::PUBLISH, ids::SPUBLISH, ids::PFCOUNT];

/// Whether clients are paused.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    present: Option<Paused>,
}

#[derive(Debug)]
struct Paused {
    until_us: u64,
    /// Whether reads wait too.
    all: bool,
    /// Sessions whose next request waits.
    sessions: Vec<SessionId>,
}

impl Pause {
    /// A copy of the pause, for sessions that open later.
    pub(crate) fn without_sessions(&self) -> Self {
        Self {
            present: self.present.as_ref().map(|pause| Paused { sessions: Vec::new(), ..*pause }),
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.present.is_some()
    }
}

fn may_write(id: CommandId) -> bool {
    command::may_write(id) || MAY_REPLICATE.contains(&id)
}

impl Pause {
    pub(crate) fn pause_clients(&mut self, core: &mut Core, duration_us: u64, all: bool) {
        let until_us = core.now_us.saturating_add(duration_us);
        let pause =
            self.present.get_or_insert_with(|| Paused { until_us, all, sessions: Vec::new() });
        pause.until_us = pause.until_us.max(until_us);
        pause.all |= all;
        for (_, session) in core.sessions.iter_mut() {
            session.flags.insert(Flags::HELD);
        }
    }

    pub(crate) fn unpause_clients(&mut self, core: &mut Core) {
        let Some(pause) = self.present.take() else { return };
        for (_, session) in core.sessions.iter_mut() {
            session.flags.remove(Flags::HELD);
        }
        core.wake(pause.sessions, Stall::Held);
    }

    /// When the pause ends.
    pub(crate) fn due_us(&self) -> u64 {
        self.present.as_ref().map_or(u64::MAX, |pause| pause.until_us)
    }

    /// Makes a request wait if the pause applies to it. It would run `commands`.
    #[cold]
    pub(crate) fn hold(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        commands: &[CommandId],
    ) -> Option<Flow> {
        let pause = self.present.as_mut()?;
        let is_client = id.command().name.starts_with("client|");
        if is_client || !(pause.all || commands.iter().copied().any(may_write)) {
            return None;
        }
        pause.sessions.push(session);
        core.sessions[session].stall = Stall::Held;
        Some(Flow::Wait)
    }

    /// For the engine's audit: whether a session's request waits.
    pub(crate) fn is_held(&self, session: SessionId) -> bool {
        self.present.as_ref().is_some_and(|pause| pause.sessions.contains(&session))
    }
}
