//! Client-side caching: CLIENT TRACKING and related commands.
//!
//! The servers do the tracking. A session that uses tracking has its own connection to each master
//! that it reads from. The connection is in RESP3, with CLIENT TRACKING set to the session's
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
pub(super) use redirect::Sought;

use crate::command::{CommandId, Local};
use crate::engine::Engine;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::{Flow, Stall};
use crate::ids::{BackendId, SessionId};
use crate::resp::{Protocol, Request, write};
use crate::slots::SLOT_COUNT;
use ahash::AHashMap;
use options::{Asked, NO_CLIENT, Options};
use redirect::Receiver;
use std::collections::BTreeSet;

/// The message that any key may have changed.
const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// The state of a session that uses tracking.
#[derive(Debug)]
pub(super) struct Tracking {
    /// The session's index.
    session: SessionId,
    options: Options,
    /// At most one per server.
    connections: Vec<BackendId>,
    /// The slots that it may have read from since the last message that all keys have changed.
    slots: Box<[bool; SLOT_COUNT]>,
    /// The sequence of its newest split request. Parts of the reply may already be here.
    last_split: u32,
    /// CLIENT TRACKING has not been answered. With BCAST it is answered when every server tracks.
    opening: bool,
    /// The client that invalidations are redirected to is gone.
    broken: bool,
}

/// The tracking sessions of a shard.
#[derive(Debug, Default)]
pub(super) struct Trackers {
    sessions: BTreeSet<SessionId>,
    /// The connections that receive invalidations for redirection targets.
    receivers: Vec<Receiver>,
    /// The sessions of this shard that are redirection targets, by client id.
    targets: AHashMap<u64, SessionId>,
}

impl Trackers {
    /// Forgets a client that has gone.
    pub(in crate::engine) fn forget_target(&mut self, client: u64) {
        self.targets.remove(&client);
    }
}

/// The client id that a client redirects to, as shown by Redis: 0 for none, -1 without tracking.
fn redirected(tracking: Option<&Tracking>) -> i64 {
    tracking.map_or(-1, |tracking| tracking.redirect().unwrap_or(0) as i64)
}

impl Tracking {
    /// The session, for the lane of its requests.
    pub(super) fn session(&self) -> SessionId {
        self.session
    }

    /// Records that the session has sent a request that was split.
    pub(super) fn splits(&mut self, sequence: u32) {
        self.last_split = sequence;
    }

    /// Whether only reads after CLIENT CACHING YES are tracked.
    pub(super) fn is_optin(&self) -> bool {
        self.options.optin
    }

    pub(super) fn is_bcast(&self) -> bool {
        self.options.bcast
    }

    /// The client that gets the invalidations instead of the session.
    pub(super) fn redirect(&self) -> Option<u64> {
        self.options.redirect
    }
}

impl Engine {
    /// Runs the four tracking commands.
    pub(super) fn track(
        &mut self,
        session: SessionId,
        id: CommandId,
        local: Local,
        request: &Request<'_>,
    ) -> Flow {
        match local {
            Local::ClientTracking => self.client_tracking(session, id, request),
            Local::ClientCaching => {
                let answer = self.client_caching(session, request);
                self.answer(session, id, answer)
            }
            Local::ClientGetRedir => {
                let mut answer = Vec::new();
                write::integer(&mut answer, redirected(self.tracking(session)));
                self.answer(session, id, Ok(answer))
            }
            _ => {
                let info = self.tracking_info(session);
                self.answer(session, id, Ok(info))
            }
        }
    }

    pub(super) fn tracking(&self, session: SessionId) -> Option<&Tracking> {
        self.sessions.get(session)?.own.as_ref()?.tracking.as_deref()
    }

    fn tracking_mut(&mut self, session: SessionId) -> Option<&mut Tracking> {
        self.sessions.get_mut(session)?.own.as_mut()?.tracking.as_deref_mut()
    }

    fn client_tracking(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        if self.tracking(session).is_some_and(|tracking| tracking.opening) {
            return self.finish_opening(session, id);
        }
        let present = self.tracking(session).map(|tracking| &tracking.options);
        let asked = match Options::read(request, present) {
            Ok(asked) => asked,
            Err(text) => return self.reject(session, id, &text),
        };
        // Later requests use other connections.
        if let Some(flow) = self.wait_until_quiet(session) {
            return flow;
        }
        let too_old = |address: &str| {
            format!("ERR CLIENT TRACKING needs Redis 6 or later, and the server {address} is older")
        };
        if asked.is_some()
            && let Some(flow) = self.need_resp3(session, id, too_old)
        {
            return flow;
        }
        if let Some(client) = asked.as_ref().and_then(|asked| asked.options.redirect) {
            match self.seek_client(session, client) {
                None => return Flow::Wait,
                Some(false) => return self.reject(session, id, NO_CLIENT),
                Some(true) => {}
            }
        }
        match asked {
            None => self.end_tracking(session),
            Some(asked) => {
                if let Err(text) = self.begin_tracking(session, asked) {
                    return self.fail(session, id, &text);
                }
            }
        }
        self.finish_opening(session, id)
    }

