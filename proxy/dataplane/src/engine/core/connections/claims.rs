//! A write keeps its place after its client has left.
//!
//! That client may repeat the write on a new connection, with a newer value. So a session whose
//! client leaves *claims* the keys that it has yet to write. Later writes of the same user to these
//! keys wait for it. Other keys and other users do not, because the session may wait for long.
//!
//! A script that computes keys may write any. So it is ordered against all writes of its user.
//!
//! A write that has been sent needs no claim against requests on the same server connection. Those
//! on others wait for its reply, whatever their keys: the proxy may no longer have its bytes.
//!
//! Sessions of other shards wait for the replies to claimed and sent writes, unless their own
//! clients have left. Otherwise clients that write one key and close would queue up, a round trip
//! each. If the keys of a sent write are unknown, they wait for its group. Sessions of other
//! proxies wait in the same way, but only for writes that a barrier has held.
//!
//! A session waits only for earlier claims, so no wait is circular or endless.

use super::shared_claims::{ClaimedWrite, Hold, Publication, SharedClaims};
use crate::command::{self, CommandId, ids};
use crate::engine::core::servers::scripts::{Scripts, with_request};
use crate::engine::core::{Backend, Core, Flags, Flow, InFlight, Session, Stall, runs_script};
use crate::ids::{BackendId, SessionId};
use crate::resp::Request;
use codis_conventions::held_writes::ANY_KEY;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How often a shard checks the writes of other shards that its sessions wait for.
const POLL_US: u64 = 1000;

/// What a write concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    /// The key with this checksum, in any database.
    Key(u32),
    /// Unknown keys in a group. Every write to that group waits for it.
    AnyKey(u32),
    /// Comes with all other claims in a group. Writes of unknown keys wait for it.
    SomeKey(u32),
    /// One that a proxy has [reported](codis_conventions::held_writes).
    OfProxy(u64),
    Everything,
    /// The connection of a write in flight. These come last in the order.
    Connection(BackendId),
}

impl Claim {
    /// All function libraries count as one key.
    const LIBRARIES: Self = Self::Key(0);

    /// The group of a write that has not been sent. Its keys may move until then.
    const ANY_GROUP: u32 = u32::MAX;

    /// That of a write that has not been sent, and whose keys are unknown.
    pub(crate) const UNKNOWN: Self = Self::AnyKey(Self::ANY_GROUP);

    /// The checksum by which other proxies know the keys of a write that has not been sent.
    pub(super) fn checksum(&self) -> Option<u32> {
        match *self {
            Self::Key(checksum) => Some(checksum),
            Self::UNKNOWN | Self::Everything => Some(ANY_KEY),
            _ => None,
        }
    }

    /// Adds those of a request. `id` is `None` for a command that the table lacks.
    pub(crate) fn add(
        all: &mut Vec<Self>,
        scripts: &mut Scripts,
        id: Option<CommandId>,
        request: &Request<'_>,
    ) {
        let mut keys = Vec::new();
        match id {
            Some(ids::FLUSHALL | ids::FLUSHDB | ids::SWAPDB) => return all.push(Self::Everything),
            Some(
                ids::FUNCTION_LOAD
                | ids::FUNCTION_DELETE
                | ids::FUNCTION_FLUSH
                | ids::FUNCTION_RESTORE,
            ) => return all.push(Self::LIBRARIES),
            Some(id) if id == ids::EXEC || !command::may_write(id) => return,
            Some(id) if !runs_script(id) || !scripts.may_compute_keys(id, request) => {
                // A request whose keys cannot be found does not run.
                _ = command::keys(id, request, &mut keys);
            }
            _ => return all.push(Self::UNKNOWN),
        }
        // The name of an index or a channel counts as a key.
        if keys.is_empty() && request.len() > 1 {
            keys.push(1);
        }
        all.extend(keys.iter().map(|at| Self::Key(crc32fast::hash(request.arg(*at as usize)))));
    }

    /// Adds the claims without names that a write with the claims `own` to these groups waits for.
    pub(crate) fn add_groups(own: &mut Vec<Self>, groups: &[u32]) {
        let groups = groups.iter().copied().chain([Self::ANY_GROUP]);
        if own.contains(&Self::UNKNOWN) {
            own.extend(groups.clone().map(Self::SomeKey));
        }
        own.extend(groups.map(Self::AnyKey));
    }
}

