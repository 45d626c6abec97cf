//! Asks masters how many replicas, and append-only files, have their writes: for [`super::wait`].
//!
//! When the session's fan-out begins, everything that it wrote has been answered. The proxy then
//! writes a marker to each master. A replica that has the marker also has all earlier writes. WAIT
//! for the marker is sent on a separate connection, because it blocks that connection.
//!
//! The marker increments a number. When a master is lost, the metadata group compares this number
//! on its replicas: the one with the highest has every write that was ever confirmed.
//!
//! All sessions share this connection. It is used in rounds of a few milliseconds, and a round
//! waits for the lowest number of replicas that any session requires. A session that requires more,
//! or began to wait during the round, stays for the next one. After such a round comes one for the
//! higher number. So no session has to wait until others stop asking, and none is delayed by
//! another one's wait for more than a round.
//!
//! With `write_acks`, replies to writes wait here too. All writes answered in a turn count as one
//! more waiting request; see [`writers`]. They have two lines to each master, each with its
//! own connection, so that the next round begins while distant replicas still confirm the last one.
//! Near replicas need only one line, whose rounds then cover more writes each.

mod writers;

use super::early;
use super::outside::Check;
use super::wait::{INTERRUPTED, is_steady};
use super::writes::Unsure;
use super::{FanOuts, Part};
use crate::command::{CommandId, ids};
use crate::engine::core::connections::answers::UNBLOCKED;
use crate::engine::core::routing::forward::Master;
use crate::engine::core::{Core, Flags, Kind, Server, Stall, State};
use crate::engine::features::fanout::writes::release_writes;
use crate::ids::BackendId;
use crate::resp::request::strict_integer;
use crate::resp::{Request, encode, read, write};
use crate::topology::Address;
use codis_conventions::reserved::{ACKS_KEY, COUNT_ACKS};
use codis_conventions::server_errors::Condition;
use std::mem;
use std::sync::Arc;

/// The longest duration of a round, in milliseconds. It doubles up to three times if the replicas
/// need longer: each round counts only replicas that have its own marker.
const ROUND_MS: u64 = 50;
const DOUBLED_MAX: u32 = 3;

/// How often writes look for a connection to ask on, while that is being made again.
const RETRY_US: u64 = 10_000;

/// The parts of a round: its marker, its last request, a WAIT that a [`Check`] follows, and the
/// request for the offset before the marker.
const MARKER: u32 = 0;
const LAST: u32 = 1;
const CHECKED: u32 = 2;
const OFFSET: u32 = 3;

/// How many replicas and append-only files have the writes of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Acks {
    /// For WAITAOF, whether the master's append-only file must have them, or has them. `None` for
    /// WAIT.
    local: Option<i64>,
    replicas: i64,
}

/// Who is waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Who {
    /// A session that sent WAIT or WAITAOF.
    Fan { fan: u32, part: u16 },
    /// Replies to writes that are held back.
    Writes,
}

/// A waiting request at one master.
#[derive(Debug)]
struct Waiting {
    who: Who,
    wants: Acks,
    /// When it accepts the present number; `None` for never.
    due_us: Option<u64>,
    /// The first round whose marker comes after its writes.
    round: u64,
}

/// Waiting requests at one master.
#[derive(Debug)]
pub(super) struct Line {
    address: Address,
    /// Which of the server's connections it uses.
    place: usize,
    waiting: Vec<Waiting>,
    /// The number of the present round, or the last one. A later round has a higher number,
    /// whichever line it is of.
    round: u64,
    /// The kind of the present question, while there is one.
    asked: Option<Option<i64>>,
    /// When the present round, or the last one, has begun, and when it ends at the latest.
    since_us: u64,
    until_us: u64,
    /// How many replicas the present question asks for.
    wanted: i64,
    /// How many times the duration of a round has been doubled.
    doubled: u32,
    /// The connection that wrote the present marker.
    marked: Option<BackendId>,
    /// The error reply to the marker.
    failed: Option<Vec<u8>>,
    /// INCR has failed, so the marker is written by a script.
    by_script: bool,
    /// The connections with replies that are held back.
    writers: Vec<BackendId>,
    /// Which replicas the present question counts, if that matters.
    check: Option<Check>,
    /// How many replicas outside the group the last round has counted, if it had too few others.
    outside: i64,
    /// The next round is also for writes that have not been answered; see [`early`].
    is_early: bool,
    /// Such a round is under way, and the master's offset before its marker.
    runs_early: bool,
    offset: Option<u64>,
}

