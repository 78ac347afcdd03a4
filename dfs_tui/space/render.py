"""The texts and bars of the box Space.

A measurement (`FreeableFound`) has an *account* for each node, with its bytes by *category*. A *group* joins some
categories into a row. A *kind* is data that the user can delete, such as old versions; some groups have one.
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.client import Freeable, FreeableFolder, FreeableFound, NodeStatus, SpaceAccount
from dfs_core.client.texts.change_preview_text import FREEABLE
from dfs_core.client.texts.space_text import (
    categories_in,
    count_text,
    folder_bytes,
    folders_to_free,
    freed_text,
    is_known,
    notes,
    saving_text,
    scope_text,
    total_text,
)
from dfs_tui.cluster.events import SpaceMeasured
from dfs_tui.key_names import KEY_OF
from dfs_tui.space.state import GROUPS, Group, freeable
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell
from dfs_tui.widgets.charts import bar

_COLUMN_GROUPS = [group for group in GROUPS if group.is_always_shown]  # these have a column in the table of nodes
_PURGED = {"removed": "deleted file", "versions": "old version"}
_FOLDERS_NAMED = 3
_PERCENT_WIDTH = 5
GROUP_COLUMNS = (
    Column("name", "WHAT", 16),
    Column("size", "ON DISK", 9, align="right"),
    Column("share", "SHARE", 16, flex=2, priority=2),
    Column("freeable", "FREEABLE", 9, align="right", priority=1),
    Column("count", "", 16, priority=3),
    Column("expiry", "DELETED AUTOMATICALLY", 34, flex=1),
)
ACCOUNT_COLUMNS = (
    Column("name", "NODE", 14),
    Column("used", "ON DISK", 10, align="right"),
    *(
        Column(group.name, group.name.upper(), max(9, len(group.name)), align="right", priority=number)
        for number, group in enumerate(_COLUMN_GROUPS, 1)
    ),
    Column("bar", "", 16, flex=1),
    Column("free", "FREE", 9, align="right"),
    Column("note", "", 11),
)


def usage_bar(accounts: Sequence[SpaceAccount], free_bytes: int, width: int, glyphs: Glyphs) -> Cell:
    """Return a bar with one segment for each group, followed by the free space."""
    sizes = [group.size_in(accounts) for group in GROUPS]
    total = max(1, sum(sizes) + max(0, free_bytes))
    spans: list[Span] = []
    drawn_width = 0
    bytes_so_far = 0
    for group, size in zip(GROUPS, sizes, strict=True):
        bytes_so_far += size
        end = round(width * bytes_so_far / total)  # rounding each segment by itself would add up the errors
        if bytes_so_far:
            end = max(end, 1)  # the bar of a nearly empty disk still shows that there is data
        if end > drawn_width:
            spans.append((glyphs.full * (end - drawn_width), group.tone))
            drawn_width = end
    return (*spans, (glyphs.rest * (width - drawn_width), "dim"))


def measured_text(measured: SpaceMeasured | None, *, is_measuring: bool, is_outdated: bool) -> str:
    """Return when the figures were measured and whether they are still current, or "" if there are none."""
    if measured is None or isinstance(measured.found, str):
        return ""
    text = f"measured at {fmt.clock(measured.wall_s)}"
    if measured.found.stale:
        text += ", without a majority"
    if is_measuring:
        text += "; measuring again ..."
    elif is_outdated:
        text += f"; changed since, {KEY_OF['refresh']} measures"
    return text


def loss_lines(kinds: Sequence[Freeable], report: FreeableFound) -> list[str | Cell]:
    """Return the number and size of each of `kinds` and what deleting it loses, and then the notes on `report`."""
    names = {group.kind: group.name for group in GROUPS}
    lines: list[str | Cell] = []
    for data in kinds:
        amount = freed_text([data])
        if data.count:
            amount = f"{count_text(data)}, {amount}"
        lines.append(f"{names[data.kind]}: {amount}. What you lose: {_loss_of(data.kind)}.")
    lines += folder_lines(report, [data.kind for data in kinds])
    lines += [cell(fmt.printable(note), "warn") for note in notes(report)]
    return lines


def _loss_of(kind: str) -> str:
    _, loss = FREEABLE[kind]
    return loss


def folder_lines(report: FreeableFound, kinds: Sequence[str]) -> list[str]:
    """Return a sentence about the folders that hold the most data of `kinds`, or nothing if none is known."""
    largest = folders_to_free(report, kinds)[:_FOLDERS_NAMED]
    sizes = [f"{fmt.printable(folder.folder)} {fmt.size(folder_bytes(folder, kinds))}" for folder in largest]
    return [f"By folder, for one copy: {', '.join(sizes)}."] if sizes else []


def folder_text(folder: FreeableFolder, kinds: Sequence[str]) -> str:
    """Return the sizes of `kinds` in a folder, such as "2.00 GiB deleted files"."""
    return ", ".join(f"{fmt.size(folder.sizes[kind])} {_PURGED[kind]}s" for kind in kinds if kind in folder.sizes)


def purge_lines(kinds: Sequence[Freeable], report: FreeableFound) -> list[str | Cell]:
    """Return the text below `purge_question`."""
    return [
        cell(f"This purges history {fmt.printable(scope_text(report))}.", "strong"),
        *loss_lines(kinds, report),
        "",
        f"This is final. {KEY_OF['undo']} cannot undo earlier changes that need this data.",
    ]


def purge_question(kinds: Sequence[Freeable]) -> str:
    """Return a question such as "Purge 3 deleted files and 5 old versions permanently?"."""
    lost = [fmt.plural(data.count, _PURGED[data.kind]) for data in kinds if data.kind in _PURGED and data.count]
    return f"Purge {fmt.join_names(lost) if lost else 'this history'} permanently?"


def summary_lines(report: FreeableFound | None, status: NodeStatus | None, width: int, glyphs: Glyphs) -> list[Cell]:
    """Return the totals of the cluster, and a bar for the space of its disks. `report` is None if not measured."""
    report = report or FreeableFound([], [])
    lines = []
    if totals := _totals_line(report, status, glyphs):
        lines.append(totals)
    if report.accounts:
        lines.append(_disks_line(report.accounts, status, width, glyphs))
    if status is not None and status.data.logical_bytes > 0:
        lines.append(_saving_line(status, width))
    return lines


def _used_bytes(accounts: Sequence[SpaceAccount]) -> int:
    return sum(account.used_bytes for account in accounts)


def _totals_line(report: FreeableFound, status: NodeStatus | None, glyphs: Glyphs) -> Cell:
    """Return the used, the free and the freeable space, as far as they are known."""
    figures = []
    if report.accounts:
        used = fmt.size(_used_bytes(report.accounts))
        if not all(account.complete for account in report.accounts):
            used = f">{used}"
        figures.append((used, "data + overhead"))
    if status is not None and status.room.free_bytes >= 0:
        figures.append((fmt.size(status.room.free_bytes), "free for files"))
    freeable_kinds = [data for group in GROUPS if (data := freeable(report, group))]
    if freeable_kinds:
        figures.append((freed_text(freeable_kinds), "freeable"))
    line: Cell = ()
    for size, label in figures:
        if line:
            line += cell(f"  {glyphs.dot}  ", "dim")
        line += ((size, "strong"), (f" {label}", ""))
    return line


def _disks_line(accounts: Sequence[SpaceAccount], status: NodeStatus | None, width: int, glyphs: Glyphs) -> Cell:
    used_bytes = _used_bytes(accounts)
    free_bytes = _free_bytes(accounts, status)
    fill = used_bytes / max(used_bytes + free_bytes, 1)
    label = f" {fill:4.0%} of the disks"
    return (*usage_bar(accounts, free_bytes, width - len(label), glyphs), (label, "dim"))


def _saving_line(status: NodeStatus, width: int) -> Cell:
    """Return the size of all versions and, if it fits, how much less space they take."""
    data = status.data
    label = "all versions: "
    size = fmt.size(data.logical_bytes)
    with_saving = f"{size}, {saving_text(data.logical_bytes, data.physical_bytes)} saved"
    text = with_saving if len(label + with_saving) <= width else size
    return ((label, "dim"), (text, ""))


def _free_bytes(accounts: Sequence[SpaceAccount], status: NodeStatus | None) -> int:
    """Return the free space of all nodes.

    The sum of the accounts is too high if nodes share a disk. The cluster's total counts each disk once, and caps it.
    """
    summed = sum(max(account.free, 0) for account in accounts)
    if status is None or not status.room.offered_bytes:
        return summed
    stored = sum(max(peer.bytes, 0) for peer in status.peers if peer.member_state == "joined")
    return min(summed, max(status.room.offered_bytes - stored, 0))


def group_cells(report: FreeableFound, group: Group, share_width: int, glyphs: Glyphs) -> Row:
    """Return the cells of one row in the table of groups."""
    size = group.size_in(report.accounts)
    deletable = freeable(report, group)
    if size:
        share = size / max(1, _used_bytes(report.accounts))
        size_cell = cell(fmt.size(size))
        share_bar = bar(share, share_width - _PERCENT_WIDTH, glyphs, group.tone)
        share_cell: Cell = (*share_bar, (f"{share:{_PERCENT_WIDTH}.0%}", "dim"))
    else:
        size_cell = cell(glyphs.dash, "dim")
        share_cell = ()
    return {
        "name": ((f"{glyphs.full} ", group.tone), (group.name, "strong" if size else "")),
        "size": size_cell,
        "share": share_cell,
        "freeable": cell(freed_text([deletable]), "accent") if deletable else (),
        "count": cell(count_text(deletable), "dim") if deletable and deletable.count else (),
        "expiry": cell(fmt.printable(_expiry_text(report, group)), "") if size or deletable else (),
    }


def _expiry_text(report: FreeableFound, group: Group) -> str:
    """Return when the data of `group` is deleted automatically, or "" if it is not."""
    if "held" in group.categories:
        return "when the deletion hold ends"
    return next((data.expiry for data in report.kinds if data.kind == group.kind), "")


def account_cells(account: SpaceAccount, bar_width: int, glyphs: Glyphs) -> Row:
    """Return the cells of one row in the table of nodes. The figures of an unreachable node are dim."""
    tone: Tone = "" if account.reachable else "dim"
    if account.complete:
        note = cell("" if account.role == "full" else account.role, "dim")
    elif account.reachable:
        note = cell("chunks only", "dim")
    else:
        note = cell("not connected", "warn")
    has_chunks = account.free >= 0 and account.role != "witness"
    return {
        "name": cell(fmt.printable(account.name), "strong" if account.reachable else "dim"),
        "used": cell(total_text(account), tone),
        "bar": usage_bar([account], account.free, bar_width, glyphs) if has_chunks else (),
        "free": cell(fmt.size(account.free), tone) if has_chunks else cell(glyphs.dash, "dim"),
        "note": note,
        **{group.name: _size_cell(account, group, glyphs) for group in _COLUMN_GROUPS},
    }


def _size_cell(account: SpaceAccount, group: Group, glyphs: Glyphs) -> Cell:
    if not all(is_known(account, category) for category in group.categories):
        return cell("?", "dim")
    size = group.size_in([account])
    return cell(fmt.size(size), group.tone) if size else cell(glyphs.dash, "dim")


def detail_lines(report: FreeableFound, group: Group, width: int) -> list[Cell]:
    """Return the explanation of a group, followed by the reasons why figures are missing or old."""
    accounts = report.accounts
    texts = [*folder_lines(report, [group.kind]), group.means.format_map(KEY_OF)]
    if len(group.categories) > 1:
        sizes = _category_sizes(accounts, group)
        if sizes:
            texts.append(f"Of this: {', '.join(sizes)}.")
    deletable = freeable(report, group)
    if deletable:
        texts.append(f"What you lose by freeing it: {_loss_of(group.kind)}.")
    deletable_bytes = deletable.disk_bytes if deletable else 0
    if group.kind and deletable_bytes < group.size_in(accounts):
        texts.append("Data that is on a vault, locked, in use, or shared with another row is not counted as freeable.")
    lines = [cell(line) for text in texts for line in fmt.wrap(text, width)]
    return lines + [cell(line, "warn") for note in notes(report) for line in fmt.wrap(fmt.printable(note), width)]


def _category_sizes(accounts: Sequence[SpaceAccount], group: Group) -> list[str]:
    """Return the name and the size of each category that belongs to `group`."""
    sizes = []
    for category, name in categories_in(accounts):
        if category in group.categories:
            size = sum(account.used.get(category, 0) for account in accounts)
            sizes.append(f"{name} {fmt.size(size)}")
    return sizes
