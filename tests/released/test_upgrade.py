"""A cluster is upgraded node by node while old and new clients use it through old and new nodes.

The old nodes and clients run version 0.1.0. One node runs 0.9.0, the last release without compression. Clusters of
0.10.0 and of the latest release, which compress, have their own tests.
"""

import asyncio
import contextlib
import sqlite3
from random import Random
from typing import Any

import pytest

from dfs_core import __version__
from dfs_core.errors import NodeFailed
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.local import LocalCluster
from dfs_core.model.copies.layout import LEVEL_PERMISSIONS
from tests.support.cli import Cli, draw_base_port
from tests.support.contents import inserted, text

from ..process.helpers import clients_of, eventually
from .archives import node_running
from .client_workload import act
from .program import LAST_RELEASE, RELEASES, run
from .program import program as released
from .test_compression import chunks_of


def query_catalogs(cluster: LocalCluster, query: str) -> set[tuple[Any, ...]]:
    """Run a query on every node's catalog and return the distinct first rows: only one if all nodes agree."""
    found = set()
    for node in cluster.nodes():
        with contextlib.closing(sqlite3.connect(f"file:{node.data_dir}/catalog.sqlite?mode=ro", uri=True)) as catalog:
            found.add(catalog.execute(query).fetchone())
    return found


@pytest.mark.needs("history")
@pytest.mark.parametrize("release", [LAST_RELEASE])
async def test_a_node_that_compresses_is_upgraded_and_downgraded_next_to_another(tmp_path, release):
    """Starts two nodes. At each stage, each node edits a file of the other, so both write and read deltas."""
    source = released(RELEASES[release])
    last = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(source)})
    new = LocalCluster(tmp_path / "local")
    contents: dict[str, bytes] = {}

    async def work(stage: str, *versions: str) -> None:
        controls = [node.control for node in new.nodes()]
        await asyncio.to_thread(run, "tests.released.client_workload", source, f"{stage}/old client", *controls)
        await act(f"{stage}/new client", *controls)
        async with clients_of(new) as clients:
            assert tuple([(await client.status()).version for client in clients]) == versions
            for writer, reader in (clients, clients[::-1]):
                key, first = f"edited/{len(contents)}", text(40_000, len(contents))
                contents[key] = inserted(first, 100)
                await reader.store(key, first)
                assert await writer.retrieve(key) == first  # an upload looks for bases without catching up first
                await writer.store(key, contents[key])
                assert (await chunks_of(reader, key))[1], "the version has no base"
                assert {each: await reader.retrieve(each) for each in contents} == contents

    async def change(program: LocalCluster, name: str) -> None:
        await program.restart(name)
        await program.wait_ready()

    try:
        await last.up(2, base_port=draw_base_port())
        async with clients_of(last, "n1") as (client,):
            await client.change_setting("chunk_bytes", CHUNK_BYTES_MIN)
            await client.change_setting("compress", 1)
        await change(new, "n1")
        await work("upgraded", __version__, release)
        await change(new, "n2")
        await change(last, "n1")
        await work("downgraded", release, __version__)
    finally:
        await new.down()


async def test_once_all_nodes_are_upgraded_a_cluster_keeps_the_released_program_out(cluster, home, program):
    """The cluster has a vault and an operator, so the upgrade also changes chunk placement and permissions."""
    old = LocalCluster(cluster.root, environment={"PYTHONPATH": str(program)})

    async def schemas() -> set[int]:
        return {each for (each,) in query_catalogs(cluster, "PRAGMA user_version")}

    with node_running(Cli(home), home / "vault", *(node.listen for node in cluster.nodes())):
        await eventually(schemas, lambda found: len(found) == 1 and min(found) > LEVEL_PERMISSIONS)
    await cluster.stop("n3")
    with pytest.raises(NodeFailed, match="written by a newer dfs"):
        await old.start("n3")
    await cluster.start("n3")
    await cluster.wait_ready()


@pytest.mark.needs("history")
@pytest.mark.parametrize("release", [LAST_RELEASE])
@pytest.mark.parametrize("leader_is_new", [True, False])
async def test_copies_are_made_and_deleted_under_a_leader_of_the_other_release(tmp_path, leader_is_new, release):
    """A leader of 0.10.0 sends addresses, and a current one waits for requests."""
    last = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(RELEASES[release]))})
    new = LocalCluster(tmp_path / "local")
    try:
        await last.up(1, base_port=draw_base_port())
        async with clients_of(last, "n1") as (client,):
            await client.change_setting("chunk_bytes", CHUNK_BYTES_MIN)
            await client.store("file", Random(1).randbytes(20 * CHUNK_BYTES_MIN))
        if leader_is_new:
            await new.restart("n1")
        await (last if leader_is_new else new).add()
        async with clients_of(new, "n1", "n2") as (leader, other):
            await leader.change_setting("copies", 2)
            stored = (await leader.status()).chunks
            status = await eventually(other.status, lambda status: status.chunks >= stored)
            assert status.leader != status.node
            await leader.change_setting("copies", 1)
            await eventually(other.status, lambda status: status.chunks < stored)
    finally:
        await new.down()