impl Waiting {
    /// Whether it goes on waiting if the connection to ask on is lost. No write has to run again.
    fn outlasts_loss(&self, core: &Core) -> bool {
        self.who == Who::Writes && self.due_us > Some(core.now_us)
    }
}

impl Acks {
    /// Parses the arguments of WAIT or WAITAOF, and the timeout in milliseconds.
    pub(super) fn read(id: CommandId, request: &Request<'_>) -> Result<(Self, u64), &'static str> {
        let integer = |at: usize| strict_integer(request.arg(at));
        let last = request.len() - 1;
        let not_an_integer = "ERR value is not an integer or out of range";
        let mut wants = Self { local: None, replicas: 0 };
        if id == ids::WAITAOF {
            let local = integer(1).ok_or(not_an_integer)?;
            if !(0..=1).contains(&local) {
                return Err("ERR value is out of range, value must between 0 and 1");
            }
            wants.local = Some(local);
        }
        wants.replicas = integer(last - 1).ok_or(not_an_integer)?;
        if wants.local.is_some() && wants.replicas < 0 {
            return Err("ERR value is out of range, must be positive");
        }
        let timeout = integer(last).ok_or("ERR timeout is not an integer or out of range")?;
        Ok((wants, u64::try_from(timeout).map_err(|_| "ERR timeout is negative")?))
    }

    /// Parses a server's reply.
    pub(super) fn of(reply: &[u8]) -> Option<Self> {
        if let Some(replicas) = read::integer(reply) {
            return Some(Self { local: None, replicas });
        }
        let mut numbers = read::elements(reply)?.map(read::integer);
        let local = Some(numbers.next()??);
        Some(Self { local, replicas: numbers.next()?? })
    }

    fn least(self, other: Self) -> Self {
        let local = self.local.zip(other.local).map(|(a, b)| a.min(b));
        Self { local, replicas: self.replicas.min(other.replicas) }
    }

    fn suffice(self, wants: Self) -> bool {
        self.replicas >= wants.replicas && self.local.unwrap_or(0) >= wants.local.unwrap_or(0)
    }

    /// Whether they are what was wanted, and the writes are somewhere besides the master's memory.
    pub(super) fn confirm(self, wants: Self) -> bool {
        self.suffice(wants) && (self.replicas > 0 || self.local > Some(0))
    }

    /// The answer to the same question if nothing is known to have the writes.
    pub(super) fn none(self) -> Self {
        Self { local: self.local.map(|_| 0), replicas: 0 }
    }

    pub(super) fn reply(self) -> Vec<u8> {
        let mut out = Vec::new();
        if let Some(local) = self.local {
            write::array(&mut out, 2);
            write::integer(&mut out, local);
        }
        write::integer(&mut out, self.replicas);
        out
    }
}

/// Whether a script can write the marker although INCR has failed with this error, or has found a
/// negative number.
fn needs_script(reply: &[u8]) -> bool {
    let starts: [&[u8]; 5] =
        [b"-OOM ", b"-WRONGTYPE ", b"-ERR value is not an integer", b"-ERR increment ", b":-"];
    starts.iter().any(|start| reply.starts_with(start))
}

/// The minimum over the replies of all masters, or the first error.
pub(super) fn merge(parts: &[Part]) -> Vec<u8> {
    let mut least: Option<Acks> = None;
    for part in parts {
        let Some(acks) = Acks::of(&part.reply) else { return part.reply.clone() };
        least = Some(least.map_or(acks, |least| least.least(acks)));
    }
    least.map_or_else(Vec::new, Acks::reply)
}

impl FanOuts {
    /// For the engine's audit: the lines whose master is being asked.
    pub(crate) fn asked_lines(&self) -> impl Iterator<Item = u32> {
        let asked = self.lines.iter().filter(|(_, line)| line.asked.is_some());
        asked.map(|(index, _)| index as u32)
    }

