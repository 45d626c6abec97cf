//! The limits of users: requests and bytes per second ([`rates`]), and connections ([`seats`]).
//!
//! A limit holds for all proxies together. The shard reports its demand, and gets a share. A
//! session over the share stalls before its next request, so nothing is in flight for it that a
//! barrier would wait for. Only sessions with [`Flags::LIMITED`] come here, once per read and not
//! per request ([`crate::engine::flow::limited`]).

mod bucket;
mod queue;
mod rates;
mod seats;

use crate::engine::core::{Core, Flags, Stall};
use crate::ids::SessionId;
use codis_proto::link::v1::{Demand, Shares, UserDemand};
use codis_proto::meta::v1::UserLimits;
use rates::Rates;
use seats::Seats;
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet};

/// A shard's share of one user's limits.
#[derive(Debug)]
struct Quota {
    rates: Rates,
    seats: Option<Seats>,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    /// By the index of the user.
    users: Slab<Box<Quota>>,
    /// For a session that has or awaits a seat: the index of that user. A session that logs in
    /// needs the seat before it has the user.
    seated: ahash::AHashMap<SessionId, u16>,
    /// The waiting session that may run now.
    turn: Option<SessionId>,
    /// No turn is due and no wait ends before this time.
    due_us: Option<u64>,
}

impl Quota {
    /// Sets the limits. A new one begins with an equal share.
    fn set_limits(&mut self, core: &Core, limits: UserLimits) {
        let shards = f64::from(core.central.proxies()) * core.settings.shards as f64;
        self.rates.requests.set_limit(limits.requests_per_second, 1.0 / shards, core.now_us);
        self.rates.bytes.set_limit(limits.bytes_per_second, 1.0 / shards, core.now_us);
        if limits.connections > 0 {
            let mut first = Seats::default();
            first.allowed = (f64::from(limits.connections) / shards) as u32;
            self.seats.get_or_insert(first).limit = limits.connections;
        }
    }

    /// Makes a time no later than its next turn.
    #[inline]
    fn advance(&self, due_us: &mut Option<u64>, now_us: u64) {
        if self.rates.has_waiting() {
            *due_us = Some(self.due_us(now_us).min(due_us.unwrap_or(u64::MAX)));
        }
    }

    fn due_us(&self, now_us: u64) -> u64 {
        self.rates.due_us(now_us).min(self.seats.as_ref().map_or(u64::MAX, Seats::due_us))
    }
}

fn by_user(users: &mut Slab<Box<Quota>>) -> impl Iterator<Item = (u16, &mut Quota)> {
    users.iter_mut().map(|(user, quota)| (user as u16, &mut **quota))
}

impl Quotas {
    /// Takes the limits of the core's users. Open sessions keep their connection under a new limit.
    pub(crate) fn on_users(&mut self, core: &mut Core) {
        let limited = core.users.places().filter_map(|(place, user)| Some((place, user.limits()?)));
        let limited: BTreeMap<u16, UserLimits> = limited.collect();
        let mut woken = Vec::new();
        for (user, quota) in by_user(&mut self.users) {
            let limits = limited.get(&user);
            if let Some(seats) =
                quota.seats.take_if(|_| limits.is_none_or(|it| it.connections == 0))
            {
                woken.extend(BTreeSet::from_iter(seats.waiting));
                self.seated.retain(|_, of| *of != user);
            }
            if limits.is_none() {
                woken.extend(quota.rates.release_all(core));
            }
        }
        core.wake(woken, Stall::Limit);
        let renewed = limited.into_iter().map(|(user, limits)| {
            let new = || Box::new(Quota { rates: Rates::new(core.now_us), seats: None });
            let mut quota = self.users.try_remove(user.into()).unwrap_or_else(new);
            quota.set_limits(core, limits);
            (user.into(), quota)
        });
        self.users = renewed.collect();
        for session in core.session_ids() {
            let user = core.sessions[session].user;
            // A session without a request may be about to log in.
            let is_used = core.sessions[session].requests() > 0;
            if self.mark(core, session)
                && let Some(seats) =
                    self.users.get_mut(user.into()).and_then(|it| it.seats.as_mut())
                && is_used
                && !self.seated.contains_key(&session)
            {
                seats.taken.insert(session);
                self.seated.insert(session, user);
            }
        }
        self.due_us = (!self.users.is_empty()).then_some(core.now_us);
    }

