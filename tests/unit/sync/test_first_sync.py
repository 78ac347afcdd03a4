"""In every state in which a directory is synced for the first time, the sync removes nothing unasked.

`tests/released/test_studio.py` shows that a directory which the last release has synced is in none of these states.
"""

import asyncio
import os
import shutil
from pathlib import Path
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.tree import SYNC_BASE_NAME
from dfs_core.errors import Unconfirmed
from dfs_core.sync.execute.executor import Executor
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.watch import sync_continuously
from tests.soak.sync_model.commands import run_command
from tests.unit.client.conftest import Watcher, fill, on_disk, write
from tests.unit.client.units.git.test_git_states import shell

from .test_folder_sync import BOTH, DOWN, UP, in_store, put, sync_options, synchronise, synchronise_key

FILES = [f"{name}/{number}" for name in ("Letters", "Music") for number in range(4)]
QUESTION = "is synced for the first time"


def sync_bases() -> list[Path]:
    return list(Path(os.environ["DFS_HOME"]).rglob(SYNC_BASE_NAME))


async def never_synced(world, folder):
    await run_command(world.client, "sync up", shutil.copytree(folder, folder.with_name("other")), world.key("k"))


async def stored_by_another_program(world, folder):
    for name, content in on_disk(folder).items():
        await put(world, name, content)


async def stored(world, folder):
    await run_command(world.client, "store", folder, world.key("k"))


async def retrieved(world, folder):
    await never_synced(world, folder)
    shutil.rmtree(folder)
    await run_command(world.client, "retrieve", folder, world.key("k"))


async def moved(world, folder):
    await synchronise(world, before := folder.rename(folder.with_name("before")))
    before.rename(folder)


async def base_lost(world, folder):
    await synchronise(world, folder)
    for path in sync_bases():
        shutil.rmtree(path.parent)


async def base_damaged(world, folder):
    await synchronise(world, folder)
    for path in sync_bases():
        path.write_bytes(b"damaged " * 1000)


async def dry_run(world, folder):
    await never_synced(world, folder)
    await synchronise(world, folder, delete=True, dry_run=True)


STATES = [never_synced, stored_by_another_program, stored, retrieved, moved, base_lost, base_damaged, dry_run]


@pytest_asyncio.fixture(params=STATES, loop_scope="module")
async def first(request, world, folder):
    """A directory that has the stored files, and whose next sync is its first."""
    fill(folder, *FILES)
    await request.param(world, folder)
    return folder


async def test_a_first_backup_stores_its_files_and_removes_nothing_until_it_is_answered(world, first):
    missing = {name: name.encode() for name in FILES[4:]}
    shutil.rmtree(first / "Music")
    for night in ("monday", "tuesday"):
        write(first / "Letters/0", night)
        write(first / night)
        with pytest.raises(Unconfirmed, match=rf"{QUESTION}, and lacks 4 files \(Music/0"):
            await synchronise(world, first, delete=True)
        assert await in_store(world) == on_disk(first) | missing
    with pytest.raises(Unconfirmed, match="more than 3 files") as asked:
        await synchronise(world, first, delete=True, max_delete=3)
    assert "once with --max-delete 4, sync" in str(asked.value)
    await synchronise(world, first, delete=True, max_delete=4)
    assert await in_store(world) == on_disk(first)
    (first / "monday").unlink()
    assert (await synchronise(world, first, delete=True)).acts == ["remove monday"], "the first sync is over"


@pytest.mark.parametrize("machine", ["operator", "limited", "node"])
async def test_a_first_backup_replaces_only_its_own_authors_files_while_it_waits(world, folder, machine):
    async def back_up(**options):
        return await synchronise_key(new, folder, UP, world.key("k"), delete=True, **options)

    old, new = await world.operator(f"old-{machine}"), world.client
    if machine != "node":
        new = await world.operator(machine, limited_to=[world.key("k")] if machine == "limited" else ())
    fill(home := folder.with_name("old"), *FILES, ".ssh/key")
    await synchronise_key(old, home, UP, world.key("k"))
    await new.store(world.key("k/diary"), b"old")
    shutil.copytree(home / "Letters", folder / "Letters")
    write(folder / ".ssh/key", "fresh")
    for night in (b"monday", b"tuesday"):
        write(folder / "diary", night)
        with pytest.raises(Unconfirmed, match=r"lacks 4 files .*upload of 1 file \(\.ssh/key\) waits.*--max-delete 4"):
            await back_up()
        assert await in_store(world) == on_disk(home) | {"diary": night}
    await back_up(max_delete=4)
    assert await in_store(world) == on_disk(folder)


