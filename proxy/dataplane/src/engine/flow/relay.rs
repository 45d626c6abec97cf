//! Sends a large write from the client's socket to the server's, without a copy of its value.
//!
//! The value waits in the client's socket until the whole request has arrived, so a slow sender
//! occupies no connection. The request is then checked without its value. If it is a plain write
//! that can leave at once, it is *relayed*. Any other request is read into a buffer and dispatched,
//! because it may be queued, held or refused. A write that has left is never sent again, so nothing
//! needs the value later.

use super::input::end_of_large;
use crate::command::{self, CommandId, Route, ids};
use crate::engine::Engine;
use crate::engine::core::servers::apart::APART_BYTES_MIN;
use crate::engine::core::{Body, Core, Destination, Flags, Stall, is_reserved};
use crate::ids::{BackendId, SessionId};
use crate::resp::Request;
use crate::resp::request::{Parsed, Progress, parse};
use crate::slots;

/// A value is relayed if this many times `large_bytes` of it are missing. For less, the system
/// calls cost as much as the copies.
const LARGE_TIMES: usize = 5;

/// How much of the request may have been read already...
const HEAD_BYTES_MAX: usize = 192 << 10;

/// ...and how much of the value may be missing. Sockets rarely hold more.
const MISSING_BYTES_MAX: usize = 2_200_000;

/// A client seems idle while its value arrives. So with a shorter `session_recv_timeout`, only
/// values that have already arrived are relayed.
const WAIT_TIMEOUT_S_MIN: u32 = 300;

/// The part of a value that is still in the client's socket, or on its way there.
#[derive(Debug, Clone, Copy)]
pub struct Unread {
    /// Its length.
    pub bytes: usize,
    /// Whether the driver may wait for all of it.
    pub may_wait: bool,
}

/// A request whose value is in the client's socket.
#[derive(Debug)]
pub struct Parcel<'a> {
    /// The bytes that have been read already.
    pub head: &'a [u8],
    /// How many bytes of the value follow in the socket...
    pub value: usize,
    /// ...and how many of the request after them. The driver drops these.
    pub tail: usize,
    /// Gets the bytes of the value that could not be sent. It has room for the value and the tail.
    pub unsent: &'a mut Vec<u8>,
}

impl Engine {
    /// The value that a client is sending, if its request may be relayed.
    pub fn relayable(&self, session: SessionId) -> Option<Unread> {
        let (target, settings) = (self.core.sessions.get(session)?, &self.core.settings);
        let ending = Flags::DEAD | Flags::CLOSING | Flags::EOF | Flags::LEAVING;
        // The name and the key are needed for routing.
        let is_value = target.partial.as_ref()?.args.len() >= 2;
        let is_plain = (target.flags - Flags::HEAVY - Flags::STEERED - Flags::CHECKED_USER)
            .are_ordinary()
            && !self.modes.has_redirected(session)
            && !target.flags.intersects(ending)
            && !target.has_state()
            && self.core.claims.is_empty();
        let is_quiet =
            target.stall == Stall::None && target.in_flight() == 0 && target.reply_bytes() == 0;
        let bytes = end_of_large(&self.core, session).saturating_sub(2);
        let fits = (LARGE_TIMES * settings.large_bytes..=MISSING_BYTES_MAX).contains(&bytes)
            && target.waiting_input().len() <= HEAD_BYTES_MAX;
        let may_wait = !(1..WAIT_TIMEOUT_S_MIN).contains(&settings.session_recv_timeout_s);
        (is_value && is_plain && is_quiet && fits).then_some(Unread { bytes, may_wait })
    }

