"""Render the rows of the key list and the detail box of the selected file."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from dfs_core.client import KeyDetail, KeyEntry
from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.shared_value_types import is_symlink
from dfs_tui.cluster.state import node_names
from dfs_tui.files.state import LOOKUPS_MAX
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

KEY_COLUMNS = (
    Column("key", "NAME", 24, flex=1),
    Column("size", "SIZE", 9, align="right"),
    Column("copies", "COPIES", 7, priority=1),
    Column("age", "AGE", 6, align="right", priority=2),
)


def key_cells(entry: KeyEntry, wanted: int, wall_s: float, glyphs: Glyphs, *, stale: bool, width: int = 0) -> Row:
    """Return the cells of one row of the flat key list.

    A key longer than `width` is clipped in the middle, so that its end stays readable. If `width` is 0, nothing is
    clipped.
    """
    quiet: Tone = "dim" if stale else ""
    name = fmt.printable(entry.key)
    shown = fmt.clip_middle(name, width, glyphs.ellipsis) if width else name
    folder, slash, leaf = shown.rpartition("/")
    return {
        "key": ((folder + slash, "dim"), (leaf, quiet)),
        "size": cell("link", "dim") if is_symlink(entry) else cell(fmt.size(entry.size), quiet),
        "copies": charts.old_copies(entry.copies) if stale else charts.copies(entry.copies, wanted, glyphs),
        "age": cell(fmt.age(wall_s - entry.stored_ms / 1000), "dim"),
    }


_BAR = 20
_MAP_ROWS = 4
_VERSIONS = 6


def key_detail(entry: KeyEntry, view_model: ViewModel, width: int, height: int) -> list[Cell]:
    """Return the lines of the detail box for a key: its metadata, copies, a content preview, chunk map and history.

    The preview takes what the other sections leave of `height`, but at least half of it.
    """
    names = node_names(view_model.view)
    name = fmt.printable(entry.key)
    lines: list[Cell] = [cell(fmt.clip_middle(name, width, view_model.glyphs.ellipsis), "strong"), ()]
    detail = view_model.key_detail
    known = detail if isinstance(detail, KeyDetail) and detail.entry.key == entry.key else None
    chunks = f"  ({fmt.plural(known.entry.chunks, 'chunk')})" if known is not None else ""
    size = "a symlink; its target is shown below" if is_symlink(entry) else fmt.size(entry.size)
    lines.append((("size    ", "dim"), (size, ""), (chunks, "dim")))
    by = names.get(entry.stored_by) or fmt.short_id(entry.stored_by)
    age = fmt.age(view_model.wall_s - entry.stored_ms / 1000)
    on = f" on {fmt.printable(by)}" if by else ""
    lines.append((("stored  ", "dim"), (fmt.when(entry.stored_ms / 1000), ""), (f"  {age} ago{on}", "dim")))
    if known is None:
        status = detail if isinstance(detail, str) else "asking the nodes ..."
        return [*lines, (), *(cell(text, "dim") for text in fmt.wrap(status, width))]
    if known.entry.hash:
        lines.append((("hash    ", "dim"), (f"b3:{known.entry.hash}"[: max(width - 8, 8)], "")))
    if known.stale:
        lines.append(cell("May be out of date: too few nodes are reachable.", "warn"))
    lines += [(), *_holders(known, names, view_model)]
    more: list[Cell] = []
    if len(known.chunks) > 1:
        more += [(), *chunk_map(known, view_model.wanted.of(entry.key), view_model.glyphs, width)]
    more += [(), *_history(known.history, view_model)]
    preview_lines, preview = max(height - len(lines) - len(more) - 2, height // 2, 1), view_model.preview
    if preview is None or isinstance(preview, str):
        what = "reading ..." if preview is None else fmt.printable(preview)
        # Reserve the preview's lines, so that the sections below do not move when it arrives.
        return [*lines, (), (("CONTENT ", "accent"), (what, "dim")), *[()] * preview_lines, *more]
    heading: Cell = (("CONTENT ", "accent"), (preview.what, "dim"), ("  i shows all", "dim"))
    return [*lines, (), heading, *preview.lines[:preview_lines], *more]


def _holders(detail: KeyDetail, names: Mapping[str, str], view_model: ViewModel) -> list[Cell]:
    chunks = detail.entry.chunks
    if not chunks:
        return [(("COPIES  ", "accent"), ("in the catalog, which the full nodes replicate", ""))]
    # Different chunks may be on different nodes, so the number of complete copies is the minimum over all chunks.
    held = sum(detail.holders.values())
    whole = min((len(chunk.holders) for chunk in detail.chunks), default=held // chunks)
    wanted, key = view_model.wanted, detail.entry.key
    why = f"  {fmt.printable(wanted.reason(key))}" if wanted.source(key) else ""
    lines: list[Cell] = [(("COPIES  ", "accent"), (f"{whole} of {wanted.of(key)} complete", ""), (why, "dim"))]
    for node in sorted({*detail.holders, *detail.placed}, key=lambda node: names.get(node, node)):
        here, placed = detail.holders.get(node, 0), detail.placed.get(node, 0)
        most = max(placed, here, 1)
        tone: Tone = "good" if here >= placed else "warn" if here else "bad"
        shown = charts.bar(here / most, _BAR, view_model.glyphs, tone)
        name = fmt.pad(fmt.clip(fmt.printable(names.get(node, fmt.short_id(node))), 8), 8)
        surplus = " not needed here" if here and not placed else ""
        lines.append(((f"  {name}", ""), *shown, (f" {here}/{most}", ""), (surplus, "dim")))
    if not detail.holders and not detail.placed:
        lines.append(cell("  no reachable node holds any chunk", "bad"))
    return lines


def chunk_map(detail: KeyDetail, wanted: int, glyphs: Glyphs, width: int) -> list[Cell]:
    """Return a map of a file's chunks in file order, coloured by how many copies each has.

    For a large file, each cell stands for several chunks and shows the one with the fewest copies.
    """
    copies = [len(chunk.holders) for chunk in detail.chunks]
    if not copies:
        return []
    cells = max(min(width - 2, 64), 8) * _MAP_ROWS
    per = -(-len(copies) // cells)
    each = f"each cell is {fmt.plural(per, 'chunk')}" if per > 1 else "one cell per chunk"
    worst = [min(copies[start : start + per]) for start in range(0, len(copies), per)]
    lines: list[Cell] = [(("CHUNKS  ", "accent"), (each, "dim"))]
    row = max(min(width - 2, 64), 8)
    for start in range(0, len(worst), row):
        spans: list[Span] = [("  ", "")]
        for number in worst[start : start + row]:
            whole = number >= wanted
            sign = glyphs.chunk if whole else str(min(number, 9))
            tone: Tone = "good" if whole else "bad" if number < 2 else "warn"
            if spans[-1][1] == tone:
                spans[-1] = (spans[-1][0] + sign, tone)
            else:
                spans.append((sign, tone))
        lines.append(tuple(spans))
    return lines


def _history(history: Sequence[KeyEntry], view_model: ViewModel) -> list[Cell]:
    if not history:
        return []
    more = f"  h lists all {len(history)}" if len(history) > _VERSIONS else "  h compares and restores"
    lines: list[Cell] = [(("HISTORY", "accent"), (more, "dim"))]
    for version in history[:_VERSIONS]:
        size = "removed" if version.removed else fmt.size(version.size)
        size = "renamed" if version.renamed_from or version.renamed_to else size
        tone: Tone = "warn" if version.removed else ""
        lines.append(
            (
                (f"  {fmt.when(version.stored_ms / 1000)}  ", "dim"),
                (f"{size:<10}", tone),
                (f" #{version.version}", "dim"),
            )
        )
    return lines


_COMPARISONS = "Filter conditions look like size>1g, copies<3, age<1d or node:n3."


def keys_empty(view_model: ViewModel) -> list[Cell]:
    """Return the lines to show instead of an empty key list, which explain why it is empty."""
    if view_model.listed.filter and view_model.listed.entries:
        wanted = fmt.printable(view_model.listed.filter.text)
        found: list[Cell] = [(("No file matches ", ""), (wanted, "strong"), (".", ""))]
        if odd := next((word for word in view_model.listed.filter.words if set(word) & set("<>=:")), ""):
            found += [
                (),
                cell(f"{fmt.printable(odd)} was treated as part of a name.", "warn"),
                cell(_COMPARISONS, "dim"),
            ]
        if unknown := len(view_model.listed.unlocated):  # locations are fetched one key at a time
            where = f"The locations of {fmt.plural(unknown, 'file')} are not known"
            found.append(cell(f"{where}: only the first {LOOKUPS_MAX} are looked up.", "warn"))
        return [*found, (), cell("esc clears the filter", "dim")]
    if view_model.past is not None:
        none = "There are no deleted files." if view_model.past.deleted else "No files existed at that time."
        status = "Loading files ..." if view_model.listed.loading else none
        return [cell(status, "strong"), (), cell("esc shows the current files; press a for another time", "dim")]
    absent = why_empty(view_model, "Files")
    if absent:
        return absent
    if view_model.keys.loading:
        return [cell("Loading files ...", "accent"), (), cell("You can work with files as soon as they appear.", "dim")]
    if not view_model.changeable:
        return [
            cell("Nothing is stored yet.", "strong"),
            (),
            cell("Files that other clients store appear here.", "dim"),
        ]
    return [
        cell("Nothing is stored yet.", "strong"),
        (),
        (("Drop a file or folder on this window, or press ", ""), ("s", "accent"), (" and type its path.", "")),
    ]
