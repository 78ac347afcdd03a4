"""Raft's value types: the canonical encoding of a configuration, what must be persisted, and valid timeouts."""

import pytest

from dfs_core.errors import InvalidInput
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    Configuration,
    HardState,
    LogEntry,
    RaftSettings,
    Ready,
    SnapshotPlace,
)

A, B, C = (bytes([number]) * 32 for number in (1, 2, 3))


def test_the_encoding_of_a_configuration_does_not_depend_on_the_order_of_members():
    encoded = Configuration.of([C, A], [B]).encode()
    assert encoded == Configuration((A, C), (B,)).encode() == Configuration((C, A), (B,)).encode()
    assert Configuration.decode(encoded) == Configuration((A, C), (B,))
    assert Configuration.decode(encoded).members == (A, B, C)


@pytest.mark.parametrize(("voters", "learners"), [([A, A], []), ([A], [B, B]), ([A, B], [A])])
def test_a_node_listed_twice_in_a_configuration_is_refused(voters, learners):
    with pytest.raises(InvalidInput, match="only once"):
        Configuration.of(voters, learners)


def test_the_weight_of_an_entry_includes_its_overhead():
    assert LogEntry(1, 1, COMMAND, b"").size_bytes > 0
    assert LogEntry(1, 1, COMMAND, b"x" * 100).size_bytes - LogEntry(1, 1, COMMAND, b"").size_bytes == 100


def test_term_vote_entries_and_a_snapshot_must_be_persisted():
    assert Ready(1, hard_state=HardState(1)).must_persist
    assert Ready(1, entries=(LogEntry(1, 1, COMMAND),)).must_persist
    assert Ready(1, snapshot=SnapshotPlace(3, 2, Configuration(), 0)).must_persist


@pytest.mark.parametrize(("shortest", "longest", "heartbeat"), [(1.0, 1.0, 0.1), (1.0, 2.0, 0.6), (1.0, 2.0, 0.0)])
def test_timeouts_that_cannot_keep_a_leader_are_refused(shortest, longest, heartbeat):
    with pytest.raises(ValueError, match="two heartbeat intervals"):
        RaftSettings(election_timeout_s_min=shortest, election_timeout_s_max=longest, heartbeat_s=heartbeat)
