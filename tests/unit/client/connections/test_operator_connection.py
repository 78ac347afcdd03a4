"""Connecting to a real node over TLS with an operator directory."""

import asyncio
import stat

import pytest
import pytest_asyncio
from msgspec.structs import replace

from dfs_core.client import Client, ConfigError, InvalidInput, NotAdmitted, PeerUnreachable
from dfs_core.client.connections.operator_connection import IDENTITY_PATH, Operator
from dfs_core.crypto.identity import Identity
from dfs_core.encoding.operator_file_format import OPERATOR_NAME, decode_operator, encode_operator
from dfs_core.model.ids import NodeId
from dfs_core.server import Node, NodeConfig
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import join
from tests.support.virtual_time import advance_until


@pytest_asyncio.fixture(loop_scope="module")
async def folder(world, tmp_path):
    await asyncio.to_thread(join, await world.node.invite("operator", 60.0), tmp_path / "operator")
    return tmp_path / "operator"


@pytest.fixture
def address(world):
    return str(world.node.ready_line["listen"])


async def test_an_operator_can_do_what_a_local_client_does(world, folder, address, monkeypatch):
    links, dial = [], Operator.dial

    async def noted(*place, **how):
        links.append(await dial(*place, **how))
        return links[-1]

    monkeypatch.setattr(Operator, "dial", noted)
    async with await Client.connect_tls(str(folder)) as client:  # of a node that it knows
        await client.store(world.key("key"), b"x" * 100_000)
        assert await client.retrieve(world.key("key")) == b"x" * 100_000
        assert await anext(client.watch(interval_s=0.1))
        await links[0].close()
        assert (await client.status()).state == "ready", "it connects again"


async def test_an_operator_connects_to_nodes_of_its_cluster_with_a_private_key_only(folder, address, tmp_path):
    await asyncio.to_thread(init, tmp_path / "other", listen="127.0.0.1:0", capacity=1 << 32)
    async with Node(NodeConfig.load(tmp_path / "other")) as other:
        with pytest.raises(NotAdmitted, match="belongs to another cluster") as unknown:
            await Client.connect_tls(folder, str(other.ready_line["listen"]))
    assert "join again" in str(unknown.value) and "--connect" not in str(unknown.value), "it knows no vault"
    with pytest.raises(InvalidInput):
        await Client.connect_tls(folder, "nowhere")
    with pytest.raises(ConfigError, match="invite --role operator"):
        await Client.connect_tls(tmp_path, address)
    key = folder / IDENTITY_PATH
    assert stat.S_IMODE(key.stat().st_mode) == 0o600
    key.chmod(0o644)
    with pytest.raises(ConfigError, match="chmod 600"):
        await Client.connect_tls(folder, address)


async def test_a_removed_operator_is_refused(folder, address, world):
    async with await Client.connect_tls(folder, address) as client:
        me = Identity.from_pem((folder / IDENTITY_PATH).read_bytes())
        await world.node.full.admission.remove(me.node_id)
        with pytest.raises(PeerUnreachable):
            await advance_until(client.status, lambda _: False)
    with pytest.raises(NotAdmitted, match="the node rejected this operator: it was removed from the cluster"):
        await Client.connect_tls(folder, address)
    with pytest.raises(PeerUnreachable, match="refused") as away:
        await Client.connect_tls(folder, "127.0.0.1:1")
    assert not isinstance(away.value, NotAdmitted), "an unreachable node may come back by itself"


async def test_an_operator_updates_its_member_list_when_it_connects(folder, address, world, tmp_path):
    before = Operator.load(folder).members
    done = await asyncio.to_thread(join, await world.node.invite("operator", 60.0), tmp_path / "another")
    async with asyncio.timeout(10):
        while Operator.load(folder).members.revision == before.revision:
            await (await Client.connect_tls(folder, address)).close()
    assert done.node_id in {NodeId(member.node).digest.hex() for member in Operator.load(folder).members.members}


async def test_an_operator_does_not_trust_a_removed_node(folder, address):
    record = decode_operator((folder / OPERATOR_NAME).read_bytes())
    members = [replace(member, state="removed") for member in record.members.members]
    changed = type(record)(record.cluster, type(record.members)(99, 3, members), record.addresses)
    (folder / OPERATOR_NAME).write_bytes(encode_operator(changed))
    with pytest.raises(PeerUnreachable):
        await Client.connect_tls(folder, address)
