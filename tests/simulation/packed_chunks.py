"""Chunks of a simulated node in real packs, which `SimChunkStore` uses as if they were a dictionary."""

import os
from collections.abc import Iterator, MutableMapping
from pathlib import Path

from dfs_core.limits import KIB
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.store.durable_io import Disk
from dfs_core.store.packs import Packs

PACK_BYTES = 512 * KIB  # eight chunks, so that packs are emptied all the time


class PackedChunks(MutableMapping[Address, bytes]):
    """Each deletion is followed by a step of giving space back. `crash` ends the process and begins the next one."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        for name in ("tmp", "chunks"):
            (folder / name).mkdir(parents=True, exist_ok=True)
        self.crash()

    def crash(self) -> None:
        """Nothing is closed; what is on disk is read again."""
        self._packs = Packs(str(self._folder), Disk(), durable=False)  # a simulated machine keeps its power
        self._packs.pack_bytes = PACK_BYTES
        self._packs.open()

    @property
    def size_bytes(self) -> int:
        """Of all chunks."""
        return self._packs.totals.stored_bytes

    def __getitem__(self, address: Address) -> bytes:
        data = self._packs.read(address)
        if data is None:
            raise KeyError(address)
        return data

    def __setitem__(self, address: Address, data: bytes) -> None:
        """Store a new chunk, or damage a stored one."""
        place = self._packs.location_of(address)
        if place is None:
            self._packs.add([(address, data)])
            return
        path, at, size = place
        assert len(data) == size
        file = os.open(path, os.O_WRONLY)
        os.pwrite(file, data, at)
        os.close(file)

    def __delitem__(self, address: Address) -> None:
        if not self._packs.delete([address])[0]:
            raise KeyError(address)
        self._packs.compact()

    def clear(self) -> None:
        self._packs.delete(list(self))

    def __iter__(self) -> Iterator[Address]:
        return iter([address for address, _ in self._packs.page(None, 1_000_000, PARTITION_COUNT)])

    def __len__(self) -> int:
        return self._packs.totals.chunks

    def __contains__(self, address: object) -> bool:
        return isinstance(address, Address) and self._packs.location_of(address) is not None
