//! Replies and push messages to sessions, and the end of a session.
//!
//! A push message is not a reply to a request. It is sent after every reply that arrived before it,
//! even if that reply still waits for its turn. Otherwise a client could get an old value after the
//! message that the key has changed. It is also never sent inside a reply that is being streamed.
//! This adds no cost to replies, because waiting messages are kept in the session's reorder buffer.

use super::in_flight::since_us;
use crate::clients::CutReason;
use crate::command::CommandId;
use crate::engine::core::{Core, Event, Flags, Flow, Stall};
use crate::engine::effect::Effect;
use crate::ids::SessionId;
use crate::resp::encode;
use crate::stats::CommandStats;
use std::rc::Rc;

/// Output of this size is worth a send by itself.
const BATCH_BYTES_MAX: usize = 16 * 1024;

/// How many distinct error codes are counted. There must be a limit because scripts can invent
/// codes.
const ERROR_CODES_MAX: usize = 128;

/// The longest error code that is counted, in bytes.
const ERROR_CODE_BYTES_MAX: usize = 64;

/// The error for a client that another one has unblocked with CLIENT UNBLOCK ERROR.
pub(crate) const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// The reply to a local command, or the text of an error.
pub(crate) type Answer = Result<Vec<u8>, String>;

impl Core {
    /// Counts a request that was answered in parts. Its arguments are no longer available.
    pub(crate) fn record(&mut self, command: CommandId, since: u32, reply: &[u8]) {
        let elapsed_us = since_us(self.now_us).wrapping_sub(since);
        let stats = &mut self.stats.commands[usize::from(command.0)];
        stats.calls += 1;
        stats.errors += u64::from(reply.first() == Some(&b'-'));
        stats.latency.record(elapsed_us);
        self.count_error(reply);
    }

    /// Delivers a reply to its session, if the session still exists.
    #[inline(always)]
    pub(crate) fn deliver_inline(&mut self, session: SessionId, sequence: u32, reply: &[u8]) {
        let Some(target) = self.sessions.get_mut(session) else { return };
        if target.flags.contains(Flags::DEAD) {
            return;
        }
        target.reply(&mut self.pool, sequence, reply);
        // The same as `after_output`, without another lookup of the session.
        if target.flags.raise(Flags::DIRTY) {
            self.dirty_sessions.push(session);
        }
        if target.needs_more_than_sending(self.settings.output_bytes_hard) {
            self.after_output_slow(session);
        }
    }

    /// [`Core::deliver_inline`] for callers off the hot path.
    #[inline(never)]
    pub(crate) fn deliver(&mut self, session: SessionId, sequence: u32, reply: &[u8]) {
        self.deliver_inline(session, sequence, reply);
    }

    /// Follow-up work when an open session has new output, or when one of its requests is no longer
    /// in flight.
    #[inline(always)]
    pub(crate) fn after_output(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        if target.flags.raise(Flags::DIRTY) {
            self.dirty_sessions.push(session);
        }
        if target.needs_more_than_sending(self.settings.output_bytes_hard) {
            self.after_output_slow(session);
        }
    }

    #[cold]
    fn after_output_slow(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        if target.flags.contains(Flags::DEAF) {
            target.output.clear(&mut self.pool);
        }
        if target.reply_bytes() > self.settings.output_bytes_hard {
            return self.cut(session, CutReason::Output);
        }
        let goes_on = match target.stall {
            Stall::Pipeline => target.in_flight() <= target.window.requests / 2,
            Stall::Output => target.reply_bytes() <= self.settings.output_bytes_soft / 2,
            Stall::Quiet | Stall::Acks => target.in_flight() == 0,
            _ => false,
        };
        if goes_on {
            let is_full = target.stall == Stall::Pipeline;
            if is_full && let Some(target) = self.sessions.get_mut(session) {
                target.adapt_window(self.settings.session_requests_max);
            }
            self.make_resumable(session);
        }
        self.finish_if_drained(session);
    }

    pub(crate) fn make_resumable(&mut self, session: SessionId) {
        if let Some(target) = self.sessions.get_mut(session)
            && target.stall != Stall::None
            && target.flags.raise(Flags::RESUMABLE)
        {
            self.resumable.push_back(session);
        }
    }

    /// Lets the sessions of a waiting list try again. A session may have been woken in another way
    /// since it was listed, and now wait for something else. It is left alone.
    #[cold]
    pub(crate) fn wake(&mut self, listed: Vec<SessionId>, reason: Stall) {
        for session in listed {
            if self.sessions.get(session).is_some_and(|target| target.stall == reason) {
                self.make_resumable(session);
            }
        }
    }

    #[inline]
    pub(crate) fn awaits_rest_of_pipeline(&self, session: SessionId) -> bool {
        self.sessions.get(session).is_some_and(|target| {
            target.in_flight() > 0
                && target.flags.contains(Flags::ONE_READ)
                && target.stall == Stall::None
                && (1..BATCH_BYTES_MAX).contains(&target.output.unsent())
        })
    }

