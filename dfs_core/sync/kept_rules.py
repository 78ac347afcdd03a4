"""Find the files that only a renamed directory, or the restore of an older ignore file, has left without an exclusion.

Sync, `store -r`, `check` and the dashboard all ask here. Everything does blocking I/O, and changes nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from dfs_core.client.exclusions.excludes import (
    IGNORE_BYTES_MAX,
    IGNORE_NAME,
    MOVED_PREFIX,
    Excluded,
    Rules,
    is_kept_copy,
)
from dfs_core.client.exclusions.gitignore_pattern import Pattern
from dfs_core.client.exclusions.ignore_file_syntax import parse_ignore_file
from dfs_core.client.filename_key_mapping import is_below, is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Root, Walked
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable
from dfs_core.sync.excluded_paths import MOVED_MARK, RenamedDirectories, path_of, rules_for
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.tree_diff import IgnoredKeys
from dfs_core.util.typed_text import TypingMistake

_EVERYTHING = Rules(left_out=True)  # the rules inside an excluded directory
_PATTERNS_SHOWN = 5


class LostRules(NamedTuple):
    """Rules for a kept copy of the ignore file at `path`. They exclude `subject`, or files below it."""

    subject: str
    path: str
    content: bytes
    notice: str


def went_back(found: Found, base: SyncBaseEntry) -> bool:
    """Return whether an ignore file was restored, not edited: it has an earlier mtime than at the last transfer."""
    return found.facts.st_mtime_ns < base.mtime_ns


def went_back_text(path: str) -> str:
    return f"{path} went back to an older version, but the newer patterns still apply"


def restore_notice(path: str) -> str:
    """Return what a backup says about a restored ignore file, for which it makes no kept copy."""
    return f"{went_back_text(path)}. To store it and the files that they exclude, save it again"


def rename_notice(lost: LostRules) -> str:
    """Return what a backup says about a renamed directory, for which it makes no kept copy."""
    return f"{lost.notice}. To store the excluded files, remove the patterns with the old name"


def kept_copy_notices(excluded_paths: Iterable[str]) -> dict[str, str]:
    """Return a notice for each kept copy among these paths. No user wrote its patterns, so every run reports them."""
    notices = {}
    for path in filter(is_kept_copy, excluded_paths):
        with contextlib.suppress(OSError), disk.reader(path) as file:  # the sync may have deleted it
            folder = path.rpartition("/")[0]
            patterns = [one.text for one in _patterns(file.read(IGNORE_BYTES_MAX), folder) if one.excludes]
            if len(patterns) > _PATTERNS_SHOWN:
                patterns[_PATTERNS_SHOWN:] = ["…"]
            fact = f"earlier patterns that dfs has kept still exclude {', '.join(patterns) or 'files'}"
            notices[path] = f"{folder}: {fact}. To store these files, delete {path}"
    return notices


def has_patterns(entry: KeyEntry) -> bool:
    """Return whether the content of this version of an ignore file can be used as patterns."""
    return not stat.S_ISLNK(entry.mode) and entry.size <= IGNORE_BYTES_MAX


def rules_to_move(old: Rules, old_path: str, new: Rules, path: str) -> LostRules | None:
    """Return the rules that a directory loses by its move, if any. `old` apply above it before, `new` in it after."""
    lines = [usable for line in old.lines_naming(old_path) if (usable := _usable(line))]
    if new.has_lines(path, lines):
        return None
    notice = f"{path} was {old_path} before, so the patterns that name it apply here too"
    return LostRules(path, f"{path}/{MOVED_PREFIX}", "\n".join((MOVED_MARK, *lines, "")).encode(), notice)


def _usable(line: str) -> str:
    """Return the line in a form that an ignore file accepts, with "?" for unusual characters if needed, or ""."""
    for text in (line, re.sub(r"\[.+?\]|[^\w./*!-]", "?", line)):
        with contextlib.suppress(TypingMistake, UnicodeError):
            if "\n" not in text and parse_ignore_file(text.encode(), ""):
                return text
    return ""


def _patterns(content: bytes, folder: str) -> Sequence[Pattern]:
    try:
        return parse_ignore_file(content, folder)
    except TypingMistake:  # an earlier release may have applied this version, and any file could be meant
        return parse_ignore_file(b"*", folder)


class KeptRules:
    """Applies the rules that files below `root` have lost without a decision of the user."""

    def __init__(
        self,
        root: Root,
        excluded: Excluded,
        renamed: RenamedDirectories | None = None,
        newer: Mapping[str, bytes] | None = None,
    ) -> None:
        """`newer` has, by key, the content that each restored ignore file had before."""
        self._root = root
        self._renamed = renamed
        self._newer: dict[str, dict[str, bytes]] = {}  # by the key of the directory, and the name of the file
        for key, content in (newer or {}).items():
            folder, _, name = key.rpartition("/")
            self._newer.setdefault(folder, {})[name] = content
        self._in_effect = IgnoredKeys(root, Walked(excluded=excluded))
        self._entered: list[tuple[str, Rules | None]] = []  # the directories down to that of the last file
        self.moved_rules: dict[str, LostRules] = {}  # by the new path of each renamed directory
        self.origins: dict[str, str] = {}  # by their keys: the key that a pattern names, or "" if none does any more

    def covers(self, found: Found) -> bool:
        """Return whether a file or folder entry must stay excluded."""
        is_folder = is_folder_key(found.key)
        rules = self._rules_in(found.key.rpartition("/")[0], found.path if is_folder else found.path.rpartition("/")[0])
        if rules is None:
            return False
        return rules is _EVERYTHING or (not is_folder and rules.exclude(found.path, is_folder=False))

    def _rules_in(self, key: str, path: str) -> Rules | None:
        """Return all rules inside a directory, or None if they are only those that its ignore files have now."""
        entered, missing = self._entered, []
        while entered and key != entered[-1][0] and not is_below(key, entered[-1][0]):
            entered.pop()
        while not entered or key != entered[-1][0]:  # not recursive: nesting has no limit
            missing.append((key, path))
            if len(key) <= len(self._root.key):
                break
            key, path = key.rpartition("/")[0], path.rpartition("/")[0]
        for one, its_path in reversed(missing):
            entered.append((one, self._find_rules(one, its_path, entered[-1][1] if entered else None)))
        return entered[-1][1]

    def _find_rules(self, key: str, path: str, above: Rules | None) -> Rules | None:
        """Return the result of `_rules_in`, given that of the parent directory."""
        rules = None
        try:
            if len(key) <= len(self._root.key):
                path = self._root.path
            else:
                if above is _EVERYTHING or (above is not None and above.exclude(path, is_folder=True)):
                    return _EVERYTHING
                if above is not None:
                    rules = above.entering(path, disk.listdir(path)) or _EVERYTHING
                rules = self._with_followed(key, path, rules)
        except (OSError, FileUnusable):  # it has changed since the walk
            return None if above is None else _EVERYTHING
        for name, content in self._newer.get(key, {}).items():
            if (rules := rules or self._current(key)) is not _EVERYTHING:
                rules = rules.with_copy(os.path.join(path, name), _patterns(content, path))  # noqa: PTH118
        return rules

    def _with_followed(self, key: str, path: str, rules: Rules | None) -> Rules | None:
        """Add to the `rules` of a directory the patterns that name it by an earlier name."""
        if not self._renamed:
            return rules
        for old_key in self._renamed.earlier_keys(key, path):
            old_path = path_of(self._root, old_key)
            old = self._in_effect.folder(old_key.rpartition("/")[0])[1]
            new = rules or self._current(key)
            if old is None or new.left_out:
                continue
            self.origins[key] = old_key
            if old.exclude_by_name(old_path):
                notice = f"{path} was excluded as {old_path}, so it is excluded here too"
                beside = f"{path.rpartition('/')[0]}/{IGNORE_NAME}"
                self.moved_rules[path] = LostRules(path, beside, rules_for(path), notice)
                return _EVERYTHING
            if lost := rules_to_move(old, old_path, new, path):
                self.moved_rules[path] = lost
                return new.with_moved(path, _patterns(lost.content, path))
            self.origins[key] = ""
        return rules

    def _current(self, key: str) -> Rules:
        return self._in_effect.folder(key)[1] or _EVERYTHING
