"""Detect a diverged catalog by comparing its digest (a hash of all rows) with those of the other full nodes.

The same log entries produce the same rows, and so the same digest. Nodes report their digest once a second. If a node
differs from most others at some log index, its catalog is damaged or it has applied an entry wrongly, so it rebuilds
the catalog. In a tie, each node reads all its rows, and the one whose rows do not match its digest is damaged.
Page checksums miss a disk that returns an older page or only zeros, so scrub reads all rows, too. So does a node that
starts after a power cut, once the rest of the start is over, and one whose catalog is so small that this costs nothing.
An intact catalog is copied before it is rebuilt, so that `recovery/abandoned_files.py` finds files that only it lists.

If a rebuilt catalog still differs, the logs themselves have diverged. This happens when a node's disk is restored from
an image, and the node then helps to elect a leader while all nodes with the newer entries are offline. The alarm
about this is saved, and ends only when each node that differed agrees again or is no longer a member.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.given_up import keep_copy
from dfs_core.db.connection import record_damage
from dfs_core.encoding.peer_messages import CatalogDigest
from dfs_core.errors import FileDamaged, StoreError, StoreFull
from dfs_core.limits import MIB
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import SEE_TWO_HISTORIES, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.node_kinds import CATALOG_DIFFERS
from dfs_core.problems.problem import Problem
from dfs_core.problems.text_parsers import decode_message
from dfs_core.replication.log.node_context import FullContext
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument

_log = logging.getLogger(__name__)

COMPARE_INTERVAL_S = 1.0
SCAN_INTERVAL_S = 600.0  # the minimum time between two scans of all rows
SMALL_BYTES = 4 * MIB  # a check of this much takes a tenth of a second
AFTER_POWER_CUT_S = 600.0  # the delay before a larger catalog is checked
REBUILD_INTERVAL_S = 3600.0  # the minimum time between two rebuilds of the catalog
ALARM_NAME = "differing catalogs"  # in state.sqlite
_DIVERGED_LOGS = with_advice(
    "a node's disk was rolled back, and it voted while all up-to-date nodes were offline. Files stored since then are"
    " on only some of the nodes",
    SEE_TWO_HISTORIES(),
)
_rebuilt_at: dict[Path, float] = {}  # by catalog; global, as a rebuild restarts the node within this process


class _Difference(msgspec.Struct, frozen=True):
    """An alarm that this node's catalog differs from those of `nodes` after the log entry `index`."""

    nodes: tuple[bytes, ...] = ()
    index: int = 0
    text: str = ""


def own_digests(applier: Applier) -> list[CatalogDigest]:
    """Return the digests (hashes of all rows) of this node's catalog, for its status report.

    There are up to two. One is taken at the last applied log entry. The other is taken at the latest checkpoint, a log
    index at which all nodes compare their digests.
    """
    index = applier.applied_index
    found = {index: applier.digest_at(index), applier.last_compared[0]: applier.last_compared[1]}
    return [CatalogDigest(at, digest) for at, digest in found.items() if digest]


