"""Decide whether this node trusts its wall clock, so that one wrong clock deletes nothing and ends no problem.

Code that deletes or ends something because a date has passed reads `ClockTrust.trusted_wall`. Code that only refuses,
shows or stores a date reads the clock itself: there is no common time. `server/members/clock_comparison.py` supplies
the readings of the other nodes' clocks.

A sleep looks like a jump of the clock, and a start may hide one, so all three are treated alike.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from dfs_core.clock import Clock
from dfs_core.limits import CLOCK_DIFFERENCE_S_MAX
from dfs_core.model.ids import NodeId

JUMP_S = 30.0  # a larger step of the wall clock against the monotonic one is a jump
ALONE_S = 600.0  # after a jump, until a node trusts a clock that it cannot compare


class Reading(NamedTuple):
    """How far a clock is ahead of this node's, and whether a time server keeps it right."""

    ahead_s: float
    is_synchronized: bool = False

    def agrees_with(self, other: Reading) -> bool:
        return abs(self.ahead_s - other.ahead_s) <= CLOCK_DIFFERENCE_S_MAX


def right_clocks(readings: Mapping[NodeId, Reading]) -> set[NodeId]:
    """Return the nodes that agree with most of the synchronized clocks, or else with most of all. There may be none."""
    synchronized = [each for each in readings.values() if each.is_synchronized]
    return _agreeing(readings, synchronized) or _agreeing(readings, readings.values())


def _agreeing(readings: Mapping[NodeId, Reading], voters: Collection[Reading]) -> set[NodeId]:
    return {node for node, each in readings.items() if 2 * sum(map(each.agrees_with, voters)) > len(voters)}


class ClockTrust:
    """What one node knows about its clock. Use it only in the event loop.

    Every question first looks for a jump. The node's report asks once a second, so an idle node needs no timer for it.
    """

    def __init__(
        self,
        node: NodeId,
        clock: Clock,
        connected: Callable[[], Collection[NodeId]],
        full_nodes: Callable[[], Collection[NodeId]],
    ) -> None:
        """`connected()` returns the reachable peers, and `full_nodes()` the members whose clocks decide."""
        self._node = node
        self._clock = clock
        self._connected = connected
        self._full_nodes = full_nodes
        self._wall_ahead_s: float | None = None  # of the monotonic clock, since the last jump
        self._doubted_at = -math.inf
        self.jumps = 0
        self.is_synchronized = False
        self.of_peers: dict[NodeId, Reading] = {}  # taken since the last jump of either clock
        self.needs_comparison = asyncio.Event()

    def trusted_wall(self) -> float:
        """Return the wall time if this node trusts its clock. Otherwise return 0, by which no date has passed."""
        wall = self._clock.wall()  # first, so that a jump at this very moment is noticed
        return wall if self.is_trusted() else 0.0

    def is_trusted(self) -> bool:
        """Return whether this node may delete or end something because a date has passed."""
        self.notice_jump()
        others = set(self._full_nodes()).intersection(self._connected())
        if not others:
            return self._clock.now() >= self._doubted_at + ALONE_S
        compared = {node: self.of_peers[node] for node in others if node in self.of_peers}
        own = compared[self._node] = Reading(0.0, self.is_synchronized)
        agreeing = sum(map(own.agrees_with, compared.values()))
        has_majority = 2 * agreeing > len(others) + 1
        if agreeing == len(compared):
            if has_majority:
                self._doubted_at = -math.inf
            return has_majority
        # If a synchronized clock contradicts a majority, either side may be wrong, and so neither is trusted.
        is_undecided = len(compared) > len(others) and not _agreeing(compared, compared.values())
        is_trusted = (has_majority or is_undecided) and self._node in right_clocks(compared)
        # A clock that was contradicted does not become right when its node loses the connections.
        self._doubted_at = -math.inf if is_trusted else self._clock.now()
        return is_trusted

    def differing(self) -> list[NodeId]:
        """Return the connected nodes whose clocks do not agree with this one."""
        self.notice_jump()
        differing = {node for node, each in self.of_peers.items() if not each.agrees_with(Reading(0.0))}
        return sorted(differing.intersection(self._connected())) if differing else []

    def is_wrong(self) -> bool:
        """Return whether the other nodes have shown that this clock is the wrong one."""
        right = right_clocks(self.readings())
        return bool(right) and self._node not in right

    def error_s(self) -> float:
        """Return how far this clock is from the nearest right one, or 0 if it is not known to be wrong."""
        readings = self.readings()
        return min((abs(readings[node].ahead_s) for node in right_clocks(readings)), default=0.0)

    def readings(self) -> dict[NodeId, Reading]:
        """Return the readings of this node and of the connected ones with which it has compared its clock."""
        self.notice_jump()
        connected = self._connected()
        of_peers = {node: each for node, each in self.of_peers.items() if node in connected}
        return {self._node: Reading(0.0, self.is_synchronized), **of_peers}

    def notice_jump(self) -> None:
        """Forget all comparisons if the clock has jumped."""
        now = self._clock.now()
        wall_ahead_s = self._clock.wall() - now
        is_start = self._wall_ahead_s is None
        if self._wall_ahead_s is not None and abs(wall_ahead_s - self._wall_ahead_s) <= JUMP_S:
            return
        self._wall_ahead_s = wall_ahead_s
        if not is_start or any(node != self._node for node in self._full_nodes()):
            self._doubted_at = now
        self.jumps += 1
        self.is_synchronized = False
        self.of_peers.clear()
        self.needs_comparison.set()
