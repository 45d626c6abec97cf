//! Decides what becomes of the requests of a client that has left.
//!
//! A closed connection looks like one whose sending side is closed, until a reply cannot be sent.
//! So both are treated alike: each complete request runs and gets its reply, whatever it has to
//! wait for. Its writes [keep their place](crate::engine::core::connections::claims). These are the
//! only exceptions:
//!
//! | The request | Its fate | A direct client |
//! |---|---|---|
//! | is for a master that has failed | an error | loses its connection |
//! | was held at a barrier, of whose end this proxy has heard late | an error | |
//! | waits for the end of CLIENT PAUSE | dropped, with those behind it | the same |
//! | blocks | it gets what is available at once | is unblocked |
//! | reads, and has to queue at an overloaded server | an error | |
//! | reads, and replies cannot be sent any more, or are not read | skipped | |

use crate::clients::CutReason;
use crate::command::{self, Route, ids};
use crate::engine::commands::{acl, hello};
use crate::engine::core::connections::claims::Claim;
use crate::engine::core::servers::apart::APART_BYTES_MIN;
use crate::engine::core::{Call, Core, Flags, Flow, Login, Stall, runs_script};
use crate::engine::{Effect, Engine};
use crate::ids::{BackendId, SessionId};
use crate::users::DEFAULT;
use codis_conventions::errors::ErrorClass;

const FAILED: &str = "it has failed, and the client has closed its side of the connection";
const OVERTAKEN: &str = "ERR the request was not run: the client has closed its side of the \
                         connection, and a retry at another proxy may have run meanwhile";
const OVERLOADED: &str = "ERR the server is overloaded, and the client has closed its side of the \
                          connection: keep it open until all replies have arrived";

/// How many writes such a session may send at once. Others may be waiting for its last one.
const WINDOW_MAX: usize = 1024;

impl Engine {
    /// A client has sent its last byte.
    pub fn on_client_eof(&mut self, session: SessionId) {
        if !self.core.is_open(session) || !self.core.sessions[session].flags.raise(Flags::EOF) {
            return;
        }
        self.core.finish_if_drained(session);
        if self.core.is_open(session) {
            self.depart(session);
            self.end_if_useless(session);
        }
    }

    /// Nothing more can be sent to a client. What it has sent may still arrive, up to
    /// [`Engine::on_client_eof`].
    pub fn on_client_deaf(&mut self, session: SessionId) {
        if self.core.is_open(session) && self.core.sessions[session].flags.raise(Flags::DEAF) {
            self.core.after_output(session);
            self.end_if_useless(session);
        }
    }

    /// Closes a session that nobody hears, and that has nothing to write.
    fn end_if_useless(&mut self, session: SessionId) {
        let flags = self.core.sessions[session].flags;
        if flags & (Flags::DEAF | Flags::EOF | Flags::DEAD) == Flags::DEAF | Flags::EOF
            && !self.core.has_writes_left(session)
        {
            self.core.on_client_lost(session);
            self.core.effects.push(Effect::CloseClient { session });
        }
    }

    #[cold]
    fn depart(&mut self, session: SessionId) {
        let (core, mut begun) = (&mut self.core, Vec::new());
        self.transactions.queued_requests(session, |id, request| {
            Claim::add(&mut begun, &mut core.scripts, Some(id), request);
        });
        // A flush has several steps.
        if matches!(core.sessions[session].last_command, ids::FLUSHALL | ids::FLUSHDB) {
            begun.push(Claim::Everything);
        }
        let writes = core.claim(session, &begun, logins(core, session)).min(WINDOW_MAX) as u32;
        if begun.contains(&Claim::Everything) {
            self.fans.claim_purge(core, session);
        }
        core.note_departure(session);
        self.quotas.on_departure(core, session);

        let target = &mut core.sessions[session];
        target.window.requests = target.window.requests.max(target.in_flight() + writes);
        target.window.limit(core.settings.session_requests_max);
        let stall = target.stall;
        let keeps_turn = stall == Stall::Turn
            && !(command::is_read_only(target.last_command) && target.in_flight() == 0)
            && !core.departures.has_failures(session);
        if !keeps_turn {
            core.offer_again(session);
        }
        // WAIT finds out by itself that it has to end.
        core.resends.is_due |= stall == Stall::Acks;
        if stall == Stall::Blocked || self.blocking.has_waited(session) {
            // Data for the blocked client may already be on its way. It waits for nothing else.
            self.blocking.release_wait(core, session, false);
        }
        core.finish_if_drained(session);
        self.handle_events();
    }

