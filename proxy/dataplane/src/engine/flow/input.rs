//! Turns a session's bytes into requests, hands each to [`super::dispatch`] and keeps the input
//! that has to wait.

use crate::clients::CutReason;
use crate::engine::Engine;
use crate::engine::core::servers::apart::APART_BYTES_MIN;
use crate::engine::core::{Core, Flags, Flow, Session, Stall};
use crate::ids::SessionId;
use crate::resp::request::{self, Limits, Parsed, Progress, ProtocolError};
use crate::resp::{Request, encode, inline};
use std::rc::Rc;

/// A request of at least this many bytes is moved to its backend instead of copied.
pub(super) const LARGE_BYTES: usize = 64 * 1024;

/// After a request of this size, the next one is expected to be too large to copy. Smaller ones
/// are cheaper if they are read at once, and sent together.
const HUGE_BYTES: usize = 128 * 1024;

/// From this size on, the parse progress of an incomplete request is kept. Smaller ones are parsed
/// again.
const KEEP_PROGRESS_BYTES: usize = 1024;

/// The largest capacity that the scratch list of arguments keeps between requests.
const SCRATCH_ARGS_MAX: usize = 4096;

impl Engine {
    /// Bytes have arrived from a client.
    pub fn on_client_bytes(&mut self, session: SessionId, bytes: &[u8]) {
        self.core.stats.shard.client_bytes_in += bytes.len() as u64;
        let Some(target) = self.core.sessions.get_mut(session) else { return };
        if target.flags.intersects(Flags::DEAD | Flags::CLOSING | Flags::EOF | Flags::LEAVING) {
            return self.on_late_bytes(session, bytes);
        }
        target.count_received(bytes.len(), self.core.now_us);
        let rest = match runs_in_place(target, bytes) {
            true => bytes,
            false => self.continue_input(session, bytes),
        };
        if !rest.is_empty() {
            let used = self.consume(session, rest, None);
            if used < rest.len() {
                keep_input(&mut self.core, session, &rest[used..]);
            }
        }
        pause_if_full(&mut self.core, session);
    }

