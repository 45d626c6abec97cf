"""Prints the options with which cargo builds only the test programs that may have a test.

    targets.py PATTERN PACKAGE

Either may be empty. It prints nothing if no program matches. Cargo does not know that some tests
start the programs of other packages, so this builds those first.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Target:
    package: str
    kind: str
    name: str
    root: Path
    has_tests: bool

    def option(self) -> str:
        return "--lib" if self.kind == "lib" else f"--{self.kind}={self.name}"

    def source(self) -> str:
        has_folder = self.root.name in ("lib.rs", "main.rs")
        files = self.root.parent.rglob("*.rs") if has_folder else [self.root]
        return "\n".join(file.read_text(encoding="utf-8") for file in files)


def workspace() -> list[Target]:
    line = ["cargo", "metadata", "--locked", "--no-deps", "--format-version=1"]
    return [
        Target(package["name"], it["kind"][0], it["name"], Path(it["src_path"]), it["test"])
        for package in json.loads(subprocess.check_output(line))["packages"]
        for it in package["targets"]
    ]


def may_match(source: str, pattern: str) -> bool:
    """Whether a test in this source can have the pattern in its name, `module::function`."""
    if not all(word in source for word in re.findall(r"\w+", pattern)):
        return False
    modules = re.findall(r"\bmod (\w+)", source)
    tests = re.findall(r"#\[(?:\w+::)?test\b[^{]*?\bfn (\w+)", source)
    if re.search(r"\b(?:fn|mod) \$", source):
        # A macro may make a test or a module of any of its arguments.
        macros = "|".join(re.findall(r"macro_rules! (\w+)", source))
        for call in re.findall(rf"^(?:{macros})!.*?(?:\n\n(?=\S)|\Z)", source, re.M | re.S):
            modules += re.findall(r"\w+", call)
    *path, last = pattern.split("::")
    if not path:
        return any(last.strip(":") in name for name in modules + tests)
    return (
        any(module.endswith(path[0]) for module in modules)
        and all(module in modules for module in path[1:])
        and any(name.startswith(last) for name in modules + tests)
    )


def matching(targets: list[Target], pattern: str, package: str = "") -> list[Target]:
    tests = [it for it in targets if it.has_tests and package in ("", it.package)]
    return [it for it in tests if not pattern or may_match(it.source(), pattern)]


def packages(targets: list[Target], chosen: list[Target]) -> list[str]:
    """Selects these packages with the features of all: see loadtest/suite/Cargo.toml."""
    libraries = {it.package for it in targets if it.kind == "lib"}
    names = {it.package for it in targets} - libraries | {it.package for it in chosen}
    return [f"--package={name}" for name in sorted(names)]


def build_programs(targets: list[Target], chosen: list[Target]) -> int:
    """Builds the programs for tests that find them with `codis_testbed::beside`."""
    starters = ("codis-fleet", "codis-loadtest")
    tests = [it for it in chosen if it.kind == "test"]
    if not any(it.package in starters or "beside(" in it.source() for it in tests):
        return 0
    programs = [it for it in targets if it.kind == "bin" and it.package != "codis-bench"]
    # With a test among the targets, cargo chooses the same features as for all tests.
    line = ["cargo", "build", "--locked", "--workspace", "--profile=test"]
    return subprocess.call(line + [it.option() for it in programs + tests])


def main(pattern: str, package: str) -> int:
    if not pattern and not package:
        print("--workspace --tests")
        return 0
    targets = workspace()
    chosen = matching(targets, pattern, package)
    if chosen:
        print(*packages(targets, chosen), *sorted({it.option() for it in chosen}))
    return build_programs(targets, chosen)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
