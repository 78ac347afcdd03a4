"""Several disks behind one chunk store: moving chunks, losing a disk, and crashing in between."""

import asyncio
import errno
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from random import Random
from unittest.mock import patch

import psutil
import pytest

from dfs_core.encoding.marker_format import Marker
from dfs_core.errors import ChunkNotFound, InvalidInput, Refused, StoreError
from dfs_core.limits import GIB, KIB, MIB
from dfs_core.model.ids import PARTITION_COUNT, Address, ClusterId, NodeId, sum_of
from dfs_core.model.storage_state import HUNG_S
from dfs_core.store.data_dir import DataDir, marker_of
from dfs_core.store.disks import disk_mover
from dfs_core.store.disks.disk_list import DiskOwner, create_disk_directory
from dfs_core.store.disks.multi_disk_store import MultiDiskStore
from dfs_core.store.disks.node_disks import NodeDisks
from dfs_core.store.local import local_backend, packs
from dfs_core.store.local.local_backend import FileChunkStore
from dfs_core.store.offline_chunk_scan import chunks_in_directory
from dfs_core.store.vault_reader import open_vault_reader
from dfs_core.testing.store_contract import ChunkStoreContract
from tests.support.crash_disk import RecordingDisk, make_tree, read_tree, states_after
from tests.support.damaged_files import failing_reads
from tests.support.virtual_time import advance, advance_until
from tests.unit.store.failing_disks import FailingDisk, hanging

PACKED_BYTES = 100


def chunks(count: int, seed: int = 0) -> dict[Address, bytes]:
    """Return chunks of which every other one is packed."""
    contents = [Random(f"{seed} {number}").randbytes(50 if number % 2 else 200) for number in range(count)]
    return {Address.of(data): data for data in contents}


class Machine:
    """A data directory `root/node` and its disks, `root/NAME`. `faults` has the `Disk` of each, by name."""

    disks: NodeDisks
    in_layout = 0  # the node's capacity
    members: tuple[str, ...] = ()  # the other nodes of the cluster
    documents: RecordingDisk | None = None  # writes the marker and the list of disks

    def __init__(self, root: Path, name: str = "node") -> None:
        self.root, self.data_dir, self.faults = root, root / name, {}
        with DataDir.create(self.data_dir) as created:
            created.commit(Marker(ClusterId(bytes(ClusterId.size)), NodeId(name.encode().ljust(32)), "full", 10 * MIB))

    async def _open(self, directory: Path, capacity: int) -> FileChunkStore:
        disk = self.faults.setdefault(directory.relative_to(self.root).parts[0], FailingDisk(0, armed=False))
        return await FileChunkStore.open(directory, capacity_bytes=capacity, disk=disk, packed_bytes=PACKED_BYTES)

    @asynccontextmanager
    async def running(self, *, works: bool = True) -> AsyncIterator[MultiDiskStore]:
        with DataDir.open(self.data_dir, disk=self.documents) as data_dir:
            self.disks = await NodeDisks.open(data_dir, self._open)
            work = asyncio.create_task(self.disks.run(lambda: self.in_layout) if works else asyncio.Event().wait())
            try:
                yield self.disks.store
            finally:
                assert not work.done(), work.exception()
                work.cancel()
                await asyncio.wait([work])
                await self.disks.store.close()

    async def add(self, name: str, capacity: int | None = None) -> None:
        await self.disks.add(self.root / name, capacity, lambda _: 10 * MIB, self.members)

    async def states(self) -> dict[str, str]:
        await self.disks.store.usage()
        return {Path(each.path).name: each.state for each in self.disks.reports()}

    def on(self, name: str) -> set[Address]:
        """Return the chunks that a disk holds, according to its own store."""
        (disk,) = (each for each in self.disks.store.disks if each.path.name == name)
        return {address for address in chunks(40) if disk.has_partition(address.partition)}


