//! The calls about users. [`declared`] has those of `apply` and `export`.

pub(in crate::server) mod declared;
mod edits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use codis_problems::{Notes as _, Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{AclChangeReply, AclChangeRequest};
use codis_proto::meta::v1 as pb;
use codis_state::users::{self, DEFAULT, rules};
use futures_util::{StreamExt as _, stream};
use pb::command::Change;
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use super::groups::not_fit;
use super::problems::some_of;
use super::{change, view, waiting};
use crate::load;
use crate::server::serving::Serving;
use crate::server::{deadline, refused};
use crate::users::{hash_passwords, names, usage};

/// How long a client's ACL SETUSER waits for the proxies.
const CLIENT_WAIT_MS: u64 = 5000;

/// How long a new leader waits until the proxies have reported the users of their configurations.
const REPORTS_WAIT: Duration = Duration::from_secs(2);
const REPORTS_PAUSE: Duration = Duration::from_millis(50);

/// How many names of one change servers are asked about, and how many servers at a time.
const UNLISTED_MAX: usize = 256;
const ASKED_AT_A_TIME: usize = 16;

/// The addresses of the proxies whose configuration defines a user, by its name.
type Configured = BTreeMap<String, Vec<String>>;

fn configured(proxies: &api::Proxies) -> Configured {
    let mut all = Configured::new();
    for (stats, proxy) in load::present(&proxies.proxies) {
        for name in &stats.configured_users {
            all.entry(name.clone()).or_default().push(proxy.to_owned());
        }
    }
    all
}

/// The users and the proxies now.
async fn read(serving: &Serving) -> Result<(BTreeMap<String, pb::User>, api::Proxies), Status> {
    let links = Arc::clone(&serving.links);
    let read = serving.node.read(move |state| {
        (state.data().users.clone(), view::proxies(state.data(), |token| links.seen_briefly(token)))
    });
    Ok(read.await?)
}

pub(super) async fn list(
    serving: &Serving,
    _: Request<api::ListUsersRequest>,
) -> Result<api::Users, Status> {
    let (stored, proxies) = read(serving).await?;
    let configured = configured(&proxies);
    let usage = usage(load::present(&proxies.proxies).map(|(stats, _)| stats));
    let names = stored.keys().chain(configured.keys()).map(String::as_str).chain([DEFAULT]);
    let user = |name: &str| api::User {
        name: name.to_owned(),
        rules: stored.get(name).map(rules::of).unwrap_or_default(),
        passwords: stored.get(name).map_or(0, |user| user.password_hashes.len() as u32),
        limits: stored.get(name).and_then(|user| user.limits),
        usage: Some(usage.get(name).copied().unwrap_or_default()),
        configured_at: configured.get(name).cloned().unwrap_or_default(),
    };
    Ok(api::Users { users: BTreeSet::from_iter(names).into_iter().map(user).collect() })
}

/// What `status` reports about users.
pub(super) fn problems(data: &pb::State, proxies: &api::Proxies) -> Vec<Problem> {
    let locked = data.users.iter().filter(|(_, user)| user.needs_password && user.enabled);
    let locked: Vec<String> = locked.map(|(name, _)| name.clone()).collect();
    let locked =
        (!locked.is_empty()).then(|| problem!(UsersNeedPassword { users: locked.join(", ") }));
    let mut twice = configured(proxies);
    twice.retain(|name, _| data.users.contains_key(name));
    let proxies = Vec::from_iter(BTreeSet::from_iter(twice.values().flatten().cloned()));
    let (users, proxies) = (some_of(&Vec::from_iter(twice.into_keys())), some_of(&proxies));
    let twice = (!users.is_empty()).then(|| problem!(UsersDefinedTwice { users, proxies }));
    locked.into_iter().chain(twice).collect()
}

/// Says that `session_auth` lets clients in, if a state that was just restored leaves that to it.
pub(super) fn admitted_by_restore(data: &pb::State) -> Option<Problem> {
    (!data.users.contains_key(DEFAULT)).then(|| problem!(BackupAdmitsUsers {}))
}

/// Stores a change, and waits until every proxy that may serve clients has it. A proxy that is
/// not connected is awaited only if the change takes something away.
pub(super) async fn change(
    serving: &Serving,
    request: Request<api::ChangeUsersRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, api::ChangeUsersRequest { call, change }) = request.into_parts();
    let (call, mut change) = (call.unwrap_or_default(), change.unwrap_or_default());
    change.edits.iter_mut().for_each(|edit| hash_passwords(&mut edit.rules));
    check(serving, &change).await?;
    let (stored, proxies) = read(serving).await?;
    let configured = configured(&proxies);
    let grants = |edit: &pb::UserEdit| match stored.get(&edit.name) {
        Some(user) => edits::only_grants(edit, user),
        // The file of a lost proxy may define it.
        None => !configured.contains_key(&edit.name) && edits::has(edit, "on"),
    };
    // Every proxy has a default user, also one that has never heard of the product's.
    let only_grants =
        change.remove.is_empty() && change.edits.iter().all(|it| it.name != DEFAULT && grants(it));
    let names: Vec<String> = change.edits.iter().map(|edit| edit.name.clone()).collect();
    let mut gone = change.remove.clone();
    // A proxy's file may define a user of the same name, who stays.
    gone.retain(|it| it != DEFAULT && !configured.contains_key(it) && !names.contains(it));
    let deadline = deadline::of_change(&metadata);
    let outcome = change::make(serving, &call, Change::UsersChange(change), deadline).await?;
    let mut changed = change::changed(&outcome);
    if call.wait_ms > 0 {
        let until = deadline.min(Instant::now() + Duration::from_millis(call.wait_ms));
        changed.proxies_waiting = match only_grants {
            true => waiting::for_proxies(&serving.node, changed.epoch, until).await?,
            false => waiting::for_running(&serving.node, changed.epoch, until).await?,
        };
    }
    if !gone.is_empty() {
        serving.servers.remove_script_users(&gone).await;
    }
    let behind = changed.proxies_waiting.clone();
    let notes = serving.node.read_stale(move |state| notes(state.data(), &names, &behind)).await?;
    Ok(changed.with_notes(notes))
}

