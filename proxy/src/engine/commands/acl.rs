//! Users and permissions: AUTH, the check of each request, and ACL.
//!
//! Sessions of users with all permissions are never checked.

use super::local::{NO_PASSWORD, NOT_AN_INTEGER, SYNTAX, WRONG_PASSWORD, bulk, ok};
use crate::clients::CutReason;
use crate::command::{self, CATEGORIES, CommandId, Local, LookupError, ids};
use crate::engine::Engine;
use crate::engine::connections::answers::Answer;
use crate::engine::connections::backend::{Backend, Role};
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::Flow;
use crate::engine::settings::Settings;
use crate::ids::{BackendId, SessionId};
use crate::resp::request::strict_integer;
use crate::resp::{Request, write};
use crate::users::{DEFAULT, Users};
use std::mem;

/// The default and the maximum length of a password from ACL GENPASS, in bits.
const GENPASS_BITS: (i64, i64) = (256, 4096);

/// `ACL CAT [category]`
fn acl_cat(request: &Request<'_>, out: &mut Vec<u8>) -> Result<(), String> {
    let names: Vec<&str> = match request.len() {
        2 => CATEGORIES.to_vec(),
        3 => {
            let category = String::from_utf8_lossy(request.arg(2)).to_ascii_lowercase();
            if !CATEGORIES.contains(&category.as_str()) {
                let shown = String::from_utf8_lossy(request.arg(2)).into_owned();
                return Err(format!("ERR Unknown category '{shown}'"));
            }
            let commands = command::in_category(&category);
            commands.map(|id| id.command().name).collect()
        }
        _ => {
            return Err(
                "ERR unknown subcommand or wrong number of arguments for 'CAT'. Try ACL HELP."
                    .into(),
            );
        }
    };
    write::array(out, names.len());
    names.iter().for_each(|name| write::bulk(out, name.as_bytes()));
    Ok(())
}

impl Engine {
    pub(in crate::engine) fn auth(&mut self, session: SessionId, request: &Request<'_>) -> Answer {
        match request.len() {
            2 if self.settings.users.get(0).needs_no_password() => Err(NO_PASSWORD.into()),
            2 => self.authenticate(session, DEFAULT.as_bytes(), request.arg(1)),
            3 => self.authenticate(session, request.arg(1), request.arg(2)),
            _ => Err(SYNTAX.into()),
        }
    }

    pub(in crate::engine) fn authenticate(
        &mut self,
        session: SessionId,
        name: &[u8],
        password: &[u8],
    ) -> Answer {
        let users = &self.settings.users;
        let found = users.find(name);
        // An unknown user takes as much computation as a known one.
        let right = users.get(found.unwrap_or(0)).lets_in(password);
        match found {
            Some(user) if right => self.become_user(session, user),
            _ => {
                self.note_failed_login(session);
                return Err(WRONG_PASSWORD.into());
            }
        }
        ok()
    }

    /// A client has presented a certificate with this name. If a user has the name, the session is
    /// logged in as that user, as after AUTH.
    pub fn on_client_named(&mut self, session: SessionId, name: &str) {
        let users = &self.settings.users;
        let found = users.find(name.as_bytes()).filter(|user| users.get(*user).is_enabled());
        if let Some(user) = found.filter(|_| self.sessions.contains(session)) {
            self.become_user(session, user);
        }
    }

    fn become_user(&mut self, session: SessionId, user: u16) {
        self.act_as_nobody(session);
        let restricted = !self.settings.users.get(user).is_all_powerful();
        let target = &mut self.sessions[session];
        target.user = user;
        target.flags.set(Flags::AUTHENTICATED);
        target.flags.unset(Flags::RESTRICTED);
        if restricted {
            target.flags.set(Flags::RESTRICTED);
        }
    }

    /// Sets the user of a new session, or of one that sent RESET.
    pub(in crate::engine) fn become_default(&mut self, session: SessionId) {
        self.become_user(session, 0);
        if !self.settings.users.get(0).needs_no_password() {
            self.sessions[session].flags.unset(Flags::AUTHENTICATED);
        }
    }

    /// Applies new settings. Open sessions keep their user, with its new permissions. Sessions of a
    /// removed user are closed.
    pub(in crate::engine) fn take_settings(&mut self, settings: Settings) {
        let users = settings.users.in_places_of(&self.settings.users);
        let before = mem::replace(&mut self.settings, Settings { users, ..settings }).users;
        if before == self.settings.users {
            return;
        }
        let needs_no_password = self.settings.users.get(0).needs_no_password();
        let sessions: Vec<SessionId> = self.sessions.iter().map(|(session, _)| session).collect();
        for session in sessions {
            let (is_gone, restricted) = {
                let user = self.user(session);
                (user.is_nobody(), !user.is_all_powerful())
            };
            if is_gone {
                self.cut(session, CutReason::Killed);
                continue;
            }
            let target = &mut self.sessions[session];
            target.flags.unset(Flags::RESTRICTED);
            if restricted {
                target.flags.set(Flags::RESTRICTED);
            }
            if target.user == 0 && needs_no_password {
                target.flags.set(Flags::AUTHENTICATED);
            }
        }
        for session in self.forbidden_subscribers() {
            self.cut(session, CutReason::Killed);
        }
        self.leave_changed_users(&before);
    }

