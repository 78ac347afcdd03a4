"""A cluster is upgraded node by node while old and new clients use it through old and new nodes.

The old nodes and clients run version 0.1.0. One node runs 0.9.0, the last release without compression. Clusters of
0.10.0 and of the latest release, which compress, have their own tests.
"""

import asyncio
import contextlib
import os
import sqlite3
from pathlib import Path
from random import Random
from typing import Any

import pytest

from dfs_core import __version__
from dfs_core.client import Client, FileVersion, MemberChange, Refused, VersionChanged
from dfs_core.errors import NodeFailed
from dfs_core.limits import CHUNK_BYTES_MIN, MIB
from dfs_core.local import LocalCluster
from dfs_core.model.layout import LEVEL_PERMISSIONS
from tests.support.cli import Cli, draw_base_port
from tests.support.contents import inserted, text

from ..process.helpers import clients_of, copies_are, eventually
from .archives import node_running
from .client_workload import act
from .program import EIGHTH_COMMIT, LAST_RELEASE, NINTH_COMMIT, RELEASES, run
from .program import program as released
from .test_compression import chunks_of
from .user_files import save, tree


def query_catalogs(cluster: LocalCluster, query: str) -> set[tuple[Any, ...]]:
    """Run a query on every node's catalog and return the distinct first rows: only one if all nodes agree."""
    found = set()
    for node in cluster.nodes():
        with contextlib.closing(sqlite3.connect(f"file:{node.data_dir}/catalog.sqlite?mode=ro", uri=True)) as catalog:
            found.add(catalog.execute(query).fetchone())
    return found


@pytest.mark.timeout(240)
async def test_nodes_and_clients_of_both_versions_work_in_one_cluster(program, tmp_path):
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(program)})
    ninth = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(NINTH_COMMIT))})
    new = LocalCluster(tmp_path / "local")
    running = contextlib.ExitStack()
    # The first start of a program blocks the event loop while it is compiled, which would time out a handshake.
    for source in (program, released(NINTH_COMMIT)):
        run("dfs_core", source, "--version")

    async def run_both_clients(*names: str) -> None:
        """Run the old and the new client concurrently through these nodes, and wait until all catalogs agree."""
        stage, controls = " ".join(names), [new.node(name).control for name in names]
        await asyncio.gather(
            asyncio.to_thread(run, "tests.released.client_workload", program, f"{stage}/old client", *controls),
            act(f"{stage}/new client", *controls),
        )

        async def same() -> int:
            return len(query_catalogs(new, 'SELECT "index", digest FROM applied'))

        await eventually(same, lambda count: count == 1)

    def trees() -> None:
        """Check that old nodes preserve names, directory modes and empty directories, which their version lacks."""
        cli, source = Cli(tmp_path), tmp_path / "source"
        source.mkdir()
        save(source)
        for folder, mode in (("empty folder", 0o755), ("private folder", 0o700)):
            (source / folder).mkdir(mode)
        wanted = tree(source)
        for node, back in (("n1", "n3"), ("n3", "n1")):  # only n1 has been upgraded
            cli.ok("store", "-r", source, "--prefix", node, node=node)
            cli.ok("retrieve", "-r", f"{node}/source", "-o", tmp_path / back, node=back)
            assert tree(tmp_path / back) == wanted
        (source / "link").symlink_to("empty folder")
        refused = cli.run("store", "-r", source, "--links", "keep", node="n3")
        assert b"upgrade it first" in refused.stderr, "an old node would store the symlink as a regular file"
        cli.ok("store", "-r", source, "--links", "keep", node="n1")
        given = ("access", "create", "web", "--key-id", "minioadmin", "--secret-file", "-")
        refused = cli.run(*given, "--data-dir", new.node("n1").data_dir, given=b"secret")
        assert b"an older dfs, which lacks this feature" in refused.stderr

    async def join_vault(place: Path) -> None:
        """Join a vault of the current version through an old node, and run it until the test ends."""
        async with await Client.connect(new.node("n3").control) as client:
            line = (await client.invite("vault")).line
        await asyncio.to_thread(Cli(tmp_path).ok, "join", line, "--data-dir", place, "--listen", "127.0.0.1:0")
        running.enter_context(node_running(Cli(tmp_path), place))

    async def change(program: LocalCluster, name: str) -> None:
        await new.stop(name)
        if program is old:
            with pytest.raises(NodeFailed, match="written by a newer dfs"):
                await old.start(name)
            await asyncio.to_thread(Cli(tmp_path).ok, "downgrade", "--data-dir", new.node(name).data_dir)
        await program.start(name)
        await new.wait_ready()

    try:
        await old.up(3, base_port=draw_base_port())
        async with await Client.connect(new.node("n1").control) as client:
            await client.change_setting("chunk_bytes", CHUNK_BYTES_MIN)
        await run_both_clients("n1", "n2")
        await change(new, "n1")
        await asyncio.to_thread(trees)
        await ninth.add()
        await join_vault(tmp_path / "vault")
        await run_both_clients("n1", "n4")
        await change(new, "n2")
        await change(old, "n1")  # a downgrade
        await old.add()
        async with await Client.connect(new.node("n2").control) as client:
            # The last report of n1 before the downgrade counts until it sends another one.
            await eventually(
                client.peers,
                lambda peers: (
                    all(peer.version for peer in peers) and sum(peer.version == "0.1.0" for peer in peers) == 3
                ),
            )
        await run_both_clients("n1", "n2")
    finally:
        await asyncio.to_thread(running.close)
        await new.down()


