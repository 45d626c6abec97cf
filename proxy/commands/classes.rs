//! What the proxy does with each command: the decisions in the command table that people make.
//!
//! Every command and subcommand that the server reports must be in exactly one of these lists.
//! Exceptions are a container's own HELP, and containers that cannot be called themselves: these
//! are classified automatically. The generator fails if a command is missing.

/// Forwarded to the server that owns the keys. The server's key specs show whether there is one key
/// at argument 1, or keys elsewhere.
pub(crate) const FORWARDED: &[&str] = &[
    "copy dump expire expireat expiretime move persist pexpire pexpireat pexpiretime pttl rename",
    "renamenx restore sort sort_ro ttl type",
    "object|encoding object|freq object|idletime object|refcount memory|usage",
    "append decr decrby get getdel getex getrange getset incr incrby incrbyfloat lcs msetnx psetex",
    "set setex setnx setrange strlen substr",
    "delex delifeq digest increx msetex",
    "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget",
    "armset arnext arop arring arscan arseek arset",
    "bitcount bitfield bitfield_ro bitop bitpos getbit setbit",
    "hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset",
    "hsetnx hstrlen hvals",
    "hexpire hexpireat hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl \
     hsetex",
    "httl",
    "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
    "lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem lset ltrim rpop rpoplpush",
    "rpush rpushx",
    "sadd scard sdiff sdiffstore sinter sintercard sinterstore sismember smembers smismember smove",
    "spop srandmember srem sscan sunion sunionstore",
    "zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore zlexcount zmpop",
    "zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem",
    "zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore",
    "zrevrank zscan zscore zunion zunionstore",
    "pfadd pfcount pfmerge",
    "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro",
    "geosearch geosearchstore",
    "xack xadd xautoclaim xclaim xdel xlen xpending xrange xrevrange xsetid xtrim",
    "xackdel xcfgset xdelex xidmprecord xnack",
    "xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid",
    "xinfo|consumers xinfo|groups xinfo|stream",
    "eval eval_ro evalsha evalsha_ro fcall fcall_ro",
];

/// Forwarded to the server that owns the keys, on a dedicated connection if they may block.
pub(crate) const BLOCKING: &[&str] =
    &["blpop brpop blmove brpoplpush blmpop bzmpop bzpopmax bzpopmin xread xreadgroup"];

/// Split by server, with the replies combined: the command and its `Split` variant.
pub(crate) const SPLIT: &[(&str, &str)] = &[
    ("mget", "Mget"),
    ("mset", "Mset"),
    ("del", "Sum"),
    ("unlink", "Sum"),
    ("exists", "Sum"),
    ("touch", "Sum"),
];

/// Sent to the master of the channel's slot: the command, and how it differs.
pub(crate) const PUBLISHED: &[(&str, &str)] = &[
    (
        "publish",
        "goes to the master of the channel's slot; the reply counts connections of proxies with \
         subscribers, not the subscribers",
    ),
    ("spublish", "as PUBLISH; shard channels have separate names, as in Redis"),
];

/// The note for SUBSCRIBE and PSUBSCRIBE.
const KEYSPACE: &str =
    "keyspace notifications come from all masters; the servers need `notify-keyspace-events`";

