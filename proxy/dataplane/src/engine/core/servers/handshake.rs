//! The handshake with a server: AUTH, HELLO, CLIENT INFO, CLIENT SETNAME, INFO, ACL USERS, GET of
//! the fence and SELECT, followed by the requests of [`super::user`].
//!
//! The connection's name tells the leader of the metadata group which proxy it belongs to and how
//! old the proxy's topology was. The fence lets the leader shut out a proxy that it cannot reach.
//! The leader writes an epoch to every master and kills the proxy's connections there. It can then
//! rely on the proxy not sending anything until the proxy has that epoch's topology.
//!
//! For this to work, the fence must be read after the name was set. A connection that was not
//! killed by its name then reads the fence that was written before the kill. A connection is used
//! only if the fence is not newer than the topology that its requests were routed by.
//!
//! A server may evict or flush the fence's key. So the fence has a copy among the server's users,
//! see [`codis_conventions::copies`]. Without ACL, the key is all there is.
//!
//! INFO has the server's run id. That of a guarded group's master must match the one stored with
//! the fence, see [`codis_conventions::fence`]. A restarted master may have less data than its
//! replicas, so it serves no requests until the leader has compared them. It has also lost its
//! fence, and may have been replaced since this proxy's topology. So the master of another group
//! needs that admission too, unless the topology names its process. A run id that was accepted once
//! stays accepted, because the fence may be flushed.
//!
//! A server whose data belongs to another group is not used: the address may have been given to
//! another machine. A host name may lead to any process, so it must be the one that the topology
//! names, unless there is no leader. At a standby, it must always be that one: no other is known to
//! have the primary's data.
//!
//! A server that runs a script refuses most of this. The connection on which scripts are killed
//! only sends AUTH, which is always accepted.

use crate::engine::core::connections::backend::{Greeted, Handshake, Refusal};
use crate::engine::core::{Backend, Core, Event, Role, State};
use crate::ids::BackendId;
use crate::resp::request::strict_integer;
use crate::resp::{Protocol, write};
use crate::topology::{Access, Process};
use codis_conventions::copies::FenceCopy;
use codis_conventions::fence::{self, Fence};
use codis_conventions::reserved::{FENCE_KEY, PREFIX};
use codis_conventions::server_errors::Condition;
use codis_conventions::text::without_arguments;
use codis_conventions::{connection, info};
use codis_service::names::is_name;
use std::sync::Arc;

/// How the error begins when a server's fence refuses a connection.
const FENCED: &str = "the server's fence is at epoch";

/// How large an incomplete reply to one of the proxy's own requests may be.
pub(crate) const REPLY_BYTES_MAX: usize = 64 * 1024;

/// The value of a server's fence, from the reply to GET. `None` for an unrelated error.
fn fence_value(reply: &[u8]) -> Option<&str> {
    // A client's script can write anything there.
    if reply == b"_\r\n" || reply == b"$-1\r\n" || reply.starts_with(b"-WRONGTYPE") {
        return Some("");
    }
    let bulk = reply.strip_prefix(b"$")?.strip_suffix(b"\r\n")?;
    let start = memchr::memchr(b'\n', bulk)? + 1;
    Some(std::str::from_utf8(&bulk[start..]).unwrap_or_default())
}

/// Writes the handshake's requests and returns how many replies to expect.
fn greet(
    target: &mut Backend,
    (user, auth): (&[u8], &[u8]),
    name: &[u8],
    (asks_run, asks_users): (bool, bool),
) -> u8 {
    let mut count = 0;
    let greeting = &mut target.handshake.greeting;
    greeting.clear();
    if !auth.is_empty() || !user.is_empty() {
        match user {
            [] => write::request(greeting, &[b"AUTH", auth]),
            user => write::request(greeting, &[b"AUTH", user, auth]),
        }
        count += 1;
    }
    if target.role == Role::Controller {
        return count;
    }
    if target.protocol == Protocol::Resp3 {
        write::request(greeting, &[b"HELLO", b"3"]);
        count += 1;
    }
    write::request(greeting, &[b"CLIENT", b"INFO"]);
    write::request(greeting, &[b"CLIENT", b"SETNAME", name]);
    count += 2;
    if asks_run {
        write::request(greeting, &[b"INFO", b"server"]);
        count += 1;
    }
    if asks_users {
        write::request(greeting, &[b"ACL", b"USERS"]);
        count += 1;
    }
    // Before SELECT: the fence is in database 0.
    write::request(greeting, &[b"GET", FENCE_KEY.as_bytes()]);
    count += 1;
    if target.database != 0 {
        let database = target.database.to_string();
        write::request(greeting, &[b"SELECT", database.as_bytes()]);
        count += 1;
    }
    if asks_id(target.role) {
        write::request(greeting, &[b"CLIENT", b"ID"]);
        count += 1;
    }
    if includes_tracking(target.role) {
        greeting.extend_from_slice(&target.handshake.tracking);
        count += 1;
    }
    if target.no_touch {
        write::request(greeting, &[b"CLIENT", b"NO-TOUCH", b"ON"]);
        count += 1;
    }
    count
}

