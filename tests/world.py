"""A real node in the test's process and a real client connected to it, for testing a node's behaviour.

Unlike in production, chunks are kept in memory, and the workers that add or delete chunks start paused: they would
change what a test counts. `World.resume` starts them.

The `world` fixture is started once per test file, so each test must use separate keys (`World.key`). Tests that change
settings or members, or that count everything in the cluster, use `own_world`. Both run in one event loop per file, so
an async fixture that uses them needs `@pytest_asyncio.fixture(loop_scope="module")`.

What holds for one disk must hold for several. A node that is named in `world.three_disks` gets three, with packs that
are full after two chunks (`support/real_disks.py`). The fixtures of the tests of repair, damage and drills have this as
a parameter. Among the real nodes of `test_corruption.py` and of the emergencies, some have three disks.

A vault keeps no key for a node with autolock on its own machine. Nodes that are named in `world.machines`, and
processes with different values of `DFS_TEST_MACHINE`, act as if they were on different machines.
"""

import asyncio
import io
import os
import shutil
import sys
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, redirect_stderr, redirect_stdout, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest
import pytest_asyncio

from dfs_core.cli.main import main
from dfs_core.client import Client
from dfs_core.clock import SystemClock
from dfs_core.encoding.control_messages import CopyKey, EventRecorded, FileMoved, RetrieveFile
from dfs_core.encoding.folder_move_messages import CopyKeys, KeysCopied
from dfs_core.encoding.message_base import Message
from dfs_core.errors import PeerUnreachable
from dfs_core.limits import CHUNK_BYTES_MIN, GIB, MIB
from dfs_core.model.ids import IMPORT_RECORDS, Address, NodeId
from dfs_core.replication.event_bus import Subscription
from dfs_core.replication.log import base_level
from dfs_core.replication.workers import feature_level, worker
from dfs_core.replication.workers.worker import WorkerRunner
from dfs_core.server import Node, NodeConfig
from dfs_core.server.config import PORT_DEFAULT
from dfs_core.server.creation import cluster_init
from dfs_core.server.creation.cluster_init import InitResult, init
from dfs_core.server.creation.cluster_join import join
from dfs_core.server.databases.db_repair import RestartRequired, restart_cause
from dfs_core.server.node_dependencies import Environment
from dfs_core.store.base import ChunkStore, Durability
from dfs_core.store.durable_io import DiskReserve
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.transport.exchange import Exchange, Handler
from dfs_core.transport.link import Link, connect_local
from tests.support.real_disks import RealDisks, add_two_disks
from tests.support.virtual_time import WITHIN_S, advance_until

CHUNK = CHUNK_BYTES_MIN  # the size of chunks in this cluster
CHUNK_WORKERS = ("snapshot", "collect", "expire", "resync", "rebalance")  # they add or delete chunks
_small_reserve = partial(
    DiskReserve, size_bytes=MIB // 4
)  # allocating the real size is half the cost of a node's start


async def recorded(watcher: Subscription, part: str) -> str:
    """Wait for an event whose text contains `part`, and return the text. `watcher` is from
    `Node.events.subscribe()`.
    """
    async with asyncio.timeout(WITHIN_S):
        while True:
            event = await watcher.next()
            if isinstance(event, EventRecorded) and part in event.text:
                return event.text


def back_up_running(data_dir: Path, backup: Path) -> None:
    """Copy the data directory of a running node, without the temporary files that its threads may rename meanwhile."""
    shutil.copytree(data_dir, backup, ignore=shutil.ignore_patterns("*.sock", "*.new"))


class _Keyboard(io.StringIO):
    """A fake terminal that gives `answers` to the first questions, and yes to all later ones."""

    def __init__(self, answers: Sequence[str]) -> None:
        super().__init__()
        self._answers = iter(answers)

    def isatty(self) -> bool:
        return True

    def readline(self, *_: object) -> str:
        return f"{next(self._answers, 'yes')}\n"


class MachineClock(SystemClock):
    """The clock of one node's machine, which a test may set wrong."""

    ahead_s = 0.0
    is_synchronized = False

    def wall(self) -> float:
        return super().wall() + self.ahead_s


