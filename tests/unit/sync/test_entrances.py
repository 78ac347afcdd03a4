"""Each rule of docs/reference/sync.md that prevents a loss or a leak holds at each entrance.

A row of the table is a scenario with `@rule`, and a column is a driver of `entrances.py`. A cell either runs the
scenario or has the reason why the rule does not apply there. A scenario shows only the plainest case of its rule; the
corner cases are in the tests of the module that decides it.

The mount, the gateways and fsspec are no columns: their programs write single files, and dfs sees no directory.
"""

import asyncio
import errno
import re
import shutil
import stat
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from typing import NamedTuple
from unittest.mock import patch

import pytest

from dfs_core.client import MemberChange
from dfs_core.client.local_files import confined_disk
from dfs_core.disk.mounts import Mount
from dfs_core.encoding.admin_messages import GetHealth, HealthFound, HealthReport
from dfs_core.limits import MIB
from dfs_core.local import folder_service
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.plan import missing_disks
from dfs_core.sync.state import state_file
from tests.support.case_insensitive import ignore_case
from tests.support.programs import require
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import fill, on_disk, refusing, write
from tests.unit.client.units.sqlite.test_synced_databases import UNFINISHED, Program, rows
from tests.world import World

from .entrances import ALL, BOTH, COPIES, DOWN, DRIVERS, FOLDERS, SINGLE_SYNCS, SYNC_COMMANDS, SYNCS, UP, Sync
from .plan.test_repository_units import MAIN, NEW, OLD, OTHER, commit
from .test_folder_sync import in_store, synchronise

PAGE = Path(__file__).parents[3] / "docs/reference/sync.md"
SECTIONS_WITHOUT_ROWS = {
    "Printing only problems": "every command in the table runs with --quiet",
    "A restored directory": "it lists what a restore lacks",
    "Excluded files": "it has only subsections",
    "Special kinds of files": "it has only subsections",
    "A limit on the speed": "it prevents no loss or leak",
}

WRITES_NOTHING_HERE = "it changes no local file"
STORES_NOTHING = "it changes nothing in the cluster"
REMOVES_NOTHING = "a copy removes nothing"
ONLY_UPLOADING = {DOWN: STORES_NOTHING}
ONLY_DOWNLOADING = {UP: WRITES_NOTHING_HERE}
ONLY_REMOVING_THERE = {DOWN: STORES_NOTHING, COPIES & UP: REMOVES_NOTHING}
ONLY_DELETING_HERE = {UP: WRITES_NOTHING_HERE, COPIES & DOWN: REMOVES_NOTHING}
ONLY_SYNCS_THAT_UPLOAD = {DOWN: STORES_NOTHING, COPIES & UP: "a copy stores what it is given; the history has the rest"}
ONLY_FIRST_UPLOADS = {**ONLY_SYNCS_THAT_UPLOAD, FOLDERS & UP: "its question about a merge holds all uploads"}
ONLY_WITH_MAX_DELETE = {ALL - SYNC_COMMANDS: "it has no --max-delete"}

TWELVE = [f"file {number}" for number in range(12)]
SECRET = b"secret"
LINK = stat.S_IFLNK | 0o777


class Rule(NamedTuple):
    section: str
    scenario: Callable
    runs: frozenset[str]
    exempt: dict[frozenset[str], str]  # the reason, by group of entrances
    has_own_cluster: bool


RULES: list[Rule] = []


def rule(section, runs, exempt=None, *, has_own_cluster=False):
    """Add a row for a rule in this `section` of the page. `runs` and `exempt` must name each entrance once."""

    def add(scenario):
        RULES.append(Rule(section, scenario, runs, exempt or {}, has_own_cluster))
        return scenario

    return add


