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
_NEVER = "(?!)"  # a regular expression that matches nothing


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
        text = _without_trailing_spaces(line)
        if text.startswith("#"):
            return None
        excludes = not text.startswith("!")
        text = text.removeprefix("!")
        folders_only = text.endswith("/")
        text = text.removesuffix("/")
        name_only = "/" not in text
        regex = translate_wildcards(text.removeprefix("/"), paths=not name_only)
        if regex is None:
            return None
        return cls(re.compile(regex, re.DOTALL), excludes, folders_only, name_only, text)

    def matches(self, path: str, *, is_folder: bool) -> bool:
        """Return whether the pattern matches this file or directory itself. Matches of its parents do not count."""
        if self.folders_only and not is_folder:
            return False
        return self.regex.fullmatch(path.rpartition("/")[2] if self.name_only else path) is not None

    def lines_below(self, names: Sequence[str]) -> list[str]:
        """Return the lines that have this pattern's effect in the subdirectory with these path components."""
        prefix = "" if self.excludes else "!"
        suffix = "/" if self.folders_only else ""
        if self.name_only:
            return [f"{prefix}{self.text}{suffix}"]
        components = _components(self.text)
        lines = []
        for position in sorted(_positions_after(self.text, names)):
            if position < len(components):
                rest = "/".join(component.text for component in components[position:])
                lines.append(f"{prefix}/{rest}{suffix}")
        return lines

    def names(self, path: Sequence[str]) -> bool:
        """Return whether the pattern spells out the name of the last directory of `path`, without a "*".

        For the path ["a", "b"], both "a/b" and "*/b/c" do, but "a/*" does not.
        """
        components = _components(self.text)
        positions = {0} if self.name_only else _positions_after(self.text, path[:-1])
        for position in positions:
            for next_position in _next_positions(components, position, path[-1]):
                if next_position == position:  # a "**" has matched the directory
                    continue
                matching = components[next_position - 1]
                if "*" not in matching.text:
                    return True
        return False


def _without_trailing_spaces(line: str) -> str:
    """Remove the spaces at the end of a line, except one that a backslash escapes."""
    text = line.rstrip(" ")
    backslashes = len(text) - len(text.rstrip("\\"))
    if text != line and backslashes % 2 == 1:
        return text + " "
    return text


# -- matching one directory at a time. A *position* is the index of the pattern's component that must match next.


class _Component(NamedTuple):
    """The part of a pattern between two slashes."""

    text: str
    regex: re.Pattern[str]


@lru_cache(maxsize=4096)
def _components(text: str) -> tuple[_Component, ...]:
    components: list[_Component] = []
    for part in text.removeprefix("/").split("/"):
        if part == "**" and components and components[-1].text == part:  # a repetition only multiplies the positions
            continue
        regex = translate_wildcards(part, paths=False) or _NEVER
        components.append(_Component(part, re.compile(regex, re.DOTALL)))
    return tuple(components)


def _positions_after(text: str, names: Sequence[str]) -> frozenset[int]:
    """Return the positions at which a match can be after the directories `names`. A "**" allows several."""
    positions = frozenset({0})
    for name in names:
        positions = _positions_inside(text, positions, name)
        if not positions:
            break
    return positions


@lru_cache(maxsize=4096)  # all directories of a tree begin with the same steps
def _positions_inside(text: str, positions: frozenset[int], name: str) -> frozenset[int]:
    components = _components(text)
    return frozenset(after for before in positions for after in _next_positions(components, before, name))


def _next_positions(components: Sequence[_Component], position: int, name: str) -> list[int]:
    """Return the positions at which a match continues after the directory `name`, if it was at `position`."""
    if position == len(components):
        return []
    component = components[position]
    if component.text == "**":  # it either matches this directory and stays, or matches none
        return [position, *_next_positions(components, position + 1, name)]
    return [position + 1] if component.regex.fullmatch(name) else []


# -- translating to regular expressions


