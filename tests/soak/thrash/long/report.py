"""The output of a long run, and its patience: it repeats what a fault interrupts, and goes on after a failed check."""

import asyncio
import contextlib
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import TypeVar

import aiohttp

from dfs_core.errors import PeerError

T = TypeVar("T")

PATIENCE_S = 600.0
_PAUSE_S_MAX = 10.0


class Refused(Exception):
    """A command or request has reported a failure, as it may while a node is down."""


def say(text: str) -> None:
    print(f"{time.strftime('%X')}  {text}", flush=True)


class Failures:
    """The failed checks. They are kept in a file, so that a resumed run cannot forget them."""

    def __init__(self, file: Path) -> None:
        self._file = file
        file.touch()

    def all(self) -> list[str]:
        return self._file.read_text().splitlines()

    @contextlib.contextmanager
    def recorded(self, what: str) -> Iterator[None]:
        """Record an exception of the block as a failure of `what`, instead of raising it."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - one failure must not cost the findings of an hour
            say(f"FAILED: {what}\n{traceback.format_exc()}")
            with self._file.open("a") as file:
                print(f"{what}: {error!r:.500}", file=file)


async def until(what: str, ask: Callable[[], Awaitable[T]], within_s: float = PATIENCE_S) -> T:
    """Return the first true result of `ask`. Raises AssertionError after `within_s`."""
    give_up_at = time.monotonic() + within_s
    pause_s = 0.5
    while not (answer := await ask()):
        assert time.monotonic() < give_up_at, f"waited in vain until {what}"
        await asyncio.sleep(pause_s)
        pause_s = min(1.3 * pause_s, _PAUSE_S_MAX)
    return answer


async def repeated(attempt: Callable[[], Awaitable[T]]) -> T:
    """Return the result of `attempt`, which is repeated for some minutes if it is refused."""
    for _ in range(20):
        try:
            return await attempt()
        except (Refused, PeerError, aiohttp.ClientConnectionError, aiohttp.ClientPayloadError) as error:
            say(f"will be repeated: {error}")
        await asyncio.sleep(_PAUSE_S_MAX)
    return await attempt()
