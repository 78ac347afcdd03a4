"""A TCP relay on this machine that delays all data, as a distant network does, and counts HTTP requests."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

_PIECE_BYTES = 1 << 18
_PIECES_IN_FLIGHT = 64  # at 20 ms each way, this allows several hundred MiB/s


class Relay:
    """Forwards connections to the port `target` of `host`. `round_trip_s` may be changed at any time."""

    def __init__(self, target: int, host: str = "127.0.0.1") -> None:
        self.round_trip_s = 0.0
        self.http_requests = self.received_bytes = self.port = 0
        self._target = target
        self._host = host

    async def start(self) -> asyncio.Server:
        """Listen on a free port, which is then in `port`."""
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0, limit=_PIECE_BYTES)
        self.port = server.sockets[0].getsockname()[1]
        return server

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        replies, requests = await asyncio.open_connection(self._host, self._target, limit=_PIECE_BYTES)
        await asyncio.gather(self._carry(reader, requests, True), self._carry(replies, writer, False))

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, to_target: bool) -> None:
        in_flight: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_PIECES_IN_FLIGHT)
        delivery = asyncio.create_task(_deliver(in_flight, writer))
        with suppress(OSError):
            while not writer.is_closing() and (data := await reader.read(_PIECE_BYTES)):
                if to_target:
                    self.http_requests += data.count(b" HTTP/1.1\r\n")
                else:
                    self.received_bytes += len(data)
                await in_flight.put((time.monotonic() + self.round_trip_s / 2, data))
        await in_flight.put((0.0, b""))
        await delivery


async def _deliver(in_flight: asyncio.Queue[tuple[float, bytes]], writer: asyncio.StreamWriter) -> None:
    while (piece := await in_flight.get())[1]:
        if (wait_s := piece[0] - time.monotonic()) > 0:
            await asyncio.sleep(wait_s)
        if not writer.is_closing():
            writer.write(piece[1])
            with suppress(OSError):
                await writer.drain()
    writer.close()
