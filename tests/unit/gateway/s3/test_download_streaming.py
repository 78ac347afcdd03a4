"""Downloads over slow connections."""

import asyncio
from unittest import mock

import pytest
from aiohttp import web

from dfs_core.gateway.s3.dispatch import S3Dispatcher
from dfs_core.gateway.s3.request import S3Response
from dfs_core.gateway.s3.server import S3Gateway, connection_to

KIB = 1024
SIZE = 4 * KIB * KIB


class Line(asyncio.Transport):
    """A connection that takes `rate` bytes a second, up to `most`.

    With TLS, what is encrypted waits in `below`, of which the protocol is not told.
    """

    def __init__(self, protocol, rate, most, *, encrypted):
        super().__init__({"ssl_object": encrypted or None})
        self.protocol, self.rate, self.most, self.encrypted = protocol, rate, most, encrypted
        self.taken = self.waiting = self.below = 0
        self.ended = self.paused = False

    def write(self, data):
        self.waiting += len(data)
        self._pass_on()
        if self.waiting and not self.paused:
            self.paused = True
            self.protocol.pause_writing()

    def _pass_on(self) -> None:
        if self.encrypted and self.below <= 64 * KIB:
            self.below, self.waiting = self.below + self.waiting, 0
        if self.paused and not self.waiting:
            self.paused = False
            self.protocol.resume_writing()

    async def flow(self) -> None:
        while not self.ended:
            await asyncio.sleep(1)
            taken = min(self.rate, self.below if self.encrypted else self.waiting, self.most - self.taken)
            self.taken += taken
            if self.encrypted:
                self.below -= taken
            else:
                self.waiting -= taken
            self._pass_on()

    def get_write_buffer_size(self) -> int:
        return self.waiting

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Every byte is waited for."""

    def is_closing(self) -> bool:
        return self.ended

    def abort(self) -> None:
        self.ended = True
        self.protocol.connection_lost(None)

    close = abort


async def blocks():
    for _ in range(4):
        await asyncio.sleep(100)  # a slow node is not the client's fault
        yield memoryview(bytes(SIZE // 4))


async def download(rate: int, most: int, *, encrypted: bool) -> tuple[int, bool]:
    """How many bytes the client got in 1000 s, and whether it was cut off."""

    endpoint = S3Gateway(mock.Mock())  # its client is never used
    protocol = connection_to(web.Server(endpoint.handle))
    line = Line(protocol, rate, most, encrypted=encrypted)
    protocol.connection_made(line)
    flowing = asyncio.create_task(line.flow())
    protocol.data_received(b"GET /b/k HTTP/1.1\r\nHost: localhost\r\n\r\n")
    await asyncio.sleep(1000)
    found = line.taken, line.ended
    line.ended = True
    await flowing
    return found


@pytest.mark.slow
@pytest.mark.parametrize("encrypted", [False, True])
async def test_a_slow_client_gets_everything_and_a_stalled_one_is_disconnected(encrypted, monkeypatch):
    async def answer(*_):
        return S3Response(stream=blocks(), size=SIZE)

    monkeypatch.setattr(S3Dispatcher, "execute", answer)
    taken, _ = await download(8 * KIB, 2 * SIZE, encrypted=encrypted)
    assert taken > SIZE  # with the headers
    taken, ended = await download(8 * KIB, 600 * KIB, encrypted=encrypted)
    assert (taken, ended) == (600 * KIB, True)
