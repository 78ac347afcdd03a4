"""`dfs-core share`: create a link with which people without an access key can download a file or a folder."""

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
    "--endpoint", metavar="URL", default="", help="Public URL of the S3 gateway or the drive. Default: the running one."
)
@click.option("--drive", is_flag=True, help="Make a link of the drive for a file too.")
@node_options
def share(key: str, for_s: float, endpoint: str, drive: bool, where: NodeSelector) -> int:
    """Print a link with which anyone can download the file or folder KEY.

    A folder gets a link of the drive ('dfs-core serve drive'), which opens in a browser and is valid for at most 30
    days. 'dfs-core access list --links' lists these links, and 'dfs-core access revoke' ends one.

    A file gets a presigned URL of an S3 gateway ('dfs-core serve s3'), which is valid for at most 7 days. It names the
    key, not a version: until it expires, it serves whatever is stored under KEY, even a file that is stored there after
    'rm --purge'. Such URLs are not listed; 'dfs-core access revoke links' revokes them all.
    """
    from dfs_core.gateway.drive_links import folder_named

    async def make(client: Client) -> tuple[str, list[str]]:
        if drive or key.endswith("/") or await folder_named(client, key):
            return await _drive_link(client, key, for_s, endpoint)
        return await _presigned_url(client, key, for_s, endpoint)

    async def run(client: Client) -> int:
        url, notes = await with_wait_notice(client, make(client))
        out(url)
        for note in filter(None, notes):
            say(note)
        return 0

    return with_client(where, run)


async def _presigned_url(client: Client, key: str, for_s: float, endpoint: str) -> tuple[str, list[str]]:
    from dfs_core.gateway.share_links import advice, link_to, unheld_hosts, unheld_warning

    url = await link_to(client, key, for_s, endpoint)
    later_files = f"until it expires, this URL also serves any file that is later stored as {key!r}"
    return url, [later_files, advice(url), unheld_warning(url, unheld_hosts(await client.status()))]


async def _drive_link(client: Client, key: str, for_s: float, endpoint: str) -> tuple[str, list[str]]:
    from dfs_core.client import RunningDrive
    from dfs_core.gateway.drive_links import (
        address_note,
        address_of,
        choose_drive,
        drive_link,
        fingerprint_at,
        link_warnings,
        shareable_path,
    )
    from dfs_core.gateway.http.urls import Reach, reach_of
    from dfs_core.gateway.share_links import unheld_hosts
    from dfs_core.model.shared_links import check_drive_url

    path = await shareable_path(client, key)
    status = await client.status()
    unheld = unheld_hosts(status)
    drive = RunningDrive(check_drive_url(endpoint)) if endpoint else choose_drive(status.peers, unheld)
    address = address_of(drive)
    notes = link_warnings(path, has_own_authority=bool(fingerprint_at(drive, address)))
    notes.append(address_note(address, drive, unheld))
    if reach_of(address) is Reach.THIS_MACHINE:
        notes.append("this link works only on the drive's machine; for others, see 'dfs-core serve drive --help'")
    return await drive_link(client, path, for_s, address), notes
