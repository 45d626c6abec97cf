//! The command table: the properties of every command, where its keys are, and what the proxy does
//! with it.
//!
//! Pure: a [`Request`] in, facts or reply bytes out. It may use [`crate::resp`] and
//! [`crate::slots`]. It must not know about sessions, backends or the topology. The facts come from
//! Redis itself: `proxy/commands` generates `table.rs` and `commands.resp` from a running
//! server. Its `classes.rs` contains the decisions made by people: how each command is routed.
//!
//! How a request is processed:
//! - [`resolve`] finds the command and checks its arity. [`learn`] handles a server's description
//!   of a command that the table does not have.
//! - The command's [`Route`] says what to do with it.
//! - [`refusal`] refuses arguments that cannot be served (never for [`Route::Key`]).
//! - [`keys`] finds the keys for [`Route::Keys`] and [`Route::Split`].
//! - [`Splittable`] says whether servers can each run the request for their own keys.
//! - [`reply`] answers COMMAND and HELP.

mod entries;
mod error;
mod getkeys;
mod glob;
mod hash;
mod keys;
mod learned;
mod lookup;
mod modules;
mod refusal;
mod reply;
mod sort;
mod split;
#[rustfmt::skip]
mod table;

pub use error::LookupError;
pub use getkeys::find_key;
pub use glob::{
    element_len as glob_element_len, matches as glob_matches,
    matches_exactly as glob_matches_exactly,
};
pub use keys::{KeysError, Streams, keys};
pub use learned::{LEARNED_MAX, find as find_learned, in_whole_database, learn};
pub use lookup::{by_full_name as lookup_full_name, lookup, resolve};
pub use refusal::{
    advice, advice_for_modules, copies_to, crossslot, crossslot_of_move, database, refusal,
};
pub use reply::{CATEGORIES, in_category, is_in_category, reply};
pub use sort::{By, Pattern, Sort, sort_patterns};
pub use split::{Split, Splittable};
pub use table::{COMMANDS, SERVERS, ids};

/// The version of Redis whose error texts the proxy uses.
pub const REDIS_VERSION: &str = "7.0.15";

/// Whether a server takes an argument for the option `name`. Redis compares options as C strings,
/// so it ignores case, and everything from the first zero byte on. If the proxy disagreed, it would
/// miss keys that follow such an option.
#[must_use]
pub fn is_option(arg: &[u8], name: &[u8]) -> bool {
    arg.split_at_checked(name.len()).is_some_and(|(start, rest)| {
        start.eq_ignore_ascii_case(name) && rest.first().is_none_or(|next| *next == 0)
    })
}

/// A command or subcommand: its index in [`COMMANDS`]. Learned commands have the indexes after the
/// table's end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub u16);

impl CommandId {
    /// The properties of the command.
    #[inline]
    #[must_use]
    pub fn command(self) -> &'static Command {
        match COMMANDS.get(usize::from(self.0)) {
            Some(command) => command,
            None => learned::command(self),
        }
    }

    /// Whether it was described by a server because the table does not have it.
    #[must_use]
    pub fn is_learned(self) -> bool {
        usize::from(self.0) >= COMMANDS.len()
    }

    /// Whether it is a result of [`in_whole_database`]. It has no keys, and runs in the slot of its
    /// database.
    #[inline]
    #[must_use]
    pub fn is_of_database(self) -> bool {
        self.is_learned() && learned::is_of_database(self)
    }
}

/// The table's entry for one command.
#[derive(Debug)]
pub struct Command {
    /// In lower case, `client|list` for a subcommand.
    pub name: &'static str,
    /// The number of arguments, including the command's name (and its container's name). If
    /// negative, the minimum number.
    pub arity: i16,
    /// The flags that Redis reports for it.
    pub flags: Flags,
    /// What the proxy does with it.
    pub route: Route,
    /// Where its keys are.
    pub specs: &'static [KeySpec],
    /// The number of its subcommands. Their entries follow directly.
    pub subcommands: u16,
    /// Why it is not supported; empty if it is.
    pub why: &'static str,
}

impl Command {
    /// Whether argument 1 names a subcommand.
    #[inline]
    #[must_use]
    pub const fn container(&self) -> bool {
        self.subcommands != 0
    }

    /// Whether clients can use it, that is, it is not [`Route::Unsupported`].
    #[must_use]
    pub fn supported(&self) -> bool {
        !matches!(self.route, Route::Unsupported)
    }
}