/// A session with claims.
#[derive(Debug, Default)]
struct Holder {
    /// The number of its place.
    number: u64,
    claims: Vec<Claim>,
    /// The users as which its waiting requests log in.
    logins: Vec<u16>,
    /// It has sent all its writes.
    is_sent: bool,
    /// All but this many bytes of its input are known to have run.
    bytes_left: usize,
    /// The sessions that wait for it, and how far it was when they were last woken.
    followers: Vec<SessionId>,
    progress: Option<(u32, usize)>,
    publication: Option<Publication>,
    /// Set once it has waited at a barrier.
    hold: Option<Hold>,
}

impl Holder {
    fn publish_progress(&self, session: &Session) {
        if let Some(publication) = &self.publication {
            let user = session.flags.contains(Flags::AUTHENTICATED).then_some(session.user);
            publication.update(user, self.bytes_left);
        }
    }
}

/// A session's place in the order.
#[derive(Debug, Clone, Copy)]
struct Place {
    number: u64,
    /// It is valid for this request, and until the session has received more than this.
    sequence: u32,
    bytes_in: u64,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// With the number of the holder's place. The value has the holder, and how many bytes of its
    /// input follow the last such write.
    index: BTreeMap<(Claim, u64), (SessionId, usize)>,
    holders: BTreeMap<SessionId, Holder>,
    places: BTreeMap<SessionId, Place>,
    pub(crate) shared: Arc<SharedClaims>,
    /// Writes in flight, each until its connection has answered up to an offset.
    sent: Vec<(BackendId, u32, Publication)>,
    /// This shard has claims, or another one had some when this turn began.
    has_any: bool,
    /// The sessions that wait for other shards.
    awaited: BTreeMap<SessionId, ClaimedWrite>,
    poll_us: u64,
}

impl Claims {
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_any
    }

    /// Finds out whether any shard has claims.
    #[inline]
    pub(crate) fn refresh(&mut self) {
        self.has_any = !self.holders.is_empty() || !self.shared.is_empty();
    }

    /// When [`Core::poll_claims`] is due.
    #[inline]
    pub(crate) fn due_us(&self) -> u64 {
        if self.awaited.is_empty() { u64::MAX } else { self.poll_us }
    }

    /// The connections that are claimed.
    pub(crate) fn connections(&self) -> impl Iterator<Item = BackendId> {
        let after = |claim: Claim| match self.index.range((claim, u64::MAX)..).next()? {
            ((Claim::Connection(backend), _), _) => Some(*backend),
            _ => None,
        };
        std::iter::successors(after(Claim::Everything), move |it| after(Claim::Connection(*it)))
    }

    /// For the engine's audit: whether a session waits here, and will be woken.
    pub(crate) fn is_waiting(&self, session: SessionId) -> bool {
        self.awaited.contains_key(&session)
            || self.holders.values().any(|holder| holder.followers.contains(&session))
    }
}

impl Core {
    /// Whether anything but replies would be lost if a session ended now.
    pub(crate) fn has_writes_left(&self, session: SessionId) -> bool {
        let target = &self.sessions[session];
        // The last request may have further steps.
        let mut writes = target.in_flight() > 0 && command::may_write(target.last_command)
            || self.claims.holders.contains_key(&session)
            || target.elements.left > 0
            || self.resends.has_requests_of(session);
        target.waiting_requests(&self.settings.limits, |id, _, _| {
            writes |= !id.is_some_and(command::is_read_only);
        });
        writes
    }

