"""Every way to create, copy, move, restore and remove a file, against every rule about files.

Each way changes the file `box/d/a`, which is private, has the mode 0600 and is locked. Its bucket is public, versioned,
has a default retention and an expiry rule, and wants two copies. The bucket `src` has other settings and one copy.
"""

import asyncio
import os
import re
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.client import FileVersion, MemberChange
from dfs_core.client.api import download_calls, upload_calls
from dfs_core.client.transfers import batch
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.encoding.message_base import ClientRequest
from dfs_core.encoding.messages import ALL_MESSAGES
from dfs_core.errors import DfsError, NotEnoughCopies
from dfs_core.filesystem import DfsFileSystem
from dfs_core.gateway.s3 import buckets, public_access
from dfs_core.gateway.s3.settings_summary import summarize_settings
from dfs_core.limits import MIB
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.events import KeysListed
from dfs_tui.cluster.source import SystemClock
from dfs_tui.files.state import KeyIndex, PastListing
from tests.support.drive import visiting
from tests.unit.cli.moments import now
from tests.unit.gateway.conftest import policy
from tests.unit.gateway.s3.test_stale_reads import VERSIONED, gateway
from tests.unit.server.files.test_version_admission import RULE
from tests.unit.tui.cluster.test_live_source import source_of
from tests.unit.tui.cluster.watched import hearing
from tests.world import World

EXPIRY = (
    "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>{}</Days></Expiration></Rule>"
    "</LifecycleConfiguration>"
)
# These name a key or need the permission to store, but neither add nor delete a readable version of a file.
CHANGE_NO_VERSION = {
    *("SettleStore", "FindBases", "SignVersions", "MendFile", "LockKeyVersion", "GiveUpVersions", "DeleteAccess"),
    *("PrepareFolderCopy", "AnnounceFolderMove", "EndFolderMove", "ExpectBackup", "RemoveExpectedBackup"),
    "CheckQuota",
    *("SharePath", "ListLinks", "EndLink", "ListPausedLinks", "PauseLinks"),
    "ReportFolder",
}


@dataclass
class Case:
    """The files of one test, and the programs that can change them."""

    world: World
    send: Any
    box: str
    src: str
    content: bytes  # of `source`, of `local`, and of the version `first` of `key`
    local: Path
    first: int = 0
    then: datetime | None = None  # when `first` was current
    locked: int = 0  # the current version of `key`

    def __post_init__(self):
        self.client, self.key, self.source = self.world.client, f"{self.box}/d/a", f"{self.src}/d/a"

    async def command(self, line):
        return await self.world.run(*line.format(c=self, then=self.then.isoformat()).split())

    async def fsspec(self, use):
        def run():
            files = DfsFileSystem(str(self.world.control), skip_instance_cache=True)
            with files.client, suppress(OSError):
                use(files)

        await asyncio.to_thread(run)

    async def dashboard(self, use):
        source = source_of(clock := SystemClock(), self.world.control)
        async with hearing(source.watch) as heard:
            await heard.has(KeysListed)
            await use(Bridge(source, clock))

    @asynccontextmanager
    async def visit(self):
        async with visiting(self.world) as visitor:
            yield visitor(await self.client.create_access(self.box, all_buckets=True))

    async def drive(self, *request, **more):
        async with self.visit() as dav:
            await dav(*request, **more)

    async def save_like_word(self):
        async with self.visit() as dav:
            if await dav.status("PUT", f"{self.key}.new", self.content) == 201:
                await dav("MOVE", self.key, to=f"{self.key}.old")
                await dav("MOVE", f"{self.key}.new", to=self.key)
                await dav("DELETE", f"{self.key}.old")

    async def batch(self):
        return await self.client.store_files(SmallFile(self.key, os.urandom(16), 0, 0, self.content))

    async def move_in_batch(self):
        missing = self.client.move(f"{self.src}/missing", f"{self.box}/missing")
        return await asyncio.gather(self.client.move(self.source, self.key), missing, return_exceptions=True)

    async def restore_in_batch(self):
        missing = self.client.restore(f"{self.box}/missing")
        return await asyncio.gather(self.client.restore(self.key, self.first), missing, return_exceptions=True)

    async def multipart(self):
        upload = re.search(rb"<UploadId>(\w+)", (await self.send("POST", f"/{self.key}?uploads"))[2])[1].decode()
        await self.send("PUT", f"/{self.key}?uploadId={upload}&partNumber=1", self.content)
        parts = re.findall(rb"<ETag>.*?</ETag>", (await self.send("GET", f"/{self.key}?uploadId={upload}"))[2])
        listed = b"".join(b"<Part><PartNumber>1</PartNumber>%s</Part>" % tag for tag in parts)
        body = b"<CompleteMultipartUpload>%s</CompleteMultipartUpload>" % listed
        await self.send("POST", f"/{self.key}?uploadId={upload}", body)

    async def as_delta(self, upload):
        """Upload as a client on another machine would."""
        with (
            patch.object(upload_calls, "uses_deltas", bool),
            patch.object(download_calls, "uses_deltas", bool),
            patch.object(batch, "uses_deltas", bool),
        ):
            await upload()

    async def past(self, bridge):
        await bridge.files.load_past(listing := PastListing(self.then.timestamp(), KeyIndex()))
        await bridge.files.restore_from([self.key], [f"{self.box}/"], listing)

    async def undone_removal(self, bridge):
        await self.client.restore(self.key, self.first)
        await bridge.files.remove([self.key])
        await bridge.steps.undo()


