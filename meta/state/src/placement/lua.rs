//! The rules in a form that a Lua script can apply.

use super::{Part, Placement, Rule};

impl Placement {
    /// A Lua table with four entries per rule: the first byte of its keys, its database as a
    /// string, and the pattern and the replacement with which `gsub` turns a key into its tag. The
    /// first two are `false` if the rule has none.
    #[must_use]
    pub fn in_lua(&self) -> String {
        let entries = self.rules.iter().map(|rule| {
            let start = rule.start().first().map_or("false".into(), u8::to_string);
            let database = rule.database.map_or("false".into(), |number| format!("'{number}'"));
            format!("{start},{database},'{}','{}'", pattern(rule), replacement(rule))
        });
        format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
    }
}

/// Bytes as a pattern or a replacement in quotes spells them.
fn escaped(bytes: &[u8]) -> String {
    let escaped = bytes.iter().map(|byte| match char::from(*byte) {
        plain if plain.is_ascii_alphanumeric() || ":_/".contains(plain) => plain.to_string(),
        sign if sign.is_ascii_punctuation() => format!("%\\{byte:03}"),
        _ => format!("\\{byte:03}"),
    });
    escaped.collect()
}

fn pattern(rule: &Rule) -> String {
    let parts =
        rule.keys.iter().enumerate().map(|(place, part)| match (part, rule.keys.get(place + 1)) {
            (Part::Text(text), _) => escaped(text),
            (Part::Name(_), Some(Part::Text(next))) => format!("([^{}]+)", escaped(&next[..1])),
            (Part::Name(_), _) => "(.+)".into(),
        });
    format!("^{}{}", parts.collect::<String>(), if rule.open { ".*" } else { "$" })
}

fn replacement(rule: &Rule) -> String {
    let parts = rule.tag.iter().map(|part| match part {
        Part::Text(text) => escaped(text),
        Part::Name(number) => format!("%{}", number + 1),
    });
    parts.collect()
}
