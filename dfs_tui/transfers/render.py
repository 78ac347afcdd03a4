"""Render transfers: table rows, the details dialog, the summary line, and the dock (a short list below other views)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING

from dfs_core.client.progress.job_progress import amount_text, has_many_files, job_name
from dfs_core.natural_order import sorted_naturally
from dfs_core.util.rate_estimator import format_file_rate
from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.shared_value_types import Direction, TransferState
from dfs_tui.files.render import keys_empty
from dfs_tui.transfers.state import Summary, Transfer, done_word, in_order, may_have_stored_more, summarise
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
RATE_CELLS = 10
NODE_CELLS = 12  # a longer name of a node would displace that of the transfer
DURATION_SHOWN_MIN_S = 1.0  # a transfer that fails sooner than this is shown without a duration
TRANSFER_COLUMNS = (
    Column("name", "NAME", 24, flex=3),
    Column("what", "WHAT", 10, priority=6),  # dropped first: the arrow before the name shows the direction too
    Column("progress", "PROGRESS", BAR_CELLS + 5),
    Column("size", "DONE / SIZE", 22, align="right", priority=3),
    Column("rate", "RATE", RATE_CELLS, align="right", priority=2),
    Column("left", "TIME LEFT", 12, align="right", priority=1),
    Column("place", "FROM / TO", 16, flex=2, priority=5),
)
# Without room for DONE / SIZE, these two columns also show sizes. Unlike the rates, those begin at the left.
INLINE_HEADINGS = {"rate": "DETAILS".ljust(RATE_CELLS), "left": ""}
# The filter that each word after `:transfers` stands for. Each row has one of these texts in a hidden cell.
STATE_FILTERS = {"all": "", **{word: f"is:{word}" for word in ("active", "queued", "done", "failed")}}


def transfer_cells(
    transfer: Transfer,
    now: float,
    glyphs: Glyphs,
    *,
    name_width: int = 0,
    names: Mapping[str, str] | None = None,
) -> Row:
    """Return the cells of one row of the transfer list.

    `now` is monotonic time, and `names` maps node ids to names. Widths are in terminal cells; 0 means unlimited.
    """
    sign = {
        Direction.STORE: glyphs.store,
        Direction.RETRIEVE: glyphs.retrieve,
        Direction.REPAIR: glyphs.repair,
    }[transfer.direction]
    node = _node_name(transfer, names or {})
    via = f" via {fmt.clip_middle(node, NODE_CELLS, glyphs.ellipsis)}" if node else ""
    whole = name = fmt.printable(transfer.name)
    if name_width:
        if transfer.is_source and len(name + via) > name_width - 2:  # half an address says nothing
            name = name.partition(" at ")[0]
            via = via if len(name + via) <= name_width - 2 else ""
        name = fmt.clip_middle(name, max(name_width - 2 - len(via), 4), glyphs.ellipsis)
    head: Row = {
        "name": (
            (f"{sign} ", "dim" if transfer.ended else "accent"),
            (name, ""),
            (via, "dim"),
        ),
        "what": cell("sync" if transfer.job.syncs else transfer.direction, "dim"),
        "=state": cell(STATE_FILTERS[_state_group(transfer)]),
        "=name": cell(whole),
        "=node": cell(node),
        "=size": cell(fmt.size(max(transfer.size_bytes, 0))),
    }
    if transfer.is_source:
        return {**head, ">progress": _source_status(transfer, now)}
    if transfer.ended:
        return {**head, **_outcome(transfer, glyphs)}
    return {
        **head,
        "progress": _progress(transfer, glyphs),
        "size": cell(_amount(transfer), "dim"),
        "rate": cell(_rate(transfer, now)),
        "left": time_left(transfer, now, glyphs),
        "place": cell(_place(transfer), "dim"),
    }


def with_amount_inline(transfer: Transfer, row: Row) -> Row:
    """Return `row` for a table with INLINE_HEADINGS. At rest, the amount replaces the rate and the time."""
    if "size" not in row:
        return row
    details = row["size"]
    if transfer.state is TransferState.ACTIVE:
        left = row["left"]
        unit = " left" if text_of(left)[:1].isdigit() else ""
        details = (*row["rate"], (" " * GAP if text_of(row["rate"]) else "", ""), *left, (unit, "dim"))
    gap = " " * (BAR_CELLS + 5 + GAP - len(text_of(row["progress"])))
    return {**row, ">progress": (*row["progress"], (gap, ""), *details)}


def _node_name(transfer: Transfer, names: Mapping[str, str]) -> str:
    """Return the name of the node that another program's transfer goes through, or "" for an own one."""
    node = transfer.job.node
    return fmt.printable(names.get(node, fmt.short_id(node))) if node else ""


