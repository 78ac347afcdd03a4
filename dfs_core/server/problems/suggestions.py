"""Suggest what would make the cluster safer, from its layout and the reports of its nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from dfs_core import __version__
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems import advice
from dfs_core.problems import suggestion_kinds as kinds
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.members.machine_zones import due_zone_changes
from dfs_core.server.node_info import NodeInfo
from dfs_core.util.format import escaped, shell_word

GROUPS_FROM_NODES = 12  # without placement groups, the summaries of partitions become too large from here on
_VERSION_LENGTH_MAX = 20


class Suggestions:
    """The check of a full node for suggestions."""

    def __init__(
        self,
        context: FullContext,
        info: NodeInfo,
        *,
        compresses: Callable[[], bool],
        is_empty: Callable[[], bool],
        is_often_offline: Callable[[NodeId], bool],
    ) -> None:
        self._context = context
        self._info = info
        self._compresses = compresses
        self._is_empty = is_empty
        self._is_often_offline = is_often_offline

    def problems(self) -> Iterator[Problem]:
        layout = self._context.members.layout
        nodes = [member for member in layout.members if member.is_node]
        if not nodes:  # this node has just joined
            return
        if len(nodes) == 1:
            yield kinds.SINGLE_NODE("there is no other node", advice.ADD_TWO())
        if not any(each.role == "vault" and each.capacity for each in nodes):
            summary = "there is no vault, so losing the full nodes would lose all files"
            yield kinds.NO_VAULT(summary, advice.ADD_VAULT())
        if len(nodes) >= GROUPS_FROM_NODES and not layout.placement_groups:
            summary = f"with {len(nodes)} nodes and no placement groups, health and repair are late after a failure"
            yield kinds.NO_PLACEMENT_GROUPS(summary, advice.USE_GROUPS())
        if not self._compresses():
            summary = "compression is off: text, databases and edited files take more space than they need"
            yield kinds.NO_COMPRESSION(summary, advice.TURN_ON_COMPRESSION())
        known = self._info.all_reports()
        reports = {each.node: known[each.node] for each in nodes if each.node in known}
        yield from _releases(list(reports.values()))
        yield from self._copies(nodes)
        yield from self._zones()
        yield from self._voters(nodes)

    def _copies(self, nodes: Sequence[Member]) -> Iterator[Problem]:
        """Say early what the health will say once there are files."""
        storing = [each for each in nodes if each.capacity and not each.away_ms]
        copies = self._context.members.layout.copies
        if 1 < len(storing) < copies and all(each.state == "joined" for each in storing) and self._is_empty():
            summary = f"the target is {copies} copies of each file, but only {len(storing)} nodes store files"
            yield kinds.COPIES_EXCEED_NODES(summary, advice.ADD_OR_FEWER(copies=len(storing)))

    def _zones(self) -> Iterator[Problem]:
        for change in due_zone_changes(self._context, self._info):
            if change.is_automatic:
                continue
            names = some_names(node.short for node in (change.node, *change.beside))
            yield kinds.SHARED_MACHINE(
                f"{names} are on one machine but not in one zone, so that machine may hold several copies of a file",
                advice.SHARE_ZONE(node=change.node.short, zone=shell_word(change.zone)),
                nodes=[change.node],
                arguments=[change.node.short, change.zone],
            )

    def _voters(self, nodes: Sequence[Member]) -> Iterator[Problem]:
        voters = [each for each in nodes if each.node.digest in self._context.consensus.configuration.voters]
        permanent = [each for each in nodes if not each.away_ms]
        alive = self._context.peers.alive()
        vaults = [each.node.short for each in nodes if each.role == "vault" and each.node in alive]
        add_voter = advice.LET_VOTE(vault=vaults[0]) if vaults else advice.ADD_WITNESS()
        if sum(each.role == "full" for each in permanent) == len(voters) == 2:
            summary = "nothing can be stored while one of the two full nodes is offline"
            yield kinds.TWO_VOTERS(summary, add_voter, arguments=vaults[:1])
        # An intermittent node has no vote, and with two voters, writes stop whenever either is offline.
        would_leave_two = len(voters) == 3 and all(each.role == "full" for each in voters)
        for node in (each.node for each in permanent if self._is_often_offline(each.node)):
            yield kinds.OFTEN_OFFLINE(
                f"{node.short} is often offline, which makes other nodes rebuild its copies each time",
                add_voter if would_leave_two else "",
                advice.ALLOW_OFFLINE(node=node.short),
                nodes=[node],
                arguments=[] if would_leave_two else [node.short],
            )


def _releases(reports: Sequence[NodeReport]) -> Iterator[Problem]:
    versions = {__version__, *(escaped(each.version[:_VERSION_LENGTH_MAX]) for each in reports)}
    if len(versions) > 1:
        upgrade = advice.UPGRADE(it="the older nodes once the new version works for you")
        yield kinds.MIXED_RELEASES(f"nodes run {' and '.join(sorted(versions))}", upgrade)
