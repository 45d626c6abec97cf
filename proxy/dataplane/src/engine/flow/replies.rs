//! Splits a backend's bytes into replies and delivers each to its session, in the session's order.

use crate::clients::CutReason;
use crate::command::{self, CommandId, ids};
use crate::engine::Engine;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::servers::handshake::{REPLY_BYTES_MAX, drop_other_users};
use crate::engine::core::servers::health::is_read_only_error;
use crate::engine::core::servers::scripts::Retry;
use crate::engine::core::{Core, Flags, InFlight, Kind, Role, Stall, State};
use crate::engine::features::{cache, fanout};
use crate::ids::{BackendId, SessionId};
use crate::lua::stray;
use crate::resp::read;
use crate::resp::reply::Scan;
use codis_conventions::server_errors::Condition;

/// Whether an element of a reply to EXEC is an error that begins with `start`, which is given with
/// the end of the line before it. A stored value may contain the same text.
fn has_error(reply: &[u8], start: &[u8]) -> bool {
    memchr::memmem::find(reply, start).is_some()
        && read::elements(reply)
            .is_some_and(|mut all| all.any(|one| one.starts_with(&start[b"\r\n".len()..])))
}

impl Engine {
    /// Bytes have arrived from a backend.
    pub fn on_backend_bytes(&mut self, backend: BackendId, bytes: &[u8]) {
        let Some(source) = self.core.backends.get_mut(backend) else { return };
        source.counters.bytes_in += bytes.len() as u64;
        source.times.heard_us = self.core.now_us;
        source.reply.follows_large = false;
        if let Some(latency_us) = source.lateness(self.core.now_us, self.core.settings.late_us) {
            self.core.on_late_reply(backend, latency_us);
        }
        let mut rest = bytes;
        while !rest.is_empty() {
            let source = &mut self.core.backends[backend];
            if !matches!(source.state, State::Ready | State::Handshake(_)) {
                return;
            }
            if let Some(len) = source.reply.scanner.scan_short(rest) {
                let reply;
                (reply, rest) = rest.split_at(len);
                self.on_reply(backend, reply);
            } else {
                let used = self.on_long_reply(backend, rest);
                self.handle_events();
                match used {
                    Some(len) => rest = &rest[len..],
                    None => return,
                }
            }
        }
        self.core.after_replies(backend);
        self.handle_events();
    }

    /// Processes data at the start of `bytes` that is not a short reply. Returns how many bytes it
    /// used, or `None` if the connection has failed.
    #[inline(never)]
    fn on_long_reply(&mut self, backend: BackendId, bytes: &[u8]) -> Option<usize> {
        let reply = &mut self.core.backends[backend].reply;
        let scan = reply.scanner.scan(bytes);
        match scan {
            Ok(Scan::End(len)) => self.weigh_reply(backend, len),
            Ok(Scan::More) => reply.bytes += bytes.len(),
            _ => reply.bytes = 0,
        }
        match scan {
            Ok(Scan::End(len)) if stray::is_wrapped(bytes) => {
                self.on_other_reply(backend, &bytes[..len]);
                Some(len)
            }
            Ok(Scan::End(len)) => {
                self.on_reply(backend, &bytes[..len]);
                Some(len)
            }
            Ok(Scan::EndOfPush(len)) => {
                self.on_push_end(backend, &bytes[..len]);
                Some(len)
            }
            Ok(Scan::More) => {
                self.on_piece(backend, bytes);
                Some(bytes.len())
            }
            Err(error) => {
                self.core.fail_backend(backend, &error.to_string());
                None
            }
        }
    }

