"""A client that stalls holds up no other client, and the node's memory has a bound however many stall.

The node's budgets are made so small that a few clients fill them. In virtual time, a timeout means a hang.
"""

import asyncio
import os
import random
import socket
import tracemalloc
from contextlib import AsyncExitStack, closing
from pathlib import Path
from unittest.mock import patch

import pytest
import pytest_asyncio
from aiohttp.test_utils import RawTestServer
from yarl import URL

from dfs_core.client import Client, NodeBusy, SmallFile
from dfs_core.client.connections import connection
from dfs_core.client.transfers.download import PipeDownload
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.control_messages import (
    FileVersion,
    ListKeys,
    RetrieveFile,
    RetrieveFiles,
    StoreFile,
    StoreFiles,
    Watch,
)
from dfs_core.encoding.delta_messages import StoreDelta, StoreFilesDelta
from dfs_core.errors import StoreError
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.limits import KIB, MIB, SPOOL_PIECE_BYTES, STALLED_AFTER_S
from dfs_core.model.content.block_matching import Copy
from dfs_core.replication.chunks.transfer_limits import Budget
from dfs_core.replication.files import recent_content, spool
from dfs_core.server.files import transfer_places
from dfs_core.transport.delta_stream import encode
from dfs_core.transport.link import connect_local
from tests.support.drive import basic, serving
from tests.support.rights_model import signed
from tests.support.virtual_time import advance, settle

STALLED = 6
LARGE = random.Random(1).randbytes(12 * MIB)
BATCH = [LARGE[at : at + MIB] for at in range(0, 4 * MIB, MIB)]
PATIENCE_S = STALLED_AFTER_S / 2  # so that no timeout of a stalled client helps


def set_budgets(world, size):
    writer, reader = world.node.full.writer, world.node.full.reader
    writer.window = Budget(4 * MIB)
    for memory in (writer.memory, reader.memory):
        memory.held, memory.working = Budget(size), Budget(2 * MIB)


def small_files(name, contents):
    return [SmallFile(f"box/{name}/{at}", new_upload_id(), 0, 0o644, one) for at, one in enumerate(contents)]