/// What the proxy does with a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// To the server that owns the key at argument 1; nothing else in the request can be a key.
    Key,
    /// To the one server that owns all the keys that [`keys`] finds.
    Keys,
    /// To every server that owns some of the keys, each with its part of the request.
    Split(Split),
    /// To the one server that owns all the keys, on a dedicated connection if it may block.
    Blocking,
    /// Answered by the proxy.
    Local(Local),
    /// To the masters of all groups, or to some of them chosen by another rule than a key's slot.
    FanOut(FanOut),
    /// Refused; see [`refusal`].
    Unsupported,
    /// To the master of the slot of the channel at argument 1.
    Publish,
}

/// The commands that the proxy answers itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Local {
    /// `AUTH [user] password`
    Auth,
    /// `HELLO [version [AUTH user password] [SETNAME name]]`
    Hello,
    /// `SELECT database`
    Select,
    /// `PING [message]`
    Ping,
    /// `ECHO message`
    Echo,
    /// `ROLE`
    Role,
    /// `QUIT`
    Quit,
    /// `RESET`
    Reset,
    /// `TIME`
    Time,
    /// `COMMAND`, answered by [`reply`]
    Command,
    /// `COMMAND COUNT`, answered by [`reply`]
    CommandCount,
    /// `COMMAND INFO [name ...]`, answered by [`reply`]
    CommandInfo,
    /// `COMMAND DOCS [name ...]`, answered by [`reply`]
    CommandDocs,
    /// `COMMAND GETKEYS name [arg ...]`, answered by [`reply`]
    CommandGetKeys,
    /// `COMMAND GETKEYSANDFLAGS name [arg ...]`, answered by [`reply`]
    CommandGetKeysAndFlags,
    /// `COMMAND LIST [FILTERBY MODULE|ACLCAT|PATTERN filter]`, answered by [`reply`]
    CommandList,
    /// `CLIENT ID`
    ClientId,
    /// `CLIENT SETNAME name`
    ClientSetName,
    /// `CLIENT GETNAME`
    ClientGetName,
    /// `CLIENT SETINFO LIB-NAME|LIB-VER value`
    ClientSetInfo,
    /// `CLIENT INFO`
    ClientInfo,
    /// `CLIENT LIST [TYPE type] [ID id ...]`
    ClientList,
    /// `CLIENT KILL ...`
    ClientKill,
    /// `CLIENT NO-EVICT ON|OFF`
    ClientNoEvict,
    /// `CLIENT NO-TOUCH ON|OFF`
    ClientNoTouch,
    /// `CLIENT REPLY ON|OFF|SKIP`
    ClientReply,
    /// `CLIENT TRACKING ON|OFF [BCAST] [PREFIX prefix ...] [OPTIN] [OPTOUT] [NOLOOP]`
    ClientTracking,
    /// `CLIENT CACHING YES|NO`
    ClientCaching,
    /// `CLIENT TRACKINGINFO`
    ClientTrackingInfo,
    /// `CLIENT GETREDIR`
    ClientGetRedir,
    /// `CLIENT MAINT_NOTIFICATIONS ON|OFF [moving-endpoint-type type]`
    ClientMaintNotifications,
    /// `ASKING`, and the subcommands of CLUSTER that clients need
    Cluster,
    /// `INFO [section ...]`
    Info,
    /// `CONFIG GET pattern ...`
    ConfigGet,
    /// `CONFIG SET key value ...`
    ConfigSet,
    /// `CONFIG RESETSTAT`
    ConfigResetStat,
    /// `CONFIG REWRITE`
    ConfigRewrite,
    /// `LATENCY HISTOGRAM [command ...]`
    LatencyHistogram,
    /// `SLOWLOG GET [count]`
    SlowlogGet,
    /// `SLOWLOG LEN`
    SlowlogLen,
    /// `SLOWLOG RESET`
    SlowlogReset,
    /// `SLOTSINFO [start [count]]`
    SlotsInfo,
    /// `SLOTSMAPPING [slot]`
    SlotsMapping,
    /// `SLOTSHASHKEY key [key ...]`
    SlotsHashKey,
    /// `MULTI`
    Multi,
    /// `EXEC`
    Exec,
    /// `DISCARD`
    Discard,
    /// `WATCH key [key ...]`
    Watch,
    /// `UNWATCH`
    Unwatch,
    /// `CLIENT UNBLOCK id [TIMEOUT|ERROR]`
    ClientUnblock,
    /// `ACL WHOAMI`
    AclWhoAmI,
    /// `ACL USERS`
    AclUsers,
    /// `ACL LIST`
    AclList,
    /// `ACL GETUSER name`
    AclGetUser,
    /// `ACL CAT [category]`
    AclCat,
    /// `ACL DRYRUN name command [arg ...]`
    AclDryRun,
    /// `ACL GENPASS [bits]`
    AclGenPass,
    /// `ACL SETUSER name [rule ...]`
    AclSetUser,
    /// `ACL DELUSER name ...`
    AclDelUser,
    /// `ACL LOG [count|RESET]`
    AclLog,
    /// `ACL SAVE`
    AclSave,
    /// `READONLY`
    ReadOnly,
    /// `READWRITE`
    ReadWrite,
    /// `CLIENT PAUSE timeout [WRITE|ALL]`
    ClientPause,
    /// `CLIENT UNPAUSE`
    ClientUnpause,
    /// `HELP` of any container, answered by [`reply`]
    Help,
    /// `SUBSCRIBE channel [channel ...]`
    Subscribe,
    /// `PSUBSCRIBE pattern [pattern ...]`
    Psubscribe,
    /// `SSUBSCRIBE channel [channel ...]`
    Ssubscribe,
    /// `UNSUBSCRIBE [channel ...]`
    Unsubscribe,
    /// `PUNSUBSCRIBE [pattern ...]`
    Punsubscribe,
    /// `SUNSUBSCRIBE [channel ...]`
    Sunsubscribe,
    /// `MONITOR`
    Monitor,
}

