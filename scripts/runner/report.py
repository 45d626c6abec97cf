"""Lists what a run has skipped, repeated and failed, and decides whether it has passed.

    report.py small|full FOLDER

The folder has files that are named after the parts of the run: PART.xml is nextest's JUnit report,
and PART.passed, PART.failed and PART.missing are empty.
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
    skips: list[str] = field(default_factory=list)
    flaky: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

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
        if (folder / f"{part}.failed").exists() and len(self.failures) == failures:
            self.failures.append(f"FAILED: {self.command} PART={part}")
        if (folder / f"{part}.missing").exists():
            self.skips.append(f"NOT TESTED: {part}; run scripts/servers.sh install")


def main(size: str, folder: Path, is_ci: bool) -> int:
    report = Report("make test-full" if size == "full" else "make test")
    for part in sorted({file.stem for file in folder.iterdir()}):
        report.add_part(folder, part)
    skips = sorted(set(report.skips))
    for line in skips + report.flaky + report.failures:
        print(line)
    print(
        f"{report.passed} passed, {len(report.failures)} failed, {len(report.flaky)} repeated, "
        f"{len(skips)} skips"
    )
    if is_ci and any(skip.startswith("NOT TESTED") for skip in skips):
        print("error: with CI=true, the machine must have all that the tests need")
        return 1
    if not report.passed and not report.failures:
        hint = "" if size == "full" else "; some tests run only in `make test-full`"
        print(f"error: no test has run: check T and PART{hint}")
        return 1
    return 1 if report.failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2]), os.environ.get("CI") == "true"))
