"""Temporary directories in memory, if there is room. Tests call fsync thousands of times."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import psutil
import pytest

MEMORY = Path("/dev/shm")
MEMORY_BYTES_MIN = 8 << 30  # several times the peak usage of a full run


@cache
def scratch_directory() -> Path:
    """Return the directory for temporary files. TMPDIR is the last choice, since the path of a socket must be short."""
    if _is_usable(MEMORY) and min(shutil.disk_usage(MEMORY).free, psutil.virtual_memory().available) > MEMORY_BYTES_MIN:
        return MEMORY
    return Path("/tmp" if _is_usable(Path("/tmp")) else tempfile.gettempdir()).resolve()


def _is_usable(directory: Path) -> bool:
    """Return whether tests can write scripts to `directory` and run them."""
    return os.access(directory, os.W_OK) and not os.statvfs(directory).f_flag & getattr(os, "ST_NOEXEC", 0)


@contextmanager
def memory_folder() -> Iterator[Path]:
    """Yield a temporary directory, also for simulations that run without pytest."""
    with tempfile.TemporaryDirectory(prefix="dfs-test-", dir=scratch_directory()) as folder:
        yield Path(folder)


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    """A directory whose path does not depend on the test's name, which can change the course of a simulation."""
    with memory_folder() as folder:
        yield folder
