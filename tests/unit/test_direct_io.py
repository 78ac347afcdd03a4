"""Direct I/O transfers the same bytes as ordinary I/O, whatever their position and whatever the file system accepts."""

import errno
import fcntl
import os
from random import Random

import pytest

from dfs_core.disk import direct_io
from dfs_core.disk.direct_io import DIRECT_BYTES_MIN, write_direct
from dfs_core.replication.chunks.transfer_limits import lazy_buffer
from dfs_core.store.durable_io import Disk

DATA = Random(0).randbytes(2 * DIRECT_BYTES_MIN + 16)


def is_direct(file: int) -> bool:
    return bool(fcntl.fcntl(file, fcntl.F_GETFL) & direct_io.DIRECT_FLAG)


@pytest.fixture
def file(tmp_path):
    with (tmp_path / "chunks").open("w+b", buffering=0) as opened:
        yield opened.fileno()


@pytest.fixture
def direct_file(file, monkeypatch):
    """A file with direct I/O. If the file system has none, a flag without effect stands in for it."""
    try:
        fcntl.fcntl(file, fcntl.F_SETFL, os.O_DIRECT)
    except (AttributeError, OSError):
        monkeypatch.setattr(direct_io, "DIRECT_FLAG", os.O_NONBLOCK)
    fcntl.fcntl(file, fcntl.F_SETFL, 0)
    return file


@pytest.mark.parametrize("at", [0, 1, 4095, 4096])
@pytest.mark.parametrize("split", [False, True])
def test_all_whole_blocks_are_written_directly(direct_file, at, split):
    cached = []

    def write(file, data):
        Disk().write(file, data)
        cached.append(0 if is_direct(file) else len(data))

    pooled = lazy_buffer(len(DATA))
    pooled[:] = DATA
    os.write(direct_file, bytes(at))
    write_direct(direct_file, [DATA[:52], pooled[52:]] if split else [pooled], write)
    assert max(cached) < 4096
    assert os.pread(direct_file, 2 * len(DATA), 0) == bytes(at) + DATA


def test_a_write_continues_through_the_cache_where_a_direct_one_was_refused(direct_file):
    def write(file, data):
        Disk().write(file, data[:8192] if is_direct(file) else data)
        if is_direct(file):
            raise OSError(errno.EINVAL, "as the test wants it")

    write_direct(direct_file, [DATA], write)
    assert os.pread(direct_file, 2 * len(DATA), 0) == DATA


def test_a_failed_direct_write_is_not_repeated(direct_file):
    def write(file, _):
        if is_direct(file):
            raise OSError(errno.EIO, "as the test wants it")

    with pytest.raises(OSError, match="as the test wants it"):
        write_direct(direct_file, [DATA], write)
