"""Which files of a folder are not stored: patterns in the syntax of .gitignore, and caches.

Patterns come from the caller and from files named `.dfsignore`, each of which is about its own folder. The last pattern
that fits decides; the caller's come last, and a file in a folder comes after those above it. What is in an excluded
folder is excluded, except what the caller includes.
"""

from __future__ import annotations

import codecs
import os
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from dfs_core.client.filenames import one_spelling
from dfs_core.client.gitignore_pattern import Pattern
from dfs_core.errors import FileUnusable, InvalidInput

IGNORE_NAME = ".dfsignore"
_IGNORE_BYTES_MAX = 1024 * 1024
CACHE_NAME = "CACHEDIR.TAG"
_CACHE_BEGINS = b"Signature: 8a477f597d28d172789f06886806bc55"  # https://bford.info/cachedir/
_ENCODINGS = ((codecs.BOM_UTF8, "utf-8-sig"), (codecs.BOM_UTF16_LE, "utf-16"), (codecs.BOM_UTF16_BE, "utf-16"))


class Excluded(NamedTuple):
    """What the caller excludes. In `patterns`, one that begins with "!" includes again, as in .gitignore.

    `includes`: patterns of files that are stored although they, or a folder above them, are excluded.
    """

    patterns: tuple[str, ...] = ()
    caches: bool = False  # folders with a CACHEDIR.TAG
    includes: tuple[str, ...] = ()


class _Patterns(NamedTuple):
    """The patterns for what is below `folder`, the last one first."""

    folder: str
    patterns: Sequence[Pattern]

    def decide(self, path: str, *, is_folder: bool) -> bool | None:
        """Whether the path is excluded; None if no pattern fits. The folders above it are not."""
        name = one_spelling(path[len(self.folder) :].lstrip("/"))
        for pattern in self.patterns if name else ():  # the folder itself is not excluded
            if pattern.matches(name, is_folder=is_folder):
                return pattern.excludes
        return None


class Rules(NamedTuple):
    """What holds in one folder: the patterns of files from the top down, then the caller's."""

    patterns: tuple[_Patterns, ...] = ()
    own: tuple[_Patterns, ...] = ()
    caches: bool = False
    included: _Patterns | None = None
    left_out: bool = False  # this folder is excluded, and only what `included` names is stored

    @classmethod
    def of(cls, folder: str, excluded: Excluded) -> Rules:
        """InvalidInput: one of the caller's patterns is not valid."""
        for one in (*excluded.patterns, *excluded.includes):
            if one in ("!", "!/"):
                raise InvalidInput(f"not a valid pattern: {one!r} names nothing")
        own = (_Patterns(folder, _parsed(excluded.patterns)),) if excluded.patterns else ()
        included = _Patterns(folder, _parsed(excluded.includes)) if excluded.includes else None
        return cls((), own, excluded.caches, included)

    def entering(self, folder: str, names: Collection[str]) -> Rules | None:
        """The rules in `folder`, which has these names. None: nothing in it is stored. FileUnusable: its patterns."""
        left_out = self.leave_out(folder, is_folder=True)
        if not left_out and self.caches and CACHE_NAME in names:
            left_out = _begins_as_cache(os.path.join(folder, CACHE_NAME))
        if left_out:
            return None if self.included is None else self._replace(left_out=True)
        rules = self._replace(left_out=False) if self.left_out else self
        if IGNORE_NAME not in names:
            return rules
        path = os.path.join(folder, IGNORE_NAME)
        return rules._replace(patterns=(*self.patterns, _Patterns(folder, _parsed(_lines(path)))))

    def exclude(self, path: str, *, is_folder: bool) -> bool:
        """Whether this file, or everything in this folder, is excluded."""
        return not (is_folder and self.included is not None) and self.leave_out(path, is_folder=is_folder)

    def leave_out(self, path: str, *, is_folder: bool) -> bool:
        """Whether this file or folder itself is excluded."""
        if self.included is not None:
            wanted = self.included.decide(path, is_folder=is_folder)
            if wanted is not None:
                return not wanted
        if self.left_out:
            return True
        for patterns in (*self.own, *reversed(self.patterns)):
            decided = patterns.decide(path, is_folder=is_folder)
            if decided is not None:
                return decided
        return False


def _parsed(lines: Iterable[str]) -> Sequence[Pattern]:
    found = [Pattern.parse(one_spelling(line)) for line in lines]
    return [pattern for pattern in reversed(found) if pattern is not None]


def _lines(path: str) -> list[str]:
    """The patterns in a file, whatever editor saved it."""
    try:
        with open(path, "rb") as file:
            data = file.read(_IGNORE_BYTES_MAX + 1)
    except OSError as error:
        raise FileUnusable(path, error.strerror or str(error)) from error
    if len(data) > _IGNORE_BYTES_MAX:
        raise FileUnusable(path, f"has more than {_IGNORE_BYTES_MAX:,} bytes of patterns")
    encoding = next((name for mark, name in _ENCODINGS if data.startswith(mark)), "utf-8")
    text = data.decode(encoding, "surrogateescape" if encoding.startswith("utf-8") else "replace")
    return [line.removesuffix("\r") for line in text.split("\n")]


def _begins_as_cache(path: str) -> bool:
    try:
        with open(path, "rb") as file:
            return file.read(len(_CACHE_BEGINS)) == _CACHE_BEGINS
    except OSError:
        return False
