//! The Sentinel port. It monitors one master, `product_name`, which is the oldest proxy.
//!
//! That master has no replicas. Other proxies cannot pass for them, because Predis and ioredis
//! check the role of a replica. At a site that refuses writes it is down, so clients ask the next
//! Sentinel.

use super::{Modes, shown};
use crate::command::{glob_matches_exactly, ids};
use crate::engine::commands::acl::is_protected_from;
use crate::engine::core::connections::answers::Answer;
use crate::engine::core::{Call, Core, Flow};
use crate::ids::SessionId;
use crate::peers::{Endpoint, View};
use crate::resp::{Protocol, Request, encode, write};
use crate::users::DEFAULT;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use subtle::ConstantTimeEq;

/// What follows Redis's error for SENTINEL on another port.
pub(crate) const HINT: &str =
    "(for clients in Sentinel mode, set proxy_sentinel_addr and connect to that port)";

/// The most channels and patterns of a session, and the longest name. A Sentinel has about 50
/// channels, and its clients need no password.
const SUBSCRIPTIONS_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 128;

/// The subcommands of SENTINEL, each with whether it takes the name of the master.
const SUBCOMMANDS: [(&str, bool); 9] = [
    ("ckquorum", true),
    ("get-master-addr-by-name", true),
    ("help", false),
    ("master", true),
    ("masters", false),
    ("myid", false),
    ("replicas", true),
    ("sentinels", true),
    ("slaves", true),
];

/// Valkey's names for some of them.
const SYNONYMS: [(&str, &str); 3] = [
    ("get-primary-addr-by-name", "get-master-addr-by-name"),
    ("primaries", "masters"),
    ("primary", "master"),
];

/// A session of the Sentinel port.
#[derive(Debug, Default)]
pub(super) struct Watcher {
    /// The user that it has logged in as.
    user: Option<String>,
    /// Its channels, and its patterns.
    names: [BTreeSet<Vec<u8>>; 2],
}

impl Watcher {
    fn count(&self) -> usize {
        self.names.iter().map(BTreeSet::len).sum()
    }
}

/// An address as events have it.
fn words(at: &Endpoint) -> String {
    format!("{} {}", at.host, at.port)
}

/// Whether the master must not be offered to clients.
fn is_down(core: &Core) -> bool {
    core.routes.topology.rules.appears_as_replica()
}

/// Whether a request is SENTINEL, which the table of commands does not have.
pub(crate) fn is_sentinel(request: &Request<'_>) -> bool {
    request.arg(0).eq_ignore_ascii_case(b"sentinel")
}

/// Whether a real Sentinel has a command of the table.
pub(crate) fn is_known_to_sentinels(name: &str) -> bool {
    let container = name.split_once('|').map_or(name, |(container, _)| container);
    ["acl", "client", "command", "publish", "shutdown"].contains(&container)
}

impl Modes {
    /// Checks a password. Returns whether it is right.
    pub(crate) fn log_in(
        &mut self,
        core: &Core,
        session: SessionId,
        login: (&[u8], &[u8]),
    ) -> bool {
        let (name, password) = login;
        let (users, own) = (&core.users, core.settings.config.proxy_sentinel_auth.expose());
        let is_own = !own.is_empty()
            && name == DEFAULT.as_bytes()
            && bool::from(Sha256::digest(password).ct_eq(&Sha256::digest(own)));
        // A user without a password must not open a port that has one.
        let is_open = own.is_empty() && !is_protected_from(core, session);
        let is_of_user = users
            .find(name)
            .map(|user| users.get(user))
            .is_some_and(|user| user.lets_in(password) && (is_open || !user.needs_no_password()));
        if is_own || is_of_user {
            self.watchers.entry(session).or_default().user = Some(shown(name));
        }
        is_own || is_of_user
    }

    /// The sessions of the Sentinel port whose user has been removed.
    pub(crate) fn of_removed_users(&self, core: &Core) -> Vec<SessionId> {
        let is_removed = |name: &String| core.users.find(name.as_bytes()).is_none();
        let removed =
            self.watchers.iter().filter(|(_, it)| it.user.as_ref().is_some_and(is_removed));
        removed.map(|(session, _)| *session).collect()
    }

    /// Whether a session of the Sentinel port may run its commands.
    pub(crate) fn is_logged_in(&self, core: &Core, session: SessionId) -> bool {
        core.settings.config.proxy_sentinel_auth.is_empty() && !is_protected_from(core, session)
            || self.watchers.get(&session).is_some_and(|watcher| watcher.user.is_some())
    }

    /// The user of a session of the Sentinel port.
    pub(crate) fn user_of(&self, session: SessionId) -> &str {
        self.watchers.get(&session).and_then(|watcher| watcher.user.as_deref()).unwrap_or(DEFAULT)
    }

    /// How many channels, patterns and shard channels a session of the Sentinel port has.
    pub(crate) fn subscriptions(&self, session: SessionId) -> [usize; 3] {
        let names = self.watchers.get(&session).map(|watcher| &watcher.names);
        names.map_or([0; 3], |[channels, patterns]| [channels.len(), patterns.len(), 0])
    }

