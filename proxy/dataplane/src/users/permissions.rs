//! One set of permissions: for commands, keys and channels.

use super::commands::{CommandSet, MANAGING};
use crate::command::{self, CommandId, KeyFlags, Route, glob_matches_exactly, ids};
use crate::resp::Request;
use std::iter::zip;

/// A pattern for keys, with the kind of access that it allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyPattern {
    pub(super) read: bool,
    pub(super) write: bool,
    pub(super) glob: String,
    /// Set if the pattern is this text and a `*`, as most are.
    prefix: Option<Vec<u8>>,
}

impl KeyPattern {
    /// From a rule such as `%R~app:*`.
    pub(super) fn of(rule: &str) -> Option<Self> {
        let (read, write, glob) = codis_state::users::rules::key_pattern(rule)?;
        Some(Self::new(read, write, glob))
    }

    fn new(read: bool, write: bool, glob: &str) -> Self {
        let prefix = glob.strip_suffix('*').filter(|text| !text.contains(['*', '?', '[', '\\']));
        Self { read, write, glob: glob.into(), prefix: prefix.map(Into::into) }
    }

    #[inline]
    fn matches(&self, key: &[u8]) -> bool {
        match &self.prefix {
            // A call of `memcmp` takes longer than a few bytes do.
            Some(prefix) => key.len() >= prefix.len() && zip(prefix, key).all(|(a, b)| a == b),
            None => glob_matches_exactly(self.glob.as_bytes(), key),
        }
    }
}

/// The permissions of a user, or of one of its selectors.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Permissions {
    pub(super) commands: CommandSet,
    pub(super) keys: Vec<KeyPattern>,
    pub(super) channels: Vec<String>,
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
                let text =
                    format!("NOPERM this user has no permissions to run the '{name}' command");
                return match MANAGING.iter().any(|id| id.command().name == *name) {
                    true => {
                        format!("{text}: it needs the rule +{name}, which +@all does not include")
                    }
                    false => text,
                };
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

    /// How far the check has come.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Self::Command(_) => 0,
            Self::Key(_) => 1,
            Self::Channel(_) | Self::SortOption(_) => 2,
        }
    }

    /// The reason and the object of its entry in ACL LOG.
    #[must_use]
    pub fn logged(&self) -> (&'static str, &[u8]) {
        match self {
            Self::Command(name) => ("command", name.as_bytes()),
            Self::Key(key) => ("key", key),
            Self::Channel(channel) => ("channel", channel),
            Self::SortOption(_) => ("key", b"*"),
        }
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

impl Permissions {
    pub(super) fn all() -> Self {
        let keys = vec![KeyPattern::new(true, true, "*")];
        Self { commands: CommandSet::all(), keys, channels: vec!["*".into()] }
    }

    pub(super) fn is_all(&self) -> bool {
        self.commands.is_all()
            && self.has_all_keys()
            && self.channels.iter().any(|channel| channel == "*")
    }

    /// See [`super::User::owns_key`].
    #[inline]
    pub(super) fn owns_key(&self, id: CommandId, key: &[u8]) -> bool {
        self.commands.has(id) && self.may_access(key, KeyFlags::ACCESS | KeyFlags::UPDATE)
    }

    /// Returns the first permission that is missing for a request.
    pub(super) fn check(&self, id: CommandId, request: &Request<'_>) -> Result<(), Denied> {
        let command = id.command();
        // NO_AUTH commands, such as AUTH, are always allowed. Otherwise a user without them could
        // never log in as another one.
        if !command.flags.intersects(command::Flags::NO_AUTH) && !self.commands.allows(id, request)
        {
            return Err(Denied::Command(command.name));
        }
        // Such a command reads all data of a server.
        let is_keyless = matches!(command.route, Route::FanOut(_)) || id.is_of_database();
        if id.is_learned() && is_keyless && !self.has_all_keys() {
            return Err(Denied::Key(b"*".to_vec()));
        }
        if let Some(key) = command::find_key(id, request, |key, how| !self.may_access(key, how)) {
            return Err(Denied::Key(key.to_vec()));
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

    pub(super) fn reads_all_keys(&self) -> bool {
        self.keys.iter().any(|key| key.read && key.glob == "*")
    }

    #[inline(always)]
    fn may_access(&self, key: &[u8], flags: KeyFlags) -> bool {
        let reads = flags.intersects(KeyFlags::ACCESS);
        let writes = flags.intersects(KeyFlags::INSERT | KeyFlags::DELETE | KeyFlags::UPDATE);
        self.keys.iter().any(|it| (!reads || it.read) && (!writes || it.write) && it.matches(key))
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

    pub(super) fn may_use_channel(&self, channel: &[u8], literal: bool) -> bool {
        self.channels.iter().any(|pattern| match literal {
            true => pattern == "*" || pattern.as_bytes() == channel,
            false => glob_matches_exactly(pattern.as_bytes(), channel),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_with_a_prefix_matches_what_its_glob_does() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut word = |of: &str| {
            let len = random.usize(..5);
            String::from_iter((0..len).filter_map(|_| random.choice(Vec::from_iter(of.chars()))))
        };
        for _ in 0..20_000 {
            let (glob, key) = (word("aab**?[]\\é"), word("aaab*?[\\é"));
            let expected = glob_matches_exactly(glob.as_bytes(), key.as_bytes());
            let pattern = KeyPattern::new(true, true, &glob);
            assert_eq!(pattern.matches(key.as_bytes()), expected, "{glob} {key}");
        }
    }
}