def _source_status(source: Transfer, now: float) -> Cell:
    rate = _source_rate(source, now).ljust(BAR_CELLS + 5 + GAP)
    return (rate, "dim" if source.ended else "accent"), ("last ", "dim"), (fmt.printable(source.job.current), "")


def _source_rate(source: Transfer, now: float) -> str:
    return f"idle for {fmt.age(now - source.ended_at)}" if source.ended else fmt.rate(source.rate.per_s)


def failure_line(transfer: Transfer) -> str:
    """Return the line for the log about another program's job that has failed or stopped."""
    kind = "upload" if transfer.direction is Direction.STORE else "download"
    what = f"{'sync' if transfer.job.syncs else kind} of {transfer.name} {transfer.state}"
    return f"{what} ({transfer.job.source}): {transfer.text or 'its program has gone'}"


def _place(transfer: Transfer) -> str:
    """Return the local path of an own job, and the program of any other."""
    return fmt.printable(transfer.place if transfer.own else transfer.job.source)


def _state_group(transfer: Transfer) -> str:
    if transfer.ended:
        return "failed" if transfer.is_incomplete else "done"
    return "queued" if transfer.state is TransferState.QUEUED else "active"


def _progress(transfer: Transfer, glyphs: Glyphs) -> Cell:
    if transfer.state is TransferState.QUEUED:
        return cell(f"{glyphs.queued} {'reading' if transfer.own and transfer.size_bytes < 0 else 'queued'}", "dim")
    if transfer.state is TransferState.PAUSED:
        return cell(f"{glyphs.stopped} paused {percent_done(transfer)}", "warn")
    if transfer.size_bytes < 0:
        return cell(fmt.size(transfer.done_bytes), "accent")
    share = transfer.progress.total / transfer.work if transfer.work else 0.0
    return (*_bar(transfer, min(share, 0.999), glyphs), (f" {percent_done(transfer):>4}", ""))


def percent_done(transfer: Transfer) -> str:
    """Return the progress of an unfinished transfer, such as "51%", or "" if its size is unknown."""
    return fmt.percent(transfer.progress.total, transfer.work)


def _bar(transfer: Transfer, share: float, glyphs: Glyphs) -> Cell:
    """Return the progress bar. For an upload it has three layers: fully replicated, durable and sent bytes."""
    if transfer.direction is not Direction.STORE or not transfer.size_bytes:
        return charts.bar(share, BAR_CELLS, glyphs)
    sent = max(transfer.done_bytes, 1)
    replicated, durable = (share * done / sent for done in (transfer.copied_bytes, transfer.durable_bytes))
    shares: list[tuple[float, str, Tone]] = [
        (replicated, glyphs.full, "good"),
        (durable, glyphs.durable, "accent"),
        (share, glyphs.sent, "dim"),
    ]
    return charts.stacked_bar(shares, BAR_CELLS, glyphs)


def _amount(transfer: Transfer) -> str:
    if has_many_files(transfer.job):
        amount = amount_text(transfer.job)
        return amount if transfer.files < 100_000 else amount.removesuffix(" files")  # it would not fit the column
    if transfer.size_bytes < 0 and not transfer.ended:
        return "?"
    return fmt.size(transfer.size_bytes) if transfer.state is TransferState.QUEUED else amount_text(transfer.job)


def _rate(transfer: Transfer, now: float) -> str:
    return fmt.rate(transfer.rate.per_s) if _is_moving(transfer, now) and transfer.done_bytes else ""


def _is_moving(transfer: Transfer, now: float) -> bool:
    return transfer.state is TransferState.ACTIVE and transfer.progress.stalled_s(now) is None


