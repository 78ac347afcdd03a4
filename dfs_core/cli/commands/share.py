"""`dfs-core share`: a link to one file, for people without an access key."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import DURATION, KEY, node_options
from dfs_core.cli.progress import decision_of
from dfs_core.cli.run import Where, with_client
from dfs_core.cli.terminal import out, say

if TYPE_CHECKING:
    from dfs_core.client import Client


@click.command()
@click.argument("key", type=KEY)
@click.option("--for", "for_s", type=DURATION, default="7d", show_default=True, help="How long the link works.")
@click.option(
    "--endpoint", metavar="URL", default="", help="Where others reach the S3 endpoint. Default: the running one."
)
@node_options
def share(key: str, for_s: float, endpoint: str, where: Where) -> int:
    """Print a link with which anybody can download the file KEY.

    It leads to an S3 endpoint of the cluster ('dfs-core serve s3') and works for at most 7 days. 'dfs-core access
    revoke links' ends all links.
    """
    from dfs_core.gateway.share_links import advice, link_to

    async def talk(client: Client) -> int:
        link = await decision_of(client, link_to(client, key, for_s, endpoint))
        out(link)
        if more := advice(link):
            say(more)
        return 0

    return with_client(where, talk)
