//! CLIENT PAUSE: requests wait on all shards until the time is over or a client sends CLIENT
//! UNPAUSE.
//!
//! While clients are paused, a flag on each session sends its requests through the extra checks. So
//! the pause costs nothing at other times. A waiting request stays in the session's input. Earlier
//! requests continue, and later ones wait behind it. CLIENT commands still run, or no client could
//! end a pause. Replies that a server has already sent, for example to an earlier BLPOP, are still
//! delivered.
//!
//! A pause of writes lets scripts and functions with the flag `no-writes` run, as in Redis. A
//! script has its flags in its first line. Those of functions are read from a master, once per
//! pause.
//!
//! A *cut* for a backup holds writes in the same way, for some milliseconds. It is independent of
//! the clients' pause. So is the hold while a primary and its standby change their roles.

use crate::command::{self, CommandId, ids};
use crate::engine::core::{Call, Core, Flags, Flow, Kind, Lane, Stall, runs_script};
use crate::engine::effect::Effect;
use crate::engine::features::transaction::Transactions;
use crate::ids::SessionId;
use crate::resp::{Request, encode, read};
use crate::topology::Access;
use ahash::AHashSet;

/// Commands that are replicated although they change no data.
const MAY_REPLICATE: [CommandId; 3] = [ids::PUBLISH, ids::SPUBLISH, ids::PFCOUNT];

/// The longest that a cut holds writes, whatever the leader asks for, in microseconds.
const CUT_US_MAX: u64 = 1_000_000;

/// How long writes wait for the end of a switchover, in microseconds. Then they are refused.
const SWITCH_US_MAX: u64 = 2_000_000;

/// Whether clients are paused.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    present: Option<Paused>,
    cut: Option<Cut>,
    /// Until when writes wait for the end of a switchover.
    switch_until_us: Option<u64>,
    /// Sessions whose next request waits.
    sessions: Vec<SessionId>,
}

/// Writes are held for a backup.
#[derive(Debug)]
struct Cut {
    number: u64,
    until_us: u64,
    /// Earlier writes may still be in flight.
    is_draining: bool,
}

#[derive(Debug)]
struct Paused {
    until_us: u64,
    /// Whether reads wait too.
    all: bool,
    /// The functions with the flag `no-writes`, in lower case. `None` until a master is asked.
    readers: Option<AHashSet<Vec<u8>>>,
}

impl Pause {
    /// A copy of the pause, for sessions that open later.
    pub(crate) fn without_sessions(&self) -> Self {
        let copy = |pause: &Paused| Paused { readers: None, ..*pause };
        Self { present: self.present.as_ref().map(copy), ..Self::default() }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.present.is_some() || self.cut.is_some() || self.switch_until_us.is_some()
    }
}

/// Whether a script begins with a line such as `#!lua flags=allow-stale,no-writes`.
fn declares_no_writes(body: &[u8]) -> bool {
    let Some(rest) = body.strip_prefix(b"#!") else { return false };
    let line = rest.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let flags = line.split(u8::is_ascii_whitespace).filter_map(|word| word.strip_prefix(b"flags="));
    flags.flat_map(|flags| flags.split(|byte| *byte == b',')).any(|flag| flag == b"no-writes")
}

/// The names of the functions with the flag `no-writes` in a reply to FUNCTION LIST.
fn readers(reply: &[u8]) -> AHashSet<Vec<u8>> {
    let each = |list| read::elements(list).into_iter().flatten();
    let functions = each(reply).filter_map(|library| read::field(library, b"functions"));
    let name_if_reader = |function| {
        let mut flags = each(read::field(function, b"flags")?).filter_map(read::word);
        let name = read::word(read::field(function, b"name")?)?;
        flags.any(|flag| flag == b"no-writes").then(|| name.to_ascii_lowercase())
    };
    functions.flat_map(each).filter_map(name_if_reader).collect()
}

impl Paused {
    fn applies_to(&mut self, core: &mut Core, call: Call<'_>, transactions: &Transactions) -> bool {
        let Call { session, id, request } = call;
        if id.command().name.starts_with("client|") {
            return false;
        }
        if self.all || id != ids::EXEC {
            return self.all || self.may_write(core, id, request);
        }
        // These include PUBLISH, which is not among the requests for servers.
        let mut commands = transactions.queued_commands(session).into_iter();
        let mut writes = commands.any(|id| !runs_script(id) && may_write(id));
        transactions.queued_requests(session, |id, request| {
            writes = writes || self.may_write(core, id, request);
        });
        writes
    }

    /// Whether a request may write, as far as is known.
    fn may_write(&mut self, core: &mut Core, id: CommandId, request: &Request<'_>) -> bool {
        match id {
            ids::EVAL => !declares_no_writes(request.arg(1)),
            ids::EVALSHA => !core.scripts.named(request.arg(1)).is_some_and(declares_no_writes),
            ids::FCALL => {
                if self.readers.is_none() && ask_for_functions(core) {
                    self.readers = Some(AHashSet::new());
                }
                let name = request.arg(1).to_ascii_lowercase();
                !self.readers.as_ref().is_some_and(|readers| readers.contains(&name))
            }
            _ => may_write(id),
        }
    }
}

fn may_write(id: CommandId) -> bool {
    command::may_write(id) || MAY_REPLICATE.contains(&id)
}

