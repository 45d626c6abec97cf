//! CLIENT MAINT_NOTIFICATIONS, with which a client asks for push messages about changes.
//!
//! On the ordinary port, a proxy that stops sends `MOVING number seconds host:port`. On the cluster
//! port, every change of the slots is sent as `SMIGRATED number [[from, to, slots] ...]`. Such a
//! client connects elsewhere first, and leaves when its requests are answered.
//!
//! A message must never make a client fail. So it is sent only while the client reads, which for
//! most libraries means in front of a reply. If in doubt, nothing is sent: node-redis crashes on a
//! MOVING without an address, unless it has asked for that.

use super::endpoints::EndpointType;
use super::libraries::Library;
use super::{Modes, shown};
use crate::address::join;
use crate::clients::Port;
use crate::command::{Local, Route};
use crate::engine::core::connections::answers::Answer;
use crate::engine::core::{Call, Core, Flags, Flow, Session, Stall};
use crate::ids::SessionId;
use crate::peers::{Endpoint, View};
use crate::resp::{Protocol, Request, write};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

/// How long after SMIGRATED a client is neither redirected nor closed, in microseconds.
const GRACE_US: u64 = 700_000;

/// How long after `drain_time` a client that has got MOVING is not closed, in microseconds.
const LEAVE_US: u64 = 2_000_000;

/// The notifications of a shard.
#[derive(Debug, Default)]
pub(super) struct Notices {
    /// The sessions that have sent CLIENT MAINT_NOTIFICATIONS ON.
    wishes: BTreeMap<SessionId, Wish>,
    /// The number in this proxy's MOVING messages.
    moving_number: u64,
    /// When a proxy that stops begins to close connections, at the earliest.
    drain_us: u64,
}

impl Notices {
    pub(super) fn end_session(&mut self, session: SessionId) {
        self.wishes.remove(&session);
    }
}

/// The address that a client wants in MOVING.
#[derive(Debug, Clone, Copy)]
enum Wanted {
    /// None: it connects again to the one that it was configured with.
    Nothing,
    Any,
    Only(EndpointType),
}

/// What a session has asked for.
#[derive(Debug)]
struct Wish {
    wanted: Wanted,
    /// Its database and its user at that time.
    setup: (u16, u16),
    /// Until when it is left alone, because it was told to leave; 0 if it was not.
    spared_until_us: u64,
    /// The SMIGRATED that it has yet to get.
    migrated: Option<Rc<[u8]>>,
}

impl Wish {
    /// Whether the session can be told. node-redis sets up its next connection from its options
    /// alone, and would silently lose subscriptions or a later SELECT. It restores them after a
    /// connection is closed.
    fn may_tell(&self, target: &Session) -> bool {
        let is_deaf = Flags::REPLY_OFF | Flags::REPLY_SKIP;
        target.protocol == Protocol::Resp3
            && !target.has_state()
            && !target.flags.intersects(Flags::MONITOR | is_deaf)
            && self.setup == (target.database, target.user)
    }
}

/// Parses the arguments. Returns `None` for OFF.
fn read(request: &Request<'_>) -> Result<Option<Wanted>, String> {
    let is = |arg: usize, word: &str| request.arg(arg).eq_ignore_ascii_case(word.as_bytes());
    match request.len() {
        3 if is(2, "off") => Ok(None),
        3 if is(2, "on") => Ok(Some(Wanted::Any)),
        5 if is(2, "on") && is(3, "moving-endpoint-type") => {
            match EndpointType::ALL.into_iter().find(|(name, _)| is(4, name)) {
                Some((_, kind)) => Ok(Some(Wanted::Only(kind))),
                None if is(4, "none") => Ok(Some(Wanted::Nothing)),
                None => {
                    let known = EndpointType::ALL.map(|(name, _)| name).join(", ");
                    let given = shown(request.arg(4));
                    Err(format!("ERR unknown moving-endpoint-type '{given}': use {known} or none"))
                }
            }
        }
        _ => Err("ERR syntax error".into()),
    }
}

