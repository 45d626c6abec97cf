//! Client-side caching: CLIENT TRACKING and related commands.
//!
//! The servers do the tracking. A session that uses tracking has its own connection to each master
//! that it reads from. The connection has the session's protocol, and CLIENT TRACKING with its
//! options ([`connections`]). The session's requests go there, and the server's push messages go to
//! the session. So the options have exactly the same effect as on a server. In RESP2, tracking
//! without REDIRECT is accepted and sends nothing, as in Redis. With REDIRECT, another client gets
//! the messages ([`redirect`]).
//!
//! If the servers may have missed a change, the session is told that all keys have changed. This
//! happens when one of its connections is lost, and when a slot that it may have read leaves its
//! server. In the second case the message comes after the last reply from there, and before the
//! slot is served elsewhere.

mod connections;
mod invalidation;
mod options;
mod redirect;
use crate::command::{CommandId, Local, ids};
use crate::engine::core::servers::tracked::Tracked;
use crate::engine::core::{Call, Core, Flags, Flow, Stall, State};
use crate::engine::features::tracking::connections::may_open_connections;
use crate::ids::SessionId;
use crate::resp::{Protocol, Request, encode, write};
use crate::slots::SlotSet;
use ahash::AHashMap;
pub(crate) use connections::retire_lost_trackers;
use options::{Asked, NO_CLIENT, Options};
use redirect::{Receiver, Sought};
use std::collections::BTreeMap;

/// The message that any key may have changed.
const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// The state of a session that uses tracking.
#[derive(Debug)]
pub(crate) struct Tracking {
    options: Options,
    /// CLIENT TRACKING has not been answered. With BCAST it is answered when every server tracks.
    opening: bool,
    /// It changed the options of a session that keeps its connections.
    is_changed: bool,
    /// The client that invalidations are redirected to is gone.
    broken: bool,
}

/// The tracking sessions of a shard.
#[derive(Debug, Default)]
pub(crate) struct Trackers {
    sessions: BTreeMap<SessionId, Tracking>,
    /// Clients that CLIENT TRACKING refers to, while it is checked whether they exist.
    sought: BTreeMap<SessionId, Sought>,
    /// The connections that receive invalidations for redirection targets.
    receivers: Vec<Receiver>,
    /// The sessions of this shard that are redirection targets, by client id.
    targets: AHashMap<u64, SessionId>,
}

/// The client id that a client redirects to, as shown by Redis: 0 for none, -1 without tracking.
fn redirected(tracking: Option<&Tracking>) -> i64 {
    tracking.map_or(-1, |tracking| tracking.redirect().unwrap_or(0) as i64)
}

/// Checks CLIENT TRACKING for a port that has no keys, and shows no other clients.
pub(crate) fn check_without_keys(request: &Request<'_>) -> Result<(), String> {
    match Options::read(request, None)? {
        Some(asked) if asked.options.redirect.is_some() => Err(NO_CLIENT.to_owned()),
        _ => Ok(()),
    }
}

impl Tracking {
    pub(crate) fn is_bcast(&self) -> bool {
        self.options.bcast
    }

    /// The client that gets the invalidations instead of the session.
    pub(crate) fn redirect(&self) -> Option<u64> {
        self.options.redirect
    }
}

impl Trackers {
    /// Runs the four tracking commands.
    pub(crate) fn track(&mut self, core: &mut Core, call: Call<'_>, local: Local) -> Flow {
        let Call { session, id, request } = call;
        match local {
            Local::ClientTracking => self.client_tracking(core, call),
            Local::ClientCaching => {
                let answer = self.client_caching(core, session, request);
                core.answer(session, id, answer)
            }
            Local::ClientGetRedir => {
                let answer = encode::integer(redirected(self.tracking(session)));
                core.answer(session, id, Ok(answer))
            }
            _ => {
                let info = self.tracking_info(core, session);
                core.answer(session, id, Ok(info))
            }
        }
    }

    pub(crate) fn tracking(&self, session: SessionId) -> Option<&Tracking> {
        self.sessions.get(&session)
    }

    fn tracking_mut(&mut self, session: SessionId) -> Option<&mut Tracking> {
        self.sessions.get_mut(&session)
    }

