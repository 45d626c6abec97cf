//! `CONFIG GET`, `CONFIG SET` and `CONFIG REWRITE`: the proxy's settings under their own names, and
//! those that Redis has too, with the names and units of Redis. Other names are passed to
//! [`server_settings`].

use super::super::state::State;
use super::server_settings::{self, Shown};
use super::{Refusal, is, reply, text};
use crate::descriptors;
use codis_dataplane::command::{glob_matches, ids};
use codis_dataplane::config::{ByteSize, FILE_ONLY, MemoryLimit, Period, ProxyConfig, SetError};
use codis_dataplane::resp::{Protocol, write};
use codis_service::config::{Change::Live, Class};
use codis_service::tls::TlsError;
use std::collections::HashSet;

/// A setting under Redis's name.
struct Alias {
    /// Redis's name.
    name: &'static str,
    /// Its value in Redis's units.
    get: fn(&ProxyConfig) -> String,
    /// How it is set; `None` if it is fixed.
    set: Option<Set>,
}

/// The proxy's key for a Redis setting, and the conversion from Redis's units.
type Set = (&'static str, fn(&str) -> String);

const fn alias(
    name: &'static str,
    get: fn(&ProxyConfig) -> String,
    key: &'static str,
    written: fn(&str) -> String,
) -> Alias {
    Alias { name, get, set: Some((key, written)) }
}

const fn fixed(name: &'static str, get: fn(&ProxyConfig) -> String) -> Alias {
    Alias { name, get, set: None }
}

/// The Redis settings that concern the connections of clients. They hide those of the servers.
static ALIASES: &[Alias] = &[
    fixed("bind", |config| host(&config.proxy_addr).to_owned()),
    alias(
        "client-query-buffer-limit",
        |c| bytes(c.session_input_max),
        "session_input_max",
        as_it_is,
    ),
    fixed("cluster-enabled", |_| "no".into()),
    fixed("databases", |config| config.backend_number_databases.to_string()),
    alias("maxclients", |c| c.proxy_max_clients.to_string(), "proxy_max_clients", as_it_is),
    alias(
        "maxmemory-clients",
        |c| match c.maxmemory_clients {
            MemoryLimit::Bytes(size) => bytes(size),
            percent => percent.to_string(),
        },
        "maxmemory_clients",
        as_it_is,
    ),
    fixed("port", |config| port(&config.proxy_addr).to_owned()),
    fixed("protected-mode", |c| if c.protected_mode { "yes" } else { "no" }.into()),
    alias("proto-max-bulk-len", |c| bytes(c.proto_max_bulk), "proto_max_bulk", as_it_is),
    alias("shutdown-timeout", |c| seconds(c.shutdown_timeout), "shutdown_timeout", as_seconds),
    alias(
        "slowlog-log-slower-than",
        |c| c.slowlog_log_slower_than.0.map_or("-1".into(), |slow| slow.as_micros().to_string()),
        "slowlog_log_slower_than",
        as_it_is,
    ),
    alias("slowlog-max-len", |c| c.slowlog_max_len.to_string(), "slowlog_max_len", as_it_is),
    alias(
        "tcp-keepalive",
        |c| seconds(c.session_keepalive_period),
        "session_keepalive_period",
        as_seconds,
    ),
    alias("timeout", |c| seconds(c.session_recv_timeout), "session_recv_timeout", as_seconds),
];

/// Sizes and counts: the proxy accepts the same text as Redis.
fn as_it_is(value: &str) -> String {
    value.to_owned()
}

/// Times that Redis has as a plain number of seconds.
fn as_seconds(value: &str) -> String {
    if value.bytes().all(|byte| byte.is_ascii_digit()) {
        format!("{value}s")
    } else {
        value.to_owned()
    }
}

fn bytes(size: ByteSize) -> String {
    size.0.to_string()
}

/// Whole seconds. Less than one second becomes 1, because 0 means "never".
fn seconds(period: Period) -> String {
    let rounded_up = period.0.as_secs() + u64::from(period.0.subsec_nanos() > 0);
    rounded_up.to_string()
}

/// The host of `host:port`; empty for a unix socket.
fn host(addr: &str) -> &str {
    addr.rsplit_once(':').map_or("", |(host, _)| host)
}

/// The port of `host:port`; 0 for a unix socket.
fn port(addr: &str) -> &str {
    addr.rsplit_once(':').map_or("0", |(_, port)| port)
}

/// Whether a name in lower case is that of a setting of the proxy.
fn is_own(config: &ProxyConfig, name: &str) -> bool {
    ALIASES.iter().any(|alias| alias.name == name) || config.find(name).is_some()
}

/// `CONFIG GET pattern ...`
pub(super) async fn get(
    state: &State,
    patterns: &[Vec<u8>],
    protocol: Protocol,
    is_node: bool,
) -> Result<Vec<u8>, Refusal> {
    let config = state.config();
    let value = |alias: &Alias| match alias.name {
        "cluster-enabled" if is_node => "yes".to_owned(),
        _ => (alias.get)(&config),
    };
    let aliases = ALIASES.iter().map(|alias| (alias.name.to_owned(), value(alias)));
    let own: Vec<(String, String)> = aliases.chain(config.entries()).collect();
    let matches = |pattern: &[u8], name: &str| glob_matches(pattern, name.as_bytes());
    // Redis writes names with hyphens, so a pattern such as `backend_*` needs no server.
    let needs_servers = |pattern: &&Vec<u8>| {
        let is_of_proxy =
            pattern.contains(&b'_') && own.iter().any(|(name, _)| matches(pattern, name));
        !is_of_proxy && !is_own(&config, &text(pattern).to_ascii_lowercase())
    };
    let of_servers: Vec<&Vec<u8>> = patterns.iter().filter(needs_servers).collect();
    let theirs = of_servers_matching(state, &of_servers).await?;
    let is_wanted = |name: &str| patterns.iter().any(|pattern| matches(pattern, name));
    let wanted = own.iter().filter(|(name, _)| is_wanted(name));
    let wanted: Vec<&(String, String)> = wanted.chain(&theirs).collect();
    let mut reply = Vec::new();
    write::map(&mut reply, protocol, wanted.len());
    for (name, value) in wanted {
        write::bulk(&mut reply, name.as_bytes());
        write::bulk(&mut reply, value.as_bytes());
    }
    Ok(reply)
}

/// The settings of the servers that match. A pattern leaves out those without a common value, and
/// `*` also works while the servers cannot be asked.
async fn of_servers_matching(
    state: &State,
    patterns: &[&Vec<u8>],
) -> Result<Vec<(String, String)>, Refusal> {
    if patterns.is_empty() {
        return Ok(Vec::new());
    }
    let no_value = |name: &str, why| Refusal::err(format_args!("CONFIG GET {name} failed - {why}"));
    let shown = match (Shown::ask(state).await, patterns.iter().find(|it| ***it != b"*")) {
        (Ok(shown), _) => shown,
        (Err(why), Some(pattern)) => return Err(no_value(&text(pattern), why)),
        (Err(_), None) => return Ok(Vec::new()),
    };
    let (config, mut found) = (state.config(), Vec::new());
    for name in shown.names().into_iter().filter(|name| !is_own(&config, name)) {
        if !patterns.iter().any(|pattern| glob_matches(pattern, name.as_bytes())) {
            continue;
        }
        match shown.value(name) {
            Ok(value) => found.push((name.to_owned(), value)),
            Err(why) if patterns.iter().any(|it| is(it, name)) => return Err(no_value(name, why)),
            Err(_) => {}
        }
    }
    Ok(found)
}

/// `CONFIG SET name value ...`: changes either all settings or none.
pub(super) async fn set(
    state: &State,
    user: &str,
    options: &[Vec<u8>],
) -> Result<Vec<u8>, Refusal> {
    let (mut changes, mut of_servers) = (Vec::new(), Vec::new());
    let mut keys = HashSet::new();
    let config = state.config();
    for pair in options.chunks(2) {
        let [name, value] = pair else {
            return Err(Refusal::syntax());
        };
        let name = text(name);
        let value = str::from_utf8(value).map_err(|_| failed(&name, "argument must be UTF-8"))?;
        let mut key = name.to_ascii_lowercase();
        if is_own(&config, &key) {
            let change = Change::read(&config, &name, value)?;
            change.check_permission(state, user)?;
            key.clone_from(&change.key);
            changes.push(change);
        } else {
            let (name, key, value) = (name.clone(), key.clone(), value.to_owned());
            of_servers.push(server_settings::Change { name, key, value });
        }
        if !keys.insert(key) {
            return Err(failed(&name, "duplicate parameter"));
        }
    }
    let apply = |changed: &mut ProxyConfig| {
        // Fixed settings were compared when they were parsed, and have nothing to set.
        let pairs = changes.iter().filter_map(|it| Some((it.key.as_str(), it.value.as_deref()?)));
        let set = changed.set_all(pairs);
        let fits = set.and_then(|()| descriptors::check(&config, changed, state.shards.len()));
        fits.map_err(|error| refused(&changes, &error))
    };
    if !of_servers.is_empty() {
        // A wrong setting of the proxy must be found before the servers are changed.
        apply(&mut ProxyConfig::clone(&config))?;
        server_settings::set(state, user, &of_servers).await?;
    }
    if !changes.is_empty() {
        state.change_config(apply)?;
    }
    for change in &changes {
        tracing::info!(user, "CONFIG SET changed {}", change.key);
    }
    Ok(reply::ok())
}

/// `CONFIG REWRITE`: saves the settings that differ from the configuration file to that file.
pub(super) fn rewrite(state: &State) -> Result<Vec<u8>, Refusal> {
    let Some(file) = &state.source.file else {
        return Err(Refusal::err("The server is running without a config file"));
    };
    let failed = |error: String| Refusal::err(format_args!("Rewriting config file: {error}"));
    let is_newer = state.source.has_changed();
    // Command-line flags override the file, so their values are not written to it.
    let mut written = (state.source.read)().map_err(failed)?.config;
    let config = state.config();
    let mut changed = written.renew(&config).changed;
    // If the file has other users, they are newer: it was edited, and has not been reloaded.
    changed.retain(|key| *key != FILE_ONLY);
    if !changed.is_empty() {
        config.rewrite(file, &changed).map_err(|error| failed(error.to_string()))?;
        if !is_newer {
            // These settings apply already. To read them again would undo later changes.
            state.source.note_settings();
        }
    }
    tracing::info!("CONFIG REWRITE wrote {} settings to {}", changed.len(), file.display());
    Ok(reply::ok())
}

/// One setting that a client asked to change.
struct Change {
    /// The name that the client used.
    name: String,
    /// The proxy's key.
    key: String,
    /// The value in the format of the proxy's key; `None` if there is nothing to change.
    value: Option<String>,
}

impl Change {
    /// Refuses a setting that gives access to something, unless the user could grant itself that.
    fn check_permission(&self, state: &State, user: &str) -> Result<(), Refusal> {
        let (config, users) = (state.config(), state.users());
        let is_guarded = config.find(&self.key).is_some_and(|(key, _)| {
            key.change == Live && key.class != Class::Tuning && key.name != FILE_ONLY
        });
        let user = users.find(user.as_bytes()).map(|place| users.get(place));
        if !is_guarded || user.is_some_and(|user| user.may_run(ids::ACL_SETUSER)) {
            return Ok(());
        }
        let why = "can't set protected config: change it in the proxy's file, or as a user with the \
                   rule +acl|setuser";
        Err(failed(&self.name, why))
    }

    fn read(config: &ProxyConfig, name: &str, value: &str) -> Result<Self, Refusal> {
        let lower = name.to_ascii_lowercase();
        let (name, owned) = (name.to_owned(), value.to_owned());
        let Some(alias) = ALIASES.iter().find(|alias| alias.name == lower) else {
            return Ok(Self { name, key: lower, value: Some(owned) });
        };
        match alias.set {
            Some((key, written)) => Ok(Self { name, key: key.into(), value: Some(written(value)) }),
            None if (alias.get)(config) == value => {
                Ok(Self { name, key: alias.name.into(), value: None })
            }
            None => Err(failed(&name, "can't set immutable config")),
        }
    }
}

/// Converts an error to the text of Redis, with the name that the client used.
fn refused(changes: &[Change], error: &SetError) -> Refusal {
    let asked = |key: &str| {
        changes.iter().find(|change| change.key == key).map_or(key.to_owned(), |c| c.name.clone())
    };
    match error {
        SetError::Unknown { key, .. } => unknown(&asked(key)),
        SetError::Restart(key) => failed(&asked(key), "can't set immutable config"),
        SetError::Ignored(key, why) => failed(&asked(key), why),
        SetError::Value(key, what) => failed(&asked(key), what),
    }
}

impl From<TlsError> for Refusal {
    fn from(error: TlsError) -> Self {
        Self::err(format_args!("CONFIG SET failed - {error}"))
    }
}

pub(super) fn unknown(name: &str) -> Refusal {
    Refusal::err(format_args!("Unknown option or number of arguments for CONFIG SET - '{name}'"))
}

pub(super) fn failed(name: &str, why: &str) -> Refusal {
    Refusal::err(format_args!("CONFIG SET failed (possibly related to argument '{name}') - {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alias_names_a_key_that_can_change_at_run_time() {
        for alias in ALIASES {
            let Some((key, written)) = alias.set else { continue };
            let mut config = ProxyConfig::default();
            let value = written(&(alias.get)(&config));
            config.set(key, &value).unwrap_or_else(|error| panic!("{}: {error}", alias.name));
            assert_eq!(config, ProxyConfig::default(), "{}", alias.name);
        }
    }

    #[test]
    fn values_are_in_the_units_of_redis() {
        let mut config = ProxyConfig::default();
        for (key, value) in [
            ("session_recv_timeout", "1500ms"),
            ("slowlog_log_slower_than", "off"),
            ("proto_max_bulk", "1mb"),
        ] {
            config.set(key, value).expect("a possible value");
        }
        let value = |name: &str| {
            let alias = ALIASES.iter().find(|alias| alias.name == name).expect("an alias");
            (alias.get)(&config)
        };
        assert_eq!(value("timeout"), "2");
        assert_eq!(value("slowlog-log-slower-than"), "-1");
        assert_eq!(value("proto-max-bulk-len"), "1048576");
        assert_eq!((value("bind"), value("port")), ("0.0.0.0".into(), "19000".into()));
    }
}