/// Sent to the masters of all groups: the command, its `FanOut` variant, and how the reply
/// differs from that of a Redis server (empty: not at all).
pub(crate) const FAN_OUT: &[(&str, &str, &str)] = &[
    (
        "scan",
        "Scan",
        "one cursor for all groups, below 2^53; a key may be returned twice if its slot moves \
         during the scan, or if the product has billions of keys",
    ),
    ("keys", "Keys", ""),
    (
        "dbsize",
        "DbSize",
        "the sum of all groups; an estimate until a move has deleted its old copies",
    ),
    ("randomkey", "RandomKey", ""),
    (
        "flushdb",
        "FlushDb",
        "not atomic across groups; waits while a slot is about to move or is locked",
    ),
    (
        "flushall",
        "FlushAll",
        "not atomic across groups; waits while a slot is about to move or is locked",
    ),
    ("lastsave", "Least", "the earliest time of all groups"),
    ("save", "Alike", "all masters"),
    ("bgsave", "Alike", "all masters"),
    ("bgrewriteaof", "Alike", "all masters"),
    ("script|load", "ScriptLoad", "all masters; later masters get the script when it is called"),
    (
        "script|exists",
        "ScriptExists",
        "1 if every master has the script or can get it from the proxy",
    ),
    (
        "script|flush",
        "ScriptFlush",
        "all masters; other proxies and shards may still remember scripts",
    ),
    ("script|kill", "Kill", "every master that runs one"),
    (
        "function|load",
        "Alike",
        "all masters; a slot that moves takes the library along if the new group lacks it",
    ),
    ("function|delete", "Alike", "all masters"),
    ("function|flush", "Alike", "all masters"),
    ("function|restore", "Alike", "all masters"),
    ("function|kill", "Kill", "every master that runs one"),
    (
        "function|stats",
        "Running",
        "from the master that runs a function, or else from the first group's master; a \
         function with checks counts twice, and runs as `__codis_NAME`",
    ),
    ("function|dump", "First", "from the first group's master"),
    ("function|list", "First", "from the first group's master"),
    ("module|list", "First", "from the first group's master"),
    ("script|show", "First", "from the first group's master"),
    ("lolwut", "First", "from the first group's master"),
    ("memory|purge", "Alike", "all masters"),
    ("memory|doctor", "Text", "the texts of all groups, one after the other"),
    ("memory|malloc-stats", "Text", "the texts of all groups, one after the other"),
    ("memory|stats", "Memory", "the sums over all masters; CODIS.SERVER asks a single server"),
    ("latency|doctor", "Text", "the texts of all groups, one after the other"),
    ("latency|graph", "Text", "the texts of all groups, one after the other"),
    ("latency|history", "List", "the entries of all masters, one after the other"),
    ("latency|latest", "List", "the entries of all masters, one after the other"),
    ("latency|reset", "Sum", "all masters"),
    ("pubsub|channels", "Names", "the subscriptions of all proxies"),
    ("pubsub|shardchannels", "Names", "the subscriptions of all proxies"),
    ("pubsub|numsub", "Counts", "the subscriptions of all proxies"),
    ("pubsub|shardnumsub", "Counts", "the subscriptions of all proxies"),
    ("pubsub|numpat", "Most", "the subscriptions of all proxies"),
    (
        "wait",
        "Acks",
        "the lowest number of the masters with the connection's writes; takes up to 50 ms longer, \
         because replicas acknowledge once more",
    ),
    ("waitaof", "Acks", "as WAIT; the masters need Redis 7.2 or newer"),
    (
        "codis.server",
        "Server",
        "a Codis command: runs a command on the named server; admin commands need \
         `backend_admin_commands`",
    ),
    (
        "debug",
        "Debug",
        "needs `backend_admin_commands`; runs on the server of its key, or on all masters",
    ),
];

/// The note for the commands of Redis Cluster.
const CLUSTER_PORT: &str = "only on `proxy_cluster_addr`, where each proxy is a master";

