"""The map of the cluster: cards and lines for a few nodes, and for more a table with their connections."""

from __future__ import annotations

import math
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
_ALL_DETAILS_NODES_MAX = 3  # with more cards, only the connections of the selected one show their details
FRAME_S = 0.2  # the arrows move with each redraw, but no more often than this


def connection_strip(row: NodeRow, rows: Sequence[NodeRow], pairs: Pairs, width: int, glyphs: Glyphs) -> Cell:
    """Return one line of the connection matrix: a symbol for the connection from `row` to each of `rows`.

    If the nodes outnumber the `width` cells, a symbol stands for several of them and shows the most notable state.
    """
    nodes_per_symbol = math.ceil(len(rows) / max(width, 1))
    separator = " " if _spaced_width(len(rows)) <= width else ""
    # None stands for the node itself.
    connections = [None if other.id == row.id else pairs.outline(row, other) for other in rows]
    if nodes_per_symbol > 1:
        starts = range(0, len(connections), nodes_per_symbol)
        connections = [_most_notable(connections[start : start + nodes_per_symbol]) for start in starts]
    spans: list[Span] = []
    for pair, run in groupby(connections):  # equal neighbours share a span
        sign, tone = _symbol(pair, glyphs)
        text = separator.join(sign * len(list(run)))
        if spans:
            text = separator + text
        spans.append((text, tone))
    return tuple(spans)


def _spaced_width(symbols: int) -> int:
    """Return the width of so many symbols with spaces between them."""
    return 2 * symbols - 1


def _most_notable(connections: Sequence[Pair | None]) -> Pair | None:
    return max(filter(None, connections), key=attrgetter("state"), default=None)


def _symbol(pair: Pair | None, glyphs: Glyphs) -> Span:
    if pair is None:
        return " ", ""
    if pair.state is PairState.BUSY:
        left, right = glyphs.arrows[0], glyphs.arrows[1]
        sign = right if pair.bytes_s > 0 else left
    elif pair.state is PairState.IDLE:
        sign = glyphs.linked
    elif pair.state is PairState.BROKEN:
        sign = glyphs.down
    else:
        sign = "?"
    return sign, PAIR_TONES[pair.state]


def connection_count(row: NodeRow, rows: Sequence[NodeRow], pairs: Pairs) -> Cell:
    """Return how many of the other nodes `row` is connected to, for a cluster that is too large for the matrix."""
    reached = pairs.count_reached(row, rows)
    others = len(rows) - 1
    text = f"{reached} of {others}"
    if row.stale:
        return cell(text, "dim")
    reaches_half = 2 * reached >= others
    return cell(text, "" if reaches_half else "bad")


