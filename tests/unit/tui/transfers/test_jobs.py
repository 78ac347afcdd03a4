"""The dashboard's jobs on a real node: their outcome, and how they continue, also in the next dashboard."""

import asyncio
import os
import re
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from dfs_core.client import Client, IfExists
from dfs_core.encoding.control_messages import RetrieveFile, SettleStore, StoreFiles
from dfs_core.encoding.job_messages import Job
from dfs_core.sync import retrieve
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.events import JobReported
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.shared_value_types import TransferState
from dfs_tui.cluster.source import SystemClock
from dfs_tui.local_pane.tasks import FolderPair, SyncRequest, synchronise
from dfs_tui.transfers.job_records import JobRecord, JobRecords
from dfs_tui.transfers.render import transfer_cells, transfer_lines
from dfs_tui.transfers.state import DownloadRequest, PendingUpload, UploadRequest
from dfs_tui.transfers.unfinished_jobs import describe
from dfs_tui.transfers.upload import wait_for_scan
from dfs_tui.transfers.upload_plan import Conflict, PlannedUpload
from dfs_tui.widgets.cells import ASCII, text_of
from tests.support.damaged_files import unlistable
from tests.support.virtual_time import advance_until
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.worlds import RealSource, index_of, request_of, transfers_of


def started(world, tmp_path):
    """Return the bridge of a new dashboard, which has taken over the unfinished jobs."""
    bridge = Bridge(RealSource(world.client), SystemClock())
    bridge.keys.loading = False
    own = bridge.own_transfers
    own.records = JobRecords(tmp_path / "jobs")
    own.adopt(own.records.take_all())
    return bridge


def row_of(bridge):
    bridge.pump()
    (row,) = bridge.transfers.values()
    return row