    /// Runs SUBSCRIBE, PSUBSCRIBE, UNSUBSCRIBE or PUNSUBSCRIBE.
    pub(crate) fn watch(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let kind = usize::from(matches!(id, ids::PSUBSCRIBE | ids::PUNSUBSCRIBE));
        let adds = matches!(id, ids::SUBSCRIBE | ids::PSUBSCRIBE);
        let watcher = self.watchers.entry(session).or_default();
        let mut names: Vec<Vec<u8>> = (1..request.len()).map(|i| request.arg(i).to_vec()).collect();
        let is_long = names.iter().any(|name| name.len() > NAME_BYTES_MAX);
        if adds && (is_long || watcher.count() + names.len() > SUBSCRIPTIONS_MAX) {
            let text = format!(
                "ERR a client of the Sentinel port may have {SUBSCRIPTIONS_MAX} subscriptions, \
                 with names of at most {NAME_BYTES_MAX} bytes"
            );
            return core.reject(session, id, &text);
        }
        if names.is_empty() {
            names.extend(watcher.names[kind].iter().cloned());
        }
        let (protocol, mut out) = (core.sessions[session].protocol, Vec::new());
        let mut confirm = |name: Option<&[u8]>, count: usize| {
            write::push(&mut out, protocol, 3);
            write::bulk(&mut out, id.command().name.as_bytes());
            out.extend(name.map_or_else(|| encode::null(protocol), encode::bulk));
            write::integer(&mut out, count as i64);
        };
        if names.is_empty() {
            confirm(None, watcher.count());
        }
        for name in names {
            match adds {
                true => watcher.names[kind].insert(name.clone()),
                false => watcher.names[kind].remove(&name),
            };
            confirm(Some(&name), watcher.count());
        }
        core.sessions[session].set_subscribed(watcher.count() > 0);
        core.answer(session, id, Ok(out))
    }

    /// Publishes the events by which clients learn of another master, or of another Sentinel.
    pub(super) fn publish_changes(&self, core: &mut Core, old: &View) {
        let (Some(before), Some(now)) = (&old.master, &self.view.master) else { return };
        let name = core.settings.config.product_name.clone();
        if before != now {
            self.publish_switch(core, before, now);
        }
        for new in self.view.sentinels.iter().filter(|one| !old.sentinels.contains(one)) {
            let text = format!("sentinel {} {} @ {name} {}", new.id(), words(new), words(now));
            self.publish(core, "+sentinel", &text);
        }
    }

    /// Publishes that this site has begun or ceased to take writes.
    pub(crate) fn publish_role(&self, core: &mut Core) {
        if let Some(master) = &self.view.master {
            self.publish_switch(core, master, master);
        }
    }

    fn publish_switch(&self, core: &mut Core, before: &Endpoint, now: &Endpoint) {
        let (name, before) = (core.settings.config.product_name.clone(), words(before));
        // node-redis does not listen for the second event.
        self.publish(core, "+sdown", &format!("master {name} {before}"));
        if !is_down(core) {
            self.publish(core, "+switch-master", &format!("{name} {before} {}", words(now)));
        }
    }

    fn publish(&self, core: &mut Core, channel: &str, text: &str) {
        let (channel, text) = (channel.as_bytes(), text.as_bytes());
        for (session, Watcher { names: [channels, patterns], .. }) in &self.watchers {
            let mut send = |parts: &[&[u8]]| {
                let mut out = Vec::new();
                write::push(&mut out, core.sessions[*session].protocol, parts.len());
                parts.iter().for_each(|part| write::bulk(&mut out, part));
                core.push_to_session(*session, &out);
            };
            if channels.contains(channel) {
                send(&[b"message", channel, text]);
            }
            for pattern in patterns.iter().filter(|one| glob_matches_exactly(one, channel)) {
                send(&[b"pmessage", pattern, channel, text]);
            }
        }
    }
}

