"""Render the box next to the list of files: the preview of the selected file, or all its details."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from rich.cells import cell_len

from dfs_core.client import KeyDetail, KeyEntry
from dfs_core.client.texts.rename_text import rename_note
from dfs_core.natural_order import natural_key
from dfs_tui.cluster.state import node_names
from dfs_tui.files.key_row import KeyRow
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, Tone, cell, text_of

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_SUMMARY_LINES = 5  # with the rule above the summary
_DETAILS_WIDTH = 44  # a narrower box would cut the lines of the details
_BAR = 20
_MAP_ROWS = 4
_VERSIONS = 6


def preview_height(height: int, *, expanded: bool) -> int:
    """Return how many lines of a box of `height` an image may fill."""
    return max(height // 2 if expanded else height - _SUMMARY_LINES, 1)


def key_preview(entry: KeyRow, view_model: ViewModel, width: int, height: int) -> list[Cell]:
    """Return the lines of the preview column for a file: its content at the top, and a summary at the bottom.

    If the content leaves enough room, all details take the place of the summary.
    """
    preview, known = view_model.preview, _known_detail(entry, view_model)
    if preview is None or isinstance(preview, str):
        error = preview or (view_model.key_detail if isinstance(view_model.key_detail, str) else "")
        content = [cell(text, "dim") for text in fmt.wrap(fmt.printable(error or "reading ..."), width)]
    else:
        content = [_centred(line, width) for line in preview.lines] if preview.is_image else [*preview.lines[:height]]
    below = _summary(entry, known, view_model)
    if known is not None and preview is not None and width >= _DETAILS_WIDTH:
        every = [*_facts(entry, known, view_model), *_sections(known, view_model, width)]
        below = every if len(content) + len(every) + 1 <= height else below
    return stacked(content, below, width, height, view_model.glyphs)


def stacked(top: Sequence[Cell], bottom: Sequence[Cell], width: int, height: int, glyphs: Glyphs) -> list[Cell]:
    """Return `height` lines with `bottom` at the end, below a rule. `top` is cut or padded to fill the rest."""
    room = max(height - len(bottom) - 1, 0)
    rule = cell(("-" if glyphs.box == "ascii" else "─") * width, "dim")
    return [*top[:room], *[()] * (room - len(top)), rule, *bottom]


def settings_lines(settings: Sequence[tuple[str, str]], width: int, height: int, glyphs: Glyphs) -> list[Cell]:
    """Return at most `height` lines, but at least one, for the settings of a folder's bucket."""
    lines: list[Cell] = [
        ((f"{'' if number else name:<7} ", "dim"), (part, "bad" if name == "public" else ""))
        for name, phrase in settings
        for number, part in enumerate(fmt.wrap(fmt.printable(phrase), max(width - max(len(name), 7) - 1, 10)))
    ]
    if len(lines) > max(height, 1):
        lines[max(height, 1) - 1 :] = [cell(f"{glyphs.ellipsis} {KEY_OF['look']} shows all settings", "dim")]
    return lines