def file_rate(transfer: Transfer, now: float) -> str:
    """Return a text such as "190 files/s", or "" if the transfer does not finish at least one file per second."""
    is_shown = has_many_files(transfer.job) and _is_moving(transfer, now)
    return format_file_rate(transfer.measured.file_rate.per_s) if is_shown else ""


def activity_line(transfer: Transfer, now: float, glyphs: Glyphs, width: int) -> Cell:
    """Return the files per second and the current file of a running transfer of several files, or else ()."""
    if transfer.state is not TransferState.ACTIVE or not has_many_files(transfer.job) or not transfer.job.current:
        return ()
    rate = file_rate(transfer, now)
    before = f"{rate} {glyphs.dot} now " if rate else "now "
    return (
        (before, "dim"),
        (fmt.clip_middle(fmt.printable(transfer.job.current), width - len(before), glyphs.ellipsis), ""),
    )


def time_left(transfer: Transfer, now: float, glyphs: Glyphs) -> Cell:
    """Return the TIME LEFT cell: the estimated time, or a status such as "stalled".

    Once all bytes are transferred, an upload shows "confirming" and a download shows "checking".
    """
    if transfer.state is TransferState.PAUSED:
        return cell("P resumes" if transfer.own else "", "dim")
    if transfer.state is TransferState.QUEUED:
        return ()
    progress = transfer.progress
    if transfer.measured.is_confirming and transfer.size_bytes >= 0:
        return cell("confirming" if transfer.direction is Direction.STORE else "checking", "accent")
    stalled = progress.stalled_s(now)
    if stalled is not None:
        return cell(f"stalled {fmt.age(stalled)}", "warn")
    left = transfer.measured.remaining_s(now) if transfer.size_bytes >= 0 else None
    if left is not None:
        return cell(fmt.duration(left))
    return cell(glyphs.dash, "dim") if progress.settled(now) else ()


def _outcome(transfer: Transfer, glyphs: Glyphs) -> Row:
    """Return the cells of a finished transfer. Only a reason runs across the columns."""
    job, took = transfer.job, transfer.ended_at - transfer.begun_at
    place = cell(_place(transfer), "dim")
    if transfer.state is TransferState.FAILED:
        after = f" after {fmt.duration(took)}" if took >= DURATION_SHOWN_MIN_S else ""
        return {">progress": ((f"{glyphs.down} failed{after}: ", "bad"), (fmt.printable(transfer.text), "bad"))}
    if transfer.state is TransferState.SKIPPED and job.problems:
        return {">progress": cell(f"{glyphs.attention} skipped: {fmt.printable(job.problems[0].why)}", "warn")}
    if transfer.state is TransferState.SKIPPED:
        return {"progress": cell(f"{glyphs.done} skipped", "good"), "size": cell("it exists", "dim"), "place": place}
    if transfer.state is not TransferState.DONE:
        is_known = transfer.done_bytes > 0 or transfer.state is TransferState.CANCELLED
        return {
            "progress": cell(f"{glyphs.stopped} {transfer.state} {percent_done(transfer) if is_known else ''}", "warn"),
            "size": cell(_amount(transfer) if is_known else _total(transfer), "dim"),
            "left": cell("R continues" if transfer.own else "", "dim"),
            "place": place,
        }
    skipped = cell(f"{glyphs.attention} {fmt.count(job.files_skipped)} skipped", "warn")
    return {
        "progress": skipped if job.files_skipped else cell(f"{glyphs.done} {done_word(job)}", "good"),
        "size": cell(_total(transfer)),
        "rate": cell(fmt.rate(transfer.mean_per_s) if transfer.mean_per_s else ""),
        "place": place,
    }


def _short_duration(seconds: float) -> str:
    return fmt.duration(seconds) if seconds < 59.5 else str(timedelta(seconds=round(seconds))).removeprefix("0:")


def _total(transfer: Transfer) -> str:
    size = fmt.size(transfer.size_bytes) if transfer.size_bytes >= 0 else "?"
    return f"{fmt.plural(transfer.files, 'file')}, {size}" if transfer.files > 1 else size


