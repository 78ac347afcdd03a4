"""Compare this node's clock with those of its peers, and report a difference as a problem.

Nodes compare when they connect and after a jump, and repeat that only while clocks differ. Only a response counts as a
reading, because the age of a request is unknown.

Each node reports only its own clock as a problem.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Iterator, Mapping

from dfs_core.encoding.peer_messages import ClockRead, NodeReport, ReadClock
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import SET_CLOCK
from dfs_core.problems.node_kinds import CLOCK_WRONG
from dfs_core.problems.problem import Problem
from dfs_core.replication.clock_trust import JUMP_S, Reading, right_clocks
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.dispatch import answers
from dfs_core.server.members.connectivity_check import RESPONSE_TIMEOUT_S
from dfs_core.transport.exchange import Exchange
from dfs_core.util.changes import sleep_until
from dfs_core.util.format import format_duration

RETRY_S = 5.0
REPEAT_S = 60.0  # while clocks differ: a time server may correct one without a jump


class ClockComparison:
    """Keeps the readings in the node's `ClockTrust` current. `is_synchronized()` does blocking I/O."""

    def __init__(self, context: NodeContext, is_synchronized: Callable[[], bool]) -> None:
        self._context = context
        self._trust = context.clock_trust
        self._is_synchronized = is_synchronized
        self._announced = (1, False)  # the jumps and the synchronization; peers read the clock of a start by themselves
        self._due: set[NodeId] = set()
        self._uninformed: set[NodeId] = set()  # the peers whose reading of this node's clock is outdated
        self._was_trusted = True

    def compare_with(self, node: NodeId) -> None:
        """Replace the reading of `node`, which has connected or has announced a change of its clock."""
        self._trust.of_peers.pop(node, None)
        self._due.add(node)
        self._trust.needs_comparison.set()

    async def run(self) -> None:
        """Take the readings that are due, until cancelled."""
        clock, trust, peers = self._context.clock, self._trust, self._context.peers
        repeat_at = math.inf
        while True:
            await sleep_until(clock, clock.now() + RETRY_S if self._due else repeat_at, trust.needs_comparison)
            trust.notice_jump()
            trust.needs_comparison.clear()
            linked = {each.node for each in self._context.members.layout.members if peers.link(each.node)}
            if self._announced != (trust.jumps, trust.is_synchronized):
                self._announced = (trust.jumps, trust.is_synchronized)
                self._uninformed = set(linked)
            if clock.now() >= repeat_at:
                repeat_at = math.inf
                self._due.update(trust.differing())
            due, self._due = (self._due | self._uninformed) & linked, set()
            await asyncio.gather(*map(self._compare, sorted(due)))
            await self._check_synchronization()
            if trust.differing():
                repeat_at = min(repeat_at, clock.now() + REPEAT_S)

    async def _compare(self, node: NodeId) -> None:
        clock, trust = self._context.clock, self._trust
        began_at, jumps = clock.now(), trust.jumps
        try:
            read = await self._read(node)
        except DfsError:
            self._due.add(node)
            return
        self._uninformed.discard(node)
        ahead_s = read.wall_ms / 1000 - clock.wall()
        trust.notice_jump()
        if trust.jumps != jumps or clock.now() - began_at > JUMP_S:  # the process may have been suspended
            self._due.add(node)
        else:
            trust.of_peers[node] = Reading(ahead_s, read.is_synchronized)

    async def _read(self, node: NodeId) -> ClockRead:
        return await self._context.peers.call(node, ReadClock(node in self._uninformed), timeout_s=RESPONSE_TIMEOUT_S)

    async def _check_synchronization(self) -> None:
        """Find out whether a time server keeps this clock right. That matters only while clocks differ."""
        trust = self._trust
        is_synchronized = bool(trust.differing()) and await asyncio.to_thread(self._is_synchronized)
        if is_synchronized != trust.is_synchronized:
            trust.is_synchronized = is_synchronized
            trust.needs_comparison.set()

    @answers(ReadClock)
    async def _answer(self, exchange: Exchange, request: ReadClock) -> None:
        if request.has_changed and exchange.link.peer is not None:
            self.compare_with(exchange.link.peer)
        self._trust.notice_jump()
        await exchange.respond(ClockRead(int(self._context.clock.wall() * 1000), self._trust.is_synchronized))

    def problems(self) -> Iterator[Problem]:
        """Yield a problem if this node's clock is or may be wrong."""
        self._announce_trust()
        differing = self._trust.differing()
        if not differing:
            return
        here, readings = self._context.node, self._trust.readings()
        right = right_clocks(readings)
        if not right or right == readings.keys():
            other = differing[0]
            details = f"the clock is {_difference(-readings[other].ahead_s)}, compared with that of {other.short}"
            yield CLOCK_WRONG(f"the clock differs from that of {other.short}", SET_CLOCK(), details=details)
        elif here not in right:
            details = f"the clock is {_difference(-readings[min(right)].ahead_s)}"
            yield CLOCK_WRONG("the clock is wrong", SET_CLOCK(), details=details)

    def _announce_trust(self) -> None:
        """Wake the checks that have waited for a trusted clock."""
        if self._was_trusted != self._trust.is_trusted():
            self._was_trusted = not self._was_trusted
            self._context.changes.notify()


def _difference(ahead_s: float) -> str:
    return f"{format_duration(abs(ahead_s))} {'ahead' if ahead_s > 0 else 'behind'}"


def wrong_clocks(nodes: Collection[NodeId], reports: Mapping[NodeId, NodeReport]) -> set[NodeId]:
    """Return those of `nodes` that all of them know to have a wrong clock."""
    reported = ((node, each) for node in nodes if node in reports for each in reports[node].problems)
    return {node for node, each in reported if each.kind == CLOCK_WRONG.name}
