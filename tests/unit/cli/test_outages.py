"""Each command that transfers files outlasts an outage of five seconds, and gives a reason if the outage goes on.

A cell of the table runs its command once without an outage. It then runs it again for each `Moment` of that run.
"""

import asyncio
import os
import re
from functools import partial
from itertools import count
from math import inf
from pathlib import Path
from typing import NamedTuple

import pytest
import pytest_asyncio
from aiohttp.test_utils import RawTestServer

from dfs_core.client.connections import connection, operator_connection
from dfs_core.client.transfers import batch, upload
from dfs_core.errors import NodeNotRunning, PeerUnreachable
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.limits import KIB
from dfs_core.server.creation.cluster_join import join
from dfs_core.transport import link
from dfs_core.transport.exchange import run_handler
from tests.support.interference import catalog_rows

from .command import session

pytestmark = pytest.mark.slow

OUTAGE_S = 5.0
LARGE = 1200 * KIB  # more than one block, and more than the node combines with other uploads
FILES = {"small": [100], "large": [LARGE], "many": [100, 5 * KIB] * 3}
REASON = re.compile(r"no node is running|the node: \w")
# These lines add to a message that has the reason, or do not concern the outage.
NOTE = re.compile("may or may not have changed|is not complete, after|cannot be imported: bucket|keys reach this")
TRANSFERS = re.compile("Store|Retrieve|Copy|FindBases|SignVersions")
_cells = count()


class Command(NamedTuple):
    """In `words`, @ stands for the folder of the test, and NAMES for its files or keys.

    The files begin at the places in `before`, and must end at those in `after`: "local", "old" or "new" (two folders of
    the cluster), "bucket" (of the service that is imported) or "output".
    """

    words: str
    before: str
    after: str


COMMANDS = [
    Command("put local/NAMES --prefix @/new", "local", "new"),
    Command("put -r local --key @/new", "local", "new"),
    Command("get @/old/NAMES -o local/", "old", "local"),
    Command("get -r @/old -o local", "old", "local"),
    Command("cat @/old/NAMES", "old", "output"),
    Command("sync local @/new", "local", "new"),
    Command("sync local @/old --down", "old", "local"),
    Command("sync local @/new --both", "local", "new"),
    Command("cp -r @/old @/new", "old", "old new"),
    Command("mv -r @/old @/new", "old", "new"),
    Command("restore -r @/old", "removed", "old"),
    Command("import s3://@-bucket @/new --endpoint URL", "bucket", "new"),
]


class Moment(NamedTuple):
    """The outage begins at the first request of this `kind`: "before" it is handled, "during" that, or "after" it."""

    kind: str
    when: str


class Outage:
    """Wraps the handlers of a node, and makes it unreachable for a command from `moment` on, for `seconds`."""

    def __init__(self, own_link, moment, seconds):
        self._own_link, self._moment, self._seconds = own_link, moment, seconds
        self._links = set()
        self.end_s = 0.0
        self.moments = {}  # those that the command has passed, as an ordered set

    @property
    def is_on(self):
        return asyncio.get_running_loop().time() < self.end_s

    async def __call__(self, exchange, handler):
        if exchange.link is self._own_link:
            await handler(exchange)
            return
        self._links.add(exchange.link)
        kind = type(exchange.request).__name__
        for name in ("send", "event", "read_into"):
            setattr(exchange, name, self._followed_by(getattr(exchange, name), Moment(kind, "during")))
        self._reach(Moment(kind, "before"))
        if not exchange.link.ended:
            await self._followed_by(handler, Moment(kind, "after"))(exchange)

    def _followed_by(self, step, moment):
        async def both(*given, **named):
            result = await step(*given, **named)
            self._reach(moment)
            return result

        return both

    def _reach(self, moment):
        self.moments[moment] = None
        if moment == self._moment and not self.end_s:
            self.end_s = asyncio.get_running_loop().time() + self._seconds
        if self.is_on:
            for each in self._links:
                each.drop("the outage of the test")


