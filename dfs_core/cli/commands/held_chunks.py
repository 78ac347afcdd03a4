"""`dfs-core held`: show or release the deleted chunks that this machine's vault still keeps.

A vault is a node that stores only encrypted chunks. Its deletion hold keeps them for a time after the cluster has
deleted them, so that an attacker cannot destroy the backup.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import POINT_IN_TIME, json_option, with_local_node, yes_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.terminal import confirm_with_yes, out, say
from dfs_core.client.api.version_history import wall_ms
from dfs_core.client.texts.space_text import OUTDATED_SNAPSHOT
from dfs_core.util.format import counted, format_duration, format_size

if TYPE_CHECKING:
    from dfs_core.client import Client, HeldFound, NodeStatus


@click.command()
@click.option("--release", is_flag=True, help="Delete the chunks now. This vault can then no longer restore them.")
@click.option(
    "--deleted-after",
    type=POINT_IN_TIME,
    metavar="TIME",
    help="Select only the chunks that the cluster deleted after TIME.",
)
@click.option(
    "--arrived-after",
    type=POINT_IN_TIME,
    metavar="TIME",
    help="Select only the chunks that arrived after TIME, such as those that an attacker uploaded.",
)
@click.option(
    "--force",
    is_flag=True,
    help="With --yes: delete the chunks even if they may include this vault's last usable catalog snapshot.",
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
    force: bool = False,
) -> int:
    """Show the deleted chunks that this machine's vault still keeps under its deletion hold, or free them now.

    When the cluster deletes a chunk, a vault keeps it for the time in its setting 'hold' (30 days on new vaults). Only
    time during which the vault is running counts. The hold can only be released early on the vault's own machine. TIME
    is like '2026-12-01 18:00' (by the vault's clock), or 2d for two days ago.
    """
    after = wall_ms(deleted_after), wall_ms(arrived_after)
    found = await client.held(*after)
    if release and found.chunks:
        described = [f"{_amount(found)} will be deleted from this vault. Not even a recovery sheet can undo this."]
        if found.kept_chunks:
            described.append("Its restore point needs some of them, and is incomplete until the next one arrives.")
        status = await client.status()
        described += _last_snapshot_warning(status)
        if yes and not force and _risks_last_snapshot(status):
            for line in _last_snapshot_warning(status):
                say(line)
            say("nothing was deleted. If the full nodes are running and have all files, add --force")
            return 1
        if not confirm_with_yes(described, yes=yes, otherwise="nothing was deleted"):
            return 1
        found = await client.held(*after, release=True)
    if as_json:
        out_json(found)
    elif release:
        out(f"deleted {_amount(found)}")
        if found.chunks and (await client.status()).vaults.deleted:
            say(str(OUTDATED_SNAPSHOT))
    else:
        _show(found, chosen=any(after))
    return 0


def _risks_last_snapshot(status: NodeStatus) -> bool:
    """Return whether no leader reports to this vault, or the leader has found none of its snapshots complete here.

    A leader that names no snapshot has taken none yet.
    """
    cover = status.vaults
    return not cover.snapshot_on.get(status.node) and (cover.snapshot > 0 or not cover.vaults)


def _last_snapshot_warning(status: NodeStatus) -> list[str]:
    """Return a warning unless the leader has found a complete catalog snapshot on this vault, outside its hold."""
    complete = status.vaults.snapshot_on.get(status.node)
    if complete:
        return []
    fact = "No leader has confirmed that this vault has a" if complete is None else "This vault has no"
    return [
        f"{fact} complete catalog snapshot outside the hold. Its last usable snapshot may be among these chunks, and"
        " without a snapshot it can restore no file at all."
    ]


def _amount(found: HeldFound) -> str:
    return f"{counted(found.chunks, 'chunk')}, {format_size(found.bytes)}"


def _show(found: HeldFound, *, chosen: bool) -> None:
    hold = format_duration(found.hold_s) if found.hold_s else "0 s"
    out(f"{_amount(found)} held, each for {hold} after the cluster deleted it")
    if found.kept_chunks:
        out(f"the restore point needs {found.kept_chunks:,} of them, whose hold begins only when it is superseded")
    if found.days and not chosen:
        rows = [
            (f"{format_duration(day.ago_s)} ago" if day.ago_s else "today", f"{day.chunks:,}", format_size(day.bytes),
             format_duration(day.left_s))
            for day in found.days
        ]  # fmt: skip
        out_table(("DELETED", "CHUNKS", "BYTES", "FREED WITHIN"), rows, right=frozenset((1, 2)))
