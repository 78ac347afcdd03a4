"""Recognise files that are dropped on the terminal window.

A terminal delivers a drop by pasting the paths, or by sending them as fast key presses. This module parses the paths in
pasted text, and distinguishes such key presses from the user's own typing.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Generic, TypeVar
from urllib.parse import unquote

import msgspec

TEXT_MAX = 256 * 1024  # a longer paste is not a drop
WORDS_MAX = 512  # words per unquoted line; `_greedy` takes quadratic time
Exists = Callable[[str], bool]


def paths_in(text: str, exists: Exists, *, home: str = "") -> tuple[str, ...]:
    """Return the existing paths that `text` names, in order and without duplicates, or () if it is not a drop.

    `home` replaces a leading `~`. `exists` may be called several times with the same path, and with arbitrary text.
    """
    if not text.strip() or len(text) > TEXT_MAX or "\0" in text:
        return ()
    for typed in (
        text,
        text.removeprefix("cd "),
    ):  # iTerm2 types a whole `cd` command when a directory is dropped with a modifier key
        for paths in _interpretations(typed, exists, home):
            if paths:
                return tuple(dict.fromkeys(paths))
    return ()


def _interpretations(text: str, exists: Exists, home: str) -> Iterator[list[str] | None]:
    whole = text.strip("\r\n")
    for candidate in (whole, whole.strip()):
        yield _all_exist([_to_path(candidate, home)], exists)
    lines = [line for line in re.split(r"[\r\n]+", text) if line.strip()]
    yield _all_exist([_to_path(line, home) for line in lines], exists)
    yield _all_exist([_to_path(line.strip(), home) for line in lines], exists)
    yield _shell_words(lines, exists, home)
    yield _all_exist([_to_path(_unescape(line.strip(), " "), home) for line in lines], exists)
    yield _greedy(lines, exists, home)
    # The upload dialog names the paths that are missing.
    words = _shell_words(lines, _is_absolute, home)
    for paths in (words, _all_exist([_to_path(line.strip(), home) for line in lines], _is_absolute)):
        yield paths if paths and any(map(exists, paths)) else None


def _is_absolute(path: str) -> bool:
    return path.startswith("/")


def _all_exist(paths: list[str], exists: Exists) -> list[str] | None:
    return paths if paths and all(path and exists(path) for path in paths) else None


def _to_path(word: str, home: str) -> str:
    """Convert a word to a local path: strip one pair of quotes, decode a file URL, and expand a leading tilde.

    Returns "" for a file URL that names no path on this host.
    """
    if len(word) >= 2 and word[0] == word[-1] and word[0] in "'\"":
        word = word[1:-1]
    if word.startswith("file:"):
        # A dropped URL is fully escaped, so any "?" or "#" is part of the file name.
        rest = word.removeprefix("file:")
        if rest.startswith("//"):
            host, slash, below = rest[2:].partition("/")
            rest = slash + below if host in ("", "localhost") else ""
        path = unquote(rest, errors="surrogateescape")
        return "" if "\0" in path else path
    if home and (word == "~" or word.startswith("~/")):
        return home + word[1:]
    return word


def _unescape(text: str, chars: str = "") -> str:
    return re.sub(r"\\([" + re.escape(chars) + "])" if chars else r"\\(.)", r"\1", text)


def _shell_words(lines: list[str], exists: Exists, home: str) -> list[str] | None:
    """Split `lines` into words as a shell would, first with backslashes as escapes and then as literal characters.

    Returns the words as paths, or None unless all of them exist.
    """
    for posix in (True, False):
        words: list[str] = []
        try:
            for line in lines:
                words += shlex.split(line, comments=False, posix=posix)
        except ValueError:  # an unclosed quote: the text is not shell-quoted
            continue
        found = _all_exist([_to_path(word, home) for word in words], exists)
        if found:
            return found
    return None


def _greedy(lines: list[str], exists: Exists, home: str) -> list[str] | None:
    """Parse unquoted paths that may contain spaces, by repeatedly taking the longest run of words that exists.

    Returns None if any word is not part of an existing path.
    """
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
    yield _to_path(stripped, home)
    yield _to_path(_unescape(stripped, " '"), home)
    yield _to_path(_unescape(stripped), home)


HOLD_S = 0.015
FAST_S = 0.010
TAIL_S = 0.200  # this delay goes unnoticed, because a drop opens a dialog anyway
BURST_KEYS = 8
BURST_KINDS = 4
OPENED_KEYS = 4  # a burst of this many keys after a quote, slash, tilde or backslash counts as a path
OPENERS = frozenset("/'\"~\\")
K = TypeVar("K")


class KeyDecision(msgspec.Struct, Generic[K], frozen=True):
    """The result of `BurstGuard`: key presses to handle, or text to treat as a paste.

    `keys` are to be handled now, in order. `pasted` is the text, and `typed` holds the key presses that it was made
    from.
    """

    keys: tuple[K, ...] = ()
    pasted: str = ""
    typed: tuple[K, ...] = ()


@dataclass(slots=True)
class BurstGuard(Generic[K]):
    """Distinguishes the user's typing from a dropped path that the terminal sends as a burst of key presses.

    Some terminals deliver a drop as key presses without marking it as a paste. Each letter would trigger its key
    binding, and some bindings delete files or kill nodes. A person cannot type eight letters ten milliseconds apart, so
    the guard holds keys back until their timing shows what they are. It is used only while no text field has the focus.
    The type parameter `K` is whatever the caller needs to handle a key later.

    - A key that may begin a path (OPENERS) is held for HOLD_S. If a burst follows, the whole burst becomes one paste.
    - Other printable keys are held for FAST_S, and for as long as more keys follow within that time. They count as a
      paste once there are BURST_KEYS of them, including at least BURST_KINDS different ones. A slow connection may
      deliver a few real key presses together (`jjjj`); these are fewer or all the same, so they remain key presses.
    - Once the held keys count as a paste, every key that follows within TAIL_S joins it, because a slow connection or a
      busy machine may deliver a path in pieces.
    - Keys in `instant` are harmless and cannot begin a path. They pass immediately if no keys are held.
    """

    instant: frozenset[str] = frozenset()
    _held: list[tuple[K, str]] = field(default_factory=list)
    _last: float = 0.0

    @property
    def holding(self) -> bool:
        """Whether any keys are being held back. If so, the caller must call `flush` at the time `due`."""
        return bool(self._held)

    @property
    def due(self) -> float:
        """The time, on the caller's clock, at which to call `flush` unless another key arrives first."""
        text = self._text
        return self._last + (TAIL_S if self._is_burst(text) else HOLD_S if text[:1] in OPENERS else FAST_S)

    @property
    def _text(self) -> str:
        return "".join(character for _, character in self._held)

    def key(self, key: K, character: str | None, now: float) -> list[KeyDecision[K]]:
        """Process a key press that arrived at the time `now`. Return the key presses or pastes that can be handled now.

        `character` is the character that the key types, or None for keys such as arrows, which are never part of a
        path.
        """
        types = character is not None and len(character) == 1 and (character.isprintable() or character in "\r\n")
        decided = [self.flush()] if self._held and (now > self.due or not types) else []
        if character is None or not types or (character in self.instant and not self._held):
            return [*decided, KeyDecision((key,))]
        self._held.append((key, character))
        self._last = now
        return decided

    def flush(self) -> KeyDecision[K]:
        """Release the held keys: as a paste if they form a burst, otherwise as ordinary key presses."""
        text, keys, self._held = self._text, tuple(key for key, _ in self._held), []
        return KeyDecision(pasted=text, typed=keys) if self._is_burst(text) else KeyDecision(keys)

    @staticmethod
    def _is_burst(text: str) -> bool:
        if text[:1] in OPENERS and len(text) > OPENED_KEYS:
            return True
        return len(text) >= BURST_KEYS and len(set(text)) >= BURST_KINDS
