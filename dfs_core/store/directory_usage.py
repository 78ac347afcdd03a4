"""Measure the disk space of the files in a data directory, for the space account (`model/space/space_account.py`).

The chunk store counts the directories of chunk files, and the content of packs. This module measures everything else.
"""

from __future__ import annotations

import os
import re
import stat
from collections import Counter
from contextlib import suppress
from pathlib import Path

from dfs_core.model.space.space_account import METADATA, OTHER, RESERVE_FILE
from dfs_core.store.data_dir import PACKS_NAME
from dfs_core.store.durable_io import RESERVE_NAME
from dfs_core.store.local.pack_format import ID_BYTES
from dfs_core.store.local.partition_summaries import STAT_BLOCK_BYTES

_METADATA = tuple(f"{name}.sqlite{suffix}" for name in ("log", "catalog", "witness") for suffix in ("", "-wal", "-shm"))
_CATEGORIES = dict.fromkeys(_METADATA, METADATA) | {RESERVE_NAME: RESERVE_FILE}
_CHUNK_DIRECTORIES = ("chunks", PACKS_NAME)  # these may be symlinks to another disk
_PARTITION = re.compile(r"chunks/[0-9a-f]{3}")
_PACK = re.compile(rf"{PACKS_NAME}/[0-9a-f]{{{2 * ID_BYTES}}}")
_STEP_ENTRIES = 4096
SAMPLED_PACKS = 256  # the index files and last blocks of more packs are estimated from this many; they are below 1 %


def metadata_bytes(data_dir: Path) -> int:
    """Return the disk space of a node's log and catalog. Does blocking I/O, but only a few `stat` calls."""
    total = 0
    for name in _METADATA:
        with suppress(OSError):  # a node has only some of these files
            total += os.lstat(f"{data_dir}/{name}").st_blocks * STAT_BLOCK_BYTES
    return total


class DirectoryWalk:
    """Adds up the files of a data directory in short steps, so that the walk can be cancelled.

    Files that vanish meanwhile or cannot be examined are skipped.
    """

    def __init__(self, data_dir: Path) -> None:
        self.used: Counter[str] = Counter()  # bytes by category
        self._data_dir, self._waiting = data_dir, [(".", 1.0)]  # with the number of files that each stands for

    def step(self) -> bool:
        """Examine the next few thousand entries, and return whether any are left. Does blocking I/O."""
        for _ in range(_STEP_ENTRIES):
            if not self._waiting:
                return False
            with suppress(OSError):
                self._examine(*self._waiting.pop())
        return True

    def _examine(self, name: str, weight: float) -> None:
        if _PARTITION.fullmatch(name):
            return
        path = self._data_dir / name
        info = path.stat(follow_symlinks=name in _CHUNK_DIRECTORIES)
        size = info.st_blocks * STAT_BLOCK_BYTES
        if _PACK.fullmatch(name):
            size = max(0, size - info.st_size)  # only the unused part of its last block
        self.used[_CATEGORIES.get(name, OTHER)] += round(size * weight)
        if stat.S_ISDIR(info.st_mode):
            self._waiting += _sample([f"{name}/{each.name}".removeprefix("./") for each in path.iterdir()])


def _sample(names: list[str]) -> list[tuple[str, float]]:
    """Return the entries of a directory to examine, with their weights. The names of packs are random."""
    packs = sorted(filter(_PACK.fullmatch, names))
    weights = dict.fromkeys(packs, 0.0)
    weights |= dict.fromkeys(packs[:SAMPLED_PACKS], max(1.0, len(packs) / SAMPLED_PACKS))
    return [(name, weight) for name in names if (weight := weights.get(name.removesuffix(".index"), 1.0))]
