//! Users and their permissions, following Redis's ACLs.
//!
//! Users are configured as `[[users]]`. AUTH and HELLO look up a user by name and password. The
//! engine checks the user's permissions before it routes a request. Names, rules and error texts
//! are those of Redis 7.
//!
//! This module is pure: it may use [`crate::command`], and knows nothing about sessions.

mod commands;
mod patterns;
mod read;
mod server;
mod show;
#[cfg(test)]
mod tests;

use crate::command::{self, CommandId, KeyFlags, Route, glob_matches_exactly, ids};
use crate::resp::Request;
use commands::CommandSet;
pub use server::{Rules, ServerUser};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// The user of every session before AUTH.
pub const DEFAULT: &str = "default";

/// The SHA-256 hash of a password.
type Hash = [u8; 32];

/// A pattern for keys, with the kind of access that it allows.
#[derive(Debug, Clone, PartialEq, Eq)]
struct KeyPattern {
    read: bool,
    write: bool,
    glob: String,
}

/// One user.
#[derive(Debug, Clone, PartialEq)]
pub struct User {
    name: String,
    enabled: bool,
    /// Any password is accepted.
    no_password: bool,
    passwords: Vec<Hash>,
    commands: CommandSet,
    keys: Vec<KeyPattern>,
    channels: Vec<String>,
}

