//! Placement rules: which keys are stored together.
//!
//! A rule selects keys by a pattern, by their database, or by both, and assigns them a hash tag.
//! The keys are then in the slot of that tag, as if it was part of their names. A rule for a
//! *whole* database decides first, then a hash tag in the key itself, and then the first other rule
//! that matches.
//!
//! In a pattern, `<name>` matches one or more characters, up to the character that follows it in
//! the pattern. A `*` at the end matches the rest of the key, which may be empty. `\` escapes the
//! next character. The tag can refer to the names: `jobs:<queue>:*` with the tag `jobs:<queue>`.
//!
//! Proxies and the code that moves keys both use this module, so that they always agree.

mod advice;
mod kinds;
mod lua;
mod programs;
mod shadows;

use codis_conventions::shell;
use codis_conventions::slots::{self, SLOT_COUNT, hash_tag};
use codis_proto::meta::v1 as pb;

pub use advice::{Advice, Suggestion, advise, is_cured, joins, slots_of, suggest};
pub use kinds::{
    fails, is_same_kind, merge, merged, parent_prefix, pattern_of_kind, prefix_of, stem,
};
pub use programs::{Program, programs};
pub use shadows::{replaced_by, shadow_note, shadowing};

/// How many names a pattern can have.
const NAMES_MAX: usize = 4;

/// The number of bits in the index of [`Placement`].
const STARTS: usize = 2048;

/// The pattern of a whole database in a topology. Proxies before release 0.5 cannot read it, so
/// they refuse the topology. Otherwise they would look for keys with hash tags on other servers.
pub(crate) const WHOLE_FOR_PROXIES: &str = "**";

/// The keys that a rule applies to, as text.
#[must_use]
pub fn shown(rule: &pb::PlacementRule) -> String {
    match (rule.database, &rule.keys[..]) {
        (Some(database), "") if rule.whole => format!("the whole database {database}"),
        (Some(database), "") => format!("all keys of database {database}"),
        (Some(database), keys) => format!("keys {keys:?} of database {database}"),
        (None, keys) => format!("keys {keys:?}"),
    }
}

/// The rule that keeps a whole database in one slot. Each database gets another tag.
#[must_use]
pub fn whole_database(database: u32) -> pb::PlacementRule {
    let tag = format!("db{database}");
    pb::PlacementRule { database: Some(database), keys: String::new(), tag, whole: true }
}

/// The list of `rules` after more have been added. The first rule that matches a key decides, so a
/// rule goes before all less specific ones. Otherwise, the rules for known programs would keep
/// their keys out of a database that is meant to be in one slot.
#[must_use]
pub fn extended(rules: &[pb::PlacementRule], more: &[pb::PlacementRule]) -> Vec<pb::PlacementRule> {
    let breadth =
        |rule: &pb::PlacementRule| (!rule.whole, rule.database.is_none(), rule.keys.is_empty());
    let mut rules = rules.to_vec();
    for rule in more {
        if !rules.contains(rule) {
            let place = rules.iter().position(|known| breadth(known) > breadth(rule));
            rules.insert(place.unwrap_or(rules.len()), rule.clone());
        }
    }
    rules
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    /// The text that the name with this number has matched.
    Name(usize),
}

/// What the names of a pattern matched, as ranges of the key.
type Found = [(usize, usize); NAMES_MAX];

#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    database: Option<u32>,
    /// The pattern as operators wrote it.
    text: String,
    keys: Vec<Part>,
    /// Whether the pattern ends with a `*`.
    open: bool,
    tag: Vec<Part>,
    /// The slot of the tag, if the tag contains no names.
    slot: Option<u16>,
    /// It applies to keys with a hash tag too.
    is_whole: bool,
}

/// Parses text with names in `<>` into parts.
struct Parts<'n> {
    names: &'n mut Vec<String>,
    /// Whether the text may introduce new names.
    defines: bool,
}

