"""A node whose log has only the space for deletions left refuses additions, and still deletes."""

import os
import re
from functools import partial
from unittest.mock import patch

import pytest

from dfs_core.errors import NotEnoughCopies, StoreFull
from dfs_core.server.space.log_space import LogSpace
from tests.support.virtual_time import advance_until
from tests.unit.gateway.conftest import answer
from tests.world import CHUNK

__all__ = ("answer",)


@pytest.fixture
def store(own_world):
    """The client of the gateway behind `answer`."""
    return own_world.client


async def find_no_room(space, capacity_bytes):
    space.room = 0


async def use_up_the_log_room(client, monkeypatch):
    monkeypatch.setattr(LogSpace, "adjust", find_no_room)
    await advance_until(client.status, lambda status: "no files can be added" in str(status.alarms))


async def test_a_restore_is_refused(client, monkeypatch):
    for key in ("letter", "other"):
        await client.store(key, b"x")
    await client.remove("letter")
    await use_up_the_log_room(client, monkeypatch)
    with pytest.raises(NotEnoughCopies, match="reserved for deleting"):
        await client.restore("letter")
    await client.remove("other")
    assert not (await client.status()).keys


async def test_an_s3_part_is_refused_and_its_upload_can_be_aborted(client, answer, monkeypatch):
    await client.create_access("owner", key_id="owner", secret="secret", all_buckets=True, admin=True)
    created = await answer("PUT", "/box")
    assert created.status == 200, created.body
    (upload,) = re.findall("<UploadId>(.*)</UploadId>", (await answer("POST", "/box/k?uploads")).body.decode())
    target = f"/box/k?partNumber=1&uploadId={upload}"
    assert (await answer("PUT", target, b"x")).status == 200
    await use_up_the_log_room(client, monkeypatch)
    for content in (b"inline", os.urandom(CHUNK)):
        refused = await answer("PUT", target, content)
        assert refused.status == 507 and b"reserved for deleting" in refused.body
    assert (await answer("DELETE", f"/box/k?uploadId={upload}")).status == 204


async def test_only_a_majority_of_the_voters_needs_room(own_world, monkeypatch):
    first, second, third = own_world.node, await own_world.join("full"), await own_world.join("full")
    await advance_until(lambda: len(first.voters) == 3)
    clients = [await own_world.client_of(node) for node in (first, second, third)]

    async def leave_without_room(node):
        space = node.full.replica.space
        monkeypatch.setattr(space, "adjust", partial(find_no_room, space))
        others = [other for other in own_world.nodes.values() if other is not node]
        await advance_until(lambda: not any(other.context.reports[node.node_id].log_room for other in others))

    await leave_without_room(first)
    for client in clients:
        await client.store("letter", b"x")
    await advance_until(lambda: second.full.consensus.leads or third.full.consensus.leads)
    await leave_without_room(second)
    for client in clients:
        with pytest.raises(NotEnoughCopies, match="reserved for deleting"):
            await client.store("letter", b"x")
    assert (await clients[0].remove("letter")).removed
    await own_world.join("full")  # it takes over a vote
    await advance_until(clients[2].status, lambda status: "no files can be added" not in str(status.alarms))
    await clients[2].store("letter", b"x")


async def test_s3_deletes_through_a_node_that_has_fallen_behind(own_world, client, answer):
    await client.gather()  # as the process of a gateway does
    await client.create_access("owner", key_id="owner", secret="secret", all_buckets=True, admin=True)
    assert (await answer("PUT", "/box")).status == 200
    other, _ = [await own_world.client_of(await own_world.join("full")) for _ in range(2)]
    await advance_until(lambda: len(own_world.node.voters) == 3)
    with patch.object(own_world.node.full.applier, "apply", side_effect=StoreFull("the disk is full")):
        await other.store("box/k", b"x")
        await advance_until(client.status, lambda status: "through this node" in str(status.alarms))
        await advance_until(other.status, lambda status: status.leader not in ("", str(own_world.node.node_id)))
        assert (await answer("PUT", "/box/new", b"x")).status == 507
        assert (await answer("DELETE", "/box/k")).status == 204
        assert not (await other.page_keys("box/k")).entries
