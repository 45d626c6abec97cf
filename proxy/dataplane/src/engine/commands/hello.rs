//! HELLO, SELECT and RESET: the commands that change which connections a session's requests use.
//!
//! Each protocol and each database has separate connections to the servers. Later requests must not
//! overtake those that the session sent on other connections: MOVE and COPY write to databases
//! other than the connection's. So a change waits until all earlier requests have been answered.

use super::local::{NOT_AN_INTEGER, WRONG_PASSWORD, ok};
use crate::clients::Port;
use crate::command::CommandId;
use crate::engine::Engine;
use crate::engine::commands::acl::become_default;
use crate::engine::commands::local::name_session;
use crate::engine::core::connections::answers::Answer;
use crate::engine::core::{Call, Core, Flags, Flow, Lane, Session};
use crate::ids::SessionId;
use crate::resp::request::strict_integer;
use crate::resp::{Protocol, Request, write};

const HELLO_UNAUTHENTICATED: &str = "NOAUTH HELLO must be called with the client already \
                                     authenticated, otherwise the HELLO AUTH <user> <pass> option \
                                     can be used to authenticate the client and select the RESP \
                                     protocol version at the same time";

/// The arguments of HELLO.
struct Hello<'a> {
    protocol: Option<Protocol>,
    credentials: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    fn read(request: &Request<'a>) -> Result<Self, String> {
        let mut hello = Self { protocol: None, credentials: None, name: None };
        if request.len() > 1 {
            hello.protocol = Some(match strict_integer(request.arg(1)) {
                Some(2) => Protocol::Resp2,
                Some(3) => Protocol::Resp3,
                Some(_) => return Err("NOPROTO unsupported protocol version".into()),
                None => return Err("ERR Protocol version is not an integer or out of range".into()),
            });
        }
        let mut i = 2;
        while i < request.len() {
            let option = request.arg(i);
            let left = request.len() - i - 1;
            if option.eq_ignore_ascii_case(b"AUTH") && left >= 2 {
                hello.credentials = Some((request.arg(i + 1), request.arg(i + 2)));
                i += 3;
            } else if option.eq_ignore_ascii_case(b"SETNAME") && left >= 1 {
                hello.name = Some(request.arg(i + 1));
                i += 2;
            } else {
                let option = String::from_utf8_lossy(option);
                return Err(format!("ERR Syntax error in HELLO option '{option}'"));
            }
        }
        Ok(hello)
    }
}

/// The user and the password of a valid HELLO, if it has them.
pub(crate) fn credentials<'a>(request: &Request<'a>) -> Option<(&'a [u8], &'a [u8])> {
    Hello::read(request).ok()?.credentials
}

impl Engine {
    /// Runs `HELLO [version [AUTH user password] [SETNAME name]]`.
    pub(in crate::engine) fn hello(&mut self, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let hello = match Hello::read(request) {
            Ok(hello) => hello,
            Err(text) => return self.core.reject(session, id, &text),
        };
        // The error of a server before Redis 6.0: client libraries know it, and go on in RESP2.
        let resp2_only =
            |_: &str| "ERR unknown command `HELLO`, with args beginning with: `3`, ".to_owned();
        if hello.protocol == Some(Protocol::Resp3)
            && self.core.sessions[session].entrance.port != Port::Sentinel
            && let Some(flow) = self.core.need_resp3(session, id, resp2_only)
        {
            return flow;
        }
        if let Some(flow) = self.versions.need(&mut self.core, session) {
            return flow;
        }
        let present = self.core.sessions[session].protocol;
        if hello.protocol.is_some_and(|wanted| wanted != present) {
            if let Some(flow) = self.core.wait_until_quiet(session) {
                return flow;
            }
            // The watching connection replies in the old protocol.
            self.core.sessions[session].break_watch();
        }
        if self.core.sessions[session].entrance.port != Port::Sentinel
            && let Some(flow) = hello.credentials.and_then(|it| self.await_seat(session, it))
        {
            return flow;
        }
        let answer = self.greet(session, &hello);
        self.core.answer(session, id, answer)
    }

