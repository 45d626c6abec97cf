//! Rules that take keys from a later rule, because the first one that matches decides.

use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;

use super::{Part, Placement, Rule, shown};

impl Rule {
    /// A key that its pattern matches.
    fn example(&self) -> Vec<u8> {
        let parts = self.keys.iter().flat_map(|part| match part {
            Part::Text(text) => &text[..],
            Part::Name(_) => b"\x01",
        });
        parts.copied().collect()
    }

    /// Whether it puts some keys of a `later` rule in another slot, in all databases of that.
    fn shadows(&self, later: &Self) -> bool {
        let differs = |key: Vec<u8>| {
            let slots = [self, later].map(|rule| Some(rule.slot(&key, &rule.find(&key)?)));
            matches!(slots, [Some(own), Some(other)] if own != other)
        };
        (self.database.is_none() || self.database == later.database)
            && [self.example(), later.example()].into_iter().any(differs)
    }
}

impl Placement {
    /// Whether a new rule for a prefix has all keys of the rules that would shadow it, and none of
    /// them is for one database. Replacing these then separates none of their keys.
    pub(super) fn can_give_way_to(&self, rule: &pb::PlacementRule) -> bool {
        let Ok(new) = Rule::of(rule) else { return false };
        let is_within = |old: &Rule| old.database.is_none() && old.start().starts_with(new.start());
        let is_apart = |old: &Rule| {
            old.is_whole
                || !old.start().starts_with(new.start()) && !new.start().starts_with(old.start())
        };
        self.rules.iter().all(|old| is_within(old) || is_apart(old))
    }
}

/// The rules before `rule` in `rules` that put some of its keys in other slots.
#[must_use]
pub fn shadowing(rules: &[pb::PlacementRule], rule: &pb::PlacementRule) -> Vec<pb::PlacementRule> {
    let Ok(later) = Rule::of(rule) else { return Vec::new() };
    let earlier = rules.iter().take_while(|earlier| *earlier != rule);
    // Two rules with one tag are meant to share the keys.
    let earlier = earlier.filter(|earlier| earlier.tag != rule.tag);
    earlier.filter(|it| Rule::of(it).is_ok_and(|it| it.shadows(&later))).cloned().collect()
}

/// Those of the [`shadowing`] rules that have no other keys than `rule`.
#[must_use]
pub fn replaced_by(
    rules: &[pb::PlacementRule],
    rule: &pb::PlacementRule,
) -> Vec<pb::PlacementRule> {
    let is_narrower = |earlier: &pb::PlacementRule| match (Rule::of(earlier), Rule::of(rule)) {
        (Ok(old), Ok(new)) => old.database == new.database && new.find(&old.example()).is_some(),
        _ => false,
    };
    shadowing(rules, rule).into_iter().filter(is_narrower).collect()
}

/// Says so if other `rules` shadow one of them.
#[must_use]
pub fn shadow_note(rules: &[pb::PlacementRule], rule: &pb::PlacementRule) -> Option<Problem> {
    let earlier = Vec::from_iter(shadowing(rules, rule).iter().map(shown)).join(", ");
    (!earlier.is_empty()).then(|| problem!(RuleShadowed { rule: shown(rule), earlier }))
}

#[cfg(test)]
mod tests {
    use super::super::{extended, programs, whole_database};
    use super::*;

    fn rule(database: Option<u32>, keys: &str, tag: &str) -> pb::PlacementRule {
        pb::PlacementRule { database, keys: keys.into(), tag: tag.into(), whole: false }
    }

    #[test]
    fn a_rule_is_shadowed_if_an_earlier_one_puts_its_keys_elsewhere() {
        let (queues, all) = (rule(None, "q:<name>:*", "q:<name>"), rule(None, "q:*", "q"));
        for (earlier, later, expected) in [
            (queues.clone(), all.clone(), true),
            (all.clone(), queues.clone(), true),
            (whole_database(1), rule(Some(1), "q:*", "q"), true),
            (whole_database(1), all.clone(), false),
            (rule(None, "q:a:*", "q"), all, false),
            (queues, rule(None, "r:*", "r"), false),
        ] {
            let rules = extended(&[earlier], std::slice::from_ref(&later));
            assert_eq!(shadow_note(&rules, &later).is_some(), expected, "{rules:?}");
        }
        let built_in = Vec::from_iter(programs().iter().flat_map(|it| it.rules.clone()));
        assert!(built_in.iter().all(|rule| shadowing(&built_in, rule).is_empty()));
    }
}
