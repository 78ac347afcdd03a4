"""The witness: encryption of its log entries, compaction, and a full or damaged log."""

import os
from contextlib import asynccontextmanager, closing
from random import Random

import apsw
import pytest

from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.peer_messages import LogPlace, MemberRecord, MembersKnown
from dfs_core.errors import PeerUnreachable, SealBroken
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    CONFIGURATION,
    AppendAnswer,
    AppendEntries,
    Configuration,
    HardState,
    LogEntry,
    RaftMessage,
    RaftSettings,
    RequestVote,
    VoteAnswer,
)
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.problems.too_old import Absence
from dfs_core.replication.log import witness as witness_module
from dfs_core.replication.log.member_list import MemberList
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.replication.log.witness import EntrySealer, Witness
from dfs_core.store.node_state import NodeState
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance_until
from tests.unit.replication.chunk_world import beside

VAULT, FULL, OTHER = b"v" * 32, b"f" * 32, b"o" * 32
CLUSTER = ClusterId(b"c" * 16)
VOTING = LogEntry(2, 1, CONFIGURATION, Configuration.of([FULL]).encode())
ENTRIES = AppendEntries(1, 0, 0, 0, [LogEntry(1, 1, COMMAND, b"the key 'diary'"), VOTING])


def sealing(secrets, *ahead):
    return EntrySealer(
        cluster=CLUSTER, secrets=lambda: secrets, newer_secrets=lambda: ahead, is_vault=lambda node: node == VAULT
    )


def test_entries_sealed_for_a_witness_hide_file_names_and_round_trip():
    old, new = (ClusterSecrets({number: os.urandom(32)}, number) for number in (1, 2))
    sent = sealing(new).outgoing(VAULT, ENTRIES)
    assert b"diary" not in sent.entries[0].data
    assert sent.entries[1] == VOTING, "who votes counts as soon as it is in the log"
    assert sealing(new).incoming(VAULT, sent) == ENTRIES
    assert sealing(old, new).incoming(VAULT, sent) == ENTRIES, "the new secret is in the part that this node lacks"
    assert sealing(new).outgoing(FULL, ENTRIES) is ENTRIES is sealing(new).incoming(FULL, ENTRIES)
    with pytest.raises(SealBroken):
        sealing(old).incoming(VAULT, sent)
    moved = AppendEntries(1, 0, 0, 0, [LogEntry(3, 1, COMMAND, sent.entries[0].data)])
    with pytest.raises(SealBroken):
        sealing(new).incoming(VAULT, moved)


class Started:
    """A witness with a log of its own, and a full node that sends it messages by hand."""

    def __init__(self, folder):
        self.clock, self.sent = ManualClock(), list[RaftMessage]()
        self.places: dict[NodeId, LogPlace] = {}  # what a leader answers
        vault = MemberRecord(VAULT, b"", "vault", "", 1, "joined", [], witness=True)
        self.members = MemberList(MembersKnown(1, 3, [vault]))
        self.state = NodeState(folder / "state.sqlite")
        here = context(node=NodeId(VAULT), members=self.members, peers=self, clock=self.clock)
        starts = StartCounter(here.node, self.state, folder)
        starts.count()
        self.witness = Witness(here, folder, self.state, starts, random=Random(1), settings=RaftSettings())

    def silences(self):
        return {}

    def absence(self, nodes):
        return Absence([node.short for node in nodes])

    async def call(self, node, request, *, timeout_s):
        if node not in self.places:
            raise PeerUnreachable(str(node), "it only sends")
        return self.places.pop(node)

    def slow_s(self, node):
        return 0.0

    def notify(self, node, message):
        self.sent.append(message)

    async def answer(self, message, sender=FULL):
        self.sent.clear()
        self.witness.receive(NodeId(sender), message)
        await advance_until(lambda: bool(self.sent))
        return self.sent[-1]


@asynccontextmanager
async def started(folder):
    here = Started(folder)
    async with beside(here.witness.run()):
        await here.clock.sleeping()
        yield here
    here.witness.log.close()
    here.state.close()


async def test_a_witness_with_a_full_log_accepts_no_entry_and_still_votes(tmp_path, monkeypatch):
    monkeypatch.setattr(witness_module, "LOG_BYTES_MAX", 1000)
    big = [LogEntry(number, 1, COMMAND, bytes(900)) for number in (1, 2, 3)]
    async with started(tmp_path) as here:
        assert await here.answer(AppendEntries(1, 0, 0, 1, big[:2])) == AppendAnswer(1, True, 2)
        assert "start it" in here.witness.problems()[0].text
        assert await here.answer(AppendEntries(1, 2, 1, 1, big[2:], 7)) == AppendAnswer(1, True, 1, round=7)
        assert here.witness.log.last_index == 2
        here.clock.advance(60)
        vote = await here.answer(RequestVote(2, 2, 1))
        assert isinstance(vote, VoteAnswer) and vote.granted
        assert here.witness.log.term == 2, "on disk, before it is told"


async def test_a_witness_with_a_damaged_log_stops_voting_and_nothing_else(tmp_path):
    here = Started(tmp_path)
    here.witness.log.save(HardState(1, None), [LogEntry(1, 1, CONFIGURATION, Configuration.of([FULL]).encode())])
    with closing(apsw.Connection(str(tmp_path / witness_module.LOG_NAME))) as log:
        log.execute("UPDATE entry SET data = ?", (Configuration.of([VAULT]).encode(),))
    assert here.witness.problems() == []
    await here.witness.run()
    assert "has stopped voting" in here.witness.problems()[0].text
    here.members.offer(MembersKnown(2, 3, []))
    assert here.witness.problems() == [], "the advice was followed: it is no witness any more"
    here.witness.receive(NodeId(FULL), ENTRIES)
    here.witness.log.close()
    here.state.close()