/// Why a user may not do something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// The command, with its full name.
    Command(&'static str),
    /// A key.
    Key(Vec<u8>),
    /// A channel.
    Channel(Vec<u8>),
    /// An option of SORT that can read any key.
    SortOption(&'static str),
}

impl Denied {
    /// The error reply for the client.
    #[must_use]
    pub fn error(&self) -> String {
        let what = match self {
            Self::Command(name) => {
                return format!("NOPERM this user has no permissions to run the '{name}' command");
            }
            Self::SortOption(option) => {
                return format!(
                    "ERR {option} option of SORT denied due to insufficient ACL permissions."
                );
            }
            Self::Key(_) => "keys",
            Self::Channel(_) => "channels",
        };
        format!("NOPERM this user has no permissions to access one of the {what} used as arguments")
    }

    /// The reply to ACL DRYRUN.
    #[must_use]
    pub fn dry(&self) -> String {
        let named = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let what = match self {
            Self::Command(name) => format!("run the '{name}' command"),
            Self::Key(key) => format!("access the '{}' key", named(key)),
            Self::Channel(channel) => format!("access the '{}' channel", named(channel)),
            Self::SortOption(option) => format!("read all keys, which {option} of SORT needs"),
        };
        format!("This user has no permissions to {what}")
    }
}

impl User {
    /// A user with all permissions and no password.
    #[must_use]
    pub fn all_powerful(name: &str) -> Self {
        Self {
            name: name.into(),
            enabled: true,
            no_password: true,
            passwords: Vec::new(),
            commands: CommandSet::all(),
            keys: vec![KeyPattern { read: true, write: true, glob: "*".into() }],
            channels: vec!["*".into()],
        }
    }

    /// The placeholder for a removed user.
    fn nobody() -> Self {
        Self {
            name: String::new(),
            enabled: false,
            no_password: false,
            passwords: Vec::new(),
            commands: CommandSet::none(),
            keys: Vec::new(),
            channels: Vec::new(),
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

    /// Whether the user has all permissions.
    #[must_use]
    pub fn is_all_powerful(&self) -> bool {
        self.commands.is_all()
            && self.has_all_keys()
            && self.channels.iter().any(|channel| channel == "*")
    }

    /// Whether the user may run a command at all. Its keys are checked separately.
    #[must_use]
    pub fn may_run(&self, id: CommandId) -> bool {
        self.commands.has(id)
    }

    /// Checks whether the user may run this request.
    ///
    /// # Errors
    /// The first permission that is missing.
    pub fn check(&self, id: CommandId, request: &Request<'_>) -> Result<(), Denied> {
        let command = id.command();
        // NO_AUTH commands, such as AUTH, are always allowed. Otherwise a user without them could
        // never log in as another one.
        if !command.flags.intersects(command::Flags::NO_AUTH) && !self.commands.has(id) {
            return Err(Denied::Command(command.name));
        }
        // Such a command reads all data of a server.
        let is_keyless = matches!(command.route, Route::FanOut(_)) || id.is_of_database();
        if id.is_learned() && is_keyless && !self.has_all_keys() {
            return Err(Denied::Key(b"*".to_vec()));
        }
        for (at, flags) in command::key_accesses(id, request) {
            let key = request.arg(at as usize);
            if !self.may_access(key, flags) {
                return Err(Denied::Key(key.to_vec()));
            }
        }
        self.check_sort(id, request)?;
        self.check_channels(id, request)
    }

    /// BY and GET of SORT read keys that depend on the sorted data. They therefore need permission
    /// to read all keys.
    fn check_sort(&self, id: CommandId, request: &Request<'_>) -> Result<(), Denied> {
        if !matches!(id, ids::SORT | ids::SORT_RO) || self.reads_all_keys() {
            return Ok(());
        }
        let reads = |(option, pattern): &(&str, &[u8])| *option == "GET" || pattern.contains(&b'*');
        match command::sort_patterns(request).into_iter().find(reads) {
            Some((option, _)) => Err(Denied::SortOption(option)),
            None => Ok(()),
        }
    }

    fn has_all_keys(&self) -> bool {
        self.keys.iter().any(|key| key.read && key.write && key.glob == "*")
    }

    fn reads_all_keys(&self) -> bool {
        self.keys.iter().any(|key| key.read && key.glob == "*")
    }

    fn may_access(&self, key: &[u8], flags: KeyFlags) -> bool {
        let reads = flags.intersects(KeyFlags::ACCESS);
        let writes = flags.intersects(KeyFlags::INSERT | KeyFlags::DELETE | KeyFlags::UPDATE);
        let allows = |pattern: &KeyPattern| {
            (!reads || pattern.read)
                && (!writes || pattern.write)
                && glob_matches_exactly(pattern.glob.as_bytes(), key)
        };
        self.keys.iter().any(allows)
    }

    fn check_channels(&self, id: CommandId, request: &Request<'_>) -> Result<(), Denied> {
        let (count, literal) = match id {
            ids::PUBLISH | ids::SPUBLISH => (2, false),
            ids::SUBSCRIBE | ids::SSUBSCRIBE => (request.len(), false),
            // A pattern must be literally one of the allowed ones, because it is not known which
            // channels it will match.
            ids::PSUBSCRIBE => (request.len(), true),
            _ => return Ok(()),
        };
        let mut channels = (1..count).map(|i| request.arg(i));
        let denied = channels.find(|channel| !self.may_use_channel(channel, literal));
        denied.map_or(Ok(()), |channel| Err(Denied::Channel(channel.to_vec())))
    }

    /// Whether the user may use a channel. With `literal`, it is a pattern to subscribe to.
    #[must_use]
    pub fn may_use_channel(&self, channel: &[u8], literal: bool) -> bool {
        self.channels.iter().any(|pattern| match literal {
            true => pattern == "*" || pattern.as_bytes() == channel,
            false => glob_matches_exactly(pattern.as_bytes(), channel),
        })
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
        let mut users: Vec<User> = before.0.iter().map(|_| User::nobody()).collect();
        let mut free: Vec<usize> =
            (1..users.len()).rev().filter(|place| before.0[*place].is_nobody()).collect();
        for user in &*self.0 {
            let place =
                before.0.iter().position(|old| old.name == user.name).or_else(|| free.pop());
            match place {
                Some(place) => users[place] = user.clone(),
                None => users.push(user.clone()),
            }
        }
        Self(Arc::new(users))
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
            user.commands.unknown().map(sentence).collect::<Vec<_>>()
        };
        self.0.iter().flat_map(of)
    }
}
