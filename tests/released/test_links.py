"""A node of 0.13.0 cannot return the secrets of several links at once."""

import aiohttp

from dfs_core.client import Client
from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port
from tests.support.drive import Visitor, new_link, serving

from .program import RELEASES
from .program import program as released


async def test_the_drive_lists_links_through_an_old_node(tmp_path):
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
