//! Large values, whose bytes the engine does not copy.
//!
//! The driver asks before it reads from a connection on which much arrives. The rest of a large
//! argument is read straight into the buffer that is later sent to the server, unless it is
//! [relayed](super::relay). The rest of a large string in a reply goes from the server's socket to
//! the client's, as far as the client takes it at once. Anything else arrives as bytes, so a slow
//! client never holds up a server's connection.

use super::input::end_of_large;
use crate::engine::Engine;
use crate::engine::core::{Flags, Kind, Stall, State};
use crate::ids::{BackendId, SessionId};

/// How much is read to find out whether a large reply follows another one. A header is shorter.
const REPLY_HEADER_BYTES: usize = 64;

/// The same for a request, whose key and other arguments come first.
const REQUEST_HEADER_BYTES: usize = 2048;

/// Where the next bytes of a connection should go.
#[derive(Debug)]
pub enum Intake<'a> {
    /// To the engine, as usual.
    Any,
    /// The same, but at most this many, because a large value is likely to follow them.
    Few(usize),
    /// At most `max` are appended to `buffer`. [`Engine::on_client_filled`] must follow.
    Fill {
        /// It has room for them.
        buffer: &'a mut Vec<u8>,
        /// How many bytes of the argument are missing.
        max: usize,
    },
    /// At most `max` go to a client. [`Engine::on_backend_passed`] must follow.
    Pass {
        /// The client.
        session: SessionId,
        /// All its unsent output, which has to be sent first.
        head: &'a [u8],
        /// How many bytes of the string are missing.
        max: usize,
    },
}

impl Engine {
    /// Where a client's next bytes should go.
    pub fn client_intake(&mut self, session: SessionId) -> Intake<'_> {
        let ending = Flags::DEAD | Flags::CLOSING | Flags::EOF | Flags::LEAVING;
        let target = self.core.sessions.get(session);
        if target
            .is_none_or(|target| target.stall != Stall::None || target.flags.intersects(ending))
        {
            return Intake::Any;
        }
        let max = end_of_large(&self.core, session);
        let target = &mut self.core.sessions[session];
        if max >= self.core.settings.large_bytes / 2 {
            target.input.drain(..std::mem::take(&mut target.run));
            self.core.pool.reserve(&mut target.input, max);
            return Intake::Fill { buffer: &mut target.input, max };
        }
        match target.flags.contains(Flags::SENT_LARGE) {
            true => Intake::Few(max + REQUEST_HEADER_BYTES),
            false => Intake::Any,
        }
    }

    /// The driver has appended `count` bytes to the buffer of [`Intake::Fill`].
    pub fn on_client_filled(&mut self, session: SessionId, count: usize) {
        if count > 0 {
            self.core.stats.shard.client_bytes_in += count as u64;
            self.core.sessions[session].count_received(count, self.core.now_us);
            self.run_input(session);
        }
    }

    /// Where a server's next bytes should go.
    pub fn backend_intake(&mut self, backend: BackendId) -> Intake<'_> {
        let Some(source) = self.core.backends.get(backend) else { return Intake::Any };
        let max = source.reply.scanner.missing();
        if max < self.core.settings.large_bytes / 2 {
            let few = Intake::Few(max + REPLY_HEADER_BYTES);
            return if source.reply.follows_large { few } else { Intake::Any };
        }
        if source.state == State::Ready
            && source.reply.streaming
            && let Some(Kind::Reply { session, sequence } | Kind::Whole { session, sequence }) =
                source.in_flight.front().map(|entry| entry.kind)
            && let Some(target) = self.core.sessions.get(session)
            && sequence == target.head
            && target.flags & (Flags::HALF_OUT | Flags::DEAD | Flags::DEAF | Flags::PACED)
                == Flags::HALF_OUT
            && let Some(head) = target.output.as_one_slice()
        {
            return Intake::Pass { session, head, max };
        }
        Intake::Any
    }

    /// The driver has sent `count` bytes for [`Intake::Pass`], including those of its head.
    pub fn on_backend_passed(&mut self, backend: BackendId, session: SessionId, count: usize) {
        if count == 0 {
            return;
        }
        let passed = self.core.sessions[session].output.take_sent(&mut self.core.pool, count);
        self.on_client_sent(session, count);
        self.core.stats.shard.reply_bytes_spliced += passed as u64;
        let source = &mut self.core.backends[backend];
        source.counters.bytes_in += passed as u64;
        source.times.heard_us = self.core.now_us;
        source.reply.bytes += passed;
        source.reply.follows_large = true;
        if source.reply.scanner.pass(passed) {
            self.weigh_reply(backend, 0);
            self.on_other_reply(backend, b"");
            self.handle_events();
            self.core.after_replies(backend);
        }
        self.handle_events();
    }

    /// Notices a large reply, whose last `end` bytes are about to be handled.
    #[inline(always)]
    pub(super) fn weigh_reply(&mut self, backend: BackendId, end: usize) {
        let before = std::mem::take(&mut self.core.backends[backend].reply.bytes);
        if before + end >= self.core.settings.large_bytes {
            self.on_large_reply(backend);
        }
    }

    #[cold]
    fn on_large_reply(&mut self, backend: BackendId) {
        let source = &mut self.core.backends[backend];
        let Some(entry) = source.in_flight.front().copied() else { return };
        source.reply.follows_large = true;
        self.slowlog.end_stall(&source.address);
        if source.is_between_pieces() {
            self.traffic.on_large_reply(&mut self.core, backend, &entry);
        }
        if let Some(session) = self.core.asker_of(&entry) {
            self.core.note_large(session, backend);
        }
    }
}