    /// For the engine's audit: how many parts of a fan-out wait for acknowledgements.
    pub(super) fn waits_of(&self, fan: usize) -> u16 {
        let lines = self.lines.iter().flat_map(|(_, line)| &line.waiting);
        let is_of = |waiting: &&Waiting| match waiting.who {
            Who::Fan { fan: of, .. } => of as usize == fan,
            Who::Writes => false,
        };
        lines.filter(is_of).count() as u16
    }

    /// For the engine's audit: whether held-back replies of this master that wait for this round
    /// will be passed on.
    pub(crate) fn asks_for(&self, address: &Address, round: u64) -> bool {
        let mut lines = self.lines.iter().filter(|(_, line)| line.address == *address);
        let is_it = |waiting: &Waiting| waiting.who == Who::Writes && waiting.round >= round;
        lines.any(|(_, line)| line.waiting.iter().any(is_it))
    }
}

impl FanOuts {
    /// Makes a session's request wait at each of these masters.
    pub(super) fn join_lines(
        &mut self,
        core: &mut Core,
        fan: u32,
        masters: &[Master],
        (wants, due_us): (Acks, Option<u64>),
    ) {
        let mut lines = Vec::new();
        for master in masters {
            let part = self.fans[fan as usize].expect(master.number);
            let line = self.line_at(&core.routes.address(master.server), 0);
            let round = self.rounds + 1;
            let target = &mut self.lines[line as usize];
            target.waiting.push(Waiting { who: Who::Fan { fan, part }, wants, due_us, round });
            lines.push(line);
        }
        lines.into_iter().for_each(|line| self.next_round(core, line));
    }

    fn line_at(&mut self, address: &Address, place: usize) -> u32 {
        let lines = &mut self.lines;
        let is_it = |line: &Line| line.place == place && line.address == *address;
        let known = lines.iter().find(|(_, line)| is_it(line)).map(|(index, _)| index);
        known.unwrap_or_else(|| {
            let (waiting, writers) = (Vec::new(), Vec::new());
            lines.insert(Line {
                address: Arc::clone(address),
                place,
                waiting,
                round: 0,
                asked: None,
                since_us: 0,
                until_us: 0,
                wanted: 0,
                doubled: 0,
                marked: None,
                failed: None,
                by_script: false,
                writers,
                check: None,
                outside: 0,
                is_early: false,
                runs_early: false,
                offset: None,
            })
        }) as u32
    }

    /// Requests confirmation of the writes that were sent or answered in this turn.
    #[inline]
    pub(crate) fn ask_for_acks(&mut self, core: &mut Core) {
        self.probe_writes(core);
        while let Some(place) = self.due_lines.iter().position(|(_, at_us)| *at_us <= core.now_us) {
            let (line, _) = self.due_lines.remove(place);
            if self.lines.contains(line as usize) {
                self.next_round(core, line);
            }
        }
    }

    /// Begins the next round of a line at the end of a turn, and not before this time.
    fn ask_later(&mut self, index: u32, at_us: u64) {
        match self.due_lines.iter_mut().find(|(line, _)| *line == index) {
            Some((_, known_us)) => *known_us = at_us.min(*known_us),
            None => self.due_lines.push((index, at_us)),
        }
    }

    /// When [`FanOuts::ask_for_acks`] is due.
    #[inline]
    pub(crate) fn due_us(&self) -> u64 {
        self.due_lines.iter().map(|(_, at_us)| *at_us).min().unwrap_or(u64::MAX)
    }

