"""The HTTP layer of the S3 gateway."""

import asyncio
import weakref
from types import SimpleNamespace

import aiohttp
from aiohttp.test_utils import RawTestServer

from dfs_core.client import NoMajority
from dfs_core.gateway.s3 import server
from dfs_core.gateway.s3.dispatch import S3Dispatcher
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.request import S3Response


class Memory:
    """What an upload uses."""


class CutOff:
    """A body whose client has gone away. As in aiohttp, it keeps the error that it raises."""

    error = ConnectionResetError("Connection lost")

    async def readany(self) -> bytes:
        raise self.error


async def test_an_upload_that_was_cut_off_keeps_no_memory(store, ask, monkeypatch):
    used: list[weakref.ref[Memory]] = []

    async def store_stream(blocks, key, **_):
        memory = Memory()
        used.append(weakref.ref(memory))
        async for _block in blocks:
            pass

    await ask("PUT", "/box")
    monkeypatch.setattr(store, "store_stream", store_stream)
    await ask("PUT", "/box/k", b"x", content=CutOff(), content_length="1000000")
    assert [memory() for memory in used] == [None]


async def test_a_web_page_can_read_every_response(store, ask, monkeypatch):
    """Immediate, delayed and error responses all need CORS headers, or a browser reports a broken connection."""
    rule = "<CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>POST</AllowedMethod></CORSRule>"
    await ask("PUT", "/box")
    assert await ask("PUT", "/box?cors", f"<CORSConfiguration>{rule}</CORSConfiguration>".encode()) == 200
    endpoint = server.S3Gateway(store)
    outcomes = [S3Response(), S3Error("InvalidPart", "There is no part 2"), NoMajority(["a"])]

    async def outcome(at: int, after_s: float) -> S3Response:
        await asyncio.sleep(after_s)
        found = outcomes[at]
        if isinstance(found, Exception):
            raise found
        return found

    async def operation(_, request):
        at, when = int(request.query["at"]), request.query["when"]
        if when == "now":
            return await outcome(at, 0)
        return S3Response(later=outcome(at, 0 if when == "soon" else server.KEEPALIVE_INTERVAL_S + 1))

    monkeypatch.setattr(S3Dispatcher, "execute", operation)
    async with RawTestServer(endpoint.handle) as listening, aiohttp.ClientSession() as page:
        for when in ("now", "soon", "late"):
            for at, status in enumerate((200, 400, 503)):
                url = listening.make_url(f"/box/k?at={at}&when={when}")
                async with page.post(url, headers={"origin": "https://app.example"}) as answer:
                    assert answer.status == (200 if when == "late" else status)
                    assert answer.headers["access-control-allow-origin"] == "*", (when, status)


async def test_a_busy_gateway_passes_health_checks(store, ask, monkeypatch):
    """A load balancer would otherwise send all clients to the next gateway, which is then too busy, too."""

    async def status():
        return SimpleNamespace(leader="a node")

    monkeypatch.setattr(store, "status", status, raising=False)
    monkeypatch.setattr(server, "REQUESTS_MAX", 0)
    assert await ask("GET", "/minio/health/ready", by="") == 200
    assert await ask("GET", "/box") == 503


async def test_an_absurd_number_is_no_internal_error(ask):
    huge = "9" * 5000
    await ask("PUT", "/box")
    await ask("PUT", "/box/k", b"x")
    assert await ask("GET", f"/box?versions&key-marker=k&version-id-marker={huge}") == 200
    assert await ask("HEAD", "/box/k", if_modified_since="Mon, 01 Jan 99999999999 00:00:00 GMT") == 200
