"""Render the box next to the list of files: the preview of the selected file, or all its details."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from rich.cells import cell_len

from dfs_core.client import KeyDetail, KeyEntry
from dfs_core.client.texts.author_text import author_text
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

_SUMMARY_LINES = 5  # with the rule, the horizontal line above the summary
_DETAILS_WIDTH = 44  # a narrower box would cut the lines of the details
_SETTING_NAME_WIDTH = 7
_SETTING_TEXT_WIDTH_MIN = 10
_NODE_NAME_WIDTH = 8
_BAR_WIDTH_MIN, _BAR_WIDTH_MAX = 5, 20
_BESIDE_BAR_WIDTH = 22  # for the node's name and the percentage
_MAP_INDENT = "  "
_MAP_WIDTH_MIN, _MAP_WIDTH_MAX = 8, 64
_MAP_ROWS = 4
_VERSIONS_SHOWN = 6


def preview_height(height: int, *, expanded: bool) -> int:
    """Return how many lines of a box of `height` an image may fill."""
    return max(height // 2 if expanded else height - _SUMMARY_LINES, 1)


def key_preview(entry: KeyRow, view_model: ViewModel, width: int, height: int) -> list[Cell]:
    """Return the lines of the preview column for a file: its content at the top, and a summary at the bottom.

    If the content leaves enough room, all details take the place of the summary.
    """
    detail = _loaded_detail(entry, view_model)
    content = _preview_content(view_model, width, height)
    below = _summary(entry, detail, view_model)
    if detail is not None and view_model.preview is not None and width >= _DETAILS_WIDTH:
        all_details = [*_facts(entry, detail, view_model), *_sections(detail, view_model, width)]
        if len(content) + 1 + len(all_details) <= height:  # with the rule between them
            below = all_details
    return stacked(content, below, width, height, view_model.glyphs)


def _preview_content(view_model: ViewModel, width: int, height: int) -> list[Cell]:
    """Return the lines of the file's content, or the reason why there are none."""
    preview = view_model.preview
    if preview is None or isinstance(preview, str):  # still loading, or an error message
        status = preview or _detail_error(view_model) or "reading ..."
        return [cell(text, "dim") for text in fmt.wrap(fmt.printable(status), width)]
    if preview.is_image:
        return [_centred(line, width) for line in preview.lines]
    return list(preview.lines[:height])


def _detail_error(view_model: ViewModel) -> str:
    return view_model.key_detail if isinstance(view_model.key_detail, str) else ""


def stacked(top: Sequence[Cell], bottom: Sequence[Cell], width: int, height: int, glyphs: Glyphs) -> list[Cell]:
    """Return `height` lines with `bottom` at the end, below a rule. `top` is cut or padded to fill the rest."""
    room = max(height - len(bottom) - 1, 0)
    padding: list[Cell] = [()] * (room - len(top))
    dash = "-" if glyphs.box == "ascii" else "─"
    return [*top[:room], *padding, cell(dash * width, "dim"), *bottom]


def settings_lines(settings: Sequence[tuple[str, str]], width: int, height: int, glyphs: Glyphs) -> list[Cell]:
    """Return at most `height` lines, but at least one, for the settings of a folder's bucket."""
    lines: list[Cell] = []
    for name, phrase in settings:
        tone: Tone = "bad" if name == "public" else ""
        name_width = max(len(name), _SETTING_NAME_WIDTH)
        text_width = max(width - name_width - 1, _SETTING_TEXT_WIDTH_MIN)
        label = name
        for text in fmt.wrap(fmt.printable(phrase), text_width):
            lines.append(((f"{label:<{_SETTING_NAME_WIDTH}} ", "dim"), (text, tone)))
            label = ""  # only the first line has the name
    lines_max = max(height, 1)
    if len(lines) <= lines_max:
        return lines
    return [*lines[: lines_max - 1], cell(f"{glyphs.ellipsis} {KEY_OF['look']} shows all settings", "dim")]


