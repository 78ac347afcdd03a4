"""Composing a version is atomic: if the node dies midway, either the whole version exists or none of it."""

import asyncio
import contextlib
from random import Random

import pytest

from dfs_core.errors import KeyNotFound
from dfs_core.model.ids import VersionId
from dfs_core.replication.files import version_operations
from dfs_core.replication.files.version_operations import KeyRemover
from dfs_core.replication.files.writer import WriteRequest
from tests.soak.simulation.cluster import NodeDied, SimCluster, SimNode
from tests.soak.simulation.scenarios import run_scenario

SIZES = (70_000, 3, 131_072, 200_001, 5_000, 65_536, 90_000, 66_000)
SILENCE_MS = 60_000


async def compose(node: SimNode, version_id: VersionId) -> None:
    """Compose the key "whole" from the uploaded parts, as a client request would."""
    full = node.ready.full
    sources = await full.lookup.find_all([(f"‛uploads/1/{number}", 0) for number in range(len(SIZES))])
    request = WriteRequest("whole", version_id, sum(SIZES), 0, 0o644, attributes=lambda: (("a", "b"),))
    await full.copier.compose(request, sources, lambda *_: None)


async def killed_while_composing(cluster: SimCluster, seed: int) -> str:
    """Kill the composing node after a random delay, and check that the version is complete or absent.

    Returns "stored", "not stored", or "given up" if it left an unfinished upload that the other nodes had to expire.
    """
    rng = Random(f"composing {seed}")
    contents = [rng.randbytes(size) for size in SIZES]
    composing, other, third = rng.sample(cluster.nodes, 3)
    for number, content in enumerate(contents):
        await cluster.ask(other, other.ready.store(f"‛uploads/1/{number}", content))
    version_id = VersionId(rng.randbytes(VersionId.size))
    work = asyncio.create_task(cluster.ask(composing, compose(composing, version_id)))
    await asyncio.sleep(rng.uniform(0.0, 0.9))  # composing takes about 0.6 virtual seconds
    await cluster.kill(composing, silently=rng.random() < 0.5)
    with contextlib.suppress(NodeDied):
        await work
    await cluster.until(lambda: other.ready.full.consensus.leader not in (None, composing.node_id), "a leader", 30.0)
    settling = other.ready.full.consensus.settle(version_id.digest, rng.randbytes(16))
    stored = not (await cluster.ask(other, settling)).reason
    left = bool(other.ready.full.catalog.uploads())
    await cluster.start(composing)
    remover = KeyRemover(other.ready.full.context, other.ready.full.writer)
    keys = await cluster.ask(other, remover.keys_below("‛uploads/1", purge=True))
    await cluster.ask(other, remover.remove(keys, purge=True))
    await cluster.until(
        lambda: all(not node.ready.full.catalog.uploads() for node in cluster.nodes), "no upload is left", 300.0
    )
    for node in (composing, other, third):
        if stored:
            assert await cluster.ask(node, node.ready.retrieve("whole")) == b"".join(contents)
        else:
            with pytest.raises(KeyNotFound):
                await cluster.ask(node, node.ready.retrieve("whole"))
    counts = other.ready.full.catalog.counts()
    assert (counts.keys, counts.versions, counts.chunks > 0) == (stored, stored, stored)
    return "stored" if stored else "given up" if left else "not stored"


@pytest.mark.model
def test_a_version_is_composed_completely_or_not_at_all(tmp_path, monkeypatch):
    monkeypatch.setattr(version_operations, "REFER_BATCH_PAGES", 2)

    async def scenario(cluster: SimCluster) -> str:
        await cluster.pause_worker("snapshot")  # snapshot chunks would distort the counts
        outcome = await killed_while_composing(cluster, seed)
        await cluster.until(
            lambda: len({node.ready.full.applier.digest for node in cluster.nodes}) == 1,
            "all catalogs are equal",
            30.0,
        )
        return outcome

    missing = {"stored", "not stored", "given up"}
    for seed in range(1, 21):  # which seed gives which outcome changes with every change to the nodes' timing
        missing -= {run_scenario(seed, tmp_path / str(seed), scenario, settings={"upload_silence_ms": SILENCE_MS})}
        if not missing:
            break
    assert not missing
