"""With a witness, one of two full nodes may be lost for ever, at any moment, and no acknowledged command is."""

from random import Random

import pytest

from dfs_core.model.raft_types import Configuration
from dfs_core.model.raft_witness import shared_position
from tests.simulation.raft_cluster import RaftCluster, RaftViolation, node_id
from tests.simulation.raft_witness import ONLY_COMMITTED, ROOMY, RULES, WitnessChaos, WitnessCluster

SEEDS = range(40)
VOTERS = [node_id(number) for number in (1, 2, 3)]


def test_nothing_acknowledged_is_lost_with_one_of_two_full_nodes():
    assert sum(WitnessChaos(seed).run() for seed in SEEDS[:20]) > 20 * 20, "the runs are not empty"


@pytest.mark.parametrize("rule", [rule for rule in RULES if rule != ONLY_COMMITTED])
def test_without_each_rule_of_the_witness_some_seed_loses_a_command_or_stops(rule):
    with pytest.raises((RaftViolation, AssertionError)):
        for seed in SEEDS:
            WitnessChaos(seed, without=rule).run()


def other_entries_of_a_later_leader(without: str) -> None:
    """A full node has entries that nobody else has, and loses power. The other one is lost for ever later."""
    cluster = WitnessCluster(Random(1), without)
    first, second = cluster.full
    cluster.run_until(lambda: first in cluster.leaders() or second in cluster.leaders())
    if second in cluster.leaders():
        first, second = second, first
    cluster.propose(first, b"of both")
    cluster.run_for(0.1)
    cluster.weather.cut = {(first.id, second.id)}
    cluster.entries_max = 0  # the witness takes none, but still hears its leader
    for _ in range(10):
        cluster.propose(first, b"of one")
    cluster.run_for(0.02)
    cluster.look_after()
    cluster.run_for(0.02)
    cluster.crash(first, len(first.writes))
    cluster.entries_max = ROOMY
    cluster.run_until(lambda: second in cluster.leaders())
    for _ in range(20):
        cluster.propose(second, b"acknowledged")
    cluster.run_until(lambda: len(cluster.checks.acknowledged) > 20)
    cluster.look_after()
    cluster.run_for(0.1)
    cluster.crash(second)
    cluster.heal()
    cluster.start(first)

    def goes_on() -> bool:
        cluster.look_after()
        return first in cluster.leaders() and first.applied >= cluster.checks.acknowledged_index

    for _ in range(100):
        cluster.run_for(0.1)
        if goes_on():
            return
    raise RaftViolation("the witness has forgotten what the first one lacks")


def test_entries_that_a_later_leader_replaced_do_not_count_as_those_that_it_committed():
    other_entries_of_a_later_leader("")
    with pytest.raises(RaftViolation, match="has forgotten"):
        other_entries_of_a_later_leader(ONLY_COMMITTED)


@pytest.mark.parametrize("votes", [True, False])
def test_a_witness_begins_behind_what_a_full_node_lacks_only_if_it_votes(votes):
    cluster = RaftCluster(Random(1), voters=3, others=1)
    leader = cluster.leader()
    away, witness = (node for node in list(cluster.nodes.values())[:3] if node is not leader)
    new = cluster.nodes[node_id(4)]
    lacking = witness if votes else new
    lacking.fetching = True  # it asks for no snapshot of a catalog
    shared = leader.raft.last_index if leader.raft else 0
    cluster.isolate(witness if votes else away)
    for _ in range(30):
        cluster.propose(leader, b"stored")
    cluster.run_until(lambda: leader.applied > shared + 29)
    cluster.checkpoint(leader)
    cluster.compact(leader, 0)
    if votes:  # the other full node has all this, and is lost
        cluster.heal()
        cluster.crash(away)
    else:  # the other full node lacks it, and only the old witness has it
        cluster.act(leader, lambda raft, now: raft.change_configuration(Configuration.of(VOTERS, [new.id]), now))
    cluster.run_for(0.2)
    place = shared_position(cluster.core(leader), {leader.id, away.id}, lacking.id)
    begins = 0 if place is None else place.index
    assert begins == cluster.core(leader).first_index - 1 if votes else begins <= shared
