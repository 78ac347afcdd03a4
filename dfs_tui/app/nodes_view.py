"""The Nodes view: the table of nodes, the boxes Peers, Repair and Space, and the details of the selection.

The nodes stay on top, and the three boxes form the *band* below them. The user selects one of these four *parts*, which
decides what is shown below the band: the one detail box and the one box of graphs describe a node, a connection or a
kind of data. While Space is selected, the table of nodes shows the space that each node uses.
`nodes_layout.py` calculates the heights of the boxes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from textual import events
from textual.app import ComposeResult
from textual.containers import Container
from textual.widget import Widget

from dfs_core.client import FreeableFound
from dfs_tui.app.nodes_layout import (
    BOX_MIN,
    DETAIL_MIN,
    NARROW,
    DetailSize,
    Needs,
    boxes_in_band,
    heights_of,
    shows_table,
)
from dfs_tui.cluster.empty_view_placeholders import brief, why_empty
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.key_names import KEY_OF
from dfs_tui.logs.detail import node_event_lines
from dfs_tui.nodes.load_graphs import (
    load_lines,
    load_summary,
    machines,
    node_load_lines,
    overload_summary,
    running,
)
from dfs_tui.nodes.render import (
    NODE_COLUMNS_WIDE,
    fit_names,
    leader_legend,
    node_cells,
    node_detail,
    nodes_empty,
    operator_lines,
)
from dfs_tui.nodes.state import NAME_MAX, NodeRow, attention_first, node_rows, row_id, shared_disk_note
from dfs_tui.nodes.table import NodeTable
from dfs_tui.peers.render import PEER_COLUMNS, link_detail, link_graphs, reachability_lines
from dfs_tui.peers.state import PeerLink, links_around, peer_links, reachability_of, way_back
from dfs_tui.peers.view import list_peers
from dfs_tui.repair.render import UNDER_REPLICATED_COLUMNS, UnderReplicatedKeys, repair_lines
from dfs_tui.repair.state import WORKER_COLUMNS, link_of, worker_rows
from dfs_tui.repair.view import list_under_replicated, list_workers
from dfs_tui.space.render import (
    ACCOUNT_COLUMNS,
    GROUP_COLUMNS,
    account_cells,
    detail_lines,
    group_cells,
    measured_text,
    summary_lines,
)
from dfs_tui.space.state import groups_in, with_inline_content
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, cell
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.app.view_model import ViewModel

_PARTS = ("nodes", "peers", "repair", "space")  # in the order of the tab key
_LOAD_COLUMNS = ("cpu", "memory", "disk")
_BOX_MARGINS = 4  # the columns that the frame and the padding of a box take


class NodesPane(Pane):
    """The pane of the Nodes view."""

    view = "nodes"
    lists_nodes = True
    app: DfsApp
    table: NodeTable

    def __init__(self) -> None:
        super().__init__(NodeTable("nodes", NODE_COLUMNS_WIDE), Lines("node-detail", classes="panel"))
        self.peers = VirtualTable("peers", PEER_COLUMNS, sorts="rows", noun="connection")
        self.repair = Lines("repair-summary", "panel")
        self.space = Lines("space-summary", "panel")
        self.workers_table = VirtualTable("workers", WORKER_COLUMNS, sorts="rows", noun="worker")
        # A weak file is one that is under-replicated.
        self.weak = VirtualTable("repair-weak", UNDER_REPLICATED_COLUMNS, sorts="rows", noun="file")
        self.groups = VirtualTable("space", GROUP_COLUMNS)  # what uses the space
        self.graphs = Lines("node-graphs", "panel")  # of the selected node or connection
        self.all_loads = Lines("machines", "panel")  # the load graphs of all machines
        self._summaries = Container(self.repair, self.space, id="node-summaries")
        self._band = Container(self.peers, self._summaries, id="node-band")
        self._below = Container(self.workers_table, self.weak, self.groups, self.detail, self.graphs, id="node-below")
        self._tables = dict(zip(_PARTS, (self.table, self.peers, self.workers_table, self.groups), strict=True))
        self._under_replicated = UnderReplicatedKeys()
        self._arrangement: object = None  # the boxes and heights that were laid out last; None forces a new layout

    def compose(self) -> ComposeResult:
        yield from (self.table, self._band, self.all_loads, self._below)

    # -- the selection

    def main_table(self) -> VirtualTable:
        return self._tables[self.part]

    def open_part(self, name: str) -> None:
        super().open_part(name)
        self._band.display = self._below.display = self.main_table().display = True  # so that it can take the focus
        self._arrangement = None

    def switch_box(self, step: int) -> bool:
        """Move the focus forwards (`step` 1) or backwards (-1): within the selected part if possible, else beyond."""
        next_table = self._next_table_in_part(step)
        if next_table is None:
            self.app.enter(_PARTS[(_PARTS.index(self.part) + step) % len(_PARTS)])
            return True
        next_table.display = True
        self._arrangement = None
        self.screen.set_focus(next_table, scroll_visible=False)
        self.app.draw()
        return True

    def _next_table_in_part(self, step: int) -> VirtualTable | None:
        """Return the selected part's other table, if it lies in the direction `step`. Repair and Space have two."""
        second = {"repair": self.weak, "space": self.table}.get(self.part)
        if second is None or not second.ids:
            return None
        is_backwards = step < 0
        if self.screen.focused is second:
            return self.main_table() if is_backwards else None
        return None if is_backwards else second

    def on_click(self, event: events.Click) -> None:
        parts: dict[Widget, str] = {self.peers: "peers", self.repair: "repair", self.space: "space"}
        if self.part != "space":  # the table of nodes also belongs to Space while that is selected
            parts[self.table] = "nodes"
        box, _ = self.screen.get_widget_at(event.screen_x, event.screen_y)
        part = parts.get(box, self.part)
        if part != self.part:
            self.app.enter(part, box.cursor_id if isinstance(box, VirtualTable) else "")

    def selected_node(self) -> str:
        return self.table.cursor_id if self.part == "nodes" else ""

    def nodes_of(self, row: str) -> Sequence[str]:
        return super().nodes_of(row) if self.part == "nodes" else self.nodes_by_row.get(row, ())

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        lists = (self.table, self.workers_table, self.weak, self.groups)
        return lists, (self.peers, self.repair, self.space, self.detail, self.graphs, self.all_loads)

    def shown_files(self) -> Sequence[str]:
        return self.weak.ids_on_screen if self.weak.display else ()

    # -- drawing

    def show(self, view_model: ViewModel) -> None:
        rows = {row.id: row for row in attention_first(node_rows(view_model.view))}
        usage = self._space_usage(view_model)
        self.nodes_by_row = {}
        self._show_nodes(view_model, rows, usage)
        link = self._show_peers(view_model, rows.get(self.table.cursor_id))
        self._show_repair(view_model)
        self._show_space(view_model, usage)
        if self.part == "nodes":
            self._show_node(view_model, rows.get(self.table.cursor_id))
        elif self.part == "peers":
            self._show_link(view_model, link)
        if self.all_loads.display:
            self._show_machines(view_model, list(rows.values()))

    def _space_usage(self, view_model: ViewModel) -> FreeableFound | None:
        """Return what uses the space. Returns None unless Space is selected and its measurement has succeeded."""
        measured = view_model.view.space
        if self.part != "space" or measured is None or isinstance(measured.found, str):
            return None
        return with_inline_content(measured.found)

    def _detail_size(self) -> DetailSize:
        if self.part in ("repair", "space"):  # these have lists below, whose size the user does not choose
            return DetailSize.NORMAL
        if self.screen.has_class("-detail-wide"):
            return DetailSize.LARGE
        if self.screen.has_class("-table-only"):
            return DetailSize.HIDDEN
        return DetailSize.NORMAL

    def _needs(self, view_model: ViewModel, rows: Sequence[NodeRow]) -> Needs:
        width, height = self.size
        return Needs(
            width=width,
            height=height,
            part=self.part,
            detail_size=self._detail_size(),
            is_table_focused=self.screen.focused is self.table,
            nodes=rows,
            connections=sum(len(received.report.peers) - 1 for received in view_model.view.reports.values()),
            table_lines=self.table.full_height,
            repair_lines=len(repair_lines(view_model, self._under_replicated, width)),
            group_lines=self.groups.full_height,
        )

    def _arrange(self, view_model: ViewModel, rows: Sequence[NodeRow]) -> None:
        """Choose the boxes and their heights, and lay them out at once if that changes anything."""
        needs = self._needs(view_model, rows)
        heights = heights_of(needs)
        band_boxes: dict[str, Widget] = {"peers": self.peers, "repair": self.repair, "space": self.space}
        shown = [band_boxes[name] for name in boxes_in_band(needs)]
        if heights.loads:  # the graphs of all machines replace those of the selected node
            shown += [self.all_loads, self.detail]
        else:
            shown += self._boxes_below(needs.height - heights.table - heights.band - heights.groups)

        arrangement = (self.part, shown, heights, needs.detail_size)
        if not needs.height or arrangement == self._arrangement:
            return
        self._arrangement = arrangement
        for box in (*band_boxes.values(), self.all_loads, *self._below.children):
            box.display = box in shown
        self._summaries.display = self.repair in shown or self.space in shown
        self.table.display = shows_table(needs)
        self._band.display = heights.band > 0
        self._below.display = needs.detail_size is not DetailSize.HIDDEN
        self._below.set_class(self.part == "space", "-stacked")
        self._below.set_class(heights.loads > 0, "-no-graphs")
        for name, box in band_boxes.items():
            box.set_class(name == self.part, "-selected")
        self.table.styles.height = heights.table
        self._band.styles.height = heights.band
        self.repair.styles.height = heights.repair
        self.all_loads.styles.height = heights.loads
        self.groups.styles.height = heights.groups
        self.lay_out()

    def _boxes_below(self, below_groups: int) -> list[Widget]:
        """Return the boxes below the band. `below_groups` is the height that the list of Space would leave."""
        is_narrow = self.size.width < NARROW
        if self.part == "space":
            return [self.groups, self.detail] if below_groups >= BOX_MIN else [self.groups]
        if self.part != "repair":
            return [self.detail] if is_narrow else [self.detail, self.graphs]
        if is_narrow:
            return [self.weak if self.screen.focused is self.weak else self.workers_table]
        return [self.workers_table, self.weak] if self.weak.ids or self.weak.filter else [self.workers_table]

    def _show_nodes(self, view_model: ViewModel, rows: Mapping[str, NodeRow], usage: FreeableFound | None) -> None:
        nodes = list(rows.values())
        accounts = {account.node: account for account in usage.accounts} if usage is not None else {}

        def cells_of(name: str) -> Row:
            row = rows[name]
            if row.node in accounts:
                return account_cells(accounts[row.node], self.table.column_width("bar"), view_model.glyphs)
            rates = view_model.traffic.rates(row.node)
            trend = view_model.direction(("node", name))
            cells = node_cells(row, view_model.glyphs, rates, changeable=view_model.changeable, trend=trend)
            if accounts:  # the table has the columns of Space, so a node without an account shows only its state
                return {"name": cells["node"], ">used": cells["state"]}
            return cells

        marked = self.show_marks(self.table, view_model, rows)
        self.table.set_nodes(nodes, cells_of, nodes_empty(view_model))
        self._arrange(view_model, nodes)
        self.table.set_columns(ACCOUNT_COLUMNS if accounts else self._node_columns(nodes))
        remark = overload_summary(nodes) or shared_disk_note(view_model.view)
        legend = leader_legend(view_model.glyphs) if any(row.leader for row in nodes) else ""
        self.table.set_title("Nodes", marked or self.table.unseen_note() or remark or legend)

    def _node_columns(self, rows: Sequence[NodeRow]) -> Sequence[Column]:
        """Return the columns of the nodes. They leave the load to the graphs, if those show it for all machines."""
        has_own_graphs = self.part == "nodes" and self._below.display and self.graphs.display
        is_graphed = self.all_loads.display or (has_own_graphs and len(machines(rows)) == 1)
        columns = fit_names(NODE_COLUMNS_WIDE, rows, NAME_MAX)
        return [replace(column, optional=is_graphed) if column.name in _LOAD_COLUMNS else column for column in columns]

    def _show_machines(self, view_model: ViewModel, rows: Sequence[NodeRow]) -> None:
        width, height = self.all_loads.size
        history = view_model.traffic.load
        self.all_loads.set_title("Load of all machines")
        self.all_loads.set_lines(load_lines(rows, history, view_model.now, width, height, view_model.glyphs))

    def _show_node(self, view_model: ViewModel, chosen: NodeRow | None) -> None:
        self.detail.set_title(chosen.name if chosen is not None else "")
        if chosen is None:
            lines = [cell("Details of the selected node appear here.", "dim")]
        else:
            lines = node_detail(chosen, view_model, self._load_in_words(view_model, chosen))
        if self.graphs.display:
            self._show_node_graphs(view_model, chosen)

        # The operators may cut off the end of the details. The node's events get only the lines that remain.
        width, height = self.detail.size
        below: list[Cell] = []
        if height > DETAIL_MIN:
            below += operator_lines(view_model.view.operators, height - len(lines))
        if chosen is not None:
            below += node_event_lines(view_model.log, chosen.name, width, height - len(lines) - len(below))
        detail_height = max(height - len(below), 0)
        self.detail.set_lines([*lines[:detail_height], *below])

    def _load_in_words(self, view_model: ViewModel, node: NodeRow) -> str:
        """Return a summary of the load on a node's machine. Returns "" if a graph shows it, or the node is absent."""
        if self.graphs.display or not running([node]):
            return ""
        if self.all_loads.display:
            all_machines_fit = len(machines(node_rows(view_model.view))) < self.all_loads.size.height
            if all_machines_fit:
                return ""
        return load_summary(node.load, view_model.glyphs)

    def _show_node_graphs(self, view_model: ViewModel, chosen: NodeRow | None) -> None:
        self.graphs.set_title("Load")
        if chosen is None:
            self.graphs.set_lines(())
            return
        width, height = self.graphs.size
        history = view_model.traffic.load
        self.graphs.set_lines(node_load_lines(chosen, history, view_model.now, width, height, view_model.glyphs))

    def _show_peers(self, view_model: ViewModel, node: NodeRow | None) -> PeerLink | None:
        """Fill the box Peers, and return the connection under its cursor.

        A filter searches all connections. Without one, the selected box lists those of `links_around`. While another
        part is selected, the box has only the broken ones among them, and those of `node`.
        """
        view = view_model.view
        node_id = node.node if node is not None else ""
        listed = peer_links(view) if self.peers.filter else links_around(view, node_id)
        broken_first = sorted(listed, key=lambda link: link.peer.liveness == "up")
        links = {link.id: link for link in broken_first}
        marked = self.show_marks(self.peers, view_model, links, "peers")
        if self.part == "peers":  # the main node of a row comes first, and that is the far end of the connection
            self.nodes_by_row = {
                name: [row_id(view, end) for end in reversed(link.nodes)] for name, link in links.items()
            }
        elif node is not None and not self.peers.filter:
            from_node = {name: link for name, link in links.items() if link.nodes[0] == node.node}
            broken = {name: link for name, link in links.items() if link.peer.liveness != "up" and not link.stale}
            links = broken | from_node
        if self.peers.display:
            list_peers(self.peers, links, view_model, marked)
        return links.get(self.peers.cursor_id)

    def _show_link(self, view_model: ViewModel, chosen: PeerLink | None) -> None:
        width, height = self.detail.size
        glyphs = view_model.glyphs
        traffic = view_model.traffic
        self.detail.set_title(fmt.printable(f"{chosen.seen_by} to {chosen.name}") if chosen is not None else "")
        lines = [cell("Details of the selected connection appear here.", "dim")]
        if chosen is not None and width:
            round_trips = traffic.round_trips(*chosen.nodes)
            back = way_back(view_model.view, chosen)
            lines = link_detail(chosen, back, glyphs, width, round_trips, changeable=view_model.changeable)
            free_lines = height - len(lines) - 1  # after a blank line
            if free_lines > 0:
                lines += [(), *reachability_lines(reachability_of(view_model.view), glyphs, (width, free_lines))]
        self.detail.set_lines(lines)
        if self.graphs.display:
            self.graphs.set_title("Traffic")
            size = self.graphs.size.width, self.graphs.size.height
            self.graphs.set_lines(link_graphs(chosen, traffic, size, glyphs) if chosen else ())

    def _show_repair(self, view_model: ViewModel) -> None:
        lines = repair_lines(view_model, self._under_replicated, self.repair.size.width)
        self.repair.set_lines(lines or brief(view_model.view, "Copies"))
        if self.part != "repair":
            self.repair.set_title("Repair")
            return
        workers = worker_rows(view_model.view)
        self.nodes_by_row = {row: (row_id(view_model.view, link_of(row)),) for row in workers}
        marked = self.show_marks(self.workers_table, view_model, workers, "repair")
        list_workers(self.workers_table, view_model, marked)
        had_files = bool(self.weak.ids)
        placeholder = [self._under_replicated.state(view_model)]
        list_under_replicated(self.weak, self._under_replicated, view_model, placeholder)
        self.repair.set_title("Repair", "tab lists the files" if self.weak.ids and not self.weak.display else "")
        if had_files != bool(self.weak.ids):  # the list of files appears or vanishes, which needs a new layout
            self.app.draw_soon()

    def _show_space(self, view_model: ViewModel, usage: FreeableFound | None) -> None:
        view = view_model.view
        lines = summary_lines(usage, view.reference, self.space.size.width, view_model.glyphs)
        self.space.set_lines(lines or brief(view, "Sizes"))
        if self.part != "space":
            self.space.set_title("Space", f"{KEY_OF['view_space']} shows what uses it")
            return
        actions = self.app.space
        age = measured_text(view.space, is_measuring=actions.is_measuring, is_outdated=actions.is_outdated)
        self.space.set_title("Space", age)
        hint = "; enter frees space" if self.app.can_do("free_space") else ""
        self.groups.set_title("What uses it", f"all copies on all nodes{hint}")
        if usage is None:
            self.groups.set_rows([], lambda _: {}, empty=_why_no_usage(view_model))
            self._clear_detail()
        else:
            self._show_groups(view_model, usage)

    def _show_groups(self, view_model: ViewModel, usage: FreeableFound) -> None:
        groups = {group.name: group for group in groups_in(usage)}

        def cells_of(name: str) -> Row:
            return group_cells(usage, groups[name], self.groups.column_width("share"), view_model.glyphs)

        rows_before = len(self.groups.ids)
        self.groups.set_rows(list(groups), cells_of)
        if rows_before != len(groups):  # the height of the list follows its rows
            self._arrange(view_model, node_rows(view_model.view))
        selected = groups.get(self.groups.cursor_id)
        if selected is None:  # the filter matches no row
            self._clear_detail()
            return
        self.detail.set_title(selected.name)
        self.detail.set_lines(detail_lines(usage, selected, self.size.width - _BOX_MARGINS))

    def _clear_detail(self) -> None:
        self.detail.set_title("")
        self.detail.set_lines([])


def _why_no_usage(view_model: ViewModel) -> list[Cell]:
    measured = view_model.view.space
    if measured is not None:  # it has the message of an error in place of a result
        return [cell(f"Could not measure the space: {fmt.printable(str(measured.found))}", "warn")]
    return why_empty(view_model, "Sizes") or [cell("Measuring ...", "dim")]
