"""After a recovery, look on each vault for files that the recovered catalog lacks.

The leader reads each vault's newest usable snapshot and restore point from before the recovery, as soon as the vault
responds, even after `recovery lift`. It keeps those that are ahead of the cluster like its own old catalogs, so that
`abandoned_files.py` raises the alarm and `recovery files` gets the files. Nothing is adopted, or waits for this.
The same applies to the snapshots of a rival restore, on a vault that has rejoined from it.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from pathlib import Path

import msgspec

from dfs_core.catalog.given_up import is_ahead, keep_vault_snapshot
from dfs_core.catalog.query import CatalogReader, GenerationRecord
from dfs_core.catalog.snapshot import GAP
from dfs_core.catalog.untrusted_snapshot import has_given_up
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import DfsError, NotFound
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.databases.db_repair import CATALOG_NAME
from dfs_core.server.records.record_store import RecordStore, Topic
from dfs_core.server.recovery.abandoned_files import AbandonedFiles
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.member_sources import MemberChunks, MemberVault
from dfs_core.server.recovery.snapshot_unpacker import SnapshotUnpacker
from dfs_core.server.recovery.vault_snapshots import VaultSnapshot, VaultSnapshots, VaultSources
from dfs_core.util.task_record import TaskRecord

TOPIC = "vault comparisons"  # saved, and sent to other nodes
CHECK_INTERVAL_S = 0.5  # a vault that has returned soon replaces its restore point
RETRY_S = 60.0
RETRY_S_MAX = 6 * 3600.0  # each attempt may download a damaged snapshot again, which costs money in a bucket
UNREADABLE_MAX = 20  # snapshots tried in vain before the restore point is taken
SILENT, UNREADABLE = "it does not respond", "a snapshot on it cannot be read"


class Comparison(msgspec.Struct, frozen=True):
    """The result for one vault. An empty one, under the number of a generation alone, asks for its comparisons."""

    by: bytes = b""  # the node that keeps the snapshots
    roots: list[bytes] = []  # of the snapshots that were compared
    is_complete: bool = True


class VaultComparison:
    """Compares the vaults with the cluster after each recovery, until each comparison is complete."""

    def __init__(
        self,
        context: FullContext,
        records: RecordStore,
        *,
        data_dir: Path,
        keyring: Keyring,
        chunks: MemberChunks,
        abandoned_files: AbandonedFiles,
    ) -> None:
        self._context, self._data_dir, self._keyring = context, data_dir, keyring
        self._chunks, self._abandoned_files = chunks, abandoned_files
        self._results = Topic(records, TOPIC, Comparison)
        self._log = GenerationRecord()
        self._is_recovered = asyncio.Event()
        self._reading = asyncio.Lock()  # of the work directory
        self._failed: dict[NodeId, tuple[str, float]] = {}  # why, and when to try again
        self._next_pause_s: dict[NodeId, float] = {}  # doubles with each incomplete comparison
        self._generations: dict[Address, bytes] = {}  # by snapshot, so that a retry does not download them again
        self._task = context.tasks.add(
            TaskRecord("vault_comparison", "compare the vaults with the recovered cluster", is_essential=False)
        )

    def follow(self, log: GenerationRecord) -> None:
        """Take note of the log's current generation."""
        self._log = log
        if log.number:
            self._is_recovered.set()

    @property
    def _is_paused_by_recovery(self) -> bool:
        return bool(self._log.number) and self._log.held and not self._log.is_rolled_back

    async def begin(self) -> None:
        """Ask for the comparisons of a recovery, so that they outlast `recovery lift`. May raise StoreError."""
        if self._is_paused_by_recovery:
            await self._results.change({str(self._log.number): Comparison()})

    def vaults(self) -> list[NodeId]:
        """Return the vaults that store chunks."""
        members = self._context.members.layout.members
        return [each.node for each in members if each.role == "vault" and each.listed and each.capacity]

    def _result(self, name: str) -> Comparison | None:
        """Return a result, unless the node that has kept its snapshots was removed while files were missing."""
        result = self._results.all().get(name)
        if result is None or not result.by:
            return None
        keeper = self._context.members.member(NodeId(result.by))
        is_forgotten = (
            not (keeper and keeper.holds_secrets) and self._abandoned_files.alarm.of_node(NodeId(result.by)).known
        )
        return None if is_forgotten else result

    def _name(self, vault: NodeId) -> str:
        return f"{self._log.number} {vault}"

    def unchecked(self) -> dict[NodeId, str]:
        """Return the vaults that may have files which the last recovery has lost, each with the reason."""
        if not self._is_paused_by_recovery and str(self._log.number) not in self._results.all():
            return {}
        found = {}
        for vault in self.vaults():
            if result := self._result(self._name(vault)):
                found[vault] = "" if result.is_complete else UNREADABLE
            elif vault in self._context.peers.too_old():
                found[vault] = "it must be upgraded first"
            elif vault not in self._context.peers.alive():
                found[vault] = SILENT
            else:
                found[vault] = self._failed.get(vault, ("the comparison has not finished yet",))[0]
        return {vault: why for vault, why in found.items() if why}

    async def run(self) -> None:
        """Compare each vault that is due while this node leads, until cancelled."""
        await self._is_recovered.wait()
        watch = self._context.watch(CHECK_INTERVAL_S)
        while True:
            retries = (at for _, at in self._failed.values() if at > self._context.clock.now())
            await watch.wait(min(retries, default=float("inf")))
            if self._context.consensus.leads:
                with self._task.attempt():
                    await self.begin()
                    async with SnapshotUnpacker(self._context.cluster, self._data_dir / "tmp") as unpacker:
                        for vault in filter(self._is_due, self.unchecked()):
                            await self._attempt(vault, unpacker)

    def _is_due(self, vault: NodeId) -> bool:
        _, retry_at = self._failed.get(vault, ("", 0.0))
        return vault in self._chunks.reachable() and self._context.clock.now() >= retry_at

    async def _attempt(self, vault: NodeId, unpacker: SnapshotUnpacker) -> None:
        name, earlier = self._name(vault), self._result(self._name(vault)) or Comparison()
        results = (self._result(each) for each in self._results.all() if each.startswith(f"{self._log.number} "))
        compared = {root for result in results if result for root in result.roots}
        try:
            roots, is_complete = await self._compare(vault, compared, unpacker)
        except DfsError as error:
            self._failed[vault] = str(error), self._context.clock.now() + RETRY_S
            return
        if is_complete:
            self._failed.pop(vault, None)
        else:
            self._retry_later(vault)
        await self._abandoned_files.update(has_new_catalogs=True)  # so that "checked" never comes before the alarm
        roots = sorted({*earlier.roots, *roots})
        await self._results.change({name: Comparison(self._context.node.digest, roots, is_complete)})

    def _retry_later(self, vault: NodeId) -> None:
        """Plan another comparison: the unreadable snapshot may still be arriving, or be on a node that is off."""
        pause_s = self._next_pause_s.get(vault, RETRY_S)
        self._failed[vault] = UNREADABLE, self._context.clock.now() + pause_s
        self._next_pause_s[vault] = min(2 * pause_s, RETRY_S_MAX)

    @asynccontextmanager
    async def reading(
        self, vaults: Sequence[NodeId], unpacker: SnapshotUnpacker | None = None
    ) -> AsyncIterator[VaultSnapshots]:
        """Yield the snapshots of connected `vaults`, not searched yet."""
        sheet, work_dir = RecoverySheet(self._context.cluster, self._keyring.secrets), self._data_dir / "tmp" / "vaults"
        async with self._reading, AsyncExitStack() as stack:
            sources = [MemberVault(self._context, vault, self._chunks) for vault in vaults]
            with translate_os_errors(work_dir):
                await asyncio.to_thread(work_dir.mkdir, parents=True, exist_ok=True)
            stack.push_async_callback(asyncio.to_thread, shutil.rmtree, work_dir, ignore_errors=True)
            yield VaultSnapshots(sheet, VaultSources(sources), work_dir, unpacker)

    async def _compare(
        self, vault: NodeId, compared: Collection[bytes], unpacker: SnapshotUnpacker
    ) -> tuple[list[bytes], bool]:
        """Keep the snapshots of `vault` that are ahead, except those `compared` before.

        Returns their roots, and whether they are the newest. Raises DfsError if another attempt may succeed.
        """
        async with self.reading([vault], unpacker=unpacker) as snapshots:
            points = {each.root for each in await snapshots.sources.intact_receipts()}
            with suppress(NotFound):
                await snapshots.find_snapshots()
            if snapshots.fetch_error:
                raise snapshots.fetch_error
            roots: list[bytes] = []
            is_complete = not (snapshots.later or snapshots.unopened)
            earlier = await asyncio.to_thread(list, self._earlier_logs(snapshots.snapshots))
            for states in (await self._rival_log(snapshots), *earlier):
                for choice in _choices(states, points):
                    used = await self._keep_first_readable(vault, snapshots, choice, {*compared, *roots})
                    roots += [used.root.digest] if used else []
                    is_complete = is_complete and used == choice[0]
            if snapshots.has_unusable_roots:
                is_complete = is_complete and bool(roots) and not snapshots.unreadable_after(Address(roots[0]), None)
        return roots, is_complete

    async def _rival_log(self, snapshots: VaultSnapshots) -> list[VaultSnapshot]:
        """Return the snapshots of a rival of the current log, newest first. Both logs use the same indexes."""
        unknown = await asyncio.to_thread(self._unknown_in_current_log, snapshots.snapshots)
        for at, state in enumerate(unknown):  # any number of dropped ones of the current log may come first
            if state.root not in self._generations and (path := await snapshots.catalog_if_readable(state)):
                self._generations[state.root] = await asyncio.to_thread(_generation_id, path)
            if self._generations.get(state.root, self._log.generation_id) != self._log.generation_id:
                return unknown[at:]
        return []

    def _unknown_in_current_log(self, states: Sequence[VaultSnapshot]) -> list[VaultSnapshot]:
        catalog = self._context.catalog
        own = {each.root for each in catalog.snapshots()}
        others = (state for state in reversed(states) if state.root.digest not in own)
        return [state for state in others if catalog.generation(state.taken_at).number >= self._log.number]

    def _earlier_logs(self, states: Sequence[VaultSnapshot]) -> Iterator[list[VaultSnapshot]]:
        """Yield the snapshots of each log before the current one, both newest first. Does blocking I/O.

        A lifted recovery does not end the search. The owner may have lifted it before a vault with newer files was
        back, and no snapshot says whether that was so. Files that were given up may thus be named once more.
        """
        catalog = self._context.catalog
        logs: dict[int, list[VaultSnapshot]] = {}
        for state in reversed(states):
            logs.setdefault(state.taken_at // GAP, []).append(state)
        for same_log in logs.values():
            generation = catalog.generation(same_log[0].taken_at)  # an unknown log gets that of the one before it
            if generation.number < self._log.number:
                yield same_log

    async def _keep_first_readable(
        self, vault: NodeId, snapshots: VaultSnapshots, states: Sequence[VaultSnapshot], compared: Collection[bytes]
    ) -> VaultSnapshot | None:
        for state in states:
            if state.root.digest in compared:
                return state
            if path := await snapshots.catalog_if_readable(state):
                await asyncio.to_thread(self._keep_if_ahead, path, vault)
                return state
        return None

    def _keep_if_ahead(self, snapshot: Path, vault: NodeId) -> None:
        current = self._data_dir / CATALOG_NAME
        if not has_given_up(current, snapshot) and is_ahead(snapshot, current):
            keep_vault_snapshot(snapshot, self._data_dir, vault)


def _choices(states: Sequence[VaultSnapshot], points: Collection[bytes]) -> list[list[VaultSnapshot]]:
    """Return lists of one log's `states` (newest first). The first readable snapshot of each list is compared.

    A comparison only names files, so it need not decide which snapshot is the newest. It takes both the last to arrive
    and the one with the highest log index, which differ on a new vault if the leader's clock was wrong.
    """
    point = [each for each in states if each.root.digest in points][:1]
    by_index = sorted(states, key=lambda each: -each.taken_at)
    choices = [[*states[:UNREADABLE_MAX], *point], [*by_index[:UNREADABLE_MAX], *point], point]
    return [choice for choice in choices if choice]


def _generation_id(catalog: Path) -> bytes:
    with closing(CatalogReader(catalog)) as reader:
        return reader.generation().generation_id
