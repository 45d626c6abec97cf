import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import resume


class Resuming(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(folder.name)

    def record(self, run, **tests):
        cases = "".join(
            f'<testcase classname="p" name="{name}">{body}</testcase>'
            for name, body in tests.items()
        )
        Path(run, "full").mkdir(parents=True)
        Path(run, "full/junit.xml").write_text(f"<testsuites>{cases}</testsuites>")

    def test_only_a_complete_pass_in_the_last_run_of_a_test_counts(self):
        lacks = "<system-err>NOT TESTED: a server</system-err>"
        self.record("1", kept="", mended="<failure/>", broken="", lacking=lacks)
        self.record("2", mended="", broken="<failure/>", lost_once="<flakyFailure/>")
        self.record("3", cut_short="<")
        self.assertEqual(resume.passed(Path()), {("p", "kept"), ("p", "mended")})

    def test_other_sources_or_seeds_have_no_results(self):
        self.assertNotEqual(resume.sources(), resume.sources(), "without git")
        subprocess.run(["git", "init", "--quiet"], check=True)
        Path(".gitignore").write_text("target")
        Path("a.rs").write_text("one")
        result = resume.folder_in(Path("target")) / "passed"
        result.touch()
        self.assertEqual(list(resume.folder_in(Path("target")).iterdir()), [result])
        with mock.patch.dict(os.environ, SEED="another"):
            self.assertEqual(list(resume.folder_in(Path("target")).iterdir()), [])
        self.assertTrue(result.exists())
        Path("a.rs").write_text("two")
        self.assertEqual(list(resume.folder_in(Path("target")).iterdir()), [])
        self.assertFalse(result.exists())
