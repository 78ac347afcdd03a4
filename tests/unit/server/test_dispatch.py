import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from dfs_core.encoding.control_messages import GetStatus, StoreFile
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import (
    AskBucket,
    AskChunks,
    AskInventory,
    AskMembers,
    CheckChunk,
    FetchChunk,
    MemberRecord,
    MembersKnown,
    Propose,
    ReadIndex,
    StoreChunk,
)
from dfs_core.errors import NotAllowed, StaleLayout
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.dispatch import ALLOWED_BEHIND, CATCH_UP_TIMEOUT_S, Dispatcher, answers
from dfs_core.server.redirection import redirect_to_full_node
from dfs_core.transport.hello import Hello
from tests.support.clock import ManualClock

from .exchanges import FakeExchange, FakeLink

PEER = NodeId(b"p" * 32)


def answering(kind):
    @answers(kind)
    async def answer(self, exchange, request):
        self.answered.append(request)
        await exchange.respond(Done())

    return answer


KINDS = (StoreChunk, *ALLOWED_BEHIND, StoreFile, Propose)
Answers = type("Answers", (), {f"answer_{kind.__name__}": answering(kind) for kind in KINDS})


class Desk:
    """A dispatcher that answers everything, and the applied index of its node."""

    def __init__(self):
        self.read_to = 10
        self.clock = ManualClock()
        self.dispatcher = Dispatcher(applied=lambda: self.read_to, clock=self.clock)
        self.answered: list[msgspec.Struct] = []
        part = Answers()
        part.answered = self.answered
        self.dispatcher.add(part)


@pytest.fixture
def desk():
    return Desk()


def from_peer(request, read_to):
    return FakeExchange(request, FakeLink(PEER, "full", Hello(read_to=read_to)))


async def test_only_changes_of_a_peer_that_is_ahead_wait(desk):
    for read_to in (0, 9, 10):
        await desk.dispatcher.handle(from_peer(StoreChunk(b"a" * 32, 1), read_to))
    for reading in (AskMembers(0), ReadIndex(), AskChunks(b""), FetchChunk(b"a" * 32), CheckChunk(b"a" * 32)):
        await desk.dispatcher.handle(from_peer(reading, 10**9))
    for reading in (AskInventory(), AskBucket(0)):
        await desk.dispatcher.handle(from_peer(reading, 10**9))
    client = FakeLink(None, "local", Hello(read_to=10**9))
    await desk.dispatcher.handle(FakeExchange(StoreFile("k", b"i" * 16, 0, 0, 0), client))
    assert len(desk.answered) == 11


async def test_a_peer_that_is_ahead_waits_until_this_node_has_caught_up_or_is_refused_as_stale(desk):
    waiting = asyncio.create_task(desk.dispatcher.handle(from_peer(Propose([b""]), 11)))
    await desk.clock.sleeping()
    desk.clock.advance(CATCH_UP_TIMEOUT_S)
    with pytest.raises(StaleLayout, match=r"10.*11"):
        await waiting
    assert desk.answered == []
    waiting = asyncio.create_task(desk.dispatcher.handle(from_peer(StoreChunk(b"a" * 32, 1), 11)))
    await desk.clock.sleeping()
    assert desk.answered == []
    desk.read_to = 11
    desk.clock.advance(1)
    await waiting
    assert len(desk.answered) == 1


def test_a_vault_names_full_nodes_that_can_answer():
    facts = SimpleNamespace(role="vault", name="n4")
    records = [
        MemberRecord(letter * 32, b"", role, "", 1, "joined", [f"10.0.0.{place}:7420"], 1)
        for place, (letter, role) in enumerate(((b"a", "full"), (b"b", "full"), (b"v", "vault")))
    ]
    members = MemberList(MembersKnown(1, 3, records))
    assert redirect_to_full_node(facts, members) == (
        "n4 is a vault: it holds only encrypted chunks; use a full node"
        f" ({'61' * 6} at 10.0.0.0:7420, {'62' * 6} at 10.0.0.1:7420)"
    )
    facts.role = "full"
    assert redirect_to_full_node(facts, members) == ""


async def test_a_request_without_handler_is_refused_with_a_hint(desk):
    with pytest.raises(NotAllowed, match=r"GetStatus.*full node"):
        await desk.dispatcher.handle(FakeExchange(GetStatus()))
    vault = Dispatcher(applied=lambda: 0, clock=desk.clock, redirection=lambda: "it is a vault")
    with pytest.raises(NotAllowed, match=r"^it is a vault$"):
        await vault.handle(FakeExchange(GetStatus()))