def counts(summary: Summary) -> list[str]:
    """Return phrases such as "2 active" for the numbers of active, paused and queued transfers, omitting zeros."""
    named = ((summary.active, "active"), (summary.paused, "paused"), (summary.queued, "queued"))
    return [f"{count} {word}" for count, word in named if count]


def remaining_phrases(summary: Summary) -> list[str]:
    """Return phrases for the bytes left to transfer and, if it can be estimated, the remaining time."""
    phrases = [f"{fmt.size(summary.left_bytes)} left"] if summary.share is not None else []
    return phrases + ([f"ETA {fmt.duration(summary.remaining_s)}"] if summary.remaining_s is not None else [])


def summary_line(summary: Summary, glyphs: Glyphs, width: int) -> Cell:
    """Return one line with the combined progress of all unfinished transfers, or an empty cell if there are none.

    The name of the view that lists them is appended if it fits into `width`.
    """
    if not summary.under_way:
        return ()
    rate = [fmt.rate(summary.store_rate + summary.retrieve_rate)] if summary.active else []
    parts = [*counts(summary), *rate, *remaining_phrases(summary)]
    text = f"  {f' {glyphs.dot} '.join(parts)}"
    spans: Cell = ((text, ""),)
    if summary.share is not None:
        bar = charts.bar(min(summary.share, 0.999), min(BAR_CELLS, max(width - len(text), 4)), glyphs)
        spans = (*bar, (f" {int(min(summary.share, 0.99) * 100):>3}%", "strong"), *spans)
    pointer = "   5 Transfers"
    return (*spans, (pointer, "dim")) if len(text_of(spans)) + len(pointer) < width else spans


