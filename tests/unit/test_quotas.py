"""Quotas: every way in, what a full folder still allows, renames, and what a member learns."""

import asyncio
import os
import re
from contextlib import closing, suppress
from itertools import count
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.client import Client, DfsError, FolderQuota, QuotaExceeded
from dfs_core.gateway.s3 import quotas as gateway_quotas
from dfs_core.limits import KIB, MIB
from dfs_core.server.space import quota_check
from tests.support.drive import begun, visiting
from tests.support.lost_cluster import LostCluster
from tests.unit.cli.moments import now
from tests.unit.gateway.s3.test_stale_reads import gateway
from tests.unit.test_file_rules import WAYS, Case
from tests.world import World

pytestmark = pytest.mark.asyncio(loop_scope="module")

SPACE = b'<propfind xmlns="DAV:"><prop><quota-available-bytes/></prop></propfind>'
_numbers = count()


async def page_parts(c):
    async with c.visit() as dav:
        step, parts = await begun(dav, c.key, c.content)
        await step("complete", parts)


async def page_undeletion(c):
    await c.drive("POST", f"{c.box}/d", b'["a"]', query="undelete")


WAYS_IN = {f"{kind}, {program}": way for kind, program, _, way in WAYS if kind not in ("remove", "purge")}
WAYS_IN |= {"create, page in parts": page_parts, "restore, page": page_undeletion}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory):
    """A world, its S3 gateway, and a client of a second full node."""
    async with World.running(tmp_path_factory.mktemp("quotas")) as world, gateway(world) as send:
        with patch.object(gateway_quotas, "NO_QUOTAS_TTL_S", 0.0):
            yield world, send, await world.client_of(await world.join("full"))


@pytest.fixture
def world(cluster):
    cluster[0].folder = f"top-{next(_numbers)}"
    return cluster[0]


async def quotas(world):
    """Return the quota and the use of the test's folders, after comparing the use with that of `du`."""
    found = [each for each in await world.client.quotas() if each.path.partition("/")[0] == world.folder]
    for each in found:
        assert each.used_bytes == sum(one.bytes for one in (await world.client.folder_totals(each.path)).totals)
    return {each.path.partition("/")[2]: (each.quota_bytes, each.used_bytes) for each in found}


async def overfill(world):
    await world.put("home/one/a", "home/one/d/b", data=bytes(10))
    await world.client.set_quota(world.key("home/one"), 5)


@pytest.mark.sampled
@pytest.mark.filterwarnings("ignore::dfs_core.filesystem.OperationWarning")
@pytest.mark.parametrize(
    ("inner", "outer", "is_recent"),
    [(0, 0, False), (-1, 1, False), (1, -1, False), (-4999, -4999, True)],
    ids=["at", "above", "above the outer", "a size that the name has just had"],
)
@pytest.mark.parametrize("way", WAYS_IN)
async def test_every_way_in_stops_at_the_quota(cluster, world, tmp_path, monkeypatch, way, inner, outer, is_recent):
    _, send, other = cluster
    size = 70_000 if "stream" in way or "delta" in way else 5000
    c = Case(world, send, world.folder, f"src-{world.folder}", os.urandom(size), tmp_path / "d" / "a")
    c.local.parent.mkdir()
    c.local.write_bytes(c.content)
    await other.store(f"{c.box}/d/other", b"x")
    await other.store(c.source, c.content)
    c.first = (await other.store(c.key, c.content)).version
    c.then = await now()
    await (other.remove(c.key) if way == "restore, page" else other.store(c.key, b""))
    if not is_recent:
        monkeypatch.setattr(quota_check, "RECENT_S", -1.0)
    await other.set_quota(f"{c.box}/d", 1 + size + inner)
    await other.set_quota(c.box, 1 + size + outer)
    before = await world.names()
    with suppress(DfsError):  # each program reports a refusal in its own way
        await WAYS_IN[way](c)
    if (is_recent and "by renaming" not in way) or min(inner, outer) >= 0:
        assert await other.retrieve(c.key) == c.content
        assert (await quotas(world))["d"][1] == 1 + size
    else:
        assert (await quotas(world))["d"][1] == 1
        assert await world.names() == before
        assert await other.retrieve(c.source) == c.content
    for folder in (c.box, f"{c.box}/d"):
        await other.set_quota(folder, None)


