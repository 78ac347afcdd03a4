"""`dfs-core recovery missing`: name the files that a recovery has lost, or that have changed since a theft."""

from __future__ import annotations

import sys
from collections import Counter
from datetime import datetime
from typing import TYPE_CHECKING

import click
from msgspec.structs import replace

from dfs_core.cli.options import POINT_IN_TIME, node_options
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client.texts.missing_files import THEFT_TIME, missing_summary, recovery_arguments
from dfs_core.client.texts.timespec import last_ms
from dfs_core.problems.follow_up_kinds import THEFT_REVIEW
from dfs_core.util.format import shell_line

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.encoding.admin_messages import MissingFile


@click.command()
@click.option(
    "--since",
    metavar="TIME",
    type=POINT_IN_TIME,
    help="When the theft happened: '2026-12-01 18:00:00' (local time), 2026-12-01, or 2d for two days ago.",
)
@node_options
def missing(since: datetime | None, where: NodeSelector) -> None:
    """Name the files that are missing after a recovery or a theft. This changes nothing, and needs no sheet.

    After a recovery, a file is 'recoverable' if an old catalog or a vault's snapshot lists it and all its chunks were
    found, and otherwise 'lost'.

    With --since, it takes the last snapshot that reached a vault before that time, and names its files that were since
    removed, purged or replaced, also by you. During the review of a theft, it asks for that time.
    """
    with_client(where, lambda client: _name_missing_files(client, since, where))


async def _name_missing_files(client: Client, since: datetime | None, where: NodeSelector) -> None:
    unchecked = []
    if since is None and any(each.kind == THEFT_REVIEW.name for each in (await client.status()).problems):
        if sys.stdin.isatty():
            since = click.prompt(THEFT_TIME, type=POINT_IN_TIME, err=True)
        else:
            unchecked.append("the thief's changes are not checked: say with --since when it happened")
    states: Counter[str] = Counter()

    def print_page(files: list[MissingFile]) -> None:
        for file in files:
            out(f"{file.state}: {printable(file.key)}")
            states[file.state] += 1

    found = await client.missing_files(last_ms(since) if since else None, on_page=print_page)
    found = replace(found, unchecked=[*unchecked, *found.unchecked])
    for why in found.unchecked:
        say(f"warning: {printable(why)}")
    say(missing_summary(found, states.total()))
    if found.files and found.arrived_ms:
        say(
            "next: this writes the files that the cluster has lost to 'back', and shows how to restore the others. It"
            " stores nothing. Add --only KEY to select a file or folder:"
        )
        options = [*recovery_arguments(found), "--lost", *where.arguments(), "--to", "back"]
        out(shell_line(["dfs-core", "recovery", "files", "SHEET", *options]))
    elif states["recoverable"]:
        say("next: 'dfs-core status' shows how to get them back")