class Cell:
    """A directory `here` and its folder in the cluster, with the entrance between them and a second machine."""

    def __init__(self, name, world, place, monkeypatch, cleanup):
        self.world, self.place, self.monkeypatch, self.cleanup = world, place, monkeypatch, cleanup
        self.here, self.other, self.key = place / "k", place / "other", world.key("k")
        self.here.mkdir()
        monkeypatch.chdir(self.here)
        driver, direction = DRIVERS[name]
        self.name, self.entrance = name, driver(world, self.here, self.key, direction)
        self.run, self.uploads, self.downloads = self.entrance.run, self.entrance.uploads, self.entrance.downloads
        cleanup.push_async_callback(self.entrance.stop)

    def local(self):
        return on_disk(self.here)

    async def stored(self):
        return await in_store(self.world)

    async def destination(self):
        """Return the files of the cluster if the entrance uploads, and otherwise those of the directory."""
        return await self.stored() if self.uploads else self.local()

    async def put(self, name, data=None, **attributes):
        data = name.encode() if data is None else data
        return await self.world.client.store(f"{self.key}/{name}", data, **attributes)

    async def remove(self, *names, purge=False):
        await self.world.client.remove([f"{self.key}/{name}" for name in names], purge=purge)

    async def remove_at_source(self, *names):
        if not self.uploads:
            await self.remove(*names)
        for name in names if self.uploads else ():
            (self.here / name).unlink()

    async def start_with(self, *names, contents=None, **choices):
        """Bring files to both sides through the entrance. Those in `names` contain their names."""
        files = {name: name.encode() for name in names} | (contents or {})
        for name, data in files.items():
            if self.uploads:
                write(self.here / name, data)
            else:
                await self.put(name, data)
        outcome = await self.run(**choices)
        assert files.items() <= (await self.destination()).items(), outcome.text

    async def start_with_private_files(self, folder=""):
        await self.start_with(f"{folder}notes", contents={f"{folder}.dfsignore": b"private\n"})
        write(self.here / folder / "private/diary", SECRET)
        await self.start_with("public")  # with nothing to do, the dashboard starts no sync

    async def assert_secret_stays_here(self):
        """Check this after the present run, and after a later backup of the directory, as the next night may bring."""
        await self.run(replace=True)
        await self.entrance.stop()
        if not self.uploads:
            await self.entrance.command("put", "-r", self.here, "--key", self.key)
        assert SECRET in self.local().values() and SECRET not in (await self.stored()).values()

    async def sync_other(self):
        """Sync the second machine in both directions."""
        assert not (await synchronise(self.world, self.other, Direction.BOTH, delete=True)).problems

    async def lose(self, name):
        """Make the cluster lose the content of the current version of a file."""
        (chunk,) = (await self.world.client.stat(f"{self.key}/{name}", chunk_list=True)).chunks
        self.world.lose(chunk.address, str(self.world.node.node_id))
        self.world.answers[GetHealth] = HealthFound(HealthReport(state="LOST", lost_chunks=1), "LOST", [], 0.5)

    def content(self, size=9000):
        """Return data that is too large for the catalog, and shares no chunk with another test."""
        return Random(f"{self.key} {size}").randbytes(size)

    def program(self, folder, mode="wal"):
        """Start a program that keeps the database "db" open."""
        program = Program(folder / "db", mode)
        self.cleanup.callback(program.close)
        return program


# -- the sync base, and the first sync


@rule("The sync base", ALL, has_own_cluster=True)
async def a_file_that_a_rollback_has_lost_survives(cell):
    world, data_dir = cell.world, cell.world.place / "n1"
    await cell.start_with("old", "older")
    await cell.entrance.stop()
    async with world.stopped():
        shutil.copytree(data_dir, cell.place / "image")
    await cell.start_with("only copy")
    await cell.entrance.stop()
    async with world.stopped():
        shutil.rmtree(data_dir)
        shutil.copytree(cell.place / "image", data_dir)
    await cell.run()
    assert "only copy" in cell.local() and "only copy" in await cell.destination()


@rule("The sync base", SYNCS - UP, ONLY_DELETING_HERE, has_own_cluster=True)
async def a_purge_is_followed_through_another_node(cell):
    world = cell.world
    second, client = await world.join("full"), await world.operator("laptop")
    await advance_until(lambda: second.context.members.revision == world.node.context.members.revision)
    await cell.entrance.use_operator(client, world.place / "laptop", world.node)
    await cell.start_with("1", "2", "3", "purged")
    await cell.entrance.use_operator(client, world.place / "laptop", second)
    await cell.remove("purged", purge=True)
    await cell.run()
    assert cell.local().keys() == (await cell.stored()).keys() == {"1", "2", "3"}


@rule("The sync base", BOTH, {UP: "it makes no conflict copies", DOWN: "it stores no conflict copies"})
async def a_purge_takes_the_deleted_conflict_copy_of_its_file(cell):
    await cell.start_with("1", "letter.txt")
    write(cell.here / "letter.txt", SECRET)
    await cell.put("letter.txt", b"their work")
    await cell.run()
    (copy,) = (await cell.stored()).keys() - {"1", "letter.txt"}
    (cell.here / copy).unlink()
    await cell.run()
    await cell.remove("letter.txt", purge=True)
    assert await cell.world.names() == ["k/1"]
    assert (await cell.world.client.page_keys(f"{cell.key}/", removed=True)).entries == []


@rule("The sync base", DOWN | BOTH, ONLY_DOWNLOADING)
async def a_file_that_was_never_stored_is_not_overwritten(cell):
    await cell.put("letter", b"theirs")
    await cell.put("new")
    write(cell.here / "letter", b"mine", when_ns=10**18)
    await cell.run()
    assert {b"mine", b"new"} <= set(cell.local().values())


@rule("The first sync", ALL)
async def a_first_run_removes_nothing_unasked(cell):
    fill(cell.here, "1", "2", "3", "deleted there")
    for name in ("1", "2", "3", "deleted there", "only there"):
        await cell.put(name)
    await cell.remove("deleted there")
    for _ in range(2):
        outcome = await cell.run()
        assert "deleted there" in cell.local() and "only there" in await cell.stored()
        assert outcome.asked or cell.name not in SINGLE_SYNCS


@rule("The first sync", COPIES, {SYNCS: "it is a sync itself"})
async def a_copy_does_not_count_as_a_first_sync(cell):
    await cell.start_with("1", "2", "3", "4")
    (cell.here / "4").unlink()
    assert (await Sync(cell.world, cell.here, cell.key, "up").run()).asked
    assert "4" in await cell.stored()


