//! Closes sessions that have been silent, or have not read their replies, for too long.
//!
//! A client that does not read may have writes behind its replies, which Redis would have run. So
//! its connection is shut down first, and it ends like one that the client has reset.

use crate::clients::CutReason;
use crate::engine::core::{Core, Flags, Stall};
use crate::engine::effect::Effect;
use crate::ids::SessionId;

/// How many times sessions are checked for timeouts within the shortest timeout.
const SWEEPS_A_TIMEOUT: u64 = 8;

/// How long a client may stay silent before it has authenticated, in seconds. Such clients must not
/// use up connections that authenticated clients need.
const UNAUTHENTICATED_SILENCE_S: u32 = 60;

impl Core {
    pub(crate) fn schedule_sweep(&mut self) {
        let asks = self.settings.config.protected_mode || !self.users.get(0).needs_no_password();
        let unauthenticated = if asks { UNAUTHENTICATED_SILENCE_S } else { 0 };
        let settings = &self.settings;
        let timeouts =
            [settings.session_recv_timeout_s, settings.session_send_timeout_s, unauthenticated];
        let shortest = timeouts.into_iter().filter(|timeout| *timeout > 0).min();
        self.sweep_us = match shortest {
            Some(seconds) if !self.sessions.is_empty() => {
                self.now_us + u64::from(seconds) * 1_000_000 / SWEEPS_A_TIMEOUT
            }
            _ => u64::MAX,
        };
    }

    /// Closes sessions that have been silent, or have not read their replies, for too long.
    pub(crate) fn sweep(&mut self) {
        let now_s = self.now_s();
        let recv = self.settings.session_recv_timeout_s;
        let unauthenticated =
            if recv > 0 { recv.min(UNAUTHENTICATED_SILENCE_S) } else { UNAUTHENTICATED_SILENCE_S };
        let send = self.settings.session_send_timeout_s;
        let mut late = Vec::new();
        for (id, session) in self.sessions.iter_mut() {
            if session.flags.contains(Flags::DEAD) {
                continue;
            }
            let unread = session.output.unsent() > 0 && !session.flags.contains(Flags::DEAF);
            if !unread {
                session.progress_s = now_s;
            } else if send > 0 && now_s - session.progress_s > send {
                late.push((id, CutReason::Unread));
                continue;
            }
            // A session that is waiting for a slot may be paused, and its client long
            // gone. Sessions must not pile up while a slot stays locked.
            let stalled = !matches!(session.stall, Stall::None | Stall::Parked)
                || session.flags.contains(Flags::EOF);
            let waits = unread || session.in_flight() > 0 || stalled;
            let listens = session.is_subscribed() || session.flags.contains(Flags::MONITOR);
            let recv =
                if session.flags.contains(Flags::AUTHENTICATED) { recv } else { unauthenticated };
            if recv > 0 && !waits && !listens && now_s - session.active_s > recv {
                late.push((id, CutReason::Idle));
            }
        }
        for (session, reason) in late {
            match reason == CutReason::Unread && self.may_have_writes(session) {
                true => self.shut_down(session),
                false => self.cut(session, reason),
            }
        }
    }

    /// The socket of a paused session may have more requests.
    fn may_have_writes(&self, session: SessionId) -> bool {
        self.sessions[session].flags.contains(Flags::PAUSED) || self.has_writes_left(session)
    }

    fn shut_down(&mut self, session: SessionId) {
        self.stats.cuts[CutReason::Unread as usize] += 1;
        self.sessions[session].flags.insert(Flags::DEAF);
        self.effects.push(Effect::ShutDown { session });
        self.after_output(session);
    }
}