class Clients:
    """The clients of one node. `stall_KIND` begins a request and then stops; `run_KIND` completes and checks one."""

    def __init__(self, world, stack, key, urls):
        self.world, self.client, self.stack, self.key, self.urls = world, world.client, stack, key, urls

    async def _begin(self, request, sent=b""):
        link = await connect_local(self.world.control)
        self.stack.push_async_callback(link.close)
        exchange = await link.open(request, timeout_s=PATIENCE_S)
        await exchange.send(sent)

    async def _http(self, kind, method, name, size=0):
        """Send the head of a request, and return the reader and the writer."""
        url, path = URL(self.urls[kind]), f"/box/{name}"
        headers = {"host": f"{url.host}:{url.port}", "authorization": basic(self.key.name, self.key.secret_access_key)}
        if kind == "s3":
            login = (self.key.access_key_id, self.key.secret_access_key)
            headers = signed(method, path, LARGE[:size], {"host": headers["host"]}, *login)
        lines = [f"{method} {path} HTTP/1.1", *map(": ".join, (headers | {"content-length": str(size)}).items())]
        reader, writer = await asyncio.open_connection(url.host, url.port)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 * KIB)
        self.stack.callback(lambda: writer.transport.abort())  # keeps the writer, which closes when it is collected
        writer.write("\r\n".join([*lines, "", ""]).encode())
        return reader, writer

    async def stall_upload(self):
        await self._begin(StoreFile("box/stalled", new_upload_id(), len(LARGE), 0, 0o644), LARGE[: 5 * MIB // 2])

    async def stall_small_upload(self):
        await self._begin(StoreFile("box/stalled", new_upload_id(), MIB, 0, 0o644), LARGE[: MIB - 1])

    async def stall_batch_upload(self):
        await self._begin(StoreFiles(small_files("stalled", [b""] * 4), [MIB] * 4), LARGE[: 3 * MIB])

    async def stall_delta_upload(self):
        request = StoreDelta("box/stalled", new_upload_id(), len(LARGE), 0, 0o644, base=FileVersion("box/large", 1))
        await self._begin(request, encode([Copy(0, 5 * MIB // 2)])[0].head)

    async def stall_delta_batch_upload(self):
        request = StoreFilesDelta(small_files("stalled", [b""] * 4), [MIB] * 4, [FileVersion("box/large", 1)])
        await self._begin(request, encode([Copy(0, 3 * MIB)])[0].head)

    async def stall_download(self):
        await self._begin(RetrieveFile("box/large"))

    async def stall_batch_download(self):
        entries = (await self.client.page_keys("box/batch/")).entries
        await self._begin(RetrieveFiles([FileVersion(one.key, one.version) for one in entries], 4 * MIB))

    async def stall_listing_and_events(self):
        await self._begin(ListKeys())
        await self._begin(Watch())

    async def stall_s3_upload(self, kind="s3"):
        _, writer = await self._http(kind, "PUT", f"stalled-{new_upload_id().hex()}", 6 * MIB)
        writer.write(LARGE[: 5 * MIB])

    async def stall_s3_download(self, kind="s3"):
        reader, _ = await self._http(kind, "GET", "film")
        assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"

    async def stall_drive_upload(self):
        await self.stall_s3_upload("drive")

    async def stall_drive_download(self):
        await self.stall_s3_download("drive")

    async def _check_stored(self, key, content):
        assert await self.client.retrieve(key) == content

    async def run_upload(self):
        await self.client.store("box/prompt", LARGE[: 3 * MIB])
        await self._check_stored("box/prompt", LARGE[: 3 * MIB])

    async def run_batch_upload(self, contents=BATCH):
        results = await self.client.store_files(small_files("prompt-batch", contents))
        assert [one.size for one in results] == [MIB] * 4
        await self._check_stored("box/prompt-batch/3", contents[3])

    async def run_delta_upload(self):
        edited = [os.urandom(100) + one[100:] for one in BATCH]
        with patch.object(connection, "PLAIN_ROLES", frozenset()):
            await self.run_upload()
            await self.run_batch_upload(edited)

    async def run_download(self):
        assert await self.client.retrieve("box/large", start=1, end=3 * MIB) == LARGE[1 : 3 * MIB]

    async def run_batch_download(self):
        entries = (await self.client.page_keys("box/batch/")).entries
        assert [one.content for one in await self.client.retrieve_files(entries)] == BATCH

    async def run_s3_upload(self, kind="s3"):
        reader, writer = await self._http(kind, "PUT", f"by-{kind}", 3 * MIB)
        writer.write(LARGE[: 3 * MIB])
        assert (await reader.readline()).startswith(b"HTTP/1.1 20")
        await self._check_stored(f"box/by-{kind}", LARGE[: 3 * MIB])

    async def run_s3_download(self, kind="s3"):
        reader, _ = await self._http(kind, "GET", "batch/1")
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        assert await reader.readexactly(MIB) == BATCH[1]

    async def run_drive_upload(self):
        await self.run_s3_upload("drive")

    async def run_drive_download(self):
        await self.run_s3_download("drive")


def kinds(prefix):
    return [name.removeprefix(prefix) for name in vars(Clients) if name.startswith(prefix)]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def served(world_of_file):
    """An access key, and the URLs of an S3 gateway and a drive that share one connection, as those of a node do."""
    world = world_of_file
    await world.client.store("box/large", LARGE)
    await world.client.compose("box/film", [FileVersion("box/large", 1)] * 4)  # more than the sockets on its way take
    await world.client.store_files(small_files("batch", BATCH))
    async with (
        Client.connect(world.control) as client,
        RawTestServer(S3Gateway(client).handle, host="127.0.0.1") as s3,
        serving(client) as drive,
    ):
        await client.gather()
        yield await world.client.create_access("key", all_buckets=True), {"s3": str(s3.make_url("")), "drive": drive}


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=kinds("stall_"))
async def beside_stalled(request, world_of_file, served):
    set_budgets(world_of_file, 4 * MIB)
    full = world_of_file.node.full
    async with AsyncExitStack() as stack:
        clients = Clients(world_of_file, stack, *served)
        async with asyncio.timeout(PATIENCE_S):
            for _ in range(STALLED):
                await getattr(clients, f"stall_{request.param}")()
        await settle()
        if request.param != "listing_and_events":
            assert full.writer.memory.held.used or full.reader.memory.held.used, "their transfers are still running"
        yield clients
    await settle()
    budgets = [
        full.writer.window,
        *(one for side in (full.writer, full.reader) for one in (side.memory.held, side.memory.working)),
    ]
    assert not any(budget.used for budget in budgets), "a client that leaves gives its memory back"


@pytest.mark.sampled
@pytest.mark.parametrize("kind", kinds("run_"))
async def test_stalled_clients_hold_up_no_other(world, beside_stalled, kind):
    async with asyncio.timeout(PATIENCE_S):
        await getattr(beside_stalled, f"run_{kind}")()


@pytest_asyncio.fixture(loop_scope="module")
async def clients(own_world):
    """The clients of a node that has memory for one chunk or batch in each direction."""
    await own_world.client.change_setting("chunk_bytes", 4 * MIB)
    await advance(2)
    await own_world.client.store("box/large", LARGE)
    await own_world.client.store_files(small_files("batch", BATCH))
    set_budgets(own_world, 1)
    async with AsyncExitStack() as stack:
        yield Clients(own_world, stack, None, {})


@pytest.mark.parametrize("kind", ["upload", "batch_upload", "delta_upload", "download", "batch_download"])
async def test_a_further_stalled_client_costs_the_node_far_less_than_a_chunk(clients, kind, monkeypatch):
    monkeypatch.setattr(recent_content, "RECENT_CONTENT_BYTES", 4 * MIB)

    async def stall_more():
        for _ in range(STALLED):
            await getattr(clients, f"stall_{kind}")()
        await settle()
        return tracemalloc.get_traced_memory()[0]

    with patch("dfs_core.util.buffers.LARGE_BYTES_MIN", 1 << 62):  # tracemalloc sees no mappings
        tracemalloc.start()
        try:
            before, after = await stall_more(), await stall_more()
        finally:
            tracemalloc.stop()
    assert (after - before) / STALLED < MIB


def spool_files(world):
    """Return the paths of this process's descriptors for the nameless files of the node."""
    descriptors = Path("/proc/self/fd").iterdir()
    return [path for path in descriptors if path.exists() and f"{world.place}/n1/tmp/" in str(path.readlink())]


@pytest.mark.needs("linux")
@pytest.mark.parametrize("kind", ["upload", "download"])
async def test_spooled_data_is_encrypted_and_is_deleted_with_its_transfer(clients, kind):
    for _ in range(2):
        await getattr(clients, f"stall_{kind}")()
    await settle()
    (path,) = spool_files(clients.world)
    content = path.read_bytes()
    assert len(content) > MIB
    assert not any(LARGE[at : at + 16] in content for at in range(0, 4 * MIB, SPOOL_PIECE_BYTES))
    await clients.stack.aclose()
    await settle()
    assert not spool_files(clients.world)


async def test_a_damaged_spool_is_never_taken_for_the_content(tmp_path):
    with closing(spool.Spool(spool.SpoolFile(tmp_path))) as spooled:
        await spooled.write(LARGE[:MIB])
        with patch.object(os, "pread", lambda _, size, at: bytes(size)), pytest.raises(StoreError):
            await spooled.read()


@pytest.mark.parametrize("fault", [(spool, "SPOOL_FREE_BYTES_MIN", 1 << 62), (os, "pwrite", lambda *_: 0)])
async def test_transfers_need_no_space_for_the_spool(clients, fault):
    await clients.stall_upload()
    await clients.stall_download()
    with patch.object(*fault):
        async with asyncio.timeout(PATIENCE_S):
            await clients.run_upload()
            await clients.run_batch_download()


@pytest.fixture
def one_place(monkeypatch):
    monkeypatch.setattr(transfer_places, "TRANSFERS_MAX", 1)


@pytest.mark.usefixtures("one_place")
@pytest.mark.parametrize("kind", ["upload", "batch_upload", "delta_upload", "download", "batch_download"])
async def test_a_busy_node_refuses_at_once_and_a_client_retries_until_it_gets_the_place_of_a_stall(clients, kind):
    await clients.stall_upload()
    with patch.object(clients.client, "busy_retry_s", 0.0), pytest.raises(NodeBusy):
        await getattr(clients, f"run_{kind}")()
    await getattr(clients, f"run_{kind}")()


async def test_a_full_disk_leaves_fewer_places(clients, monkeypatch):
    monkeypatch.setattr(transfer_places, "TRANSFERS_WITHOUT_SPOOL_MAX", 1)
    clients.client.busy_retry_s = 0.0
    await clients.stall_upload()
    await clients.run_download()
    monkeypatch.setattr(spool, "SPOOL_FREE_BYTES_MIN", 1 << 62)
    with pytest.raises(NodeBusy):
        await clients.run_download()


@pytest.mark.usefixtures("one_place")
async def test_a_slow_upload_keeps_its_place_and_a_refused_file_and_stream_arrive_whole(clients, tmp_path):
    async def blocks(pause_s):
        for at in range(0, 3 * MIB, 256 * KIB):
            await asyncio.sleep(pause_s)
            yield LARGE[at : at + 256 * KIB]

    client, path = clients.client, tmp_path / "file"
    path.write_bytes(LARGE[: 3 * MIB])
    slow = asyncio.create_task(client.store_stream(blocks(STALLED_AFTER_S / 3), "slow"))
    await advance(1)
    await asyncio.gather(slow, client.store_stream(blocks(0), "stream"), client.store_path(path, "file"))
    assert [request.key for request in clients.world.asked(StoreFile)].count("slow") == 1
    for key in ("slow", "stream", "file"):
        assert await client.retrieve(key) == LARGE[: 3 * MIB]


@pytest.mark.usefixtures("one_place")
async def test_a_paused_download_that_has_lost_its_place_continues_where_it_was(clients):
    received, go_on, to_thread = bytearray(), asyncio.Event(), asyncio.to_thread

    def write(block):
        received.extend(block)
        return len(block)

    async def paused(call, *arguments, **named):
        if received and isinstance(getattr(call, "__self__", None), PipeDownload):
            await go_on.wait()  # a thread that blocks would stop the virtual time
        return await to_thread(call, *arguments, **named)

    with patch.object(asyncio, "to_thread", paused):
        downloading = asyncio.create_task(clients.client.retrieve_into("box/large", write))
        await advance(1)
        await clients.run_upload()
        go_on.set()
        await downloading
    assert received == LARGE
    assert any(request.start for request in clients.world.asked(RetrieveFile))
