//! Support for Redis Sentinel, for operators who want it to watch the masters, as with Codis.
//!
//! Every sentinel watches the master of each group under the name `PRODUCT-GID`. Twice a second,
//! and at once when a sentinel announces a new master, the leader asks all sentinels for their
//! masters, and configures them to match the state and its `sentinel_*` settings. Nothing is
//! remembered between rounds, so it does not matter which member is the leader.
//!
//! **If the sentinels name another master than the state**, the servers decide who is right. Either
//! the sentinels have failed over: a quorum of them names a replica of the group that accepts
//! writes now. Then the group follows them, by the steps of any failover. Or an operator has
//! changed the master, and the sentinels are updated.
//!
//! While there are sentinels, only they decide that a master is down. The group still handles what
//! they cannot detect: a master that was restarted with less data than its replicas.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use codis_problems::{Reason, problem, reason};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::settings::{self, Setting};
use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::redis::servers::{Kept, RedisServers};
use super::redis::{CallError, CallResult, Request, Value, request};
use super::server::Servers;
use crate::leader::member::{Lost, Member};
use crate::leader::problems::About;
use crate::{Context, failover};
use codis_conventions::info::fields;

/// How often all sentinels are polled.
const EVERY: Duration = Duration::from_millis(500);

/// What a sentinel reports about a master that it watches, by SENTINEL MASTERS.
type Watched = BTreeMap<String, String>;

/// The state of a sentinel at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SentinelSeen {
    /// The contents of its INFO.
    pub info: BTreeMap<String, String>,
    /// The masters of the product by their names, `PRODUCT-GID`, as reported by SENTINEL MASTERS.
    pub masters: BTreeMap<String, Watched>,
    /// Their replicas, by the same names.
    pub replicas: BTreeMap<String, Vec<Watched>>,
}

/// A group, as sentinels should watch it.
#[derive(Debug, Clone)]
struct WatchedGroup {
    id: u32,
    /// The addresses of its servers, master first.
    servers: Vec<String>,
    /// Servers that may have writes that the master lacks.
    deposed: Vec<String>,
    /// Its master is being changed.
    promoting: bool,
}

/// The configuration that all sentinels should have.
#[derive(Debug, Clone)]
struct Wanted {
    product: String,
    sentinels: Vec<String>,
    groups: Vec<WatchedGroup>,
    quorum: u64,
    /// The options for SENTINEL SET, except for the password.
    options: Vec<(&'static str, String)>,
    patience: Duration,
}

impl Wanted {
    /// `None` if there are no sentinels.
    fn of(state: &pb::State) -> Option<Wanted> {
        if state.sentinels.is_empty() {
            return None;
        }
        let group = |group: &pb::Group| WatchedGroup {
            id: group.id,
            servers: group.servers.iter().map(|server| server.address.clone()).collect(),
            deposed: {
                let deposed = group.servers.iter().filter(|server| server.deposed.is_some());
                deposed.map(|server| server.address.clone()).collect()
            },
            promoting: group.promotion.is_some(),
        };
        let number = |setting| settings::number(state, setting);
        let ms = |setting| (number(setting) / 1000).to_string();
        let text = |setting| settings::text(state, setting).to_owned();
        let options = vec![
            ("down-after-milliseconds", ms(Setting::SentinelDownAfter)),
            ("failover-timeout", ms(Setting::SentinelFailoverTimeout)),
            ("parallel-syncs", number(Setting::SentinelParallelSyncs).to_string()),
            ("notification-script", text(Setting::SentinelNotificationScript)),
            ("client-reconfig-script", text(Setting::SentinelClientReconfigScript)),
        ];
        Some(Wanted {
            product: state.product.clone(),
            sentinels: state.sentinels.keys().cloned().collect(),
            groups: state
                .groups
                .values()
                .filter(|one| !one.servers.is_empty())
                .map(group)
                .collect(),
            quorum: number(Setting::SentinelQuorum),
            options,
            patience: Duration::from_micros(number(Setting::SentinelClientTimeout)),
        })
    }

    fn name(&self, group: &WatchedGroup) -> String {
        format!("{}-{}", self.product, group.id)
    }

    fn is_own(&self, name: &str) -> bool {
        is_of(&self.product, name)
    }

