"""Tests for local file attributes after an update, confirmed mass deletions, and moved synced folders."""

import os
import shutil
import stat
import struct

import pytest
import pytest_asyncio

from dfs_core.errors import InvalidInput, Unconfirmed
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.delete_confirmation import DeleteConfirmation
from dfs_core.sync.service.add import add, examine, new_synced_folder
from dfs_core.sync.service.config import edit_folders, load_folders
from dfs_core.sync.service.move import move
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.unit.client.conftest import Watcher, fill, on_disk, write

GROUP = 33 if os.geteuid() == 0 else max(os.getgroups(), default=os.getegid())
ACL = "system.posix_acl_access"
FILES = ("1", "2", "3", "4")


async def sync(world, *folders, **options):
    for folder in folders:
        chosen = SyncOptions(sync_policy(Direction.BOTH, delete=True), merges=True, **options)
        one = Synchroniser(world.client, folder, world.key("k"), chosen, Watcher())
        await one.run()
    return one.watcher


@pytest_asyncio.fixture(loop_scope="module")
async def pair(world, tmp_path):
    """Two synced directories with the same files."""
    fill(tmp_path / "a", *FILES)
    await sync(world, tmp_path / "a", tmp_path / "b")
    return tmp_path / "a", tmp_path / "b"


async def test_a_replaced_file_keeps_its_group_tags_and_acl(world, pair):
    a, b = pair
    entries = ((1, 6, -1), (2, 4, 4321), (4, 4, -1), (16, 4, -1), (32, 4, -1))  # user 4321 may read
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    os.chown(a / "1", -1, GROUP)
    os.setxattr(a / "1", "user.xdg.tags", b"taxes")
    os.setxattr(a / "1", ACL, acl)
    write(b / "1", "edited").chmod(0o440)
    await sync(world, b, a)
    now = (a / "1").stat()
    assert ((a / "1").read_text(), now.st_gid, stat.S_IMODE(now.st_mode)) == ("edited", GROUP, 0o440)
    assert os.getxattr(a / "1", "user.xdg.tags") == b"taxes"
    assert struct.pack("<HHi", 2, 4, 4321) in os.getxattr(a / "1", ACL)
    assert (await sync(world, a)).acts == []


async def test_new_files_below_a_setgid_directory_get_its_group(world, pair):
    a, b = pair
    fill(a, "team/old")
    await sync(world, a, b)
    os.chown(b / "team", -1, GROUP)
    (b / "team").chmod(0o2775)
    await sync(world, b, a)
    fill(a, "team/plain/new", "team/private/new")
    (a / "team/plain").chmod(0o755)
    (a / "team/private").chmod(0o700)
    await sync(world, a, b)
    for name in ("plain", "private"):
        assert (b / "team" / name / "new").stat().st_gid == GROUP
        assert (b / "team" / name).stat().st_mode & stat.S_ISGID
    await sync(world, b, a)
    assert stat.S_IMODE((a / "team/private").stat().st_mode) == 0o700


def empty(folder):
    for name in on_disk(folder):
        (folder / name).unlink()


@pytest.mark.parametrize("answer", ["--yes", "resume --delete"])
async def test_a_mass_deletion_is_confirmed_once(world, pair, answer):
    a, b = pair
    empty(a)
    with pytest.raises(Unconfirmed) as question:
        await sync(world, a)
    confirmation = DeleteConfirmation([question.value.about])
    await sync(world, a, **({"confirmed": 4} if answer == "--yes" else {"confirmation": confirmation}))
    with pytest.raises(Unconfirmed):
        await sync(world, b, max_delete=3)
    await sync(world, b)
    assert on_disk(b) == {}
    # The confirmation does not cover later files of the same names.
    fill(a, *FILES)
    await sync(world, a, b)
    await world.client.remove(world.key("k/"), prefix=True)
    with pytest.raises(Unconfirmed):
        await sync(world, b)


async def test_the_last_two_files_are_deleted_without_a_question(world, tmp_path):
    a, b = tmp_path / "a", tmp_path / "b"
    fill(a, "scan 1", "scan 2")
    await sync(world, a, b)
    empty(a)
    assert (await sync(world, a, b)).acts == ["delete scan 1", "delete scan 2"]


@pytest_asyncio.fixture(loop_scope="module")
async def moved(world, tmp_path):
    """The new path of a synced folder, which lacks the file "1". Another machine has deleted "2"."""
    old, new = tmp_path / "Documents", tmp_path / "Papers"
    fill(old, *FILES)
    add((await examine(world.client, new_synced_folder(old, world.key("k"), excludes=("*.key",)))).folder)
    await sync(world, old)
    shutil.move(old, new)
    (new / "1").unlink()
    await world.client.remove(world.key("k/2"))
    return new


async def test_a_moved_folder_continues_with_its_base_and_downloads_what_it_lacks(world, moved, folder):
    write(folder / "other")
    write(moved / "3", "")
    with edit_folders() as folders:
        with pytest.raises(InvalidInput, match="none of the files"):
            move(folders, 0, folder)
        move(folders, 0, moved)
    assert [one.path for one in load_folders()] == [str(moved)]
    assert (await sync(world, moved)).acts == ["delete 2", "retrieve 1", "store 3"]


@pytest.mark.parametrize("copied", [{}, {"1": b"1", "2": b"2 is cut"}], ids=["empty", "unfinished"])
async def test_a_move_to_an_unfinished_copy_takes_nothing_from_the_other_machines(world, pair, folder, copied):
    a, b = pair
    add((await examine(world.client, new_synced_folder(a, world.key("k")))).folder)
    write(a / "2", "2 is cut short")
    await sync(world, a)
    expected = on_disk(a)
    for name, content in copied.items():
        write(folder / name, content)
    with edit_folders() as folders:
        move(folders, 0, folder)
    await sync(world, folder, b)
    assert expected.items() <= on_disk(b).items() and on_disk(folder) == on_disk(b)


async def test_a_move_to_an_older_copy_undoes_no_edit_and_no_deletion(world, pair, tmp_path):
    a, b = pair
    add((await examine(world.client, new_synced_folder(a, world.key("k")))).folder)
    write(a / "1", "rent 200")
    os.utime(a / "1", (1000, 1000))
    await sync(world, a)
    older = shutil.copytree(a, tmp_path / "older")
    write(a / "1", "rent 300")
    (a / "2").unlink()
    await sync(world, a)
    with edit_folders() as folders:
        move(folders, 0, older)
    with pytest.raises(Unconfirmed, match="deleted or renamed"):
        await sync(world, older)
    await sync(world, b)
    assert on_disk(a).items() <= on_disk(b).items() and "2" not in on_disk(b)


async def test_adding_a_moved_folder_keeps_its_options_and_removes_nothing(world, moved, folder):
    assert "folder move" in (await examine(world.client, new_synced_folder(moved, ""))).warning
    for other in (new_synced_folder(folder, world.key("k")), new_synced_folder(moved, world.key("k"), delete=False)):
        with pytest.raises(InvalidInput, match="folder move"):
            await examine(world.client, other)
    add((await examine(world.client, new_synced_folder(moved, world.key("k")))).folder)
    assert [(one.path, one.excludes) for one in load_folders()] == [(str(moved), ("*.key",))]
    assert (await sync(world, moved)).acts == ["delete 2", "retrieve 1"]
