//! Which commands a user may run: rules such as `+@read -get +client|id`, applied in order.
//!
//! Commands in the proxy's table are kept as a set of bits. A rule may also name commands and
//! categories that only servers know, such as `+json.get` or `+@json`, before the proxy has learned
//! about them. For such commands, the rules themselves are checked.

use crate::command::{self, COMMANDS, CommandId, ids, lookup_full_name};

/// The number of words in a set with one bit per command.
const WORDS: usize = COMMANDS.len() / 64 + 1;

/// A set of commands, with the rules that it was made from.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct CommandSet {
    bits: [u64; WORDS],
    rules: Vec<String>,
}

impl CommandSet {
    /// Every command.
    pub(super) fn all() -> Self {
        Self { bits: [u64::MAX; WORDS], rules: vec!["+@all".into()] }
    }

    /// An empty set.
    pub(super) fn none() -> Self {
        Self { bits: [0; WORDS], rules: Vec::new() }
    }

    /// Applies rules to an empty set. They may be in upper or lower case.
    ///
    /// # Errors
    /// A sentence about the first invalid rule.
    pub(super) fn of(rules: &str) -> Result<Self, String> {
        let mut set = Self::none();
        for rule in rules.to_ascii_lowercase().split_whitespace() {
            let rule = match rule {
                "allcommands" => "+@all",
                "nocommands" => "-@all",
                rule => rule,
            };
            set.apply(rule)?;
        }
        Ok(set)
    }

    /// Applies one rule, in lower case.
    fn apply(&mut self, rule: &str) -> Result<(), String> {
        let (allow, what) = match (rule.strip_prefix('+'), rule.strip_prefix('-')) {
            (Some(what), _) => (true, what),
            (_, Some(what)) => (false, what),
            _ => return Err(format!("the rule {rule:?} begins with neither + nor -")),
        };
        if !is_word(what.strip_prefix('@').unwrap_or(what)) {
            return Err(format!("the rule {rule:?} names no command"));
        }
        let named: Vec<CommandId> = match what.strip_prefix('@') {
            Some("all") => {
                self.bits = [if allow { u64::MAX } else { 0 }; WORDS];
                self.rules = vec![rule.to_owned()];
                return Ok(());
            }
            // WAIT is in this category only since Redis 7.2. Rules that were written before must
            // not begin to forbid it.
            Some("blocking") if !allow => {
                command::in_category("blocking").filter(|id| *id != ids::WAIT).collect()
            }
            Some(category) => command::in_category(category).collect(),
            None => match lookup_full_name(what.as_bytes()) {
                // A rule for a container applies to all its subcommands.
                Some(id) => (id.0..=id.0 + id.command().subcommands).map(CommandId).collect(),
                None => Vec::new(),
            },
        };
        for id in named {
            let (word, bit) = (usize::from(id.0) / 64, 1 << (id.0 % 64));
            if allow {
                self.bits[word] |= bit;
            } else {
                self.bits[word] &= !bit;
            }
        }
        self.rules.push(rule.to_owned());
        Ok(())
    }

    pub(super) fn has(&self, id: CommandId) -> bool {
        if !id.is_learned() {
            return self.bits[usize::from(id.0) / 64] & 1 << (id.0 % 64) != 0;
        }
        let concerns = |rule: &&String| match rule[1..].strip_prefix('@') {
            Some("all") => true,
            Some(category) => command::is_in_category(id, category),
            None => rule[1..] == *id.command().name,
        };
        self.rules.iter().rev().find(concerns).is_some_and(|rule| rule.starts_with('+'))
    }

    /// Whether every command is allowed, including those that the proxy may still learn from
    /// servers.
    pub(super) fn is_all(&self) -> bool {
        let forbids = |rule: &String| rule.starts_with('-');
        self.bits.iter().all(|word| *word == u64::MAX) && !self.rules.iter().any(forbids)
    }

    /// The rules for commands and categories that are not in the table. Module commands, which have
    /// a dot in their names, are left out.
    pub(super) fn unknown(&self) -> impl Iterator<Item = &str> {
        let known = |rule: &&str| match rule[1..].strip_prefix('@') {
            Some(category) => category == "all" || command::CATEGORIES.contains(&category),
            None => rule.contains('.') || lookup_full_name(&rule.as_bytes()[1..]).is_some(),
        };
        self.rules.iter().map(String::as_str).filter(move |rule| !known(rule))
    }

    /// The rules, in order.
    pub(super) fn rules(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(String::as_str)
    }

    /// The rules as Redis shows them, starting from no commands or from all.
    pub(super) fn shown(&self) -> String {
        match self.rules.first().map(String::as_str) {
            Some("+@all" | "-@all") => self.rules.join(" "),
            Some(_) => format!("-@all {}", self.rules.join(" ")),
            None => "-@all".into(),
        }
    }
}

/// Whether `name` could be a command, a subcommand with its container, or a category.
fn is_word(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-|".contains(&byte);
    !name.is_empty() && name.bytes().all(fits)
}
