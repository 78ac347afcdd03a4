"""A dictionary interface to real pack files, so that `SimChunkStore` can exercise the pack code."""

import os
from collections.abc import Iterator, MutableMapping
from pathlib import Path

from dfs_core.limits import KIB
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.packs import Packs

PACK_BYTES = 512 * KIB  # eight chunks, so that packs are compacted frequently


class PackedChunks(MutableMapping[Address, bytes]):
    """A mapping from addresses to chunks, stored in real packs. Each deletion is followed by one compaction step."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        for name in ("tmp", "chunks"):
            (directory / name).mkdir(parents=True, exist_ok=True)
        self.crash()

    def crash(self) -> None:
        """Simulate a process crash: reopen the packs from disk without closing them first."""
        self._packs = Packs(str(self._directory), Disk(), durable=False)  # power cuts are not simulated here
        self._packs.pack_bytes = PACK_BYTES
        self._packs.open()

    @property
    def size_bytes(self) -> int:
        """The total size of all chunks."""
        return self._packs.totals.stored_bytes

    def __getitem__(self, address: Address) -> bytes:
        data = self._packs.read(address)
        if data is None:
            raise KeyError(address)
        return data

    def __setitem__(self, address: Address, data: bytes) -> None:
        """Store a new chunk, or overwrite a stored one in place to corrupt it."""
        location = self._packs.location_of(address)
        if location is None:
            self._packs.add([(address, data)])
            return
        path, offset, size = location
        assert len(data) == size
        file = os.open(path, os.O_WRONLY)
        os.pwrite(file, data, offset)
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
