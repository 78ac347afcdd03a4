"""Which changes in a directory tree inotify reports, and which directories are known to be unwatched."""

import cProfile
import errno
import os
import sys
from pathlib import Path

import pytest

from dfs_core.disk.mounts import Mount
from tests.unit.client.conftest import refusing

if sys.platform == "linux":
    from inotify_simple import Event, INotify, flags

    from dfs_core.sync import inotify
    from dfs_core.sync.inotify import FolderEvents

pytestmark = pytest.mark.needs("linux")


def inside(folder):
    """Like `folders_in`, this yields a directory that cannot be read, and raises no error for it."""
    yield folder
    for name in next(os.walk(folder), ("", []))[1]:
        if name != "excluded":
            yield from inside(folder / name)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    for name in ("old/deep", "excluded"):
        (tmp_path / "tree" / name).mkdir(parents=True)
    return tmp_path / "tree"


@pytest.fixture
def events(folder):
    watched = FolderEvents(folder, inside)
    yield watched
    watched.close()


def changed(events, folder):
    noticed = events.read(everywhere=False)
    assert not noticed.lost
    return {str(path.relative_to(folder)) for path in noticed.paths}


def test_changes_are_noticed_in_all_folders_whatever_their_names(folder, events):
    odd = os.fsdecode(b"gr\xf6\xdfe")  # Latin-1
    (folder / "old/deep/a").write_text("a")
    (folder / "excluded/a").write_text("a")
    (folder / odd).mkdir()
    assert changed(events, folder) == {"old/deep/a", odd}
    (folder / odd / "b").write_text("b")
    (folder / "old").rename(folder / "new")
    assert changed(events, folder) >= {f"{odd}/b", "old", "new"}
    (folder / "new/deep/a").unlink()
    assert changed(events, folder) == {"new/deep/a"}
    (folder / "new").rename(folder.with_name("away"))
    changed(events, folder)
    (folder.with_name("away") / "deep/c").write_text("c")
    assert changed(events, folder) == set()
    folder.rename(folder.with_name("moved"))
    assert events.read(everywhere=False).ended


def test_the_work_for_a_moved_directory_does_not_grow_with_the_tree(tmp_path):
    def calls_per_move(count):
        folder = tmp_path / str(count)
        for number in range(count):
            (folder / f"old{number}/deep").mkdir(parents=True)
        events = FolderEvents(folder, inside)
        for number in range(count):
            (folder / f"old{number}").rename(folder / f"new{number}")
        with cProfile.Profile() as profile:
            noticed = events.read(everywhere=False)
        events.close()
        assert len(noticed.paths) == 2 * count
        return sum(entry.callcount for entry in profile.getstats()) / count

    assert calls_per_move(100) < 2 * calls_per_move(10)


@pytest.fixture
def as_owner(folder, monkeypatch):
    """Make inotify refuse to root what it refuses to the owner of the directories."""
    add = INotify.add_watch

    def refused(self: INotify, path: Path, mask: int) -> int:
        above = [each for each in path.parents if each.is_relative_to(folder)]
        if not path.stat().st_mode & 0o400 or not all(each.stat().st_mode & 0o100 for each in above):
            raise PermissionError(errno.EACCES, "Permission denied")
        return add(self, path, mask)

    monkeypatch.setattr(INotify, "add_watch", refused)


@pytest.mark.usefixtures("as_owner")
def test_a_folder_that_may_be_read_again_is_watched(folder):
    (folder / "old").chmod(0)
    events = FolderEvents(folder, inside)
    assert events.unwatched == {}, "a comparison reports it"
    (folder / "old").chmod(0o755)
    assert changed(events, folder) == {"old"}
    (folder / "old/a").write_text("a")
    assert changed(events, folder) == {"old/a"}
    events.close()


@pytest.mark.usefixtures("as_owner")
@pytest.mark.parametrize("mode", [0, 0o100, 0o400], ids=["closed", "unreadable", "not searchable"])
def test_a_top_folder_that_may_be_read_again_is_watched(folder, mode):
    folder.chmod(mode)
    events = FolderEvents(folder, inside)
    folder.chmod(0o755)
    assert events.read(everywhere=True).paths == {folder}
    assert events.unwatched == {}
    (folder / "old/deep/a").write_text("a")
    assert changed(events, folder) == {"old/deep/a"}
    events.close()


def test_a_file_that_stays_open_is_reported_as_being_written(folder, events):
    with (folder / "log").open("w") as log:
        log.write("first")
        log.flush()
        changed(events, folder)
        log.write("second")
        log.flush()
        noticed = events.read(everywhere=False)
        assert (noticed.paths, noticed.written) == (set(), {folder / "log"})
    assert changed(events, folder) == {"log"}


def test_a_queue_overflow_is_reported(folder, events, monkeypatch):
    monkeypatch.setattr(INotify, "read", lambda self, timeout: [Event(-1, flags.Q_OVERFLOW, 0, "")])
    assert events.read(everywhere=False).lost


def test_directories_beyond_the_watch_limit_are_reported_until_it_is_raised(folder, monkeypatch):
    add = INotify.add_watch
    left = [1]

    def limited(self: INotify, path: Path, mask: int) -> int:
        if not left:
            raise OSError(errno.ENOSPC, "No space left on device")
        left.pop()
        return add(self, path, mask)

    monkeypatch.setattr(INotify, "add_watch", limited)
    events = FolderEvents(folder, inside)
    assert events.unwatched.keys() == {folder / "old", folder / "old/deep"}
    assert all("sudo sysctl fs.inotify.max_user_watches=" in reason for reason in events.unwatched.values())
    assert events.read(everywhere=True).paths == events.unwatched.keys()
    left += [1] * 9
    assert events.read(everywhere=True).paths == {folder / "old", folder / "old/deep"}, "once more, since it was blind"
    assert events.unwatched == {}
    events.close()


def test_without_any_watcher_everything_is_unwatched(folder, monkeypatch):
    monkeypatch.setattr(inotify, "INotify", refusing(errno.EMFILE))
    events = FolderEvents(folder, inside)
    assert "max_user_instances" in events.unwatched[folder]
    assert events.read(everywhere=True).ended, "it is tried again"
    with pytest.raises(FileNotFoundError):
        FolderEvents(folder / "missing", inside)


@pytest.mark.parametrize("share", [".", "..", "old"])
def test_a_network_share_is_compared_since_others_change_it(folder, monkeypatch, share):
    mounts = [Mount(Path("/"), "ext4"), Mount(Path(os.path.normpath(folder / share)), "fuse.gvfsd-fuse")]
    monkeypatch.setattr(inotify, "mounts_of", lambda _: mounts)
    events = FolderEvents(folder, inside)
    assert events.unwatched.keys() == {folder / "old" if share == "old" else folder}
    mounts = mounts[:1]
    assert events.read(everywhere=True).ended, "a mounted or unmounted file system has other folders"
    events.close()
