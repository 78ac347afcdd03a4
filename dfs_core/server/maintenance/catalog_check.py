"""Compares this node's catalog with those of the other full nodes.

The same log entries give the same rows, hence the same digest. Reports carry the digest once a second. A node that
differs from most others at one index has a damaged catalog, or has applied an entry wrongly, and makes its catalog
again. Of two nodes that differ, each reads all its rows, and the one whose rows do not fit its digest is the damaged
one. Each start does this, too: if a disk returns an older page, or only zeros, the page's checksum is right.

A catalog that was made again and still differs is right: the logs differ. This happens if the image of a disk is put
back, and its node helps to elect a leader while all who know better are away.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from pathlib import Path

from dfs_core.catalog.apply import Applier
from dfs_core.db.connection import damaged
from dfs_core.encoding.peer_messages import CatalogDigest
from dfs_core.errors import FileDamaged, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.context import FullContext

_log = logging.getLogger(__name__)

LOOK_S = 1.0
CHECK_S = 600.0  # between two readings of all rows
ONCE_IN_S = 3600.0  # a catalog that differs is made again
_TWO_LOGS = (
    "the disk of a node was set back, and it voted while all who knew better were away. Files stored since then are on"
    " one side only: retrieve them there, and keep all folders ('Two histories' in emergencies.md)"
)
_made_again: dict[Path, float] = {}  # when, since the node starts again in the same process


def own_digests(applier: Applier) -> list[CatalogDigest]:
    """What this node reports: the digest at its newest entry, and at the last index where all nodes have one."""
    index = applier.applied_index
    found = {index: applier.digest_at(index), applier.last_compared[0]: applier.last_compared[1]}
    return [CatalogDigest(at, digest) for at, digest in found.items() if digest]


class CatalogComparison:
    """Raises FileDamaged when this node's catalog is the wrong one."""

    def __init__(self, context: FullContext, path: Path, applier: Applier) -> None:
        """`path` of the catalog."""
        self._context, self._path, self._applier = context, path, applier
        self._checked, self._checked_at = 0, float("-inf")  # the newest index, and when
        self._differs = ""

    def alarms(self) -> list[str]:
        """A difference that nobody could explain by damage."""
        return [self._differs] if self._differs else []

    async def run(self) -> None:
        """Check the rows once, then compare every second, until cancelled. FileDamaged."""
        try:
            await asyncio.to_thread(self._context.catalog.check)
        except FileDamaged:
            raise
        except StoreError as error:
            _log.warning("the rows of the catalog were not checked: %s", error)
        while True:
            await self._context.clock.sleep(LOOK_S)
            await self.compare()

    async def compare(self) -> None:
        """Compare with the latest reports. FileDamaged: this node differs from most, or its rows are damaged."""
        for index, told in self._told().items():
            own = self._applier.digest_at(index)
            votes = Counter(told.values())
            if own is None:
                continue
            if set(votes) <= {own}:
                if index > self._checked:
                    self._differs = ""
                continue
            others = max(count for digest, count in votes.items() if digest != own)
            alike = votes[own] + 1  # with this node
            if others > alike:
                self._make_again(index, [node for node, digest in told.items() if digest != own])
            if others == alike and index > self._checked and self._context.clock.now() - self._checked_at >= CHECK_S:
                self._checked, self._checked_at = index, self._context.clock.now()
                await self._check(index, [node for node, digest in told.items() if digest != own])

    def _make_again(self, index: int, others: list[NodeId]) -> None:
        now = self._context.clock.now()
        if now - _made_again.get(self._path, float("-inf")) >= ONCE_IN_S:
            _made_again[self._path] = now
            raise damaged(self._path, f"{len(others)} nodes have other rows after log entry {index}")
        names = ", ".join(node.short for node in others)
        self._note(f"the catalogs of this node and {names} differ, although this one was made again: {_TWO_LOGS}")

    def _told(self) -> dict[int, dict[NodeId, bytes]]:
        told: dict[int, dict[NodeId, bytes]] = {}
        for node in sorted(self._context.peers.alive()):
            report = self._context.reports.get(node)
            for each in report.digests if report is not None else []:
                told.setdefault(each.index, {})[node] = each.digest
        return told

    async def _check(self, index: int, others: list[NodeId]) -> None:
        await asyncio.to_thread(self._context.catalog.check)
        names = ", ".join(node.short for node in others)
        self._note(
            f"the catalogs of this node and {names} differ after log entry {index}, and the rows of this one fit its"
            f" digest. If {names} does not repair itself within minutes, then {_TWO_LOGS}"
        )

    def _note(self, difference: str) -> None:
        if difference != self._differs:
            self._differs = difference
            _log.error("%s", difference)
