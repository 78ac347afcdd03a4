"""Compression and deltas (feature level 9) with the logs and data of the releases around their introduction."""

import asyncio

import pytest

from dfs_core.client import Client, Refused
from dfs_core.local import LocalCluster

from ..process.helpers import clients_of
from .archives import unpacked
from .level_8_outcomes import outcomes
from .make_compressed import ACCESS_KEYS, COMPOSED, FILES, LOCKED
from .program import program as released
from .program import run


async def chunks_of(client: Client, key: str, version: int = 0) -> tuple[set[str], set[str]]:
    """Return the addresses of a version's own chunks, and those of its bases."""
    chunks = (await client.stat(key, version, chunk_list=True)).chunks
    return {each.address for each in chunks if each.length}, {each.address for each in chunks if not each.length}


@pytest.mark.needs("history")
def test_below_level_9_its_pages_and_its_setting_have_the_outcomes_of_0_9_0(tmp_path):
    then = run("tests.released.level_8_outcomes", released("0.9.0"), str(tmp_path / "then")).splitlines()
    assert outcomes(tmp_path / "now") == then
    assert [line.partition(":")[0] for line in then[:5]] == ["", "", "setting", "invalid", "invalid"]
    assert outcomes(tmp_path / "raised", 9)[:5] == [": "] * 5


async def test_the_frames_deltas_access_keys_and_locks_of_0_10_0_are_intact(tmp_path):
    """Starts one node."""
    cluster = LocalCluster(await asyncio.to_thread(unpacked, "compressed", tmp_path) / "local")
    try:
        await cluster.start("n1")
        async with clients_of(cluster) as (client,):
            for key, versions in FILES.items():
                numbers = sorted([entry.version async for entry in client.history(key)])
                for number, (content, bases) in zip(numbers, versions, strict=True):
                    assert await client.retrieve(key, version=number) == content
                    assert len((await chunks_of(client, key, number))[1]) == bases
            assert await client.retrieve(COMPOSED[0]) == COMPOSED[1]
            again = await client.store("without its first version", FILES["without its first version"][0][0])
            assert again.new_chunks == 0, "the fingerprint has changed"
            drop, several, imported = [await client.find_access(name) for name in ACCESS_KEYS]
            assert (drop.can, drop.bucket) == ("write-only", "other")
            assert [scope.bucket for scope in several.buckets] == ACCESS_KEYS["several"]["buckets"]
            assert list(imported.policies) == ACCESS_KEYS["imported"]["policies"]
            with pytest.raises(Refused, match=r"lock|hold"):
                await client.forget(LOCKED, (await client.stat(LOCKED)).entry.version)
    finally:
        await cluster.down()
