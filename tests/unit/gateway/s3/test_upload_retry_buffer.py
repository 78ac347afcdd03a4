"""Uploads and deletions whose node is lost before it responds."""

import pytest

from dfs_core.client import PeerUnreachable
from dfs_core.client.connections.connection import THE_NODE
from dfs_core.gateway.s3 import upload_retry_buffer

LOST = PeerUnreachable(THE_NODE, "the link was lost")


async def blocks():
    for number in range(4):
        yield b"%d" % number


async def test_the_whole_body_is_replayed_to_another_node(monkeypatch):
    memory, arrived = upload_retry_buffer.ReplayBuffer(), list[bytes]()

    async def store(sent, breaks=3):
        data = b""
        async for block in sent:
            data += block
            if len(data) == breaks > len(arrived) * 4:
                arrived.append(data)
                raise LOST
        arrived.append(data)
        return len(data)

    assert await memory.send(blocks(), store) == 4
    assert arrived == [b"012", b"0123"]
    arrived.clear()
    monkeypatch.setattr(upload_retry_buffer, "BUFFERED_BYTES_MAX", 2)
    with pytest.raises(PeerUnreachable):
        await memory.send(blocks(), store)
    assert arrived == [b"012"]
    arrived.clear()
    assert await memory.send(blocks(), lambda sent: store(sent, 2)) == 4  # what others kept is free again
    assert arrived == [b"01", b"0123"]


@pytest.mark.parametrize(
    ("meanwhile", "status", "left"),
    [
        ((), 204, False),  # the node has not removed it
        (("removed",), 204, False),
        (("removed", "stored"), 503, True),  # the removal did its work: what is newer stays
        (("stored",), 204, False),  # as if the removal had come later
    ],
)
async def test_a_removal_is_finished_but_never_made_twice(store, ask, monkeypatch, meanwhile, status, left):
    await ask("PUT", "/box")
    await ask("PUT", "/box/k", b"x")

    async def lost(key: str) -> None:
        for what in meanwhile:
            await (store.mark_removed(key) if what == "removed" else store.store(key, b"new"))
        raise LOST

    monkeypatch.setattr(store, "remove", lost)
    assert await ask("DELETE", "/box/k") == status
    assert (store.current("box/k") is not None) == left
