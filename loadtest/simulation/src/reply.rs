//! Replies and requests of servers, as values and as bytes.

use codis_testbed::Value;
pub use codis_testbed::encode;

/// A reply.
#[derive(Clone, PartialEq, Eq)]
pub enum Reply {
    /// A null.
    Nil,
    /// An integer.
    Int(i64),
    /// A simple string.
    Status(String),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// An error.
    Error(String),
    /// An array.
    Array(Vec<Reply>),
    /// Alternating fields and values.
    Map(Vec<Reply>),
    /// A push message of RESP3, which is not a reply.
    Push(Vec<Reply>),
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        write!(out, "{}", bytes[..bytes.len().min(200)].escape_ascii())
    }
}

impl Reply {
    /// `+OK`.
    pub fn ok() -> Self {
        Self::Status("OK".into())
    }

    /// A bulk string with a copy of these bytes.
    pub fn bulk(bytes: impl AsRef<[u8]>) -> Self {
        Self::Bulk(bytes.as_ref().to_vec())
    }

    /// Encodes the reply in RESP2.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Nil => out.extend_from_slice(b"$-1\r\n"),
            Self::Int(number) => out.extend_from_slice(format!(":{number}\r\n").as_bytes()),
            Self::Status(text) => out.extend_from_slice(format!("+{text}\r\n").as_bytes()),
            Self::Error(text) => out.extend_from_slice(format!("-{text}\r\n").as_bytes()),
            Self::Bulk(bytes) => bulk(bytes, out),
            Self::Array(items) => {
                out.extend_from_slice(format!("*{}\r\n", items.len()).as_bytes());
                items.iter().for_each(|item| item.encode(out));
            }
            // In RESP2, a map is a list of fields and values.
            Self::Map(items) => Self::Array(items.clone()).encode(out),
            Self::Push(items) => {
                out.extend_from_slice(format!(">{}\r\n", items.len()).as_bytes());
                items.iter().for_each(|item| item.encode3(out));
            }
        }
    }

    /// Encodes the reply in RESP3, which has only one type of null.
    pub fn encode3(&self, out: &mut Vec<u8>) {
        match self {
            Self::Nil => out.extend_from_slice(b"_\r\n"),
            Self::Array(items) => {
                out.extend_from_slice(format!("*{}\r\n", items.len()).as_bytes());
                items.iter().for_each(|item| item.encode3(out));
            }
            Self::Map(items) => {
                out.extend_from_slice(format!("%{}\r\n", items.len() / 2).as_bytes());
                items.iter().for_each(|item| item.encode3(out));
            }
            other => other.encode(out),
        }
    }

    /// The reply as bytes, in either protocol.
    pub fn to_bytes(&self, resp3: bool) -> Vec<u8> {
        let mut out = Vec::new();
        if resp3 {
            self.encode3(&mut out)
        } else {
            self.encode(&mut out)
        }
        out
    }

    /// Parses the reply at the start of `bytes`, in either protocol. Returns it with its length,
    /// once it is complete.
    pub fn parse(bytes: &[u8]) -> Option<(Self, usize)> {
        let mut rest = bytes;
        Some((Self::of(Value::read(&mut rest).ok()?), bytes.len() - rest.len()))
    }

    fn of(value: Value) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let all = |items: Vec<Value>| items.into_iter().map(Self::of).collect();
        match value {
            Value::Null | Value::NullBulk | Value::NullArray => Self::Nil,
            Value::Integer(number) => Self::Int(number),
            Value::Simple(bytes) => Self::Status(text(bytes)),
            Value::Error(bytes) => Self::Error(text(bytes)),
            Value::Bulk(bytes) => Self::Bulk(bytes),
            Value::Array(items) | Value::Set(items) => Self::Array(all(items)),
            Value::Map(items) => Self::Map(all(items)),
            Value::Push(items) => Self::Push(all(items)),
            other => panic!("no simulated server sends {other:?}"),
        }
    }
}

fn bulk(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("${}\r\n", bytes.len()).as_bytes());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// A command with its arguments.
pub type Request = Vec<Vec<u8>>;

/// A request made of text.
pub fn request<T: AsRef<[u8]>>(parts: &[T]) -> Request {
    parts.iter().map(|part| part.as_ref().to_vec()).collect()
}

/// A request in readable form, for failure messages.
pub fn shown(parts: &[Vec<u8>]) -> String {
    let words = parts.iter().map(|part| part[..part.len().min(40)].escape_ascii().to_string());
    words.collect::<Vec<_>>().join(" ")
}

/// Parses the request at the start of `bytes`. Returns it with its length, once it is complete. An
/// error means that it is invalid.
pub fn parse_request(bytes: &[u8]) -> Result<Option<(Request, usize)>, String> {
    if bytes.first().is_some_and(|first| *first != b'*') {
        return Err(format!("a server was sent {}", bytes[..bytes.len().min(80)].escape_ascii()));
    }
    let Some((count, mut at)) = read_number(bytes, b'*')? else {
        return Ok(None);
    };
    let mut args = Vec::with_capacity(count);
    for _ in 0..count {
        let Some((len, header)) = read_number(&bytes[at..], b'$')? else {
            return Ok(None);
        };
        let start = at + header;
        if bytes.len() < start + len + 2 {
            return Ok(None);
        }
        if &bytes[start + len..start + len + 2] != b"\r\n" {
            return Err("a server was sent a bulk string without its end".into());
        }
        args.push(bytes[start..start + len].to_vec());
        at = start + len + 2;
    }
    Ok(Some((args, at)))
}

fn read_number(bytes: &[u8], kind: u8) -> Result<Option<(usize, usize)>, String> {
    let Some(end) = bytes.iter().take(24).position(|byte| *byte == b'\n') else {
        return Ok(None);
    };
    let text = bytes[..end].strip_prefix(&[kind]).and_then(|text| text.strip_suffix(b"\r"));
    let number = text.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
    match number {
        Some(number) => Ok(Some((number, end + 1))),
        None => Err(format!("a server was sent {}", bytes[..=end].escape_ascii())),
    }
}

/// The push message that reports changed keys.
pub fn invalidation(keys: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let keys = keys.into_iter().map(Reply::Bulk).collect();
    Reply::Push(vec![Reply::bulk("invalidate"), Reply::Array(keys)]).to_bytes(true)
}
