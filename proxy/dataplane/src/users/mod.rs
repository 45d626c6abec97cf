//! Users and their permissions, following Redis's ACLs.
//!
//! Users come from `[[users]]` and from the metadata group. AUTH and HELLO look one up. The
//! engine checks the user's permissions before it routes a request. Names, rules and error texts
//! are those of Redis 7.
//!
//! This module is pure: it may use [`crate::command`], and knows nothing about sessions.

mod central;
mod commands;
mod patterns;
mod permissions;
mod read;
mod server;
mod show;
#[cfg(test)]
mod tests;

use crate::command::{CommandId, ids};
use crate::resp::Request;
pub use central::CentralUsers;
use codis_proto::meta::v1::UserLimits;
pub use codis_state::users::DEFAULT;
pub use permissions::{Denied, Permissions};
pub use server::{Rules, ServerUser};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// The SHA-256 hash of a password.
type Hash = [u8; 32];

/// One user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    name: String,
    enabled: bool,
    /// Any password is accepted.
    no_password: bool,
    passwords: Vec<Hash>,
    permissions: Permissions,
    /// Further sets of permissions. One set must allow a whole request.
    selectors: Vec<Permissions>,
    limits: Option<UserLimits>,
    /// When the metadata group created it; 0 for a user of the configuration.
    created_epoch: u64,
}

impl User {
    /// A user with all permissions and no password.
    #[must_use]
    pub fn all_powerful(name: &str) -> Self {
        Self {
            name: name.into(),
            enabled: true,
            no_password: true,
            permissions: Permissions::all(),
            ..Self::default()
        }
    }

    /// Whether this is the placeholder for a removed user.
    #[must_use]
    pub fn is_nobody(&self) -> bool {
        self.name.is_empty()
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether anybody can log in with a password: there is one, or any is accepted.
    #[must_use]
    pub fn has_password(&self) -> bool {
        self.no_password || !self.passwords.is_empty()
    }

    /// Whether the user may log in at all.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether AUTH with this password succeeds. The check takes the same time for every wrong
    /// password.
    #[must_use]
    pub fn lets_in(&self, password: &[u8]) -> bool {
        let hash: Hash = Sha256::digest(password).into();
        let mut right = subtle::Choice::from(u8::from(self.no_password));
        for known in &self.passwords {
            right |= known.ct_eq(&hash);
        }
        self.enabled && right.into()
    }

    /// Whether every login that `earlier` accepts succeeds.
    #[must_use]
    pub fn has_logins_of(&self, earlier: &Self) -> bool {
        let has_passwords =
            !earlier.no_password && earlier.passwords.iter().all(|it| self.passwords.contains(it));
        !earlier.enabled || self.enabled && (self.no_password || has_passwords)
    }

    /// Whether the default user can be used without AUTH.
    #[must_use]
    pub fn needs_no_password(&self) -> bool {
        self.enabled && self.no_password
    }

    /// Whether the engine has to check each request of the user.
    #[must_use]
    pub fn needs_checks(&self) -> bool {
        !self.is_all_powerful()
    }

    /// Whether the user has all permissions. Those to manage users are always checked.
    #[must_use]
    pub fn is_all_powerful(&self) -> bool {
        self.sets().any(Permissions::is_all)
    }

    /// Its limits, if it has any.
    #[must_use]
    pub fn limits(&self) -> Option<UserLimits> {
        self.limits
    }

    /// Whether the metadata group defines it.
    #[must_use]
    pub fn is_central(&self) -> bool {
        self.created_epoch != 0
    }

    fn sets(&self) -> impl Iterator<Item = &Permissions> {
        std::iter::once(&self.permissions).chain(&self.selectors)
    }

    /// Whether the user may run a command at all. Its keys are checked separately.
    #[must_use]
    pub fn may_run(&self, id: CommandId) -> bool {
        self.sets().any(|set| set.commands.may_have(id))
    }

    /// Whether its own permissions, without the selectors, allow SELECT of any database.
    #[must_use]
    pub fn may_select(&self) -> bool {
        self.permissions.commands.has(ids::SELECT)
    }

    /// Whether [`User::check`] is sure to pass for a command that has only this key, because the
    /// user may do anything with it.
    #[inline]
    #[must_use]
    pub fn owns_key(&self, id: CommandId, key: &[u8]) -> bool {
        self.permissions.owns_key(id, key)
    }

    /// Checks whether the user may run this request.
    ///
    /// # Errors
    /// The permission that is missing in the set which comes closest.
    pub fn check(&self, id: CommandId, request: &Request<'_>) -> Result<(), Denied> {
        let Err(mut closest) = self.permissions.check(id, request) else { return Ok(()) };
        for selector in &self.selectors {
            match selector.check(id, request) {
                Ok(()) => return Ok(()),
                Err(denied) if denied.rank() > closest.rank() => closest = denied,
                Err(_) => {}
            }
        }
        Err(closest)
    }

    /// Whether the user may use a channel. With `literal`, it is a pattern to subscribe to.
    #[must_use]
    pub fn may_use_channel(&self, channel: &[u8], literal: bool) -> bool {
        self.sets().any(|set| set.may_use_channel(channel, literal))
    }

    /// Whether the sessions of this user stay open if `next`, which has its name, replaces it.
    fn continues_as(&self, next: &Self) -> bool {
        let are_central = self.is_central() && next.is_central();
        !are_central || self.created_epoch == next.created_epoch || self.name == DEFAULT
    }
}

/// All users of a proxy, starting with the default one. Cheap to clone.
#[derive(Debug, Clone, PartialEq)]
pub struct Users(Arc<Vec<User>>);

impl Default for Users {
    /// Only the default user, with all permissions.
    fn default() -> Self {
        Self(Arc::new(vec![User::all_powerful(DEFAULT)]))
    }
}

impl Users {
    /// The index of the user with this name.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<u16> {
        let is_it = |user: &User| !user.is_nobody() && user.name.as_bytes() == name;
        let place = self.0.iter().position(is_it)?;
        u16::try_from(place).ok()
    }