    fn begin_tracking(&mut self, session: SessionId, asked: Asked) -> Result<(), String> {
        let Asked { options, request } = asked;
        if let Some(tracking) = self.tracking_mut(session) {
            let redirects = options.redirect.is_some() || tracking.options.redirect.is_some();
            tracking.options = options;
            tracking.broken = false;
            match redirects {
                true => self.renew_trackers(session),
                false => self.send_options(session, &request),
            }
        } else {
            self.may_open_connections(session)?;
            // The connection that watches keys does not track those that EXEC reads.
            self.on_other_connections(session);
            let target = &mut self.sessions[session];
            target.own_mut().tracking = Some(Box::new(Tracking {
                session,
                options,
                connections: Vec::new(),
                slots: Box::new([false; SLOT_COUNT]),
                last_split: target.next.wrapping_sub(1),
                opening: false,
                broken: false,
            }));
            self.trackers.sessions.insert(session);
        }
        self.sessions[session].choose_row();
        if let Some(tracking) = self.tracking_mut(session) {
            tracking.opening = tracking.options.bcast;
        }
        self.open_for_bcast(session);
        Ok(())
    }

    /// Replies to CLIENT TRACKING, once all connections that it opens are ready or have failed.
    fn finish_opening(&mut self, session: SessionId, id: CommandId) -> Flow {
        if self.is_opening(session) {
            self.sessions[session].stall = Stall::Tracking;
            return Flow::Wait;
        }
        if let Some(tracking) = self.tracking_mut(session) {
            tracking.opening = false;
        }
        self.answer(session, id, Ok(b"+OK\r\n".to_vec()))
    }

    /// Ends tracking for the session.
    pub(super) fn end_tracking(&mut self, session: SessionId) {
        self.close_trackers(session);
        let target = &mut self.sessions[session];
        target.flags.unset(Flags::CACHING);
        if let Some(own) = &mut target.own {
            own.tracking = None;
            target.tidy_own();
        }
        target.choose_row();
        self.trackers.sessions.remove(&session);
        self.close_receivers();
    }

    /// Reconnects the session's tracking connections and invalidates what was read on the old ones.
    pub(super) fn renew_trackers(&mut self, session: SessionId) {
        self.close_trackers(session);
        self.invalidate_all(session);
        self.close_receivers();
    }

    fn client_caching(
        &mut self,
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
        self.sessions[session].flags.set(Flags::CACHING);
        Ok(b"+OK\r\n".to_vec())
    }

    fn tracking_info(&self, session: SessionId) -> Vec<u8> {
        let Self { sessions, .. } = self;
        let target = &sessions[session];
        let protocol = target.protocol;
        let caching = target.flags.has(Flags::CACHING);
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
    pub(super) fn slots_left(&mut self, slots: &[u16]) {
        let sessions: Vec<SessionId> = self.trackers.sessions.iter().copied().collect();
        for session in sessions {
            let reads = |tracking: &Tracking| {
                tracking.is_bcast() || slots.iter().any(|slot| tracking.slots[usize::from(*slot)])
            };
            if self.tracking(session).is_some_and(reads) {
                self.invalidate_all(session);
            }
        }
    }

    /// Switches the session to other connections. Its previous reads are no longer tracked there.
    pub(super) fn change_trackers(&mut self, session: SessionId) {
        if self.tracking(session).is_some() {
            self.invalidate_all(session);
            self.close_trackers(session);
            self.open_for_bcast(session);
        }
    }

    /// Tells a session that any key may have changed, if it may have read one.
    fn invalidate_all(&mut self, session: SessionId) {
        let Some(target) = self.sessions.get(session) else { return };
        let in_resp3 = target.protocol == Protocol::Resp3;
        // Replies that are still pending contain data read after this message.
        let reads_on = target.in_flight() > 0 || target.stall != Stall::None;
        let Some(tracking) = self.tracking_mut(session) else { return };
        let has_read = tracking.is_bcast() || tracking.slots.contains(&true);
        let redirect = tracking.redirect();
        if has_read && (in_resp3 || redirect.is_some()) {
            if !reads_on {
                tracking.slots.fill(false);
            }
            match redirect {
                Some(client) => self.redirect_all(client),
                None => self.push_to_tracker(session, INVALIDATE_ALL),
            }
        }
    }

    /// Sends a push message to a session that uses tracking, after all replies that may contain
    /// older data.
    fn push_to_tracker(&mut self, session: SessionId, bytes: &[u8]) {
        if self.holds_back(session, bytes) {
            return;
        }
        if let Some(tracking) = self.tracking(session) {
            let after = tracking.last_split;
            self.push_to_session_after(session, after, bytes);
        }
    }
}
