"""The Home view (shortcut 1): health, the map of nodes, the newest files, transfers, traffic and events.

The boxes form one grid, so that their frames line up. `ClusterPane.show` first sets the lines above the grid, then
chooses the boxes that fit below them (`_arrange`), and then fills the boxes. The usual grid has three rows:

    map of nodes | newest files
    transfers    | traffic
    events       | storage

During an *incident*, such as the loss of a node, its timeline replaces the events, and the under-replicated files
replace the storage. A low pane has only the first two rows, and shows the events in place of the traffic while there is
no transfer and no incident. A narrow pane has only the map, the files and the transfers. In a large pane, the files
have a column of their own.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from rich.cells import cell_len
from textual.app import ComposeResult
from textual.containers import Container
from textual.widget import Widget

from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.empty_view_placeholders import brief
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.home.events import EVENT_COLUMNS, event_cells, latest_events
from dfs_tui.home.health import health_lines, health_tone
from dfs_tui.home.layouts import CARDS_MAX, HEIGHT_MAX, HEIGHT_MIN, has_cards, height_for
from dfs_tui.home.newest_files import NewestFiles
from dfs_tui.home.node_map import NodeMap
from dfs_tui.home.storage import storage_lines
from dfs_tui.home.to_do_line import ToDoLine, count_problems, to_do_text
from dfs_tui.key_names import KEY_OF
from dfs_tui.logs.timeline import TIMELINE_COLUMNS, WHOLE_CLUSTER, Incident, incident_step_cells
from dfs_tui.nodes.render import leader_legend
from dfs_tui.nodes.state import node_rows
from dfs_tui.repair.render import UNDER_REPLICATED_COLUMNS, UnderReplicatedKeys
from dfs_tui.repair.view import list_under_replicated
from dfs_tui.transfers.render import TRANSFER_COLUMNS, counts, nothing_running, remaining_phrases, unseen_note
from dfs_tui.transfers.state import in_order, summarise
from dfs_tui.transfers.view import ACTIVITY_ROW, list_transfers, show_traffic
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import cell, wrap_cell
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

TWO_COLUMNS_MIN = 76  # in a narrower pane, the map takes the whole width and the traffic is left out
THREE_ROWS_MIN = 26  # a lower pane has only one row below the map
LARGE_WIDTH_MIN = 160  # in a pane of at least this width and height, the files get a column of their own
LARGE_HEIGHT_MIN = 42
_FIGURES_HEIGHT = 8  # of the traffic and the storage in such a pane
_TO_DO_LINES_MAX = 3
_FRAME_LINES = 2
_TABLE_EXTRA_LINES = _FRAME_LINES + 1  # a frame and a heading
_ROW_MIN = _TABLE_EXTRA_LINES + 1  # the height of a table with one entry
_ROW_WANTED = _ROW_MIN + 2
_PROGRESS_WIDTH = 23  # what the list of transfers needs beside the name, so that the progress bar stays whole


def row_heights(height: int, nodes: int, *, has_three_rows: bool, as_table: bool) -> list[int]:
    """Share `height` lines between two or three rows of boxes. The first row, which has the map, gets the most.

    `as_table` says that the map lists its `nodes` in a table, because their cards do not fit.
    """
    if has_three_rows:
        rows_below = 2
        min_below = 2 * (_ROW_MIN + 1)
        map_height = height * 11 // 20
    else:
        rows_below = 1
        min_below = _ROW_MIN
        map_height = height - _ROW_WANTED
    if as_table:
        table_height = max(nodes + _TABLE_EXTRA_LINES, height * 2 // 5)
        map_height = min(table_height, height - _ROW_WANTED * rows_below)
    elif nodes:
        cards_height = height_for(nodes, HEIGHT_MIN + 1) + _FRAME_LINES
        map_height = max(map_height, cards_height)
    map_height = min(map_height, height - min_below)
    map_height = max(map_height, _ROW_MIN)
    rest = max(height - map_height, 0)
    if not has_three_rows:
        return [map_height, rest]
    transfers_height = rest * 4 // 7
    transfers_height += transfers_height % 2  # even, so that the two graphs of the traffic are equally high
    transfers_height = min(transfers_height, rest - _ROW_MIN)
    return [map_height, transfers_height, rest - transfers_height]


def large_row_heights(height: int, nodes: int, *, has_transfers: bool) -> list[int]:
    """Return the heights of the map, the transfers, the traffic and the events. Only lists get spare lines."""
    table_height = nodes + _TABLE_EXTRA_LINES
    cards_height = height_for(nodes, HEIGHT_MAX) + _FRAME_LINES + 3  # with some room around the cards
    map_height = table_height if nodes > CARDS_MAX else cards_height
    map_height = min(map_height, height - _FIGURES_HEIGHT - 2 * _ROW_WANTED)
    rest = height - map_height - _FIGURES_HEIGHT
    transfers_height = rest // 2 if has_transfers else _ROW_MIN + 1
    return [map_height, transfers_height, _FIGURES_HEIGHT, rest - transfers_height]


class ClusterPane(Pane):
    """The pane of the Home view."""

    view = "cluster"
    lists_nodes = True
    table: NodeMap

    def __init__(self) -> None:
        super().__init__(NodeMap())
        self.health = Lines("health")
        self.to_do = ToDoLine("to-do-line")
        self.files = NewestFiles()
        self.transfers = VirtualTable("home-transfers", TRANSFER_COLUMNS, follow="start", sorts="rows", noun="transfer")
        self.traffic = Lines("traffic", classes="panel")
        self.events = VirtualTable("home-log", EVENT_COLUMNS, follow="start", noun="line")
        self.storage = Lines("storage", classes="panel")
        # A weak file is one that is under-replicated.
        self.weak = VirtualTable("home-weak", UNDER_REPLICATED_COLUMNS, sorts="rows", noun="file")
        self._grid = Container(
            self.table, self.files, self.transfers, self.events, self.traffic, self.storage, self.weak, id="home-grid"
        )
        self._under_replicated = UnderReplicatedKeys()
        self._arrangement: object = None  # all that the current layout depends on, to notice when it must change

    def compose(self) -> ComposeResult:
        yield self.health
        yield self.to_do
        yield self._grid

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        # No title needs to count the nodes that have not reported, because the lines of health name them.
        return (), (self.table, self.weak, self.files, self.storage)

    def shown_files(self) -> Sequence[str]:
        return [*self.files.keys_on_screen, *(self.weak.ids_on_screen if self.weak.display else ())]

    def main_table(self) -> VirtualTable:
        """Return the list of files if it has the focus, otherwise the map of nodes."""
        return self.files if self.screen.focused is self.files else self.table

    def nodes_of(self, row: str) -> Sequence[str]:
        return super().nodes_of(row) if self.main_table() is self.table else ()

    def select_node(self, node: str) -> None:
        if node != self.table.cursor_id:
            self.table.select(node)

    def selected_transfer(self) -> str:
        return self.transfers.cursor_id.removesuffix(ACTIVITY_ROW) if self.transfers.has_focus else ""

    def enter_opens_to_do(self, view_model: ViewModel) -> bool:
        """Return whether enter leads to the problems, which it does until the user has moved to a node or a file."""
        return not self.table.is_chosen and self.main_table() is self.table and bool(count_problems(view_model))

    def show(self, view_model: ViewModel) -> None:
        width, height = self.size
        has_storage = self._has_three_rows  # without that box, the lines of health show the free space
        health_lines_max = max(height // 6, 1)
        health = health_lines(
            view_model, width - 2, health_lines_max, self._under_replicated, with_room=not has_storage
        )
        self.health.set_lines(health)
        text = to_do_text(view_model, has_enter=self.enter_opens_to_do(view_model))
        to_do = wrap_cell(text, max(width - 2, 1))[:_TO_DO_LINES_MAX]
        self.to_do.set_lines(to_do)
        for tone in ("warn", "bad"):
            self.health.set_class(health_tone(view_model) == tone, f"-{tone}")
        incident = view_model.incident
        has_weak_files = False
        if incident is not None:
            has_weak_files = list_under_replicated(self.weak, self._under_replicated, view_model, counted=False)
        self._arrange(view_model, max(len(health), 1), len(to_do), has_weak_files=has_weak_files)
        self._show_nodes(view_model)
        self.files.show(view_model)
        self._show_transfers(view_model)
        show_traffic(self.traffic, view_model)
        if self.storage.display:
            self.storage.set_title("Storage")
            self.storage.set_lines(storage_lines(view_model, *self.storage.size))
        if self.events.display and incident is not None:
            self._show_incident(view_model, incident)
        elif self.events.display:
            self._show_events(view_model)

    @property
    def _is_narrow(self) -> bool:
        return self.size.width < TWO_COLUMNS_MIN

    @property
    def _is_large(self) -> bool:
        return self.size.width >= LARGE_WIDTH_MIN and self.size.height >= LARGE_HEIGHT_MIN

    @property
    def _has_three_rows(self) -> bool:
        return not self._is_narrow and self.size.height >= THREE_ROWS_MIN

    def _choose_boxes(self, view_model: ViewModel, *, has_weak_files: bool) -> list[Widget]:
        """Return the boxes that fit into the pane, in the order of the grid."""
        boxes: list[Widget] = [self.table, self.files, self.transfers]
        if self._is_narrow:
            return boxes
        if self._is_large:
            weak_box = [self.weak] if has_weak_files else []
            return [*boxes, self.traffic, self.storage, *weak_box, self.events]
        if self._has_three_rows:
            return [*boxes, self.traffic, self.events, self.weak if has_weak_files else self.storage]
        if view_model.transfers or view_model.incident is not None:
            return [*boxes, self.traffic]
        return [*boxes, self.events]

    def _choose_row_heights(self, view_model: ViewModel, grid_height: int) -> list[int]:
        nodes = len(node_rows(view_model.view))
        if self._is_large:
            return large_row_heights(grid_height, nodes, has_transfers=bool(view_model.transfers))
        width = self.size.width
        map_width = width if self._is_narrow else width * 4 // 7  # as in the style sheet
        as_table = nodes > 0 and not has_cards(nodes, map_width - 2)  # inside the frame
        return row_heights(grid_height, nodes, has_three_rows=self._has_three_rows, as_table=as_table)

    def _arrange(self, view_model: ViewModel, health_height: int, to_do_height: int, *, has_weak_files: bool) -> None:
        """Choose the boxes that fit and the height of each row, and lay them out at once if that changes anything."""
        boxes = self._choose_boxes(view_model, has_weak_files=has_weak_files)
        rows = self._choose_row_heights(view_model, self.size.height - health_height - to_do_height)
        arrangement = (boxes, rows, health_height, to_do_height, self._is_narrow)
        if not self.size.height or arrangement == self._arrangement:
            return
        self._arrangement = arrangement
        self._grid.sort_children(key=lambda box: boxes.index(box) if box in boxes else len(boxes))
        for box in self._grid.children:
            box.display = box in boxes
        self._grid.set_class(self._is_narrow, "-stacked")
        self._grid.set_class(self._is_large, "-large")
        self.files.set_class(self._is_large and not has_weak_files, "-whole")
        self._grid.styles.grid_rows = " ".join(map(str, rows))
        self.health.styles.height = health_height
        self.to_do.styles.height = to_do_height
        self.lay_out()

    def _show_nodes(self, view_model: ViewModel) -> None:
        rows = node_rows(view_model.view)
        marked = self.show_marks(self.table, view_model, {row.id for row in rows})
        is_live = view_model.view.connection is ConnectionState.LIVE
        connections = self.table.show(rows, view_model)
        parts = []
        if is_live and connections:
            parts.append(connections)
        if any(row.leader for row in rows):
            parts.append(leader_legend(view_model.glyphs))
        dot = f" {view_model.glyphs.dot} "
        while parts and cell_len(dot.join(parts)) > self.table.size.width - 4:
            parts.pop()
        self.table.set_title("Cluster", marked or self.table.unseen_note() or dot.join(parts))

    def _show_transfers(self, view_model: ViewModel) -> None:
        summary = summarise(view_model.transfers.values(), view_model.now)
        parts = [*unseen_note(view_model), *counts(summary), *remaining_phrases(summary)]
        dot = f" {view_model.glyphs.dot} "
        width = self.transfers.size.width
        while parts and cell_len(dot.join(parts)) > width - 4:
            del parts[0]
        self.transfers.set_title("Transfers", dot.join(parts))
        name_column, *other_columns = TRANSFER_COLUMNS
        name_width = min(name_column.width, max(width - _PROGRESS_WIDTH, 6))
        self.transfers.set_columns((replace(name_column, width=name_width), *other_columns))
        empty = brief(view_model.view, "Transfers") or [nothing_running(view_model)]
        list_transfers(self.transfers, view_model, in_order(view_model.transfers.values()), empty, activity=True)

    def _show_events(self, view_model: ViewModel) -> None:
        lines = latest_events(view_model.log, view_model.timeline)
        by_id = {line.id: line for line in lines}
        self.events.set_columns(EVENT_COLUMNS)
        self.events.set_title("Events")
        log_hint = view_model.key_phrase("view_logs", "shows the whole log.")
        self.events.set_rows(
            list(by_id),
            lambda name: event_cells(by_id[name]),
            empty=brief(view_model.view, "Lines") or [cell(f"No news. {log_hint}", "dim")],
        )

    def _show_incident(self, view_model: ViewModel, incident: Incident) -> None:
        steps = {step.id: step for step in reversed(incident.steps)}  # newest first
        duration = "" if incident.repaired_at else f"for {fmt.duration(view_model.now - incident.begun_at)}, "
        self.events.set_columns(TIMELINE_COLUMNS)
        title = "Missing copies" if incident.title == WHOLE_CLUSTER else f"Outage of {fmt.printable(incident.title)}"
        self.events.set_title(title, f"{duration}{KEY_OF['view_timeline']} shows more")
        self.events.set_rows(list(steps), lambda name: incident_step_cells(incident, steps[name], view_model.glyphs))
