//! Runs the scripts of restricted users as server users with the same restrictions.
//!
//! A server checks the commands of a script against the permissions of the connection's user, and
//! the proxy's own user may do everything. So the first script of a session with a restricted user
//! moves the session to other connections
//! ([`Lane::user`](crate::engine::core::connections::lane::Lane)). On each of them, the handshake
//! creates a server user with the same rules and logs in as that user.
//!
//! The user is created again each time, because a restart or ACL LOAD removes it. The server
//! disconnects connections that are logged in as that user at that moment. All other requests of
//! the session use these connections too, so that none is overtaken.
//!
//! If a server does not accept such a user, the connection stays logged in as the proxy's own user.
//! It serves everything except scripts.

use super::scripts::SCRIPTS;
use crate::command::{CommandId, ids};
use crate::engine::core::connections::acting::Acting;
use crate::engine::core::{Core, Event, Flags, Flow, State};
use crate::ids::{BackendId, SessionId};
use crate::resp::write;
use crate::users::User;

impl Core {
    /// Creates the user of this connection's sessions on the server, and logs in as that user.
    #[cold]
    pub(super) fn become_server_user(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        let user = self.users.get(target.user - 1);
        let user = user.at_servers(&self.settings.product_auth);
        let greeting = &mut target.handshake.greeting;
        write::request(greeting, &[b"MULTI"]);
        for rules in &user.rules {
            let mut words: Vec<&[u8]> = vec![b"ACL", b"SETUSER", user.name.as_bytes()];
            words.extend(rules.words.iter().map(Vec::as_slice));
            write::request(greeting, &words);
        }
        write::request(greeting, &[b"EXEC"]);
        write::request(greeting, &[b"AUTH", user.name.as_bytes(), user.password.as_bytes()]);
        target.handshake.acting = Acting::Asked {
            missing: user.rules.len() + 3,
            needed: user.rules.iter().map(|rules| rules.needed).collect(),
            refusal: None,
        };
        self.mark_dirty(backend);
    }

    /// Handles a reply to the requests of [`Core::become_server_user`].
    #[cold]
    pub(super) fn on_server_user(&mut self, backend: BackendId, reply: &[u8]) {
        if self.backends[backend].handshake.acting.take(reply) {
            self.on_ready(backend);
        }
    }

    /// Moves a session with a restricted user to connections that may run its scripts, if the
    /// request needs that. Returns `None` if nothing has to wait.
    pub(crate) fn act_as_user(&mut self, session: SessionId, id: CommandId) -> Option<Flow> {
        // There may be a script between MULTI and EXEC, and EXEC uses the connection of WATCH.
        let scripts = match id {
            ids::WATCH => SCRIPTS.iter().any(|script| self.user(session).may_run(*script)),
            id => SCRIPTS.contains(&id),
        };
        if !scripts
            || !self.is_restricted(session)
            || self.sessions[session].flags.contains(Flags::ACTS)
        {
            return None;
        }
        if let Some(flow) = self.wait_until_quiet(session) {
            return Some(flow);
        }
        self.sessions[session].flags.insert(Flags::ACTS);
        self.change_lane(session);
        None
    }

    /// Makes AUTH wait if the session's later requests use other connections, so that none is
    /// overtaken.
    pub(crate) fn wait_to_change_user(&mut self, session: SessionId) -> Option<Flow> {
        let acts = self.sessions[session].flags.contains(Flags::ACTS);
        if acts { self.wait_until_quiet(session) } else { None }
    }

    /// Returns a session to the shared connections for AUTH. The session has nothing in flight.
    pub(crate) fn act_as_nobody(&mut self, session: SessionId) {
        if self.sessions[session].flags.contains(Flags::ACTS) {
            self.sessions[session].flags.remove(Flags::ACTS);
            self.change_lane(session);
        }
    }

    /// Handles a script that cannot be sent on a connection now. Returns `None` if it can be sent.
    pub(crate) fn refuse_script(
        &mut self,
        session: SessionId,
        id: CommandId,
        backend: BackendId,
    ) -> Option<Flow> {
        if !self.is_restricted(session) {
            return None;
        }
        // The user of the connection is known only after the handshake.
        if self.backends[backend].state == State::Idle {
            self.connect(backend);
        }
        let wanted = self.sessions[session].lane().user;
        let target = &self.backends[backend];
        let why = match (&target.handshake.acting, target.state) {
            (Acting::User, State::Ready) if target.user == wanted => return None,
            (Acting::Refused(why), State::Ready) => why.clone(),
            (_, State::Ready) => "the connection was made for another user".into(),
            _ if target.takes_requests() => return Some(self.wait_for(session, backend)),
            _ => return Some(self.refuse_down(session, id, backend)),
        };
        let text = format!(
            "ERR scripts of user '{}' cannot run on {}: it does not accept a user with the same \
             limits, which needs Redis 6.2 or newer and permission for ACL SETUSER ({why})",
            self.user(session).name(),
            target.address
        );
        Some(self.reject(session, id, &text))
    }

    /// Whether servers have to check the scripts of a session.
    pub(crate) fn is_restricted(&self, session: SessionId) -> bool {
        self.sessions[session].flags.contains(Flags::CHECKED_USER)
            && !self.user(session).is_all_powerful()
    }

    pub(crate) fn user(&self, session: SessionId) -> &User {
        self.users.get(self.sessions[session].user)
    }

    /// Sends a session's requests to other connections from now on, because its user has changed.
    pub(crate) fn change_lane(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        target.break_watch();
        target.choose_row();
        self.emit(Event::LaneChanged(session));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state of a connection after these replies. Its user has one rule that the server must
    /// accept and one that it need not.
    fn after(replies: &[&str]) -> Acting {
        let mut acting = Acting::Asked { missing: 5, needed: vec![true, false], refusal: None };
        for (place, reply) in replies.iter().enumerate() {
            assert_eq!(acting.take(reply.as_bytes()), place == 4);
        }
        acting
    }

    #[test]
    fn a_connection_acts_as_a_user_only_if_the_server_accepted_all_relevant_rules() {
        const QUEUED: &str = "+QUEUED\r\n";
        const OK: &str = "+OK\r\n";
        let exec = "*2\r\n+OK\r\n-ERR unknown command or category\r\n";
        assert_eq!(after(&[OK, QUEUED, QUEUED, exec, OK]), Acting::User);
        let refused = "*2\r\n-ERR no subcommands\r\n+OK\r\n";
        let reason = Acting::Refused("ERR no subcommands".into());
        assert_eq!(after(&[OK, QUEUED, QUEUED, refused, OK]), reason);
        let unknown = "-ERR unknown command `ACL`\r\n";
        let arity = "-ERR wrong number of arguments for 'auth' command\r\n";
        let reason = Acting::Refused("ERR unknown command `ACL`".into());
        assert_eq!(after(&[OK, unknown, unknown, "-EXECABORT\r\n", arity]), reason);
        let reason = Acting::Refused("WRONGPASS no".into());
        assert_eq!(after(&[OK, QUEUED, QUEUED, exec, "-WRONGPASS no\r\n"]), reason);
    }
}
