//! Requests and replies.

use std::collections::BTreeMap;

/// A command and its arguments.
pub type Request = Vec<Vec<u8>>;

/// Builds a request from its parts.
#[must_use]
pub fn request<T: AsRef<[u8]>>(parts: &[T]) -> Request {
    parts.iter().map(|part| part.as_ref().to_vec()).collect()
}

/// A reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// No value.
    Nil,
    /// A number.
    Integer(i64),
    /// A bulk or simple string.
    Bytes(Vec<u8>),
    /// Several replies.
    Array(Vec<Value>),
    /// The server's error text.
    Error(String),
}

impl Value {
    /// The bytes of a string.
    #[must_use]
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Value::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The bytes of a string, by value.
    #[must_use]
    pub fn into_bytes(self) -> Option<Vec<u8>> {
        match self {
            Value::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The text of a string, if it is UTF-8.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    /// The number, which may also be in a string.
    #[must_use]
    pub fn integer(&self) -> Option<i64> {
        match self {
            Value::Integer(number) => Some(*number),
            _ => self.text()?.parse().ok(),
        }
    }

    /// The items of an array.
    #[must_use]
    pub fn into_items(self) -> Option<Vec<Value>> {
        match self {
            Value::Array(items) => Some(items),
            _ => None,
        }
    }

    /// The items of an array; none for any other reply.
    #[must_use]
    pub fn into_list(self) -> Vec<Value> {
        self.into_items().unwrap_or_default()
    }

    /// The text of a string; empty for any other reply.
    #[must_use]
    pub fn into_text(self) -> String {
        let text = String::from_utf8(self.into_bytes().unwrap_or_default());
        text.unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into())
    }

    /// The texts in an array; empty for any other reply.
    #[must_use]
    pub fn into_texts(self) -> Vec<String> {
        self.into_items().into_iter().flatten().map(Self::into_text).collect()
    }

    /// The names and values in an array that has them in turn.
    #[must_use]
    pub fn into_fields(self) -> BTreeMap<String, String> {
        let mut texts = self.into_texts().into_iter();
        std::iter::from_fn(|| Some((texts.next()?, texts.next()?))).collect()
    }
}