impl Modes {
    /// Runs `CLIENT MAINT_NOTIFICATIONS ON|OFF [moving-endpoint-type type]`.
    pub(crate) fn maint_notifications(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let answer = self.take_wish(&mut core.sessions[call.session], call);
        core.answer(call.session, call.id, answer)
    }

    fn take_wish(&mut self, target: &mut Session, call: Call<'_>) -> Answer {
        match read(call.request)? {
            None => self.notices.end_session(call.session),
            Some(_) if target.protocol == Protocol::Resp2 => {
                return Err("ERR maintenance notifications need RESP3: send HELLO 3 first".into());
            }
            Some(wanted) => {
                let setup = (target.database, target.user);
                let wish = Wish { wanted, setup, spared_until_us: 0, migrated: None };
                self.notices.wishes.insert(call.session, wish);
                if self.view.is_leaving {
                    target.flags.insert(Flags::STEERED);
                }
            }
        }
        Ok(b"+OK\r\n".to_vec())
    }

    /// Until when a session is left alone because it was told to leave; 0 if it was not.
    pub(crate) fn spared_until_us(&self, session: SessionId) -> u64 {
        self.notices.wishes.get(&session).map_or(0, |wish| wish.spared_until_us)
    }

    /// The proxy begins to close connections. A second signal has that happen before its time.
    pub(crate) fn on_drain(&mut self, core: &Core) {
        self.notices.drain_us = core.now_us;
        for wish in self.notices.wishes.values_mut() {
            wish.spared_until_us = wish.spared_until_us.min(core.now_us + LEAVE_US);
        }
    }

    pub(super) fn notify_of_changes(&mut self, core: &mut Core, old: &View) {
        if !old.is_leaving {
            self.notices.moving_number = core.unix_us() / 1_000_000;
            let wait_us = u64::try_from(core.settings.config.drain_time.0.as_micros());
            self.notices.drain_us = core.now_us.saturating_add(wait_us.unwrap_or(u64::MAX));
        }
        let (migrated, mut reading) = (migrated(old, &self.view), Vec::new());
        for (session, wish) in &mut self.notices.wishes {
            let target = &mut core.sessions[*session];
            if self.view.is_leaving {
                target.flags.insert(Flags::STEERED);
            }
            let library = Library::of(target);
            if target.entrance.port == Port::Cluster
                && library.takes_smigrated
                && old.nodes != self.view.nodes
            {
                wish.migrated.clone_from(&migrated);
            }
            if library.reads_when_idle || target.stall == Stall::Blocked {
                reading.push(*session);
            }
        }
        for session in reading {
            self.notify(core, session);
        }
    }

    /// Sends the message that a session is due, in front of the reply to this request. Returns
    /// whether it has sent one.
    pub(crate) fn notify_before(&mut self, core: &mut Core, call: Call<'_>) -> bool {
        if self.notices.wishes.is_empty() {
            return false;
        }
        let is_plain = match call.id.command().route {
            Route::Local(Local::Ping | Local::Echo) => true,
            // Other libraries would change their connection within the transaction.
            Route::Local(Local::Multi) => {
                !Library::of(&core.sessions[call.session]).reads_when_idle
            }
            // It may set up the connection.
            Route::Local(_) => false,
            // A client that has already chosen the nodes to ask must get an error instead.
            Route::FanOut(_) => false,
            _ => true,
        };
        is_plain && self.notify(core, call.session)
    }