/// Whether the server's client id of the connection is needed.
fn asks_id(role: Role) -> bool {
    matches!(role, Role::Dedicated | Role::Receiver)
}

/// Whether the handshake includes tracking commands.
fn includes_tracking(role: Role) -> bool {
    matches!(role, Role::Tracker | Role::Lookout)
}

/// How many replies are missing when the one about the fence is next; 0 if it is not asked for.
fn fence_place(target: &Backend) -> u8 {
    if target.role == Role::Controller {
        return 0;
    }
    let asks_more = asks_id(target.role) || includes_tracking(target.role);
    1 + u8::from(target.database != 0) + u8::from(asks_more) + u8::from(target.no_touch)
}

/// The run id in a server's reply to INFO; empty if it is not included.
fn run_of(reply: &[u8]) -> &str {
    info::field(str::from_utf8(reply).unwrap_or_default(), "run_id").unwrap_or_default()
}

/// The copy of the fence in a server's reply to ACL USERS. An error has none.
fn fence_copy(reply: &[u8], run: &str) -> FenceCopy {
    let lines = reply.split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok());
    let users = lines.filter(|line| line.starts_with(PREFIX)).map(str::trim_end);
    FenceCopy::of(users, run)
}

/// Shortens an incomplete reply to ACL USERS to the reserved users, if that is what `backend` waits
/// for. A server may have any number of others.
pub(crate) fn drop_other_users(backend: &mut Backend) {
    let is_next = backend.state == State::Handshake(backend.handshake.greeted.fence + 1);
    if backend.handshake.greeted.users && is_next && backend.reply.partial.len() > REPLY_BYTES_MAX {
        let lines = backend.reply.partial.split_inclusive(|byte| *byte == b'\n');
        let is_kept = |line: &&[u8]| line.starts_with(PREFIX.as_bytes()) || !line.ends_with(b"\n");
        // The reply must not seem to be empty.
        let kept = [&b"*\r\n"[..]].into_iter().chain(lines.filter(is_kept));
        backend.reply.partial = kept.flatten().copied().collect();
    }
}

/// Whether a server's reply to `HELLO 3` means that it does not support RESP3: it is older than
/// 6.0, or HELLO is renamed.
fn knows_no_resp3(reply: &[u8]) -> bool {
    Condition::of_reply(reply) == Some(Condition::UnknownCommand) || reply.starts_with(b"-NOPROTO")
}

/// Whether a server's reply means that the command is unknown or not permitted.
fn is_unavailable(reply: &[u8]) -> bool {
    matches!(Condition::of_reply(reply), Some(Condition::UnknownCommand | Condition::NoPermission))
}

/// Whether a server closes the connection after this error, instead of repeating it.
fn ends_connection(reply: &[u8]) -> bool {
    reply.starts_with(b"-DENIED ") || Condition::of_reply(reply) == Some(Condition::TooManyClients)
}

/// The connection's client id, from the reply to CLIENT ID.
fn client_id(reply: &[u8]) -> Option<i64> {
    strict_integer(reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?)
}

/// The reason for a failed handshake, from the error reply.
pub(super) fn refusal(reply: &[u8]) -> String {
    let text = String::from_utf8_lossy(reply);
    let hint = match Condition::of_reply(reply) {
        Some(Condition::Password) => " (see product_auth)",
        _ => "",
    };
    format!(
        "the server refused the handshake: -{}{hint}",
        without_arguments(text.trim_end().trim_start_matches('-'))
    )
}