    /// Asks the master the next question for its waiting requests, unless one is pending.
    fn next_round(&mut self, core: &mut Core, index: u32) {
        if self.lines[index as usize].asked.is_some() {
            return;
        }
        self.drop_gone(core, index);
        if self.is_interrupted(core, index) {
            self.interrupt(core, index);
        }
        let Some(line) = self.lines.get_mut(index as usize) else { return };
        let holds =
            |it: &BackendId| core.backends.get(*it).is_some_and(|it| !it.unconfirmed.is_empty());
        if !line.is_early && !line.writers.iter().any(holds) {
            line.waiting.retain(|waiting| waiting.who != Who::Writes);
        }
        let Some(first) = line.waiting.first() else {
            self.lines.remove(index as usize);
            return;
        };
        let (kind, is_patient) =
            (first.wants.local, line.waiting.iter().all(|it| it.outlasts_loss(core)));
        let renamed = line.writers.iter().find_map(|writer| writers::new_address(core, *writer));
        let address = renamed.unwrap_or_else(|| Arc::clone(&line.address));
        let place = line.place;
        match core.waiter(&address, place) {
            Some(backend) if core.backends[backend].takes_requests() => {
                self.ask_round(core, index, backend, kind);
            }
            // The writes fail with their own connections if the master is gone.
            Some(_) if is_patient => self.ask_later(index, core.now_us + RETRY_US),
            Some(backend) => {
                let text = core.down_text(backend);
                self.fail_line(core, index, &encode::error(&text));
            }
            None => {
                let text = format!("ERR {address} is no longer the master of a group");
                self.fail_line(core, index, &encode::error(&text));
            }
        }
    }

    fn ask_round(&mut self, core: &mut Core, index: u32, backend: BackendId, kind: Option<i64>) {
        let now_us = core.now_us;
        let online = online_replicas(core, &self.lines[index as usize].address);
        let line = &mut self.lines[index as usize];
        let has_writes = kind.is_none() && line.waiting.iter().any(|it| it.who == Who::Writes);
        let master = core.routes.servers.get(usize::from(core.backends[backend].server));
        line.check = master.filter(|_| has_writes).and_then(Check::at);
        let (last, wanted, outside) = (line.round, line.wanted, line.outside);
        let wants =
            |it: &Waiting| it.wants.replicas + if it.who == Who::Writes { outside } else { 0 };
        // If nobody else waits by now, the last marker still counts. A new one would begin the wait
        // for a slow replica anew. Before Redis 7.2, every command moves the offset that the next
        // WAIT is for, so this gives a replica one more round at most.
        let is_marked =
            line.marked == Some(backend) && line.waiting.iter().all(|one| one.round <= last);
        if !is_marked {
            self.rounds += 1;
            (line.round, line.marked, line.offset) = (self.rounds, Some(backend), None);
        }
        line.runs_early = mem::take(&mut line.is_early) && !is_marked && line.check.is_some();
        line.asked = Some(kind);
        let alike = || line.waiting.iter().filter(|waiting| waiting.wants.local == kind);
        // Ask for at least 1 replica. WAIT 0 would return immediately, before any replica can have
        // the new marker.
        let least = alike().map(wants).min().unwrap_or(1).max(1);
        let left_over = alike().filter(|waiting| waiting.round <= last).map(wants);
        let more = left_over.filter(|wants| (wanted + 1..=online).contains(wants)).min();
        let replicas = more.unwrap_or(least);
        let left_ms = |due_us: u64| due_us.saturating_sub(now_us).div_ceil(1000);
        let left = alike().filter_map(|waiting| waiting.due_us.map(left_ms)).min();
        // Writes alone delay nobody with a long round. Short ones would use up their timeout if the
        // replicas are distant.
        let is_for_writes =
            line.waiting.iter().all(|it| it.who == Who::Writes) && replicas <= online;
        let round_ms = ROUND_MS << if is_for_writes { DOUBLED_MAX } else { line.doubled };
        // Short timeouts of others must not keep the replicas from ever answering a longer one.
        let has_time = |it: &&Waiting| it.due_us.is_none_or(|due_us| left_ms(due_us) >= round_ms);
        let is_owed = alike().filter(has_time).any(|it| it.round <= last && wants(it) <= online);
        let wait_ms = left.filter(|_| !is_owed).unwrap_or(round_ms).clamp(1, round_ms);
        (line.wanted, line.since_us, line.until_us) = (replicas, now_us, now_us + wait_ms * 1000);
        let wait_ms = wait_ms.to_string();
        let replicas = replicas.to_string();
        let (replicas, wait_ms) = (replicas.as_bytes(), wait_ms.as_bytes());
        let local = kind.unwrap_or(0).to_string();
        let question: &[&[u8]] = match kind {
            None => &[b"WAIT", replicas, wait_ms],
            Some(_) => &[b"WAITAOF", local.as_bytes(), replicas, wait_ms],
        };
        let mark: &[&[u8]] = match line.by_script {
            false => &[b"INCR", ACKS_KEY.as_bytes()],
            true => &[b"EVAL", COUNT_ACKS.as_bytes(), b"1", ACKS_KEY.as_bytes()],
        };
        let questions = match &line.check {
            Some(check) => &[(MARKER, mark), (CHECKED, question), (LAST, check.question())][..],
            None => &[(MARKER, mark), (LAST, question)],
        };
        let offset = line.runs_early.then_some((OFFSET, early::ROLE));
        for &(part, words) in offset.iter().chain(&questions[usize::from(is_marked)..]) {
            let bytes = encode::request(words);
            core.ask(backend, ids::WAIT, Kind::Acks { line: index, part }, &bytes);
        }
        core.send_last(backend);
    }

