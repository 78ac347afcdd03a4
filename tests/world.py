"""A real node in this process and a real client of it: what a node promises is tested with this.

Only its chunks are kept in memory. `world` is started once for all tests of a file, so each test uses keys of its own
(`World.key`). Tests that change settings or members, or count what is there, take `own_world`. Both live in one event
loop of the file: a coroutine as a fixture that uses them needs `@pytest_asyncio.fixture(loop_scope="module")`.
"""

import asyncio
import io
import os
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, redirect_stderr, redirect_stdout
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest
import pytest_asyncio

from dfs_core.cli.main import main
from dfs_core.client import Client
from dfs_core.encoding.control_messages import EventRecorded, FileMoved, NodeStatus, RetrieveFile
from dfs_core.encoding.message import Message
from dfs_core.errors import PeerUnreachable
from dfs_core.limits import CHUNK_BYTES_MIN, GIB, MIB
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.events import Subscription
from dfs_core.server import Node, NodeConfig
from dfs_core.server.cluster_init import InitResult, init
from dfs_core.server.cluster_join import join
from dfs_core.server.environment import Environment
from dfs_core.store.base import ChunkStore, Durability
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.transport.exchange import Exchange, Handler
from dfs_core.transport.link import Link, connect_local

CHUNK = CHUNK_BYTES_MIN  # the size of chunks in this cluster


async def until(reached: Callable[[], bool]) -> None:
    async with asyncio.timeout(30):
        while not reached():
            await asyncio.sleep(0.005)


async def recorded(watcher: Subscription, part: str) -> str:
    """Wait for a line with this text in the list of events of a node. `watcher`: of `Node.events.subscribe()`."""
    async with asyncio.timeout(30):
        while True:
            event = await watcher.next()
            if isinstance(event, EventRecorded) and part in event.text:
                return event.text


async def answer_when(ask, reached):
    """Ask until the answer is as wanted."""
    async with asyncio.timeout(30):
        while not reached(answer := await ask()):
            await asyncio.sleep(0.01)
    return answer


async def status_when(client: Client, reached: Callable[[NodeStatus], object]) -> NodeStatus:
    return await answer_when(client.status, reached)


class _Yes(io.StringIO):
    """A terminal at which somebody agrees to everything."""

    def isatty(self) -> bool:
        return True

    def readline(self, *_: object) -> str:
        return "yes\n"


