"""Format numbers, times and names for display, and make untrusted text safe to print.

Keys are untrusted: one may contain escape sequences, line breaks, bidirectional marks or four kilobytes of text. All
such text must go through `printable`, whose result has no control or format characters and no combining mark without a
base character. Sizes use binary units (KiB, MiB).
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

COMBINING_MAX = 3  # more combining marks on one letter would overlap the rows above
_DROPPED = frozenset("\u200c\u200d\ufe0e\ufe0f")  # joiners and variation selectors, whose width varies by terminal


class Terminal:
    """The capabilities of the terminal, as process-wide settings.

    `graphics` returns the terminal's image support, or None if it cannot show images. It may query the terminal and
    block.
    """

    ascii_only = False
    graphics: Callable[[], Graphics | None] = lambda: None


def printable(text: str) -> str:
    """Return `text` with the characters that could control a terminal escaped or removed.

    Ordinary names are unchanged, except that an ASCII-only terminal gets all non-ASCII characters escaped.
    """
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


def sentence(message: str) -> str:
    """Return a message of the command line as a printable sentence, with a capital letter and a full stop."""
    return printable(f"{message[:1].upper()}{message[1:]}.")


def clip(text: str, width: int, ellipsis: str = "…") -> str:
    """Clip `text` to `width` cells, with an ellipsis at the end."""
    if len(text) <= width and text.isascii():
        return text
    if cell_len(text) <= width:
        return text
    available = width - len(ellipsis)
    return set_cell_size(text, available).rstrip() + ellipsis if available > 0 else set_cell_size(text, max(width, 0))


def clip_middle(text: str, width: int, ellipsis: str = "…") -> str:
    """Shorten `text` to `width` cells with an ellipsis in the middle, so that a path keeps its start and its file
    name.
    """
    if cell_len(text) <= width:
        return text
    available = width - len(ellipsis)
    if available < 4:
        return clip(text, width, ellipsis)
    head = available // 3
    start = set_cell_size(text, head).rstrip()
    tail_width = available - cell_len(start)
    tail = text[-tail_width:]
    while cell_len(tail) > tail_width:
        tail = tail[1:]
    return start + ellipsis + tail


def pad(text: str, width: int) -> str:
    """Pad `text` with spaces to exactly `width` cells. Longer text is cut without an ellipsis (call `clip` first)."""
    length = len(text) if text.isascii() else cell_len(text)
    if length > width:
        return set_cell_size(text, width)
    return text + " " * (width - length)


size = format_size
age = format_duration
plural = counted


def rate(bytes_per_s: float) -> str:
    """Format a transfer rate, such as "41.0 MiB/s"."""
    return f"{size(round(max(bytes_per_s, 0)))}/s"


def count(number: int) -> str:
    """Format a count with thousands separators, such as "1,204". A negative number means unknown, and gives "?"."""
    return f"{number:,}" if number >= 0 else "?"


def duration(seconds: float) -> str:
    """Format a duration with at most two units, such as "0.4 s", "14 s", "1 min 42 s", "3 h 05 min" or "2 d"."""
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
    """Format milliseconds without the unit, such as "0.5" or "12.0".

    A value that would round to zero gives "<1". A negative value means unknown, and gives an empty string.
    """
    return "" if taken_ms < 0 else "<1" if taken_ms < 0.05 else f"{taken_ms:.1f}"


def percent(done: int, total: int, *, ended: bool = False) -> str:
    """Format progress as a percentage, such as "71%".

    It stays at 99% until `ended` is true, because an upload that has sent all its bytes may still be making copies.
    """
    if total < 0:
        return ""
    share = 100 if total == 0 else int(100 * done / total)
    return f"{100 if ended else min(share, 99)}%"


def clock(wall_s: float) -> str:
    """Format a timestamp as the local time of day, such as "12:03:44"."""
    return time.strftime("%H:%M:%S", time.localtime(wall_s))


def quote_path(path: str) -> str:
    """Quote a path for a shell, leaving a leading tilde outside the quotes so that the shell expands it."""
    return f"~/{shell_word(path[2:]) if path[2:] else ''}" if path.startswith("~/") else shell_word(path)


def names_or_count(names: Sequence[str], many: str = "files") -> str:
    """Return up to two names in full ("a and b"), or only their count if there are more ("12 files")."""
    if len(names) <= 2:
        return " and ".join(names)
    return f"{count(len(names))} {many}"


def join_names(names: Sequence[str]) -> str:
    """Join all names as "a, b and c", for messages that must name everything that an action affects."""
    *before, last = names or ("",)
    return f"{', '.join(before)} and {last}" if before else last


def when(wall_s: float) -> str:
    """Format a timestamp as local time to the minute, such as "2026-11-25 12:03"."""
    return format_wall(1000 * wall_s)


def when_exactly(wall_s: float) -> str:
    """Format a timestamp as local time to the second, such as "2026-11-25 12:03:44"."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(wall_s))


def exact_time(wall_s: float) -> str:
    """Format a timestamp as local time to the millisecond, such as "2026-11-25 12:03:44.113"."""
    thousandths = int(wall_s * 1000 + 0.5)
    return f"{time.strftime('%Y-%m-%d %H:%M:%S', time.localtime(thousandths // 1000))}.{thousandths % 1000:03}"


def wrap(text: str, width: int) -> list[str]:
    """Wrap `text` into lines of at most `width` cells. A longer word gets its own line, which the caller must clip."""
    lines: list[str] = []
    for word in printable(text).split():
        if lines and cell_len(lines[-1]) + 1 + cell_len(word) <= width:
            lines[-1] += f" {word}"
        else:
            lines.append(word)
    return lines


def wrap_to(text: str, width: int, max_lines: int, ellipsis: str) -> list[str]:
    """Wrap `text` into at most `max_lines` lines of `width` cells. If it does not fit, the last ends with
    `ellipsis`.
    """
    lines = wrap(text, width)
    return (
        lines
        if len(lines) <= max_lines
        else [*lines[: max_lines - 1], clip(" ".join(lines[max_lines - 1 :]), width, ellipsis)]
    )
