"""Quotas wait for the last node of 0.13.0, and then count the files that this release has stored."""

import pytest

from dfs_core.client import Client, FolderQuota, QuotaExceeded, Refused
from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port

from .program import RELEASES
from .program import program as released


async def test_a_quota_is_refused_beside_an_old_node_and_works_after_its_upgrade(tmp_path):
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(RELEASES["0.13.0"]))})
    new = LocalCluster(tmp_path / "local")

    async def upgrade(name: str) -> Client:
        await new.stop(name)
        await new.start(name)
        await new.wait_ready()
        return await Client.connect(new.node(name).control)

    try:
        await old.up(2, base_port=draw_base_port())
        async with await upgrade("n2") as client, await Client.connect(new.node("n1").control) as of_old_node:
            await of_old_node.store("phone/a", bytes(7))
            for each in (client, of_old_node):
                with pytest.raises(Refused, match="an older dfs"):
                    await each.set_quota("phone", 10)
                assert await each.quotas() == []
        async with await upgrade("n1") as client:
            await client.set_quota("phone", 10)
            assert await client.quotas() == [FolderQuota("phone", 10, 7)]
            with pytest.raises(QuotaExceeded):
                await client.store("phone/b", bytes(4))
    finally:
        await new.down()