async def check(store: MultiDiskStore, expected: dict[Address, bytes]) -> None:
    """Assert that the store has exactly these chunks, and that its summaries equal a full listing."""
    assert [address for address, _ in await store.list(None, 1000)] == sorted(expected)
    assert all(await store.which([*expected]))
    assert {address: await store.get(address) for address in expected} == expected
    found = await store.summarize(range(PARTITION_COUNT))
    assert found.end == PARTITION_COUNT
    for partition in {*found.sums, *(address.partition for address in expected)} - found.unknown:
        assert found.sums[partition] == sum_of(each.digest for each in expected if each.partition == partition)


class TestContract(ChunkStoreContract):
    @pytest.fixture
    async def store(self, tmp_path, monkeypatch):
        monkeypatch.setattr(packs, "PACK_BYTES", KIB)
        machine = Machine(tmp_path)
        async with machine.running() as store:
            await machine.add("a")
            await machine.add("b")
            machine.in_layout = machine.disks.wanted_capacity
            await advance_until(lambda: not machine.disks.wanted_capacity)
            store.set_capacity(GIB)
            yield store


def test_every_call_that_a_disk_implements_reaches_it():
    assert {name for name in vars(FileChunkStore) if hasattr(MultiDiskStore, name)} <= set(vars(MultiDiskStore))


@pytest.mark.slow
async def test_chunks_spread_over_added_disks_and_leave_removed_ones_unnoticed_by_callers(tmp_path):
    machine, stored = Machine(tmp_path), chunks(24)
    with patch.object(disk_mover, "STEP_CHUNKS", 3):
        async with machine.running(works=False) as store:
            await store.put_many([*stored.items()])
            await machine.add("a")
            await machine.add("b")
            await machine.disks.remove(machine.data_dir)
            moving = asyncio.create_task(machine.disks.move_chunks())
            for address, data in [*chunks(4, seed=1).items()]:
                deleted = next(iter(stored))
                assert await asyncio.gather(store.put(address, data), store.delete(deleted)) == [True, True]
                stored = {each: content for each, content in stored.items() if each != deleted} | {address: data}
                await check(store, stored)
            assert await moving
    assert not [path for name in ("chunks", "packs") for path in (tmp_path / "node" / name).glob("[0-9a-c]*")]
    assert {each.address for each in chunks_in_directory(machine.data_dir, pytest.fail)} >= stored.keys()
    assert all(open_vault_reader(machine.data_dir).get(address) == data for address, data in stored.items())
    assert marker_of(machine.data_dir).format > 3, "the last release must refuse it"

    async with machine.running() as store:
        assert await machine.states() == {"a": "working", "b": "working"}
        assert all(0 < each.chunks < len(stored) for each in machine.disks.reports())
        await machine.add("node")
        for name in "ab":
            await machine.disks.remove(tmp_path / name)
        await advance_until(machine.states, {"node": "working"}.__eq__)
        await check(store, stored)
    assert [*(tmp_path / "a").iterdir(), *(tmp_path / "b").iterdir()] == []
    assert marker_of(machine.data_dir).format == 2


@pytest.mark.model
@pytest.mark.parametrize("packed", [False, True])
async def test_a_crash_at_any_write_of_a_move_loses_no_chunk_and_leaves_right_summaries(tmp_path, packed):
    root, recorder = tmp_path / "machine", RecordingDisk()
    machine, stored = Machine(root), dict([*chunks(4).items()][packed::2])
    async with machine.running(works=False) as store:
        await store.put_many([*stored.items()])
        await machine.add("a")
        await machine.disks.remove(machine.data_dir)
    start, machine.faults = read_tree(root), {"node": recorder, "a": recorder}
    async with machine.running(works=False):
        stays = patch.object(disk_mover.DiskMover, "is_source_empty", return_value=False)  # the list is not recorded
        with patch.object(disk_mover, "STEP_CHUNKS", 1), stays:
            await machine.disks.move_chunks()
        steps, saved = [*recorder.steps], {path: data for path, data in read_tree(root).items() if "sums" in path}
    trees = {
        frozenset(tree.items()) for end in range(len(steps) + 1) for tree in states_after(root, start, steps[:end])
    }
    assert len(trees) > 10
    for number, tree in enumerate(sorted(map(dict, trees), key=lambda tree: sorted(map(str, tree.items())))):
        shutil.rmtree(root)
        make_tree(tree | (saved if number % 2 else {}), root, root)  # the summaries may be older or newer
        machine.faults = {}
        async with machine.running(works=False) as store:
            await check(store, stored)
            assert await machine.disks.move_chunks()
            await check(store, stored)
            assert await machine.states() == {"a": "working"}
            assert (await store.usage()).chunks == len(stored)


