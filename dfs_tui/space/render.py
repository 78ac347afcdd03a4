"""The texts and bars of the box Space."""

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

_ON_EVERY_NODE = [group for group in GROUPS if group.is_always_shown]
_PURGED = {"removed": "deleted file", "versions": "old version"}
_FOLDERS_NAMED = 3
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
        Column(each.name, each.name.upper(), max(9, len(each.name)), align="right", priority=number)
        for number, each in enumerate(_ON_EVERY_NODE, 1)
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
    drawn = summed = 0
    for group, size in zip(GROUPS, sizes, strict=True):
        summed += size
        end = max(round(width * summed / total), 1 if summed else 0)
        if end > drawn:
            spans.append((glyphs.full * (end - drawn), group.tone))
            drawn = end
    return (*spans, (glyphs.rest * (width - drawn), "dim"))


def measured_text(measured: SpaceMeasured | None, *, is_measuring: bool, is_outdated: bool) -> str:
    """Return when the figures were measured and whether they are still current, or "" if there are none."""
    if measured is None or isinstance(measured.found, str):
        return ""
    text = f"measured at {fmt.clock(measured.wall_s)}{', without a majority' if measured.found.stale else ''}"
    if is_measuring:
        return f"{text}; measuring again ..."
    return f"{text}; changed since, {KEY_OF['refresh']} measures" if is_outdated else text


def loss_lines(kinds: Sequence[Freeable], found: FreeableFound) -> list[str | Cell]:
    """Return the number and size of each of `kinds` and what deleting it loses, and then the notes on `found`."""
    names = {group.kind: group.name for group in GROUPS}
    losses = [
        f"{names[each.kind]}: {f'{count_text(each)}, ' if each.count else ''}{freed_text([each])}. "
        f"What you lose: {FREEABLE[each.kind][1]}."
        for each in kinds
    ]
    folders = folder_lines(found, [each.kind for each in kinds])
    return [*losses, *folders, *(cell(fmt.printable(note), "warn") for note in notes(found))]


def folder_lines(found: FreeableFound, kinds: Sequence[str]) -> list[str]:
    """Return a sentence about the folders that hold the most data of `kinds`, or nothing if none is known."""
    folders = folders_to_free(found, kinds)[:_FOLDERS_NAMED]
    sizes = [f"{fmt.printable(each.folder)} {fmt.size(folder_bytes(each, kinds))}" for each in folders]
    return [f"By folder, for one copy: {', '.join(sizes)}."] if sizes else []


def folder_text(folder: FreeableFolder, kinds: Sequence[str]) -> str:
    """Return the sizes of `kinds` in a folder, such as "2.00 GiB deleted files"."""
    return ", ".join(f"{fmt.size(folder.sizes[kind])} {_PURGED[kind]}s" for kind in kinds if kind in folder.sizes)


def purge_lines(kinds: Sequence[Freeable], found: FreeableFound) -> list[str | Cell]:
    """Return the text below `purge_question`."""
    return [
        cell(f"This purges history {fmt.printable(scope_text(found))}.", "strong"),
        *loss_lines(kinds, found),
        "",
        f"This is final. {KEY_OF['undo']} cannot undo earlier changes that need this data.",
    ]


def purge_question(kinds: Sequence[Freeable]) -> str:
    """Return a question such as "Purge 3 deleted files and 5 old versions permanently?"."""
    lost = [fmt.plural(each.count, _PURGED[each.kind]) for each in kinds if each.kind in _PURGED and each.count]
    return f"Purge {fmt.join_names(lost) if lost else 'this history'} permanently?"


def summary_lines(found: FreeableFound | None, status: NodeStatus | None, width: int, glyphs: Glyphs) -> list[Cell]:
    """Return the totals of the cluster, and a bar for the space of its disks. `found` is None if not measured."""
    found = found or FreeableFound([], [])
    used = sum(each.used_bytes for each in found.accounts)
    bound = "" if all(each.complete for each in found.accounts) else ">"
    parts: list[Cell] = [((bound + fmt.size(used), "strong"), (" data + overhead", ""))] if found.accounts else []
    if status is not None and status.room.free_bytes >= 0:
        parts.append(((fmt.size(status.room.free_bytes), "strong"), (" free for files", "")))
    if kinds := [each for group in GROUPS if (each := freeable(found, group))]:
        parts.append(((freed_text(kinds), "strong"), (" freeable", "")))
    dot = cell(f"  {glyphs.dot}  ", "dim")
    line = tuple(span for part in parts for span in (*dot, *part))[1:]
    saving: list[Cell] = []
    if status is not None and (data := status.data).logical_bytes > 0:
        name, size = "all versions: ", fmt.size(data.logical_bytes)
        saved = f", {saving_text(data.logical_bytes, data.physical_bytes)} saved"
        saving = [((name, "dim"), (size + saved if len(name + size + saved) <= width else size, ""))]
    if not found.accounts:
        return [line, *saving] if line else saving
    free_bytes = _free_bytes(found.accounts, status)
    full = f" {used / max(used + free_bytes, 1):4.0%} of the disks"
    return [line, (*usage_bar(found.accounts, free_bytes, width - len(full), glyphs), (full, "dim")), *saving]


