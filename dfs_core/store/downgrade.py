"""Writes the chunks in packs as files again, as older releases store all chunks."""

from __future__ import annotations

from pathlib import Path

from dfs_core.disk.errors import our_errors
from dfs_core.errors import ChunkCorrupt, InvalidInput
from dfs_core.model.ids import Address
from dfs_core.store.data_dir import HOLDING, DataFolder, unpacked
from dfs_core.store.durable_io import Disk
from dfs_core.store.local_backend import ChunkFolder


def downgrade(path: Path) -> int:
    """Make a stopped node's folder usable for older releases. Returns the number of chunks that were in packs.

    Damaged chunks are moved to quarantine. An interrupted call can be repeated. StoreError: the folder is in use, or
    there is not enough space. InvalidInput: it is that of a vault with a hold.
    """
    disk = Disk()
    with DataFolder.open(path) as folder:
        if folder.marker.format == HOLDING:
            raise InvalidInput(
                f"{path} is that of a vault with a hold: an older release would delete at once what it holds. Let a new"
                " vault of that release join instead"
            )
        chunks = ChunkFolder(folder.path, capacity_bytes=None, durability="relaxed", disk=disk)  # synced once a pack
        chunks.open()
        count = chunks.packs.held.chunks

        def keep(address: Address, data: bytes) -> None:
            try:
                chunks.files.put(address, data, True)
            except ChunkCorrupt:
                chunks.files.keep_damaged(address, data)

        with our_errors(folder.path):
            chunks.packs.give_back(keep, lambda: disk.sync_below(str(folder.path)))
            chunks.close()
            unpacked(folder.path, disk)
    return count
