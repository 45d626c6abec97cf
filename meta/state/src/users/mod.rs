//! The users of all proxies. [`rules`] has Redis's rules for them.
//!
//! The hashes of passwords are for members and proxies only. Whatever else shows a user or a change
//! takes it from [`State::snapshot_without_passwords`] or [`hide_passwords`].

pub mod rules;

use std::collections::{BTreeMap, BTreeSet};

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::command::Change;
use prost::Message as _;

use super::limits::{
    NAME_BYTES_MAX, PASSWORDS_MAX, RULES_MAX, USER_BYTES_MAX, USERS_BYTES_MAX, USERS_MAX,
};
use super::refusal::Refusal;
use crate::State;

/// The user of every connection before it logs in.
pub const DEFAULT: &str = "default";

/// Whether any user has a limit.
#[must_use]
pub fn have_limits(users: &BTreeMap<String, pb::User>) -> bool {
    users.values().any(|user| user.limits.is_some())
}

/// Refuses a change for its names or its size, before any work is done on it.
///
/// # Errors
/// The first thing that is wrong.
pub fn check_request(change: &pb::UsersChange) -> Result<(), Refusal> {
    let count = change.edits.len().max(change.remove.len());
    let is_small = count <= USERS_MAX && change.encoded_len() <= USERS_BYTES_MAX;
    Refusal::unless(is_small, Code::LimitReached, too_many)?;
    for edit in &change.edits {
        check_name(&edit.name)?;
        let is_small = edit.rules.len() <= RULES_MAX && edit.encoded_len() <= USER_BYTES_MAX;
        Refusal::unless(is_small, Code::LimitReached, || too_large(&edit.name))?;
    }
    let removes_default = change.remove.iter().any(|name| name == DEFAULT);
    Refusal::unless(!removes_default, Code::InvalidValue, || {
        "The 'default' user cannot be removed".into()
    })
}

fn check_name(name: &str) -> Result<(), Refusal> {
    let has_spaces = name.contains(|sign: char| sign.is_whitespace() || sign.is_control());
    Refusal::unless(!has_spaces, Code::InvalidValue, || {
        "Usernames can't contain spaces or null characters".into()
    })?;
    Refusal::unless((1..=NAME_BYTES_MAX).contains(&name.len()), Code::InvalidValue, || {
        format!("the name of a user must have 1 to {NAME_BYTES_MAX} bytes")
    })
}

fn too_many() -> String {
    let megabytes = USERS_BYTES_MAX >> 20;
    format!("a product can have {USERS_MAX} users, with {megabytes} MB of rules: remove some")
}

fn too_large(name: &str) -> String {
    format!(
        "user '{name}' can have {PASSWORDS_MAX} passwords, and {RULES_MAX} rules of {} KB: remove \
         some, or use patterns",
        USER_BYTES_MAX >> 10
    )
}

/// The user after an edit. `check` knows the names of commands.
///
/// # Errors
/// The first rule that is wrong.
pub fn edited(
    mut user: pb::User,
    edit: &pb::UserEdit,
    check: rules::CheckName<'_>,
) -> Result<pb::User, rules::RuleError> {
    rules::apply(&mut user, &edit.rules, check)?;
    let old = user.limits.unwrap_or_default();
    let limits = pb::UserLimits {
        requests_per_second: edit.requests_per_second.unwrap_or(old.requests_per_second),
        bytes_per_second: edit.bytes_per_second.unwrap_or(old.bytes_per_second),
        connections: edit.connections.unwrap_or(old.connections),
    };
    user.limits = Some(limits).filter(|it| *it != pb::UserLimits::default());
    Ok(user)
}

/// Whether an edit sets limits and nothing else.
#[must_use]
pub fn only_limits(edit: &pb::UserEdit) -> bool {
    let limit = edit.requests_per_second.or(edit.bytes_per_second);
    edit.rules.is_empty() && (limit.is_some() || edit.connections.is_some())
}

