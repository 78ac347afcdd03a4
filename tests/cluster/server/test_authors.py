"""Every version, deletion and rename records its author, and the author's name outlasts its key or machine."""

import asyncio
import json
import os
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from dfs_core.client import Client, FileVersion, NotAllowed, SmallFile, transfer_folder
from dfs_core.client.connections.acting_key import act_for
from dfs_core.model.ids import FOLDER_PART
from dfs_core.server.log_replica import LogReplica
from tests.support.drive import new_link, opened, visiting
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance
from tests.unit.gateway.s3.test_stale_reads import gateway
from tests.world import CHUNK

LARGE = os.urandom(5 * CHUNK)


async def authors(client: Client, key: str) -> list[str]:
    """Return the authors of all rows of `key`, oldest first."""
    return [entry.author for entry in reversed((await client.page_history(key)).entries)]


async def blocks():
    yield LARGE


async def twice(change) -> None:
    """Make two concurrent calls, which then share a request."""
    await asyncio.gather(change("a"), change("b"))


# Each is given a client and a folder with the files `a` and `b`, and the deleted files `gone/a` and `gone/b`.
CHANGES = {
    "small file": lambda client, at: client.store(f"{at}/a", b"new"),
    "stream": lambda client, at: client.store_stream(blocks(), f"{at}/a"),
    "conditional upload": lambda client, at: client.store(f"{at}/new", LARGE * 2, expects=0, min_copies=1),
    "batch": lambda client, at: twice(lambda name: client.store(f"{at}/{name}", name.encode() * 5000)),
    "composition": lambda client, at: client.compose(f"{at}/new", FileVersion(f"{at}/a", 0)),
    "copy": lambda client, at: client.copy(f"{at}/a", f"{at}/new"),
    "move": lambda client, at: client.move(f"{at}/a", f"{at}/new"),
    "moves": lambda client, at: twice(lambda name: client.move(f"{at}/{name}", f"{at}/new/{name}")),
    "restore": lambda client, at: client.restore(f"{at}/gone/a"),
    "restores": lambda client, at: twice(lambda name: client.restore(f"{at}/gone/{name}")),
    "removal": lambda client, at: client.remove(f"{at}/a"),
    "removal of a folder": lambda client, at: client.remove(at, prefix=True),
    "delete marker": lambda client, at: client.mark_removed(f"{at}/new"),
}
NAMES = ("a", "b", "new", "new/a", "new/b", "gone/a", "gone/b")


async def authors_of_change(world, change, client: Client, folder: str, access_key: str = "") -> set[str]:
    """Make one of the CHANGES in a new folder, and return the authors of the rows that it has added."""
    for name in ("a", "b", "gone/a", "gone/b"):
        await world.client.store(f"{folder}/{name}", b"first")
    await world.client.remove(f"{folder}/gone", prefix=True)
    before = (await world.client.page_history(f"{folder}/gone/b")).entries[0].version

    async def act() -> None:
        if access_key:
            act_for(access_key)
        await change(client, folder)

    await asyncio.create_task(act())
    catalog, describer = world.node.full.catalog, world.node.full.describer
    rows = [row for name in NAMES for row in catalog.history(f"{folder}/{name}", 10) if row.number > before]
    return {describer.entry(row).author for row in rows}


async def test_each_change_names_its_operator_its_access_key_or_its_node(own_world):
    world = own_world
    laptop, gateway_host = await world.operator("laptop"), await world.operator("host", can="manage")
    await world.client.rename_node(str(world.node.node_id), "desk")
    await world.client.create_access("anna", all_buckets=True)
    await gateway_host.gather()
    senders = {"laptop": (laptop, ""), "desk": (world.client, ""), "anna": (gateway_host, "anna")}
    for number, (name, change) in enumerate(CHANGES.items()):
        for author, (client, key) in senders.items():
            assert await authors_of_change(world, change, client, f"{author}{number}", key) == {author}, name


async def test_only_a_gateway_may_name_an_access_key(own_world):
    world, laptop = own_world, await own_world.operator("laptop")
    await world.client.create_access("anna", all_buckets=True)
    for number, change in enumerate(CHANGES.values()):
        with pytest.raises(NotAllowed, match="needs permission to manage"):
            await authors_of_change(world, change, laptop, f"folder{number}", "anna")
    honest = SmallFile("honest", os.urandom(16), 0, 0, b"x")
    with pytest.raises(NotAllowed):
        await laptop.store_files([honest, replace(honest, key="forged", id=os.urandom(16), access_key="anna")])


async def test_a_machine_cannot_pass_for_an_access_key_or_another_machine(own_world):
    world = own_world
    await world.client.create_access("anna", all_buckets=True)
    for place, name in enumerate(("anna", "twin", "twin")):
        await (await world.operator(name, folder=str(place))).store("file", b"x")
    found = await authors(world.client, "file")
    assert [name[:5] for name in found] == ["anna-", "twin-", "twin-"] and len(set(found)) == 3


async def test_concurrent_changes_of_two_access_keys_share_a_client(own_world):
    client, names = own_world.client, ("anna", "ben")
    for name in names:
        await client.create_access(name, all_buckets=True)
    await client.gather()

    async def work(name: str, key: str) -> None:
        act_for(name)
        await client.store(key, b"x")
        await client.move(key, f"{key} moved")
        await client.remove(f"{key} moved")

    await asyncio.gather(*(work(name, f"{name}/{number}") for number in range(4) for name in names))

    for name in names:
        for number in range(4):
            assert await authors(client, f"{name}/{number}") == [name] * 2
            assert await authors(client, f"{name}/{number} moved") == [name] * 2