@pytest.mark.slow
@pytest.mark.parametrize("change", ["add", "remove"])
async def test_a_crash_while_the_list_is_saved_loses_no_chunk_and_hides_no_disk_from_an_older_release(tmp_path, change):
    root, stored = tmp_path / "machine", chunks(4)
    machine = Machine(root)
    async with machine.running(works=False) as store:
        await store.put_many([*stored.items()])
        if change == "remove":
            await machine.add("a")
            await machine.disks.remove(root / "a")
    machine.documents = recorder = RecordingDisk()
    async with machine.running(works=False):
        start = read_tree(root)
        recorder.steps.clear()
        await (machine.add("a") if change == "add" else machine.disks.move_chunks())
    machine.documents = None
    if change == "add":  # the new disk is prepared before the list is saved, and those writes are not recorded
        start = {path: data for path, data in (read_tree(root) | start).items() if "disks.json" not in path}
    steps, seen = recorder.steps, set()
    trees = (tree for end in range(len(steps) + 1) for tree in states_after(root, start, steps[:end]))
    for tree in {frozenset(each for each in tree.items() if "/node/tmp/" not in f"/{each[0]}") for tree in trees}:
        shutil.rmtree(root)
        make_tree(dict(tree), root, root)
        async with machine.running(works=False) as store:
            await check(store, stored)
            seen.add(states := tuple((await machine.states()).items()))
            assert len(states) == 1 or marker_of(machine.data_dir).has_added_disks
    assert seen == {(("node", "working"),), (("node", "working"), ("a", "working"))}


@asynccontextmanager
async def unmounted(machine: Machine) -> AsyncIterator[None]:
    (machine.root / "a").rename(machine.root / "away")
    (machine.root / "a").mkdir()
    yield
    (machine.root / "a").rmdir()  # fails if anything was written into the mount point
    (machine.root / "away").rename(machine.root / "a")


@asynccontextmanager
async def read_only(machine: Machine) -> AsyncIterator[None]:
    machine.faults["a"].__init__(errno.EROFS, "create", "write", "sync")
    yield
    machine.faults["a"].armed = False


def open_files_below(root: Path) -> list[str]:
    paths = [each.path for each in psutil.Process().open_files()]
    return [path.removeprefix(str(root)) for path in paths if path.startswith(str(root))]


def hangs(machine: Machine) -> AbstractAsyncContextManager[None]:
    return hanging(machine.root / "a")


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "state"), [(unmounted, "missing"), (read_only, "failed"), (hangs, "failed")])
async def test_a_lost_disk_costs_only_its_own_chunks_until_it_returns(tmp_path, fault, state):
    machine, stored, new, changes = Machine(tmp_path), chunks(20), chunks(20, seed=1), []
    async with machine.running() as store:
        await machine.add("a")
        await store.put_many([*stored.items()])
        machine.disks.listen(lambda: changes.append(1))
        on_it = machine.on("a") & stored.keys()
        async with fault(machine):
            await store.put_many([*new.items()])
            assert await machine.states() == {"node": "working", "a": state}
            assert changes == [1]
            await check(store, {address: data for address, data in (stored | new).items() if address not in on_it})
            if fault is not hangs:
                await advance_until(lambda: not any("/dfs-" in path for path in open_files_below(tmp_path)))
            if fault is read_only:
                assert await asyncio.gather(*map(store.get, on_it)) == [stored[each] for each in on_it], "last copies"
            else:
                with pytest.raises(ChunkNotFound):
                    await store.get(min(on_it))
            assert await store.put(min(on_it), stored[min(on_it)]), "repaired"
            await advance(12)
        await advance_until(machine.states, {"node": "working", "a": "working"}.__eq__)
        assert changes == [1, 1]
        await advance_until(store.usage, lambda usage: usage.chunks == len(stored | new))
        await check(store, stored | new)


