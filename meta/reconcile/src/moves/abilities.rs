//! What a server supports, and how requests are adapted for older servers.
//!
//! The server itself is asked, once per run. Its version says little: Codis's own servers and cloud
//! services have commands that others of the same version lack, and commands can be renamed.

use codis_client::{Request, Value, request};

/// Commands that moves need.
const NEEDED: [&str; 5] = ["EVAL", "SCAN", "DUMP", "RESTORE", "CLIENT"];

/// Optional commands that moves can use.
const TOLD: [&str; 5] = ["HPEXPIRETIME", "UNLINK", "MEMORY", "HSET", "XADD"];

/// The arity of HSET before Redis 4.0, where it sets a single field.
const HSET_OF_ONE: i64 = 4;

/// See the module documentation. The default is an old server without optional commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Abilities {
    /// Fields of hashes can have a time to live.
    pub(super) field_ttl: bool,
    /// It supports MEMORY USAGE.
    pub(super) memory_usage: bool,
    /// RESTORE takes IDLETIME and FREQ. They came with streams, in Redis 5.0.
    pub(super) restores_usage: bool,
    unlink: bool,
    hset_of_many: bool,
}

impl Abilities {
    /// The request for the server's abilities.
    pub(super) fn question() -> Request {
        let mut ask = request(&["COMMAND", "INFO"]);
        ask.extend(NEEDED.iter().chain(&TOLD).map(|name| name.to_lowercase().into_bytes()));
        ask
    }

    /// Parses the answer. The error is the name of a missing command.
    pub(super) fn read(answer: Option<Value>) -> Result<Self, &'static str> {
        let about = answer.and_then(Value::into_items).unwrap_or_default();
        let of = |place: usize| match about.get(place) {
            Some(Value::Array(of)) if !of.is_empty() => Some(of),
            _ => None,
        };
        let has = |place: usize| of(place).is_some();
        if let Some(missing) = (0..NEEDED.len()).find(|place| !has(*place)) {
            return Err(NEEDED[missing]);
        }
        let told = |number: usize| has(NEEDED.len() + number);
        let arity = of(NEEDED.len() + 3).and_then(|hset| hset.get(1)?.integer());
        Ok(Self {
            field_ttl: told(0),
            unlink: told(1),
            memory_usage: told(2),
            restores_usage: told(4),
            hset_of_many: arity != Some(HSET_OF_ONE),
        })
    }

    /// The command that removes keys.
    fn removal(self) -> &'static str {
        if self.unlink { "UNLINK" } else { "DEL" }
    }

    /// Replaces commands that the server does not support with equivalent ones.
    pub(super) fn adapt_requests(self, mut request: Request) -> Request {
        let fields = request.len().saturating_sub(2) / 2;
        let Some(name) = request.first_mut() else { return request };
        if name == b"UNLINK" {
            *name = self.removal().into();
        }
        if name == b"HSET" && fields > 1 && !self.hset_of_many {
            *name = b"HMSET".to_vec();
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answer of a server that supports these commands.
    fn answer(known: &[&str], hset_arity: i64) -> Option<Value> {
        let about = |name: &&str| {
            let arity = if *name == "HSET" { hset_arity } else { -2 };
            let parts = vec![Value::Bytes(name.to_lowercase().into()), Value::Integer(arity)];
            if known.contains(name) { Value::Array(parts) } else { Value::Nil }
        };
        Some(Value::Array(NEEDED.iter().chain(&TOLD).map(about).collect()))
    }

    #[test]
    fn a_server_without_a_required_command_is_refused() {
        let known = ["EVAL", "SCAN", "DUMP", "CLIENT", "UNLINK", "HSET"];
        assert_eq!(Abilities::read(answer(&known, -4)), Err("RESTORE"));
        assert_eq!(Abilities::read(None), Err("EVAL"));
    }

    #[test]
    fn requests_are_rewritten_for_an_old_server() {
        let known = [&NEEDED[..], &["HSET"]].concat();
        let old = Abilities::read(answer(&known, HSET_OF_ONE)).expect("it knows enough");
        assert!(!old.memory_usage && !old.field_ttl);
        let known = [&NEEDED[..], &["HSET", "UNLINK", "MEMORY"]].concat();
        let new = Abilities::read(answer(&known, -4)).expect("it knows enough");
        assert!(new.memory_usage);
        for (said, to_old) in [
            (&["UNLINK", "a", "b"][..], "DEL"),
            (&["HSET", "h", "f", "v"], "HSET"),
            (&["HSET", "h", "f", "v", "g", "w"], "HMSET"),
            (&["GET", "a"], "GET"),
        ] {
            let said = request(said);
            assert_eq!(new.adapt_requests(said.clone()), said);
            let mut expected = said.clone();
            expected[0] = to_old.into();
            assert_eq!(old.adapt_requests(said), expected);
        }
    }
}
