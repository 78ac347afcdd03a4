"""Render the progress of repair: chunks by number of copies, rate, time left, rate limit, and under-replicated keys."""

from __future__ import annotations

from collections.abc import Callable
from itertools import chain, islice
from typing import TYPE_CHECKING

from dfs_core.client import NodeStatus
from dfs_core.problems.advice import ARROW
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.released_texts import decode_message
from dfs_tui.cluster.trends import CounterId
from dfs_tui.files.key_row import KeyRow
from dfs_tui.nodes.state import GONE, count_writable, node_rows
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


_BAR_SHORT = 8  # for 80-column screens, where the progress is a single line
LIMIT_MIN, LIMIT_MAX = 1 << 20, 1 << 30  # range of the menu's Slower and Faster; a command can set other limits


def histogram(
    report: NodeStatus, glyphs: Glyphs, quiet: Tone, trend: Callable[[CounterId], int], width: int
) -> list[Cell]:
    """Return a bar for each number of copies that any chunk has. Empty if the leader has not counted the chunks yet.

    `trend` returns the direction in which a counter last changed.
    """
    found, wanted = report.copies_found, report.copies
    counts = {wanted: sum(found[wanted:])} | dict(reversed([*enumerate(found[:wanted])]))
    total = sum(counts.values())
    text_width = len(fmt.plural(total, "chunk"))
    lines: list[Cell] = []
    for number, count in counts.items():
        if not count:
            continue
        name = "no copy" if number == 0 else fmt.plural(number, "copy", "copies")
        enough = number == wanted or not report.under_chunks  # some folders may have a lower target than the default
        tone: Tone = quiet or ("good" if enough else "bad" if number < 2 else "warn")
        (done, _), (rest, _) = charts.bar(count / total, max(width - text_width - 13, _BAR_SHORT), glyphs)
        amount: Span = (fmt.plural(count, "chunk").rjust(text_width), quiet)
        arrow: Span = (f" {glyphs.trend(trend(('copies', number)))}", "accent")
        lines.append(((f"{name:<10}", "dim"), (done, tone), (rest, "faint"), (" ", ""), amount, arrow))
    return lines


def repair_summary(report: NodeStatus, glyphs: Glyphs) -> Cell:
    """Return the number of under-replicated chunks and the repair progress in one line, or an empty cell if there are
    none.
    """
    if not report.under_chunks and not report.repair.left:
        return ()
    what = cell(f"{glyphs.attention} {fmt.plural(report.under_chunks, 'chunk')} under-replicated", "warn")
    if not report.repair.left:
        return what
    if not report.under_chunks:  # as after a node was added
        what = cell(f"{glyphs.repair} moving copies", "accent")
    total = max(report.repair.total, report.repair.left)
    bar = charts.bar(min((total - report.repair.left) / total, 0.999), _BAR_SHORT, glyphs)
    return (*what, ("  ", ""), *bar, (f"  {_progress_text(report)}", ""))


def surplus_lines(report: NodeStatus) -> list[Cell]:
    """Return the number of surplus copies, why they still exist and the advice, or an empty list if there are none."""
    if not report.surplus_copies:
        return []
    count = fmt.plural(report.surplus_copies, "surplus copy", "surplus copies")
    wait = decode_message(fmt.printable(report.surplus_wait))
    why = (wait.problem + (wait.advice and f"\n{ARROW.lstrip()}{wait.advice}")).replace(", ", ",\n")
    return [((count, "warn"),), *(((line, "dim"),) for line in why.splitlines())]


def readability(report: NodeStatus, count: int = 0) -> str:
    """Return whether the files can be read, according to the leader's last count of the copies.

    `count` is the number of files without a copy, or 0 if it is not known.
    """
    files = fmt.plural(count, "file") if count else "some files"
    have = "has" if count == 1 else "have"
    if report.lost_chunks:
        return f"{files} {have} lost data"
    if is_unreadable(report):
        return f"{files} cannot be read now"
    return f"{files} {have} no copy on a working disk" if report.absent_chunks else "all files are readable"


def is_unreadable(report: NodeStatus) -> bool:
    """Return whether some data is known to be unreadable.

    Copies on a failed disk are not counted, but a running node still reads them where it can, as on a read-only disk.
    """
    running = [peer for peer in report.peers if peer.liveness in ("self", "up")]
    has_failed = any(peer.storage == "failed" or any(disk.state == "failed" for disk in peer.disks) for peer in running)
    return bool(report.lost_chunks or (report.absent_chunks and not has_failed))


