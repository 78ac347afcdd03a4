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

from dfs_core.client.api.administration import all_readable
from dfs_core.encoding.admin_messages import GetHealth, MemberChange
from dfs_core.errors import Expelled
from dfs_core.limits import GIB
from dfs_core.machine.rejection_mark import mark_rejected
from dfs_core.model.ids import Address
from dfs_core.server import Node, init
from dfs_core.server.recovery.abandoned_files import DOCUMENT
from dfs_core.server.recovery.rejoin import rejoin
from dfs_core.store.data_dir import DataDir, marker_of
from dfs_core.store.local.pack_format import ID_BYTES, RECORD_BYTES
from tests.support.autolock import also_with_encrypted_nodes
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World, back_up_running

FILES = {"large": Random(1).randbytes(20 * CHUNK), "small": Random(2).randbytes(CHUNK // 2)}


def content_of(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "node.lock"}


async def removed_with_last_copies(world: World, role: str, **options: object) -> Node:
    """Store FILES with one copy on two nodes, and remove the second one, whose chunks are on a real disk."""
    world.on_disk.add("n2")
    other = await world.join(role, name="attic", zone="roof", **options)
    await world.client.change_setting("copies", 1)
    for key, data in FILES.items():
        await world.client.store(key, data)
    await world.client.remove_member(str(other.node_id), force=True)
    await world.stop(other)
    mark_rejected(world.place / "n2", "it was removed from the cluster")
    await advance_until(lambda: world.node.health.state == "LOST")
    return other


async def readable(world: World) -> bool:
    return {key: await world.node.retrieve(key) for key in FILES} == FILES


@pytest.mark.parametrize(("role", "in_bucket"), [("full", True), ("vault", False)])
async def test_a_removed_node_follows_the_advice_and_its_files_are_readable_again(
    own_world, monkeypatch, role, in_bucket
):
    monkeypatch.setattr("dfs_core.local.service.has_service_manager", lambda: True)  # the unit is only printed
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
    await advance_until(lambda: new.node_id in world.node.context.peers.alive())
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


@also_with_encrypted_nodes
async def test_an_interrupted_rejoin_never_starts_half_done_and_is_finished_by_another_invitation(own_world):
    """The command is interrupted before each of its renames in turn."""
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
    await advance_until(lambda: new.node_id in world.node.context.peers.alive())
    assert await readable(world)
    assert sum(member.listed for member in world.node.context.members.layout.members) == 2


@pytest.mark.parametrize("in_bucket", [False, True], ids=["disk", "bucket"])
async def test_import_needs_only_the_chunks_and_verifies_them(own_world, in_bucket):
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


async def test_import_does_not_trust_a_health_report_from_before_a_node_stopped(own_world):
    world = own_world
    other = await world.join("vault")
    await world.client.change_setting("copies", 1)
    await world.client.store("large", FILES["large"])
    world.answers[GetHealth] = await advance_until(world.client.health, lambda found: all_readable(found.report))
    await world.stop(other)
    (world.place / "empty/chunks").mkdir(parents=True)
    code, output = await world.run("recovery", "import", str(world.place / "empty"))
    assert code == 1 and "still unreadable: large" in output, output


async def test_files_that_only_a_former_catalog_lists_are_read_with_chunks_from_a_running_node(own_world, monkeypatch):
    world, directory = own_world, own_world.place / "n2"
    world.on_disk.add("n2")
    other = await world.join("full")
    await world.client.change_setting("copies", 1)
    await advance_until(lambda: other.full.consensus.leader is not None)
    await world.stop(other)
    early = (directory / "catalog.sqlite").read_bytes()
    other = await world.start("n2")
    await advance_until(lambda: other.node_id in world.node.context.peers.alive())
    await world.client.store("large", FILES["large"])
    await advance_until(lambda: other.retrieve("large"), bool)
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


@pytest.mark.parametrize("names_node", [True, False], ids=["named node", "local node"])
async def test_the_printed_commands_store_every_missing_file_and_undo_no_change(own_world, monkeypatch, names_node):
    world = own_world
    monkeypatch.chdir(world.place)
    Path("sheet.txt").write_text(world.founded.recovery_sheet)
    lost = {".hidden": b"h", "-dash": b"-", "d/.dfsignore": b"x\n", "d/x": b"x", "older": b"second"}
    for name, files in (("backup", dict.fromkeys(("older", "same", "gone"), b"1")), ("old", lost | {"edited": b"old"})):
        for key, data in files.items():
            await world.node.store(key, data)
        async with world.stopped():
            shutil.copytree("n1", name, ignore=shutil.ignore_patterns("*.sock"))
    _, listing = await world.run("recovery", "files", "sheet.txt", "--from", "old")
    words = shlex.split(listing.splitlines()[-1])[1:-1]  # without the directory for --to
    async with world.stopped():
        code, output = await world.run(*words, "all")
        assert code == 0 and "no running cluster" in output and "dfs-core put" not in output, output
        shutil.rmtree("n1")
        Path("backup").rename("n1")
    await world.node.store("edited", b"after the recovery")
    assert (await world.run("rm", "gone"))[0] == 0
    assert "do not store all" in (await world.run(*words, "all"))[1]
    source = ["--from", str(world.node.ready_line["listen"])] * names_node
    code, output = await world.run(*words, "back", *source, folder="old" * names_node)
    assert code == 0 and re.findall("removed it since: (.*)", output) == ["edited", "gone"], output
    _, directory, _, _, *command = shlex.split(output.splitlines()[-1])
    monkeypatch.chdir(directory)
    visible = [f"./{path}" for path in Path().glob("[!.]*")]  # as a shell expands ./*
    code, output = await world.run(*(each for word in command for each in (visible if word == "./*" else [word])))
    assert code == 0, output
    keys = [entry.key for entry in (await (await world.client_of(world.node)).page_keys()).entries]
    expected = lost | {"same": b"1", "edited": b"after the recovery"}
    assert {key: await world.node.retrieve(key) for key in keys} == expected


@pytest.mark.parametrize("names_node", [True, False], ids=["named node", "local node"])
async def test_recovery_files_waits_for_an_election(own_world, monkeypatch, names_node):
    world = own_world
    monkeypatch.chdir(world.place)
    Path("sheet.txt").write_text(world.founded.recovery_sheet)
    await world.client.store("kept", b"1")
    async with world.stopped():
        shutil.copytree("n1", "old", ignore=shutil.ignore_patterns("*.sock"))
    _, listing = await world.run("recovery", "files", "sheet.txt", "--from", "old")
    source = ["--from", str(world.node.ready_line["listen"])] * names_node
    with world.without_leader() as has_leader:
        has_leader.side_effect = lambda patient=False: patient  # the election takes that long
        code, output = await world.run(*shlex.split(listing.splitlines()[-1])[1:], *source, folder="old" * names_node)
    assert code == 0 and "no running cluster" not in output and not Path("back/kept").exists(), output


@also_with_encrypted_nodes
async def test_the_catalog_with_the_lost_files_is_suggested_and_not_one_from_an_earlier_rejoin(own_world, monkeypatch):
    world, no_sockets = own_world, shutil.ignore_patterns("*.sock")
    monkeypatch.chdir(world.place)
    Path("sheet.txt").write_text(world.founded.recovery_sheet)
    for key in ("purged", "deleted"):
        await world.client.store(key, b"1")
    async with world.stopped():
        shutil.copytree("n1", "former-1", ignore=shutil.ignore_patterns("*.sock", "chunks"))
    assert (await world.run("rm", "--purge", "purged"))[0] == 0
    async with world.stopped():
        shutil.copytree("n1", "backup", ignore=no_sockets)
    await world.node.store("lost", b"lost")
    assert (await world.run("rm", "deleted"))[0] == 0
    listing = ("recovery", "files", "sheet.txt", "--from", "old")
    async with world.stopped():
        Path("n1").rename("old")
        Path("former-1").rename("old/former-1")
        Path("backup").rename("n1")
        offline = (await world.run(*listing))[1].splitlines()[-1]
    _, output = await world.run(*listing)
    assert re.findall(r"\((\S+)\)  the cluster lacks (\d+)", output) == [("old/catalog.sqlite", "1")], output
    assert output.splitlines()[-1] == offline
    code, output = await world.run(*shlex.split(offline)[1:])
    assert code == 0 and [*Path("back").iterdir()] == [Path("back/lost")], output
    assert re.findall("so repeat it: (.*)", output) == ["deleted"]


@also_with_encrypted_nodes
async def test_a_rejoined_node_reports_lost_files_and_lift_then_needs_confirmation(own_world):
    world = own_world
    other = await world.join("full")
    await advance_until(lambda: other.full.consensus.leader is not None)
    back_up_running(world.place / "n1", world.place / "backup")
    for key in ("late", "stored again"):
        await (await world.client_of(other)).store(key, b"late")
    async with world.stopped():
        await world.stop(other)
        shutil.rmtree(world.place / "n1")
        (world.place / "backup").rename(world.place / "n1")
        force = ("recovery", "force-quorum", "--destroyed", str(other.node_id), "--last-voter")
        assert (await world.run(*force, folder="n1"))[0] == 0
    await world.node.store("stored again", b"late")
    code, output = await world.run("recovery", "rejoin", await world.node.invite("full", 600), "--yes", folder="n2")
    assert code == 0 and "recovery files" not in output, output
    other = await world.start("n2")

    def alarms():
        return [each.text for each in world.node.full.recovery.abandoned_files.problems()]

    await advance_until(lambda: "knows 1 file" in "".join(alarms()))
    assert f"{(await other.status()).name}" in (output := (await world.run("collect"))[1]), output
    assert other.node_id.short not in output
    code, output = await world.run("recovery", "lift", given="no terminal")
    assert code == 2 and "--yes" in output and alarms(), output
    assert (await world.run("recovery", "lift", "--yes", given="no terminal"))[0] == 0
    back_up_running(other.data_dir, world.place / "n3")
    assert (await world.run("recovery", "rejoin", await world.node.invite("full", 600), "--yes", folder="n3"))[0] == 0
    clone = await world.start("n3")
    await advance_until(lambda: b"former-2" in (clone.chunk_service.state.get(DOCUMENT) or b""))
    assert not clone.full.recovery.abandoned_files.problems(), "an ended alarm stays ended after another rejoin"


async def test_lost_and_remove_tell_where_the_chunks_of_a_rejoining_node_are(own_world):
    world = own_world
    world.on_disk.add("n2")
    old = await world.join("vault")
    await world.client.change_setting("copies", 1)
    await world.client.store("large", FILES["large"])
    await world.stop(old)
    await advance_until(lambda: world.run("lost"), lambda ended: "too old or rejected" in ended[1])
    code, output = await world.run("remove", old.node_id.short, given="no terminal")
    assert code and "--force removes" in output and "--yes" not in output, output
    assert (await world.run("recovery", "rejoin", await world.node.invite("vault", 600), "--yes", folder="n2"))[0] == 0
    new = await world.start("n2")
    await advance_until(lambda: new.node_id in world.node.context.peers.alive())
    removal = [MemberChange(str(old.node_id), state="removed")]
    preview = await world.client.preview_layout(removal)
    assert not (preview.lost_unknown or preview.lost_files or preview.removal_refused)
    assert preview.lost_chunks == 0


async def test_a_stopping_node_shakes_no_hands_after_closing_its_log(own_world, monkeypatch):
    other = await own_world.join("full")
    await advance_until(lambda: other.full.consensus.leader is not None)
    log, peers, links = other.full.replica.log, other.context.peers, []
    close = log.close
    monkeypatch.setattr(log, "close", lambda: (links.append(peers.link(own_world.node.node_id)), close()))
    await own_world.stop(other)
    assert links == [None]