impl Parts<'_> {
    /// Returns the parts, and whether the text ends with an unescaped `*`.
    fn of(&mut self, text: &str) -> Result<(Vec<Part>, bool), String> {
        let mut parts: Vec<Part> = Vec::new();
        let mut rest = text.chars();
        while let Some(next) = rest.next() {
            let literal = match next {
                '\\' => rest.next().ok_or_else(|| format!("{text:?} ends with a \\"))?,
                '<' => {
                    let (name, after) = rest
                        .as_str()
                        .split_once('>')
                        .ok_or_else(|| format!("{text:?} has a < without a >"))?;
                    parts.push(Part::Name(self.number(text, name)?));
                    rest = after.chars();
                    continue;
                }
                '*' if rest.as_str().is_empty() && self.defines => {
                    return match parts.last() {
                        Some(Part::Name(_)) => {
                            Err(format!("{text:?} does not say where the name before the * ends"))
                        }
                        _ => Ok((parts, true)),
                    };
                }
                '*' if self.defines => {
                    return Err(format!(
                        "{text:?} has a * before its end: write <name> for a variable part, or \\* \
                         for the character"
                    ));
                }
                other => other,
            };
            let mut bytes = [0; 4];
            let bytes = literal.encode_utf8(&mut bytes).as_bytes();
            match parts.last_mut() {
                Some(Part::Text(known)) => known.extend_from_slice(bytes),
                _ => parts.push(Part::Text(bytes.to_vec())),
            }
        }
        let touch = |pair: &[Part]| matches!(pair, [Part::Name(_), Part::Name(_)]);
        if self.defines && parts.windows(2).any(touch) {
            return Err(format!("{text:?} has two names without a character between them"));
        }
        Ok((parts, false))
    }

    fn number(&mut self, text: &str, name: &str) -> Result<usize, String> {
        let known = self.names.iter().position(|known| known == name);
        match known {
            Some(_) if self.defines => Err(format!("{text:?} has the name <{name}> twice")),
            Some(number) => Ok(number),
            None if !self.defines => Err(format!(
                "the tag {text:?} contains <{name}>, which the pattern of keys does not have"
            )),
            None if self.names.len() == NAMES_MAX => {
                Err(format!("{text:?} has more than {NAMES_MAX} names"))
            }
            None => {
                self.names.push(name.to_owned());
                Ok(self.names.len() - 1)
            }
        }
    }
}

impl Rule {
    fn of(rule: &pb::PlacementRule) -> Result<Rule, String> {
        let mut names = Vec::new();
        let text = if rule.whole && rule.keys == WHOLE_FOR_PROXIES { "" } else { &rule.keys };
        let (keys, open) = match text {
            "" if rule.database.is_none() => {
                return Err("a rule needs a database, a pattern of keys, or both".into());
            }
            "" => (Vec::new(), true),
            _ if rule.whole => return Err("a rule for a whole database has no pattern".into()),
            keys => Parts { names: &mut names, defines: true }.of(keys)?,
        };
        if rule.tag.is_empty() {
            return Err("a rule needs a hash tag for its keys".into());
        }
        if rule.tag.contains(['{', '}']) {
            return Err(format!(
                "the tag {:?} has braces: write only the text between them",
                rule.tag
            ));
        }
        let (tag, _) = Parts { names: &mut names, defines: false }.of(&rule.tag)?;
        let slot = match &tag[..] {
            [Part::Text(tag)] => Some(slots::slot(tag)),
            _ => None,
        };
        let (database, text, is_whole) = (rule.database, text.to_owned(), rule.whole);
        Ok(Rule { database, text, keys, open, tag, slot, is_whole })
    }

    /// What the names match in `key`, or `None` if the rule does not apply to it.
    fn find(&self, key: &[u8]) -> Option<Found> {
        self.find_with_end(key).map(|(found, _)| found)
    }

    /// The same, with the place at which a final `*` begins.
    fn find_with_end(&self, key: &[u8]) -> Option<(Found, usize)> {
        let mut found = Found::default();
        let mut at = 0;
        for (place, part) in self.keys.iter().enumerate() {
            match part {
                Part::Text(text) => {
                    key[at..].starts_with(text).then_some(())?;
                    at += text.len();
                }
                Part::Name(number) => {
                    let end = match self.keys.get(place + 1) {
                        Some(Part::Text(next)) => {
                            at + key[at..].iter().position(|byte| *byte == next[0])?
                        }
                        _ => key.len(),
                    };
                    (end > at).then_some(())?;
                    found[*number] = (at, end);
                    at = end;
                }
            }
        }
        (self.open || at == key.len()).then_some((found, at))
    }

    fn slot(&self, key: &[u8], found: &Found) -> u16 {
        self.slot.unwrap_or_else(|| {
            let mut crc = crc32fast::Hasher::new();
            for part in &self.tag {
                crc.update(match part {
                    Part::Text(text) => text,
                    Part::Name(number) => &key[found[*number].0..found[*number].1],
                });
            }
            (crc.finalize() % SLOT_COUNT as u32) as u16
        })
    }

    /// The fixed text at the start of all keys that the rule applies to.
    fn start(&self) -> &[u8] {
        match self.keys.first() {
            Some(Part::Text(text)) => text,
            _ => &[],
        }
    }
}

