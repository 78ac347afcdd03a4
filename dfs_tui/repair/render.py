"""Render the progress of repair: chunks by number of copies, rate, time left, rate limit, and under-replicated keys.

In a status report, `copies` is the cluster's target, `copies_found[n]` is the number of chunks with n reachable copies,
and `under_chunks` is the number of under-replicated chunks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import chain, islice
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client import NodeStatus, PeerStatus, Repair
from dfs_core.problems.advice import ARROW
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.text_parsers import decode_message
from dfs_tui.cluster.trends import CounterId
from dfs_tui.files.key_row import KeyRow
from dfs_tui.nodes.state import GONE, NodeRow, NodeState, count_writable, node_rows
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


_BAR_SHORT = 8  # for 80-column screens, where the progress is a single line
_COPIES_WIDTH = 10  # of the label of a bar in the histogram
_TREND_WIDTH = 3  # the space before a bar's count, and the arrow after it
_UNFINISHED_MAX = 0.999  # a progress bar must not look full while something is left
LIMIT_MIN, LIMIT_MAX = 1 << 20, 1 << 30  # range of the menu's Slower and Faster; a command can set other limits


def histogram(
    report: NodeStatus, glyphs: Glyphs, quiet: Tone, trend: Callable[[CounterId], int], width: int
) -> list[Cell]:
    """Return a bar for each number of copies that any chunk has. Empty if the leader has not counted the chunks yet.

    The tone `quiet`, if given, replaces the colours. `trend` returns the direction in which a counter last changed.
    """
    chunks_by_copies = _chunks_by_copies(report)
    total = sum(chunks_by_copies.values())
    count_width = len(fmt.plural(total, "chunk"))
    bar_width = max(width - _COPIES_WIDTH - count_width - _TREND_WIDTH, _BAR_SHORT)
    lines: list[Cell] = []
    for copies, chunks in chunks_by_copies.items():
        if not chunks:
            continue
        label = "no copy" if copies == 0 else fmt.plural(copies, "copy", "copies")
        (filled, _), (rest, _) = charts.bar(chunks / total, bar_width, glyphs)
        bar: Cell = ((filled, quiet or _copies_tone(report, copies)), (rest, "faint"))
        count: Span = (fmt.plural(chunks, "chunk").rjust(count_width), quiet)
        arrow: Span = (f" {glyphs.trend(trend(('copies', copies)))}", "accent")
        lines.append(((label.ljust(_COPIES_WIDTH), "dim"), *bar, (" ", ""), count, arrow))
    return lines


def _chunks_by_copies(report: NodeStatus) -> dict[int, int]:
    """Return how many chunks have each number of copies, most copies first. Surplus copies are not told apart."""
    target = report.copies
    chunks_by_copies = {target: sum(report.copies_found[target:])}
    below_target = report.copies_found[:target]
    for copies in reversed(range(len(below_target))):
        chunks_by_copies[copies] = below_target[copies]
    return chunks_by_copies


def _copies_tone(report: NodeStatus, copies: int) -> Tone:
    if copies == report.copies or not report.under_chunks:  # some folders may have a lower target than the default
        return "good"
    return "bad" if copies <= 1 else "warn"


def repair_summary(report: NodeStatus, glyphs: Glyphs) -> Cell:
    """Return the number of under-replicated chunks and the repair progress in one line, or an empty cell if there are
    none.
    """
    if not report.under_chunks and not report.repair.left:
        return ()
    label = cell(f"{glyphs.attention} {fmt.plural(report.under_chunks, 'chunk')} under-replicated", "warn")
    if not report.repair.left:
        return label
    if not report.under_chunks:  # as after a node was added
        label = cell(f"{glyphs.repair} moving copies", "accent")
    bar = _progress_bar(report.repair, _BAR_SHORT, glyphs)
    return (*label, ("  ", ""), *bar, (f"  {_progress_text(report)}", ""))


def _progress_bar(repair: Repair, width: int, glyphs: Glyphs) -> Cell:
    total = max(repair.total, repair.left)
    return charts.bar(min((total - repair.left) / total, _UNFINISHED_MAX), width, glyphs)


def surplus_lines(report: NodeStatus) -> list[Cell]:
    """Return the number of surplus copies, why they still exist and the advice, or an empty list if there are none."""
    if not report.surplus_copies:
        return []
    count = fmt.plural(report.surplus_copies, "surplus copy", "surplus copies")
    wait = decode_message(fmt.printable(report.surplus_wait))
    advice = f"\n{ARROW.lstrip()}{wait.advice}" if wait.advice else ""
    why = (wait.problem + advice).replace(", ", ",\n")  # one clause on each line
    return [cell(count, "warn"), *(cell(line, "dim") for line in why.splitlines())]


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
    if report.absent_chunks:
        return f"{files} {have} no copy on a working disk"
    return "all files are readable"


def is_unreadable(report: NodeStatus) -> bool:
    """Return whether some data is known to be unreadable.

    Copies on a failed disk are not counted, but a running node still reads them where it can, as on a read-only disk.
    """
    if report.lost_chunks:
        return True
    running = [peer for peer in report.peers if peer.liveness in ("self", "up")]
    return bool(report.absent_chunks) and not any(_has_failed_disk(peer) for peer in running)


def _has_failed_disk(peer: PeerStatus) -> bool:
    return peer.storage == "failed" or any(disk.state == "failed" for disk in peer.disks)


def repair_progress(report: NodeStatus, glyphs: Glyphs) -> Cell:
    """Return a line with the progress of the repair, or an empty cell if there is nothing to repair."""
    repair = report.repair
    if not repair.left:
        return ()
    total = max(repair.total, repair.left)
    bar = _progress_bar(repair, 2 * _BAR_SHORT, glyphs)
    share = fmt.percent(total - repair.left, total)
    has_begun = repair.left < total
    is_copying = repair.rate > 0 or (has_begun and not repair.waits_for)
    name = "copying" if is_copying else "to copy"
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
    """Return the lines of the box Repair, the most important first. `weak` counts under-replicated files."""
    report = view_model.view.reference
    if report is None:
        return []
    lines = [weak.state(view_model)]
    if not report.copies_found:  # the leader has not counted the chunks yet
        return lines
    if summary := repair_summary(report, view_model.glyphs):
        lines += [summary, *outlook(view_model)]
    quiet: Tone = "" if view_model.view.leader else "dim"  # without a leader, the counts are old
    lines += histogram(report, view_model.glyphs, quiet, view_model.direction, width)
    lines += surplus_lines(report)
    return lines


def next_limit(limit: int, step: int, rate: float) -> int:
    """Return the next lower (`step` -1) or higher (`step` 1) repair rate limit.

    Limits are powers of two. After the highest comes 0, which means no limit. Stepping down from 0 picks a limit below
    the current repair `rate`, because a higher one would have no effect.
    """
    preset_count = (LIMIT_MAX // LIMIT_MIN).bit_length()
    presets = [LIMIT_MIN << doublings for doublings in range(preset_count)]  # from LIMIT_MIN up to LIMIT_MAX
    is_limited = limit > 0
    if step > 0:
        if not is_limited:
            return 0
        return min((preset for preset in presets if preset > limit), default=0)
    if is_limited:
        return max((preset for preset in presets if preset < limit), default=limit)
    if rate > 0:
        return max((preset for preset in presets if preset < rate), default=LIMIT_MIN)
    return LIMIT_MAX


def format_limit(limit: int) -> str:
    """Format a repair rate limit, such as "80.0 MiB/s per node", or "none" for 0."""
    return f"{fmt.rate(limit)} per node" if limit else "none"


def lacks_nodes(view_model: ViewModel) -> bool:
    """Return whether copies are missing that the nodes which are still up cannot hold."""
    newest = view_model.view.freshest
    rows = node_rows(view_model.view)
    if newest is None or not any(row.state in GONE for row in rows):
        return False
    return bool(newest.report.under_chunks) and count_writable(rows) < newest.report.copies


def _lacks_majority(report: NodeStatus) -> bool:
    reached = sum(peer.voter and peer.liveness in ("self", "up") for peer in report.peers)
    return not report.leader and bool(report.voters) and 2 * reached <= len(report.voters)


def outlook(view_model: ViewModel, *, unlimited: bool = True) -> list[Cell]:
    """Return the note below the repair progress.

    If too few nodes are up to hold the missing copies, it says so and suggests a fix. Otherwise it shows the repair
    limit. If none is set, it says "unlimited" while there is something to repair, unless `unlimited` is false.
    """
    view = view_model.view
    newest = view.freshest
    if newest is None:
        return []
    report = newest.report
    absent = [row for row in node_rows(view) if row.state in GONE]
    if not view.can_store:  # without a leader, only a node that votes can help
        absent = [row for row in absent if row.voter]
    if absent and (lacks_nodes(view_model) or _lacks_majority(report)):
        return _advice_on_absent_nodes(view_model, absent)
    has_work = report.under_chunks or report.repair.left
    if view.repair_limit > 0 or (unlimited and has_work):
        return limit_line(view.repair_limit, changeable=view_model.changeable)
    return []


def _advice_on_absent_nodes(view_model: ViewModel, absent: Sequence[NodeRow]) -> list[Cell]:
    if not any(row.has_ended for row in absent) or any(row.state is NodeState.TOO_OLD for row in absent):
        return []  # the problem of the nodes that are locked or too old has the advice
    can_store = view_model.view.can_store
    if all(row.local for row in absent) and view_model.start_phrase:
        advice = view_model.start_phrase
    elif len(absent) > 1 and can_store:
        advice = "start one"
    else:
        advice = f"start {absent[0].name}"
    if not can_store:  # no node can join without a majority
        return [cell(f"To store files again: {fmt.printable(advice)}", "warn")]
    add_phrase = view_model.key_phrase("add", "adds one") if view_model.changeable else ""
    advice += f", {add_phrase}" if add_phrase else " or add one"
    return [cell(f"Too few nodes for more copies: {fmt.printable(advice)}", "warn")]


def limit_line(limit: int, *, changeable: bool) -> list[Cell]:
    """Return a line with the repair limit and how to change it, or an empty list if the limit is unknown."""
    if limit < 0:
        return []
    hint: Cell = (("  :repair 80M", "accent"), (" limits it", "dim")) if changeable else ()
    return [(("repair speed ", "dim"), (f"up to {format_limit(limit)}" if limit else "unlimited", ""), *hint)]


SHOWN_MAX = 200  # rows in the list of under-replicated files


class _KeyGroup(NamedTuple):
    """The keys in one part of the key table that have the same number of copies, and too few."""

    copies: int  # negative if the copies have not been counted
    part: range  # positions in the table; all these keys have the same target
    keys: int  # how many keys are in the group


class UnderReplicatedKeys:
    """Finds the under-replicated keys with the fewest copies.

    `count` is the number of all under-replicated keys, of which `unreadable` have no copy. `uncounted` is the number of
    keys whose copies are not known.
    """

    def __init__(self) -> None:
        self.count = self.unreadable = self.uncounted = 0
        self._rows: list[str] = []
        self._computed_from: tuple[object, ...] = ()  # the rows and counts stay valid until this changes

    def rows(self, view_model: ViewModel) -> list[str]:
        """Return up to `SHOWN_MAX` under-replicated keys, fewest copies first, and update the counts."""
        inputs = (view_model.keys, view_model.keys.changes, view_model.wanted)
        if inputs != self._computed_from:
            self._computed_from = inputs
            self._compute(view_model)
        return self._rows

    def _compute(self, view_model: ViewModel) -> None:
        table = view_model.keys.entries
        targets = view_model.wanted
        groups: list[_KeyGroup] = []
        for part, target in targets.parts(table, range(len(table)), targets.borders(table)):
            for copies, keys in targets.lacking(table, part, target).items():
                groups.append(_KeyGroup(copies, part, keys))
        counted = [group for group in groups if group.copies >= 0]
        self.count = sum(group.keys for group in counted)
        self.unreadable = sum(group.keys for group in counted if group.copies == 0)
        self.uncounted = sum(group.keys for group in groups if group.copies < 0)

        def positions_in(group: _KeyGroup) -> Iterable[int]:
            # An inline file is stored in the catalog. Only full nodes hold it, so it needs at most `inline_max` copies.
            has_enough_inline = group.copies >= targets.inline_max
            return table.with_copies(range(group.copies, group.copies + 1), group.part, skip_inline=has_enough_inline)

        counted.sort(key=lambda group: (group.copies, group.part.start))
        positions = chain.from_iterable(map(positions_in, counted))  # lazy, because there may be millions
        self._rows = [table.name(position) for position in islice(positions, SHOWN_MAX)]

    def _is_incomplete(self, view_model: ViewModel) -> bool:
        """Return whether more keys than `count` may turn out to be under-replicated."""
        return bool(self.uncounted or view_model.keys.loading)

    def state(self, view_model: ViewModel) -> Cell:
        """Return one sentence that says whether the current files have their copies."""
        self.rows(view_model)  # updates the counts
        if self.count:
            files = fmt.plural(self.count, "file lacks", "files lack")
            at_least = "At least " if self._is_incomplete(view_model) else ""
            return cell(f"{view_model.glyphs.attention} {at_least}{files} copies.", "warn")
        if self._is_incomplete(view_model):
            return cell("Counting the copies ...", "dim")
        targets = view_model.wanted
        targets_differ = targets.chosen or targets.inline_max < targets.usual
        amount = "enough" if targets_differ else str(targets.usual)
        report = view_model.view.reference
        if report is not None and report.under_chunks:
            return cell(f"Every current file has {amount} copies. Old versions and deleted files may have fewer.")
        return cell(f"Every file has {amount} copies.", "dim" if view_model.age_note else "good")

    def summary(self, view_model: ViewModel) -> str:
        """Return how many files have too few copies, and whether the list shows only some of them."""
        if not self.count:
            return ""
        files = fmt.plural(self.count, "file")
        if self._is_incomplete(view_model):
            files = f"at least {files}"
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
