"""Unit tests of the thrasher's components. tests/process/server/test_survival.py runs the whole thrasher briefly."""

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from dfs_core.client import DfsError, NoMajority, OutcomeUnknown
from tests.soak.thrash.nodes import Proxies
from tests.soak.thrash.storm import Key, ThrashClient, Timing


@pytest.mark.needs("linux")
@pytest.mark.real_time
async def test_bytes_of_a_cut_direction_arrive_after_it_is_healed():
    received = bytearray()

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while block := await reader.read(100):
            received.extend(block)
            writer.write(block)
        writer.close()

    proxies = Proxies(lambda: {"us": os.getpid()})
    async with await asyncio.start_server(echo, "127.0.0.1", 0) as listener:
        port = listener.sockets[0].getsockname()[1]
        reader, writer = await asyncio.open_connection("127.0.0.1", await proxies.open("n1", port))
        other, to_other = await asyncio.open_connection("127.0.0.1", await proxies.open("n2", port))
        proxies.cut("us", "n1")
        writer.write(b"held back")
        for _ in range(3):  # round trips through the open proxy give the blocked bytes time to arrive
            to_other.write(b"x")
            assert await other.readexactly(1) == b"x"
        assert b"held back" not in received
        await proxies.heal()
        assert await reader.readexactly(9) == b"held back"
        await proxies.close()


SHOWN = """
import time
from tests.soak.thrash.skewed import skew
from dfs_core.clock import SystemClock
before = time.monotonic()
skew(86400.0)
print(time.time(), SystemClock().wall(), time.monotonic() - before < 3600)
"""


def test_the_wall_clocks_are_wrong_and_the_monotonic_one_is_not():
    done = subprocess.run([sys.executable, "-c", SHOWN], capture_output=True, text=True, check=True)
    *walls, monotonic = done.stdout.split()
    assert all(86_000 < float(shown) - time.time() < 87_000 for shown in walls)
    assert monotonic == "True"


def client() -> ThrashClient:
    return ThrashClient("c", list, Random(1), [], Timing.for_duration(1.0))


@pytest.mark.parametrize(
    ("error", "holds"),
    [
        (None, {None}),
        (NoMajority([]), {b"old"}),
        (OutcomeUnknown("cut off"), {b"old", None}),
        (DfsError("something else"), {b"old", None}),
        (asyncio.CancelledError(), {b"old", None}),
    ],
    ids=["acknowledged", "refused", "unknown", "any other error", "interrupted"],
)
async def test_possible_contents_follow_from_the_outcome_of_a_change(error, holds):
    key = Key("k", {b"old"})
    with suppress(asyncio.CancelledError):
        await client().remove(SimpleNamespace(remove=AsyncMock(side_effect=error)), key)
    assert key.may_hold == holds


class Reader:
    """A fake client that returns the same content for every key."""

    def __init__(self, content: bytes, *, stale: bool) -> None:
        self.content, self.stale = content, stale

    @asynccontextmanager
    async def retrieve_stream(self, _: str):
        yield self

    async def __aiter__(self) -> AsyncIterator[bytes]:
        yield self.content


async def test_unexpected_bytes_fail_unless_the_read_is_stale():
    key = Key("k", {b"stored"})
    await client().retrieve(Reader(b"stored", stale=False), key)
    await client().retrieve(Reader(b"older", stale=True), key)
    with pytest.raises(AssertionError, match="is read as 5 bytes"):
        await client().retrieve(Reader(b"other", stale=False), key)
