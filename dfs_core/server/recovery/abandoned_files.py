"""Raise an alarm for files that a forced recovery has lost, but that a catalog of the abandoned log still lists.

A node that was offline during the recovery may know files that the new generation lacks. It counts them after it has
rejoined, and sends the number in its report. Every full node then shows the alarm and pauses garbage collection, which
would take the chunks of these files for orphans. The counts are saved, and only `recovery lift` resets them.

The same applies to a node that was ahead of rolled-back voters, and whose catalog their snapshot has replaced,
and to the catalogs that a node had before `recovery rejoin`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from dfs_core.catalog.given_up import files_only_in
from dfs_core.catalog.query import CatalogReader
from dfs_core.disk import presence
from dfs_core.encoding.admin_messages import LiftForcedHold
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import StoreError
from dfs_core.limits import REQUEST_TIMEOUT_S
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import RECOVER_FILES
from dfs_core.problems.cluster_kinds import FILES_ABANDONED
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.databases.db_repair import CATALOG_NAME, RETRY_S, STATE_NAME
from dfs_core.server.recovery.directory_catalogs import catalogs_in
from dfs_core.server.recovery.rejoin import former_directories
from dfs_core.store.node_state import NodeState
from dfs_core.util.format import counted, shell_word

_log = logging.getLogger(__name__)

DOCUMENT = "abandoned files"


def _saved_counts(state: NodeState) -> dict[str, int]:
    return msgspec.msgpack.decode(state.get(DOCUMENT) or b"\x80", type=dict[str, int])


def _settled_by_former_members(data_dir: Path) -> dict[str, int]:
    """Return the old catalogs that need not be checked for lost files again, each mapped to a count of 0.

    These are the catalogs that had no lost files, or whose alarm was dismissed, before a `recovery rejoin`.
    """
    settled: dict[str, int] = {}
    for former in former_directories(data_dir):
        if not presence.exists(former / STATE_NAME):
            continue
        with suppress(StoreError), closing(NodeState(former / STATE_NAME)) as state:  # else they are counted again
            for name, files in _saved_counts(state).items():
                if not files:  # the rejoin has moved the member's own catalogs to its directory
                    settled[name if "/" in name else f"{former.name}/{name}"] = 0
    return settled


class AbandonedFiles:
    """Counts the files that the cluster has lost but that an old catalog still lists, on this and other full nodes.

    An old catalog is one that was set aside, for example after a forced recovery started a new log.
    """

    def __init__(
        self, context: FullContext, state: NodeState, data_dir: Path, send_report: Callable[[NodeId], Awaitable[None]]
    ) -> None:
        """Load the saved counts. Does blocking I/O. `send_report(node)` sends a fresh report of this node to `node`."""
        self._context, self._state, self._data_dir, self._send_report = context, state, data_dir, send_report
        self._counts = _saved_counts(state) or _settled_by_former_members(data_dir)  # by relative path
        self._dismissed: dict[NodeId, NodeReport] = {}  # each node's last report before `recovery lift`
        self._catalog_replaced = asyncio.Event()

    def count(self) -> int:
        """Return the number of files that the cluster has lost, but that this node's old catalogs list."""
        return sum(self._counts.values())

    def reload_soon(self) -> None:
        """Schedule a count of lost files, because a snapshot has replaced the catalog, which may be kept aside."""
        self._catalog_replaced.set()

    async def run(self) -> None:
        """Count the lost files in old catalogs, at startup and whenever the catalog is replaced, until cancelled."""
        while True:
            await self._count_new_catalogs()
            await self._catalog_replaced.wait()
            self._catalog_replaced.clear()

    async def _count_new_catalogs(self) -> None:
        """Compare each catalog that was newly moved aside with the current one, and save the result."""
        paths = await asyncio.to_thread(catalogs_in, self._data_dir)
        for path in paths:
            name = path.relative_to(self._data_dir).as_posix()
            if name == CATALOG_NAME or name in self._counts:
                continue
            await self._context.consensus.catch_up()  # the newest entries may store the files again
            try:
                while (files := await asyncio.to_thread(self._compare, path)) is None:
                    await self._context.clock.sleep(RETRY_S)
            except StoreError as error:
                _log.warning("cannot check whether %s lists files that the cluster has lost: %s", path, error)
                continue
            self._counts[name] = files
            if files:  # until the others have the count, they collect garbage, and `recovery lift` does not warn
                for node in sorted(self._context.peers.alive()):
                    await self._send_report(node)
            with suppress(StoreError):  # the next start counts again
                await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(self._counts))
        if self.count():
            _log.error("%s", self._problem(self._context.node, self.count()).text)

    def _compare(self, path: Path) -> int | None:
        """Count the files that the old catalog at `path` lists but the current catalog lacks.

        Files that are already counted for another old catalog are left out. Returns None while the current catalog is
        still behind the old one in the log.
        """
        with closing(CatalogReader(path)) as old:
            if self._context.catalog.applied()[0] < old.applied()[0]:
                return None
        current = self._data_dir / CATALOG_NAME
        lost = files_only_in(path, current)
        for name, files in self._counts.items():
            if files and lost:
                with suppress(StoreError):  # a deleted or damaged catalog must not hide the files of this one
                    lost -= files_only_in(self._data_dir / name, current)
        return len(lost)

    def _reported(self) -> dict[NodeId, int]:
        """Return the number of lost files that each other full node reports, omitting nodes that report none."""
        full = {member.node for member in self._context.members.layout.members if member.holds_secrets}
        return {
            node: report.abandoned_files
            for node, report in sorted(self._context.reports.items())
            if report.abandoned_files and report is not self._dismissed.get(node) and node in full
        }

    def counts_by_node(self) -> dict[NodeId, int]:
        """Return the number of lost files that each full node, including this one, has found in its old catalogs.

        Nodes that have found none are omitted.
        """
        found = {**self._reported(), self._context.node: self.count()}
        return {node: files for node, files in found.items() if files}

    def problems(self) -> list[Problem]:
        """Return a problem for each node whose old catalogs list files that the cluster has lost."""
        return [self._problem(node, files) for node, files in self.counts_by_node().items()]

    def _problem(self, node: NodeId, files: int) -> Problem:
        folder = shell_word(str(self._data_dir)) if node == self._context.node else "DATA_DIR"
        fact = (
            f"{node.short} knows {counted(files, 'file')} that the cluster lost in a forced recovery or a rollback,"
            " so garbage collection is paused"
        )
        return FILES_ABANDONED(fact, RECOVER_FILES(node=node.short, folder=folder), nodes=[node], run_on=node)

    async def dismiss_here(self) -> None:
        """End the alarm about the lost files in this node's old catalogs. Raises StoreError if that cannot be saved."""
        if self.count():
            counts = dict.fromkeys(self._counts, 0)
            await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(counts))
            self._counts.update(counts)

    async def dismiss(self) -> None:
        """End the alarm about lost files on this node and all reachable ones.

        An offline node raises its alarm again when it returns.
        """
        await self.dismiss_here()
        peers, reports = self._context.peers, self._context.reports
        for node in self._reported():
            if node in peers.alive():  # only a release that accepts this request from a peer reports such files
                await peers.call(node, LiftForcedHold(), timeout_s=REQUEST_TIMEOUT_S)
            self._dismissed[node] = reports[node]
