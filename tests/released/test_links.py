"""Links beside nodes of older releases."""

from functools import partial

import aiohttp
import pytest

from dfs_core.client import Client, Refused
from dfs_core.client.api.link_pauses import reporting_paused_links
from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port
from tests.support.drive import Visitor, new_link, serving
from tests.support.waiting import eventually

from .program import RELEASES
from .program import program as released


async def test_the_drive_lists_links_through_an_old_node(tmp_path):
    """A node of 0.13.0 cannot return the secrets of several links at once."""
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(RELEASES["0.13.0"]))})
    try:
        await old.up(1, base_port=draw_base_port())
        client = await Client.connect(old.node("n1").control)
        async with client, serving(client) as url, aiohttp.ClientSession() as http:
            await client.store("box/a", b"a")
            member = Visitor(http, url, await client.create_access("member"))
            other = Visitor(http, url, await client.create_access("other"))
            link = await new_link(member, "box/a")
            await new_link(other, "box/a")
            assert (await member("GET", "", query="links")).json["links"] == [link]
    finally:
        await old.down()


async def test_a_pause_is_reported_through_an_old_node_and_beside_it(tmp_path):
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(RELEASES["0.15.0"]))})
    new = LocalCluster(tmp_path / "local")
    reported = []
    try:
        await old.up(2, base_port=draw_base_port())
        await new.stop("n2")
        await new.start("n2")
        await new.wait_ready()
        for name in ("n1", "n2"):
            async with await Client.connect(new.node(name).control) as client:
                await client.store(f"{name}/plan", b"shared")
                await eventually(partial(client.share_path, f"{name}/", 3600))
                async with reporting_paused_links(client.list_paused_links, reported.append):
                    await client.move(f"{name}/plan", f"moved-{name}")
                await client.store(f"{name}/passport", b"private")
                problems = (await client.status()).problems
        assert [each.statement for each in reported] == ["paused the link to n1/", "paused the link to n2/"]
        assert [each.kind for each in problems].count("shared_link_paused") == 2
    finally:
        await new.down()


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
