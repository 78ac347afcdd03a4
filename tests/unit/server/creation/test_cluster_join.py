"""Creating a cluster and joining it over TLS, as `dfs-core init` and `dfs-core join` do."""

import asyncio
import dataclasses
import os
import shutil
import stat
from contextlib import closing
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from dfs_core.client import Client
from dfs_core.client.connections.name_query import name_in_use
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.invitation import Invitation
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.disk import presence
from dfs_core.encoding.peer_messages import Admitted, MemberRecord, MembersKnown, Propose, ReadIndex
from dfs_core.errors import (
    ConfigError,
    InvalidInput,
    NotAllowed,
    PeerError,
    PeerTimeout,
    PeerUnreachable,
    RemoteProtocolError,
    StoreError,
    StoreFull,
)
from dfs_core.limits import GIB, MIB
from dfs_core.model.ids import NodeId
from dfs_core.server import Node, NodeConfig
from dfs_core.server.config import CONFIG_NAME, IDENTITY_NAME, MEMBERS_NAME, SECRETS_NAME
from dfs_core.server.creation import cluster_init, cluster_join
from dfs_core.server.creation.cluster_init import CAPACITY_STEP, capacity_to_offer, init
from dfs_core.server.creation.cluster_join import join
from dfs_core.server.members import addresses
from dfs_core.store.data_dir import DataDir
from dfs_core.store.node_state import NodeState
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World


async def invited(world, role="full"):
    return (await world.client.invite(role)).line


async def joined(line, folder, zone="", name=None):
    return await asyncio.to_thread(join, line, folder, listen="127.0.0.1:0", zone=zone, capacity=GIB, name=name)


def remembered_members(folder):
    with closing(NodeState(folder / "state.sqlite")) as state:
        known = msgspec.msgpack.decode(state.get(MEMBERS_NAME) or b"", type=MembersKnown)
    return {record.node.hex(): record for record in known.members}


async def test_a_program_can_retrieve_through_a_new_node_before_it_has_connected(own_world):
    await own_world.node.store("file", b"content")
    new = await joined(await invited(own_world), own_world.place / "n2")
    await own_world.client.ban_peer(new.node_id, 1)
    node = await own_world.start("n2")
    assert await node.retrieve("file") == b"content"


async def test_a_joined_node_has_what_its_role_needs_and_its_settings_stay(world, tmp_path):
    second, vault = tmp_path / "second", tmp_path / "vault"
    second.mkdir()
    (second / CONFIG_NAME).write_text('name = "attic"\nadvertise = ["nas.home:7420"]\n')
    done = await joined(await invited(world), second, "attic")
    assert (done.role, done.cluster_id) == ("full", str(world.node.cluster))
    with DataDir.open(second) as folder:
        assert (str(folder.marker.node), folder.marker.role) == (done.node_id, "full")
        ClusterSecrets.decode(folder.read_secret("secrets", SECRETS_NAME))
    mine = remembered_members(second)[done.node_id]
    assert (mine.role, mine.zone, mine.capacity, mine.state) == ("full", "attic", GIB, "joined")
    config = NodeConfig.load(second)
    assert (config.name, config.advertise, config.listen) == ("attic", ("nas.home:7420",), "127.0.0.1:0")
    assert config.bootstrap == (str(world.node.ready_line["listen"]),)
    assert (await joined(await invited(world, "vault"), vault)).role == "vault"
    with DataDir.open(vault) as folder:
        assert not folder.has_secret("secrets", SECRETS_NAME)
    assert not (vault / "log.sqlite").exists()
    with pytest.raises(StoreError):  # a node does not join twice
        await joined(await invited(world), vault)


