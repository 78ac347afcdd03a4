"""The cost of an everyday job does not grow with what is stored.

The same jobs run in two clusters, of which one stores ten times as much of everything. The work that each function does
for a job is compared, so that a scan cannot hide in a job's other work. To cover another job, add it to `JOBS`.
"""

from contextlib import AsyncExitStack, asynccontextmanager
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

import aiohttp
import pytest
from multidict import CIMultiDict

from dfs_core.catalog import size_index, trash
from dfs_core.client.connections import connection
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.encoding.delta_messages import FindBases
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.limits import CHUNK_BYTES_DEFAULT
from tests.support.drive import Visitor, serving
from tests.support.rights_model import signed
from tests.support.virtual_time import advance, advance_until
from tests.support.work_meter import CHUNK_BYTES, PAGES, STEPS, Item, WorkMeter
from tests.unit.gateway.conftest import Content
from tests.world import World

SMALL, LARGE = 500, 5000  # files
GROWTH_MAX = 2  # a tree gets deeper, and a periodic task may run once more
NOISE = {STEPS: 1000, PAGES: 100, CHUNK_BYTES: 20_000}  # each is far less than one pass over the larger cluster
AFTERMATH_S = 5  # for the audit and the reports that follow a change
EQUAL = b"the same content in many files " * 150

# The two exceptions, by the functions that do them. They may grow, but no faster than what is stored.
CHUNK_LIST_SCAN = {"chunks_between", "RestorePointIndex.pages", "RestorePointIndex.found_in"}
SYNC_WALK = {"ListingQueries.list"}
LINEAR_GROWTH_MAX = 15


