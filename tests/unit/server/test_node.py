"""A whole node, with its chunks on disk or in object storage. Each kind of request must have a handler."""

import asyncio
import json
import os

import pytest

from dfs_core.client import Client
from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.messages import senders_of
from dfs_core.encoding.peer_messages import AskLane, Relay
from dfs_core.errors import ConfigError, DfsError, InvalidInput, KeyNotFound, StoreError
from dfs_core.limits import GIB
from dfs_core.server import Node, NodeConfig
from dfs_core.server.config import OBJECTS_NAME
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.maintenance.restore_points import RestorePoints
from dfs_core.server.node_dependencies import Environment
from dfs_core.store.objects.object_backend import OWNER_NAME
from dfs_core.transport.exchange import Handler
from tests.vectors.make_messages import PLACE as MESSAGES

from .exchanges import FakeExchange


@pytest.fixture
async def config(tmp_path):
    await asyncio.to_thread(init, tmp_path / "node", listen="127.0.0.1:0", capacity=GIB)
    return NodeConfig.load(tmp_path / "node")


async def test_a_node_inside_a_program_stores_and_retrieves_also_after_its_data_dir_was_moved(config):
    picture = os.urandom(3_000_000)
    async with Node(config) as node, Client.connect(str(node.ready_line["control"])) as client:
        stored = await node.store("picture_1.png", picture)
        assert (stored.version, stored.size) == (1, len(picture))
        assert await client.retrieve("picture_1.png") == picture
        with pytest.raises(KeyNotFound):
            await node.retrieve("picture_2.png")
        with pytest.raises(StoreError, match="in use by the process"):
            await Node(config).start()
    elsewhere = config.data_dir.rename(config.data_dir.parent / "another disk")
    async with Node(NodeConfig.load(elsewhere)) as node:
        assert await node.retrieve("picture_1.png") == picture


async def test_an_incomplete_or_damaged_data_dir_is_refused_and_not_treated_as_empty(config):
    """And it is released, so that the node can be started when all is there again."""
    folder, data = config.data_dir, os.urandom(3_000_000)
    async with Node(config) as node:
        await node.store("key", data)
    for lost in ("marker", "identity", "secrets", "chunks"):
        (folder / lost).rename(folder.parent / "aside")
        with pytest.raises(DfsError, match=lost):
            await Node(config).start()
        assert not (folder / lost).exists()
        (folder.parent / "aside").rename(folder / lost)
    for name in ("identity/node.pem", "secrets/cluster"):
        sound = (folder / name).read_bytes()
        for damaged in (b"\xa5" * len(sound), sound[: len(sound) // 2]):
            (folder / name).write_bytes(damaged)
            with pytest.raises(DfsError, match=name):
                await Node(config).start()
        (folder / name).write_bytes(sound)
    left = folder / "tmp" / f"{'ab' * 32}.7"
    left.write_bytes(b"half a chunk")
    async with Node(config) as node:
        assert await node.retrieve("key") == data
        assert not left.exists(), "what a crash has left is deleted"


async def test_every_request_that_a_role_may_send_has_a_handler(config):
    """Each one is only begun."""
    handlers, without = list[Handler](), set()
    async with Node(config, Environment(local_requests=lambda handler: handlers.append(handler) or handler)):
        for case in json.loads(MESSAGES.read_text(encoding="utf-8"))["messages"]:
            message = CODECS["msgpack"].decode(bytes.fromhex(case["msgpack"]))
            if senders_of(type(message)) and getattr(message, "reply", None):
                asking = asyncio.create_task(handlers[0](FakeExchange(message)))
                await asyncio.sleep(0)
                asking.cancel()
                (answer,) = await asyncio.gather(asking, return_exceptions=True)
                if "this node does not handle" in str(answer):
                    without.add(type(message))
    of_vaults = {method.answers for method in vars(RestorePoints).values() if hasattr(method, "answers")}
    assert without - of_vaults == {AskLane, Relay}, "`transport` answers these two"


LISTEN = "127.0.0.1:0"


@pytest.fixture
def mounted(tmp_path):
    folder = tmp_path / "mounted"
    folder.mkdir()
    return folder


async def test_only_chunks_are_in_object_storage(mounted, tmp_path):
    folder, content = tmp_path / "one", bytes(range(256)) * 100
    await asyncio.to_thread(init, folder, listen=LISTEN, capacity=1 << 32, chunks=f"file://{mounted}")
    async with Node(NodeConfig.load(folder)) as node:
        await node.store("a", content)
    assert len(list(mounted.glob("chunks/???/*"))) >= 1
    assert list(folder.glob("chunks/*")) == []
    async with Node(NodeConfig.load(folder)) as node:
        assert await node.retrieve("a") == content

    settings = folder / "node.toml"
    settings.write_text("".join(line for line in settings.read_text().splitlines(True) if "chunks" not in line))
    with pytest.raises(ConfigError, match="setting 'chunks' is missing"):
        await Node(NodeConfig.load(folder)).start()


def test_an_object_url_that_cannot_be_claimed_leaves_no_data_dir(mounted, tmp_path):
    address = f"file://{mounted}"
    with pytest.raises(InvalidInput, match="--capacity"):
        init(tmp_path / "one", listen=LISTEN, chunks=address)
    init(tmp_path / "one", listen=LISTEN, capacity=1 << 32, chunks=address)
    with pytest.raises(StoreError, match="belongs to node"):
        init(tmp_path / "two", listen=LISTEN, capacity=1 << 32, chunks=address)
    assert not (tmp_path / "two").exists()


async def test_an_address_given_to_a_node_with_chunks_of_its_own_is_refused(mounted, tmp_path, monkeypatch):
    folder = tmp_path / "one"
    await asyncio.to_thread(init, folder, listen=LISTEN, capacity=1 << 32)
    with monkeypatch.context() as patch:
        patch.setenv("DFS_CHUNKS", f"file://{mounted}")
        with pytest.raises(StoreError, match=OWNER_NAME):
            await Node(NodeConfig.load(folder)).start()
    assert not (folder / OBJECTS_NAME).exists()
    async with Node(NodeConfig.load(folder)) as node:
        assert node.chunk_service
