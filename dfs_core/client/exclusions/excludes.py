"""Exclude rules for uploads: patterns in .gitignore syntax, and cache directories.

Patterns come from the caller and from `.dfsignore` files, each of which applies to its own directory tree. The last
matching pattern wins. Files in deeper directories come after those in their parents, and the caller's patterns come
last. Everything inside an excluded directory is excluded, except for what the caller explicitly includes.

Inside a git directory, a pattern from outside applies only if it names that directory: `logs` and `build/` are not
meant for reflogs and branches. In a work tree that lies in a git directory, all patterns apply again.

`sync` makes two kinds of copies of a `.dfsignore` file, and both apply next to it: conflict copies, and "kept" copies
of rules that no user of this machine removed (`sync.arriving_rules`). Kept copies are themselves always excluded. No
pattern excludes any other ignore file, because the machines that lack it would upload the files that it names.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import BinaryIO, NamedTuple

from dfs_core.client.exclusions.gitignore_pattern import Pattern
from dfs_core.client.exclusions.ignore_file_syntax import anchor_dot, parse_ignore_file
from dfs_core.client.filename_key_mapping import CONFLICT_MARK, to_nfc
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.symlink_following import open_followed
from dfs_core.disk.whole_files import read_rest
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.util.typed_text import TypingMistake

IGNORE_NAME = ".dfsignore"
KEPT_PREFIX = f"{IGNORE_NAME}.kept-"
MOVED_PREFIX = f"{KEPT_PREFIX}moved-"  # a kept copy of the patterns that applied to its directory from above
_COPY_PREFIXES = (IGNORE_NAME + CONFLICT_MARK, KEPT_PREFIX)
IGNORE_BYTES_MAX = 1024 * 1024
CACHE_NAME = "CACHEDIR.TAG"
_GIT = ".git"
_CACHE_SIGNATURE = b"Signature: 8a477f597d28d172789f06886806bc55"  # https://bford.info/cachedir/


def is_ignore_file(path: str) -> bool:
    """Return whether the file with this name, path or key holds exclude patterns."""
    name = path.rpartition("/")[2]
    return name == IGNORE_NAME or name.startswith(_COPY_PREFIXES)


def is_kept_copy(path: str) -> bool:
    """Return whether `path` is the local copy of an ignore file that `sync` has deleted."""
    return KEPT_PREFIX in path and path.rpartition("/")[2].startswith(KEPT_PREFIX)


def changes_rules(name: str) -> bool:
    """Return whether a file with this name can change which other files of its directory tree are excluded."""
    return name == CACHE_NAME or is_ignore_file(name)


class Excluded(NamedTuple):
    """The caller's exclude options. `patterns` use .gitignore syntax, in which a leading "!" negates a pattern.

    `includes` are patterns for files that are uploaded even if they or a parent directory are excluded.
    """

    patterns: tuple[str, ...] = ()
    caches: bool = False  # exclude directories that contain a CACHEDIR.TAG
    includes: tuple[str, ...] = ()

    def arguments(self) -> list[str]:
        """Return these options as they are typed on the command line."""
        words = [word for pattern in self.patterns for word in ("--exclude", pattern)]
        words += [word for pattern in self.includes for word in ("--include", pattern)]
        return words + ["--exclude-caches"] * self.caches


class _Patterns(NamedTuple):
    """The exclude patterns that apply below the directory `folder`, in reverse order because the last match wins."""

    folder: str
    patterns: Sequence[Pattern]

    def decide(self, path: str, *, is_folder: bool) -> bool | None:
        """Return whether these patterns exclude the path, or None if none matches. Parent directories are ignored."""
        name = _as_in_patterns(path[len(self.folder) :].lstrip("/"))
        for pattern in self.patterns if name else ():  # patterns never apply to their own directory
            if pattern.matches(name, is_folder=is_folder):
                return pattern.excludes
        return None

    def names_to(self, folder: str) -> list[str]:
        """Return the path components that lead from the directory of these patterns to `folder`."""
        below = _as_in_patterns(folder[len(self.folder) :].strip("/"))
        return below.split("/") if below else []

    def for_git_directory(self, folder: str) -> _Patterns:
        """Return those of these patterns that apply inside the git directory `folder`."""
        names = self.names_to(folder)
        naming = [one for one in self.patterns if not names or f"{_GIT}/" in one.text or _leads_through(one, names)]
        return self._replace(patterns=naming)


class _IgnoreFiles(NamedTuple):
    """The patterns of all ignore files of one directory, by path. A path is excluded if any of them excludes it."""

    files: dict[str, _Patterns]

    def decide(self, path: str, *, is_folder: bool) -> bool | None:
        """Return True if one file excludes the path, False if all files include it, and None otherwise."""
        result: bool | None = False if self.files else None
        for patterns in self.files.values():
            decided = patterns.decide(path, is_folder=is_folder)
            if decided:
                return True
            if decided is None:
                result = None
        return result


class Rules(NamedTuple):
    """The exclude rules in effect in one directory.

    `patterns` come from `.dfsignore` files, outermost first. `own` are the caller's patterns, which take precedence.
    """

    patterns: tuple[_IgnoreFiles, ...] = ()
    own: tuple[_Patterns, ...] = ()
    caches: bool = False
    included: _Patterns | None = None
    left_out: bool = False  # this directory is excluded, so only files that match `included` are uploaded
    top: str = ""  # the directory of the whole tree
    outside_git: Rules | None = None  # in a git directory: the rules of its parent
    disregarded: str = ""  # the path of an ignore file that `entering` does not read

    @classmethod
    def of(cls, folder: str, excluded: Excluded) -> Rules:
        """Return the rules for the tree at `folder`. Raises InvalidInput if a pattern in `excluded` is invalid."""
        for one in (*excluded.patterns, *excluded.includes):
            if one in ("!", "!/"):
                raise InvalidInput(f"invalid exclude or include pattern {one!r}: a name must follow the '!'")
        own = (_Patterns(folder, _parsed(excluded.patterns)),) if excluded.patterns else ()
        included = _Patterns(folder, _parsed(excluded.includes)) if excluded.includes else None
        return cls((), own, excluded.caches, included, top=folder)

    @classmethod
    def of_file(cls, folder: str, patterns: Sequence[Pattern]) -> Rules:
        """Return the rules of a single ignore file with these patterns in the directory `folder`."""
        return cls(own=(_Patterns(folder, patterns[::-1]),))

    def entering(self, folder: str, names: Collection[str]) -> Rules | None:
        """Return the rules that apply inside the directory `folder`, whose entries are `names`.

        Returns None if everything in it is excluded. Raises FileUnusable if its `.dfsignore` is unreadable, is too
        large, or has an invalid line.
        """
        left_out = self.leave_out(folder, is_folder=True)
        if not left_out and self.caches and CACHE_NAME in names:
            left_out = _has_cache_signature(os.path.join(folder, CACHE_NAME))
        if left_out and self.included is None:
            return None
        rules = self._with_git_boundary(folder, names)
        if left_out:
            return rules._replace(left_out=True)
        if rules.left_out:
            rules = rules._replace(left_out=False)
        paths = [os.path.join(folder, name) for name in names if IGNORE_NAME in name and is_ignore_file(name)]
        paths = [path for path in paths if path != self.disregarded]
        if not paths:
            return rules
        files = {path: _Patterns(folder, _read_patterns(path)) for path in sorted(paths)}
        moved = {path: files.pop(path) for path in paths if path.rpartition("/")[2].startswith(MOVED_PREFIX)}
        if files:
            rules = rules._replace(patterns=(*rules.patterns, _IgnoreFiles(files)))
        for path, one in moved.items():
            rules = rules.with_moved(folder, one.patterns[::-1], path)
        return rules

    def _with_git_boundary(self, folder: str, names: Collection[str]) -> Rules:
        """Return the rules with fewer patterns if `folder` is a git directory, and with all if it is a work tree."""
        outside = self.outside_git
        if outside is not None:
            if _GIT not in names:
                return self
            return outside._replace(patterns=(*outside.patterns, *self.patterns[len(outside.patterns) :]))
        if not _is_git_directory(folder, names):
            return self
        levels = ({path: one.for_git_directory(folder) for path, one in level.files.items()} for level in self.patterns)
        return self._replace(
            patterns=tuple(map(_IgnoreFiles, levels)),
            own=tuple(one.for_git_directory(folder) for one in self.own),
            included=self.included and self.included.for_git_directory(folder),
            outside_git=self,
        )

    def with_moved(self, folder: str, patterns: Sequence[Pattern], path: str = MOVED_PREFIX) -> Rules:
        """Add patterns that moved here with `folder`, whose rules these are. Its own ignore files take precedence."""
        # The file without patterns keeps a "!" from including what the new parent directories exclude.
        level = _IgnoreFiles({path: _Patterns(folder, patterns[::-1]), "": _Patterns(folder, ())})
        at = sum(all(one.folder != folder for one in above.files.values()) for above in self.patterns)
        return self._replace(patterns=(*self.patterns[:at], level, *self.patterns[at:]))

    def _seen_from(self, folder: str) -> Iterator[tuple[Pattern, list[str]]]:
        """Yield all patterns, the strongest last, each with the path from its own directory to `folder`."""
        for source in (*(one for level in self.patterns for one in level.files.values()), *self.own):
            names = source.names_to(folder)
            for pattern in reversed(source.patterns):
                yield pattern, names

    def lines_in(self, folder: str) -> list[str]:
        """Return the lines of an ignore file in `folder` that has the effect of these rules there."""
        return [line for pattern, names in self._seen_from(folder) for line in pattern.lines_below(names)]

    def lines_naming(self, folder: str) -> list[str]:
        """Return those of `lines_in` whose pattern names `folder`, and the exceptions that begin with "!"."""
        return [
            line
            for pattern, names in self._seen_from(folder)
            if not pattern.excludes or _leads_through(pattern, names)
            for line in pattern.lines_below(names)
        ]

    def exclude_by_name(self, folder: str) -> bool:
        """Return whether the directory `folder` is excluded by a pattern that names it, unlike "*.part" or "tmp/*"."""
        return self.leave_out(folder, is_folder=True) and any(
            pattern.excludes and pattern.matches("/".join(names), is_folder=True) and pattern.names(names)
            for pattern, names in self._seen_from(folder)
        )

    def has_lines(self, folder: str, lines: Iterable[str]) -> bool:
        """Return whether these rules have each line that excludes something, among those for an ignore file there."""
        return {line for line in lines if not line.startswith("!")} <= set(self.lines_in(folder))

    def depend_on_path(self, folder: str) -> bool:
        """Return whether `folder`, whose rules these are, could lose patterns by a move, or has kept them after one."""
        if any(path.startswith(f"{folder}/{MOVED_PREFIX}") for level in self.patterns for path in level.files):
            return True
        return any(pattern.excludes and _leads_through(pattern, names) for pattern, names in self._seen_from(folder))

    def without(self, ignore_file: str) -> Rules:
        """Return the rules that would be in effect if the ignore file at this path did not exist."""
        levels = ({path: one for path, one in level.files.items() if path != ignore_file} for level in self.patterns)
        return self._replace(patterns=tuple(map(_IgnoreFiles, levels)))

    def with_copy(self, ignore_file: str, patterns: Sequence[Pattern]) -> Rules:
        """Return the rules that would be in effect if a copy next to this ignore file had these patterns."""
        if not any(ignore_file in level.files for level in self.patterns):
            return self.with_moved(os.path.dirname(ignore_file), patterns)
        copy = {f"{ignore_file}/": _Patterns(os.path.dirname(ignore_file), patterns[::-1])}
        levels = (level.files | copy if ignore_file in level.files else level.files for level in self.patterns)
        return self._replace(patterns=tuple(map(_IgnoreFiles, levels)))

    def exclude(self, path: str, *, is_folder: bool) -> bool:
        """Return whether a walk can skip this path: an excluded file, or a directory whose whole tree is excluded."""
        return not (is_folder and self.included is not None) and self.leave_out(path, is_folder=is_folder)

    def leave_out_below(self, folder: str, path: str) -> bool:
        """Return whether the file `path` or a directory above it is excluded, given the rules inside `folder`."""
        rules: Rules | None = self
        for name in path[len(folder) + 1 :].split("/")[:-1]:
            folder = f"{folder}/{name}"
            rules = rules and rules.entering(folder, ())
        return rules is None or rules.leave_out(path, is_folder=False)

    def leave_out(self, path: str, *, is_folder: bool) -> bool:
        """Return whether this file or directory itself is excluded.

        An excluded directory may still contain files that the caller has explicitly included.
        """
        if is_kept_copy(path):
            return True
        if IGNORE_NAME in path and not (is_folder or self.left_out) and is_ignore_file(path):
            return False
        if self.included is not None:
            wanted = self.included.decide(path, is_folder=is_folder)
            if wanted is not None:
                return not wanted
        if self.left_out:
            return True
        sources: tuple[_Patterns | _IgnoreFiles, ...] = (*self.own, *reversed(self.patterns))
        for patterns in sources:
            decided = patterns.decide(path, is_folder=is_folder)
            if decided is not None:
                return decided
        return False


def _as_in_patterns(path: str) -> str:
    """Return `path` as a pattern spells it. In an ASCII locale, Python leaves the UTF-8 of file names undecoded."""
    return path if path.isascii() else to_nfc(path.encode(errors="surrogateescape").decode(errors="surrogateescape"))


def _is_git_directory(folder: str, names: Collection[str]) -> bool:
    """Return whether `folder` is a git directory. Its name decides if it has no entries, as before a download."""
    if folder.endswith(f"/{_GIT}") or (not names and folder.endswith(_GIT)):
        return True
    return "HEAD" in names and "objects" in names and "refs" in names and _GIT not in names


def _leads_through(pattern: Pattern, names: Sequence[str]) -> bool:
    """Return whether the pattern is a path that names the directory with these path components."""
    return bool(names) and not pattern.name_only and pattern.names(names)


def _parsed(lines: Iterable[str]) -> Sequence[Pattern]:
    found = [Pattern.parse(anchor_dot(to_nfc(line))) for line in lines]
    return [pattern for pattern in reversed(found) if pattern is not None]


def _read_patterns(path: str) -> Sequence[Pattern]:
    """Return the patterns of an ignore file, the last one first. Raises FileUnusable if they cannot be used."""
    try:
        with os.fdopen(open_followed(path, within_root=True), "rb") as file:
            return _patterns_in(file, path, "Its directory is skipped until you do")[::-1]
    except OSError as error:
        raise FileUnusable(path, error.strerror or str(error)) from error


def check_replaceable(path: str) -> None:
    """Raise FileUnusable if the ignore file at `path` has an invalid line. Does blocking I/O.

    No upload accepts such a file, so the stored version may lack its patterns.
    """
    with contextlib.suppress(OSError), disk.reader(path) as file:
        _patterns_in(file, path, "It was not replaced, because the stored version may exclude fewer files")


def _patterns_in(file: BinaryIO, path: str, consequence: str) -> list[Pattern]:
    """Parse the open ignore file at `path`. Raises FileUnusable, with `consequence`, if it has an invalid line."""
    try:
        return parse_ignore_file(read_rest(file, IGNORE_BYTES_MAX), os.path.dirname(path))
    except TypingMistake as mistake:
        raise FileUnusable(path, f"{mistake}. {consequence}") from mistake


def _has_cache_signature(path: str) -> bool:
    try:
        with disk.reader(path) as file:
            return file.read(len(_CACHE_SIGNATURE)) == _CACHE_SIGNATURE
    except OSError:
        return False
