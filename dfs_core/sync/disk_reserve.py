"""Keep the downloads of a sync from filling a disk, on which the user must still be able to save files."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.errors import FileUnusable
from dfs_core.limits import KIB, MIB
from dfs_core.util.format import format_size

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry

RESERVE_BYTES_MAX = 1024 * MIB
RESERVE_SHARE = 0.05  # of a smaller disk
_BLOCK_BYTES = 4 * KIB
_SPARSE_BYTES_MIN = 64 * MIB
_SAMPLES = 16
_RECHECK_S = 0.2
_claimed = Counter[int]()  # by device: the bytes of the running downloads of all folders of this process


def on_disk(size: int) -> int:
    return -(-size // _BLOCK_BYTES) * _BLOCK_BYTES


@contextlib.asynccontextmanager
async def room_for(path: Path, size: int) -> AsyncIterator[None]:
    """Claim `size` more bytes for the file `path`. Raises FileUnusable if they would take some of the reserve."""
    device, free, reserve = await asyncio.to_thread(_space, path.parent) if size > 0 else (0, 0, 0)
    while _claimed[device] and 0 < size <= free - reserve < size + _claimed[device]:
        await asyncio.sleep(_RECHECK_S)  # what the others have written so far is counted twice
        device, free, reserve = await asyncio.to_thread(_space, path.parent)
    size = size if reserve else 0  # some file systems report no sizes
    if size and size > free - reserve:
        text = f"does not fit on this disk, where sync leaves {format_size(reserve)} free"
        raise FileUnusable(str(path), f"{text}. Make room, or exclude files with 'dfs-core folder add --exclude'")
    _claimed[device] += size
    try:
        yield
    finally:
        _claimed[device] -= size


async def growth(client: Client, entry: KeyEntry, path: Path, replaced: os.stat_result | None) -> int:
    """Return by how much the download of `entry` fills the disk. A file with holes may fit although it is too long."""
    size = entry.size
    if size >= _SPARSE_BYTES_MIN:
        _, free, reserve = await asyncio.to_thread(_space, path.parent)
        starts = range(0, size - _BLOCK_BYTES, size // _SAMPLES) if size > free - reserve else range(0)
        samples = [await client.retrieve(entry.key, version=entry.version, start=at, end=at + 512) for at in starts]
        size = min(size, size * (sum(map(any, samples)) + 1) // len(samples)) if samples else size
    return on_disk(size) - on_disk(replaced.st_size if replaced is not None else 0)


def _space(folder: Path) -> tuple[int, int, int]:
    """Return the device of a directory, its free bytes and its reserve, or zeros if they are unknown."""
    with contextlib.suppress(OSError):
        descriptor = disk.open(folder)
        try:
            space, device = os.fstatvfs(descriptor), os.fstat(descriptor).st_dev
        finally:
            os.close(descriptor)
        reserve = min(RESERVE_BYTES_MAX, int(space.f_blocks * space.f_frsize * RESERVE_SHARE))
        return device, space.f_bavail * space.f_frsize, reserve
    return 0, 0, 0
