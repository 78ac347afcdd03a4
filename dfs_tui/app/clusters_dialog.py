"""The dialog that lists all of the user's clusters with their health and used space."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from textual import events

from dfs_core.client import NodeStatus
from dfs_core.problems.problem import ERROR, SUGGESTION
from dfs_tui.cluster.known_clusters import title_of
from dfs_tui.cluster.state import KnownCluster
from dfs_tui.home.health import HEALTH_TONES
from dfs_tui.home.storage import used_share
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell
from dfs_tui.widgets.filter import parse_rows
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable

CLUSTER_COLUMNS = (
    Column("name", "CLUSTER", 23, flex=1),
    Column("health", "HEALTH", 12),
    Column("nodes", "NODES", 6, align="right"),
    Column("keys", "FILES", 8, align="right", priority=3),
    Column("space", "ROOM FOR FILES", 17, priority=1),
    Column("alarms", "PROBLEMS", 8, align="right"),
    Column("said", "FIRST PROBLEM", 20, flex=4, priority=2),
)
_BAR = 6


def cluster_cells(cluster: KnownCluster, glyphs: Glyphs) -> Row:
    """Return the table row for a cluster. If no node responds, the error message replaces the statistics."""
    status = cluster.status
    title = title_of(cluster.label, status if isinstance(status, NodeStatus) else None)
    name: Cell = ((fmt.printable(title), "strong"), ("  shown" if cluster.shown else "", "dim"))
    if status is None:
        return {"name": name, "health": cell(f"{glyphs.starting} checking", "dim")}
    if isinstance(status, str):
        error = cell(fmt.printable(status), "dim")
        return {"name": name, "health": cell(f"{glyphs.stopped} no answer", "warn"), ">nodes": error}
    tone: Tone = HEALTH_TONES.get(status.health, "warn")
    members = [peer for peer in status.peers if peer.member_state != "removed"]
    up = sum(peer.liveness in ("self", "up") for peer in members)
    problems = [each for each in status.problems if each.severity != SUGGESTION]
    if tone == "good" and any(each.severity == ERROR for each in problems):
        tone = "warn"
    share, room_bytes = used_share(status), status.room.free_bytes
    bar = charts.bar(share, _BAR, glyphs, "bad" if share > 0.95 else "warn" if share > 0.85 else "accent")
    return {
        "name": name,
        "health": cell(f"{glyphs.up if tone == 'good' else glyphs.attention} {status.health or 'UNKNOWN'}", tone),
        "nodes": cell(f"{up}/{len(members)}", "" if up == len(members) else "warn"),
        "keys": cell(fmt.count(-1 if status.role == "vault" else status.keys)),
        "space": (*bar, (f" {fmt.size(room_bytes)}", "")) if room_bytes >= 0 else (),
        "alarms": cell(str(len(problems)), "warn" if problems else "dim"),
        "said": cell(fmt.printable(problems[0].summary) if problems else "", "warn"),
    }


class ClustersDialog(ListDialog[str]):
    """The list of all known clusters. Its result is the label of the chosen one."""

    kind = "-text"

    def __init__(
        self,
        listed: Callable[[], Sequence[KnownCluster]],
        run_key: Callable[[str], bool],
        glyphs: Glyphs,
        *,
        chosen: str,
        wanted: str,
    ) -> None:
        """Create the dialog. `wanted` filters the list. `run_key` gets each key first, and returns True to take it."""
        super().__init__("Clusters", VirtualTable("clusters", CLUSTER_COLUMNS, sorts="rows", noun="cluster"), glyphs)
        self._listed, self._run_key, self._chosen = listed, run_key, chosen
        self.table.filter = parse_rows(wanted, CLUSTER_COLUMNS)

    def on_mount(self) -> None:
        self.show()
        if self._chosen in self.table.ids:
            self.table.select(self._chosen)
        self.set_interval(1.0, self.show)

    def show(self) -> None:
        """Fill the list with the latest status of each cluster."""
        rows = {each.label: each for each in self._listed()}
        healthy = sum(isinstance(each.status, NodeStatus) and each.status.health == "HEALTHY" for each in rows.values())
        dot = self.glyphs.dot
        summary = f"{healthy} of {len(rows)} healthy {dot} :attach PLACE adds one"
        self.box.border_subtitle = f"{summary} {dot} enter opens one, esc closes"
        self.table.set_rows(list(rows), lambda row: cluster_cells(rows[row], self.glyphs))

    def on_key(self, event: events.Key) -> None:
        if self._run_key(event.key):
            event.stop()

    def choose(self, row: str) -> None:
        self.dismiss(row)
