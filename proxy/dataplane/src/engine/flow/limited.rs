//! Runs the input of a session whose user has [limits](crate::engine::features::quotas), as far as
//! they allow.

use super::input::{LARGE_BYTES, may_run};
use crate::command::{self, ids};
use crate::engine::Engine;
use crate::engine::core::{Flags, Flow};
use crate::ids::SessionId;
use crate::resp::Request;
use crate::resp::request::{Parsed, Progress, parse};
use std::rc::Rc;

/// A login is recognised within this many bytes, and among this many first requests.
const LOGIN_BYTES_MAX: usize = 1024;
const LOGINS_MAX: u64 = 3;

impl Engine {
    /// Like [`Engine::consume_up_to`] for all of `bytes`, in portions that the limits allow.
    #[inline(never)]
    pub(super) fn consume_limited(
        &mut self,
        session: SessionId,
        bytes: &[u8],
        whole: Option<&Rc<Vec<u8>>>,
    ) -> usize {
        let mut position = 0;
        while position < bytes.len() && may_run(&mut self.core, session) {
            let rest = &bytes[position..];
            let (user, first) =
                (self.core.sessions[session].user, self.core.sessions[session].next);
            let room = self.quotas.room(&self.core, session);
            let is_free = room == 0 && self.is_first_login(session, rest);
            // A request gets its place in the queue when all of it has arrived.
            if (room == 0 || rest.len() > room.max(LARGE_BYTES))
                && !is_free
                && !self.has_begun(session)
                && let Some(bytes) = self.next_request_bytes(session, rest)
                && self.quotas.hold(&mut self.core, session, bytes)
            {
                break;
            }
            let room = room.clamp(1, rest.len());
            let used = self.consume_up_to(session, rest, room, whole);
            if !is_free {
                let requests = self.core.sessions[session].next.wrapping_sub(first);
                self.quotas.charge(&mut self.core, (session, user), requests, used);
            }
            position += used;
            if used < room {
                break;
            }
        }
        position
    }

    /// The size of the request that `bytes` begin with; `None` if it is incomplete.
    #[cold]
    fn next_request_bytes(&mut self, session: SessionId, bytes: &[u8]) -> Option<usize> {
        let partial = &mut self.core.sessions[session].partial;
        let len = match parse(bytes, partial.get_or_insert_default(), &self.core.settings.limits) {
            Parsed::Incomplete => return None,
            Parsed::Complete(len) | Parsed::Inline(len) | Parsed::Empty(len) => len,
            Parsed::Invalid(_) => 0,
        };
        *partial = None;
        Some(len)
    }

    /// Whether `bytes` begin with AUTH or HELLO of a new connection. That belongs to the default
    /// user so far, whose limits are not for the logins of others.
    #[cold]
    fn is_first_login(&self, session: SessionId, bytes: &[u8]) -> bool {
        let (bytes, mut progress) =
            (&bytes[..bytes.len().min(LOGIN_BYTES_MAX)], Progress::default());
        let target = &self.core.sessions[session];
        if target.user != 0 || target.requests() >= LOGINS_MAX {
            return false;
        }
        let parsed = parse(bytes, &mut progress, &self.core.settings.limits);
        let Parsed::Complete(len) = parsed else { return false };
        let command = command::resolve(&Request::new(&bytes[..len], &progress.args));
        matches!(command, Ok(ids::AUTH | ids::HELLO))
    }

    /// Makes a login with the right password wait until its user may have another connection.
    pub(in crate::engine) fn await_seat(
        &mut self,
        session: SessionId,
        (name, password): (&[u8], &[u8]),
    ) -> Option<Flow> {
        let users = &self.core.users;
        let user = users.find(name).filter(|user| self.quotas.has_seats(*user))?;
        let is_queued = self.core.sessions[session].flags.contains(Flags::REPLAYING);
        let needs_seat = users.get(user).lets_in(password) && !is_queued;
        (needs_seat && !self.quotas.seat(&mut self.core, session, user)).then_some(Flow::Wait)
    }

    /// Resumes the sessions whose users have room again.
    #[cold]
    pub(in crate::engine) fn resume_limited(&mut self) {
        for user in self.quotas.due(&mut self.core) {
            while let Some(session) = self.quotas.next_turn(&mut self.core, user) {
                self.resume(session);
            }
        }
        self.quotas.schedule(self.core.now_us);
    }
}