    /// The user at this index, or the default one if there is none.
    #[must_use]
    pub fn get(&self, place: u16) -> &User {
        self.0.get(usize::from(place)).unwrap_or(&self.0[0])
    }

    /// The same users, each at the index of the user with the same name in `before`, because
    /// sessions refer to users by index. Removed users leave a placeholder, which a later new user
    /// can replace.
    #[must_use]
    pub fn in_places_of(&self, before: &Self) -> Self {
        let mut users = vec![User::default(); before.0.len()];
        let mut free: Vec<usize> =
            (1..users.len()).rev().filter(|place| before.0[*place].is_nobody()).collect();
        let places: BTreeMap<&str, usize> = before.0.iter().map(User::name).zip(0..).collect();
        for user in &*self.0 {
            let own = places.get(user.name()).filter(|place| before.0[**place].continues_as(user));
            let place = own.copied().or_else(|| free.pop());
            match place {
                Some(place) => users[place] = user.clone(),
                None => users.push(user.clone()),
            }
        }
        Self(Arc::new(users))
    }

    /// Each index with its user, or with a placeholder.
    pub fn places(&self) -> impl Iterator<Item = (u16, &User)> {
        (0..u16::MAX).zip(self.0.iter())
    }

    /// All users, starting with the default one.
    pub fn iter(&self) -> impl Iterator<Item = &User> {
        self.0.iter().filter(|user| !user.is_nobody())
    }

    /// A copy with `password` as the only password of the default user (`session_auth`). An empty
    /// `password` changes nothing.
    #[must_use]
    pub fn with_default_password(&self, password: &str) -> Self {
        if password.is_empty() {
            return self.clone();
        }
        let mut users = (*self.0).clone();
        users[0].no_password = false;
        users[0].passwords = vec![Sha256::digest(password).into()];
        Self(Arc::new(users))
    }

    /// One sentence for each rule about a command or category that the proxy does not know. It may
    /// be a typo, or only servers know it.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let of = |user: &User| {
            let name = user.name.clone();
            let sentence = move |rule: &str| {
                format!(
                    "user {name:?}: the rule {rule:?} is for a command or category that this proxy \
                     does not know: it has an effect only if a server knows it"
                )
            };
            user.permissions.commands.unknown().map(sentence).collect::<Vec<_>>()
        };
        self.0.iter().flat_map(of)
    }
}
