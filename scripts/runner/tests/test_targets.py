import re
import subprocess
import unittest
from pathlib import Path

import targets

ALL = targets.workspace()


def features(*selection):
    line = ["cargo", "tree", "--locked", "--offline", "--prefix=none", "--format={p} {f}"]
    tree = subprocess.check_output([*line, *selection], text=True)
    return {row.replace("(*)", "").strip() for row in tree.splitlines()}


class Selection(unittest.TestCase):
    def test_a_pattern_matches_modules_and_tests_but_no_other_text(self):
        source = "mod moves;\nfn helper() {}\n#[tokio::test]\nasync fn slots_arrive() {}"
        for pattern in ["arrive", "ove", "moves::", "ves::slots", "::slots_arrive"]:
            self.assertTrue(targets.may_match(source, pattern), pattern)
        for pattern in ["helper", "tokio", "moves::arrive", "other::slots"]:
            self.assertFalse(targets.may_match(source, pattern), pattern)

    def test_tests_that_a_macro_makes_are_found(self):
        source = "macro_rules! both { ($it:ident) => { #[test] fn $it() {} } }\n\nboth!(it_sends);"
        self.assertTrue(targets.may_match(source, "it_sends"))

    def test_only_the_program_with_the_test_is_built(self):
        chosen = targets.matching(ALL, "engine::tests::")
        programs = [(it.package, it.option()) for it in chosen]
        self.assertEqual(programs, [("codis-dataplane", "--lib")])

    def test_the_tests_that_the_profiles_name_exist(self):
        names = re.findall(r"test\(=?([\w:]+)\)", Path(".config/nextest.toml").read_text())
        self.assertGreater(len(names), 3)
        self.assertEqual([name for name in names if not targets.matching(ALL, name)], [])

    def test_every_selection_has_the_features_of_the_workspace(self):
        other = features(*targets.packages(ALL, [])) - features("--workspace")
        self.assertEqual(other, set(), "add the missing features to loadtest/suite/Cargo.toml")
