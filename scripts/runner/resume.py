"""Finds the tests of `make test-full` that have passed on these sources.

    resume.py folder PARENT          prints the folder for their results, and removes outdated ones
    resume.py remaining FOLDER FILE  reads nextest's list of tests, prints options that select those
                                     without a pass, and writes the number of the others to the file

Each run leaves nextest's JUnit report in a folder of its own, also if it is interrupted.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

from report import Report

# The variables that choose servers, seeds, sizes and the compiler's options.
VARIABLES = ("CODIS_", "PROPTEST_", "SEED", "RUSTFLAGS", "CARGO_PROFILE_")


def sources() -> str:
    """Identifies the files of the work tree, committed or not."""
    listed = b""
    if shutil.which("git"):
        line = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        listed = subprocess.run(line, capture_output=True, check=False).stdout
    # Without git, nothing shows that the sources are the same.
    digest = hashlib.sha256(b"" if listed else os.urandom(8))
    for name in sorted(listed.split(b"\0")):
        if (file := Path(os.fsdecode(name))).is_file():
            content = file.read_bytes()
            digest.update(repr((name, file.stat().st_mode, len(content))).encode() + content)
    return digest.hexdigest()[:16]


def environment() -> str:
    variables = sorted(pair for pair in os.environ.items() if pair[0].startswith(VARIABLES))
    versions = [subprocess.check_output([name, "--version"]) for name in ("rustc", "redis-server")]
    return hashlib.sha256(repr((variables, versions)).encode()).hexdigest()[:16]


def folder_in(parent: Path) -> Path:
    folder = parent / sources() / environment()
    if not folder.parent.exists():
        shutil.rmtree(parent, ignore_errors=True)
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def passed(folder: Path) -> set[tuple[str, str]]:
    """The program and the name of each test whose last run has passed and has lacked nothing."""
    last: dict[tuple[str, str], bool] = {}
    for file in sorted(folder.glob("*/*/junit.xml")):
        try:
            tests = ElementTree.parse(file).iter("testcase")
        except ElementTree.ParseError:
            continue  # Its run was killed, or the disk was full.
        for test in tests:
            report = Report("")
            report.add_test("", test)
            name = test.attrib["classname"], test.attrib["name"]
            last[name] = report.passed == 1 and not report.untested
    return {name for name, has_passed in last.items() if has_passed}


def print_remaining(folder: Path, count: Path) -> None:
    tests = {
        (program, name)
        for program, suite in json.load(sys.stdin)["rust-suites"].items()
        for name, test in suite["testcases"].items()
        if test["filter-match"]["status"] == "matches"
    }
    remaining = tests - passed(folder)
    count.write_text(str(len(tests - remaining)))
    for program, name in sorted(remaining):
        print(f"--filterset=binary_id(={program}) & test(={name})")


if __name__ == "__main__":
    if sys.argv[1] == "folder":
        print(folder_in(Path(sys.argv[2])))
    else:
        print_remaining(Path(sys.argv[2]), Path(sys.argv[3]))
