"""The vault simulation: a vault that has once been complete can always restore a complete cluster by itself.

An owner changes files while vaults are absent or full, leaders change, a quorum is forced and secrets are rotated. At
random moments the vaults are copied. Afterwards the cluster is destroyed, and each copy must have the files that the
owner had at the log index of its receipt. Some copies are started and restored with the real command. No file is read
there before all deletion holds have expired, because a read takes chunks out of the hold. With even seeds, the
cluster itself ends with `fires.py`.

A copy must also have the files of the restore points that were superseded within the hold time.
"""

import asyncio
import math
import shutil
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from dfs_core.client import Client
from dfs_core.client.transfers import upload
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address, NodeId, VersionId
from dfs_core.model.receipt import Receipt, has_partners
from dfs_core.replication.workers import snapshot_base
from dfs_core.server.recovery.surviving_nodes import Survivors
from dfs_core.server.recovery.vault_snapshots import VaultSnapshots, VaultSources
from dfs_core.store.hold.deletion_hold import CHECK_INTERVAL_S
from dfs_core.store.hold.deletion_hold_index import HELD_NAME, DeletionHoldIndex
from dfs_core.store.hold.restore_point_index import read_receipts
from tests.soak.simulation.cluster import CAPACITY_BYTES, SimClock, SimNode, address_of, has_groups, run_seed
from tests.soak.simulation.contents import edited, new_content
from tests.soak.simulation.fires import Fires
from tests.soak.simulation.procedures import Owner
from tests.soak.simulation.recovery_cluster import RecoveryCluster
from tests.soak.simulation.recovery_oracle import DiskReader, RecoveryOracle
from tests.soak.simulation.simulation import restored_files

HOLD_S = 15.0
EXPIRY_S = HOLD_S + CHECK_INTERVAL_S + 1.0  # after this time, a vault has freed all that it may free
WATCH_S = 0.25
COPY_EVERY_S = 5.0  # on average
STEPS = 16
RESTORES = 2  # of the copies
KEYS = tuple(f"folder/{name}" for name in "abcde")
SIZES = (100, 5_000, 3 * CHUNK_BYTES_MIN, 3 * CHUNK_BYTES_MIN)

Files = dict[str, bytes]
Offer = tuple[bytes, int]


class Snapshot(NamedTuple):
    root: Address
    number: int


@dataclass
class VaultCopy:
    """The vaults as they were at one moment."""

    vaults: list[SimNode]
    receipts: list[Receipt]  # newest first
    superseded: list[Receipt]  # less than the hold time ago
    changes: int  # the number of states that the owner had recorded
    oracle: RecoveryOracle

    def needed_for(self, receipt: Receipt) -> list[SimNode]:
        """Return the vaults that have the restore point together, or one that has it alone."""
        return [vault for vault in self.vaults if vault.node_id.digest in receipt.vaults]


def _complete(issued: dict[NodeId, list[Receipt]]) -> list[Receipt]:
    """Return the receipts that restore everything, newest first. Each names its vaults, even if it needs only one."""
    found = (
        Receipt(each.root, each.number, each.taken_at, 0, each.revision, each.vaults or [vault.digest], 0)
        for vault, receipts in issued.items()
        for each in receipts
        if each.is_intact and has_partners(each, issued)
    )
    return sorted(found, key=lambda each: -each.taken_at)


