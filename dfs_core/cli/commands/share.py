"""`dfs-core share`: create a presigned URL with which people without an access key can download one file."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import DURATION, KEY, node_options
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import out, say

if TYPE_CHECKING:
    from dfs_core.client import Client


@click.command()
@click.argument("key", type=KEY)
@click.option("--for", "for_s", type=DURATION, default="7d", show_default=True, help="How long the URL is valid.")
@click.option(
    "--endpoint", metavar="URL", default="", help="Public URL of the S3 gateway. Default: the running gateway."
)
@node_options
def share(key: str, for_s: float, endpoint: str, where: NodeSelector) -> int:
    """Print a presigned URL with which anyone can download the file KEY.

    The URL names the key, not a version: until it expires, it serves whatever is stored under KEY, even a file that is
    stored there after 'rm --purge'.

    The URL points to an S3 gateway of the cluster ('dfs-core serve s3') and is valid for at most 7 days. 'dfs-core
    access revoke links' revokes all such URLs.
    """
    from dfs_core.gateway.share_links import advice, link_to

    async def run(client: Client) -> int:
        url = await with_wait_notice(client, link_to(client, key, for_s, endpoint))
        out(url)
        say(f"until it expires, this URL also serves any file that is later stored as {key!r}")
        if hint := advice(url):
            say(hint)
        return 0

    return with_client(where, run)
