"""Match one .gitignore pattern with the semantics of git's wildmatch.c, but on text instead of bytes.

The pathspec package is not used because it matches complete file paths. Here each entry is matched separately while
descending the tree, and git's rules are preserved for character classes, a trailing `**/`, and patterns that can never
match.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "blank": r" \t",
    "cntrl": r"\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r" \t\n\r",
    "upper": "A-Z",
    "xdigit": "0-9A-Fa-f",
}
_LITERAL = re.compile(r"[^*?\[\\]*")


class Pattern(NamedTuple):
    """A compiled .gitignore pattern.

    `regex` matches the whole path relative to the pattern's directory or, if `name_only` is set, its last component.
    """

    regex: re.Pattern[str]
    excludes: bool
    folders_only: bool
    name_only: bool
    text: str = ""  # without a leading "!" and a final "/"

    @classmethod
    def parse(cls, line: str) -> Pattern | None:
        """Parse one line of a pattern file. Returns None if it is empty, a comment, or can never match."""
        text = line.rstrip(" ")
        if text != line and (len(text) - len(text.rstrip("\\"))) % 2:
            text += " "  # an escaped trailing space is kept
        if text.startswith("#"):
            return None
        excludes = not text.startswith("!")
        text = text[not excludes :]
        folders_only = text.endswith("/")
        text = text[: len(text) - folders_only]
        name_only = "/" not in text
        regex = translate_wildcards(text.removeprefix("/"), paths=not name_only)
        return None if regex is None else cls(re.compile(regex, re.DOTALL), excludes, folders_only, name_only, text)

    def matches(self, path: str, *, is_folder: bool) -> bool:
        """Return whether the pattern matches this file or directory itself. Matches of its parents do not count."""
        if self.folders_only and not is_folder:
            return False
        return self.regex.fullmatch(path.rpartition("/")[2] if self.name_only else path) is not None

    def lines_below(self, names: Sequence[str]) -> list[str]:
        """Return the lines that have this pattern's effect in the subdirectory with these path components."""
        rests = [self.text]
        if not self.name_only:
            parts = _components(self.text)
            states = _positions(parts, names)
            rests = ["/" + "/".join(text for text, _ in parts[at:]) for at in sorted(states) if at < len(parts)]
        return [f"{'!' * (not self.excludes)}{rest}{'/' * self.folders_only}" for rest in rests]

    def names(self, path: Sequence[str]) -> bool:
        """Return whether the pattern matches the last directory of `path` by a component without a "*"."""
        parts = _components(self.text)
        positions = {0} if self.name_only else _positions(parts, path[:-1])
        reached = (after - 1 for at in positions for after in _advanced(parts, at, path[-1]) if after > at)
        return any("*" not in parts[at][0] for at in reached)


_Components = tuple[tuple[str, re.Pattern[str]], ...]


@lru_cache(maxsize=4096)
def _components(text: str) -> _Components:
    parts = text.removeprefix("/").split("/")
    return tuple((part, re.compile(translate_wildcards(part, paths=False) or "(?!)", re.DOTALL)) for part in parts)


def _positions(parts: _Components, names: Sequence[str]) -> set[int]:
    """Return the numbers of components that can have matched the directories `names`."""
    positions = {0}
    for name in names:
        positions = {after for at in positions for after in _advanced(parts, at, name)}
        if not positions:
            break
    return positions


def _advanced(parts: _Components, at: int, name: str) -> list[int]:
    """Return the components at which a match continues after the directory `name`, if it was at component `at`."""
    if at == len(parts):
        return []
    if parts[at][0] == "**":
        return [at, *_advanced(parts, at + 1, name)]
    return [at + 1] if parts[at][1].fullmatch(name) else []


def translate_wildcards(text: str, *, paths: bool) -> str | None:
    """Translate a pattern to a regular expression. Returns None if the pattern cannot match anything.

    With `paths`, `**` may match across directories.
    """
    if not text:
        return None
    found = _LITERAL.match(text)
    begin = at = found.end() if found else 0  # git strips this literal prefix first, so `**` may follow it
    regex, stars = [re.escape(text[:begin])], list[int]()  # indexes of `[^/]*` since the last `**`
    while at < len(text):
        char, at = text[at], at + 1
        if char == "*":
            first = at - 1
            while text[at : at + 1] == "*":
                at += 1
            several = paths and at - first > 1 and (first == begin or text[first - 1] == "/")
            if several and text[at : at + 1] in ("/", ""):
                folders = "(?:.*/)?" if at < len(text) else ".*"
                if regex[-1] != folders:  # a repetition matches the same and is much slower
                    regex.append(folders)
                at, stars = at + 1, []
                continue
            if stars:  # match the text between two stars at its first occurrence, to avoid backtracking
                regex[stars[-1]] = "(?>[^/]*?"
                regex.append(")")
            stars.append(len(regex))
            regex.append("[^/]*")
        elif char == "?":
            regex.append("[^/]")
        elif char == "[":
            bracket = _bracket(text, at)
            if bracket is None:
                return None
            part, at = bracket
            regex.append(part)
        elif char == "\\":
            if at == len(text):
                return None
            regex.append(re.escape(text[at]))
            at += 1
        else:
            regex.append(re.escape(char))
    return "".join(regex)


def _bracket(text: str, at: int) -> tuple[str, int] | None:
    """Translate the bracket expression that starts at index `at`, just after its "[".

    Returns the regular expression and the index after the "]", or None if it is unterminated or invalid.
    """
    negated = text[at : at + 1] in ("!", "^")
    at += negated
    inside, before, first = "", "", True
    while first or text[at : at + 1] != "]":
        first = False
        char, at = text[at : at + 1], at + 1
        if char == "[" and text[at : at + 1] == ":" and (end := text.find("]", at + 1)) > 0 and text[end - 1] == ":":
            if end - 1 == at or text[at + 1 : end - 1] not in _CLASSES:
                return None
            inside, before, at = inside + _CLASSES[text[at + 1 : end - 1]], "", end + 1
            continue
        is_range = char == "-" and before and text[at : at + 1] not in ("", "]")
        if is_range:
            char, at = text[at], at + 1
        if char == "\\":
            char, at = text[at : at + 1], at + 1
        if not char:
            return None
        if not is_range:
            inside += re.escape(char)
        elif before <= char:
            inside += f"{re.escape(before)}-{re.escape(char)}"
        before = "" if is_range else char
    if not inside:
        return ("[^/]" if negated else "(?!)"), at + 1
    return f"(?!/)[{'^' * negated}{inside}]", at + 1
