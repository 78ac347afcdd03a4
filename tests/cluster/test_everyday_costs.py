"""The cost of an everyday job does not grow with what is stored.

The same jobs run in two clusters, of which one stores ten times as much of everything. The work that each function does
for a job is compared, so that a scan cannot hide in a job's other work. To cover another job, add it to `JOBS`.

The cost of a job with a history grows no faster than that history, or than the depth of its folders. Each job of
`HISTORY_JOBS` runs on each shape of `history_shapes.py`, at two lengths.

The clusters have 500 and 5,000 files. The test names every function whose SQLite steps or pages have grown, and any
growth of the bytes read from chunks (`tests/support/work_meter.py`). Only a sync's walk and the scan of the chunk list
for a restore point may grow.
"""

import asyncio
import re
import time
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from datetime import UTC, datetime
from functools import partial
from random import Random
from types import SimpleNamespace
from unittest.mock import patch
from urllib.parse import quote

import aiohttp
import pytest
from multidict import CIMultiDict

from dfs_core.catalog import deletion_costs, size_index, trash
from dfs_core.client.connections import connection
from dfs_core.client.connections.paged_listing import pages_before
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.encoding.delta_messages import FindBases
from dfs_core.gateway.s3 import key_mapping
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.limits import CHUNK_BYTES_DEFAULT
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.history import version_retention
from dfs_core.replication.workers import expiry_search
from tests.support import history_shapes
from tests.support.drive import Visitor, serving
from tests.support.history_shapes import SHAPES, Folder
from tests.support.rights_model import signed
from tests.support.virtual_time import advance, advance_until
from tests.support.work_meter import CHUNK_BYTES, LINES, PAGES, STEPS, Item, WorkMeter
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
    async def serving(cls, world):
        home = cls(world)
        home.key = await world.client.create_access("home", all_buckets=True, admin=True)
        home.s3 = S3Gateway(world.client, [])
        async with aiohttp.ClientSession() as http, serving(world.client) as url:
            home.drive = Visitor(http, url, home.key)
            yield home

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
            await world.join("full")
            vault = await world.join("vault")
            home = await stack.enter_async_context(cls.serving(world))
            home.vault = vault
            world.resume("collect", "expire", "resync", "rebalance")
            await home.fill(files)
            yield home

    async def fill(self, files):
        """Store `files` keys: chunked, small, equal, renamed, deleted and synced files, and entries of folders."""
        await self.make_versioned_bucket("box")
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

    async def make_versioned_bucket(self, name):
        await self.ask_s3("PUT", f"/{name}")
        enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        await self.ask_s3("PUT", f"/{name}?versioning", enabled)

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
        response = await self.s3.handle(request)
        assert response.status in (200, 204), target
        return response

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


# -- Long histories, many renames and deep folders

SHORT, LONG = 2, 20  # steps of a shape
PAGE = 4
# These work on each part of a key. A deeper tree has more keys and longer ones.
PER_PART_OF_KEY = {"VersionQueries.currents", *vars(key_mapping)}
TRACED = (
    "dfs_core.catalog",
    "dfs_core.cli.commands",
    "dfs_core.client.operations",
    "dfs_core.gateway",
    "dfs_core.model.history",
    "dfs_core.model.s3",
    "dfs_core.replication.files",
    "dfs_core.replication.workers.expiry",
)


