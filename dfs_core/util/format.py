"""How the command line and the dashboard write names, sizes, numbers and times."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterable

# Not "printable" for Python, but harmless: spaces of all widths, zero-width joiners and non-joiners.
_HARMLESS = frozenset("\u00a0\u1680\u200c\u200d\u202f\u205f\u3000") | {chr(code) for code in range(0x2000, 0x200B)}
_SHORT = {"\n": "\\n", "\r": "\\r", "\t": "\\t"}
_PLAIN = re.compile(r"[\w@%+=:,./-]+", re.ASCII)  # nothing in it means something to a shell
_PARTS = re.compile(r"([^'\\]+)|['\\]")
_SPANS = ((365 * 86400, "y"), (86400, "d"), (3600, "h"), (60, "min"))


def escaped(text: str) -> str:
    """`text` on one line, with escapes for everything that a terminal could interpret.

    These are control characters, bidirectional controls, and invisible and unassigned characters.
    """
    if text.isprintable():
        return text
    return "".join(escape(char) if is_dangerous(char) else char for char in text)


def is_dangerous(char: str) -> bool:
    """Could a terminal interpret this character, or hide it?"""
    return not char.isprintable() and char not in _HARMLESS


def escape(char: str) -> str:
    """A character as an escape of Python."""
    code = ord(char)
    if char in _SHORT:
        return _SHORT[char]
    return f"\\x{code:02x}" if code < 0x100 else f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def tilde(path: str) -> str:
    """`path` with a tilde for the home folder."""
    home = os.path.expanduser("~").rstrip("/")  # noqa: PTH111 - pathlib raises where there is none
    return f"~{path[len(home) :]}" if home and (path == home or path.startswith(f"{home}/")) else path


def shell_word(text: str) -> str:
    """`text` as one word for a shell. POSIX shells and fish read it alike, so people can paste it into either.

    `shlex.quote` is for POSIX shells only: within single quotes, fish takes a backslash for an escape.
    """
    if _PLAIN.fullmatch(text):
        return text
    return _PARTS.sub(lambda part: f"'{part[1]}'" if part[1] else f"\\{part[0]}", text) or "''"


def shell_line(words: Iterable[str]) -> str:
    """A command with its arguments, as `shell_word` writes them."""
    return " ".join(map(shell_word, words))


def format_size(size: int) -> str:
    """ "12 B", "4.10 MiB", "23.4 GiB", "312 GiB": three digits; -1 is unknown."""
    if size < 1024:
        return f"{size} B" if size >= 0 else "?"
    value, units = float(size), iter("KMGTPE")
    unit = ""
    while not unit or (value >= 999.5 and unit != "E"):
        value, unit = value / 1024, next(units)
    digits = 2 if value < 9.995 else 1 if value < 99.95 else 0
    return f"{value:.{digits}f} {unit}iB"


def format_duration(seconds: float) -> str:
    """ "4 s", "3 min", "5 h", "12 d" or "2 y": the largest unit that fits, rounded down."""
    for unit, name in _SPANS:
        if seconds >= unit:
            return f"{int(seconds // unit)} {name}"
    return f"{max(0, int(seconds))} s"


def format_wall(wall_ms: float) -> str:
    """Milliseconds since 1970 as "2024-05-31 14:05" in local time."""
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(wall_ms / 1000))


def counted(count: int, one: str, many: str = "") -> str:
    """ "1 copy", "3 copies", "1,200 files". Give `many` for irregular plurals."""
    if not many:
        many = f"{one[:-1]}ies" if one.endswith("py") else f"{one}s"
    return f"{count:,} {one if count == 1 else many}"


def short_id(node: object) -> str:
    """The beginning of a node's id that people use. --json shows the whole id."""
    return str(node)[:12]
