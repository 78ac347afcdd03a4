"""Machines that come and go, and witnesses: what each of their rules is for."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from dfs_core.errors import NotEnoughCopies
from dfs_core.model.layout import Layout
from dfs_core.model.liveness import OutDecision, decide_out
from dfs_core.model.member import Member
from dfs_core.replication.log import voters
from dfs_core.replication.workers import mark_out
from tests.cluster.gc_scenarios import Moments
from tests.simulation.cluster import SimCluster
from tests.simulation.scenarios import play

from .test_repair import all_are, placed_right

OUT_S = 2.0
DATA = b"tea" * 50_000


def simulated(folder: Path, story: Callable[[SimCluster], Awaitable[None]], **members: int) -> None:
    play(5, folder, story, settings={"out_ms": int(OUT_S * 1000)}, **members)


async def store_alone(cluster: SimCluster, min_copies: int = 0) -> None:
    """The first node stores while all others that may be away are."""
    first = cluster.nodes[0]
    for place in cluster.full_nodes[1:]:
        await cluster.kill(place, silently=True)
    others = {each.node_id for each in cluster.full_nodes[1:]}
    await cluster.until(lambda: not first.ready.context.peers.alive() & others, "they are away", 20.0)
    await cluster.until(lambda: first.ready.full.consensus.leads, "it leads", 20.0)
    await Moments(cluster).store(first, "key", DATA, min_copies=min_copies)


def test_if_machines_that_come_and_go_voted_nothing_could_be_stored_while_they_sleep(tmp_path, monkeypatch):
    def all_full(members: Sequence[Member], now: object) -> list[Member]:
        return [member for member in members if member.holds_secrets]

    async def story(cluster: SimCluster) -> None:
        monkeypatch.setattr(voters, "voting_members", all_full)
        await cluster.until(lambda: len(cluster.nodes[0].ready.voters) == 3, "all vote", 20.0)
        with pytest.raises(AssertionError, match="it leads"):
            await store_alone(cluster)

    simulated(tmp_path / "as it is", store_alone, nodes=1, guests=2)
    simulated(tmp_path / "otherwise", story, nodes=1, guests=2)


async def sleep_and_return(cluster: SimCluster) -> None:
    """A machine sleeps for longer than others may, and nobody notices."""
    first, guest = cluster.nodes[0], cluster.nodes[-1]
    await cluster.ask(first, first.ready.store("key", DATA))
    await cluster.until(lambda: all_are(cluster, "HEALTHY") and placed_right(cluster), "all copies are there", 60.0)
    before = {place.number: set(place.store.chunks) for place in cluster.nodes}
    await cluster.kill(guest, silently=True)
    await first.clock.sleep(10 * OUT_S)
    member = first.ready.full.catalog.layout().member(guest.node_id)
    assert member is not None and member.state == "joined", "it is not given up"
    assert first.ready.health.state == "HEALTHY", first.ready.health
    await cluster.start(guest)
    stored = set().union(*before.values())  # a snapshot of the catalog may have come since
    assert {place.number: stored & set(place.store.chunks) for place in cluster.nodes} == before, "nothing was copied"


def test_nothing_is_copied_while_a_machine_sleeps_that_comes_and_goes(tmp_path):
    simulated(tmp_path, sleep_and_return, nodes=3, guests=1)


def test_if_copies_on_machines_that_come_and_go_were_no_extra_ones_they_would_be_missed(tmp_path, monkeypatch):
    monkeypatch.setattr(Layout, "intermittent", frozenset())
    with pytest.raises(AssertionError, match="DEGRADED"):
        simulated(tmp_path, sleep_and_return, nodes=3, guests=1)


def test_without_the_time_that_it_named_a_sleeping_machine_would_be_given_up(tmp_path, monkeypatch):
    def at_once(members: Sequence[Member], *args: object, **more: object) -> OutDecision:
        return decide_out([replace(member, away_ms=0) for member in members], *args, **more)

    monkeypatch.setattr(mark_out, "decide_out", at_once)
    with pytest.raises(AssertionError, match="it is not given up"):
        simulated(tmp_path, sleep_and_return, nodes=3, guests=1)


def test_if_it_needed_a_second_copy_a_machine_with_a_witness_would_store_nothing_alone(tmp_path):
    simulated(tmp_path / "as it is", store_alone, nodes=2, witness=True)

    async def story(cluster: SimCluster) -> None:
        with pytest.raises(NotEnoughCopies):
            await store_alone(cluster, min_copies=2)

    simulated(tmp_path / "otherwise", story, nodes=2, witness=True)


def test_without_a_witness_one_of_two_machines_stores_nothing_alone(tmp_path):
    async def story(cluster: SimCluster) -> None:
        with pytest.raises(AssertionError, match="it leads"):
            await store_alone(cluster)

    simulated(tmp_path, story, nodes=2)