@pytest.mark.needs("history")
@pytest.mark.parametrize("release", ["0.10.0", LAST_RELEASE])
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


@pytest.mark.needs("history")
async def test_a_node_without_chains_uploads_to_newer_ones_and_starts_their_chains(tmp_path):
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(RELEASES["0.11.0"]))})
    new = LocalCluster(tmp_path / "local", environment={"DFS_TEST_CHAINS": "1"})

    async def upload(name: str, size: int, min_copies: int) -> None:
        content = os.urandom(size)
        async with clients_of(new, name, "n2") as (writer, reader):
            await writer.store("key", content, min_copies=min_copies)
            await copies_are(new, "key", 3)
            assert await reader.retrieve("key") == content

    async def is_passed_on() -> bool:
        async with clients_of(new, "n3") as (holder,):
            before = (await holder.status()).served_bytes
            await upload("n1", MIB, 3)
            return (await holder.status()).served_bytes - before >= MIB

    try:
        await old.up(3, base_port=draw_base_port())
        await new.restart("n1")
        await new.wait_ready()
        await upload("n1", MIB, 3)
        await new.restart("n2")
        await new.wait_ready()
        await eventually(is_passed_on, bool)  # on a busy machine, a holder may be late or seem distant
        await upload("n3", 36 * MIB, 2)  # beyond 32 MiB, the old node allows a holder to defer its fsync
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


@pytest.mark.timeout(240)
async def test_parts_that_the_released_program_stored_are_composed_once_all_nodes_are_upgraded(program, tmp_path):
    """Attributes and composed versions need a head that the released program cannot read (`LEVEL_S3`)."""
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(program)})
    new = LocalCluster(tmp_path / "local")
    contents = [bytes([number]) * size for number, size in enumerate((3_000_000, 5, 70_000))]

    async def upgrade(name: str) -> None:
        await new.stop(name)
        await new.start(name)
        await new.wait_ready()

    try:
        await old.up(3, base_port=draw_base_port())
        async with await Client.connect(new.node("n1").control) as client:
            parts = [await client.store(f"part/{number}", content) for number, content in enumerate(contents)]
            with pytest.raises(Refused, match=r"older dfs.*upgrade it"):  # it must not ignore a condition
                await client.store("part/0", b"x", expects=0)
            assert await client.retrieve("part/0") == contents[0]
        await upgrade("n1")
        async with await Client.connect(new.node("n1").control) as client:
            with pytest.raises(VersionChanged):
                await client.store("part/0", b"x", expects=0)
            for call in (
                client.store("a", b"tea", attributes={"a": "b"}),
                client.compose("whole", [FileVersion(part.key, part.version) for part in parts]),
                client.create_access("backup"),
                client.invite("witness"),
                client.set_copies("part", 2),
                client.change_layout(MemberChange((await client.status()).node, away_s=1000.0)),
            ):
                with pytest.raises(Refused, match="older dfs") as refused:
                    await call
                assert refused.value.reason == "level"
        await upgrade("n2")
        await upgrade("n3")
        async with await Client.connect(new.node("n2").control) as client:
            versions = [FileVersion(part.key, part.version) for part in parts]
            # Refused until the leader has learned that the last node was upgraded, too.
            await eventually(lambda: client.compose("whole", versions, attributes={"a": "b"}))
            await client.remove("part", prefix=True, purge=True)
            made = await client.create_access("backup")
        for name in ("n1", "n3"):
            async with await Client.connect(new.node(name).control) as client:
                assert await client.retrieve("whole") == b"".join(contents)
                assert (await client.stat("whole")).entry.attributes == {"a": "b"}
                assert await client.find_access(made.access_key_id) == made
        await new.stop("n3")
        with pytest.raises(NodeFailed, match="written by a newer dfs"):
            await old.start("n3")
    finally:
        await new.down()


@pytest.mark.needs("history")
async def test_a_release_without_placement_groups_joins_a_new_cluster_that_holds_files(tmp_path):
    last = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(RELEASES["0.12.0"]))})
    new = LocalCluster(tmp_path / "local")
    content = Random(1).randbytes(MIB)
    try:
        await new.up(1, base_port=draw_base_port())
        async with clients_of(new, "n1") as (client,):
            await client.store("file", content)
            await last.add()
            await client.set_copies("folder", 1)  # would turn on groups if all nodes supported them
        async with clients_of(new, "n2") as (client,):
            assert (await client.status()).version == "0.12.0"
            assert await client.retrieve("file") == content
    finally:
        await new.down()


async def test_next_to_a_node_of_0_8_0_a_rename_is_not_recorded(tmp_path):
    """Starts a node of each version."""
    last = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(EIGHTH_COMMIT))})
    new = LocalCluster(tmp_path / "local")
    try:
        await last.up(1, base_port=draw_base_port())
        await new.add()
        for name in ("n2", "n1"):
            async with await Client.connect(new.node(name).control) as client:
                await client.store(f"{name}/old", b"content")
                await client.move(f"{name}/old", f"{name}/new")
                assert len([entry async for entry in client.history(f"{name}/new")]) == 1
                assert [entry.key for entry in (await client.page_deleted(name)).entries] == [f"{name}/old"]
    finally:
        await new.down()


@pytest.mark.needs("history")
@pytest.mark.parametrize("release", ["0.10.0", LAST_RELEASE])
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