async def test_the_rename_of_a_bucket_names_who_renamed_it(own_world):
    world, laptop = own_world, await own_world.operator("laptop", can="manage")
    async with gateway(world) as send:
        await send("PUT", "/box/gone", b"x")
        await send("DELETE", "/box/gone")
    async with transfer_folder(laptop, "box", "crate", move=True):
        await laptop.move("box/a", "crate/a")
    for key in ("box/a", "crate/a", "crate/gone", f"box/{FOLDER_PART}", f"crate/{FOLDER_PART}"):
        assert (await authors(laptop, key))[-1] == "laptop", key


async def test_a_node_that_forwards_a_deletion_passes_its_operator_on(own_world):
    world = own_world
    await world.client.store("file", b"x")
    with patch.object(LogReplica, "is_stalled", return_value=False) as is_stalled:
        full = await world.join("full")
    laptop = await world.operator("laptop", can="manage", node=full)
    await laptop.stat("file")
    is_stalled.return_value = True
    await laptop.remove("file")
    assert (await authors(world.client, "file"))[-1] == "laptop"


async def test_s3_records_the_access_key_and_shows_no_author(own_world):
    client = own_world.client
    async with gateway(own_world) as send:
        await send("PUT", "/box?acl", headers={"x-amz-acl": "public-read-write"})
        await (await own_world.operator("laptop")).store("box/a", b"Tuesday")
        assert (await send("PUT", "/box/a", b"Wednesday", by=""))[0] == 200
        await send("DELETE", "/box/a")
        assert await authors(client, "box/a") == ["owner", "laptop", "anyone", "owner"]
        await client.restore("box/a", (await client.page_history("box/a")).entries[2].version)
        for listing in ("/box?versions", "/box?list-type=2&fetch-owner=true"):
            status, _, body = await send("GET", listing)
            assert status == 200 and b"laptop" not in body and b"anyone" not in body


async def test_the_drive_shows_authors_to_members_and_not_to_the_visitor_of_a_link(own_world):
    world = own_world
    await (await world.operator("laptop")).store("box/file", b"first")
    async with visiting(world) as visitor:
        anna, ben = [visitor(await world.client.create_access(name, bucket="box")) for name in ("anna", "ben")]
        await anna("PUT", "box/file", b"second")
        await anna("PUT", "box/other", b"other")
        await ben("DELETE", "box/other")
        assert [each["author"] for each in (await ben("GET", "box/file", query="versions")).json] == ["anna", "laptop"]
        assert [each["author"] for each in (await anna("GET", "box/", query="trash")).json["entries"]] == ["ben"]

        guest = await opened(await new_link(ben, "box/"), ben)
        for path, query in (("", "list"), ("", "trash"), ("", "search=file"), ("file", "versions"), ("file", "")):
            answer = await guest("GET", f"box/{path}", query=query)
            assert "anna" not in f"{answer.body!r} {answer.headers}"
        assert b"file" in (await guest("GET", "box/", query="list")).body


async def test_the_command_line_shows_a_name_that_has_outlasted_its_key_or_machine(own_world):
    world, laptop = own_world, await own_world.operator("laptop")
    await laptop.store("old/file", b"x")
    await advance(2)
    async with visiting(world) as visitor:
        await visitor(await world.client.create_access("anna", bucket="old"))("DELETE", "old/file")
    await world.client.revoke_access("anna")
    await world.client.remove_member("laptop")
    await advance(2)

    _, history = await world.run("history", "old/file")
    assert [line.split()[-1] for line in history.splitlines()] == ["BY", "anna", "laptop"]
    _, newest = await world.run("history")
    assert [line.split()[-2:] for line in newest.splitlines()[1:]] == [["anna", "old/file"], ["laptop", "old/file"]]
    assert " anna " in (await world.run("ls", "--deleted"))[1]
    removal, version = map(json.loads, (await world.run("history", "old/file", "--json"))[1].splitlines())
    deleted = json.loads((await world.run("ls", "--deleted", "old/", "--json"))[1])
    assert (deleted["author"], deleted["deleted_by"], deleted["last"]) == ("anna", removal["stored_by"], version)
    assert version["author"] == "laptop"
    assert [*map(json.loads, (await world.run("history", "--json"))[1].splitlines())] == [removal, version]


async def test_authors_survive_a_restore_from_a_vault(tmp_path):
    async with LostCluster(tmp_path) as cluster:
        world = cluster.world
        await world.client.rename_node(str(world.node.node_id), "desk")
        await world.client.create_access("anna", all_buckets=True)
        await (await world.operator("laptop")).store("file", b"second")
        await advance(2)
        await world.client.remove_member("laptop")
        act_for("anna")
        await world.client.remove("file")
        await world.client.restore("file")  # or the restore would prefer the snapshot from before the deletion
        await world.client.revoke_access("anna")
        await cluster.take_snapshot()

        await cluster.come_back()

        assert await authors(await world.client_of(cluster.full), "file") == ["desk", "laptop", "anna", "anna"]
