"""Measure the disk space that the files of a data directory use, for the space account (`model/space_account.py`)."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

_STAT_BLOCK_BYTES = 512  # the unit of `st_blocks`
_METADATA = tuple(f"{name}.sqlite{suffix}" for name in ("log", "catalog", "witness") for suffix in ("", "-wal", "-shm"))


def metadata_bytes(data_dir: Path) -> int:
    """Return the disk space of a node's log and catalog. Does blocking I/O, but only a few `stat` calls."""
    total = 0
    for name in _METADATA:
        with suppress(OSError):  # a node has only some of these files
            total += os.lstat(f"{data_dir}/{name}").st_blocks * _STAT_BLOCK_BYTES
    return total