class VaultSimulation:
    """One run, determined by its seed. Construct and `run` it inside a `VirtualLoop`."""

    def __init__(self, seed: int, folder: Path, script: Sequence[str] = ()) -> None:
        """`script` names the owner's steps, instead of random ones."""
        self._script = [getattr(self, name) for name in script]
        self._seed, self._folder, self._random = seed, folder, Random(f"vaults {seed}")
        choice = self._random.choice
        self._cluster = RecoveryCluster(
            seed,
            folder,
            nodes=choice((2, 2, 3)),
            vaults=choice((1, 1, 2)),
            copies=choice((2, 3, 3)),
            settings={"grace_ms": choice((0, 2_000)), "out_ms": choice((3_000, 600_000)), "compress": 1},
            hold=f"{HOLD_S:g}s",
            placement_groups=has_groups(seed),
        )
        self._files: Files = {}
        self._oracle = RecoveryOracle(DiskReader(folder))
        self._states: list[tuple[int, Files]] = [(0, {})]  # the files after each change, and a log index after it
        self._issued: dict[NodeId, list[Receipt]] = {}
        self._kept_until: dict[tuple[Offer, tuple[bytes, ...]], tuple[Receipt, float]] = {}
        self._copies: list[VaultCopy] = []
        self.stats = Counter[str]()

    async def run(self) -> None:
        """Raise AssertionError, with the steps in a note, if a check fails."""
        await self._cluster.found()
        self._owner = Owner(self._cluster, self._random, self._oracle)
        try:
            try:
                with self._cluster.sheet_connections():
                    await self._live()
                    if self._seed % 2 == 0:
                        await self._burn()
            finally:
                await self._cluster.close()
            for copy in self._copies:
                assert copy.receipts, "the vaults cannot restore any more: they have lost their restore point"
                for receipt in (copy.receipts[0], *copy.superseded[:1], *copy.superseded[1:][-1:]):
                    await self._check_chunks(copy, receipt)
            for copy in self._random.sample(self._copies, min(RESTORES, len(self._copies))):
                await self._check_restore(copy)
        except Exception as error:
            error.add_note(f"after: {', '.join(self._owner.steps)}")
            raise

    async def _live(self) -> None:
        steps = {self.store: 6, self.move: 1, self.purge: 3, self.free: 2, self.snapshot: 5, self.rotate: 1}
        steps |= {self.change_leader: 1, self.force_quorum: 1, self.switch_vault: 2, self.fill_vault: 2}
        steps |= {self.starve_vault: 1, self.take_over: 2}
        async with asyncio.TaskGroup() as group:
            watching = group.create_task(self._watch())
            for step in (self.store, self.store, self.store, self.snapshot):
                await step()
            await self._owner.until(lambda: self._kept_until, "the vaults have a first restore point")
            for step in self._script or self._random.choices(list(steps), list(steps.values()), k=STEPS):
                self._owner.note(step.__name__)
                self.stats[step.__name__] += 1
                await step()
                await self._owner.pause(self._random.choice((0.0, 0.3, 1.5, 4.0)))
            self._copy_vaults()
            watching.cancel()

    async def _burn(self) -> None:
        for vault in self._vaults:
            vault.store.set_capacity(CAPACITY_BYTES)
            if not vault.running:
                await self._cluster.start(vault)
        # A real hold outlasts a recovery by weeks. This short one would free a moved chunk while the restore runs.
        with patch.object(DeletionHoldIndex, "due", return_value={}):
            self.stats.update(await Fires(self._seed, self._owner).run())

    # -- the owner's steps

    @property
    def _vaults(self) -> list[SimNode]:
        return [node for node in self._cluster.nodes if node.is_vault]

    async def _command(self, use: Callable[[Client], Awaitable], what: str) -> None:
        await self._owner.retry(lambda: self._cluster.command(self._owner.leader, use), what)

    def _record(self) -> None:
        index = max(node.ready.full.applier.applied_index for node in self._owner.serving)
        self._states.append((index, dict(self._files)))

    async def store(self) -> None:
        """Store a new file or an edit, which becomes a delta."""
        key = self._random.choice(KEYS)
        before = self._files.get(key, b"")
        is_edit = len(before) > CHUNK_BYTES_MIN and self._random.random() < 0.7
        content = edited(self._random, before) if is_edit else new_content(self._random, self._random.choice(SIZES))
        self._oracle.record(key, content)
        await self._command(lambda client: client.store(key, content, mtime_ns=1), "a file is stored")
        self._files[key] = content
        self._record()

    async def move(self) -> None:
        source, target = self._random.sample(KEYS, 2)
        if source in self._files:
            self._oracle.record(target, self._files[source])
            self._oracle.record(source, None)
            await self._command(lambda client: client.move(source, target), "a file is moved")
            self._files[target] = self._files.pop(source)
            self._record()

    async def purge(self, *, purge: bool = True) -> None:
        if self._files:
            key = self._random.choice(sorted(self._files))
            self._oracle.record(key, None)
            await self._command(lambda client: client.remove(key, purge=purge), "a file is removed")
            del self._files[key]
            self._record()

    async def free(self) -> None:
        await self.purge(purge=False)
        self._oracle.record_free()
        await self._command(
            lambda client: client.free(("versions", "removed", "deleted"), report=False), "space is freed"
        )

    async def snapshot(self) -> None:
        await self._command(lambda client: client.take_snapshot(), "a snapshot is taken")

    async def rotate(self) -> None:
        await self._owner.rotate()

    async def change_leader(self) -> None:
        await self._owner.until_all_follow()
        leader = self._owner.leader
        await self._cluster.kill(leader, silently=False)
        await self._owner.pause(self._random.choice((0.0, 3.0)))
        await self._cluster.start(leader)
        await self._owner.until_all_follow()

    async def force_quorum(self) -> None:
        """All full nodes but one die, once in a run. A new one joins, and their disks are imported."""
        if self.stats["force_quorum"] > 1:
            return
        owner = self._owner
        await owner.until_all_follow()
        dead = self._random.sample(owner.serving, len(owner.serving) - 1)
        for node in dead:
            await self._cluster.kill(node, silently=False)
        await owner.regain_majority()
        await owner.replace_machine("full")
        await owner.until_all_follow()
        for node in dead:
            await owner.import_chunks(node)
        await self._command(lambda client: client.lift_hold(), "garbage collection is resumed")

    async def switch_vault(self) -> None:
        vault = self._random.choice(self._vaults)
        await (self._cluster.kill(vault, silently=False) if vault.running else self._cluster.start(vault))

    async def fill_vault(self) -> None:
        store = self._random.choice(self._vaults).store
        store.set_capacity(0 if store.capacity_bytes else CAPACITY_BYTES)

    async def starve_vault(self) -> None:
        """Let a vault miss some files, and receive the next snapshot before them."""
        vault = self._random.choice(self._vaults)
        if vault.instance is None:
            return
        await self._set_worker("resync", "pause")
        vault.store.set_capacity(0)
        await self.store()
        await self.store()
        vault.store.set_capacity(CAPACITY_BYTES)
        await self._owner.pause(2.0)
        await self.snapshot()
        await self._owner.pause(2.0)
        self._copy_vaults()
        await self._set_worker("resync", "resume")

    async def take_over(self) -> None:
        """Purge files while no snapshot is taken, and supersede the restore point only when their hold is over."""
        await self._set_worker("snapshot", "pause")
        for _ in range(3):
            await self.purge()
        await self.store()
        await self._owner.pause(EXPIRY_S + 2.0)
        self._copy_vaults()
        await self._set_worker("snapshot", "resume")
        await self.snapshot()
        await self._owner.pause(CHECK_INTERVAL_S + 2.0)
        self._copy_vaults()

    async def _set_worker(self, name: str, action: str) -> None:
        for node in self._owner.serving if name == "snapshot" else self._cluster.nodes:
            if node.instance is not None:
                pool = node.ready.chunk_service.worker_pool
                for worker in (name, "rebalance") if name == "resync" else (name,):
                    await self._cluster.ask(node, pool.set(worker, action))

    # -- copying

    async def _watch(self) -> None:
        """Record until when each restore point must be kept, and copy the vaults at random moments."""
        random = Random(f"moments {self._seed}")
        while True:
            await asyncio.sleep(WATCH_S)
            for vault in self._vaults:
                if vault.instance is not None and vault.ready.hold.points.receipts:
                    self._issued[vault.node_id] = vault.ready.hold.points.receipts
            for receipt in _complete(self._issued):
                until = self._cluster.loop.time() + HOLD_S - 4 * WATCH_S  # a vault's list is a moment behind
                self._kept_until[receipt.offer, tuple(receipt.vaults)] = receipt, until
            if self._kept_until and random.random() < WATCH_S / COPY_EVERY_S:
                self._copy_vaults()

    def _copy_vaults(self) -> None:
        vaults = []
        for vault in self._vaults:
            path = shutil.copytree(vault.data_dir, self._folder / f"copy {len(self._copies)}" / f"n{vault.number}")
            vaults.append(SimNode(vault.number, path, vault.node_id, SimClock(self._cluster.loop), "vault"))
            vaults[-1].store.chunks.update(vault.store.chunks)
        receipts = _complete({vault.node_id: read_receipts(vault.data_dir / HELD_NAME) for vault in vaults})
        kept = [receipt for receipt, until in self._kept_until.values() if until > self._cluster.loop.time()]
        superseded = [receipt for receipt in kept if receipt not in receipts]
        self._copies.append(VaultCopy(vaults, receipts, superseded, len(self._states), self._oracle.copy()))

    # -- checking

    def _position(self, receipt: Receipt) -> int:
        """Return the position of the last recorded state that the snapshot of `receipt` must include."""
        return max(at for at, (index, _) in enumerate(self._states) if index <= receipt.taken_at)

    def _compare(self, files: Files, receipt: Receipt) -> None:
        at = self._position(receipt)
        allowed = [state for _, state in self._states[at : at + 2]]  # the next change may have been under way
        assert files in allowed, f"snapshot {receipt.number} has other files than its receipt: {sorted(files)}"

    async def _check_chunks(self, copy: VaultCopy, receipt: Receipt) -> None:
        snapshot = Snapshot(Address(receipt.root), receipt.number)
        found = await restored_files(self._owner.sheet, [snapshot], copy.needed_for(receipt))
        self._compare({version.key: content for version, content in found}, receipt)
        self.stats["receipts checked"] += 1

    async def _check_restore(self, copy: VaultCopy) -> None:
        """Start the copy on a network of its own, and restore either its restore point or the default state."""
        vaults, sheet = copy.needed_for(copy.receipts[0]), self._owner.sheet
        # With the same seed, the restore would use command ids that the catalog already has.
        cluster = RecoveryCluster(self._random.getrandbits(64), vaults[0].data_dir.parent)
        self.stats["restores"] += 1
        cluster.adopt(vaults, 100 * self.stats["restores"])
        is_chosen = self._random.random() < 0.5
        self._owner.note(f"restore {vaults[0].data_dir.parent.name}{' --at' * is_chosen}")
        try:
            with cluster.sheet_connections():
                for vault in vaults:
                    await cluster.start(vault)
                await asyncio.sleep(EXPIRY_S)
                # A copy has lost some running time, like a vault that was killed, so its holds may last longer.
                indexes = [vault.ready.hold.store.index for vault in vaults]
                await cluster.until(lambda: not any(each.due(math.inf, 1) for each in indexes), "the holds end", 600.0)
                at_ms = await _arrival_ms(sheet, vaults, copy.receipts[0]) if is_chosen else None
                owner = Owner(cluster, self._random, copy.oracle, sheet)
                owner.look_at_disks(is_new_emergency=True)
                node = await cluster.restore(sheet, vaults, at_ms=at_ms)
                await cluster.start(node)
                peers = node.ready.context.peers
                await cluster.until(lambda: len(peers.alive()) == len(vaults), "the vaults follow", 30.0)
                await asyncio.sleep(EXPIRY_S)
                cluster.check_failures()
                lost = {each.key for each in cluster.restored.lost_files if each.current}
                keys = node.ready.full.catalog.names("", "", len(KEYS))
                keys = [key for key in keys if not (cluster.restored.removed_later and key in lost)]
                files = {key: await cluster.ask(node, node.ready.retrieve(key)) for key in keys}
                if not is_chosen:  # else the later files are given up, and the others are compared below
                    await owner.check_recovery()
        finally:
            await cluster.close()
        if is_chosen:
            assert not lost and not cluster.restored.earlier, "the restore point is incomplete"
            self._compare(files, copy.receipts[0])
        else:
            self._compare_with_later_states(files, copy, is_earlier=bool(cluster.restored.removed_later))
            self.stats["earlier versions"] += len(cluster.restored.earlier)

    def _compare_with_later_states(self, files: Files, copy: VaultCopy, *, is_earlier: bool) -> None:
        """Check that each file that has existed since the restore point is there, and that no file is older than it."""
        states = [state for _, state in self._states[self._position(copy.receipts[0]) : copy.changes + 1]]
        for key in KEYS:
            if all(key in state for state in states):
                assert key in files, f"{key} is in the restore point, but was not restored"
            if key in files and key in states[0] and not is_earlier:
                assert any(files[key] in state.values() for state in states), f"{key} is older than the restore point"