/// How to run a command that concerns every server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FanOut {
    /// `SCAN`: one group after the other.
    Scan,
    /// `KEYS`: the keys of all groups.
    Keys,
    /// `DBSIZE`: the sum, without the keys that do not belong to clients.
    DbSize,
    /// `RANDOMKEY`: a key of a group that is chosen at random, weighted by size.
    RandomKey,
    /// `FLUSHDB`
    FlushDb,
    /// `FLUSHALL`
    FlushAll,
    /// `SCRIPT LOAD`
    ScriptLoad,
    /// `SCRIPT EXISTS`
    ScriptExists,
    /// `SCRIPT FLUSH`
    ScriptFlush,
    /// `SCRIPT KILL`, `FUNCTION KILL`: on whichever server runs one.
    Kill,
    /// `FUNCTION STATS`: the reply of the server that runs a function.
    Running,
    /// All servers do the same. Returns the first reply, or the first error.
    Alike,
    /// Asks all servers and adds up their numbers.
    Sum,
    /// Asks all servers and returns the minimum.
    Least,
    /// Asks all servers and joins their texts.
    Text,
    /// Asks all servers and joins their arrays.
    List,
    /// Asks all servers and returns each name once.
    Names,
    /// Asks all servers and returns the number for each name over all shards.
    Counts,
    /// Asks all servers and returns the maximum.
    Most,
    /// `MEMORY STATS`: the sums over all servers.
    Memory,
    /// All servers would give the same reply, so only the first one is asked.
    First,
    /// Supported only if there is one group.
    Single,
    /// `WAIT`, `WAITAOF`: the minimum over all servers.
    Acks,
    /// `CODIS.SERVER`: the named server.
    Server,
    /// `DEBUG`: the server of its key, or all servers, if it is allowed.
    Debug,
}

/// Adds the constant functions that tables need to a set of flags.
macro_rules! const_flags {
    ($($type:ident),*) => {$(
        impl $type {
            /// All of the given flags together.
            #[must_use]
            pub const fn of(flags: &[Self]) -> Self {
                match flags {
                    [] => Self::empty(),
                    [first, rest @ ..] => first.union(Self::of(rest)),
                }
            }

            }
    )*};
}
const_flags!(Flags, KeyFlags);

