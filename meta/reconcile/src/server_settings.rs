//! Gives every server the settings that the state has for all of them.
//!
//! A new value is tried on the servers before it is stored. From then on the leader compares each
//! server with the state: every second, and at once when a server joins or has been restarted.
//! Servers spell a value in their own way, so the leader remembers how each has shown it.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_problems::{Reason, problem};
use codis_proto::meta::v1 as pb;
use futures_util::{StreamExt, stream};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::redis::servers::{Kept, RedisServers};
use super::redis::settings::{set, setting};
use super::redis::{CallResult, Client, Value, copies};
use super::server::{ServerError, Servers};
use super::{Context, OperationError, OperationResult};
use crate::leader::member::Member;
use crate::leader::problems::About;

/// How often the servers are compared with the state.
const EVERY: Duration = Duration::from_secs(1);

/// The least time between two reads of the state.
const PAUSE: Duration = Duration::from_millis(50);

/// How many servers are asked concurrently.
const SERVERS_AT_A_TIME: usize = 128;

/// Settings by name.
type Values = BTreeMap<String, String>;

/// By name: the value that a server was given, and how it has shown that value.
type Given = BTreeMap<String, (String, String)>;

/// A server's answer to settings.
type SettingsAnswer = Result<Option<Refused>, ServerError>;

/// A setting that a server refuses, and its error.
struct Refused {
    setting: String,
    why: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SettingsTarget {
    address: String,
    group: u32,
    /// It tells a restarted server from the one before.
    run_id: String,
    /// It is a master with slots. Other servers may be down, and get a setting when they are back.
    serves: bool,
}

fn servers_of(state: &pb::State) -> Vec<SettingsTarget> {
    let mut all = Vec::new();
    for group in state.groups.values() {
        let has_slots = state.slots.iter().any(|slot| slot.group == group.id);
        all.extend(group.servers.iter().enumerate().map(|(place, server)| SettingsTarget {
            address: server.address.clone(),
            group: group.id,
            run_id: server.run_id.clone(),
            serves: has_slots && place == 0,
        }));
    }
    all
}

/// The stored settings, and the servers that must have them.
fn wanted(state: &pb::State) -> (Values, Vec<SettingsTarget>) {
    let servers = if state.server_settings.is_empty() { Vec::new() } else { servers_of(state) };
    (state.server_settings.clone(), servers)
}

/// What the leader needs to keep the settings of servers.
pub(super) struct ServerSettings {
    /// Separate connections, so that a server that hangs here does not delay its health checks.
    connections: RedisServers,
    /// By address. It is locked while servers are changed, so that a trial cannot undo a change.
    given: Mutex<BTreeMap<String, Given>>,
}

impl ServerSettings {
    pub(super) fn new(connections: RedisServers) -> Self {
        Self { connections, given: Mutex::default() }
    }

    /// Keeps the servers' settings until it is dropped.
    pub(super) async fn run<M: Member, S: Servers>(&self, context: &Context<M, S>) {
        let (mut last, mut compared) = (None, Instant::now());
        loop {
            let applied = context.member.applied();
            let now = context.member.read_stale(wanted).await.ok();
            if now != last || compared.elapsed() >= EVERY {
                (last, compared) = (now, Instant::now());
                let polls = context.polled();
                let answers = |server: &SettingsTarget| {
                    polls.get(&server.address).is_none_or(|polled| polled.error.is_none())
                };
                // What fails is among the problems.
                let _ = self.enforce(context, answers).await;
                self.connections.close_others(|address| polls.contains_key(address));
            }
            sleep(PAUSE).await;
            context.member.applied_beyond(applied, EVERY.saturating_sub(compared.elapsed())).await;
        }
    }

    pub(super) fn close_connections(&self) {
        self.connections.close_others(|_| false);
    }

    /// The value of a setting on a server, while none is being tried.
    pub(super) async fn read(&self, address: &str, name: &str) -> Option<String> {
        let _changing = self.given.lock().await;
        let call = |mut kept: Kept| async move { setting(&mut kept, name).await };
        self.connections.call(address, "CONFIG GET", call).await.ok().flatten()
    }

    /// See [`Operations::knows`](crate::Operations::knows). Modules and releases decide that.
    pub(super) async fn knows(&self, address: &str, name: &str) -> Option<bool> {
        let _changing = self.given.lock().await;
        let call = |mut kept: Kept| async move {
            Ok(match name.strip_prefix('@') {
                Some(category) => {
                    let all = kept.call(&["ACL", "CAT"]).await?.into_texts();
                    all.iter().any(|known| known.eq_ignore_ascii_case(category))
                }
                None => {
                    kept.call(&["COMMAND", "INFO", name]).await? != Value::Array(vec![Value::Nil])
                }
            })
        };
        self.connections.call(address, "COMMAND INFO", call).await.ok()
    }