pub(super) fn change(data: &mut pb::State, change: &pb::UsersChange) -> Result<(), Refusal> {
    check_request(change)?;
    let mut users = data.users.clone();
    change.remove.iter().for_each(|name| _ = users.remove(name));
    for edit in &change.edits {
        let (name, known) = (&edit.name, users.remove(&edit.name));
        Refusal::unless(known.is_some() || !only_limits(edit), Code::UserUnknown, || {
            format!("the product has no user '{name}': create it with `codis-admin user set`")
        })?;
        let user =
            known.unwrap_or(pb::User { created_epoch: data.epoch + 1, ..Default::default() });
        let user = edited(user, edit, &|_, _| Ok(()));
        let user = user.map_err(|error| Refusal::new(Code::InvalidValue, error.to_string()))?;
        users.insert(name.clone(), user);
    }
    check(&users)?;
    let may_serve = |it: &&pb::Proxy| it.presence() != pb::Presence::Stopped;
    let older = data.proxies.values().filter(may_serve).find(|proxy| proxy.ignores_users);
    if let Some(pb::Proxy { proxy_addr, .. }) = older.filter(|_| !users.is_empty()) {
        let why = format!(
            "the proxy {proxy_addr} is older than release 0.5, and would ignore the users: upgrade \
             it, or remove it if it is gone"
        );
        return Err(Refusal::new(Code::ProxyTooOld, why));
    }
    data.users = users;
    if let Some(pb::Restored { changed_users: known, .. }) = &mut data.restored {
        let names = change.edits.iter().map(|edit| &edit.name).chain(&change.remove);
        let all: BTreeSet<&String> = known.iter().chain(names).collect();
        *known = all.into_iter().take(USERS_MAX).cloned().collect();
    }
    Ok(())
}

/// Takes the users that a proxy has from before a restore, because backups have no passwords. A
/// user that has been `changed` since takes only the passwords that it lacks.
pub(super) fn recover(
    users: &mut BTreeMap<String, pb::User>,
    found: &BTreeMap<String, pb::User>,
    changed: &[String],
) {
    let is_changed =
        |name: &String| changed.len() >= USERS_MAX || changed.binary_search(name).is_ok();
    users.retain(|name, _| is_changed(name));
    for (name, old) in found {
        if !is_changed(name) {
            users.insert(name.clone(), old.clone());
        } else if let Some(user) = users.get_mut(name).filter(|user| user.needs_password) {
            user.password_hashes.clone_from(&old.password_hashes);
            user.needs_password = old.password_hashes.is_empty();
        }
    }
}

/// Checks the names, hashes and sizes of all users.
pub(super) fn check(users: &BTreeMap<String, pb::User>) -> Result<(), Refusal> {
    for (name, user) in users {
        check_name(name)?;
        let sets = user.permissions.iter().chain(&user.selectors);
        let is_small = sets.flat_map(rules::words).count() + user.selectors.len() <= RULES_MAX
            && user.password_hashes.len() <= PASSWORDS_MAX
            && user.encoded_len() <= USER_BYTES_MAX;
        Refusal::unless(is_small, Code::LimitReached, || too_large(name))?;
        let has_hashes = user.password_hashes.iter().all(|hash| rules::is_hash(hash));
        Refusal::unless(has_hashes, Code::InvalidValue, || format!("a password of '{name}'"))?;
    }
    let bytes: usize = users.iter().map(|(name, user)| name.len() + user.encoded_len()).sum();
    let is_small = users.len() <= USERS_MAX && bytes <= USERS_BYTES_MAX;
    Refusal::unless(is_small, Code::LimitReached, too_many)
}

/// Shuts out the users of a backup, because any of them may have been revoked since.
pub(super) fn lock(users: &mut BTreeMap<String, pb::User>) {
    for user in users.values_mut() {
        (user.needs_password, user.no_password) = (true, false);
    }
}

fn forget_passwords(users: &mut BTreeMap<String, pb::User>) {
    for user in users.values_mut() {
        user.needs_password |= !std::mem::take(&mut user.password_hashes).is_empty();
    }
}

/// Removes the hashes of passwords from a change that is to be shown.
pub fn hide_passwords(change: &mut Change) {
    match change {
        Change::UsersChange(change) => {
            let all = change.edits.iter_mut().flat_map(|edit| &mut edit.rules);
            all.for_each(|rule| *rule = rules::shown(rule));
        }
        Change::RestoreCheck(check) => {
            check.topology.iter_mut().for_each(|it| forget_passwords(&mut it.users));
        }
        Change::StateRestore(restore) => {
            restore.backup.iter_mut().for_each(|it| forget_passwords(&mut it.users));
        }
        Change::PairingChange(pb::PairingChange {
            step: Some(pb::pairing_change::Step::Release(release)),
            ..
        }) => release.users.iter_mut().for_each(|it| forget_passwords(&mut it.users)),
        _ => {}
    }
}