/// Answered by the proxy itself: the command, its `Local` variant, and how the reply differs from
/// that of a Redis server (empty: not at all).
pub(crate) const LOCAL: &[(&str, &str, &str)] = &[
    (
        "auth",
        "Auth",
        "the users in the proxy's configuration; `session_auth` is the default user's password",
    ),
    (
        "hello",
        "Hello",
        "the id is that of the connection to the proxy; while a master supports only RESP2, \
         `HELLO 3` fails with the error of such a server",
    ),
    ("select", "Select", "up to the proxy's `backend_number_databases`"),
    ("ping", "Ping", "answered by the proxy; `PING host:port` asks a server in the topology"),
    ("echo", "Echo", ""),
    ("quit", "Quit", ""),
    ("reset", "Reset", ""),
    ("role", "Role", "a master without replicas, or a replica at a standby"),
    ("time", "Time", "the clock of the proxy's machine"),
    ("command", "Command", "only the commands that the proxy supports"),
    ("command|count", "CommandCount", "only the commands that the proxy supports"),
    ("command|info", "CommandInfo", "nil for commands that the proxy does not support"),
    ("command|docs", "CommandDocs", "only the commands that the proxy supports"),
    ("command|getkeys", "CommandGetKeys", ""),
    ("command|getkeysandflags", "CommandGetKeysAndFlags", ""),
    ("command|list", "CommandList", "only the commands that the proxy supports"),
    ("client|id", "ClientId", "the id of the connection to the proxy"),
    ("client|setname", "ClientSetName", "the name of the connection to the proxy"),
    ("client|getname", "ClientGetName", "the name of the connection to the proxy"),
    ("client|setinfo", "ClientSetInfo", "as in Redis 7.2, whatever the servers' version"),
    ("client|info", "ClientInfo", "the connection to the proxy"),
    ("client|list", "ClientList", "the clients of this proxy, on all shards"),
    (
        "client|kill",
        "ClientKill",
        "the clients of this proxy; with USER, those of all proxies if the product has users",
    ),
    (
        "client|no-evict",
        "ClientNoEvict",
        "protects the client from the proxy's `maxmemory_clients`",
    ),
    (
        "client|no-touch",
        "ClientNoTouch",
        "no effect on servers before Redis 7.2, which do not support it",
    ),
    (
        "client|maint_notifications",
        "ClientMaintNotifications",
        "a proxy that stops sends MOVING; on `proxy_cluster_addr`, changes are sent as SMIGRATED",
    ),
    ("client|reply", "ClientReply", ""),
    (
        "client|tracking",
        "ClientTracking",
        "all keys are invalidated when a slot moves or a server connection is lost; streams read \
         by XREAD with BLOCK are not tracked; while such a client also watches keys, commands with \
         keys on several servers get CROSSSLOT",
    ),
    (
        "client|caching",
        "ClientCaching",
        "inside a transaction it applies to the command after EXEC",
    ),
    ("client|trackinginfo", "ClientTrackingInfo", ""),
    ("client|getredir", "ClientGetRedir", ""),
    ("client|unblock", "ClientUnblock", "the clients of this proxy, on all shards"),
    (
        "client|pause",
        "ClientPause",
        "the clients of this proxy, on all shards; CLIENT commands are never paused; with WRITE, \
         EVALSHA of a `no-writes` script waits if the proxy has not seen the script",
    ),
    ("client|unpause", "ClientUnpause", ""),
    (
        "readonly",
        "ReadOnly",
        "the session's reads may go to replicas, whatever `backend_primary_only` says",
    ),
    (
        "readwrite",
        "ReadWrite",
        "the session's reads go to masters, whatever `backend_primary_only` says",
    ),
    (
        "multi",
        "Multi",
        "with keys on several servers, it may only read, or set, expire and delete whole keys: see \
         the setting `transactions`",
    ),
    (
        "exec",
        "Exec",
        "a server error before anything runs, such as OOM, is returned as an EXECABORT with its \
         text; PUBLISH, SCAN and INFO run after the servers have replied",
    ),
    ("discard", "Discard", ""),
    ("watch", "Watch", "all keys must be on one server; EXEC also returns nil if a slot has moved"),
    ("unwatch", "Unwatch", ""),
    ("acl|whoami", "AclWhoAmI", ""),
    ("acl|users", "AclUsers", ""),
    ("acl|list", "AclList", "hashes of the product's users only with `+acl|setuser`"),
    ("acl|getuser", "AclGetUser", "hashes of the product's users only with `+acl|setuser`"),
    ("acl|cat", "AclCat", ""),
    ("acl|dryrun", "AclDryRun", ""),
    ("acl|genpass", "AclGenPass", ""),
    ("acl|setuser", "AclSetUser", "for all proxies; needs a rule with its own name"),
    ("acl|deluser", "AclDelUser", "for all proxies; needs a rule with its own name"),
    (
        "acl|log",
        "AclLog",
        "of all connected proxies, without scripts; needs a rule with its own name",
    ),
    ("acl|save", "AclSave", "does nothing, because each change is stored at once"),
    ("info", "Info", "the proxy's own sections; `INFO host:port` asks a server in the topology"),
    ("config|get", "ConfigGet", "the proxy's own settings, and those of the masters"),
    ("config|set", "ConfigSet", "the proxy's own settings, and harmless ones of all servers"),
    ("config|resetstat", "ConfigResetStat", "the proxy's own counters"),
    ("config|rewrite", "ConfigRewrite", "the proxy's own configuration file"),
    (
        "latency|histogram",
        "LatencyHistogram",
        "durations as measured by this proxy; CODIS.SERVER asks a single server",
    ),
    ("slowlog|get", "SlowlogGet", "requests that this proxy measured as slow"),
    ("slowlog|len", "SlowlogLen", "requests that this proxy measured as slow"),
    ("slowlog|reset", "SlowlogReset", "requests that this proxy measured as slow"),
    ("subscribe", "Subscribe", KEYSPACE),
    ("psubscribe", "Psubscribe", KEYSPACE),
    ("ssubscribe", "Ssubscribe", "one call may name channels in different slots"),
    ("unsubscribe", "Unsubscribe", ""),
    ("punsubscribe", "Punsubscribe", ""),
    ("sunsubscribe", "Sunsubscribe", ""),
    (
        "monitor",
        "Monitor",
        "the requests of this proxy's clients, on all shards; at most `monitor_max_clients` at a \
         time",
    ),
    ("asking", "Cluster", CLUSTER_PORT),
    ("cluster|help", "Cluster", CLUSTER_PORT),
    ("cluster|info", "Cluster", CLUSTER_PORT),
    ("cluster|keyslot", "Cluster", CLUSTER_PORT),
    ("cluster|myid", "Cluster", CLUSTER_PORT),
    ("cluster|myshardid", "Cluster", CLUSTER_PORT),
    ("cluster|nodes", "Cluster", CLUSTER_PORT),
    ("cluster|replicas", "Cluster", CLUSTER_PORT),
    ("cluster|shards", "Cluster", CLUSTER_PORT),
    ("cluster|slaves", "Cluster", CLUSTER_PORT),
    ("cluster|slots", "Cluster", CLUSTER_PORT),
    ("slotsinfo", "SlotsInfo", "a Codis command: the slots and their groups"),
    ("slotsmapping", "SlotsMapping", "a Codis command: the slots and their servers"),
    ("slotshashkey", "SlotsHashKey", "a Codis command: the slot of each key"),
];

