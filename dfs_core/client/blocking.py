"""`SyncClient`: the calls of `Client` without `async`, for scripts and notebooks.

They run in an event loop of their own, in one thread for all clients of the process, so they also work where a loop
is running already. The methods are made from those of `Client`; `blocking.pyi` tells type checkers about them and is
written by `docs/make_sync.py`.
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

from dfs_core.client.client import Client
from dfs_core.client.download import Retrieval

_END = object()
_BLOCK_BYTES = 2**20


class _Loop:
    """An event loop in a thread, for this process. A fork leaves the thread behind, so a child begins another one."""

    _started: tuple[int, _Loop] | None = None
    _starting = threading.Lock()

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run_forever, name="dfs-client", daemon=True)
        self._thread.start()

    def _run_forever(self) -> None:
        while True:
            with contextlib.suppress(SystemExit, KeyboardInterrupt):  # they stop a loop; the caller gets them, too
                self._loop.run_forever()

    @classmethod
    def of_process(cls) -> _Loop:
        with cls._starting:
            if cls._started is None or cls._started[0] != os.getpid():
                cls._started = os.getpid(), cls()
            return cls._started[1]

    def obstacle(self) -> str:
        """Why a call could only wait for ever; empty: it can be made."""
        if threading.current_thread() is self._thread:
            return "a callback of a SyncClient may not call it: the callback would wait for itself"
        if sys.is_finalizing():  # the thread is gone, and nobody would answer
            return "the program is ending; close files and clients before"
        return ""

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Wait for `work`. An interrupt cancels it."""
        if obstacle := self.obstacle():
            work.close()
            raise RuntimeError(obstacle)
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise


def run(work: Coroutine[Any, Any, Any]) -> Any:
    """What `work` returns. It runs in the loop of all clients."""
    return _Loop.of_process().run(work)


class SyncRetrieval:
    """One retrieve under way: iterate its blocks, or read them. As `Retrieval`."""

    def __init__(self, retrieval: Retrieval) -> None:
        self._retrieval = retrieval
        self.entry, self.stale = retrieval.entry, retrieval.stale
        self.start, self.length = retrieval.start, retrieval.length

    def __iter__(self) -> Iterator[bytes]:
        return _iterated(aiter(self._retrieval))

    def read_into(self, buffer: memoryview) -> int:
        """Fill `buffer` as far as the file goes; 0 at the end."""
        return int(run(self._retrieval.read_into(buffer)))


class SyncClient:
    """The verbs of one node. Made by `connect`; close it, or use it as `with SyncClient.connect(...)`."""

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
        """Close the link. Later calls raise RuntimeError."""
        if not self._closed:
            self._closed = True
            if self._connected[0] == os.getpid():
                run(self._connected[1].close())

    def __reduce__(self) -> tuple[Any, ...]:
        """What is sent to another process connects there."""
        return type(self), (self._connect,)

    @property
    def client(self) -> Client:
        """The client behind it, for `run`."""
        if self._closed:
            raise RuntimeError("this client is closed; connect again with SyncClient.connect()")
        if self._connected[0] != os.getpid():  # a fork shares the parent's link, which only one of them may use
            self._connected = os.getpid(), run(self._connect())
        return self._connected[1]


def _called(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(self: SyncClient, *arguments: Any, **named: Any) -> Any:
        arguments, named = tuple(map(_as_async, arguments)), {name: _as_async(one) for name, one in named.items()}
        return run(method(self.client, *arguments, **named))

    return call


def _listed(method: Callable[..., AsyncIterator[Any]]) -> Callable[..., Iterator[Any]]:
    @functools.wraps(method)
    def iterate(self: SyncClient, *arguments: Any, **named: Any) -> Iterator[Any]:
        return _iterated(method(self.client, *arguments, **named))

    return iterate


def _entered(method: Callable[..., contextlib.AbstractAsyncContextManager[Retrieval]]) -> Callable[..., Any]:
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


def _iterated(items: AsyncIterator[Any]) -> Iterator[Any]:
    try:
        while (item := run(_awaited(lambda: anext(items, _END)))) is not _END:
            yield item
    finally:
        # Python may drop an unfinished iterator in any thread, and when the program ends. Then the loop closes `items`.
        if inspect.isasyncgen(items) and not _Loop.of_process().obstacle():
            run(items.aclose())


def _as_async(value: Any) -> Any:
    """A stream of blocks may be any iterator or open file; it is read in a thread, since it may block."""
    if isinstance(value, io.IOBase):  # its iterator returns lines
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
            made = _called(method)
        elif inspect.isasyncgenfunction(method):
            made = _listed(method)
        elif inspect.isasyncgenfunction(inspect.unwrap(method)):
            made = _entered(method)
        else:
            raise TypeError(f"Client.{name} has no form without async")
        setattr(SyncClient, name, made)


_add_methods()
