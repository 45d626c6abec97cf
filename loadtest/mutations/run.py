"""Breaks the place that enforces each guarantee, and expects its check to fail.

    run.py [GUARANTEE...]   runs all mutations, or those of these guarantees
    run.py --check          only checks that each mutation still fits its file

It edits the files of the work tree, one at a time, and restores each of them.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
ROOT = FOLDER.parent.parent


@dataclass(frozen=True)
class Mutation:
    """An entry of mutations.toml."""

    guarantee: int
    bug: str
    file: str
    old: str
    new: str
    test: str
    size: str = "test"

    def fits(self) -> bool:
        """Whether the text to replace is in its file exactly once."""
        path = ROOT / self.file
        return path.is_file() and path.read_text().count(self.old) == 1

    def run_test(self) -> subprocess.CompletedProcess[str]:
        """Builds and runs its test."""
        line = ["make", self.size, "PART=main", f"T={self.test}"]
        return subprocess.run(line, cwd=ROOT, capture_output=True, text=True, check=False)

    def is_found(self) -> bool:
        """Whether its test fails on the broken code. A build that fails does not count."""
        path = ROOT / self.file
        right = path.read_text()
        try:
            path.write_text(right.replace(self.old, self.new))
            ran = self.run_test()
        finally:
            path.write_text(right)
        lines = ran.stdout.splitlines() + ran.stderr.splitlines()
        verdict = [line.startswith("FAILED: make") and self.test in line for line in lines]
        shown = lines[verdict.index(True) :][:3] if any(verdict) else lines[-30:]
        print(*(f"    {line.strip():.200}" for line in shown), sep="\n")
        return any(verdict)


def main(arguments: list[str]) -> int:
    """Returns the exit code."""
    entries = tomllib.loads((FOLDER / "mutations.toml").read_text())["mutation"]
    mutations = [Mutation(**entry) for entry in entries]
    outdated = [mutation for mutation in mutations if not mutation.fits()]
    for mutation in outdated:
        print(f"error: {mutation.file} must have `{mutation.old}` once: update mutations.toml")
    if outdated or arguments == ["--check"]:
        return int(bool(outdated))
    # So that the file is restored.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    chosen = [it for it in mutations if not arguments or str(it.guarantee) in arguments]
    for mutation in chosen:
        if mutation.run_test().returncode != 0:
            print(f"error: `make {mutation.size} T={mutation.test}` fails without a mutation")
            return 1
    found = 0
    for mutation in chosen:
        print(f"guarantee {mutation.guarantee}: {mutation.bug}", flush=True)
        is_found = mutation.is_found()
        print("  found" if is_found else "  NOT FOUND", flush=True)
        found += is_found
    print(f"{found} of {len(chosen)} mutations were found")
    return int(not chosen or found < len(chosen))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
