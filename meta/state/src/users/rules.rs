//! Redis's rules for users, as ACL SETUSER takes them, and its errors.
//!
//! Passwords are hashes here. Which commands exist differs between releases, so the caller says.

use codis_proto::meta::v1 as pb;

/// What stands for a password or its hash where a rule is shown.
const HIDDEN: &str = "(redacted)";

/// The rules that begin with these have a password or its hash.
const SECRET_SIGNS: [char; 4] = ['>', '<', '#', '!'];

/// The commands that only a rule with their own name allows, and the rules that forbid all of them.
const GRANTS: [&str; 3] = ["+acl|setuser", "+acl|deluser", "+acl|log"];
const REVOCATIONS: [&str; 4] = ["-acl", "-@admin", "-@dangerous", "-@slow"];

/// It allows what `~*` allows, but Redis accepts further patterns after it.
const READS_AND_WRITES_ALL: &str = "%RW~*";

/// What is wrong with a rule, in Redis's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "its text explains it")]
pub enum RuleFault {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownName,
    #[error("Allowing first-arg of a subcommand is not supported")]
    ArgumentOfSubcommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
         have any effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does \
         not have any effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
         characters"
    )]
    Hash,
    #[error("Rules for databases are not supported. Restrict the keys of the user instead")]
    Databases,
}

/// Why rules cannot be applied. Its text has no password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// One of them is wrong.
    #[error("Error in ACL SETUSER modifier '{}': {}", shown(.0), .1)]
    Rule(String, RuleFault),
    /// The selector that begins with this rule has no end.
    #[error("Unmatched parenthesis in acl selector starting at '{}'.", shown(.0))]
    Unmatched(String),
}

impl RuleError {
    /// Whether the same rules may be right for a user in another state.
    #[must_use]
    pub fn depends_on_user(&self) -> bool {
        use RuleFault::{AfterAllChannels, AfterAllKeys, NoSuchPassword};
        matches!(self, Self::Rule(_, AfterAllKeys | AfterAllChannels | NoSuchPassword))
    }
}

/// Checks a name in a rule: `get`, `config|set` or `@read`, in lower case. The flag says whether
/// the rule allows it.
pub type CheckName<'a> = &'a dyn Fn(&str, bool) -> Result<(), RuleFault>;

/// A rule for logs and errors: on one line, and without what follows the sign of a password.
#[must_use]
pub fn shown(rule: &str) -> String {
    let begins_word = |at: &usize| *at == 0 || rule[..*at].ends_with([' ', '(']);
    let secret = rule.match_indices(SECRET_SIGNS).map(|(at, _)| at).find(begins_word);
    let text = secret.map_or_else(|| rule.to_owned(), |at| format!("{}{HIDDEN}", &rule[..=at]));
    text.replace(char::is_control, " ")
}

/// Whether a rule decides which passwords a user has.
#[must_use]
pub fn is_about_passwords(rule: &str) -> bool {
    let is = |word: &&str| rule.eq_ignore_ascii_case(word);
    rule.starts_with(SECRET_SIGNS) || ["nopass", "resetpass", "reset"].iter().any(is)
}

/// Applies rules in their order.
///
/// # Errors
/// The first rule that is wrong. Earlier ones have changed `user`.
pub fn apply(user: &mut pb::User, rules: &[String], check: CheckName<'_>) -> Result<(), RuleError> {
    for rule in with_whole_selectors(rules)? {
        apply_one(user, &rule, check).map_err(|fault| RuleError::Rule(rule, fault))?;
    }
    user.permissions.take_if(|it| *it == pb::Permissions::default());
    Ok(())
}

/// The rules that make this user from none, without its passwords.
#[must_use]
pub fn of(user: &pb::User) -> Vec<String> {
    let flags =
        [Some(if user.enabled { "on" } else { "off" }), user.no_password.then_some("nopass")];
    let own = user.permissions.iter().flat_map(words).map(str::to_owned);
    let selector = |it| format!("({})", Vec::from_iter(words(it)).join(" "));
    let flags = flags.into_iter().flatten().map(str::to_owned);
    flags.chain(own).chain(user.selectors.iter().map(selector)).collect()
}

/// The rules of a set of permissions.
pub(super) fn words(set: &pb::Permissions) -> impl Iterator<Item = &str> {
    set.keys.iter().chain(&set.channels).chain(&set.commands).map(String::as_str)
}

