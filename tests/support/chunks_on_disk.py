"""Access the chunks in a data directory, even while its node runs. Large chunks are files; small ones are in packs."""

import os
from dataclasses import dataclass
from pathlib import Path

from dfs_core.store.disks.disk_list import store_directories
from dfs_core.store.local.packs import open_packs_read_only


@dataclass(frozen=True)
class PackedChunk:
    """A chunk inside a pack. It has the read and write methods of `Path`, but its size cannot change."""

    name: str
    pack: Path
    at: int
    size: int

    def read_bytes(self) -> bytes:
        with self.pack.open("rb") as file:
            return os.pread(file.fileno(), self.size, self.at)

    def write_bytes(self, data: bytes) -> None:
        assert len(data) == self.size, "a packed chunk cannot change its size: other chunks follow it"
        with self.pack.open("r+b") as file:
            os.pwrite(file.fileno(), data, self.at)


def chunks_on_disk(data_dir: Path) -> dict[str, Path | PackedChunk]:
    return {address: chunk for each in store_directories(data_dir) for address, chunk in _chunks_in(each).items()}


def _chunks_in(folder: Path) -> dict[str, Path | PackedChunk]:
    found: dict[str, Path | PackedChunk] = {}
    packs = open_packs_read_only(folder)
    for address, _ in packs.page(None, 1_000_000, 4096):
        place = packs.location_of(address)
        assert place is not None
        path, at, size = place
        found[str(address)] = PackedChunk(str(address), Path(path), at, size)
    return found | {path.name: path for path in folder.glob("chunks/???/*") if len(path.name) == 64}
