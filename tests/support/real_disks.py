"""Give a node of a test three disks, and real chunk stores whose packs are full after a few chunks."""

from collections.abc import Iterator, MutableMapping
from contextlib import contextmanager
from pathlib import Path
from random import Random
from unittest.mock import patch

from dfs_core.limits import KIB, PACKED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.data_dir import DataDir
from dfs_core.store.disks import node_disks
from dfs_core.store.disks.node_disks import NodeDisks
from dfs_core.store.durable_io import Disk
from dfs_core.store.local import local_backend, packs
from dfs_core.store.local.local_backend import BlockingChunkStore, FileChunkStore

PACK_BYTES = 100 * KIB


async def add_two_disks(data_dir: Path) -> None:
    """Divide the capacity of a stopped node among its data directory and two new disks beside it."""
    with DataDir.open(data_dir) as directory:
        disks = await NodeDisks.open(directory, lambda path, size: FileChunkStore.open(path, capacity_bytes=size))
        capacity = disks.capacity
        for name in "ab":
            await disks.add(data_dir.with_name(f"{data_dir.name}-disk-{name}"), capacity // 3, lambda _: 0, ())
        await disks.add(data_dir, capacity - 2 * (capacity // 3), lambda _: 0, ())
        await disks.store.close()


@contextmanager
def in_simulation(random: Random) -> Iterator[None]:
    """Let real chunk stores run without threads, and take the ids of their packs and disks from `random`."""
    with (
        patch.object(local_backend, "own_threads", lambda _: None),
        patch.object(packs.secrets, "token_bytes", random.randbytes),
        patch.object(node_disks.secrets, "token_hex", lambda size: random.randbytes(size).hex()),
    ):
        yield


class RealDisks(MutableMapping[Address, bytes]):
    """Opens the chunk stores of one node. Through `chunks`, a test reads and changes them behind the node's back."""

    def __init__(self, packed_bytes: int = PACKED_BYTES_MAX) -> None:
        self.chunks = self
        self._packed_bytes = packed_bytes
        self._stores: dict[Path, BlockingChunkStore] = {}

    async def open(self, place: Path, *, capacity_bytes, durability) -> FileChunkStore:
        blocking = BlockingChunkStore(place, capacity_bytes=capacity_bytes, durability=durability, disk=Disk())
        blocking.packs.pack_bytes = PACK_BYTES
        blocking.open()
        self._stores[place] = blocking
        store = FileChunkStore(blocking, self._packed_bytes)
        store.compact_soon()
        return store

    def set_capacity(self, capacity_bytes: int) -> None:
        for store in self._stores.values():
            store.files.set_capacity(capacity_bytes // len(self._stores))

    def crash(self) -> None:
        """Do nothing: the next start finds the files as they are."""

    def _holder(self, address: Address) -> BlockingChunkStore:
        for store in self._stores.values():
            if store.which([address])[0]:
                return store
        raise KeyError(address)

    def put_beside_deleted(self, address: Address) -> None:
        """Move a chunk into a pack with a deleted one, so that compaction must read it."""
        store, filler = self._holder(address), bytes(PACK_BYTES // 2)
        data = store.get(address, verify=False)
        store.delete(address)
        store.packs.add([(address, data), (Address.of(filler), filler)])
        store.delete(Address.of(filler))

    def __getitem__(self, address: Address) -> bytes:
        return self._holder(address).get(address, verify=False)

    def __setitem__(self, address: Address, data: bytes) -> None:
        self.pop(address, None)
        stores = [*self._stores.values()]
        stores[address.partition % len(stores)].packs.add([(address, data)])

    def __delitem__(self, address: Address) -> None:
        self._holder(address).delete(address)

    def __ior__(self, chunks):
        self.update(chunks)
        return self

    def __iter__(self) -> Iterator[Address]:
        return iter(sorted({address for store in self._stores.values() for address, _ in store.page(None, 10**6)}))

    def __len__(self) -> int:
        return sum(1 for _ in self)
