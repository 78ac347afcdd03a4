"""The drill by itself: once a week, the leader tests whether the vaults and the cluster's secrets would restore it.

This is `recovery drill` from within a full node, which has all that is on the recovery sheet. Every node shows the last
result, which travels with the health report, so a new leader goes on from there.

It tests what `health` claims, so nothing is tested before the vaults have everything, or without a vault that this node
can dial: a result would only say that something is not there yet, or behind a router.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from random import SystemRandom

import msgspec

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.control_messages import Drilled, VaultCover
from dfs_core.errors import DfsError, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.restore import rehearse
from dfs_core.store.node_state import NodeState

DOCUMENT = "drill"
PERIOD_S = 7 * 86400.0
AGAIN_S = 86400.0  # after a drill that found something
FIRST_S = 600.0  # after the start of a node, so that a new cluster has its result on the first day
LOOK_S = 60.0
FILES = 20  # read in each drill
FILE_BYTES_MAX = 64 << 20  # of each
_ROOM = 3  # times the size of the catalog, which is unpacked in the node's folder


class DrillWorker:
    """The worker. On other nodes than the leader it only remembers the last result."""

    name = "drill"

    def __init__(
        self,
        context: FullContext,
        *,
        folder: Path,
        keyring: Keyring,
        addresses: Callable[[NodeId], Sequence[str]],
        state: NodeState,
        told: Callable[[], VaultCover],
    ) -> None:
        """`addresses` of a vault. `told()`: what the last health report says of the vaults. Blocks."""
        self._cluster, self._consensus, self._members = context.cluster, context.consensus, context.members
        self._peers, self._clock = context.peers, context.clock
        self._started_at, self._not_before = context.clock.now(), 0.0
        self._folder, self._keyring, self._addresses = folder, keyring, addresses
        self._state, self._told = state, told
        kept = state.get(DOCUMENT)
        self.last = msgspec.msgpack.decode(kept, type=Drilled) if kept is not None else Drilled()
        self.figures = WorkerStats()

    async def step(self) -> bool:
        """Test a restore if it is time. True: done."""
        if self._told().drilled.at_ms > self.last.at_ms:
            await self._keep(self._told().drilled)
        if not (self._consensus.leads and self._told().restorable and self._is_due()):
            return False
        vaults = sorted(self._members.layout.vaults)
        hidden = [vault for vault in vaults if (await self._peers.reach(vault)).failure]
        addresses = [address for vault in vaults if vault not in hidden for address in self._addresses(vault)]
        result = await self._drill(addresses) if addresses else Drilled()
        if not result.ok and (hidden or not self._told().restorable):
            names = ", ".join(vault.short for vault in hidden)
            why = f"the leader cannot dial {names}" if hidden else "the vaults did not have everything yet"
            self.figures.detail, self._not_before = f"not tested: {why}", self._clock.now() + AGAIN_S
            return False
        await self._keep(result)
        self.figures.detail = ""
        self.figures.done += 1
        return True

    async def wait(self) -> None:
        """Look again in a minute."""
        await self._clock.sleep(LOOK_S)

    def _is_due(self) -> bool:
        now = self._clock.now()
        if now - self._started_at < FIRST_S or now < self._not_before:
            return False
        passed_s = self._clock.wall() - self.last.at_ms / 1000
        return not 0 <= passed_s < (PERIOD_S if self.last.ok else AGAIN_S)

    async def _drill(self, vaults: list[str]) -> Drilled:
        sheet = RecoverySheet(self._cluster, self._keyring.secrets)
        place, at_ms = self._folder / "tmp" / "drill", int(self._clock.wall() * 1000)
        try:
            await asyncio.to_thread(self._make_room, place)
            found = await rehearse(sheet, vaults, place, FILES, SystemRandom(), size_max=FILE_BYTES_MAX)
        except DfsError as error:
            return Drilled(at_ms, False, str(error))
        finally:
            await asyncio.to_thread(shutil.rmtree, place, ignore_errors=True)
        bad = len(found.snapshot.lost_files) + len(found.failed)
        text = f"{bad:,} of {found.snapshot.keys:,} files would not come back; 'dfs-core recovery drill' names them"
        return Drilled(at_ms, found.ok, "" if found.ok else text, found.snapshot.keys, found.read)

    def _make_room(self, place: Path) -> None:
        """StoreError: the disk has no space for a copy of the catalog."""
        needed = _ROOM * (self._folder / "catalog.sqlite").stat().st_size
        if shutil.disk_usage(self._folder).free < needed:
            raise StoreError(f"the test needs {needed:,} free bytes on the disk of the leader")
        shutil.rmtree(place, ignore_errors=True)
        place.mkdir()

    async def _keep(self, result: Drilled) -> None:
        self.last = result
        await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(result))
