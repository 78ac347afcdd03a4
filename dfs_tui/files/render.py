"""Rows and details of keys."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from dfs_core.client import KeyDetail, KeyEntry
from dfs_tui.cluster.render import why_empty
from dfs_tui.cluster.state import node_names
from dfs_tui.cluster.types import is_link
from dfs_tui.files.state import ASKED_MAX
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

KEY_COLUMNS = (
    Column("key", "KEY", 24, flex=1),
    Column("size", "SIZE", 9, align="right"),
    Column("copies", "COPIES", 7, priority=1),
    Column("age", "AGE", 6, align="right", priority=2),
)


def key_cells(entry: KeyEntry, wanted: int, wall_s: float, glyphs: Glyphs, *, stale: bool, width: int = 0) -> Row:
    """One row of the key list. With `width`, a longer key is clipped in the middle, so that its end stays readable."""
    quiet: Tone = "dim" if stale else ""
    name = fmt.printable(entry.key)
    shown = fmt.clip_middle(name, width, glyphs.ellipsis) if width else name
    folder, slash, leaf = shown.rpartition("/")
    return {
        "key": ((folder + slash, "dim"), (leaf, quiet)),
        "size": cell("link", "dim") if is_link(entry) else cell(fmt.size(entry.size), quiet),
        "copies": cell(fmt.printable(str(entry.copies)), "dim")
        if stale
        else charts.copies(entry.copies, wanted, glyphs),
        "age": cell(fmt.age(wall_s - entry.stored_ms / 1000), "dim"),
    }


_BAR = 20
_MAP_ROWS = 4
_VERSIONS = 6


def key_detail(entry: KeyEntry, picture: ViewModel, width: int, height: int) -> list[Cell]:
    """What is in the file, as far as `height` lines have room, between what the list and what the nodes know of it."""
    names = node_names(picture.view)
    name = fmt.printable(entry.key)
    lines: list[Cell] = [cell(fmt.clip_middle(name, width, picture.glyphs.ellipsis), "strong"), ()]
    facts = picture.facts
    known = facts if isinstance(facts, KeyDetail) and facts.entry.key == entry.key else None
    chunks = f"  ({fmt.plural(known.entry.chunks, 'chunk')})" if known is not None else ""
    size = "a symbolic link; where it leads is below" if is_link(entry) else fmt.size(entry.size)
    lines.append((("size    ", "dim"), (size, ""), (chunks, "dim")))
    by = names.get(entry.stored_by) or fmt.short_id(entry.stored_by)
    age = fmt.age(picture.wall_s - entry.stored_ms / 1000)
    on = f" on {fmt.printable(by)}" if by else ""
    lines.append((("stored  ", "dim"), (fmt.when(entry.stored_ms / 1000), ""), (f"  {age} ago{on}", "dim")))
    if known is None:
        said = facts if isinstance(facts, str) else "asking the nodes ..."
        return [*lines, (), *(cell(text, "dim") for text in fmt.wrap(said, width))]
    if known.entry.hash:
        lines.append((("hash    ", "dim"), (f"b3:{known.entry.hash}"[: max(width - 8, 8)], "")))
    if known.stale:
        lines.append(cell("There is no majority now: this may be out of date.", "warn"))
    lines += [(), *_holders(known, names, picture)]
    more: list[Cell] = []
    if len(known.chunks) > 1:
        more += [(), *chunk_map(known, picture.wanted.of(entry.key), picture.glyphs, width)]
    more += [(), *_history(known.history, picture)]
    room, looked = max(height - len(lines) - len(more) - 2, height // 2, 1), picture.looked
    if looked is None or isinstance(looked, str):
        what = "reading ..." if looked is None else fmt.printable(looked)
        return [*lines, (), (("CONTENT ", "accent"), (what, "dim")), *[()] * room, *more]  # so that nothing jumps
    heading: Cell = (("CONTENT ", "accent"), (looked.what, "dim"), ("  i shows all", "dim"))
    return [*lines, (), heading, *looked.lines[:room], *more]


def _holders(facts: KeyDetail, names: Mapping[str, str], picture: ViewModel) -> list[Cell]:
    chunks = facts.entry.chunks
    if not chunks:
        return [(("COPIES  ", "accent"), ("in the catalog itself, on every full node", ""))]
    # The copies of one chunk may be on other nodes than those of the next, so whole copies are counted by chunks.
    held = sum(facts.holders.values())
    whole = min((len(chunk.holders) for chunk in facts.chunks), default=held // chunks)
    wanted, key = picture.wanted, facts.entry.key
    why = f"  {fmt.printable(wanted.reason(key))}" if wanted.source(key) else ""
    lines: list[Cell] = [(("COPIES  ", "accent"), (f"{whole} of {wanted.of(key)} whole", ""), (why, "dim"))]
    for node in sorted({*facts.holders, *facts.placed}, key=lambda node: names.get(node, node)):
        here, placed = facts.holders.get(node, 0), facts.placed.get(node, 0)
        most = max(placed, here, 1)
        tone: Tone = "good" if here >= placed else "warn" if here else "bad"
        shown = charts.bar(here / most, _BAR, picture.glyphs, tone)
        name = fmt.pad(fmt.clip(fmt.printable(names.get(node, fmt.short_id(node))), 8), 8)
        surplus = " not needed here" if here and not placed else ""
        lines.append(((f"  {name}", ""), *shown, (f" {here}/{most}", ""), (surplus, "dim")))
    if not facts.holders and not facts.placed:
        lines.append(cell("  no reachable node has any of it", "bad"))
    return lines


def chunk_map(facts: KeyDetail, wanted: int, glyphs: Glyphs, width: int) -> list[Cell]:
    """One cell for each chunk or group of chunks in the file's order, coloured by the one with the fewest copies."""
    copies = [len(chunk.holders) for chunk in facts.chunks]
    if not copies:
        return []
    cells = max(min(width - 2, 64), 8) * _MAP_ROWS
    per = -(-len(copies) // cells)
    each = f"each cell is {fmt.plural(per, 'chunk')}" if per > 1 else "one cell a chunk"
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


def _history(history: Sequence[KeyEntry], picture: ViewModel) -> list[Cell]:
    if not history:
        return []
    more = f"  h lists all {len(history)}" if len(history) > _VERSIONS else "  h compares and restores"
    lines: list[Cell] = [(("HISTORY", "accent"), (more, "dim"))]
    for version in history[:_VERSIONS]:
        said = "removed" if version.removed else fmt.size(version.size)
        tone: Tone = "warn" if version.removed else ""
        lines.append(
            (
                (f"  {fmt.when(version.stored_ms / 1000)}  ", "dim"),
                (f"{said:<10}", tone),
                (f" #{version.version}", "dim"),
            )
        )
    return lines


_COMPARISONS = "Comparisons are written size>1g, copies<3, age<1d or node:n3."


def keys_empty(picture: ViewModel) -> list[Cell]:
    """Shown if the key list has no rows."""
    if picture.listed.filter and picture.listed.entries:
        wanted = fmt.printable(picture.listed.filter.text)
        found: list[Cell] = [(("No key matches ", ""), (wanted, "strong"), (".", ""))]
        if odd := next((word for word in picture.listed.filter.words if set(word) & set("<>=:")), ""):
            found += [(), cell(f"{fmt.printable(odd)} was looked for in names.", "warn"), cell(_COMPARISONS, "dim")]
        if unknown := len(picture.listed.unplaced):  # nodes report the locations key by key
            where = f"The locations of {fmt.plural(unknown, 'key')} are not known"
            found.append(cell(f"{where}: nodes are asked about the first {ASKED_MAX}.", "warn"))
        return [*found, (), cell("esc clears the filter", "dim")]
    if picture.past is not None:
        none = "No deleted file is kept." if picture.past.deleted else "Nothing was stored then."
        said = "Loading keys ..." if picture.listed.loading else none
        return [cell(said, "strong"), (), cell("esc shows the current keys, a another moment", "dim")]
    absent = why_empty(picture, "Keys")
    if absent:
        return absent
    if picture.keys.loading:
        return [cell("Loading keys ...", "accent"), (), cell("Keys can be used while the list is loading.", "dim")]
    if not picture.changeable:
        return [cell("Nothing is stored yet.", "strong"), (), cell("What others store is shown here.", "dim")]
    return [
        cell("Nothing is stored yet.", "strong"),
        (),
        (("Drop a file or folder on this window, or press ", ""), ("s", "accent"), (" and type its path.", "")),
    ]
