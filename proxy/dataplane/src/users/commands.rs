//! Which commands a user may run: rules such as `+@read -get +client|id`, applied in order.
//!
//! Commands in the proxy's table are kept as a set of bits. A rule may also name commands and
//! categories that only servers know, such as `+json.get` or `+@json`, before the proxy has learned
//! about them. For such commands, the rules themselves are checked.

use crate::command::{self, COMMANDS, CommandId, ids, lookup_full_name};
use crate::resp::Request;
use codis_state::users::rules::{RuleFault, command_rule};

/// The number of words in a set with one bit per command.
const WORDS: usize = COMMANDS.len() / 64 + 1;

/// The commands that only a rule with their own name allows. They concern all proxies, and rules
/// such as `+@all` were written when they were refused.
pub(super) const MANAGING: [CommandId; 3] = [ids::ACL_SETUSER, ids::ACL_DELUSER, ids::ACL_LOG];

/// A set of commands, with the rules that it was made from. The default is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CommandSet {
    bits: [u64; WORDS],
    /// Commands that are allowed with one first argument, as by `+select|0`.
    first_arguments: Vec<(CommandId, String)>,
    rules: Vec<String>,
}

impl CommandSet {
    /// Every command.
    pub(super) fn all() -> Self {
        let rules = vec!["+@all".into()];
        let mut all = Self { bits: [u64::MAX; WORDS], rules, ..Self::default() };
        MANAGING.into_iter().for_each(|id| all.set(id, false));
        all
    }

    /// Applies rules to an empty set. They may be in upper or lower case.
    ///
    /// # Errors
    /// A sentence about the first invalid rule.
    pub(super) fn of(rules: &str) -> Result<Self, String> {
        let mut set = Self::default();
        for rule in rules.to_ascii_lowercase().split_whitespace() {
            set.apply(rule)?;
        }
        Ok(set)
    }

    /// Applies one rule, in lower case.
    fn apply(&mut self, rule: &str) -> Result<(), String> {
        let (allow, what) = command_rule(rule).map_err(|fault| match fault {
            RuleFault::Syntax => format!("the rule {rule:?} begins with neither + nor -"),
            _ => format!("the rule {rule:?} names no command"),
        })?;
        let named: Vec<CommandId> = match what.strip_prefix('@') {
            Some("all") => {
                *self = if allow { Self::all() } else { Self::default() };
                self.rules = vec![if allow { "+@all" } else { "-@all" }.to_owned()];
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
            if !allow || !MANAGING.contains(&id) || id.command().name == what {
                self.set(id, allow);
            }
        }
        self.first_arguments.extend(first_argument(what).filter(|_| allow));
        self.rules.push(rule.to_owned());
        Ok(())
    }

    fn set(&mut self, id: CommandId, allow: bool) {
        let (word, bit) = (usize::from(id.0) / 64, 1 << (id.0 % 64));
        self.bits[word] = if allow { self.bits[word] | bit } else { self.bits[word] & !bit };
        self.first_arguments.retain(|(of, _)| *of != id);
    }

    /// Whether the command of a request is allowed with its first argument.
    pub(super) fn allows(&self, id: CommandId, request: &Request<'_>) -> bool {
        let is_it = |(of, argument): &(CommandId, String)| {
            *of == id
                && request.len() > 1
                && request.arg(1).eq_ignore_ascii_case(argument.as_bytes())
        };
        self.has(id) || self.first_arguments.iter().any(is_it)
    }

    /// Whether a command is allowed with any first argument.
    pub(super) fn may_have(&self, id: CommandId) -> bool {
        self.has(id) || self.first_arguments.iter().any(|(of, _)| *of == id)
    }

    #[inline]
    pub(super) fn has(&self, id: CommandId) -> bool {
        match id.is_learned() {
            false => self.bits[usize::from(id.0) / 64] & 1 << (id.0 % 64) != 0,
            true => self.has_learned(id),
        }
    }

    #[cold]
    fn has_learned(&self, id: CommandId) -> bool {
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
        self.rules.first().is_some_and(|rule| rule == "+@all") && !self.rules.iter().any(forbids)
    }

    /// The rules for commands and categories that are not in the table. Module commands, which have
    /// a dot in their names, are left out.
    pub(super) fn unknown(&self) -> impl Iterator<Item = &str> {
        let known = |rule: &&str| match rule[1..].strip_prefix('@') {
            Some(category) => category == "all" || command::CATEGORIES.contains(&category),
            None => {
                rule.contains('.')
                    || lookup_full_name(&rule.as_bytes()[1..]).is_some()
                    || rule.strip_prefix('+').and_then(first_argument).is_some()
            }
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

/// Splits a name such as `select|0`, whose command has no subcommands.
fn first_argument(name: &str) -> Option<(CommandId, String)> {
    let (command, argument) = name.split_once('|')?;
    let id = lookup_full_name(command.as_bytes()).filter(|id| id.command().subcommands == 0)?;
    Some((id, argument.to_owned()))
}
