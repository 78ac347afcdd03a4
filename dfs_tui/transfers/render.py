"""Render transfers: table rows, the summary line, the details dialog, and the dock (a short list below other views).

The functions turn a `TransferRow` (`state.py`) into cells, and have no side effects. A cell is a tuple of (text, tone)
spans, so () is an empty line. A row maps column names to cells (`widgets/cells.py`). A cell under ">name" runs from
that column to the end of the row, and one under "=name" is not drawn, but used for filtering and sorting.

Most rows stand for a job, and `job.source` then names the program that runs it. A row with `is_source` stands for a
*source*: a program without jobs, such as the S3 gateway, of which only the rate and the last file are known.

Bars and percentages measure *work*: bytes, plus an allowance for each file (`TransferRow.total_work`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from dfs_core.client.progress.job_progress import amount_text, has_many_files, job_name
from dfs_core.natural_order import sorted_naturally
from dfs_core.util.rate_estimator import SETTLED_S, format_file_rate
from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.shared_value_types import Direction, TransferState
from dfs_tui.transfers.state import Summary, TransferRow, done_word, in_order, may_have_stored_more, summarise
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import (
    EMPTY_CELL,
    GAP,
    Cell,
    Column,
    Glyphs,
    Row,
    SizedColumn,
    Span,
    Tone,
    cell,
    clip_cell,
    fit,
    text_of,
)

if TYPE_CHECKING:
    from dfs_core.encoding.job_messages import JobProblem
    from dfs_tui.app.view_model import ViewModel


BAR_CELLS = 12
PROGRESS_CELLS = BAR_CELLS + 5  # the bar, a space and the percentage
RATE_CELLS = 10
ALMOST_FULL = 0.999  # the bar of an unfinished transfer stops here, so that it never looks complete
ALMOST_ALL = 0.99  # likewise for the percentage of the summary
SQUEEZED_CELLS_MIN = 4  # a name or a bar keeps this width, however little room there is
MANY_FILES = 100_000  # from this count on, DONE / SIZE has no room for the word "files"
NODE_CELLS = 12  # a longer name of a node would displace that of the transfer
DURATION_SHOWN_MIN_S = 1.0  # a transfer that fails sooner than this is shown without a duration
TRANSFER_COLUMNS = (
    Column("name", "NAME", 24, flex=3),
    Column("what", "WHAT", 10, priority=6),  # dropped first: the arrow before the name shows the direction too
    Column("progress", "PROGRESS", PROGRESS_CELLS),
    Column("size", "DONE / SIZE", 22, align="right", priority=3),
    Column("rate", "RATE", RATE_CELLS, align="right", priority=2),
    Column("left", "TIME LEFT", 12, align="right", priority=1),
    Column("place", "FROM / TO", 16, flex=2, priority=5),
)
# The headings for a table that is too narrow for DONE / SIZE. RATE and TIME LEFT then form one left-aligned column.
INLINE_HEADINGS = {"rate": "DETAILS".ljust(RATE_CELLS), "left": ""}
# The filter that each word after `:transfers` stands for. Each row has one of these texts in a hidden cell.
STATE_FILTERS = {"all": "", **{word: f"is:{word}" for word in ("active", "queued", "done", "failed")}}


def transfer_cells(
    transfer: TransferRow, now: float, glyphs: Glyphs, *, name_width: int = 0, names: Mapping[str, str] | None = None
) -> Row:
    """Return the cells of one row of the transfer list.

    `now` is monotonic time, and `names` maps node ids to names. Widths are in terminal cells; 0 means unlimited.
    """
    node = _node_name(transfer, names or {})
    common_cells: Row = {
        "name": _name_cell(transfer, node, name_width, glyphs),
        "what": cell("sync" if transfer.job.syncs else transfer.direction, "dim"),
        "=state": cell(STATE_FILTERS[_state_group(transfer)]),
        "=name": cell(fmt.printable(transfer.name)),
        "=node": cell(node),
        "=size": cell(fmt.size(max(transfer.size_bytes, 0))),
    }
    if transfer.is_source:
        return {**common_cells, ">progress": _source_status(transfer, now)}
    if transfer.ended:
        return {**common_cells, **_outcome_cells(transfer, glyphs)}
    return {
        **common_cells,
        "progress": _progress(transfer, glyphs),
        "size": cell(_done_of_size(transfer), "dim"),
        "rate": cell(_rate(transfer, now)),
        "left": time_left(transfer, now, glyphs),
        "place": cell(_place(transfer), "dim"),
    }


def _name_cell(transfer: TransferRow, node: str, width: int, glyphs: Glyphs) -> Cell:
    """Return an arrow for the direction, the transfer's name, and its node. A `width` of 0 means unlimited."""
    arrows = {Direction.STORE: glyphs.store, Direction.RETRIEVE: glyphs.retrieve, Direction.REPAIR: glyphs.repair}
    arrow = f"{arrows.get(transfer.direction, glyphs.both_ways)} "
    name = fmt.printable(transfer.name)
    via = f" via {fmt.clip_middle(node, NODE_CELLS, glyphs.ellipsis)}" if node else ""
    if width:
        name, via = _shorten(name, via, width - len(arrow), glyphs, is_source=transfer.is_source)
    return cell(arrow, "dim" if transfer.ended else "accent") + cell(name) + cell(via, "dim")


