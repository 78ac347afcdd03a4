"""Batches of files on slow connections have no deadline, and are retried after a lost connection."""

import asyncio
import os

import pytest

from dfs_core.client import FileStored
from dfs_core.encoding.control_messages import FilesStored, RetrieveFiles, SmallFile, StoreFiles
from dfs_core.errors import NotEnoughCopies, PeerTimeout
from dfs_core.limits import REQUEST_TIMEOUT_S, SETTLE_TIMEOUT_S
from dfs_core.transport.link import Link
from tests.support.virtual_time import advance_until

FILES = [SmallFile(key, os.urandom(16), 5, 0o600, key.encode()) for key in ("t/1", "t/2")]
SLOW_S = REQUEST_TIMEOUT_S + SETTLE_TIMEOUT_S + 1  # longer than the deadlines of other requests


async def test_a_slow_batch_is_stored_with_one_request(client, world):
    asyncio.get_running_loop().call_later(SLOW_S, world.hold(StoreFiles).set)
    assert all(isinstance(one, FileStored) for one in await client.store_files(FILES))
    assert len(world.asked(StoreFiles)) == 1


async def test_after_a_lost_link_only_dialling_has_a_deadline(client, world):
    world.answers[StoreFiles] = world.lose_link
    storing_all = asyncio.create_task(client.store_files(FILES))
    await advance_until(lambda: not world.answers)
    asyncio.get_running_loop().call_later(SLOW_S, world.hold(StoreFiles).set)
    assert all(isinstance(one, FileStored) for one in await storing_all)
    assert len(world.asked(StoreFiles)) == 2


async def test_a_batch_whose_reply_was_lost_is_reported_as_stored_although_the_retry_is_refused(client, world):
    def lose_reply_and_refuse(reply):
        world.refuse(StoreFiles, NotEnoughCopies(1, 0, {}))
        return world.lose_link(reply)

    world.changes[FilesStored] = lose_reply_and_refuse
    files = [SmallFile(key, os.urandom(16), 5, 0o600, b"tea") for key in ("t/1", "t/2")]
    assert [(one.key, one.size) for one in await client.store_files(files)] == [("t/1", 3), ("t/2", 3)]
    assert len(world.asked(StoreFiles)) == 2


async def test_a_refused_retry_raises_its_error_if_nothing_was_stored(client, world):
    def lose_request_and_refuse(request):
        world.lose_link(request)
        world.refuse(StoreFiles, NotEnoughCopies(1, 0, {}))
        return request

    world.answers[StoreFiles] = lose_request_and_refuse
    with pytest.raises(NotEnoughCopies):
        await client.store_files([SmallFile("t/1", os.urandom(16), 5, 0o600, b"tea")])
    assert [entry async for entry in client.keys("t/")] == []


async def test_a_silent_link_counts_as_a_lost_one(client, monkeypatch):
    errors, open_exchange = [PeerTimeout("the node", "the data transfer made no progress")], Link.open

    async def stall_once(*arguments, **named):
        if errors:
            raise errors.pop()
        return await open_exchange(*arguments, **named)

    monkeypatch.setattr(Link, "open", stall_once)
    assert all(isinstance(one, FileStored) for one in await client.store_files(FILES))
    assert errors == []


async def test_a_slow_batch_is_retrieved_with_one_request(client, world, put):
    entry = await put("t/1", b"tea")
    asyncio.get_running_loop().call_later(SLOW_S, world.hold(RetrieveFiles).set)
    assert [one.content for one in await client.retrieve_files([entry])] == [b"tea"]
