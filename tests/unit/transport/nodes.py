"""Helpers for transport tests over real sockets: identities, a small test node, and ways to connect to it."""

import asyncio
import random
from collections import namedtuple
from contextlib import asynccontextmanager
from functools import lru_cache

from msgspec.structs import replace

from dfs_core.crypto.identity import Identity
from dfs_core.encoding.control_messages import EventsDropped, FileStored, GetStatus, StoreFile, Watch, WatchStarted
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import (
    AskChunks,
    AskMembers,
    ChunkFollows,
    ChunksHeld,
    FetchChunk,
    MembersKnown,
    ReadIndex,
    Redeem,
    StoreChunk,
    Stored,
)
from dfs_core.errors import ChunkNotFound, NotEnoughCopies
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import Link, connect_local, connect_tls
from dfs_core.transport.listener import ControlListener, LinkCallbacks, Listener
from dfs_core.transport.tls import client_context, server_context
from tests.support.virtual_time import advance

CLUSTER = b"c" * 16
ANN, BEN, CAT, EVE = (Identity.from_seed(bytes([number]) * 32) for number in range(1, 5))
MEMBERS = {ANN.node_id: "full", BEN.node_id: "full", CAT.node_id: "vault"}
CERTIFICATES = tuple(identity.certificate for identity in (ANN, BEN, CAT))


@lru_cache(maxsize=16)
def content(size: int) -> bytes:
    """Bytes that say by themselves whether they are in order."""
    return random.Random(size).randbytes(size)


class Answers:
    """A handler of a few requests, and notes of what happened to it."""

    def __init__(self):
        self.started, self.ended, self.notes = [], [], []
        self.begun, self.stopped, self.go_on = asyncio.Event(), asyncio.Event(), asyncio.Event()

    def notified(self, link, message):
        self.notes.append(message)
        self.begun.set()

    async def __call__(self, exchange):
        self.started.append(exchange.request)
        self.begun.set()
        try:
            await self._answer(exchange)
        except BaseException as error:
            self.ended.append(type(error).__name__)
            raise
        else:
            self.ended.append("")
        finally:
            self.stopped.set()

    async def _answer(self, exchange):
        request = exchange.request
        if isinstance(request, StoreChunk):
            if request.address == b"have it":
                await exchange.respond(Stored(had=True))
                return
            if request.address == b"full disk":
                raise NotEnoughCopies(2, 1, {"ab" * 32: "no room"})
            data = bytearray(request.size)
            size = await exchange.read_into(data)
            assert (size, data == content(request.size)) == (request.size, True)  # the sender gets an error
            await exchange.respond(Stored(had=False))
        elif isinstance(request, FetchChunk):
            await self._fetch(exchange, request)
        elif isinstance(request, AskMembers):
            await exchange.respond(MembersKnown(request.revision, 3, []))
        elif isinstance(request, AskChunks):
            await self.go_on.wait()
            await exchange.respond(ChunksHeld(request.addresses))
        elif isinstance(request, StoreFile):
            size = 0
            while data := await exchange.read(100_000):
                size += len(data)
            await exchange.respond(FileStored(request.key, 1, size, "", 0, 0, 0, 0))
        elif isinstance(request, Watch):
            await exchange.respond(WatchStarted())
            for number in range(int(request.interval_s)):
                await exchange.event(EventsDropped(number))
        elif isinstance(request, ReadIndex):
            raise RuntimeError("a bug in a handler")
        elif isinstance(request, Redeem):
            await exchange.respond(Done())  # not what a Redeem is answered with
        elif isinstance(request, GetStatus):
            await asyncio.Event().wait()

    async def _fetch(self, exchange, request):
        what, _, number = request.address.partition(b" ")
        if what == b"missing":
            raise ChunkNotFound("ab" * 32)
        size = int(number)
        await exchange.respond(ChunkFollows(size))
        if what == b"short":
            await exchange.send(content(size)[:-1], last=True)
        elif what == b"long":
            await exchange.send(content(size) + b"!", last=True)
        elif what == b"broken":
            await exchange.send(content(size)[: size // 2])
            raise ChunkNotFound("cd" * 32)
        elif what == b"later":
            await self.go_on.wait()
            await exchange.send(content(size), last=True)
        elif what == b"pieces":
            piece = bytearray(content(size))
            for begin in range(0, size, 50_000):
                scratch = bytearray(piece[begin : begin + 50_000])
                await exchange.send(scratch)
                scratch[:] = bytes(len(scratch))  # ours again
        else:
            await exchange.send(content(size), last=True)


def hello_of(identity, **more):
    """What a node says of itself."""
    return replace(Hello.of(HelloFields(), cluster=CLUSTER, node=identity.node_id.digest), **more)


Node = namedtuple("Node", "identity port answers links listener members")  # that listens, and the links that came in


@asynccontextmanager
async def listening(identity=ANN, *, timing=None, certificates=CERTIFICATES, busy_s=0.0, **hello):
    """A node that accepts links of `MEMBERS`, and begins each handshake after `busy_s`."""
    answers = Answers()
    links: asyncio.Queue[Link] = asyncio.Queue()
    members = dict(MEMBERS)

    async def context():
        if busy_s:
            await advance(busy_s)
        return server_context(identity, certificates)

    listener = Listener(
        LinkCallbacks(members.get, lambda: hello_of(identity, **hello), answers, answers.notified),
        links.put_nowait,
        context=context,
        timing=timing,
    )
    port = await listener.listen("127.0.0.1", 0)
    try:
        yield Node(identity, port, answers, links, listener, members)
    finally:
        await listener.close()


@asynccontextmanager
async def controlled(folder, **more):
    """A node that listens at `control` in that folder."""
    answers = Answers()
    listener = ControlListener(answers, **more)
    await listener.listen(folder / "control")
    try:
        yield answers
    finally:
        await listener.close()


@asynccontextmanager
async def client(folder):
    """A link to that node."""
    link = await connect_local(folder / "control")
    try:
        yield link
    finally:
        await link.close()


async def dial(there, identity=BEN, **more):
    """A link to that node."""
    hello = {name: more.pop(name) for name in ("cluster", "codecs", "purpose", "node") if name in more}
    arguments = {
        "context": client_context(identity, CERTIFICATES),
        "expected": there.identity.node_id,
        "hello": hello_of(identity, **hello),
    }
    return await connect_tls("127.0.0.1", there.port, **(arguments | more))


@asynccontextmanager
async def linked(**more):
    """Ben's link to Ann, Ann's end of it, Ben's handler and Ann's."""
    answers = Answers()
    async with listening() as node:
        here = await dial(node, **({"handler": answers, "notified": answers.notified} | more))
        there = await node.links.get()
        try:
            yield here, there, answers, node.answers
        finally:
            await here.close()