    /// Handles a whole reply, or the end of one whose beginning came earlier.
    #[inline(always)]
    fn on_reply(&mut self, backend: BackendId, bytes: &[u8]) {
        let source = &mut self.core.backends[backend];
        // The common case: a whole reply to a client's request that is not an error.
        if source.state == State::Ready
            && source.is_between_pieces()
            && bytes[0] != b'-'
            && let Some(&entry) = source.in_flight.front()
            && (source.write_acks.replicas == 0 || !command::may_write(entry.command))
            && let Kind::Reply { session, sequence } = entry.kind
        {
            #[cfg(feature = "fault-injection")]
            self.core.injected.saw(&source.address, source.piece_from(entry.offset()), bytes);
            source.in_flight.pop_front();
            self.record_latency(entry.command, entry.since_us, backend, &entry);
            return self.core.deliver_inline(session, sequence, bytes);
        }
        self.on_other_reply(backend, bytes);
        self.handle_events();
    }

    #[cold]
    #[inline(never)]
    pub(super) fn on_other_reply(&mut self, backend: BackendId, bytes: &[u8]) {
        let source = &mut self.core.backends[backend];
        if let State::Handshake(missing) = source.state {
            return self.core.on_handshake_reply(backend, missing, bytes);
        }
        if source.role == Role::Subscriber {
            return self.pubsub.on_feed_reply(&mut self.core, backend, bytes);
        }
        let Some(entry) = source.in_flight.pop_front() else {
            return self.core.fail_backend(backend, "received a reply without a request");
        };
        if source.is_between_pieces() {
            self.complete(backend, &entry, bytes);
        } else {
            self.complete_pieces(backend, &entry, bytes);
        }
    }

    /// Handles the end of a reply whose first pieces were buffered or already passed on.
    #[cold]
    fn complete_pieces(&mut self, backend: BackendId, entry: &InFlight, end: &[u8]) {
        let source = &mut self.core.backends[backend];
        let mut whole = std::mem::take(&mut source.reply.partial);
        let streamed = std::mem::take(&mut source.reply.streaming);
        self.traffic.on_large_reply(&mut self.core, backend, entry);
        // When pieces were passed on, the first byte, which marks an error, is gone. No error is
        // that long.
        if !streamed {
            self.core.pool.append(&mut whole, end);
            self.complete(backend, entry, &whole);
            return self.core.pool.put_buffer(whole);
        }
        // It is no error. So MULTI was accepted, or the transaction has ended.
        let source = &mut self.core.backends[backend];
        source.multi.in_multi = match (entry.kind, entry.command) {
            (Kind::Swallow, ids::MULTI) => true,
            (Kind::Swallow, ids::DISCARD) => false,
            (Kind::Swallow, _) => source.multi.in_multi,
            _ => false,
        };
        match entry.kind {
            // Their session was cut, so nobody will read the assembled reply.
            Kind::Part { gather, part } => self.core.on_part(gather, part, b""),
            Kind::Fan { fan, part, .. } => self.fans.on_fan_part(&mut self.core, fan, part, b""),
            Kind::Cache => self.cache.on_fetched(&mut self.core, backend, b""),
            Kind::Silent { session, sequence } => {
                self.record_latency(entry.counted(), entry.since_us, backend, entry);
                self.core.deliver(session, sequence, b"");
            }
            Kind::Reply { session, sequence }
            | Kind::Exec { session, sequence }
            | Kind::Whole { session, sequence } => {
                self.record_latency(entry.counted(), entry.since_us, backend, entry);
                if let Some(target) = self.core.sessions.get_mut(session) {
                    target.flags.remove(Flags::HALF_OUT);
                }
                self.core.deliver(session, sequence, end);
            }
            // Only the results of commands that have run can be this large.
            Kind::ExecPart { session, sequence, part } => {
                self.transactions.on_exec_part(
                    &mut self.core,
                    backend,
                    (session, sequence, part),
                    b"*0\r\n",
                );
            }
            // Nobody reads the reply, or the session is gone or about to be, and so is its wait.
            // Other replies are never passed on in pieces.
            _ => {}
        }
    }

