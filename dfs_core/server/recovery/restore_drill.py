"""Automatic restore drill: once a week, the leader tests whether the vaults and the secrets could restore the cluster.

This is `recovery drill` run inside a full node, which has everything that is on the recovery sheet. The last result is
part of the health report, so every node shows it and a new leader continues the schedule. A successful
`recovery drill` replaces that result.

The drill runs only when the health report says that the vaults have everything, and this node can connect to a vault.
Otherwise it would raise false alarms: it would fail merely because data is still being copied, or because a vault is
behind a router.

A drill unpacks and checks the whole catalog, which takes minutes for a million files. It therefore waits for the end of
a large upload, which it would slow down.
"""

from __future__ import annotations

import asyncio
import math
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from random import SystemRandom

import msgspec

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.admin_messages import RecordDrill
from dfs_core.encoding.control_messages import Drilled, VaultCover
from dfs_core.errors import DfsError, StoreError
from dfs_core.limits import REQUEST_TIMEOUT_S
from dfs_core.model.ids import NodeId
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import DRILL_IMPOSSIBLE
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.server.dispatch import answers
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.restore import drill_in
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.exchange import Exchange

DOCUMENT = "drill"
PERIOD_S = 7 * 86400.0
RETRY_AFTER_S = 86400.0  # after a drill that failed or was inconclusive
STARTUP_DELAY_S = 600.0  # after the node starts; short, so that a new cluster has a result on its first day
CHECK_INTERVAL_S = 60.0
LARGE_UPLOAD_VERSIONS = 1000  # stored between two checks
UPLOAD_WAIT_S_MAX = 86400.0  # so that a cluster that is always busy gets its drills too
SAMPLE_FILES = 20  # files read in each drill
FILE_BYTES_MAX = 64 << 20  # larger files are not sampled
_SPACE_FACTOR = 3  # the free space needed to unpack a snapshot, as a multiple of the catalog's size