/// Keys that are in one slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Neighbours<'k> {
    /// They begin with this.
    pub prefix: &'k [u8],
    /// If not set, a key with a `{` is not among them, because it may have a hash tag.
    pub allows_braces: bool,
}

/// Rules in their order; see the module documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    rules: Vec<Rule>,
    /// A bitmap over the first two bytes of a key: whether a rule may apply to it.
    starts: [u64; STARTS / 64],
    /// One bit per database in which a rule may apply to any key. The last bit is for all databases
    /// from 63 on.
    databases: u64,
}

impl Default for Placement {
    fn default() -> Self {
        Self { rules: Vec::new(), starts: [0; STARTS / 64], databases: 0 }
    }
}

/// The index bit for keys that start with these two bytes.
#[inline]
fn bit(first: u8, second: u8) -> usize {
    (usize::from(first) * 37 + usize::from(second)) % STARTS
}

#[inline(always)]
fn database_bit(database: u32) -> u64 {
    1 << database.min(63)
}

impl Placement {
    /// Parses `rules`.
    ///
    /// # Errors
    /// What is wrong with one of the rules, as a sentence.
    pub fn of(rules: &[pb::PlacementRule]) -> Result<Self, String> {
        let mut placement = Self::default();
        for rule in rules {
            let rule = Rule::of(rule)?;
            match (rule.start(), rule.database) {
                ([first, second, ..], _) => placement.mark(bit(*first, *second)),
                (_, Some(database)) => placement.databases |= database_bit(database),
                (_, None) => placement.starts = [u64::MAX; STARTS / 64],
            }
            placement.rules.push(rule);
        }
        placement.rules.sort_by_key(|rule| !rule.is_whole);
        Ok(placement)
    }

    fn mark(&mut self, bit: usize) {
        self.starts[bit / 64] |= 1 << (bit % 64);
    }

    /// Whether there are no rules.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// The slot that a rule assigns to a key, or `None` if no rule applies. This runs for every
    /// request, so the first two bytes rule out most keys without a search.
    #[inline(always)]
    #[must_use]
    pub fn slot(&self, database: u32, key: &[u8]) -> Option<u16> {
        let may_fit = match key {
            [first, second, ..] => {
                let bit = bit(*first, *second);
                self.starts[bit / 64] & 1 << (bit % 64) != 0
            }
            _ => true,
        };
        if may_fit || self.databases & database_bit(database) != 0 {
            self.find(database, key)
        } else {
            None
        }
    }

    #[inline(never)]
    fn find(&self, database: u32, key: &[u8]) -> Option<u16> {
        let whole = self.of_whole(database);
        if whole.is_some() || hash_tag(key).is_some() {
            return whole;
        }
        let rules = self.rules.iter().filter(|rule| rule.database.is_none_or(|of| of == database));
        rules.into_iter().find_map(|rule| Some(rule.slot(key, &rule.find(key)?)))
    }

    /// Whether a rule keeps a key together with those that a script may derive from it: it applies
    /// to the key, or the key is the name of its namespace and has its slot.
    #[must_use]
    pub fn covers(&self, database: u32, key: &[u8]) -> bool {
        let is_namespace = |separator: &u8| {
            self.slot(database, &[key, &[*separator]].concat())
                .is_some_and(|it| it == slots::slot(key))
        };
        self.slot(database, key).is_some() || kinds::SEPARATORS.iter().any(is_namespace)
    }