class Case:
    """One shape in three folders, since each way of deleting a history uses it up. `box` is a versioned bucket."""

    def __init__(self, home, shape):
        self.home, self.client, self.shape, self.run = home, home.client, shape, home.run
        self.box = shape.__name__.replace("_", "-")
        self.folders = [Folder(self.client, f"{top}/in") for top in (self.box, f"freed/{self.box}", f"old/{self.box}")]
        self.folder = self.folders[0].path
        self.file, self.first = f"{self.folder}/file", f"{self.folder}/first"
        self.oldest, self.start = 0, ""  # the first version of the file, and a time at which it was current

    async def begin(self):
        await self.home.make_versioned_bucket(self.box)
        for folder in self.folders:
            await folder.store("first")
        self.oldest = (await self.client.stat(self.first)).entry.version

    async def read_pages(self, fetch, *arguments, **options):
        assert [page async for page in pages_before(partial(fetch, *arguments, limit=PAGE, **options))]

    async def s3_page(self, bucket, markers=""):
        """Return the key and the id of each version and delete marker on a page, and the markers of the next one."""
        text = (await self.home.ask_s3("GET", f"/{bucket}?versions&max-keys={PAGE}{markers}")).body.decode()
        last = re.search("<NextKeyMarker>([^<]*)</NextKeyMarker><NextVersionIdMarker>([^<]*)<", text)
        markers = f"&key-marker={quote(last[1], safe='')}&version-id-marker={last[2]}" if last else ""
        return re.findall("<Key>([^<]*)</Key><VersionId>([^<]*)<", text), markers

    async def list_s3_versions(self):
        _, markers = await self.s3_page(self.box)
        while markers:
            _, markers = await self.s3_page(self.box, markers)

    async def delete_s3_versions(self, bucket):
        versions, _ = await self.s3_page(bucket)
        assert versions
        for key, version in versions:
            await self.home.ask_s3("DELETE", f"/{bucket}/{quote(key)}?versionId={version}")

    async def drive(self, method, path, query="", **more):
        await self.home.ask_drive(method, path, query=query, **more)

    async def remove_and_undelete(self):
        await self.drive("DELETE", self.file)
        await self.drive("GET", f"{self.folder}/", "trash")
        await self.drive("POST", f"{self.folder}/", "undelete")

    async def change_copies(self):
        await self.client.set_copies(self.folder, 1)
        await advance_until(lambda: not self.home.world.node.full.catalog.is_recounting())


HISTORY_JOBS = {
    "history": lambda case: case.run("history", case.file),
    "history of the old name": lambda case: case.run("history", case.first),
    "history in pages": lambda case: case.read_pages(
        case.client.page_history, case.file, follow=True, latest_keys=True
    ),
    "versions in pages": lambda case: case.read_pages(case.client.page_history, case.first, latest_keys=True),
    "deleted files in pages": lambda case: case.read_pages(case.client.page_deleted, case.box, by_subfolder=True),
    "ls -r --at": lambda case: case.run("ls", "-r", f"{case.folder}/", "--at", case.start),
    "ls --deleted": lambda case: case.run("ls", "--deleted", f"{case.folder}/"),
    "du": lambda case: case.run("du", "-d", 2 * LONG, case.folder),
    "diff": lambda case: case.run("diff", case.folder, "--from", case.start),
    "S3: list versions": Case.list_s3_versions,
    "drive: versions": lambda case: case.drive("GET", case.file, "versions"),
    "drive: save": lambda case: case.drive("PUT", case.file, body=b"saved"),
    "drive: delete and undelete": Case.remove_and_undelete,
    "restore of the oldest version": lambda case: case.client.restore(case.first, case.oldest),
    "cp -r": lambda case: case.run("cp", "-r", case.folder, f"{case.box}/copy"),
    "a number of copies": Case.change_copies,
    "mv -r": lambda case: case.run("mv", "-r", case.folder, f"{case.box}/moved"),
    "restore -r --at": lambda case: case.run("restore", "-r", case.box, "--at", case.start, "--delete"),
    "rm -r": lambda case: case.run("rm", "-r", case.folder),
    "restore -r": lambda case: case.run("restore", "-r", case.box),
    "mv of a bucket": lambda case: case.run("mv", "-r", case.box, f"{case.box}2"),
    "S3: delete versions": lambda case: case.delete_s3_versions(f"{case.box}2"),
    "rm -r --purge": lambda case: case.run("rm", "-r", "--purge", "--yes", f"{case.box}2"),
}


async def expire(home):
    while await home.world.node.full.expiry.step():
        pass


async def expire_by_age(home):
    for setting, value in (("history_ms", 0), ("removed_ms", 1000)):
        await home.client.change_setting(setting, value)
    await expire(home)


async def thin(home):
    with patch.multiple(version_retention, THINNED_ABOVE=1, RECENT_VERSIONS_MAX=1):
        await advance(60)  # or each version would count as far from the next one
        await home.client.change_setting("history_versions", 1)
        await expire(home)


# These run once, for all shapes.
UPKEEP_JOBS = {
    "the search for expired versions": expire,
    "free": lambda home: home.run("free", "removed", "versions", "--folder", "freed", "--yes"),
    "thinning": thin,
    "expiry": expire_by_age,
}


