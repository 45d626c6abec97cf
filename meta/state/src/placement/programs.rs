//! The placement rules of well-known programs.

use std::sync::LazyLock;

use codis_proto::meta::v1 as pb;

use super::Placement;
use crate::compatibility::Compatibility;

/// A program with known placement rules.
#[derive(Debug, Clone)]
pub struct Program {
    /// The name, as an operator types it.
    pub name: String,
    /// A short description of what the rules do.
    pub about: String,
    /// The rules.
    pub rules: Vec<pb::PlacementRule>,
    /// The same rules, ready for lookups.
    pub(super) placement: Placement,
    /// Its rules up to release 0.5, if they were others.
    pub former_rules: Option<Vec<pb::PlacementRule>>,
}

impl Program {
    /// The rules that its name stands for in a product. Former ones that are `stored` stay.
    #[must_use]
    pub fn rules_in(
        &self,
        compatibility: Compatibility,
        stored: &[pb::PlacementRule],
    ) -> &[pb::PlacementRule] {
        let are_stored = |rules: &[pb::PlacementRule]| rules.iter().all(|it| stored.contains(it));
        let is_current = compatibility.joins_queues_of_bullmq() || are_stored(&self.rules);
        let former = self.former_rules.as_ref().filter(|former| are_stored(former) || !is_current);
        former.unwrap_or(&self.rules)
    }
}

/// The programs of `programs.toml`.
#[must_use]
pub fn programs() -> &'static [Program] {
    static PROGRAMS: LazyLock<Vec<Program>> = LazyLock::new(read);
    &PROGRAMS
}

fn read() -> Vec<Program> {
    #[derive(serde::Deserialize)]
    struct File {
        program: Vec<Entry>,
    }
    #[derive(serde::Deserialize)]
    struct Entry {
        name: String,
        about: String,
        rules: Vec<Known>,
        rules_of_0_5: Option<Vec<Known>>,
    }
    #[derive(serde::Deserialize)]
    struct Known {
        keys: String,
        tag: String,
    }
    let file: File = toml::from_str(include_str!("programs.toml")).expect("a test reads the file");
    let rule = |Known { keys, tag }| pb::PlacementRule { database: None, keys, tag, whole: false };
    let program = |Entry { name, about, rules, rules_of_0_5 }| {
        let rules: Vec<pb::PlacementRule> = rules.into_iter().map(rule).collect();
        let placement = Placement::of(&rules).expect("a test reads the rules");
        let former_rules = rules_of_0_5.map(|rules| rules.into_iter().map(rule).collect());
        Program { name, about, rules, placement, former_rules }
    };
    file.program.into_iter().map(program).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_of_all_programs_can_be_in_force_together() {
        let rules: Vec<_> = programs().iter().flat_map(|program| &program.rules).cloned().collect();
        assert!(rules.len() >= 7 && Placement::of(&rules).is_ok());
    }

    #[test]
    fn a_name_stands_for_the_stored_rules_or_else_for_those_of_the_products_release() {
        let bullmq = programs().iter().find(|program| program.name == "bullmq").expect("known");
        let (old, new) =
            (bullmq.former_rules.as_deref().expect("it had others"), &bullmq.rules[..]);
        for (version, stored, expected) in
            [(5, &[][..], old), (5, new, new), (6, &[], new), (6, old, old)]
        {
            assert_eq!(bullmq.rules_in(Compatibility::of_version(version), stored), expected);
        }
    }

    #[test]
    fn the_keys_of_a_laravel_queue_share_a_slot_and_other_queues_have_others() {
        let laravel = programs().iter().find(|program| program.name == "laravel").expect("known");
        let slot = |name: &str| {
            laravel.placement.place(0, format!("laravel_database_queues:{name}").as_bytes())
        };
        for name in ["default:delayed", "default:reserved", "default:notify"] {
            assert_eq!(slot(name), slot("default"), "{name}");
        }
        assert_ne!(slot("mail"), slot("default"));
    }
}
