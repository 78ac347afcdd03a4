"""A TCP relay on this machine that counts what its clients send and receive, and breaks at a chosen moment."""

import asyncio
import math
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from urllib.parse import urlsplit

_PIECE_BYTES = 1 << 18


class WeakLink:
    """Forwards the connections to `url` to the URL `target`."""

    def __init__(self, target: str) -> None:
        self.target = target
        self.url = ""
        self.sent = 0
        self.received = 0
        self.limit = math.inf  # it is down once `sent` has reached this
        self.fatal_answer = b""  # it goes down instead of delivering an answer that starts so
        self.silent_at = math.inf  # the connection with which `sent` reaches this stays open, but forwards no more
        self.silenced = asyncio.Event()
        self.swallows: re.Pattern[bytes] | None = None  # the next request that matches this is not forwarded
        self.swallowed = asyncio.Event()
        self._muted: list[asyncio.StreamWriter] = []
        self.writers: list[asyncio.StreamWriter] = []

    @property
    def is_down(self) -> bool:
        return self.sent >= self.limit

    def mend(self) -> None:
        self.limit = math.inf
        self.fatal_answer = b""
        while self._muted:
            self._muted.pop().transport.abort()

    def cut(self) -> None:
        """Go down now."""
        self.limit = 0
        for writer in self.writers:
            writer.transport.abort()

    def mute(self) -> None:
        """Keep the open connections open, but deliver no more answers on them."""
        self._muted = [*self.writers]

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        if self.is_down:
            writer.transport.abort()
            return
        answers, requests = await asyncio.open_connection("127.0.0.1", urlsplit(self.target).port)
        await asyncio.gather(self._carry(reader, requests, self._count), self._carry(answers, writer, self._watch))

    def _count(self, data: bytes) -> None:
        self.sent += len(data)

    def _watch(self, data: bytes) -> None:
        self.received += len(data)
        if self.fatal_answer and data.startswith(self.fatal_answer):
            self.limit = 0

    async def _carry(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, note: Callable[[bytes], None]
    ) -> None:
        with suppress(OSError):
            while data := await reader.read(_PIECE_BYTES):
                note(data)
                if self.is_down:
                    break
                if self.swallows and self.swallows.match(data):
                    self.swallows = None
                    self.swallowed.set()
                    await reader.read()
                    break
                if writer in self._muted:
                    continue
                if self.sent >= self.silent_at and not self.silenced.is_set():
                    self.silenced.set()
                    writer.transport.pause_reading()  # or the timeout of the target would arrive
                    await reader.read()
                    break
                writer.write(data)
                await writer.drain()
        writer.close()


@asynccontextmanager
async def weak_link(target: str) -> AsyncIterator[WeakLink]:
    link = WeakLink(target)
    server = await asyncio.start_server(link.serve, "127.0.0.1", 0, limit=_PIECE_BYTES)
    link.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    try:
        yield link
    finally:
        server.close()
        for writer in link.writers:
            writer.transport.abort()
