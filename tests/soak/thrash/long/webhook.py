"""The owner's receiver of alerts."""

import contextlib
import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.soak.thrash.long.report import say


class Message(msgspec.Struct, frozen=True):
    at: float  # the wall time of its arrival
    text: str
    is_good: bool


class Webhook:
    """It records every message, also in `file`."""

    def __init__(self, file: Path) -> None:
        self._file = file
        file.touch()
        self.messages = msgspec.json.Decoder(Message).decode_lines(file.read_bytes())
        self.url = ""

    @contextlib.asynccontextmanager
    async def listening(self) -> AsyncIterator[None]:
        async with RawTestServer(self._receive, host="127.0.0.1") as server:
            self.url = str(server.make_url("/alerts"))
            yield

    async def _receive(self, request: web.BaseRequest) -> web.Response:
        content = await request.json()
        message = Message(time.time(), content["text"], content["good"])
        self.messages.append(message)
        with self._file.open("ab") as file:
            file.write(msgspec.json.encode(message) + b"\n")
        say(f"the webhook has got {'good' if message.is_good else 'bad'} news:\n{message.text}")
        return web.Response()