    fn writes_in_flight<'a>(
        &'a self,
        session: SessionId,
        target: &'a Backend,
    ) -> impl Iterator<Item = &'a InFlight> {
        let is_write = move |entry: &&InFlight| {
            self.session_of(entry) == Some(session) && command::may_write(entry.command)
        };
        // A blocked request waits for later writes.
        let all = (target.lease.patience_us == 0).then_some(&target.in_flight);
        all.into_iter().flatten().rev().filter(is_write)
    }

    fn has_write_in_flight(&self, session: SessionId, target: &Backend) -> bool {
        self.writes_in_flight(session, target).next().is_some()
    }

    /// Shows a session's writes in flight to the other shards. A server takes its connections in
    /// turns, so it may run their later writes first.
    fn publish_sent(&mut self, session: SessionId) {
        let (mut all, mut no_scripts) = (Vec::new(), Scripts::default());
        for (backend, target) in self.backends.iter() {
            let (mut claims, mut last) = (Vec::new(), None);
            for entry in self.writes_in_flight(session, target) {
                let known = claims.len();
                let add = |sent: &Request<'_>| {
                    // A script may have been sent with checks, so its own text is unknown.
                    if let Some(id) = command::resolve(sent).ok().filter(|id| !runs_script(*id)) {
                        Claim::add(&mut claims, &mut no_scripts, Some(id), sent);
                    }
                };
                target.piece_from(entry.offset()).and_then(|bytes| with_request(bytes, add));
                claims.extend((claims.len() == known).then_some(Claim::AnyKey(target.group)));
                last.get_or_insert(entry.offset());
            }
            let Some(last) = last else { continue };
            claims.push(Claim::SomeKey(target.group));
            let (shared, claims) =
                (&self.claims.shared, Vec::from_iter(claims.into_iter().map(|it| (it, 0))));
            let publication = shared.publish((self.shard, &[]), shared.take_place(), &claims);
            publication.update(Some(self.sessions[session].user), usize::MAX);
            all.push((backend, last.wrapping_add(1), publication));
        }
        self.claims.sent.extend(all);
    }

    /// Ends what [`Core::publish_sent`] has shown, as far as it has been answered.
    #[cold]
    pub(crate) fn end_answered_claims(&mut self) {
        self.claims.sent.retain(|(backend, offset, _)| {
            self.backends.get(*backend).is_some_and(|target| !target.has_answered(*offset))
        });
    }

    fn place(&mut self, session: SessionId, number: u64) {
        let Session { next: sequence, bytes_in, .. } = self.sessions[session];
        self.claims.places.insert(session, Place { number, sequence, bytes_in });
    }

    /// Gives a session whose client has left the last place. It claims what its input writes, and
    /// `begun` for earlier requests that have yet to be sent. They also hold for the users of
    /// `logins`. Returns the number of claims.
    pub(crate) fn claim(&mut self, session: SessionId, begun: &[Claim], logins: Vec<u16>) -> usize {
        if self.settings.shards > 1 && self.sessions[session].in_flight() > 0 {
            self.publish_sent(session);
        }
        let bytes = self.sessions[session].waiting_input().len();
        let (mut all, mut own) = (Vec::from_iter(begun.iter().map(|it| (*it, bytes))), Vec::new());
        self.sessions[session].waiting_requests(&self.settings.limits, |id, request, behind| {
            Claim::add(&mut own, &mut self.scripts, id, request);
            all.extend(own.drain(..).map(|claim| (claim, behind)));
        });
        let (number, count) = (self.claims.shared.take_place(), all.len());
        all.extend(all.last().map(|(_, behind)| (Claim::SomeKey(Claim::ANY_GROUP), *behind)));
        all.sort_unstable();
        all.dedup_by_key(|(claim, _)| *claim);
        let is_shared = count > 0 && self.settings.shards > 1;
        let publish = || self.claims.shared.publish((self.shard, &logins), number, &all);
        let publication = is_shared.then(publish);
        self.place(session, number);
        self.add_holder(session, Holder { number, logins, publication, ..Holder::default() }, all);
        count
    }

    /// Shows the claims of a session that waits at a barrier to the other proxies.
    pub(crate) fn claim_at_all_proxies(&mut self, session: SessionId) {
        let Claims { holders, shared, .. } = &mut self.claims;
        let Some(holder) = holders.get_mut(&session).filter(|it| it.hold.is_none()) else { return };
        let target = &self.sessions[session];
        let own = target.flags.contains(Flags::AUTHENTICATED).then_some(&target.user);
        let users = own.into_iter().chain(&holder.logins).map(|it| self.users.get(*it).name());
        holder.hold = Some(shared.hold(holder.number, &Vec::from_iter(users), &holder.claims));
    }

    /// Makes the later writes of all users on all shards wait, until the result is dropped.
    pub(crate) fn claim_everything(&mut self) -> Publication {
        self.claims.has_any = true;
        self.claims.shared.publish_for_all()
    }

    fn add_holder(&mut self, session: SessionId, holder: Holder, mut all: Vec<(Claim, usize)>) {
        let number = holder.number;
        let is_sent = all.is_empty();
        if self.sessions[session].in_flight() > 0 {
            let used = self.backends.iter().filter(|it| self.has_write_in_flight(session, it.1));
            all.extend(used.map(|(backend, _)| (Claim::Connection(backend), 0)));
        }
        if all.is_empty() {
            return;
        }
        let claims = all.iter().map(|(claim, _)| *claim).collect();
        self.claims
            .index
            .extend(all.iter().map(|(it, behind)| ((*it, number), (session, *behind))));
        let holder = Holder { claims, is_sent, bytes_left: usize::MAX, ..holder };
        holder.publish_progress(&self.sessions[session]);
        self.claims.has_any = true;
        self.claims.holders.insert(session, holder);
    }

    /// Makes a session's next request wait if it concerns an earlier claim.
    pub(crate) fn await_claims(&mut self, session: SessionId, own: &[Claim]) -> Option<Flow> {
        let (Claims { index, holders, places, shared, .. }, target) =
            (&self.claims, &self.sessions[session]);
        let is_valid = |it: &&Place| it.sequence == target.next || it.bytes_in == target.bytes_in;
        let number = places
            .get(&session)
            .filter(is_valid)
            .map_or_else(|| shared.next_place(), |place| place.number);
        let ahead = |(&(claim, place), &(holder, behind)): (&(Claim, u64), &(SessionId, usize))| {
            let Session { user, flags, .. } = self.sessions[holder];
            let is_ahead = place < number
                && (user == target.user && flags.contains(Flags::AUTHENTICATED)
                    || holders[&holder].logins.contains(&target.user))
                && match claim {
                    Claim::Connection(it) => {
                        self.has_write_in_flight(holder, self.backends.get(it)?)
                    }
                    _ => holders[&holder].bytes_left > behind,
                };
            is_ahead.then_some(holder)
        };
        // It follows the last one, so that each holder has few followers.
        let last = |claim: &Claim| index.range((*claim, 0)..(*claim, number)).rev().find_map(ahead);
        let holder = match own.contains(&Claim::Everything) {
            true => index.iter().find_map(ahead),
            false => own.iter().chain([&Claim::Everything]).find_map(last),
        };
        match holder {
            Some(holder) => self.claims.holders.get_mut(&holder)?.followers.push(session),
            None if shared.is_empty() => return None,
            None => {
                let write = shared.ahead_of_all(number).or_else(|| {
                    if target.flags.contains(Flags::EOF) {
                        return None;
                    }
                    let at_shard = shared.ahead_of((self.shard, target.user), number, own);
                    at_shard
                        .or_else(|| shared.ahead_at_proxy(self.users.get(target.user).name(), own))
                })?;
                self.claims.awaited.insert(session, write);
            }
        }
        self.place(session, number);
        self.sessions[session].stall = Stall::Order;
        Some(Flow::Wait)
    }

    /// Wakes the sessions that have waited for writes of other shards, if these have ended.
    #[cold]
    pub(crate) fn poll_claims(&mut self) {
        self.claims.poll_us = self.now_us + POLL_US;
        let ended = self.claims.awaited.iter().filter(|(_, write)| write.has_ended());
        let sessions = Vec::from_iter(ended.map(|(session, _)| *session));
        sessions.iter().for_each(|session| _ = self.claims.awaited.remove(session));
        self.wake(sessions, Stall::Order);
    }

    /// Ends the claims that a session no longer needs, after it has run requests or got a reply.
    pub(super) fn review_claims(&mut self, session: SessionId) {
        let target = &self.sessions[session];
        let holder = self.claims.holders.get_mut(&session);
        let Some(holder) = holder.filter(|_| !target.flags.contains(Flags::RUNNING)) else {
            return;
        };
        if target.in_flight() == 0 && !target.has_state() {
            holder.bytes_left = target.waiting_input().len();
        }
        holder.publish_progress(target);
        let is_done = match target.stall {
            _ if holder.is_sent => target.in_flight() == 0,
            Stall::None => true,
            // Others must not wait for a client that does not read.
            Stall::Output => !target.flags.intersects(Flags::PACED | Flags::DEAF),
            _ => false,
        };
        let progress = (target.head, holder.bytes_left);
        if is_done {
            let (number, publication) = (holder.number, holder.publication.take());
            let (logins, hold) = (std::mem::take(&mut holder.logins), holder.hold.take());
            self.remove_holder(session);
            let rest = Holder { number, logins, publication, hold, ..Holder::default() };
            self.add_holder(session, rest, Vec::new());
        } else if holder.progress.replace(progress) != Some(progress) {
            let followers = std::mem::take(&mut holder.followers);
            self.wake(followers, Stall::Order);
        }
    }

    fn remove_holder(&mut self, session: SessionId) {
        let Some(holder) = self.claims.holders.remove(&session) else { return };
        for claim in holder.claims {
            self.claims.index.remove(&(claim, holder.number));
        }
        self.wake(holder.followers, Stall::Order);
    }

    pub(super) fn end_claims(&mut self, session: SessionId) {
        self.claims.places.remove(&session);
        self.claims.awaited.remove(&session);
        self.remove_holder(session);
    }
}