@rule("The first sync", DOWN, {UP: WRITES_NOTHING_HERE, BOTH: "it passes deletions on, and restores no file"})
async def the_files_that_an_unfinished_download_has_left_out_are_not_taken_for_deleted(cell):
    fill(cell.here, "1", "2", "3", "4", "Music/small")
    write(cell.here / "Music/song", cell.content())
    backup = Sync(cell.world, cell.here, cell.key, "up")
    await backup.run()
    shutil.rmtree(cell.here / "Music")
    (chunk,) = (await cell.world.client.stat(f"{cell.key}/Music/song", chunk_list=True)).chunks
    cell.world.lose(chunk.address, str(cell.world.node.node_id))
    await cell.run()
    await cell.entrance.stop()
    assert "Music/small" in cell.local() and "Music/song" not in cell.local()
    await backup.run()
    assert "k/Music/song" in await cell.world.names()


@rule("The first sync", SINGLE_SYNCS - DOWN | FOLDERS & BOTH, ONLY_FIRST_UPLOADS)
async def a_directory_with_hardly_any_of_the_stored_files_replaces_none(cell):
    for name in (*TWELVE, "ssh key"):
        await cell.put(name)
    write(cell.here / "ssh key", b"of the new account")
    await cell.run()
    assert (await cell.stored())["ssh key"] == b"ssh key"


@rule("The first sync", SINGLE_SYNCS - DOWN | FOLDERS & BOTH, ONLY_FIRST_UPLOADS, has_own_cluster=True)
async def a_half_restored_directory_replaces_no_file_of_another_machine(cell):
    old_laptop = await cell.world.operator("laptop")
    for name in (*TWELVE, "ssh key"):
        await old_laptop.store(f"{cell.key}/{name}", name.encode())
    fill(cell.here, *TWELVE[:8], "new")
    write(cell.here / "ssh key", b"of the new account")
    await cell.run()
    assert {"ssh key": b"ssh key", "new": b"new"}.items() <= (await cell.stored()).items()


@rule(
    "The first sync",
    BOTH | FOLDERS & UP,
    {**ONLY_UPLOADING, UP - FOLDERS: "a single upload is meant to add to a folder; --delete asks about its files"},
)
async def two_sets_of_files_are_not_merged_unasked(cell):
    await cell.put("theirs")
    fill(cell.here, "mine")
    assert (await cell.run(merge=False)).asked
    assert (list(cell.local()), list(await cell.stored())) == (["mine"], ["theirs"])


@rule("The first sync", FOLDERS, {ALL - FOLDERS: "only a synced folder can be moved"})
async def a_move_to_an_incomplete_copy_loses_nothing(cell):
    await cell.start_with("1", "2", "3", "not copied", "cut short")
    await cell.entrance.stop()
    shutil.copytree(cell.here, moved := cell.place / "moved")
    (moved / "not copied").unlink()
    write(moved / "cut short", b"cut")
    await cell.entrance.move(moved)
    await cell.run()
    assert "not copied" in await cell.stored()
    if cell.downloads:
        assert {b"not copied", b"cut short", b"cut"} <= set(on_disk(moved).values())


@rule("A single run", ALL - {"dashboard folder"}, {frozenset({"dashboard folder"}): "its dialog has no --no-delete"})
async def nothing_is_removed_without_delete(cell):
    await cell.start_with("1", "2", "3", delete=False)
    await cell.remove_at_source("3")
    await cell.start_with("new", delete=False)
    assert "3" in await cell.destination()


@rule("A single run", SYNC_COMMANDS, ONLY_WITH_MAX_DELETE)
async def max_delete_stops_a_larger_removal(cell):
    await cell.start_with(*TWELVE)
    await cell.remove_at_source(*TWELVE[:2])
    assert (await cell.run(max_delete=1)).asked and len(await cell.destination()) == 12
    assert not (await cell.run(max_delete=2)).asked and len(await cell.destination()) == 10


@rule("A single run", SYNC_COMMANDS, ONLY_WITH_MAX_DELETE)
async def an_emptied_source_waits_despite_max_delete(cell):
    await cell.start_with(*TWELVE, ".profile")
    await cell.remove_at_source(*TWELVE)
    assert (await cell.run(max_delete=500)).asked and len(await cell.destination()) == 13


@rule("A single run", SYNCS - UP, ONLY_DELETING_HERE)
async def an_edited_file_is_not_deleted(cell):
    await cell.start_with("1", "2", "edited", "unchanged")
    write(cell.here / "edited", b"my work")
    await cell.remove("edited", "unchanged")
    await cell.run()
    assert set(cell.local().values()) == {b"1", b"2", b"my work"}


@rule("One-way folders", DOWN | BOTH, ONLY_DOWNLOADING)
async def an_edited_file_is_not_overwritten(cell):
    await cell.start_with("letter")
    write(cell.here / "letter", b"my work")
    await cell.put("letter", b"their work")
    await cell.put("new")
    await cell.run()
    assert {b"my work", b"new"} <= set(cell.local().values())


