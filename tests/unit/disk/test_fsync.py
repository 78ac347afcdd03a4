"""The fsync calls made on each platform. macOS is simulated: its calls are recorded instead of made."""

import errno
import fcntl
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from dfs_core.disk import fsync
from dfs_core.disk.fsync import fsync_files, fsync_path, fsync_tree
from dfs_core.store.durable_io import Disk

F_FULLFSYNC = 51

pytestmark = pytest.mark.needs("linux")


class Calls:
    """What was called on which file, in order."""

    def __init__(self) -> None:
        self.made: list[tuple[str, str]] = []
        self.unknown = 0  # errno of F_FULLFSYNC

    def fsync(self, file: int) -> None:
        self.made.append(("fsync", str(Path(f"/dev/fd/{file}").readlink())))

    def fcntl(self, file: int, command: int) -> int:
        assert command == F_FULLFSYNC
        if self.unknown:
            raise OSError(self.unknown, os.strerror(self.unknown))
        self.made.append(("full", str(Path(f"/dev/fd/{file}").readlink())))
        return 0


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> Calls:
    calls = Calls()
    monkeypatch.setattr(os, "fsync", calls.fsync)
    return calls


@pytest.fixture
def macos(monkeypatch: pytest.MonkeyPatch, calls: Calls) -> Calls:
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fsync, "USES_FULLFSYNC", True)
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", calls.fcntl)
    return calls


def test_on_linux_fsync_is_enough(tmp_path, calls):
    fsync_path(tmp_path)
    assert calls.made == [("fsync", str(tmp_path))]


@pytest.mark.parametrize(("release", "each"), [("5.4.0-216-generic", 40), ("5.8.0", 0), ("6.12-rc1", 0)])
def test_many_files_are_fsynced_one_by_one_where_syncfs_hides_failures(tmp_path, calls, monkeypatch, release, each):
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release=release))
    paths = [tmp_path / str(number) for number in range(40)]
    for path in paths:
        path.touch()
    fsync_files([str(path) for path in paths])
    assert sorted(name for _, name in calls.made) == sorted(str(path) for path in paths[:each])


def test_on_macos_files_and_names_are_flushed_from_the_cache_of_the_drive(tmp_path, macos):
    disk = Disk()
    disk.write_new(str(tmp_path / "a"), b"tea")
    disk.fsync_directory(str(tmp_path))
    assert macos.made == [("full", str(tmp_path / "a")), ("full", str(tmp_path))]


def test_only_the_process_of_the_tests_skips_the_full_flush():
    program = "from dfs_core.disk import fsync; print(fsync.USES_FULLFSYNC)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "True\n"
    assert not fsync.USES_FULLFSYNC


@pytest.mark.parametrize("unknown", [errno.ENOTSUP, errno.ENOTTY, errno.EINVAL])
def test_on_macos_a_network_share_falls_back_to_fsync(tmp_path, macos, unknown):
    macos.unknown = unknown
    fsync_path(tmp_path)
    assert macos.made == [("fsync", str(tmp_path))]


def test_on_macos_an_error_of_the_disk_is_raised(tmp_path, macos):
    macos.unknown = errno.EIO
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        fsync_path(tmp_path)


def test_on_macos_a_directory_is_fsynced_file_by_file_and_the_drive_flushed_once(tmp_path, macos):
    (tmp_path / "f").mkdir()
    (tmp_path / "f" / "a").write_bytes(b"tea")
    fsync_tree(tmp_path)
    names = [str(tmp_path), str(tmp_path / "f" / "a"), str(tmp_path / "f")]
    assert macos.made == [*(("fsync", name) for name in names), ("full", str(tmp_path))]


def test_on_macos_the_drive_is_flushed_once_after_a_batch_of_files(tmp_path, macos):
    names = [str(tmp_path / str(number)) for number in range(300)]
    for name in names:
        Path(name).touch()
    fsync_files(names)
    assert macos.made == [*(("fsync", name) for name in names), ("full", names[0])]
