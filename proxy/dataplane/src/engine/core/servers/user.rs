//! Runs the scripts of restricted users as server users with the same restrictions.
//!
//! A server checks the commands of a script against the permissions of the connection's user, and
//! the proxy's own user may do everything. So such a call goes to a connection of its
//! [user](Lane::user), whose handshake creates the server user and logs in. Like any connection, it
//! sends no request unless the handshake has succeeded. A server closes it when it loses the user,
//! by a restart or by ACL LOAD, and the next handshake creates the user again.
//!
//! Code that [cannot be checked](super::scripts) runs in the same way for any user, as a server
//! user that is [confined](Login::Confined) to the database.
//!
//! A login before each call on an ordinary connection would not be safe: if AUTH failed, the script
//! behind it would run unrestricted. A transaction can do that, because it runs all or nothing of
//! what it has queued; see [`LoginRequests`].

use crate::command::CommandId;
use crate::engine::core::connections::backend::Refusal;
use crate::engine::core::connections::login::PendingLogin;
use crate::engine::core::{Backend, Core, Event, Flags, Flow, Lane, Login, Role, State};
use crate::ids::{BackendId, SessionId};
use crate::resp::{encode, read};
use crate::users::{DEFAULT, User};
use codis_conventions::text::without_arguments;
use std::collections::BTreeSet;

/// For how long a server that has refused a user is not asked again, in microseconds.
const RETRY_US: u64 = 1_000_000;

/// The requests around a restricted script in a transaction on a dedicated connection. The rest of
/// the transaction keeps the proxy's permissions, which lent values and flushes need.
pub(crate) struct LoginRequests {
    /// Makes sure that the login succeeds. If the server has just lost the user, this creates one
    /// without permissions, and the script is refused.
    pub(crate) enable: Vec<u8>,
    pub(crate) as_user: Vec<u8>,
    pub(crate) as_proxy: Vec<u8>,
}

impl Core {
    /// Creates the user of this connection on the server, and logs in as that user.
    #[cold]
    pub(super) fn become_server_user(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        let user = self.users.get(target.user - 1);
        let user = user.at_servers(&self.settings.product_auth, target.is_confined);
        target.handshake.login = Some(PendingLogin::begin(user, &mut target.handshake.greeting));
        self.mark_dirty(backend);
    }

    /// Handles the error with which a server has answered [`Core::become_server_user`].
    #[cold]
    pub(super) fn on_login_failed(&mut self, backend: BackendId, error: &[u8]) {
        if Refusal::of(error).is_some() {
            return self.fail_handshake(backend, error, &super::handshake::refusal(error));
        }
        let why = String::from_utf8_lossy(read::error(error).unwrap_or_default());
        let reason = format!(
            "it does not accept a user with the same limits, which needs Redis 6.2 or newer and \
             permission for ACL SETUSER ({})",
            without_arguments(&why)
        );
        self.backends[backend].refuses_user = true;
        self.fail_handshake(backend, error, &reason);
    }

    /// Chooses between the connections of the session's user and the ordinary ones for its next
    /// request. A change waits for the earlier replies, so that no request is overtaken.
    pub(crate) fn change_login(&mut self, session: SessionId, login: Login) -> Option<Flow> {
        if self.sessions[session].login() == login {
            return None;
        }
        if let Some(flow) = self.wait_until_quiet(session) {
            return Some(flow);
        }
        let target = &mut self.sessions[session];
        target.flags.set(Flags::AS_USER, login != Login::Proxy);
        target.flags.set(Flags::CONFINED, login == Login::Confined);
        target.choose_row();
        None
    }

    /// Handles a script that cannot be sent on a connection now. Returns `None` if it can be sent.
    pub(crate) fn await_login(
        &mut self,
        session: SessionId,
        id: CommandId,
        backend: BackendId,
    ) -> Option<Flow> {
        let target = &self.backends[backend];
        if !self.is_restricted(session) && !target.is_confined {
            return None;
        }
        let why = match target.state {
            _ if target.user != self.sessions[session].user + 1 => {
                "the connection was made for another user"
            }
            State::Ready => return None,
            _ if target.refuses_user && self.now_us - target.times.since_us < RETRY_US => {
                &target.last_error
            }
            _ if target.takes_requests() => {
                if target.state == State::Idle {
                    self.connect(backend);
                }
                return Some(self.wait_for(session, backend));
            }
            _ => return Some(self.refuse_down(session, id, backend)),
        };
        let (name, address) = (self.user(session).name(), &target.address);
        let which = if target.is_confined { " that the proxy cannot check" } else { "" };
        let text = format!("ERR scripts of user '{name}'{which} cannot run on {address}: {why}");
        Some(self.reject(session, id, &text))
    }