class CatalogComparison:
    """Compare this node's catalog digest with those that peers report, and trigger a rebuild if the catalog is
    wrong.
    """

    def __init__(self, context: FullContext, path: Path, applier: Applier, state: NodeState) -> None:
        """Load the saved alarm from `state`. `path` is the catalog's file. Does blocking I/O."""
        self._context, self._path, self._applier = context, path, applier
        self._watch = context.watch(COMPARE_INTERVAL_S)
        self._checked, self._checked_at = 0, float("-inf")  # the log index and time of the last scan
        self._document = SavedDocument(state, ALARM_NAME, _Difference)
        self._alarm = self._saved = self._document.load() or _Difference()

    def problems(self) -> list[Problem]:
        """Return a problem if this node's catalog differs from a peer's, although no damage was found in it."""
        if not self._alarm.nodes:
            return []
        saved = decode_message(self._alarm.text)  # all releases save it as one text
        summary = "this node's list of files differs from that of other nodes"
        return [CATALOG_DIFFERS(summary, saved.advice, details=saved.problem)]

    async def run(self, *, after_power_cut: bool = False) -> None:
        """Compare digests until cancelled. Check all rows once if that is cheap, or `after_power_cut`.

        Raises FileDamaged if this node's catalog must be rebuilt.
        """
        clock, check_at = self._context.clock, math.inf
        if (await asyncio.to_thread(self._applier.page_usage)).used_bytes <= SMALL_BYTES:
            await self._check_rows()
        elif after_power_cut:
            check_at = clock.now() + AFTER_POWER_CUT_S
        while True:
            await self._watch.wait(check_at)
            if clock.now() >= check_at:
                check_at = math.inf
                await self._check_rows()
            self._check_leader()
            self._forget_removed_nodes()
            await self.compare()
            await self._save()

    async def _check_rows(self) -> None:
        try:
            await asyncio.to_thread(self._context.catalog.check)
        except FileDamaged:
            raise
        except StoreError as error:
            _log.warning("cannot check the rows of the catalog: %s", error)

    async def compare(self) -> None:
        """Compare this node's digests with those in the latest reports.

        Raises FileDamaged if this node differs from most others, or if its rows do not match its digest.
        """
        for index, digests in self._peer_digests().items():
            own = self._applier.digest_at(index)
            votes = Counter(digests.values())
            if own is None:
                continue
            if index >= self._alarm.index:
                self._resolve([node for node, digest in digests.items() if digest == own])
            if set(votes) <= {own}:
                continue
            self._watch.check_soon()  # a scan or a rebuild may become due
            others = max(count for digest, count in votes.items() if digest != own)
            alike = votes[own] + 1  # including this node
            if others > alike and self._follows_the_leader():
                await self._rebuild(index, [node for node, digest in digests.items() if digest != own])
            if (
                others == alike
                and index > self._checked
                and self._context.clock.now() - self._checked_at >= SCAN_INTERVAL_S
            ):
                self._checked, self._checked_at = index, self._context.clock.now()
                await self._check(index, [node for node, digest in digests.items() if digest != own])

    def _follows_the_leader(self) -> bool:
        """Return whether this node has applied an entry of the current leader, so that their logs are known to match.

        Until then, a differing catalog may be intact and list files of another history. A rebuild would lose them,
        because the node would no longer know which of its entries are committed, and the leader would replace them.
        """
        consensus = self._context.consensus
        is_led = consensus.leader is not None and not consensus.has_other_history
        return is_led and self._applier.applied_term == consensus.term

    async def _rebuild(self, index: int, others: list[NodeId]) -> None:
        now = self._context.clock.now()
        if now - _rebuilt_at.get(self._path, float("-inf")) >= REBUILD_INTERVAL_S:
            _rebuilt_at[self._path] = now
            await asyncio.to_thread(self._keep_if_intact)
            raise record_damage(
                self._path,
                f"this node's catalog differs from those of {len(others)} other nodes after log entry {index}",
            )
        names = some_names(node.short for node in others)
        self._set_alarm(
            others,
            index,
            f"the catalogs of this node and {names} differ, even after this node's was rebuilt: {_DIVERGED_LOGS}",
        )

    def _keep_if_intact(self) -> None:
        """Save a copy of the catalog before it is rebuilt, unless it is damaged.

        An intact catalog may come from a diverged log, and list files that no other node knows.
        """
        try:
            self._context.catalog.check()
            keep_copy(self._path)
        except StoreError as error:
            _log.warning("the catalog that is about to be rebuilt is kept only in quarantine/: %s", error)

    def _peer_digests(self) -> dict[int, dict[NodeId, bytes]]:
        digests: dict[int, dict[NodeId, bytes]] = {}
        for node in sorted(self._context.peers.alive()):
            report = self._context.reports.get(node)
            for each in report.digests if report is not None else []:
                digests.setdefault(each.index, {})[node] = each.digest
        return digests

    async def _check(self, index: int, others: list[NodeId]) -> None:
        await asyncio.to_thread(self._context.catalog.check)
        names = some_names(node.short for node in others)
        self._set_alarm(
            others,
            index,
            f"the catalogs of this node and {names} differ after log entry {index}, but this node found no damage in"
            f" its own. If {names} does not repair itself within minutes, then {_DIVERGED_LOGS}",
        )

    def _check_leader(self) -> None:
        """Raise the alarm if the leader's log contradicts this node's.

        Comparing digests may miss this case, because the two nodes may never report a digest for the same log index.
        """
        consensus = self._context.consensus
        if consensus.has_other_history and consensus.leader is not None and not self._alarm.nodes:
            text = f"the logs of this node and {consensus.leader.short} contradict each other: {_DIVERGED_LOGS}"
            self._set_alarm([consensus.leader], consensus.commit_index, text)

    def _forget_removed_nodes(self) -> None:
        members = self._context.members
        nodes = map(NodeId, self._alarm.nodes)
        self._resolve([node for node in nodes if (member := members.member(node)) is None or not member.listed])

    def _resolve(self, nodes: Sequence[NodeId]) -> None:
        """Remove `nodes` from the alarm, which ends when no node is left."""
        left = tuple(node for node in self._alarm.nodes if NodeId(node) not in nodes)
        self._alarm = msgspec.structs.replace(self._alarm, nodes=left) if left else _Difference()

    def _set_alarm(self, others: Sequence[NodeId], index: int, text: str) -> None:
        if text != self._alarm.text:
            nodes = {*self._alarm.nodes, *(node.digest for node in others)}
            self._alarm = _Difference(tuple(sorted(nodes)), index, text)
            _log.error("%s", text)

    async def _save(self) -> None:
        if (alarm := self._alarm) != self._saved:
            self._watch.check_soon()
            with suppress(StoreFull):  # tried again after the next comparison
                await self._document.save_in_thread(alarm)
                self._saved = alarm