def command(line):
    return partial(Case.command, line=line)


def in_dashboard(*, moves):
    def use(c, bridge):
        return bridge.files.move_or_copy({c.box: (f"{c.src}/", [c.source])}, moves=moves, replaces={c.key})

    return lambda c: c.dashboard(partial(use, c))


async def blocks(content):
    yield content


# The operation, the program, the requests for which the row stands, and how to do it.
WAYS = [
    ("create", "batch", "StoreFiles", Case.batch),
    ("create", "store_stream", "StoreFile", lambda c: c.client.store_stream(blocks(c.content), c.key)),
    (
        "create",
        "attributes",
        "StoreFileWith",
        lambda c: c.client.store(c.key, c.content, attributes={"author": "x"}, min_copies=2),
    ),
    ("create", "delta", "StoreDelta", lambda c: c.as_delta(lambda: c.client.store_path(c.local, c.key))),
    ("create", "delta batch", "StoreFilesDelta", lambda c: c.as_delta(c.batch)),
    ("create", "put", "", command("put {c.local} {c.key}")),
    ("create", "put -r", "", command("put -r {c.local.parent} {c.box}/")),
    ("create", "sync", "", command("sync {c.local.parent.parent} {c.box}")),
    ("create", "fsspec", "", lambda c: c.fsspec(lambda files: files.pipe_file(c.key, c.content))),
    ("create", "S3 stream", "DescribeStore", lambda c: c.send("PUT", f"/{c.key}", c.content)),
    ("create", "S3", "", lambda c: c.send("PUT", f"/{c.key}", c.content)),
    ("create", "S3 multipart", "", Case.multipart),
    ("create", "drive", "", lambda c: c.drive("PUT", c.key, c.content)),
    ("create", "drive, by renaming", "", Case.save_like_word),
    ("copy", "compose", "ComposeFile", lambda c: c.client.compose(c.key, FileVersion(c.source, 0))),
    ("copy", "client", "CopyKey", lambda c: c.client.copy(c.source, c.key)),
    ("copy", "cp -r", "", command("cp -r {c.src} {c.box}")),
    ("copy", "fsspec", "", lambda c: c.fsspec(lambda files: files.copy(f"{c.src}/", c.box, recursive=True))),
    ("copy", "dashboard", "", in_dashboard(moves=False)),
    ("copy", "S3", "", lambda c: c.send("PUT", f"/{c.key}", headers={"x-amz-copy-source": c.source})),
    ("copy", "drive", "", lambda c: c.drive("COPY", c.source, to=c.key)),
    ("move", "client", "", lambda c: c.client.move(c.source, c.key)),
    ("move", "batch", "CopyKeys", Case.move_in_batch),
    ("move", "mv -r", "", command("mv -r {c.src} {c.box}")),
    ("move", "fsspec", "", lambda c: c.fsspec(lambda files: files.mv(f"{c.src}/", c.box, recursive=True))),
    ("move", "dashboard", "", in_dashboard(moves=True)),
    ("move", "drive", "", lambda c: c.drive("MOVE", c.source, to=c.key)),
    ("restore", "client", "", lambda c: c.client.restore(c.key, c.first)),
    ("restore", "batch", "", Case.restore_in_batch),
    ("restore", "restore -r", "", command("restore -r {c.box} --at {then} --delete")),
    ("restore", "dashboard", "", lambda c: c.dashboard(c.past)),
    ("restore", "undo", "", lambda c: c.dashboard(c.undone_removal)),
    ("restore", "drive", "", lambda c: c.drive("POST", c.key, query=f"restore={c.first}")),
    ("remove", "client", "RemoveKeys", lambda c: c.client.remove(c.key)),
    ("remove", "delete marker", "MarkKeyRemoved", lambda c: c.client.mark_removed(c.key)),
    ("remove", "rm -r", "", command("rm -r {c.box}/d")),
    ("remove", "fsspec", "", lambda c: c.fsspec(lambda files: files.rm(f"{c.box}/d", recursive=True))),
    ("remove", "dashboard", "", lambda c: c.dashboard(lambda bridge: bridge.files.remove([c.key]))),
    ("remove", "S3", "", lambda c: c.send("DELETE", f"/{c.key}")),
    ("remove", "drive", "", lambda c: c.drive("DELETE", f"{c.box}/d")),
    ("purge", "client", "", lambda c: c.client.remove([f"{c.box}/public", c.key], purge=True)),
    ("purge", "one version", "ForgetVersion", lambda c: c.client.forget(c.key, c.locked)),
    ("purge", "rm -r", "", command("rm -r --purge {c.box}")),
    ("purge", "S3", "", lambda c: c.send("DELETE", f"/{c.key}?versionId={c.locked}")),
]
_numbers = count()


