"""Bound the memory for the content that clients send and receive, so that a stalled client holds up no other.

Invariant: nobody waits for a budget whose holders wait for a client. Uploads and downloads each have two budgets:

- `held` is for buffers that may wait for a client. Nobody waits for it: without room in it, the data is spooled.
- `working` is for data on its way between the spool and the chunks. Its holders never wait for a client.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

from dfs_core.limits import SPOOL_PIECE_BYTES
from dfs_core.replication.chunks.transfer_limits import Budget
from dfs_core.replication.files.spool import Spool, SpoolFile
from dfs_core.util.buffers import recycled_buffer


class ByteSource(Protocol):
    """A stream that provides the content of a file to upload."""

    async def read_into(self, buffer: memoryview) -> int:
        """Fill `buffer` and return the number of bytes read, which is less than its size only at the end of the
        stream.
        """
        ...


# Spools the given number of a source's next bytes, so that reading them waits for no client.
Prefetch = Callable[[int], Awaitable[None]]


class Section:
    """The next `length` bytes of an upload, at the start of `buffer`. Its budget is released at the end of `with`."""

    def __init__(self, buffer: memoryview, length: int, lease: ExitStack) -> None:
        self.buffer, self.length = buffer, length
        self._lease = lease
        lease.callback(self._forget_buffer)

    def __enter__(self) -> Section:
        return self

    def __exit__(self, *raised: object) -> None:
        self._lease.__exit__(*raised)  # type: ignore[arg-type]

    def _forget_buffer(self) -> None:
        self.buffer = memoryview(b"")


class ClientMemory:
    """The two budgets and the spool file of one direction."""

    def __init__(self, held_bytes: int, working_bytes: int, spool_directory: Path | None) -> None:
        self.held, self.working = Budget(held_bytes), Budget(working_bytes)
        self.spool_file = SpoolFile(spool_directory)

    async def receive(self, source: ByteSource, size: int, prefetch: Prefetch | None, *, step: int = 0) -> Section:
        """Read up to `size` bytes from `source`, `step` at a time. Leave the result before you wait for a client again.

        `prefetch` is None if `source` waits for no client.
        """
        budget = self.held
        if not budget.try_acquire(size):
            if prefetch is not None:
                await prefetch(size)
            budget = self.working
            await budget.acquire(size)
        with ExitStack() as lease:
            lease.callback(budget.release, size)
            buffer = recycled_buffer(size)
            length = 0
            while part := buffer[length:][: step or size]:
                count = await source.read_into(part)
                length += count
                if count < len(part):
                    break
            buffer[length:] = bytes(size - length)  # a short read must not leave earlier content
            return Section(buffer, length, lease.pop_all())


class SpoolingSource:
    """A source that waits for a client, with the `Prefetch` for it. It must be closed."""

    def __init__(self, source: ByteSource, memory: ClientMemory, set_pressure: Callable[[bool], None]) -> None:
        """`set_pressure` is told whether memory is short, so that the client may then send less in advance."""
        self._source, self._set_pressure = source, set_pressure
        self._spool = Spool(memory.spool_file)

    async def prefetch(self, size: int) -> None:
        self._set_pressure(True)
        buffer = memoryview(bytearray(min(size, SPOOL_PIECE_BYTES)))
        for at in range(0, size, SPOOL_PIECE_BYTES):
            wanted = buffer[: size - at]
            count = await self._source.read_into(wanted)
            await self._spool.write(wanted[:count])
            if count < len(wanted):
                return

    async def read_into(self, buffer: memoryview) -> int:
        if self._spool:  # it ends within `buffer` only if the source does
            return await self._spool.read_into(buffer)
        self._set_pressure(False)
        return await self._source.read_into(buffer)

    def close(self) -> None:
        self._spool.close()


class OutgoingContent:
    """Content that waits until a client takes it: in memory if `held` has room, else spooled. It must be closed."""

    def __init__(self, memory: ClientMemory) -> None:
        self._held, self._spool = memory.held, Spool(memory.spool_file)
        self._parts: Sequence[bytes | memoryview] = ()
        self._held_bytes = 0

    async def keep(self, parts: Sequence[bytes | memoryview], memory_bytes: int) -> None:
        """Take the content. `memory_bytes` is the size of the buffers of which `parts` are views."""
        if self._held.try_acquire(memory_bytes):
            self._parts, self._held_bytes = parts, memory_bytes
            return
        for part in parts:
            await self._spool.write(part)

    async def parts(self) -> AsyncGenerator[memoryview, None]:
        for part in self._parts:
            yield memoryview(part)
        while self._spool:
            yield await self._spool.read()

    def close(self) -> None:
        self._held.release(self._held_bytes)
        self._parts, self._held_bytes = (), 0
        self._spool.close()
