"""`SyncClient`, the blocking client: the methods of `Client` without `async`, for scripts and notebooks.

Calls run on a separate event loop, in one background thread that all clients of the process share, so they also work
where an event loop is already running. The methods are generated from those of `Client` at import time. Their type
stubs are in `blocking_client.pyi`, which `tools/manual/blocking_client_stub.py` writes.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import io
import os
import sys
import threading
from collections.abc import AsyncIterable, AsyncIterator, Callable, Coroutine, Iterable, Iterator
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from dfs_core.client.api.client import Client
from dfs_core.client.transfers.download import Retrieval

_END = object()
_BLOCK_BYTES = 2**20


class _Loop:
    """The process's background event loop and its thread. Threads do not survive a fork, so a child starts its own."""

    _started: tuple[int, _Loop] | None = None
    _starting = threading.Lock()

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run_forever, name="dfs-client", daemon=True)
        self._thread.start()

    def _run_forever(self) -> None:
        while True:
            # Keep the loop running; the caller still gets them
            with contextlib.suppress(SystemExit, KeyboardInterrupt):
                self._loop.run_forever()

    @classmethod
    def of_process(cls) -> _Loop:
        with cls._starting:
            if cls._started is None or cls._started[0] != os.getpid():
                cls._started = os.getpid(), cls()
            return cls._started[1]

    def deadlock_reason(self) -> str:
        """Return the reason why a blocking call would deadlock now, or "" if it is safe to make one."""
        if threading.current_thread() is self._thread:
            return "a SyncClient cannot be called from its own callback: the callback would wait for itself"
        if sys.is_finalizing():  # the loop's thread no longer runs
            return "the interpreter is shutting down; close files and clients before the program exits"
        return ""

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Run `work` on the background loop and wait for its result. A KeyboardInterrupt cancels it."""
        if reason := self.deadlock_reason():
            work.close()
            raise RuntimeError(reason)
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise


def run(work: Coroutine[Any, Any, Any]) -> Any:
    """Run the coroutine `work` on the event loop that all blocking clients share, and return its result."""
    return _Loop.of_process().run(work)


class SyncRetrieval:
    """A download in progress, the blocking form of `Retrieval`. Iterate over its blocks, or call `read_into`."""

    def __init__(self, retrieval: Retrieval) -> None:
        self._retrieval = retrieval
        self.entry, self.stale = retrieval.entry, retrieval.stale
        self.start, self.length = retrieval.start, retrieval.length

    def __iter__(self) -> Iterator[bytes]:
        return _iterate_blocking(aiter(self._retrieval))

    def read_into(self, buffer: memoryview) -> int:
        """Read the next bytes into `buffer` and return their number, or 0 at the end of the file."""
        return int(run(self._retrieval.read_into(buffer)))


class SyncClient:
    """A blocking connection to a node, with the same methods as `Client`.

    Use `with SyncClient.connect() as client:`, or call `connect` and later `close`.
    """

    def __init__(self, connect: Callable[[], Coroutine[Any, Any, Client]]) -> None:
        self._connect = connect
        self._connected = os.getpid(), run(connect())
        self._closed = False

    @classmethod
    def connect(
        cls, control: Path | str | None = None, *, data_dir: Path | str | None = None, timeout_s: float = 5.0
    ) -> Self:
        return cls(functools.partial(Client.connect, control, data_dir=data_dir, timeout_s=timeout_s))

    @classmethod
    def connect_tls(
        cls, operator_dir: Path | str, address: str = "", *, timeout_s: float = 5.0, moves: bool = False
    ) -> Self:
        return cls(functools.partial(Client.connect_tls, operator_dir, address, timeout_s=timeout_s, moves=moves))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. Later calls raise RuntimeError."""
        if not self._closed:
            self._closed = True
            if self._connected[0] == os.getpid():
                run(self._connected[1].close())

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle only the connection parameters, so that the process that unpickles the client connects by itself."""
        return type(self), (self._connect,)

    @property
    def client(self) -> Client:
        """The underlying async `Client`. Pass its coroutines to `run`."""
        if self._closed:
            raise RuntimeError("this client is closed; connect again with SyncClient.connect()")
        if self._connected[0] != os.getpid():  # a forked child must not use its parent's connection
            self._connected = os.getpid(), run(self._connect())
        return self._connected[1]


def _wrap_coroutine(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(self: SyncClient, *arguments: Any, **named: Any) -> Any:
        arguments, named = tuple(map(_as_async, arguments)), {name: _as_async(one) for name, one in named.items()}
        return run(method(self.client, *arguments, **named))

    return call


def _wrap_generator(method: Callable[..., AsyncIterator[Any]]) -> Callable[..., Iterator[Any]]:
    @functools.wraps(method)
    def iterate(self: SyncClient, *arguments: Any, **named: Any) -> Iterator[Any]:
        return _iterate_blocking(method(self.client, *arguments, **named))

    return iterate


def _wrap_context_manager(
    method: Callable[..., contextlib.AbstractAsyncContextManager[Retrieval]],
) -> Callable[..., Any]:
    @functools.wraps(method)
    @contextlib.contextmanager
    def enter(self: SyncClient, *arguments: Any, **named: Any) -> Iterator[SyncRetrieval]:
        context = method(self.client, *arguments, **named)
        retrieval = SyncRetrieval(run(_awaited(context.__aenter__)))
        try:
            yield retrieval
        finally:
            run(_awaited(context.__aexit__, *sys.exc_info()))

    return enter


async def _awaited(work: Callable[..., Any], *arguments: Any) -> Any:
    return await work(*arguments)


def _iterate_blocking(items: AsyncIterator[Any]) -> Iterator[Any]:
    try:
        while (item := run(_awaited(lambda: anext(items, _END)))) is not _END:
            yield item
    finally:
        # Python may finalize an unfinished iterator in any thread, or at exit. If blocking is not possible here, the
        # event loop closes `items`.
        if inspect.isasyncgen(items) and not _Loop.of_process().deadlock_reason():
            run(items.aclose())


def _as_async(value: Any) -> Any:
    """Wrap an open file or an iterator as an async stream of blocks, and return other values unchanged.

    The stream reads in a thread, since reading may block.
    """
    if isinstance(value, io.IOBase):  # iterating over a file would yield lines
        return _read(iter(functools.partial(value.read, _BLOCK_BYTES), b""))
    if isinstance(value, Iterator) and not isinstance(value, AsyncIterable):
        return _read(value)
    return value


async def _read(blocks: Iterable[bytes]) -> AsyncIterator[bytes]:
    iterator = iter(blocks)
    while (block := await asyncio.to_thread(next, iterator, _END)) is not _END:
        assert isinstance(block, bytes)
        yield block


def _add_methods() -> None:
    for name, method in inspect.getmembers(Client, inspect.isfunction):
        if name.startswith("_") or name in vars(SyncClient):
            continue
        if inspect.iscoroutinefunction(method):
            wrapper = _wrap_coroutine(method)
        elif inspect.isasyncgenfunction(method):
            wrapper = _wrap_generator(method)
        elif inspect.isasyncgenfunction(inspect.unwrap(method)):
            wrapper = _wrap_context_manager(method)
        else:
            raise TypeError(f"internal error: Client.{name} cannot be wrapped as a blocking method")
        setattr(SyncClient, name, wrapper)


_add_methods()