    /// Handles the reply to a part of a round.
    pub(crate) fn on_acks(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        (index, part): (u32, u32),
        reply: &[u8],
    ) {
        // After a panic, the question may be for nobody.
        let Some(line) = self.lines.get_mut(index as usize) else { return };
        if part == CHECKED {
            return line.check.iter_mut().for_each(|check| check.counted = reply.to_vec());
        }
        if part == OFFSET {
            line.offset = early::offset_in(reply);
            return;
        }
        if part == MARKER {
            let failed = read::error(reply).is_some() || needs_script(reply);
            line.failed = failed.then(|| reply.to_vec());
            return;
        }
        let kind = line.asked.take().flatten();
        line.runs_early = false;
        let failed = line.failed.take();
        if failed.is_some() {
            line.marked = None;
        }
        if !line.by_script && failed.as_ref().is_some_and(|error| needs_script(error)) {
            line.by_script = true;
            return self.next_round(core, index);
        }
        let check = line.check.take();
        let (list, reply) = (reply, check.as_ref().map_or(reply, |check| &check.counted));
        let unknown = Condition::of_reply(reply) == Some(Condition::UnknownCommand);
        let mut acks = match failed {
            Some(error) => Err(error),
            None if kind.is_some() && unknown => Err(encode::error(&format!(
                "ERR WAITAOF needs Redis 7.2, and {} does not support it",
                line.address
            ))),
            None => Acks::of(reply).ok_or_else(|| reply.to_vec()),
        };
        line.outside = 0;
        let is_lost = core.backends[backend].state != State::Ready;
        if let (Some(check), Ok(Acks { replicas, .. })) = (&check, &acks) {
            match check.outside(*replicas, list) {
                Some(outside) => line.outside = outside,
                None if check.by_info || is_lost => acks = Err(list.to_vec()),
                None => {
                    let servers = core.routes.servers.iter_mut();
                    let master = servers.filter(|it| *it.address() == line.address);
                    master.for_each(|master| master.health.lacks_role = true);
                    return self.next_round(core, index);
                }
            }
        }
        if let Ok(acks) = &acks {
            self.lines[index as usize].on_counted(core, backend, check.as_ref(), acks.replicas);
        }
        if acks.is_err() && self.is_interrupted(core, index) {
            self.interrupt(core, index);
        }
        let line = &mut self.lines[index as usize];
        if is_lost && line.waiting.iter().all(|it| it.outlasts_loss(core)) {
            line.marked = None;
            return self.ask_later(index, 0);
        }
        self.double_round(core, index, &acks);
        self.end_acks_round(core, index, kind, &acks);
        match check {
            // The next round can then confirm the writes in flight too.
            Some(_) => self.ask_later(index, 0),
            None => self.next_round(core, index),
        }
    }

    /// Whether sessions wait in a line whose master is changing, or has lost its connection.
    fn is_interrupted(&self, core: &mut Core, index: u32) -> bool {
        let line = &self.lines[index as usize];
        line.waiting.iter().any(|waiting| waiting.who != Who::Writes)
            && (!is_steady(core, &line.address)
                || core
                    .waiter(&line.address, line.place)
                    .is_none_or(|backend| !core.backends[backend].takes_requests()))
    }

