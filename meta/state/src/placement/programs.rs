//! The placement rules of well-known programs.

use std::sync::LazyLock;

use codis_proto::meta::v1 as pb;

use super::Placement;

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
    }
    #[derive(serde::Deserialize)]
    struct Known {
        keys: String,
        tag: String,
    }
    let file: File = toml::from_str(include_str!("programs.toml")).expect("a test reads the file");
    let rule = |Known { keys, tag }| pb::PlacementRule { database: None, keys, tag, whole: false };
    let program = |Entry { name, about, rules }| {
        let rules: Vec<pb::PlacementRule> = rules.into_iter().map(rule).collect();
        let placement = Placement::of(&rules).expect("a test reads the rules");
        Program { name, about, rules, placement }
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
