"""A node dies while it composes a version: afterwards the whole version is there, or nothing of it."""

import asyncio
import contextlib
from random import Random

import pytest

from dfs_core.errors import KeyNotFound
from dfs_core.model.ids import VersionId
from dfs_core.model.layout import LEVEL_S3
from dfs_core.replication.files import version_operations
from dfs_core.replication.files.version_operations import KeyRemover
from dfs_core.replication.files.writer import UploadRequest
from tests.simulation.cluster import NodeDied, SimCluster, SimNode
from tests.simulation.scenarios import play

SIZES = (70_000, 3, 131_072, 200_001, 5_000, 65_536, 90_000, 66_000)
SILENCE_MS = 60_000


async def compose(place: SimNode, version_id: VersionId) -> None:
    """As a client has it done."""
    full = place.ready.full
    sources = await full.lookup.find_all([(f"‛uploads/1/{number}", 0) for number in range(len(SIZES))])
    request = UploadRequest("whole", version_id, sum(SIZES), 0, 0o644, attributes=lambda: (("a", "b"),))
    await full.copier.compose(request, sources, lambda *_: None)


async def killed_while_composing(cluster: SimCluster, seed: int) -> str:
    """Kill the composing node after a moment and check all that must hold then.

    Returns "stored", "not stored", or "given up" if an upload was left, which the other nodes had to give up.
    """
    chances = Random(f"composing {seed}")
    contents = [chances.randbytes(size) for size in SIZES]
    composing, other, third = chances.sample(cluster.nodes, 3)
    for number, content in enumerate(contents):
        await cluster.ask(other, other.ready.store(f"‛uploads/1/{number}", content))
    await cluster.ask(composing, composing.ready.full.levels.require(LEVEL_S3))
    version_id = VersionId(chances.randbytes(VersionId.size))
    work = asyncio.create_task(cluster.ask(composing, compose(composing, version_id)))
    await asyncio.sleep(chances.uniform(0.0, 0.9))  # composing takes about 0.6 virtual seconds
    await cluster.kill(composing, silently=chances.random() < 0.5)
    with contextlib.suppress(NodeDied):
        await work
    await cluster.until(lambda: other.ready.full.consensus.leader not in (None, composing.node_id), "a leader", 30.0)
    settling = other.ready.full.consensus.settle(version_id.digest, chances.randbytes(16))
    stored = not (await cluster.ask(other, settling)).reason
    left = bool(other.ready.full.catalog.uploads())
    await cluster.start(composing)
    remover = KeyRemover(other.ready.full.context, other.ready.full.writer)
    keys = await cluster.ask(other, remover.keys_below("‛uploads/1", purge=True))
    await cluster.ask(other, remover.remove(keys, purge=True))
    await cluster.until(
        lambda: all(not place.ready.full.catalog.uploads() for place in cluster.nodes), "no upload is left", 300.0
    )
    for place in (composing, other, third):
        if stored:
            assert await cluster.ask(place, place.ready.retrieve("whole")) == b"".join(contents)
        else:
            with pytest.raises(KeyNotFound):
                await cluster.ask(place, place.ready.retrieve("whole"))
    counts = other.ready.full.catalog.counts()
    assert (counts.keys, counts.versions, counts.chunks > 0) == (stored, stored, stored)
    return "stored" if stored else "given up" if left else "not stored"


def test_a_version_is_composed_completely_or_not_at_all(tmp_path, monkeypatch):
    monkeypatch.setattr(version_operations, "REFER_BATCH_PAGES", 2)

    async def story(cluster: SimCluster) -> str:
        await cluster.pause("snapshot")  # whose chunks would be counted
        outcome = await killed_while_composing(cluster, seed)
        await cluster.until(
            lambda: len({place.ready.full.applier.digest for place in cluster.nodes}) == 1,
            "all catalogs are equal",
            30.0,
        )
        return outcome

    outcomes = []
    for seed in (1, 2, 8):
        outcomes.append(play(seed, tmp_path / str(seed), story, settings={"upload_silence_ms": SILENCE_MS}))
    assert set(outcomes) == {"stored", "not stored", "given up"}, "choose other seeds, with other moments of the crash"