async def test_a_read_that_began_before_a_move_still_finds_its_chunk(tmp_path):
    machine, stored, moved = Machine(tmp_path), chunks(2), asyncio.Event()

    async def late(self, addresses, real=FileChunkStore.which):
        await moved.wait()
        return await real(self, addresses)

    async def put_many(self, *arguments, real=FileChunkStore.put_many, **named):
        reading.append(asyncio.create_task(store.which([*stored])))
        await advance(0.1)
        return await real(self, *arguments, **named)

    async with machine.running(works=False) as store:
        await store.put_many([*stored.items()])
        await machine.add("a")
        await machine.disks.remove(machine.data_dir)
        reading: list[asyncio.Task] = []
        with patch.object(FileChunkStore, "which", late), patch.object(FileChunkStore, "put_many", put_many):
            moving = asyncio.create_task(machine.disks.move_chunks())
            await advance(5)
            moved.set()
            assert await reading[0] == [True, True]
            assert await moving


async def test_a_disk_that_spins_up_is_waited_for_and_an_idle_one_is_left_alone(tmp_path):
    machine, stored = Machine(tmp_path), chunks(10)
    async with machine.running() as store:
        await machine.add("a")
        machine.disks.listen(pytest.fail)
        async with hangs(machine):
            storing = asyncio.create_task(store.put_many([*stored.items()]))
            await advance(HUNG_S / 2)
        assert all(await storing)
        await advance(HUNG_S)
        with patch.object(local_backend, "finish_in", side_effect=AssertionError):
            await advance(HUNG_S)
        assert machine.on("a") and await machine.states() == {"node": "working", "a": "working"}


async def test_a_full_disk_passes_chunks_on_and_a_removal_needs_room(tmp_path):
    machine, stored = Machine(tmp_path), chunks(20)
    async with machine.running() as store:
        await machine.add("a", KIB)
        await store.put_many([*stored.items()])
        with pytest.raises(Refused, match="have room for"):
            await machine.disks.remove(machine.data_dir)
        await machine.add("a", GIB)
        await advance_until(lambda: len(machine.on("a")) > 10)
        machine.faults["a"].__init__(errno.ENOSPC, "create", "write")
        await store.put_many([*(new := chunks(10, seed=1)).items()])
        await check(store, stored | new)