async def test_a_first_download_deletes_nothing_until_it_is_answered(world, first):
    await world.client.remove(world.key("k/Music/0"))
    await world.client.move(world.key("k/Music/1"), world.key("k/renamed"))
    for night in ("monday", "tuesday"):
        await put(world, night, b"new")
        with pytest.raises(Unconfirmed, match=rf"{QUESTION}, and has 2 files \(Music/0, Music/1\)"):
            await synchronise(world, first, DOWN, delete=True)
        assert on_disk(first) == await in_store(world) | {name: name.encode() for name in FILES[4:6]}
        await synchronise(world, first, DOWN)  # a run without --delete is no answer
    await synchronise(world, first, DOWN, delete=True, max_delete=2)
    assert on_disk(first) == await in_store(world)
    await world.client.remove(world.key("k/monday"))
    assert (await synchronise(world, first, DOWN, delete=True)).acts == ["delete monday"], "the first sync is over"


@pytest.mark.parametrize("direction", [BOTH, UP, DOWN], ids=["both", "a folder with --up", "a folder with --down"])
async def test_a_first_sync_of_shared_files_needs_no_answer_and_removes_nothing(world, first, direction):
    (first / "Music/0").unlink()
    await world.client.remove(world.key("k/Music/1"))
    before = on_disk(first).keys(), (await in_store(world)).keys()
    options = sync_options(direction, delete=True, returned="upload")
    options = options._replace(policy=options.policy._replace(shared_only=True))
    for _ in range(2):
        await Synchroniser(world.client, first, world.key("k"), options, Watcher()).run()
    assert before[0] <= on_disk(first).keys() and before[1] <= (await in_store(world)).keys()


@pytest.mark.parametrize("max_delete", [None, 4], ids=["unanswered", "answered"])
async def test_an_interrupted_first_sync_is_still_the_first(world, folder, max_delete):
    fill(folder, *FILES)
    await stored(world, folder)
    shutil.rmtree(folder / "Music")
    with patch.object(Executor, "execute", side_effect=asyncio.CancelledError), pytest.raises(asyncio.CancelledError):
        await synchronise(world, folder, delete=True, max_delete=max_delete)
    with pytest.raises(Unconfirmed, match=QUESTION):
        await synchronise(world, folder, delete=True)
    assert len(await in_store(world)) == len(FILES)


async def test_an_interrupted_first_backup_with_nothing_to_remove_leaves_no_question(world, folder):
    execute = Executor.execute

    async def interrupted(executor):
        await execute(executor)
        raise asyncio.CancelledError

    fill(folder, *FILES)
    with patch.object(Executor, "execute", interrupted), pytest.raises(asyncio.CancelledError):
        await synchronise(world, folder, delete=True)
    (folder / "Music/0").unlink()
    assert (await synchronise(world, folder, delete=True)).acts == ["remove Music/0"]


async def test_a_first_watch_stores_its_files_and_ends_with_the_question(world, folder):
    fill(folder, *FILES)
    await never_synced(world, folder)
    (folder / "Music/0").rename(folder / "renamed")
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(delete=True), Watcher())
    with pytest.raises(Unconfirmed, match=QUESTION):
        await sync_continuously(sync, lambda: None)
    assert (await in_store(world)).keys() == {*FILES, "renamed"}


async def test_a_first_backup_keeps_an_empty_folder_without_a_question(world, folder):
    fill(folder, *FILES)
    await put(world, folder_key("empty"), b"")
    await synchronise(world, folder, delete=True)
    assert (await world.client.page_keys(world.key("k/empty/"), folders=True)).entries


async def test_a_first_download_asks_nothing_about_files_that_it_could_not_delete(world, folder):
    await put(world, "stored", b"stored")
    fill(folder, "own")
    (problem,) = (await synchronise(world, folder, DOWN, delete=True)).problems
    assert "was not deleted" in problem.text


async def test_a_symlink_that_a_first_backup_has_asked_about_goes_with_the_answer(world, folder):
    fill(folder, *FILES)
    await put(world, "python", b"/usr/bin/python3", mode=0o120777)
    with pytest.raises(Unconfirmed, match="python"):
        await synchronise(world, folder, delete=True)
    assert (await synchronise(world, folder, delete=True, max_delete=1)).acts == ["remove python"]


@pytest.mark.needs("git")
@pytest.mark.parametrize(("missing", "max_delete"), [("refs logs", None), ("refs logs", 0), ("index logs", None)])
async def test_a_half_restored_repository_is_not_taken_for_a_tidied_one(world, folder, missing, max_delete):
    shell(folder, "git init -q --template= -b main; commit first")
    await never_synced(world, folder)
    before = await in_store(world)
    shell(folder / ".git", f"rm -r {missing}")
    for _ in range(2):
        with pytest.raises(Unconfirmed):
            await synchronise(world, folder, delete=True, max_delete=max_delete)
    assert await in_store(world) == before


@pytest.mark.needs("git")
async def test_what_git_has_tidied_up_since_a_put_needs_no_answer(world, folder):
    shell(folder, "git init -q --template= -b main; commit first")
    await stored(world, folder)
    shell(folder, "git gc -q")
    await synchronise(world, folder, delete=True)
    assert await in_store(world) == on_disk(folder)
