"""Whichever part of a node finds a copy absent or damaged, `health` shows it, and repair follows by itself."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import NamedTuple
from unittest.mock import AsyncMock

import pytest
import pytest_asyncio

from dfs_core.client import Client
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.peer_messages import ConfirmChunks, FetchChunk, FetchChunks
from dfs_core.errors import DfsError, StoreFull
from dfs_core.limits import MIB
from dfs_core.model.ids import Address
from dfs_core.server import Node
from dfs_core.server.maintenance import health
from dfs_core.server.recovery.restore import drill
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.contents import inserted, text
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World

pytestmark = pytest.mark.asyncio(loop_scope="module")

ABSENT, DAMAGED = "absent", "damaged"
EXPECT_S = 10  # shortened, so that one change does not stand in for the next
UNNOTICED_S = 12  # longer than the interval of a node's own search for vanished chunks


@dataclass
class Loss:
    """A file, and the node on which the copy of one of its chunks is harmed."""

    world: World
    node: Node
    client: Client  # of `node`
    key: str
    content: bytes
    address: Address
    pack: Path = Path()  # in which the copy was

    def copy(self):
        return chunks_on_disk(self.node.data_dir).get(str(self.address))

    def is_mended(self) -> bool:
        copy = self.copy()
        return copy is not None and Address.of(copy.read_bytes()) == self.address

    def harm(self, fault: str) -> None:
        copy = self.copy()
        self.pack = copy.pack
        if fault == ABSENT:
            self.world.lose(str(self.address), str(self.node.node_id))
        else:
            copy.write_bytes(bytes(copy.size))


async def download(loss):
    assert await loss.client.retrieve(loss.key) == loss.content


async def folder_download(loss):
    target = loss.world.place / "downloads" / loss.key
    code, output = await loss.world.run("get", "-r", loss.key.rpartition("/")[0], "-o", str(target), node=loss.node)
    assert code == 0, output


async def read_by_peer(loss):
    request = FetchChunk(loss.address.digest)
    with suppress(DfsError):
        await loss.world.node.full.context.peers.fetch_bytes(loss.node.node_id, request, size_max=MIB, timeout_s=10)


async def batch_read_by_peer(loss):
    request = FetchChunks(loss.address.digest, MIB)
    await loss.world.node.full.context.peers.fetch_bytes(loss.node.node_id, request, size_max=MIB, timeout_s=10)


async def confirmation_for_peer(loss):
    context = loss.world.node.full.context
    await context.peers.call(
        loss.node.node_id, ConfirmChunks(loss.address.digest, context.members.revision, 0), timeout_s=10
    )


async def upload_of_same_content(loss):
    await loss.world.client.store(loss.key + " again", loss.content)


async def upload_of_delta(loss):
    await loss.world.client.store(loss.key, inserted(loss.content, 0))


async def stat(loss):
    await loss.world.client.stat(loss.key, chunk_list=True)


async def folder_copies(loss):
    await loss.world.client.copies()


async def verify(loss):
    await loss.world.client.verify(loss.key)


async def scrub(loss):
    await loss.client.start_scrub()


async def repair(loss):
    await loss.node.chunk_service.repair_requests.accept_missing([loss.address], [2])
    loss.world.resume("resync")


async def restore_point(loss):
    await loss.world.client.store(loss.key + " note", b"a change")
    await take_snapshot(loss.world)


async def restore_drill(loss):
    vault = str(loss.node.ready_line["listen"])
    await asyncio.to_thread(
        drill, RecoverySheet.parse(loss.world.founded.recovery_sheet), [vault], sample=100, rng=Random(1)
    )


async def compaction(loss):
    loss.world.chunks[loss.node.node_id].put_beside_deleted(loss.address)
    await loss.node.chunk_service.store.reclaim()


async def disk_removal(loss):
    (path,) = (disk.path for disk in await loss.client.disks() if loss.pack.is_relative_to(disk.path))
    await loss.client.remove_disk(path)


class Finder(NamedTuple):
    find: Callable[[Loss], Awaitable[None]]
    faults: tuple[str, ...] = (ABSENT, DAMAGED)  # those that it can see
    roles: tuple[str, ...] = ("full", "vault")
    mends: tuple[str, ...] = ()  # the faults after which it stores the copy itself, before an audit can miss it
    needs_snapshot: bool = False


FINDERS = [
    Finder(download, roles=("full",), mends=(ABSENT,)),
    Finder(folder_download, roles=("full",), mends=(ABSENT,)),
    Finder(read_by_peer),
    Finder(batch_read_by_peer, faults=(DAMAGED,)),
    Finder(confirmation_for_peer),
    Finder(upload_of_same_content, mends=(ABSENT, DAMAGED)),
    Finder(upload_of_delta),
    Finder(stat, faults=(ABSENT,)),
    Finder(folder_copies, faults=(ABSENT,)),
    Finder(verify),
    Finder(scrub),
    Finder(repair, mends=(ABSENT, DAMAGED)),
    Finder(restore_point, faults=(ABSENT,), roles=("vault",)),
    Finder(restore_drill, roles=("vault",), needs_snapshot=True),
    Finder(compaction, faults=(DAMAGED,)),
    Finder(disk_removal),  # last, because each case costs a disk
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory) -> AsyncIterator[World]:
    async with World.running(tmp_path_factory.mktemp("world")) as world:
        world.three_disks |= {"n2", "n3"}
        await world.join("full")
        await world.join("vault")
        await world.client.store("first", text(CHUNK, "first"))  # a node watches its oldest chunk by itself
        yield world


async def healthy(world):
    await advance(5)
    await advance_until(world.client.health, lambda found: found.state == "HEALTHY")


async def take_snapshot(world):
    world.resume("snapshot")
    await world.client.take_snapshot()
    world.pause("snapshot")
    await advance(5)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("finder", "role", "fault"),
    [
        pytest.param(finder, role, fault, id=f"{finder.find.__name__}-{role}-{fault}")
        for finder in FINDERS
        for role in finder.roles
        for fault in finder.faults
    ],
)
async def test_a_missing_copy_is_shown_and_repaired_whichever_part_finds_it(cluster, finder, role, fault):
    node = next(node for node in cluster.nodes.values() if node.data_dir.name == {"full": "n2", "vault": "n3"}[role])
    key = f"{finder.find.__name__} {role} {fault}/file"
    content = text(2 * CHUNK, key)
    await cluster.client.store(key, content)
    address = Address.parse((await cluster.client.stat(key, chunk_list=True)).chunks[0].address)
    if finder.needs_snapshot:
        await take_snapshot(cluster)
    await healthy(cluster)
    cluster.pause()
    loss = Loss(cluster, node, await cluster.client_of(node), key, content, address)
    loss.harm(fault)
    try:
        await advance(UNNOTICED_S)
        assert (await cluster.client.health()).state == "HEALTHY", "another part has found it"

        await finder.find(loss)
        if fault not in finder.mends:
            found = await advance_until(cluster.client.health, lambda found: found.report.under_chunks)
            assert (found.state, found.reasons) == ("DEGRADED", ["1 chunk has 2 of 3 copies"])
            assert not loss.is_mended()
    finally:
        cluster.resume("resync")
    await advance_until(loss.is_mended)
    await healthy(cluster)


async def raise_setting(world, monkeypatch):
    await world.client.change_setting("copies", 3)


async def raise_folder(world, monkeypatch):
    await world.client.set_copies(world.folder, 3)


async def upload_that_a_holder_fails(world, monkeypatch):
    await world.client.set_copies("other", 3)
    await advance(EXPECT_S)
    for method in ("put", "put_many"):
        monkeypatch.setattr([*world.chunks.values()][-1], method, AsyncMock(side_effect=StoreFull("just now")))
    await world.client.store("other/a", text(CHUNK, "other"))
    monkeypatch.undo()


@pytest.mark.parametrize("change", [raise_setting, raise_folder, upload_that_a_holder_fails])
async def test_health_does_not_show_a_count_from_before_a_change_that_needs_copies(own_world, change, monkeypatch):
    monkeypatch.setattr(health, "EXPECT_S", EXPECT_S)
    for _ in range(2):
        await own_world.join("full")
    await own_world.client.change_setting("copies", 2)
    await advance(1)
    await own_world.put("a", data=text(2 * CHUNK, "a"))
    await healthy(own_world)
    await change(own_world, monkeypatch)
    for _ in range(25):
        assert (await own_world.client.health()).state == "DEGRADED"
        await advance(0.2)
    own_world.resume("resync")
    await healthy(own_world)


@pytest.mark.parametrize("is_removed", [False, True])
async def test_health_does_not_name_a_lost_disk_as_harmless_before_its_copies_are_replaced(own_world, is_removed):
    own_world.three_disks.add("n2")
    node = await own_world.join("full")
    await own_world.join("vault")
    await own_world.put("a", data=text(20 * CHUNK, "a"))
    await healthy(own_world)
    (own_world.place / "n2-disk-a").rename(own_world.place / "unplugged")
    owner = await own_world.client_of(node)
    await owner.start_scrub()
    await advance_until(own_world.client.health, lambda found: "cannot be used" in str(found.reasons))
    if is_removed:
        await owner.remove_disk(own_world.place / "n2-disk-a")
    for _ in range(40):
        assert (await owner.health()).state == "DEGRADED"
        assert (await own_world.client.health()).state == "DEGRADED"
        await advance(0.2)
    own_world.resume("resync")
    await healthy(own_world)


@pytest.mark.parametrize("is_noticed_before", [False, True])
async def test_vanished_copies_are_a_problem_until_a_scrub_reports_none(own_world, is_noticed_before):
    world = own_world
    world.on_disk.add("n2")
    node = await world.join("full")
    await world.run("settings", "copies", "2")
    await world.run("settings", "chunk_bytes", "2M")  # large enough for files of their own
    await advance(1)
    await world.put("a", data=Random(1).randbytes(10 * MIB))
    await advance_until(lambda: world.node.health.state == "HEALTHY" and len(chunks_on_disk(node.data_dir)) >= 3)
    for copy in [each for each in chunks_on_disk(node.data_dir).values() if isinstance(each, Path)][:2]:
        copy.unlink()
    if is_noticed_before:
        await node.chunk_service.store.recount_after_loss()

    async def is_listed():
        return "2 copies vanished" in (await world.run("status"))[1]

    code, output = await world.run("scrub", "--now", node=node)
    assert code == 1 and "2 missing" in output
    await advance_until(is_listed)
    assert (await world.run("scrub", "--now", node=node))[0] == 0
    await advance_until(is_listed, lambda listed: not listed)
