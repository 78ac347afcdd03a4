"""The map of the cluster: cards and lines for a few nodes, and for more a table with their connections."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING

from textual import events
from textual.geometry import Size
from textual.strip import Strip

from dfs_tui.home.cards import card
from dfs_tui.home.diagram import PAIR_TONES, diagram, wire
from dfs_tui.home.layouts import Layout, lay_out
from dfs_tui.nodes.render import NODE_COLUMNS, fill_bar, fit_names, node_cells, nodes_empty
from dfs_tui.nodes.state import NAME_MAX, NodeRow, NodeState, attention_first
from dfs_tui.nodes.table import NodeTable
from dfs_tui.peers.pairs import EVERY_PAIR_MAX, Pair, Pairs, PairState
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import GAP, Cell, Column, Glyphs, Row, Span, cell
from dfs_tui.widgets.text_lines import base_style, line

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_FILL_MIN = 7  # a percentage and three cells of the bar
FRAME_S = 0.2  # the arrows move with each redraw, but no more often than this


def connection_strip(row: NodeRow, rows: Sequence[NodeRow], pairs: Pairs, width: int, glyphs: Glyphs) -> Cell:
    """Return one line of the connection matrix: a symbol for the connection from `row` to each of `rows`.

    If the nodes outnumber the `width` cells, a symbol stands for several of them and shows the most notable state.
    """
    each = -(-len(rows) // max(width, 1))
    space = " " * (2 * len(rows) - 1 <= width)
    found = [None if other.id == row.id else pairs.outline(row, other) for other in rows]
    if each > 1:
        groups = (filter(None, found[start : start + each]) for start in range(0, len(found), each))
        found = [max(group, key=attrgetter("state"), default=None) for group in groups]
    spans: list[Span] = []
    for pair, run in groupby(found):
        signs = space.join((" " if pair is None else _sign(pair, glyphs)) * len([*run]))
        spans.append((space * bool(spans) + signs, "" if pair is None else PAIR_TONES[pair.state]))
    return tuple(spans)


def connection_count(row: NodeRow, rows: Sequence[NodeRow], pairs: Pairs) -> Cell:
    """Return how many of the other nodes `row` is connected to, for a cluster that is too large for the matrix."""
    reached, others = pairs.count_reached(row, rows), len(rows) - 1
    return cell(f"{reached} of {others}", "dim" if row.stale else "" if 2 * reached >= others else "bad")


def _sign(pair: Pair, glyphs: Glyphs) -> str:
    if pair.state is PairState.BUSY:
        return glyphs.arrows[pair.bytes_s > 0]
    return {PairState.IDLE: glyphs.linked, PairState.BROKEN: glyphs.down}.get(pair.state, "?")


class NodeMap(NodeTable):
    """A table of nodes that draws its rows as connected cards, if they fit and no filter is set.

    The cursor, marks and actions work the same in both forms. All cards are in view, so each keeps its place; the table
    begins with the nodes that need attention.
    """

    def __init__(self) -> None:
        super().__init__("home-nodes", NODE_COLUMNS)
        self._cards: Layout | None = None  # None in the form of a table
        self._diagram: Sequence[Cell] = ()
        self._by_id: dict[str, NodeRow] = {}
        self._pairs: Pairs | None = None
        self._frame, self._frame_at = 0, 0.0
        self._moving = False  # whether the last diagram had arrows
        self._drawn_focused = False
        self._strips: dict[int, tuple[Cell, Strip]] = {}  # the painted lines of the diagram, by position

    def show(self, rows: Sequence[NodeRow], view_model: ViewModel) -> str:
        """Show the nodes `rows`, and return a text that says how many of their connections work."""
        if self.filter or lay_out(len(rows), *self.size) is None:
            rows = attention_first(rows)
        nodes = self._by_id = {row.id: row for row in rows}
        pairs = self._pairs = Pairs(view_model.view, view_model.traffic, view_model.now)
        if self._moving and view_model.now - self._frame_at >= FRAME_S:
            self._frame, self._frame_at = self._frame + 1, view_model.now
        self.set_columns(self._columns_for(rows))
        width, glyphs = self.column_width("links"), view_model.glyphs

        def cells(name: str) -> Row:
            trend = view_model.direction(("node", name))
            row = node_cells(nodes[name], glyphs, changeable=view_model.changeable, trend=trend)
            if nodes[name].state in (NodeState.STARTING, NodeState.UNMADE) and ">address" in row:
                return {**row, ">links": cell(fmt.printable(nodes[name].note), "dim")}  # it has no connections yet
            fill = fill_bar(nodes[name], self.column_width("fill"), glyphs)
            if len(rows) > EVERY_PAIR_MAX:
                return {**row, "fill": fill, "links": connection_count(nodes[name], rows, pairs)}
            return {**row, "fill": fill, "links": connection_strip(nodes[name], rows, pairs, width, glyphs)}

        self.set_nodes(rows, cells, nodes_empty(view_model))
        return pairs.summary(rows)

    def unseen_note(self) -> str:
        return "" if self._diagram else super().unseen_note()

    def _columns_for(self, rows: Sequence[NodeRow]) -> list[Column]:
        """Return the columns of the table, with as much width for the matrix as it can use and the box can spare."""
        name, state, fill, links, *_ = columns = fit_names(NODE_COLUMNS, rows, min(NAME_MAX, self.size.width // 4))
        if len(rows) > EVERY_PAIR_MAX:
            return [*columns]
        spare = self.size.width - self.margin_width - 1 - name.width - state.width - 2 * GAP
        spaced = 2 * len(rows) - 1
        wanted = max(spaced if spaced + GAP + fill.width <= spare else len(rows), links.width)
        width = -(-wanted // -(-wanted // max(spare, 1))) if wanted > links.width else wanted
        widths = {"links": width, "fill": min(max(spare - width - GAP, _FILL_MIN), fill.width)}
        return [replace(column, width=widths.get(column.name, column.width)) for column in columns]

    def refresh_rows(self) -> None:
        before, self._diagram = self._diagram, self._draw_cards()
        self.virtual_size = Size(0, 0 if self._diagram else len(self.ids) + 1)
        if bool(before) != bool(self._diagram) or (before and len(before) != len(self._diagram)):
            self.scroll_to(y=0, animate=False, immediate=True, force=True)
            self.refresh()
        elif not self._diagram:
            super().refresh_rows()
        else:
            for y, (old, new) in enumerate(zip(before, self._diagram, strict=True)):
                if old != new:
                    self.refresh_line(y)

    def _draw_cards(self) -> Sequence[Cell]:
        """Return the lines of the diagram, or none if the nodes are shown as a table."""
        size, self._drawn_focused = self.size, self.styled_focused
        self._cards = None if self.filter else lay_out(len(self.ids), size.width, size.height)
        if self._cards is None or self._pairs is None:
            return ()
        rows, marks = [self._by_id[name] for name in self.ids], self.marked or ()
        cards = tuple(
            card(
                row,
                (box.width, box.height),
                self.glyphs,
                selected=row.id == self.cursor_id,
                focused=self.styled_focused,
                marked=row.id in marks,
            )
            for row, box in zip(rows, self._cards.boxes, strict=True)
        )
        ends = [(rows[path.start], rows[path.end]) for path in self._cards.paths]
        wires = tuple(
            wire(self._pairs.between(one, other), detailed=len(rows) <= 3 or self.cursor_id in (one.id, other.id))
            for one, other in ends
        )
        moving = self._moving = any(each.state is PairState.BUSY for each in wires)
        return diagram(self._cards, cards, wires, (size.width, size.height), self.glyphs, self._frame * moving)

    def _move_cursor_to(self, row: int) -> None:
        before = self.cursor_id
        super()._move_cursor_to(row)
        if self._diagram and self.cursor_id != before:
            self.refresh_rows()

    def _scroll_to_cursor(self) -> None:
        if not self._diagram:
            super()._scroll_to_cursor()

    def watch_has_focus(self, has_focus: bool) -> None:
        super().watch_has_focus(has_focus)
        self.call_later(self._show_focus)

    def _show_focus(self) -> None:
        if self.styled_focused != self._drawn_focused:
            self.refresh_rows()

    def on_resize(self) -> None:
        if self.size != self._drawn_size:  # the event also arrives when the map is merely shown again
            self.refresh_rows()

    def on_click(self, event: events.Click) -> None:
        if self._cards is None:
            return
        event.prevent_default()  # the table's handler would take the line for a row
        x, y = event.get_content_offset_capture(self)
        for name, box in zip(self.ids, self._cards.boxes, strict=True):
            if box.contains(x, y) and self.select(name) and event.chain > 1:
                self.action_choose()

    def render_line(self, y: int) -> Strip:
        if not self._diagram:
            return super().render_line(y)
        spans = self._diagram[y] if y < len(self._diagram) else ()
        drawn, strip = self._strips.get(y, (None, None))
        if strip is None or drawn != spans:
            strip = line(self, spans, self.size.width, base_style(self), self.glyphs.ellipsis)
            self._strips[y] = spans, strip
        return strip

    def notify_style_update(self) -> None:
        self._strips = {}
        super().notify_style_update()