async def test_a_vault_takes_chunks_regardless_of_entries_applied_since_it_joined(own_world):
    """It reads no log; what full nodes applied meanwhile must not count against it, nor is it asked for the log."""
    client, vault = own_world.client, await own_world.join()
    peers = own_world.node.full.context.peers
    for request in (Propose([b"c"]), ReadIndex()):
        with pytest.raises(NotAllowed, match="vault"):
            await peers.call(vault.node_id, request, timeout_s=10)
    await own_world.end(vault)
    for number in range(5):
        await client.store(f"meanwhile {number}", b"small")
    again = await own_world.start("n2")
    await advance_until(lambda: vault.node_id in peers.alive())
    addresses = {peer.node: peer.addresses for peer in await client.peers()}
    assert addresses[str(vault.node_id)] == [again.ready_line["listen"]] != [vault.ready_line["listen"]]
    assert (await client.store("again", os.urandom(CHUNK))).copies == 2


async def test_local_problems_are_found_before_the_invitation_is_used(world, tmp_path, monkeypatch):
    line, folder = await invited(world), tmp_path / "new" / "second"
    with pytest.raises(ConfigError, match="another program uses that port"):
        await asyncio.to_thread(join, line, str(folder), listen=str(world.node.ready_line["listen"]))
    with monkeypatch.context() as patch:
        patch.setattr(cluster_init, "disk_usage_for", lambda place: cluster_init.DiskUsage(1 << 40, 0, 1 << 20))
        with pytest.raises(StoreFull, match="1 MiB free"):
            await joined(line, folder)
    (tmp_path / "file").touch()
    with pytest.raises(StoreError):
        await joined(line, tmp_path / "file" / "node")
    assert not folder.parent.exists(), "no file of the attempt is left"
    assert (await joined(line, folder)).role == "full"
    with pytest.raises(NotAllowed):  # it can be used once
        await joined(line, tmp_path / "third")
    assert not (tmp_path / "third").exists(), "its own files are deleted"


async def test_a_join_that_was_cut_off_is_finished_by_repeating_it(world, tmp_path, monkeypatch):
    """The node may have been admitted, so its key stays."""
    redeem_at = cluster_join._redeem_at

    async def lose_answer(*arguments):
        await redeem_at(*arguments)
        raise PeerTimeout("the inviter", "no answer")

    for name, patched in {"set_up_member": Mock(side_effect=StoreError("cut off")), "_redeem_at": lose_answer}.items():
        line, folder, before = await invited(world), tmp_path / name, len(await world.client.peers())
        with monkeypatch.context() as broken:
            broken.setattr(cluster_join, name, patched)
            with pytest.raises((StoreError, PeerError)):
                await joined(line, folder)
        (identity,) = (folder / "identity").iterdir()
        key = identity.read_bytes()
        done = await joined(line, folder)
        assert done.node_id in remembered_members(folder) and identity.read_bytes() == key
        assert len(await world.client.peers()) == before + 1


async def test_a_refusal_after_a_lost_answer_keeps_the_key(world, tmp_path, monkeypatch):
    """The first address had admitted the node; before the second was asked, the invitation had expired."""
    line, answering = Invitation.parse(await invited(world)), AsyncMock()
    refusal = NotAllowed("this invitation is not valid (any more)")
    answering.call.side_effect = [PeerUnreachable("the inviter", "the other side closed the connection"), refusal]
    monkeypatch.setattr(cluster_join, "connect_tls", AsyncMock(return_value=answering))
    twice = Invitation((*line.addresses[:1], "127.0.0.1:1"), line.inviter, line.role, line.secret).to_line()
    with pytest.raises(NotAllowed):
        await joined(twice, tmp_path / "second")
    assert answering.call.await_count == 2
    assert list((tmp_path / "second" / "identity").iterdir())


async def test_the_joiner_talks_only_to_the_invited_key_at_any_of_its_addresses(world, tmp_path):
    genuine = Invitation.parse(await invited(world))
    elsewhere = Invitation(genuine.addresses, Identity.generate().node_id, genuine.role, genuine.secret)
    with pytest.raises(PeerError):
        await joined(elsewhere.to_line(), tmp_path / "second")
    both = Invitation(("127.0.0.1:1", *genuine.addresses), genuine.inviter, genuine.role, genuine.secret)
    assert (await joined(both.to_line(), tmp_path / "third")).role == "full", "the secret was not sent"


