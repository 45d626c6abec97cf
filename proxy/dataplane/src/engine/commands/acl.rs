//! Users and permissions: AUTH, the check of each request, and ACL.
//!
//! Sessions of users with all permissions are never checked.

use super::local::{NO_PASSWORD, NOT_AN_INTEGER, SYNTAX, WRONG_PASSWORD, ok};
use super::logins::Failures;
use crate::clients::{CutReason, Port};
use crate::command::{self, CATEGORIES, Local, LookupError, ids};
use crate::engine::core::connections::answers::Answer;
use crate::engine::core::{Core, Event, Flags};
use crate::engine::inspect::acl_log::deny;
use crate::ids::SessionId;
use crate::resp::request::strict_integer;
use crate::resp::{Request, encode, write};
use crate::stats::UserMetrics;
use crate::users::{DEFAULT, Denied, Permissions, User, Users};
use std::mem;

/// The default and the maximum length of a password from ACL GENPASS, in bits.
const GENPASS_BITS: (i64, i64) = (256, 4096);

/// Client libraries wait and try again after this code.
const USERS_UNKNOWN: &str =
    "LOADING the proxy does not know the product's users yet: it waits for the metadata group";

/// Begins with the code of Redis's protected mode.
const DENIED: &str = "DENIED The proxy is in protected mode: its default user has no password, so it \
                      serves only clients on the loopback interface. Set session_auth in its \
                      configuration, or log in as a user with a password. If no one else can reach \
                      the proxy, set protected_mode = false and restart it.";

/// Whether protected mode lets this session in only with a password.
pub(crate) fn is_protected_from(core: &Core, session: SessionId) -> bool {
    core.sessions[session].entrance.is_remote
        && core.settings.config.protected_mode
        && core.users.get(0).needs_no_password()
}

/// The name and the password in AUTH.
pub(crate) fn credentials<'a>(request: &Request<'a>) -> Option<(&'a [u8], &'a [u8])> {
    match request.len() {
        2 => Some((DEFAULT.as_bytes(), request.arg(1))),
        3 => Some((request.arg(1), request.arg(2))),
        _ => None,
    }
}

/// Counts and logs a request that the session's user may not run. Returns its error.
#[cold]
pub(crate) fn note_denied(core: &mut Core, session: SessionId, denied: &Denied) -> String {
    let name = core.user(session).name().to_owned();
    core.user_stats(core.sessions[session].user).refusals += 1;
    deny(core, session, name.as_bytes(), denied.logged());
    denied.error()
}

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

/// What a shard keeps about users and their logins.
#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(super) failed_logins: Failures,
    pub(super) failed_tls: Failures,
    /// The requests that protected mode has refused.
    pub(super) protected: Failures,
}

impl Access {
    /// The error for a session that has not logged in: `usual`, unless that would not name the
    /// cause.
    pub(crate) fn refusal(
        &mut self,
        core: &Core,
        session: SessionId,
        usual: &'static str,
    ) -> &'static str {
        if is_protected_from(core, session) {
            self.note_protected(core, session);
            return DENIED;
        }
        let is_sentinel = core.sessions[session].entrance.port == Port::Sentinel;
        if core.central.are_known() || is_sentinel { usual } else { USERS_UNKNOWN }
    }

    pub(crate) fn auth(
        &mut self,
        core: &mut Core,
        session: SessionId,
        request: &Request<'_>,
    ) -> Answer {
        if request.len() == 2 && core.users.get(0).needs_no_password() {
            return Err(self.refusal(core, session, NO_PASSWORD).into());
        }
        let (name, password) = credentials(request).ok_or(SYNTAX)?;
        self.authenticate(core, session, name, password)
    }

    pub(super) fn authenticate(
        &mut self,
        core: &mut Core,
        session: SessionId,
        name: &[u8],
        password: &[u8],
    ) -> Answer {
        let users = &core.users;
        let found = users.find(name);
        // An unknown user takes as much computation as a known one.
        let right = users.get(found.unwrap_or(0)).lets_in(password);
        match found {
            Some(user)
                if users.get(user).needs_no_password() && is_protected_from(core, session) =>
            {
                return Err(self.refusal(core, session, DENIED).into());
            }
            Some(user) if right => become_user(core, session, user),
            _ if !core.central.are_known() => return Err(USERS_UNKNOWN.into()),
            _ => {
                found.into_iter().for_each(|user| core.user_stats(user).refusals += 1);
                deny(core, session, name, ("auth", b"AUTH"));
                self.note_failed_login(core, session);
                return Err(WRONG_PASSWORD.into());
            }
        }
        ok()
    }
}

pub(crate) fn on_client_named(core: &mut Core, session: SessionId, name: &str) {
    if !core.central.are_known() {
        // It would never be logged in, and libraries connect again.
        return core.cut(session, CutReason::Killed);
    }
    let users = &core.users;
    let found = users.find(name.as_bytes()).filter(|user| users.get(*user).is_enabled());
    if let Some(user) = found.filter(|_| core.sessions.contains(session)) {
        become_user(core, session, user);
    }
}

fn become_user(core: &mut Core, session: SessionId, user: u16) {
    let needs_checks = core.users.get(user).needs_checks();
    core.end_usage(session);
    core.sessions[session].user = user;
    core.begin_usage(session);
    core.emit(Event::UserChanged(session));
    let target = &mut core.sessions[session];
    target.flags.set(Flags::AUTHENTICATED, target.entrance.port != Port::Sentinel);
    target.flags.set(Flags::CHECKED_USER, needs_checks);
}