impl Core {
    pub(crate) fn on_backend_open(&mut self, backend: BackendId) {
        let auth = self.settings.product_auth.as_bytes();
        let topology = &self.routes.topology;
        let name = connection::name(&self.settings.bearer, topology.epoch);
        let Some(target) = self.backends.get_mut(backend) else { return };
        if target.state != State::Connecting {
            return;
        }
        let asks_run = target.role != Role::Controller;
        let group = topology.groups.iter().find(|it| it.master == target.address);
        let guarded = group.is_some_and(|it| it.guarded);
        let is_standby = topology.rules.access == Access::Standby;
        let is_checked = is_standby || !self.is_cut_off && is_name(&target.address);
        let tenure = group.map(|it| it.tenure).unwrap_or_default();
        let expected = tenure.process.filter(|_| is_checked);
        let asks_users = self.settings.follows_group && target.role != Role::Controller;
        let login = (self.settings.config.backend_user.as_bytes(), auth);
        let missing = greet(target, login, name.as_bytes(), (asks_run, asks_users));
        target.handshake.greeted_run = Box::default();
        let to_hello = missing - u8::from(!auth.is_empty() || !login.0.is_empty());
        // The purpose of the connection may change while the replies arrive.
        target.handshake.greeted = Greeted {
            fence: fence_place(target),
            run: asks_run,
            guarded,
            expected,
            tenure,
            heard_us: target.times.heard_us,
            users: asks_users,
            copy: FenceCopy::default(),
            hello: if target.protocol == Protocol::Resp3 { to_hello } else { 0 },
            no_touch: target.no_touch,
            id: if asks_id(target.role) { 1 + u8::from(target.no_touch) } else { 0 },
        };
        target.handshake.login = None;
        target.state = State::Handshake(missing);
        target.times.begun_us = self.now_us;
        if missing == 0 {
            return self.on_ready(backend);
        }
        self.mark_dirty(backend);
    }

    /// Handles one reply to the handshake.
    pub(crate) fn on_handshake_reply(&mut self, backend: BackendId, missing: u8, bytes: &[u8]) {
        let target = &mut self.backends[backend];
        let mut reply = std::mem::take(&mut target.reply.partial);
        reply.extend_from_slice(bytes);
        let Handshake { login, greeting, .. } = &mut target.handshake;
        match login.as_mut().map(|login| login.take(&reply, greeting)) {
            Some(Ok(true)) => return self.on_ready(backend),
            Some(Ok(false)) => return self.mark_dirty(backend),
            Some(Err(error)) => return self.on_login_failed(backend, error),
            None => {}
        }
        // The place of the reply before those about the fence.
        let before = target.handshake.greeted.fence + 1 + u8::from(target.handshake.greeted.users);
        let passed = if missing == target.handshake.greeted.fence {
            match fence_value(&reply) {
                Some(value) => self.pass_fence(backend, value),
                None => Err(refusal(&reply)),
            }
        } else if target.handshake.greeted.users && missing == target.handshake.greeted.fence + 1 {
            target.handshake.greeted.copy = fence_copy(&reply, &target.handshake.greeted_run);
            // Without ACL, the key decides. An error that passes may hide a copy.
            if Refusal::of(&reply).is_some() { Err(refusal(&reply)) } else { Ok(()) }
        } else if target.handshake.greeted.run && missing == before {
            target.handshake.greeted_run = run_of(&reply).into();
            if Refusal::of(&reply).is_some() { Err(refusal(&reply)) } else { Ok(()) }
        } else if missing == before + u8::from(target.handshake.greeted.run)
            && is_unavailable(&reply)
        {
            // The name is for the metadata group, whose leader kills connections by name.
            match self.settings.follows_group {
                false => Ok(()),
                true => Err(format!(
                    "{}: the command is renamed or forbidden there, but the metadata group needs \
                     it to shut out proxies: remove `rename-command CLIENT` from the server's \
                     configuration",
                    refusal(&reply)
                )),
            }
        } else if target.handshake.greeted.fence > 0
            && missing == before + 1 + u8::from(target.handshake.greeted.run)
            && !ends_connection(&reply)
        {
            // An error that matters is repeated for the next request.
            self.on_identity(backend, &reply);
            Ok(())
        } else if missing == target.handshake.greeted.hello && knows_no_resp3(&reply) {
            if !std::mem::replace(&mut target.resp2_only, true) {
                let backend = &target.address;
                tracing::info!(shard = self.shard, %backend, "a server does not speak RESP3: \
                    clients use RESP2");
            }
            Err("the server does not speak RESP3: connect again, and use HELLO 2".to_owned())
        } else if matches!(reply[0], b'+' | b'%')
            || (missing == 1 && target.handshake.greeted.no_touch)
        {
            // Servers before 7.2 do not support CLIENT NO-TOUCH. The connection works without it.
            Ok(())
        } else if let Some(id) = client_id(&reply) {
            target.client_id = id;
            Ok(())
        } else if missing == target.handshake.greeted.id && reply.starts_with(b"-ERR") {
            // Servers before 5.0 do not support CLIENT ID. They cannot unblock the connection
            // either.
            Ok(())
        } else {
            Err(refusal(&reply))
        };
        match passed {
            Err(reason) => self.fail_handshake(backend, &reply, &reason),
            Ok(()) if missing > 1 => {
                self.backends[backend].state = State::Handshake(missing - 1);
            }
            Ok(()) if self.backends[backend].user != 0 => self.become_server_user(backend),
            Ok(()) => self.on_ready(backend),
        }
    }