    /// See [`Operations::remove_script_users`](crate::Operations::remove_script_users).
    pub(super) async fn remove_users(&self, address: &str, names: &[String]) {
        let is_meant = |user: &&str| {
            let name = user.strip_prefix("codis:").and_then(|rest| rest.rsplit_once(':'));
            name.is_some_and(|(name, _digest)| names.iter().any(|it| it == name))
        };
        let call = |mut kept: Kept| async move {
            let users = kept.call(&["ACL", "USERS"]).await?.into_texts();
            let delete = copies::delete(users.iter().map(String::as_str).filter(is_meant));
            kept.calls(delete.as_slice()).await
        };
        if let Err(error) = self.connections.call(address, "ACL DELUSER", call).await {
            tracing::debug!("the users for scripts of a removed user stay: {error}");
        }
    }

    /// Finds out whether the servers and `others` accept `values`. They keep their present ones.
    pub(super) async fn try_out<M: Member, S: Servers>(
        &self,
        context: &Context<M, S>,
        values: &Values,
        others: &[String],
    ) -> OperationResult<()> {
        let _changing = self.given.lock().await;
        let mut servers = context.member.read_stale(servers_of).await?;
        let other = |it: &String| SettingsTarget { address: it.clone(), ..Default::default() };
        servers.extend(others.iter().map(other));
        let ask = |server: SettingsTarget| async move {
            let call = |mut kept: Kept| async move { try_on(&mut kept, values).await };
            let answer = self.connections.call(&server.address, "CONFIG SET", call).await;
            (server, answer)
        };
        let calls: Vec<_> = servers.into_iter().map(ask).collect();
        let answers: Vec<_> = stream::iter(calls).buffered(SERVERS_AT_A_TIME).collect().await;
        judge(&answers)?;
        match answers.iter().any(|(_, answer)| answer.is_ok()) {
            true => Ok(()),
            false => Err(OperationError::NoServer),
        }
    }

    /// Gives the stored settings to the servers that `is_meant` selects. Fails if one refuses, or
    /// if a master with slots does not answer.
    pub(super) async fn enforce<M: Member, S: Servers>(
        &self,
        context: &Context<M, S>,
        is_meant: impl Fn(&SettingsTarget) -> bool,
    ) -> OperationResult<()> {
        let mut given = self.given.lock().await;
        let (values, servers) = context.member.read_stale(wanted).await?;
        let (values, mut before) = (&values, std::mem::take(&mut *given));
        let ask = |server: SettingsTarget| {
            let mut given = before.remove(&server.address).unwrap_or_default();
            async move {
                let known = &mut given;
                let call = |mut kept: Kept| async move { give(&mut kept, values, known).await };
                let answer = self.connections.call(&server.address, "CONFIG SET", call).await;
                ((server.address.clone(), given), (server, answer))
            }
        };
        let calls: Vec<_> = servers.into_iter().filter(is_meant).map(ask).collect();
        let answers: Vec<(SettingsTarget, SettingsAnswer)>;
        (*given, answers) = stream::iter(calls).buffered(SERVERS_AT_A_TIME).unzip().await;
        for address in before.into_keys() {
            context.problems.set(About::Settings(address), None);
        }
        for (SettingsTarget { address: server, group, .. }, answer) in &answers {
            let refused = answer.as_ref().ok().and_then(Option::as_ref);
            let problem = refused.map(|Refused { setting, why }| {
                problem!(ServerSettingRefused {
                    server,
                    group,
                    setting,
                    reason: Reason::quote(why)
                })
            });
            context.problems.set(About::Settings(server.clone()), problem);
        }
        judge(&answers)
    }
}

/// The first reason why the servers cannot be said to have the settings.
fn judge(answers: &[(SettingsTarget, SettingsAnswer)]) -> OperationResult<()> {
    answers.iter().try_for_each(|(server, answer)| match answer {
        Ok(Some(Refused { why, .. })) => Err(OperationError::SettingRefused {
            server: server.address.clone(),
            why: why.trim().into(),
        }),
        Err(error) if server.serves => Err(OperationError::MasterAway(error.clone())),
        _ => Ok(()),
    })
}

/// Sets each value and the old one again. Both requests are sent together, so the old value returns
/// even if the leader dies.
async fn try_on(connection: &mut Client, values: &Values) -> CallResult<Option<Refused>> {
    for (name, value) in values {
        let old = setting(connection, name).await?;
        let values = [value].into_iter().chain(&old);
        let requests: Vec<_> = values.map(|value| set(name, value)).collect();
        if let Some(Value::Error(why)) = connection.ask(&requests).await?.into_iter().next() {
            return Ok(Some(Refused { setting: name.clone(), why }));
        }
    }
    Ok(None)
}

/// Sets the values that a server does not have. One that it refuses does not keep out the others.
async fn give(
    connection: &mut Client,
    values: &Values,
    given: &mut Given,
) -> CallResult<Option<Refused>> {
    let mut refused = None;
    for (name, value) in values {
        let shown = setting(connection, name).await?;
        if shown.is_some_and(|shown| given.get(name) == Some(&(value.clone(), shown))) {
            continue;
        }
        if let Some(Value::Error(why)) = connection.ask(&[set(name, value)]).await?.pop() {
            refused.get_or_insert(Refused { setting: name.clone(), why });
        } else if let Some(shown) = setting(connection, name).await? {
            given.insert(name.clone(), (value.clone(), shown));
        }
    }
    Ok(refused)
}