def repair_progress(report: NodeStatus, glyphs: Glyphs) -> Cell:
    """Return a line with the progress of the repair, or an empty cell if there is nothing to repair."""
    repair = report.repair
    if not repair.left:
        return ()
    total = max(repair.total, repair.left)
    bar = charts.bar(min((total - repair.left) / total, 0.999), 2 * _BAR_SHORT, glyphs)
    share = fmt.percent(total - repair.left, total)
    name = "copying" if repair.rate > 0 or (repair.left < total and not repair.waits_for) else "to copy"
    return (
        (f"{glyphs.repair} {name} ", "accent"),
        *bar,
        (f" {share}  ", "strong"),
        (_progress_text(report, rate=False), ""),
    )


def _progress_text(report: NodeStatus, *, rate: bool = True) -> str:
    repair = report.repair
    parts = [fmt.size(repair.left_bytes)]
    if rate and repair.rate > 0:
        parts.append(fmt.rate(repair.rate))
    if repair.eta_s >= 0:
        parts.append(f"{fmt.age(repair.eta_s)} to go")
    if repair.waits_for:
        parts.append(f"waiting for space on {fmt.printable(some_names(repair.waits_for))}")
    return ", ".join(parts)


def repair_lines(view_model: ViewModel, weak: UnderReplicatedKeys, width: int) -> list[Cell]:
    """Return the lines of the box Repair, the most important first."""
    report, glyphs = view_model.view.reference, view_model.glyphs
    if report is None:
        return []
    if not report.copies_found:
        return [weak.state(view_model)]
    chunks = repair_summary(report, glyphs)
    return [
        weak.state(view_model),
        *([chunks, *outlook(view_model)] if chunks else ()),
        *histogram(report, glyphs, "" if view_model.view.leader else "dim", view_model.direction, width),
        *surplus_lines(report),
    ]


