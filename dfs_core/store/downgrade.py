"""Rewrite packed chunks as one file each, so that releases without packs can use the data directory."""

from __future__ import annotations

from pathlib import Path

from dfs_core.autolock.slots import read_slots
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import ChunkCorrupt, InvalidInput, StoreError
from dfs_core.model.ids import Address
from dfs_core.store.data_dir import DataDir, mark_unpacked
from dfs_core.store.disks.disk_list import added_disks
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.local_backend import BlockingChunkStore


def refuse_autolock(path: Path) -> None:
    """Raise InvalidInput if the data directory has autolock, whether it is locked or not."""
    if read_slots(path) is not None:
        raise InvalidInput(
            f"cannot downgrade {path}: an older release cannot read a node with autolock. First run"
            " 'dfs-core autolock off'"
        )


def downgrade(path: Path) -> int:
    """Make a stopped node's data directory usable by older releases. Return the number of chunks that were in packs.

    Damaged chunks are quarantined. An interrupted call can be repeated. Raises StoreError if the directory is in use,
    unreadable or too full, and InvalidInput if it has autolock, added disks or a deletion hold.
    """
    disk = Disk()
    refuse_autolock(path)
    with DataDir.open(path) as data_dir:
        if data_dir.marker.has_deletion_hold:
            raise InvalidInput(
                f"cannot downgrade {path}, a vault with a deletion hold: an older release would delete the held chunks"
                " immediately. Join a new vault that runs that release instead"
            )
        if data_dir.marker.has_added_disks:
            disks = ", ".join(each.path for each in added_disks(data_dir.path))
            raise InvalidInput(
                f"cannot downgrade {path}: an older release would not find the chunks on its other disks ({disks})."
                " Start the node, and move them into the data directory with 'dfs-core disk remove PATH'"
            )
        chunks = BlockingChunkStore(
            data_dir.path, capacity_bytes=None, durability="relaxed", disk=disk
        )  # flushed once per pack
        chunks.open()
        if chunks.has_unreadable:
            chunks.close()
            raise StoreError(f"cannot downgrade {path}: some of its packs cannot be read; check the disk")
        count = chunks.packs.totals.chunks

        def write_as_file(address: Address, data: bytes) -> None:
            try:
                chunks.files.put(address, data, True)
            except ChunkCorrupt:
                chunks.files.write_to_quarantine(address, data)

        with translate_os_errors(data_dir.path):
            chunks.packs.unpack_all(write_as_file, lambda: disk.fsync_tree(str(data_dir.path)))
            chunks.close()
            mark_unpacked(data_dir.path, disk)
    return count