    /// Handles a piece of an incomplete reply. At the head of its session's queue the piece is
    /// passed on immediately, so that a large reply is never buffered whole.
    #[inline(never)]
    fn on_piece(&mut self, backend: BackendId, piece: &[u8]) {
        let source = &mut self.core.backends[backend];
        if source.reply.scanner.is_in_push()
            || (source.role == Role::Subscriber && source.state == State::Ready)
        {
            return on_push_piece(&mut self.core, backend, piece);
        }
        let entry = match (source.state, source.in_flight.front()) {
            (State::Ready, Some(entry)) => *entry,
            _ => return on_own_piece(&mut self.core, backend, piece),
        };
        let first = *source.reply.partial.first().unwrap_or(&piece[0]);
        let is_error = first == b'-' && !source.reply.streaming;
        let (session, held) = match entry.kind {
            // Nobody reads the reply, however large it is. Only its end matters, and errors that
            // the proxy understands are short. Writes wait for the reply to a kill.
            Kind::Silent { .. } | Kind::Swallow
                if entry.command != ids::CLIENT_KILL
                    && (!is_error
                        || source.reply.partial.len() + piece.len() > REPLY_BYTES_MAX) =>
            {
                source.reply.partial = Vec::new();
                source.reply.streaming = true;
                return;
            }
            Kind::Blocked { session } | Kind::StreamEnd { session }
                if source.lease.lessee != Some(session) =>
            {
                source.reply.streaming = true;
                return;
            }
            Kind::Part { gather, .. } => {
                let gather = &self.core.gathers[gather as usize];
                (gather.session, gather.held())
            }
            Kind::Fan { fan, .. } => self.fans.holder(fan),
            Kind::Cache => return cache::on_piece(&mut self.core, backend, piece),
            // The server has all of this in its memory too, and it has no limit there.
            Kind::Functions | Kind::Twins { .. } => {
                return source.reply.partial.extend_from_slice(piece);
            }
            Kind::Ping
            | Kind::Time
            | Kind::Role
            | Kind::Learn { .. }
            | Kind::Survey { .. }
            | Kind::Version
            | Kind::Weight
            | Kind::Silent { .. }
            | Kind::Swallow
            | Kind::Queued { .. }
            | Kind::Unblock { .. }
            | Kind::Topic { .. }
            | Kind::Flush { .. }
            | Kind::Probe
            | Kind::Acks { .. } => return on_own_piece(&mut self.core, backend, piece),
            Kind::Reply { session, .. }
            | Kind::Walk { session, .. }
            | Kind::Whole { session, .. }
            | Kind::Exec { session, .. }
            | Kind::ExecPart { session, .. }
            | Kind::OfSeveral { session, .. }
            | Kind::Blocked { session }
            | Kind::StreamEnd { session } => (session, 0),
        };
        let target = self
            .core
            .sessions
            .get_mut(session)
            .filter(|target| !target.flags.contains(Flags::DEAD));
        let Some(target) = target else {
            source.reply.partial = Vec::new();
            source.reply.streaming = true;
            return self.core.on_unwanted(backend, piece.len());
        };
        // A reply that has begun goes on, also if writes have come to need replicas meanwhile.
        let needs_replicas = source.write_acks.replicas > 0 && command::may_write(entry.command);
        let at_head = matches!(
            entry.kind,
            Kind::Reply { sequence, .. } | Kind::Whole { sequence, .. } if sequence == target.head
        ) && (source.reply.streaming || !needs_replicas);
        if is_error || !at_head || source.may_be_of_checks(&entry, piece) {
            let expected = piece.len() + source.reply.scanner.missing();
            let is_allowed = expected <= self.core.settings.output_bytes_hard;
            let room = if is_allowed { expected } else { piece.len() };
            self.core.pool.reserve(&mut source.reply.partial, room);
            source.reply.partial.extend_from_slice(piece);
            let held = held + source.reply.partial.len() + target.reply_bytes();
            if held > self.core.settings.output_bytes_hard {
                self.core.cut(session, CutReason::Output);
            }
            return;
        }
        source.reply.streaming = true;
        let held = std::mem::take(&mut source.reply.partial);
        target.reply_piece(&mut self.core.pool, &held);
        target.reply_piece(&mut self.core.pool, piece);
        self.core.pool.put_buffer(held);
        self.core.after_output(session);
    }

