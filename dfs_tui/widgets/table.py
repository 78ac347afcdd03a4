"""A virtual table: it draws only the visible rows, so its cost does not depend on the number of rows.

The table stores no data. It is given row ids and a function that returns the cells of a row. The cursor follows a row
*id*: it stays on its row when rows are added, removed or moved, and keeps its position if that row disappears. Clicking
a heading sorts by that column, a second click reverses the order, and a third restores the default order.
`refresh_rows` repaints only the lines whose cells have changed.

Textual's DataTable is not used because it measures every cell of every row on loading, and repaints everything after a
change.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Mapping, Sequence
from functools import cache
from typing import ClassVar, Literal

from rich.cells import cell_len
from rich.segment import Segment
from rich.style import Style
from textual import events
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.message import Message
from textual.scroll_view import ScrollView
from textual.scrollbar import ScrollTo
from textual.strip import Strip

from dfs_tui.textual_internals.lazy_styles import LazyStyles
from dfs_tui.textual_internals.partial_repaint import share_sides
from dfs_tui.widgets.cells import (
    EMPTY_CELL,
    GAP,
    Cell,
    Column,
    Row,
    SizedColumn,
    cell,
    clip_cell,
    fit,
    text_of,
    wrap_cell,
)
from dfs_tui.widgets.color_quantization import can_blend
from dfs_tui.widgets.filter import Ordering, RowFilter, nothing_found
from dfs_tui.widgets.format import clip, printable
from dfs_tui.widgets.input_events import CursorMoved, HeadingClicked, RowChosen
from dfs_tui.widgets.text_lines import BoxTitles, base_style, blanks, component_style, line, refresh_lines, tone_style

Cells = Callable[[str], Row]
TableContents = tuple[Sequence[str], Cells, Sequence[Cell]]
_PLAIN_BAR = Style(reverse=True)  # where no tint can be mixed; tones would turn into patches of background
_PALE_TONES = ("dim", "faint")
_LARGE = Size(140, 14)
_FILTER_TEXT_WIDTH = 30  # maximum width of the filter text in the border


class CachedScrollView(ScrollView, can_focus=True):
    """A scrollable widget that is redrawn only when its appearance changes.

    Textual discards a widget's cached lines and styles whenever the focus changes, which happens on every switch of
    views, and so would redraw an unchanged table. When drawing, use `styled_focused` (whether the widget is styled as
    focused) instead of `has_focus`.
    """

    def __init__(self, id: str) -> None:  # noqa: A002 - Textual's parameter name
        super().__init__(id=id)
        self.disable_messages(events.Show)  # nothing handles it, and each message slows a view switch
        self.regains_focus = False  # whether it gets the focus whenever its view is shown
        self.styled_focused = False

    def on_focus(self, event: events.Focus) -> None:
        """Only set `has_focus`. Textual's default handler would also discard all cached lines."""
        event.prevent_default()
        self.has_focus = True

    def on_blur(self, event: events.Blur) -> None:
        event.prevent_default()
        self.has_focus = False

    def watch_has_focus(self, has_focus: bool) -> None:
        """Restyle the widget after it gains or loses the focus.

        This is skipped if it lost the focus because it was hidden, and will get the focus back when it is shown again.
        """
        hidden = any(not part.display for part in self.ancestors_with_self)
        if has_focus == self.styled_focused or (self.regains_focus and not has_focus and hidden):
            return
        super().watch_has_focus(has_focus)
        self.refresh()

    def notify_style_update(self) -> None:
        self.styled_focused = self.has_focus
        super().notify_style_update()


GUTTER = 2  # cells left of the first column, for the cursor's glyph
SORTED_MAX = 2000  # longer lists are not sorted, because each sort needs the cells of all rows
MARK_GUTTER = 2  # additional cells in tables whose rows can be marked


