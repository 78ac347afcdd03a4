"""Nodes and clients of the last release and of today work together, in whichever role a node has."""

import asyncio
import os
from functools import partial
from random import Random

import pytest

from dfs_core import __version__
from dfs_core.client import Client, problems_of
from dfs_core.limits import CHUNK_BYTES_MIN, MIB
from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port
from tests.support.contents import inserted, text

from ..process.helpers import clients_of, copies_are, eventually
from .client_workload import act
from .program import LAST_RELEASE, environment_of, run
from .program import program as released
from .test_compression import chunks_of

pytestmark = pytest.mark.needs("history")


async def test_a_node_that_compresses_is_upgraded_and_downgraded_next_to_another(tmp_path):
    """Starts two nodes. At each stage, each node edits a file of the other, so both write and read deltas."""
    source = released(LAST_RELEASE)
    last = LocalCluster(tmp_path / "local", environment=environment_of(LAST_RELEASE))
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
        await work("upgraded", __version__, LAST_RELEASE)
        await change(last, "n1")  # first, because there is no way back once all nodes are upgraded
        await change(new, "n2")
        await work("downgraded", LAST_RELEASE, __version__)
    finally:
        await new.down()


@pytest.mark.parametrize("leader_is_new", [True, False])
async def test_copies_are_made_and_deleted_under_a_leader_of_the_other_release(tmp_path, leader_is_new):
    last = LocalCluster(tmp_path / "local", environment=environment_of(LAST_RELEASE))
    new = LocalCluster(tmp_path / "local")
    try:
        await last.up(1, base_port=draw_base_port())
        async with clients_of(last, "n1") as (client,):
            await client.change_setting("chunk_bytes", CHUNK_BYTES_MIN)
            await client.store("file", Random(1).randbytes(20 * CHUNK_BYTES_MIN))
        await (last if leader_is_new else new).add()  # an upgraded cluster would not admit the last release
        if leader_is_new:
            for program, name in ((new, "n1"), (last, "n2")):  # a node that stops hands the leadership over
                await program.restart(name)
                await program.wait_ready()
        async with clients_of(new, "n1", "n2") as (leader, other):
            stored = (await leader.status()).chunks
            await eventually(other.status, lambda status: status.chunks >= stored)
            await leader.change_setting("copies", 1)
            await eventually(other.status, lambda status: status.chunks < stored)
            await leader.change_setting("copies", 2)
            status = await eventually(other.status, lambda status: status.chunks >= stored)
            assert status.leader != status.node
    finally:
        await new.down()


async def test_uploads_are_passed_along_chains_of_both_releases(tmp_path):
    chains = {"DFS_TEST_CHAINS": "1"}
    old = LocalCluster(tmp_path / "local", environment=environment_of(LAST_RELEASE) | chains)
    new = LocalCluster(tmp_path / "local", environment=chains)

    async def upload(name: str, size: int, min_copies: int) -> None:
        content = os.urandom(size)
        async with clients_of(new, name, "n2") as (writer, reader):
            await writer.store("key", content, min_copies=min_copies)
            await copies_are(new, "key", 3)
            assert await reader.retrieve("key") == content

    async def is_passed_on(writer: str, *holders: str) -> bool:
        async with clients_of(new, *holders) as clients:
            before = sum([(await each.status()).served_bytes for each in clients])
            await upload(writer, MIB, 3)
            return sum([(await each.status()).served_bytes for each in clients]) - before >= MIB

    try:
        await old.up(3, base_port=draw_base_port())
        await new.restart("n1")
        await new.wait_ready()
        for nodes in (("n1", "n2", "n3"), ("n3", "n1", "n2")):
            await eventually(partial(is_passed_on, *nodes))  # on a busy machine, a holder may be late or seem distant
        for writer in ("n1", "n3"):
            await upload(writer, 36 * MIB, 2)  # beyond 32 MiB, a holder may defer its fsync
    finally:
        await new.down()


async def test_the_owners_choices_reach_a_node_of_the_other_release_and_outlast_its_upgrade(tmp_path):
    old = LocalCluster(tmp_path / "local", environment=environment_of(LAST_RELEASE))
    new = LocalCluster(tmp_path / "local")

    async def upgrade(name: str) -> Client:
        await new.stop(name)
        await new.start(name)
        await new.wait_ready()
        return await Client.connect(new.node(name).control)

    try:
        await old.up(2, base_port=draw_base_port())
        async with await upgrade("n2") as client, await Client.connect(new.node("n1").control) as of_old_node:
            await client.dismiss_suggestion("mixed_releases")
            await eventually(of_old_node.dismissed_suggestions, lambda kinds: kinds == ["mixed_releases"])
            await of_old_node.expect_backup("last-backup/laptop", 1)
            await eventually(client.status, lambda now: "backup_overdue" in [each.kind for each in problems_of(now)])
            await of_old_node.store("last-backup/laptop", b"done")
            await eventually(client.expected_backups, lambda backups: backups[0].stored_ms)
        async with await upgrade("n1") as client:
            await eventually(client.dismissed_suggestions, lambda kinds: kinds == ["mixed_releases"])
    finally:
        await new.down()