    /// Gives up a connection because of this reply to its handshake.
    pub(super) fn fail_handshake(&mut self, backend: BackendId, reply: &[u8], reason: &str) {
        let refusal = Refusal::of(reply);
        if refusal.as_ref().is_some_and(|refusal| refusal.is_busy) {
            self.busy_us = Some(self.now_us);
        }
        let condition = Condition::of_reply(reply);
        self.note_refused_connection(backend, condition);
        if condition == Some(Condition::Loading) {
            self.note_no_service(backend);
        }
        let handshake = &mut self.backends[backend].handshake;
        handshake.is_refused = reply.starts_with(b"-") && condition != Some(Condition::Loading);
        handshake.refusal = refusal;
        self.fail_backend(backend, reason);
    }

    /// Checks the server's fence. Returns an error if this proxy may not use the connection.
    fn pass_fence(&mut self, backend: BackendId, value: &str) -> Result<(), String> {
        let address = Arc::clone(&self.backends[backend].address);
        let secret = fence::secret_of(&self.settings.product_auth);
        let plain = || Fence::parse_plain(value).filter(|_| self.routes.topology.has_plain_fences);
        let known = Fence::parse(FENCE_KEY, value, &secret).or_else(plain);
        let Handshake { greeted, greeted_run, .. } = &self.backends[backend].handshake;
        let present = greeted_run.clone();
        let Fence { epoch: fence, run, group } = greeted.copy.with_key(known, &present);
        let own = self.backends[backend].group;
        if self.settings.follows_group && ![0, own].contains(&group) {
            self.note_no_service(backend);
            return Err(format!(
                "the address leads to a server of group {group}, but belongs to group {own}: \
                 correct the host name, or remove the address from group {own}"
            ));
        }
        let epoch = self.routes.topology.epoch;
        if fence > epoch {
            self.backends[backend].fenced = fence;
            self.emit(Event::FencedOut(address));
            return Err(if self.settings.follows_group {
                format!(
                    "{FENCED} {fence}, this proxy has the topology of epoch {epoch}: \
                     waiting for a newer topology"
                )
            } else {
                format!(
                    "{FENCED} {fence}, so it belongs to a metadata group, and this proxy follows \
                     none: set meta_addr, or delete the reserved key {FENCE_KEY} on the server if \
                     the group no longer exists"
                )
            });
        }
        self.emit(Event::FencePassed(address));
        // Requests that waited for the connection may have been routed by an older topology.
        let routed_by = self.routed_by(backend);
        if fence > routed_by {
            self.backends[backend].fenced = fence;
            return Err(format!(
                "{FENCED} {fence}, the request was routed by the topology of \
                 epoch {routed_by}"
            ));
        }
        self.pass_run(backend, run, group).inspect_err(|_| self.note_no_service(backend))
    }

    /// The replies of another process, or of one that loads its data, count as silence.
    fn note_no_service(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        target.times.heard_us = target.handshake.greeted.heard_us;
    }