def _free_bytes(accounts: Sequence[SpaceAccount], status: NodeStatus | None) -> int:
    """Return the free space of all nodes. The cluster's own total counts a shared disk once."""
    summed = sum(max(each.free, 0) for each in accounts)
    if status is None or not status.room.offered_bytes:
        return summed
    stored = sum(max(peer.bytes, 0) for peer in status.peers if peer.member_state == "joined")
    return min(summed, max(status.room.offered_bytes - stored, 0))


def group_cells(found: FreeableFound, group: Group, share_width: int, glyphs: Glyphs) -> Row:
    """Return the cells of one row in the table of groups."""
    size, total = group.size_in(found.accounts), sum(each.used_bytes for each in found.accounts)
    deletable, share = freeable(found, group), size / max(1, total)
    expiry = next((each.expiry for each in found.kinds if each.kind == group.kind), "")
    if "held" in group.categories:
        expiry = "when the deletion hold ends"
    return {
        "name": ((f"{glyphs.full} ", group.tone), (group.name, "strong" if size else "")),
        "size": cell(fmt.size(size)) if size else cell(glyphs.dash if found.accounts else "?", "dim"),
        "share": (*bar(share, share_width - 5, glyphs, group.tone), (f"{share:5.0%}", "dim")) if size else (),
        "freeable": cell(freed_text([deletable]), "accent") if deletable else (),
        "count": cell(count_text(deletable), "dim") if deletable and deletable.count else (),
        "expiry": cell(fmt.printable(expiry), "") if size or deletable else (),
    }


def account_cells(account: SpaceAccount, bar_width: int, glyphs: Glyphs) -> Row:
    """Return the cells of one row in the table of nodes. The figures of an unreachable node are dim."""
    tone: Tone = "" if account.reachable else "dim"
    note = cell("" if account.role == "full" else account.role, "dim")
    if not account.complete:
        note = cell("chunks only", "dim") if account.reachable else cell("unreachable", "warn")
    has_chunks = account.free >= 0 and account.role != "witness"
    return {
        "name": cell(fmt.printable(account.name), "strong" if account.reachable else "dim"),
        "used": cell(total_text(account), tone),
        "bar": usage_bar([account], account.free, bar_width, glyphs) if has_chunks else (),
        "free": cell(fmt.size(account.free), tone) if has_chunks else cell(glyphs.dash, "dim"),
        "note": note,
        **{group.name: _size_cell(account, group, glyphs) for group in _ON_EVERY_NODE},
    }


def _size_cell(account: SpaceAccount, group: Group, glyphs: Glyphs) -> Cell:
    if not all(is_known(account, category) for category in group.categories):
        return cell("?", "dim")
    size = group.size_in([account])
    return cell(fmt.size(size), group.tone) if size else cell(glyphs.dash, "dim")


def detail_lines(found: FreeableFound, group: Group, width: int) -> list[Cell]:
    """Return the explanation of a group, followed by the reasons why figures are missing or old."""
    texts = [*folder_lines(found, [group.kind]), group.means.format_map(KEY_OF)]
    if len(group.categories) > 1 and found.accounts:
        sizes = [
            f"{name} {fmt.size(sum(each.used.get(category, 0) for each in found.accounts))}"
            for category, name in categories_in(found.accounts)
            if category in group.categories
        ]
        texts += [f"Of this: {', '.join(sizes)}."] if sizes else []
    if deletable := freeable(found, group):
        texts.append(f"What you lose by freeing it: {FREEABLE[group.kind][1]}.")
    if group.kind and (deletable.disk_bytes if deletable else 0) < group.size_in(found.accounts) and found.accounts:
        texts.append("Data that is on a vault, locked, in use, or shared with another row is not counted as freeable.")
    if not found.accounts:
        texts.append("The space of each node is reported by dfs 0.10.0 and later.")
    lines = [cell(line) for text in texts for line in fmt.wrap(text, width)]
    return lines + [cell(line, "warn") for note in notes(found) for line in fmt.wrap(fmt.printable(note), width)]