    /// How many sentinels must name a master before the group follows them: at least their own
    /// quorum, and a majority.
    fn votes_needed(&self) -> usize {
        let quorum = usize::try_from(self.quorum).unwrap_or(usize::MAX);
        quorum.min(self.sentinels.len()).max(self.sentinels.len() / 2 + 1)
    }
}

/// Whether a name belongs to a current or former group of a product.
fn is_of(product: &str, name: &str) -> bool {
    let id = name.strip_prefix(product).and_then(|rest| rest.strip_prefix('-'));
    id.is_some_and(|id| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The options of a watched master that differ from the wanted ones. A sentinel reports a script
/// only if there is one.
fn outdated<'a>(
    watched: &Watched,
    quorum: u64,
    options: &'a [(&'static str, String)],
) -> Vec<(&'static str, String)> {
    let is_other = |name: &str, value: &str| watched.get(name).map_or("", String::as_str) != value;
    let quorum = ("quorum", quorum.to_string());
    let all = std::iter::once(&quorum).chain(options.iter() as std::slice::Iter<'a, _>);
    all.filter(|(name, value)| is_other(name, value)).cloned().collect()
}

/// The addresses to which a server's name resolves.
async fn resolved(server: &str) -> Vec<SocketAddr> {
    if server.starts_with('/') {
        return Vec::new();
    }
    lookup_host(server).await.map(Iterator::collect).unwrap_or_default()
}

/// The address that a sentinel has for a master. With `announce-hostnames`, it reports a name.
async fn address_of(watched: &Watched) -> Option<SocketAddr> {
    let port: u16 = watched.get("port")?.parse().ok()?;
    lookup_host((watched.get("ip")?.as_str(), port)).await.ok()?.next()
}

/// Subscriptions to the events of sentinels.
#[derive(Default)]
struct Subscriptions {
    tasks: JoinSet<()>,
    by_address: BTreeMap<String, AbortHandle>,
    /// A sentinel has announced a new master.
    switched: Arc<Notify>,
}

impl Subscriptions {
    /// Subscribes to these sentinels, and to no others.
    fn renew<M>(&mut self, context: &Context<M, RedisServers>, sentinels: &[String]) {
        self.by_address.retain(|address, task| {
            let stays = sentinels.contains(address);
            if !stays {
                task.abort();
            }
            stays
        });
        for address in sentinels {
            if !self.by_address.contains_key(address) {
                let (servers, switched) =
                    (context.servers.without_password(), Arc::clone(&self.switched));
                let listening = listen(servers, address.clone(), switched);
                self.by_address.insert(address.clone(), self.tasks.spawn(listening));
            }
        }
    }
}

/// Reports each switch that a sentinel announces. While there is no connection, polling is enough.
async fn listen(sentinels: RedisServers, address: String, switched: Arc<Notify>) {
    loop {
        let listening = async {
            let mut connection = sentinels.connect(&address).await?;
            connection.call(&["SUBSCRIBE", "+switch-master"]).await?;
            loop {
                connection.message().await?;
                switched.notify_one();
            }
        };
        let ended: CallResult<()> = listening.await;
        drop(ended);
        sleep(EVERY).await;
    }
}

/// Keeps the sentinels and the groups in agreement until it is dropped. `password` is that of the
/// servers.
pub(super) async fn run<M: Member>(context: &Context<M, RedisServers>, password: &str) {
    // Sentinels have no password, as with Codis.
    let sentinels = context.servers.without_password();
    let mut subscriptions = Subscriptions::default();
    loop {
        match context.member.read_stale(Wanted::of).await {
            Ok(Some(wanted)) => {
                subscriptions.renew(context, &wanted.sentinels);
                // A former leader stops by itself.
                let _ = round(context, &sentinels, &wanted, password).await;
            }
            _ => {
                subscriptions.renew(context, &[]);
                context.problems.retain_sentinels(|_| false);
                show(context, BTreeMap::new());
            }
        }
        let _ = timeout(EVERY, subscriptions.switched.notified()).await;
    }
}

/// Polls all sentinels once, and acts on their answers.
async fn round<M: Member>(
    context: &Context<M, RedisServers>,
    sentinels: &RedisServers,
    wanted: &Wanted,
    password: &str,
) -> Result<(), Lost> {
    let ask = async |sentinel: &String| match timeout(wanted.patience, masters(sentinels, sentinel))
        .await
    {
        Ok(answer) => answer,
        Err(_) => Err(Reason::timeout(wanted.patience)),
    };
    let answers = join_all(wanted.sentinels.iter().map(ask)).await;
    let (mut shown, mut reasons) = (BTreeMap::new(), BTreeMap::new());
    for (address, answer) in wanted.sentinels.iter().zip(&answers) {
        let names = answer.as_ref().map(BTreeMap::keys).into_iter().flatten();
        let masters = names.filter(|name| wanted.is_own(name)).cloned().collect();
        reasons.extend(answer.as_ref().err().map(|why| (address, why.clone())));
        let sentinel = api::Sentinel { addr: address.clone(), masters, ..Default::default() };
        shown.insert(address.clone(), sentinel);
    }
    for group in wanted.groups.iter().filter(|group| !group.promoting) {
        if follow_switch(context, wanted, group, &answers).await? {
            continue;
        }
        let Some(master) = resolved(&group.servers[0]).await.first().copied() else {
            let reason = reason!(CannotWatch { server: group.servers[0] });
            reasons.extend(wanted.sentinels.iter().map(|address| (address, reason.clone())));
            continue;
        };
        for (address, answer) in wanted.sentinels.iter().zip(&answers) {
            let Ok(watched) = answer else { continue };
            let told = configure(
                sentinels,
                (address, watched),
                wanted,
                (group, master),
                (context.servers.user(), password),
            )
            .await;
            reasons.extend(told.err().map(|why| (address, why)));
        }
    }
    for (address, answer) in wanted.sentinels.iter().zip(&answers) {
        let known = |name: &String| wanted.groups.iter().any(|group| wanted.name(group) == *name);
        let names = answer.as_ref().map(BTreeMap::keys).into_iter().flatten();
        for name in names.filter(|name| wanted.is_own(name) && !known(name)) {
            let removed = remove(sentinels, address, name).await;
            let reason = removed.err().unwrap_or_else(|| reason!(NowRemoved {}));
            reasons.insert(address, reason!(WatchedStranger { name, reason }));
        }
    }
    context.problems.retain_sentinels(|address| shown.contains_key(address));
    for (sentinel, api::Sentinel { trouble, problem, .. }) in &mut shown {
        let reason = reasons.get(sentinel);
        *trouble = reason.map(Reason::to_string).unwrap_or_default();
        *problem = reason.map(|reason| problem!(SentinelOutOfSync { sentinel, reason }));
        context.problems.set(About::Sentinel(sentinel.clone()), problem.clone());
    }
    show(context, shown);
    Ok(())
}

fn show<M>(context: &Context<M, RedisServers>, sentinels: BTreeMap<String, api::Sentinel>) {
    *context.sentinels.lock() = Arc::new(sentinels);
}

type WatchedMasters = Result<BTreeMap<String, Watched>, Reason>;

/// Makes the group follow its sentinels, if they have made another server the master. Returns
/// whether they have.
async fn follow_switch<M: Member>(
    context: &Context<M, RedisServers>,
    wanted: &Wanted,
    group: &WatchedGroup,
    answers: &[WatchedMasters],
) -> Result<bool, Lost> {
    let name = wanted.name(group);
    let known = answers.iter().filter_map(|answer| answer.as_ref().ok()?.get(&name));
    let named: Vec<SocketAddr> =
        join_all(known.map(address_of)).await.into_iter().flatten().collect();
    for replica in group.servers[1..].iter().filter(|server| !group.deposed.contains(server)) {
        let addresses = resolved(replica).await;
        let votes = named.iter().filter(|named| addresses.contains(named)).count();
        if votes == 0 {
            continue;
        }
        // If it accepts no writes, or the master continues its history, an operator has changed the
        // master, and the sentinels do not know yet.
        let Ok(seen) = context.servers.observe(replica).await else { continue };
        let master = context.servers.observe(&group.servers[0]).await;
        let is_replaced = master.is_ok_and(|master| master.is_master() && master.succeeds(&seen));
        if !seen.is_master() || is_replaced {
            continue;
        }
        if votes >= wanted.votes_needed() {
            let reason = reason!(NamedBySentinels { count: votes, total: wanted.sentinels.len() });
            failover::follow(context, group.id, replica, reason).await?;
        }
        // The other sentinels have not learned of it yet, and must not be reconfigured meanwhile.
        return Ok(true);
    }
    Ok(false)
}

/// Makes a sentinel watch the master of a group with the wanted options.
async fn configure(
    sentinels: &RedisServers,
    (sentinel, watched): (&str, &BTreeMap<String, Watched>),
    wanted: &Wanted,
    (group, master): (&WatchedGroup, SocketAddr),
    (user, password): (&str, &str),
) -> Result<(), Reason> {
    let name = wanted.name(group);
    let mut options = wanted.options.clone();
    let known = watched.get(&name);
    let address = match known {
        Some(known) => address_of(known).await,
        None => None,
    };
    match (known, address) {
        (Some(known), None) => {
            // It may name a new master that the group should follow.
            let ip = known.get("ip").map_or("", String::as_str);
            return Err(reason!(NameUnresolved { name: format!("{ip:?}") }));
        }
        (Some(known), Some(address)) if address == master => {
            options = outdated(known, wanted.quorum, &wanted.options);
        }
        _ => {
            if known.is_some() {
                remove(sentinels, sentinel, &name).await?;
            }
            let (ip, port) = (master.ip().to_string(), master.port());
            let (name, quorum) = (name.clone(), wanted.quorum);
            let (port, quorum) = (port.to_string(), quorum.to_string());
            let watch = ["SENTINEL", "MONITOR", &name, &ip, &port, &quorum];
            command(sentinels, sentinel, "SENTINEL MONITOR", &watch).await?;
            options
                .splice(0..0, [("auth-user", user.to_owned()), ("auth-pass", password.to_owned())]);
            options.retain(|(_, value)| !value.is_empty());
        }
    }
    for (option, value) in options {
        let set = ["SENTINEL", "SET", &name, option, &value];
        if let Err(error) = command(sentinels, sentinel, "SENTINEL SET", &set).await {
            if option.starts_with("auth-") {
                // Sentinels do not report whether a password is set, so start over.
                remove(sentinels, sentinel, &name).await?;
            }
            return Err(reason!(OptionRefused { option, reason: error }));
        }
    }
    Ok(())
}

/// The masters that a sentinel watches, by their names.
async fn masters(sentinels: &RedisServers, address: &str) -> WatchedMasters {
    let ask = async |mut connection: Kept| -> CallResult<Vec<Watched>> {
        let masters = connection.call(&["SENTINEL", "MASTERS"]).await?;
        let mut masters = all_watched(masters);
        // The sentinel that leads a failover lists the old master until the last replica follows
        // the new one.
        let switches = |one: &&mut Watched| {
            one.get("flags").is_some_and(|flags| flags.contains("failover_in_progress"))
        };
        for master in masters.iter_mut().filter(switches) {
            let name = master.get("name").map_or("", String::as_str);
            let address = connection.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name]).await?;
            let [ip, port]: [String; 2] =
                address.into_texts().try_into().map_err(|_| CallError::odd())?;
            master.extend([("ip".to_owned(), ip), ("port".to_owned(), port)]);
        }
        Ok(masters)
    };
    let masters = sentinels.call(address, "SENTINEL MASTERS", ask).await;
    let masters = masters.map_err(|error| Reason::from(&error))?.into_iter();
    Ok(masters.filter_map(|one| Some((one.get("name")?.clone(), one))).collect())
}

