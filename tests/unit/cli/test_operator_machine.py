"""A machine without a node: its synced folder outlives the node that it was added with, and `doctor` checks it."""

import asyncio
import dataclasses
import json
import logging
import shutil
import signal

import pytest
import pytest_asyncio
from msgspec.structs import replace

from dfs_core.cli.commands import mount
from dfs_core.client import Client, NotAdmitted, PeerUnreachable
from dfs_core.client.connections.operator_connection import IDENTITY_PATH, Operator
from dfs_core.local import folder_service, state
from dfs_core.local.mount_service import mount_service, plan_for
from dfs_core.mount import mount_point
from dfs_core.paths import CLUSTER_NAME, local_root, operator_dir, record_own_node
from dfs_core.server import Node, NodeConfig
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import join
from dfs_core.sync.service.config import NodeTarget, default_config_dir, load_folders
from dfs_core.sync.service.connections import connect
from dfs_core.sync.service.state import current_state
from dfs_tui.__main__ import clusters_of, options_of
from dfs_tui.cluster.connect import dial
from dfs_tui.sync.tasks import node_target
from tests.cluster.problems.cluster_setup import restore_as, start_again, vault_with_restore_point
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until, settle
from tests.world import World

from .command import run


@pytest.fixture(autouse=True)
def no_service(monkeypatch):
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")  # it would change the services of the tester
    monkeypatch.delenv("DFS_OPERATOR_DIR", raising=False)


async def dfs(*words):
    return await asyncio.to_thread(run, *map(str, words))


async def become_operator(world):
    invitation = (await world.client.invite("operator", can="store")).line
    assert (await dfs("join", invitation)).code == 0


def address(node):
    return str(node.ready_line["listen"])


async def test_a_synced_folder_uses_nodes_that_joined_later_also_after_a_restart(own_world, tmp_path):
    world, folder = own_world, tmp_path / "letters"
    folder.mkdir()
    await become_operator(world)
    assert (await dfs("folder", "add", folder, "--connect", address(world.node))).code == 0
    machine = Machine(world, default_config_dir())

    async def arrives(name):
        (folder / name).write_text(name)
        await advance_until(machine.state, lambda state: any(each.name == name for each in state.recent))
        assert await other.retrieve(f"letters/{name}") == name.encode()

    async with machine.running(lambda state: state.state == "same"):
        await world.join("vault")
        other = await world.client_of(await world.join("full"))
        last = await world.join("full")
        await advance_until(other.status, lambda status: len(status.voters) == 3)
        await advance_until(lambda: address(last) in Operator.load(operator_dir()).addresses())
        await world.stop(world.node)
        await arrives("while running")
    async with machine.running():
        await arrives("after a restart")


async def test_a_client_learns_of_new_nodes_from_a_vault_and_does_not_stay_with_it(own_world):
    world = own_world
    vault = await world.join("vault")
    await become_operator(world)
    assert (await dfs("status", "--connect", address(world.node))).code == 0
    new = await world.join("full")
    asked = await world.client_of(vault)
    await advance_until(asked.status, lambda status: [address(new)] in [peer.addresses for peer in status.peers])
    old = address(world.node)
    await world.stop(world.node)
    async with Client.connect_tls(operator_dir(), old, moves=True) as client:
        assert (await client.status()).node == str(new.node_id)


@pytest.mark.slow
@pytest.mark.parametrize("is_in_snapshot", [True, False], ids=["status --connect", "joining again"])
async def test_a_running_client_follows_its_owner_to_a_restored_cluster(own_world, is_in_snapshot):
    world = own_world
    vault = await vault_with_restore_point(world)
    await become_operator(world)
    if is_in_snapshot:
        await world.client.take_snapshot()
        await advance(3)
    async with Client.connect_tls(operator_dir(), moves=True) as client:
        await world.stop(vault)
        await world.stop(world.node)
        vault = await start_again(world, vault)  # at a new address
        await restore_as(world, "restored", address(vault))
        world.node = await world.start("restored")
        world.client = await world.client_of(world.node)
        await advance_until(lambda: world.node.node_id in vault.context.peers.alive())
        await advance(3)
        with pytest.raises(PeerUnreachable):
            await client.status()

        if is_in_snapshot:
            assert (await dfs("status", "--connect", address(vault))).code == 0
        else:
            shutil.rmtree(operator_dir())
            await become_operator(world)
        assert (await client.status()).node == str(world.node.node_id)


