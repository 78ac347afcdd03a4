"""Apply `model/cluster_lock_offer.py` to the members, reports and connections of a full node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from dfs_core.model.cluster_lock_offer import LockCandidate, LockObstacle, lock_obstacles
from dfs_core.model.members.member import Member, is_private_address
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.node_info import NodeInfo
from dfs_core.transport.link import Link


def is_on_link(link: Link) -> bool:
    return link.via is None and is_private_address(link.address)


class LockOffer:
    """Finds the obstacles to the cluster lock. Call `refresh` first."""

    def __init__(self, context: FullContext, info: NodeInfo, is_practice: Callable[[], bool]) -> None:
        self._context, self._info, self._is_practice = context, info, is_practice
        self._is_on_link: dict[Link, bool] = {}

    def _members(self) -> list[Member]:
        members = self._context.members.layout.members
        return [each for each in members if each.holds_secrets or (each.witness and each.listed)]

    async def refresh(self) -> None:
        """Judge each new connection as a keeper would. Equal subnets prove nothing: most homes have the same one."""
        known = self._is_on_link
        links = [link for each in self._members() if (link := self._context.peers.link(each.node))]

        def judge() -> dict[Link, bool]:
            return {link: known[link] if link in known else is_on_link(link) for link in links}

        if known.keys() != set(links):
            self._is_on_link = await asyncio.to_thread(judge)

    def obstacles(self) -> list[LockObstacle]:
        candidates = [self._candidate(each) for each in self._members()]
        return lock_obstacles(candidates, self._info.name, is_practice=self._is_practice())

    def _candidate(self, member: Member) -> LockCandidate:
        context, info, node = self._context, self._info, member.node
        link, is_own = context.peers.link(node), node == info.node
        report = info.reports.own if is_own else info.reports.of_peers.get(node)
        is_current = is_own
        if link is not None and link in self._is_on_link and node in context.peers.alive():
            is_current = report is not None and link.hello.boot == report.boot
        readiness = info.lock_readiness if is_own else report.lock_readiness if report and is_current else None
        is_beside = readiness is not None and readiness.machine == info.lock_readiness.machine
        setup = report.autolock if report else None
        return LockCandidate(
            name=info.names.label(node),
            is_full=member.role == "full",
            is_voter=node.digest in context.consensus.configuration.voters,
            is_intermittent=member.is_intermittent,
            is_online=is_current,
            is_on_link=is_beside or (link is not None and self._is_on_link.get(link, False)),
            has_autolock=setup is not None and setup.on and not setup.is_cluster_lock,
            readiness=readiness,
        )