async def test_an_inviter_that_does_not_answer_is_named(world, tmp_path):
    line = Invitation(("127.0.0.1:1",), NodeId(b"n" * 32), "full", b"s" * 16).to_line()
    (tmp_path / "second").mkdir()
    for folder in ("second", "third/below"):
        with pytest.raises(PeerError, match=r"127\.0\.0\.1"):
            await joined(line, tmp_path / folder)
    assert list((tmp_path / "second").iterdir()) == [], "the existing folder is unchanged"
    assert not (tmp_path / "third").exists()
    short = (await world.client.invite("vault", addresses=False)).line
    with pytest.raises(PeerError, match="contains no address"):  # 'auto' on loopback asks no other node
        await joined(short, tmp_path / "second")
    for invalid in ("", "dfs1-", "hello"):
        with pytest.raises(InvalidInput):
            await joined(invalid, tmp_path / "fourth")
    assert not (tmp_path / "fourth").exists()


async def test_an_inviter_with_outdated_addresses_is_found_on_the_local_network(own_world, tmp_path, monkeypatch):
    """Multicast itself is tested in unit/transport/test_discovery.py."""
    node, listen = own_world.node, str(own_world.node.ready_line["listen"])

    async def find(wanted, **_):
        return (listen,) if wanted == node.node_id else ()

    monkeypatch.setenv("DFS_MDNS", "on")
    monkeypatch.setattr(addresses.LanDiscovery, "run", asyncio.Event().wait)
    monkeypatch.setattr(cluster_join, "find_node", find)
    done = await joined((await own_world.client.invite("full", addresses=False)).line, tmp_path / "second")
    assert listen in (tmp_path / "second" / CONFIG_NAME).read_text()
    genuine = Invitation.parse(await invited(own_world, "operator"))
    moved = Invitation(("127.0.0.1:1",), genuine.inviter, genuine.role, genuine.secret)
    await joined(moved.to_line(), tmp_path / "operator")
    async with Client.connect_tls(tmp_path / "operator") as client:
        assert done.node_id in {peer.node for peer in await client.peers()}


@pytest.mark.parametrize("wrong", ["another role", "another node", "nobody", "another role in the list"])
async def test_an_answer_with_another_role_than_invited_is_refused(world, tmp_path, monkeypatch, wrong):
    def welcome(me: MemberRecord) -> Admitted:
        listed = msgspec.structs.replace(me, node=b"n" * 32) if wrong == "another node" else me
        listed = msgspec.structs.replace(listed, role="full") if "list" in wrong else listed
        role = "full" if wrong == "another role" else "vault"
        return Admitted(b"c" * 16, role, 3, 3, [] if wrong == "nobody" else [listed], b"")

    monkeypatch.setattr(world.node.full.admission, "welcome", welcome)
    with pytest.raises(RemoteProtocolError, match="ask for a new invitation"):
        await joined(await invited(world, "vault"), tmp_path / "vault")


async def test_a_new_cluster_has_the_settings_given_to_init(tmp_path):
    how = {"zone": "attic", "capacity": GIB, "copies": 2, "settings": {"out_ms": 15_000}}
    founded = await asyncio.to_thread(init, tmp_path, listen="127.0.0.1:0", **how)
    async with Node(NodeConfig.load(tmp_path)) as node, Client.connect(str(node.ready_line["control"])) as client:
        layout = await advance_until(client.layout, lambda found: not found.stale)  # once the node has elected itself
        (only,) = layout.nodes
        assert (str(node.cluster), only.node) == (founded.cluster_id, founded.node_id)
        assert (only.role, only.zone, only.capacity) == ("full", "attic", GIB)
        settings = {one.name: one.value for one in (await client.settings()).settings}
        assert (settings["copies"], settings["out_ms"]) == (2, 15_000)
        assert node.full.recovery.keyring.secrets == RecoverySheet.parse(founded.recovery_sheet).secrets
    for secret in (tmp_path / "identity" / IDENTITY_NAME, tmp_path / "secrets" / SECRETS_NAME):
        assert stat.S_IMODE(secret.stat().st_mode) == 0o600


