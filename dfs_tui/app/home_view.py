"""The Home view (shortcut 1): health, the map of nodes, the newest files, transfers, traffic and events.

The boxes form one grid, so that their frames line up. While the cluster recovers from the loss of a node, the timeline
of the incident and the under-replicated files take the places of the events and the storage. A low window has one row
below the map: the transfers, and beside them the traffic, or the events while there is no transfer and no incident. In
a large window, the files have a column of their own.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from rich.cells import cell_len
from textual.app import ComposeResult
from textual.containers import Container
from textual.widget import Widget

from dfs_core.problems.released_texts import decode_event, says_invited
from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.empty_view_placeholders import brief
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.home.health import health_lines, health_tone
from dfs_tui.home.layouts import CARDS_MAX, HEIGHT_MAX, HEIGHT_MIN, has_cards, height_for
from dfs_tui.home.newest_files import NewestFiles
from dfs_tui.home.node_map import NodeMap
from dfs_tui.home.storage import storage_lines
from dfs_tui.home.to_do_line import ToDoLine, count_problems, to_do_text
from dfs_tui.logs.render import HOME_LOG_COLUMNS, home_log_cells
from dfs_tui.logs.state import LogLine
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

LOG_LINES = 50
TWO_COLUMNS_MIN = 76  # in a narrower pane, the map takes the whole width and the traffic is left out
THREE_ROWS_MIN = 26  # a lower pane has only one row below the map
LARGE_MIN = (160, 42)  # the size of a pane in which the files get a column of their own
_FIGURES_HEIGHT = 8  # of the traffic and the storage in such a pane
_TO_DO_LINES_MAX = 3
_ROW_MIN = 4  # a frame, a heading and one row


def row_heights(height: int, nodes: int, *, three: bool, as_table: bool) -> list[int]:
    """Share `height` lines between two or three rows of boxes. The first row, which has the map, gets the most."""
    below = 2 if three else 1
    wanted = height * 11 // 20 if three else height - 6
    if as_table:
        wanted = min(max(nodes + 3, height * 2 // 5), height - 6 * below)
    elif nodes:
        wanted = max(wanted, height_for(nodes, HEIGHT_MIN + 1) + 2)
    first = max(min(wanted, height - (_ROW_MIN + three) * below), _ROW_MIN)
    rest = max(height - first, 0)
    second = min(rest - _ROW_MIN, (rest * 4 // 7 + 1) // 2 * 2)  # even, so that the two graphs are equally high
    return [first, second, rest - second] if three else [first, rest]


def large_row_heights(height: int, nodes: int, *, transfers: bool) -> list[int]:
    """Return the heights of the map, the transfers, the traffic and the events. Only lists get spare lines."""
    wanted = nodes + 3 if nodes > CARDS_MAX else height_for(nodes, HEIGHT_MAX) + 5
    first = min(wanted, height - _FIGURES_HEIGHT - 2 * (_ROW_MIN + 2))
    rest = height - first - _FIGURES_HEIGHT
    second = rest // 2 if transfers else _ROW_MIN + 1
    return [first, second, _FIGURES_HEIGHT, rest - second]


def _for_home(lines: Sequence[LogLine]) -> list[LogLine]:
    """Return `lines` without those about connections and invitations, and with each change of health once."""
    return [
        line
        for line in lines
        if not line.is_repeated and not says_invited(line.text) and (line.health or decode_event(line.text) is None)
    ]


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
        self.events = VirtualTable("home-log", HOME_LOG_COLUMNS, follow="start", noun="line")
        self.storage = Lines("storage", classes="panel")
        self.weak = VirtualTable("home-weak", UNDER_REPLICATED_COLUMNS, sorts="rows", noun="file")
        self._grid = Container(
            self.table, self.files, self.transfers, self.events, self.traffic, self.storage, self.weak, id="home-grid"
        )
        self._weakest = UnderReplicatedKeys()
        self._arrangement: object = None

    def compose(self) -> ComposeResult:
        yield self.health
        yield self.to_do
        yield self._grid

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        return (), (self.table, self.weak, self.files, self.storage)  # the lines of health name the silent nodes

    def shown_files(self) -> Sequence[str]:
        return [*self.files.ids_on_screen, *(self.weak.ids_on_screen if self.weak.display else ())]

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
        has_storage = width >= TWO_COLUMNS_MIN and height >= THREE_ROWS_MIN
        problems = health_lines(view_model, width - 2, max(height // 6, 1), self._weakest, with_room=not has_storage)
        self.health.set_lines(problems)
        text = to_do_text(view_model, has_enter=self.enter_opens_to_do(view_model))
        to_do = wrap_cell(text, max(width - 2, 1))[:_TO_DO_LINES_MAX]
        self.to_do.set_lines(to_do)
        for tone in ("warn", "bad"):
            self.health.set_class(health_tone(view_model) == tone, f"-{tone}")
        incident = view_model.incident
        weak = incident is not None and list_under_replicated(self.weak, self._weakest, view_model, counted=False)
        self._arrange(view_model, max(len(problems), 1), len(to_do), weak=weak)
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

    def _arrange(self, view_model: ViewModel, health_height: int, to_do_height: int, *, weak: bool) -> None:
        """Choose the boxes that fit and the height of each row, and lay them out at once if that changes anything."""
        width, height = self.size
        three = height >= THREE_ROWS_MIN
        stacked = width < TWO_COLUMNS_MIN
        boxes: list[Widget] = [self.table, self.files]
        if stacked:
            boxes.append(self.transfers)
        elif three:
            boxes += [self.transfers, self.traffic, self.events, self.weak if weak else self.storage]
        elif view_model.transfers or view_model.incident is not None:
            boxes += [self.transfers, self.traffic]
        else:
            boxes += [self.transfers, self.events]
        large, nodes = width >= LARGE_MIN[0] and height >= LARGE_MIN[1], len(node_rows(view_model.view))
        grid_height = height - health_height - to_do_height
        map_width = (width if stacked else width * 4 // 7) - 2  # as in the style sheet, without the frame
        as_table = nodes > 0 and not has_cards(nodes, map_width)
        rows = row_heights(grid_height, nodes, three=len(boxes) > 4, as_table=as_table)
        if large:
            boxes = [
                self.table,
                self.files,
                self.transfers,
                self.traffic,
                self.storage,
                *[self.weak] * weak,
                self.events,
            ]
            rows = large_row_heights(grid_height, nodes, transfers=bool(view_model.transfers))
        if not height or (arrangement := (boxes, rows, health_height, to_do_height, stacked)) == self._arrangement:
            return
        self._arrangement = arrangement
        self._grid.sort_children(key=lambda box: boxes.index(box) if box in boxes else len(boxes))
        for box in self._grid.children:
            box.display = box in boxes
        self._grid.set_class(stacked, "-stacked")
        self._grid.set_class(large, "-large")
        self.files.set_class(large and not weak, "-whole")
        self._grid.styles.grid_rows = " ".join(map(str, rows))
        self.health.styles.height = health_height
        self.to_do.styles.height = to_do_height
        self.lay_out()

    def _show_nodes(self, view_model: ViewModel) -> None:
        rows = node_rows(view_model.view)
        marked = self.show_marks(self.table, view_model, {row.id for row in rows})
        live = view_model.view.connection is ConnectionState.LIVE
        connections = self.table.show(rows, view_model)
        legend = leader_legend(view_model.glyphs) * any(row.leader for row in rows)
        parts = [*filter(None, (connections * live, legend))]
        dot = f" {view_model.glyphs.dot} "
        while parts and cell_len(dot.join(parts)) > self.table.size.width - 4:
            parts.pop()
        self.table.set_title("Cluster", marked or self.table.unseen_note() or dot.join(parts))

    def _show_transfers(self, view_model: ViewModel) -> None:
        summary = summarise(view_model.transfers.values(), view_model.now)
        parts = [*unseen_note(view_model), *counts(summary), *remaining_phrases(summary)]
        while cell_len(subtitle := f" {view_model.glyphs.dot} ".join(parts)) > max(self.transfers.size.width - 4, 0):
            del parts[0]
        self.transfers.set_title("Transfers", subtitle)
        name, *others = TRANSFER_COLUMNS
        narrow = min(name.width, max(self.transfers.size.width - 23, 6))  # the progress bar stays whole
        self.transfers.set_columns((replace(name, width=narrow), *others))
        empty = brief(view_model.view, "Transfers") or [nothing_running(view_model)]
        list_transfers(self.transfers, view_model, in_order(view_model.transfers.values()), empty, activity=True)

    def _show_events(self, view_model: ViewModel) -> None:
        lines = _for_home(view_model.log.latest(LOG_LINES))
        by_id = {line.id: line for line in lines}
        self.events.set_columns(HOME_LOG_COLUMNS)
        self.events.set_title("Events")
        self.events.set_rows(
            list(by_id),
            lambda name: home_log_cells(by_id[name], view_model.glyphs),
            empty=brief(view_model.view, "Lines") or [cell("No news. 6 shows the whole log.", "dim")],
        )

    def _show_incident(self, view_model: ViewModel, incident: Incident) -> None:
        moments = {moment.id: moment for moment in reversed(incident.steps)}
        duration = "" if incident.repaired_at else f"for {fmt.duration(view_model.now - incident.begun_at)}, "
        self.events.set_columns(TIMELINE_COLUMNS)
        title = "Missing copies" if incident.title == WHOLE_CLUSTER else f"Outage of {fmt.printable(incident.title)}"
        self.events.set_title(title, f"{duration}t shows more")
        self.events.set_rows(
            list(moments), lambda name: incident_step_cells(incident, moments[name], view_model.glyphs)
        )
