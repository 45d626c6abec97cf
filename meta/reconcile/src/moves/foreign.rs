//! Keys that are in the way of a move, and the command that removes them.

use codis_conventions::shell::word;
use codis_problems::{Reason, reason};
use codis_state::limits::REASON_BYTES_MAX;

use super::abilities::Abilities;
use super::names::shown;

/// The longest reason with a command. The state cuts longer reasons, with what callers put before
/// them, and a part of a command must never be offered.
const OFFER_BYTES_MAX: usize = REASON_BYTES_MAX - 64;

/// Keys of a slot on its target that were not left by a move.
#[derive(Debug, Default)]
pub(super) struct Foreign {
    pub(super) count: u64,
    pub(super) named: Vec<(u32, Vec<u8>)>,
}

impl Foreign {
    /// Why the slot has to wait, and what to do.
    pub(super) fn reason(&self, server: &str, abilities: Abilities) -> Reason {
        let count = self.count;
        let keys = |names: usize| {
            let name = |(database, key): &(u32, Vec<u8>)| format!("{} (db {database})", shown(key));
            let named: Vec<String> = self.named.iter().take(names).map(name).collect();
            named.join(", ") + if count > named.len() as u64 { ", ..." } else { "" }
        };
        let offer = self.named.first().and_then(|(database, key)| {
            let cli = removal(server, *database, abilities, key);
            let with = |names| reason!(KeysToRemove { server, count, keys: keys(names), cli });
            let mut reasons = (1..=self.named.len()).rev().map(with);
            reasons.find(|reason| reason.to_string().len() <= OFFER_BYTES_MAX)
        });
        offer.unwrap_or_else(|| {
            reason!(KeysInTheWay { server, count, keys: keys(self.named.len()) })
        })
    }
}

/// The shell command that removes one key.
fn removal(address: &str, database: u32, abilities: Abilities, key: &[u8]) -> String {
    let at = match address.rsplit_once(':') {
        Some((host, port)) if !address.starts_with('/') => {
            format!("-h {} -p {port}", word(host.trim_matches(['[', ']'])))
        }
        _ => format!("-s {}", word(address)),
    };
    // Other characters may be invisible, or change when they are copied.
    let is_legible = |c: char| c.is_ascii_graphic() || c.is_alphanumeric();
    let (flag, key) = match std::str::from_utf8(key) {
        Ok(key) if key.chars().all(is_legible) => ("", key.to_owned()),
        _ => (" --quoted-input", format!("\"{}\"", key.escape_ascii()).replace(' ', r"\x20")),
    };
    format!("redis-cli {at} -n {database}{flag} {} {}", abilities.removal(), word(&key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_testbed::{Redis, Value};
    use std::process::Command;

    fn reason(address: &str, keys: &[&[u8]]) -> String {
        let named = keys.iter().map(|key| (0, key.to_vec())).collect();
        Foreign { count: 9, named }.reason(address, Abilities::default()).to_string()
    }

    #[test]
    fn a_reason_names_some_keys_and_the_command_that_removes_them() {
        let text = reason("[::1]:6379", &[b"a:1", b"a\x00b", &[b'x'; 100]]);
        assert!(text.contains("has 9 keys") && text.contains(r#""a\x00b" (db 0)"#), "{text}");
        assert!(text.contains("redis-cli -h ::1 -p 6379 -n 0 DEL a:1. Then"), "{text}");
    }

    #[test]
    fn a_command_that_would_be_cut_is_not_offered() {
        let text = reason("a:1", &[&[b'x'; 400]]);
        assert!(!text.contains("redis-cli") && text.len() <= OFFER_BYTES_MAX, "{text}");
    }

    #[test]
    fn the_command_removes_its_key_and_no_other_when_it_is_pasted() {
        let server = Redis::start();
        let mut client = server.client();
        assert_eq!(client.run("SET price bystander"), Value::ok());
        for key in [
            &b"price$id"[..],
            b"price$(echo)",
            b"price`true`",
            b"it's \"a\\\" *",
            b"price\0\xff\r\n\t",
            "用户:1".as_bytes(),
            b"-x",
            b"",
            &[b'x'; 100],
        ] {
            assert_eq!(client.call(&[&b"SET"[..], key, b"stray"]), Value::ok());
            let text = reason(&server.address(), &[key]);
            let (_, rest) = text.split_once("each as in: ").expect("a command");
            let (command, _) = rest.rsplit_once(". Then the move").expect("its end");
            let output = Command::new("sh").args(["-c", command]).output().expect("a shell");
            assert_eq!(output.stdout, b"1\n", "{command}");
            assert_eq!(client.run("KEYS *").items(), [Value::bulk("price")], "{command}");
        }
    }
}
