"""Helpers for the architecture tests: the project's Python modules and the files that git tracks."""

import ast
import re
import subprocess
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("dfs_core", "dfs_tui")


@dataclass(frozen=True)
class Source:
    """One Python module of dfs. `path` is relative to the repository root, with forward slashes."""

    path: str
    text: str

    @property
    def module(self) -> str:
        return self.path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")

    @cached_property
    def nodes(self) -> tuple[ast.AST, ...]:
        """All nodes of the module's syntax tree, parsed on first use."""
        return tuple(ast.walk(ast.parse(self.text)))


@cache
def sources() -> tuple[Source, ...]:
    found = []
    for package in PACKAGES:
        for path in sorted((ROOT / package).rglob("*.py")):
            found.append(Source(path.relative_to(ROOT).as_posix(), path.read_text(encoding="utf-8")))
    return tuple(found)


def sources_with(pattern: str) -> list[Source]:
    """Return the modules whose text matches `pattern`. Filtering first saves seconds of parsing."""
    return [source for source in sources() if re.search(pattern, source.text)]


@cache
def tracked_files() -> tuple[str, ...]:
    """Return the files that git tracks, or, in an unpacked archive, all files that are not hidden or built."""
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=False)
    if listed.returncode == 0 and listed.stdout:
        return tuple(sorted(name for name in listed.stdout.decode().split("\0") if name and (ROOT / name).is_file()))
    paths = (path.relative_to(ROOT) for path in ROOT.rglob("*") if path.is_file())
    built = ("__pycache__", "dist", "build")
    names = (path.as_posix() for path in paths if not any(part.startswith(".") or part in built for part in path.parts))
    return tuple(sorted(names))


@cache
def text_of(name: str) -> str | None:
    """Return the text of a tracked file, or None if the file is binary."""
    try:
        return (ROOT / name).read_text(encoding="utf-8")
    except UnicodeDecodeError:
        return None
