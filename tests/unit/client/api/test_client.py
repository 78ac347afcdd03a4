"""Connecting, reconnecting, and the methods that list and change keys."""

import asyncio
from functools import partial
from types import SimpleNamespace

import pytest

from dfs_core.client import Client, InvalidInput, KeyNotFound, NodeNotRunning, PeerUnreachable, StatusReported
from dfs_core.client.connections.connection import label_link_errors
from dfs_core.encoding.control_messages import GetHistory, ListKeys, Watch
from dfs_core.encoding.message_base import Done


async def test_all_keys_and_versions_are_read_in_pages(world, monkeypatch):
    client, names = world.client, ["a", "b", "c", "d", "e"]
    await world.put(*names)
    numbers = [(await client.store(world.key("k"), b"x")).version for _ in range(5)]
    for call in ("page_keys", "page_history"):
        monkeypatch.setattr(client, call, partial(getattr(client, call), limit=2))
    assert await world.names() == [*names, "k"]
    assert [entry.version async for entry in client.history(world.key("k"))] == numbers[::-1]
    assert len(world.asked(ListKeys)) == 4, "the last one is empty"
    assert len(world.asked(GetHistory)) == 3


async def test_names_can_be_listed_alone_without_entries_of_folders(world):
    await world.put("a/1", "a/‛folder", "b", "c")
    wanted = [world.key("a/1"), world.key("b")]
    assert await world.client.page_names(world.key(), limit=3) == (wanted, wanted[1], False)


async def test_an_invalid_new_key_is_refused_before_sending(world):
    with pytest.raises(InvalidInput):
        await world.client.store("../up", b"tea")
    with pytest.raises(InvalidInput, match="did you mean 'b/c'"):
        await world.client.copy("a", "b//c")
    assert world.requests == []


async def test_a_client_reconnects_after_a_restart_of_its_node(own_world):
    assert await own_world.client.peers()
    async with own_world.stopped():
        with pytest.raises((NodeNotRunning, PeerUnreachable)):
            await own_world.client.peers()
    assert await own_world.client.peers()


async def test_watch_yields_events_until_the_node_ends_it(world):
    assert type(await anext(world.client.watch(interval_s=60))) is StatusReported
    world.answers[Watch] = Done()
    assert [event async for event in world.client.watch()] == []


async def test_a_client_can_be_entered_awaited_or_used_as_a_coroutine(world):
    async with Client.connect(world.control) as client:
        assert (await client.status()).node == str(world.node.node_id)
        assert [peer.liveness for peer in await client.peers()] == ["self"]
        events = client.watch(interval_s=60)
        assert await anext(events)
    with pytest.raises(PeerUnreachable):
        assert [event async for event in events], "the client is closed"
    made = [
        await Client.connect(str(world.control)),
        await asyncio.create_task(Client.connect(world.control)),
        await asyncio.wait_for(Client.connect(world.control), 10),
        *(await asyncio.gather(Client.connect(world.control), Client.connect(world.control))),
    ]
    await asyncio.gather(*(client.close() for client in made))


def test_connecting_without_a_running_node_gives_advice(tmp_path):
    with pytest.raises(NodeNotRunning, match="dfs-core local up"):
        asyncio.run(Client.connect(tmp_path / "nobody.sock"))


async def test_in_a_local_cluster_the_first_node_that_answers_is_used(world, tmp_path, monkeypatch):
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    monkeypatch.delenv("DFS_DATA_DIR", raising=False)
    first, second = (tmp_path / "local" / name / "data" / "control.sock" for name in ("n1", "n2"))
    second.parent.mkdir(parents=True)
    (tmp_path / "local" / "cluster.json").write_text('{"nodes": [{"name": "n1"}, {"name": "n2"}]}')
    second.symlink_to(world.control)
    async with Client.connect() as client:
        assert (await client.status()).node == str(world.node.node_id)
    first.parent.mkdir(parents=True)
    ending = await asyncio.start_unix_server(lambda reader, writer: writer.close(), first)
    async with ending, Client.connect() as client:
        assert (await client.status()).node == str(world.node.node_id)
    second.unlink()
    with pytest.raises(NodeNotRunning, match="dfs-core local up"):
        await Client.connect()


def test_only_errors_of_the_clients_link_name_the_node():
    link = SimpleNamespace(name="/some/long/path/control.sock")
    for node, said in ((link.name, "the node"), ("ab" * 32, "abababababab")):
        with pytest.raises(PeerUnreachable, match=f"^{said}: gone$"), label_link_errors(link):
            raise PeerUnreachable(node, "gone")
    with pytest.raises(KeyNotFound), label_link_errors(link):
        raise KeyNotFound("k")