async def measure_histories(meter, folder, length):
    """Return the work of each job on each shape with `length` steps."""
    costs = {}
    async with World.running(folder) as world, Household.serving(world) as home:
        full = world.node.full
        await advance_until(full.catalog.level, lambda level: level == FEATURE_LEVEL)
        cases = [Case(home, shape) for shape in SHAPES]
        for case in cases:
            await case.begin()
        await advance(2)
        for case in cases:
            case.start = datetime.fromtimestamp(time.time(), UTC).isoformat()
        await advance(2)
        await asyncio.gather(*(case.shape(folder, length) for case in cases for folder in case.folders))
        for case in cases:
            for name, job in HISTORY_JOBS.items():
                with meter.counting() as costs[f"{name}, {case.shape.__name__}"]:
                    await job(case)
        for name, job in UPKEEP_JOBS.items():
            with meter.counting() as costs[name]:
                await job(home)
    return costs


def superlinear(job, short, long):
    """Yield a line for each function whose work has grown faster than the history.

    Some work begins only at a certain length, such as a second page. So a function may add as much as the whole job
    took with the short history.
    """
    for unit in (STEPS, LINES):  # pages depend on where the rows happen to lie
        allowance = sum(amount for item, amount in short.items() if item.unit == unit)
        for item, amount in sorted(long.items()):
            growth = LINEAR_GROWTH_MAX ** (2 if item.function in PER_PART_OF_KEY else 1)
            if item.unit == unit and amount > growth * short[item] + allowance:
                yield f"{job}: {unit} {item.function}: {short[item]:,} -> {amount:,}"


@pytest.mark.timeout(600)
async def test_ten_times_the_versions_renames_or_depth_cost_at_most_fifteen_times_as_much(tmp_path, monkeypatch):
    monkeypatch.setattr(size_index, "BATCH_MIN", 0)
    # What the product keeps for long histories must count at both lengths.
    monkeypatch.setattr("dfs_core.catalog.moves.LONG_WALK", 1)
    monkeypatch.setattr("dfs_core.catalog.move_shortcuts.LONG_WALK", 1)
    monkeypatch.setattr("dfs_core.catalog.query.histories.LONG_HISTORY", 1)
    with WorkMeter.installed() as meter, meter.tracing(TRACED):
        short = await measure_histories(meter, tmp_path / "short", SHORT)
        long = await measure_histories(meter, tmp_path / "long", LONG)
    faults = [line for job in long for line in superlinear(job, short[job], long[job])]
    assert not faults, "\n".join(faults)


# -- Jobs that delete a whole history in many steps. No step may read the rest of it again.

FEW, MANY = 6, 60  # steps of a shape


async def delete_s3_versions_oldest_first(home, folder, shape, length, counting):
    await home.make_versioned_bucket("box")
    await folder.store("first")
    await shape(folder, length)
    catalog = home.world.node.full.catalog
    rows = sorted((row.number, each.key) for each in catalog.stretches(f"{folder.path}/file") for row in each.rows)
    with counting:
        for number, key in rows:
            await home.ask_s3("DELETE", f"/{quote(key)}?versionId={number}")
    assert not catalog.names_with_history(f"{folder.path}/", "", 1)


async def thin_in_many_entries(home, folder, shape, length, counting):
    await folder.store("first")
    await shape(folder, length)
    with counting:
        await thin(home)
        await expire_by_age(home)
    assert len(home.world.node.full.catalog.file_history(f"{folder.path}/file", 10)) < 5


@pytest.mark.parametrize(
    ("job", "shape"),
    [
        (delete_s3_versions_oldest_first, history_shapes.chain),
        (thin_in_many_entries, history_shapes.versions),
        (thin_in_many_entries, history_shapes.back_and_forth),
    ],
)
async def test_deleting_ten_times_the_history_costs_at_most_fifteen_times_as_much(tmp_path, monkeypatch, job, shape):
    monkeypatch.setattr(size_index, "BATCH_MIN", 0)
    for module in (deletion_costs, expiry_search):
        monkeypatch.setattr(module, "ENTRY_COST_MAX", 2)
    costs = {}

    @contextmanager
    def counting(length):
        with meter.counting() as costs[length]:
            yield

    with WorkMeter.installed() as meter, meter.tracing(TRACED):
        for length in (FEW, MANY):
            async with World.running(tmp_path / str(length)) as world, Household.serving(world) as home:
                await advance_until(world.node.full.catalog.level, lambda level: level == FEATURE_LEVEL)
                await job(home, Folder(world.client, "box/in"), shape, length, counting(length))
    faults = [*superlinear(job.__name__, costs[FEW], costs[MANY])]
    assert not faults, "\n".join(faults)
