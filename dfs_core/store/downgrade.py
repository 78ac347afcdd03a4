"""Rewrite packed chunks as one file each, so that releases without packs can use the data directory."""

from __future__ import annotations

from pathlib import Path

from dfs_core.disk.errors import our_errors
from dfs_core.errors import ChunkCorrupt, InvalidInput
from dfs_core.model.ids import Address
from dfs_core.store.data_dir import HOLDING, DataFolder, unpacked
from dfs_core.store.durable_io import Disk
from dfs_core.store.local_backend import ChunkFolder


def downgrade(path: Path) -> int:
    """Make a stopped node's data directory usable by older releases. Return the number of chunks that were in packs.

    Damaged chunks are quarantined. An interrupted call can be repeated. Raises StoreError if the directory is in use or
    there is not enough space, and InvalidInput if it belongs to a vault with a deletion hold.
    """
    disk = Disk()
    with DataFolder.open(path) as data_dir:
        if data_dir.marker.format == HOLDING:
            raise InvalidInput(
                f"{path} belongs to a vault with a deletion hold: an older release would delete the held chunks"
                " immediately. Join a new vault that runs that release instead"
            )
        chunks = ChunkFolder(
            data_dir.path, capacity_bytes=None, durability="relaxed", disk=disk
        )  # flushed once per pack
        chunks.open()
        count = chunks.packs.held.chunks

        def write_as_file(address: Address, data: bytes) -> None:
            try:
                chunks.files.put(address, data, True)
            except ChunkCorrupt:
                chunks.files.keep_damaged(address, data)

        with our_errors(data_dir.path):
            chunks.packs.give_back(write_as_file, lambda: disk.sync_below(str(data_dir.path)))
            chunks.close()
            unpacked(data_dir.path, disk)
    return count