def _centred(line: Cell, width: int) -> Cell:
    return ((" " * ((width - cell_len(text_of(line))) // 2), ""), *line)


def _loaded_detail(entry: KeyRow, view_model: ViewModel) -> KeyDetail | None:
    """Return the details of `entry`. Returns None while they are loading, or if the request has failed."""
    detail = view_model.key_detail
    return detail if isinstance(detail, KeyDetail) and detail.entry.key == entry.key else None


def _content_time(detail: KeyDetail | None) -> Cell:
    """Return the line with the file's modification time, which a rename keeps, or () if it has none."""
    if detail is None or detail.entry.mtime_ns <= 0:
        return ()
    return (("content ", "dim"), (f"from {fmt.when(detail.entry.mtime_ns / 1e9)}", ""))


def _summary(entry: KeyRow, detail: KeyDetail | None, view_model: ViewModel) -> list[Cell]:
    size = "a symlink; its target is shown above" if entry.is_symlink else fmt.size(entry.size)
    if detail is None:
        copies = cell("asking the nodes ...", "dim")
    elif detail.stale:
        copies = cell("may be out of date", "warn")
    else:
        copies = _copies(detail, view_model)
    look_key = view_model.working_key("look")
    full_screen: Cell = ((look_key, "accent"), (" full screen", "dim")) if look_key else ()
    return [
        (("size    ", "dim"), (size, "")),
        _content_time(detail) or (("changed ", "dim"), (fmt.when(entry.stored_ms / 1000), "")),
        (("copies  ", "dim"), *copies),
        (("enter", "accent"), (" details  ", "dim"), *full_screen),
    ]


def key_detail(entry: KeyRow, view_model: ViewModel, width: int, height: int) -> list[Cell]:
    """Return the lines of the enlarged detail box for a file: its metadata, copies, chunk map, history and content."""
    detail = _loaded_detail(entry, view_model)
    name = fmt.clip_middle(fmt.printable(entry.key), width, view_model.glyphs.ellipsis)
    lines = [cell(name, "strong"), (), *_facts(entry, detail, view_model)]
    if detail is None:
        status = view_model.key_detail if isinstance(view_model.key_detail, str) else "asking the nodes ..."
        return [*lines, (), *(cell(text, "dim") for text in fmt.wrap(status, width))]
    lines += [*_sections(detail, view_model, width), ()]
    preview = view_model.preview
    if preview is None or isinstance(preview, str):
        return [*lines, (("CONTENT ", "accent"), (fmt.printable(preview or "reading ..."), "dim"))]
    lines.append((("CONTENT ", "accent"), (preview.what, "dim"), (f"  {KEY_OF['look']} shows all", "dim")))
    room = max(height - len(lines), 0)
    return [*lines, *preview.lines[:room]]


def _facts(entry: KeyRow, detail: KeyDetail | None, view_model: ViewModel) -> list[Cell]:
    size = "a symlink; its content is its target" if entry.is_symlink else fmt.size(entry.size)
    age = fmt.age(view_model.wall_s - entry.stored_ms / 1000)
    by_author = f" by {fmt.printable(entry.author)}" if entry.author else ""
    lines: list[Cell] = [
        (("size    ", "dim"), (size, "")),
        (("changed ", "dim"), (fmt.when(entry.stored_ms / 1000), ""), (f"  {age} ago{by_author}", "dim")),
    ]
    if content_time := _content_time(detail):
        lines.append(content_time)
    if detail is not None and detail.entry.hash:
        lines.append((("hash    ", "dim"), (f"b3:{detail.entry.hash}", "")))
    if detail is not None and detail.stale:
        lines.append(cell("May be out of date: too few nodes are reachable.", "warn"))
    return lines


def _sections(detail: KeyDetail, view_model: ViewModel, width: int) -> list[Cell]:
    """Return the sections on the copies, the chunks and the history of a file, each after an empty line."""
    key = detail.entry.key
    lines: list[Cell] = [(), *_holders(detail, node_names(view_model.view), view_model, width)]
    if len(detail.chunks) > 1:
        lines += [(), *chunk_map(detail, view_model.wanted.of(key), view_model.glyphs, width)]
    return [*lines, (), *_history(key, detail.history)]


def _copies(detail: KeyDetail, view_model: ViewModel) -> Cell:
    if not detail.entry.chunks:  # a small file is stored in the catalog
        return cell("on every full node")
    key = detail.entry.key
    complete = detail.entry.copies
    targets = view_model.wanted
    target = targets.of(key)
    text = f"{min(complete, target)} of {target} complete"
    if complete > target:
        text += f", {complete - target} spare"
    tone: Tone = "warn" if complete < target else ""
    origin_of_target = f"  {fmt.printable(targets.reason(key))}" if targets.source(key) else ""
    return (text, tone), (origin_of_target, "dim")


def _holders(detail: KeyDetail, names: Mapping[str, str], view_model: ViewModel, width: int) -> list[Cell]:
    """Return the section on the copies, with a bar for each node that holds chunks of the file or should hold some."""
    lines: list[Cell] = [(("COPIES  ", "accent"), *_copies(detail, view_model))]
    if not detail.entry.chunks:
        return lines
    bar_width = min(_BAR_WIDTH_MAX, max(width - _BESIDE_BAR_WIDTH, _BAR_WIDTH_MIN))
    nodes = {*detail.holders, *detail.placed}
    for node in sorted(nodes, key=lambda node: natural_key(names.get(node, node))):
        name = names.get(node, fmt.short_id(node))
        held = detail.holders.get(node, 0)
        placed = detail.placed.get(node, 0)
        lines.append(_holder_line(name, held, placed, bar_width, view_model.glyphs))
    if not nodes:
        lines.append(cell("  no reachable node has any part of it", "bad"))
    return lines


def _holder_line(name: str, held: int, placed: int, bar_width: int, glyphs: Glyphs) -> Cell:
    """Return the line of a node that has `held` chunks of the file, and should have `placed` chunks."""
    tone: Tone
    if held >= placed:
        tone = "good"
    elif held:
        tone = "warn"
    else:
        tone = "bad"
    total = max(placed, held, 1)
    bar = charts.bar(held / total, bar_width, glyphs, tone)
    percentage = fmt.percent(held, total, ended=held == total)
    padded_name = fmt.pad(fmt.clip(fmt.printable(name), _NODE_NAME_WIDTH), _NODE_NAME_WIDTH)
    surplus = " not needed here" if held and not placed else ""
    return ((f"  {padded_name}", ""), *bar, (f" {percentage}", ""), (surplus, "dim"))


def chunk_map(detail: KeyDetail, wanted: int, glyphs: Glyphs, width: int) -> list[Cell]:
    """Return a map of a file's chunks in file order, coloured by how many copies each has.

    For a large file, each cell stands for several chunks and shows the one with the fewest copies.
    """
    copies = [len(chunk.holders) for chunk in detail.chunks]
    if not copies:
        return []
    map_width = max(min(width - len(_MAP_INDENT), _MAP_WIDTH_MAX), _MAP_WIDTH_MIN)
    chunks_per_cell = math.ceil(len(copies) / (map_width * _MAP_ROWS))
    if chunks_per_cell > 1:
        scale = f"each cell is {fmt.plural(chunks_per_cell, 'part')}"
    else:
        scale = "one cell per part of the file"
    copies_by_cell = [min(copies[start : start + chunks_per_cell]) for start in range(0, len(copies), chunks_per_cell)]
    lines: list[Cell] = [(("PARTS   ", "accent"), (scale, "dim"))]
    for start in range(0, len(copies_by_cell), map_width):
        lines.append(_map_line(copies_by_cell[start : start + map_width], wanted, glyphs))
    return lines


def _map_line(copies_by_cell: Sequence[int], wanted: int, glyphs: Glyphs) -> Cell:
    """Return a line of the chunk map. Neighbouring cells of one colour share a span."""
    spans: list[Span] = [(_MAP_INDENT, "")]
    for copies in copies_by_cell:
        sign, tone = _map_cell(copies, wanted, glyphs)
        last_text, last_tone = spans[-1]
        if last_tone == tone:
            spans[-1] = (last_text + sign, tone)
        else:
            spans.append((sign, tone))
    return tuple(spans)


def _map_cell(copies: int, wanted: int, glyphs: Glyphs) -> Span:
    if copies >= wanted:
        return glyphs.chunk, "good"
    digit = str(min(copies, 9))
    return digit, "bad" if copies < 2 else "warn"


def _history(key: str, history: Sequence[KeyEntry]) -> list[Cell]:
    if not history:
        return []
    key_effect = "lists all" if len(history) > _VERSIONS_SHOWN else "compares and restores"
    lines: list[Cell] = [(("HISTORY", "accent"), (f"  {KEY_OF['history']} {key_effect}", "dim"))]
    for version in history[:_VERSIONS_SHOWN]:
        when = fmt.when(version.stored_ms / 1000)
        tone: Tone = "warn" if version.removed else ""
        number_and_author = f" #{version.version}  {fmt.printable(author_text(version))}"
        lines.append(((f"  {when}  ", "dim"), (f"{_size_or_fate(version):<10}", tone), (number_and_author, "dim")))
        if version.renamed_from or version.renamed_to:
            lines.append(cell(f"    {fmt.printable(rename_note(version, key))}", "dim"))
    return lines


def _size_or_fate(version: KeyEntry) -> str:
    if version.renamed_to:
        return "renamed"
    if version.removed:
        return "removed"
    return fmt.size(version.size)
