"""Compression and deltas (feature level 9) next to the nodes, clients and data of releases that lack them."""

import asyncio
import sqlite3
from contextlib import closing

import pytest

from dfs_core.client import Client, Refused
from dfs_core.limits import KIB, MIB
from dfs_core.local import LocalCluster
from tests.support.cli import Cli, draw_base_port
from tests.support.contents import inserted, text

from ..process.gateways.conftest import Endpoint, start_endpoint, stop_endpoint
from ..process.helpers import clients_of, eventually
from .archives import unpacked
from .level_8_outcomes import outcomes
from .make_compressed import ACCESS_KEYS, COMPOSED, FILES, LOCKED
from .program import RELEASES, run
from .program import program as released

TEXT = text(100 * KIB)


def environment_of(release: str) -> dict[str, str]:
    """Return the variables with which a command runs `release`, although its working directory has today's source."""
    return {"PYTHONPATH": str(released(RELEASES[release])), "PYTHONSAFEPATH": "1"}


async def chunks_of(client: Client, key: str, version: int = 0) -> tuple[set[str], set[str]]:
    """Return the addresses of a version's own chunks, and those of its bases."""
    chunks = (await client.stat(key, version, chunk_list=True)).chunks
    return {each.address for each in chunks if each.length}, {each.address for each in chunks if not each.length}


def pages_with_frames(cluster: LocalCluster) -> int:
    with closing(sqlite3.connect(f"file:{cluster.node('n1').data_dir}/catalog.sqlite?mode=ro", uri=True)) as catalog:
        return catalog.execute("SELECT count(*) FROM page WHERE chunk_bytes = 0").fetchone()[0]


def test_below_level_9_its_pages_and_its_setting_have_the_outcomes_of_0_9_0(tmp_path):
    then = run("tests.released.level_8_outcomes", released(RELEASES["0.9.0"]), str(tmp_path / "then")).splitlines()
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


@pytest.mark.parametrize("release", ["0.8.0", "0.9.0"])
async def test_compression_waits_for_the_last_upgrade_and_then_builds_on_the_old_chunks(tmp_path, release):
    """Starts a node of each version, and then the release's command line and S3 gateway."""
    old, new = LocalCluster(tmp_path / "local", environment=environment_of(release)), LocalCluster(tmp_path / "local")
    cli, old_cli, edited = Cli(tmp_path), Cli(tmp_path, environment_of(release)), inserted(TEXT, 100)
    turn_on = ("settings", "compress", "on", "--yes")
    try:
        await old.up(1, base_port=draw_base_port())
        await new.add()
        async with clients_of(new) as (of_old, of_new):
            await of_old.store("bucket/a", TEXT)
            await of_new.store("bucket/b", TEXT[1:])
            await of_new.store("bucket/b", TEXT[2:])
            assert await of_old.retrieve("bucket/b") == TEXT[2:]
            old_chunks, _ = await chunks_of(of_new, "bucket/a")
        for node in ("n1", "n2"):
            refused = await asyncio.to_thread(cli.run, *turn_on, node=node)
            assert refused.returncode and b"older dfs" in refused.stderr and b"upgrade it" in refused.stderr, refused
        assert pages_with_frames(new) == 0

        await new.stop("n1")
        await new.start("n1")
        await new.wait_ready()
        async with clients_of(new, "n1") as (client,):
            await eventually(lambda: asyncio.to_thread(cli.run, *turn_on, node="n1"), lambda done: not done.returncode)
            await client.store("bucket/a", edited)
            await client.store("bucket/large", text(MIB, 1))
            assert (await chunks_of(client, "bucket/a"))[1] == old_chunks
            access = await client.create_access("tests")
        assert pages_with_frames(new) == 2
        await asyncio.to_thread(_read_with, old_cli, release, (access.access_key_id, access.secret_access_key), edited)
    finally:
        await new.down()


def _read_with(cli: Cli, release: str, access: tuple[str, str], edited: bytes) -> None:
    assert release.encode() in cli.ok("--version")
    cli.ok("retrieve", "-r", "bucket", "-o", cli.home / "back")
    assert {path.read_bytes() for path in (cli.home / "back").rglob("*") if path.is_file()} == {
        edited,
        TEXT[2:],
        text(MIB, 1),
    }
    process, url = start_endpoint(cli)
    try:
        s3 = Endpoint(url, *access).client()
        assert s3.get_object(Bucket="bucket", Key="large")["Body"].read() == text(MIB, 1)
        assert s3.get_object(Bucket="bucket", Key="a", Range="bytes=90-119")["Body"].read() == edited[90:120]
    finally:
        stop_endpoint(process)


async def test_a_new_cluster_does_not_compress_while_a_node_of_0_9_0_is_a_member(tmp_path):
    """Starts a node of each version."""
    old, new = LocalCluster(tmp_path / "local", environment=environment_of("0.9.0")), LocalCluster(tmp_path / "local")
    try:
        await new.up(1, base_port=draw_base_port())
        await old.add()
        async with clients_of(new) as (of_new, of_old):
            assert {each.name: each.value for each in (await of_new.settings()).settings}["compress"] == 1
            for content in (TEXT, inserted(TEXT, 100)):
                await of_new.store("a", content)
                assert await of_old.retrieve("a") == content
        assert pages_with_frames(new) == 0
    finally:
        await new.down()
