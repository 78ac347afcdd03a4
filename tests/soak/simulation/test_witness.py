"""With a witness, losing one of two full nodes permanently, at any time, loses no acknowledged command."""

from random import Random

import pytest

from dfs_core.model.consensus.raft_types import Configuration
from dfs_core.model.consensus.raft_witness import shared_position
from tests.soak.simulation.raft_cluster import RaftCluster, RaftViolation, node_id
from tests.soak.simulation.raft_witness import ONLY_COMMITTED, RULES, UNLIMITED, WitnessChaos, WitnessCluster

SEEDS = range(40)
VOTERS = [node_id(number) for number in (1, 2, 3)]


@pytest.mark.model
def test_nothing_acknowledged_is_lost_with_one_of_two_full_nodes():
    assert sum(WitnessChaos(seed).run() for seed in SEEDS[:20]) > 20 * 20, "the runs must do useful work"


@pytest.mark.parametrize("rule", [rule for rule in RULES if rule != ONLY_COMMITTED])
@pytest.mark.ablation
def test_without_each_rule_of_the_witness_some_seed_loses_a_command_or_stops(rule):
    with pytest.raises((RaftViolation, AssertionError)):
        for seed in SEEDS:
            WitnessChaos(seed, without=rule).run()


def replace_uncommitted_entries(without: str) -> None:
    """One full node crashes with uncommitted entries. The other replaces them as leader, then is lost permanently."""
    cluster = WitnessCluster(Random(1), without)
    first, second = cluster.full
    cluster.run_until(lambda: first in cluster.leaders() or second in cluster.leaders())
    if second in cluster.leaders():
        first, second = second, first
    cluster.propose(first, b"of both")
    cluster.run_for(0.1)
    cluster.conditions.cut = {(first.id, second.id)}
    cluster.entries_max = 0  # the witness accepts no entries, but still gets heartbeats
    for _ in range(10):
        cluster.propose(first, b"of one")
    cluster.run_for(0.02)
    cluster.maintain_witness()
    cluster.run_for(0.02)
    cluster.crash(first, len(first.writes))
    cluster.entries_max = UNLIMITED
    cluster.run_until(lambda: second in cluster.leaders())
    for _ in range(20):
        cluster.propose(second, b"acknowledged")
    cluster.run_until(lambda: len(cluster.checks.acknowledged) > 20)
    cluster.maintain_witness()
    cluster.run_for(0.1)
    cluster.crash(second)
    cluster.heal()
    cluster.start(first)

    def makes_progress() -> bool:
        cluster.maintain_witness()
        return first in cluster.leaders() and first.applied >= cluster.checks.acknowledged_index

    for _ in range(100):
        cluster.run_for(0.1)
        if makes_progress():
            return
    raise RaftViolation("the witness has discarded entries that the first node lacks")


def test_uncommitted_entries_do_not_let_the_witness_discard_their_replacements():
    replace_uncommitted_entries("")
    with pytest.raises(RaftViolation, match="has discarded"):
        replace_uncommitted_entries(ONLY_COMMITTED)


@pytest.mark.parametrize("votes", [True, False])
def test_a_witness_skips_compacted_entries_only_if_it_votes(votes):
    cluster = RaftCluster(Random(1), voters=3, others=1)
    leader = cluster.leader()
    away, witness = (node for node in list(cluster.nodes.values())[:3] if node is not leader)
    new = cluster.nodes[node_id(4)]
    lacking = witness if votes else new
    lacking.fetching = True  # keeps it from requesting a catalog snapshot
    shared = leader.raft.last_index if leader.raft else 0
    cluster.isolate(witness if votes else away)
    for _ in range(30):
        cluster.propose(leader, b"stored")
    cluster.run_until(lambda: leader.applied > shared + 29)
    cluster.checkpoint(leader)
    cluster.compact(leader, 0)
    if votes:  # the other full node has all these entries, and then crashes
        cluster.heal()
        cluster.crash(away)
    else:  # the other full node lacks these entries, and only the old witness has them
        cluster.act(leader, lambda raft, now: raft.change_configuration(Configuration.of(VOTERS, [new.id]), now))
    cluster.run_for(0.2)
    position = shared_position(cluster.core(leader), {leader.id, away.id}, lacking.id)
    begins = 0 if position is None else position.index
    assert begins == cluster.core(leader).first_index - 1 if votes else begins <= shared
