"""Direct I/O moves the same bytes as the page cache would, and gives way where it is refused."""

import errno
import fcntl
import os
from contextlib import closing
from unittest.mock import patch

import pytest

from dfs_core.client.local_files.partial_files import PartialFile
from dfs_core.disk import direct_io
from dfs_core.disk.mounts import watched_table
from dfs_core.errors import FileUnusable
from dfs_core.limits import MIB
from dfs_core.transport.fd_passing import PassedFile
from dfs_core.util.buffers import new_buffer, recycled_buffer

pytestmark = pytest.mark.needs("O_DIRECT")

CONTENT = os.urandom(2 * MIB) + bytes(MIB) + os.urandom(2 * MIB + 777)


def is_direct(file):
    return bool(fcntl.fcntl(file, fcntl.F_GETFL) & os.O_DIRECT)


class DirectCalls:
    """Counts the reads and writes with O_DIRECT, and can make them fail or stop early."""

    def __init__(self):
        self.count = 0
        self.error = 0
        self.bytes_max = len(CONTENT)

    def watch(self, call):
        def watched(file, data, at):
            if not is_direct(file):
                return call(file, data, at)
            self.count += 1
            if self.error:
                raise OSError(self.error, os.strerror(self.error))
            part = [data[0][: self.bytes_max]] if isinstance(data, list) else data[: self.bytes_max]
            return call(file, part, at)

        return watched


@pytest.fixture
def direct(tmp_path, monkeypatch):
    """Allow direct I/O on the file system of the tests, which is often tmpfs."""
    (tmp_path / "probe").touch()  # on overlayfs, a directory has another device
    monkeypatch.setattr(direct_io, "KINDS", {watched_table.device_kind((tmp_path / "probe").stat().st_dev)})
    calls = DirectCalls()
    for name in ("pwrite", "preadv"):
        monkeypatch.setattr(os, name, calls.watch(getattr(os, name)))
    return calls


def download(folder, writer, *, exclusive=True):
    """Write CONTENT twice, so also at an odd offset, and check the file and the client's descriptor."""
    buffer = new_buffer(len(CONTENT))
    buffer[:] = CONTENT
    with closing(PartialFile.create(folder / "out")) as file, closing(PassedFile(os.dup(file.descriptor))) as passed:
        try:
            for at in (0, len(CONTENT)):
                if writer == "node":
                    passed.write(buffer, at, exclusive=exclusive)
                else:
                    file.append(buffer)
        finally:
            assert not is_direct(file.descriptor)
        assert file.path.read_bytes() == 2 * CONTENT


@pytest.mark.parametrize("writer", ["node", "client"])
@pytest.mark.parametrize("fault", [("error", 0), ("error", errno.EINVAL), ("bytes_max", MIB)], ids=str)
def test_a_download_is_complete_however_much_is_written_directly(tmp_path, direct, writer, fault):
    setattr(direct, *fault)
    download(tmp_path, writer)
    assert direct.count >= 2


@pytest.mark.parametrize("writer", ["node", "client"])
@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EIO])
def test_a_full_or_failing_disk_is_reported(tmp_path, direct, writer, error):
    direct.error = error
    with pytest.raises(FileUnusable, match=os.strerror(error)):
        download(tmp_path, writer)


def test_a_file_that_the_client_reads_meanwhile_is_not_written_directly(tmp_path, direct):
    download(tmp_path, "node", exclusive=False)
    assert direct.count == 0


def test_other_file_systems_use_the_page_cache(tmp_path, direct):
    with patch.object(direct_io, "KINDS", {"another"}):
        download(tmp_path, "client")
    assert direct.count == 0


@pytest.fixture
def uncached(tmp_path):
    """An open file of 2 MiB and 16 bytes. It is a hole, because tmpfs cannot evict anything else."""
    with (tmp_path / "chunk").open("w+b") as file:
        file.truncate(2 * MIB + 16)
        yield file.fileno(), 2 * MIB + 16


def test_only_the_first_read_bypasses_the_cache(direct, uncached):
    file, size = uncached
    recycled_buffer(size)[:] = CONTENT[:size]
    reads = direct_io.FirstReads(recycled_buffer)
    assert reads.read(file, size, "a") == bytes(size)
    assert reads.read(file, size, "a") is None


def test_a_cached_file_is_not_read_from_the_disk(direct, uncached):
    file, size = uncached
    os.pwrite(file, b"tea", MIB)
    assert direct_io.FirstReads(recycled_buffer).read(file, size, "a") is None
    assert direct.count == 0


@pytest.mark.parametrize("fault", [("error", errno.EIO), ("error", errno.EINVAL), ("bytes_max", MIB)], ids=str)
def test_a_failed_or_short_read_returns_no_earlier_content(direct, uncached, fault):
    file, size = uncached
    setattr(direct, *fault)
    assert direct_io.FirstReads(recycled_buffer).read(file, size, "a") is None
    assert direct.count == 1
    assert not is_direct(file)