class NodeMap(NodeTable):
    """A table of nodes that draws its rows as connected cards, if they fit and no filter is set.

    The cursor, marks and actions work the same in both forms. All cards are in view, so each keeps its place; the table
    begins with the nodes that need attention.
    """

    def __init__(self) -> None:
        super().__init__("home-nodes", NODE_COLUMNS)
        self._card_layout: Layout | None = None  # None in the form of a table
        self._diagram: Sequence[Cell] = ()
        self._by_id: dict[str, NodeRow] = {}
        self._pairs: Pairs | None = None
        self._frame = 0  # the number of steps that the arrows have moved
        self._frame_at = 0.0
        self._moving = False  # whether the last diagram had arrows
        self._drawn_focused = False  # whether the map had the focus when the diagram was drawn
        self._strips: dict[int, tuple[Cell, Strip]] = {}  # the painted lines of the diagram, by position

    def show(self, rows: Sequence[NodeRow], view_model: ViewModel) -> str:
        """Show the nodes `rows`, and return a text that says how many of their connections work."""
        if self.filter or lay_out(len(rows), *self.size) is None:
            rows = attention_first(rows)
        nodes = {row.id: row for row in rows}
        pairs = Pairs(view_model.view, view_model.traffic, view_model.now)
        self._by_id = nodes
        self._pairs = pairs
        if self._moving and view_model.now - self._frame_at >= FRAME_S:
            self._frame += 1
            self._frame_at = view_model.now
        self.set_columns(self._columns_for(rows))
        links_width = self.column_width("links")
        glyphs = view_model.glyphs

        def cells(row_id: str) -> Row:
            node = nodes[row_id]
            trend = view_model.direction(("node", row_id))
            row = node_cells(node, glyphs, changeable=view_model.changeable, trend=trend)
            has_note = ">address" in row  # with ">", a cell extends over the following columns
            if has_note and node.state in (NodeState.STARTING, NodeState.UNMADE):
                return {**row, ">links": cell(fmt.printable(node.note), "dim")}  # it has no connections yet
            fill = fill_bar(node, self.column_width("fill"), glyphs)
            if len(rows) > EVERY_PAIR_MAX:
                return {**row, "fill": fill, "links": connection_count(node, rows, pairs)}
            return {**row, "fill": fill, "links": connection_strip(node, rows, pairs, links_width, glyphs)}

        self.set_nodes(rows, cells, nodes_empty(view_model))
        return pairs.summary(rows)

    def unseen_note(self) -> str:
        return "" if self._diagram else super().unseen_note()

    def _columns_for(self, rows: Sequence[NodeRow]) -> list[Column]:
        """Return the columns of the table, with as much width for the matrix as it can use and the box can spare."""
        columns = fit_names(NODE_COLUMNS, rows, min(NAME_MAX, self.size.width // 4))
        if len(rows) > EVERY_PAIR_MAX:
            return list(columns)
        name, state, fill, links, *_ = columns  # `fill` is the bar of the used space, and `links` the matrix
        spare = self.size.width - self.margin_width - 1 - name.width - state.width - 2 * GAP  # for links and fill
        spaced_width = _spaced_width(len(rows))
        has_room_for_spaces = spaced_width + GAP + fill.width <= spare
        matrix_width = spaced_width if has_room_for_spaces else len(rows)
        links_width = links.width
        if matrix_width > links.width:  # widen the column; if that is not enough, a symbol stands for several nodes
            nodes_per_symbol = math.ceil(matrix_width / max(spare, 1))
            links_width = math.ceil(matrix_width / nodes_per_symbol)
        fill_width = min(max(spare - links_width - GAP, _FILL_MIN), fill.width)
        widths = {"links": links_width, "fill": fill_width}
        return [replace(column, width=widths.get(column.name, column.width)) for column in columns]

    def refresh_rows(self) -> None:
        old_diagram = self._diagram
        self._diagram = self._draw_cards()
        table_height = len(self.ids) + 1  # with the header
        self.virtual_size = Size(0, 0 if self._diagram else table_height)  # the diagram never scrolls
        if len(old_diagram) != len(self._diagram):  # the diagram has appeared, vanished, or changed its height
            self.scroll_to(y=0, animate=False, immediate=True, force=True)
            self.refresh()
        elif not self._diagram:
            super().refresh_rows()
        else:
            for y, (old, new) in enumerate(zip(old_diagram, self._diagram, strict=True)):
                if old != new:
                    self.refresh_line(y)

    def _draw_cards(self) -> Sequence[Cell]:
        """Return the lines of the diagram, or none if the nodes are shown as a table."""
        size = self.size
        self._drawn_focused = self.styled_focused
        self._card_layout = None if self.filter else lay_out(len(self.ids), size.width, size.height)
        if self._card_layout is None or self._pairs is None:
            return ()
        rows = [self._by_id[row_id] for row_id in self.ids]
        marks = self.marked or ()
        cards = tuple(
            card(
                row,
                (box.width, box.height),
                self.glyphs,
                selected=row.id == self.cursor_id,
                focused=self.styled_focused,
                marked=row.id in marks,
            )
            for row, box in zip(rows, self._card_layout.boxes, strict=True)
        )
        wires = []
        for path in self._card_layout.paths:
            start, end = rows[path.start], rows[path.end]
            detailed = len(rows) <= _ALL_DETAILS_NODES_MAX or self.cursor_id in (start.id, end.id)
            wires.append(wire(self._pairs.between(start, end), detailed=detailed))
        self._moving = any(connection.state is PairState.BUSY for connection in wires)
        frame = self._frame if self._moving else 0
        return diagram(self._card_layout, cards, tuple(wires), (size.width, size.height), self.glyphs, frame)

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
        if self._card_layout is None:
            return
        event.prevent_default()  # the table's handler would take the line for a row
        x, y = event.get_content_offset_capture(self)
        for name, box in zip(self.ids, self._card_layout.boxes, strict=True):
            if box.contains(x, y) and self.select(name) and event.chain > 1:  # one click selects, a second opens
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