    /// Delivers a whole reply, once the replicas have the writes that it confirms.
    fn complete(&mut self, backend: BackendId, entry: &InFlight, reply: &[u8]) {
        let source = &mut self.core.backends[backend];
        let is_queued = matches!(entry.kind, Kind::Swallow | Kind::Queued { .. })
            && entry.command != ids::DISCARD;
        let in_multi = !is_queued && std::mem::take(&mut source.multi.in_multi);
        // A dedicated connection may also still watch keys.
        let is_own = source.role != Role::Shared && entry.counted() == ids::EXEC;
        // Before Redis 6.0.6, a server that is busy refuses EXEC and stays in the transaction.
        let goes_on = (in_multi || is_own) && Condition::of_reply(reply) == Some(Condition::Busy);
        if fanout::must_confirm(&self.core.backends[backend], entry, reply) {
            if let Kind::ExecPart { session, sequence, .. } = entry.kind {
                // The other parts of the transaction do not have to wait.
                self.transactions.run_followers(&mut self.core, backend, session, sequence);
            }
            self.fans.keep_back(&mut self.core, backend, entry, reply);
        } else {
            self.pass_on(backend, entry, reply);
        }
        if goes_on {
            self.core.fail_backend(backend, "the server refused EXEC: it is busy running a script");
        }
    }

    /// Delivers a whole reply.
    #[inline(never)]
    pub(in crate::engine) fn pass_on(
        &mut self,
        backend: BackendId,
        entry: &InFlight,
        reply: &[u8],
    ) {
        let (explained, failed);
        let restored = self.core.reply_without_checks(backend, entry, reply);
        let (of_server, mut reply) = (reply, restored.as_deref().unwrap_or(reply));
        if reply[0] == b'-' {
            match self.core.after_lost_script(backend, entry, of_server) {
                Some(Retry::Sent) => return,
                Some(Retry::Failed(error)) => {
                    failed = error;
                    reply = &failed;
                }
                None => {}
            }
            on_error_reply(&mut self.core, backend, entry, reply);
            if self.core.retry_at_master(backend, entry, reply) {
                return;
            }
            if entry.kind.is_for_client()
                && let Some(text) = self.core.explained(backend, reply)
            {
                explained = text;
                reply = &explained;
            }
        }
        if matches!(entry.kind, Kind::Exec { .. } | Kind::ExecPart { .. } | Kind::Whole { .. }) {
            if has_error(reply, b"\r\n-READONLY ") {
                self.core.on_read_only(backend);
            }
            if has_error(reply, b"\r\n-NOSCRIPT ") {
                self.core.forget_loaded(backend);
            }
        }
        self.on_answered(backend, entry, reply);
    }

    /// Logs a part of a split request if it was slow.
    pub(super) fn notice_part(&mut self, backend: BackendId, entry: &InFlight) {
        let elapsed_us = since_us(self.core.now_us).wrapping_sub(entry.since_us);
        if self.traffic.notices(elapsed_us) {
            self.notice(backend, entry, elapsed_us);
        }
    }

    /// Counts an answered request, and logs it if it was slow.
    #[inline(always)]
    pub(super) fn record_latency(
        &mut self,
        command: CommandId,
        since: u32,
        backend: BackendId,
        entry: &InFlight,
    ) {
        let elapsed_us = since_us(self.core.now_us).wrapping_sub(since);
        let stats = &mut self.core.stats.commands[usize::from(command.0)];
        stats.calls += 1;
        stats.latency.record(elapsed_us);
        if self.traffic.notices(elapsed_us) {
            self.notice(backend, entry, elapsed_us);
        }
    }

