//! The rules in a form that a Lua script can apply.

use super::{Part, Placement, Rule};

impl Placement {
    /// The elements of a list, both in Lua and in JSON. Each rule has four: the first byte of its
    /// keys, its database as a string, and the pattern and the replacement with which `gsub` turns
    /// a key into its tag. The first two are `false` if the rule has none. The first is `true` for
    /// a whole database.
    #[must_use]
    pub fn in_lua(&self) -> Vec<u8> {
        let entries = self.rules.iter().map(|rule| {
            let start = rule.start().first().map_or(rule.is_whole.to_string(), u8::to_string);
            let database = rule.database.map_or("false".into(), |number| format!("\"{number}\""));
            [start.into_bytes(), database.into_bytes(), pattern(rule), replacement(rule)]
                .join(&b',')
        });
        entries.collect::<Vec<_>>().join(&b',')
    }
}

/// Bytes as a pattern or a replacement in quotes spells them. Rules have no control characters.
fn escaped(bytes: &[u8]) -> Vec<u8> {
    let escaped = bytes.iter().flat_map(|byte| match byte {
        b'"' | b'\\' => vec![b'\\', *byte],
        b'^' | b'$' | b'(' | b')' | b'%' | b'.' | b'[' | b']' | b'*' | b'+' | b'-' | b'?' => {
            vec![b'%', *byte]
        }
        _ => vec![*byte],
    });
    escaped.collect()
}

fn pattern(rule: &Rule) -> Vec<u8> {
    let parts =
        rule.keys.iter().enumerate().map(|(place, part)| match (part, rule.keys.get(place + 1)) {
            (Part::Text(text), _) => escaped(text),
            (Part::Name(_), Some(Part::Text(next))) => {
                [b"([^", &escaped(&next[..1])[..], b"]+)"].concat()
            }
            (Part::Name(_), _) => b"(.+)".to_vec(),
        });
    let end: &[u8] = if rule.open { b".*\"" } else { b"$\"" };
    [b"\"^", &parts.flatten().collect::<Vec<_>>()[..], end].concat()
}

fn replacement(rule: &Rule) -> Vec<u8> {
    let parts = rule.tag.iter().flat_map(|part| match part {
        Part::Text(text) => escaped(text),
        Part::Name(number) => format!("%{}", number + 1).into_bytes(),
    });
    [b"\"", &parts.collect::<Vec<_>>()[..], b"\""].concat()
}