class VirtualTable(LazyStyles, CachedScrollView, BoxTitles):  # type: ignore[misc]  # a class method of Textual
    """A table that renders only its visible rows.

    Call `set_rows` when the list of rows has changed, and `refresh_rows` when only their contents may have changed.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("j,down", "move(1)", show=False),
        Binding("k,up", "move(-1)", show=False),
        Binding("g,home", "edge(0)", show=False),
        Binding("G,end", "edge(1)", show=False),
        Binding("ctrl+f,pagedown", "page(1)", show=False),
        Binding("ctrl+b,pageup", "page(-1)", show=False),
        Binding("ctrl+d", "page(0.5)", show=False),
        Binding("ctrl+u", "page(-0.5)", show=False),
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
        """Create an empty table.

        `sorts` says who sorts the rows when the user clicks a heading: "rows" for the table itself, "app" for the app
        (which gets a `HeadingClicked` message), or "" for nobody. `noun` is what one row is called, such as "node". If
        it is set, the table can filter its rows by their text.
        """
        super().__init__(id=f"{name}-table")
        self.sorts = sorts
        self.ordering = Ordering()  # the sort order that the header shows
        self.noun = noun
        self.filter = RowFilter()
        self.table = name
        self.columns = tuple(columns)
        self.headings: Mapping[str, str] = {}  # by column, to show instead of its title
        self.follow = follow  # a cursor at this end of the list follows new rows
        self.is_selected_elsewhere = False  # whether it takes the keys of a field, and so has the bar without the focus
        self.stays_on_top = False  # whether the cursor stays on the first row until the user moves it
        self.shows_cursor = True  # false hides even the cursor's sign, in a view whose lists share one cursor
        self.marked: Container[str] | None = None  # the ids of the marked rows; None if rows cannot be marked
        self._unfiltered: TableContents = ((), lambda _: {}, ())  # the last arguments of `set_rows`, before filtering
        self.ids: Sequence[str] = ()  # the ids of the rows after filtering, in display order
        self._cells: Cells = lambda _: {}
        self._known_cells: dict[str, Row] = {}  # a row is read once to compare it, and again to paint it
        self._empty: tuple[Cell, ...] = ()
        self._count = 0  # the number of rows when they were last set
        self._row = 0
        self.cursor_id = ""  # the id of the row under the cursor; empty if there are no rows
        self._painted: dict[int, tuple[Cell, ...]] = {}
        self._placed: tuple[SizedColumn, ...] = ()
        self._placed_for = -1
        self._drawn_size = Size(0, 0)
        share_sides(self)

    @classmethod
    @cache
    def bound_keys(cls) -> frozenset[str]:
        """Return the keys that this kind of table handles itself."""
        declared = (binding for base in cls.__mro__ for binding in vars(base).get("BINDINGS", ()))
        return frozenset(binding.key for binding in Binding.make_bindings(declared))

    def on_mount(self) -> None:
        self.set_columns(self.columns)

    # -- contents

    @property
    def margin_width(self) -> int:
        """The number of cells to the left of the first column."""
        return GUTTER if self.marked is None else GUTTER + MARK_GUTTER

    @property
    def at_end(self) -> bool:
        """Whether the cursor is on the last row."""
        return self._row >= self._count - 1

    @property
    def ids_on_screen(self) -> Sequence[str]:
        """The ids of the rows that are scrolled into view."""
        top = self.scroll_offset.y
        return [self.ids[row] for row in range(top, min(top + self.size.height - 1, len(self.ids)))]

    @property
    def full_height(self) -> int:
        """The height needed to show everything: the header and all rows, or the placeholder text of an empty table."""
        rows = len(self._unfiltered[0])  # unfiltered, so that typing a filter does not move other boxes
        return rows + 1 if rows else len(self._placeholder_lines()) + 3

    def column_width(self, name: str) -> int:
        """Return the current width of the column `name`, or 0 if it is hidden."""
        return next((placed.width for placed in self._layout() if placed.column.name == name), 0)

    def set_columns(self, columns: Sequence[Column]) -> None:
        """Replace the columns, applying the user's settings for which of them to show."""
        if (settings := getattr(self.app, "settings", None)) is not None:
            columns = settings.arranged(columns)
        if tuple(columns) != self.columns:
            self.columns = tuple(columns)
            self._placed_for = -1
            self._painted.clear()
            self.refresh()

    def set_rows(self, ids: Sequence[str], cells: Cells, *, empty: Sequence[Cell] = ()) -> None:
        """Show the rows `ids`, or the lines `empty` if there are none.

        `cells` returns the contents of a row. `ids` is not copied: call this again after changing it.
        """
        at_end = self.at_end
        ids, cells, empty = self._apply_filter((ids, cells, empty))
        resized = len(ids) != self._count  # the caller may pass the same list object with more rows
        if self.sorts != "app" and self.ordering.column and len(ids) > SORTED_MAX:
            self.ordering = Ordering()  # the header must not show an order that the rows do not have
        elif self.sorts != "app" and self.ordering.column:
            ids = self.ordering.sort(ids, cells)
        self.ids, self._cells, self._empty, self._known_cells = ids, cells, tuple(empty), {}
        self._count = len(ids)
        self._place_cursor(at_end=at_end)
        if resized:
            self.virtual_size = Size(0, len(ids) + 1)
            if self.follow == "end" and at_end:
                self._scroll_to_cursor()
                self.call_after_refresh(
                    self._scroll_to_cursor
                )  # the longer list can only be scrolled after the next layout
        self.refresh_rows()

    def set_filter(self, filtered: RowFilter) -> None:
        """Set the filter, and apply it to the current rows."""
        self.filter = filtered
        if not filtered:
            self.set_count("")
        ids, cells, empty = self._unfiltered
        self.set_rows(ids, cells, empty=empty)

    def hidden(self, rows: Collection[str]) -> int:
        """Return how many of `rows` the filter hides."""
        return len(rows) - sum(row in rows for row in self.filter.select(*self._unfiltered[:2])) if self.filter else 0

    def _apply_filter(self, contents: TableContents) -> TableContents:
        """Remember the unfiltered rows, and return those that match the filter. Shows the number of matches in the
        border.
        """
        self._unfiltered = contents
        if not self.filter:
            return contents
        every, cells, empty = contents
        ids = self.filter.select(every, cells)
        text = clip(printable(self.filter.text), _FILTER_TEXT_WIDTH, self.glyphs.ellipsis)
        self.set_count(f"{len(ids)} of {len(every)} {self.glyphs.dot} /{text}")
        return ids, cells, nothing_found(self.noun, self.filter.text) if every else empty

    def refresh_rows(self) -> None:
        """Repaint the lines that have changed."""
        self._known_cells = {}
        if not self.is_attached or not self.display:
            return
        layout = self._layout()
        changed = [y for y in range(self.size.height) if self._painted.get(y) != self._line_content(y, layout)]
        refresh_lines(self, changed)

    def select(self, row_id: str) -> bool:
        """Move the cursor to the row `row_id`, and return whether that row exists.

        If the filter hides the row, the filter is cleared.
        """
        position = self._position(row_id)
        if position is None and self.filter and row_id in self._unfiltered[0]:
            self.set_filter(RowFilter())
            position = self._position(row_id)
        if position is None:
            return False
        self._move_cursor_to(position)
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
            self._set_cursor_id("")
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
            self.call_after_refresh(self._scroll_to_cursor)
        self._set_cursor_id(self.ids[self._row])

    def _set_cursor_id(self, row_id: str) -> None:
        if row_id != self.cursor_id:
            self.cursor_id = row_id
            if self.is_attached:
                self.post_message(CursorMoved(self.table, row_id))

    def _move_cursor_to(self, row: int) -> None:
        if not self.ids:
            return
        before, self.stays_on_top = self._row, False
        self._row = min(max(row, 0), len(self.ids) - 1)
        self._set_cursor_id(self.ids[self._row])
        self._scroll_to_cursor()
        self.refresh_line(before + 1)
        self.refresh_cursor()

    def refresh_cursor(self) -> None:
        """Repaint the row under the cursor."""
        self.refresh_line(self._row + 1)

    def _scroll_to_cursor(self) -> None:
        if not self.size.height:
            return  # called again once the table has a height
        visible_rows = max(self.size.height - 1, 1)
        top = self.scroll_offset.y
        wanted = min(max(top, self._row - visible_rows + 1), self._row)
        if wanted != top:
            # Scroll immediately, even if there is no scrollbar yet, so that the cursor move and the scroll are painted
            # together.
            self.scroll_to(y=wanted, animate=False, immediate=True, force=True)

    def action_move(self, rows: int) -> None:
        self._move_cursor_to(self._row + rows)

    def action_page(self, pages: float) -> None:
        self._move_cursor_to(self._row + int(pages * max(self.size.height - 2, 1)))

    def action_edge(self, end: int) -> None:
        self._move_cursor_to(len(self.ids) - 1 if end else 0)

    def on_mouse_scroll_up(self, event: events.MouseScrollUp) -> None:
        self._scroll_by_user(event, self.scroll_offset.y - self.app.scroll_sensitivity_y)

    def on_mouse_scroll_down(self, event: events.MouseScrollDown) -> None:
        self._scroll_by_user(event, self.scroll_offset.y + self.app.scroll_sensitivity_y)

    def on_scroll_to(self, message: ScrollTo) -> None:
        """Scroll in response to a drag of the scrollbar."""
        self._scroll_by_user(message, message.y or 0.0)

    def _scroll_by_user(self, message: Message, row: float) -> None:
        """Scroll so that `row` is at the top, and move the cursor into view so that the next update does not scroll
        back.
        """
        message.stop()
        message.prevent_default()
        visible_rows = max(self.size.height - 1, 1)
        last = max(self._count - visible_rows, 0)
        top = min(max(round(row), 0), last)
        self.scroll_to(y=top, animate=False, immediate=True, force=True)
        row = min(max(self._row, top), top + visible_rows - 1)
        if self.follow and last and top == (last if self.follow == "end" else 0):
            row = self._count - 1 if self.follow == "end" else 0  # resume following new rows
        self._move_cursor_to(row)

    def action_choose(self) -> None:
        if self.cursor_id:
            self.post_message(RowChosen(self.table, self.cursor_id))

    def on_click(self, event: events.Click) -> None:
        offset = event.get_content_offset_capture(self)
        if offset.y == 0:
            self._click_heading(offset.x)
            return
        row = self.scroll_offset.y + offset.y - 1
        if 0 <= row < len(self.ids):
            again = row == self._row
            self._move_cursor_to(row)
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
        if self.size != self._drawn_size:  # the event also arrives when the table is merely shown again
            self._drawn_size = self.size
            self._placed_for = -1
            self._painted.clear()
        self._scroll_to_cursor()

    @property
    def columns_width(self) -> int:
        """The width that the columns share."""
        return max(self.size.width - self.margin_width - 1, 0)

    def _layout(self) -> tuple[SizedColumn, ...]:
        available = self.columns_width
        if available != self._placed_for:
            self._placed = fit(self.columns, available)
            self._placed_for = available
        return self._placed

    def _line_content(self, y: int, layout: Sequence[SizedColumn]) -> tuple[Cell, ...]:
        """Return the content of screen line `y` as a comparable value, which is used to detect the lines that have
        changed.
        """
        if y == 0:
            return (cell("header" if self.ids else "", ""), cell(f"{self.ordering}{self.margin_width}{self.headings}"))
        row = self.scroll_offset.y + y - 1
        if row >= len(self.ids):
            return () if self.ids else self._placeholder_at(y)
        if (cells := self._known_cells.get(row_id := self.ids[row])) is None:
            cells = self._known_cells[row_id] = self._cells(row_id)
        marked = self.marked is not None and row_id in self.marked
        sign = cell("cursor", "strong" if self._takes_keys else "") if self._has_cursor(row) else EMPTY_CELL
        mark = cell(self.glyphs.mark if marked else "", "good" if self.marked is not None else "")
        found: list[Cell] = [sign, mark]
        for placed in layout:
            wide = cells.get(f">{placed.column.name}")
            if wide is not None:
                found.append(wide)
                break
            found.append(cells.get(placed.column.name, EMPTY_CELL))
        return tuple(found)

    @property
    def _takes_keys(self) -> bool:
        """Whether the cursor's row has the bar. At most one list on screen does, and none behind a dialog."""
        return (self.styled_focused or self.is_selected_elsewhere) and self.screen.is_active

    def _has_cursor(self, row: int) -> bool:
        return self.shows_cursor and row == self._row

    def _placeholder_at(self, y: int) -> tuple[Cell, ...]:
        """Return the content of screen line `y` of an empty table. A large table has its text in the middle."""
        lines, (width, height) = self._placeholder_lines(), self.size
        is_large = width >= _LARGE.width and height >= _LARGE.height
        at = y - ((height - len(lines)) // 2 if is_large else min(2, max(height - len(lines), 1)))
        if not 0 <= at < len(lines):
            return ()
        indent = (width - cell_len(text_of(lines[at]))) // 2 - GUTTER if is_large else 0
        return (((blanks(max(indent, 0)), ""), *lines[at]),)

    def _placeholder_lines(self) -> list[Cell]:
        """Return the placeholder text of an empty table, wrapped to its width."""
        available = max(self.size.width - GUTTER - 1, 0)  # a wrapped line ends with a space
        return [
            part
            for placeholder in self._empty
            for part in (wrap_cell(placeholder, available) if available else [placeholder])
        ]

    def render_line(self, y: int) -> Strip:
        layout = self._layout()
        content = self._line_content(y, layout)
        self._painted[y] = content
        width = self.size.width
        base = base_style(self)
        row = self.scroll_offset.y + y - 1
        if y == 0:
            return self._header(width, base) if self.ids else Strip.blank(width, base)
        if row < len(self.ids):
            return self._body(content, layout, self._has_cursor(row), width, base)
        if content:
            return line(self, ((blanks(GUTTER), ""), *content[0]), width, base, self.glyphs.ellipsis)
        return Strip.blank(width, base)

    def _header(self, width: int, base: Style) -> Strip:
        style = component_style(self, "table--header")
        segments = [Segment(blanks(self.margin_width), style)]
        for index, placed in enumerate(self._layout()):
            title = self.headings.get(placed.column.name, placed.column.title)
            if placed.column.name == self.ordering.column:
                sign = self.glyphs.sort_down if self.ordering.reverse else self.glyphs.sort_up
                title = f"{title} {sign}" if placed.column.align == "left" else f"{sign} {title}"
            if index:
                segments.append(Segment(blanks(GAP), style))
            text = title[: placed.width]
            fill = blanks(placed.width - len(text))
            segments.append(Segment(fill + text if placed.column.align == "right" else text + fill, style))
        return Strip(segments).adjust_cell_length(width, style)

    def _body(
        self, content: tuple[Cell, ...], layout: Sequence[SizedColumn], at_cursor: bool, width: int, base: Style
    ) -> Strip:
        has_bar = at_cursor and self._takes_keys
        if has_bar and can_blend(self.app):
            base = base + Style(bgcolor=component_style(self, "table--cursor").bgcolor)
        sign = self.glyphs.cursor if at_cursor else " "
        tone = tone_style(self, "accent" if has_bar else "dim")
        segments = [Segment(f"{sign} ", base + tone)]
        if self.marked is not None:
            segments.append(Segment(f"{text_of(content[1]) or ' '} ", base + tone_style(self, "good")))
        used = self.margin_width
        for index, spans in enumerate(content[2:]):
            placed = layout[index]
            if index:
                segments.append(Segment(blanks(GAP), base))
                used += GAP
            last = index == len(content) - 3
            available = width - used - 1 if last and index < len(layout) - 1 else placed.width
            clipped, length = clip_cell(spans, available, self.glyphs.ellipsis)
            if has_bar:  # pale text would vanish in its tint
                clipped = tuple((text, "" if tone in _PALE_TONES else tone) for text, tone in clipped)
            drawn = [Segment(text, base + tone_style(self, span_tone)) for text, span_tone in clipped if text]
            fill = Segment(blanks(available - length), base)
            segments += (
                [fill, *drawn] if placed.column.align == "right" and available == placed.width else [*drawn, fill]
            )
            used += available
        if used > width:
            strip = Strip(segments).adjust_cell_length(width, base).simplify()
        else:
            strip = Strip(Segment.simplify([*segments, Segment(blanks(width - used), base)]), width)
        if has_bar and not can_blend(self.app):
            return Strip([Segment(strip.text, base + _PLAIN_BAR)], width)
        return strip


NAVIGATION_KEYS = frozenset(key for binding in VirtualTable.BINDINGS for key in binding.key.split(","))  # type: ignore[union-attr]
