"""Render a node as a card: its name, state, fill level and, as far as the card's size allows, further figures."""

from __future__ import annotations

import msgspec
from rich.cells import cell_len

from dfs_tui.nodes.render import fill_bar, state_label
from dfs_tui.nodes.state import GONE, NodeRow, NodeState
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Tone, cell, clip_cell, text_of

_PADDED_MIN = 14  # a narrower card has no margin inside its border
_ONE_DECIMAL_BELOW = 9.95  # a larger number has two digits without it
_BORDERS = {  # by (ASCII only, emphasised)
    (False, False): tuple("╭╮╰╯─│"),
    (False, True): tuple("┏┓┗┛━┃"),
    (True, False): tuple("++++-|"),
    (True, True): tuple("++++=|"),
}


class Card(msgspec.Struct, frozen=True):
    """The lines of a card, including its border, and the tone of that border."""

    lines: tuple[Cell, ...]
    border: Tone


def card(
    row: NodeRow, size: tuple[int, int], glyphs: Glyphs, *, selected: bool, focused: bool, marked: bool = False
) -> Card:
    """Return the card of a node in `size` (width, height) cells. `focused` is true if the map has the focus."""
    width, height = size
    state_tone = state_label(row, glyphs)[1]
    border: Tone = "accent" if selected and focused else "dim"
    if state_tone in ("warn", "bad") and not row.stale:
        border = state_tone
    plain = glyphs.box == "ascii"
    top_left, top_right, bottom_left, bottom_right, level, upright = _BORDERS[plain, selected and (focused or plain)]

    def edge(label: Cell, left: str, right: str) -> Cell:
        rest = width - 2 - cell_len(text_of(label))
        return (left + level * (rest // 2), border), *label, (level * (rest - rest // 2) + right, border)

    margin = " " * (width >= _PADDED_MIN)
    inner = width - 2 - 2 * len(margin)
    lines = [edge(_title(row, width - 2, glyphs, selected=selected, marked=marked), top_left, top_right)]
    for content in (*_contents(row, inner, height - 2, glyphs), *[()] * height)[: height - 2]:
        clipped, used = clip_cell(content, inner, glyphs.ellipsis)
        lines.append(((upright + margin, border), *clipped, (" " * (inner - used) + margin + upright, border)))
    role = _role(row, width - 4, height)
    lines.append(edge(cell(f" {role} ", "dim") if role else (), bottom_left, bottom_right))
    return Card(tuple(lines), border)


def _role(row: NodeRow, width: int, height: int) -> str:
    """Return the label of the lower border: the node's duty, and whether it is on this machine."""
    duty = row.duty if row.duty != "leader" or height > 4 else ""
    if not row.is_own:
        return duty
    places = ("this machine", "here")
    labels = [f"{duty}, {place}" for place in places if row.role == "vault"]  # the title marks the leader
    return next((label for label in (*labels, *places) if len(label) <= width), places[-1])


def _title(row: NodeRow, width: int, glyphs: Glyphs, *, selected: bool, marked: bool) -> Cell:
    cursor, mark = f"{glyphs.cursor} " * selected, f"{glyphs.mark} " * marked
    star = f" {glyphs.leader}" * row.leader
    name = fmt.clip(fmt.printable(row.name), width - 2 - len(cursor + mark + star), glyphs.ellipsis)
    quiet: Tone = "dim" if row.stale else ""
    return (f" {cursor}", "accent"), (mark, "good"), (name, quiet or "strong"), (f"{star} ", quiet or "accent")


def _contents(row: NodeRow, width: int, height: int, glyphs: Glyphs) -> list[Cell]:
    """Return the lines inside a card, the most important first. The caller drops those that do not fit."""
    label, tone = state_label(row, glyphs)
    sign, tone = label.partition(" ")[0], "dim" if row.stale else tone
    quiet: Tone = "dim" if row.stale or row.state in GONE else ""
    up = row.state is NodeState.UP and not row.storage_failed
    stored = fmt.size(row.size_bytes) if row.size_bytes >= 0 and row.state not in GONE else ""  # as in the Storage box
    state: Cell = ((label, tone),)
    if height == 1:
        return [((f"{sign} ", tone), *fill_bar(row, width - 2, glyphs)) if up else state]
    room = width - len(label)
    if up and len(stored) >= room:
        stored = _short_size(stored, room - 1)
    if len(stored) < room:
        state = (*state, (stored.rjust(room), quiet or "strong"))
    elif row.state is NodeState.DRAINING:
        state = ((sign, tone), (stored.rjust(width - 1), quiet or "strong"))
    note = fmt.wrap(row.note, width) if row.note and not row.stale else []
    if 0 < len(note) < height:  # a part of a note says nothing; the details of the node have all of it
        note_tone: Tone = "good" if row.safe else "dim" if row.state is NodeState.STARTING else "warn"
        return [state, *(cell(text, note_tone) for text in note)]
    lines = [state, fill_bar(row, width, glyphs)]
    if row.up_s > 0 and not quiet:
        lines.append(_uptime(row.up_s, width))
    return [*lines, cell(fmt.printable(row.address), "dim")] if len(row.address) <= width else lines


def _short_size(size: str, width: int) -> str:
    """Shorten a size such as "25.2 MiB" to "25 MiB", or to "25M" if that is wider than `width`."""
    number, _, unit = size.partition(" ")
    value = float(number)
    rounded = f"{value:.1f}" if value < _ONE_DECIMAL_BELOW else f"{value:.0f}"
    with_unit = f"{rounded} {unit}"
    return with_unit if len(with_unit) <= width else f"{rounded}{unit[0]}"


def _uptime(up_s: float, width: int) -> Cell:
    age = fmt.age(up_s)
    label = "up for" if len(f"up for {age}") <= width else "up"
    return (label, "dim"), (age.rjust(width - len(label)), "")