    /// Sets [`Flags::LIMITED`] of a session, and returns it.
    #[inline]
    pub(crate) fn mark(&self, core: &mut Core, session: SessionId) -> bool {
        let target = &mut core.sessions[session];
        let applies = target.flags & (Flags::AUTHENTICATED | Flags::URGENT) == Flags::AUTHENTICATED;
        let quota = self.users.get(target.user.into()).filter(|_| applies);
        target.flags.set(Flags::LIMITED, quota.is_some());
        target.flags.set(Flags::PACED, quota.is_some_and(|quota| quota.rates.bytes.has_limit()));
        quota.is_some()
    }

    /// A session has logged in, or has been reset.
    pub(crate) fn on_user_changed(&mut self, core: &mut Core, session: SessionId) {
        let Some(target) = core.sessions.get_mut(session) else { return };
        let (user, was_queued) = (target.user, target.flags.contains(Flags::QUEUED));
        target.flags.remove(Flags::QUEUED);
        let is_free = target.stall == Stall::None && !target.flags.contains(Flags::REPLAYING);
        let was_limited = target.flags.contains(Flags::LIMITED);
        if was_queued {
            self.users.iter_mut().for_each(|(_, quota)| quota.rates.forget(session));
            core.after_output(session);
        }
        let is_limited = self.mark(core, session);
        if !is_limited || self.seated.get(&session).is_some_and(|of| *of != user) {
            self.leave(core, session);
        }
        if (is_limited || was_limited) && is_free {
            // The requests behind this one are run anew, under the limits of the new user.
            core.sessions[session].stall = Stall::Limit;
            core.make_resumable(session);
        }
    }

    /// The client of a session has left.
    pub(crate) fn on_departure(&mut self, core: &mut Core, session: SessionId) {
        self.leave(core, session);
        if let Some(quota) = self.users.get_mut(core.sessions[session].user.into()) {
            quota.rates.queue.on_departure(session);
        }
    }

    /// Frees the seat of a session, if it has one.
    pub(crate) fn leave(&mut self, core: &mut Core, session: SessionId) {
        let Some(user) = self.seated.remove(&session) else { return };
        if let Some(seats) = self.users.get_mut(user.into()).and_then(|quota| quota.seats.as_mut())
        {
            seats.leave(session);
            seats.serve(core, user);
        }
    }

    /// Whether `user` has a limit on connections.
    pub(crate) fn has_seats(&self, user: u16) -> bool {
        self.users.get(user.into()).is_some_and(|quota| quota.seats.is_some())
    }

    /// Whether a session may be a connection of `user`. Otherwise it waits.
    pub(crate) fn seat(&mut self, core: &mut Core, session: SessionId, user: u16) -> bool {
        if self.seated.get(&session).is_some_and(|of| *of != user) {
            self.leave(core, session);
        }
        let seats = self.users.get_mut(user.into()).and_then(|it| it.seats.as_mut());
        // A client that has left is no connection any more.
        let Some(seats) = seats.filter(|_| !core.has_left(session)) else { return true };
        self.seated.insert(session, user);
        if seats.take(session) {
            return true;
        }
        seats.hold(core, session);
        self.due_us = Some(seats.due_us().min(self.due_us.unwrap_or(u64::MAX)));
        false
    }

    /// Within how many bytes of a session's input requests may begin now; 0 if none may.
    #[inline]
    pub(crate) fn room(&mut self, core: &Core, session: SessionId) -> usize {
        let Some(quota) = self.users.get_mut(core.sessions[session].user.into()) else {
            return usize::MAX;
        };
        let lacks_seat = quota.seats.as_ref().is_some_and(|seats| !seats.taken.contains(&session))
            && !core.has_left(session);
        if lacks_seat || quota.rates.has_waiting() && self.turn != Some(session) {
            return 0;
        }
        quota.rates.room(core.now_us)
    }

    /// Whether a request of this size may run now. Unlike [`Self::hold`], it sets nothing aside.
    pub(crate) fn admits(&mut self, core: &Core, session: SessionId, bytes: usize) -> bool {
        self.room(core, session) > 0
            && self
                .users
                .get_mut(core.sessions[session].user.into())
                .is_none_or(|quota| quota.rates.bytes.fill(core.now_us) >= bytes as f64)
    }

    /// Makes a session wait unless a request of this size may run now. Returns whether it waits.
    #[cold]
    pub(crate) fn hold(&mut self, core: &mut Core, session: SessionId, bytes: usize) -> bool {
        let user = core.sessions[session].user;
        if !self.seat(core, session, user) {
            return true;
        }
        let has_room = self.room(core, session) > 0;
        let Some(quota) = self.users.get_mut(user.into()) else { return false };
        if has_room && quota.rates.reserve(session, bytes, core.now_us) {
            return false;
        }
        quota.rates.hold(core, session, bytes);
        quota.advance(&mut self.due_us, core.now_us);
        true
    }