def _shorten(name: str, via: str, width: int, glyphs: Glyphs, *, is_source: bool) -> tuple[str, str]:
    """Return `name` and `via`, shortened to share `width`. A source first loses its address, and then its node."""
    if is_source and len(name + via) > width:
        name = name.partition(" at ")[0]  # "S3 at 192.168.1.10:9000" becomes "S3": a clipped address is useless
    if is_source and len(name + via) > width:
        via = ""
    name_width = max(width - len(via), SQUEEZED_CELLS_MIN)
    return fmt.clip_middle(name, name_width, glyphs.ellipsis), via


def with_amount_inline(transfer: TransferRow, row: Row) -> Row:
    """Return `row` for a table with INLINE_HEADINGS.

    The progress is followed by the rate and the time left if the transfer is active, and otherwise by its size.
    """
    if ">progress" in row:  # that cell takes the rest of the row already
        return row
    if transfer.state is TransferState.ACTIVE:
        separator = " " * GAP if text_of(row["rate"]) else ""
        is_duration = text_of(row["left"])[:1].isdigit()  # and not a status such as "stalled"
        suffix = " left" if is_duration else ""
        details = (*row["rate"], (separator, ""), *row["left"], (suffix, "dim"))
    else:
        details = row["size"]
    padding = " " * (PROGRESS_CELLS + GAP - len(text_of(row["progress"])))
    return {**row, ">progress": (*row["progress"], (padding, ""), *details)}


def _has_known_size(transfer: TransferRow) -> bool:
    return transfer.size_bytes >= 0


def _node_name(transfer: TransferRow, names: Mapping[str, str]) -> str:
    """Return the name of the node that another program's transfer goes through, or "" for an own one."""
    node = transfer.job.node
    return fmt.printable(names.get(node, fmt.short_id(node))) if node else ""


def _source_status(source: TransferRow, now: float) -> Cell:
    rate = _source_rate(source, now).ljust(PROGRESS_CELLS + GAP)
    return (rate, "dim" if source.ended else "accent"), ("last ", "dim"), (fmt.printable(source.job.current), "")


def _source_rate(source: TransferRow, now: float) -> str:
    return f"idle for {fmt.age(now - source.ended_at)}" if source.ended else fmt.rate(source.rate.per_s)


def failure_line(transfer: TransferRow) -> str:
    """Return the line for the log about another program's job that has failed or stopped."""
    kind = "upload" if transfer.direction is Direction.STORE else "download"
    if transfer.job.syncs:
        kind = "sync"
    reason = transfer.text or "its program has gone"
    return f"{kind} of {transfer.name} {transfer.state} ({transfer.job.source}): {reason}"


def _place(transfer: TransferRow) -> str:
    """Return the text for FROM / TO: the local path if this dashboard runs the job, and otherwise the job's program."""
    return fmt.printable(transfer.place if transfer.own else transfer.job.source)


def _state_group(transfer: TransferRow) -> str:
    if transfer.ended:
        return "failed" if transfer.is_incomplete else "done"
    return "queued" if transfer.state is TransferState.QUEUED else "active"


