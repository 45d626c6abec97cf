//! Requests that need keys of several slots on one server, and rules that allow them.

use codis_member::clock::time_text;
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{CrossSlot, ScriptDoubt};

/// How many requests are shown per suggestion.
const SHOWN_MAX: usize = 5;

/// Suggested rules for refused requests.
pub(crate) fn suggestions(found: &api::PlacementSuggestions) -> String {
    let mut lines = Vec::new();
    if found.suggestions.is_empty() {
        lines.push("no request was refused recently that a rule would allow".to_owned());
    }
    for one in &found.suggestions {
        lines.extend(requests(one));
        lines.push(format!("  {}", one.remedy));
        for api::Relocation { from_gid, to_gid, keys } in &one.relocations {
            lines.push(format!(
                "  about {keys} keys would move from group {from_gid} to group {to_gid}"
            ));
        }
    }
    lines.extend(found.notes.iter().map(|note| format!("note: {note}")));
    lines.join("\n")
}

/// The requests that a change would break, each with its remedy after `label`.
pub(crate) fn parted(refused: &[api::PlacementSuggestion], label: &str) -> String {
    let first =
        "requests like these work now, but would be refused with their keys on several groups:";
    let mut lines = vec![first.to_owned()];
    for one in refused {
        lines.extend(requests(one));
        lines.push(format!("  {label}: {}", one.remedy));
    }
    lines.join("\n")
}

fn requests(of: &api::PlacementSuggestion) -> impl Iterator<Item = String> {
    let more = of.requests.len().saturating_sub(SHOWN_MAX);
    let more = (more > 0).then(|| format!("and {more} more kinds of requests"));
    of.requests.iter().take(SHOWN_MAX).map(request).chain(more)
}

fn request(kind: &CrossSlot) -> String {
    let CrossSlot { command, database, keys, client, refused, unix_ms, .. } = kind;
    let keys =
        keys.iter().filter(|key| !key.is_empty()).map(|key| format!("\"{}\"", key.escape_ascii()));
    let mut text = [command.to_uppercase()].into_iter().chain(keys).collect::<Vec<_>>().join(" ");
    if !kind.script.is_empty() {
        text.push_str(&format!(" {}", kind.script));
    }
    if *database != 0 {
        text.push_str(&format!(" in database {database}"));
    }
    if !client.is_empty() {
        text.push_str(&format!(" of {client}"));
    }
    if *refused > 0 {
        text.push_str(&format!(": refused {refused} times, last at {}", time_text(*unix_ms)));
    } else if !matches!(kind.doubt(), ScriptDoubt::None | ScriptDoubt::ListsUntagged) {
        text.push_str(&format!(": not fully checked, last at {}", time_text(*unix_ms)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_names_the_requests_the_command_and_the_keys_that_move() {
        let request = CrossSlot {
            command: "evalsha".into(),
            database: 2,
            keys: vec![b"my:a".to_vec(), b"my:\n".to_vec()],
            client: "shop".into(),
            refused: 7,
            ..CrossSlot::default()
        };
        let of = |requests| api::PlacementSuggestion {
            remedy: "codis-admin placement add --keys 'my:*' --tag 'my'".into(),
            requests,
            relocations: vec![api::Relocation { from_gid: 1, to_gid: 2, keys: 40 }],
            ..Default::default()
        };
        let found = api::PlacementSuggestions {
            suggestions: vec![of(vec![request.clone()])],
            notes: vec!["b:1 does not answer: its keys are not included".into()],
            ..Default::default()
        };
        let shown = suggestions(&found);
        let lines: Vec<&str> = shown.lines().collect();
        assert!(
            lines[0].starts_with(
                r#"EVALSHA "my:a" "my:\n" in database 2 of shop: refused 7 times, last at 1970"#
            ),
            "{shown}"
        );
        assert_eq!(lines[1], "  codis-admin placement add --keys 'my:*' --tag 'my'");
        assert_eq!(lines[2], "  about 40 keys would move from group 1 to group 2");
        assert_eq!(lines[3], "note: b:1 does not answer: its keys are not included");
        let many = vec![request; 7];
        let shown = parted(
            &(api::MovesChecked { refused: vec![of(many)], ..Default::default() }).refused,
            "before the moves",
        );
        assert!(shown.contains("and 2 more kinds of requests\n  before the moves: "), "{shown}");
    }
}