/// The reply to SENTINEL.
pub(crate) fn sentinel(
    core: &Core,
    view: &View,
    protocol: Protocol,
    request: &Request<'_>,
) -> Answer {
    let wrong_arity = |name: &str| format!("ERR wrong number of arguments for '{name}' command");
    let (Some(me), Some(master)) = (&view.sentinel, &view.master) else {
        return Err("ERR this proxy has no address to name: see proxy_addr".into());
    };
    if request.len() < 2 {
        return Err(wrong_arity("sentinel"));
    }
    let asked = shown(request.arg(1)).to_ascii_lowercase();
    let meant = SYNONYMS.iter().find(|it| it.0 == asked).map_or(&*asked, |it| it.1);
    let Some(&(subcommand, is_of_master)) = SUBCOMMANDS.iter().find(|it| it.0 == meant) else {
        return Err(format!(
            "ERR unknown subcommand '{}'. Try SENTINEL HELP.",
            shown(request.arg(1))
        ));
    };
    if request.len() != 2 + usize::from(is_of_master) {
        return Err(wrong_arity(&format!("sentinel|{asked}")));
    }
    let (name, mut out) = (&core.settings.config.product_name, Vec::new());
    let is_unknown = is_of_master && request.arg(2) != name.as_bytes();
    let others = view.sentinels.len();
    match subcommand {
        "get-master-addr-by-name" if is_unknown || is_down(core) => {
            write::null_array(&mut out, protocol)
        }
        _ if is_unknown => return Err("ERR No such master with that name".into()),
        "get-master-addr-by-name" => {
            write::request(&mut out, &[master.host.as_bytes(), master.port.to_string().as_bytes()]);
        }
        "master" | "masters" => {
            if !is_of_master {
                write::array(&mut out, 1);
            }
            let others = others.to_string();
            let (flags, role) = match is_down(core) {
                true => ("s_down,o_down,master", "slave"),
                false => ("master", "master"),
            };
            let more = [
                ("info-refresh", "0"),
                ("role-reported", role),
                ("role-reported-time", "0"),
                ("config-epoch", "0"),
                ("num-slaves", "0"),
                ("num-other-sentinels", &others),
                ("quorum", "1"),
                ("failover-timeout", "0"),
                ("parallel-syncs", "1"),
            ];
            instance(&mut out, protocol, (name, master, flags), &more);
        }
        "sentinels" => {
            write::array(&mut out, others);
            let more =
                [("last-hello-message", "0"), ("voted-leader", "?"), ("voted-leader-epoch", "0")];
            for other in &view.sentinels {
                instance(&mut out, protocol, (&other.id(), other, "sentinel"), &more);
            }
        }
        "replicas" | "slaves" => write::array(&mut out, 0),
        "myid" => write::bulk(&mut out, me.id().as_bytes()),
        "ckquorum" => {
            let usable = others + 1;
            let text = "usable Sentinels. Quorum and failover authorization can be reached";
            write::simple(&mut out, &format!("OK {usable} {text}"));
        }
        _ => {
            write::array(&mut out, SUBCOMMANDS.len() + 1);
            write::simple(&mut out, "SENTINEL <subcommand> [<arg>]. Subcommands are:");
            for (name, is_of_master) in SUBCOMMANDS {
                let argument = if is_of_master { " <master-name>" } else { "" };
                write::simple(&mut out, &format!("{}{argument}", name.to_ascii_uppercase()));
            }
        }
    }
    Ok(out)
}

/// Appends the description of a master or a Sentinel, with all fields that a Sentinel has. Clients
/// need them, but no timings are measured here.
fn instance(
    out: &mut Vec<u8>,
    protocol: Protocol,
    (name, at, flags): (&str, &Endpoint, &str),
    more: &[(&str, &str)],
) {
    let fields = [
        ("name", name),
        ("ip", &at.host),
        ("port", &at.port.to_string()),
        ("runid", &at.id()),
        ("flags", flags),
        ("link-pending-commands", "0"),
        ("link-refcount", "1"),
        ("last-ping-sent", "0"),
        ("last-ok-ping-reply", "0"),
        ("last-ping-reply", "0"),
        ("down-after-milliseconds", "0"),
    ];
    write::map(out, protocol, fields.len() + more.len());
    for (key, value) in fields.iter().chain(more) {
        write::bulk(out, key.as_bytes());
        write::bulk(out, value.as_bytes());
    }
}

/// The reply to ROLE.
pub(crate) fn role(core: &Core) -> Vec<u8> {
    let mut out = Vec::new();
    write::array(&mut out, 2);
    write::bulk(&mut out, b"sentinel");
    write::request(&mut out, &[core.settings.config.product_name.as_bytes()]);
    out
}

/// The reply to INFO. It has two sections, because the client may have given no password.
pub(crate) fn info(
    core: &Core,
    view: &View,
    version: &str,
    protocol: Protocol,
    request: &Request<'_>,
) -> Vec<u8> {
    let is_wanted = |section: &str| {
        let names = [section, "all", "default", "everything"];
        let is_named =
            |i| names.iter().any(|name| request.arg(i).eq_ignore_ascii_case(name.as_bytes()));
        request.len() == 1 || (1..request.len()).any(is_named)
    };
    let (config, mut sections) = (&core.settings.config, Vec::new());
    if let Some(me) = view.sentinel.as_ref().filter(|_| is_wanted("server")) {
        sections.push(format!(
            "# Server\r\nredis_version:{}\r\nredis_mode:sentinel\r\nrun_id:{}\r\ntcp_port:{}\r\n",
            version,
            me.id(),
            me.port
        ));
    }
    if let Some(master) = view.master.as_ref().filter(|_| is_wanted("sentinel")) {
        sections.push(format!(
            "# Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:0\r\n\
             master0:name={},status={},address={master},slaves=0,sentinels={}\r\n",
            config.product_name,
            if is_down(core) { "odown" } else { "ok" },
            view.sentinels.len() + 1
        ));
    }
    let mut out = Vec::new();
    write::verbatim(&mut out, protocol, sections.join("\r\n").as_bytes());
    out
}