def transfer_lines(
    transfer: Transfer,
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
    if has_many_files(job) or job.files_skipped:
        lines.append(_field("files", _account(transfer)))
        if job.current and transfer.state is TransferState.ACTIVE:
            lines.append(_field("now", fmt.printable(job.current)))
    if transfer.place:
        lines.append(
            _field("to" if transfer.direction is Direction.RETRIEVE else "from", fmt.printable(transfer.place))
        )
    lines += [_field("state", transfer.state, "bad" if transfer.state is TransferState.FAILED else "")]
    lines += _amounts(transfer)
    lines += _timing(transfer, now, glyphs)
    if transfer.direction is Direction.STORE and transfer.node_progress.chunks:
        holders = sorted_naturally(names.get(node, fmt.short_id(node)) for node in transfer.node_progress.chunks)
        of = " (the last reported file)" if transfer.files > 1 else ""
        lines.append(_field("sent to", fmt.printable(", ".join(holders)) + of))
    if transfer.text:
        tone: Tone = "bad" if transfer.state is TransferState.FAILED else ""
        lines += [(), *(cell(text, tone) for text in fmt.wrap(fmt.printable(transfer.text), max(width, 20)))]
    if has_many_files(job) or job.files_skipped:
        listed = job.problems[:problems_max]
        lines += [()] * bool(listed)
        for one in listed:
            text = f"{'skipped' if one.skipped else 'failed'} {problem_text(one)}"
            lines += (cell(line, "warn") for line in fmt.wrap(text, max(width, 20)))
        if listed and (more := job.files_failed + job.files_skipped - len(listed)) > 0:
            lines.append(cell(f"and {fmt.count(more)} more", "dim"))
    return lines


def problem_text(problem: JobProblem) -> str:
    """Return the name and the reason of `problem`. A reason that has the file's path does not need the name."""
    why = problem.why
    return why if f"/{problem.name}: " in f"/{why}" else f"{problem.name}: {why}"


def _account(transfer: Transfer) -> str:
    """Return what has become of each file of a job, as in "8 of 12 (3 unchanged), 1 failed, 3 not reached"."""
    job = transfer.job
    done = fmt.count(job.files_done) + (f" of {fmt.count(job.files)}" if job.files >= 0 else "")
    same = f" ({fmt.count(job.files_unchanged)} unchanged)" if job.files_unchanged else ""
    left = job.files - job.files_done - job.files_failed if transfer.ended else 0
    if left > 0 and (transfer.state is TransferState.STOPPED or may_have_stored_more(job)):
        done, left = f"at least {done}", 0
    others = ((job.files_failed, "failed"), (left, "not reached"), (job.files_skipped, "skipped"))
    return done + same + "".join(f", {fmt.count(count)} {word}" for count, word in others if count > 0)


def _amounts(transfer: Transfer) -> list[Cell]:
    """Return the detail lines for the bytes transferred and, for a running upload, the durable and replicated bytes."""
    size = fmt.size(transfer.size_bytes) if transfer.size_bytes >= 0 else "an unknown length"
    if transfer.state is TransferState.DONE or transfer.state is TransferState.QUEUED:
        return [_field("size", size)]
    moved = _field("done", f"{fmt.size(transfer.done_bytes)} of {size}")
    has_copies = transfer.own or transfer.node_progress.chunks  # nodes do not pass these figures on
    if transfer.direction is not Direction.STORE or not has_copies or transfer.state is not TransferState.ACTIVE:
        return [moved]
    return [
        moved,
        _field("safe", f"{fmt.size(transfer.durable_bytes)}, on enough nodes"),
        _field("complete", f"{fmt.size(transfer.copied_bytes)}, with all copies"),
    ]


def _timing(transfer: Transfer, now: float, glyphs: Glyphs) -> list[Cell]:
    if transfer.state in (TransferState.QUEUED, TransferState.PAUSED):
        return []
    took = fmt.duration((transfer.ended_at or now) - transfer.begun_at)
    if transfer.ended:
        mean = f", {fmt.rate(transfer.mean_per_s)} on average" if transfer.mean_per_s else ""
        return [_field("took", took + mean)]
    rate = fmt.rate(transfer.rate.per_s) if transfer.done_bytes else glyphs.dash
    return [
        _field("elapsed", took),
        _field("rate", ", ".join(filter(None, (rate, file_rate(transfer, now))))),
        _field("time left", text_of(time_left(transfer, now, glyphs))),
    ]


def _field(name: str, value: str, tone: Tone = "") -> Cell:
    return ((f"{name:<12}", "dim"), (value, tone))


ROWS = 3  # transfers listed in the dock; its height is fixed, so that the view above does not jump


def dock_lines(
    transfers: Sequence[Transfer], now: float, glyphs: Glyphs, width: int, names: Mapping[str, str] | None = None
) -> list[Cell]:
    """Return the lines of the transfer dock: a summary and ROWS rows, or [] if all transfers have finished.

    `names` maps node ids to names.
    """
    summary = summary_line(summarise(transfers, now), glyphs, width)
    if not summary:
        return []
    moving = [transfer for transfer in in_order(transfers) if not transfer.ended][:ROWS]
    placed = fit(TRANSFER_COLUMNS, width - 2)
    name_width = next(each.width for each in placed if each.column.name == "name")
    lines: list[Cell] = [((" ", ""), *summary)]
    spare = ROWS - len(moving)
    for transfer in moving:
        row = transfer_cells(transfer, now, glyphs, name_width=name_width, names=names)
        lines.append(((" ", ""), *_join_cells(row, placed, glyphs.ellipsis)))
        if spare and (activity := activity_line(transfer, now, glyphs, width - 4)):
            lines.append((("   ", ""), *activity))
            spare -= 1
    return [*lines, *[()] * spare]


def _join_cells(row: Row, placed: Sequence[SizedColumn], ellipsis: str) -> Cell:
    """Join the cells of a row into one line, each clipped and padded to the width of its column."""
    spans: list[Span] = []
    for each in placed:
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
    return [f"not shown: transfers via {fmt.printable(job_name(unseen))}"] if unseen else []


def nothing_running(view_model: ViewModel) -> Cell:
    return cell("No transfer is reported." if unseen_note(view_model) else "No transfer is running.", "dim")


def transfers_empty(view_model: ViewModel) -> list[Cell]:
    """Return the lines to show instead of an empty transfer list."""
    absent = why_empty(view_model, "Transfers")
    if absent:
        return absent
    if not unseen_note(view_model) and not view_model.keys.entries and not view_model.keys.loading:
        return keys_empty(view_model)
    stores: Cell = (("s", "accent"), (" stores, ", "dim")) if view_model.changeable else ()
    return [
        nothing_running(view_model),
        (),
        (*stores, ("r", "accent"), (" retrieves the selected file", "dim")),
    ]