async def upload_of(world, folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(name)
    return await request_of(world.client, folder, typed=world.key())


async def test_a_failed_upload_accounts_for_every_file_and_continues_in_the_next_dashboard(world, tmp_path):
    await upload_of(world, tmp_path / "card", "a/1", "a/2", "z")
    request = await request_of(world.client, tmp_path / "card/a", tmp_path / "card/z", typed=world.key("card"))
    shutil.move(tmp_path / "card/z", tmp_path / "elsewhere")
    first = started(world, tmp_path)
    assert not await first.own_transfers.store(request)
    details = [text_of(line) for line in transfer_lines(row_of(first), 0.0, ASCII, {}, 500)]
    assert "files       2 of 3, 1 failed" in details
    assert details[-1].startswith(f"failed {tmp_path / 'card/z'}: ")
    assert not started(world, tmp_path).own_transfers.jobs, "the first dashboard still has the job"
    await first.own_transfers.close()

    shutil.move(tmp_path / "elsewhere", tmp_path / "card/z")
    (tmp_path / "card/a/1").write_text("changed")
    second = started(world, tmp_path)
    ((row, own),) = second.own_transfers.jobs.items()
    assert (row_of(second).state, row_of(second).files_done) == (TransferState.FAILED, 2)
    assert await second.own_transfers.store(own.work, name=row)
    assert (row_of(second).state, row_of(second).files_done, row_of(second).job.files_unchanged) == ("done", 3, 1)
    assert await world.client.retrieve(world.key("card/a/1")) == b"changed"
    assert not list((tmp_path / "jobs").iterdir())


async def test_counted_files_that_vanish_fail_the_upload_until_it_counts_again(world, tmp_path):
    card = tmp_path / "card"
    await upload_of(world, card, "a/1", "z/1", "z/2", "z/private")
    request = await request_of(world.client, card, typed=world.key(), left_out=frozenset({str(card / "z/private")}))
    shutil.rmtree(card / "z")
    await upload_of(world, card, "a/new", "a/newer")
    bridge = started(world, tmp_path)
    assert not await bridge.own_transfers.store(request)
    job = row_of(bridge).job
    assert (job.state, job.files_done, job.files) == ("failed", 3, 5)
    assert [problem.name for problem in job.problems] == [world.key("card/z/1"), world.key("card/z/2")]
    assert await continued(bridge)


async def test_the_job_of_a_killed_dashboard_is_offered_and_can_be_forgotten(world, tmp_path):
    request = await upload_of(world, tmp_path / "card", "1", "2")
    world.hold(StoreFiles)
    storing = asyncio.create_task(started(world, tmp_path).own_transfers.store(request))
    await advance_until(lambda: world.asked(StoreFiles))
    shutil.copytree(tmp_path / "jobs", tmp_path / "killed/jobs")
    storing.cancel()
    await asyncio.wait([storing])
    again = started(world, tmp_path / "killed")
    assert row_of(again).state is TransferState.STOPPED
    again.own_transfers.forget([row_of(again).id])
    again.pump()
    assert not again.transfers and not list((tmp_path / "killed/jobs").iterdir())


async def test_enter_continues_the_job_that_a_new_dashboard_offers(world, tmp_path, monkeypatch):
    first = started(world, tmp_path)
    first.own_transfers.records = JobRecords(tmp_path / (await world.client.status()).cluster)
    await in_flight(world, first, await upload_of(world, tmp_path / "card", "1", "2"), monkeypatch)
    await first.own_transfers.close()
    (tmp_path / "card/3").touch()
    source = LiveSource(SystemClock(), "", dial=lambda: Client.connect(world.control))
    async with dashboard(source=source) as drive:
        drive.app.unfinished_jobs.directory = tmp_path
        drive.app.unfinished_jobs.attach()
        await drive.sees("Continue 1 unfinished transfer?")
        drive.app.ignore_keys_until = 0.0
        await drive.press("enter")
        await drive.sees("(3 files)")


async def test_a_dropped_folder_can_be_undone(world, tmp_path):
    (tmp_path / "card/empty").mkdir(parents=True)
    bridge = started(world, tmp_path)
    await bridge.own_transfers.store(await upload_of(world, tmp_path / "card", "1", "2"))
    await bridge.steps.undo()
    assert not (await world.client.page_keys(world.key(), folders=True)).entries


async def test_the_undo_of_an_upload_counts_and_deletes_only_what_others_have_left_of_it(world, tmp_path):
    request = await upload_of(world, tmp_path / "card", "1", "2", "edited", "deleted", "moved", "purged")
    async with live_dashboard(world) as drive:
        bridge = drive.app.bridge
        await drive.until(lambda: not bridge.keys.loading)
        await bridge.own_transfers.store(request)
        await world.put("card/edited")
        await world.client.remove(world.key("card/deleted"))
        await world.client.move(world.key("card/moved"), world.key("elsewhere"))
        await world.client.remove(world.key("card/purged"), purge=True)
        await drive.press("z")
        await drive.sees("deletes 2 files")
        drive.app.ignore_keys_until = 0.0
        await drive.press("y")
        await drive.sees("Undid the upload")
        assert await world.names() == ["card/edited", "elsewhere"]
        await drive.until(lambda: not any(row.name == request.plan.name for row in bridge.transfers.values()))


async def in_flight(world, bridge, request, monkeypatch):
    return await batch_in_flight(world, bridge.own_transfers.store(request), monkeypatch)


async def batch_in_flight(world, work, monkeypatch):
    """Start `work`, and return its task once the node has stored a batch whose reply never arrives."""
    store_files = world.client.store_files
    stored = asyncio.Event()

    async def without_reply(files):
        await store_files(files)
        stored.set()
        await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        patch.setattr(world.client, "store_files", without_reply)
        task = asyncio.create_task(work)
        await stored.wait()
    return task


async def test_the_count_and_the_undo_of_a_cancelled_upload_include_the_batch_in_flight(world, tmp_path, monkeypatch):
    bridge = started(world, tmp_path)
    task = await in_flight(world, bridge, await upload_of(world, tmp_path / "card", "1", "2"), monkeypatch)
    bridge.own_transfers.cancel(row_of(bridge).id)
    await asyncio.wait([task])
    assert (row_of(bridge).state, row_of(bridge).files_done) == (TransferState.CANCELLED, 2)
    assert [(each.outcome, each.failed) for each in bridge.activity.entries.values()] == [("cancelled", False)]
    await bridge.steps.undo()
    assert await world.names() == []
    assert not bridge.own_transfers.jobs, "an upload that was undone cannot be continued"


@pytest.mark.parametrize("left_by", ["a kill right after the key", "release 0.12.0"])
async def test_a_cancelled_job_is_not_offered_again(world, tmp_path, monkeypatch, left_by):
    bridge = started(world, tmp_path)
    task = await in_flight(world, bridge, await upload_of(world, tmp_path / "card", "1", "2"), monkeypatch)
    ((row, own),) = bridge.own_transfers.jobs.items()
    if left_by == "release 0.12.0":
        own.save(job=replace(own.state, state="cancelled"))
    else:
        bridge.own_transfers.cancel(row)
    shutil.copytree(tmp_path / "jobs", tmp_path / "next/jobs")
    await bridge.own_transfers.close()
    assert task.done() and not started(world, tmp_path / "next").own_transfers.jobs
    assert not list((tmp_path / "next/jobs").iterdir())


async def test_the_count_of_a_paused_sync_includes_the_batch_in_flight(world, tmp_path, monkeypatch):
    request = await upload_of(world, tmp_path / "card", "1", "2")
    sizes = {world.key("card/1"): 1, world.key("card/2"): 1}
    bridge = started(world, tmp_path)
    sync = synchronise(bridge, FolderPair(request.origin, world.key("card/")), SyncRequest("up"), sizes)
    task = await batch_in_flight(world, sync, monkeypatch)
    bridge.own_transfers.toggle_pause(row_of(bridge).id)
    await advance_until(lambda: row_of(bridge).state is TransferState.PAUSED)
    assert row_of(bridge).files_done == 2
    bridge.own_transfers.toggle_pause(row_of(bridge).id)
    await task
    assert (row_of(bridge).files, row_of(bridge).size_bytes) == (2, 2)


@pytest.mark.parametrize("interruption", ["pause", "cancel", "quit", "kill"])
async def test_a_continued_upload_repeats_the_request_and_keeps_the_changes_of_others(
    world, tmp_path, monkeypatch, interruption
):
    card = tmp_path / "card"
    await world.put("card/older", "card/deleted before")
    await world.client.remove(world.key("card/deleted before"))
    bridge = started(world, tmp_path)
    request = await upload_of(world, card, "edited", "renamed", "deleted", "purged", "same")
    task = await in_flight(world, bridge, request, monkeypatch)
    shutil.copytree(tmp_path / "jobs", tmp_path / "killed/jobs")
    if interruption == "pause":
        bridge.own_transfers.toggle_pause(row_of(bridge).id)
        assert bridge.own_transfers.wait_note.startswith("Pausing")
        await advance_until(lambda: row_of(bridge).state is TransferState.PAUSED)
        assert (row_of(bridge).files_done, bridge.own_transfers.wait_note) == (5, "")
    elif interruption == "cancel":
        bridge.own_transfers.cancel(row_of(bridge).id)
        await asyncio.wait([task])
    else:
        await bridge.own_transfers.close()
        bridge = started(world, tmp_path / "killed" if interruption == "kill" else tmp_path)
        assert row_of(bridge).state is TransferState.STOPPED

    await world.put("card/edited", "card/created", "card/came and went", data=b"theirs")
    await world.client.move(world.key("card/renamed"), world.key("card/new name"))
    await world.client.remove([world.key("card/deleted"), world.key("card/came and went")])
    await world.client.remove(world.key("card/purged"), purge=True)
    await upload_of(world, card, "added", "older", "deleted before", "created", "came and went")
    if interruption == "pause":
        bridge.own_transfers.toggle_pause(row_of(bridge).id)
        await task
    else:
        await continued(bridge)

    expected = {name: name.encode() for name in ("added", "older", "deleted before", "same")}
    expected |= {"edited": b"theirs", "created": b"theirs", "new name": b"renamed"}
    assert await contents(world) == expected
    job = row_of(bridge).job
    assert (job.state, job.files_done + job.files_skipped) == ("done", 10)
    assert "skipped: changed in the cluster" in bridge.log.text


async def test_a_continued_upload_does_not_bring_back_a_file_that_was_purged_before_its_turn(world, tmp_path):
    await world.put("card/secret")
    bridge = started(world, tmp_path)
    bridge.keys = index_of((await world.client.stat(world.key("card/secret"))).entry)
    request = await upload_of(world, tmp_path / "card", "secret", "other")
    (tmp_path / "card").rename(tmp_path / "away")
    await bridge.own_transfers.store(request)
    await bridge.own_transfers.close()
    (tmp_path / "away").rename(tmp_path / "card")
    await world.client.remove(world.key("card/secret"), purge=True)
    await continued(started(world, tmp_path))
    assert await world.names() == ["card/other"]


async def test_the_journal_of_an_open_database_does_not_fail_an_upload(world, tmp_path):
    (tmp_path / "card").mkdir()
    with closing(sqlite3.connect(tmp_path / "card/notes.db")) as database:
        database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE note (text)")
        assert await started(world, tmp_path).own_transfers.store(await upload_of(world, tmp_path / "card"))
    assert await world.names() == ["card/notes.db"]


async def contents(world):
    return {name.removeprefix("card/"): await world.client.retrieve(world.key(name)) for name in await world.names()}


async def test_a_continued_upload_keeps_the_choices_of_the_dialog(world, tmp_path, monkeypatch):
    card = tmp_path / "card"
    await world.put("card/taken")
    await upload_of(world, card, "taken", "private", "plain")
    monkeypatch.chdir(tmp_path)
    private = frozenset({str(card / "private")})
    chosen = await request_of(world.client, "card", typed=world.key(), conflict=Conflict.RENAME, left_out=private)
    first = started(world, tmp_path)
    await in_flight(world, first, chosen, monkeypatch)
    await first.own_transfers.close()
    monkeypatch.chdir("/")
    shutil.copy(card / "private", card / "private.bak")
    assert await continued(started(world, tmp_path))
    assert await contents(world) == {"taken": b"x", "taken-2": b"taken", "plain": b"plain"}


async def test_an_upload_that_release_0_12_0_left_continues_with_its_choices_and_is_undone_whole(world, tmp_path):
    """The record is a real one, with marks for what differs between runs."""
    await upload_of(world, tmp_path / "card", "taken", "private", "plain", "added")
    marks = {"HOME": tmp_path, "KEY": world.key()}
    for mark, name, data in (("BEGUN", "taken", b"x"), ("PLAIN", "plain", b"plain"), ("TAKEN", "taken-2", b"taken")):
        marks[mark] = (await world.client.store(world.key(f"card/{name}"), data)).version
    record = Path(__file__).with_name("upload-job-of-0.12.0.txt").read_text()
    (tmp_path / "jobs").mkdir()
    (tmp_path / "jobs/job").write_text(re.sub("@([A-Z]+)@", lambda found: str(marks[found[1]]), record))
    bridge = started(world, tmp_path)
    assert await continued(bridge)
    assert await contents(world) == {"taken": b"x", "taken-2": b"taken", "plain": b"plain", "added": b"added"}
    assert (row_of(bridge).files_done, row_of(bridge).files) == (3, 3)
    await bridge.steps.undo()
    assert await contents(world) == {"taken": b"x"}


async def interrupted(world, download, is_ready=lambda: True):
    """Run `download` until it requests a file on its own, and cancel it then."""
    world.hold(RetrieveFile)
    task = asyncio.create_task(download)
    await advance_until(lambda: world.asked(RetrieveFile) and is_ready())
    task.cancel()
    await asyncio.wait([task])
    world.calm()


@pytest.mark.parametrize("action", ["cancel", "toggle_pause"])
async def test_the_count_of_an_interrupted_download_includes_the_batch_being_written(
    world, tmp_path, monkeypatch, action
):
    await world.put("many/a", "many/b")
    bridge = started(world, tmp_path)
    own = bridge.own_transfers
    to_thread = asyncio.to_thread

    async def interrupting(function, *arguments, **options):
        result = await to_thread(function, *arguments, **options)
        if function is retrieve.write_batch:
            getattr(own, action)(row_of(bridge).id)
            for _ in range(20):  # until the cancellation has reached the innermost task
                await asyncio.sleep(0)
        return result

    monkeypatch.setattr(asyncio, "to_thread", interrupting)
    task = asyncio.create_task(own.retrieve(DownloadRequest(world.key("many/"), 2, f"{tmp_path}/")))
    await advance_until(lambda: own.jobs and row_of(bridge).files_done == 2)
    await own.close()
    assert task.cancelled()


async def test_retrieving_a_half_downloaded_folder_again_continues_and_keeps_local_edits(world, tmp_path):
    await world.put("many/edited", "many/newer", "many/same")
    await world.put("many/z", data=bytes(9 << 20))
    bridge, here = started(world, tmp_path), tmp_path / "many"
    request = DownloadRequest(world.key("many/"), 3 + (9 << 20), f"{tmp_path}/")
    await interrupted(world, bridge.own_transfers.retrieve(request))
    (here / "edited").write_text("mine")
    await world.put("many/newer", data=b"newer")
    await bridge.own_transfers.retrieve(request)
    assert [(here / name).read_text() for name in ("edited", "newer", "same")] == ["mine", "newer", "x"]
    assert ((here / "z").stat().st_size, (tmp_path / "many-2").exists()) == (9 << 20, False)
    assert [problem.name for problem in row_of(bridge).job.problems] == [world.key("many/edited")]


async def test_several_files_are_one_job_that_writes_none_of_them_twice(world, tmp_path):
    await world.put("a")
    requests = [DownloadRequest(world.key(name), 1, f"{tmp_path}/to/", if_exists=IfExists.NUMBER) for name in "ab"]
    first = started(world, tmp_path)
    await first.own_transfers.retrieve_all(requests)
    assert (row_of(first).state, row_of(first).files_done, row_of(first).files) == (TransferState.FAILED, 1, 2)
    await first.own_transfers.close()
    await world.put("b")
    second = started(world, tmp_path)
    ((row, own),) = second.own_transfers.jobs.items()
    await second.own_transfers.retrieve_all(own.work, row)
    assert (row_of(second).state, row_of(second).files_done) == (TransferState.DONE, 2)
    assert sorted(path.name for path in (tmp_path / "to").iterdir()) == ["a", "b"]


async def test_a_continued_download_overwrites_no_file_that_has_changed_since_its_start(world, tmp_path):
    await world.put("many/edited", "many/newer")
    await world.put("many/z", "alone", data=bytes(9 << 20))
    first, here = started(world, tmp_path), tmp_path / "many"
    here.mkdir()
    for path in (here / "z", tmp_path / "alone"):
        path.write_text("old")
    begun_ns = path.stat().st_ctime_ns  # virtual time runs ahead of the file system's
    requests = [
        DownloadRequest(world.key(name), 9 << 20, f"{tmp_path}/", if_exists=IfExists.REPLACE, begun_ns=begun_ns)
        for name in ("many/", "alone")
    ]
    await interrupted(world, first.own_transfers.retrieve_all(requests), (here / "newer").exists)
    await first.own_transfers.close()
    for path in (here / "edited", tmp_path / "alone"):
        path.write_text("mine")
        os.utime(path, (1, 1))
    await world.put("many/newer", data=b"newer")
    second = started(world, tmp_path)
    ((row, own),) = second.own_transfers.jobs.items()
    await second.own_transfers.retrieve_all(own.work, row)
    assert [(here / name).read_text() for name in ("edited", "../alone", "newer")] == ["mine", "mine", "newer"]
    assert (here / "z").stat().st_size == 9 << 20
    assert {one.name for one in row_of(second).job.problems} == {world.key("many/edited"), world.key("alone")}


async def continued(bridge):
    ((row, own),) = bridge.own_transfers.jobs.items()
    return await bridge.own_transfers.store(own.work, name=row)


async def test_an_unreadable_directory_fails_the_job_until_it_is_stored_and_all_is_one_undo_step(world, tmp_path):
    with unlistable(tmp_path / "card/shut"):
        request = await upload_of(world, tmp_path / "card", "1", "2", "shut/3", "shut/4")
        bridge = started(world, tmp_path)
        assert not await bridge.own_transfers.store(request)
        assert not await continued(bridge)
    assert row_of(bridge).text.startswith("1 directory could not be read: ")
    assert text_of(transfer_lines(row_of(bridge), 0.0, ASCII, {}, 500)[-1]).count("card/shut") == 1
    assert "card/ is incomplete: 1 directory could not be read" in describe(*bridge.own_transfers.jobs.values())
    assert (row_of(bridge).files_done, row_of(bridge).job.files_failed) == (2, 0)
    assert await continued(bridge)
    assert len(await world.names()) == row_of(bridge).files_done == 4
    await bridge.steps.undo()
    assert await world.names() == []


async def test_a_continued_upload_keeps_its_counts_and_its_undo_covers_the_earlier_dashboard(world, tmp_path):
    await upload_of(world, tmp_path / "card", "1", "2", "3")
    request = await request_of(world.client, *sorted((tmp_path / "card").iterdir()), typed=world.key("card"))
    (tmp_path / "card/3").unlink()
    first = started(world, tmp_path)
    await first.own_transfers.store(request)
    await first.own_transfers.close()
    second = started(world, tmp_path)
    (tmp_path / "card").rename(tmp_path / "renamed")
    await continued(second)
    assert row_of(second).text.startswith("1 of 3 files were not stored")
    (tmp_path / "renamed").rename(tmp_path / "card")
    (tmp_path / "card/3").write_text("3")
    assert await continued(second)
    await second.steps.undo()
    assert await world.names() == []


async def test_files_whose_outcome_came_too_late_for_the_quit_count_in_the_next_dashboard(world, tmp_path, monkeypatch):
    first = started(world, tmp_path)
    await in_flight(world, first, await upload_of(world, tmp_path / "card", "1", "2"), monkeypatch)
    world.hold(SettleStore)
    await first.own_transfers.close()
    world.calm()
    second = started(world, tmp_path)
    (own,) = second.own_transfers.jobs.values()
    assert describe(own).endswith("stopped at 0 of 2 files or more")
    shutil.rmtree(tmp_path / "card")  # so that the job ends before it compares its files
    await continued(second)
    assert row_of(second).files_done == 2


async def test_a_continued_download_begins_with_its_totals_and_its_progress(world, tmp_path):
    await world.put("many/a", "many/b")
    await world.put("many/z", data=bytes(9 << 20))
    keys = frozenset(world.key(f"many/{name}") for name in "abz")
    request, first = (
        DownloadRequest(world.key("many/"), 2 + (9 << 20), f"{tmp_path}/", keys=keys),
        started(world, tmp_path),
    )
    await interrupted(world, first.own_transfers.retrieve(request), lambda: row_of(first).files_done == 2)
    await first.own_transfers.close()
    second = started(world, tmp_path)
    partly_listed = DownloadRequest(request.key, 1, request.place, keys=frozenset({min(keys)}))
    task = asyncio.create_task(second.own_transfers.retrieve(partly_listed))
    while not second.own_transfers.running:
        await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert (row_of(second).files_done, row_of(second).files, row_of(second).done_bytes) == (2, 3, 2)
    await second.own_transfers.retrieve(request)
    assert (row_of(second).state, row_of(second).files_done, row_of(second).done_bytes) == ("done", 3, 2 + (9 << 20))


def live_dashboard(world):
    return dashboard(source=LiveSource(SystemClock(), "", dial=lambda: Client.connect(world.control)))


@pytest.mark.parametrize("removal", ["undo", "purge"])
async def test_an_undone_or_purged_upload_leaves_the_list_of_this_dashboard_and_the_next(
    world, tmp_path, monkeypatch, removal
):
    def lists_it(drive):
        return any(row.name == world.key("card/") for row in drive.app.bridge.transfers.values())

    async with live_dashboard(world) as watching:
        bridge = started(world, tmp_path)
        task = await in_flight(world, bridge, await upload_of(world, tmp_path / "card", "1", "2"), monkeypatch)
        bridge.own_transfers.cancel(row_of(bridge).id)
        await asyncio.wait([task])
        await watching.until(
            lambda: lists_it(watching) and all(t.ended for t in watching.app.bridge.transfers.values())
        )
        if removal == "undo":
            await bridge.steps.undo()
        else:
            await world.client.remove([world.key("card/1"), world.key("card/2")], purge=True)
        await watching.until(lambda: not lists_it(watching))
    async with live_dashboard(world) as later:
        await later.pass_time(1.0)
        assert not lists_it(later)


async def test_a_download_that_needs_a_majority_names_the_choice_that_does_not(world, tmp_path):
    await world.put("a", data=b"new")
    (tmp_path / "a").write_text("old")
    bridge = started(world, tmp_path)
    request = DownloadRequest(world.key("a"), 3, f"{tmp_path}/", if_exists=IfExists.REPLACE)
    with world.without_leader():
        assert not await bridge.own_transfers.retrieve(request)
        assert 'retrieve again (r) with "number"' in row_of(bridge).text
        await bridge.own_transfers.retrieve(replace(request, if_exists=IfExists.NUMBER))
    assert [(tmp_path / name).read_text() for name in ("a", "a-2")] == ["old", "new"]


@pytest.mark.parametrize(
    ("ending", "account"),
    [
        ({"state": "failed", "error": "the connection was lost"}, "at least 2 of 5"),
        ({"state": "stopped"}, "at least 2 of 5"),
        ({"state": "cancelled", "direction": "retrieve"}, "2 of 5, 3 not reached"),
    ],
)
def test_files_are_called_not_reached_only_if_that_is_known(ending, account):
    job = replace(Job("1", "store", "d/", files=5, files_done=2), **ending)
    (row,) = transfers_of(JobReported("n1", job)).values()
    assert f"files       {account}" in map(text_of, transfer_lines(row, 0.0, ASCII, {}, 80))


@pytest.mark.parametrize(
    ("source", "width", "shown"),
    [("S3 at 127.0.0.1:21206", 24, "^ S3 via n1"), ("local programs", 18, "^ local programs")],
)
def test_a_narrow_row_omits_the_address_or_node_of_a_source_instead_of_cutting_it(source, width, shown):
    (row,) = transfers_of(JobReported("n1", Job("1", "store", source, node="1"))).values()
    cells = transfer_cells(replace(row, is_source=True), 0.0, ASCII, name_width=width, names={"1": "n1"})
    assert text_of(cells["name"]) == shown


def test_a_job_that_release_0_11_called_cancelled_is_kept_because_quitting_did_so_too(tmp_path):
    job = {"id": "1", "direction": "retrieve", "name": "a", "state": "cancelled"}
    with closing(JobRecord(tmp_path / "1")) as record:
        record.write(job=job, downloads=[DownloadRequest("a", 1, "~/")])
    with closing(JobRecord(tmp_path / "1")) as record:
        assert record.read().job.name == "a"


async def test_an_upload_that_failed_before_its_count_continues_with_its_choices(world, tmp_path):
    await upload_of(world, tmp_path / "card", "1", "2")
    await world.put("card/1", data=b"stored")
    choices = UploadRequest(PlannedUpload((str(tmp_path / "card"),), world.key(), conflict=Conflict.RENAME), "")
    pending = PendingUpload("card/", asyncio.sleep(0, "too few nodes respond"), choices)
    first = started(world, tmp_path).own_transfers
    assert await wait_for_scan(first, pending, first.new_id(), lambda request: request) is None
    await first.close()
    second = started(world, tmp_path)
    assert await continued(second)
    assert (row_of(second).state, row_of(second).files_done) == ("done", 2)
    assert await world.client.retrieve(world.key("card/1")) == b"stored"
    assert len((await world.client.page_keys(world.key("card/"))).entries) == 3
