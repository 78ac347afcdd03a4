"""Raise an alarm for files that a forced recovery has lost, but that a catalog of the abandoned log still lists.

A node that was offline during the recovery may know files that the new generation lacks. It counts them after it has
rejoined, and sends the number in its report. Every full node then shows the alarm and pauses garbage collection, which
would take the chunks of these files for orphans. The counts are saved, and only `recovery lift` resets them.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from dfs_core.advice import RECOVER_FILES, with_advice
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import first_free_index
from dfs_core.catalog.untrusted_snapshot import count_lost_files
from dfs_core.encoding.admin_messages import LiftForcedHold
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import StoreError
from dfs_core.limits import REQUEST_TIMEOUT_S
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.db_repair import CATALOG_NAME
from dfs_core.server.members.abandoned_log import GIVEN_UP_CATALOGS
from dfs_core.store.node_state import NodeState
from dfs_core.util.format import counted, shell_word

_log = logging.getLogger(__name__)

DOCUMENT = "abandoned files"


class AbandonedFiles:
    """The files that only catalogs of an abandoned log still list, on this node and on the other full nodes."""

    def __init__(self, context: FullContext, state: NodeState, data_dir: Path) -> None:
        """Load the saved counts. Does blocking I/O."""
        self._context, self._state, self._data_dir = context, state, data_dir
        self._counts = msgspec.msgpack.decode(state.get(DOCUMENT) or b"\x80", type=dict[str, int])  # by file name
        self._dismissed: dict[NodeId, NodeReport] = {}  # each node's last report before `recovery lift`
        self._uncounted = [path for path in sorted(data_dir.glob(GIVEN_UP_CATALOGS)) if path.name not in self._counts]

    def count(self) -> int:
        """Return the number of such files on this node."""
        return sum(self._counts.values())

    async def run(self) -> None:
        """Compare each catalog that was newly moved aside with the current one, and save the result."""
        for path in self._uncounted:
            try:
                files = await asyncio.to_thread(self._compare, path)
            except StoreError as error:
                _log.warning("cannot check whether %s lists files that the cluster has lost: %s", path, error)
                continue
            if files is not None:
                self._counts[path.name] = files
                with suppress(StoreError):  # the next start counts again
                    await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(self._counts))
        if self.count():
            _log.error("%s", self._alarm(self._context.node, self.count()))

    def _compare(self, path: Path) -> int | None:
        """Count the lost files in the catalog at `path`. Returns None unless it belongs to an earlier generation."""
        catalog = self._context.catalog
        with closing(CatalogReader(path)) as old:
            if catalog.applied()[0] < first_free_index(old.applied()[0]):
                return None
            known = {each.last for each in old.counts().lost}
        firsts = [each.first for each in catalog.counts().lost if each.last not in known]
        return count_lost_files(path, self._data_dir / CATALOG_NAME, min(firsts, default=0))

    def _reported(self) -> dict[NodeId, int]:
        """Return the number of such files on each other full node that has some."""
        full = {member.node for member in self._context.members.layout.members if member.holds_secrets}
        return {
            node: report.abandoned_files
            for node, report in sorted(self._context.reports.items())
            if report.abandoned_files and report is not self._dismissed.get(node) and node in full
        }

    def alarms(self) -> list[str]:
        """Return one alarm for each node that has such files."""
        found = {**self._reported(), self._context.node: self.count()}
        return [self._alarm(node, files) for node, files in found.items() if files]

    def _alarm(self, node: NodeId, files: int) -> str:
        folder = shell_word(str(self._data_dir)) if node == self._context.node else "DATA_DIR"
        fact = (
            f"{node.short} knows {counted(files, 'file')} that the cluster lost in the forced recovery, so garbage"
            " collection is paused"
        )
        return with_advice(fact, RECOVER_FILES(node=node.short, folder=folder))

    async def dismiss_here(self) -> None:
        """End the alarm for this node's files. Raises StoreError if that cannot be saved."""
        if self.count():
            counts = dict.fromkeys(self._counts, 0)
            await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(counts))
            self._counts.update(counts)

    async def dismiss(self) -> None:
        """End the alarm on this node and on all reachable ones. An offline node raises it again when it returns."""
        await self.dismiss_here()
        peers, reports = self._context.peers, self._context.reports
        for node in self._reported():
            if node in peers.alive():  # only a release that accepts this request from a peer reports such files
                await peers.call(node, LiftForcedHold(), timeout_s=REQUEST_TIMEOUT_S)
            self._dismissed[node] = reports[node]
