"""An upload whose node crashes: its space is found again and freed, while uploads in progress are left alone."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from unittest.mock import patch

import pytest

from dfs_core.encoding.commands import Commit
from dfs_core.encoding.space_messages import ListRunningUploads
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.replication.files import writer
from dfs_core.replication.workers import gc
from dfs_core.replication.workers.audit import Audit
from tests.cluster.replication.workers.gc_scenarios import ProposalGate, RaceSteps
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.scenarios import run_scenario
from tests.support.memory_folder import memory_folder

CHUNKS = 5
LOST, RUNNING = (Random(seed).randbytes(CHUNKS * CHUNK_BYTES_MIN) for seed in (1, 2))
SILENCE_S = 60


@pytest.fixture(autouse=True)
def short_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make each upload record two manifest pages before its commit, and leave one chunk as an orphan."""
    monkeypatch.setattr(writer, "PAGE_CHUNKS_MAX", 2)
    monkeypatch.setattr(gc, "LATE_MS_MAX", 2500)


def leader_of(cluster: SimCluster) -> SimNode:
    return next(node for node in cluster.nodes if node.ready.full.consensus.leads)


async def until_commit(cluster: SimCluster, node: SimNode, content: bytes) -> tuple[ProposalGate, asyncio.Task]:
    gate = ProposalGate(node, Commit)
    storing = asyncio.create_task(RaceSteps(cluster).store(node, f"key {node.number}", content))
    await gate.reached.wait()
    return gate, storing


def crash_during_an_upload(free: Callable[[SimCluster], Awaitable[None]], *, of_leader: bool, **settings: int) -> None:
    async def scenario(cluster: SimCluster) -> None:
        leader = leader_of(cluster)
        follower, other = (node for node in cluster.nodes if node is not leader)
        crashing = leader if of_leader else follower
        _, lost = await until_commit(cluster, crashing, LOST)
        gate, running = await until_commit(cluster, other, RUNNING)
        await asyncio.sleep(1.0)  # for the copies beyond the write quorum
        await cluster.kill(crashing, silently=False)
        await asyncio.gather(lost, return_exceptions=True)
        await cluster.start(crashing)
        await asyncio.sleep(10.0)
        assert [len(node.stored) for node in cluster.nodes] == [2 * CHUNKS] * 3
        await free(cluster)
        assert [len(node.stored) for node in cluster.nodes] == [CHUNKS] * 3
        gate.release.set()
        catalog = other.ready.full.catalog
        version = catalog.current((await running).key)
        assert {address for address, _ in catalog.chunks_of(version.version_id)} == {
            each.digest for each in other.stored
        }

    with memory_folder() as folder:
        run_scenario(7, folder, scenario, settings=settings)


@pytest.mark.parametrize("of_leader", [False, True])
def test_an_upload_that_needs_the_space_gets_it_at_once(of_leader):
    async def make_room(cluster: SimCluster) -> None:
        leader = leader_of(cluster)
        await cluster.ask(leader, leader.ready.full.gc.make_room(leader.node_id))

    crash_during_an_upload(make_room, of_leader=of_leader)


def test_free_is_finished_by_the_next_leader():
    async def free_and_step_down(cluster: SimCluster) -> None:
        leader = leader_of(cluster)
        successor = next(node for node in cluster.nodes if node is not leader)
        with patch.object(Audit, "orphans_in", return_value={}):  # as long as it leads, its audit finds none
            await cluster.ask(leader, leader.ready.full.gc.free_now())
            leader.ready.full.consensus.transfer_leadership(successor.node_id)
            await cluster.until(lambda: successor.ready.full.consensus.leads, "it leads", 20.0)
        await asyncio.sleep(30.0)

    crash_during_an_upload(free_and_step_down, of_leader=False)


def test_the_space_is_freed_after_the_set_time_without_any_request():
    async def wait(cluster: SimCluster) -> None:
        await cluster.pause_worker("snapshot")  # its chunks would distort the counts
        await asyncio.sleep(2 * SILENCE_S + 25)  # log time stands still until a new leader's first command

    crash_during_an_upload(wait, of_leader=True, upload_silence_ms=SILENCE_S * 1000)


def test_a_silent_upload_is_abandoned_although_one_node_is_dead_and_another_too_old_to_be_asked(monkeypatch):
    monkeypatch.setattr(ListRunningUploads, "protocol", 1000)

    async def scenario(cluster: SimCluster) -> None:
        leader = leader_of(cluster)
        crashing = next(node for node in cluster.nodes if node is not leader)
        _, lost = await until_commit(cluster, crashing, LOST)
        await cluster.kill(crashing, silently=True)
        await asyncio.gather(lost, return_exceptions=True)
        catalog = leader.ready.full.catalog
        assert catalog.uploads()
        await cluster.until(lambda: not catalog.uploads(), "the upload is abandoned", SILENCE_S + 25)

    with memory_folder() as folder:
        run_scenario(7, folder, scenario, settings={"upload_silence_ms": SILENCE_S * 1000, "out_ms": 600_000})