    /// Takes the requests of sessions out of a line, so that they start over.
    fn interrupt(&mut self, core: &mut Core, index: u32) {
        let waiting = &mut self.lines[index as usize].waiting;
        let taken: Vec<Waiting> = waiting.extract_if(.., |it| it.who != Who::Writes).collect();
        for waiting in taken {
            if let Who::Fan { fan, part } = waiting.who {
                self.on_fan_part(core, fan, part, INTERRUPTED);
            }
        }
    }

    /// Makes the next rounds longer if the replicas that are there did not answer in time.
    fn double_round(&mut self, core: &Core, index: u32, acks: &Result<Acks, Vec<u8>>) {
        let Some(line) = self.lines.get(index as usize) else { return };
        let online = online_replicas(core, &line.address);
        let line = &mut self.lines[index as usize];
        if acks.as_ref().is_ok_and(|acks| acks.replicas < line.wanted) && line.wanted <= online {
            // Each further round would cost another round trip to a distant master.
            let is_distant = core.now_us > line.until_us + ROUND_MS * 1000;
            line.doubled =
                if is_distant { DOUBLED_MAX } else { (line.doubled + 1).min(DOUBLED_MAX) };
        }
    }

    /// Ends the WAIT of a client, for CLIENT UNBLOCK: with an error, or with the present number.
    /// Returns whether there is one.
    pub(crate) fn end_wait_of(&mut self, core: &mut Core, client: u64, error: bool) -> bool {
        let is_its = |waiting: &Waiting| {
            let Who::Fan { fan, .. } = waiting.who else { return false };
            let session = core.sessions.get(self.fans[fan as usize].session);
            session.is_some_and(|one| one.client == client && one.stall == Stall::Acks)
        };
        let (mut found, mut refused) = (false, Vec::new());
        for (_, line) in self.lines.iter_mut() {
            for waiting in line.waiting.iter_mut().filter(|waiting| is_its(waiting)) {
                // The present round ends it.
                (waiting.due_us, found) = (Some(0), true);
            }
            if error {
                refused.extend(line.waiting.extract_if(.., |waiting| is_its(waiting)));
            }
        }
        for waiting in refused {
            if let Who::Fan { fan, part } = waiting.who {
                self.on_fan_part(core, fan, part, &encode::error(UNBLOCKED));
            }
        }
        self.end_suspended(core, client, error) || found
    }

    /// Replies to the requests that have what they wait for, or whose timeout has expired. One
    /// without a timeout whose client sends nothing more, or has to leave, gets the present number.
    fn end_acks_round(
        &mut self,
        core: &mut Core,
        index: u32,
        kind: Option<i64>,
        acks: &Result<Acks, Vec<u8>>,
    ) {
        let now_us = core.now_us;
        let (sessions, fans) = (&core.sessions, &self.fans);
        let leaves = |waiting: &Waiting| match waiting.who {
            Who::Fan { fan, .. } if waiting.due_us.is_none() => {
                let session = sessions.get(fans[fan as usize].session);
                session.is_none_or(|session| session.flags.intersects(Flags::EOF | Flags::LEAVING))
            }
            _ => false,
        };
        let line = &mut self.lines[index as usize];
        let (round, outside) = (line.round, line.outside);
        let own = |acks: &Acks| Acks { replicas: acks.replicas - outside, ..*acks };
        let ends = |waiting: &mut Waiting| {
            waiting.wants.local == kind
                && waiting.round <= round
                && match acks {
                    Ok(acks) => {
                        let acks = if waiting.who == Who::Writes { own(acks) } else { *acks };
                        acks.suffice(waiting.wants)
                            || waiting.due_us.is_some_and(|due_us| due_us <= now_us)
                            || leaves(waiting)
                    }
                    Err(_) => true,
                }
        };
        let ended: Vec<Waiting> = line.waiting.extract_if(.., ends).collect();
        if !line.waiting.iter().any(|it| it.who == Who::Writes && it.round <= round) {
            line.outside = 0;
        }
        // The next round is for requests of the other kind, if there are any.
        let others = line.waiting.iter().position(|waiting| waiting.wants.local != kind);
        if let Some(place) = others {
            line.waiting.rotate_left(place);
        }
        for Waiting { who, wants, round, .. } in ended {
            match who {
                Who::Fan { fan, part } => {
                    let reply = acks.as_ref().map_or_else(Vec::clone, |acks| acks.reply());
                    self.on_fan_part(core, fan, part, &reply);
                }
                Who::Writes => {
                    let outcome = match acks {
                        Ok(acks) if own(acks).suffice(wants) => Ok(()),
                        Ok(acks) => Err(Unsure::Late(own(acks).replicas)),
                        Err(error) => Err(Unsure::Unknown(error.clone())),
                    };
                    self.end_writes(core, index, round, &outcome);
                }
            }
        }
    }

