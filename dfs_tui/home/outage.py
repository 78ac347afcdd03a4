"""Join the problems of an outage into one sentence: which nodes are down, and what that means for the files.

Nodes count chunks, but users own files, and only the dashboard has counted those.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_core.client import NodeStatus
from dfs_core.problems.advice import START
from dfs_core.problems.problem import Problem
from dfs_tui.home.problem_list import short_advice
from dfs_tui.nodes.state import HEALTH_LAG_S, RESPONDING, NodeRow, NodeState, node_rows
from dfs_tui.repair.render import UnderReplicatedKeys, readability
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


def nodes_sentence(view_model: ViewModel, report: NodeStatus, down: Sequence[Problem]) -> tuple[str, str]:
    """Return the state of the unreachable nodes and the advice on it, corrected by their rows, which are newer."""
    if not down:
        return "", ""
    advice = short_advice(down[0], view_model)
    if advice and len(down) > 1:
        advice = START(it="them")
    nodes = tuple(node for each in down for node in each.nodes)
    rows = [row for row in node_rows(view_model.view) if row.node and row.node.startswith(nodes)]
    if not rows or len(rows) != len(nodes):
        return "; ".join(each.summary for each in down), advice
    starting = [row for row in rows if row.state is NodeState.STARTING]
    joining = [row for row in rows if row.state is NodeState.JOINING]
    if absent := [row for row in rows if row.state not in RESPONDING and row not in starting + joining]:
        out = {peer.node for peer in report.peers if peer.member_state == "out"}
        if report.health == "HEALTHY" and all(row.node in out for row in absent):
            return f"{subject(absent)} down. Other nodes have taken over the copies", advice
        return f"{subject(absent)} down", advice
    if joining:
        return f"{subject(joining)} joining", ""
    if starting:
        return f"{subject(starting)} starting", ""
    reached = {peer.node for peer in report.peers if peer.liveness in ("self", "up")}
    incident = view_model.incident
    is_settled = incident is None or view_model.now - incident.changed_at >= HEALTH_LAG_S
    if is_settled and (cut_off := [row for row in rows if row.node not in reached and not row.has_just_started]):
        return f"{subject(cut_off)} running, but cut off from the others", ""
    return f"{subject(rows)} back", ""


def subject(rows: Sequence[NodeRow]) -> str:
    """Return the beginning of a sentence about nodes, such as "n2 and n3 are"."""
    names = fmt.names_or_count([row.name for row in rows], "nodes")
    return f"{fmt.printable(names)} {'is' if len(rows) == 1 else 'are'}"


def files_sentence(view_model: ViewModel, report: NodeStatus, weak: UnderReplicatedKeys) -> str:
    """Return whether the files can be read, and how many lack copies."""
    weak.rows(view_model)
    some = "at least " if weak.uncounted or view_model.keys.loading else ""
    if report.absent_chunks or report.lost_chunks:
        counted = (some if weak.unreadable else "") + readability(report, weak.unreadable)
        return counted.capitalize()
    readable = readability(report).capitalize()
    if weak.count:
        return f"{readable}; {some}{fmt.plural(weak.count, 'has', 'have')} too few copies"
    return f"{readable}, but copies are missing" if report.under_chunks else readable
