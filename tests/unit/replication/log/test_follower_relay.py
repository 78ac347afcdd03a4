"""Delayed commit messages from the leader, and forwarding of log entries among distant followers."""

import asyncio
import zlib
from types import SimpleNamespace

import msgspec
import pytest

from dfs_core.encoding.peer_messages import PassEntries
from dfs_core.errors import RemoteProtocolError
from dfs_core.limits import MESSAGE_BYTES_MAX
from dfs_core.model.consensus.raft_types import AppendEntries, Envelope, LogEntry
from dfs_core.replication.log import outbox
from dfs_core.replication.log.follower_relay import EntryForwarder
from dfs_core.replication.log.outbox import RaftOutbox
from tests.support.virtual_time import advance
from tests.unit.replication.chunk_world import node_id

NEAR, FAR, FARTHER, OLD, VAULT, LEARNER, FAR_LEARNER = (node_id(number) for number in range(1, 8))
DISTANCES = {VAULT: 0.01, NEAR: 0.001, FAR_LEARNER: 0.03, FARTHER: 0.04, OLD: 0.02, FAR: 0.02, LEARNER: 0.01}


def passing() -> EntryForwarder:
    peers = SimpleNamespace(is_linked=lambda node: node != OLD, distance_s=DISTANCES.get)
    seals = SimpleNamespace(is_vault=lambda node: node == VAULT.digest)
    return EntryForwarder(node_id(9), peers, seals, lambda: 0)


@pytest.mark.parametrize(
    ("proposer", "chain"),
    [
        (None, [FAR, FARTHER, LEARNER, FAR_LEARNER, VAULT]),
        (FAR, [FARTHER, FAR, LEARNER, FAR_LEARNER, VAULT]),
        (FAR_LEARNER, [FAR, FARTHER, FAR_LEARNER, LEARNER, VAULT]),
    ],
)
def test_distant_followers_of_new_releases_forward_entries_first_to_the_voters_and_the_proposer(proposer, chain):
    sender = passing()
    sender.proposer = proposer
    found = sender.chain([node.digest for node in DISTANCES], [VAULT.digest, FAR.digest, FARTHER.digest])
    assert found == [node.digest for node in chain]


@pytest.mark.parametrize(
    "packed",
    [
        b"",
        b"tea",
        zlib.compress(b"tea"),
        zlib.compress(bytes(2 * MESSAGE_BYTES_MAX)),
        zlib.compress(msgspec.msgpack.encode(AppendEntries(1, 0, 0, 0)))[:-9],
    ],
)
def test_damaged_entries_are_refused(packed):
    with pytest.raises(RemoteProtocolError, match="cannot decode forwarded log entries"):
        passing().received(PassEntries(FAR.digest, [NEAR.digest], packed))


def committed(follower: bytes, index: int, *, has: int | None = None) -> Envelope:
    """`has`: the newest entry that the follower has confirmed."""
    return Envelope(follower, AppendEntries(1, index if has is None else has, 1, index, quiet=True))


def question(follower: bytes, read_round: int) -> Envelope:
    return Envelope(follower, AppendEntries(1, 1, 1, 1, round=read_round))


class Sent:
    """The messages that left, and `outgoing`, which sends them."""

    def __init__(self) -> None:
        self.messages: asyncio.Queue[Envelope] = asyncio.Queue()
        self.outgoing = RaftOutbox(self.messages.put_nowait)

    def at_once(self, *messages: Envelope) -> list[Envelope]:
        """Those of these messages that leave at once."""
        self.outgoing.send(messages)
        return [self.messages.get_nowait() for _ in range(self.messages.qsize())]


async def test_a_follower_that_proposed_gets_the_commit_index_immediately_until_its_entry_is_committed():
    sent = Sent()
    sent.outgoing.proposed(FAR, 5)
    assert sent.at_once(committed(NEAR, 4), committed(FAR, 4)) == [committed(FAR, 4)]
    assert sent.at_once(committed(FAR, 5, has=4)) == [committed(FAR, 5, has=4)]
    assert sent.at_once(committed(NEAR, 5), committed(FAR, 5)) == [committed(FAR, 5)]
    assert sent.at_once(committed(NEAR, 6), committed(FAR, 6)) == []
    sent.outgoing.clear()


async def test_a_follower_that_reads_gets_the_commit_index_immediately():
    sent = Sent()
    assert sent.at_once(committed(NEAR, 5), committed(FAR, 5)) == []
    sent.outgoing.release(FAR)
    assert sent.at_once() == [committed(FAR, 5)]
    assert sent.at_once(question(NEAR, 1), question(FAR, 1)) == [question(NEAR, 1), question(FAR, 1)]
    sent.outgoing.clear()


async def test_commit_messages_to_other_followers_are_delayed_and_dropped_if_superseded():
    sent = Sent()
    assert sent.at_once(committed(FAR, 4), committed(FAR, 5)) == []
    async with asyncio.timeout(10):
        assert await sent.messages.get() == committed(FAR, 5)
    assert sent.at_once(committed(FAR, 6)) == []
    entries = Envelope(FAR, AppendEntries(1, 6, 1, 6, [LogEntry(7, 1, 0, b"")]))
    assert sent.at_once(entries) == [entries]
    await advance(2 * outbox.COMMIT_DELAY_S)
    assert sent.messages.empty()
