"""Test helpers: a disk that is full or fails on demand, and the path of a chunk's file."""

import os
from pathlib import Path

from dfs_core.store.durable_io import Disk


def file_of(folder, address):
    return folder / "chunks" / str(address)[:3] / str(address)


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

    def write(self, file, data):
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