/// Forwarded commands with differences beyond the rule that all keys must be on one server.
pub(crate) const DIFFERENCES: &[(&str, &str)] = &[
    ("hscan sscan zscan", "starts again if the key gets another server"),
    (
        "sort sort_ro",
        "BY, GET and STORE may name keys on any servers, for at most 10,000 values (elements times \
         patterns) and 16 MB; not in a transaction, nor if STORE names the sorted key",
    ),
    (
        "eval eval_ro evalsha evalsha_ro fcall fcall_ro",
        "all declared keys on one server; without keys, the first argument chooses the server as \
         if it were a key",
    ),
    (
        "blpop brpop bzpopmin bzpopmax blmpop bzmpop",
        "keys on any servers; with several servers, a new client may be served before one that \
         already waits",
    ),
    ("lmpop zmpop", "keys on any servers"),
    ("msetex", "not atomic across groups; with NX or XX, all keys on one server"),
    ("xread xreadgroup", "keys on any servers; each server answers for its own streams"),
    (
        "sunion sinter sdiff sintercard sunionstore sinterstore sdiffstore zunion zinter zdiff \
         zintercard zunionstore zinterstore zdiffstore zrangestore geosearchstore bitop pfcount \
         pfmerge lcs copy georadius georadiusbymember",
        "keys on any servers; it runs on one of them, which gets at most 16 MB of values from the \
         others",
    ),
    (
        "rename renamenx",
        "both keys on one server: between two servers, a concurrent change of the key could be \
         lost",
    ),
];