/// Asks a master for the functions, which all masters have. Returns whether one could be asked.
fn ask_for_functions(core: &mut Core) -> bool {
    for master in core.masters() {
        let backend = core.lane_to(master.server, Lane::own(0));
        if core.backends[backend].takes_requests() {
            let request = encode::request(&[b"FUNCTION", b"LIST"]);
            core.ask(backend, ids::FUNCTION_LIST, Kind::Functions, &request);
            return true;
        }
    }
    false
}

impl Pause {
    pub(crate) fn pause_clients(&mut self, core: &mut Core, duration_us: u64, all: bool) {
        let until_us = core.now_us.saturating_add(duration_us);
        let new = Paused { until_us, all, readers: None };
        let pause = self.present.get_or_insert(new);
        pause.until_us = pause.until_us.max(until_us);
        pause.all |= all;
        self.mark_sessions(core);
    }

    pub(crate) fn unpause_clients(&mut self, core: &mut Core) {
        if self.present.take().is_some() {
            self.let_go(core);
        }
    }

    /// See [`Engine::hold_writes`](crate::engine::Engine::hold_writes).
    pub(crate) fn begin_cut(&mut self, core: &mut Core, number: u64, limit_us: u64) {
        let until_us = core.now_us + limit_us.min(CUT_US_MAX);
        self.cut = Some(Cut { number, until_us, is_draining: true });
        self.mark_sessions(core);
    }

    /// See [`Engine::release_writes`](crate::engine::Engine::release_writes).
    pub(crate) fn end_cut(&mut self, core: &mut Core, number: u64) -> bool {
        let Some(cut) = self.cut.take_if(|cut| cut.number == number) else { return false };
        self.let_go(core);
        !cut.is_draining
    }

    /// Begins or ends the hold of a switchover, after the topology's access has changed.
    pub(crate) fn on_access(&mut self, core: &mut Core) {
        let is_switching = core.routes.topology.rules.access == Access::Switching;
        self.switch_until_us = is_switching.then_some(core.now_us + SWITCH_US_MAX);
        self.let_go(core);
    }

    /// Whether a cut waits for the writes in flight.
    #[inline]
    pub(crate) fn is_draining(&self) -> bool {
        self.cut.as_ref().is_some_and(|cut| cut.is_draining)
    }

    /// Reports the cut if no write is in flight any more. A blocked request writes only together
    /// with the write that wakes it.
    #[cold]
    pub(crate) fn drain(&mut self, core: &mut Core) {
        let sent = core.backends.iter().flat_map(|(_, backend)| &backend.in_flight);
        let writes = sent.chain(core.resends.entries()).any(|entry| match entry.kind {
            Kind::Blocked { .. } | Kind::StreamEnd { .. } => false,
            Kind::ExecPart { .. } => true,
            _ => command::may_write(entry.command),
        });
        if let Some(cut) = self.cut.as_mut().filter(|_| !writes) {
            cut.is_draining = false;
            core.effects.push(Effect::WritesHeld { cut: cut.number });
        }
    }

    fn mark_sessions(&self, core: &mut Core) {
        for (_, session) in core.sessions.iter_mut() {
            session.flags.set(Flags::HELD, self.is_on());
        }
    }

    /// Offers the waiting requests again.
    fn let_go(&mut self, core: &mut Core) {
        self.mark_sessions(core);
        core.wake(std::mem::take(&mut self.sessions), Stall::Held);
    }

    /// When the pause, the cut or the hold of a switchover ends.
    pub(crate) fn due_us(&self) -> u64 {
        let cut_us = self.cut.as_ref().map_or(u64::MAX, |cut| cut.until_us);
        let cut_us = cut_us.min(self.switch_until_us.unwrap_or(u64::MAX));
        self.present.as_ref().map_or(cut_us, |pause| pause.until_us.min(cut_us))
    }

    /// Ends whichever is due.
    pub(crate) fn end_due(&mut self, core: &mut Core) {
        self.present.take_if(|pause| pause.until_us <= core.now_us);
        self.cut.take_if(|cut| cut.until_us <= core.now_us);
        self.switch_until_us.take_if(|until_us| *until_us <= core.now_us);
        self.let_go(core);
    }

    /// Handles the reply to FUNCTION LIST, or the error in its place.
    pub(crate) fn on_functions(&mut self, core: &mut Core, reply: &[u8]) {
        let Some(pause) = &mut self.present else { return };
        // After an error, the next call of a function asks again.
        pause.readers = read::error(reply).is_none().then(|| readers(reply));
        if pause.readers.is_some() {
            self.let_go(core);
        }
    }

    /// Whether CLIENT PAUSE applies to a request.
    pub(crate) fn is_paused(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        transactions: &Transactions,
    ) -> bool {
        self.present.as_mut().is_some_and(|pause| pause.applies_to(core, call, transactions))
    }

    /// Makes a request wait if the pause applies to it.
    #[cold]
    pub(crate) fn hold(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        transactions: &Transactions,
    ) -> Option<Flow> {
        let Call { session, id, .. } = call;
        let is_cut =
            (self.cut.is_some() || self.switch_until_us.is_some()) && command::may_write(id);
        if !is_cut && !self.is_paused(core, call, transactions) {
            return None;
        }
        self.sessions.push(session);
        core.sessions[session].stall = Stall::Held;
        Some(Flow::Wait)
    }

    /// For the engine's audit: whether a session's request waits.
    pub(crate) fn is_held(&self, session: SessionId) -> bool {
        self.sessions.contains(&session)
    }
}