    pub(crate) fn on_client_sent(&mut self, session: SessionId, bytes: usize) {
        self.stats.shard.client_bytes_out += bytes as u64;
        let now_s = self.now_s();
        let Some(target) = self.sessions.get_mut(session) else { return };
        if target.flags.intersects(Flags::DEAD | Flags::DEAF) {
            return;
        }
        target.output.sent(bytes);
        target.bytes_out += bytes as u64;
        target.progress_s = now_s;
        // Its silence begins with the last reply. Messages to listeners are no replies.
        let late = self.late_sent.take_if(|(of, _)| *of == session);
        if !target.is_subscribed() && !target.flags.contains(Flags::MONITOR) {
            target.active_s = late.map_or(now_s, |(_, sent_s)| sent_s).max(target.active_s);
        }
        // Output that accumulated during this send goes next.
        if target.output.unsent() > 0 && target.flags.raise(Flags::DIRTY) {
            self.dirty_sessions.push(session);
        }
        let target = &self.sessions[session];
        if target.stall == Stall::Output
            && target.reply_bytes() <= self.settings.output_bytes_soft / 2
        {
            self.make_resumable(session);
        }
        if self.sessions[session].flags.intersects(Flags::EOF | Flags::CLOSING | Flags::LEAVING) {
            self.finish_if_drained(session);
        }
    }

    /// Whether [`Self::on_client_sent`] would only count these bytes, and no other output is due.
    #[inline]
    pub(crate) fn allow_late_sent(&mut self, session: SessionId, bytes: usize) -> bool {
        let is_allowed = self.dirty_sessions.is_empty()
            && self.sessions.get(session).is_some_and(|target| {
                target.output.unsent() == bytes
                    && target.stall == Stall::None
                    && !target.flags.intersects(Flags::EOF | Flags::CLOSING | Flags::LEAVING)
            });
        if is_allowed {
            self.late_sent = Some((session, self.now_s()));
        }
        is_allowed
    }

    /// Replies to a request of this session on behalf of the proxy.
    #[inline]
    pub(crate) fn reply(&mut self, session: SessionId, reply: &[u8]) {
        let target = &mut self.sessions[session];
        if target.flags.contains(Flags::DEAD) {
            return;
        }
        let sequence = target.sequence();
        let reply = if target.wants_silence() { b"" } else { reply };
        self.deliver(session, sequence, reply);
    }

    /// Replies to a request of this session with an error.
    pub(crate) fn reply_error(&mut self, session: SessionId, text: &str) {
        let reply = encode::error(text);
        self.count_error(&reply);
        self.reply(session, &reply);
    }

    /// Stops reading requests and closes the session once all replies are sent.
    pub(crate) fn close_when_drained(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        target.flags.insert(Flags::CLOSING);
        target.stall = Stall::None;
        (target.input, target.run) = (Vec::new(), 0);
        target.partial = None;
        self.finish_if_drained(session);
    }

    /// Closes a session that expects no more replies and has received all of them.
    pub(crate) fn finish_if_drained(&mut self, session: SessionId) {
        if !self.claims.is_empty() {
            self.review_claims(session);
        }
        let target = &mut self.sessions[session];
        let leaves = target.flags.contains(Flags::LEAVING);
        if (target.flags.intersects(Flags::EOF | Flags::CLOSING) || (leaves && target.may_leave()))
            && !target.flags.intersects(Flags::DEAD | Flags::RUNNING)
            && target.stall == Stall::None
            && target.is_drained()
        {
            target.flags.insert(Flags::DEAD);
            if leaves {
                // The client has not closed its side, so it may still be sending.
                target.flags.insert(Flags::CLOSING);
            }
            target.release(&mut self.pool);
            self.effects.push(Effect::CloseClient { session });
        }
    }

    /// Closes a session immediately, if it still exists. Replies that it has not received are
    /// dropped.
    #[cold]
    pub(crate) fn cut(&mut self, session: SessionId, reason: CutReason) {
        let Some(target) = self.sessions.get_mut(session) else { return };
        if !target.flags.raise(Flags::DEAD) {
            return;
        }
        target.flags.remove(Flags::CLOSING);
        target.release(&mut self.pool);
        self.stats.cuts[reason as usize] += 1;
        self.effects.push(Effect::CloseClient { session });
    }

    #[cold]
    pub(crate) fn refuse_reserved(&mut self, session: SessionId, id: CommandId) -> Flow {
        self.reject(session, id, "ERR the key is reserved by codis")
    }