def translate_wildcards(text: str, *, paths: bool) -> str | None:
    """Translate a pattern to a regular expression. Returns None if the pattern cannot match anything.

    With `paths`, `**` may match across directories.
    """
    if not text:
        return None
    literal = _LITERAL.match(text)
    prefix_end = literal.end() if literal else 0  # git strips this literal prefix first, so `**` may follow it
    pieces = [re.escape(text[:prefix_end])]
    last_star: int | None = None  # the index in `pieces` of the last `*`, unless a `**` has come since
    last_double_star: int | None = None
    at = prefix_end
    while at < len(text):
        if text[at] != "*":
            translated = _one_character(text, at)
            if translated is None:
                return None
            piece, at = translated
            pieces.append(piece)
            continue
        first_star = at
        while text.startswith("*", at):
            at += 1
        starts_component = first_star == prefix_end or text[first_star - 1] == "/"
        ends_component = at == len(text) or text[at] == "/"
        if paths and at - first_star > 1 and starts_component and ends_component:
            if last_double_star is not None:  # as between two stars below, the first occurrence is as good as any
                pieces[last_double_star] = "(?>(?:[^/]*+/)*?"
                pieces.append(")")
            last_double_star = len(pieces)
            pieces.append("(?:.*/)?" if at < len(text) else ".*")
            at += 1  # that piece includes the slash
            last_star = None
        else:
            if last_star is not None:  # match the text between two stars at its first occurrence, to avoid backtracking
                pieces[last_star] = "(?>[^/]*?"  # an atomic group, from that star to this one
                pieces.append(")")
            last_star = len(pieces)
            pieces.append("[^/]*")
    return "".join(pieces)


def _one_character(text: str, at: int) -> tuple[str, int] | None:
    """Translate the element at index `at` that matches one character: "?", a bracket expression or a literal.

    Returns the regular expression and the index after the element, or None if the element is invalid.
    """
    if text[at] == "?":
        return "[^/]", at + 1
    if text[at] == "[":
        return _bracket(text, at + 1)
    char, after = _unescaped(text, at)
    return (re.escape(char), after) if char else None


def _unescaped(text: str, at: int) -> tuple[str, int]:
    """Return the character at index `at`, or the next one after a backslash, and the index that follows it.

    The character is "" if the text ends before it.
    """
    if text.startswith("\\", at):
        at += 1
    return text[at : at + 1], at + 1


def _bracket(text: str, at: int) -> tuple[str, int] | None:
    """Translate the bracket expression that starts at index `at`, just after its "[".

    Returns the regular expression and the index after the "]", or None if it is unterminated or invalid.
    """
    is_negated = text.startswith(("!", "^"), at)
    if is_negated:
        at += 1
    first = at  # a "]" here is a member, and does not close the expression
    members = ""
    range_start = ""  # the previous member, if a "-" may make it the start of a range
    while at == first or not text.startswith("]", at):
        if named_class := _named_class(text, at):
            name, at = named_class
            if name not in _CLASSES:
                return None
            members += _CLASSES[name]
            range_start = ""
        elif range_start and text.startswith("-", at) and not text.startswith("-]", at):
            range_end, at = _unescaped(text, at + 1)
            if not range_end:
                return None
            if range_start <= range_end:  # a reversed range is empty for git, but an error for `re`
                members += f"{re.escape(range_start)}-{re.escape(range_end)}"
            range_start = ""
        else:
            char, at = _unescaped(text, at)
            if not char:
                return None
            members += re.escape(char)
            range_start = char
    negation = "^" if is_negated else ""
    return f"(?!/)[{negation}{members}]", at + 1


def _named_class(text: str, at: int) -> tuple[str, int] | None:
    """Return the name in a "[:name:]" at index `at`, and the index after it. Returns None if there is none."""
    if not text.startswith("[:", at):
        return None
    closing = text.find("]", at + 2)
    if closing < 0 or text[closing - 1] != ":":
        return None
    return text[at + 2 : closing - 1], closing + 1