class World:
    """A node and its client, with hooks to inject faults between them."""

    founded: InitResult
    node: Node
    client: Client

    def __init__(self, folder: Path) -> None:
        """Use `World.running` instead of calling this directly."""
        self.place = folder
        self.chunks: dict[NodeId, MemoryChunkStore | RealDisks] = {}  # by node; a test may damage or delete chunks
        self.nodes: dict[NodeId, Node] = {}  # the running nodes
        self.requests: list[Message] = []  # all requests from clients
        self.answers: dict[type[Message], Message | Callable[[Any], Message | None]] = {}  # canned responses
        self.held: dict[type[Message], asyncio.Event] = {}  # requests of these types wait for the event
        self.meanwhile: dict[type[Message], Callable[[], Awaitable[object]]] = {}  # run once, before the handler
        self.changes: dict[type[Message], Callable[[Any], Message]] = {}  # rewrite responses of these types
        self.around: Callable[[Exchange, Handler], Awaitable[None]] | None = None  # calls the handler of each request
        self.cut_after: int | None = None  # drop the link once, after this many bytes of a download
        self.is_stuck = False  # transfers hang after their first progress event
        self.link: Link | None = None  # the node's end of the link that a client used last
        self.folder = ""  # the key prefix of the current test
        self._stack, self._node_stacks = AsyncExitStack(), dict[NodeId, AsyncExitStack]()
        self._stores: dict[str, MemoryChunkStore | RealDisks] = {}  # by name of the data directory
        self.on_disk: set[str] = set()  # names of the data directories that get a real chunk store
        self.three_disks: set[str] = set()  # names of those that get three disks with small packs at their next start
        self.machines: dict[str, str] = {}  # by name of the data directory, for nodes that act as if on another machine
        self.addresses: dict[str, list[str]] = {}  # by that name too: the IP addresses of a node's machine
        self.clocks: dict[str, MachineClock] = defaultdict(MachineClock)  # by that name too
        self.folders: dict[NodeId, str] = {}  # names of the data directories below `place`
        self.restarts = False  # nodes restart to convert their files, as in a process; they keep their ports
        self.variables: dict[str, str] = {}  # override the environment of the commands of `run`
        self._paused = set(CHUNK_WORKERS)
        self._runners: list[WorkerRunner] = []

    @classmethod
    @asynccontextmanager
    async def running(cls, folder: Path):
        """Create and run a one-node cluster in `folder`."""
        world = cls(folder)
        async with world._stack:
            await world._found()
            yield world

    async def _found(self, **options: Any) -> None:
        self.founded = await asyncio.to_thread(
            init, self.place / "n1", listen="127.0.0.1:0", capacity=GIB, chunk_bytes=CHUNK, **options
        )
        self.node = await self._start("n1")
        self.client = await self._stack.enter_async_context(Client.connect(self.control))
        await advance_until(lambda: self.node.full.writer.chunk_bytes() == CHUNK)  # wait for the settings to load

    async def found_again(self, **options: Any) -> None:
        """Replace the cluster, which must still be as it was created, by one for which `init` gets `options`."""
        await self.client.close()
        await self.stop(self.node)
        del self.chunks[self.node.node_id], self._stores["n1"]
        shutil.rmtree(self.place / "n1")
        await self._found(**options)

    async def found_at_level(self, level: int, monkeypatch: pytest.MonkeyPatch) -> None:
        """Replace the cluster by one that stays at the feature level of an older release until the patch is undone."""
        monkeypatch.setattr(base_level, "BASE_LEVEL", level)
        for module in (cluster_init, feature_level):
            monkeypatch.setattr(module, "FEATURE_LEVEL", level)
        await self.found_again(placement_groups=False)

    async def _start(self, name: str, **settings: object) -> Node:
        if name in self.three_disks and not isinstance(self._stores.get(name), RealDisks):
            await add_two_disks(self.place / name)
            self._stores[name] = RealDisks()
        store = self._stores.setdefault(name, MemoryChunkStore())

        async def opened(place: Path, *, capacity_bytes: int | None, durability: Durability) -> ChunkStore:
            return store

        environment = Environment(random=Random(name), local_requests=self._with_faults, reserve=_small_reserve)
        environment = replace(environment, own_addresses=lambda: self.addresses.get(name, ()))
        clock = self.clocks[name]
        environment = replace(environment, clock=clock, is_clock_synchronized=lambda: clock.is_synchronized)
        environment = replace(environment, can_restart=lambda: self.restarts)
        if name in self.machines:
            environment = replace(environment, kernel_id=lambda: self.machines[name])
        if isinstance(store, RealDisks):
            environment = replace(environment, open_store=store.open)
        elif name not in self.on_disk:
            environment = replace(environment, open_store=opened)
        node_stack = await self._stack.enter_async_context(AsyncExitStack())
        with patch.object(worker, "WorkerRunner", self._runner), self._without_own_pauses():
            config = NodeConfig.load(self.place / name, settings)
            if config.listen.endswith(f":{PORT_DEFAULT}"):  # as after a restore; tests run at once, and on loopback
                config = NodeConfig.load(self.place / name, {**settings, "listen": "127.0.0.1:0"})
            node = await node_stack.enter_async_context(Node(config, environment))
        self._node_stacks[node.node_id], self.nodes[node.node_id] = node_stack, node
        self.chunks[node.node_id], self.folders[node.node_id] = store, name
        node._work.add_done_callback(partial(self._restart_if_required, node))
        return node

    def _restart_if_required(self, node: Node, work: asyncio.Task[None]) -> None:
        cause = restart_cause(work.exception()) if self.restarts and not work.cancelled() else None
        if isinstance(cause, RestartRequired):
            self._stack.push_async_callback(asyncio.wait_for, asyncio.create_task(self._restart(node, cause)), None)

    async def _restart(self, node: Node, cause: RestartRequired) -> None:
        name = self.folders[node.node_id]
        self.listen_at(name, str(node.ready_line["listen"]))
        with suppress(ExceptionGroup):  # it holds `cause`
            await self.stop(node)
        cause.prepare(self.place / name)
        started = await self._start(name, listen=node.ready_line["listen"])  # a running command sets DFS_LISTEN
        if node is self.node:
            self.node = started

    def listen_at(self, name: str, address: str) -> None:
        """Give the node a fixed port from its next start on, as on a real machine."""
        path = self.place / name / "node.toml"
        others = [line for line in path.read_text().splitlines() if not line.startswith("listen")]
        path.write_text("\n".join([f'listen = "{address}"', *others, ""]))

    def _without_own_pauses(self):
        """Keep the workers that this world pauses out of the problems of a node that starts in the block."""
        problems = worker.WorkerPool.problems

        def others(pool):
            return [each for each in problems(pool) if each.kind != "worker_paused" or each.subject not in self._paused]

        return patch.object(worker.WorkerPool, "problems", others)

    def _runner(self, *arguments: Any, **named: Any) -> WorkerRunner:
        self._runners.append(runner := WorkerRunner(*arguments, **named))
        runner.paused = runner.worker.name in self._paused
        return runner

    def resume(self, *names: str) -> None:
        """Run these of the `CHUNK_WORKERS`, or all of them, on all present and future nodes."""
        self._set_paused(self._paused - set(names or CHUNK_WORKERS))

    def pause(self, *names: str) -> None:
        """Pause these of the `CHUNK_WORKERS` again, or all of them."""
        self._set_paused(self._paused | set(names or CHUNK_WORKERS))

    def _set_paused(self, names: set[str]) -> None:
        for runner in self._runners:
            if runner.worker.name in names - self._paused:
                runner.pause()
            elif runner.worker.name in self._paused - names:
                runner.resume()
        self._paused = names

    @property
    def control(self) -> Path:
        return Path(str(self.node.ready_line["control"]))

    def key(self, name: str = "") -> str:
        """Return a key that only this test uses. Without `name`, return the prefix of all such keys."""
        return f"{self.folder}/{name}"

    async def put(self, *names: str, data: bytes = b"x") -> None:
        """Store the same content under several keys of this test."""
        for name in names:
            await self.client.store(self.key(name), data)

    async def names(self, prefix: str = "") -> list[str]:
        """Return this test's keys that start with `prefix`, as the names that `put` takes."""
        return [entry.key.removeprefix(self.key()) async for entry in self.client.keys(self.key(prefix))]

    def asked(self, kind):
        """Return the requests of type `kind` that clients sent during this test."""
        return [request for request in self.requests if isinstance(request, kind)]

    async def ask(self, request: Message, upload: bytes = b"") -> tuple[Message, bytes]:
        """Send a raw request, such as one that `Client` never sends. Return the response and the bytes after it."""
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

    async def join(self, role: str = "vault", **options: Any) -> Node:
        """Add a node to the cluster and wait until it is connected to the first node. It stops with this world.

        `options` are passed to `cluster_join.join`.
        """
        name = f"n{len(self.chunks) + 1}"
        invitation = await self.node.invite(role, 600.0)
        await asyncio.to_thread(join, invitation, self.place / name, listen="127.0.0.1:0", capacity=GIB, **options)
        node = await self._start(name)
        await advance_until(lambda: node.node_id in self.node.full.context.peers.alive())
        return node

    async def client_of(self, node: Node) -> Client:
        """Return a client of `node`. It is closed with this world."""
        return await self._stack.enter_async_context(Client.connect(str(node.ready_line["control"])))

    async def operator(
        self,
        name: str,
        can: str = "store",
        *,
        node: Node | None = None,
        folder: str = "",
        limited_to: Sequence[str] = (),
    ) -> Client:
        """Admit an operator, and return its client. `node` invites and serves it, by default the first one.

        Its directory is `folder`, or else `name`, below `place`. `limited_to` are the folders that it may use.
        """
        place, node = self.place / (folder or name), node or self.node
        invited = await (await self.client_of(node)).invite("operator", 600, can=can, folders=limited_to)
        await asyncio.to_thread(join, invited.line, place, name=name)
        address = str(node.ready_line["listen"])
        return await self._stack.enter_async_context(Client.connect_tls(place, address))

    async def stop(self, node: Node) -> None:
        """Stop a node, without waiting for the others to notice."""
        del self.nodes[node.node_id]
        await self._node_stacks.pop(node.node_id).aclose()

    async def end(self, node: Node) -> None:
        """Stop a node that has joined, and wait until the first one has noticed."""
        await self.stop(node)
        await advance_until(lambda: node.node_id not in self.node.full.context.peers.alive())

    async def start(self, name: str) -> Node:
        """Start a stopped node. `name` is the name of its data directory, which is `n1` for the first node."""
        return await self._start(name)

    async def run(self, *arguments, node=None, folder="", given="", answers=()):
        """Run a `dfs-core` command on `node`, by default the first one. Return its exit code and output.

        `folder` selects a node by the name of its data directory, for one that is not running. `given` is the standard
        input; without it, the first questions get `answers` at a terminal, and all others yes.
        """
        place = self.place / (folder or self.folders[(node or self.node).node_id])
        home, listen = str(self.place / "home"), "127.0.0.1:0"
        out = io.TextIOWrapper(written := io.BytesIO(), encoding="utf-8")
        with (
            patch.dict(os.environ, DFS_DATA_DIR=str(place), DFS_HOME=home, DFS_LISTEN=listen),
            patch.dict(os.environ, self.variables),
            patch.object(sys, "stdin", io.StringIO(given) if given else _Keyboard(answers)),
            redirect_stdout(out),
            redirect_stderr(out),
        ):
            code = await asyncio.to_thread(main, arguments)
            out.flush()
        return code, written.getvalue().decode()

    @asynccontextmanager
    async def stopped(self) -> AsyncGenerator[None]:
        """Stop the first node for the duration of the block."""
        await self.stop(self.node)
        yield
        self.node = await self._start("n1")

    def lose_link(self, message: Message) -> Message:
        """Drop the client's link once.

        Put this in `answers` to drop it before the node handles a request, or in `changes` to lose the response.
        """
        assert self.link is not None
        self.answers.pop(type(message), None)
        self.changes.pop(type(message), None)
        self.link.drop("dropped by the test")
        return message

    def refuse(self, kind: type[Message], error: Exception) -> None:
        """Make the node respond to requests of type `kind` with `error`."""

        def fail(_: Message) -> Message:
            raise error

        self.answers[kind] = fail

    def hold(self, kind: type[Message]) -> asyncio.Event:
        """Make requests of type `kind` wait until the returned event is set."""
        return self.held.setdefault(kind, asyncio.Event())

    def calm(self) -> None:
        """Remove all injected faults."""
        for faults in (self.answers, self.changes, self.meanwhile, self.held):
            faults.clear()
        self.cut_after, self.is_stuck = None, False
        self.around = None

    async def use_large_chunks(self) -> None:
        """Switch to chunks of 1 MiB, which speeds up tests with large files."""
        if self.node.full.writer.chunk_bytes() != MIB:
            await self.client.change_setting("chunk_bytes", MIB)
            await advance_until(lambda: self.node.full.writer.chunk_bytes() == MIB)

    async def empty(self) -> None:
        """Delete all keys with their history, and the records of imports."""
        self.calm()
        for prefix, removed in (("", False), ("", True), (IMPORT_RECORDS, False)):
            while page := (await self.client.page_keys(prefix, removed=removed, folders=True)).entries:
                await self.client.remove([entry.key for entry in page], purge=True)

    def lose(self, address: str, node: str) -> None:
        """Delete a chunk from a node's chunk store without the node noticing."""
        del self.chunks[NodeId.parse(node)].chunks[Address.parse(address)]

    @contextmanager
    def without_leader(self) -> Iterator[AsyncMock]:
        """Make the first node fail to catch up with the log, as if there were no leader."""
        with patch.object(self.node.full.consensus, "catch_up", AsyncMock(return_value=False)) as catch_up:
            yield catch_up

    def _with_faults(self, handler: Handler) -> Handler:
        async def handle(exchange: Exchange) -> None:
            request = exchange.request
            assert isinstance(request, Message)
            self.requests.append(request)
            self.link = exchange.link
            if self.is_stuck:
                exchange.event = partial(self._send_event_and_hang, exchange.event)
            if self.cut_after is not None and isinstance(request, RetrieveFile):
                self._drop_link_later(exchange)
            exchange.respond = partial(self._respond, exchange.respond)
            if held := self.held.get(type(request)):
                await held.wait()
            if meanwhile := self.meanwhile.pop(type(request), None):
                await meanwhile()
            answer = self.answers.get(type(request))
            if isinstance(request, CopyKeys) and CopyKey in {*self.answers, *self.held, *self.meanwhile}:
                answer = KeysCopied([None] * len(request.copies))  # so that each file meets the fault
            if callable(answer):
                answer = answer(request)
            if answer:
                await exchange.respond(answer)
            elif self.around:
                await self.around(exchange, handler)
            else:
                await handler(exchange)

        return handle

    async def _respond(self, respond: Callable[[Message], Awaitable[None]], answer: Message) -> None:
        if change := self.changes.get(type(answer)):
            answer = change(answer)
        await respond(answer)

    async def _send_event_and_hang(self, send_event: Callable[[Message], Awaitable[None]], event: Message) -> None:
        await send_event(event)
        await asyncio.Event().wait()

    def _drop_link_later(self, exchange: Exchange) -> None:
        send, send_event = exchange.send, exchange.event

        async def send_or_drop(data: bytes | bytearray | memoryview, *, last: bool = False) -> None:
            if self.cut_after is None:
                await send(data, last=last)
                return
            await send(memoryview(data)[: self.cut_after])
            self.cut_after -= len(data)
            drop_if_due(0)

        async def send_event_or_drop(event: Message) -> None:
            await send_event(event)
            if isinstance(event, FileMoved):  # the node writes into the client's file
                drop_if_due(event.done)

        def drop_if_due(done: int) -> None:
            if self.cut_after is not None and self.cut_after <= done:
                self.cut_after = None
                exchange.link.drop("dropped by the test")
                raise PeerUnreachable(
                    exchange.link.name, "dropped by the test"
                )  # or the node would keep writing briefly

        exchange.send, exchange.event = send_or_drop, send_event_or_drop


_numbers = count(1)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world_of_file(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    async with World.running(tmp_path_factory.mktemp("world")) as made:
        yield made


@pytest.fixture
def world(world_of_file: World) -> Iterator[World]:
    """The file's shared world, with no faults or recorded requests. Keys of earlier tests remain."""
    made = world_of_file
    made.folder = f"test {next(_numbers)}"
    made.requests.clear()
    yield made
    made.calm()
    made.pause()


@pytest_asyncio.fixture(loop_scope="module")
async def own_world(tmp_path: Path) -> AsyncIterator[World]:
    """A new world for a single test."""
    async with World.running(tmp_path) as made:
        made.folder = "test"
        yield made