/// What to know after a change of these users, which the proxies with these tokens lack.
fn notes(data: &pb::State, names: &[String], behind: &[String]) -> Vec<Problem> {
    let those = |is_one: fn(&pb::User) -> bool| {
        let found = names.iter().filter(|name| data.users.get(*name).is_some_and(is_one));
        Some(some_of(&Vec::from_iter(found.cloned()))).filter(|list| !list.is_empty())
    };
    let shut = those(|it| it.enabled && !it.no_password && it.password_hashes.is_empty());
    let shut = shut.map(|users| problem!(UsersWithoutPassword { users }));
    let off = those(|user| !user.enabled).map(|users| problem!(UsersOff { users }));
    let shown = |it: &pb::Proxy| format!("{} ({})", it.proxy_addr, it.token);
    let behind = Vec::from_iter(behind.iter().filter_map(|it| data.proxies.get(it)).map(shown));
    let behind =
        (!behind.is_empty()).then(|| problem!(UsersNotEverywhere { proxies: some_of(&behind) }));
    let stopped = data.proxies.values().filter(|it| it.presence() == pb::Presence::Stopped);
    let stopped = Vec::from_iter(stopped.map(shown));
    let stopped =
        (!stopped.is_empty()).then(|| problem!(UsersNotAtStopped { proxies: some_of(&stopped) }));
    [shut, off, stopped, behind].into_iter().flatten().collect()
}