    /// Adds bytes to the session's input, and runs it. Returns those that can be run in place.
    ///
    /// The end of a long argument is added separately. If it completes the request, the buffer
    /// holds only that request and can move to the backend unchanged.
    #[inline(never)]
    fn continue_input<'a>(&mut self, session: SessionId, bytes: &'a [u8]) -> &'a [u8] {
        let (end, rest) = bytes.split_at(end_of_large(&self.core, session).min(bytes.len()));
        self.add_input(session, end);
        if runs_in_place(&self.core.sessions[session], rest) {
            return rest;
        }
        self.add_input(session, rest);
        &[]
    }

    /// Adds bytes in portions that fit under the limit on input. So the limit applies to what has
    /// to wait, however many bytes arrive at once.
    fn add_input(&mut self, session: SessionId, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let target = &self.core.sessions[session];
            if target.stall != Stall::None || target.flags.intersects(Flags::DEAD | Flags::CLOSING)
            {
                return keep_behind_stall(&mut self.core, session, bytes);
            }
            let max = self.core.settings.input_bytes_max;
            let room = max.saturating_sub(target.waiting_input().len());
            if room == 0 {
                return protocol_error(&mut self.core, session, ProtocolError::RequestBytes);
            }
            let portion;
            (portion, bytes) = bytes.split_at(room.min(bytes.len()));
            keep_input(&mut self.core, session, portion);
            self.consume_input(session);
        }
    }

    /// Runs the input of a session that is not stalled.
    pub(super) fn run_input(&mut self, session: SessionId) {
        self.consume_input(session);
        pause_if_full(&mut self.core, session);
    }

    /// Bytes have arrived from a client that is to be closed. If it is still read from, all of them
    /// are run before it may be closed.
    #[cold]
    fn on_late_bytes(&mut self, session: SessionId, bytes: &[u8]) {
        let now_s = self.core.now_s();
        let target = &mut self.core.sessions[session];
        if target.flags.intersects(Flags::DEAD | Flags::CLOSING | Flags::EOF) {
            return;
        }
        target.active_s = now_s;
        target.bytes_in += bytes.len() as u64;
        if target.stall != Stall::None {
            return keep_behind_stall(&mut self.core, session, bytes);
        }
        keep_input(&mut self.core, session, bytes);
        self.resume(session);
    }

    /// Continues with the session's buffered input.
    pub(in crate::engine) fn resume(&mut self, session: SessionId) {
        let Some(target) = self.core.sessions.get_mut(session) else {
            return;
        };
        target.flags.remove(Flags::RESUMABLE);
        if target.flags.contains(Flags::DEAD) {
            return;
        }
        target.stall = Stall::None;
        target.flags.insert(Flags::RUNNING);
        self.running = Some(session);
        self.replay(session);
        if self.core.sessions[session].stall == Stall::None {
            self.consume_input(session);
        }
        self.core.sessions[session].flags.remove(Flags::RUNNING);
        self.core.resume_reading(session);
        pause_if_full(&mut self.core, session);
        self.core.finish_if_drained(session);
        self.running = None;
    }

    fn consume_input(&mut self, session: SessionId) {
        let target = &mut self.core.sessions[session];
        let (input, run) = (std::mem::take(&mut target.input), std::mem::take(&mut target.run));
        if input.is_empty() {
            return;
        }
        if input.len() - run < LARGE_BYTES {
            let used = run + self.consume(session, &input[run..], None);
            put_back(&mut self.core, session, input, used);
        } else {
            let shared = Rc::new(input);
            let used = run + self.consume(session, &shared[run..], Some(&shared));
            if used < shared.len() {
                // A partly used buffer has no other owner: only whole buffers are shared.
                let input = Rc::try_unwrap(shared).unwrap_or_else(|shared| shared.to_vec());
                put_back(&mut self.core, session, input, used);
            } else {
                self.core.pool.put_shared(shared);
            }
        }
    }

    /// Runs the complete requests at the start of `bytes` and returns how many bytes they used.
    /// `whole` is the buffer of `bytes`, if it may be passed on.
    #[inline(always)]
    fn consume(&mut self, session: SessionId, bytes: &[u8], whole: Option<&Rc<Vec<u8>>>) -> usize {
        let flags = &mut self.core.sessions[session].flags;
        if !self.core.claims.is_empty() {
            flags.insert(Flags::ORDERED);
        }
        match flags.contains(Flags::LIMITED) {
            true => self.consume_limited(session, bytes, whole),
            false => self.consume_up_to(session, bytes, bytes.len(), whole),
        }
    }

    /// The same for the requests that begin before `end`.
    #[inline(never)]
    pub(super) fn consume_up_to(
        &mut self,
        session: SessionId,
        bytes: &[u8],
        end: usize,
        whole: Option<&Rc<Vec<u8>>>,
    ) -> usize {
        let mut progress = match self.core.sessions[session].partial.take() {
            Some(progress) => *progress,
            None => std::mem::take(&mut self.progress),
        };
        let mut position = 0;
        self.core.input_end = bytes.as_ptr_range().end.addr();
        while position < end && may_run(&mut self.core, session) {
            let rest = &bytes[position..];
            let unauthenticated;
            let limits = if self.core.sessions[session].flags.contains(Flags::AUTHENTICATED) {
                &self.core.settings.limits
            } else {
                unauthenticated = limits_before_login(&self.core);
                &unauthenticated
            };
            match request::parse(rest, &mut progress, limits) {
                Parsed::Complete(len) => {
                    let request = Request::new(&rest[..len], &progress.args);
                    let flow = match whole {
                        Some(whole) if whole.len() == len || len >= APART_BYTES_MIN => {
                            self.dispatch_large(session, &request, whole)
                        }
                        _ => self.dispatch(session, &request),
                    };
                    if flow == Flow::Wait {
                        break;
                    }
                    position += len;
                }
                Parsed::Empty(len) => position += len,
                Parsed::Inline(len) => {
                    if self.inline(session, &rest[..len]) == Flow::Wait {
                        break;
                    }
                    position += len;
                }
                Parsed::Incomplete => break,
                Parsed::Invalid(error) => {
                    protocol_error(&mut self.core, session, error);
                    progress.clear();
                    position = bytes.len();
                    break;
                }
            }
            progress.clear();
            self.handle_events();
        }
        self.handle_events();
        self.keep_progress(session, progress, bytes.len() - position);
        position
    }

    /// Keeps the parse progress of a large request. A small request is parsed again when more bytes
    /// arrive.
    #[inline]
    fn keep_progress(&mut self, session: SessionId, mut progress: Progress, left: usize) {
        if left >= KEEP_PROGRESS_BYTES && progress.is_started() {
            self.core.sessions[session].partial = Some(Box::new(progress));
        } else {
            progress.clear();
            if progress.args.capacity() <= SCRATCH_ARGS_MAX {
                self.progress = progress;
            }
        }
    }

    #[cold]
    #[inline(never)]
    fn inline(&mut self, session: SessionId, line: &[u8]) -> Flow {
        let words = match inline::split(line) {
            Ok(words) => words,
            Err(error) => {
                protocol_error(&mut self.core, session, error);
                return Flow::Next;
            }
        };
        if words.is_empty() {
            return Flow::Next;
        }
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let (bytes, args) = encode::request_with_args(&words);
        self.dispatch(session, &Request::new(&bytes, &args))
    }

    /// `SLOTSRESTORE key ttl value`, with which redis-port writes to a Codis. Stock servers have
    /// RESTORE in its place, which overwrites a key only if it is told to.
    pub(super) fn slots_restore(&mut self, session: SessionId, request: &Request<'_>) -> Flow {
        if request.len() != 4 {
            self.transactions.abort(&mut self.core, session);
            self.core
                .reply_error(session, "ERR SLOTSRESTORE takes one key: SLOTSRESTORE key ttl value");
            return Flow::Next;
        }
        let [key, ttl, value] = [1, 2, 3].map(|i| request.arg(i));
        let (bytes, args) =
            encode::request_with_args(&[&b"RESTORE"[..], key, ttl, value, b"REPLACE"]);
        let whole = Rc::new(bytes);
        self.dispatch(
            session,
            &Request { bytes: &whole, args: &args, buffer: request.buffer.and(Some(&whole)) },
        )
    }

    /// [`Engine::dispatch`] for a large request. If the request fills its buffer, the buffer itself
    /// may go to the backend.
    #[cold]
    #[inline(never)]
    fn dispatch_large(
        &mut self,
        session: SessionId,
        request: &Request<'_>,
        whole: &Rc<Vec<u8>>,
    ) -> Flow {
        let is_huge = request.bytes.len() >= HUGE_BYTES;
        self.core.sessions[session].flags.set(Flags::SENT_LARGE, is_huge);
        let buffer = match whole.len() == request.bytes.len() {
            true => whole,
            false => &Rc::new(request.bytes.to_vec()),
        };
        self.dispatch(session, &Request { buffer: Some(buffer), ..*request })
    }
}