def _centred(line: Cell, width: int) -> Cell:
    return ((" " * ((width - cell_len(text_of(line))) // 2), ""), *line)


def _known_detail(entry: KeyRow, view_model: ViewModel) -> KeyDetail | None:
    detail = view_model.key_detail
    return detail if isinstance(detail, KeyDetail) and detail.entry.key == entry.key else None


def _content_time(known: KeyDetail | None) -> Cell:
    """Return the line with the file's modification time, which a rename keeps, or () if it has none."""
    if known is None or known.entry.mtime_ns <= 0:
        return ()
    return (("content ", "dim"), (f"from {fmt.when(known.entry.mtime_ns / 1e9)}", ""))


def _summary(entry: KeyRow, known: KeyDetail | None, view_model: ViewModel) -> list[Cell]:
    size = "a symlink; its target is shown above" if entry.is_symlink else fmt.size(entry.size)
    copies = cell("asking the nodes ...", "dim") if known is None else _copies(known, view_model)
    if known is not None and known.stale:
        copies = cell("may be out of date", "warn")
    key = view_model.working_key("look")
    full_screen: Cell = ((key, "accent"), (" full screen", "dim")) if key else ()
    return [
        (("size    ", "dim"), (size, "")),
        _content_time(known) or (("changed ", "dim"), (fmt.when(entry.stored_ms / 1000), "")),
        (("copies  ", "dim"), *copies),
        (("enter", "accent"), (" details  ", "dim"), *full_screen),
    ]


def key_detail(entry: KeyRow, view_model: ViewModel, width: int, height: int) -> list[Cell]:
    """Return the lines of the enlarged detail box for a file: its metadata, copies, chunk map, history and content."""
    name, known = fmt.printable(entry.key), _known_detail(entry, view_model)
    lines = [cell(fmt.clip_middle(name, width, view_model.glyphs.ellipsis), "strong"), ()]
    lines += _facts(entry, known, view_model)
    if known is None:
        status = view_model.key_detail if isinstance(view_model.key_detail, str) else "asking the nodes ..."
        return [*lines, (), *(cell(text, "dim") for text in fmt.wrap(status, width))]
    lines += [*_sections(known, view_model, width), ()]
    preview = view_model.preview
    if preview is None or isinstance(preview, str):
        return [*lines, (("CONTENT ", "accent"), (fmt.printable(preview or "reading ..."), "dim"))]
    heading: Cell = (("CONTENT ", "accent"), (preview.what, "dim"), (f"  {KEY_OF['look']} shows all", "dim"))
    return [*lines, heading, *preview.lines[: max(height - len(lines) - 1, 0)]]


def _facts(entry: KeyRow, known: KeyDetail | None, view_model: ViewModel) -> list[Cell]:
    size = "a symlink; its content is its target" if entry.is_symlink else fmt.size(entry.size)
    by = node_names(view_model.view).get(entry.stored_by) or fmt.short_id(entry.stored_by)
    age = fmt.age(view_model.wall_s - entry.stored_ms / 1000)
    on = f" on {fmt.printable(by)}" if by else ""
    lines: list[Cell] = [
        (("size    ", "dim"), (size, "")),
        (("changed ", "dim"), (fmt.when(entry.stored_ms / 1000), ""), (f"  {age} ago{on}", "dim")),
    ]
    if content_time := _content_time(known):
        lines.append(content_time)
    if known is not None and known.entry.hash:
        lines.append((("hash    ", "dim"), (f"b3:{known.entry.hash}", "")))
    if known is not None and known.stale:
        lines.append(cell("May be out of date: too few nodes are reachable.", "warn"))
    return lines


def _sections(known: KeyDetail, view_model: ViewModel, width: int) -> list[Cell]:
    """Return the sections on the copies, the chunks and the history of a file, each after an empty line."""
    lines: list[Cell] = [(), *_holders(known, node_names(view_model.view), view_model, width)]
    if len(known.chunks) > 1:
        lines += [(), *chunk_map(known, view_model.wanted.of(known.entry.key), view_model.glyphs, width)]
    return [*lines, (), *_history(known.entry.key, known.history)]


def _copies(detail: KeyDetail, view_model: ViewModel) -> Cell:
    if not detail.entry.chunks:
        return cell("on every full node")
    whole = detail.entry.copies
    wanted, key = view_model.wanted, detail.entry.key
    why = f"  {fmt.printable(wanted.reason(key))}" if wanted.source(key) else ""
    target = wanted.of(key)
    spare = f", {whole - target} spare" if whole > target else ""
    return (f"{min(whole, target)} of {target} complete{spare}", "warn" if whole < target else ""), (why, "dim")


def _holders(detail: KeyDetail, names: Mapping[str, str], view_model: ViewModel, width: int) -> list[Cell]:
    lines: list[Cell] = [(("COPIES  ", "accent"), *_copies(detail, view_model))]
    if not detail.entry.chunks:
        return lines
    for node in sorted({*detail.holders, *detail.placed}, key=lambda node: natural_key(names.get(node, node))):
        here, placed = detail.holders.get(node, 0), detail.placed.get(node, 0)
        most = max(placed, here, 1)
        tone: Tone = "good" if here >= placed else "warn" if here else "bad"
        shown = charts.bar(here / most, min(_BAR, max(width - 22, 5)), view_model.glyphs, tone)
        name = fmt.pad(fmt.clip(fmt.printable(names.get(node, fmt.short_id(node))), 8), 8)
        surplus = " not needed here" if here and not placed else ""
        lines.append(
            ((f"  {name}", ""), *shown, (f" {fmt.percent(here, most, ended=here == most)}", ""), (surplus, "dim"))
        )
    if not detail.holders and not detail.placed:
        lines.append(cell("  no reachable node has any part of it", "bad"))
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
    each = f"each cell is {fmt.plural(per, 'part')}" if per > 1 else "one cell per part of the file"
    worst = [min(copies[start : start + per]) for start in range(0, len(copies), per)]
    lines: list[Cell] = [(("PARTS   ", "accent"), (each, "dim"))]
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


def _history(key: str, history: Sequence[KeyEntry]) -> list[Cell]:
    if not history:
        return []
    more = (
        f"  {KEY_OF['history']} lists all"
        if len(history) > _VERSIONS
        else f"  {KEY_OF['history']} compares and restores"
    )
    lines: list[Cell] = [(("HISTORY", "accent"), (more, "dim"))]
    for version in history[:_VERSIONS]:
        size = "renamed" if version.renamed_to else "removed" if version.removed else fmt.size(version.size)
        when = fmt.when(version.stored_ms / 1000)
        tone: Tone = "warn" if version.removed else ""
        lines.append(((f"  {when}  ", "dim"), (f"{size:<10}", tone), (f" #{version.version}", "dim")))
        if version.renamed_from or version.renamed_to:
            lines.append(cell(f"    {fmt.printable(rename_note(version, key))}", "dim"))
    return lines