    /// Ends a request of such a client that must not be routed. Returns `None` for all others.
    #[cold]
    pub(super) fn refuse_departed(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, .. } = call;
        let (reads, has_begun) = (command::is_read_only(id), self.has_begun(session));
        if !reads && !command::may_write(id) {
            return None;
        }
        if reads && !has_begun && self.core.sessions[session].flags.contains(Flags::DEAF) {
            self.core.reply(session, b"");
            return Some(Flow::Rejected);
        }
        if !self.core.departures.has_failures(session) {
            return None;
        }
        let slots = self.slots_concerned(call).filter(|it| id != ids::EXEC || !it.is_empty())?;
        let text = match self.core.departures.failed_master(session, &slots) {
            Some(master) => ErrorClass::ServerDown.text(master, FAILED),
            None if self.core.departures.is_overtaken(session) => OVERTAKEN.to_owned(),
            None => return None,
        };
        if has_begun {
            self.blocking.release_wait(&mut self.core, session, false);
            return None;
        }
        self.count_dropped(session);
        Some(self.fail_unsent(session, id, &text))
    }

    /// Decides whether a request of such a client goes on waiting.
    #[cold]
    pub(super) fn review_wait(&mut self, call: Call<'_>) -> Flow {
        let Call { session, id, .. } = call;
        let target = &self.core.sessions[session];
        // Replies that are on their way will show whether the client is still there.
        let is_lone_read = command::is_read_only(id) && target.in_flight() == 0;
        let (stall, is_in_exec) = (target.stall, target.elements.left > 0);
        match stall {
            Stall::Held if self.pause.is_paused(&mut self.core, call, &self.transactions) => {
                // If servers have run a transaction, the proxy runs its own part too.
                if is_in_exec {
                    let target = &mut self.core.sessions[session];
                    (target.input, target.run, target.partial) = (Vec::new(), 0, None);
                } else {
                    self.count_dropped(session);
                    self.core.close_when_drained(session);
                }
                Flow::Wait
            }
            Stall::Turn if is_lone_read && !is_in_exec && !self.has_begun(session) => {
                let is_first = self.core.departures.note_lost_request(session);
                self.core.stats.cuts[CutReason::GaveUp as usize] += u64::from(is_first);
                self.core.leave_queue(session);
                self.core.sessions[session].stall = Stall::None;
                self.core.reject(session, id, OVERLOADED)
            }
            Stall::Held | Stall::Parked => {
                self.core.claim_at_all_proxies(session);
                Flow::Wait
            }
            _ => Flow::Wait,
        }
    }

    fn count_dropped(&mut self, session: SessionId) {
        let is_first = self.core.departures.note_lost_request(session);
        self.core.stats.shard.held_sessions_ended += u64::from(is_first);
    }

    /// Makes a write of any client wait for earlier ones of clients that have left.
    #[cold]
    pub(super) fn await_departed(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, request } = call;
        if self.core.claims.is_empty() {
            self.core.sessions[session].flags.remove(Flags::ORDERED);
            return None;
        }
        if !command::may_write(id) || self.has_begun(session) {
            return None;
        }
        let (mut own, scripts) = (Vec::new(), &mut self.core.scripts);
        Claim::add(&mut own, scripts, Some(id), request);
        self.transactions.queued_requests(session, |id, request| {
            Claim::add(&mut own, scripts, Some(id), request);
        });
        if own.is_empty() {
            return None;
        }
        let (slots, core) = (self.slots_concerned(call)?, &mut self.core);
        let (target, mut groups, mut shared) = (&core.sessions[session], Vec::new(), Vec::new());
        // EXEC has yet to choose between the connections of its user and the ordinary ones.
        let may_change = target.flags.intersects(Flags::CHECKED_USER | Flags::AS_USER);
        let is_after_confined = runs_script(id) && target.login() == Login::Confined;
        let may_be_confined = own.contains(&Claim::UNKNOWN)
            && core.confines_unchecked_code()
            && (id == ids::EXEC || core.is_whole(target.database));
        let is_apart = id == ids::EXEC
            && (target.watches() || slots.only().is_none() || may_change)
            || may_be_confined
            || is_after_confined
            || id.command().route == Route::Blocking
            || request.bytes.len() >= APART_BYTES_MIN
            || target.tracked.is_some();
        let lane = target.lane();
        for slot in slots.iter() {
            let Ok(master) = core.routes.master_of(slot) else { continue };
            groups.push(core.routes.servers[usize::from(master)].group);
            if !is_apart {
                shared.push(core.backend_at(master, lane, slot));
            }
        }
        let is_other = |backend: &BackendId| {
            let group = core.backends.get(*backend).map(|target| target.group);
            !shared.contains(backend) && group.is_some_and(|group| groups.contains(&group))
        };
        own.extend(core.claims.connections().filter(is_other).map(Claim::Connection));
        groups.sort_unstable();
        groups.dedup();
        Claim::add_groups(&mut own, &groups);
        core.await_claims(session, &own)
    }
}

/// The users as which a session's waiting requests will log in.
fn logins(core: &Core, session: SessionId) -> Vec<u16> {
    let mut all = Vec::new();
    core.sessions[session].waiting_requests(&core.settings.limits, |id, request, _| {
        let credentials = match id {
            Some(ids::AUTH) => acl::credentials(request),
            Some(ids::HELLO) => hello::credentials(request),
            Some(ids::RESET) => Some((DEFAULT.as_bytes(), &b""[..])),
            _ => None,
        };
        if let Some((name, password)) = credentials
            && let Some(user) = core.users.find(name).filter(|user| !all.contains(user))
            && core.users.get(user).lets_in(password)
        {
            all.push(user);
        }
    });
    all
}