@pytest_asyncio.fixture(
    scope="module", loop_scope="module", params=["room", pytest.param("full", marks=pytest.mark.model)]
)
async def cluster(request, tmp_path_factory):
    """A node and a vault. If the vault is full, nothing can get a second copy."""
    async with World.running(tmp_path_factory.mktemp("rules")) as world, gateway(world) as send:
        vault = await world.join("vault")
        await world.client.change_setting("copies", 1)
        if is_full := request.param == "full":
            await world.client.change_layout(MemberChange(str(vault.node_id), capacity=2 * MIB))
            await world.client.set_copies("filler", 2)
        with patch.object(buckets, "CACHE_TTL_S", 0.0), patch.object(public_access, "CACHE_TTL_S", 0.0):
            yield world, send, is_full


async def prepare(world, send, folder, size):
    number = next(_numbers)
    content = Random(number).randbytes(size)
    c = Case(world, send, f"box-{number}", f"src-{number}", content, folder / "d" / "a")
    c.local.parent.mkdir()
    c.local.write_bytes(content)
    c.local.chmod(0o600)
    await c.client.store(f"{c.box}/public", b"x")
    c.first, c.then = (await c.client.store(c.key, content, mode=0o600)).version, await now()
    everyone = policy({"Principal": "*", "Resource": f"arn:aws:s3:::{c.box}/public"})
    for request in (
        (f"/{c.src}",),
        (f"/{c.src}?lifecycle", EXPIRY.format(7).encode()),
        (f"/{c.source}", b"draft"),
        (f"/{c.source}", content),
        (f"/{c.box}?versioning", VERSIONED),
        (f"/{c.box}?object-lock", RULE.encode()),
        (f"/{c.box}?lifecycle", EXPIRY.format(900).encode()),
        (f"/{c.box}?policy", everyone),
        (f"/{c.key}", content[:-4] + b"edit", {"x-amz-acl": "private"}),
    ):
        assert (await send("PUT", *request))[0] < 300, request[0]
    c.locked = (await c.client.stat(c.key)).entry.version
    await c.client.set_copies(c.box, 2)
    return c


