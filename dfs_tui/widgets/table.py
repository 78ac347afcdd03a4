"""A table that draws only the rows on screen, so that its cost does not depend on their number.

It gets row ids and a function that returns the cells of a row; it stores no data. The cursor belongs to an *id*: if
rows are added, removed or moved, it stays on its row, and if that row is gone, at its position. A click on a heading
sorts by it, a second one reverses the order, a third one restores the table's own order. `refresh_rows` repaints only
lines whose cells have changed.

Textual's DataTable measures every cell of every row when it loads, and repaints everything after a change.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Sequence
from typing import ClassVar, Literal

from rich.segment import Segment
from rich.style import Style
from textual import events
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.message import Message
from textual.scroll_view import ScrollView
from textual.scrollbar import ScrollTo
from textual.strip import Strip

from dfs_tui.widgets.cells import GAP, NOTHING, Cell, Column, Placed, Row, cell, clip_cell, fit, text_of, wrap_cell
from dfs_tui.widgets.filter import Ordering, RowFilter, nothing_found
from dfs_tui.widgets.format import clip, printable
from dfs_tui.widgets.messages import CursorMoved, HeadingClicked, RowChosen
from dfs_tui.widgets.text_lines import BoxTitles, LazyStyles, blanks, ground, line, tone_style

Cells = Callable[[str], Row]
Given = tuple[Sequence[str], Cells, Sequence[Cell]]
_WIDTH = 30  # of the filter's text in the title


class CachedScrollView(ScrollView, can_focus=True):
    """A scrolling widget that is drawn again only if it looks different.

    Textual forgets the lines and styles of a widget whenever the focus changes, which happens at every switch of views.
    The whole table would be drawn again without a change. `styled_focused`: is it drawn as focused? Use this instead
    of `has_focus` when drawing.
    """

    def __init__(self, id: str) -> None:  # noqa: A002 - Textual's own word
        super().__init__(id=id)
        self.regains_focus = False  # gets the focus whenever its view is shown
        self.styled_focused = False
        self._places: object = None  # the sizes of the last layout

    def _size_updated(self, size: Size, virtual_size: Size, container_size: Size, layout: bool = True) -> bool:
        """Ignore layouts without a change: Textual would repaint the scrollbar each time."""
        places = (size, container_size, self.virtual_size, self.show_vertical_scrollbar)
        if places == self._places:
            virtual_size = self.virtual_size
        self._places = places
        return super()._size_updated(size, virtual_size, container_size, layout)

    def _on_focus(self, event: events.Focus) -> None:
        """Do only what `watch_has_focus` does. Textual's own handler would always forget all lines."""
        event.prevent_default()
        self.has_focus = True

    def _on_blur(self, event: events.Blur) -> None:
        event.prevent_default()
        self.has_focus = False

    def watch_has_focus(self, has_focus: bool) -> None:
        """Change the style, unless the widget is hidden and will have the focus again when it is shown."""
        hidden = any(not part.display for part in self.ancestors_with_self)
        if has_focus == self.styled_focused or (self.regains_focus and not has_focus and hidden):
            return
        super().watch_has_focus(has_focus)
        self.refresh()

    def notify_style_update(self) -> None:
        self.styled_focused = self.has_focus
        super().notify_style_update()


GUTTER = 2  # cells left of the first column, for the cursor's glyph
SORTED_MAX = 2000  # longer lists are not sorted, because that needs the cells of all rows each time
MARK_GUTTER = 2  # additional cells in tables whose rows can be marked