/// [`change`] for ACL SETUSER and ACL DELUSER.
pub(crate) async fn change_for_client(
    serving: &Serving,
    request: Request<AclChangeRequest>,
) -> Result<AclChangeReply, Status> {
    let remove = request.get_ref().change.iter().flat_map(|change| change.remove.clone());
    let remove: BTreeSet<String> = remove.collect();
    let existing = serving.node.read(move |state| {
        remove.iter().filter(|name| state.data().users.contains_key(*name)).count() as u32
    });
    let removed = existing.await?;
    let request = request.map(|AclChangeRequest { change, operator, id }| {
        let id = Some(api::RequestId { client: id, request: 1 });
        let call = api::Call { id, operator, wait_ms: CLIENT_WAIT_MS, ..api::Call::default() };
        api::ChangeUsersRequest { call: Some(call), change }
    });
    let changed = change(serving, request).await?;
    match changed.notes.last().filter(|_| !changed.proxies_waiting.is_empty()) {
        Some(note) => Err(Status::aborted(note)),
        None => Ok(AclChangeReply { removed }),
    }
}

/// Refuses a change for what only the leader can know. A retry of an accepted change passes too.
pub(super) async fn check(serving: &Serving, change: &pb::UsersChange) -> Result<(), Status> {
    users::check_request(change).map_err(refused::by_rule)?;
    let until = Instant::now() + REPORTS_WAIT;
    let (stored, proxies) = loop {
        let (stored, proxies) = read(serving).await?;
        let is_online = |it: &&api::Proxy| {
            it.model.as_ref().is_some_and(|model| model.presence() == pb::Presence::Online)
        };
        let online = proxies.proxies.iter().filter(is_online).count();
        if load::present(&proxies.proxies).count() >= online || Instant::now() >= until {
            break (stored, proxies);
        }
        sleep(REPORTS_PAUSE).await;
    };
    let of_servers = known_to_servers(serving, change).await?;
    for edit in &change.edits {
        let user = stored.get(&edit.name).cloned().unwrap_or_default();
        match users::edited(user, edit, &|name, allows| names::check(name, allows, &of_servers)) {
            Err(error) if !error.depends_on_user() => {
                return Err(Status::invalid_argument(error.to_string()));
            }
            _ => {}
        }
    }
    refuse_surprises(change, &stored, &configured(&proxies)).map_err(|why| not_fit(serving, why))
}

/// The names in a change that the proxy's table lacks, and that a master knows.
async fn known_to_servers(
    serving: &Serving,
    change: &pb::UsersChange,
) -> Result<BTreeSet<String>, Status> {
    let masters = serving.node.read_stale(|state| {
        let masters = state.data().groups.values().filter_map(|group| group.servers.first());
        Vec::from_iter(masters.map(|master| master.address.clone()))
    });
    let (masters, mut known) = (masters.await?, BTreeSet::new());
    let unlisted = names::unlisted(change.edits.iter().flat_map(|edit| &edit.rules));
    for name in unlisted.into_iter().take(UNLISTED_MAX) {
        let own = &name;
        let ask = |master: String| async move { serving.servers.knows(&master, own).await };
        let answers = stream::iter(masters.clone()).map(ask).buffer_unordered(ASKED_AT_A_TIME);
        if !answers.any(|answer| std::future::ready(answer == Some(true))).await {
            // The change is refused for this one.
            break;
        }
        known.insert(name);
    }
    Ok(known)
}

/// Refuses a change that would not do what it says, because of a user in a proxy's configuration.
fn refuse_surprises(
    change: &pb::UsersChange,
    stored: &BTreeMap<String, pb::User>,
    configured: &Configured,
) -> Result<(), String> {
    if let Some((name, proxies)) = change.remove.iter().find_map(|it| configured.get_key_value(it))
    {
        return Err(format!(
            "user '{name}' could still log in, because the configuration of {} defines it: remove \
             its [[users]] section there first",
            some_of(proxies)
        ));
    }
    let is_surprise = |edit: &&pb::UserEdit| {
        let is_configured = edit.name == DEFAULT || configured.contains_key(&edit.name);
        is_configured
            && !stored.contains_key(&edit.name)
            && !edits::stands_alone(edit, configured.contains_key(&edit.name))
    };
    change.edits.iter().find(is_surprise).map_or(Ok(()), |pb::UserEdit { name, .. }| {
        Err(format!(
            "so far the configuration of proxies defines user '{name}', and the product's user would \
             replace it: set all its rules and its password, beginning with `reset`, as in \
             `codis-admin user set`"
        ))
    })
}
