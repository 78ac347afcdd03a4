"""Numbers, times and names for people, and names made safe to print.

Anybody may have chosen a key: it may contain escape sequences, line breaks, direction marks or four kilobytes of text.
All such text passes `printable`. Its result has no control or format characters and no combining mark without a base.
Sizes are binary (KiB, MiB).
"""

from __future__ import annotations

import time
import unicodedata
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from rich.cells import cell_len, set_cell_size

from dfs_core.util.format import counted, escape, format_duration, format_size, format_wall, is_dangerous, shell_word
from dfs_core.util.format import short_id as short_id
from dfs_core.util.format import tilde as tilde

if TYPE_CHECKING:
    from dfs_tui.files.terminal_images import Graphics

COMBINING_MAX = 3  # more combining marks on one letter would cover the rows above
_DROPPED = frozenset("\u200c\u200d\ufe0e\ufe0f")  # joiners and variation selectors: their width differs


class Terminal:
    """What the terminal can show. `graphics` may ask it, and blocks; None: it draws no pictures."""

    ascii_only = False
    graphics: Callable[[], Graphics | None] = lambda: None


def printable(text: str) -> str:
    """`text` without characters that control a terminal. Ordinary names do not change, unless it shows ASCII only."""
    if text.isascii() and text.isprintable():
        return text
    if Terminal.ascii_only:
        return "".join(escape(char) if char > "~" or char < " " else char for char in text)
    parts: list[str] = []
    marks = 0
    for char in text:
        if unicodedata.combining(char) or unicodedata.category(char) in ("Mn", "Me"):
            marks += 1
            if char in _DROPPED or marks > COMBINING_MAX:
                continue
            parts.append(char if parts else "◌" + char)
            continue
        marks = 0
        if char in _DROPPED:
            continue
        parts.append(escape(char) if is_dangerous(char) else char)
    return "".join(parts)


def clip(text: str, width: int, ellipsis: str = "…") -> str:
    """Clip `text` to `width` cells, with an ellipsis at the end."""
    if len(text) <= width and text.isascii():
        return text
    if cell_len(text) <= width:
        return text
    room = width - len(ellipsis)
    return set_cell_size(text, room).rstrip() + ellipsis if room > 0 else set_cell_size(text, max(width, 0))


def clip_middle(text: str, width: int, ellipsis: str = "…") -> str:
    """Clip `text` to `width` cells in the middle, because the end of a path names the file and its start the folder."""
    if cell_len(text) <= width:
        return text
    room = width - len(ellipsis)
    if room < 4:
        return clip(text, width, ellipsis)
    head = room // 3
    start = set_cell_size(text, head).rstrip()
    tail_width = room - cell_len(start)
    tail = text[-tail_width:]
    while cell_len(tail) > tail_width:
        tail = tail[1:]
    return start + ellipsis + tail


def pad(text: str, width: int) -> str:
    """Fill `text` to exactly `width` cells. A longer one is cut without an ellipsis (use `clip` first)."""
    length = len(text) if text.isascii() else cell_len(text)
    if length > width:
        return set_cell_size(text, width)
    return text + " " * (width - length)


size = format_size
age = format_duration
plural = counted


def size_short(count: int) -> str:
    """4.1M, 312G: for narrow columns."""
    number, _, unit = size(count).partition(" ")
    if not unit:
        return number
    if "." in number and len(number) == 4:
        number = f"{float(number):.1f}"
    return number + unit[0]


def rate(bytes_per_s: float) -> str:
    """41.0 MiB/s."""
    return f"{size(round(max(bytes_per_s, 0)))}/s"


def count(number: int) -> str:
    """1,204; -1 is unknown."""
    return f"{number:,}" if number >= 0 else "?"


def duration(seconds: float) -> str:
    """0.4 s, 14 s, 1 min 42 s, 3 h 05 min, 2 d: at most two units."""
    if seconds < 0:
        return "?"
    if seconds < 9.95:
        return f"{seconds:.1f} s"
    whole = round(seconds)
    if whole < 60:
        return f"{whole} s"
    if whole < 3600:
        return f"{whole // 60} min {whole % 60:02} s"
    if whole < 86400:
        return f"{whole // 3600} h {whole % 3600 // 60:02} min"
    return f"{whole // 86400} d"


def milliseconds(taken_ms: float) -> str:
    """0.5, 12.0, or <1 for what the clock of a node rounds to nothing; empty if it is not known."""
    return "" if taken_ms < 0 else "<1" if taken_ms < 0.05 else f"{taken_ms:.1f}"


def percent(done: int, total: int, *, ended: bool = False) -> str:
    """71%. An unfinished transfer never shows 100, because its copies are still being made."""
    if total < 0:
        return ""
    share = 100 if total == 0 else int(100 * done / total)
    return f"{100 if ended else min(share, 99)}%"


def clock(wall_s: float) -> str:
    """12:03:44 in local time."""
    return time.strftime("%H:%M:%S", time.localtime(wall_s))


def in_a_shell(path: str) -> str:
    """Quote a path for a shell, with a leading tilde outside of the quotes."""
    return f"~/{shell_word(path[2:]) if path[2:] else ''}" if path.startswith("~/") else shell_word(path)


def listed(names: Sequence[str], many: str = "keys") -> str:
    """a, or a and b, or 12 keys."""
    if len(names) <= 2:
        return " and ".join(names)
    return f"{count(len(names))} {many}"


def named(names: Sequence[str]) -> str:
    """a, b and c: all names, because an action concerns each of them."""
    *before, last = names or ("",)
    return f"{', '.join(before)} and {last}" if before else last


def when(wall_s: float) -> str:
    """2026-11-25 12:03 in local time."""
    return format_wall(1000 * wall_s)


def when_exactly(wall_s: float) -> str:
    """2026-11-25 12:03:44 in local time."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(wall_s))


def exact_time(wall_s: float) -> str:
    """2026-11-25 12:03:44.113 in local time."""
    thousandths = int(wall_s * 1000 + 0.5)
    return f"{time.strftime('%Y-%m-%d %H:%M:%S', time.localtime(thousandths // 1000))}.{thousandths % 1000:03}"


def wrap(text: str, width: int) -> list[str]:
    """Wrap words to lines of at most `width` cells. A longer word gets its own line, which the caller must clip."""
    lines: list[str] = []
    for word in printable(text).split():
        if lines and cell_len(lines[-1]) + 1 + cell_len(word) <= width:
            lines[-1] += f" {word}"
        else:
            lines.append(word)
    return lines


def wrap_to(text: str, width: int, most: int, ellipsis: str) -> list[str]:
    """Wrap words to at most `most` lines. The last one shows that something follows."""
    lines = wrap(text, width)
    return lines if len(lines) <= most else [*lines[: most - 1], clip(" ".join(lines[most - 1 :]), width, ellipsis)]