async def test_a_folder_above_its_quota_allows_all_but_growth_and_a_deletion_helps_at_once(cluster, world):
    follower = cluster[2]
    one = world.key("home/one")
    await overfill(world)
    await follower.store(f"{one}/a", b"0123456789")
    await follower.store(f"{one}/a", b"0123")
    await follower.move(f"{one}/a", f"{one}/c")
    assert (await world.run("mv", "-r", f"{one}/d", f"{one}/e"))[0] == 0
    await follower.store(f"{one} more/a", b"x")
    with pytest.raises(QuotaExceeded) as refused:
        await follower.store(f"{one}/new", b"x")
    assert (refused.value.folder, refused.value.quota_bytes, refused.value.used_bytes) == (one, 5, 14)
    await world.client.remove(f"{one}/e/b", purge=True)
    await follower.store(f"{one}/new", b"x")
    assert await quotas(world) == {"home/one": (5, 5)}


@pytest.mark.parametrize("size", [100, 100 * KIB], ids=["batched by the client", "batched by the node"])
async def test_simultaneous_uploads_fill_a_quota_exactly_and_fail_no_others(world, size):
    await world.client.set_quota(world.key("one"), 3 * size)
    async with Client.connect(world.control) as client:
        await client.gather()
        keys = [world.key(f"{folder}/{number}") for number in range(10) for folder in ("one", "two")]
        await asyncio.gather(*(client.store(key, os.urandom(size)) for key in keys), return_exceptions=True)
    assert (len(await world.names("one/")), len(await world.names("two/"))) == (3, 10)


@pytest.mark.parametrize("size", [{}, {"size": 200 * MIB}], ids=["unknown", "known"])
async def test_a_long_stream_is_refused_long_before_its_end(world, size):
    unsent = iter(range(200))

    async def blocks():
        for _ in unsent:
            yield bytes(MIB)

    await world.client.set_quota(world.folder, MIB)
    with pytest.raises(QuotaExceeded):
        await world.client.store_stream(blocks(), world.key("film"), **size)
    assert len(list(unsent)) > 100


