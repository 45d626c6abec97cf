//! Commands that the table does not have: those of modules and newer servers, and renamed ones.
//!
//! The first request with such a name waits while all masters are asked `COMMAND INFO`, because
//! only some may know it. The result is cached. A description from any master makes the command
//! equivalent to those of the table ([`command::learn`]). Its requests pass the same checks and go
//! to the server that has their keys. That server replies with an error if it does not know the
//! command.
//!
//! A master that replies with an error, or is lost, may know the command. If no other one does, the
//! clients get that error.

use crate::command::{self, CommandId, ids};
use crate::engine::core::{Collect, Core, Flow, Gather, Kind, Lane, Stall};
use crate::ids::{BackendId, SessionId};
use crate::resp::{Request, encode, read};
use crate::stats::CommandStats;
use ahash::AHashMap;

/// How many names are cached. Once the cache is full, new names count as unknown.
const NAMES_MAX: usize = command::LEARNED_MAX;

/// Servers are not asked about longer names.
const NAME_BYTES_MAX: usize = 64;

/// How long a negative result is cached, in microseconds. A module may be loaded in the meantime.
const ABSENT_US: u64 = 10_000_000;

/// For how long requests get a server's error before the servers are asked again, in microseconds.
/// Otherwise each waiting client would ask a busy server again.
const FAILED_US: u64 = 100_000;

/// What servers have reported about names that the table does not have.
#[derive(Debug, Default)]
pub(crate) struct Learned {
    names: AHashMap<Box<[u8]>, u32>,
    known: Vec<Known>,
}

#[derive(Debug)]
enum Known {
    /// Servers are being asked.
    Asked(Asked),
    /// No server knew it at this time.
    Absent(u64),
    /// Nothing is known, because a server replied with this error at this time.
    Failed(u64, Box<str>),
    /// A server knows it.
    Present(CommandId),
    /// A server has reconnected since it was asked, and may have another version now.
    Stale,
}

/// A question sent to all masters.
#[derive(Debug)]
struct Asked {
    name: Box<[u8]>,
    replies: Gather<LastError>,
    /// Sessions that wait for the result.
    waiters: Vec<SessionId>,
}

/// The last error in place of a reply.
#[derive(Debug)]
struct LastError(Option<Box<str>>);

impl Collect<&[u8]> for LastError {
    fn add(&mut self, _: u16, reply: &[u8]) {
        if let Some(error) = read::error(reply) {
            self.0 = Some(String::from_utf8_lossy(error).into());
        }
    }
}

/// What to do with a request whose name the table does not have.
enum Handling {
    Unknown,
    Wait,
    Ask(u32),
    Failed(Box<str>),
    Known(CommandId),
}

impl Learned {
    /// Marks all results as stale after a server has reconnected. They are requested again when
    /// needed.
    pub(crate) fn mark_stale(&mut self) {
        for known in &mut self.known {
            if !matches!(known, Known::Asked(_)) {
                *known = Known::Stale;
            }
        }
    }

    /// Stops waiting for replies, because some questions may never have been sent. Waiting sessions
    /// have to ask again.
    pub(crate) fn give_up_questions(&mut self) {
        for known in self.known.iter_mut().filter(|known| matches!(known, Known::Asked(_))) {
            *known = Known::Stale;
        }
    }

    /// Forgets errors, because other servers may answer by a new topology.
    pub(crate) fn on_topology(&mut self) {
        for known in self.known.iter_mut().filter(|known| matches!(known, Known::Failed(..))) {
            *known = Known::Stale;
        }
    }

    /// Lets the sessions that wait for a question ask again, because a master is lost.
    pub(crate) fn ask_again(&mut self, core: &mut Core, place: u32) {
        let known = &mut self.known[place as usize];
        if let Known::Asked(asked) = known {
            core.wake(std::mem::take(&mut asked.waiters), Stall::Learning);
            *known = Known::Stale;
        }
    }

    /// For the engine's audit: how many replies to the question at this index are missing.
    pub(crate) fn missing(&self, place: usize) -> usize {
        match self.known.get(place) {
            Some(Known::Asked(asked)) => asked.replies.missing().into(),
            _ => 0,
        }
    }

    /// For the engine's audit: how many names are cached.
    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    fn handling(&mut self, name: &[u8], now_us: u64) -> Handling {
        if let Some(&place) = self.names.get(name) {
            return match &self.known[place as usize] {
                Known::Asked(_) => Handling::Wait,
                Known::Present(id) => Handling::Known(*id),
                Known::Absent(since) if now_us - since < ABSENT_US => Handling::Unknown,
                Known::Failed(since, error) if now_us - since < FAILED_US => {
                    Handling::Failed(error.clone())
                }
                Known::Absent(_) | Known::Failed(..) | Known::Stale => Handling::Ask(place),
            };
        }
        let fit = name.len() <= NAME_BYTES_MAX && name.iter().all(u8::is_ascii_graphic);
        if !fit {
            return Handling::Unknown;
        }
        if self.known.len() < NAMES_MAX {
            self.known.push(Known::Stale);
            let place = (self.known.len() - 1) as u32;
            self.names.insert(name.into(), place);
            return Handling::Ask(place);
        }
        // The cache is full. Reuse the entry of a name that no server knows.
        let free = |known: &Known| match known {
            Known::Absent(at) => now_us - at >= ABSENT_US,
            Known::Failed(..) | Known::Stale => true,
            Known::Asked(_) | Known::Present(_) => false,
        };
        let Some(place) = self.known.iter().position(free) else { return Handling::Unknown };
        self.names.retain(|_, taken| *taken as usize != place);
        self.names.insert(name.into(), place as u32);
        Handling::Ask(place as u32)
    }