@rule("One-way folders", UP, {**ONLY_UPLOADING, BOTH: "it follows the changes of other machines"})
async def a_backup_stores_a_file_again_that_was_removed_or_replaced(cell):
    await cell.start_with("1", "removed", "replaced")
    await cell.remove("removed")
    await cell.put("replaced", b"other")
    await cell.run()
    assert await cell.stored() == cell.local() == {name: name.encode() for name in ("1", "removed", "replaced")}


# -- renames and lost files


@rule("Renames", SYNCS - DOWN, {DOWN: STORES_NOTHING, COPIES & UP: "the old name stays, with its history"})
async def a_renamed_file_keeps_its_history(cell):
    await cell.start_with("1", contents={"draft": b"first"})
    await cell.start_with(contents={"draft": b"the second"})
    (cell.here / "draft").rename(cell.here / "final")
    await cell.run()
    assert len(b"first") in [version.size async for version in cell.world.client.history(f"{cell.key}/final")]


@rule("Renames", SYNCS - UP, ONLY_DELETING_HERE)
async def a_folder_that_is_renamed_in_the_cluster_stays_on_the_disk(cell):
    await cell.start_with(*TWELVE)
    await cell.world.run("mv", "-r", cell.key, cell.world.key("renamed"))
    assert not await cell.stored()
    await cell.run()
    assert len(cell.local()) == 12


@rule("Renames", SYNCS - UP, ONLY_DELETING_HERE, has_own_cluster=True)
async def a_folder_that_leaves_the_limit_of_an_operator_stays_on_the_disk(cell):
    world = cell.world
    client = await world.operator("laptop", limited_to=[cell.key])
    await cell.entrance.use_operator(client, world.place / "laptop", world.node)
    await cell.start_with(*TWELVE)
    await world.run("mv", "-r", cell.key, "hidden")
    assert not await cell.stored()
    await cell.run()
    await advance(15)  # longer than a synced folder waits for further deletions
    assert len(cell.local()) == 12


@rule("Lost files", UP | BOTH, ONLY_UPLOADING)
async def lost_content_is_stored_again(cell):
    await cell.start_with(contents={"lost": cell.content()})
    await cell.entrance.stop()  # a synced folder finds the loss in its next full comparison
    await cell.lose("lost")
    await cell.run()
    assert await cell.stored() == {"lost": cell.content()}


@rule("Lost files", DOWN | BOTH, ONLY_DOWNLOADING)
async def the_last_copy_of_a_lost_file_stays(cell):
    files = {"removed": cell.content(9000), "replaced": cell.content(9001)}
    await cell.start_with("1", contents=files)
    for name in files:
        await cell.lose(name)
    await cell.remove("removed")
    await cell.put("replaced", b"other")
    await cell.put("new")
    await cell.run()
    assert {*files.values(), b"new"} <= set(cell.local().values())


@rule("Lost files", SYNCS - UP, ONLY_DELETING_HERE)
async def the_last_copy_of_a_file_that_was_given_up_stays(cell):
    await cell.start_with("1", "2", contents={"lost": cell.content()})
    await cell.entrance.stop()
    version = (await cell.world.client.stat(f"{cell.key}/lost")).entry.version
    await cell.remove("lost", "2")
    assert await cell.world.client.give_up_versions(f"{cell.key}/lost", version) == [version]
    await cell.run()
    assert cell.local() == {"1": b"1", "lost": cell.content()}


# -- what is not stored


@rule("What is not stored", UP | BOTH, ONLY_UPLOADING, has_own_cluster=True)
async def the_keys_and_the_state_of_dfs_are_not_stored(cell):
    await cell.world.operator("laptop", folder=str(cell.here / "operator"))
    cell.monkeypatch.setenv("DFS_HOME", str(cell.here / "state"))
    await cell.sync_other()  # it leaves a state
    await cell.start_with("letter")
    await cell.start_with("second letter")
    assert [name for name in await cell.stored() if name.startswith(("operator/", "state/client/"))] == []


@rule("What is not stored", UP | BOTH, ONLY_UPLOADING)
async def an_unreadable_directory_is_reported_and_keeps_its_stored_files(cell):
    await cell.start_with("1", "2", "locked/letter")
    await cell.entrance.stop()
    entries = confined_disk.entries

    def refuse_locked(path):
        return refusing(errno.EACCES)() if Path(path).name == "locked" else entries(path)

    cell.monkeypatch.setattr(confined_disk, "entries", refuse_locked)
    fill(cell.here, "new")
    outcome = await cell.run()
    assert "locked" in outcome.text
    assert {"new", "locked/letter"} <= (await cell.stored()).keys()


@rule("What is not stored", UP, {DOWN | BOTH: "it is no backup"})
async def a_backup_writes_nothing_into_its_source(cell):
    await cell.put("letter", b"theirs")
    await cell.put("other")
    await cell.put(".dfsignore", b"other\n")
    files = {"letter": b"mine", "1": b"1", ".dfsignore": b"private\n", "private/diary": SECRET}
    for name, data in files.items():
        write(cell.here / name, data)
    await cell.run()
    assert cell.local() == files and "1" in await cell.stored()


