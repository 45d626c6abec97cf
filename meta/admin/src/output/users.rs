//! The list of users.

use super::tables::table;
use codis_member::users::limits_text;
use codis_proto::admin::v1 as api;

fn rules(user: &api::User) -> String {
    let files = user.configured_at.join(", ");
    match (user.rules.join(" "), files.is_empty()) {
        (own, true) if own.is_empty() => "(built in: everything, without a password)".to_owned(),
        (own, false) if own.is_empty() => format!("(in the configuration of {files})"),
        (own, true) => own,
        (own, false) => format!("{own} (replaces the one in the configuration of {files})"),
    }
}

pub(crate) fn users(users: &api::Users) -> String {
    let mut table = table([
        "user",
        "rules",
        "passwords",
        "limits",
        "requests/s",
        "bytes/s",
        "connections",
        "held back",
        "refusals",
    ]);
    for user in &users.users {
        let usage = user.usage.unwrap_or_default();
        table.add_row([
            user.name.clone(),
            rules(user),
            if user.rules.is_empty() { "-".to_owned() } else { user.passwords.to_string() },
            limits_text(user.limits),
            usage.requests_per_second.to_string(),
            super::tables::bytes(usage.bytes_per_second),
            usage.connections.to_string(),
            format!("{:.1} s", usage.held_us as f64 / 1e6),
            usage.refusals.to_string(),
        ]);
    }
    table.to_string()
}