async def test_a_removal_that_cannot_finish_says_why_and_keeps_the_chunks(tmp_path):
    machine, stored = Machine(tmp_path), chunks(6)
    async with machine.running() as store:
        await store.put_many([*stored.items()])
        machine.faults["a"] = quota = FailingDisk(errno.EDQUOT, "write", armed=False)
        await machine.add("a", KIB // 8)
        quota.armed = True
        await machine.add("a", MIB)
        await machine.disks.remove(machine.data_dir)
        await advance_until(lambda: machine.disks.reports()[0].reason == "no other disk has room")
        await check(store, stored)
        quota.armed = False
        await advance_until(machine.states, {"a": "working"}.__eq__)
        await check(store, stored)


@pytest.mark.slow
@pytest.mark.parametrize("is_repaired", [False, True])
async def test_a_disk_with_unreadable_chunks_leaves_only_when_they_are_read_or_replaced(tmp_path, is_repaired):
    machine = Machine(tmp_path)
    stored = chunks(6)
    async with machine.running() as store:
        await machine.add("a")
        await machine.disks.remove(machine.data_dir)
        await store.put_many([*stored.items()])
        await advance_until(machine.states, {"a": "working"}.__eq__)
        with failing_reads(tmp_path / "a"):
            await machine.add("b")
            await machine.disks.remove(tmp_path / "a")
            await advance_until(lambda: "6 of its chunks cannot be read" in machine.disks.reports()[0].reason)
            if is_repaired:
                await store.put_many([*stored.items()])
                await advance_until(machine.states, {"b": "working"}.__eq__)
        await store.take_loss()
        await advance_until(machine.states, {"b": "working"}.__eq__)
        await check(store, stored)


async def test_a_node_starts_without_a_disk_and_takes_it_back_at_another_path(tmp_path):
    machine, stored = Machine(tmp_path), chunks(10)
    async with machine.running() as store:
        await machine.add("a")
        await machine.disks.remove(machine.data_dir)
        await store.put_many([*stored.items()])
        await advance_until(machine.states, {"a": "working"}.__eq__)
    (tmp_path / "a").rename(tmp_path / "b")
    (tmp_path / "a").mkdir()
    async with machine.running() as store:
        assert await machine.states() == {"a": "missing"}
        with pytest.raises(StoreError, match="no disk of this node works"):
            await store.put_many([*stored.items()])
        with pytest.raises(InvalidInput, match="not mounted"):
            await machine.add("a")
        await machine.add("b")
        await check(store, stored)
    for lost in tmp_path.glob("node/**/disks.json"):
        lost.unlink()
    async with machine.running() as store:
        await machine.add("b")
        await check(store, stored)
    assert not [*(tmp_path / "a").iterdir()]


async def test_unsuitable_directories_are_refused_and_stay_as_they_are(tmp_path):
    machine, other = Machine(tmp_path), Machine(tmp_path, "other")
    (tmp_path / "films").mkdir()
    (tmp_path / "films/one.mkv").touch()
    (tmp_path / "link").symlink_to("a")
    async with machine.running(), other.running():
        await machine.add("a")
        await other.add("theirs")
        shutil.copytree(tmp_path / "a", tmp_path / "copy")
        machine.members = (str(marker_of(other.data_dir).node),)
        create_disk_directory(tmp_path / "foreign/dfs-0123456789ab", DiskOwner("another cluster", "a node"))
        before = read_tree(tmp_path)
        for name, why in {
            "foreign": "disk of another cluster",
            "a": "already a disk",
            "link": "already a disk",
            "copy": "same disk as",
            "a/inner": "is inside",
            "node/inner": "is inside",
            "": "contains",
            "theirs": "disk of another node",
            "other": "data directory of another node",
            "other/inner": "inside the data directory of another node",
            "films": "not empty",
            "films/one.mkv": "not a directory",
        }.items():
            with pytest.raises(InvalidInput, match=why):
                await machine.add(name)
        assert read_tree(tmp_path) == before


async def test_disks_on_one_file_system_offer_its_space_once(tmp_path):
    machine, size = Machine(tmp_path), shutil.disk_usage(tmp_path).total
    async with machine.running() as store:
        await machine.add("a", size)
        await machine.add("b", size)
        assert machine.disks.wanted_capacity <= size
        assert (await store.usage()).free_bytes < size


async def test_chunks_and_packs_may_be_linked_to_another_disk(tmp_path):
    def rename(source, target, real=os.rename):
        if len({Path(path).resolve().is_relative_to(tmp_path / "disk") for path in (source, target)}) > 1:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        real(source, target)

    machine, stored = Machine(tmp_path), chunks(4)
    (tmp_path / "node/chunks").rmdir()
    for name in ("chunks", "packs"):
        (tmp_path / "disk" / name).mkdir(parents=True)
        (tmp_path / "node" / name).symlink_to(tmp_path / "disk" / name)
    mount_of = patch("dfs_core.store.local.linked_directories.mount_of", lambda path: "disk" in path.resolve().parts)
    with mount_of, patch.object(os, "rename", rename):
        async with machine.running() as store:
            await store.put(damaged := Address.of(b"tea"), bytes(200), verify=False)
            assert await store.quarantine(damaged)
            await store.put_many([*stored.items()])
            await check(store, stored)
    assert [*(tmp_path / "disk/packs").glob("*.index")]