async def _arrival_ms(sheet: RecoverySheet, vaults: Sequence[SimNode], receipt: Receipt) -> int:
    """Return the time for --at that `recovery files` lists for the snapshot of `receipt`."""
    async with Survivors(sheet) as survivors:
        await survivors.connect_vaults_only([address_of(vault.number) for vault in vaults])
        snapshots = VaultSnapshots(sheet, VaultSources([survivors]), vaults[0].data_dir.parent)
        await snapshots.find_snapshots()
    return next(state.since_ms for state in snapshots.snapshots if state.root.digest == receipt.root)


def simulate_vaults(seed: int, script: Sequence[str] = ()) -> tuple[dict[str, int], str]:
    """Run one seed, and return its statistics and its trace. Raises AssertionError, with notes, if a check fails."""

    async def run(folder: Path) -> dict[str, int]:
        simulation = VaultSimulation(seed, folder, script)
        await simulation.run()
        return dict(simulation.stats)

    # These catalogs are small, so they would always be stored whole. Even seeds store chains of log segments.
    segments = patch.multiple(snapshot_base, WHOLE_BELOW_BYTES=0, SEGMENT_BYTES_MIN=2000)
    ids = patch.object(upload, "new_upload_id", partial(Random(f"uploads {seed}").randbytes, VersionId.size))
    with ids, nullcontext() if seed % 2 else segments:
        return run_seed(seed, run)