class Household:
    """Two full nodes and a vault, with chunks on disk, a drive and an S3 gateway. Only the jobs use `box/work/`."""

    def __init__(self, world):
        self.world, self.client, self.random = world, world.client, Random(1)

    @classmethod
    @asynccontextmanager
    async def running(cls, folder, files):
        async with AsyncExitStack() as stack:
            world = await stack.enter_async_context(World.running(folder))
            world.on_disk |= {"n1", "n2", "n3"}
            async with world.stopped():
                pass
            # A snapshot references each chunk of its base, and a test's tiny chunks would multiply their number.
            await world.client.change_setting("chunk_bytes", CHUNK_BYTES_DEFAULT)
            home = cls(world)
            await world.join("full")
            home.vault = await world.join("vault")
            home.key = await world.client.create_access("home", all_buckets=True, admin=True)
            home.s3 = S3Gateway(world.client, [])
            http = await stack.enter_async_context(aiohttp.ClientSession())
            home.drive = Visitor(http, await stack.enter_async_context(serving(world.client)), home.key)
            world.resume("collect", "expire", "resync", "rebalance")
            await home.fill(files)
            yield home

    async def fill(self, files):
        """Store `files` keys: chunked, small, equal, renamed, deleted and synced files, and entries of folders."""
        await self.ask_s3("PUT", "/box")
        await self.ask_s3(
            "PUT", "/box?versioning", b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        )
        fifth, content = files // 5, self.random.randbytes
        await self.store({f"box/photos/{n // 20}/{n}": content(4500) for n in range(2 * fifth)})
        await self.store({f"box/copies/{n}": EQUAL for n in range(fifth)})
        await self.store({f"box/old/{n}": content(700) for n in range(fifth)})
        await self.store({folder_key(f"box/albums/{n}"): b"" for n in range(fifth)})
        await self.run("mv", "-r", "box/copies", "box/renamed")
        await self.client.remove("box/old/", prefix=True)
        self.synced, self.small_synced = self.world.place / "synced", self.world.place / "small"
        for folder, count in ((self.synced, fifth), (self.small_synced, 10)):
            folder.mkdir()
            for number in range(count):
                (folder / str(number)).write_bytes(content(700))
            await self.run("sync", folder, f"box/{folder.name}")
        await self.store({f"box/work/{n}": content(4500) for n in range(10)})
        for _ in range(2):  # the first has a base of its own
            await self.client.take_snapshot()
        await self.await_restore_point()
        await advance(30)

    async def store(self, contents):
        files = [SmallFile(key, new_upload_id(), 0, 0o644, data) for key, data in contents.items()]
        for start in range(0, len(files), 500):
            stored = await self.client.store_files(files[start : start + 500])
            assert not [each for each in stored if isinstance(each, Exception)]

    async def run(self, *arguments):
        code, output = await self.world.run(*map(str, arguments))
        assert code == 0, output
        return output

    async def put(self, key, data):
        (path := self.world.place / "upload").write_bytes(data)
        await self.run("put", path, "--key", key)

    async def put_as_if_remote(self, key, data):
        """Store a file as a client on another machine does, which first asks for a version with that content."""
        with patch.object(connection, "PLAIN_ROLES", ()):
            await self.put(key, data)
        assert self.world.asked(FindBases)

    async def sync_one_edit(self, folder):
        (folder / "0").write_bytes(self.random.randbytes(800))
        await self.run("sync", folder, f"box/{folder.name}")
        assert await self.client.retrieve(f"box/{folder.name}/0") == (folder / "0").read_bytes()

    async def ask_s3(self, method, target, body=b""):
        login = self.key.access_key_id, self.key.secret_access_key
        headers = CIMultiDict(signed(method, target, body, {"host": "localhost"}, *login))
        request = SimpleNamespace(method=method, path=target, raw_path=target, headers=headers, content=Content(body))
        request.remote, request.secure, request.protocol = "127.0.0.1", False, None
        assert (await self.s3.handle(request)).status in (200, 204), target

    async def ask_drive(self, *request, **more):
        assert await self.drive.status(*request, **more) in (200, 201, 204, 207)

    async def await_restore_point(self):
        """Wait until the vault has a restore point with all changes."""
        backup, vault = self.world.node.full.recovery.sharing.backup, self.vault.node_id
        await advance(2)
        await advance_until(
            lambda: backup.latest,
            lambda latest: not latest.newer and latest.complete_on.get(vault) == latest.current,
            within_s=300,
            pause_s=1,
        )

    async def save_and_await_snapshot(self):
        await self.put("box/work/letter", self.random.randbytes(5000))
        self.world.resume("snapshot")
        await self.await_restore_point()
        self.world.pause("snapshot")