async def test_a_gateway_refuses_an_announced_size_without_asking_for_the_body(world):
    await world.put("a")
    await world.client.set_quota(world.folder, KIB)
    async with visiting(world) as visitor:
        dav = visitor(await world.client.create_access(world.folder, bucket=world.folder))
        reader, writer = await asyncio.open_connection("127.0.0.1", int(dav.url.rpartition(":")[2]))
        with closing(writer):
            headers = {"host": "localhost", "content-length": MIB, "expect": "100-continue", **dav.login}
            lines = [f"PUT /{world.key('b')} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
            writer.write("\r\n".join([*lines, "", ""]).encode())
            assert b" 507 " in await reader.readline()


async def test_s3_refuses_the_first_part_that_does_not_fit(cluster, world):
    send = cluster[1]
    await world.put("a")
    await world.client.set_quota(world.folder, 21)
    upload = re.search(rb"<UploadId>(\w+)", (await send("POST", f"/{world.key('b')}?uploads"))[2])[1].decode()
    target = f"/{world.key('b')}?uploadId={upload}&partNumber="
    answers = [await send("PUT", f"{target}{number}", bytes(10)) for number in (1, 2, 2, 3)]
    assert [status for status, _, _ in answers] == [200, 200, 200, 403]
    assert b"uses 1 B of its quota of 21 B" in answers[-1][2]


async def test_a_quota_follows_its_folder_there_and_back_even_if_exceeded(world):
    await overfill(world)
    then = await now()
    assert (await world.run("mv", "-r", world.key("home"), world.key("new")))[0] == 0
    assert await quotas(world) == {"new/one": (5, 20)}
    assert (await world.run("restore", "-r", world.folder, "--at", then.isoformat(), "--delete"))[0] == 0
    assert await quotas(world) == {"home/one": (5, 20)}


async def test_a_move_that_is_given_up_leaves_the_quota_wherever_files_are(world):
    await overfill(world)
    names = world.key("home/one"), world.key("new")
    await world.client.prepare_folder_copy(*names, move=True, record=True)
    await world.client.end_folder_move(*names, give_up=True)
    assert await quotas(world) == {"home/one": (5, 20)}
    await world.client.prepare_folder_copy(*names, move=True, record=True)
    await world.client.move(world.key("home/one/a"), world.key("new/a"))
    await world.client.end_folder_move(*names, give_up=True)
    assert await quotas(world) == {"home/one": (5, 10), "new": (5, 10)}
    with pytest.raises(QuotaExceeded):
        await world.client.move(world.key("home/one/d/b"), world.key("new/b"))


async def test_a_member_cannot_shed_a_quota(world):
    await overfill(world)
    async with visiting(world) as visitor:
        dav = visitor(await world.client.create_access(world.folder, bucket=world.folder))
        for folder in ("home", "home/one"):
            assert await dav.status("MOVE", world.key(folder), to=world.key("new")) == 403
        assert await dav.status("DELETE", world.key("home")) == 204
    assert await quotas(world) == {"home/one": (5, 0)}


async def test_a_folder_that_does_not_fit_as_a_whole_neither_moves_nor_deletes_its_target(world):
    await world.put("one/old/a", "two/a", "two/b", "two/c")
    await world.client.set_quota(world.key("one"), 2)
    before = await world.names()
    async with visiting(world) as visitor:
        dav = visitor(await world.client.create_access(world.folder, bucket=world.folder))
        for target in ("one/new", "one/old", "one/old/a"):
            assert await dav.status("MOVE", world.key("two"), to=world.key(target)) == 507
        assert await world.names() == before
        await world.client.set_quota(world.key("one"), 3)
        assert await dav.status("MOVE", world.key("two"), to=world.key("one/old")) == 204


async def test_a_member_learns_its_own_room_and_nothing_of_other_folders(world):
    await world.put("one/a", "two/a", data=bytes(10))
    for folder, size in (("one", 50), ("two", 70), ("", 777)):
        await world.client.set_quota(world.key(folder), size)
    async with visiting(world) as visitor:
        dav = visitor(await world.client.create_access(world.folder, bucket=world.folder, prefix="one/"))
        own = {"path": world.key("one"), "used": 10, "quota": 50}
        assert (await dav("GET", "", query="space")).json == {"used": 10, "free": 40, "quotas": [own]}
        assert (await dav("GET", world.key("one/new"), query="room")).json == own | {"free": 40}
        assert b"bytes>40<" in (await dav("PROPFIND", "", SPACE, depth="0")).body
        await dav("DELETE", world.key("one/a"))
        assert b"bytes>50<" in (await dav("PROPFIND", "", SPACE, depth="0")).body
        assert b"quota of 50 B" in (await dav("POST", world.key("one/b"), query="begin&size=51")).body
        await world.client.set_quota(world.key("one"), None)
        assert (await dav("GET", world.key("one"), query="room")).json == {"free": 767}
        refused = await dav("PUT", world.key("one/b"), bytes(800))
        assert refused.status == 507 and not re.search(rb"\d", refused.body)


async def test_the_root_has_the_room_of_the_cluster_for_a_login_that_also_has_a_folder_without_a_quota(world):
    await world.put("one/a", "family/a")
    await world.client.set_quota(world.key("one"), 50)
    async with visiting(world) as visitor:
        dav = visitor(await world.client.create_access(world.folder, bucket=world.folder))
        rooms = [
            int(re.search(rb"bytes>(\d+)<", (await dav("PROPFIND", path, SPACE, depth="0")).body)[1])
            for path in ("", world.key("family"), world.key("one"))
        ]
        assert min(rooms[:2]) > MIB and rooms[2] == 49
        assert (await dav("GET", world.key("family"), query="room")).json == {}


async def test_quotas_survive_a_restore_from_the_vaults(tmp_path):
    async with LostCluster(tmp_path) as cluster:
        await cluster.run("quota", "one", "10")
        await cluster.full.store("one/a", bytes(7))
        await cluster.take_snapshot()
        await cluster.come_back()
        async with Client.connect(str(cluster.full.ready_line["control"])) as client:
            assert await client.quotas() == [FolderQuota("one", 10, 7)]
            with pytest.raises(QuotaExceeded):
                await client.store("one/b", bytes(4))


async def test_the_restore_of_a_folder_says_how_far_it_came(world, monkeypatch):
    for name in "abc":
        await world.put(name)
        await world.client.remove(world.key(name))
    await world.client.set_quota(world.folder, 2)
    monkeypatch.setattr(quota_check, "RECENT_S", -1.0)
    code, output = await world.run("restore", "-r", world.folder)
    assert code == 6
    assert "stopped after 2 of 3 keys" in output
