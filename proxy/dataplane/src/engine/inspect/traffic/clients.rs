//! The clients with the most traffic.
//!
//! Candidates are sampled among the sessions that have just received replies, so busy sessions are
//! found soon. Their counters then give exact rates.

use super::LIST_MAX;
use crate::engine::core::Session;
use crate::ids::{Arena, OfSession, SessionId};
use std::cmp::Reverse;

/// How many sessions are measured at a time.
const SESSIONS_MAX: usize = 64;

/// The shortest time to compute rates from. A shorter measurement continues in the next round.
const MEASURED_US_MIN: u64 = 500_000;

/// What a session sends and receives per second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rates {
    pub(super) requests: u64,
    pub(super) bytes: u64,
}

/// A session with its counters at a point in time.
#[derive(Debug)]
struct Measured {
    session: SessionId,
    since_us: u64,
    requests: u32,
    bytes: u64,
    /// The rates from the last measurement; `None` before the first one has ended.
    rates: Option<Rates>,
}

/// The sessions being measured.
#[derive(Debug, Default)]
pub(super) struct BusyClients(Vec<Measured>);

impl BusyClients {
    /// Starts to measure a session that gets a reply.
    pub(super) fn meet(&mut self, id: SessionId, session: &Session, now_us: u64) {
        if self.0.len() < SESSIONS_MAX && self.0.iter().all(|known| known.session != id) {
            let (requests, bytes) = counters(session);
            self.0.push(Measured { session: id, since_us: now_us, requests, bytes, rates: None });
        }
    }

    /// Computes the rates, and keeps the busiest sessions.
    pub(super) fn rank(&mut self, sessions: &Arena<OfSession, Session>, now_us: u64) {
        self.0.retain_mut(|known| {
            let Some(session) = sessions.get(known.session) else { return false };
            let elapsed_us = now_us - known.since_us;
            if elapsed_us >= MEASURED_US_MIN {
                let (requests, bytes) = counters(session);
                let per_s = |count: u64| count * 1_000_000 / elapsed_us;
                let rates = Rates {
                    requests: per_s(requests.wrapping_sub(known.requests).into()),
                    bytes: per_s(bytes - known.bytes),
                };
                let session = known.session;
                let rates = Some(rates);
                *known = Measured { session, since_us: now_us, requests, bytes, rates };
            }
            true
        });
        // Sessions without rates yet go first, so that they are not dropped.
        self.0.sort_by_key(|known| Reverse(known.rates.map_or(u64::MAX, |rates| rates.bytes)));
        let fresh = self.0.iter().take_while(|known| known.rates.is_none()).count();
        self.0.truncate(fresh + LIST_MAX);
    }

    /// The busiest sessions with their rates, busiest first.
    pub(super) fn busiest(&self) -> impl Iterator<Item = (SessionId, Rates)> {
        self.0.iter().filter_map(|known| Some((known.session, known.rates?)))
    }
}

fn counters(session: &Session) -> (u32, u64) {
    (session.next, session.bytes_in + session.bytes_out)
}