/// Sets the user of a new session, or of one that sent RESET.
pub(crate) fn become_default(core: &mut Core, session: SessionId) {
    become_user(core, session, 0);
    if !core.users.get(0).needs_no_password() || is_protected_from(core, session) {
        core.sessions[session].flags.remove(Flags::AUTHENTICATED);
    }
}

/// Applies the users of the settings and of the topology. Open sessions keep their user, with its
/// new permissions. Sessions of a removed user are closed. Returns whether any user has changed.
pub(crate) fn take_users(core: &mut Core) -> bool {
    let users = core.settings.users.with_central(&core.central).in_places_of(&core.users);
    let before = mem::replace(&mut core.users, users);
    if before == core.users {
        return false;
    }
    for (place, _) in before.places().filter(|(_, user)| user.is_nobody()) {
        *core.user_stats(place) = UserMetrics::default();
    }
    let needs_no_password = core.users.get(0).needs_no_password();
    for session in core.session_ids() {
        let needs_checks = core.user(session).needs_checks();
        let (user, target) = (core.user(session), &core.sessions[session]);
        // A proxy that was cut off may have accepted a login after its password had been revoked.
        let is_in_doubt = core.is_cut_off
            && target.flags.contains(Flags::AUTHENTICATED)
            && user.is_central()
            && !user.has_logins_of(before.get(target.user));
        if user.is_nobody() || is_in_doubt {
            match core.sessions[session].flags.contains(Flags::ASKS) {
                // It may have removed its own user, and gets that reply first, as in Redis.
                true => core.close_when_drained(session),
                false => core.cut(session, CutReason::Killed),
            }
            continue;
        }
        let is_open = needs_no_password && !is_protected_from(core, session);
        let target = &mut core.sessions[session];
        target.flags.set(Flags::CHECKED_USER, needs_checks);
        if target.user == 0 && is_open && target.entrance.port != Port::Sentinel {
            target.flags.insert(Flags::AUTHENTICATED);
        }
    }
    let (now, password) = (core.users.clone(), core.settings.product_auth.clone());
    let at_servers = |users: &Users, user: u16| users.get(user).at_servers(&password, false);
    core.renew_logins(|user| at_servers(&before, user) != at_servers(&now, user));
    true
}

/// Runs ACL and its subcommands.
pub(super) fn acl(core: &Core, session: SessionId, local: Local, request: &Request<'_>) -> Answer {
    let mut out = Vec::new();
    let users = &core.users;
    match local {
        Local::AclWhoAmI => write::bulk(&mut out, core.user(session).name().as_bytes()),
        Local::AclUsers => {
            write::array(&mut out, users.iter().count());
            users.iter().for_each(|user| write::bulk(&mut out, user.name().as_bytes()));
        }
        Local::AclList => {
            write::array(&mut out, users.iter().count());
            let lines = users.iter().map(|user| user.line(&hashes(core, session, user)));
            lines.for_each(|line| write::bulk(&mut out, line.as_bytes()));
        }
        Local::AclGetUser => acl_get_user(core, session, request.arg(2), &mut out),
        Local::AclCat => acl_cat(request, &mut out)?,
        Local::AclGenPass => out = acl_gen_pass(request)?,
        _ => out = acl_dry_run(core, request)?,
    }
    Ok(out)
}

fn acl_get_user(core: &Core, session: SessionId, name: &[u8], out: &mut Vec<u8>) {
    let protocol = core.sessions[session].protocol;
    let users = &core.users;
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
    let passwords = hashes(core, session, user);
    let passwords: Vec<&str> = passwords.iter().map(String::as_str).collect();
    list(out, b"passwords", &passwords);
    let fields = |out: &mut Vec<u8>, set: &Permissions| {
        for (name, text) in set.fields() {
            write::bulk(out, name.as_bytes());
            write::bulk(out, text.as_bytes());
        }
    };
    let (own, selectors) = user.permissions();
    fields(out, own);
    write::bulk(out, b"selectors");
    write::array(out, selectors.len());
    for selector in selectors {
        write::map(out, protocol, 3);
        fields(out, selector);
    }
}

/// The hashes of a user's passwords that a session may see. Those of central users are only for
/// sessions that could replace them, because the default user may need no password.
fn hashes(core: &Core, session: SessionId, user: &User) -> Vec<String> {
    let is_shown = !user.is_central() || core.user(session).may_run(ids::ACL_SETUSER);
    if is_shown { user.passwords() } else { Vec::new() }
}

/// `ACL DRYRUN name command [arg ...]`
fn acl_dry_run(core: &Core, request: &Request<'_>) -> Answer {
    let users = &core.users;
    let shown = |i: usize| String::from_utf8_lossy(request.arg(i)).into_owned();
    let user = users.find(request.arg(2));
    let user = user.ok_or_else(|| format!("ERR User '{}' not found", shown(2)))?;
    let inner = Request::new(request.bytes, &request.args[3..]);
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
        Err(denied) => Ok(encode::bulk(denied.dry().as_bytes())),
    }
}

/// `ACL GENPASS [bits]`
fn acl_gen_pass(request: &Request<'_>) -> Answer {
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
    Ok(encode::bulk(&hex.as_bytes()[..digits]))
}
