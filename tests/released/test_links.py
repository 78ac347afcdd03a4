"""Links beside nodes of older releases."""

import pytest

from dfs_core.client import Client, Refused
from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port
from tests.support.waiting import eventually

from .program import RELEASES
from .program import program as released


async def test_a_link_of_0_14_that_shows_another_folder_is_paused_by_the_upgrade(tmp_path):
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(RELEASES["0.14.0"]))})
    new = LocalCluster(tmp_path / "local")

    async def upgrade(name: str) -> Client:
        await new.stop(name)
        await new.start(name)
        await new.wait_ready()
        return await Client.connect(new.node(name).control)

    async def paused(client: Client) -> dict[str, bool]:
        return {link.path: link.paused for link in await client.list_links()}

    try:
        await old.up(2, base_port=draw_base_port())
        async with await Client.connect(old.node("n1").control) as client:
            for name in ("plan", "Photos/party"):
                await client.store(name, b"shared")
            link = (await eventually(lambda: client.share_path("Photos/", 3600))).link
            await client.remove("Photos/party")
            await client.store("Photos/passport", b"private")
        async with await upgrade("n2") as client:
            await eventually(lambda: client.share_path("plan", 3600))
            await client.store("plan", b"edited")
            assert await paused(client) == {"Photos/": True, "plan": False}
            with pytest.raises(Refused, match="an older dfs"):
                await client.resume_link(link.id)
        async with await upgrade("n1") as client:
            assert await paused(client) == {"Photos/": True, "plan": False}
            await eventually(lambda: client.resume_link(link.id), lambda _: True)
            assert await paused(client) == {"Photos/": False, "plan": False}
    finally:
        await new.down()