async def test_a_new_node_is_accepted_but_one_of_another_cluster_is_not(own_world, tmp_path):
    await become_operator(own_world)
    new = await own_world.join("full")
    async with Client.connect_tls(operator_dir(), address(new), moves=True) as client:
        assert (await client.status()).node == str(new.node_id)
    await asyncio.to_thread(init, tmp_path / "other", listen="127.0.0.1:0", capacity=1 << 32)
    async with Node(NodeConfig.load(tmp_path / "other")) as other:
        with pytest.raises(NotAdmitted, match="another cluster"):
            await Client.connect_tls(operator_dir(), address(other), moves=True)
        async with await connect(NodeTarget(connect=address(other))) as client:  # as a folder whose address was reused
            assert (await client.status()).cluster == (await own_world.client.status()).cluster

        await asyncio.to_thread(join, await other.invite("operator", 60.0), tmp_path / "second")
        adding = ("folder", "add", tmp_path / "letters", "--yes", "--connect")
        assert (await dfs(*adding, address(new))).code == 0
        assert "another cluster" in (await dfs(*adding, address(other), "--operator-dir", tmp_path / "second")).err


@pytest_asyncio.fixture(loop_scope="module")
async def practice():
    """A running local cluster of one node, as a world."""
    async with World.running(local_root()) as world:
        local_root().joinpath(CLUSTER_NAME).write_text('{"nodes": [{"name": "one", "port": 1}]}')
        (local_root() / "one").mkdir()
        (local_root() / "one/data").symlink_to(world.place / "n1")
        yield world


async def test_the_joined_cluster_comes_before_the_practice_cluster(own_world, practice, tmp_path):
    async def cluster_of(connecting):
        async with await connecting as client:
            return (await client.status()).cluster

    assert await cluster_of(Client.connect()) == practice.founded.cluster_id
    await become_operator(own_world)
    (tmp_path / "tax.txt").write_text("tax")
    assert (await dfs("put", tmp_path / "tax.txt", "letters/")).code == 0
    assert await own_world.client.retrieve("letters/tax.txt") == b"tax"
    (shown,) = clusters_of(options_of([]))
    assert await cluster_of(dial(shown.location)) == await cluster_of(Client.connect()) == own_world.founded.cluster_id
    assert await cluster_of(connect(node_target("", ""))) == practice.founded.cluster_id  # for the dashboard's --local

    await own_world.stop(own_world.node)
    assert (await dfs("put", tmp_path / "tax.txt")).code == 9
    with pytest.raises(PeerUnreachable):
        await Client.connect()
    assert not (await practice.client.page_keys("")).entries


async def test_a_client_of_the_practice_cluster_does_not_reconnect_to_another(own_world, practice):
    async with Client.connect() as client:
        record_own_node(own_world.place / "n1")
        async with practice.stopped():
            await settle()
        assert (await client.status()).cluster == practice.founded.cluster_id


async def test_a_synced_folder_stays_with_its_cluster_and_says_so(own_world, practice, tmp_path):
    for name in ("early", "late"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "a").write_text(name)
    assert (await dfs("folder", "add", tmp_path / "early")).code == 0
    await become_operator(own_world)
    assert (await dfs("folder", "add", tmp_path / "late")).code == 0
    assert "with another cluster" in (await dfs("folder", "add", tmp_path / "early")).err
    machine = Machine(own_world, default_config_dir())
    await practice.stop(practice.node)
    async with machine.running(lambda state: "local up" in state.problem):
        practice.node = await practice.start("n1")
        await advance_until(lambda: machine.state(0).state == machine.state(1).state == "same")
        early, late = (current_state(folder).notes for folder in load_folders())
        assert "practice cluster" in early[0] and not late
        for world, key in ((practice, "early"), (own_world, "late")):
            assert [entry.key async for entry in world.client.keys("")] == [f"{key}/a"]
            await advance_until(world.client.remembered_folders, len)
            assert [each.key for each in await world.client.remembered_folders()] == [key]
    assert (await dfs("folder", "remove", "early")).code == 0
    assert not await practice.client.remembered_folders()


