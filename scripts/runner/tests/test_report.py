import contextlib
import io
import tempfile
import unittest
from pathlib import Path

import report

WAIT = "thread 'a' (7) panicked at a.rs:1:1:\nwithin 60s this did not happen: it serves\n"
LOSS = "thread 'b' (8) panicked at a.rs:2:1:\nGET k was answered with nil\n"
LATE = "thread 'a' (7) panicked at a.rs:3:1:\nwrong data after 60s; expected: it has the key\n"


def judged(body="", marks=(), is_ci=True):
    with tempfile.TemporaryDirectory() as name, contextlib.redirect_stdout(io.StringIO()) as out:
        test = "" if body is None else f'<testcase name="m::t">{body}</testcase>'
        Path(name, "main.xml").write_text(f"<testsuites>{test}</testsuites>")
        for mark in marks:
            Path(name, mark).touch()
        return report.main("small", Path(name), is_ci), out.getvalue()


def repeated(output):
    return judged(f"<flakyFailure><system-err>{output}</system-err></flakyFailure>")


class Verdicts(unittest.TestCase):
    def test_a_failure_comes_with_its_reason_and_the_command_that_repeats_it(self):
        code, said = judged(f"<failure/><system-err>{LOSS}</system-err>", ["main.failed"])
        self.assertEqual(code, 1)
        self.assertRegex(said, r"(?s)make test PART=main T=m::t\n.*GET k.*0 passed, 1 failed")

    def test_a_wait_that_expired_once_is_listed_as_flaky(self):
        code, said = repeated(WAIT)
        self.assertEqual(code, 0)
        self.assertIn("FLAKY: make test PART=main T=m::t", said)

    def test_every_other_failure_counts_at_first_sight(self):
        for output in [LOSS, LATE, LOSS + WAIT, WAIT + LOSS, "killed"]:
            self.assertEqual(repeated(output)[0], 1, output)

    def test_what_the_machine_lacks_is_listed_and_fails_only_in_ci(self):
        skip = "<system-err>NOT TESTED: redis-8.8</system-err>"
        for run, line in [((skip,), "redis-8.8"), (("", ["redis-8.8.missing"]), "1 of the test")]:
            for is_ci in [False, True]:
                code, said = judged(*run, is_ci=is_ci)
                self.assertEqual(code, int(is_ci))
                self.assertIn(f"NOT TESTED: {line}", said)

    def test_all_that_lacks_a_server_shares_one_line(self):
        skip = f"<system-err>NOT TESTED: moves{report.LACKS_SERVER}</system-err>"
        _, said = judged(skip, ["redis-8.8.missing", "valkey-9.1.missing"], is_ci=False)
        self.assertRegex(said, r"\ANOT TESTED: 3 of the .*micromamba\n1 passed.* 3 skips\n\Z")

    def test_a_feature_that_the_server_lacks_is_only_listed(self):
        code, said = judged("<system-err>NOT APPLICABLE: no functions</system-err>")
        self.assertEqual(code, 0)
        self.assertIn("no functions (main: m::t)", said)

    def test_a_part_that_was_cut_short_or_a_run_without_tests_fails(self):
        self.assertEqual([judged()[0], judged("", ["main.failed"])[0], judged(None)[0]], [0, 1, 1])
