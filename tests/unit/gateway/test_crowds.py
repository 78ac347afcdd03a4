"""The memory of a gateway with many clients. S3 and the drive share the code, and the drive is easier to call."""

import asyncio
import contextlib
import io
import json
import os
import socket
import ssl
import tempfile
import tracemalloc
import zipfile
from functools import partial

import aiohttp
import pytest

from dfs_core.client import Client, NodeBusy
from dfs_core.client.api.gateway_reports import GatewayReporter
from dfs_core.gateway.drive.server import Drive, connection_to
from dfs_core.gateway.http import idle_connections, tls_by_address, transfer_buffers
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.gateway.http.listener import listening
from dfs_core.gateway.s3 import spool, upload_retry_buffer
from dfs_core.gateway.s3.request import s3_error
from dfs_core.limits import MIB
from tests.support.certificates import self_signed
from tests.support.drive import Visitor, zip_of
from tests.support.virtual_time import settle

CLIENTS = 8
CONTENT = os.urandom(8 * MIB)


def narrow_socket(address) -> socket.socket:
    """Return a socket whose buffer does not grow. The kernel would otherwise take a whole paused download."""
    made = socket.socket(*address[:3])
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 * 1024)
    return made


@contextlib.asynccontextmanager
async def drive_of(world, certificate=None):
    connector = aiohttp.TCPConnector(socket_factory=narrow_socket)
    async with Client.connect(world.control) as client, aiohttp.ClientSession(connector=connector) as http:
        await client.store("box/film", CONTENT)
        endpoint = Endpoint("127.0.0.1", 0, certificate)
        async with listening(
            client, endpoint, Drive(client).handle, connection_to, GatewayReporter("drive")
        ) as listener:
            yield Visitor(
                http, listener.bound_url, await client.create_access(os.urandom(4).hex(), all_buckets=True, admin=True)
            )


async def paused_body(go_on: asyncio.Event):
    yield CONTENT[: MIB - 1]
    await go_on.wait()
    yield CONTENT[MIB - 1 : 2 * MIB]


def port_of(dav: Visitor) -> int:
    return int(dav.url.rpartition(":")[2])


@pytest.fixture
def traced_mib(monkeypatch):
    """Allow one large transfer, and return a function for the memory that the files with some patterns hold."""
    monkeypatch.setattr(transfer_buffers, "LARGE_TRANSFERS_MAX", 1)

    def traced(*patterns: str) -> float:
        snapshot = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, each) for each in patterns])
        return sum(trace.size for trace in snapshot.traces) / MIB

    yield traced
    tracemalloc.stop()


@pytest.mark.slow
async def test_paused_downloads_need_little_memory_and_continue(world, traced_mib):
    async with drive_of(world) as dav:
        tracemalloc.start()
        paused = [await dav.http.get(f"{dav.url}/box/film", headers=dav.login) for _ in range(CLIENTS)]
        await settle()
        assert traced_mib("*/dfs_core/client/*", "*/dfs_core/transport/streams.py") < 5 + CLIENTS / 2
        tracemalloc.stop()
        assert (await dav("GET", "box/film", range="bytes=5-999999")).body == CONTENT[5:1_000_000]
        for response in paused[:2]:  # the second changes to the large blocks of the first
            assert await response.read() == CONTENT
        for response in paused:
            response.close()


@pytest.mark.slow
async def test_paused_uploads_need_little_memory_and_continue(world, traced_mib, monkeypatch):
    monkeypatch.setattr(upload_retry_buffer, "BUFFERED_BYTES_MAX", 0)
    go_on = asyncio.Event()
    async with drive_of(world) as dav:
        tracemalloc.start()
        paused = asyncio.gather(*(dav.status("PUT", f"box/{number}", paused_body(go_on)) for number in range(CLIENTS)))
        await settle()
        assert traced_mib("*/dfs_core/gateway/*") < 1.5 + CLIENTS / 4
        tracemalloc.stop()
        assert await dav.status("PUT", "box/prompt", CONTENT[:MIB]) == 201
        go_on.set()
        assert await paused == [201] * CLIENTS
        for number in range(CLIENTS):
            assert (await dav("GET", f"box/{number}")).body == CONTENT[: 2 * MIB]


@pytest.mark.slow
async def test_without_memory_a_selection_and_its_archive_wait_in_encrypted_files(world, monkeypatch, tmp_path):
    names = [f"secret-{number}" for number in range(300)]
    selection = json.dumps(names).encode()
    async with drive_of(world) as dav:
        await asyncio.gather(*(world.client.store(f"box/{name}", name.encode()) for name in names))
        monkeypatch.setattr(tempfile, "TemporaryFile", partial(tempfile.NamedTemporaryFile, dir=tmp_path, delete=False))
        monkeypatch.setattr(spool, "OWN_BYTES", 0)
        monkeypatch.setattr(spool, "SHARED_BYTES_MAX", 0)
        with zipfile.ZipFile(io.BytesIO((await zip_of(dav, "box/", selection)).body)) as archive:
            assert {name: archive.read(name).decode() for name in archive.namelist()} == {name: name for name in names}
        written = [path.read_bytes() for path in tmp_path.glob("tmp*")]
        assert [bool(data) and b"secret-" not in data for data in written] == [True] * 3

        monkeypatch.setattr(tempfile, "TemporaryFile", partial(tempfile.NamedTemporaryFile, dir=tmp_path / "missing"))
        assert (await zip_of(dav, "box/", selection)).status == 503
        monkeypatch.setattr(spool, "SHARED_BYTES_MAX", 150_000)
        for _ in range(3):  # each returns its memory
            assert (await zip_of(dav, "box/", selection)).status == 200


@pytest.mark.parametrize(
    ("limit", "sent"),
    [("NEW_CONNECTIONS_MAX", b""), ("USED_CONNECTIONS_MAX", b"OPTIONS / HTTP/1.1\r\nhost: localhost\r\n\r\n")],
)
async def test_the_oldest_idle_connection_makes_room_but_a_busy_one_stays(world, monkeypatch, limit, sent):
    monkeypatch.setattr(idle_connections, limit, 2)
    async with drive_of(world) as dav:
        go_on = asyncio.Event()
        paused = asyncio.create_task(dav.status("PUT", f"box/{limit}", paused_body(go_on)))
        await settle()
        idle = [await asyncio.open_connection("127.0.0.1", port_of(dav)) for _ in range(4)]
        for reader, writer in idle if sent else ():
            writer.write(sent)
            await reader.readuntil(b"\r\n\r\n")
        await settle()
        assert [reader.at_eof() for reader, _ in idle] == [True, True, False, False]
        go_on.set()
        assert await paused == 201
        for _, writer in idle:
            writer.close()


async def test_the_oldest_unfinished_handshake_makes_room(world, monkeypatch, tmp_path):
    monkeypatch.setattr(tls_by_address, "HANDSHAKES_MAX", 2)
    async with drive_of(world, self_signed(tmp_path)) as dav:
        silent = [await asyncio.open_connection("127.0.0.1", port_of(dav)) for _ in range(4)]
        await settle()
        assert [reader.at_eof() for reader, _ in silent] == [True, True, False, False]
        trusting = ssl.create_default_context()
        trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
        async with dav.http.get(f"{dav.url}/box/film", headers=dav.login, ssl=trusting) as response:
            assert await response.read() == CONTENT
        for _, writer in silent:
            writer.close()


def test_a_busy_node_is_reported_like_a_busy_gateway():
    error = s3_error(NodeBusy("the node", "it runs too many transfers"))
    assert (error.status, error.code, error.headers) == (503, "SlowDown", {"retry-after": "1"})
