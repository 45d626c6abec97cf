//! Which keys a command of a replication stream or an append-only file writes.
//!
//! Moves and imports share this table. It is needed because servers report where the keys of a
//! command are, but not all of them report which are written, and none in which database.

/// What a command writes. Positions count from the command's name, which is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writes {
    /// No key.
    Nothing,
    /// The first argument.
    First,
    /// The second argument, which follows a subcommand.
    Second,
    /// The first two arguments.
    Both,
    /// Every n-th argument, starting with the first.
    Every(usize),
    /// The argument at this position. The keys after it are only read.
    Result(usize),
    /// The argument after STORE or STOREDIST. The first argument is only read.
    Stored,
    /// The first argument, both in the current database and in the one that the second names.
    Moved,
    /// The second argument, in the database after DB if there is one. The first is only read.
    Copied,
    /// Any argument after the second, which is the number of declared keys: a script may use others
    /// too.
    Script,
    /// Function libraries.
    Functions,
    /// It empties or swaps whole databases.
    Databases,
    /// Keys that it does not name.
    Anything,
    /// The table lacks the command, so every argument may be a key.
    Unknown,
}

impl Writes {
    /// Looks a command up by its name, in any case.
    #[must_use]
    pub fn of(name: &[u8]) -> Self {
        let mut upper = [0; 24];
        let Some(upper) = upper.get_mut(..name.len()) else { return Self::Unknown };
        upper.copy_from_slice(name);
        upper.make_ascii_uppercase();
        match &*upper {
            b"APPEND" | b"BF.ADD" | b"BF.MADD" | b"BF.RESERVE" | b"BITFIELD" | b"BLPOP"
            | b"BRPOP" | b"BZPOPMAX" | b"BZPOPMIN" | b"CF.ADD" | b"CF.DEL" | b"CMS.INCRBY"
            | b"DECR" | b"DECRBY" | b"DELEX" | b"DELIFEQ" | b"EXPIRE" | b"EXPIREAT" | b"GEOADD"
            | b"GETDEL" | b"GETEX" | b"GETSET" | b"HDEL" | b"HEXPIRE" | b"HEXPIREAT"
            | b"HGETDEL" | b"HGETEX" | b"HIMPORT" | b"HINCRBY" | b"HINCRBYFLOAT" | b"HMSET"
            | b"HPERSIST" | b"HPEXPIRE" | b"HPEXPIREAT" | b"HSET" | b"HSETEX" | b"HSETNX"
            | b"INCR" | b"INCRBY" | b"INCRBYFLOAT" | b"JSON.ARRAPPEND" | b"JSON.DEL"
            | b"JSON.MERGE" | b"JSON.NUMINCRBY" | b"JSON.SET" | b"LINSERT" | b"LPOP" | b"LPUSH"
            | b"LPUSHX" | b"LREM" | b"LSET" | b"LTRIM" | b"PERSIST" | b"PEXPIRE" | b"PEXPIREAT"
            | b"PFADD" | b"PSETEX" | b"RESTORE" | b"RESTORE-ASKING" | b"RPOP" | b"RPUSH"
            | b"RPUSHX" | b"SADD" | b"SET" | b"SETBIT" | b"SETEX" | b"SETIFEQ" | b"SETNX"
            | b"SETRANGE" | b"SPOP" | b"SREM" | b"TDIGEST.ADD" | b"TOPK.ADD" | b"TS.ADD"
            | b"TS.CREATE" | b"XACK" | b"XACKDEL" | b"XADD" | b"XAUTOCLAIM" | b"XCFGSET"
            | b"XCLAIM" | b"XDEL" | b"XDELEX" | b"XNACK" | b"XSETID" | b"XTRIM" | b"ZADD"
            | b"ZINCRBY" | b"ZPOPMAX" | b"ZPOPMIN" | b"ZREM" | b"ZREMRANGEBYLEX"
            | b"ZREMRANGEBYRANK" | b"ZREMRANGEBYSCORE" => Self::First,
            b"SUNIONSTORE" | b"SINTERSTORE" | b"SDIFFSTORE" | b"ZUNIONSTORE" | b"ZINTERSTORE"
            | b"ZDIFFSTORE" | b"ZRANGESTORE" | b"GEOSEARCHSTORE" | b"PFMERGE" | b"CMS.MERGE" => {
                Self::Result(1)
            }
            b"BITOP" => Self::Result(2),
            b"BLMOVE" | b"BRPOPLPUSH" | b"LMOVE" | b"RENAME" | b"RENAMENX" | b"RPOPLPUSH"
            | b"SMOVE" => Self::Both,
            b"COPY" => Self::Copied,
            b"DEL" | b"PFCOUNT" | b"UNLINK" => Self::Every(1),
            b"EVAL" | b"EVALSHA" | b"FCALL" => Self::Script,
            b"EXEC" | b"MULTI" | b"PING" | b"PUBLISH" | b"REPLCONF" | b"SCRIPT" | b"SELECT"
            | b"SPUBLISH" | b"XREAD" => Self::Nothing,
            b"FLUSHALL" | b"FLUSHDB" | b"SWAPDB" => Self::Databases,
            b"FUNCTION" => Self::Functions,
            b"GEORADIUS" | b"GEORADIUSBYMEMBER" | b"SORT" => Self::Stored,
            b"MOVE" => Self::Moved,
            b"MSET" | b"MSETNX" => Self::Every(2),
            b"SLOTSMGRTSLOT" | b"SLOTSMGRTTAGONE" | b"SLOTSMGRTTAGSLOT" => Self::Anything,
            b"SLOTSRESTORE" => Self::Every(3),
            b"XGROUP" => Self::Second,
            _ => Self::Unknown,
        }
    }

    /// Visits the position of each key that a command of `len` words may write. If the key is not
    /// in the current database, the position of the database's number comes with it.
    pub fn visit<'a>(
        self,
        len: usize,
        arg: impl Fn(usize) -> &'a [u8],
        mut visit: impl FnMut(usize, Option<usize>),
    ) {
        let follows = |at: usize, word: &str| arg(at - 1).eq_ignore_ascii_case(word.as_bytes());
        let (first, last, step) = match self {
            Self::Nothing | Self::Functions | Self::Databases | Self::Anything => return,
            Self::First | Self::Moved => (1, 1, 1),
            Self::Second | Self::Copied => (2, 2, 1),
            Self::Both => (1, 2, 1),
            Self::Every(step) => (1, len, step),
            Self::Result(at) => (at, at, 1),
            Self::Script | Self::Stored => (3, len, 1),
            Self::Unknown => (1, len, 1),
        };
        for at in (first..len.min(last + 1)).step_by(step) {
            match self {
                Self::Stored if !follows(at, "STORE") && !follows(at, "STOREDIST") => {}
                Self::Copied => visit(at, (4..len).find(|at| follows(*at, "DB"))),
                _ => visit(at, None),
            }
        }
        if self == Self::Moved && len > 2 {
            visit(1, Some(2));
        }
    }
}