    /// Relays a request, if it can. The `value` bytes of [`Engine::relayable`] have arrived, and
    /// `behind` follows them. `send` returns how many bytes of the head and the value it has sent,
    /// or 0 if it has left the client's socket alone. Returns whether the request has left.
    pub fn relay(
        &mut self,
        session: SessionId,
        (value, behind): (usize, &[u8]),
        send: impl FnOnce(BackendId, Parcel<'_>) -> usize,
    ) -> bool {
        let Some((id, slot, tail)) = self.plain_write(session, value, behind) else { return false };
        let core = &mut self.core;
        let bytes = core.sessions[session].waiting_input().len() + value + tail.len();
        let (user, is_limited) =
            (core.sessions[session].user, core.sessions[session].flags.contains(Flags::LIMITED));
        if is_limited && !self.quotas.admits(core, session, bytes) {
            return false;
        }
        let Some(backend) = free_connection(core, session, slot, bytes) else { return false };
        let mut unsent = Vec::new();
        core.pool.reserve(&mut unsent, value + tail.len());
        let head = core.sessions[session].waiting_input();
        let sent = send(backend, Parcel { head, value, tail: tail.len(), unsent: &mut unsent });
        if sent == 0 {
            core.pool.put_buffer(unsent);
            core.end_apart(backend);
            return false;
        }
        let spliced = sent.saturating_sub(head.len());
        let is_whole = spliced + unsent.len() == value;
        let head = take_head(core, session, value + tail.len());
        let target = &mut core.sessions[session];
        target.last_command = id;
        let entry = target.entry(session, id, core.now_us);
        core.push(backend, entry, Body::Copy(b""));
        if is_limited {
            self.quotas.charge(core, (session, user), 1, bytes);
        }
        core.stats.shard.request_bytes_spliced += spliced as u64;
        let target = &mut core.backends[backend];
        target.counters.bytes_out += sent as u64;
        target.append_sent(&mut core.pool, head, sent - spliced, core.now_us);
        if !is_whole {
            core.fail_backend(backend, "a request was cut off, because its client's socket failed");
        } else {
            unsent.extend_from_slice(tail);
            target.append_buffer(&mut core.pool, unsent);
            core.note_large(session, backend);
            if bytes >= APART_BYTES_MIN {
                core.note_apart(session, backend);
            }
        }
        self.handle_events();
        true
    }

    /// The command and the slot of a permitted request that only has to be sent to its key's
    /// master, and its bytes after the value.
    fn plain_write<'a>(
        &self,
        session: SessionId,
        value: usize,
        behind: &'a [u8],
    ) -> Option<(CommandId, u16, &'a [u8])> {
        // The parser skips the end of an argument unseen, as Redis does. Here it is the evidence
        // that these bytes follow the value. A wrong frame would spoil a shared connection.
        if !behind.starts_with(b"\r\n") {
            return None;
        }
        let (target, limits) = (&self.core.sessions[session], &self.core.settings.limits);
        let (head, last) = (target.waiting_input(), target.partial.as_ref()?.args.last()?);
        let before = &head[..(last.start + last.len + 2) as usize];
        let without_value = [before, b"$0\r\n", behind].concat();
        let mut progress = Progress::default();
        let Parsed::Complete(len) = parse(&without_value, &mut progress, limits) else {
            return None;
        };
        let tail = &behind[..behind.len() - (without_value.len() - len)];
        let request = Request::new(&without_value[..len], &progress.args);
        let (id, key) = (command::resolve(&request).ok()?, request.arg(1));
        let placed = self.core.routes.topology.placement.slot(target.database.into(), key);
        let slot = placed.unwrap_or_else(|| slots::slot(key));
        let is_plain = id.command().route == Route::Key
            && id.command().flags.intersects(command::Flags::WRITE)
            && id != ids::MOVE
            && !is_reserved(key)
            && (!target.flags.contains(Flags::CHECKED_USER)
                || self.core.users.get(target.user).owns_key(id, key))
            && !self.cache.has_slot(slot)
            && head.len() + value + tail.len() <= limits.request_bytes_max;
        is_plain.then_some((id, slot, tail))
    }
}

/// The connection for a write of this size, if its first byte can be sent now.
fn free_connection(
    core: &mut Core,
    session: SessionId,
    slot: u16,
    bytes: usize,
) -> Option<BackendId> {
    if core.sessions[session].flags.contains(Flags::HEAVY) {
        core.choose_twins(session);
    }
    let lane = core.sessions[session].lane();
    let Destination::To(mut backend) = core.route(slot, lane, false) else { return None };
    if bytes >= APART_BYTES_MIN {
        backend = core.lend_idle_in_place_of(session, backend)?;
    }
    if core.backends[backend].can_send_now() && !core.is_full(backend) {
        return Some(backend);
    }
    core.end_apart(backend);
    None
}

/// Takes the start of a request from its session, whose other `bytes` the driver has read.
fn take_head(core: &mut Core, session: SessionId, bytes: usize) -> Vec<u8> {
    core.stats.shard.client_bytes_in += bytes as u64;
    let target = &mut core.sessions[session];
    target.count_received(bytes, core.now_us);
    target.flags.insert(Flags::SENT_LARGE);
    target.partial = None;
    let mut head = std::mem::take(&mut target.input);
    head.drain(..std::mem::take(&mut target.run));
    head
}
