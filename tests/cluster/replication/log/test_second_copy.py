"""A cluster that keeps one copy on one node never lets a second node take that copy away."""

import asyncio
import os
import re
import shlex
from shutil import disk_usage
from unittest.mock import patch

import pytest

from dfs_core.cli import join_remedies
from dfs_core.client import MemberChange, NotAllowed, Refused
from dfs_core.encoding.commands import Admit, SetMember
from dfs_core.errors import DfsError, NoMajority
from dfs_core.limits import GIB, MIB
from dfs_core.server.creation import cluster_init
from dfs_core.server.creation.cluster_join import join
from tests.support.virtual_time import advance, advance_until

FILM = os.urandom(3 * MIB)


async def nas(world):
    await world.client.change_setting("copies", 1)
    await world.client.store("film", FILM)


def copies(world):
    return world.node.full.catalog.layout().copies


async def joins(world, line, **options):
    """Join without starting the node, and return its id."""
    options = {"listen": "127.0.0.1:0", "capacity": GIB} | options
    directory = world.place / f"n{len([*world.place.glob('n?')]) + 1}"
    return (await asyncio.to_thread(join, line, directory, **options)).node_id


async def run_here(world, command):
    """Run a printed command on the machine for which it is meant."""
    words = shlex.split(command)[1:]
    return await world.run(*words, folder="new" if words[0] == "join" else "")


@pytest.mark.parametrize("role", ["vault", "full"])
async def test_a_second_node_gets_a_second_copy_and_the_first_keeps_its_own(own_world, role):
    await nas(own_world)
    held = set(own_world.chunks[own_world.node.node_id].chunks)
    said = (await own_world.run("invite", "--role", role))[1]
    assert "keeps 2 copies instead of 1" in said and "loses files" not in said
    assert copies(own_world) == 1, "an invitation may never be used"
    second = await own_world.join(role)
    own_world.resume("resync", "rebalance")
    await advance_until(lambda: held <= set(own_world.chunks[second.node_id].chunks))
    await advance(30)
    assert held <= set(own_world.chunks[own_world.node.node_id].chunks) and copies(own_world) == 2


@pytest.mark.parametrize(
    ("options", "disk_bytes", "why", "first_gives"),
    [
        (("--capacity", "2M"), 10 * GIB, "has room for 2.00 MiB", 2),
        (("--capacity", "1G"), 0, "has room for", 1),
        (("--away", "3d", "--no-autolock"), 10 * GIB, "is intermittent", 1),
    ],
    ids=["small capacity", "full disk", "intermittent"],
)
@pytest.mark.parametrize("follows", ["the first command", "the last three"])
async def test_an_unfit_node_is_refused_with_commands_that_work(
    own_world, monkeypatch, options, disk_bytes, why, first_gives, follows
):
    await nas(own_world)
    usage = disk_usage(own_world.place)._replace(total=20 * GIB, free=disk_bytes or 81 * MIB)
    monkeypatch.setattr(cluster_init, "disk_usage_for", lambda _: usage)
    line = (await own_world.client.invite("vault")).line
    code, said = await own_world.run("join", line, *options, folder="new")
    assert code == 10 and why in said, said
    assert not (own_world.place / "new").exists() and copies(own_world) == 1
    assert len((await own_world.client.layout()).nodes) == 1

    commands = re.findall(r": (dfs-core .*)", said)
    for command in commands[:1] if follows == "the first command" else commands[-3:]:
        code, output = await run_here(own_world, command)
        assert code == 0, output
    _, new = sorted((await own_world.client.layout()).nodes, key=lambda node: node.role)
    expected = (first_gives, first_gives == 2) if follows == "the first command" else (1, True)
    assert (copies(own_world), new.capacity > 0) == expected


async def test_the_commands_keep_sudo(own_world):
    await nas(own_world)
    with patch.object(join_remedies, "sudo_user", lambda: "ann"):
        said = (await own_world.run("join", (await own_world.client.invite()).line, "--capacity", "1M", folder="new"))[
            1
        ]
    assert said.count(": sudo dfs-core join dfs1-") == said.count("dfs-core join") == 2


async def test_python_gets_the_remedies_in_the_error(own_world):
    await nas(own_world)
    line = (await own_world.client.invite()).line
    with pytest.raises(NotAllowed, match="settings copies 2") as refused:
        await joins(own_world, line, capacity=MIB)
    await joins(own_world, line, capacity=int(re.search(r"--capacity (\d+)M", refused.value.advice)[1]) * MIB)
    assert copies(own_world) == 2