def _progress(transfer: TransferRow, glyphs: Glyphs) -> Cell:
    if transfer.state is TransferState.QUEUED:
        is_being_scanned = transfer.own and not _has_known_size(transfer)
        return cell(f"{glyphs.queued} {'reading' if is_being_scanned else 'queued'}", "dim")
    if transfer.state is TransferState.PAUSED:
        return cell(f"{glyphs.stopped} paused {percent_done(transfer)}", "warn")
    if not _has_known_size(transfer):
        return cell(fmt.size(transfer.done_bytes), "accent")
    share = transfer.work_done / transfer.total_work if transfer.total_work else 0.0
    return (*_bar(transfer, min(share, ALMOST_FULL), glyphs), (f" {percent_done(transfer):>4}", ""))


def percent_done(transfer: TransferRow) -> str:
    """Return the progress of an unfinished transfer, such as "51%", or "" if its size is unknown."""
    return fmt.percent(transfer.work_done, transfer.total_work)


def _bar(transfer: TransferRow, share: float, glyphs: Glyphs) -> Cell:
    """Return the progress bar. For an upload it has three layers: fully replicated, durable and sent bytes."""
    if transfer.direction is not Direction.STORE or not transfer.size_bytes:
        return charts.bar(share, BAR_CELLS, glyphs)
    sent_bytes = max(transfer.done_bytes, 1)  # `share` of the bar stands for these
    shares: list[tuple[float, str, Tone]] = [
        (share * transfer.copied_bytes / sent_bytes, glyphs.full, "good"),
        (share * transfer.durable_bytes / sent_bytes, glyphs.durable, "accent"),
        (share, glyphs.sent, "dim"),
    ]
    return charts.stacked_bar(shares, BAR_CELLS, glyphs)


def _done_of_size(transfer: TransferRow) -> str:
    amount = amount_text(transfer.job)
    if has_many_files(transfer.job):
        return amount if transfer.files < MANY_FILES else amount.removesuffix(" files")
    if not _has_known_size(transfer) and not transfer.ended:
        return "?"
    if transfer.state is TransferState.QUEUED:
        return fmt.size(transfer.size_bytes)
    return amount


def _rate(transfer: TransferRow, now: float) -> str:
    return fmt.rate(transfer.rate.per_s) if transfer.is_moving(now) and transfer.done_bytes else ""


def file_rate(transfer: TransferRow, now: float) -> str:
    """Return a text such as "190 files/s", or "" if the transfer does not finish at least one file per second."""
    is_shown = has_many_files(transfer.job) and transfer.is_moving(now)
    return format_file_rate(transfer.job_progress.file_rate.per_s) if is_shown else ""


def activity_line(transfer: TransferRow, now: float, glyphs: Glyphs, width: int) -> Cell:
    """Return the files per second and the current file of a running transfer of several files, or else ()."""
    if transfer.state is not TransferState.ACTIVE or not has_many_files(transfer.job) or not transfer.job.current:
        return ()
    rate = file_rate(transfer, now)
    label = f"{rate} {glyphs.dot} now " if rate else "now "
    current_file = fmt.clip_middle(fmt.printable(transfer.job.current), width - len(label), glyphs.ellipsis)
    return (label, "dim"), (current_file, "")


def time_left(transfer: TransferRow, now: float, glyphs: Glyphs) -> Cell:
    """Return the TIME LEFT cell: the estimated time, or a status such as "stalled".

    Once all bytes are transferred, an upload shows "confirming" and a download shows "checking".
    """
    if transfer.state in (TransferState.QUEUED, TransferState.PAUSED):
        return ()
    if transfer.job_progress.is_confirming and _has_known_size(transfer):
        return cell("confirming" if transfer.direction is Direction.STORE else "checking", "accent")
    stalled_s = transfer.work_rate.stalled_s(now)
    if stalled_s is not None:
        return cell(f"stalled {fmt.age(stalled_s)}", "warn")
    remaining_s = transfer.job_progress.remaining_s(now) if _has_known_size(transfer) else None
    if remaining_s is not None:
        return cell(fmt.duration(remaining_s))
    is_estimate_due = now - transfer.begun_at >= SETTLED_S
    return cell(glyphs.dash, "dim") if is_estimate_due else ()