    /// Passes on the replies that waited for a round or an earlier one, or sends errors in their
    /// place.
    fn end_writes(
        &mut self,
        core: &mut Core,
        index: u32,
        round: u64,
        outcome: &Result<(), Unsure>,
    ) {
        let Some(line) = self.lines.get(index as usize) else { return };
        let address = Arc::clone(&line.address);
        let all = self.lines.iter().filter(|(_, line)| line.address == address);
        let all: Vec<usize> = all.map(|(index, _)| index).collect();
        for index in all {
            let Some(line) = self.lines.get_mut(index) else { continue };
            let mut writers = mem::take(&mut line.writers);
            line.waiting.retain(|other| other.who != Who::Writes || other.round > round);
            writers.retain(|writer| release_writes(core, *writer, round, outcome));
            if let Some(line) = self.lines.get_mut(index) {
                line.writers.append(&mut writers);
            }
        }
    }

    /// Drops the waiting requests of sessions that are gone.
    fn drop_gone(&mut self, core: &mut Core, index: u32) {
        let gone = |waiting: &mut Waiting| {
            let Who::Fan { fan, .. } = waiting.who else { return false };
            let session = core.sessions.get(self.fans[fan as usize].session);
            session.is_none_or(|session| session.flags.contains(Flags::DEAD))
        };
        let gone: Vec<Waiting> = self.lines[index as usize].waiting.extract_if(.., gone).collect();
        for waiting in gone {
            if let Who::Fan { fan, part } = waiting.who {
                self.on_fan_part(core, fan, part, b":0\r\n");
            }
        }
    }

    /// Fails all lines after a panic, because some questions may never have been sent.
    pub(crate) fn give_up_lines(&mut self, core: &mut Core) {
        let lines: Vec<u32> = self.lines.iter().map(|(index, _)| index as u32).collect();
        let error = encode::error("ERR internal error in the proxy, see its log");
        lines.into_iter().for_each(|line| self.fail_line(core, line, &error));
    }

    fn fail_line(&mut self, core: &mut Core, index: u32, error: &[u8]) {
        let line = self.lines.remove(index as usize);
        for waiting in line.waiting {
            if let Who::Fan { fan, part } = waiting.who {
                self.on_fan_part(core, fan, part, error);
            }
        }
        let outcome = Err(Unsure::Unknown(error.to_vec()));
        for writer in line.writers {
            release_writes(core, writer, u64::MAX, &outcome);
        }
    }
}

fn master_at<'a>(core: &'a Core, address: &Address) -> Option<&'a Server> {
    core.routes.servers.iter().find(|server| !server.replica && server.address() == address)
}

fn online_replicas(core: &Core, address: &Address) -> i64 {
    master_at(core, address).map_or(0, |server| i64::from(server.health.online_replicas))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_is_the_minimum_of_all_masters_or_the_error_of_any() {
        let part = |reply: &str| Part { group: 1, reply: reply.as_bytes().to_vec() };
        assert_eq!(merge(&[part(":2\r\n"), part(":1\r\n")]), b":1\r\n");
        let both = [part("*2\r\n:1\r\n:3\r\n"), part("*2\r\n:0\r\n:4\r\n")];
        assert_eq!(merge(&both), b"*2\r\n:0\r\n:3\r\n");
        assert_eq!(merge(&[part(":2\r\n"), part("-ERR no\r\n")]), b"-ERR no\r\n");
    }
}