async def history(client, key):
    return [entry.version async for entry in client.history(key)]


async def state(c):
    """Return the versions of all files of the case."""
    return [await history(c.client, key) for key in (c.key, c.source, f"{c.box}/public")]


@pytest.mark.sampled
@pytest.mark.filterwarnings("ignore::dfs_core.filesystem.OperationWarning")
@pytest.mark.asyncio(loop_scope="module")
@pytest.mark.parametrize(("operation", "program", "sends", "way"), WAYS, ids=[f"{row[0]}, {row[1]}" for row in WAYS])
async def test_every_way_follows_every_rule(cluster, tmp_path, operation, program, sends, way):
    world, send, is_full = cluster
    c = await prepare(world, send, tmp_path, 1_200_000 if program == "S3 stream" else 100_000)
    client = c.client
    with suppress(NotEnoughCopies):
        while is_full:
            await client.store(f"filler/{os.urandom(8).hex()}", os.urandom(30_000))
    settings, before = await summarize_settings(client, c.box), await state(c)
    assert settings.lock and settings.expiry and settings.versioning and settings.policy
    world.requests.clear()
    try:
        answer = await way(c)
    except DfsError as error:  # each program reports a refusal in its own way; the state shows what was done
        answer = error
    assert operation != "purge" or "lock" in str(answer).lower()
    assert not sends or sends in {type(request).__name__ for request in world.requests}

    assert await summarize_settings(client, c.box) == settings, "lock, versioning, expiry and policy of the bucket"
    assert (await send("GET", f"/{c.box}/public", by=""))[0] == 200, "access to other files"
    assert (await send("GET", f"/{c.key}?versionId={c.locked}"))[0] == 200, "the locked version"
    assert (await client.copies(c.box, sizes=False)).folders[0].copies == 2, "the bucket's number of copies"
    if operation == "purge" or (is_full and operation in ("create", "copy", "move")):
        assert await state(c) == before, "a refused operation changes nothing"
        return
    versions = await history(client, c.key)
    assert {*versions} > {*before[0], *(before[1] if operation == "move" else ())}, "history"
    if operation == "remove":
        assert b"<DeleteMarker><Key>d/a<" in (await send("GET", f"/{c.box}?versions"))[2], "versioning"
        return
    entry = (await client.stat(c.key)).entry
    assert await client.retrieve(c.key) == c.content
    assert (await send("GET", f"/{c.key}?versionId={entry.version}"))[2] == c.content, "versioning"
    assert (await client.find_lock(entry.version)).mode == "governance", "lock"
    assert entry.attributes["dfs-acl"] == "private", "access"
    assert entry.mode & 0o777 == 0o600, "mode"
    assert entry.copies == 2 or operation == "restore", "copies"  # repair raises the copies of an old version


def test_every_writing_request_is_in_the_table():
    def writes(message):
        names_files = not {"key", "keys"}.isdisjoint(message.__struct_fields__)
        return message.right == "store" or (message.right == "manage" and names_files)

    writing = {each.__name__ for each in ALL_MESSAGES if issubclass(each, ClientRequest) and writes(each)}
    assert writing - CHANGE_NO_VERSION == {sends for _, _, sends, _ in WAYS if sends}