def _outcome_cells(transfer: TransferRow, glyphs: Glyphs) -> Row:
    """Return the cells of a finished transfer. The reason for a failure or a skip takes the rest of the row."""
    if transfer.state is TransferState.FAILED:
        return {">progress": _failure_cell(transfer, glyphs)}
    if transfer.state is TransferState.SKIPPED and transfer.job.problems:
        why = fmt.printable(transfer.job.problems[0].why)
        return {">progress": cell(f"{glyphs.attention} skipped: {why}", "warn")}
    if transfer.state is TransferState.SKIPPED:
        cells = {"progress": cell(f"{glyphs.done} skipped", "good"), "size": cell("it exists", "dim")}
    elif transfer.state is TransferState.DONE:
        cells = _done_cells(transfer, glyphs)
    else:
        cells = _interrupted_cells(transfer, glyphs)
    return {**cells, "place": cell(_place(transfer), "dim")}


def _failure_cell(transfer: TransferRow, glyphs: Glyphs) -> Cell:
    elapsed_s = transfer.ended_at - transfer.begun_at
    after = f" after {fmt.duration(elapsed_s)}" if elapsed_s >= DURATION_SHOWN_MIN_S else ""
    return cell(f"{glyphs.down} failed{after}: ", "bad") + cell(fmt.printable(transfer.text), "bad")


def _done_cells(transfer: TransferRow, glyphs: Glyphs) -> dict[str, Cell]:
    if transfer.job.files_skipped:
        outcome = cell(f"{glyphs.attention} {fmt.count(transfer.job.files_skipped)} skipped", "warn")
    else:
        outcome = cell(f"{glyphs.done} {done_word(transfer.job)}", "good")
    mean_rate = fmt.rate(transfer.mean_per_s) if transfer.mean_per_s else ""
    return {"progress": outcome, "size": cell(_total_size(transfer)), "rate": cell(mean_rate)}


def _interrupted_cells(transfer: TransferRow, glyphs: Glyphs) -> dict[str, Cell]:
    """Return the cells of a transfer that was cancelled or has stopped."""
    is_progress_known = transfer.done_bytes > 0 or transfer.state is TransferState.CANCELLED
    percent = percent_done(transfer) if is_progress_known else ""
    return {
        "progress": cell(f"{glyphs.stopped} {transfer.state} {percent}", "warn"),
        "size": cell(_done_of_size(transfer) if is_progress_known else _total_size(transfer), "dim"),
    }


def _total_size(transfer: TransferRow) -> str:
    size = fmt.size(transfer.size_bytes) if _has_known_size(transfer) else "?"
    return f"{fmt.plural(transfer.files, 'file')}, {size}" if transfer.files > 1 else size


def counts(summary: Summary) -> list[str]:
    """Return phrases such as "2 active" for the numbers of active, paused and queued transfers, omitting zeros."""
    named = ((summary.active, "active"), (summary.paused, "paused"), (summary.queued, "queued"))
    return [f"{count} {word}" for count, word in named if count]


def remaining_phrases(summary: Summary) -> list[str]:
    """Return phrases for the bytes left to transfer and, if it can be estimated, the remaining time."""
    phrases = []
    if summary.share is not None:
        phrases.append(f"{fmt.size(summary.left_bytes)} left")
    if summary.remaining_s is not None:
        phrases.append(f"ETA {fmt.duration(summary.remaining_s)}")
    return phrases


def summary_line(summary: Summary, glyphs: Glyphs, width: int) -> Cell:
    """Return one line with the combined progress of all unfinished transfers, or an empty cell if there are none.

    The name of the view that lists them is appended if it fits into `width`.
    """
    if not summary.under_way:
        return ()
    phrases = counts(summary)
    if summary.active:
        phrases.append(fmt.rate(summary.store_rate + summary.retrieve_rate))
    phrases += remaining_phrases(summary)
    text = "  " + f" {glyphs.dot} ".join(phrases)
    line = cell(text)
    if summary.share is not None:
        bar_width = min(BAR_CELLS, max(width - len(text), SQUEEZED_CELLS_MIN))
        bar = charts.bar(min(summary.share, ALMOST_FULL), bar_width, glyphs)
        percent = int(min(summary.share, ALMOST_ALL) * 100)
        line = bar + cell(f" {percent:>3}%", "strong") + line
    view_hint = "   5 Transfers"  # the key that opens the view, and its name
    if len(text_of(line)) + len(view_hint) < width:
        line += cell(view_hint, "dim")
    return line


