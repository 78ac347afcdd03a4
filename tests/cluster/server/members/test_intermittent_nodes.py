"""Intermittent nodes and witnesses: each test shows what fails without one of their rules."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from dfs_core.errors import NotEnoughCopies
from dfs_core.model.copies.layout import Layout
from dfs_core.model.members import voter_choice
from dfs_core.model.members.liveness import OutDecision, decide_out
from dfs_core.model.members.member import Member
from dfs_core.replication.workers import mark_out
from tests.ablations import with_and_without_rule
from tests.cluster.replication.workers.gc_scenarios import RaceSteps
from tests.cluster.replication.workers.test_repair import all_are, all_chunks_placed
from tests.soak.simulation.cluster import SimCluster
from tests.soak.simulation.scenarios import run_scenario

OUT_S = 2.0
DATA = b"tea" * 50_000


def simulated(folder: Path, scenario: Callable[[SimCluster], Awaitable[None]], **members: int) -> None:
    run_scenario(5, folder, scenario, settings={"out_ms": int(OUT_S * 1000)}, **members)


async def store_alone(cluster: SimCluster, min_copies: int = 0) -> None:
    """Power off all other full nodes, then store a file through the first node."""
    first = cluster.nodes[0]
    for node in cluster.full_nodes[1:]:
        await cluster.kill(node, silently=True)
    others = {each.node_id for each in cluster.full_nodes[1:]}
    await cluster.until(lambda: not first.ready.context.peers.alive() & others, "they are offline", 20.0)
    await cluster.until(lambda: first.ready.full.consensus.leads, "it leads", 20.0)
    await RaceSteps(cluster).store(first, "key", DATA, min_copies=min_copies)


@with_and_without_rule
def test_if_intermittent_nodes_voted_nothing_could_be_stored_while_they_are_offline(tmp_path, monkeypatch, has_rule):
    def all_full(members: Sequence[Member], now: object) -> list[Member]:
        return [member for member in members if member.holds_secrets]

    async def scenario(cluster: SimCluster) -> None:
        monkeypatch.setattr(voter_choice, "voting_members", all_full)
        await cluster.until(lambda: len(cluster.nodes[0].ready.voters) == 3, "all vote", 20.0)
        with pytest.raises(AssertionError, match="it leads"):
            await store_alone(cluster)

    simulated(tmp_path, store_alone if has_rule else scenario, nodes=1, intermittent=2)


async def sleep_and_return(cluster: SimCluster) -> None:
    """Power off an intermittent node for longer than the out timeout, and check that no repair starts."""
    first, laptop = cluster.nodes[0], cluster.nodes[-1]
    await cluster.ask(first, first.ready.store("key", DATA))
    await cluster.until(
        lambda: all_are(cluster, "HEALTHY") and all_chunks_placed(cluster), "all copies are there", 60.0
    )
    before = {node.number: set(node.store.chunks) for node in cluster.nodes}
    await cluster.kill(laptop, silently=True)
    await first.clock.sleep(10 * OUT_S)
    member = first.ready.full.catalog.layout().member(laptop.node_id)
    assert member is not None and member.state == "joined", "it must not be marked out"
    assert first.ready.health.state == "HEALTHY", first.ready.health
    await cluster.start(laptop)
    stored = set().union(*before.values())  # ignore the chunks of later catalog snapshots
    assert {node.number: stored & set(node.store.chunks) for node in cluster.nodes} == before, "nothing was copied"


def test_nothing_is_copied_while_an_intermittent_node_is_offline(tmp_path):
    simulated(tmp_path, sleep_and_return, nodes=3, intermittent=1)


@pytest.mark.ablation
def test_if_copies_on_intermittent_nodes_counted_the_cluster_would_be_degraded(tmp_path, monkeypatch):
    monkeypatch.setattr(Layout, "intermittent", frozenset())
    with pytest.raises(AssertionError, match="DEGRADED"):
        simulated(tmp_path, sleep_and_return, nodes=3, intermittent=1)


@pytest.mark.ablation
def test_without_its_own_timeout_an_intermittent_node_would_be_marked_out(tmp_path, monkeypatch):
    def ignore_away_ms(members: Sequence[Member], *args: object, **more: object) -> OutDecision:
        return decide_out([replace(member, away_ms=0) for member in members], *args, **more)

    monkeypatch.setattr(mark_out, "decide_out", ignore_away_ms)
    with pytest.raises(AssertionError, match="it must not be marked out"):
        simulated(tmp_path, sleep_and_return, nodes=3, intermittent=1)


def test_with_a_write_quorum_of_two_a_node_with_a_witness_would_store_nothing_alone(tmp_path):
    simulated(tmp_path / "with the rule", store_alone, nodes=2, witness=True)

    async def scenario(cluster: SimCluster) -> None:
        with pytest.raises(NotEnoughCopies):
            await store_alone(cluster, min_copies=2)

    simulated(tmp_path / "without the rule", scenario, nodes=2, witness=True)


def test_without_a_witness_one_of_two_machines_stores_nothing_alone(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        with pytest.raises(AssertionError, match="it leads"):
            await store_alone(cluster)

    simulated(tmp_path, scenario, nodes=2)