@rule("A full cluster", UP | BOTH, ONLY_UPLOADING, has_own_cluster=True)
async def a_full_cluster_keeps_the_old_name_of_a_file_that_does_not_fit(cell):
    await cell.start_with("1", "2", contents={"draft": cell.content(MIB)})
    await cell.world.client.change_layout(MemberChange(str(cell.world.node.node_id), capacity=2 * MIB))
    await advance(3)
    (cell.here / "draft").unlink()
    write(cell.here / "final", cell.content(MIB + MIB // 2))
    fill(cell.here, "small")
    assert "final" in (await cell.run()).text
    assert (await cell.stored()).keys() == {"1", "2", "draft", "small"}


@rule("A full folder", SYNCS - DOWN, ONLY_REMOVING_THERE)
async def a_full_folder_keeps_the_old_name_of_a_file_that_does_not_fit(cell):
    await cell.start_with("1", "2", contents={"draft": cell.content(95_000)})
    await cell.world.client.set_quota(cell.key, 100_000)
    (cell.here / "draft").unlink()
    write(cell.here / "final", cell.content(101_000))
    assert "final" in (await cell.run()).text
    assert (await cell.stored()).keys() == {"1", "2", "draft"}


# -- changes that need confirmation


@rule("Changes that need confirmation", SYNCS, {COPIES: REMOVES_NOTHING})
async def a_missing_disk_is_no_deletion(cell):
    mounts = [Mount(Path("/"), ""), Mount(cell.here / "disk", "")]
    cell.monkeypatch.setattr(missing_disks, "mounts_of", lambda _: [*mounts])
    (cell.here / "disk").mkdir()
    await cell.start_with("1", "2", "3", "disk/photo")
    await cell.entrance.stop()
    mounts.pop()
    (cell.here / "disk/photo").unlink()
    assert "is not mounted" in (await cell.run()).text
    assert "disk/photo" in await cell.stored() and "disk/photo" not in cell.local()


async def assert_deletion_waits(cell, deleted, left):
    await cell.start_with(*deleted, *left)
    await cell.remove_at_source(*deleted)
    outcome = await cell.run()
    assert (await cell.destination()).keys() == {*deleted, *left}
    assert outcome.asked or not (left or cell.uploads)  # for a download, a folder without files does not exist


@rule("Changes that need confirmation", SYNCS, {COPIES: REMOVES_NOTHING})
async def the_deletion_of_all_files_waits(cell):
    await assert_deletion_waits(cell, TWELVE[:3], [])


@rule("Changes that need confirmation", SYNCS, {COPIES: REMOVES_NOTHING})
async def the_deletion_of_most_files_waits(cell):
    await assert_deletion_waits(cell, TWELVE[:10], TWELVE[10:])


@rule("Changes that need confirmation", SYNCS, {COPIES: REMOVES_NOTHING})
async def a_deletion_that_leaves_only_hidden_files_waits(cell):
    await assert_deletion_waits(cell, TWELVE[:10], [f".settings/{name}" for name in TWELVE])


@rule("Changes that need confirmation", BOTH, {UP: WRITES_NOTHING_HERE, DOWN: "the rows above delete in the cluster"})
async def a_two_way_sync_also_waits_before_it_follows_a_large_removal(cell):
    await cell.start_with(*TWELVE)
    await cell.remove(*TWELVE[:10])
    assert (await cell.run()).asked and len(cell.local()) == 12


@rule("Changes that need confirmation", SYNCS - DOWN, ONLY_REMOVING_THERE)
async def a_directory_that_is_replaced_by_a_symlink_is_no_deletion(cell):
    await cell.start_with("1", "2", "3", "Photos/1", "Photos/2")
    (cell.here / "Photos").rename(cell.place / "Photos")
    (cell.here / "Photos").symlink_to(cell.place / "Photos")
    await cell.run()
    assert {"Photos/1", "Photos/2"} <= (await cell.stored()).keys()


@rule("Changes that need confirmation", SYNCS - DOWN, ONLY_SYNCS_THAT_UPLOAD)
async def files_that_become_empty_wait(cell):
    await cell.start_with("1", "2", "3", "4")
    for name in "123":
        write(cell.here / name, b"")
    assert (await cell.run()).asked and all((await cell.stored()).values())


@rule("Changes that need confirmation", SYNCS - DOWN, ONLY_SYNCS_THAT_UPLOAD)
async def files_that_get_an_earlier_content_wait(cell):
    await cell.start_with("1", "2", "3", "4")
    shutil.copytree(cell.here, cell.place / "backup")
    await cell.start_with(contents=(newer := {name: f"newer {name}".encode() for name in "1234"}))
    shutil.copytree(cell.place / "backup", cell.here, dirs_exist_ok=True)
    assert (await cell.run()).asked and await cell.stored() == newer


@rule("Files that others have stored", UP | BOTH, ONLY_UPLOADING)
async def a_file_that_somebody_else_has_stored_is_not_removed(cell):
    await cell.start_with("1", "2", "3")
    await cell.put("from the phone")
    await cell.start_with("new")
    assert "from the phone" in await cell.stored()


@rule("Files that others have stored", SYNCS - DOWN, ONLY_REMOVING_THERE)
async def nothing_is_removed_if_the_sync_base_cannot_be_read(cell):
    await cell.start_with("1", "2", "3")
    await cell.entrance.stop()
    await cell.put("from the phone")
    (cell.here / "3").unlink()
    with patch.object(state_file.sqlite3, "connect", refusing(errno.ENOSPC)) as connect:
        await cell.run()
    assert connect.called and (await cell.stored()).keys() == {"1", "2", "3", "from the phone"}


@rule("Deleted files in a new two-way sync", BOTH, {**ONLY_UPLOADING, UP: "a backup stores all that its source has"})
async def a_deleted_file_does_not_return_from_an_old_copy(cell):
    fill(cell.here, "letter", "passport")
    for name in ("letter", "passport", "new"):
        await cell.put(name)
    await cell.remove("passport")
    assert (await cell.run()).asked
    assert "passport" in cell.local() and "passport" not in await cell.stored()


# -- excluded files


@rule("Lines that git would not match", UP | BOTH, ONLY_UPLOADING)
async def a_line_excludes_what_it_evidently_means(cell):
    fill(cell.here, "a/diary", "b/diary", "c/diary", "build/out/diary")
    lines = './a\n"b"\nc # a comment\nbuild\\out\n'
    await cell.start_with("public", contents={".dfsignore": lines.encode("utf-16")})
    assert (await cell.stored()).keys() == {"public", ".dfsignore"}


@rule("Lines that git would not match", UP | BOTH, ONLY_UPLOADING)
async def an_unclear_ignore_file_stops_its_directory(cell):
    fill(cell.here, "public", "unclear/private", "encoded/büro")
    write(cell.here / "unclear/.dfsignore", "priv[ate\n")
    write(cell.here / "encoded/.dfsignore", "büro\n".encode("cp1252"))
    assert ".dfsignore" in (await cell.run()).text
    assert (await cell.stored()).keys() == {"public"}


@rule("Lines that git would not match", DOWN | BOTH, ONLY_DOWNLOADING)
async def an_unclear_ignore_file_is_not_replaced(cell):
    await cell.start_with("public", contents={"d/.dfsignore": b"old\n"})
    write(cell.here / "d/.dfsignore", "priv[ate\n")
    await cell.put("d/.dfsignore", b"fewer\n")
    await cell.put("new")
    await cell.run(replace=True)
    assert cell.local() == {"public": b"public", "new": b"new", "d/.dfsignore": b"priv[ate\n"}


@rule("How excluded files stay excluded", DOWN | BOTH, ONLY_DOWNLOADING)
async def files_stay_excluded_if_another_ignore_file_arrives(cell):
    await cell.start_with_private_files()
    await cell.put(".dfsignore", b"*.tmp\n", mtime_ns=1_700_000_000 * 10**9)
    await cell.assert_secret_stays_here()
    assert cell.local()[".dfsignore"] == b"*.tmp\n"


@rule("How excluded files stay excluded", SYNCS - UP, ONLY_DELETING_HERE)
async def files_stay_excluded_if_another_machine_deletes_their_directory(cell):
    await cell.start_with_private_files("project/")
    await cell.sync_other()
    shutil.rmtree(cell.other / "project")
    await cell.sync_other()
    await cell.assert_secret_stays_here()
    assert "project/notes" not in cell.local()


@rule("How excluded files stay excluded", UP | BOTH, ONLY_UPLOADING)
async def files_stay_excluded_if_their_directory_is_renamed(cell):
    await cell.start_with_private_files()
    (cell.here / "private").rename(cell.here / "personal")
    await cell.assert_secret_stays_here()


@rule("How excluded files stay excluded", UP | BOTH, ONLY_UPLOADING)
async def files_stay_excluded_if_an_older_ignore_file_is_restored(cell):
    await cell.start_with_private_files()
    write(cell.here / ".dfsignore", "older\n", when_ns=10**18)
    await cell.assert_secret_stays_here()


@rule("How excluded files stay excluded", DOWN | BOTH, ONLY_DOWNLOADING)
async def files_stay_excluded_if_two_machines_change_the_ignore_file(cell):
    await cell.start_with("public", contents={".dfsignore": b"old\n"})
    write(cell.here / ".dfsignore", "private\n")
    write(cell.here / "private/diary", SECRET)
    await cell.put(".dfsignore", b"theirs\n")
    await cell.assert_secret_stays_here()


@rule("How excluded files stay excluded", UP | BOTH, ONLY_UPLOADING)
async def files_stay_excluded_while_an_editor_saves_the_ignore_file(cell):
    await cell.start_with_private_files()
    write(cell.here / ".dfsignore", "", when_ns=time.time_ns())
    saved = asyncio.get_running_loop().call_later(3, write, cell.here / ".dfsignore", "private\nmore\n")
    cell.cleanup.callback(saved.cancel)
    await cell.assert_secret_stays_here()


# -- special kinds of files


@rule("Files in use", DOWN | BOTH, ONLY_DOWNLOADING)
async def a_file_that_is_open_for_writing_is_not_replaced_or_deleted(cell):
    require(["linux"])
    await cell.start_with("1", "replaced", "removed")
    with (cell.here / "replaced").open("ab"), (cell.here / "removed").open("ab"):
        await cell.put("replaced", b"other")
        await cell.remove("removed")
        await cell.put("new")
        await cell.run(replace=True)
        assert cell.local() == {name: name.encode() for name in ("1", "replaced", "removed", "new")}


@rule("Databases", UP | BOTH, ONLY_UPLOADING)
async def a_database_is_stored_with_the_rows_in_its_journal(cell):
    cell.program(cell.here).add("a").add("b")
    await cell.run()
    stored = await cell.stored()
    assert stored.keys() == {"db"} and rows(write(cell.other / "db", stored["db"])) == "ab"


@rule("Databases", UP | BOTH, ONLY_UPLOADING)
async def a_damaged_database_does_not_replace_the_stored_one(cell):
    cell.program(cell.here).add("a").close()
    await cell.run()
    write(cell.here / "db", cell.local()["db"][:4096] + b"x" * 4096)
    assert "is damaged" in (await cell.run()).text
    assert rows(write(cell.other / "db", (await cell.stored())["db"])) == "a"


@rule("Databases", UP | BOTH, ONLY_UPLOADING)
async def a_transaction_without_a_journal_is_not_stored(cell):
    cell.program(cell.here, "delete").add("a").close()
    cell.program(cell.here, "memory").run(*UNFINISHED)
    await cell.start_with("letter")
    assert "db" not in await cell.stored()


async def store_database(cell, row):
    cell.other.mkdir(exist_ok=True)
    cell.program(cell.other).add(row).close()
    await cell.put("db", (cell.other / "db").read_bytes())


@rule("Databases", DOWN | BOTH, ONLY_DOWNLOADING)
async def an_open_database_is_not_replaced(cell):
    await store_database(cell, "a")
    await cell.run()
    program = cell.program(cell.here)
    await store_database(cell, "b")
    await cell.put("new")
    await cell.run(replace=True)
    await cell.entrance.stop()
    program.add("c").close()
    assert "new" in cell.local() and rows(cell.here / "db") == "ac"


@rule("Databases", DOWN | BOTH, ONLY_DOWNLOADING)
async def a_leftover_journal_is_not_applied_to_a_database_that_arrives(cell):
    await store_database(cell, "a")
    cell.program(cell.here).add("b").crash()
    (cell.here / "db").unlink()
    await cell.run(replace=True)
    assert rows(cell.here / "db") == "a"


def make_repository(folder):
    write(folder / ".git/HEAD", f"ref: {MAIN}\n")
    fill(folder, "text", ".git/config")
    commit(folder, OLD)


@rule("Git repositories", UP | BOTH, ONLY_UPLOADING)
async def a_branch_is_not_stored_without_its_objects(cell):
    make_repository(cell.here)
    await cell.run()
    await cell.world.client.set_quota(cell.key, 50_000)
    commit(cell.here, NEW)
    write(cell.here / ".git/objects" / NEW[:2] / NEW[2:], cell.content(60_000))
    await cell.start_with("letter")
    assert (await cell.stored())[f".git/{MAIN}"] == f"{OLD}\n".encode()


@rule("Git repositories", DOWN | BOTH, ONLY_DOWNLOADING)
async def no_commit_is_lost_if_both_sides_have_worked(cell):
    make_repository(cell.other)
    await cell.sync_other()
    await cell.run()
    commit(cell.here, NEW)
    commit(cell.other, OTHER)
    await cell.sync_other()
    await cell.run(replace=True)
    tips = {data.decode().strip() for name, data in cell.local().items() if name.startswith(".git/refs/")}
    assert tips == {NEW, OTHER}


@rule("Git repositories", UP | BOTH, ONLY_UPLOADING)
async def a_clone_on_a_new_machine_removes_no_unpushed_branch(cell):
    make_repository(cell.other)
    write(cell.other / ".git/refs/heads/unpushed", f"{NEW}\n")
    write(cell.other / ".git/objects" / NEW[:2] / NEW[2:], NEW)
    await cell.sync_other()
    make_repository(cell.here)
    await cell.start_with("letter")
    assert {".git/refs/heads/unpushed", f".git/objects/{NEW[:2]}/{NEW[2:]}"} <= (await cell.stored()).keys()


@rule("Git repositories", ALL)
async def a_pattern_does_not_apply_inside_a_git_directory(cell):
    source = cell.here if cell.uploads else cell.other
    make_repository(source)
    write(source / ".dfsignore", "logs\n")
    if not cell.uploads:
        await cell.sync_other()
    await cell.run()
    assert f".git/logs/{MAIN}" in await cell.destination()


@rule("Symlinks and hard links", DOWN | BOTH, ONLY_DOWNLOADING)
async def a_symlink_that_leaves_the_folder_is_not_created(cell):
    for name, target in (("inside", "letter"), ("absolute", str(cell.place)), ("climbing", "../other")):
        await cell.put(name, target.encode(), mode=LINK)
    await cell.put("letter")
    await cell.run()
    assert [path.name for path in cell.here.iterdir() if path.is_symlink()] == ["inside"]


@rule("Symlinks and hard links", DOWN | BOTH, ONLY_DOWNLOADING)
async def nothing_is_written_through_a_symlink(cell):
    fill(cell.other, "file")
    (cell.here / "directory").symlink_to(cell.other)
    (cell.here / "file").symlink_to(cell.other / "file")
    for name in ("directory/planted", "file", "new"):
        await cell.put(name, b"from the cluster")
    await cell.run(replace=True)
    assert "new" in cell.local() and on_disk(cell.other) == {"file": b"file"}


@rule("Symlinks and hard links", UP | BOTH, ONLY_UPLOADING)
async def nothing_is_read_through_a_symlink_from_the_cluster(cell):
    await cell.put("bait", bytes(write(cell.other / "ssh key", SECRET)), mode=LINK)
    await cell.entrance.command("get", "-r", cell.key, "-o", cell.here, "--outside-links")
    await cell.remove("bait", purge=True)
    await cell.start_with("letter")
    assert (cell.here / "bait").is_symlink() and SECRET not in (await cell.stored()).values()


@rule("Symlinks and hard links", UP | BOTH, ONLY_UPLOADING)
async def a_stored_symlink_is_not_replaced_by_its_target(cell):
    (cell.here / "link").symlink_to(target := write(cell.other / "diary", SECRET))
    await cell.put("link", bytes(target), mode=LINK)
    await cell.start_with("letter")
    assert await cell.stored() == {"letter": b"letter", "link": bytes(target)}


# -- permissions and names


@rule("Permissions", ALL)
async def private_files_and_directories_stay_private(cell):
    source, copy = (cell.here, cell.other) if cell.uploads else (cell.other, cell.here)
    modes = {"diary": 0o600, "keys": 0o700, "program": 0o4755}
    fill(source, "diary", "keys/key", "program")
    for name, mode in modes.items():
        (source / name).chmod(mode)
    for step in (cell.run, cell.sync_other) if cell.uploads else (cell.sync_other, cell.run):
        await step()
    assert {name: stat.S_IMODE((copy / name).stat().st_mode) for name in modes} == modes | {"program": 0o755}


@rule("Permissions", DOWN | BOTH, ONLY_DOWNLOADING)
async def a_first_run_opens_no_existing_file_to_other_users(cell):
    await cell.put("diary", mode=stat.S_IFREG | 0o644)
    await cell.put("new")
    write(cell.here / "diary", "diary").chmod(0o600)
    cell.here.chmod(0o700)
    await cell.run()
    assert "new" in cell.local()
    assert [stat.S_IMODE(path.stat().st_mode) for path in (cell.here, cell.here / "diary")] == [0o700, 0o600]


@rule("Limits", DOWN | BOTH, ONLY_DOWNLOADING)
async def names_that_the_disk_takes_for_equal_do_not_replace_each_other(cell):
    ignore_case(cell.here, cell.monkeypatch)
    await cell.put("readme")
    await cell.run()
    await cell.put("README")
    await cell.run(replace=True)
    assert set(cell.local().values()) == set((await cell.stored()).values()) == {b"readme", b"README"}


# -- the table


@pytest.fixture(autouse=True)
def ignore_files_rest_at_once():
    """Replace the fixture of this name, because the wait for an editor is one of the rules."""


@pytest.mark.sampled(
    one_in=8,
    once_failed=[
        "the_files_that_an_unfinished_download_has_left_out_are_not_taken_for_deleted-retrieve_folder",
        "a_deletion_that_leaves_only_hidden_files_waits-folder add",
        "a_damaged_database_does_not_replace_the_stored_one-put -r",
        "files_stay_excluded_while_an_editor_saves_the_ignore_file-put -r",
        "files_stay_excluded_if_another_ignore_file_arrives-get -r",
        "a_purge_is_followed_through_another_node-sync --both",
    ],
)
@pytest.mark.parametrize(
    ("row", "entrance"),
    [pytest.param(row, name, id=f"{row.scenario.__name__}-{name}") for row in RULES for name in sorted(row.runs)],
)
async def test_the_rule_holds(world, tmp_path, monkeypatch, row, entrance):
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")  # the driver runs the service in this process
    async with AsyncExitStack() as cleanup:
        if row.has_own_cluster:
            world = await cleanup.enter_async_context(World.running(tmp_path / "cluster"))
            world.folder = "test"
        else:
            cleanup.push_async_callback(world.empty)  # each dashboard lists all keys
        await row.scenario(Cell(entrance, world, tmp_path, monkeypatch, cleanup))


def test_each_cell_has_a_scenario_or_a_reason():
    for row in RULES:
        named = [*row.runs, *(name for names, reason in row.exempt.items() if reason for name in names)]
        assert sorted(named) == sorted(ALL), row.scenario.__name__


def test_each_section_of_the_page_has_a_row():
    headings = set(re.findall(r"^##+ (.*)", PAGE.read_text(encoding="utf-8"), re.MULTILINE))
    assert {row.section for row in RULES} == headings - SECTIONS_WITHOUT_ROWS.keys()
