"""Callers can see that a read is stale, and can demand a confirmed one. Nothing is changed on a stale answer."""

import asyncio
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from dfs_core.client import Client, IfExists, NoMajority, NotFound, SyncClient, confirmed_reads, track_reads
from dfs_core.filesystem import DfsFileSystem, StaleReadWarning
from dfs_core.paths import SelectedNode
from tests.support.virtual_time import advance, advance_until


async def listed(items):
    return [item async for item in items]


async def test_every_read_is_tracked_and_can_be_confirmed(world, tmp_path):
    key, missing = world.key("a"), world.key("missing")
    version = (await world.client.store(key, b"x")).version
    access = await world.client.create_access("reader", all_buckets=True)
    async with Client.connect(world.control) as batching:
        await batching.gather()
        client = world.client
        reads = (
            lambda: client.retrieve(key),
            lambda: client.retrieve_path(key, tmp_path / "a", if_exists=IfExists.NUMBER),
            lambda: client.retrieve_into(key, len),
            lambda: client.find(key),
            lambda: batching.find(key),
            lambda: client.find_files(missing),
            lambda: listed(client.keys(world.key())),
            lambda: listed(client.history(key)),
            lambda: client.version_at(key, datetime.fromtimestamp(time.time(), UTC)),
            lambda: client.verify(key),
            client.list_access,
            lambda: client.find_access(access.access_key_id),
            lambda: client.find_lock(version),
        )
        absent = (
            lambda: client.retrieve(missing),
            lambda: client.retrieve(key, version=version + 99),
            lambda: client.retrieve("b3:" + "0" * 64),
            lambda: batching.find(missing),
            lambda: client.page_history(missing),
            lambda: client.version_at(key, datetime(2001, 1, 1, tzinfo=UTC)),
        )

        async def are_stale():
            found = set()
            for read in (*reads, *absent):
                with track_reads() as tracked:
                    (result,) = await asyncio.gather(read(), return_exceptions=True)
                assert isinstance(result, Exception) == (read in absent), result
                found |= {tracked.stale, result.stale if isinstance(result, NotFound) else tracked.stale}
            return found

        assert await are_stale() == {False}
        with world.without_leader() as catch_up:
            assert await are_stale() == {True}
            with confirmed_reads():
                for read in (*reads, *absent):
                    with pytest.raises(NoMajority, match="overloaded"):  # the node knows a leader, which is silent
                        await read()
                assert await client.retrieve(key, version=version) == b"x"
                catch_up.side_effect = lambda patient=False: patient  # the majority returns
                assert await are_stale() == {False}


async def test_a_confirmed_read_moves_to_a_node_that_has_a_leader(own_world, monkeypatch):
    await own_world.put("a")
    other = await own_world.join("full")
    await advance_until(lambda: other.full.consensus.leader is not None)
    sockets = (own_world.control, Path(str(other.ready_line["control"])))
    monkeypatch.setattr("dfs_core.client.api.client.nodes_at", lambda _: SelectedNode(sockets, ""))
    async with Client.connect() as client:
        with own_world.without_leader():
            assert (await client.stat(own_world.key("a"))).stale
            with confirmed_reads():
                assert not (await client.stat(own_world.key("a"))).stale
            assert (await client.status()).node == str(other.node_id)


@pytest.mark.real_time
async def test_the_blocking_client_and_fsspec_follow_the_flag(world):
    await world.put("d/a")
    folder, control = world.key("d"), str(world.control)

    def use():
        files = DfsFileSystem(control, skip_instance_cache=True)
        strict = DfsFileSystem(control, confirmed=True, skip_instance_cache=True)
        with files.client, strict.client, SyncClient.connect(control) as client:
            with pytest.warns(StaleReadWarning):
                assert files.cat(f"{folder}/a") == b"x"
            with pytest.warns(StaleReadWarning):
                assert not files.exists(f"{folder}/b")
            for refused in (
                lambda: strict.exists(f"{folder}/b"),
                confirmed_reads()(lambda: list(client.keys())),
                lambda: files.mv(folder, f"{folder}2", recursive=True),
                lambda: files.rm(f"{folder}/*"),
                lambda: files.touch(f"{folder}/b", truncate=False),
                lambda: files.makedirs(f"{folder}/c", exist_ok=True),
            ):
                with pytest.raises(NoMajority):
                    refused()

    with world.without_leader():
        await asyncio.to_thread(use)
    assert await world.names() == ["d/a"]


async def test_commands_warn_or_refuse(world, tmp_path):
    """In this world a write would succeed, as it does when the leader returns between the read and the write."""
    await world.put("d/a", "d/gone")
    folder = world.key("d")
    await world.client.remove(f"{folder}/gone")
    (tmp_path / "a").write_bytes(b"newer")
    await advance(1)  # `--at` below has whole seconds
    now, path = f"{datetime.fromtimestamp(time.time()):%Y-%m-%d %H:%M:%S}", str(tmp_path / "a")
    with world.without_leader():
        for command in (
            ("access", "list"),
            ("retrieve", f"{folder}/a", "--at", now, "-o", f"{path}2"),
            ("retrieve", "-r", folder, "--if-exists", "replace", "-o", str(tmp_path / "new")),
            ("ls", folder),
        ):
            code, text = await world.run(*command)
            assert (code, text.count("may be stale")) == (0, 1), (command, text)
        for command in (
            ("retrieve", f"{folder}/a", "-o", path),
            ("retrieve", f"{folder}/a", "--at", now, "-o", path),
            ("retrieve", "-r", folder, "--if-exists", "replace", "-o", str(tmp_path)),
            ("check", str(tmp_path), folder),
            ("restore", f"{folder}/gone"),
            ("restore", "-r", folder),
            ("restore", "-r", folder, "--at", now, "--delete"),
            ("cp", "-r", folder, f"{folder}2"),
        ):
            assert "no majority" in (await world.run(*command))[1], command
        assert (tmp_path / "a").read_bytes() == b"newer"
        version = (await world.client.stat(f"{folder}/a")).entry.version
        await world.run("retrieve", f"{folder}/a", "--version", str(version), "-o", path)
        assert (tmp_path / "a").read_bytes() == b"x"
    assert await world.names() == ["d/a"]