    /// The slots that rules assign to keys with this name, in any database.
    pub fn slots_of_name<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = u16> + 'a {
        self.rules.iter().filter_map(|rule| Some(rule.slot(name, &rule.find(name)?)))
    }

    /// The slot of a key: the one assigned by a rule, or else its own.
    #[must_use]
    pub fn place(&self, database: u32, key: &[u8]) -> u16 {
        self.slot(database, key).unwrap_or_else(|| slots::slot(key))
    }

    /// The databases that are in one slot whatever the hash tags of their keys, with these slots.
    pub fn whole_databases(&self) -> impl Iterator<Item = (u32, u16)> {
        let whole = self.rules.iter().take_while(|rule| rule.is_whole);
        whole.filter_map(|rule| rule.database.zip(rule.slot))
    }

    /// The slot of a database, if it is one of [`Self::whole_databases`].
    #[must_use]
    pub fn of_whole(&self, database: u32) -> Option<u16> {
        self.whole_databases().find(|(of, _)| *of == database).map(|(_, slot)| slot)
    }

    /// The slot of all keys without a hash tag in a database, if they share one.
    #[must_use]
    pub fn of_database(&self, database: u32) -> Option<u16> {
        let mut rules = self.rules.iter();
        rules.find(|rule| rule.database == Some(database) && rule.keys.is_empty())?.slot
    }

    /// The slot of all keys without a hash tag that start with `prefix`, if a rule gives them one.
    fn of_prefix(&self, database: u32, prefix: &[u8]) -> Option<u16> {
        let mut rules =
            self.rules.iter().filter(|rule| rule.database.is_none_or(|of| of == database));
        // The first rule that may apply to any of these keys must apply to all of them.
        let rule = rules
            .find(|rule| rule.start().starts_with(prefix) || prefix.starts_with(rule.start()))?;
        Some(rule.slot(prefix, &rule.find(prefix).filter(|_| rule.open)?))
    }

    /// Which other keys are in the slot of `key`, as far as their beginning shows that.
    #[must_use]
    pub fn neighbours<'k>(&self, database: u32, key: &'k [u8]) -> Option<Neighbours<'k>> {
        if self.of_whole(database).is_some() {
            return Some(Neighbours { prefix: &[], allows_braces: true });
        }
        if let Some(tag) = hash_tag(key) {
            let end = key.iter().position(|byte| *byte == b'{')? + tag.len() + 2;
            return Some(Neighbours { prefix: &key[..end], allows_braces: true });
        }
        let mut rules =
            self.rules.iter().filter(|rule| rule.database.is_none_or(|of| of == database));
        let (_, end) = rules.find_map(|rule| rule.find_with_end(key))?;
        let prefix = &key[..end];
        let is_shared = !prefix.contains(&b'{') && self.of_prefix(database, prefix).is_some();
        is_shared.then_some(Neighbours { prefix, allows_braces: false })
    }

    /// The commands that remove the rules which apply to a key in only one of these databases.
    #[must_use]
    pub fn removal(&self, key: &[u8], databases: [u32; 2]) -> String {
        let rules = self.rules.iter().filter(|rule| rule.find(key).is_some());
        let commands = rules.map_while(|rule| Some((rule.database?, &rule.text)));
        let commands = commands.filter(|(of, _)| databases.contains(of)).map(|(of, text)| {
            let keys = format!(" {}", shell::option("--keys", text));
            format!(
                "codis-admin placement remove --db {of}{}",
                if text.is_empty() { "" } else { &keys }
            )
        });
        commands.collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(database: Option<u32>, keys: &str, tag: &str) -> pb::PlacementRule {
        pb::PlacementRule { database, keys: keys.into(), tag: tag.into(), whole: false }
    }

    fn placement(rules: &[pb::PlacementRule]) -> Placement {
        Placement::of(rules).expect("the rules are good")
    }

    #[test]
    fn keys_of_a_pattern_are_in_the_slot_of_the_tag() {
        let queues = placement(&[rule(None, "bull:<queue>:*", "bull:<queue>")]);
        for (key, tag) in [
            ("bull:mail:wait", "bull:mail"),
            ("bull:mail:", "bull:mail"),
            ("bull:mail:3:lock", "bull:mail"),
            ("bull:{own}:wait", "own"),
            ("bull::wait", "bull::wait"),
            ("bull:mail", "bull:mail"),
            ("bul", "bul"),
            ("b", "b"),
            ("", ""),
        ] {
            assert_eq!(queues.place(0, key.as_bytes()), slots::slot(tag.as_bytes()), "{key}");
        }
    }

    #[test]
    fn the_first_matching_rule_decides_and_a_database_can_have_its_own_rules() {
        let rules = placement(&[
            rule(Some(1), "a:<id>", "one:<id>"),
            rule(Some(1), "", "all"),
            rule(None, "a:*", "a"),
        ]);
        let slot = |database, key: &str| rules.place(database, key.as_bytes());
        assert_eq!(slot(1, "a:7"), slots::slot(b"one:7"));
        assert_eq!(slot(1, "a:"), slots::slot(b"all"), "a name stands for something");
        assert_eq!(slot(1, "x"), slots::slot(b"all"));
        assert_eq!(slot(0, "a:7"), slots::slot(b"a"));
        assert_eq!(slot(0, "x"), slots::slot(b"x"));
        assert_eq!((rules.of_database(1), rules.of_database(0)), (Some(slots::slot(b"all")), None));
    }

    #[test]
    fn a_rule_for_a_database_decides_before_older_rules_for_all_databases() {
        let general = [rule(None, "rq:*", "rq")];
        let more = [rule(Some(1), "", "all"), rule(None, "r*", "r"), rule(Some(1), "own:*", "own")];
        let rules = placement(&extended(&general, &more));
        let slot = |database, key: &str| rules.place(database, key.as_bytes());
        assert_eq!(slot(1, "rq:job"), slots::slot(b"all"));
        assert_eq!(slot(1, "own:job"), slots::slot(b"own"));
        assert_eq!(slot(0, "rq:job"), slots::slot(b"rq"), "among equals, the older one decides");
        assert_eq!(extended(&general, &general), general);
    }

    #[test]
    fn a_rule_for_a_whole_database_decides_before_hash_tags_and_all_other_rules() {
        let older = [rule(Some(1), "own:*", "own"), rule(Some(2), "", "db2")];
        let rules = extended(&older, &[whole_database(1)]);
        assert!(rules[0].whole);
        for rules in [rules.clone(), rules.into_iter().rev().collect()] {
            let slot = |database, key: &str| placement(&rules).place(database, key.as_bytes());
            for key in ["own:a", "{tag}", "{}", ""] {
                assert_eq!(slot(1, key), slots::slot(b"db1"), "{key}");
            }
            assert_eq!([0, 2].map(|of| slot(of, "{tag}")), [slots::slot(b"tag"); 2]);
        }
    }

    #[test]
    fn a_pattern_can_end_exactly_begin_with_a_name_and_have_any_character() {
        let rules = placement(&[
            rule(None, "<user>-cart", "<user>"),
            rule(None, r"a\*b\<c", "plain"),
            rule(None, "é<x>!", "<x>é"),
        ]);
        let slot = |key: &str| rules.place(0, key.as_bytes());
        assert_eq!(slot("kim-cart"), slots::slot(b"kim"));
        assert_eq!(slot("kim-cart2"), slots::slot(b"kim-cart2"));
        assert_eq!(slot("a*b<c"), slots::slot(b"plain"));
        assert_eq!(slot("é7!"), slots::slot("7é".as_bytes()));
    }

    #[test]
    fn an_invalid_rule_is_refused_with_the_reason() {
        for (wrong, reason) in [
            (rule(None, "", "t"), "needs a database"),
            (rule(Some(1), "", ""), "needs a hash tag"),
            (rule(Some(1), "", "{t}"), "braces"),
            (rule(None, "a*b", "t"), "a * before its end"),
            (rule(None, "a<b", "t"), "a < without a >"),
            (rule(None, "<a><b>", "t"), "two names"),
            (rule(None, "<a>*", "t"), "where the name before the * ends"),
            (rule(None, "<a>:<a>", "t"), "twice"),
            (rule(None, "a:<b>", "<c>"), "does not have"),
            (rule(None, "<a>:<b>:<c>:<d>:<e>", "t"), "more than 4 names"),
            (rule(None, "a\\", "t"), "ends with"),
            (pb::PlacementRule { keys: "a*".into(), ..whole_database(1) }, "has no pattern"),
        ] {
            let error = Placement::of(std::slice::from_ref(&wrong)).expect_err("it is no rule");
            assert!(error.contains(reason), "{wrong:?}: {error}");
        }
    }

    #[test]
    fn the_index_leaves_no_key_out() {
        let rules = [rule(None, "ab:<x>", "1"), rule(None, "z*", "2"), rule(Some(3), "<x>:*", "3")];
        let rules = placement(&rules);
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..20_000 {
            let key: Vec<u8> =
                (0..random.usize(..6)).map(|_| *random.choice(b"abz:{}").expect("some")).collect();
            let database = random.u32(2..4);
            assert_eq!(rules.slot(database, &key), rules.find(database, &key), "{key:?}");
        }
    }

    #[test]
    fn keys_with_a_prefix_share_a_slot_only_if_one_rule_applies_to_all_of_them() {
        let rules = [
            rule(None, "q:<name>:*", "q:<name>"),
            rule(None, "my:own:*", "own"),
            rule(None, "my:*", "my"),
            rule(None, "only", "only"),
        ];
        let slot = |prefix: &str| placement(&rules).of_prefix(0, prefix.as_bytes());
        assert_eq!(slot("q:mail:w_"), Some(slots::slot(b"q:mail")));
        assert_eq!(slot("my:w_"), Some(slots::slot(b"my")));
        for prefix in ["q:mail", "my:", "my:o", "only", "other", ""] {
            assert_eq!(slot(prefix), None, "{prefix}");
        }
        let shared =
            |key: &str| Some(placement(&rules).neighbours(0, key.as_bytes())?.prefix.len());
        assert_eq!(["q:mail:wait", "a{b}c", "my:own:1"].map(shared), [Some(7), Some(4), Some(7)]);
        assert_eq!(["my:a", "only", "other", "q:{:1"].map(shared), [None; 4]);
    }
}