    fn client_tracking(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        if self.tracking(session).is_some_and(|tracking| tracking.opening) {
            return self.finish_opening(core, session, id);
        }
        let present = self.tracking(session).map(|tracking| &tracking.options);
        let asked = match Options::read(request, present) {
            Ok(asked) => asked,
            Err(text) => return core.reject(session, id, &text),
        };
        // Later requests use other connections.
        if let Some(flow) = core.wait_until_quiet(session) {
            return flow;
        }
        let too_old = |address: &str| {
            format!("ERR CLIENT TRACKING needs Redis 6 or later, and the server {address} is older")
        };
        if asked.is_some()
            && let Some(flow) = core.need_resp3(session, id, too_old)
        {
            return flow;
        }
        if let Some(client) = asked.as_ref().and_then(|asked| asked.options.redirect) {
            match self.seek_client(core, session, client) {
                None => return Flow::Wait,
                Some(false) => return core.reject(session, id, NO_CLIENT),
                Some(true) => {}
            }
            // The connections that track its keys stay, so they need their receivers first.
            if self.tracking(session).is_some_and(|tracking| tracking.redirect().is_none())
                && let Some(receiver) = self.missing_receiver(core, session, client)
                && core.backends[receiver].takes_requests()
            {
                return core.wait_for(session, receiver);
            }
        }
        match asked {
            None => self.end_tracking(core, session),
            Some(asked) => {
                if let Err(text) = self.begin_tracking(core, session, asked) {
                    return core.fail(session, id, &text);
                }
            }
        }
        self.finish_opening(core, session, id)
    }

    fn begin_tracking(
        &mut self,
        core: &mut Core,
        session: SessionId,
        asked: Asked,
    ) -> Result<(), String> {
        let Asked { options, added } = asked;
        let before = self.tracking(session).map(Tracking::redirect);
        if before.is_none() {
            may_open_connections(core, session)?;
            // The connection that watches keys does not track those that EXEC reads.
            core.sessions[session].break_watch();
        }
        let is_changed = before == Some(options.redirect)
            || before == Some(None)
                && options
                    .redirect
                    .is_some_and(|it| self.missing_receiver(core, session, it).is_none());
        let target = &mut core.sessions[session];
        let tracked =
            target.tracked.get_or_insert_with(|| Box::new(Tracked::new(session, target.next)));
        tracked.greeting = options.request(None);
        tracked.is_optin = options.optin;
        target.choose_row();
        // Until the servers have the new options, they may push keys to the session itself.
        let opening = options.bcast || is_changed && before != Some(options.redirect);
        let tracking = Tracking { opening, is_changed, options, broken: false };
        self.sessions.insert(session, tracking);
        match before {
            None => {}
            Some(_) if is_changed => self.send_options(core, session, &added),
            Some(_) => self.renew_trackers(core, session),
        }
        self.open_for_bcast(core, session);
        Ok(())
    }

    /// Replies to CLIENT TRACKING, once all connections that it opens are ready or have failed.
    fn finish_opening(&mut self, core: &mut Core, session: SessionId, id: CommandId) -> Flow {
        if self.is_opening(core, session) {
            core.sessions[session].stall = Stall::Tracking;
            return Flow::Wait;
        }
        if let Some(tracking) = self.tracking_mut(session) {
            tracking.opening = false;
        }
        core.answer(session, id, Ok(b"+OK\r\n".to_vec()))
    }

    /// Ends tracking for the session.
    fn end_tracking(&mut self, core: &mut Core, session: SessionId) {
        core.close_trackers(session);
        let target = &mut core.sessions[session];
        target.flags.remove(Flags::CACHING);
        target.tracked = None;
        target.choose_row();
        if self.sessions.remove(&session).is_some() {
            self.close_receivers(core);
        }
    }

    /// Ends everything of a session that is closed or sent RESET.
    pub(crate) fn end_session(&mut self, core: &mut Core, session: SessionId) {
        self.targets.remove(&core.sessions[session].client);
        self.sought.remove(&session);
        self.end_tracking(core, session);
    }

    /// Continues after HELLO has named a protocol. `before` is the one that the session spoke.
    pub(crate) fn on_protocol(&mut self, core: &mut Core, session: SessionId, before: Protocol) {
        let protocol = core.sessions[session].protocol;
        let Some(tracked) = core.tracked(session).filter(|_| protocol != before) else { return };
        let version: &[u8] = if protocol == Protocol::Resp3 { b"3" } else { b"2" };
        // The servers know what the session has read only by these connections.
        for backend in tracked.connections.clone() {
            let Some(target) = core.backends.get_mut(backend) else { continue };
            target.protocol = protocol;
            if matches!(target.state, State::Ready | State::Handshake(_)) {
                core.push_swallowed(backend, ids::HELLO, &[b"HELLO", version]);
            }
        }
    }