    /// Handles the end of a server's push message, or a whole one.
    #[cold]
    fn on_push_end(&mut self, backend: BackendId, end: &[u8]) {
        let source = &mut self.core.backends[backend];
        let mut whole = std::mem::take(&mut source.reply.partial);
        whole.extend_from_slice(end);
        self.on_push(backend, &whole);
    }

    /// The control thread has answered a question.
    pub fn on_answer(&mut self, session: SessionId, sequence: u32, reply: &[u8]) {
        if self.trackers.on_sought(&mut self.core, session, reply) {
            return;
        }
        if let Some(target) = self.core.sessions.get_mut(session) {
            target.flags.remove(Flags::KILLS | Flags::ASKS);
            let asks_monitor = target.flags.contains(Flags::MONITOR);
            let heard = !target.flags.contains(Flags::UNHEARD);
            target.flags.remove(Flags::UNHEARD);
            if target.stall == Stall::Answer {
                self.core.make_resumable(session);
            }
            self.core.deliver(session, sequence, if heard { reply } else { b"" });
            if asks_monitor {
                self.monitors.on_monitor_answer(&mut self.core, session, reply);
            }
        }
    }

    /// Logs a request if it was slow, and samples it if that is due.
    #[cold]
    #[inline(never)]
    fn notice(&mut self, backend: BackendId, entry: &InFlight, elapsed_us: u32) {
        if elapsed_us >= self.core.settings.slow_us {
            let has_hot_key = self.traffic.has_hot_key(&self.core, &self.cache, backend, entry);
            self.slowlog.log_slow(&self.core, backend, entry, elapsed_us, has_hot_key);
        }
        self.traffic.sample(&mut self.core, backend, entry);
    }
}

/// Handles a piece of a reply to one of the proxy's own requests, including the handshake. All
/// of these replies are short.
#[cold]
fn on_own_piece(core: &mut Core, backend: BackendId, piece: &[u8]) {
    let source = &mut core.backends[backend];
    source.reply.partial.extend_from_slice(piece);
    drop_other_users(source);
    if source.reply.partial.len() > REPLY_BYTES_MAX {
        core.fail_backend(backend, "the reply to one of the proxy's own requests is too long");
    }
}

#[cold]
fn on_error_reply(core: &mut Core, backend: BackendId, entry: &InFlight, reply: &[u8]) {
    if entry.command == ids::SCRIPT_LOAD {
        core.forget_loaded(backend);
    }
    let counters = &mut core.backends[backend].counters;
    counters.errors += 1;
    match reply {
        [b'-', b'L', b'O', b'A', b'D', b'I', b'N', b'G', ..] => counters.loading += 1,
        [b'-', b'M', b'A', b'S', b'T', b'E', b'R', b'D', b'O', b'W', b'N', ..] => {
            counters.masterdown += 1;
        }
        [b'-', b'N', b'O', b'S', b'C', b'R', b'I', b'P', b'T', ..] => {
            core.forget_loaded(backend);
        }
        [b'-', b'B', b'U', b'S', b'Y', b' ', ..] => core.on_script_seen(backend, reply),
        _ if is_read_only_error(reply) => {
            counters.readonly += 1;
            core.on_read_only(backend);
        }
        _ => {}
    }
    let is_request = |kind| {
        matches!(
            kind,
            Kind::Reply { .. } | Kind::Walk { .. } | Kind::Whole { .. } | Kind::Silent { .. }
        )
    };
    if is_request(entry.kind) {
        core.stats.commands[usize::from(entry.counted().0)].errors += 1;
        core.count_error(reply);
    }
}

/// Buffers a piece of an incomplete push message from a server.
#[cold]
fn on_push_piece(core: &mut Core, backend: BackendId, piece: &[u8]) {
    let source = &mut core.backends[backend];
    source.reply.partial.extend_from_slice(piece);
    if source.reply.partial.len() > core.settings.output_bytes_hard {
        core.fail_backend(backend, "a push message is larger than session_output_hard");
    }
}
