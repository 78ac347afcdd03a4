"""Retrying calls after a lost connection."""

import asyncio

import pytest

from dfs_core.client import PeerUnreachable
from dfs_core.client.connections import connection
from dfs_core.client.connections.connection import RETRY_RESET_S, THE_NODE, repeated_requests, with_reconnect
from dfs_core.encoding.control_messages import GetStatus
from tests.support.virtual_time import advance, settle


@pytest.mark.parametrize(("lasted_s", "tries"), [(1.0, 3), (RETRY_RESET_S + 1, 8)])
async def test_a_long_transfer_may_lose_its_link_more_often(monkeypatch, lasted_s, tries):
    tried = 0
    monkeypatch.setattr(connection, "RECONNECT_DELAYS_S", (0.0, 0.0))

    async def lose_link() -> None:
        nonlocal tried
        tried += 1
        await advance(lasted_s if tried < 7 else 1.0)  # at last, the node is gone
        raise PeerUnreachable(THE_NODE, "gone")

    with repeated_requests(), pytest.raises(PeerUnreachable):
        await with_reconnect(lose_link)
    assert tried == tries


async def test_a_client_reports_in_plain_words_that_its_node_is_stopping(own_world):
    own_world.hold(GetStatus)
    request = asyncio.create_task(own_world.client.status())
    await settle()
    assert own_world.asked(GetStatus)
    await own_world.stop(own_world.node)
    with pytest.raises(PeerUnreachable, match=r"^the node: it is stopping$"):
        await request
