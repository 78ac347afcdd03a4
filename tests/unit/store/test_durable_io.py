"""Durable file operations, and the file that reserves disk space."""

import errno
import os
import stat
import zlib
from pathlib import Path
from types import SimpleNamespace

import pytest

from dfs_core.errors import StoreError
from dfs_core.limits import MIB
from dfs_core.store import durable_io as disk_module
from dfs_core.store.durable_io import RESERVE_NAME, Disk, DiskReserve
from tests.support.crash_disk import RecordingDisk

from .failing_disks import FailingDisk


def test_a_new_file_is_synced_if_wanted_and_only_the_owner_can_access_it(tmp_path):
    disk, path = RecordingDisk(), tmp_path / "a"
    disk.write_new(str(path), b"tea")
    assert path.read_bytes() == b"tea"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    disk.write_new(str(tmp_path / "b"), b"tea", sync=False)
    assert [step.kind for step in disk.steps] == ["create", "write", "sync", "create", "write"]


def test_an_existing_file_is_never_overwritten(tmp_path):
    path = tmp_path / "a"
    path.write_bytes(b"old")
    with pytest.raises(FileExistsError):
        Disk().write_new(str(path), b"new")
    (tmp_path / "b").write_bytes(b"other")
    with pytest.raises(FileExistsError):
        Disk().link(str(tmp_path / "b"), str(path))
    assert path.read_bytes() == b"old"


@pytest.mark.parametrize("accepted", [2, 7])
def test_a_partial_write_is_continued(tmp_path, monkeypatch, accepted):
    monkeypatch.setattr(os, "writev", lambda file, parts: os.write(file, b"".join(parts)[:accepted]))
    with (tmp_path / "a").open("wb") as file:
        Disk().write(file.fileno(), b"milk", b"", b" ", memoryview(b"and tea"))
    assert (tmp_path / "a").read_bytes() == b"milk and tea"


def test_a_write_may_have_more_parts_than_one_system_call(tmp_path):
    parts = [b"%d" % number for number in range(3000)]
    with (tmp_path / "a").open("wb") as file:
        Disk().write(file.fileno(), *parts)
    assert (tmp_path / "a").read_bytes() == b"".join(parts)


def test_a_failed_write_leaves_no_file_and_no_open_descriptor(tmp_path):
    before = len(list(Path("/dev/fd").iterdir()))
    with pytest.raises(OSError, match="No space"):
        FailingDisk(errno.ENOSPC, "sync").write_new(str(tmp_path / "a"), b"tea")
    assert list(tmp_path.iterdir()) == []
    assert len(list(Path("/dev/fd").iterdir())) <= before  # files of other tests may be closed meanwhile


def test_a_directory_is_created_once_and_its_parent_fsynced_each_time(tmp_path):
    disk, folder = RecordingDisk(), tmp_path / "f"
    disk.ensure_directory(str(folder))
    disk.ensure_directory(str(folder))
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    assert [(step.kind, step.path) for step in disk.steps] == [
        ("make_folder", str(folder)),
        ("sync_folder", str(tmp_path)),
        ("sync_folder", str(tmp_path)),
    ]


SIZE = MIB


@pytest.fixture
def free(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How many bytes the disk has left, as it says."""
    left = [100 * SIZE]
    disk = SimpleNamespace(statvfs=lambda folder: SimpleNamespace(f_bavail=left[0], f_frsize=1))
    monkeypatch.setattr(disk_module, "os", SimpleNamespace(**{**vars(os), **vars(disk)}))
    return left


def test_the_reserve_is_allocated_once_and_again_if_a_crash_left_it_short(tmp_path):
    (tmp_path / RESERVE_NAME).write_bytes(b"short")
    kept = DiskReserve(tmp_path, SIZE)
    assert kept.adjust()
    assert kept.adjust()
    assert (tmp_path / RESERVE_NAME).stat().st_size == SIZE
    assert (tmp_path / RESERVE_NAME).stat().st_blocks * 512 >= SIZE, "a hole would give no room back"


def test_the_reserve_is_released_on_a_full_disk_and_allocated_again_later(tmp_path, free):
    kept = DiskReserve(tmp_path, SIZE)
    assert kept.adjust()
    free[0] = SIZE // 4
    assert kept.adjust()
    free[0] -= 1
    assert not kept.adjust()
    assert not kept.adjust()
    assert (tmp_path / RESERVE_NAME).stat().st_size == SIZE // 4, "kept for the log, in case the disk fills again"
    free[0] = 2 * SIZE  # what was given up is among it: taking it would fill the disk again
    assert not kept.adjust()
    free[0] += 1
    assert kept.adjust()


def test_a_stopped_node_takes_back_the_space_that_it_has_released(tmp_path, free):
    kept = DiskReserve(tmp_path, SIZE)
    assert kept.adjust()
    free[0] = 0
    assert not kept.adjust()
    kept.refill()
    assert (tmp_path / RESERVE_NAME).stat().st_blocks * 512 >= SIZE


def allocate_a_hole(file: int, offset: int, size_bytes: int) -> None:
    """What ZFS does: the file has its size, and no blocks."""
    os.ftruncate(file, offset + size_bytes)


def refuse(file: int, offset: int, size_bytes: int) -> None:
    raise OSError(errno.EOPNOTSUPP, "not supported")


@pytest.mark.parametrize("allocate", [allocate_a_hole, refuse, None])
def test_the_reserve_is_written_where_allocating_takes_no_space(tmp_path, monkeypatch, allocate):
    if allocate is None:  # macOS
        monkeypatch.delattr(os, "posix_fallocate", raising=False)
    else:
        monkeypatch.setattr(os, "posix_fallocate", allocate, raising=False)
    assert DiskReserve(tmp_path, SIZE).adjust()
    made = tmp_path / RESERVE_NAME
    assert made.stat().st_size == SIZE
    assert made.stat().st_blocks * 512 >= SIZE
    assert len(zlib.compress(made.read_bytes())) >= SIZE, "a file system that compresses would give no room back"


def test_under_a_quota_the_reserve_is_released_when_a_write_is_refused(tmp_path, free, monkeypatch):
    """The disk says that there is room, and the kernel refuses to give any."""
    kept = DiskReserve(tmp_path, SIZE)
    assert kept.adjust()
    assert [kept.release() for _ in range(6)] == [True] * 5 + [False]
    assert not (tmp_path / RESERVE_NAME).exists()
    looks = 1
    while not kept.adjust():
        looks += 1
    assert looks >= 600

    def exceeded(file: int, offset: int, size_bytes: int) -> None:
        os.write(file, b"as far as it went")
        raise OSError(errno.EDQUOT, "Disk quota exceeded")

    while kept.release():
        pass
    monkeypatch.setattr(disk_module.os, "posix_fallocate", exceeded, raising=False)
    for _ in range(2 * looks):
        assert not kept.adjust()
        assert not (tmp_path / RESERVE_NAME).exists(), "a part of it would take the room that it stands for"


def test_the_reserve_is_allocated_again_once_there_is_space(tmp_path, free):
    kept = DiskReserve(tmp_path, SIZE)
    assert kept.adjust()
    free[0] = 0
    assert kept.release()
    free[0] = 100 * SIZE
    assert kept.adjust()


def test_a_missing_disk_is_a_store_error(tmp_path):
    with pytest.raises(StoreError):
        DiskReserve(tmp_path / "nowhere", SIZE).adjust()
