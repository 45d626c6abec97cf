"""Lists what a run has skipped, repeated and failed, and decides whether it has passed.

    report.py small|full FOLDER

The folder has files that are named after the parts of the run: PART.xml is nextest's JUnit report,
PART.earlier has the number of tests that passed in earlier runs, and PART.passed, PART.failed and
PART.missing are empty.
"""

from __future__ import annotations

import os
import re
import sys
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

# The messages of `codis_testbed::eventually`, of its likes in scripts, and of the browser driver.
EXPIRED_WAIT = re.compile(
    r"(within \w+|\bError:|FAILED: .*) this did not happen|Timeout \d+ms exceeded"
)
PANIC = re.compile(r"^thread .* panicked at .*\n", re.M)
SKIP = re.compile(r"NOT (?:TESTED|APPLICABLE): .*")
LACKS_SERVER = "; run scripts/servers.sh install"


def printed(attempt: ElementTree.Element) -> str:
    return "\n".join(attempt.findtext(stream, "") for stream in ("system-out", "system-err"))


def has_only_waited(output: str) -> bool:
    """Whether a slow machine explains a failure. Any other one may be a lost or wrong write."""
    panics = PANIC.split(output)[1:]
    return bool(panics) and all(EXPIRED_WAIT.search(panic) for panic in panics)


def reason(output: str) -> str:
    panic = PANIC.search(output)
    lines = output[panic.start() :].splitlines()[:4] if panic else output.splitlines()[-4:]
    return "".join(f"\n    {line[:300]}" for line in lines if line)


@dataclass
class Report:
    command: str
    passed: int = 0
    passed_earlier: int = 0
    skips: list[str] = field(default_factory=list)
    flaky: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

    @property
    def untested(self) -> list[str]:
        return [skip for skip in self.skips if skip.startswith("NOT TESTED")]

    def skip_lines(self) -> list[str]:
        """All skips for missing servers have the same cure, so they share a line."""
        lacking = {skip for skip in self.untested if LACKS_SERVER in skip}
        lines = sorted(set(self.skips) - lacking)
        if lacking:
            lines.append(
                f"NOT TESTED: {len(lacking)} of the tests and parts, for lack of servers"
                f"{LACKS_SERVER}, which needs micromamba"
            )
        return lines

    def add_test(self, part: str, test: ElementTree.Element) -> None:
        name = test.get("name")
        again = f"{self.command} PART={part} T={name}"
        self.skips += [f"{skip} ({part}: {name})" for skip in SKIP.findall(printed(test))]
        first = [printed(it) for it in test if it.tag in ("flakyFailure", "flakyError")]
        if any(it.tag in ("failure", "error") for it in test):
            self.failures.append(f"FAILED: {again}{reason(printed(test))}")
        elif not all(map(has_only_waited, first)):
            self.failures.append(f"FAILED, though it passed later: {again}{reason(first[0])}")
        elif test.find("skipped") is None:
            self.passed += 1
            self.flaky += [f"FLAKY: {again}{reason(output)}" for output in first]

    def add_part(self, folder: Path, part: str) -> None:
        failures = len(self.failures)
        if (folder / f"{part}.xml").exists():
            for test in ElementTree.parse(folder / f"{part}.xml").iter("testcase"):
                self.add_test(part, test)
        if (folder / f"{part}.passed").exists():
            self.passed += 1
        if (folder / f"{part}.earlier").exists():
            self.passed_earlier += int((folder / f"{part}.earlier").read_text())
        if (folder / f"{part}.failed").exists() and len(self.failures) == failures:
            self.failures.append(f"FAILED: {self.command} PART={part}")
        if (folder / f"{part}.missing").exists():
            self.skips.append(f"NOT TESTED: {part}{LACKS_SERVER}")


def main(size: str, folder: Path, is_ci: bool) -> int:
    report = Report("make test-full" if size == "full" else "make test")
    for part in sorted({file.stem for file in folder.iterdir()}):
        report.add_part(folder, part)
    for line in report.skip_lines() + report.flaky + report.failures:
        print(line)
    if report.passed_earlier:
        print(f"{report.passed_earlier} passed earlier on these sources; AGAIN=1 repeats them")
    print(
        f"{report.passed} passed, {len(report.failures)} failed, {len(report.flaky)} repeated, "
        f"{len(set(report.skips))} skips"
    )
    if is_ci and report.untested:
        print("error: with CI=true, the machine must have all that the tests need")
        return 1
    if not report.passed + report.passed_earlier and not report.failures:
        hint = "" if size == "full" else "; some tests run only in `make test-full`"
        cure = "install what is missing" if report.untested else f"check T and PART{hint}"
        print(f"error: no test has run: {cure}")
        return 1
    return 1 if report.failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2]), os.environ.get("CI") == "true"))