class World:
    """The node, its client, and what can happen between them."""

    founded: InitResult
    node: Node
    client: Client

    def __init__(self, folder: Path) -> None:
        """Use `running`."""
        self.place = folder
        self.chunks: dict[NodeId, MemoryChunkStore] = {}  # of each node; a test may damage or lose some
        self.nodes: dict[NodeId, Node] = {}  # those that run
        self.requests: list[Message] = []  # of clients
        self.answers: dict[type[Message], Message | Callable[[Any], Message | None]] = {}  # unless None
        self.held: dict[type[Message], asyncio.Event] = {}  # what such requests wait for
        self.meanwhile: dict[type[Message], Callable[[], Awaitable[object]]] = {}  # once, before it is answered
        self.changes: dict[type[Message], Callable[[Any], Message]] = {}  # to answers of these types
        self.cut_after: int | None = None  # so many bytes of a retrieved file, the link is lost once
        self.is_stuck = False  # transfers stop when they have first told the client of their progress
        self.link: Link | None = None  # the node's end of the one that a client used last
        self.folder = ""  # for the keys of this test
        self._stack, self._ends = AsyncExitStack(), dict[NodeId, AsyncExitStack]()
        self._stores: dict[str, MemoryChunkStore] = {}  # by folder
        self.folders: dict[NodeId, str] = {}  # below `place`

    @classmethod
    @asynccontextmanager
    async def running(cls, folder: Path):
        """A cluster of one node."""
        world = cls(folder)
        world.founded = await asyncio.to_thread(
            init, folder / "n1", listen="127.0.0.1:0", capacity=GIB, chunk_bytes=CHUNK
        )
        async with world._stack as stack:
            world.node = await world._start("n1")
            world.client = await stack.enter_async_context(Client.connect(world.control))
            await until(lambda: world.node.full.writer.chunk_bytes() == CHUNK)  # the settings are read
            yield world

    async def _start(self, name: str) -> Node:
        store = self._stores.setdefault(name, MemoryChunkStore())

        async def opened(place: Path, *, capacity_bytes: int | None, durability: Durability) -> ChunkStore:
            return store

        around = Environment(open_store=opened, local_requests=self._around)
        ending = await self._stack.enter_async_context(AsyncExitStack())
        node = await ending.enter_async_context(Node(NodeConfig.load(self.place / name), around))
        self._ends[node.node_id], self.nodes[node.node_id] = ending, node
        self.chunks[node.node_id], self.folders[node.node_id] = store, name
        return node

    @property
    def control(self) -> Path:
        return Path(str(self.node.ready_line["control"]))

    def key(self, name: str = "") -> str:
        """A key that only this test uses. Without a name, the beginning of all of them."""
        return f"{self.folder}/{name}"

    async def put(self, *names: str, data: bytes = b"x") -> None:
        """Store the same content under several keys of this test."""
        for name in names:
            await self.client.store(self.key(name), data)

    async def names(self, prefix: str = "") -> list[str]:
        """The keys of this test, as in `put`."""
        return [entry.key.removeprefix(self.key()) async for entry in self.client.keys(self.key(prefix))]

    def asked(self, kind):
        """The requests of one kind that clients sent during this test."""
        return [request for request in self.requests if isinstance(request, kind)]

    async def ask(self, request: Message, upload: bytes = b"") -> tuple[Message, bytes]:
        """The answer to a request that `Client` never sends, with the bytes behind it."""
        link = await connect_local(self.control)
        try:
            async with await link.open(request, timeout_s=10, last=not upload) as exchange:
                if upload:
                    await exchange.send(upload, last=True)
                answer = await exchange.reply(timeout_s=10)
                assert isinstance(answer, Message)
                content = b""
                while part := await exchange.read(1 << 20):
                    content += part
                return answer, content
        finally:
            await link.close()

    async def join(self, role: str = "vault") -> Node:
        """Another node, linked to the first one. It ends with this world."""
        name = f"n{len(self.chunks) + 1}"
        line = await self.node.invite(role, 600.0)
        await asyncio.to_thread(join, line, self.place / name, listen="127.0.0.1:0", capacity=GIB)
        node = await self._start(name)
        await until(lambda: node.node_id in self.node.full.context.peers.alive())
        return node

    async def client_of(self, node: Node) -> Client:
        """A client of another node than the first, which ends with this world."""
        return await self._stack.enter_async_context(Client.connect(str(node.ready_line["control"])))

    async def stop(self, node: Node) -> None:
        """End a node, without waiting for the others."""
        del self.nodes[node.node_id]
        await self._ends.pop(node.node_id).aclose()

    async def end(self, node: Node) -> None:
        """Stop a node that has joined, and wait until the first one has noticed."""
        await self.stop(node)
        await until(lambda: node.node_id not in self.node.full.context.peers.alive())

    async def start(self, name: str) -> Node:
        """A node that has ended runs again. `name`: of its folder; the first one has `n1`."""
        return await self._start(name)

    async def run(self, *arguments, node=None, folder="", given=""):
        """A command as somebody types it at a node, by default at the first one: exit code and output.

        Questions are answered with yes. `folder`: of a node that does not run. `given`: on standard input.
        """
        place = self.place / (folder or self.folders[(node or self.node).node_id])
        home, listen = str(self.place / "home"), "127.0.0.1:0"
        out = io.TextIOWrapper(written := io.BytesIO(), encoding="utf-8")
        with (
            patch.dict(os.environ, DFS_DATA_DIR=str(place), DFS_HOME=home, DFS_LISTEN=listen),
            patch.object(sys, "stdin", io.StringIO(given) if given else _Yes()),
            redirect_stdout(out),
            redirect_stderr(out),
        ):
            code = await asyncio.to_thread(main, arguments)
            out.flush()
        return code, written.getvalue().decode()

    @asynccontextmanager
    async def stopped(self) -> AsyncGenerator[None]:
        """The first node is away meanwhile."""
        await self.stop(self.node)
        yield
        self.node = await self._start("n1")

    def lose_link(self, message: Message) -> Message:
        """The link is lost once: in `answers` before the node does anything, in `changes` with its answer."""
        assert self.link is not None
        self.answers.pop(type(message), None)
        self.changes.pop(type(message), None)
        self.link.drop("the test cuts it")
        return message

    def refuse(self, kind: type[Message], error: Exception) -> None:
        """The answer to requests of this type is an error."""

        def fail(_: Message) -> Message:
            raise error

        self.answers[kind] = fail

    def hold(self, kind: type[Message]) -> asyncio.Event:
        """Requests of this type wait until the event is set."""
        return self.held.setdefault(kind, asyncio.Event())

    def calm(self) -> None:
        """The node and its links work as always."""
        for faults in (self.answers, self.changes, self.meanwhile, self.held):
            faults.clear()
        self.cut_after, self.is_stuck = None, False

    async def use_large_chunks(self) -> None:
        """For tests of large files, which would take longer with many small ones."""
        if self.node.full.writer.chunk_bytes() != MIB:
            await self.client.change_setting("chunk_bytes", MIB)
            await until(lambda: self.node.full.writer.chunk_bytes() == MIB)

    async def empty(self) -> None:
        """Delete all keys with their history."""
        self.calm()
        for removed in (False, True):
            while page := (await self.client.page_keys(removed=removed, folders=True)).entries:
                await self.client.remove([entry.key for entry in page], purge=True)

    def lose(self, address: str, node: str) -> None:
        """The node has this chunk no more, and does not know it."""
        del self.chunks[NodeId.parse(node)].chunks[Address.parse(address)]

    @contextmanager
    def without_leader(self) -> Iterator[AsyncMock]:
        """Nobody can say how far the log goes."""
        with patch.object(self.node.full.consensus, "catch_up", AsyncMock(return_value=False)) as asked:
            yield asked

    def _around(self, handler: Handler) -> Handler:
        async def handle(exchange: Exchange) -> None:
            request = exchange.request
            assert isinstance(request, Message)
            self.requests.append(request)
            self.link = exchange.link
            if self.is_stuck:
                exchange.event = partial(self._tell_once, exchange.event)
            if self.cut_after is not None and isinstance(request, RetrieveFile):
                self._cut(exchange)
            exchange.respond = partial(self._respond, exchange.respond)
            if held := self.held.get(type(request)):
                await held.wait()
            if meanwhile := self.meanwhile.pop(type(request), None):
                await meanwhile()
            answer = self.answers.get(type(request))
            if callable(answer):
                answer = answer(request)
            if answer:
                await exchange.respond(answer)
            else:
                await handler(exchange)

        return handle

    async def _respond(self, respond: Callable[[Message], Awaitable[None]], answer: Message) -> None:
        if change := self.changes.get(type(answer)):
            answer = change(answer)
        await respond(answer)

    async def _tell_once(self, tell: Callable[[Message], Awaitable[None]], event: Message) -> None:
        await tell(event)
        await asyncio.Event().wait()

    def _cut(self, exchange: Exchange) -> None:
        send, tell = exchange.send, exchange.event

        async def send_some(data: bytes | bytearray | memoryview, *, last: bool = False) -> None:
            if self.cut_after is None:
                await send(data, last=last)
                return
            await send(memoryview(data)[: self.cut_after])
            self.cut_after -= len(data)
            end_at(0)

        async def tell_some(event: Message) -> None:
            await tell(event)
            if isinstance(event, FileMoved):  # the node writes into the client's file
                end_at(event.done)

        def end_at(done: int) -> None:
            if self.cut_after is not None and self.cut_after <= done:
                self.cut_after = None
                exchange.link.drop("the test cuts it")
                raise PeerUnreachable(exchange.link.name, "the test cuts it")  # or the node would write on for a moment

        exchange.send, exchange.event = send_some, tell_some


_numbers = count(1)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world_of_file(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    async with World.running(tmp_path_factory.mktemp("world")) as made:
        yield made


@pytest.fixture
def world(world_of_file: World) -> Iterator[World]:
    """The one of this file, as if it were new, but for the keys of other tests."""
    made = world_of_file
    made.folder = f"test {next(_numbers)}"
    made.requests.clear()
    yield made
    made.calm()


@pytest_asyncio.fixture(loop_scope="module")
async def own_world(tmp_path: Path) -> AsyncIterator[World]:
    """One for a single test."""
    async with World.running(tmp_path) as made:
        made.folder = "test"
        yield made