def test_init_overwrites_nothing(tmp_path):
    init(tmp_path / "node", capacity=GIB)
    (tmp_path / "photo.jpg").write_bytes(b"mine")
    before = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    for folder in (tmp_path / "node", tmp_path):
        with pytest.raises(StoreError):
            init(folder, capacity=GIB)
    assert {path: path.read_bytes() for path in before} == before
    wrong = [{"listen": "nowhere"}, {"zone": "a\nb"}]
    wrong += [{"settings": {"out_ms": 1}}, {"settings": {"colour": 3}}]
    for settings in wrong:
        with pytest.raises((ConfigError, InvalidInput)):
            init(tmp_path / "new", capacity=GIB, **settings)
    assert not (tmp_path / "new").exists()


def test_a_node_offers_nine_tenths_of_what_its_disk_has_free(tmp_path, monkeypatch):
    free = 100 * GIB

    def disk_usage(path):
        assert path.exists()
        return 1 << 50, 0, free

    denied = Mock(side_effect=PermissionError(13, "Permission denied"))
    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    monkeypatch.chdir(tmp_path)
    for folder in (tmp_path, tmp_path / "a" / "b", Path("new")):  # of one that is missing, its parent's
        assert capacity_to_offer(folder, None) == 90 * GIB
    assert capacity_to_offer(tmp_path, 0) == 0
    for _ in range(2):  # nodes on one disk offer the same
        free -= 10_000_000
        assert capacity_to_offer(tmp_path, None) == 90 * GIB - CAPACITY_STEP
    for free, offered in ((1000 * MIB, 900 * MIB), (150 * MIB, 70 * MIB), (80 * MIB, MIB)):  # noqa: B007
        assert capacity_to_offer(tmp_path, None) == offered
    monkeypatch.setattr(shutil, "disk_usage", denied)
    with pytest.raises(StoreError, match="Permission denied"):
        capacity_to_offer(tmp_path, None)
    monkeypatch.setattr(presence, "exists", denied)
    with pytest.raises(StoreError, match="Permission denied"):
        capacity_to_offer(tmp_path / "a", None)


async def test_a_name_in_use_is_reported_before_and_after_joining(own_world, tmp_path):
    await own_world.client.rename_node(str(own_world.node.node_id), "pi")
    line = await invited(own_world)
    invitation = Invitation.parse(line)
    assert [await name_in_use(invitation, name) for name in ("PI", "nas")] == ["PI", ""]
    assert not await name_in_use(dataclasses.replace(invitation, secret=bytes(16)), "pi"), "a stranger learns nothing"
    assert (await joined(line, tmp_path / "second", name="pi")).shares_name
    assert not await name_in_use(invitation, "pi"), "a repeated join must not be warned of itself"
    assert not (await joined(await invited(own_world), tmp_path / "third", name="nas")).shares_name


@pytest.mark.slow
@pytest.mark.parametrize("next_step", ["init", "join after a removal", "join in another role", "join another cluster"])
async def test_a_join_that_failed_after_its_admission_blocks_nothing(own_world, tmp_path, monkeypatch, next_step):
    path, options = tmp_path / "joiner", {"listen": "127.0.0.1:0", "capacity": GIB}

    async def joined(role="full", world=own_world):
        return await asyncio.to_thread(join, await world.node.invite(role, 600), path, **options)

    with monkeypatch.context() as patch, pytest.raises(OSError):
        patch.setattr(DataDir, "commit", Mock(side_effect=OSError))
        await joined()
    if next_step == "init":
        created = init(path, **options)
    elif next_step == "join after a removal":
        (abandoned,) = [peer for peer in await own_world.client.peers() if peer.node != own_world.founded.node_id]
        assert (await own_world.run("remove", abandoned.node))[0] == 0
        created = await joined()
    elif next_step == "join in another role":
        with pytest.raises(RemoteProtocolError, match="ask for a new invitation"):
            await joined("vault")
        created = await joined("vault")
        assert not list((path / "secrets").iterdir())
    else:
        (tmp_path / "other").mkdir()
        async with World.running(tmp_path / "other") as other:
            created = await joined(world=other)
    with DataDir.open(path) as directory:
        assert str(directory.marker.node) == created.node_id
