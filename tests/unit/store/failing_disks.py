"""Test helpers: a disk that is full, fails or hangs on demand, and the path of a chunk's file."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import patch

from dfs_core.store.blocking_io import finish_in
from dfs_core.store.durable_io import Disk
from dfs_core.store.local import local_backend
from dfs_core.util.shield import finish_future


def file_of(folder, address):
    return folder / "chunks" / str(address)[:3] / str(address)


@asynccontextmanager
async def hanging(disk: Path) -> AsyncIterator[None]:
    """Within the block, no call to a chunk store below `disk` returns or can be cancelled."""
    responds = asyncio.Event()

    async def in_thread(threads, call, /, *arguments, **named):
        paths = (each for each in vars(getattr(call, "__self__", call)).values() if type(each) is str)
        if any(path.startswith(f"{disk}/") for path in paths):
            await finish_future(responds.wait())
        return await finish_in(threads, call, *arguments, **named)

    with patch.object(local_backend, "finish_in", in_thread):
        try:
            yield
        finally:
            responds.set()


class FailingDisk(Disk):
    """While it is `armed`, steps of these kinds fail with `number`. Of a write, the first half is done."""

    def __init__(self, number: int, *kinds: str, armed: bool = True) -> None:
        self._number, self._kinds, self.armed = number, kinds, armed

    def _step(self, kind: str) -> None:
        if self.armed and kind in self._kinds:
            raise OSError(self._number, os.strerror(self._number))

    def make_directory(self, path: str) -> None:
        self._step("make_folder")
        super().make_directory(path)

    def create(self, path: str) -> int:
        self._step("create")
        return super().create(path)

    def write(self, file, *parts):
        data = b"".join(parts)
        super().write(file, data[: len(data) // 2])
        self._step("write")
        super().write(file, data[len(data) // 2 :])

    def fsync(self, file: int) -> None:
        self._step("sync")
        super().fsync(file)

    def rename(self, source: str, target: str) -> None:
        self._step("rename")
        super().rename(source, target)

    def fsync_directory(self, path: str) -> None:
        self._step("sync_folder")
        self._step(f"sync_folder in {Path(path).parent.name}")
        super().fsync_directory(path)
