//! The commands with which slot moves and imports copy a large key in pieces.

/// The size of one command, so that no server is blocked for long.
pub const PIECE_BYTES: usize = 256 << 10;

/// The maximum number of elements in one command.
pub const PIECE_ELEMENTS: usize = 500;

/// A command and its arguments.
type Request = Vec<Vec<u8>>;

/// A type of value that consists of elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Collection {
    /// A list.
    List,
    /// A set.
    Set,
    /// A sorted set.
    Zset,
    /// A hash.
    Hash,
}

impl Collection {
    /// How many strings an element has: its name, and perhaps a value or score.
    #[must_use]
    pub fn width(self) -> usize {
        match self {
            Self::List | Self::Set => 1,
            Self::Zset | Self::Hash => 2,
        }
    }

    /// The command that counts the elements.
    #[must_use]
    pub fn length_command(self) -> &'static str {
        match self {
            Self::List => "LLEN",
            Self::Set => "SCARD",
            Self::Zset => "ZCARD",
            Self::Hash => "HLEN",
        }
    }

    /// The command that reads a piece. That of a list takes a range, the others a cursor.
    #[must_use]
    pub fn read_command(self) -> &'static str {
        match self {
            Self::List => "LRANGE",
            Self::Set => "SSCAN",
            Self::Zset => "ZSCAN",
            Self::Hash => "HSCAN",
        }
    }

    /// The request that adds a piece. `items` are in the order in which they are read.
    #[must_use]
    pub fn add(self, key: &[u8], mut items: Vec<Vec<u8>>) -> Request {
        let command = match self {
            Self::List => "RPUSH",
            Self::Set => "SADD",
            Self::Zset => "ZADD",
            Self::Hash => "HSET",
        };
        if self == Self::Zset {
            // Read as member and score, but written as score and member.
            items.as_chunks_mut::<2>().0.iter_mut().for_each(|pair| pair.reverse());
        }
        [command.into(), key.to_vec()].into_iter().chain(items).collect()
    }
}

/// The request that sets when a field of a hash expires.
#[must_use]
pub fn expire_field(key: &[u8], field: &[u8], at_ms: u64) -> Request {
    let at_ms = at_ms.to_string();
    [b"HPEXPIREAT", key, at_ms.as_bytes(), b"FIELDS", b"1", field].map(<[u8]>::to_vec).into()
}
