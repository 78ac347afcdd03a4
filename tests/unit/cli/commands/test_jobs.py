"""Each command that transfers files is one job, which a watcher of the node sees with its totals and its outcome."""

import asyncio
import os
from contextlib import aclosing

import pytest
import pytest_asyncio

from dfs_core.cli.commands.sync import SyncReport
from dfs_core.client import Client, TransferReported
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.encoding.control_messages import StoreFiles
from dfs_core.encoding.job_messages import JobReported
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.sync.watch import sync_continuously
from tests.support.damaged_files import unlistable
from tests.support.virtual_time import advance, advance_until


class Seen:
    """The latest report of each job and each transfer."""

    def __init__(self):
        self.jobs, self.transfers = {}, {}

    async def watch(self, client, **options):
        async with aclosing(client.watch(0.5, **options)) as events:
            async for event in events:
                if isinstance(event, JobReported):
                    self.jobs[event.job.id] = event.job
                elif isinstance(event, TransferReported):
                    self.transfers[event.transfer.id] = event.transfer

    def of(self, name):
        return [job for job in self.jobs.values() if job.name == name]


@pytest_asyncio.fixture(loop_scope="module")
async def seen(world):
    found = Seen()
    watching = asyncio.create_task(found.watch(world.client, jobs=True))
    await advance(0.1)
    found.jobs.clear()
    yield found
    watching.cancel()


@pytest.fixture
def photos(tmp_path):
    (tmp_path / "photos").mkdir()
    for name in "abc":
        (tmp_path / "photos" / name).write_bytes(name.encode() * 5000)
    return tmp_path / "photos"


async def test_a_command_is_one_job_that_accounts_for_every_file(at, seen, photos, tmp_path):
    async def job_of(*words):
        seen.jobs.clear(), seen.transfers.clear()
        await at(*map(str, words))
        await advance(0.1)
        (job,) = seen.jobs.values()
        assert {transfer.job for transfer in seen.transfers.values()} <= {job.id}
        return job.name, job.state, job.files, job.files_done, job.files_unchanged, job.files_failed, job.size

    assert await job_of("put", "-r", photos) == ("photos/", "done", 3, 3, 0, 0, 15_000)
    assert await job_of("put", "-r", photos) == ("photos/", "done", 3, 3, 3, 0, 15_000)
    (photos / "a").write_bytes(b"other")
    assert (await job_of("get", "-r", "photos", "-o", photos))[:6] == ("photos/", "failed", 3, 2, 2, 1)
    assert [problem.name for problem in seen.of("photos/")[0].problems] == ["photos/a"]
    both = ("photos/a, photos/b", "done", 2, 2, 0, 0, 10_000)
    assert await job_of("get", "photos/a", "photos/b", f"{tmp_path}/") == both
    assert await job_of("sync", photos, "photos") == ("photos/", "done", 1, 1, 0, 0, 5)


async def test_an_unreadable_directory_fails_the_job_but_is_not_counted_as_a_file(at, seen, photos):
    (photos / "shut").mkdir()
    with unlistable(photos / "shut"):
        result = await at("put", "-r", str(photos))
    await advance(0.1)
    (job,) = seen.jobs.values()
    assert (result.code, job.state, job.files, job.files_failed) == (5, "failed", 3, 0)
    assert result.out.endswith("of new copies; 1 directory could not be read\n")


async def test_a_mistaken_command_leaves_no_job(at, world, photos, tmp_path):
    await at("put", "-r", str(photos), "--key", "mistaken")
    for key in ("mistaken/x", "mistaken"):
        assert (await at("get", key, "-o", f"{tmp_path}/")).code
    later = Seen()
    watching = asyncio.create_task(later.watch(world.client, jobs=True))
    await advance(1)
    watching.cancel()
    assert not later.of("mistaken") + later.of("mistaken/x")


async def test_a_running_upload_has_its_totals(at, world, seen, photos):
    held = world.hold(StoreFiles)
    storing = asyncio.create_task(at("put", "-r", str(photos)))
    await advance_until(lambda: any(job.files > 0 for job in seen.jobs.values()))
    (job,) = seen.jobs.values()
    assert (job.state, job.files, job.size, job.files_done, job.source) == ("active", 3, 15_000, 0, "command line")
    assert job.is_command
    held.set()
    await storing


async def test_each_pass_of_a_synced_folder_is_a_job_with_its_background_transfers(world, seen, photos):
    (photos / "film").write_bytes(bytes(17 << 20))
    for path in photos.iterdir():
        os.utime(path, (1, 1))
    client, options = await world.client_of(world.node), SyncOptions(sync_policy(Direction.UP))
    sync = Synchroniser(client, photos, "photos", options, SyncReport("photos", options, as_json=False, watch=True))
    syncing = asyncio.create_task(sync_continuously(sync, lambda: None))
    await advance_until(lambda: any(job.state == "done" for job in seen.jobs.values()))
    (job,) = seen.jobs.values()
    assert (job.source, job.files, job.files_done, job.size) == ("synced folder", 4, 4, 15_000 + (17 << 20))
    assert all(transfer.job for transfer in seen.transfers.values())
    syncing.cancel()
    await asyncio.wait([syncing])


async def test_a_job_whose_client_has_gone_is_stopped_also_for_later_watchers(world, seen):
    job = RunningJob("store", "left \udcff")
    async with Client.connect(world.control) as client:
        client.jobs.add(job, "command line")
        await advance(0.1)
    later, plain = Seen(), Seen()
    tasks = [asyncio.create_task(later.watch(world.client, jobs=True)), asyncio.create_task(plain.watch(world.client))]
    await advance(1)
    assert seen.jobs[job.id].state == later.jobs[job.id].state == "stopped"
    assert not plain.jobs
    for task in tasks:
        task.cancel()


async def test_a_request_without_a_job_names_its_source(world, seen):
    async with Client.connect(world.control) as client:
        await client.store("a", b"a")
        client.jobs.introduce("mount")
        await advance(0.1)
        await client.store("b", b"b")
    await advance(0.1)
    assert [(one.source, one.job) for one in seen.transfers.values()] == [("local programs", ""), ("mount", "")]


async def test_the_first_request_belongs_to_the_job_and_a_closed_pipe_is_no_failure(world, seen):
    async def stream():
        yield b"a"

    job = RunningJob("store", "piped")
    async with Client.connect(world.control) as client:
        with pytest.raises(BrokenPipeError):
            async with client.jobs.running(job, "command line"):
                await client.store_stream(stream(), "piped")
                raise BrokenPipeError
    await advance(0.1)
    assert [one.job for one in seen.transfers.values()] == [job.id]
    assert seen.jobs[job.id].state == "cancelled"
