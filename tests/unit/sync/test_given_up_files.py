"""A sync keeps a local file whose lost version was given up, although the history no longer shows that version."""

import sqlite3
from contextlib import closing
from random import Random

import pytest

from dfs_core.client.api import version_notes
from dfs_core.encoding.control_messages import ListKeys, StoreFiles
from dfs_core.errors import NotEnoughCopies, Refused
from dfs_core.model.history.version_note import GIVEN_UP
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance_until
from tests.unit.client.conftest import on_disk, write

from .test_folder_sync import BOTH, DOWN, put, synchronise

DAY_MS = 86_400_000


def content(world, name):
    return Random(world.key(name)).randbytes(9000)


async def synced(world, folder, *names):
    """Sync these files and one that stays, and return the version of each."""
    for name in (*names, "stays"):
        write(folder / name, content(world, name))
    await synchronise(world, folder, BOTH, delete=True)
    return [(await world.client.stat(world.key(f"k/{name}"))).entry.version for name in names]


async def remove_and_give_up(world, name, version):
    await world.client.remove(world.key(f"k/{name}"))
    assert await world.client.give_up_versions(world.key(f"k/{name}"), version) == [version]


def reads_of_notes(world):
    return [request for request in world.asked(ListKeys) if request.prefix == GIVEN_UP.prefix]


@pytest.mark.parametrize("direction", [BOTH, DOWN])
async def test_given_up_files_stay_while_purged_ones_go(world, folder, direction):
    removed, replaced, _, _ = await synced(world, folder, "removed", "replaced", "purged", "purged and replaced")
    assert not reads_of_notes(world)
    await remove_and_give_up(world, "removed", removed)
    await world.client.remove([world.key("k/purged"), world.key("k/purged and replaced")], purge=True)
    await put(world, "replaced", b"new")
    await put(world, "purged and replaced", b"new")
    await world.client.give_up_versions(world.key("k/replaced"), replaced)

    watcher = await synchronise(world, folder, direction, delete=True)

    files = on_disk(folder)
    assert set(files.values()) == {b"new", *(content(world, name) for name in ("removed", "replaced", "stays"))}
    assert files["replaced"] == files["purged and replaced"] == b"new"
    assert ["removed" in problem.text and "was not deleted" in problem.text for problem in watcher.problems] == [True]
    assert len(reads_of_notes(world)) == 1


async def test_a_file_stays_that_was_given_up_under_another_name(world, folder):
    (old_version,) = await synced(world, folder, "old")
    moved = await world.client.move(world.key("k/old"), world.key("k/new"))
    await world.client.forget(world.key("k/old"), old_version)  # as if it had expired
    await remove_and_give_up(world, "new", moved.version)
    await synchronise(world, folder, BOTH, delete=True)
    assert on_disk(folder)["old"] == content(world, "old")


async def test_a_file_that_was_stored_again_is_synced_as_usual(world, folder):
    (version,) = await synced(world, folder, "file")
    await remove_and_give_up(world, "file", version)
    await put(world, "file", content(world, "file"))
    await synchronise(world, folder, BOTH, delete=True)
    await world.client.remove(world.key("k/file"), purge=True)
    watcher = await synchronise(world, folder, BOTH, delete=True)
    assert (watcher.acts, watcher.problems) == (["delete file"], [])


async def test_a_database_with_a_journal_is_kept(world, folder):
    with closing(sqlite3.connect(folder / "notes.db")) as database, database:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("CREATE TABLE note AS SELECT 'the last copy' AS text")
    await synced(world, folder)
    version = (await world.client.stat(world.key("k/notes.db"))).entry.version
    with closing(sqlite3.connect(folder / "notes.db")) as database:
        database.execute("SELECT * FROM note")
        side_files = {path: path.read_bytes() for path in folder.glob("notes.db-*")}
    for path, data in side_files.items():  # as after a crash
        path.write_bytes(data)
    await put(world, "notes.db", b"new")
    await world.client.give_up_versions(world.key("k/notes.db"), version)
    await synchronise(world, folder, BOTH, delete=True)
    assert on_disk(folder)["notes.db"] == b"new"
    assert any(b"the last copy" in data for data in on_disk(folder).values())


async def test_the_sync_service_of_a_laptop_that_was_off_keeps_the_file(world, folder, tmp_path):
    write(folder / "lost", content(world, "lost"))
    write(folder / "purged", "purged")
    write(folder / "stays", "stays")
    laptop = Machine(world, tmp_path / "laptop")
    laptop.add(folder)
    async with laptop.running(lambda state: state.state == "same"):
        version = (await world.client.stat(world.key("k/lost"))).entry.version
    await remove_and_give_up(world, "lost", version)
    await world.client.remove(world.key("k/purged"), purge=True)
    async with laptop.running():
        await advance_until(lambda: not (folder / "purged").exists() and "was not deleted" in repr(laptop.state()))
    assert on_disk(folder)["lost"] == content(world, "lost")


async def test_nothing_is_given_up_without_the_note(world):
    first = await world.client.store(world.key("file"), b"first")
    await world.client.store(world.key("file"), b"second")
    world.refuse(StoreFiles, NotEnoughCopies(1, 0, {}))
    with pytest.raises(NotEnoughCopies):
        await world.client.give_up_versions(first.key, first.version)
    assert await world.client.retrieve(first.key, version=first.version) == b"first"


async def test_nothing_is_deleted_while_the_notes_cannot_be_read(world, folder):
    await synced(world, folder, "file")
    await world.client.remove(world.key("k/file"), purge=True)

    def refuse_notes(request):
        if request.prefix == GIVEN_UP.prefix:
            raise Refused("test", "no notes")

    world.answers[ListKeys] = refuse_notes
    watcher = await synchronise(world, folder, BOTH, delete=True)
    assert "file" in on_disk(folder)
    assert "no notes" in watcher.problems[0].text


async def test_many_notes_are_found_need_no_chunks_and_last_for_a_year(own_world, monkeypatch):
    monkeypatch.setattr(version_notes, "NOTES_PER_REQUEST", 2)
    client, catalog = own_world.client, own_world.node.full.catalog
    await own_world.put(*map(str, range(300)))
    entries = [entry async for entry in client.keys("")]
    await version_notes.note_given_up(client, {entry.key: [entry.version] for entry in entries})
    files = {entry.key: (entry.version, "") for entry in entries}
    assert await version_notes.find_given_up(client, files) == files.keys()
    assert [note.chunks async for note in client.keys(GIVEN_UP.prefix)] == [0, 0, 0]
    now_ms = catalog.cluster().log_ms
    assert catalog.stale_multipart_parts(now_ms + 364 * DAY_MS, 10, with_state=True) == []
    assert len(catalog.stale_multipart_parts(now_ms + 366 * DAY_MS, 10, with_state=True)) == 3