def transfer_lines(
    transfer: TransferRow,
    now: float,
    glyphs: Glyphs,
    names: Mapping[str, str],
    width: int,
    problems_max: int | None = None,
) -> list[Cell]:
    """Return the lines of the details dialog for a transfer. `now` is monotonic time."""
    job = transfer.job
    lines = [_field("what", f"{'sync' if job.syncs else transfer.direction} {fmt.printable(transfer.name)}")]
    if job.source:
        lines.append(_field("by", fmt.printable(job.source)))
    if node := _node_name(transfer, names):
        lines.append(_field("via", node))
    if transfer.is_source:
        return [*lines, _field("rate", _source_rate(transfer, now)), _field("last file", fmt.printable(job.current))]
    lists_files = has_many_files(job) or job.files_skipped > 0
    if lists_files:
        lines.append(_field("files", _file_counts(transfer)))
        if job.current and transfer.state is TransferState.ACTIVE:
            lines.append(_field("now", fmt.printable(job.current)))
    if transfer.place:
        label = {Direction.RETRIEVE: "to", Direction.BOTH: "with"}.get(transfer.direction, "from")
        lines.append(_field(label, fmt.printable(transfer.place)))
    tone: Tone = "bad" if transfer.state is TransferState.FAILED else ""
    lines.append(_field("state", transfer.state, tone))
    lines += _size_fields(transfer)
    lines += _time_fields(transfer, now, glyphs)
    chunks_by_node = transfer.node_progress.chunks_by_node
    if transfer.direction is Direction.STORE and chunks_by_node:
        holders = sorted_naturally(names.get(node, fmt.short_id(node)) for node in chunks_by_node)
        remark = " (the last reported file)" if transfer.files > 1 else ""
        lines.append(_field("sent to", fmt.printable(", ".join(holders)) + remark))
    text_width = max(width, 20)
    if transfer.text:
        lines.append(EMPTY_CELL)
        lines += [cell(line, tone) for line in fmt.wrap(fmt.printable(transfer.text), text_width)]
    if lists_files:
        lines += _problem_lines(transfer, text_width, problems_max)
    return lines


def _problem_lines(transfer: TransferRow, width: int, problems_max: int | None) -> list[Cell]:
    """Return the detail lines that name the first failed and skipped files, after an empty line."""
    job = transfer.job
    listed = job.problems[:problems_max]
    if not listed:
        return []
    lines = [EMPTY_CELL]
    for problem in listed:
        text = f"{'skipped' if problem.skipped else 'failed'} {problem_text(problem)}"
        lines += [cell(line, "warn") for line in fmt.wrap(text, width)]
    unlisted = job.files_failed + job.files_skipped - len(listed)
    if unlisted > 0:
        lines.append(cell(f"and {fmt.count(unlisted)} more", "dim"))
    return lines


def problem_text(problem: JobProblem) -> str:
    """Return the name and the reason of `problem`. A reason that has the file's path does not need the name."""
    names_file = f"/{problem.name}: " in f"/{problem.why}"  # the slashes make it match only a whole name
    return problem.why if names_file else f"{problem.name}: {problem.why}"


def _file_counts(transfer: TransferRow) -> str:
    """Return what has become of each file of a job, as in "8 of 12 (3 unchanged), 1 failed, 3 not reached"."""
    job = transfer.job
    text = fmt.count(job.files_done)
    if job.files >= 0:
        text += f" of {fmt.count(job.files)}"
    if job.files_unchanged:
        text += f" ({fmt.count(job.files_unchanged)} unchanged)"
    if job.files_failed > 0:
        text += f", {fmt.count(job.files_failed)} failed"
    files_left = job.files - job.files_done - job.files_failed
    if transfer.ended and files_left > 0:
        if transfer.state is TransferState.STOPPED or may_have_stored_more(job):
            text = f"at least {text}"  # the outcome of the other files is unknown
        else:
            text += f", {fmt.count(files_left)} not reached"
    if job.files_skipped > 0:
        text += f", {fmt.count(job.files_skipped)} skipped"
    return text


def _size_fields(transfer: TransferRow) -> list[Cell]:
    """Return the detail lines for the bytes transferred and, for a running upload, the durable and replicated bytes."""
    size = fmt.size(transfer.size_bytes) if _has_known_size(transfer) else "an unknown length"
    if transfer.state is TransferState.DONE or transfer.state is TransferState.QUEUED:
        return [_field("size", size)]
    lines = [_field("done", f"{fmt.size(transfer.done_bytes)} of {size}")]
    is_active_upload = transfer.direction is Direction.STORE and transfer.state is TransferState.ACTIVE
    # Only the node that an upload goes through knows its replication, and the dashboard may be connected to another.
    is_replication_known = transfer.own or bool(transfer.node_progress.chunks_by_node)
    if is_active_upload and is_replication_known:
        lines.append(_field("safe", f"{fmt.size(transfer.durable_bytes)}, on enough nodes"))
        lines.append(_field("complete", f"{fmt.size(transfer.copied_bytes)}, with all copies"))
    return lines


