"""`make suite WHAT=quick`: run the tests most closely related to the changed files, for about half a minute.

A file counts as changed if it differs from the commit BASE. The default is HEAD, or its parent if nothing differs.
Tests run in this order:

1. changed test files;
2. files named after a changed module, or known to detect its mutants (`mutants.json`);
3. files that import a changed module;
4. all other files for the same package, because tests with a real node import few modules.

This module is also a pytest plugin, which skips the remaining tests when the time is up.
"""

import json
import re
import subprocess
import sys
import time
from functools import cache
from pathlib import Path

import pytest

SECONDS = 20.0  # tests that have started by then take a few seconds more
FOLDERS = ("tests/unit", "tests/vectors", "tests/cluster")
MUTANTS = Path("tests/mutants.json")


def changed_since(base: str) -> list[str]:
    """Return the files that differ from the commit `base`, including untracked ones."""
    commands = (["diff", "--name-only", "--diff-filter=d", base], ["ls-files", "--others", "--exclude-standard"])
    found = [subprocess.run(["git", *each], capture_output=True, text=True, check=True).stdout for each in commands]
    return "".join(found).splitlines()


def nearest(changed: list[str]) -> list[str]:
    """Return the test files related to the `changed` files, the most closely related first."""
    modules = {file.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for file in changed}
    ranks: dict[str, int] = {file: 0 for file in changed if re.search(r"(^|/)test_\w+\.py$", file)}
    if any(file.startswith("docs/") or file.endswith(".md") for file in changed):
        ranks["tests/architecture/test_documents.py"] = 1
    for mutant in json.loads(MUTANTS.read_text(encoding="utf-8"))["noticed"]:
        if mutant["module"] in changed and Path(file := mutant["test"].partition("::")[0]).exists():
            ranks.setdefault(file, 1)
    for path in (path for folder in FOLDERS for path in sorted(Path(folder).rglob("test_*.py"))):
        package = _package_of(path)
        name = path.stem.removeprefix("test_")
        if any(module.endswith(f".{name}") and package in (*module.split("."), None) for module in modules):
            ranks.setdefault(str(path), 1)
        elif modules.intersection(_imported(path.read_text(encoding="utf-8"))):
            ranks.setdefault(str(path), 2)
        elif any(module.split(".")[1:2] == [package] for module in modules):
            ranks.setdefault(str(path), 3)
    return sorted(ranks, key=lambda file: ranks[file])


def _package_of(test_file: Path) -> str | None:
    """Return the package of `dfs_core` or `dfs_tui` that a test file's path mirrors, or None if it mirrors none."""
    return next((name for name in test_file.parent.parts[2:] if name != "tui"), None)


def _imported(source: str) -> set[str]:
    """Return the dfs modules that a test file imports. `from a import b` gives both `a` and `a.b`."""
    found = set()
    for module, names in re.findall(r"^from (dfs_\w+[\w.]*) import (\([^)]*|.*)", source, re.M):
        found |= {module, *(f"{module}.{name}" for name in re.findall(r"\w+", names))}
    return found


@cache
def _ends_at() -> float:
    """Return the deadline. It counts from the first test, so that a slow collection cannot skip them all."""
    return time.monotonic() + SECONDS


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    if time.monotonic() > _ends_at():
        pytest.skip("out of time; 'make check' runs this test")


def main() -> int:
    base = sys.argv[1] if len(sys.argv) > 1 else "HEAD"
    tests = nearest(changed_since(base) or changed_since(f"{base}~1"))
    if not tests:
        print("No test is related to the changed files; 'make check' runs all quick tests")
        return 0
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-n", "2", "--dist", "loadgroup", "-p", "tests.quick", "-rs", *tests]
    ).returncode


if __name__ == "__main__":
    sys.exit(main())