/// Not supported yet, and why.
pub(crate) const UNSUPPORTED: &[(&str, &str)] = &[
    (
        "swapdb",
        "servers would swap one after another, and clients would see a mix of both databases",
    ),
    ("script|debug", "it needs a separate connection: connect to a server"),
    ("acl acl|load", "there is no ACL file: use ACL SETUSER or `codis-admin apply`"),
    (
        "client|capa client|import-source",
        "it is about the client of a server, which is the proxy here",
    ),
    (
        "commandlog|get commandlog|len commandlog|reset hotkeys|get hotkeys|reset hotkeys|start \
         hotkeys|stop",
        "it asks a single server: use CODIS.SERVER host:port, or connect to that server",
    ),
    (
        "restore-asking cluster|addslots cluster|addslotsrange cluster|bumpepoch \
         cluster|count-failure-reports cluster|countkeysinslot cluster|delslots \
         cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget \
         cluster|getkeysinslot cluster|links cluster|meet cluster|replicate cluster|reset \
         cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|slot-stats \
         cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations \
         cluster|migrateslots cluster|migration cluster|syncslots clusterscan trimslots",
        "it needs the slots and nodes of a real Redis Cluster",
    ),
    (
        "failover migrate module|load module|loadex module|unload \
         pfdebug pfselftest psync replconf replicaof shutdown slaveof sync",
        "it administers a single server: connect to that server",
    ),
];

/// A command that no server has, added by hand.
pub(crate) struct Added {
    /// Its name, `container|subcommand` for a subcommand.
    pub(crate) name: &'static str,
    /// The arity, as Redis counts it.
    pub(crate) arity: i64,
    /// The flags, as `COMMAND INFO` names them.
    pub(crate) flags: &'static [&'static str],
    /// The ACL categories.
    pub(crate) categories: &'static [&'static str],
    /// The hints for clients that split requests themselves.
    pub(crate) tips: &'static [&'static str],
    /// A one-line summary.
    pub(crate) summary: &'static str,
    /// The version that introduced it.
    pub(crate) since: &'static str,
    /// The command group in the documentation.
    pub(crate) group: &'static str,
    /// The time complexity.
    pub(crate) complexity: &'static str,
    /// Its arguments: (name, type, flags).
    pub(crate) arguments: &'static [(&'static str, &'static str, &'static [&'static str])],
}

/// The commands that only the proxy has.
pub(crate) const ADDED: &[Added] = &[
    Added {
        name: "client|maint_notifications",
        arity: -3,
        flags: &["noscript", "loading", "stale"],
        categories: &["@slow", "@connection"],
        tips: &[],
        summary: "Ask for a push message before the proxy stops",
        since: "1.0.0",
        group: "connection",
        complexity: "O(1)",
        arguments: &[
            ("on|off", "string", &[]),
            ("moving-endpoint-type", "string", &["optional"]),
            ("type", "string", &["optional"]),
        ],
    },
    Added {
        name: "codis.server",
        arity: -3,
        flags: &["admin", "noscript", "loading", "stale"],
        categories: &["@admin", "@slow", "@dangerous"],
        tips: &[],
        summary: "Run a command on one server of the topology",
        since: "1.0.0",
        group: "server",
        complexity: "Depends on the command",
        arguments: &[
            ("host:port", "string", &[]),
            ("command", "string", &[]),
            ("argument", "string", &["optional", "multiple"]),
        ],
    },
    Added {
        name: "slotsinfo",
        arity: -1,
        flags: &["loading", "stale"],
        categories: &["@slow"],
        tips: &[],
        summary: "List slots and the groups that own them",
        since: "1.0.0",
        group: "cluster",
        complexity: "O(N) where N is the number of slots asked for",
        arguments: &[("start", "integer", &["optional"]), ("count", "integer", &["optional"])],
    },
    Added {
        name: "slotsmapping",
        arity: -1,
        flags: &["loading", "stale"],
        categories: &["@slow"],
        tips: &[],
        summary: "List slots and the servers that own them",
        since: "1.0.0",
        group: "cluster",
        complexity: "O(N) where N is the number of slots asked for",
        arguments: &[("slot", "integer", &["optional"])],
    },
    Added {
        name: "slotshashkey",
        arity: -2,
        flags: &["loading", "stale", "fast"],
        categories: &["@fast"],
        tips: &[],
        summary: "Return the slot of each key",
        since: "1.0.0",
        group: "cluster",
        complexity: "O(N) where N is the number of keys",
        arguments: &[("key", "string", &["multiple"])],
    },
];
