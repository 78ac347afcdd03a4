"""`dfs-core held`: what this machine's vault still has although it was ordered to delete it."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import MOMENT, json_option, with_local_node, yes_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.terminal import confirm_with_yes, out
from dfs_core.client.history import wall_ms
from dfs_core.util.format import counted, format_duration, format_size

if TYPE_CHECKING:
    from dfs_core.client import Client, HeldFound


@click.command()
@click.option("--release", is_flag=True, help="Delete it now. It cannot be restored from this vault any more.")
@click.option(
    "--deleted-after", type=MOMENT, metavar="TIME", help="Only what the cluster ordered away after this time."
)
@click.option(
    "--arrived-after", type=MOMENT, metavar="TIME", help="Only what arrived after this time: the junk of an attack."
)
@yes_option
@json_option
@with_local_node
async def held(
    client: Client,
    release: bool,
    deleted_after: datetime | None,
    arrived_after: datetime | None,
    yes: bool,
    as_json: bool,
) -> int:
    """Show what this machine's vault still has although the cluster ordered it to delete it, or delete that now.

    A vault keeps such chunks for its setting 'hold' (30 days on new vaults), counted while it runs. Only a program on
    the vault's own machine can end this sooner. TIME is like '2026-12-01 18:00', by the vault's clock, or 2d (ago).
    """
    after = wall_ms(deleted_after), wall_ms(arrived_after)
    found = await client.held(*after)
    if release and found.chunks:
        described = [f"{_size(found)} will be deleted. No recovery sheet brings it back from this vault."]
        if not confirm_with_yes(described, yes=yes):
            return 1
        found = await client.held(*after, release=True)
    if as_json:
        out_json(found)
    elif release:
        out(f"deleted {_size(found)}")
    else:
        _show(found, chosen=any(after))
    return 0


def _size(found: HeldFound) -> str:
    return f"{counted(found.chunks, 'chunk')}, {format_size(found.bytes)}"


def _show(found: HeldFound, *, chosen: bool) -> None:
    hold = format_duration(found.hold_s) if found.hold_s else "no time"
    out(f"{_size(found)} held, each for {hold} after the cluster ordered it away")
    if found.days and not chosen:
        rows = [
            (f"{format_duration(day.ago_s)} ago" if day.ago_s else "today", f"{day.chunks:,}", format_size(day.bytes),
             format_duration(day.left_s))
            for day in found.days
        ]  # fmt: skip
        out_table(("ORDERED AWAY", "CHUNKS", "BYTES", "FREED WITHIN"), rows, right=frozenset((1, 2)))