/// The masters of a product according to a sentinel, by group. For proxies that do not use a
/// metadata group.
///
/// # Errors
/// The sentinel did not answer. The message says why.
pub async fn masters_named_by(
    sentinel: &str,
    product: &str,
) -> Result<BTreeMap<u32, SocketAddr>, Reason> {
    let masters = masters(&RedisServers::new(String::new()), sentinel).await?;
    let own = masters.iter().filter(|(name, _)| is_of(product, name));
    let group = |name: &str| name.rsplit_once('-')?.1.parse().ok();
    let mut found = BTreeMap::new();
    for (name, master) in own {
        if let (Some(group), Some(address)) = (group(name), address_of(master).await) {
            found.insert(group, address);
        }
    }
    Ok(found)
}

/// Asks a sentinel for everything that it knows about a product.
pub(super) async fn observe<M: Member>(
    context: &Context<M, RedisServers>,
    address: &str,
) -> Result<SentinelSeen, Reason> {
    let product = context.member.read_stale(|state| state.product.clone()).await;
    let product = product.map_err(|_| reason!(NotLeader {}))?;
    let sentinels = context.servers.without_password();
    let mut masters = masters(&sentinels, address).await?;
    masters.retain(|name, _| is_of(&product, name));
    let names: Vec<&String> = masters.keys().collect();
    let ask = async |mut connection: Kept| -> CallResult<(String, Vec<Vec<Watched>>)> {
        let info = connection.call(&["INFO"]).await?.into_text();
        // SENTINEL SLAVES also works on sentinels before Redis 5.0, and on those of Valkey.
        let slaves = |name: &&String| request(&["SENTINEL", "SLAVES", name]);
        let questions: Vec<Request> = names.iter().map(slaves).collect();
        let replicas = connection.calls(&questions).await?;
        Ok((info, replicas.into_iter().map(all_watched).collect()))
    };
    let seen = sentinels.call(address, "SENTINEL SLAVES", ask).await;
    let (info, replicas) = seen.map_err(|error| Reason::from(&error))?;
    let replicas = masters.keys().cloned().zip(replicas).collect();
    let info = fields(&info).map(|(name, it)| (name.to_owned(), it.to_owned())).collect();
    Ok(SentinelSeen { info, masters, replicas })
}