    /// Checks a client's password, for the port that it uses.
    pub(in crate::engine) fn log_in(
        &mut self,
        session: SessionId,
        user: &[u8],
        password: &[u8],
    ) -> Result<(), String> {
        if self.core.sessions[session].entrance.port != Port::Sentinel {
            self.access.authenticate(&mut self.core, session, user, password)?;
            self.handle_events();
        } else if !self.modes.log_in(&self.core, session, (user, password)) {
            self.access.note_failed_login(&mut self.core, session);
            return Err(WRONG_PASSWORD.into());
        }
        Ok(())
    }

    fn greet(&mut self, session: SessionId, hello: &Hello<'_>) -> Answer {
        if let Some((user, password)) = hello.credentials {
            self.log_in(session, user, password)?;
        }
        let target = &self.core.sessions[session];
        let is_logged_in = match target.entrance.port {
            Port::Sentinel => self.modes.is_logged_in(&self.core, session),
            Port::Ordinary | Port::Cluster => target.flags.contains(Flags::AUTHENTICATED),
        };
        if !is_logged_in {
            return Err(self.access.refusal(&self.core, session, HELLO_UNAUTHENTICATED).into());
        }
        if let Some(name) = hello.name {
            name_session(&mut self.core, session, name)?;
        }
        if let Some(protocol) = hello.protocol {
            let present = self.core.sessions[session].protocol;
            self.core.sessions[session].speak(protocol);
            self.trackers.on_protocol(&mut self.core, session, present);
        }
        Ok(greeting(&self.core, session, &self.versions.reported(&self.core)))
    }

    /// Runs RESET, which restores the initial state of the session.
    pub(in crate::engine) fn reset(&mut self, session: SessionId, id: CommandId) -> Flow {
        if self.core.sessions[session].lane() != Lane::own(0)
            && let Some(flow) = self.core.wait_until_quiet(session)
        {
            return flow;
        }
        self.end_session(session);
        reset_options(&mut self.core.sessions[session]);
        become_default(&mut self.core, session);
        self.core.answer(session, id, Ok(b"+RESET\r\n".to_vec()))
    }
}

/// The reply to HELLO.
fn greeting(core: &Core, session: SessionId, version: &str) -> Vec<u8> {
    let target = &core.sessions[session];
    let (protocol, client) = (target.protocol, target.client);
    let mut out = Vec::new();
    let kind: &[(&str, &str)] = match target.entrance.port {
        Port::Ordinary if core.routes.topology.rules.appears_as_replica() => {
            &[("mode", "standalone"), ("role", "replica")]
        }
        Port::Ordinary => &[("mode", "standalone"), ("role", "master")],
        Port::Cluster => &[("mode", "cluster"), ("role", "master")],
        Port::Sentinel => &[("mode", "sentinel")],
    };
    write::map(&mut out, protocol, 5 + kind.len());
    for (key, value) in [("server", "redis"), ("version", version)] {
        write::bulk(&mut out, key.as_bytes());
        write::bulk(&mut out, value.as_bytes());
    }
    for (key, value) in [("proto", i64::from(protocol.version())), ("id", client as i64)] {
        write::bulk(&mut out, key.as_bytes());
        write::integer(&mut out, value);
    }
    for (key, value) in kind {
        write::bulk(&mut out, key.as_bytes());
        write::bulk(&mut out, value.as_bytes());
    }
    write::bulk(&mut out, b"modules");
    write::array(&mut out, 0);
    out
}

/// Restores what a client can set on its connection.
fn reset_options(target: &mut Session) {
    target.read_from_replicas(None);
    target.select(0);
    target.leave_untouched(false);
    target.speak(Protocol::Resp2);
    if let Some(identity) = &mut target.identity {
        identity.name.clear();
    }
    for flag in [Flags::REPLY_OFF, Flags::NO_EVICT] {
        target.flags.remove(flag);
    }
}

/// Runs `SELECT database`.
pub(super) fn select(core: &mut Core, call: Call<'_>) -> Flow {
    let Call { session, id, request } = call;
    let Some(database) = strict_integer(request.arg(1)) else {
        return core.reject(session, id, NOT_AN_INTEGER);
    };
    let database = u16::try_from(database).ok().filter(|n| *n < core.settings.databases);
    let Some(database) = database else {
        return core.reject(session, id, "ERR DB index is out of range");
    };
    if core.sessions[session].database != database
        && let Some(flow) = core.wait_until_quiet(session)
    {
        return flow;
    }
    core.sessions[session].select(database);
    core.answer(session, id, ok())
}