    /// Replaces the connections that are authenticated as a user whose rules have changed.
    fn leave_changed_users(&mut self, before: &Users) {
        let at_servers =
            |users: &Users, user: u16| users.get(user - 1).at_servers(&self.settings.product_auth);
        let has_changed = |backend: &Backend| {
            !backend.retired
                && backend.user != 0
                && at_servers(before, backend.user)
                    != at_servers(&self.settings.users, backend.user)
        };
        let changed = self.backends.iter().filter(|(_, backend)| has_changed(backend));
        let changed: Vec<BackendId> = changed.map(|(backend, _)| backend).collect();
        for backend in changed {
            // Ending one connection may have removed another.
            let Some(target) = self.backends.get(backend) else { continue };
            match target.role {
                Role::Shared => self.replace(backend, "the rules of its user have changed"),
                Role::Tracker => {
                    let Some(session) = target.lessee else { continue };
                    // Its next request waits until the earlier ones have been answered.
                    self.sessions[session].flags.set(Flags::BEHIND);
                    self.break_watch(session, |_| false);
                    self.on_other_connections(session);
                }
                // A session that watches keys on it gets a null reply to EXEC, as if the connection
                // were lost.
                Role::Dedicated => self.retire(backend),
                _ => {}
            }
        }
    }

    /// Refuses a request that the session's user may not run.
    #[cold]
    pub(in crate::engine) fn forbid(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let user = self.user(session);
        let mut denied = user.check(id, request).err();
        if id == ids::EXEC && denied.is_none() {
            // The rules may have changed since the commands were queued.
            self.queued_requests(session, |id, request| {
                denied = denied.take().or_else(|| user.check(id, request).err());
            });
        }
        let denied = denied?;
        let text = denied.error();
        Some(match id {
            ids::EXEC => self.refuse_exec(session, &text),
            _ => self.reject(session, id, &text),
        })
    }

    /// Runs ACL and its subcommands.
    pub(in crate::engine) fn acl(
        &self,
        session: SessionId,
        local: Local,
        request: &Request<'_>,
    ) -> Answer {
        let mut out = Vec::new();
        let users = &self.settings.users;
        match local {
            Local::AclWhoAmI => write::bulk(&mut out, self.user(session).name().as_bytes()),
            Local::AclUsers => {
                write::array(&mut out, users.iter().count());
                users.iter().for_each(|user| write::bulk(&mut out, user.name().as_bytes()));
            }
            Local::AclList => {
                write::array(&mut out, users.iter().count());
                users.iter().for_each(|user| write::bulk(&mut out, user.line().as_bytes()));
            }
            Local::AclGetUser => self.acl_get_user(session, request.arg(2), &mut out),
            Local::AclCat => acl_cat(request, &mut out)?,
            Local::AclGenPass => out = self.acl_gen_pass(request)?,
            _ => out = self.acl_dry_run(request)?,
        }
        Ok(out)
    }

    fn acl_get_user(&self, session: SessionId, name: &[u8], out: &mut Vec<u8>) {
        let protocol = self.sessions[session].protocol;
        let users = &self.settings.users;
        let Some(user) = users.find(name).map(|user| users.get(user)) else {
            return write::null(out, protocol);
        };
        let list = |out: &mut Vec<u8>, name: &[u8], items: &[&str]| {
            write::bulk(out, name);
            match name {
                b"flags" => write::set(out, protocol, items.len()),
                _ => write::array(out, items.len()),
            }
            items.iter().for_each(|item| write::bulk(out, item.as_bytes()));
        };
        write::map(out, protocol, 6);
        list(out, b"flags", &user.flags());
        let passwords = user.passwords();
        let passwords: Vec<&str> = passwords.iter().map(String::as_str).collect();
        list(out, b"passwords", &passwords);
        let rules: [(&[u8], String); 3] = [
            (b"commands", user.commands()),
            (b"keys", user.keys()),
            (b"channels", user.channels()),
        ];
        for (name, text) in rules {
            write::bulk(out, name);
            write::bulk(out, text.as_bytes());
        }
        list(out, b"selectors", &[]);
    }

    /// `ACL DRYRUN name command [arg ...]`
    fn acl_dry_run(&self, request: &Request<'_>) -> Answer {
        let users = &self.settings.users;
        let shown = |i: usize| String::from_utf8_lossy(request.arg(i)).into_owned();
        let user = users.find(request.arg(2));
        let user = user.ok_or_else(|| format!("ERR User '{}' not found", shown(2)))?;
        let inner = Request { bytes: request.bytes, args: &request.args[3..] };
        let id = match command::resolve(&inner) {
            Ok(id) => id,
            Err(error @ LookupError::WrongArity(_)) => {
                return Err(String::from_utf8_lossy(&error.text(&inner)).into_owned());
            }
            Err(_) => command::find_learned(inner.arg(0))
                .ok_or_else(|| format!("ERR Command '{}' not found", shown(3)))?,
        };
        match users.get(user).check(id, &inner) {
            Ok(()) => ok(),
            Err(denied) => Ok(bulk(denied.dry().as_bytes())),
        }
    }

    /// `ACL GENPASS [bits]`
    fn acl_gen_pass(&self, request: &Request<'_>) -> Answer {
        let (default, most) = GENPASS_BITS;
        let bits = match request.len() {
            2 => default,
            _ => strict_integer(request.arg(2)).ok_or(NOT_AN_INTEGER)?,
        };
        if !(1..=most).contains(&bits) {
            return Err(
                "ERR ACL GENPASS argument must be the number of bits for the output password, \
                        a positive number up to 4096"
                    .into(),
            );
        }
        let digits = (bits as usize).div_ceil(4);
        let mut random = vec![0; digits.div_ceil(2)];
        rustix::rand::getrandom(&mut random, rustix::rand::GetRandomFlags::empty())
            .map_err(|error| format!("ERR the system returned no random numbers: {error}"))?;
        let hex: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(bulk(&hex.as_bytes()[..digits]))
    }
}