    /// Replies with an error to a request that has not run.
    #[cold]
    pub(crate) fn reject(&mut self, session: SessionId, id: CommandId, text: &str) -> Flow {
        self.stats.commands[usize::from(id.0)].rejected += 1;
        if self.sessions[session].flags.contains(Flags::MULTI) {
            self.emit(Event::Rejected(session));
        }
        self.reply_error(session, text);
        Flow::Rejected
    }

    /// Replies with an error that the proxy itself caused, such as no backend or no slot.
    #[cold]
    pub(crate) fn fail(&mut self, session: SessionId, id: CommandId, text: &str) -> Flow {
        self.stats.commands[usize::from(id.0)].fails += 1;
        self.reply_error(session, text);
        if self.settings.config.session_break_on_failure {
            self.close_when_drained(session);
        }
        Flow::Next
    }

    pub(crate) fn fail_request(
        &mut self,
        session: SessionId,
        sequence: u32,
        id: CommandId,
        error: &[u8],
    ) {
        // It is not a failure if the client is already gone.
        if self.is_open(session) {
            self.command_stats(id).fails += 1;
        }
        self.deliver(session, sequence, error);
        if self.settings.config.session_break_on_failure && self.sessions.contains(session) {
            self.close_when_drained(session);
        }
    }

    pub(crate) fn answer(&mut self, session: SessionId, id: CommandId, answer: Answer) -> Flow {
        match answer {
            Ok(reply) => {
                self.count_local(id);
                self.reply(session, &reply);
                Flow::Next
            }
            Err(text) => self.reject(session, id, &text),
        }
    }

    /// Counts a command that the proxy answers itself. It takes less than one turn.
    pub(crate) fn count_local(&mut self, id: CommandId) {
        let stats = self.command_stats(id);
        stats.calls += 1;
        stats.latency.record(0);
    }

    /// Makes a session's next request wait until all earlier ones have been answered. Returns
    /// `None` if they have been.
    pub(crate) fn wait_until_quiet(&mut self, session: SessionId) -> Option<Flow> {
        let target = &mut self.sessions[session];
        if target.in_flight() == 0 {
            return None;
        }
        target.stall = Stall::Quiet;
        Some(Flow::Wait)
    }

    /// Makes the session's next request wait until all earlier ones have been answered.
    pub(crate) fn wait_for_answer(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        if target.stall == Stall::None && target.in_flight() > 0 {
            target.stall = Stall::Quiet;
        }
    }

    /// Whether a session exists, and is not being closed.
    pub(crate) fn is_open(&self, session: SessionId) -> bool {
        self.sessions.get(session).is_some_and(|target| !target.flags.contains(Flags::DEAD))
    }

    /// Sends a push message to a session. `bytes` must be in the session's protocol. As in Redis,
    /// CLIENT REPLY OFF does not suppress it. After QUIT, only replies follow.
    pub(crate) fn push_to_session(&mut self, session: SessionId, bytes: &[u8]) {
        let Some(target) = self.sessions.get_mut(session) else { return };
        if target.flags.intersects(Flags::DEAD | Flags::CLOSING) {
            return;
        }
        target.push(&mut self.pool, bytes);
        self.after_output(session);
    }

    /// [`Core::push_to_session`], but also after the reply to the request with this sequence, if
    /// that has not been sent.
    pub(crate) fn push_to_session_after(
        &mut self,
        session: SessionId,
        sequence: u32,
        bytes: &[u8],
    ) {
        let Some(target) = self.sessions.get_mut(session) else { return };
        if target.flags.intersects(Flags::DEAD | Flags::CLOSING) {
            return;
        }
        target.push_after(&mut self.pool, sequence, bytes);
        self.after_output(session);
    }

    /// [`Core::push_to_session`] for bytes that many sessions get. They are copied only if they
    /// have to wait.
    pub(crate) fn push_shared_to_session(&mut self, session: SessionId, bytes: &Rc<Vec<u8>>) {
        let Some(target) = self.sessions.get_mut(session) else { return };
        if target.flags.intersects(Flags::DEAD | Flags::CLOSING) {
            return;
        }
        target.push_shared(&mut self.pool, bytes);
        self.after_output(session);
    }

    /// Counts an error that is sent to a client.
    #[cold]
    pub(crate) fn count_error(&mut self, reply: &[u8]) {
        let Some(text) = reply.strip_prefix(b"-") else { return };
        let end = text.iter().position(|byte| matches!(byte, b' ' | b'\r')).unwrap_or(text.len());
        let Ok(code) = std::str::from_utf8(&text[..end.min(ERROR_CODE_BYTES_MAX)]) else { return };
        let errors = &mut self.stats.errors;
        if errors.contains_key(code) || errors.len() < ERROR_CODES_MAX {
            *errors.entry(code.to_owned()).or_default() += 1;
        }
    }

    /// A command's counters.
    pub(crate) fn command_stats(&mut self, id: CommandId) -> &mut CommandStats {
        &mut self.stats.commands[usize::from(id.0)]
    }
}
