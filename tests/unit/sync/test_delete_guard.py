"""When `sync` requires confirmation of a mass deletion, and what counts as an ordinary deletion."""

import contextlib
import shutil
from pathlib import Path

import pytest

from dfs_core.disk.mounts import Mount
from dfs_core.errors import Unconfirmed
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.delete_confirmation import DeleteConfirmation
from dfs_core.sync.plan import missing_disks
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.soak.sync_model.commands import run_command
from tests.unit.client.conftest import Watcher, fill, on_disk, write

from .test_folder_sync import BOTH, DOWN, UP, in_store, put, sync_options, synchronise

FILES = [f"{folder}/{number}" for folder in ("2024", "2025", "2026") for number in range(5)] + ["notes", "todo"]


@pytest.fixture
def mounts(folder: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The file systems in and above the folder, which a test may change."""
    paths = ["/"]
    monkeypatch.setattr(missing_disks, "mounts_of", lambda _: [Mount(Path(path), "") for path in paths])
    return paths


def delete_all(folder: Path) -> None:
    for path in folder.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()


DOUBTS = {
    "nothing": lambda folder: None,
    "an empty folder of a new disk": lambda folder: (folder / "lost+found").mkdir(),
    "a new file": lambda folder: write(folder / "new.tmp", "new"),
    "an excluded file": lambda folder: write(folder / ".DS_Store", "new"),
}


@pytest.mark.parametrize(("left", "direction"), [("nothing", UP), *((left, BOTH) for left in DOUBTS)])
async def test_a_folder_without_its_files_does_not_remove_all_its_keys(world, folder, left, direction):
    fill(folder, *FILES[:3])
    await synchronise(world, folder, direction, delete=True)
    delete_all(folder)
    DOUBTS[left](folder)
    stored = await in_store(world)
    for _ in range(2):  # new files are stored, and do not make it look like an ordinary deletion
        question = r"not mounted.*--yes, sync removes 3 files \(2024/0, 2024/1, 2024/2\)"
        with pytest.raises(Unconfirmed, match=question) as no:
            await synchronise(world, folder, direction, delete=True)
        assert (no.value.path, no.value.count, no.value.wish[:14]) == (str(folder), 3, "remove 3 files")
        assert await in_store(world) == stored | on_disk(folder)
    listed = await synchronise(world, folder, direction, delete=True, dry_run=True)
    assert [act for act in listed.acts if "remove" in act] == [f"remove {name}" for name in FILES[:3]]
    await synchronise(world, folder, direction, delete=True, confirmed=3)
    assert not (await in_store(world)).keys() & set(FILES)


@pytest.mark.parametrize("direction", [UP, BOTH])
async def test_files_come_back_with_the_options_that_the_question_names(world, folder, direction):
    fill(folder, *FILES[:3])
    await synchronise(world, folder, direction, delete=True)
    before = on_disk(folder)
    delete_all(folder)
    with pytest.raises(Unconfirmed, match=r"back onto the disk instead, run: dfs-core sync .*/k' --down --yes$"):
        await synchronise(world, folder, direction, delete=True)
    await synchronise(world, folder, DOWN, confirmed=99)
    assert on_disk(folder) == before
    assert (await synchronise(world, folder, direction, delete=True)).acts == []
    (folder / FILES[0]).unlink()
    assert (await synchronise(world, folder, direction, delete=True)).acts == [f"remove {FILES[0]}"]


async def test_the_advice_keeps_the_treatment_of_symlinks(world, folder, tmp_path):
    fill(folder, *(f"docs/{number}" for number in range(12)))
    await run_command(world.client, "sync up --delete", folder, world.key("k"))
    before = on_disk(folder)
    (folder / "docs").rename(tmp_path / "docs")
    (folder / "docs").symlink_to(tmp_path / "docs")
    with pytest.raises(Unconfirmed, match=r"--down --yes --links keep$"):
        await run_command(world.client, "sync up --delete", folder, world.key("k"))
    options, watcher = SyncOptions(sync_policy(DOWN, keep_links=True), confirmed=99), Watcher()
    await Synchroniser(world.client, folder, world.key("k"), options, watcher).run()
    assert (watcher.problems, on_disk(folder)) == ([], before)


@pytest.mark.parametrize("direction", [UP, BOTH])
async def test_a_dated_file_that_is_replaced_each_night_needs_no_confirmation(world, folder, direction):
    write(folder / "monday", "1")
    await synchronise(world, folder, direction, delete=True)
    (folder / "monday").unlink()
    if direction is UP:  # without a record that both sides had the file, the directory may be mistyped
        with pytest.raises(Unconfirmed):  # the next one is still being written
            await synchronise(world, folder, direction, delete=True)
    for last, name in (("monday", "tuesday"), ("tuesday", "wednesday")):
        (folder / last).unlink(missing_ok=True)
        write(folder / name, name)
        await synchronise(world, folder, direction, delete=True)
        assert (await in_store(world)).keys() == {name}
    await world.put("other/a")
    with pytest.raises(Unconfirmed):
        await Synchroniser(world.client, folder, world.key("other"), sync_options(UP, delete=True), Watcher()).run()
    assert "other/a" in await world.names("other/")


async def test_an_emptied_folder_needs_confirmation_only_if_it_had_nearly_all_files(world, folder):
    """The mount point of a missing disk is empty. A deleted folder is gone."""
    for name in [f"photos/{year}/{number}" for year in range(3) for number in range(20)] + ["a", "b", "c/d"]:
        write(folder / name, name)
    for number in range(12):
        write(folder / f"small/{number}", f"small {number}")
    await synchronise(world, folder, UP, delete=True)
    delete_all(folder / "small")
    assert len((await synchronise(world, folder, UP, delete=True)).acts) == 12
    delete_all(folder / "photos")
    with pytest.raises(Unconfirmed, match="60 files"):
        await synchronise(world, folder, UP, delete=True)
    assert len(await in_store(world)) == 63


@pytest.mark.parametrize("direction", [UP, BOTH])
@pytest.mark.parametrize(
    ("had", "gone", "asks"),
    [
        ("a/ b/", "a b", True),
        ("a/ b/ notes", "a b", True),
        ("a/", "a", True),  # only hidden files are left
        ("a/x/ a/y/ notes", "a/x a/y", True),
        ("a/x/ a/y/ notes", "a", False),
        ("a/x/ a/notes", "a/x", False),
        ("a/ notes todo", "a todo", False),
        ("a/ b/ .browser/ .mail/", "a b", True),
        ("a/ b/ .browser/ .mail/", "a .mail", False),
        (".browser/ .mail/", ".mail", False),
    ],
)
async def test_nearly_all_files_may_go_only_with_one_project(world, folder, direction, had, gone, asks):
    fill(folder, ".profile", ".config/settings")
    for name in had.split():
        fill(folder, *([f"{name}{number}" for number in range(12)] if name.endswith("/") else [name]))
    await synchronise(world, folder, direction, delete=True)
    stored = await in_store(world)
    for path in map(folder.joinpath, gone.split()):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    with pytest.raises(Unconfirmed) if asks else contextlib.nullcontext():
        await synchronise(world, folder, direction, delete=True)
    assert await in_store(world) == (stored if asks else on_disk(folder))


async def test_renamed_files_count_as_left(world, folder):
    fill(folder, *(f"project/{number}" for number in range(24)))
    await synchronise(world, folder, UP, delete=True)
    (folder / "project").rename(folder / "renamed")
    for number in range(12):
        (folder / f"renamed/{number}").unlink()
    await synchronise(world, folder, UP, delete=True)
    assert await in_store(world) == on_disk(folder)


@pytest.mark.parametrize("direction", [UP, DOWN, BOTH])
async def test_a_mass_deletion_needs_confirmation_unlike_a_deleted_or_renamed_folder(world, folder, direction):
    other = folder.with_name("other")
    fill(folder, *FILES)
    await synchronise(world, folder, UP)
    await synchronise(world, other, BOTH)
    await synchronise(world, folder, BOTH)
    follows, leads = (folder, other) if direction is DOWN else (other, folder)
    shutil.rmtree(leads / "2024")
    shutil.rmtree(leads / "2025")
    (leads / "2026").rename(leads / "now")
    (leads / "notes").unlink()
    await synchronise(world, leads, UP if direction is DOWN else direction, delete=True)
    await synchronise(world, follows, DOWN, delete=True)
    assert len(on_disk(follows)) == len(await in_store(world)) == 6
    for number in range(30):
        write(leads / f"now/{number}", str(number))
    for path in (leads, follows):
        await synchronise(world, path, BOTH, delete=True)
    for name in sorted(on_disk(leads))[2:]:  # as on a new disk to which a backup has just begun to return
        (leads / name).unlink()
    if direction is DOWN:
        await world.client.remove([world.key(f"k/{name}") for name in sorted(on_disk(follows))[2:]])
        with pytest.raises(Unconfirmed, match=r"29 files that are gone from .*k/ in the cluster"):
            await synchronise(world, follows, DOWN, delete=True)
        return
    with pytest.raises(Unconfirmed, match="lacks 29 files"):
        await synchronise(world, leads, direction, delete=True)
    with pytest.raises(Unconfirmed, match=r"more than 28 files.*--max-delete 29"):
        await synchronise(world, leads, direction, delete=True, max_delete=28)
    await synchronise(world, leads, direction, delete=True, max_delete=29)
    assert len(await in_store(world)) == 2


@pytest.mark.parametrize(
    ("direction", "left", "is_first"),
    [(UP, [], False), (UP, [], True), (BOTH, [".bashrc", "2024/.git/config"], False), (UP, [".bashrc"], True)],
)
async def test_a_limit_does_not_answer_for_an_emptied_directory(world, folder, direction, left, is_first):
    fill(folder, *FILES[:4], *left)
    await run_command(world.client, "store" if is_first else f"sync {direction}", folder, world.key("k"))
    for name in FILES[:4]:
        (folder / name).unlink()
    for limit, advice in ((None, "--yes"), (500, "--yes"), (3, "--max-delete 4 --yes"), (4, "--yes")):
        if limit or is_first:
            expected = f"once with {advice}, sync removes 4 files" if limit else "first time.* --max-delete 4 --yes"
            with pytest.raises(Unconfirmed, match=expected) as asked:
                await synchronise(world, folder, direction, delete=True, max_delete=limit)
    assert (await in_store(world)).keys() == {*FILES[:4], *left}
    await synchronise(world, folder, direction, delete=True, max_delete=500, confirmed=asked.value.count)
    assert (await in_store(world)).keys() == {*left}


@pytest.mark.parametrize("direction", [DOWN, BOTH])
async def test_a_limit_follows_an_emptied_folder_only_if_a_user_has_confirmed_that(world, folder, direction):
    fill(source := folder.with_name("source"), *FILES[:4], ".keep")
    await synchronise(world, source)
    await synchronise(world, folder, direction)
    await world.client.remove([world.key(f"k/{name}") for name in FILES[:4]])
    with pytest.raises(Unconfirmed, match=r"4 files that are gone from .*once with --yes"):
        await synchronise(world, folder, direction, delete=True, max_delete=500)
    assert len(on_disk(folder)) == 5

    await synchronise(world, source)
    await synchronise(world, folder, direction)
    shutil.rmtree(source / "2024")
    await synchronise(world, source, delete=True, confirmed=4)
    await synchronise(world, folder, direction, delete=True, max_delete=500)
    assert on_disk(folder).keys() == {".keep"}


async def test_a_limit_does_not_answer_for_a_directory_that_is_emptied_while_it_is_watched(world, folder):
    fill(folder, "a/1", "b/1", "b/2", "b/3", ".hidden/1", ".hidden/2")
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(delete=True, max_delete=500), Watcher())
    await sync.run()
    shutil.rmtree(folder / "a")
    await sync.run([world.key("k/a")])
    shutil.rmtree(folder / "b")
    with pytest.raises(Unconfirmed, match="lacks 3 files"):
        await sync.run([world.key("k/b")])


@pytest.mark.parametrize("nights", [("monday", "tuesday"), (".dumps/monday", ".dumps/tuesday")])
async def test_a_limit_lets_a_new_set_of_dumps_replace_the_old_one(world, folder, nights):
    for night in nights:
        delete_all(folder)
        fill(folder, ".keep", *(f"{night}-{number}.sql" for number in range(12)))
        await synchronise(world, folder, delete=True, max_delete=12)
        assert await in_store(world) == on_disk(folder)


@pytest.mark.parametrize("direction", Direction)
async def test_nothing_is_changed_where_a_disk_is_missing(world, folder, mounts, direction):
    """The rest of the folder is synchronised."""
    disk, away = folder / "disk", folder.with_name("away")
    fill(folder, "disk/photo", "a", "b")
    mounts.append(str(disk))
    await synchronise(world, folder, BOTH)
    disk.rename(away)
    disk.mkdir()
    mounts.remove(str(disk))
    if direction is not DOWN:
        write(folder / "c", "c")
    await put(world, "disk/new", b"new")
    if direction is not UP:
        await put(world, "d", b"d")
    for _ in range(2):
        watcher = await synchronise(world, folder, direction, delete=True)
        assert [type(problem.error) for problem in watcher.problems] == [Unconfirmed]
        assert "is not mounted" in watcher.problems[0].text
        assert not any("disk" in act for act in watcher.acts)
    disk.rmdir()
    away.rename(disk)  # it is a folder now, and has everything
    assert (await synchronise(world, folder, BOTH, delete=True)).problems == []
    assert {"disk/photo", "disk/new"} <= on_disk(folder).keys() & (await in_store(world)).keys()
    (disk / "photo").unlink()
    assert (await synchronise(world, folder, BOTH, delete=True)).acts == ["remove disk/photo"]


@pytest.mark.parametrize("direction", Direction)
async def test_a_folder_whose_disk_is_missing_or_replaced_is_left_alone(world, folder, mounts, direction):
    """Retrieving everything again would fill the disk below."""
    fill(folder, "a", "b")
    mounts.append(str(folder.parent))
    await synchronise(world, folder, BOTH)
    mounts.remove(str(folder.parent))
    (folder / "a").unlink()
    with pytest.raises(Unconfirmed, match="is not mounted"):
        await synchronise(world, folder, direction, delete=True)
    mounts.append(str(folder))
    with pytest.raises(Unconfirmed, match="was mounted after the last run"):
        await synchronise(world, folder, direction, delete=True)
    await synchronise(world, folder, direction, delete=True, confirmed=9)
    assert (await synchronise(world, folder, direction, delete=True)).acts == []


async def test_a_backup_that_asks_about_a_disk_replaces_no_foreign_file(world, folder, mounts):
    fill(folder, "disk/photo", "a", "b")
    mounts.append(str(folder / "disk"))
    await synchronise(world, folder, UP, delete=True)
    delete_all(Path(mounts.pop()))
    await put(world, "a", b"foreign")
    write(folder / "b", "changed")
    watcher = await synchronise(world, folder, UP, delete=True)
    assert watcher.acts == ["store b"]
    assert "1 file (a) waits" in watcher.notes[0]


@pytest.mark.parametrize("name", ["", "disk"])
async def test_an_unmounted_disk_without_files_is_waited_for(world, folder, mounts, name):
    disk, away = folder / name, folder.with_name("away")
    (disk / "empty").mkdir(parents=True)
    mounts.append(str(disk))
    await synchronise(world, folder, BOTH, delete=True)
    disk.rename(away)
    disk.mkdir()
    mounts.remove(str(disk))
    new = str(Path(name, "new"))
    for _ in range(2):  # first with no file to download
        try:
            (error,) = [one.error for one in (await synchronise(world, folder, BOTH, delete=True)).problems]
        except Unconfirmed as raised:
            error = raised
        assert "is not mounted" in str(error)
        assert list(disk.iterdir()) == []
        await put(world, new, b"new")
    disk.rmdir()
    away.rename(disk)
    mounts.append(str(disk))
    watcher = await synchronise(world, folder, BOTH, delete=True)
    assert (watcher.acts, watcher.problems) == ([f"retrieve {new}"], [])
    assert (disk / "empty").is_dir()
    assert new in await in_store(world)


async def test_a_disk_that_returns_after_its_mount_point_was_confirmed_removes_nothing(world, folder, mounts):
    mounts.append(str(folder))
    await synchronise(world, folder, BOTH, delete=True)
    mounts.remove(str(folder))
    await put(world, "new", b"new")
    with pytest.raises(Unconfirmed, match=r"--yes to sync .* without that disk") as asked:
        await synchronise(world, folder, BOTH, delete=True)
    assert not asked.value.deletes
    options = sync_options(BOTH, delete=True)._replace(confirmation=DeleteConfirmation([asked.value.about]))
    await Synchroniser(world.client, folder, world.key("k"), options, Watcher()).run()
    (folder / "new").unlink()  # the disk hides it
    mounts.append(str(folder))
    with pytest.raises(Unconfirmed, match="was mounted after the last run"):
        await synchronise(world, folder, BOTH, delete=True)
    assert "new" in await in_store(world)


async def test_a_partial_sync_does_not_remove_the_last_files(world, folder):
    fill(folder, "a", "b/1", "b/2", "b/3")
    one = Synchroniser(world.client, folder, world.key("k"), sync_options(BOTH, delete=True), Watcher())
    await one.run()
    (folder / "a").unlink()
    await one.run([world.key("k/a")])
    assert (await in_store(world)).keys() == {"b/1", "b/2", "b/3"}
    shutil.rmtree(folder / "b")
    with pytest.raises(Unconfirmed):
        await one.run([world.key("k/b")])