impl State {
    /// [`State::snapshot`] for a backup.
    #[must_use]
    pub fn snapshot_without_passwords(&self) -> Vec<u8> {
        let mut copy = self.clone();
        forget_passwords(&mut copy.data.users);
        copy.snapshot()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::V5;

    fn set(name: &str, rules: &str) -> pb::UsersChange {
        let rules = rules.split_whitespace().map(str::to_owned).collect();
        let edit = pb::UserEdit { name: name.into(), rules, ..Default::default() };
        pb::UsersChange { edits: vec![edit], remove: Vec::new() }
    }

    fn limit(name: &str, connections: u32) -> pb::UsersChange {
        let mut change = set(name, "");
        change.edits[0].connections = Some(connections);
        change
    }

    fn with_shop() -> pb::State {
        let mut data = pb::State { version: V5, ..pb::State::default() };
        change(&mut data, &set("shop", &format!("on #{} +get", "a".repeat(64)))).expect("valid");
        data
    }

    #[test]
    fn a_refused_change_leaves_all_users_as_they_were() {
        let many =
            |count, rule: fn(usize) -> String| Vec::from_iter((0..count).map(rule)).join(" ");
        let remove = |name: &str| pb::UsersChange { remove: vec![name.into()], edits: Vec::new() };
        let half = pb::UsersChange { edits: set("other", "on wrong").edits, ..remove("shop") };
        let mut data = with_shop();
        for (wrong, code) in [
            (half, Code::InvalidValue),
            (remove(DEFAULT), Code::InvalidValue),
            (set("a b", "on"), Code::InvalidValue),
            (set(&"n".repeat(NAME_BYTES_MAX + 1), "on"), Code::InvalidValue),
            (limit("shpo", 1), Code::UserUnknown),
            (set("shop", &many(RULES_MAX, |n| format!("~{n}"))), Code::LimitReached),
            (set("shop", &many(PASSWORDS_MAX, |n| format!("#{n:064}"))), Code::LimitReached),
            (set("shop", &"~".repeat(USER_BYTES_MAX)), Code::LimitReached),
        ] {
            assert_eq!(change(&mut data, &wrong).map_err(|it| it.code), Err(code));
            assert_eq!(data, with_shop());
        }
    }

    #[test]
    fn a_proxy_of_an_older_release_keeps_users_from_being_stored_while_it_may_serve() {
        let mut data = pb::State { version: V5, ..pb::State::default() };
        for (presence, result) in
            [(pb::Presence::Lost, Err(Code::ProxyTooOld)), (pb::Presence::Stopped, Ok(()))]
        {
            let proxy =
                pb::Proxy { presence: presence.into(), ignores_users: true, ..Default::default() };
            data.proxies.insert("old".into(), proxy);
            assert_eq!(change(&mut data, &set("shop", "on")).map_err(|it| it.code), result);
        }
    }

    #[test]
    fn a_proxys_users_replace_those_of_a_backup_but_not_later_changes() {
        let mut lost = with_shop();
        change(&mut lost, &set("gone", "on nopass")).expect("valid");
        let mut data = pb::State { restored: Some(pb::Restored::default()), ..lost.clone() };
        forget_passwords(&mut data.users);
        lost.users.remove("gone");
        change(&mut lost, &set("late", "on")).expect("valid");
        change(&mut data, &limit("shop", 7)).expect("valid");
        let changed = data.restored.take().expect("it is restored").changed_users;
        recover(&mut data.users, &lost.users, &changed);
        change(&mut lost, &limit("shop", 7)).expect("valid");
        assert_eq!(data.users, lost.users);
    }

    #[test]
    fn limits_outlast_a_reset_of_the_rules_and_end_with_zero() {
        let mut data = with_shop();
        change(&mut data, &limit("shop", 7)).expect("valid");
        change(&mut data, &set("shop", "reset")).expect("valid");
        assert_eq!(data.users["shop"].limits.map(|it| it.connections), Some(7));
        change(&mut data, &limit("shop", 0)).expect("valid");
        assert!(!have_limits(&data.users));
    }

    #[test]
    fn a_user_from_a_backup_needs_a_password_until_it_gets_one() {
        let mut data = with_shop();
        forget_passwords(&mut data.users);
        change(&mut data, &set("shop", "+set")).expect("valid");
        let shop = &data.users["shop"];
        assert!(shop.needs_password && !shop.no_password && shop.password_hashes.is_empty());
        change(&mut data, &set("shop", &format!("#{:064}", 1))).expect("valid");
        assert!(!data.users["shop"].needs_password);
    }
}