async fn remove(sentinels: &RedisServers, address: &str, name: &str) -> Result<(), Reason> {
    let forget = ["SENTINEL", "REMOVE", name];
    command(sentinels, address, "SENTINEL REMOVE", &forget).await
}

/// Runs a command on a sentinel.
async fn command(
    sentinels: &RedisServers,
    address: &str,
    what: &'static str,
    words: &[&str],
) -> Result<(), Reason> {
    let call = async |mut connection: Kept| connection.call(words).await.map(drop);
    sentinels.call(address, what, call).await.map_err(|error| Reason::from(&error))
}

/// The servers that a sentinel lists.
fn all_watched(list: Value) -> Vec<Watched> {
    list.into_items().into_iter().flatten().map(Value::into_fields).collect()
}

/// Makes a sentinel forget all masters of the product. It is then configured again with those that
/// it should still watch.
pub(super) async fn forget<M: Member>(
    context: &Context<M, RedisServers>,
    address: &str,
) -> Result<(), Reason> {
    let sentinels = context.servers.without_password();
    let known = masters(&sentinels, address).await?;
    let product = context.member.read_stale(|state| state.product.clone()).await;
    let product = product.map_err(|_| reason!(NotLeader {}))?;
    for name in known.keys().filter(|name| is_of(&product, name)) {
        remove(&sentinels, address, name).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(sentinels: usize, quorum: u64) -> Wanted {
        Wanted {
            product: "demo".to_owned(),
            sentinels: (0..sentinels).map(|one| format!("s{one}:1")).collect(),
            groups: Vec::new(),
            quorum,
            options: Vec::new(),
            patience: Duration::ZERO,
        }
    }

    #[test]
    fn the_group_follows_most_of_its_sentinels_and_no_fewer_than_their_quorum() {
        for (sentinels, quorum, votes) in [(1, 2, 1), (3, 1, 2), (3, 2, 2), (3, 3, 3), (5, 2, 3)] {
            assert_eq!(wanted(sentinels, quorum).votes_needed(), votes, "{sentinels} {quorum}");
        }
    }

    #[test]
    fn masters_of_other_products_are_left_alone() {
        let wanted = wanted(3, 2);
        for (name, is_own) in [
            ("demo-1", true),
            ("demo-", false),
            ("demo-a", false),
            ("demo2-1", false),
            ("m", false),
        ] {
            assert_eq!(wanted.is_own(name), is_own, "{name}");
        }
    }

    #[test]
    fn only_changed_settings_are_set_again() {
        let watched = [("quorum", "2"), ("parallel-syncs", "1")];
        let watched = watched.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let options = [("parallel-syncs", "3".to_owned()), ("notification-script", String::new())];
        assert_eq!(outdated(&watched, 2, &options), [("parallel-syncs", "3".to_owned())]);
        assert_eq!(outdated(&watched, 3, &options)[0], ("quorum", "3".to_owned()));
    }
}
