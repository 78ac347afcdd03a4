"""The progress of repair: chunks by copies, rate and remaining time, the repair limit, and the weakest keys."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from heapq import nsmallest
from typing import TYPE_CHECKING

from dfs_core.client import KeyEntry, NodeStatus
from dfs_tui.cluster.trends import Counted
from dfs_tui.nodes.state import GONE, node_rows, takers
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


BAR = 14
_BAR_SHORT = 8  # on screens of 80 cells, where everything is in one line
LIMIT_MIN, LIMIT_MAX = 1 << 20, 1 << 30  # range of the keys [ and ]; other limits can be set with a command


def histogram(report: NodeStatus, glyphs: Glyphs, quiet: Tone, way: Callable[[Counted], int]) -> list[Cell]:
    """The number of chunks by copies; empty if the leader has not counted yet. `way`: which numbers changed."""
    found, wanted = report.copies_found, report.copies
    counts = {number: count for number, count in enumerate(found) if number < wanted} | {wanted: sum(found[wanted:])}
    tone = quiet or ("" if report.under_chunks else "good")  # some may want fewer copies than the setting says
    return bars(counts, wanted, "chunk", glyphs, tone, lambda number: way(("copies", number))) if found else []


def bars(
    counts: Mapping[int, int],
    wanted: int,
    noun: str,
    glyphs: Glyphs,
    quiet: Tone,
    way: Callable[[int], int],
    *,
    unknown: int = 0,
) -> list[Cell]:
    """How many chunks or keys have how many copies, from the `wanted` number down. `way`: the arrow of a number.

    Bars are shares of all, with the `unknown` ones.
    """
    total = max(sum(counts.values()) + unknown, 1)
    lines: list[Cell] = []
    for number in range(wanted, -1, -1):
        count = counts.get(number, 0)
        name = "no copy" if number == 0 else f"{number} {'copy' if number == 1 else 'copies'}"
        tone: Tone = quiet or ("good" if number == wanted else "bad" if number < 2 else "warn")
        drawn: Cell = charts.bar(count / total, BAR, glyphs, tone) if count else ((f"{glyphs.dot:<{BAR}}", "dim"),)
        arrow: Span = (f" {glyphs.way(way(number))}".rstrip(), "accent")
        said = fmt.plural(count, noun) if number == wanted else fmt.count(count)
        lines.append(((f"{name:<10}", "dim"), *drawn, (f" {said}", quiet if count else "dim"), arrow))
    return lines


def repair_lines(report: NodeStatus, glyphs: Glyphs) -> list[Cell]:
    """The repair bar with rate and remaining time; empty if there is nothing to repair."""
    repair = report.repair
    if not repair.left:
        return []
    total = max(repair.total, repair.left)
    done = total - repair.left
    bar = charts.bar(min(done / total, 0.999), BAR, glyphs)
    share = fmt.percent(done, total)
    counts = f"{share:>4}  {fmt.count(repair.left)} left"
    return [(("healing   ", "accent"), *bar, (f" {counts}", "")), (("          ", ""), (_pace(report), ""))]


def heal_line(report: NodeStatus, glyphs: Glyphs) -> Cell:
    """The same in one line, for low screens."""
    if not report.under_chunks and not report.repair.left:
        return ()
    said: Cell = ((f"{glyphs.attention} {fmt.plural(report.under_chunks, 'chunk')} short of copies", "warn"),)
    if not report.repair.left:
        return said
    total = max(report.repair.total, report.repair.left)
    bar = charts.bar(min((total - report.repair.left) / total, 0.999), _BAR_SHORT, glyphs)
    return (*said, ("  ", ""), *bar, (f"  {_pace(report)}", ""))


def _pace(report: NodeStatus) -> str:
    repair = report.repair
    parts = [fmt.size(repair.left_bytes)]
    if repair.rate > 0:
        parts.append(fmt.rate(repair.rate))
    if repair.eta_s >= 0:
        parts.append(f"{fmt.age(repair.eta_s)} to go")
    return ", ".join(parts)


def next_limit(limit: int, step: int, rate: float) -> int:
    """The next lower (-1) or higher (1) limit. Limits are powers of two; above the last one is 0, no limit.

    Without a limit, the first step down goes below the current `rate`, so that it has an effect.
    """
    steps = [LIMIT_MIN << number for number in range((LIMIT_MAX // LIMIT_MIN).bit_length())]
    if step > 0:
        return next((each for each in steps if limit > 0 and each > limit), 0)
    bound = limit if limit > 0 else rate if rate > 0 else LIMIT_MAX + 1
    lower = [each for each in steps if each < bound]
    return lower[-1] if lower else limit or LIMIT_MIN


def limit_words(limit: int) -> str:
    """A limit as text."""
    return f"{fmt.rate(limit)} a node" if limit else "none"


def outlook(picture: ViewModel, *, brackets: bool = True) -> list[Cell]:
    """Why missing copies cannot be made, and what helps; else the repair limit, while there is something to limit.

    `brackets`: see `limit_line`.
    """
    view, newest = picture.view, picture.view.freshest
    if newest is None:
        return []
    rows, report = node_rows(view), newest.report
    gone = [row.name for row in rows if row.state in GONE]
    if gone and report.under_chunks and takers(rows) < report.copies:
        which = gone[0] if len(gone) == 1 else "one"
        helps = (
            f"S starts {which}, a adds one"
            if picture.changeable and view.can_run_nodes
            else f"start {which} or add one"
        )
        return [cell(f"No node is free for more copies: {fmt.printable(helps)}", "warn")]
    limit = view.repair_limit
    to_limit = limit > 0 or report.under_chunks or report.repair.left
    return limit_line(limit, changeable=picture.changeable, brackets=brackets) if to_limit else []


def limit_line(limit: int, *, changeable: bool, brackets: bool = True) -> list[Cell]:
    """The repair limit and what changes it: the keys [ and ], or the command where these have another meaning. Empty if
    the limit is not known.
    """
    if limit < 0:
        return []
    how: Cell = (
        (("  [ ]", "accent"), (" change", "dim")) if brackets else (("  :repair 80M", "accent"), (" sets it", "dim"))
    )
    said = limit_words(limit) if limit else "unlimited"
    return [(("max speed ", "dim"), (said, ""), *(how if changeable else ()))]


SHOWN_MAX = 200
AGAIN_S = 1.0


class WeakKeys:
    """Finds the keys with the fewest copies, at most once a second, because it reads all keys."""

    def __init__(self) -> None:
        self.count = 0
        self._rows: list[str] = []
        self._looked_at = float("-inf")

    def rows(self, picture: ViewModel) -> list[str]:
        """Up to SHOWN_MAX keys, fewest copies first. `count` is how many there are in total."""
        wanted, every, newest = picture.wanted, picture.keys.entries, picture.view.freshest
        missing = any(number and 0 <= copies < wanted.usual for copies, number in picture.keys.by_copies.items())
        if wanted.chosen:  # then only the leader knows it without looking at each key
            missing = newest is not None and newest.report.under_chunks > 0
        if not missing:
            self.count, self._rows = 0, []
        elif picture.now - self._looked_at >= AGAIN_S:
            self._looked_at = picture.now
            weak = [
                (copies, at)
                for part, number in wanted.parts(every, range(len(every)), wanted.borders(every))
                for at, copies in zip(part, every.column("copies", part), strict=False)
                if 0 <= copies < number
            ]
            self.count, self._rows = len(weak), [every.name(at) for _, at in nsmallest(SHOWN_MAX, weak)]
        return [key for key in self._rows if key in picture.keys.entries]


WEAK_COLUMNS = (
    Column("key", "KEY", 18, flex=1),
    Column("copies", "COPIES", 7),
    Column("said", "", 9),
    Column("size", "SIZE", 9, align="right", priority=1),
)


def weak_cells(entry: KeyEntry, wanted: int, glyphs: Glyphs, *, width: int = 0) -> Row:
    """One row."""
    name = fmt.printable(entry.key)
    return {
        "key": cell(fmt.clip_middle(name, width, glyphs.ellipsis) if width else name),
        "=key": cell(name),
        "copies": charts.copies(entry.copies, wanted, glyphs),
        "said": cell(f"{max(entry.copies, 0)} of {wanted}" if entry.copies < wanted else f"{glyphs.done} whole", "dim"),
        "size": cell(fmt.size(entry.size), "dim"),
    }
