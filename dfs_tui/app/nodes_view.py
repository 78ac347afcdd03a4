"""The Nodes view: the table of nodes, the boxes Peers, Repair and Space, and the details of the selection.

The nodes stay on top. The selected box decides what is shown below: the one detail box and the one box of graphs
describe a node, a connection or a kind of data. While Space is selected, the table of nodes has its columns.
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
from dfs_tui.cluster.empty_view_placeholders import brief, why_empty
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.key_names import KEY_OF
from dfs_tui.logs.detail import node_event_lines
from dfs_tui.nodes.load_graphs import (
    height_for,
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
from dfs_tui.repair.state import WORKER_COLUMNS, worker_rows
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
_FRAME = 2  # lines
_BOX_MIN = _FRAME + 1
_DETAIL_MIN, _DETAIL_FULL = 6, 14  # heights of the detail box, with its frame
_NARROW, _LOW = 110, 26  # a narrower pane has no boxes side by side below; a lower one shortens the list of nodes
_TINY = 16  # a lower pane leaves out the nodes while a box is selected
_ROOMY = (160, 40)  # from this size, all three boxes stay while Repair or Space is selected


class NodesPane(Pane):
    """The pane of the Nodes view."""

    view = "nodes"
    lists_nodes = True
    app: DfsApp
    table: NodeTable

    def __init__(self) -> None:
        super().__init__(NodeTable("nodes", NODE_COLUMNS_WIDE), Lines("node-detail", classes="panel"))
        self.peers = VirtualTable("peers", PEER_COLUMNS, sorts="rows", noun="connection")
        self.repair, self.space = Lines("repair-summary", "panel"), Lines("space-summary", "panel")
        self.workers_table = VirtualTable("workers", WORKER_COLUMNS, sorts="rows", noun="worker")
        self.weak = VirtualTable("repair-weak", UNDER_REPLICATED_COLUMNS, sorts="rows", noun="file")
        self.groups = VirtualTable("space", GROUP_COLUMNS)
        self.graphs, self.machines = Lines("node-graphs", "panel"), Lines("machines", "panel")
        self._summaries = Container(self.repair, self.space, id="node-summaries")
        self._band = Container(self.peers, self._summaries, id="node-band")
        self._below = Container(self.workers_table, self.weak, self.groups, self.detail, self.graphs, id="node-below")
        self._tables = dict(zip(_PARTS, (self.table, self.peers, self.workers_table, self.groups), strict=True))
        self._weakest = UnderReplicatedKeys()
        self._arrangement: object = None

    def compose(self) -> ComposeResult:
        yield from (self.table, self._band, self.machines, self._below)

    # -- the selection

    def main_table(self) -> VirtualTable:
        return self._tables[self.part]

    def open_part(self, name: str) -> None:
        super().open_part(name)
        self._band.display = self._below.display = self.main_table().display = True  # so that it can take the focus
        self._arrangement = None

    def switch_box(self, step: int) -> bool:
        second = {"repair": self.weak, "space": self.table}.get(self.part)  # a list that comes after the part's own
        on_second = self.screen.focused is second
        if second is not None and second.ids and on_second == (step < 0):
            target = self.main_table() if on_second else second
            target.display, self._arrangement = True, None
            self.screen.set_focus(target, scroll_visible=False)
            self.app.draw()
        else:
            self.app.enter(_PARTS[(_PARTS.index(self.part) + step) % len(_PARTS)])
        return True

    def on_click(self, event: events.Click) -> None:
        boxes: dict[Widget, str] = {self.repair: "repair", self.space: "space"}
        boxes |= {self.table: "space" if self.part == "space" else "nodes", self.peers: "peers"}
        box, _ = self.screen.get_widget_at(event.screen_x, event.screen_y)
        if (name := boxes.get(box, self.part)) != self.part:
            self.app.enter(name, box.cursor_id if isinstance(box, VirtualTable) else "")

    def selected_node(self) -> str:
        return self.table.cursor_id if self.part == "nodes" else ""

    def nodes_of(self, row: str) -> Sequence[str]:
        return super().nodes_of(row) if self.part == "nodes" else self.nodes_by_row.get(row, ())

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        lists = (self.table, self.workers_table, self.weak, self.groups)
        return lists, (self.peers, self.repair, self.space, self.detail, self.graphs, self.machines)

    def shown_files(self) -> Sequence[str]:
        return self.weak.ids_on_screen if self.weak.display else ()

    # -- drawing

    def show(self, view_model: ViewModel) -> None:
        view = view_model.view
        rows = {row.id: row for row in attention_first(node_rows(view))}
        measured = view.space if self.part == "space" else None
        found = with_inline_content(measured.found) if measured and not isinstance(measured.found, str) else None
        self.nodes_by_row = {}
        self._show_nodes(view_model, rows, found)
        link = self._show_peers(view_model, rows.get(self.table.cursor_id))
        self._show_repair(view_model)
        self._show_space(view_model, found)
        if self.part == "nodes":
            self._show_node(view_model, rows.get(self.table.cursor_id))
        elif self.part == "peers":
            self._show_link(view_model, link)
        if self.machines.display:
            (width, height), history = self.machines.size, view_model.traffic.load
            self.machines.set_title("Load of all machines")
            self.machines.set_lines(
                load_lines([*rows.values()], history, view_model.now, width, height, view_model.glyphs)
            )

    def _arrange(self, view_model: ViewModel, rows: Sequence[NodeRow]) -> None:
        """Choose the boxes and their heights, and lay them out at once if that changes anything."""
        (width, height), part = self.size, self.part
        has_list = part in ("repair", "space")  # these have a list below, the others a detail box
        size = 0 if has_list else self.screen.has_class("-detail-wide") - self.screen.has_class("-table-only")
        roomy = width >= _ROOMY[0] and height >= _ROOMY[1]
        in_band: dict[str, Widget] = {"peers": self.peers, "repair": self.repair, "space": self.space}
        shown = [*in_band.values()] if part == "nodes" or roomy else [in_band[part]]
        if part == "peers" and width >= _NARROW:
            shown = [*in_band.values()]
        shown = [] if part == "nodes" and size > 0 else shown

        short = size > 0 or (height < _LOW and part != "nodes")
        most = 6 if short else height - 2 * _BOX_MIN if size < 0 else max(height * 2 // 5, 6)
        if part == "nodes" and not size:  # the details give way to the nodes that need attention
            troubled = sum(row.needs_attention for row in rows)
            most = max(most, min(troubled + 2 + _FRAME, height - 3 * _BOX_MIN))  # with the heading and the cursor's row
        has_top = height >= _TINY or part == "nodes" or self.screen.focused is self.table
        top = min(self.table.full_height + _FRAME, most) if has_top else 0
        repair = max(len(repair_lines(view_model, self._weakest, width)), 1) + _FRAME
        space = (3 if part == "space" else 2 if height >= _LOW else 1) + _FRAME
        reported = sum(len(received.report.peers) - 1 for received in view_model.view.reports.values())
        links = reported if part == "peers" and size < 1 else len(rows) - 1
        wanted = max(
            (links + 1 + _FRAME) * (self.peers in shown),
            repair * (self.repair in shown) + space * (self.space in shown),
        )
        rest = height - top
        spare = rest - max(_DETAIL_MIN, rest * 3 // 5 if part == "nodes" else rest // 2 if has_list else rest * 2 // 5)
        least = 2 * _BOX_MIN if len(shown) > 1 else _BOX_MIN + 2 * (part != "repair")
        band = rest if size < 0 else max(min(wanted, spare), least) if shown else 0
        if part == "space":
            repair = band - space
        repair = band if self.space not in shown else max(min(repair, band - _BOX_MIN), _BOX_MIN)

        loads = rest - band - _DETAIL_FULL - _FRAME
        has_loads = part == "nodes" and size >= 0 and width >= _NARROW and len(machines(rows)) > 1 and loads >= 3
        loads = height_for(rows, loads) + _FRAME if has_loads else 0
        groups = min(self.groups.full_height + _FRAME, rest - band)
        shown += [self.machines, self.detail] if has_loads else self._boxes_below(rest - band - groups)

        arrangement = (part, shown, top, band, repair, loads, groups, size)
        if not height or arrangement == self._arrangement:
            return
        self._arrangement = arrangement
        for box in (*in_band.values(), self.machines, *self._below.children):
            box.display = box in shown
        self._summaries.display = self.repair in shown or self.space in shown
        self.table.display, self._band.display, self._below.display = has_top, band > 0, size >= 0
        self._below.set_class(part == "space", "-stacked")
        self._below.set_class(has_loads, "-no-graphs")
        for name, box in in_band.items():
            box.set_class(name == part, "-selected")
        heights = {self.table: top, self._band: band, self.repair: repair, self.machines: loads, self.groups: groups}
        for box, lines in heights.items():
            box.styles.height = lines
        self.lay_out()

    def _boxes_below(self, below_groups: int) -> list[Widget]:
        is_narrow = self.size.width < _NARROW
        if self.part == "space":
            return [self.groups, self.detail] if below_groups >= _BOX_MIN else [self.groups]
        if self.part != "repair":
            return [self.detail] if is_narrow else [self.detail, self.graphs]
        if is_narrow:
            return [self.weak if self.screen.focused is self.weak else self.workers_table]
        return [self.workers_table, self.weak] if self.weak.ids or self.weak.filter else [self.workers_table]

    def _show_nodes(self, view_model: ViewModel, rows: Mapping[str, NodeRow], found: FreeableFound | None) -> None:
        accounts = {account.node: account for account in found.accounts} if found is not None else {}

        def cells(name: str) -> Row:
            row = rows[name]
            if row.node in accounts:
                return account_cells(accounts[row.node], self.table.column_width("bar"), view_model.glyphs)
            rates, way = view_model.traffic.rates(row.node), view_model.direction(("node", name))
            drawn = node_cells(row, view_model.glyphs, rates, changeable=view_model.changeable, trend=way)
            return {"name": drawn["node"], ">used": drawn["state"]} if accounts else drawn

        marked = self.show_marks(self.table, view_model, rows)
        self.table.set_nodes([*rows.values()], cells, nodes_empty(view_model))
        self._arrange(view_model, [*rows.values()])
        self.table.set_columns(ACCOUNT_COLUMNS if accounts else self._node_columns([*rows.values()]))
        remark = overload_summary([*rows.values()]) or shared_disk_note(view_model.view)
        legend = leader_legend(view_model.glyphs) * any(row.leader for row in rows.values())
        self.table.set_title("Nodes", marked or self.table.unseen_note() or remark or legend)

    def _node_columns(self, rows: Sequence[NodeRow]) -> Sequence[Column]:
        """Return the columns of the nodes. They leave the load to the graphs, if those show it for all machines."""
        has_own_graphs = self.part == "nodes" and self._below.display and self.graphs.display
        is_graphed = self.machines.display or (has_own_graphs and len(machines(rows)) == 1)
        columns = fit_names(NODE_COLUMNS_WIDE, rows, NAME_MAX)
        return [replace(each, optional=is_graphed) if each.name in _LOAD_COLUMNS else each for each in columns]

    def _show_node(self, view_model: ViewModel, chosen: NodeRow | None) -> None:
        self.detail.set_title(chosen.name if chosen is not None else "")
        has_graphs = self.graphs.display
        lines: Sequence[Cell] = [cell("Details of the selected node appear here.", "dim")]
        if chosen is not None:
            count = len(machines(node_rows(view_model.view)))
            is_graphed = has_graphs or (self.machines.display and count < self.machines.size.height)
            load = "" if is_graphed or not running([chosen]) else load_summary(chosen.load, view_model.glyphs)
            lines = node_detail(chosen, view_model, load)
        if has_graphs:
            self.graphs.set_title("Load")
            (width, height), history = self.graphs.size, view_model.traffic.load
            graphs = chosen and node_load_lines(chosen, history, view_model.now, width, height, view_model.glyphs)
            self.graphs.set_lines(graphs or ())
        height = self.detail.size.height
        below = operator_lines(view_model.view.operators, height - len(lines)) if height > _DETAIL_MIN else []
        if chosen is not None:
            spare = height - len(lines) - len(below)
            below += node_event_lines(view_model.log, chosen.name, self.detail.size.width, spare)
        self.detail.set_lines([*lines[: max(height - len(below), 0)], *below])

    def _show_peers(self, view_model: ViewModel, node: NodeRow | None) -> PeerLink | None:
        """List the connections of `node` and the broken ones, or more while the box is selected. Returns the chosen."""
        view = view_model.view
        listed = peer_links(view) if self.peers.filter else links_around(view, node.node if node is not None else "")
        broken_first = sorted(listed, key=lambda link: link.peer.liveness == "up")
        links = {link.id: link for link in broken_first}
        marked = self.show_marks(self.peers, view_model, links, "peers")
        if self.part == "peers":
            ends = {name: reversed(link.nodes) for name, link in links.items()}
            self.nodes_by_row = {name: [row_id(view_model.view, end) for end in ends[name]] for name in links}
        elif node is not None and not self.peers.filter:
            own = {name: link for name, link in links.items() if link.nodes[0] == node.node}
            broken = {name: link for name, link in links.items() if link.peer.liveness != "up" and not link.stale}
            links = broken | own
        if self.peers.display:
            list_peers(self.peers, links, view_model, marked)
        return links.get(self.peers.cursor_id)

    def _show_link(self, view_model: ViewModel, chosen: PeerLink | None) -> None:
        (width, height), glyphs, traffic = self.detail.size, view_model.glyphs, view_model.traffic
        self.detail.set_title(fmt.printable(f"{chosen.seen_by} to {chosen.name}") if chosen is not None else "")
        lines = [cell("Details of the selected connection appear here.", "dim")]
        if chosen is not None and width:
            trips, back = traffic.round_trips(*chosen.nodes), way_back(view_model.view, chosen)
            lines = link_detail(chosen, back, glyphs, width, trips, changeable=view_model.changeable)
            if (spare := height - len(lines) - 1) > 0:
                lines += [(), *reachability_lines(reachability_of(view_model.view), glyphs, (width, spare))]
        self.detail.set_lines(lines)
        if self.graphs.display:
            self.graphs.set_title("Traffic")
            size = self.graphs.size.width, self.graphs.size.height
            self.graphs.set_lines(link_graphs(chosen, traffic, size, glyphs) if chosen else ())

    def _show_repair(self, view_model: ViewModel) -> None:
        self.repair.set_lines(
            repair_lines(view_model, self._weakest, self.repair.size.width) or brief(view_model.view, "Copies")
        )
        if self.part != "repair":
            self.repair.set_title("Repair")
            return
        workers = worker_rows(view_model.view)
        self.nodes_by_row = {row: (row_id(view_model.view, row.rpartition("/")[0]),) for row in workers}
        list_workers(self.workers_table, view_model, self.show_marks(self.workers_table, view_model, workers, "repair"))
        had_files = bool(self.weak.ids)
        list_under_replicated(self.weak, self._weakest, view_model, [self._weakest.state(view_model)])
        self.repair.set_title("Repair", "tab lists the files" if self.weak.ids and not self.weak.display else "")
        if had_files != bool(self.weak.ids):
            self.app.draw_soon()

    def _show_space(self, view_model: ViewModel, found: FreeableFound | None) -> None:
        glyphs, measured = view_model.glyphs, view_model.view.space
        lines = summary_lines(found, view_model.view.reference, self.space.size.width, glyphs)
        self.space.set_lines(lines or brief(view_model.view, "Sizes"))
        if self.part != "space":
            self.space.set_title("Space", f"{KEY_OF['view_space']} shows what uses it")
            return
        actions = self.app.space
        when = measured_text(measured, is_measuring=actions.is_measuring, is_outdated=actions.is_outdated)
        self.space.set_title("Space", when)
        frees = "; enter frees space" if self.app.can_do("free_space") else ""
        self.groups.set_title("What uses it", f"all copies on all nodes{frees}")
        count = len(self.groups.ids)
        if found is None:
            failed = measured and [cell(f"Could not measure the space: {fmt.printable(str(measured.found))}", "warn")]
            empty = failed or why_empty(view_model, "Sizes") or [cell("Measuring ...", "dim")]
            self.groups.set_rows([], lambda _: {}, empty=empty)
            self.detail.set_title("")
            self.detail.set_lines([])
            return
        groups = {group.name: group for group in groups_in(found)}
        self.groups.set_rows(
            list(groups), lambda row: group_cells(found, groups[row], self.groups.column_width("share"), glyphs)
        )
        if count != len(groups):
            self._arrange(view_model, node_rows(view_model.view))
        selected = groups.get(self.groups.cursor_id)
        if selected is None:  # the filter matches no row
            self.detail.set_title("")
            self.detail.set_lines([])
            return
        self.detail.set_title(selected.name)
        self.detail.set_lines(detail_lines(found, selected, self.size.width - 4))