    /// Waits until a server is known to have the session's user, as [`LoginRequests`] need.
    pub(crate) fn await_server_user(
        &mut self,
        session: SessionId,
        id: CommandId,
        (server, login): (u16, Login),
    ) -> Option<Flow> {
        let lane = Lane::own(0).with_login(login, self.sessions[session].user);
        let backend = self.lane_to(server, lane);
        self.await_login(session, id, backend)
    }

    pub(crate) fn login_requests(&self, session: SessionId, login: Login) -> LoginRequests {
        let password = &self.settings.product_auth;
        let user = self.user(session).at_servers(password, login == Login::Confined);
        let (name, hash) = (user.name.as_bytes(), user.password_rule());
        let own = Some(&self.settings.config.backend_user[..]).filter(|own| !own.is_empty());
        let own = own.unwrap_or(DEFAULT);
        LoginRequests {
            enable: encode::request(&[b"ACL", b"SETUSER", name, b"on", hash.as_bytes()]),
            as_user: encode::request(&[b"AUTH", name, user.password.as_bytes()]),
            as_proxy: encode::request(&[b"AUTH", own.as_bytes(), password.as_bytes()]),
        }
    }

    /// Replaces the connections of the users, by their indexes, whose server users have changed.
    pub(crate) fn renew_logins(&mut self, has_changed: impl Fn(u16) -> bool) {
        let is_outdated = |it: &Backend| !it.retired && it.user != 0 && has_changed(it.user - 1);
        let outdated = self.backends.iter().filter(|(_, backend)| is_outdated(backend));
        let outdated: Vec<BackendId> = outdated.map(|(backend, _)| backend).collect();
        let mut tracking = BTreeSet::new();
        for backend in outdated {
            // Ending one connection may have removed another.
            let Some(target) = self.backends.get(backend) else { continue };
            // Its handshake must not create the next user that gets this index.
            let is_orphan =
                self.users.get(target.user - 1).is_nobody() && target.state != State::Ready;
            match target.role {
                Role::Shared => self.replace(backend, "its user has changed"),
                Role::Tracker => tracking.extend(target.lease.lessee),
                Role::Dedicated => self.retire(backend),
                _ => {}
            }
            if is_orphan {
                self.fail_backend(backend, "its user has been removed");
            }
        }
        for session in tracking {
            let target = &mut self.sessions[session];
            // Its next request waits until the earlier ones have been answered.
            target.flags.insert(Flags::BEHIND);
            target.break_watch();
            self.emit(Event::LaneChanged(session));
        }
    }

    /// Whether the session's server user is sure to be allowed what its user is. A server drops a
    /// whole selector if it lacks one of its commands.
    pub(crate) fn has_same_rights_at_servers(&self, session: SessionId) -> bool {
        let (_, selectors) = self.user(session).permissions();
        selectors.is_empty()
    }

    /// Whether a connection is logged in as a lane needs, and can get to the lane's database.
    pub(super) fn has_login_of(&self, backend: &Backend, lane: Lane) -> bool {
        let may_select =
            || lane.user == 0 || !lane.is_confined && self.users.get(lane.user - 1).may_select();
        (backend.user, backend.is_confined) == (lane.user, lane.is_confined)
            && (backend.database == lane.database || may_select())
    }

    /// The login for a session's scripts, unless they have to be confined.
    pub(crate) fn login_for_scripts(&self, session: SessionId) -> Login {
        if self.is_restricted(session) { Login::User } else { Login::Proxy }
    }

    /// Whether servers have to check the scripts of a session.
    pub(crate) fn is_restricted(&self, session: SessionId) -> bool {
        self.sessions[session].flags.contains(Flags::CHECKED_USER)
    }

    #[inline]
    pub(crate) fn user(&self, session: SessionId) -> &User {
        self.users.get(self.sessions[session].user)
    }
}
