"""`dfs-core share`: create a link with which people without an access key can download a file or a folder."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs_core.cli.command_hints import retyped, with_commands
from dfs_core.cli.options import DURATION, KEY, ignored_flag, node_options
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import out, say
from dfs_core.errors import InvalidInput, NotAllowed
from dfs_core.util.format import command_line

if TYPE_CHECKING:
    from dfs_core.client import Client, NodeStatus, RunningDrive


@click.command()
@click.argument("key", type=KEY)
@click.option("--for", "for_s", type=DURATION, default="7d", show_default=True, help="How long the link is valid.")
@click.option(
    "--endpoint",
    metavar="URL",
    default="",
    help="Public URL of the drive, or with --s3 of the S3 gateway. Default: the running one.",
)
@click.option("--s3", is_flag=True, help="Print a presigned URL of the S3 gateway, for programs such as curl.")
@ignored_flag("--drive", text="No effect: a link of the drive is the default.")
@node_options
def share(key: str, for_s: float, endpoint: str, s3: bool, where: NodeSelector) -> int:
    """Print a link with which anyone can download the file or folder KEY.

    The link leads to the drive ('dfs-core serve drive'), opens in a browser, and is valid for at most 30 days.
    'dfs-core access list --links' lists the links, and 'dfs-core access revoke' ends one.

    With --s3, a file gets a direct download from an S3 gateway ('dfs-core serve s3'). That URL is valid for at most 7
    days, and only while KEY has its present content. Such URLs are not listed; 'dfs-core access revoke links' ends them
    all.
    """
    if s3 and where.is_remote:
        raise NotAllowed("an operator cannot sign a URL of S3: leave out --s3, or run this on a full node's machine")

    async def run(client: Client) -> int:
        making = (
            _presigned_url(client, key, for_s, endpoint) if s3 else _drive_link(client, key, for_s, endpoint, where)
        )
        url, notes = await with_wait_notice(client, making)
        out(url)
        for note in filter(None, notes):
            say(note)
        return 0

    return with_client(where, run)


async def _presigned_url(client: Client, key: str, for_s: float, endpoint: str) -> tuple[str, list[str]]:
    from dfs_core.gateway.drive_links import folder_named
    from dfs_core.gateway.share_links import advice, link_to, unheld_hosts, unheld_warning

    if await folder_named(client, key):
        error = InvalidInput(f"{key!r} is a folder, but a URL of S3 serves only one file")
        raise with_commands(error, {"make a link of the drive": retyped(key, drop=["--s3", "--endpoint"])})
    url = await link_to(client, key, for_s, endpoint)
    status = await client.status()
    return url, [advice(url), unheld_warning(url, unheld_hosts(status))]


async def _drive_link(
    client: Client, key: str, for_s: float, endpoint: str, where: NodeSelector
) -> tuple[str, list[str]]:
    from dfs_core.gateway.drive_links import (
        address_note,
        address_of,
        drive_link,
        fingerprint_at,
        link_warnings,
        shareable_path,
    )
    from dfs_core.gateway.http.urls import Reach, reach_of
    from dfs_core.gateway.share_links import unheld_hosts

    path = await shareable_path(client, key)
    status = await client.status()
    try:
        drive = _drive_for(key, endpoint, status, where)
    except InvalidInput as error:
        if not path.endswith("/"):
            purpose = "make a URL of S3 instead, which cannot be listed or ended alone"
            place = " (only on a full node's machine)" if where.is_remote else ""
            command = retyped(key, add=["--s3"], drop=["--connect", "--operator-dir"])
            with_commands(error, {purpose + place: command})
        raise
    address = address_of(drive)
    notes = link_warnings(path, has_own_authority=bool(fingerprint_at(drive, address)))
    notes.append(address_note(address, drive, unheld_hosts(status)))
    if reach_of(address) is Reach.THIS_MACHINE:
        notes.append("this link works only on the drive's machine; for others, see 'dfs-core serve drive --help'")
    return await drive_link(client, path, for_s, address), notes


def _drive_for(key: str, endpoint: str, status: NodeStatus, where: NodeSelector) -> RunningDrive:
    """Return the drive to which the link leads. Raises InvalidInput, with the commands that help, if there is none."""
    from dfs_core.client import RunningDrive
    from dfs_core.gateway.drive_links import choose_drive, is_s3_gateway, running_drives
    from dfs_core.gateway.share_links import unheld_hosts
    from dfs_core.model.shared_links import check_drive_url

    running = running_drives(status.peers)
    problems, commands = [], {}
    if not running:
        problems.append("no drive is running")
        if where.is_remote:
            commands["start one on a full node's machine"] = command_line(["serve", "drive"])
        else:
            commands["start one"] = command_line(["serve", "drive", *where.arguments()])
    if endpoint and is_s3_gateway(endpoint, status.peers):
        problems.append(f"{endpoint} is an S3 gateway, but a link leads to the drive ('dfs-core serve drive')")
        commands["make a link of the drive"] = retyped(key, drop=["--endpoint"])
    if problems:
        raise with_commands(InvalidInput(", and ".join(problems)), commands)
    return RunningDrive(check_drive_url(endpoint)) if endpoint else choose_drive(running, unheld_hosts(status))
