"""Apply `model/cluster_lock_offer.py` to the members, reports and connections of a full node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.autolock_report import AutolockSetup
from dfs_core.model.cluster_lock_offer import (
    NO_VOTE_YET,
    OFFLINE,
    LockCandidate,
    LockObstacle,
    LockReadiness,
    lock_obstacles,
)
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.autolock.on_link import why_off_link
from dfs_core.server.node_info import NodeInfo
from dfs_core.transport.link import Link


class LockOffer:
    """Finds the obstacles to the cluster lock. Call `refresh` first."""

    def __init__(self, context: FullContext, info: NodeInfo, is_practice: Callable[[], bool]) -> None:
        self._context, self._info, self._is_practice = context, info, is_practice
        self._is_local: dict[Link, bool] = {}

    def _members(self) -> list[Member]:
        return [each for each in self._context.members.layout.members if _takes_part(each)]

    async def refresh(self) -> None:
        """Judge each new connection as a keeper would. Equal subnets prove nothing: most homes have the same one."""
        judged = {}
        for member in self._members():
            link, report = self._context.peers.link(member.node), self._current_report(member.node)
            if link is not None and report is not None and report.lock_readiness is not None:
                known = self._is_local.get(link)
                judged[link] = await self.is_local(link, report.lock_readiness) if known is None else known
        self._is_local = judged

    def obstacles(self) -> list[LockObstacle]:
        return self._obstacles([self._candidate(each) for each in self._members()])

    def _obstacles(self, candidates: list[LockCandidate]) -> list[LockObstacle]:
        return lock_obstacles(candidates, self._info.name, is_practice=self._is_practice())

    async def is_local(self, link: Link, readiness: LockReadiness | None) -> bool:
        """Return whether the node at the other end of `link` is on this node's machine or network."""
        own = self._info.lock_readiness
        if readiness is not None and readiness.machine == own.machine:
            return True
        if link.via is not None or not (host := link.wire.peer_host):
            return False
        is_test = own.is_test_machine or (readiness is not None and readiness.is_test_machine)
        return (is_test and link.wire.is_within_machine) or not await asyncio.to_thread(why_off_link, host)

    async def qualifies_with(
        self, joiner: Member, link: Link, readiness: LockReadiness | None, *, has_autolock: bool
    ) -> bool:
        """Return whether the cluster will qualify once `joiner`, which was just admitted over `link`, runs."""
        await self.refresh()
        candidates = [self._candidate(each) for each in self._members() if each.node != joiner.node]
        if _takes_part(joiner):
            running = self._candidate(joiner)._replace(is_online=True, has_autolock=has_autolock, readiness=readiness)
            candidates.append(running._replace(is_on_link=await self.is_local(link, readiness)))
        # People also join all machines first, and start them afterwards.
        return all(each.kind in (NO_VOTE_YET, OFFLINE) for each in self._obstacles(candidates))

    def last_setups(self) -> dict[NodeId, AutolockSetup]:
        """Return the setup of each full node as it has last reported it, also if it is offline now."""
        reports = self._info.all_reports()
        full = (each.node for each in self._members() if each.holds_secrets)
        return {node: reports[node].autolock or AutolockSetup() for node in full if node in reports}

    def setups(self) -> dict[NodeId, AutolockSetup | None]:
        """Return the setup of each full node, or None for one that is offline and may have been changed since."""
        reports = {each.node: self._current_report(each.node) for each in self._members() if each.holds_secrets}
        return {node: (report.autolock or AutolockSetup()) if report else None for node, report in reports.items()}

    def _current_report(self, node: NodeId) -> NodeReport | None:
        reports, peers = self._info.reports, self._context.peers
        if node == self._info.node:
            return reports.own
        link, report = peers.link(node), reports.of_peers.get(node)
        is_current = link is not None and report is not None and link.hello.boot == report.boot
        return report if is_current and node in peers.alive() else None

    def _candidate(self, member: Member) -> LockCandidate:
        node = member.node
        link, report = self._context.peers.link(node), self._current_report(node)
        if report and report.lock_readiness and link is not None and link not in self._is_local:  # since `refresh`
            report = None
        readiness, setup = (report.lock_readiness, report.autolock) if report else (None, None)
        return LockCandidate(
            name=self._info.names.label(node),
            is_full=member.role == "full",
            is_voter=node.digest in self._context.consensus.configuration.voters,
            is_intermittent=member.is_intermittent,
            is_online=report is not None,
            is_on_link=link is None or self._is_local.get(link, False),
            has_autolock=setup is not None and setup.on and not setup.is_cluster_lock,
            readiness=readiness,
        )


def _takes_part(member: Member) -> bool:
    return member.holds_secrets or (member.witness and member.listed)