@pytest.mark.parametrize("way", ["join", "layout set"])
async def test_the_setting_is_raised_before_the_node_can_store(own_world, way):
    await nas(own_world)
    idle = await joins(own_world, (await own_world.client.invite("witness")).line)
    consensus = own_world.node.full.consensus
    propose = consensus.propose

    async def crash_after_the_change(command, *arguments, **named):
        outcome = await propose(command, *arguments, **named)
        if isinstance(command, Admit | SetMember):
            raise NoMajority([], [])
        return outcome

    with patch.object(consensus, "propose", crash_after_the_change), pytest.raises(DfsError):
        if way == "join":
            await joins(own_world, (await own_world.client.invite("vault")).line)
        else:
            await own_world.client.change_layout([MemberChange(idle, capacity=GIB)])
    layout = own_world.node.full.catalog.layout()
    assert (len(layout.storing()), layout.copies) == (2, 2)


@pytest.mark.parametrize(("role", "capacity"), [("witness", GIB), ("full", 0)])
async def test_a_node_that_stores_nothing_changes_nothing_until_it_gets_a_capacity(own_world, role, capacity):
    await nas(own_world)
    node = await joins(own_world, (await own_world.client.invite(role)).line, capacity=capacity)
    assert copies(own_world) == 1
    for options, why in ((("2M",), "has room for"), (("1G", "--away", "3d"), "is intermittent")):
        code, said = await own_world.run("layout", "set", node, "--capacity", *options)
        assert code == 2 and why in said and copies(own_world) == 1
    with pytest.raises(Refused, match="has room for"):
        await own_world.client.change_layout([MemberChange(node, capacity=MIB)])
    code, said = await own_world.run("layout", "set", node, "--capacity", "1G")
    assert code == 0 and "2 (before: 1)" in said and copies(own_world) == 2


async def test_a_disk_that_is_added_to_a_node_without_capacity_gets_the_second_copy(own_world):
    await nas(own_world)
    await joins(own_world, (await own_world.client.invite()).line, capacity=0)
    own_world.on_disk.add("n2")
    node = await own_world.start("n2")
    await advance_until(lambda: node.node_id in own_world.node.context.peers.alive())
    (own_world.place / "disk").mkdir()
    code, said = await own_world.run("disk", "add", str(own_world.place / "disk"), "--capacity", "100M", node=node)
    assert code == 0, said
    await advance_until(lambda: len(own_world.node.full.catalog.layout().storing()) == 2)
    assert copies(own_world) == 2


@pytest.mark.parametrize(
    ("other", "then", "expected"),
    [
        ({}, "a vault joins", 1),
        ({}, "a small node joins", 1),
        ({"state": "draining"}, "the drain is undone", 1),
        ({"state": "draining"}, "a vault joins", 2),
        ({"away_s": 86400.0}, "a vault joins", 2),
        ({"away_s": 86400.0}, "it stays on", 2),
    ],
)
async def test_only_a_cluster_that_pools_its_disks_keeps_one_copy(own_world, other, then, expected):
    client = own_world.client
    second = await joins(own_world, (await client.invite("vault")).line)
    await client.change_setting("copies", 1)
    await client.change_layout([MemberChange(second, **other)])
    if then.endswith("joins"):
        invited = await client.invite("vault")
        assert ("loses files" in invited.warnings[0]) == (expected == 1)
        await joins(own_world, invited.line, capacity=MIB // 2 if "small" in then else GIB)
    else:
        await client.change_layout([MemberChange(second, state="joined", away_s=0.0)])
    assert copies(own_world) == expected


async def test_a_used_invitation_changes_no_setting_and_a_folder_keeps_its_own_number(own_world):
    await nas(own_world)
    await own_world.client.store("Films/a", FILM[::-1])
    await own_world.client.set_copies("Films", 1)
    invited = await own_world.client.invite("vault")
    assert "Films" in invited.warnings[-1]
    await joins(own_world, invited.line, capacity=0)
    with pytest.raises(NotAllowed, match="already used"):
        await joins(own_world, invited.line)
    assert copies(own_world) == 1
    await joins(own_world, (await own_world.client.invite("vault")).line)
    assert copies(own_world) == 2 and own_world.node.full.catalog.folder_copies() == {"Films": 1}