bitflags::bitflags! {
    /// The properties that Redis reports for a command (the flags of `COMMAND INFO`).
    /// Each has Redis's name, in upper case.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Flags: u32 {
        /// May change data.
        const WRITE = 1 << 0;
        /// Only reads data.
        const READONLY = 1 << 1;
        /// Refused when the server is out of memory.
        const DENYOOM = 1 << 2;
        /// Comes from a module.
        const MODULE = 1 << 3;
        /// Administers the server.
        const ADMIN = 1 << 4;
        /// Belongs to publish and subscribe.
        const PUBSUB = 1 << 5;
        /// Not allowed in scripts.
        const NOSCRIPT = 1 << 6;
        /// May block the client.
        const BLOCKING = 1 << 7;
        /// Allowed while the server loads its data.
        const LOADING = 1 << 8;
        /// Allowed on a replica with stale data.
        const STALE = 1 << 9;
        /// Not shown by MONITOR.
        const SKIP_MONITOR = 1 << 10;
        /// Not in the slow log.
        const SKIP_SLOWLOG = 1 << 11;
        /// Allowed on a slot that is being imported (Redis Cluster).
        const ASKING = 1 << 12;
        /// Takes constant or logarithmic time.
        const FAST = 1 << 13;
        /// Allowed before AUTH.
        const NO_AUTH = 1 << 14;
        /// May be replicated although it is not a write.
        const MAY_REPLICATE = 1 << 15;
        /// Allowed while a script keeps the server busy.
        const ALLOW_BUSY = 1 << 16;
        /// Its keys may be absent.
        const NO_MANDATORY_KEYS = 1 << 17;
        /// Not allowed while the server loads its data asynchronously.
        const NO_ASYNC_LOADING = 1 << 18;
        /// Not allowed in a transaction.
        const NO_MULTI = 1 << 19;
        /// Its keys are not at fixed positions.
        const MOVABLEKEYS = 1 << 20;
    }
}

bitflags::bitflags! {
    /// What a command does with the keys of one [`KeySpec`].
    /// Each has Redis's name, in upper case.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct KeyFlags: u16 {
        /// Reads the value.
        const RO = 1 << 0;
        /// Changes a part of the value.
        const RW = 1 << 1;
        /// Overwrites the value.
        const OW = 1 << 2;
        /// Removes the key.
        const RM = 1 << 3;
        /// Gives the value's content to the client.
        const ACCESS = 1 << 4;
        /// Changes existing data.
        const UPDATE = 1 << 5;
        /// Adds data.
        const INSERT = 1 << 6;
        /// Deletes data.
        const DELETE = 1 << 7;
        /// Is routed like a key but is not one (a shard channel).
        const NOT_KEY = 1 << 8;
        /// Does not always find all the keys.
        const INCOMPLETE = 1 << 9;
        /// The effect depends on the arguments.
        const VARIABLE_FLAGS = 1 << 10;
    }
}

/// One rule that finds keys in a request, as in Redis's key specifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeySpec {
    /// Where to start.
    pub begin: Begin,
    /// Which arguments from there on are keys.
    pub find: Find,
    /// What the command does with the keys.
    pub flags: KeyFlags,
}

/// Where the keys of a [`KeySpec`] begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begin {
    /// At this argument.
    Index(u8),
    /// After this word.
    Keyword {
        /// The word, in any letter case.
        word: &'static [u8],
        /// Where to start searching. If positive, forwards from this argument. If negative,
        /// backwards from this position, counted from the end.
        from: i8,
    },
    /// The command's own grammar determines it.
    Unknown,
}

/// Which arguments are keys, counted from the start of a [`KeySpec`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Find {
    /// Consecutive keys from the first one on.
    Range {
        /// The last key, counted from the first one. If negative, counted from the end (-1 is the
        /// last argument).
        last: i8,
        /// The distance from one key to the next.
        step: u8,
        /// With `last` -1: only the first 1/`limit` of the arguments are keys.
        limit: u8,
    },
    /// As many keys as an argument says.
    Numkeys {
        /// The position of the number.
        at: u8,
        /// The position of the first key.
        first: u8,
        /// The distance from one key to the next.
        step: u8,
    },
    /// The command's own grammar determines it.
    Unknown,
}

/// Whether the command only reads data, so that a replica may serve it.
#[inline]
#[must_use]
pub fn is_read_only(id: CommandId) -> bool {
    id.command().flags.intersects(Flags::READONLY)
}

/// Whether the command may change data, either directly or through commands that it runs.
#[inline]
#[must_use]
pub fn may_write(id: CommandId) -> bool {
    id.command().flags.intersects(Flags::WRITE)
        || matches!(id, ids::EXEC | ids::EVAL | ids::EVALSHA | ids::FCALL)
}
