"""Helpers for the architecture tests: the project's Python modules and its other files."""

import ast
import re
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("dfs_core", "dfs_tui")
_DIRECTORIES = (*PACKAGES, ".ci", ".github", "bench", "docs", "screenshots", "tests", "tools")
_TOP_FILES = (".*ignore*", "*.md", "*.toml", "*.yaml", "Containerfile", "LICENSE", "Makefile", "constraints.txt")
_IGNORED = re.compile(r"/\.|/__pycache__/|~$|^bench/results/|^screenshots/all/")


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
    """Return the project's files, without asking git, so that an archive has the same ones as a clone.

    Logs and other files that a user has left beside the README do not count.
    """
    paths = [path for pattern in _TOP_FILES for path in ROOT.glob(pattern)]
    paths += [path for name in _DIRECTORIES for path in (ROOT / name).rglob("*")]
    names = (path.relative_to(ROOT).as_posix() for path in paths if path.is_file())
    return tuple(sorted(name for name in names if not _IGNORED.search(name)))


@cache
def text_of(name: str) -> str | None:
    """Return the text of a tracked file, or None if the file is binary."""
    try:
        return (ROOT / name).read_text(encoding="utf-8")
    except UnicodeDecodeError:
        return None