class VirtualTable(LazyStyles, CachedScrollView, BoxTitles):  # type: ignore[misc]  # a class method of Textual
    """Call `set_rows` when the list has changed, and `refresh_rows` when only the contents of rows may have."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("j,down", "move(1)", show=False),
        Binding("k,up", "move(-1)", show=False),
        Binding("g,home", "edge(0)", show=False),
        Binding("G,end", "edge(1)", show=False),
        Binding("ctrl+f,pagedown", "page(1)", show=False),
        Binding("ctrl+b,pageup", "page(-1)", show=False),
        Binding("enter", "choose", show=False),
        Binding("right", "app.focus_next", show=False),
        Binding("left", "app.focus_previous", show=False),
    ]

    def __init__(
        self,
        name: str,
        columns: Sequence[Column],
        *,
        follow: Literal["", "start", "end"] = "",
        sorts: Literal["", "rows", "app"] = "",
        noun: str = "",
    ) -> None:
        """`sorts`: who sorts after a click on a heading: nobody, the table, or the app (`HeadingClicked`).

        `noun`: the name of a row ("node"). If it is set, the table filters its rows by their text.
        """
        super().__init__(id=f"{name}-table")
        self.sorts = sorts
        self.ordering = Ordering()  # what the heading says
        self.noun = noun
        self.filter = RowFilter()
        self.table = name
        self.columns = tuple(columns)
        self.follow = follow  # if the cursor is at this end, it moves with new rows
        self.stays_on_top = False  # until the cursor is moved, it is on the first row
        self.marked: Container[str] | None = None  # the marked rows; None: rows cannot be marked
        self._given: Given = ((), lambda _: {}, ())  # with the rows that the filter hides
        self.ids: Sequence[str] = ()  # of all rows in order
        self._cells: Cells = lambda _: {}
        self._empty: tuple[Cell, ...] = ()
        self._count = 0  # the number of rows when they were last set
        self._row = 0
        self.cursor_id = ""  # the row under the cursor; empty: there are no rows
        self._painted: dict[int, tuple[Cell, ...]] = {}
        self._placed: tuple[Placed, ...] = ()
        self._placed_for = -1
        self._drawn_size = Size(0, 0)

    def on_mount(self) -> None:
        self.set_columns(self.columns)

    # -- contents

    @property
    def margin_width(self) -> int:
        """Cells left of the first column."""
        return GUTTER if self.marked is None else GUTTER + MARK_GUTTER

    @property
    def at_end(self) -> bool:
        """Is the cursor on the last row?"""
        return self._row >= self._count - 1

    @property
    def lines_wanted(self) -> int:
        """The number of lines to show everything: the heading and rows, or the text in place of rows."""
        rows = len(self._given[0])  # without the filter, so that typing one does not move other boxes
        return rows + 1 if rows else len(self._said()) + 3

    def name_width(self, name: str) -> int:
        """The current width of the column `name`; 0 if it is not shown."""
        return next((placed.width for placed in self._layout() if placed.column.name == name), 0)

    def sentence_width(self, name: str) -> int:
        """The room from the column `name` to the end of the row."""
        widths = {placed.column.name: placed.width for placed in self._layout()}
        after = list(widths)[list(widths).index(name) :] if name in widths else []
        return sum(widths[each] + GAP for each in after) - GAP if after else 0

    def set_columns(self, columns: Sequence[Column]) -> None:
        """Use other columns from the next `set_rows` on: those of them that the user wants to see."""
        if (settings := getattr(self.app, "settings", None)) is not None:
            columns = settings.arranged(columns)
        if tuple(columns) != self.columns:
            self.columns = tuple(columns)
            self._placed_for = -1
            self._painted.clear()
            self.refresh()

    def set_rows(self, ids: Sequence[str], cells: Cells, *, empty: Sequence[Cell] = ()) -> None:
        """Show these rows, else `empty`. The ids are not copied: call this again after changing them."""
        at_end = self.at_end
        ids, cells, empty = self._let_through((ids, cells, empty))
        grown = len(ids) != self._count  # it may be the same list with more rows
        if self.sorts != "app" and self.ordering.column and len(ids) <= SORTED_MAX:
            ids = self.ordering.in_this_order(ids, cells)
        self.ids, self._cells, self._empty = ids, cells, tuple(empty)
        self._count = len(ids)
        self._place_cursor(at_end=at_end)
        if grown:
            self.virtual_size = Size(0, len(ids) + 1)
            if self.follow == "end" and at_end:
                self._reveal()
                self.call_after_refresh(self._reveal)  # a longer list can be scrolled after the next layout
        self.refresh_rows()

    def show_only(self, filtered: RowFilter) -> None:
        """Use this filter from now on."""
        self.filter = filtered
        if not filtered:
            self.set_count("")
        ids, cells, empty = self._given
        self.set_rows(ids, cells, empty=empty)

    def hidden(self, rows: Collection[str]) -> int:
        """How many of these rows the filter hides."""
        return len(rows) - sum(row in rows for row in self.filter.select(*self._given[:2])) if self.filter else 0

    def _let_through(self, given: Given) -> Given:
        """The rows that match the filter."""
        self._given = given
        if not self.filter:
            return given
        every, cells, empty = given
        ids = self.filter.select(every, cells)
        text = clip(printable(self.filter.text), _WIDTH, self.glyphs.ellipsis)
        self.set_count(f"{len(ids)} of {len(every)} {self.glyphs.dot} /{text}")
        return ids, cells, nothing_found(self.noun, self.filter.text) if every else empty

    def refresh_rows(self) -> None:
        """Repaint the lines that have changed."""
        if not self.is_attached or not self.display:
            return
        height = self.size.height
        for y in range(height):
            if self._painted.get(y) != self._look(y):
                self.refresh_line(y + self.scroll_offset.y)

    def select(self, row_id: str) -> bool:
        """Put the cursor on this row. If a filter hides it, the filter is removed. False if the row does not exist."""
        position = self._position(row_id)
        if position is None and self.filter and row_id in self._given[0]:
            self.show_only(RowFilter())
            position = self._position(row_id)
        if position is None:
            return False
        self._go(position)
        return True

    # -- the cursor

    def _position(self, row_id: str) -> int | None:
        try:
            return self.ids.index(row_id)
        except ValueError:
            return None

    def _place_cursor(self, *, at_end: bool) -> None:
        count = len(self.ids)
        if not count:
            self._row = 0
            self._say("")
            return
        if self.follow == "end" and at_end:
            self._row = count - 1
        elif self.stays_on_top:
            self._row = 0
        elif self.follow == "start" and self._row == 0 and not self.has_focus:
            pass
        elif self._row >= count or self.ids[self._row] != self.cursor_id:
            found = self._position(self.cursor_id) if self.cursor_id else None
            self._row = found if found is not None else min(self._row, count - 1)
            self.call_after_refresh(self._reveal)
        self._say(self.ids[self._row])

    def _say(self, row_id: str) -> None:
        if row_id != self.cursor_id:
            self.cursor_id = row_id
            if self.is_attached:
                self.post_message(CursorMoved(self.table, row_id))

    def _go(self, row: int) -> None:
        if not self.ids:
            return
        before, self.stays_on_top = self._row, False
        self._row = min(max(row, 0), len(self.ids) - 1)
        self._say(self.ids[self._row])
        self._reveal()
        self.refresh_line(before + 1)
        self.refresh_line(self._row + 1)

    def _reveal(self) -> None:
        if not self.size.height:
            return  # called again once there is space
        room = max(self.size.height - 1, 1)
        top = self.scroll_offset.y
        wanted = min(max(top, self._row - room + 1), self._row)
        if wanted != top:
            # At once, so that the step and the scrolling are painted together, even before there is a scrollbar.
            self.scroll_to(y=wanted, animate=False, immediate=True, force=True)

    def action_move(self, rows: int) -> None:
        self._go(self._row + rows)

    def action_page(self, pages: int) -> None:
        self._go(self._row + pages * max(self.size.height - 2, 1))

    def action_edge(self, end: int) -> None:
        self._go(len(self.ids) - 1 if end else 0)

    def on_mouse_scroll_up(self, event: events.MouseScrollUp) -> None:
        self._scroll_by_hand(event, self.scroll_offset.y - self.app.scroll_sensitivity_y)

    def on_mouse_scroll_down(self, event: events.MouseScrollDown) -> None:
        self._scroll_by_hand(event, self.scroll_offset.y + self.app.scroll_sensitivity_y)

    def on_scroll_to(self, message: ScrollTo) -> None:
        """The scrollbar was dragged."""
        self._scroll_by_hand(message, message.y or 0.0)

    def _scroll_by_hand(self, message: Message, row: float) -> None:
        """Scroll to this row, and take the cursor along. Otherwise the next change would bring the view back to it."""
        message.stop()
        message.prevent_default()
        room = max(self.size.height - 1, 1)
        last = max(self._count - room, 0)
        top = min(max(round(row), 0), last)
        self.scroll_to(y=top, animate=False, immediate=True, force=True)
        row = min(max(self._row, top), top + room - 1)
        if self.follow and last and top == (last if self.follow == "end" else 0):
            row = self._count - 1 if self.follow == "end" else 0  # it follows new rows again
        self._go(row)

    def action_choose(self) -> None:
        if self.cursor_id:
            self.post_message(RowChosen(self.table, self.cursor_id))

    def on_click(self, event: events.Click) -> None:
        place = event.get_content_offset_capture(self)
        if place.y == 0:
            self._click_heading(place.x)
            return
        row = self.scroll_offset.y + place.y - 1
        if 0 <= row < len(self.ids):
            again = row == self._row
            self._go(row)
            if again and event.chain > 1:
                self.action_choose()

    def _click_heading(self, x: int) -> None:
        end = self.margin_width
        for placed in self._layout() if self.sorts else ():
            end += placed.width + GAP
            if x < end and placed.column.title:
                name = placed.column.name
                if self.sorts == "rows":
                    self.ordering = self.ordering.clicked(name, numbers=placed.column.align == "right")
                self.post_message(HeadingClicked(self.table, name))
                return
            if x < end:
                return

    # -- drawing

    def on_resize(self) -> None:
        if self.size != self._drawn_size:  # not only shown again
            self._drawn_size = self.size
            self._placed_for = -1
            self._painted.clear()
        self._reveal()

    def _layout(self) -> tuple[Placed, ...]:
        room = max(self.size.width - self.margin_width - 1, 0)
        if room != self._placed_for:
            self._placed = fit(self.columns, room)
            self._placed_for = room
        return self._placed

    def _look(self, y: int) -> tuple[Cell, ...]:
        """The content of line `y` as a value that can be compared."""
        if y == 0:
            return (cell("header" if self.ids else "", ""), cell(f"{self.ordering}{self.margin_width}"))
        row = self.scroll_offset.y + y - 1
        if row >= len(self.ids):
            said = self._said() if not self.ids else ()
            return (said[y - 2],) if 0 <= y - 2 < len(said) else ()
        cells = self._cells(self.ids[row])
        marked = self.marked is not None and self.ids[row] in self.marked
        sign = cell("cursor", "strong" if self.styled_focused else "") if row == self._row else NOTHING
        mark = cell(self.glyphs.mark if marked else "", "good" if self.marked is not None else "")
        found: list[Cell] = [sign, mark]
        for placed in self._layout():
            wide = cells.get(f">{placed.column.name}")
            if wide is not None:
                found.append(wide)
                break
            found.append(cells.get(placed.column.name, NOTHING))
        return tuple(found)

    def _said(self) -> list[Cell]:
        """The text in place of rows, wrapped."""
        room = max(self.size.width - GUTTER - 1, 0)  # a wrapped line ends with a space
        return [part for said in self._empty for part in (wrap_cell(said, room) if room else [said])]

    def render_line(self, y: int) -> Strip:
        look = self._look(y)
        self._painted[y] = look
        width = self.size.width
        base = ground(self)
        row = self.scroll_offset.y + y - 1
        if y == 0:
            return self._header(width, base) if self.ids else Strip.blank(width, base)
        if row < len(self.ids):
            return self._body(look, row == self._row, width, base)
        if look:
            return line(self, ((blanks(GUTTER), ""), *look[0]), width, base, self.glyphs.ellipsis)
        return Strip.blank(width, base)

    def _header(self, width: int, base: Style) -> Strip:
        style = self.get_component_rich_style("table--header")
        segments = [Segment(blanks(self.margin_width), style)]
        for index, placed in enumerate(self._layout()):
            title = placed.column.title
            if placed.column.name == self.ordering.column:
                sign = self.glyphs.sort_down if self.ordering.reverse else self.glyphs.sort_up
                title = f"{title} {sign}" if placed.column.align == "left" else f"{sign} {title}"
            if index:
                segments.append(Segment(blanks(GAP), style))
            text = title[: placed.width]
            fill = blanks(placed.width - len(text))
            segments.append(Segment(fill + text if placed.column.align == "right" else text + fill, style))
        return Strip(segments).adjust_cell_length(width, style)

    def _body(self, look: tuple[Cell, ...], at_cursor: bool, width: int, base: Style) -> Strip:
        if at_cursor and self.styled_focused:
            base = base + Style(bgcolor=self.get_component_rich_style("table--cursor").bgcolor)
        sign = self.glyphs.cursor if at_cursor else " "
        tone = tone_style(self, "accent" if self.styled_focused else "dim")
        segments = [Segment(f"{sign} ", base + tone)]
        if self.marked is not None:
            segments.append(Segment(f"{text_of(look[1]) or ' '} ", base + tone_style(self, "good")))
        used = self.margin_width
        layout = self._layout()
        for index, spans in enumerate(look[2:]):
            placed = layout[index]
            if index:
                segments.append(Segment(blanks(GAP), base))
                used += GAP
            last = index == len(look) - 3
            room = width - used - 1 if last and index < len(layout) - 1 else placed.width
            clipped, length = clip_cell(spans, room, self.glyphs.ellipsis)
            drawn = [Segment(text, base + tone_style(self, span_tone)) for text, span_tone in clipped if text]
            fill = Segment(blanks(room - length), base)
            segments += [fill, *drawn] if placed.column.align == "right" and room == placed.width else [*drawn, fill]
            used += room
        return Strip(segments).adjust_cell_length(width, base).simplify()


MOVING = frozenset(key for binding in VirtualTable.BINDINGS for key in binding.key.split(","))  # type: ignore[union-attr]