    /// Reconnects the session's tracking connections and invalidates what was read on the old ones.
    fn renew_trackers(&mut self, core: &mut Core, session: SessionId) {
        core.close_trackers(session);
        self.invalidate_all(core, session);
        self.close_receivers(core);
    }

    fn client_caching(
        &self,
        core: &mut Core,
        session: SessionId,
        request: &Request<'_>,
    ) -> Result<Vec<u8>, String> {
        let none = Options::default();
        let options = self.tracking(session).map_or(&none, |tracking| &tracking.options);
        if self.tracking(session).is_none() {
            return Err(
                "ERR CLIENT CACHING can be called only when the client is in tracking mode with \
                        OPTIN or OPTOUT mode enabled"
                    .into(),
            );
        }
        match &request.arg(2).to_ascii_lowercase()[..] {
            b"yes" if options.optin => {}
            b"no" if options.optout => {}
            b"yes" => {
                return Err(
                    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
                        .into(),
                );
            }
            b"no" => {
                return Err(
                    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
                        .into(),
                );
            }
            _ => return Err("ERR syntax error".into()),
        }
        core.sessions[session].flags.insert(Flags::CACHING);
        Ok(b"+OK\r\n".to_vec())
    }

    fn tracking_info(&self, core: &Core, session: SessionId) -> Vec<u8> {
        let target = &core.sessions[session];
        let protocol = target.protocol;
        let caching = target.flags.contains(Flags::CACHING);
        let options = self.tracking(session).map(|tracking| &tracking.options);
        let mut flags = vec![if options.is_some() { "on" } else { "off" }];
        let none = Options::default();
        let shown = options.unwrap_or(&none);
        for (set, flag) in [
            (shown.bcast, "bcast"),
            (shown.optin, "optin"),
            (shown.optin && caching, "caching-yes"),
            (shown.optout, "optout"),
            (shown.optout && caching, "caching-no"),
            (shown.noloop, "noloop"),
            (self.tracking(session).is_some_and(|tracking| tracking.broken), "broken_redirect"),
        ] {
            if set {
                flags.push(flag);
            }
        }
        let mut out = Vec::new();
        write::map(&mut out, protocol, 3);
        write::bulk(&mut out, b"flags");
        write::set(&mut out, protocol, flags.len());
        flags.iter().for_each(|flag| write::bulk(&mut out, flag.as_bytes()));
        write::bulk(&mut out, b"redirect");
        write::integer(&mut out, redirected(self.tracking(session)));
        write::bulk(&mut out, b"prefixes");
        write::array(&mut out, shown.prefixes.len());
        shown.prefixes.iter().for_each(|prefix| write::bulk(&mut out, prefix));
        out
    }

    /// Invalidates keys after slots have left their servers and everything in flight for them there
    /// has been answered.
    pub(crate) fn on_slots_left(&mut self, core: &mut Core, slots: &SlotSet) {
        for session in self.sessions.keys().copied().collect::<Vec<_>>() {
            let has_read =
                |tracked: &Tracked| tracked.slots.iter().any(|slot| slots.contains(slot));
            if self.tracking(session).is_some_and(Tracking::is_bcast)
                || core.tracked(session).is_some_and(has_read)
            {
                self.invalidate_all(core, session);
            }
        }
    }

    /// Switches the session to other connections. Its previous reads are no longer tracked there.
    pub(crate) fn on_lane_changed(&mut self, core: &mut Core, session: SessionId) {
        if self.tracking(session).is_some() {
            self.invalidate_all(core, session);
            core.close_trackers(session);
            self.open_for_bcast(core, session);
        }
    }

    /// Tells a session that any key may have changed, if it may have read one.
    fn invalidate_all(&mut self, core: &mut Core, session: SessionId) {
        let (Some(tracking), Some(target)) =
            (self.tracking(session), core.sessions.get_mut(session))
        else {
            return;
        };
        let in_resp3 = target.protocol == Protocol::Resp3;
        // Replies that are still pending contain data read after this message.
        let reads_on = target.in_flight() > 0 || target.stall != Stall::None;
        let Some(tracked) = &mut target.tracked else { return };
        let has_read = tracking.is_bcast() || !tracked.slots.is_empty();
        let redirect = tracking.redirect();
        if has_read && (in_resp3 || redirect.is_some()) {
            if !reads_on {
                tracked.slots = SlotSet::default();
            }
            match redirect {
                Some(client) => self.redirect_all(core, client),
                None => core.push_invalidation(session, INVALIDATE_ALL),
            }
        }
    }

    /// For the audit: the sessions for which it holds anything.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &SessionId> {
        self.sessions.keys().chain(self.sought.keys())
    }
}