    fn waiters(&mut self, name: &[u8]) -> Option<&mut Vec<SessionId>> {
        match &mut self.known[*self.names.get(name)? as usize] {
            Known::Asked(asked) => Some(&mut asked.waiters),
            _ => None,
        }
    }

    /// For the engine's audit: whether a session waits for a server's reply.
    pub(crate) fn is_waiting(&self, session: SessionId) -> bool {
        let asks = |known: &Known| matches!(known, Known::Asked(a) if a.waiters.contains(&session));
        self.known.iter().any(asks)
    }
}

impl Learned {
    /// Returns the command of a request whose name the table does not have, or `None` if no server
    /// knows it. With `Err`, the request waits for the servers' replies, or no server can be asked.
    #[cold]
    pub(crate) fn resolve_unknown(
        &mut self,
        core: &mut Core,
        session: SessionId,
        request: &Request<'_>,
    ) -> Result<Option<CommandId>, Flow> {
        let name = request.arg(0).to_ascii_lowercase();
        match self.handling(&name, core.now_us) {
            Handling::Unknown => Ok(None),
            Handling::Known(id) => Ok(Some(id)),
            Handling::Wait => Err(self.wait_for_command_info(core, session, &name)),
            Handling::Failed(error) => Err(refuse(core, session, &error)),
            Handling::Ask(place) => {
                self.ask_masters(core, session, place, &name).map_or(Ok(None), Err)
            }
        }
    }

    /// Asks each available master about the command, and lets the session wait. Returns `None` if
    /// there is no master.
    fn ask_masters(
        &mut self,
        core: &mut Core,
        session: SessionId,
        place: u32,
        name: &[u8],
    ) -> Option<Flow> {
        let masters: Vec<u16> = core.routes.masters().collect();
        let lane = Lane::own(0);
        let mut asked: Vec<BackendId> =
            masters.into_iter().map(|server| core.backend_at(server, lane, 0)).collect();
        let first = *asked.first()?;
        let is_down = |backend: &&BackendId| !core.backends[**backend].takes_requests();
        let down = asked.iter().find(is_down).map(|backend| core.down_text(*backend).into());
        asked.retain(|backend| core.backends[*backend].takes_requests());
        if asked.is_empty() {
            let text = core.down_text(first);
            return Some(refuse(core, session, &text));
        }
        if let Some(full) = asked.iter().find(|backend| core.is_full(**backend)) {
            return Some(core.wait_for(session, *full));
        }
        let bytes = encode::request(&[b"COMMAND", b"INFO", name]);
        // If no other server knows the command, the one that is down may.
        let replies = Gather::new(asked.len(), LastError(down));
        let question = Asked { name: name.into(), replies, waiters: Vec::new() };
        self.known[place as usize] = Known::Asked(question);
        for backend in asked {
            core.ask(backend, ids::COMMAND_INFO, Kind::Learn { place }, &bytes);
        }
        Some(self.wait_for_command_info(core, session, name))
    }

    fn wait_for_command_info(&mut self, core: &mut Core, session: SessionId, name: &[u8]) -> Flow {
        core.sessions[session].stall = Stall::Learning;
        if let Some(waiters) = self.waiters(name)
            && !waiters.contains(&session)
        {
            waiters.push(session);
        }
        Flow::Wait
    }

    /// Handles a server's reply, or the error in its place. The sessions continue as soon as one
    /// server knows the command, or all have replied.
    pub(crate) fn on_command_info(&mut self, core: &mut Core, place: u32, reply: &[u8]) {
        let known = &mut self.known[place as usize];
        // Another server replied first.
        let Known::Asked(asked) = known else { return };
        let is_last = asked.replies.add(0, reply);
        let learned = command::learn(&asked.name, reply);
        if learned.is_none() && !is_last {
            return;
        }
        let waiters = std::mem::take(&mut asked.waiters);
        *known = match (learned, asked.replies.collected.0.take()) {
            (Some(id), _) => {
                let other = command::in_whole_database(id).unwrap_or(id);
                let needed = usize::from(id.0.max(other.0)) + 1;
                if core.stats.commands.len() < needed {
                    core.stats.commands.resize(needed, CommandStats::default());
                }
                Known::Present(id)
            }
            (None, Some(error)) => Known::Failed(core.now_us, error),
            (None, None) => Known::Absent(core.now_us),
        };
        core.wake(waiters, Stall::Learning);
    }
}

/// Handles a request whose command no master could describe. It waits for a failover, or is
/// rejected: a transaction cannot continue without it.
fn refuse(core: &mut Core, session: SessionId, error: &str) -> Flow {
    let masters: Vec<u16> = core.routes.masters().collect();
    let waits = masters.into_iter().find_map(|server| core.await_master(session, server));
    waits.unwrap_or_else(|| core.reject(session, ids::COMMAND_INFO, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learned_names_are_bounded_and_an_old_unknown_name_makes_room() {
        let mut learned = Learned::default();
        for i in 0..NAMES_MAX {
            assert!(matches!(learned.handling(format!("n{i}").as_bytes(), 1), Handling::Ask(_)));
            learned.known[i] = Known::Absent(1);
        }
        assert!(matches!(learned.handling(b"n5", 2), Handling::Unknown));
        assert!(matches!(learned.handling(b"more", 2), Handling::Unknown));
        assert!(matches!(learned.handling(b"more", 1 + ABSENT_US), Handling::Ask(_)));
        assert_eq!(learned.names.len(), NAMES_MAX);
        assert!(matches!(learned.handling(&b"x".repeat(65), 1), Handling::Unknown));
        assert!(matches!(learned.handling(b"a b", 1), Handling::Unknown));
    }
}