/// Whether these bytes can be run without a copy in the session's input.
#[inline(always)]
fn runs_in_place(target: &Session, bytes: &[u8]) -> bool {
    target.input.is_empty() && target.stall == Stall::None && bytes.len() < APART_BYTES_MIN
}

/// How many bytes of the long argument being read are still missing; 0 if there is none.
pub(super) fn end_of_large(core: &Core, session: SessionId) -> usize {
    let target = &core.sessions[session];
    let waiting = target.waiting_input();
    match &target.partial {
        Some(progress) => {
            let expected = progress.bytes_expected(waiting, &limits(core, session));
            expected.saturating_sub(waiting.len())
        }
        None => 0,
    }
}

/// A stall alone is no reason for a pause, because the client may send nothing but its end.
#[inline]
fn pause_if_full(core: &mut Core, session: SessionId) {
    if core.sessions[session].stall != Stall::None && !core.has_input_room(session) {
        core.pause_reading(session);
    }
}

/// Keeps bytes that arrive while the session is stalled, and applies back pressure.
#[cold]
fn keep_behind_stall(core: &mut Core, session: SessionId, bytes: &[u8]) {
    keep_input(core, session, bytes);
    if !core.reads_ahead(session) {
        core.pause_reading(session);
    }
}

/// Appends to the session's input. Reserves the full size of a large request as soon as that
/// size is known.
fn keep_input(core: &mut Core, session: SessionId, bytes: &[u8]) {
    let limits = limits(core, session);
    let target = &mut core.sessions[session];
    if bytes.is_empty() || target.flags.intersects(Flags::DEAD | Flags::CLOSING) {
        return;
    }
    if target.waiting_input().len() + bytes.len() > core.settings.input_bytes_max {
        return core.cut(session, CutReason::Input);
    }
    let input = &mut target.input;
    if input.capacity() - input.len() < bytes.len() {
        input.drain(..std::mem::take(&mut target.run));
    }
    if input.capacity() - input.len() < bytes.len() {
        let progress = target.partial.as_ref();
        let expected = progress.map_or(0, |progress| progress.bytes_expected(input, &limits));
        let missing = expected.saturating_sub(input.len());
        let more = missing.max(bytes.len());
        // A buffer of the pool would be too large for the start of a small request.
        match input.len() + more >= LARGE_BYTES {
            true => core.pool.reserve(input, more),
            false => input.reserve(more),
        }
    }
    input.extend_from_slice(bytes);
}