@pytest.mark.parametrize(
    ("unit_by", "practice_by", "installed", "mounts"),
    [
        ("today", "today", "before joining", "practice"),
        ("today", "0.17.0", "after joining", "joined"),
        ("0.17.0", "0.17.0", "after joining", "practice"),
        ("0.17.0", "today", "after joining", "joined"),
    ],
)
async def test_a_mount_at_login_keeps_its_cluster(
    own_world, practice, tmp_path, monkeypatch, unit_by, practice_by, installed, mounts
):
    async def instead_of_fuse(options, connect, stop, on_ready):
        async with await connect() as client:
            mounted.append((await client.status()).cluster)

    mounted, directory = [], tmp_path / "films"
    monkeypatch.setattr(signal, "getsignal", lambda _: signal.SIG_IGN)  # the command runs in a thread
    monkeypatch.setattr(logging, "basicConfig", lambda **_: None)
    monkeypatch.setattr(mount_point, "prepare", lambda _: None)
    monkeypatch.setattr(mount, "run_mount", instead_of_fuse)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    if practice_by == "today":
        state.change(local_root(), lambda known: replace(known, created_by=state.load(tmp_path).created_by))
    plan = plan_for(directory, "", ())
    await become_operator(own_world)
    if installed == "after joining":
        plan = plan_for(directory, "", ())
    if unit_by == "0.17.0":
        plan = dataclasses.replace(plan, variables=plan.variables[:-1])
    service = mount_service(directory)
    service.path.parent.mkdir(parents=True)
    service.path.write_text(service.text(plan))
    for name, value in plan.variables:
        monkeypatch.setenv(name, value)
    assert (await dfs(*plan.command[plan.command.index("mount") :])).code == 0
    assert mounted == [{"practice": practice, "joined": own_world}[mounts].founded.cluster_id]


async def test_adding_a_folder_again_changes_only_its_address_and_excludes(own_world, tmp_path):
    await become_operator(own_world)
    adding = ("folder", "add", tmp_path / "letters", "--yes", "--connect")
    old, new = address(own_world.node), address(own_world.node).replace("127.0.0.1", "localhost")
    assert (await dfs(*adding, old, "--exclude", "*.tmp")).code == 0
    (before,) = load_folders()
    assert "already synced;" in (await dfs(*adding, old)).err
    assert "other options" in (await dfs(*adding, new, "--up")).err
    assert load_folders() == [before]
    assert f"now connects to {new}" in (await dfs(*adding, new)).err
    (after,) = load_folders()
    assert (after.id, after.excludes, after.reach.connect) == (before.id, ("*.tmp",), new)
    assert (await dfs(*adding, new, "--exclude", "/videos")).code == 0
    assert [(one.id, one.excludes) for one in load_folders()] == [(before.id, ("*.tmp", "/videos"))]


async def test_the_doctor_names_the_remote_node(own_world):
    await become_operator(own_world)
    await own_world.join("vault")
    report, name = (await dfs("doctor")).out, (await own_world.client.status()).name
    assert f"other nodes reach node {name} at" in report and "this node" not in report, report


async def test_the_doctor_checks_the_certificate_and_the_connection(own_world):
    async def findings():
        ended = await dfs("doctor", "--json")
        assert "not running" not in ended.out
        return {each["check"]: each["state"] for each in map(json.loads, ended.out.splitlines())}

    await become_operator(own_world)
    assert (await findings()).items() >= {"operator": "ok", "connection": "ok", "node": "ok"}.items()
    await own_world.stop(own_world.node)
    assert (await findings()).items() >= {"operator": "ok", "connection": "wrong"}.items()
    (operator_dir() / IDENTITY_PATH).chmod(0o644)
    assert (await findings())["operator"] == "wrong"


async def test_an_operator_who_can_only_store_neither_changes_nor_moves_a_quota(own_world):
    await own_world.client.store("home/one/a", b"x")
    await own_world.client.set_quota("home/one", 10)
    await become_operator(own_world)
    for words in (("quota", "home/one", "--remove"), ("mv", "-r", "home", "new")):
        assert "manage" in (await dfs(*words, "--connect", address(own_world.node))).err
    assert [(each.path, each.used_bytes) for each in await own_world.client.quotas()] == [("home/one", 1)]