/// Whether a text is the SHA-256 of a password, as Redis writes it.
pub(super) fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Joins the arguments between parentheses.
fn with_whole_selectors(rules: &[String]) -> Result<Vec<String>, RuleError> {
    let (mut whole, mut rest) = (Vec::new(), rules);
    while let Some(first) = rest.first() {
        let last = match first.starts_with('(') {
            true => rest.iter().position(|rule| rule.ends_with(')')),
            false => Some(0),
        };
        let last = last.ok_or_else(|| RuleError::Unmatched(first.clone()))?;
        whole.push(rest[..=last].join(" "));
        rest = &rest[last + 1..];
    }
    Ok(whole)
}

fn apply_one(user: &mut pb::User, rule: &str, check: CheckName<'_>) -> Result<(), RuleFault> {
    user.needs_password &= !is_about_passwords(rule);
    match rule.to_ascii_lowercase().as_str() {
        // Servers check the values of RESTORE by their own setting.
        "" | "sanitize-payload" | "skip-sanitize-payload" => {}
        "on" => user.enabled = true,
        "off" => user.enabled = false,
        "nopass" => (user.no_password, user.password_hashes) = (true, Vec::new()),
        "resetpass" => (user.no_password, user.password_hashes) = (false, Vec::new()),
        "clearselectors" => user.selectors.clear(),
        "reset" => {
            let (limits, created_epoch) = (user.limits, user.created_epoch);
            *user = pb::User { limits, created_epoch, ..pb::User::default() };
        }
        _ if rule.starts_with(['#', '!']) => return change_password(user, rule),
        _ if rule.starts_with('(') => {
            let mut selector = pb::Permissions::default();
            for word in rule[1..rule.len() - 1].split_ascii_whitespace() {
                permit(&mut selector, word, check)?;
            }
            user.selectors.push(selector);
        }
        _ => return permit(user.permissions.get_or_insert_default(), rule, check),
    }
    Ok(())
}

/// Applies `#hash` or `!hash`.
fn change_password(user: &mut pb::User, rule: &str) -> Result<(), RuleFault> {
    let (sign, hash) = rule.split_at(1);
    if !is_hash(hash) {
        return Err(RuleFault::Hash);
    }
    let known = user.password_hashes.iter().position(|it| it == hash);
    if sign == "!" {
        user.password_hashes.remove(known.ok_or(RuleFault::NoSuchPassword)?);
    } else if known.is_none() {
        user.password_hashes.push(hash.to_owned());
        user.no_password = false;
    }
    Ok(())
}

fn permit(set: &mut pb::Permissions, rule: &str, check: CheckName<'_>) -> Result<(), RuleFault> {
    match rule.to_ascii_lowercase().as_str() {
        "allkeys" | "~*" => set.keys = vec!["~*".into()],
        "resetkeys" => set.keys.clear(),
        "allchannels" | "&*" => set.channels = vec!["&*".into()],
        "resetchannels" => set.channels.clear(),
        _ if rule.starts_with(['~', '%']) => return add_key_pattern(&mut set.keys, rule),
        _ if rule.starts_with('&') => return add_channel_pattern(&mut set.channels, rule),
        lower if lower == "resetdbs" || lower.starts_with("db=") => {
            return Err(RuleFault::Databases);
        }
        lower => return add_command(&mut set.commands, lower, check),
    }
    Ok(())
}

/// Redis accepts other control characters than spaces, but they would spoil pages and logs.
fn check_pattern(pattern: &str) -> Result<(), RuleFault> {
    let is_good = !pattern.contains(|sign: char| sign == ' ' || sign.is_control());
    if is_good { Ok(()) } else { Err(RuleFault::Syntax) }
}

/// Splits `%R~app:*` into whether it allows reads, whether it allows writes, and its pattern.
#[must_use]
pub fn key_pattern(rule: &str) -> Option<(bool, bool, &str)> {
    let (access, pattern) = rule.split_once('~').unwrap_or((rule, ""));
    match access.to_ascii_uppercase().as_str() {
        "" | "%RW" | "%WR" => Some((true, true, pattern)),
        "%R" => Some((true, false, pattern)),
        "%W" => Some((false, true, pattern)),
        _ => None,
    }
}

