"""Keep local files excluded when a download creates, replaces or deletes an ignore file.

Only an edit on this machine may uncover its files, so the reason for a change in the cluster does not matter. A sync
and `get` both make a kept copy before the change, and delete it afterwards unless it is all that excludes a file.

A copy that is needed becomes a *lasting* one. It has only the lines that the ignore file has lost, so that the user's
own edits of the other lines still count. It stays while its files are absent, since they may come back at any time.

A new ignore file can uncover files too, with a "!" pattern. Its kept copy has no patterns, which is enough: a "!" takes
effect only if all ignore files of its directory have it.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from dfs_core.client.exclusions.excludes import IGNORE_NAME, Excluded, Rules, is_kept_copy
from dfs_core.client.exclusions.ignore_file_syntax import parse_ignore_file
from dfs_core.client.exclusions.kept_copies import write_kept_copy
from dfs_core.client.filename_key_mapping import key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.symlink_following import open_followed
from dfs_core.client.tree import Root, Walked
from dfs_core.disk.whole_files import read_rest
from dfs_core.sync.tree_diff import IgnoredKeys
from dfs_core.util.typed_text import TypingMistake, decode, encode

_NO_PATTERNS = b'# While this file exists, no "!" pattern of this directory includes an excluded file.\n'
_LASTING_MARK = "# dfs keeps these patterns for the files of this machine. Delete this file to have those files synced."


class _Line(NamedTuple):
    """A line of an ignore file. A comment neither excludes nor includes."""

    text: str
    excludes: bool
    includes: bool


def keep_rules(path: str) -> str:
    """Make a kept copy of the ignore file at `path`, which may be absent, and return its path. Does blocking I/O."""
    if not disk.lexists(path):
        return write_kept_copy(path, _NO_PATTERNS)
    with os.fdopen(open_followed(path, within_root=True), "rb") as source:
        return write_kept_copy(path, read_rest(source))


def needs_copy(root: Root, options: Excluded, copy: str, excluded_paths: Iterable[str]) -> bool:
    """Return whether one of `excluded_paths` is excluded only by the kept `copy`, or may be. Does blocking I/O."""
    rules = Rules.of(root.path, options)._replace(disregarded=copy)
    without_copy = IgnoredKeys(root, Walked(excluded=options), rules)
    below = copy.rpartition("/")[0] + "/"
    for path in excluded_paths:
        if not path.startswith(below) or is_kept_copy(path):
            continue
        above = path[len(root.path.rstrip("/")) :].split("/")[1:-1]
        key = "/".join((root.key, *map(key_part, above)))
        _, inside = without_copy.folder(key)
        if inside is None or not inside.exclude(path, is_folder=disk.is_dir(path)):
            return True
    return False


def make_lasting(copy: str) -> str:
    """Replace a new kept copy by a lasting one, and return the path of that. Does blocking I/O."""
    try:
        lines = _without_covered(_lines_of(copy), _lines_in_effect(copy))
    except TypingMistake:  # it stops the uploads of its directory, until the user corrects or deletes it
        return copy
    content = encode("\n".join((_LASTING_MARK, *(line.text for line in lines), "")))
    lasting = write_kept_copy(copy, content)
    disk.unlink(copy)
    return lasting


def awaits_its_files(copy: str) -> bool:
    """Return whether a kept copy is a lasting one that could still exclude more files. Does blocking I/O."""
    lines, current = _usable_lines(copy), _lines_in_effect(copy)
    if not lines or lines[0].text != _LASTING_MARK:
        return False
    has_own_patterns = any(line.excludes for line in _without_covered(lines, current))
    return has_own_patterns or not _exceptions(current) <= _exceptions(lines)


def _lines_of(path: str) -> list[_Line]:
    """Return the lines of an ignore file that are not empty. Raises OSError, or TypingMistake for an invalid line."""
    with os.fdopen(open_followed(path, within_root=True), "rb") as file:
        data, folder = read_rest(file), path.rpartition("/")[0]
    lines = []
    for text in filter(None, decode(data).split("\n")):
        patterns = parse_ignore_file(encode(text), folder)
        lines.append(_Line(text, any(one.excludes for one in patterns), not all(one.excludes for one in patterns)))
    return lines


def _usable_lines(path: str) -> list[_Line]:
    """Return the lines of an ignore file, or none if it is absent or unusable."""
    try:
        return _lines_of(path)
    except (OSError, TypingMistake):
        return []


def _lines_in_effect(copy: str) -> list[_Line]:
    return _usable_lines(f"{copy.rpartition('/')[0]}/{IGNORE_NAME}")


def _without_covered(lines: Sequence[_Line], current: Sequence[_Line]) -> list[_Line]:
    """Return `lines` without the patterns that `current` has too, and follows with no further exception."""
    theirs = dict(_with_later_exceptions(current))
    return [
        line
        for line, later in _with_later_exceptions(lines)
        if line.includes or not (line in theirs and theirs[line] <= later)
    ]


def _with_later_exceptions(lines: Sequence[_Line]) -> list[tuple[_Line, frozenset[_Line]]]:
    found, later = [], frozenset[_Line]()
    for line in reversed(lines):
        found.append((line, later))
        if line.includes:
            later |= {line}
    return found[::-1]


def _exceptions(lines: Iterable[_Line]) -> set[_Line]:
    return {line for line in lines if line.includes}


def arrival_text(copy: str) -> str:
    """Return why the kept copy at this path was made."""
    folder = copy.rpartition("/")[0]
    return f"{folder}: its ignore file was removed or replaced, but the files that were excluded stay on this machine"
