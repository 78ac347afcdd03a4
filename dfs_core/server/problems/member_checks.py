"""Check the members from this node's links and their reports, which works without a leader."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.limits import DIAL_BACKOFF_S_MAX, DOWN_AFTER_S, REPORT_LAG_S
from dfs_core.model.audit.health import rejected_node, space_reasons, vault_of_other_restore
from dfs_core.model.audit.replacement_advice import replace_absent
from dfs_core.model.disk_report import are_all_lost
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.model.space.fullness import is_full
from dfs_core.problems.advice import FREE_SPACE, START
from dfs_core.problems.cluster_kinds import AWAY_TOO_LONG, LINK_BROKEN, NEARLY_FULL, UNREACHABLE
from dfs_core.problems.problem import Problem
from dfs_core.problems.text_parsers import decode_refusal
from dfs_core.problems.wordings import unreachable_node
from dfs_core.replication.crowded_nodes import crowded_nodes
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.status.broken_links import find_broken_links
from dfs_core.server.status.locked_nodes import locked_nodes
from dfs_core.util.format import format_duration

NEARLY_FULL_FRACTION = 0.1  # of the capacity is free
RESOLVED_FRACTION = 0.15  # after an alert, so that a node at the limit does not cause one after the other
CONNECTING_S = DIAL_BACKOFF_S_MAX + REPORT_LAG_S  # after a node's start, until all have dialed it and reported that

Reports = Mapping[NodeId, NodeReport]


def absent_members(
    context: NodeContext,
    reports: Reports,
    out_s: float,
    add_command: str,
    is_joining: Callable[[NodeId], bool],
    was_overdue: Callable[[NodeId], bool],
) -> Iterator[Problem]:
    """Yield a problem for each node that should be connected but is not.

    The health names the locked ones, and `too_old_machines` those that wait for an upgrade.
    `was_overdue(node)` is true if the full nodes together have missed an intermittent node for too long.
    """
    silences = context.peers.silences()
    if not silences:
        return
    locked = locked_nodes(context, reports)
    rejected = context.peers.rejected()
    of_other_restore = context.peers.of_other_restore()
    awaiting_upgrade = context.peers.awaiting_upgrade()
    has_leader = isinstance(context, FullContext) and context.consensus.leader is not None
    for member in context.members.layout.members:
        node = member.node
        if node not in silences or node in locked or not member.is_node:
            continue
        replacement = replace_absent([member], add_command) if has_leader else ""  # no node can join without one
        if node in of_other_restore:
            yield vault_of_other_restore(member)
        elif node in rejected:
            yield rejected_node(member)
        elif node in awaiting_upgrade:
            continue
        elif is_joining(node) and not member.away_ms:
            yield UNREACHABLE(f"{node.short} is joining, and has not connected yet", START(it="it"), nodes=[node])
        elif not member.away_ms or decode_refusal(context.peers.why_down(node)).is_permanent:
            yield unreachable_node(node.short, context.peers.why_down(node), replacement)
        elif was_overdue(node) or _is_overdue(member, silences[node], out_s):
            summary = f"{node.short} has been offline for more than {format_duration(member.away_ms / 1000)}"
            yield AWAY_TOO_LONG(summary, START(it="it"), replacement, nodes=[node])


def _is_overdue(member: Member, silent_s: float, out_s: float) -> bool:
    return silent_s >= max(member.away_ms / 1000, out_s) + DOWN_AFTER_S


def link_problems(context: NodeContext, reports: Reports) -> Iterator[Problem]:
    settled = {node for node, report in reports.items() if report.started_s >= CONNECTING_S}
    for link in find_broken_links(context):
        if link.receiver in settled and link.sender in settled:
            ends = [link.receiver.short, link.sender.short]
            yield LINK_BROKEN(str(link), nodes=ends, subject=" ".join(sorted(ends)))


def full_members(context: NodeContext, reports: Reports, was_alerted: Callable[[NodeId], bool]) -> Iterator[Problem]:
    """Yield a problem for each node that is short of space. `was_alerted(node)` is true if its alert is due."""
    crowded = crowded_nodes(reports)
    for member in context.members.layout.members:
        node = member.node
        report = reports.get(node)
        if report is None or not member.is_node or are_all_lost(report.disks):
            continue
        fraction = RESOLVED_FRACTION if was_alerted(node) else NEARLY_FULL_FRACTION
        if node in crowded:
            yield from space_reasons([node], [node])
        elif not member.stores_chunks:
            continue
        elif is_full(report.free, report.capacity, report.chunk_bytes):
            yield from space_reasons([node], [], report.chunk_bytes)
        elif report.free < fraction * report.capacity:
            summary = f"{node.short} is nearly full: {report.free >> 20:,} of {report.capacity >> 20:,} MiB are free"
            yield NEARLY_FULL(summary, FREE_SPACE(), nodes=[node])