    /// Checks the run id of a master, whose fence has admitted the run `beside` for `group`.
    /// Returns an error if the master may not be used in its present run.
    fn pass_run(&mut self, backend: BackendId, beside: &str, group: u32) -> Result<(), String> {
        let target = &self.backends[backend];
        let Handshake { greeted, greeted_run: run, .. } = &target.handshake;
        let is_unknown = greeted.tenure.checks_run && greeted.tenure.process != Process::of(run);
        let needs_admission = greeted.guarded || is_unknown;
        // A server that does not report its run id has none stored with its fence either.
        if !needs_admission && greeted.expected.is_none() || run.is_empty() {
            return Ok(());
        }
        if greeted.expected.is_some_and(|expected| Process::of(run) != Some(expected)) {
            return Err("the server was restarted, or its name leads to another one: it is not \
                        used until the metadata group has checked it"
                .to_owned());
        }
        // The servers of a standby have no marks.
        if self.routes.topology.rules.has_replicas_as_masters() && !greeted.guarded {
            return Ok(());
        }
        let mut is_right = **run == *beside || !needs_admission && group == target.group;
        // A retired connection has no server.
        if !target.retired {
            let known = &mut self.routes.servers[usize::from(target.server)].health.run;
            if is_right {
                known.clone_from(run);
            }
            is_right = known == run;
        }
        if is_right {
            return Ok(());
        }
        let hint = if self.is_cut_off { ", and this proxy reaches no leader" } else { "" };
        Err(format!(
            "the server was restarted: it is not used until the leader of the metadata group has \
             checked its data{hint}"
        ))
    }

    /// Completes a successful handshake.
    pub(super) fn on_ready(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        target.state = State::Ready;
        // A controller's handshake does not prove that the server responds: without a password, it
        // has no requests.
        let is_proof = target.role != Role::Controller;
        if is_proof && target.attempts > 0 {
            tracing::info!(
                shard = self.shard,
                backend = %target.address,
                group = target.group,
                database = target.database,
                attempts = target.attempts,
                "a server is back"
            );
            self.emit(Event::ServerBack);
        }
        if is_proof {
            self.note_process(backend);
            self.end_outage(backend, None);
        }
        let target = &mut self.backends[backend];
        target.attempts = 0;
        target.resp2_only = false;
        target.round_trip_us =
            u32::try_from(self.now_us - target.times.since_us).unwrap_or(u32::MAX);
        target.times.since_us = self.now_us;
        target.times.pinged_us = self.now_us;
        target.last_error.clear();
        (target.refusal, target.was_fenced, target.is_refused) = (None, false, false);
        target.counters.connects += 1;
        if is_proof {
            self.note_answer(backend);
        }
        self.kill_abandoned(backend);
        self.mark_dirty(backend);
        self.wake_waiters(backend);
        self.backend_timer(backend);
        self.emit(Event::Ready(backend));
        self.close_if_retired(backend);
    }

    /// Whether a backend is down because of a fence that the topology has now reached.
    pub(super) fn has_reached_fence(&self, backend: BackendId) -> bool {
        let fenced = self.backends[backend].fenced;
        fenced != 0 && fenced <= self.routes.topology.epoch
    }

    /// Connects immediately to the servers that required a newer topology.
    pub(crate) fn connect_fenced(&mut self) {
        let down = self.backends.iter().filter(|(_, target)| target.state == State::Down);
        let down: Vec<BackendId> = down.map(|(backend, _)| backend).collect();
        for backend in down {
            if self.has_reached_fence(backend) {
                self.connect(backend);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_run_id_of_a_master_is_read_from_its_info() {
        let info = b"$50\r\n# Server\r\nredis_version:7.0.15\r\nrun_id:1f\r\ntcp_port:1\r\n\r\n";
        assert_eq!(run_of(info), "1f");
        assert_eq!(run_of(b"-NOPERM no\r\n"), "");
    }

    #[test]
    fn the_value_of_a_fence_is_a_string_or_nil() {
        for (reply, value) in [
            (&b"$-1\r\n"[..], Some("")),
            (b"_\r\n", Some("")),
            (b"$6\r\n7:1a2b\r\n", Some("7:1a2b")),
            (b"$1\r\n\xff\r\n", Some("")),
            (b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n", Some("")),
            (b"-LOADING Redis is loading the dataset in memory\r\n", None),
            (b"+OK\r\n", None),
        ] {
            assert_eq!(fence_value(reply), value, "{}", reply.escape_ascii());
        }
    }
}
