"""A new two-way sync asks before it brings back files that were deleted or renamed in the cluster."""

import asyncio
import os
import shutil
from functools import partial
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.encoding.admin_messages import GetHealth, HealthFound, HealthReport
from dfs_core.encoding.control_messages import GetHistory
from dfs_core.errors import Unconfirmed
from dfs_core.limits import MIB
from dfs_core.sync.delete_confirmation import DeleteConfirmation
from dfs_core.sync.observe import new_files
from dfs_core.sync.record.recorder import Recorder
from dfs_core.sync.sync import Synchroniser
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import Watcher, fill, on_disk, store_all, write
from tests.unit.sync.test_folder_sync import BOTH, UP, in_store, sync_options, synchronise

RETURNED = ["Taxes/1", "Taxes/2", "moved/1", "older", "passport"]
OTHERS = ["edited", "empty", "project/.git/description"]  # deleted too, but they do not wait


@pytest_asyncio.fixture(loop_scope="module")
async def laptop(world, folder):
    """A copy of `folder` from before the deletions and renames."""
    fill(folder, *RETURNED, *OTHERS, *(f"letters/{number}" for number in range(4)))
    write(folder / "empty", "")
    (folder / "Taxes").chmod(0o700)
    await synchronise(world, folder, BOTH)
    laptop = shutil.copytree(folder, folder.with_name("laptop"))
    write(folder / "older", "newer")
    write(folder / "Taxes/1", "finished")
    await synchronise(world, folder, BOTH)
    for name in ("older", "passport", *OTHERS):
        (folder / name).unlink()
    (folder / "Taxes").rename(folder / "Taxes 2026")
    await synchronise(world, folder, BOTH, delete=True)
    assert (await world.run("mv", "-r", world.key("k/moved"), world.key("k/there")))[0] == 0
    write(laptop / "edited", "EDITED")
    return laptop


async def waiting(world, laptop):
    return sorted(on_disk(laptop).keys() - (await in_store(world)).keys())


async def asks(world, laptop, **options):
    with pytest.raises(Unconfirmed, match="deleted or renamed") as asked:
        await synchronise(world, laptop, BOTH, delete=True, **options)
    return asked.value


@pytest.mark.parametrize("new_files", [0, 150])
async def test_only_kept_contents_wait_and_new_files_cost_no_requests(world, laptop, new_files):
    fill(laptop, *(f"new/{number}" for number in range(new_files)))
    world.requests.clear()
    for _ in range(2):
        assert (await asks(world, laptop)).count == len(RETURNED)
    assert len(world.asked(GetHistory)) < 50
    assert await waiting(world, laptop) == RETURNED
    assert (laptop / "Taxes 2026/1").exists()
    assert not (await world.client.page_keys(world.key("k/Taxes/"), folders=True)).entries


@pytest.mark.parametrize("answer", ["--yes", "--delete-returned"])
async def test_the_command_asks_once(world, laptop, answer):
    command = "sync", str(laptop), world.key("k"), "--both", "--delete", "--merge"
    code, output = await world.run(*command)
    assert (code, answer in output) == (16, True)
    assert (await world.run(*command, answer))[0] == 0
    assert await in_store(world) == on_disk(laptop)
    assert [(laptop / name).exists() for name in ("passport", "Taxes")] == [answer == "--yes"] * 2
    write(laptop / "passport", "passport")
    assert (await world.run(*command))[0] == 0


@pytest.mark.parametrize("answer", ["remove", "keep"], ids=["upload", "delete"])
async def test_the_service_asks_across_restarts_and_uploads_an_edited_file(world, laptop, tmp_path, answer):
    machine = Machine(world, tmp_path / "list")
    machine.add(laptop)
    async with machine.running(lambda state: state.state == "waits"):
        write(laptop / "passport", "renewed")
        await advance_until(machine.state, lambda state: state.questions[0].count == 4)
    (laptop / "letters/0").unlink()
    async with machine.running():
        await advance(5)
        assert await waiting(world, laptop) == RETURNED[:4]
        machine.wish(answer)
        await advance_until(machine.state, lambda state: state.state == "same")
    assert await in_store(world) == on_disk(laptop)
    assert [(laptop / name).exists() for name in ("Taxes/1", "letters/0")] == [answer == "remove", False]


