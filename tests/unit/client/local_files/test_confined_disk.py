"""No operation of `confined_disk` reads or changes anything outside its root."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from dfs_core.client.local_files import confined_disk as disk

OPERATIONS = {
    "lstat": disk.lstat,
    "open": disk.open,
    "create": lambda path: disk.open(f"{path}.new", os.O_WRONLY | os.O_CREAT),
    "list": lambda path: disk.listdir(path.parent),
    "symlink": lambda path: disk.symlink("x", f"{path}.new"),
    "mkdir": lambda path: disk.mkdir(f"{path}.new"),
    "unlink": disk.unlink,
    "replace": lambda path: disk.replace(path, f"{path}.new"),
    "link": lambda path: disk.link(path, f"{path}.new"),
    "chmod": lambda path: disk.chmod(path, 0o777),
    "utime": lambda path: disk.utime(path, 0),
}


@pytest.fixture
def top(tmp_path):
    (tmp_path / "outside/deep").mkdir(parents=True)
    (tmp_path / "outside/deep/diary").write_text("private")
    (tmp_path / "root/a").mkdir(parents=True)
    (tmp_path / "root/a/up").symlink_to("../../outside")
    (tmp_path / "root/diary").symlink_to("../outside/deep/diary")
    (tmp_path / "alias").symlink_to("root")
    with disk.confined_to(tmp_path / "alias"):
        yield tmp_path / "alias"


@pytest.mark.parametrize("operation", OPERATIONS)
def test_no_path_leads_out_of_the_root(top, operation):
    for path in (top / "a/up/deep/diary", top / "../outside/deep/diary", top.parent / "outside/deep/diary"):
        with pytest.raises((NotADirectoryError, PermissionError)):
            OPERATIONS[operation](path)


@pytest.mark.parametrize("target", ["outside", "root"])
def test_no_symlink_is_followed_on_the_way_to_a_deep_directory(top, target):
    way = "d/" * 20
    (top.parent / target / way).mkdir(parents=True)
    (top / "link").symlink_to(os.path.relpath(top.parent / target, top.resolve()))
    with pytest.raises(NotADirectoryError):
        disk.listdir(top / "link" / way)


def test_the_last_component_is_followed_only_on_request(top):
    before = (top / "diary").stat()
    disk.link(top / "diary", top / "a/copy")
    disk.utime(top / "diary", 0)
    for refused in (disk.open, lambda path: disk.chmod(path, 0o777)):
        with pytest.raises(OSError, match="symbolic links"):
            refused(top / "diary")
    assert disk.is_link(top / "a/copy") and disk.is_dir(top)
    assert disk.lstat(top / "diary", follow=True) == before


def test_a_directory_that_was_moved_out_is_not_used_again(top):
    with disk.batch():
        disk.mkdir(top / "a/first")
    (top / "a").rename(top.parent / "moved")
    (top / "a").symlink_to("../moved")
    with disk.batch(), pytest.raises(NotADirectoryError):
        disk.mkdir(top / "a/second")


def test_a_batch_that_hangs_does_not_stop_that_of_another_thread(tmp_path):
    with ThreadPoolExecutor(1) as threads, disk.batch():
        assert threads.submit(disk.batch()(disk.is_dir), tmp_path).result(timeout=30)