JOBS = {
    "a small save and its snapshot": Household.save_and_await_snapshot,
    "idle": lambda home: advance(65),
    "get": lambda home: home.run("get", "box/work/0", "-o", home.world.place / "got"),
    "stat": lambda home: home.run("stat", "box/work/0"),
    "ls of a folder": lambda home: home.run("ls", "-l", "box/work/"),
    "a new version": lambda home: home.put("box/work/0", home.random.randbytes(5000)),
    "history": lambda home: home.run("history", "box/work/0"),
    "a put of equal content": lambda home: home.put("box/work/equal", EQUAL),
    "a remote put of equal content": lambda home: home.put_as_if_remote("box/work/remote", EQUAL),
    "cp": lambda home: home.run("cp", "box/work/1", "box/work/copy"),
    "mv": lambda home: home.run("mv", "box/work/2", "box/work/moved"),
    "mkdir": lambda home: home.run("mkdir", "box/work/new"),
    "rm": lambda home: home.run("rm", "box/work/3", "box/work/4", "box/work/5"),
    "ls --deleted of a folder": lambda home: home.run("ls", "--deleted", "box/work/"),
    "a page of many deleted files": lambda home: home.client.page_deleted("box/old/", limit=10),
    "the newest files": lambda home: home.client.page_newest(limit=10, current=True),
    "undelete": lambda home: home.run("restore", "box/work/3"),
    "undelete of a folder": lambda home: home.run("restore", "-r", "box/work"),
    "status": lambda home: home.run("status"),
    "health": lambda home: home.run("health"),
    "listing the snapshots": lambda home: home.client.snapshots(),
    "sync of one edit in a small folder": lambda home: home.sync_one_edit(home.small_synced),
    "sync of one edit in a large folder": lambda home: home.sync_one_edit(home.synced),
    "drive: save": lambda home: home.ask_drive("PUT", "box/work/saved", home.random.randbytes(5000)),
    "drive: open": lambda home: home.ask_drive("GET", "box/work/saved"),
    "drive: list a folder": lambda home: home.ask_drive("PROPFIND", "box/work/", depth="1"),
    "drive: delete": lambda home: home.ask_drive("DELETE", "box/work/saved"),
    "S3: put": lambda home: home.ask_s3("PUT", "/box/work/object", home.random.randbytes(5000)),
    "S3: head": lambda home: home.ask_s3("HEAD", "/box/work/object"),
    "S3: a page of objects": lambda home: home.ask_s3("GET", "/box?list-type=2&max-keys=10&prefix=photos"),
    "S3: a page of versions": lambda home: home.ask_s3("GET", "/box?versions&max-keys=10&prefix=photos"),
    "S3: delete": lambda home: home.ask_s3("DELETE", "/box/work/object"),
}
EXCEPTIONS = {"a small save and its snapshot": CHUNK_LIST_SCAN, "sync of one edit in a large folder": SYNC_WALK}


async def measure(folder, files):
    """Return the work of each job beside `files` files, and the result of `catalogs_read_for_list`."""
    costs = {}
    with WorkMeter.installed() as meter:
        async with Household.running(folder, files) as home:
            for name, job in JOBS.items():
                with meter.counting() as costs[name]:
                    await job(home)
                    await advance(AFTERMATH_S)
            return costs, await catalogs_read_for_list(home, meter)


async def catalogs_read_for_list(home, meter):
    """Return how many times the catalog's size `recovery files` reads to list snapshots that share a base."""
    kept = await home.client.snapshots()
    assert len(kept.snapshots) > 2
    sheet = home.world.place / "sheet"
    sheet.write_text(home.world.founded.recovery_sheet)
    with meter.counting() as work:
        await home.run("recovery", "files", sheet, "--from", home.vault.ready_line["listen"])
    return work[Item(CHUNK_BYTES)] / kept.snapshots[-1].size


def excessive(job, small, large):
    """Yield a line for each kind of work that has grown more than it may."""
    for item, amount in sorted(large.items()):
        growth = LINEAR_GROWTH_MAX if item.function in EXCEPTIONS.get(job, ()) else GROWTH_MAX
        if amount > growth * small[item] + NOISE[item.unit]:
            yield f"{job}: {item.unit} {item.function}: {small[item]:,} -> {amount:,}"


@pytest.mark.timeout(600)
async def test_everyday_jobs_cost_the_same_beside_ten_times_as_many_files(tmp_path, monkeypatch):
    monkeypatch.setattr(trash, "SORTED_ROWS_MIN", 50)  # so that the deleted folder counts as large at both sizes
    monkeypatch.setattr(size_index, "BATCH_MIN", 0)  # else one job would pay for the versions of many others
    small, _ = await measure(tmp_path / "small", SMALL)
    large, catalogs = await measure(tmp_path / "large", LARGE)
    faults = [line for job in JOBS for line in excessive(job, small[job], large[job])]
    if not 0.5 < catalogs < 1.5:
        faults.append(f"recovery files: the catalog was read {catalogs:.1f} times")
    assert not faults, "\n".join(faults)
    for job, functions in EXCEPTIONS.items():  # this also shows that the meter sees growth
        for item in (Item(STEPS, function) for function in functions):
            assert large[job][item] > GROWTH_MAX * small[job][item], f"{item.function} needs no exception"
