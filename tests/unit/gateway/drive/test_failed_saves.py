"""Every way of saving a document, crossed with every way of failing, at every request.

A failed save leaves the last content under the document's name.
"""

import asyncio
from random import Random

import pytest
import pytest_asyncio

from dfs_core import quota_growth
from dfs_core.gateway.drive import editor_saves, locks
from dfs_core.gateway.drive.failed_uploads import CLEAN_UP_S
from tests.support.drive import Visitor, serving
from tests.support.virtual_time import advance
from tests.unit.gateway.drive.saves import DOCUMENT, OLD, SAVES, Save

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cache_ttl_s")]

# A client that stops after one of these requests has sent exactly what it sends to rename, delete or empty the document
# on purpose, and holds no lock on it. A server must carry that out.
DELIBERATE = {
    "vim on davfs2": ["MOVE doc.txt doc.txt~"],
    "vim on davfs2 with delay_upload 0": ["MOVE doc.txt doc.txt~"],
    "vim on rclone mount": ["MOVE doc.txt doc.txt~", "DELETE doc.txt~"],
    "mv on davfs2": ["DELETE doc.txt"],
    "mv on davfs2 with delay_upload 0": ["DELETE doc.txt"],
    "mv on rclone mount": ["DELETE doc.txt"],
    "copying over a file on Explorer": ["PUT doc.txt EMPTY"],
    "Word on Explorer": ["MOVE doc.txt ~WRL0001.tmp"],
    "copying over a file on Finder": [
        *("DELETE doc.txt", "PUT doc.txt EMPTY", "UNLOCK doc.txt"),
        *("PUT ._doc.txt EMPTY", "UNLOCK ._doc.txt"),
    ],
    "TextEdit on Finder": ["MOVE doc.txt doc.txt.sb-2"],
}


def changes(name):
    """Return the numbers of the requests that change something. A failure before a read equals one after it."""
    return [at for at, step in enumerate(SAVES[name]) if step[0] not in ("GET", "HEAD")]


async def begun(client, dav, box, name, cuts=None):
    saves = [Save(name, cut, box) for cut in cuts or changes(name)]
    await asyncio.gather(*(client.store(save.path, OLD) for save in saves))
    await asyncio.gather(*(save.begin(dav) for save in saves))
    return saves


async def without_content(client, saves):
    """Return the saves that left neither the old nor the new content under the name, and check the history of these."""
    lost = [save for save in saves if await save.content(client) not in (OLD, save.new)]
    for save in lost:
        last = next(row for row in (await client.page_history(save.path)).entries if row.size)
        await client.copy(save.path, save.path, last.version)
        assert await save.content(client) == OLD
    return lost


def last_change(save):
    return " ".join(SAVES[save.name][max(at for at in changes(save.name) if at < save.cut)])


@pytest_asyncio.fixture(scope="module", loop_scope="module", autouse=True)
async def settled_drive(visitor):
    """A new drive refuses rclone's first deletion of each file, which would spare some documents."""
    await advance(CLEAN_UP_S)


async def set_capacity(world, capacity):
    code, output = await world.run("layout", "set", str(world.node.node_id), "--capacity", capacity)
    assert code == 0, output
    await advance(2)


@pytest.mark.sampled
@pytest.mark.parametrize("limit", ["quota", "full cluster"])
@pytest.mark.parametrize("name", SAVES)
async def test_a_save_without_room_leaves_the_last_content(world, dav, box, monkeypatch, name, limit):
    client = world.client
    saves = await begun(client, dav, box, name)
    if limit == "quota":
        monkeypatch.setattr(quota_growth, "MARGINS_BYTES", 0)
        await client.set_quota(box, 1)
    else:
        await client.store(f"{box}/ballast", Random(0).randbytes(2**21))
        await set_capacity(world, "1M")
    try:
        await asyncio.gather(*(save.finish(dav) for save in saves))
        assert await saves[0].content(client) != saves[0].new
        assert await without_content(client, saves) == []
    finally:
        await (client.set_quota(box, None) if limit == "quota" else set_capacity(world, "1G"))


@pytest.mark.sampled
@pytest.mark.parametrize("name", SAVES)
async def test_a_save_succeeds_at_a_restarted_or_another_drive(world, dav, box, name):
    saves = await begun(world.client, dav, box, name)
    async with serving(world.client) as url:
        await asyncio.gather(*(save.finish(Visitor(dav.http, url, dav.key)) for save in saves))
    assert [save.cut for save in saves if await save.content(world.client) != save.new] == []


@pytest.mark.parametrize("name", SAVES)
async def test_a_client_that_never_returns_leaves_the_last_content(world, dav, box, monkeypatch, name):
    monkeypatch.setattr(locks, "LOCK_S", 5)
    saves = await begun(world.client, dav, box, name)
    await advance(locks.LOCK_S + 1)
    assert [*map(last_change, await without_content(world.client, saves))] == DELIBERATE.get(name, [])


@pytest.mark.parametrize("case", ["left", "renewed", "unlocked", "stored empty", "removed elsewhere"])
async def test_only_a_lock_that_times_out_on_an_unfinished_save_brings_content_back(world, dav, box, monkeypatch, case):
    monkeypatch.setattr(editor_saves, "SAVE_S", 2)
    monkeypatch.setattr(locks, "LOCK_S", 5)
    (save,) = await begun(world.client, dav, box, "mv on davfs2", [2])
    await advance(3)
    if case == "renewed":
        assert await save.send(dav, "REFRESH", DOCUMENT) == 200
    elif case == "unlocked":
        assert await save.send(dav, "UNLOCK", DOCUMENT) == 204
    elif case == "stored empty":
        assert await save.send(dav, "PUT", DOCUMENT, "EMPTY", f"token:{DOCUMENT}") < 300
    elif case == "removed elsewhere":
        await world.client.store(save.path, b"another")
        await world.client.remove(save.path)
    await advance(3)
    assert await save.content(world.client) == {"left": OLD, "stored empty": b""}.get(case)
    if case in ("left", "renewed"):  # the client may yet return
        await save.finish(dav)
        assert await save.content(world.client) == save.new


@pytest.mark.parametrize("name", SAVES)
async def test_an_upload_that_breaks_off_leaves_the_last_content(world, dav, box, name):
    saves = await begun(world.client, dav, box, name, [at for at, step in enumerate(SAVES[name]) if "NEW" in step])
    for save in saves:
        await save.break_off(dav)
    assert await without_content(world.client, saves) == []


@pytest.mark.parametrize("case", ["deleted by another", "deleted long ago", "renamed", "journal", "in the page"])
async def test_a_failed_upload_brings_back_nothing_that_was_removed_on_purpose(world, dav, box, case):
    path = f"{box}/db-journal" if case == "journal" else f"{box}/doc"
    await dav("PUT", path, OLD)
    remover = "another" if case == "deleted by another" else "mine"
    assert await dav.status("MOVE" if case == "renamed" else "DELETE", path, to=f"{box}/b", user_agent=remover) < 300
    if case == "deleted long ago":
        await advance(CLEAN_UP_S + 1)

    async def cut_short():
        yield b"part"

    page = "1" if case == "in the page" else None
    status = await dav.status(
        "PUT", path, cut_short(), x_expected_entity_length="9", user_agent="mine", x_dfs_page=page
    )
    assert (status, await dav.status("GET", path)) == (400, 404)
