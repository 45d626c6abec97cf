//! Where requests on the cluster port and on the Sentinel port take another way.
//! [`modes`](crate::engine::features::modes) decides, and has the replies.

use crate::clients::Port;
use crate::command::{FanOut, Local, LookupError, Route, ids};
use crate::engine::Engine;
use crate::engine::commands::local::{self, SYNTAX, ok};
use crate::engine::core::{Call, Flags, Flow};
use crate::engine::features::modes::every_master::Part;
use crate::engine::features::modes::sentinel;
use crate::engine::features::pubsub;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::users::DEFAULT;

const NO_AUTH: &str = "NOAUTH Authentication required.";

impl Engine {
    /// Runs a command that concerns every server.
    pub(super) fn fan_out(&mut self, call: Call<'_>, what: FanOut) -> Flow {
        if self.core.sessions[call.session].entrance.port != Port::Cluster {
            return self.fans.fan_out(&mut self.core, call, what);
        }
        match self.modes.part(&self.core, call, what) {
            Part::Run(what) => self.fans.fan_out(&mut self.core, call, what),
            Part::RunAs(words) => {
                let (bytes, args) = crate::resp::encode::request_with_args(&words);
                let call = Call { request: &Request::new(&bytes, &args), ..call };
                self.fans.fan_out(&mut self.core, call, what)
            }
            Part::Reply(reply) => self.core.answer(call.session, call.id, Ok(reply)),
        }
    }

    /// Runs a command of the table for a session of the Sentinel port.
    #[cold]
    pub(super) fn dispatch_as_sentinel(&mut self, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let target = &self.core.sessions[session];
        let (protocol, is_listening) =
            (target.protocol, target.flags.contains(Flags::SUBSCRIBED_RESP2));
        let is_open = matches!(id, ids::AUTH | ids::HELLO | ids::QUIT);
        if !is_open && !self.modes.is_logged_in(&self.core, session) {
            return self.core.reject(session, id, NO_AUTH);
        }
        if is_listening
            && let Some(flow) = pubsub::refuse_while_subscribed(&mut self.core, session, id)
        {
            return flow;
        }
        let Route::Local(local) = id.command().route else {
            return self.refuse_unresolved(session, request, LookupError::UnknownCommand);
        };
        let answer = match local {
            Local::Hello => return self.hello(call),
            Local::Subscribe | Local::Psubscribe | Local::Unsubscribe | Local::Punsubscribe => {
                return self.modes.watch(&mut self.core, call);
            }
            Local::ClientMaintNotifications => {
                return self.modes.maint_notifications(&mut self.core, call);
            }
            Local::Ping
            | Local::Quit
            | Local::ClientId
            | Local::ClientInfo
            | Local::ClientSetName
            | Local::ClientGetName
            | Local::ClientSetInfo => return local::run(&mut self.core, call, local),
            Local::Auth => match request.len() {
                2 => self.log_in(session, DEFAULT.as_bytes(), request.arg(1)).and_then(|()| ok()),
                3 => self.log_in(session, request.arg(1), request.arg(2)).and_then(|()| ok()),
                _ => Err(SYNTAX.into()),
            },
            Local::Role => Ok(sentinel::role(&self.core)),
            Local::Info => {
                let version = self.versions.reported(&self.core);
                Ok(sentinel::info(&self.core, self.modes.view(), &version, protocol, request))
            }
            _ => return self.refuse_unresolved(session, request, LookupError::UnknownCommand),
        };
        self.core.answer(session, id, answer)
    }

    /// Runs SENTINEL, which other ports do not know.
    #[cold]
    pub(super) fn sentinel(&mut self, session: SessionId, request: &Request<'_>) -> Flow {
        let target = &self.core.sessions[session];
        if target.entrance.port != Port::Sentinel {
            return self.refuse_unresolved(session, request, LookupError::UnknownCommand);
        }
        let answer = if !self.modes.is_logged_in(&self.core, session) {
            Err(NO_AUTH.to_owned())
        } else if target.flags.contains(Flags::SUBSCRIBED_RESP2) {
            Err(pubsub::not_while_subscribed("sentinel"))
        } else {
            sentinel::sentinel(&self.core, self.modes.view(), target.protocol, request)
        };
        match answer {
            Ok(reply) => self.core.reply(session, &reply),
            Err(text) => self.core.reply_error(session, &text),
        }
        Flow::Next
    }
}
