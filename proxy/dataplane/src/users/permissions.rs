//! One set of permissions: for commands, keys and channels.

use super::commands::{CommandSet, MANAGING};
use crate::command::{self, CommandId, KeyFlags, Route, glob_matches_exactly, ids};
use crate::resp::Request;

/// A pattern for keys, with the kind of access that it allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyPattern {
    pub(super) read: bool,
    pub(super) write: bool,
    pub(super) glob: String,
}

impl KeyPattern {
    /// From a rule such as `%R~app:*`.
    pub(super) fn of(rule: &str) -> Option<Self> {
        let (read, write, glob) = codis_state::users::rules::key_pattern(rule)?;
        Some(Self { read, write, glob: glob.into() })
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
        let keys = vec![KeyPattern { read: true, write: true, glob: "*".into() }];
        Self { commands: CommandSet::all(), keys, channels: vec!["*".into()] }
    }

    pub(super) fn is_all(&self) -> bool {
        self.commands.is_all()
            && self.has_all_keys()
            && self.channels.iter().any(|channel| channel == "*")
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

    pub(super) fn reads_all_keys(&self) -> bool {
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

    pub(super) fn may_use_channel(&self, channel: &[u8], literal: bool) -> bool {
        self.channels.iter().any(|pattern| match literal {
            true => pattern == "*" || pattern.as_bytes() == channel,
            false => glob_matches_exactly(pattern.as_bytes(), channel),
        })
    }
}