def _time_fields(transfer: TransferRow, now: float, glyphs: Glyphs) -> list[Cell]:
    if transfer.state in (TransferState.QUEUED, TransferState.PAUSED):
        return []
    elapsed = fmt.duration((transfer.ended_at or now) - transfer.begun_at)
    if transfer.ended:
        mean = f", {fmt.rate(transfer.mean_per_s)} on average" if transfer.mean_per_s else ""
        return [_field("took", elapsed + mean)]
    rate = fmt.rate(transfer.rate.per_s) if transfer.done_bytes else glyphs.dash
    return [
        _field("elapsed", elapsed),
        _field("rate", ", ".join(filter(None, (rate, file_rate(transfer, now))))),
        _field("time left", text_of(time_left(transfer, now, glyphs))),
    ]


def _field(name: str, value: str, tone: Tone = "") -> Cell:
    return ((f"{name:<12}", "dim"), (value, tone))


DOCK_ROWS = 3  # the dock's height is fixed, so that the view above does not jump
DOCK_MARGIN = " "  # on either side of a line
ACTIVITY_INDENT = "   "  # the line below a row starts under the name, after the margin and the arrow


def dock_lines(
    transfers: Sequence[TransferRow], now: float, glyphs: Glyphs, width: int, names: Mapping[str, str] | None = None
) -> list[Cell]:
    """Return the lines of the transfer dock: a summary and DOCK_ROWS rows, or [] if all transfers have finished.

    `names` maps node ids to names.
    """
    summary = summary_line(summarise(transfers, now), glyphs, width)
    if not summary:
        return []
    shown = [transfer for transfer in in_order(transfers) if not transfer.ended][:DOCK_ROWS]
    columns = fit(TRANSFER_COLUMNS, width - 2 * len(DOCK_MARGIN))
    activity_width = width - len(ACTIVITY_INDENT) - len(DOCK_MARGIN)
    name_width = next(each.width for each in columns if each.column.name == "name")
    lines = [cell(DOCK_MARGIN) + summary]
    spare_lines = DOCK_ROWS - len(shown)
    for transfer in shown:
        row = transfer_cells(transfer, now, glyphs, name_width=name_width, names=names)
        lines.append(cell(DOCK_MARGIN) + _join_cells(row, columns, glyphs.ellipsis))
        if spare_lines and (activity := activity_line(transfer, now, glyphs, activity_width)):
            lines.append(cell(ACTIVITY_INDENT) + activity)
            spare_lines -= 1
    return lines + [EMPTY_CELL] * spare_lines


def _join_cells(row: Row, columns: Sequence[SizedColumn], ellipsis: str) -> Cell:
    """Join the cells of a row into one line, each clipped and padded to the width of its column."""
    spans: list[Span] = []
    for each in columns:
        if spanning := row.get(f">{each.column.name}"):
            return (*spans, *spanning)
        clipped, length = clip_cell(row.get(each.column.name, EMPTY_CELL), each.width, ellipsis)
        fill: Span = (" " * (each.width - length), "")
        spans += [fill, *clipped] if each.column.align == "right" else [*clipped, fill]
        spans.append((" " * GAP, ""))
    return tuple(spans[:-1])


def unseen_note(view_model: ViewModel) -> list[str]:
    """Return a phrase that names the nodes whose transfers are missing from the list, if there are any."""
    unseen = view_model.client_traffic.unseen_nodes(view_model.view)
    node_list = job_name(unseen)  # as in "attic, cellar and 3 more"
    return [f"not shown: transfers via {fmt.printable(node_list)}"] if unseen else []


def nothing_running(view_model: ViewModel) -> Cell:
    return cell("No transfer is reported." if unseen_note(view_model) else "No transfer is running.", "dim")


def transfers_empty(view_model: ViewModel) -> list[Cell]:
    """Return the lines to show instead of an empty transfer list."""
    return why_empty(view_model, "Transfers") or [nothing_running(view_model)]
