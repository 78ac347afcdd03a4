"""`recovery rejoin`, `recovery import` and `recovery files` on real data directories of nodes that cannot run."""

import asyncio
import itertools
import json
import os
import re
import shlex
import shutil
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest

from dfs_core.errors import Expelled
from dfs_core.limits import GIB
from dfs_core.model.ids import Address
from dfs_core.rejection_mark import mark_rejected
from dfs_core.server import Node, init
from dfs_core.server.recovery.rejoin import rejoin
from dfs_core.store.data_dir import DataDir, marker_of
from dfs_core.store.pack_format import ID_BYTES, RECORD_BYTES
from tests.world import CHUNK, World, answer_when, until

FILES = {"large": Random(1).randbytes(20 * CHUNK), "small": Random(2).randbytes(CHUNK // 2)}


def content_of(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "node.lock"}


async def removed_with_last_copies(world: World, role: str, **options: object) -> Node:
    """Store FILES with one copy on two nodes, and remove the second one, whose chunks are on a real disk."""
    world.on_disk.add("n2")
    await world.client.change_setting("copies", 1)
    await world.client.set_worker("snapshot", "pause")
    other = await world.join(role, name="attic", zone="roof", **options)
    for key, data in FILES.items():
        await world.client.store(key, data)
    await world.client.remove_member(str(other.node_id), force=True)
    await world.stop(other)
    mark_rejected(world.place / "n2", "it was removed from the cluster")
    await until(lambda: world.node.health.state == "LOST")
    return other


async def readable(world: World) -> bool:
    return {key: await world.node.retrieve(key) for key in FILES} == FILES


@pytest.mark.parametrize(("role", "in_bucket"), [("full", True), ("vault", False)])
async def test_a_removed_node_follows_the_advice_and_its_files_are_readable_again(own_world, role, in_bucket):
    """Takes over a second, because nodes connect and count their copies."""
    world, bucket = own_world, own_world.place / "bucket"
    bucket.mkdir()
    old = await removed_with_last_copies(world, role, chunks=f"file://{bucket}" if in_bucket else None)
    for command in (
        ["status"],
        ["doctor"],
        ["service", "install", "--print"],
        ["join", await world.node.invite(role, 9)],
    ):
        code, output = await world.run(*command, folder="n2")
        assert code and "it was removed" in output and not re.search("(?i)start it|dfs-core node", output), output
    advised = shlex.split(re.search(r"'dfs-core (recovery rejoin [^']+)'", output)[1])
    invitation = await world.node.invite(role, 600.0)
    for _ in range(2):  # repeating it changes nothing
        code, output = await world.run(*[invitation if word == "INVITATION" else word for word in advised], given="no")
        assert code == 0 and "dfs-core remove" not in output, output
    new = await world.start("n2")
    await until(lambda: new.node_id in world.node.context.peers.alive())
    assert await readable(world)
    member = world.node.context.members.member(new.node_id)
    assert (member.zone, member.capacity, (await new.status()).name) == ("roof", GIB, "attic")
    assert marker_of(world.place / "n2/former-1").node == old.node_id != new.node_id
    assert (new.hold is not None) == (role == "vault")


async def test_rejoin_changes_nothing_for_another_cluster_another_role_or_an_unconfirmed_member(own_world, tmp_path):
    world = own_world
    await world.end(await world.join("vault"))
    before = content_of(world.place / "n2")
    for role, problem in (("full", "invite --role vault"), ("vault", "start it instead")):
        code, output = await world.run(
            "recovery", "rejoin", await world.node.invite(role, 600), folder="n2", given="no"
        )
        assert code and problem in output, output
    assert content_of(world.place / "n2") == before
    await asyncio.to_thread(init, tmp_path / "other", listen="127.0.0.1:0", capacity=GIB)
    stranger = await world.start("other")
    code, output = await world.run("recovery", "rejoin", await stranger.invite("vault", 600), "--yes", folder="n2")
    assert code and "from another cluster" in output, output
    assert len(stranger.context.members.layout.members) == 1
    code, output = await world.run("recovery", "import", str(tmp_path / "other"))
    assert code and "belongs to cluster" in output, output
    await world.start("n2")


class Interrupted(BaseException):
    pass


async def test_an_interrupted_rejoin_never_starts_half_done_and_is_finished_by_another_invitation(own_world):
    """Takes over a second: the command is interrupted before each of its renames in turn."""
    world, directory = own_world, own_world.place / "n2"
    old = await removed_with_last_copies(world, "full")
    (directory / "rejected").unlink()
    kept = {name: (directory / name).read_bytes() for name in ("catalog.sqlite", "identity/node.pem")}

    def interrupted(line: str, renames: int) -> bool:
        left = itertools.count(renames, -1)

        def counting(function):
            def rename(source, target):
                if str(source).startswith(str(directory)) and not next(left):
                    raise Interrupted
                return function(source, target)

            return rename

        with patch("os.replace", counting(os.replace)), patch("os.rename", counting(os.rename)):
            try:
                rejoin(line, directory, agree=lambda _: True)
            except Interrupted:
                return True
        return False

    for attempt in itertools.count():  # each attempt gets a little further than the last
        if not await asyncio.to_thread(interrupted, await world.node.invite("full", 600.0), (attempt + 1) // 2):
            break
        if (directory / "former.partial").exists():
            with pytest.raises(Expelled, match="interrupted"):
                DataDir.open(directory)
        else:
            assert marker_of(directory).node == old.node_id
    assert attempt > 10
    assert {name: (directory / "former-1" / name).read_bytes() for name in kept} == kept
    new = await world.start("n2")
    await until(lambda: new.node_id in world.node.context.peers.alive())
    assert await readable(world)
    assert sum(member.listed for member in world.node.context.members.layout.members) == 2


@pytest.mark.parametrize("in_bucket", [False, True], ids=["disk", "bucket"])
async def test_import_needs_only_the_chunks_and_verifies_them(own_world, in_bucket):
    """Takes over a second, because nodes connect and count their copies."""
    world, directory, bucket = own_world, own_world.place / "n2", own_world.place / "bucket"
    bucket.mkdir()
    await removed_with_last_copies(world, "vault", chunks=f"file://{bucket}" if in_bucket else None)
    for path in (directory / "marker", *directory.glob("*.sqlite"), *directory.glob("packs/*.index")):
        path.write_bytes(b"damaged")
    shutil.rmtree(directory / "identity")
    place = bucket if in_bucket else directory
    file = max([*place.glob("chunks/*/*"), *place.glob("packs/" + 16 * "?")], key=lambda path: path.stat().st_size)
    data = file.read_bytes()
    intact = data if in_bucket else data[RECORD_BYTES:][: int.from_bytes(data[ID_BYTES:][:4])]  # a pack's first chunk
    file.write_bytes(data.replace(intact, intact[:-1] + bytes([intact[-1] ^ 1])))
    before = content_of(place)
    code, output = await world.run("recovery", "import", str(directory), "--json")
    counts = json.loads(output.splitlines()[-1])
    assert (code, counts["damaged"], len(counts["lost"])) == (1, 1, 1)
    assert counts["imported"] == counts["found"] - 1 and content_of(place) == before
    (place / "quarantine").mkdir(exist_ok=True)
    (place / "quarantine" / f"{Address.of(intact)}.1").write_bytes(intact)
    code, output = await world.run("recovery", "import", str(directory))
    assert code == 0 and " 1 imported" in output, output
    assert await readable(world)


async def test_files_that_only_a_former_catalog_lists_are_read_with_chunks_from_a_running_node(own_world, monkeypatch):
    """Takes over a second, because nodes connect and count their copies."""
    world, directory = own_world, own_world.place / "n2"
    await world.client.change_setting("copies", 1)
    await world.client.set_worker("snapshot", "pause")
    world.on_disk.add("n2")
    other = await world.join("full")
    await until(lambda: other.full.consensus.leader is not None)
    await world.stop(other)
    early = (directory / "catalog.sqlite").read_bytes()
    other = await world.start("n2")
    await until(lambda: other.node_id in world.node.context.peers.alive())
    await world.client.store("large", FILES["large"])
    await answer_when(lambda: other.retrieve("large"), bool)
    await world.client.remove_member(str(other.node_id), force=True)
    await world.stop(other)
    (directory / "catalog.sqlite").write_bytes(early)  # only the log has the file
    await world.client.remove("large", purge=True)
    assert (await world.run("recovery", "rejoin", await world.node.invite("full", 600), "--yes", folder="n2"))[0] == 0
    monkeypatch.chdir(world.place)
    Path("sheet.txt").write_text(world.founded.recovery_sheet)
    before, address = content_of(directory), str(world.node.ready_line["listen"])
    code, output = await world.run("recovery", "files", "sheet.txt", "--from", "n2", "--from", address)
    assert code == 0 and "former-1/catalog.sqlite" in output, output
    code, output = await world.run(*shlex.split(output.splitlines()[-1])[1:])
    assert code == 0 and Path("back/large").read_bytes() == FILES["large"], output
    assert content_of(directory) == before