async def test_a_version_beyond_the_first_page_of_the_history_waits_and_can_be_deleted(world, folder):
    await world.put("k/a", data=b"first")
    for _ in range(3):
        await world.put("k/a", data=os.urandom(5))
    await world.client.remove(world.key("k/a"))
    write(folder / "a", "first")
    page_history = world.client.page_history
    with patch.object(world.client, "page_history", partial(page_history, limit=2)):
        await asks(world, folder)
        await synchronise(world, folder, BOTH, returned="delete")
    assert on_disk(folder) == await in_store(world) == {}


@pytest.mark.parametrize("killed_at", ["0", "4", "7"], ids=["before the batches", "second batch", "last batch"])
async def test_the_run_after_a_killed_first_download_is_still_the_first(world, folder, monkeypatch, killed_at):
    monkeypatch.setattr(new_files, "BATCH_FILES", 3)
    await world.put("k/restored", *(f"k/{number}" for number in range(8)))
    write(folder / "restored", "x")
    watcher = Watcher()
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(BOTH, delete=True), watcher)
    task = asyncio.create_task(sync.run())
    with monkeypatch.context() as killed:

        def kill(done, sent):
            if done.key == world.key(f"k/{killed_at}"):
                task.cancel()
                killed.setattr(Recorder, "save", lambda self: None)

        watcher.synced = kill
        with pytest.raises(asyncio.CancelledError):
            await task
    await world.client.remove([world.key("k/restored"), world.key(f"k/{killed_at}")])
    await asks(world, folder)
    assert await waiting(world, folder) == ["restored"]
    assert not (folder / killed_at).exists()


@pytest.mark.parametrize("is_killed", [True, False], ids=["killed", "finished"])
async def test_the_first_sync_of_the_service_ends_with_its_last_download(world, folder, tmp_path, is_killed):
    film = os.urandom(3 * MIB)  # it is downloaded after the pass
    await world.put("k/film", data=film)
    await world.put("k/a", "k/b", "k/old")
    await world.client.remove(world.key("k/old"))
    machine = Machine(world, tmp_path / "list")
    machine.add(folder)
    if is_killed:
        with patch.object(Synchroniser, "transfer", lambda *_, **__: asyncio.Event().wait()):
            async with machine.running(lambda state: state.pending_files == 1):
                await advance(5)
        write(folder / "film", film)  # the download had ended, but was not recorded
        await world.client.remove(world.key("k/film"))
    else:
        async with machine.running(lambda state: state.state == "same"):
            await advance(5)
        write(folder / "old", "x")  # the user takes it out of the trash
    async with machine.running():
        await advance(10)
    assert await waiting(world, folder) == (["film"] if is_killed else [])


async def test_a_file_whose_stored_content_is_lost_is_not_deleted(world, folder):
    content = os.urandom(50_000)
    await world.put("k/a", data=content)
    (chunk,) = (await world.client.stat(world.key("k/a"), chunk_list=True)).chunks
    await world.client.remove(world.key("k/a"))
    write(folder / "a", content)
    question = await asks(world, folder)
    world.lose(chunk.address, str(world.node.node_id))
    world.answers[GetHealth] = HealthFound(HealthReport(state="LOST", lost_chunks=1), "LOST", [], 0.5)
    await synchronise(world, folder, BOTH, confirmation=DeleteConfirmation([question.about]), brings_back=True)
    assert on_disk(folder) == await in_store(world) == {"a": content}


@pytest.mark.parametrize("is_sync", [True, False], ids=["sync", "put -r"])
async def test_an_upload_does_not_ask_but_the_first_two_way_sync_after_it_does(world, laptop, is_sync):
    await (synchronise(world, laptop, UP) if is_sync else store_all(world, laptop))
    assert await waiting(world, laptop) == []
    await world.client.remove(world.key("k/passport"))
    assert (await asks(world, laptop)).count == 1
