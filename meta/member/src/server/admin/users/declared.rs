//! The users in the file of `apply` and `export`. It need not hold their passwords.

use std::collections::BTreeMap;

use codis_problems::{Phrase, english, phrase};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::users::{self, DEFAULT, rules};
use tonic::Status;

use crate::server::refused;
use crate::server::serving::Serving;
use crate::users::hash_passwords;

/// Removes all of a user but its passwords and limits.
const CLEAR: [&str; 5] = ["off", "resetkeys", "resetchannels", "nocommands", "clearselectors"];

/// The users as they are; `None` if there are none.
pub(in crate::server) fn of(data: &pb::State) -> Option<api::DeclaredUsers> {
    let one = |(name, user): (&String, &pb::User)| api::DeclaredUser {
        name: name.clone(),
        rules: rules::of(user),
        limits: user.limits,
    };
    (!data.users.is_empty())
        .then(|| api::DeclaredUsers { users: data.users.iter().map(one).collect() })
}

/// Adds to a plan what makes the users those that are `declared`.
pub(in crate::server::admin) async fn plan(
    serving: &Serving,
    data: &pb::State,
    declared: api::DeclaredUsers,
    plan: &mut api::ShapePlan,
) -> Result<(), Status> {
    let (change, steps) = difference(&data.users, declared.users)?;
    if steps.is_empty() {
        return Ok(());
    }
    super::check(serving, &change).await?;
    plan.steps.splice(0..0, steps.iter().map(english));
    plan.phrases.splice(0..0, steps);
    plan.users_change = Some(change);
    Ok(())
}

fn edit_of(declared: api::DeclaredUser, known: Option<&pb::User>) -> pb::UserEdit {
    let api::DeclaredUser { name, rules: mut given, limits } = declared;
    hash_passwords(&mut given);
    // Without `reset`, a new user cannot replace one in a proxy's file, which has a password.
    let keeps_passwords = known.is_none_or(|user| !user.no_password)
        && !given.iter().any(|rule| rules::is_about_passwords(rule));
    let first = if keeps_passwords { &CLEAR[..] } else { &["reset"] };
    let limits = limits.unwrap_or_default();
    pb::UserEdit {
        name,
        rules: first.iter().map(|rule| (*rule).to_owned()).chain(given).collect(),
        requests_per_second: Some(limits.requests_per_second),
        bytes_per_second: Some(limits.bytes_per_second),
        connections: Some(limits.connections),
    }
}

/// The change that leads from `stored` to `declared`, and its steps.
fn difference(
    stored: &BTreeMap<String, pb::User>,
    declared: Vec<api::DeclaredUser>,
) -> Result<(pb::UsersChange, Vec<Phrase>), Status> {
    let (mut rest, mut steps) = (stored.clone(), Vec::new());
    let edit = |user: api::DeclaredUser| {
        let known = stored.get(&user.name);
        edit_of(user, known)
    };
    let mut change =
        pb::UsersChange { edits: declared.into_iter().map(edit).collect(), remove: Vec::new() };
    users::check_request(&change).map_err(refused::by_rule)?;
    change.edits.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some([twice, _]) = change.edits.windows(2).find(|pair| pair[0].name == pair[1].name) {
        return Err(Status::invalid_argument(format!("user '{}' is declared twice", twice.name)));
    }
    for edit in std::mem::take(&mut change.edits) {
        let old = rest.remove(&edit.name);
        let new = users::edited(old.clone().unwrap_or_default(), &edit, &|_, _| Ok(()))
            .map_err(|error| Status::invalid_argument(format!("user '{}': {error}", edit.name)))?;
        if old.as_ref() != Some(&new) {
            steps.extend(steps_of(&edit.name, old.as_ref(), &new));
            change.edits.push(edit);
        }
    }
    change.remove = rest.into_keys().filter(|name| name != DEFAULT).collect();
    steps.extend(change.remove.iter().map(|user| phrase!(StepRemoveUser { user })));
    Ok((change, steps))
}

fn steps_of(user: &str, before: Option<&pb::User>, after: &pb::User) -> Vec<Phrase> {
    let (old, new) = (before.map(|it| rules::of(it).join(" ")), rules::of(after).join(" "));
    let of_rules = match old {
        None => Some(phrase!(StepAddUser { user, rules: new })),
        Some(old) => (old != new).then(|| phrase!(StepUserRules { user, old, new })),
    };
    let has_other_passwords = before.is_some_and(|it| it.password_hashes != after.password_hashes);
    let of_limits = (before.and_then(|it| it.limits) != after.limits)
        .then(|| phrase!(StepUserLimits { user, limits: crate::users::limits_text(after.limits) }));
    let of_passwords = has_other_passwords.then(|| phrase!(StepUserPasswords { user }));
    [of_rules, of_passwords, of_limits].into_iter().flatten().collect()
}