def next_limit(limit: int, step: int, rate: float) -> int:
    """Return the next lower (`step` -1) or higher (`step` 1) repair rate limit.

    Limits are powers of two. After the highest comes 0, which means no limit. Stepping down from 0 picks a limit below
    the current repair `rate`, because a higher one would have no effect.
    """
    steps = [LIMIT_MIN << number for number in range((LIMIT_MAX // LIMIT_MIN).bit_length())]
    if step > 0:
        return next((each for each in steps if limit > 0 and each > limit), 0)
    bound = limit if limit > 0 else rate if rate > 0 else LIMIT_MAX + 1
    lower = [each for each in steps if each < bound]
    return lower[-1] if lower else limit or LIMIT_MIN


def format_limit(limit: int) -> str:
    """Format a repair rate limit, such as "80.0 MiB/s per node", or "none" for 0."""
    return f"{fmt.rate(limit)} per node" if limit else "none"


def lacks_nodes(view_model: ViewModel) -> bool:
    """Return whether copies are missing that the nodes which are still up cannot hold."""
    newest, rows = view_model.view.freshest, node_rows(view_model.view)
    if newest is None or not any(row.state in GONE for row in rows):
        return False
    return bool(newest.report.under_chunks) and count_writable(rows) < newest.report.copies


def _lacks_majority(report: NodeStatus) -> bool:
    reached = sum(peer.voter and peer.liveness in ("self", "up") for peer in report.peers)
    return not report.leader and bool(report.voters) and 2 * reached <= len(report.voters)


def outlook(view_model: ViewModel, *, unlimited: bool = True) -> list[Cell]:
    """Return the note below the repair progress.

    If too few nodes are up to hold the missing copies, it says so and suggests a fix. Otherwise it shows the repair
    limit, if one is set or, with `unlimited`, there is something to repair.
    """
    view, newest = view_model.view, view_model.view.freshest
    if newest is None:
        return []
    rows, report = node_rows(view), newest.report
    # Without a leader, only a node that votes can help.
    missed = [row for row in rows if row.state in GONE and (view.can_store or row.voter)]
    gone = [row.name for row in missed]
    if gone and (lacks_nodes(view_model) or _lacks_majority(report)):
        if not any(row.has_ended for row in missed):
            return []  # the problem of the locked nodes has the advice
        which = "one" if len(gone) > 1 and view.can_store else gone[0]
        advice = f"start {which}"
        if all(row.local for row in missed):
            advice = view_model.start_phrase or advice
        if not view.can_store:  # no node can join without a majority
            return [cell(f"To store files again: {fmt.printable(advice)}", "warn")]
        adds = view_model.key_phrase("add", "adds one") if view_model.changeable else ""
        advice += f", {adds}" if adds else " or add one"
        return [cell(f"Too few nodes for more copies: {fmt.printable(advice)}", "warn")]
    limit = view.repair_limit
    to_limit = limit > 0 or (unlimited and (report.under_chunks or report.repair.left))
    return limit_line(limit, changeable=view_model.changeable) if to_limit else []


def limit_line(limit: int, *, changeable: bool) -> list[Cell]:
    """Return a line with the repair limit and how to change it, or an empty list if the limit is unknown."""
    if limit < 0:
        return []
    how: Cell = (("  :repair 80M", "accent"), (" limits it", "dim")) if changeable else ()
    return [(("repair speed ", "dim"), (f"up to {format_limit(limit)}" if limit else "unlimited", ""), *how)]


SHOWN_MAX = 200


class UnderReplicatedKeys:
    """Finds the under-replicated keys with the fewest copies.

    `count` is the number of all under-replicated keys, of which `unreadable` have no copy. `uncounted` is the number of
    keys whose copies are not known.
    """

    def __init__(self) -> None:
        self.count = self.unreadable = self.uncounted = 0
        self._rows: list[str] = []
        self._basis: tuple[object, ...] = ()

    def rows(self, view_model: ViewModel) -> list[str]:
        """Return up to `SHOWN_MAX` under-replicated keys, fewest copies first, and update the counts."""
        index, wanted = view_model.keys, view_model.wanted
        if self._basis != (index, index.changes, wanted):
            self._basis, table = (index, index.changes, wanted), index.entries
            parts = list(wanted.parts(table, range(len(table)), wanted.borders(table)))
            found = [
                (copies, part.start, part, keys)
                for part, target in parts
                for copies, keys in wanted.lacking(table, part, target).items()
            ]
            self.uncounted = sum(keys for copies, *_, keys in found if copies < 0)
            self.unreadable = sum(keys for copies, *_, keys in found if copies == 0)
            self.count = sum(keys for *_, keys in found) - self.uncounted
            weak = (
                table.with_copies(range(n, n + 1), part, skip_inline=n >= wanted.inline_max)
                for n, _, part, _ in sorted(found)
                if n >= 0
            )
            self._rows = list(map(table.name, islice(chain.from_iterable(weak), SHOWN_MAX)))
        return self._rows

    def state(self, view_model: ViewModel) -> Cell:
        """Return one sentence that says whether the current files have their copies."""
        self.rows(view_model)
        report, glyphs = view_model.view.reference, view_model.glyphs
        if self.count:
            files = fmt.plural(self.count, "file lacks", "files lack")
            at_least = "At least " * bool(self.uncounted or view_model.keys.loading)
            return cell(f"{glyphs.attention} {at_least}{files} copies.", "warn")
        if self.uncounted or view_model.keys.loading:
            return cell("Counting the copies ...", "dim")
        wanted = view_model.wanted
        enough = "enough" if wanted.chosen or wanted.inline_max < wanted.usual else str(wanted.usual)
        if report is not None and report.under_chunks:
            return cell(f"Every current file has {enough} copies. Old versions and deleted files may have fewer.")
        return cell(f"Every file has {enough} copies.", "dim" if view_model.age_note else "good")

    def summary(self, view_model: ViewModel) -> str:
        """Return how many files have too few copies, and whether the list shows only some of them."""
        if not self.count:
            return ""
        files = fmt.plural(self.count, "file")
        files = f"at least {files}" if self.uncounted or view_model.keys.loading else files
        return f"{files}, {len(self._rows)} shown" if len(self._rows) < self.count else files


UNDER_REPLICATED_COLUMNS = (
    Column("key", "FILE", 18, flex=1),
    Column("copies", "COPIES", 7),
    Column("said", "", 9),
    Column("size", "SIZE", 9, align="right", priority=1),
)


def under_replicated_cells(entry: KeyRow, wanted: int, glyphs: Glyphs, *, width: int = 0) -> Row:
    """Return the cells of one row in the table of under-replicated keys. `wanted` is the target number of copies."""
    name = fmt.printable(entry.key)
    return {
        "key": cell(fmt.clip_middle(name, width, glyphs.ellipsis) if width else name),
        "=key": cell(name),
        "copies": charts.copies(entry.copies, wanted, glyphs),
        "said": cell(f"{entry.copies} of {wanted}", "dim"),
        "size": cell(fmt.size(entry.size), "dim"),
    }
