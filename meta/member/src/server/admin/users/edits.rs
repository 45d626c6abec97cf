//! What the rules of an edit say about its effect.

use codis_proto::meta::v1 as pb;
use codis_state::users::rules;

pub(super) fn has(edit: &pb::UserEdit, word: &str) -> bool {
    edit.rules.iter().any(|rule| rule.eq_ignore_ascii_case(word))
}

/// Whether an edit needs nothing of a user that it replaces: it begins anew, turns the user off, or
/// is as complete as a line of ACL LIST. Such a line must not remove a password by accident.
pub(super) fn stands_alone(edit: &pb::UserEdit, may_have_password: bool) -> bool {
    let is_complete = !(may_have_password && has(edit, "nopass"))
        && (has(edit, "+@all") || has(edit, "-@all"))
        && edit.rules.iter().any(|rule| rules::is_about_passwords(rule));
    has(edit, "reset") || if has(edit, "on") { is_complete } else { has(edit, "off") }
}

/// Whether a proxy that lacks an edit of this user allows no more than one that has it. The rules
/// decide, not their effect, so that a repeated revocation still waits for all proxies.
pub(super) fn only_grants(edit: &pb::UserEdit, user: &pb::User) -> bool {
    // A known password may have just replaced `nopass`.
    let is_further =
        |hash: &str| !user.no_password && user.password_hashes.iter().all(|it| it != hash);
    let mut is_in_selector = false;
    let grants = |rule: &String| {
        let is_of_selector = is_in_selector || rule.starts_with('(');
        is_in_selector = is_of_selector && !rule.ends_with(')');
        let words = ["", "on", "nopass", "allkeys", "allchannels", "allcommands"];
        is_of_selector
            || rule.starts_with(['+', '~', '%', '&'])
            || rule.strip_prefix('#').is_some_and(is_further)
            || words.iter().any(|word| rule.eq_ignore_ascii_case(word))
    };
    let old = user.limits.unwrap_or_default();
    let limits = [
        (old.requests_per_second, edit.requests_per_second),
        (old.bytes_per_second, edit.bytes_per_second),
        (old.connections.into(), edit.connections.map(u64::from)),
    ];
    let rises =
        |(old, new): (u64, Option<u64>)| new.is_none_or(|new| new == 0 || (1..new).contains(&old));
    // A password after `nopass` replaces the earlier ones.
    let replaces = has(edit, "nopass") && edit.rules.iter().any(|rule| rule.starts_with('#'));
    !replaces && edit.rules.iter().all(grants) && limits.into_iter().all(rises)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(rules: &str) -> pb::UserEdit {
        pb::UserEdit { rules: rules.split(' ').map(Into::into).collect(), ..Default::default() }
    }

    #[test]
    fn the_stock_default_user_does_not_replace_one_with_a_password() {
        let stock = edit("on nopass ~* &* +@all");
        assert!(stands_alone(&stock, false) && !stands_alone(&stock, true));
    }

    #[test]
    fn an_edit_that_can_take_anything_away_is_no_grant() {
        let user = pb::User::default();
        assert!(only_grants(&edit("ON #1f ~a* +get (-@all -set +del)"), &user));
        for rules in ["off", "+get -set", "!1f", "resetkeys ~*", "nopass #1f", "(+get) -set"] {
            assert!(!only_grants(&edit(rules), &user), "{rules}");
        }
        assert!(!only_grants(&pb::UserEdit { connections: Some(1), ..edit("") }, &user));
        let repeated = pb::User { password_hashes: vec!["1f".into()], ..Default::default() };
        assert!(!only_grants(&edit("#1f"), &repeated));
        assert!(!only_grants(&edit("#1f"), &pb::User { no_password: true, ..user }));
    }
}