fn put_back(core: &mut Core, session: SessionId, mut input: Vec<u8>, used: usize) {
    let target = &mut core.sessions[session];
    if used == input.len() || target.flags.intersects(Flags::DEAD | Flags::CLOSING) {
        return core.pool.put_buffer(input);
    }
    // To move a long rest for each request or turn would take longer than to run the requests.
    let left = input.len() - used;
    if (left >= LARGE_BYTES || matches!(target.stall, Stall::Turn | Stall::Limit)) && used < left {
        (target.input, target.run) = (input, used);
        return;
    }
    if used > 0 && input.capacity() / 4 > left {
        target.input = input[used..].to_vec();
        return core.pool.put_buffer(input);
    }
    input.drain(..used);
    target.input = input;
}

#[inline]
fn limits(core: &Core, session: SessionId) -> Limits {
    if core.sessions[session].flags.contains(Flags::AUTHENTICATED) {
        core.settings.limits
    } else {
        limits_before_login(core)
    }
}

#[cold]
fn limits_before_login(core: &Core) -> Limits {
    Limits {
        args_max: Limits::UNAUTHENTICATED_ARGS_MAX,
        bulk_bytes_max: Limits::UNAUTHENTICATED_BULK_BYTES_MAX,
        unauthenticated: true,
        ..core.settings.limits
    }
}

/// Whether the session may run another request now.
#[inline(always)]
pub(super) fn may_run(core: &mut Core, session: SessionId) -> bool {
    let target = &mut core.sessions[session];
    if target.stall != Stall::None || target.flags.intersects(Flags::DEAD | Flags::CLOSING) {
        return false;
    }
    if target.in_flight() >= target.window.requests {
        target.stall = Stall::Pipeline;
        return false;
    }
    if target.reply_bytes() > core.settings.output_bytes_soft {
        target.stall = Stall::Output;
        return false;
    }
    true
}

#[cold]
fn protocol_error(core: &mut Core, session: SessionId, error: ProtocolError) {
    core.stats.shard.protocol_errors += 1;
    let reply = [b"-ERR ", error.text().as_slice(), b"\r\n"].concat();
    core.reply(session, &reply);
    core.close_when_drained(session);
}