class Scene:
    """Runs commands in new folders, as a local client or as an operator."""

    def __init__(self, world, source_url, place, monkeypatch):
        self.world, self._source_url, self._place, self._patch = world, source_url, place, monkeypatch
        self.options = []
        self.outage = None  # while a command runs
        self.moments = []  # of the last run

    async def run(self, command, sizes, moment=None, seconds=0.0):
        """Return the exit code, the output, and the places at which the files are not as they should be."""
        world = self.world
        world.folder = f"cell-{next(_cells)}"
        (local := self._place / world.folder / "local").mkdir(parents=True)
        self._patch.chdir(local.parent)
        files = {f"f{at}": os.urandom(size // 2).hex().encode() for at, size in enumerate(sizes)}
        for place in command.before.split():
            await self._fill(place, files)
        await world.names()
        self.outage = Outage(world.link, moment, seconds)
        code, output = await asyncio.to_thread(session, *self._words(command, files), *self.options)
        self.moments, self.outage = list(self.outage.moments), None
        wrong = [place for place in command.after.split() if not await self._has(place, files, output)]
        return code, output, wrong

    def _words(self, command, names):
        for word in command.words.replace("@", self.world.folder).replace("URL", self._source_url).split():
            yield from [word.replace("NAMES", name) for name in names] if "NAMES" in word else [word]

    async def _fill(self, place, files):
        client = self.world.client
        folder = f"{self.world.folder}-bucket" if place == "bucket" else self.world.key("old")
        for name, content in files.items():
            if place == "local":
                Path("local", name).write_bytes(content)
            else:
                await client.store(f"{folder}/{name}", content)
        if place == "removed":
            await client.remove(folder, prefix=True)

    async def _has(self, place, files, output):
        if place == "output":
            return output.encode() == b"".join(files.values())
        if place == "local":
            return {path.name: path.read_bytes() for path in Path("local").iterdir()} == files
        world = self.world
        stored = {name: await world.client.retrieve(world.key(name)) for name in await world.names(f"{place}/")}
        keys = [row.key for row in (await catalog_rows(world)).values() if row.key.startswith(world.key("new/"))]
        is_stored_once = len(keys) == len(set(keys))
        return is_stored_once and stored == {f"{place}/{name}": content for name, content in files.items()}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def laptop(world_of_file):
    """The options of an operator."""
    world = world_of_file
    await world.use_large_chunks()
    await asyncio.to_thread(join, (await world.client.invite("operator")).line, world.place / "laptop", name="laptop")
    return ["--operator-dir", str(world.place / "laptop"), "--connect", str(world.node.ready_line["listen"])]


@pytest_asyncio.fixture(loop_scope="module", params=["local", "operator"])
async def scene(request, world, at, laptop, tmp_path, monkeypatch):
    key = await world.client.create_access(f"import {next(_cells)}", all_buckets=True)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", key.access_key_id)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", key.secret_access_key)
    async with RawTestServer(S3Gateway(world.client, []).handle) as source:
        scene = Scene(world, str(source.make_url("")), tmp_path, monkeypatch)
        scene.options = laptop if request.param == "operator" else []

        def run_in_scene(request, handler):  # `World.around` misses the requests of operators
            return run_handler(request, partial(scene.outage, handler=handler) if scene.outage else handler)

        def refusing(connect, error):
            async def refuse_or_connect(*given, **named):
                if scene.outage and scene.outage.is_on:
                    raise error()
                return await connect(*given, **named)

            return refuse_or_connect

        monkeypatch.setattr("dfs_core.transport.exchange.run_handler", run_in_scene)
        monkeypatch.setattr(link, "connect_local", refusing(link.connect_local, lambda: NodeNotRunning("")))
        refused = refusing(link.connect_tls, lambda: PeerUnreachable("", "connection refused"))
        monkeypatch.setattr(operator_connection, "connect_tls", refused)
        yield scene


def faults_after_short_outage(code, output, wrong):
    if code or wrong:
        yield f"ends with {code}, and wrong files at {wrong}"


def faults_after_long_outage(code, output, wrong):
    """The command may have been done before the outage, or have lost only a request that it can do without."""
    if wrong and not code:
        yield f"succeeds with wrong files at {wrong}"
    if code and not REASON.search(output):
        yield "fails without a reason"
    for message in re.findall("dfs-core: (.*)", output):
        if not (REASON.search(message) or NOTE.search(message)):
            yield f"gives no reason in {message!r}"


@pytest.mark.sampled
@pytest.mark.pairwise
@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command.words)
@pytest.mark.parametrize("files", FILES)
@pytest.mark.parametrize("outage", ["short", "long"])
async def test_a_command_outlasts_a_short_outage_and_explains_a_long_one(scene, command, files, outage, monkeypatch):
    seconds, faults = (OUTAGE_S, faults_after_short_outage) if outage == "short" else (inf, faults_after_long_outage)
    if outage == "long":  # even virtual seconds cost time
        monkeypatch.setattr(connection, "RECONNECT_DELAYS_S", (0.0, 0.0))
        monkeypatch.setattr(upload, "SETTLE_TIMEOUT_S", 0.1)
        monkeypatch.setattr(batch, "SETTLE_TIMEOUT_S", 0.1)
    code, output, wrong = await scene.run(command, FILES[files])
    assert (code, wrong) == (0, []), output[-500:]
    moments = [each for each in scene.moments if TRANSFERS.match(each.kind)]
    if files == "small":  # the other requests do not depend on the files, and test_reports.py loses their replies
        moments += [each for each in scene.moments if each not in moments and each.when == "before"]
    assert moments
    broken = []
    for moment in moments:
        code, output, wrong = await scene.run(command, FILES[files], moment, seconds)
        broken += [f"{tuple(moment)}: {fault}: {output[-500:]}" for fault in faults(code, output, wrong)]
    assert not broken, "\n".join(broken)
