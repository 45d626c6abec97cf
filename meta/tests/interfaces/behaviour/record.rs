//! The facts of one situation, one per line: `0.3 0.4 | fact`.
//!
//! A line that begins with `#` is not compared. Two releases may have contradicted each other; the
//! older fact is then commented out, below a line that says why.

use std::collections::BTreeSet;
use std::fs;

use super::probes::Facts;
use super::stage::path;

const SEPARATOR: &str = " | ";

/// The lines of a record.
pub(super) struct Record(Vec<String>);

/// The place of a release's number among the others.
pub(super) fn order(release: &str) -> Vec<u32> {
    release.split('.').map(|part| part.parse().expect("a release such as 0.4")).collect()
}

impl Record {
    pub(super) fn read(situation: &str) -> Self {
        let text = fs::read_to_string(path(&format!("records/{situation}.txt")));
        Self(text.unwrap_or_default().lines().map(str::to_owned).collect())
    }

    pub(super) fn write(&self, situation: &str) {
        let text: String = self.0.iter().map(|line| format!("{line}\n")).collect();
        fs::write(path(&format!("records/{situation}.txt")), text).expect("it can be written");
    }

    /// The releases and the fact of each line that counts.
    fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        let lines = self.0.iter().filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| line.split_once(SEPARATOR))
    }

    pub(super) fn releases(&self) -> BTreeSet<&str> {
        self.entries().flat_map(|(releases, _)| releases.split(' ')).collect()
    }

    /// The facts that one release gave.
    pub(super) fn of(&self, release: &str) -> Facts {
        let own = self.entries().filter(|(all, _)| all.split(' ').any(|one| one == release));
        own.map(|(_, fact)| fact.to_owned()).collect()
    }

    /// Adds the facts of a release that has none yet.
    pub(super) fn add(&mut self, release: &str, mut facts: Facts) {
        assert!(!self.releases().contains(release), "the facts of {release} never change");
        for line in self.0.iter_mut().filter(|line| !line.starts_with('#')) {
            if let Some((releases, fact)) = line.split_once(SEPARATOR)
                && facts.remove(fact)
            {
                *line = format!("{releases} {release}{SEPARATOR}{fact}");
            }
        }
        self.0.extend(facts.iter().map(|fact| format!("{release}{SEPARATOR}{fact}")));
    }

    /// The lines whose fact begins with `kind`, and is not among those `found`.
    pub(super) fn missing(&self, kind: &str, found: &Facts) -> Vec<String> {
        let missing = self.entries().filter(|(_, it)| it.starts_with(kind) && !found.contains(*it));
        missing.map(|(releases, fact)| format!("{releases}{SEPARATOR}{fact}")).collect()
    }
}

#[test]
fn a_fact_of_any_release_is_missed_unless_it_is_commented_out() {
    let facts = |all: &[&str]| Facts::from_iter(all.iter().map(|fact| (*fact).to_owned()));
    let mut record = Record(vec!["# 0.1 | status old".to_owned()]);
    record.add("0.2", facts(&["status a", "status b", "exit c"]));
    record.add("0.3", facts(&["status a"]));
    assert_eq!(record.missing("status", &facts(&["status a", "status new"])), ["0.2 | status b"]);
    assert_eq!(record.missing("status", &facts(&["status b"])), ["0.2 0.3 | status a"]);
}
