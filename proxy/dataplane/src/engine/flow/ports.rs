//! Where requests on the cluster port and on the Sentinel port take another way.
//! [`modes`](crate::engine::features::modes) decides, and has the replies.

use crate::clients::Port;
use crate::cluster_slots::Share;
use crate::command::{FanOut, Local, LookupError, Route, ids};
use crate::engine::Engine;
use crate::engine::commands::local::{self, SYNTAX, ok};
use crate::engine::core::{Call, Flags, Flow};
use crate::engine::features::modes::node::Part;
use crate::engine::features::modes::{scripts, sentinel};
use crate::engine::features::{pubsub, tracking};
use crate::ids::SessionId;
use crate::messages::Question;
use crate::resp::{Request, encode};
use crate::users::DEFAULT;

const NO_AUTH: &str = "NOAUTH Authentication required.";

impl Engine {
    /// Dispatches a request of a session that may be sent to another proxy.
    pub(super) fn dispatch_steered(&mut self, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let Some((by_text, script)) = scripts::limited(&self.core, call) else {
            return self.dispatch_checked(call);
        };
        let mut words = vec![by_text.command().name.as_bytes(), &script];
        words.extend((2..request.len()).map(|at| request.arg(at)));
        let (bytes, args) = encode::request_with_args(&words);
        let request = &Request::new(&bytes, &args);
        let flow = self.dispatch_checked(Call { session, id: by_text, request });
        if flow == Flow::Next {
            // The client may call its own script by the digest from now on.
            self.core.called_script(id, call.request);
        }
        flow
    }

    /// Tells a client about other proxies. Returns `None` if its request can run here.
    pub(super) fn steer(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, .. } = call;
        if self.modes.notify_before(&mut self.core, call) {
            self.drain.postpone(&mut self.core, session, self.modes.spared_until_us(session));
        }
        if self.core.sessions[session].entrance.port != Port::Cluster {
            return None;
        }
        if matches!(id, ids::FLUSHDB | ids::FLUSHALL)
            && let Some(text) = self.modes.refusal_of_flush(&self.core, session)
        {
            return Some(self.core.reject(session, id, text));
        }
        self.modes.redirect(&mut self.core, call)
    }

    /// Runs a command that concerns every server.
    pub(super) fn fan_out(&mut self, call: Call<'_>, what: FanOut) -> Flow {
        let part = match self.core.sessions[call.session].entrance.port {
            Port::Cluster => self.modes.part(&self.core, call, what),
            Port::Ordinary | Port::Sentinel => Part::Run(what, Share::ALL),
        };
        match part {
            Part::Run(what, share) => self.fans.fan_out(&mut self.core, call, what, share),
            Part::RunOnce => self.fans.run_once(&mut self.core, call, self.modes.view()),
            Part::Count => local::ask(&mut self.core, call, Question::Subscribers),
            Part::Reply(reply) => self.core.answer(call.session, call.id, Ok(reply)),
            Part::Refuse(text) => self.core.reject(call.session, call.id, &text),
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
            let text = self.access.refusal(&self.core, session, NO_AUTH);
            return self.core.reject(session, id, text);
        }
        if is_listening
            && let Some(flow) = pubsub::refuse_while_subscribed(&mut self.core, session, id)
        {
            return flow;
        }
        let Route::Local(local) = id.command().route else {
            return self.refuse_as_sentinel(call);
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
            | Local::ClientNoEvict
            | Local::ClientNoTouch
            | Local::ClientSetName
            | Local::ClientGetName
            | Local::ClientSetInfo => return local::run(&mut self.core, call, local),
            Local::Auth => match request.len() {
                2 => self.log_in(session, DEFAULT.as_bytes(), request.arg(1)).and_then(|()| ok()),
                3 => self.log_in(session, request.arg(1), request.arg(2)).and_then(|()| ok()),
                _ => Err(SYNTAX.into()),
            },
            // The port has no keys, so there is nothing to track. rueidis asks on every connection.
            Local::ClientTracking => tracking::check_without_keys(request).and_then(|()| ok()),
            Local::AclWhoAmI => Ok(encode::bulk(self.modes.user_of(session).as_bytes())),
            Local::Role => Ok(sentinel::role(&self.core)),
            Local::Info => {
                let version = self.versions.reported(&self.core);
                Ok(sentinel::info(&self.core, self.modes.view(), &version, protocol, request))
            }
            _ => return self.refuse_as_sentinel(call),
        };
        self.core.answer(session, id, answer)
    }

    /// Refuses a command that a Sentinel does not know, or that would show or change the proxy.
    fn refuse_as_sentinel(&mut self, Call { session, id, request }: Call<'_>) -> Flow {
        let name = id.command().name;
        if !sentinel::is_known_to_sentinels(name) {
            return self.refuse_unresolved(session, request, LookupError::UnknownCommand);
        }
        let text = format!("ERR '{name}' is not supported on the Sentinel port: use proxy_addr");
        self.core.reject(session, id, &text)
    }

    /// Runs SENTINEL, which other ports do not know.
    #[cold]
    pub(super) fn sentinel(&mut self, session: SessionId, request: &Request<'_>) -> Flow {
        let target = &self.core.sessions[session];
        if target.entrance.port != Port::Sentinel {
            return self.refuse_unresolved(session, request, LookupError::UnknownCommand);
        }
        let answer = if !self.modes.is_logged_in(&self.core, session) {
            Err(self.access.refusal(&self.core, session, NO_AUTH).to_owned())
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