class DrillWorker:
    """The background worker that runs the weekly restore drill on the leader. Other nodes only save the last result."""

    name = "drill"

    def __init__(
        self,
        context: FullContext,
        *,
        data_dir: Path,
        keyring: Keyring,
        addresses: Callable[[NodeId], Sequence[str]],
        state: NodeState,
        vault_cover: Callable[[], VaultCover],
    ) -> None:
        """Load the last result. Does blocking I/O.

        `addresses(node)` returns a vault's addresses. `vault_cover()` returns the part of the latest health report that
        describes the vaults.
        """
        self._cluster = context.cluster
        self._consensus = context.consensus
        self._members = context.members
        self._peers = context.peers
        self._clock = context.clock
        self._catalog = context.catalog
        self._started_at = context.clock.now()
        self._not_before = 0.0  # by the monotonic clock; an inconclusive drill postpones the next
        self._checked_index = context.consensus.applied_index  # as of the last check
        self._busy_since = math.inf  # when an upload first kept the due drill waiting
        self._data_dir = data_dir
        self._keyring = keyring
        self._addresses = addresses
        self._vault_cover = vault_cover
        self._document = SavedDocument(state, DOCUMENT, Drilled, refuse_empty=True)
        self.last = self._document.load() or Drilled()
        self.stats = WorkerStats()
        self._undialable: list[NodeId] = []  # the vaults that have prevented the due drill

    def problems(self) -> list[Problem]:
        """Return only a suggestion for vaults without an open port, which is usual at a friend's home."""
        if not self._undialable or not self._consensus.leads or not self._is_due():
            return []
        names = some_names(vault.short for vault in self._undialable)
        summary = f"the weekly restore test cannot run, because this node cannot open a connection to {names}"
        return [DRILL_IMPOSSIBLE(summary, "open the vault's port, or test the restore by hand from time to time")]

    async def step(self) -> bool:
        """Run a restore drill if one is due and this node is the leader. Return whether a drill produced a result."""
        earlier_index, self._checked_index = self._checked_index, self._consensus.applied_index
        reported = self._vault_cover().drilled
        if reported.at_ms > self.last.at_ms:  # another node has a newer result
            await self._save(reported)
        if not (self._consensus.leads and self._vault_cover().restorable and self._is_due()):
            self.stats.obstacle = ""
            return False
        if self._clock.now() < self._not_before or await self._waits_for_upload(earlier_index):
            return False
        vaults = sorted(self._members.layout.vaults)
        undialable = []
        for vault in vaults:
            dial_result = await self._peers.reach(vault)
            if dial_result.failure:
                undialable.append(vault)
        addresses: list[str] = []
        for vault in vaults:
            if vault not in undialable:
                addresses += self._addresses(vault)
        result = await self._drill(addresses) if addresses else None  # the report may be older than a vault's removal
        # A failure proves nothing if a vault was out of reach, or if the vaults fell behind during the drill.
        if result is None or (not result.ok and (undialable or not self._vault_cover().restorable)):
            self._postpone(undialable)
            return False
        await self._save(result)
        self._undialable = []
        self.stats.detail = ""
        self.stats.done += 1
        return True

    async def _waits_for_upload(self, earlier_index: int) -> bool:
        """Return whether the due drill must wait, because many files were stored since the log had `earlier_index`."""
        now = self._clock.now()
        is_busy = await asyncio.to_thread(self._catalog.stored_since, earlier_index) >= LARGE_UPLOAD_VERSIONS
        self._busy_since = min(now, self._busy_since) if is_busy else math.inf
        return is_busy and now - self._busy_since < UPLOAD_WAIT_S_MAX

    def _postpone(self, undialable: list[NodeId]) -> None:
        """Record why the drill was inconclusive, and delay the next one."""
        if undialable:
            names = ", ".join(vault.short for vault in undialable)
            reason = f"the leader cannot connect to {names}"
            self.stats.obstacle = ""  # `problems` reports this, as a mere suggestion
        else:
            reason = "the vaults did not have everything yet"
            self.stats.obstacle = reason
        self.stats.detail = f"not tested: {reason}"
        self._not_before = self._clock.now() + RETRY_AFTER_S
        self._undialable = undialable

    async def wait(self) -> None:
        """Sleep for a minute before the next check."""
        await self._clock.sleep(CHECK_INTERVAL_S)

    @answers(RecordDrill)
    async def _record(self, exchange: Exchange, request: RecordDrill) -> None:
        """Save the result of a `recovery drill`, and pass it on to the other full nodes."""
        now_ms = int(self._clock.wall() * 1000)
        latest_result_ms = max(self.last.at_ms, self._vault_cover().drilled.at_ms)
        at_ms = max(now_ms, latest_result_ms + 1)  # it must replace that result even if this clock is behind
        await self._save(msgspec.structs.replace(request.drilled, at_ms=at_ms))
        if exchange.link.role == "full":
            return  # the sender is passing it on
        for node in sorted(self._peers.alive()):
            member = self._members.member(node)
            if member is not None and member.holds_secrets:
                with suppress(DfsError):  # that node keeps its own result until its next test
                    await self._peers.call(node, request, timeout_s=REQUEST_TIMEOUT_S)

    def _is_due(self) -> bool:
        if self._clock.now() - self._started_at < STARTUP_DELAY_S:
            return False
        passed_s = self._clock.wall() - self.last.at_ms / 1000
        if passed_s < 0:
            return True  # a wrong clock must not delay the drill
        interval_s = PERIOD_S if self.last.ok else RETRY_AFTER_S
        return passed_s >= interval_s

    async def _drill(self, vault_addresses: list[str]) -> Drilled:
        sheet = RecoverySheet(self._cluster, self._keyring.secrets)
        work_dir = self._data_dir / "tmp" / "drill"
        at_ms = int(self._clock.wall() * 1000)
        try:
            await asyncio.to_thread(self._prepare, work_dir)
            report = await drill_in(
                sheet, vault_addresses, work_dir, SAMPLE_FILES, SystemRandom(), size_max=FILE_BYTES_MAX
            )
        except DfsError as error:
            return Drilled(at_ms, False, str(error))
        finally:
            await asyncio.to_thread(shutil.rmtree, work_dir, ignore_errors=True)
        report = await report.without_purged(self._has_version)
        return report.for_status(at_ms)

    async def _has_version(self, key: str, number: int) -> bool:
        return await asyncio.to_thread(self._catalog.version, key, number) is not None

    def _prepare(self, work_dir: Path) -> None:
        """Create the empty directory `work_dir`. Raises StoreError if the disk has no space for a copy of the
        catalog.
        """
        needed = _SPACE_FACTOR * (self._data_dir / "catalog.sqlite").stat().st_size
        if shutil.disk_usage(self._data_dir).free < needed:
            raise StoreError(f"the leader's disk is too full for the restore test, which needs {needed:,} free bytes")
        shutil.rmtree(work_dir, ignore_errors=True)
        work_dir.mkdir()

    async def _save(self, result: Drilled) -> None:
        self.last = result
        self._busy_since = math.inf
        await self._document.save_in_thread(result)