    /// Counts requests that a session has run as this user.
    #[inline]
    pub(crate) fn charge(
        &mut self,
        core: &mut Core,
        (session, user): (SessionId, u16),
        requests: u32,
        bytes: usize,
    ) {
        let Some(quota) = self.users.get_mut(user.into()) else { return };
        quota.rates.requests.take(requests.into());
        // The last of them may have been a login.
        match core.sessions[session].user == user {
            true => quota.rates.charge(core, session, bytes),
            false => quota.rates.bytes.settle(-(bytes as f64)),
        }
        quota.advance(&mut self.due_us, core.now_us);
    }

    /// Counts the next output of a session with [`Flags::PACED`], and returns whether it may be
    /// sent now. Messages to listeners are left out, because nothing could slow them down.
    pub(crate) fn admit_output(&mut self, core: &mut Core, session: SessionId) -> bool {
        let target = &core.sessions[session];
        let listens = target.flags.intersects(Flags::SUBSCRIBED | Flags::MONITOR);
        let Some(quota) = self.users.get_mut(target.user.into()).filter(|_| !listens) else {
            return true;
        };
        let is_admitted = quota.rates.admit_output(core, session);
        quota.advance(&mut self.due_us, core.now_us);
        is_admitted
    }

    /// When [`Quotas::due`] has work; `u64::MAX` for never.
    #[inline]
    pub(crate) fn due_us(&self) -> u64 {
        self.due_us.unwrap_or(u64::MAX)
    }

    /// Serves the sessions that wait for seats. Returns the users whose sessions wait for turns.
    pub(crate) fn due(&mut self, core: &mut Core) -> Vec<u16> {
        for (user, quota) in by_user(&mut self.users) {
            quota.seats.iter_mut().for_each(|seats| seats.serve(core, user));
            quota.rates.begin_round(core);
        }
        self.users
            .iter()
            .filter(|(_, it)| it.rates.has_waiting())
            .map(|(user, _)| user as u16)
            .collect()
    }

    /// The next session of a user that may run now. It is to be resumed at once.
    pub(crate) fn next_turn(&mut self, core: &mut Core, user: u16) -> Option<SessionId> {
        self.turn = self.users.get_mut(user.into()).and_then(|quota| quota.rates.next(core, user));
        self.turn
    }

    /// Finds out when the next turn is due.
    pub(crate) fn schedule(&mut self, now_us: u64) {
        self.due_us = self.users.iter().map(|(_, quota)| quota.due_us(now_us)).min();
    }

    /// What the shard needs of each user's limits.
    pub(crate) fn demand(&mut self, core: &mut Core) -> Demand {
        let mut demand = Demand::default();
        for (user, quota) in by_user(&mut self.users) {
            quota.rates.measure(core, user);
            let seats = |count: fn(&Seats) -> usize| quota.seats.as_ref().map_or(0, count) as u32;
            let needed = UserDemand {
                requests: quota.rates.requests.demand(),
                bytes: quota.rates.bytes.demand(),
                connections: seats(|seats| seats.taken.len()),
                connections_waiting: seats(|seats| seats.waiting.len()),
                connections_allowed: seats(|seats| seats.allowed as usize),
            };
            demand.users.insert(core.users.get(user).name().to_owned(), needed);
        }
        self.schedule(core.now_us);
        demand
    }

    /// Takes new shares.
    pub(crate) fn on_shares(&mut self, core: &mut Core, shares: &Shares) {
        for (user, quota) in by_user(&mut self.users) {
            let Some(share) = shares.users.get(core.users.get(user).name()) else { continue };
            quota.rates.requests.set_share(share.requests, core.now_us);
            quota.rates.bytes.set_share(share.bytes, core.now_us);
            if let Some(seats) = &mut quota.seats {
                seats.allowed = share.connections;
                seats.serve(core, user);
            }
        }
        self.schedule(core.now_us);
    }

    /// For the engine's audit: whether a session waits here, and will be woken.
    pub(crate) fn is_waiting(&self, session: SessionId) -> bool {
        self.users.iter().any(|(_, quota)| {
            quota.rates.queue.contains(session)
                || quota.seats.as_ref().is_some_and(|seats| seats.waiting.contains(&session))
        })
    }
}