fn add_key_pattern(keys: &mut Vec<String>, rule: &str) -> Result<(), RuleFault> {
    if *keys == ["~*"] {
        return Err(RuleFault::AfterAllKeys);
    }
    let (reads, writes, pattern) = key_pattern(rule).ok_or(RuleFault::Syntax)?;
    check_pattern(pattern)?;
    if *keys == [READS_AND_WRITES_ALL] {
        return Ok(());
    }
    let parsed = keys.iter().map(|known| key_pattern(known).unwrap_or_default());
    let known = parsed.enumerate().find(|(_, known)| known.2 == pattern);
    let (place, (did_read, did_write, _)) = known.unwrap_or((keys.len(), Default::default()));
    let merged = match (reads || did_read, writes || did_write) {
        (true, true) => format!("~{pattern}"),
        (true, false) => format!("%R~{pattern}"),
        (false, _) => format!("%W~{pattern}"),
    };
    match keys.get_mut(place) {
        _ if merged == "~*" => *keys = vec![READS_AND_WRITES_ALL.into()],
        Some(known) => *known = merged,
        None => keys.push(merged),
    }
    Ok(())
}

fn add_channel_pattern(channels: &mut Vec<String>, rule: &str) -> Result<(), RuleFault> {
    if *channels == ["&*"] {
        return Err(RuleFault::AfterAllChannels);
    }
    check_pattern(rule)?;
    if !channels.iter().any(|known| known == rule) {
        channels.push(rule.to_owned());
    }
    Ok(())
}

/// Appends a rule, and drops the earlier ones that it overrides, so that repeats need no room.
fn add_command(rules: &mut Vec<String>, rule: &str, check: CheckName<'_>) -> Result<(), RuleFault> {
    let (allows, name) = command_rule(rule)?;
    if name == "@all" {
        rules.retain(|known| allows && GRANTS.contains(&known.as_str()));
        rules.splice(0..0, allows.then(|| "+@all".into()));
        return Ok(());
    }
    check(name, allows)?;
    let is_overridden = |known: &str| {
        if GRANTS.contains(&known) {
            return known[1..] == *name || REVOCATIONS.contains(&rule);
        }
        let rest = known.get(1..).and_then(|known| known.strip_prefix(name));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
    };
    rules.retain(|known| !is_overridden(known));
    rules.push(rule.to_owned());
    Ok(())
}

/// Splits a rule in lower case into whether it allows, and a command, a subcommand with its
/// container, or `@` and a category.
///
/// # Errors
/// It is no rule for commands.
pub fn command_rule(rule: &str) -> Result<(bool, &str), RuleFault> {
    let (allows, name) = match (rule, rule.split_at_checked(1)) {
        ("allcommands" | "nocommands", _) => (rule == "allcommands", "@all"),
        (_, Some((sign @ ("+" | "-"), name))) => (sign == "+", name),
        _ => return Err(RuleFault::Syntax),
    };
    let word = name.strip_prefix('@').unwrap_or(name);
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-|".contains(&byte);
    match !word.is_empty() && word.bytes().all(fits) {
        true => Ok((allows, name)),
        false => Err(RuleFault::UnknownName),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(rules: &str) -> Result<pb::User, String> {
        let (mut user, rules) = (pb::User::default(), rules.split(' ').map(str::to_owned));
        let applied = apply(&mut user, &Vec::from_iter(rules), &|_, _| Ok(()));
        applied.map(|()| user).map_err(|error| error.to_string())
    }

    #[test]
    fn rules_are_stored_in_their_shortest_form_which_makes_the_same_user() {
        for (given, stored) in [
            ("ON +GET +set -get +set", "on -get +set"),
            ("+config|get +configure -config", "off +configure -config"),
            ("+get allcommands -@Dangerous", "off +@all -@dangerous"),
            ("%r~A* %W~b %w~A* &x &x", "off ~A* %W~b &x"),
            ("~a %R~* %W~* ~b", "off %RW~*"),
            ("%R", "off %R~"),
            ("+acl|setuser -@admin +@admin", "off +@admin"),
            ("+acl|log +acl|deluser +acl -acl|deluser +@all", "off +@all +acl|log"),
            ("(+get ~a) (%R~b +set ) nopass", "off nopass (~a +get) (%R~b +set)"),
            ("on nopass ~* (+get) reset", "off"),
        ] {
            let user = after(given).expect("valid");
            assert_eq!(of(&user).join(" "), stored);
            assert_eq!(after(stored), Ok(user));
        }
    }

    #[test]
    fn an_error_shows_neither_a_password_nor_its_hash() {
        let hash = "5ec4e7".repeat(11);
        let hash = &hash[..64];
        for rules in ["#5ec4e7", "!H", ">5ec4e7", "(+get #H )", "(>5ec4e7", "(<5ec4e7 +get)"] {
            let error = after(&rules.replace('H', hash)).expect_err(rules);
            assert!(error.contains(HIDDEN) && !error.contains("5ec4e7"), "{error}");
        }
        assert_eq!(shown("~a#b!"), "~a#b!");
    }
}
