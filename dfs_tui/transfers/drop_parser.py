"""Dropped files: the paths in a pasted text, and telling typed file names from key presses."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Generic, TypeVar
from urllib.parse import unquote, urlsplit

import msgspec

TEXT_MAX = 256 * 1024  # a longer paste is not a drop
PATHS_MAX = 4096
WORDS_MAX = 512  # of an unquoted line: the search below takes quadratic time
Exists = Callable[[str], bool]


def paths_in(text: str, exists: Exists, *, home: str = "") -> tuple[str, ...]:
    """The existing paths that `text` names, in order and without duplicates; empty if it is not a drop.

    `home` replaces a leading `~`. `exists` may be called several times with the same path, and with any text.
    """
    if not text.strip() or len(text) > TEXT_MAX or "\0" in text:
        return ()
    for typed in (
        text,
        text.removeprefix("cd "),
    ):  # iTerm2 types a whole command when a folder is dropped with a modifier key
        for reading in _readings(typed, exists, home):
            if reading:
                return tuple(dict.fromkeys(reading))[:PATHS_MAX]
    return ()


def _readings(text: str, exists: Exists, home: str) -> Iterator[list[str] | None]:
    whole = text.strip("\r\n")
    for candidate in (whole, whole.strip()):
        yield _all_exist([_local(candidate, home)], exists)
    lines = [line for line in re.split(r"[\r\n]+", text) if line.strip()]
    yield _all_exist([_local(line, home) for line in lines], exists)
    yield _all_exist([_local(line.strip(), home) for line in lines], exists)
    yield _shell_words(lines, exists, home)
    yield _all_exist([_local(_unescape(line.strip(), " "), home) for line in lines], exists)
    yield _greedy(lines, exists, home)


def _all_exist(paths: list[str], exists: Exists) -> list[str] | None:
    return paths if paths and all(path and exists(path) for path in paths) else None


def _local(word: str, home: str) -> str:
    """A word as a path: decodes file URLs, replaces a leading tilde, removes one pair of quotes around it."""
    if len(word) >= 2 and word[0] == word[-1] and word[0] in "'\"":
        word = word[1:-1]
    if word.startswith("file:"):
        parts = urlsplit(word)
        if parts.netloc in ("", "localhost"):
            # A dropped URL is escaped completely, so "?" and "#" belong to the name.
            rest = word[len("file:") :].removeprefix("//").removeprefix("localhost")
            return unquote(rest)
        return ""
    if home and (word == "~" or word.startswith("~/")):
        return home + word[1:]
    return word


def _unescape(text: str, chars: str = "") -> str:
    return re.sub(r"\\([" + re.escape(chars) + "])" if chars else r"\\(.)", r"\1", text)


def _shell_words(lines: list[str], exists: Exists, home: str) -> list[str] | None:
    """The words as a shell would read them, including `$'…'`, for both meanings of a backslash."""
    for posix in (True, False):
        words: list[str] = []
        try:
            for line in lines:
                words += shlex.split(line, comments=False, posix=posix)
        except ValueError:  # an unclosed quote: the text has another form
            continue
        found = _all_exist([_local(word, home) for word in words], exists)
        if found:
            return found
    return None


def _greedy(lines: list[str], exists: Exists, home: str) -> list[str] | None:
    """Unquoted paths that contain spaces: take the longest run of words that exists, then continue after it."""
    found: list[str] = []
    for line in lines:
        words = line.strip().split(" ")
        if len(words) > WORDS_MAX:
            return None
        start = 0
        while start < len(words):
            if not words[start]:
                start += 1
                continue
            for end in range(len(words), start, -1):
                joined = " ".join(words[start:end])
                path = next((p for p in _spellings(joined, home) if p and exists(p)), None)
                if path is not None:
                    found.append(path)
                    start = end
                    break
            else:
                return None
    return found or None


def _spellings(text: str, home: str) -> Iterator[str]:
    stripped = text.strip()
    yield _local(stripped, home)
    yield _local(_unescape(stripped, " '"), home)
    yield _local(_unescape(stripped), home)


HOLD_S = 0.015
FAST_S = 0.010
TAIL_S = 0.200  # nobody waits for it: a drop opens a dialog
BURST_KEYS = 8
BURST_KINDS = 4
OPENED_KEYS = 4  # keys after a quote, slash, tilde or backslash that make it a path
OPENERS = frozenset("/'\"~\\")
K = TypeVar("K")


class KeyDecision(msgspec.Struct, Generic[K], frozen=True):
    """Keys to handle now, in order, and text to treat as pasted, with the keys that typed it."""

    keys: tuple[K, ...] = ()
    pasted: str = ""
    typed: tuple[K, ...] = ()


@dataclass(slots=True)
class BurstGuard(Generic[K]):
    """Tells key presses from a path that the terminal types. `K` is whatever the caller needs to handle a key later.

    Some terminals deliver a drop as key presses without marking it as a paste. Each letter would run its key binding,
    and some of those delete or kill. A person cannot type eight letters ten milliseconds apart. So the guard holds keys
    until it is sure; it is used only while no text field has the focus:

    - A key that may begin a path (OPENERS) is held for HOLD_S. If a burst follows, all of it becomes one paste.
    - Other printable keys are held for FAST_S, and as long as more keys follow within that time. BURST_KEYS of them
      with at least BURST_KINDS different ones are a paste. A slow connection may deliver a few real key presses at once
      (`jjjj`); these are fewer or all the same, and stay key presses.
    - Once the held keys are a paste, all that follow within TAIL_S belong to it: a connection or a busy machine may
      deliver a path in pieces.
    - Keys in `instant` do no harm and begin no path. They pass at once while nothing is held.
    """

    instant: frozenset[str] = frozenset()
    _held: list[tuple[K, str]] = field(default_factory=list)
    _last: float = 0.0

    @property
    def holding(self) -> bool:
        """Are keys held back? Then call `settle` at `due`."""
        return bool(self._held)

    @property
    def due(self) -> float:
        """When to decide about the held keys if no other key arrives, in the caller's seconds."""
        text = self._text
        return self._last + (TAIL_S if self._is_burst(text) else HOLD_S if text[:1] in OPENERS else FAST_S)

    @property
    def _text(self) -> str:
        return "".join(character for _, character in self._held)

    def key(self, key: K, character: str | None, now: float) -> list[KeyDecision[K]]:
        """Handle a key. `character` is what it prints; None for keys such as arrows, which are never part of a path."""
        types = character is not None and len(character) == 1 and (character.isprintable() or character in "\r\n")
        decided = [self.settle()] if self._held and (now > self.due or not types) else []
        if character is None or not types or (character in self.instant and not self._held):
            return [*decided, KeyDecision((key,))]
        self._held.append((key, character))
        self._last = now
        return decided

    def settle(self) -> KeyDecision[K]:
        """No other key arrived in time: decide about the held ones."""
        text, keys, self._held = self._text, tuple(key for key, _ in self._held), []
        return KeyDecision(pasted=text, typed=keys) if self._is_burst(text) else KeyDecision(keys)

    @staticmethod
    def _is_burst(text: str) -> bool:
        if text[:1] in OPENERS and len(text) > OPENED_KEYS:
            return True
        return len(text) >= BURST_KEYS and len(set(text)) >= BURST_KINDS
