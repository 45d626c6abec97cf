//! CLIENT MAINT_NOTIFICATIONS, with which a client asks for push messages about changes.
//!
//! On the ordinary port, a proxy that stops sends `MOVING number seconds host:port`. On the cluster
//! port, every change of the slots is sent as `SMIGRATED number [[from, to, slots] ...]`. Such a
//! client connects elsewhere first, and leaves when its requests are answered.

use super::{Modes, shown};
use crate::clients::Port;
use crate::engine::core::connections::answers::Answer;
use crate::engine::core::{Call, Core, Flags, Flow, Session};
use crate::ids::SessionId;
use crate::peers::View;
use crate::resp::{Protocol, Request, write};
use std::net::IpAddr;

/// How long a client that was told to leave is neither redirected nor closed, in microseconds.
const GRACE_US: u64 = 700_000;

/// The kinds of addresses that a client can ask for. All get the one that a proxy announces.
const ENDPOINT_TYPES: [&str; 4] = ["internal-ip", "internal-fqdn", "external-ip", "external-fqdn"];

/// What a session has asked for.
#[derive(Debug)]
pub(super) struct Wish {
    /// Without an address, the client connects again to the one that it was configured with.
    wants_address: bool,
    /// Its database and its user at that time.
    setup: (u16, u16),
    /// When it was told to leave.
    told_us: Option<u64>,
}

impl Wish {
    /// Whether the session can be told. node-redis sets up its next connection from its options
    /// alone, and would silently lose subscriptions or a later SELECT. It restores them after a
    /// connection is closed.
    fn may_tell(&self, target: &Session) -> bool {
        target.protocol == Protocol::Resp3
            && !target.has_state()
            && !target.flags.contains(Flags::MONITOR)
            && self.setup == (target.database, target.user)
    }
}

/// Parses the arguments. Returns `None` for OFF, or else whether the client wants an address.
fn read(request: &Request<'_>) -> Result<Option<bool>, String> {
    let is = |arg: usize, word: &str| request.arg(arg).eq_ignore_ascii_case(word.as_bytes());
    match request.len() {
        3 if is(2, "off") => Ok(None),
        3 if is(2, "on") => Ok(Some(true)),
        5 if is(2, "on") && is(3, "moving-endpoint-type") => {
            let wants_address = ENDPOINT_TYPES.iter().any(|name| is(4, name));
            if wants_address || is(4, "none") {
                return Ok(Some(wants_address));
            }
            let (given, known) = (shown(request.arg(4)), ENDPOINT_TYPES.join(", "));
            Err(format!("ERR unknown moving-endpoint-type '{given}': use {known} or none"))
        }
        _ => Err("ERR syntax error".into()),
    }
}

impl Modes {
    /// Runs `CLIENT MAINT_NOTIFICATIONS ON|OFF [moving-endpoint-type type]`.
    pub(crate) fn maint_notifications(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let answer = self.take_wish(&core.sessions[call.session], call);
        let sequence = core.sessions[call.session].next;
        let flow = core.answer(call.session, call.id, answer);
        if let Some(moving) = self.moving(core, call.session) {
            core.push_to_session_after(call.session, sequence, &moving);
        }
        flow
    }

    fn take_wish(&mut self, target: &Session, call: Call<'_>) -> Answer {
        match read(call.request)? {
            None => self.notified.remove(&call.session),
            Some(_) if target.protocol == Protocol::Resp2 => {
                return Err("ERR maintenance notifications need RESP3: send HELLO 3 first".into());
            }
            Some(wants_address) => {
                let setup = (target.database, target.user);
                self.notified.insert(call.session, Wish { wants_address, setup, told_us: None })
            }
        };
        Ok(b"+OK\r\n".to_vec())
    }

    /// Until when a session is left alone because it was told to leave; 0 if it was not.
    pub(crate) fn spared_until_us(&self, session: SessionId) -> u64 {
        let told_us = self.notified.get(&session).and_then(|wish| wish.told_us);
        told_us.map_or(0, |told_us| told_us + GRACE_US)
    }

    pub(super) fn notify_of_changes(&mut self, core: &mut Core, old: &View) {
        if !old.is_leaving {
            self.moving_number = core.unix_us() / 1_000_000;
        }
        let migrated = migrated(old, &self.view);
        let sessions: Vec<SessionId> = self.notified.keys().copied().collect();
        for session in sessions {
            if let Some(moving) = self.moving(core, session) {
                core.push_to_session(session, &moving);
            }
            let target = &core.sessions[session];
            if let (Some(migrated), Some(wish)) = (&migrated, self.notified.get_mut(&session))
                && target.entrance.port == Port::Cluster
                && wish.may_tell(target)
            {
                wish.told_us = self.view.redirects.then_some(core.now_us);
                core.push_to_session(session, migrated);
            }
        }
    }

    /// The MOVING message for a session, if one is due. Each session gets at most one.
    fn moving(&mut self, core: &Core, session: SessionId) -> Option<Vec<u8>> {
        let (target, config) = (&core.sessions[session], &core.settings.config);
        let wish = self.notified.get_mut(&session)?;
        let is_due = self.view.is_leaving
            && core.routes.topology.rules.maint_notifications
            && target.entrance.port == Port::Ordinary
            && wish.told_us.is_none();
        if !is_due || !wish.may_tell(target) {
            return None;
        }
        let mut out = Vec::new();
        write::push(&mut out, Protocol::Resp3, 4);
        write::simple(&mut out, "MOVING");
        write::integer(&mut out, self.moving_number as i64);
        let time = config.drain_time.0 + config.shutdown_timeout.0;
        write::integer(&mut out, time.as_secs().max(1) as i64);
        if !wish.wants_address {
            write::null(&mut out, Protocol::Resp3);
        } else if target.entrance.is_balanced {
            // It may not be able to reach any proxy directly.
            return None;
        } else {
            // The connections of one pool must get the same address.
            let refuges = &self.view.refuges[usize::from(target.entrance.is_encrypted)];
            let host = match target.peer?.ip() {
                IpAddr::V4(ip) => crc32fast::hash(&ip.octets()),
                IpAddr::V6(ip) => crc32fast::hash(&ip.octets()),
            };
            let refuge = &refuges[(host as usize).checked_rem(refuges.len())?];
            write::bulk(&mut out, refuge.to_string().as_bytes());
        }
        wish.told_us = Some(core.now_us);
        Some(out)
    }
}

/// The SMIGRATED message, if any slots have another node. It has all changes, because a client
/// takes the message from one node only.
fn migrated(old: &View, new: &View) -> Option<Vec<u8>> {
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
    (count > 0).then_some(out)
}