    fn notify(&mut self, core: &mut Core, session: SessionId) -> bool {
        let target = &core.sessions[session];
        let Some(wish) = self.notices.wishes.get_mut(&session) else { return false };
        // The proxy cannot see a load balancer, which a client would leave for another address.
        let may_name_address = core.routes.topology.rules.maint_notifications;
        let is_moving = self.view.is_leaving
            && (may_name_address || matches!(wish.wanted, Wanted::Nothing))
            && target.entrance.port == Port::Ordinary
            && wish.spared_until_us == 0;
        if !is_moving && wish.migrated.is_none() || !wish.may_tell(target) {
            return false;
        }
        if let Some(migrated) = wish.migrated.take() {
            wish.spared_until_us = core.now_us + GRACE_US;
            core.push_to_session(session, &migrated);
            return true;
        }
        let seconds = seconds_left(core, self.notices.drain_us);
        let mut out = Vec::new();
        write::push(&mut out, Protocol::Resp3, 4);
        write::simple(&mut out, "MOVING");
        write::integer(&mut out, self.notices.moving_number as i64);
        write::integer(&mut out, seconds.into());
        match (wish.wanted, refuge(&self.view, target, wish.wanted)) {
            _ if seconds == 0 => return false,
            (Wanted::Nothing, _) => write::null(&mut out, Protocol::Resp3),
            (_, Some(refuge)) => write::bulk(&mut out, join(&refuge.host, refuge.port).as_bytes()),
            (_, None) => return false,
        }
        wish.spared_until_us = core.now_us + u64::from(seconds) * 1_000_000;
        core.push_to_session(session, &out);
        true
    }
}

/// For how many seconds a connection can be kept. After half of `shutdown_timeout`, a drain reads
/// no more requests.
fn seconds_left(core: &Core, drain_us: u64) -> u32 {
    let half_us = core.settings.config.shutdown_timeout.0.as_micros() / 2;
    let wanted_us = drain_us.max(core.now_us).saturating_add(LEAVE_US);
    let until_us = u128::from(wanted_us).min(u128::from(drain_us) + half_us);
    let left_s = until_us.saturating_sub(core.now_us.into()) / 1_000_000;
    // JavaScript's timers take 2^31 milliseconds at most.
    left_s.min(1_000_000) as u32
}

/// The proxy that a session should move to.
fn refuge<'a>(view: &'a View, target: &Session, wanted: Wanted) -> Option<&'a Endpoint> {
    // The client of a load balancer may not be able to reach any proxy directly.
    let client = target.peer.filter(|_| !target.entrance.is_balanced)?.ip();
    let (library, kind) = (Library::of(target), usize::from(target.entrance.is_encrypted));
    let fits = |endpoint: &&Endpoint| {
        (library.takes_ipv6 || !endpoint.is_ipv6())
            && (library.takes_port || Some(endpoint.port) == view.ports[kind])
            && match wanted {
                Wanted::Only(only) => only.fits(endpoint, client),
                Wanted::Any | Wanted::Nothing => true,
            }
    };
    let refuges: Vec<&Endpoint> = view.refuges[kind].iter().filter(fits).collect();
    // The connections of one pool must get the same address.
    let host = match client {
        IpAddr::V4(ip) => crc32fast::hash(&ip.octets()),
        IpAddr::V6(ip) => crc32fast::hash(&ip.octets()),
    };
    Some(refuges[(host as usize).checked_rem(refuges.len())?])
}

/// The SMIGRATED message, if any slots have another node. It has all changes, because a client
/// takes the message from one node only. Libraries disagree on how IPv6 is written in it.
fn migrated(old: &View, new: &View) -> Option<Rc<[u8]>> {
    if old.nodes.iter().chain(&new.nodes).any(Endpoint::is_ipv6) {
        return None;
    }
    let (mut count, mut changes) = (0, Vec::new());
    for (from, had) in old.shares() {
        for (to, has) in new.shares() {
            let moved = had.start.max(has.start)..had.end.min(has.end);
            if !moved.is_empty() && from != to {
                let slots = format!("{}-{}", moved.start, moved.end - 1);
                let texts = [from.to_string(), to.to_string(), slots];
                write::request(&mut changes, &texts.each_ref().map(String::as_bytes));
                count += 1;
            }
        }
    }
    let mut out = Vec::new();
    write::push(&mut out, Protocol::Resp3, 3);
    write::simple(&mut out, "SMIGRATED");
    write::integer(&mut out, new.number as i64);
    write::array(&mut out, count);
    out.extend_from_slice(&changes);
    (count > 0).then(|| out.into())
}
