"""`dfs-core alerts`: who is told of problems, and what was sent."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import json_option, local_options, with_local_node, with_node
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.run import OK, PART, Where, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.errors import InvalidInput
from dfs_core.util.format import format_wall

if TYPE_CHECKING:
    from dfs_core.client import Client

SHOWN = 10  # messages


@click.group()
def alerts() -> None:
    """Choose who is told when the cluster has a problem, and when it ended.

    There is one message when files get less safe, when a node stays away or is nearly full, when a synchronised folder
    waits for an answer, and when the weekly test of a restore fails; and one when this is over. One node sends it, or
    another one if that is away. Short interruptions send nothing.
    """


@alerts.command()
@click.argument("kind", type=click.Choice(["mail", "webhook", "ntfy"]))
@click.argument("address")
@json_option
@local_options
def add(kind: str, address: str, as_json: bool, where: Where) -> int:
    """Tell somebody: 'mail you@example.com', 'webhook URL' or 'ntfy TOPIC'. ADDRESS '-': read it from standard input.

    Mail goes through the mail server of this machine. Instead of an address, 'mail' also takes a command that sends the
    mail: it gets the text on its standard input and the title in DFS_ALERT. Mail is sent by this machine only, so add
    it on each full node that can send mail. The others are known to all nodes. Works on the machine of a full node.
    """
    given = sys.stdin.readline().strip() if address == "-" else address
    if not given:
        raise InvalidInput("standard input contains no address")

    async def talk(client: Client) -> int:
        made = await client.add_alert(kind, given)
        if as_json:
            out_json(made)
            return OK
        out(f"{made.id}: alerts go to {made.kind} {printable(made.shown)}")
        say(f"try it: dfs-core alerts test {made.id}")
        return OK

    return with_client(where, talk)


@alerts.command("list")
@json_option
@with_node
async def list_(client: Client, as_json: bool) -> None:
    """List who is told, without secrets, and the newest messages."""
    found, names = await client.alerts(), {peer.node: peer.name for peer in (await client.status()).peers}
    if as_json:
        out_json(found)
        return
    if not found.receivers:
        say("nobody is told of problems; see 'dfs-core alerts add --help'")
    else:
        rows = [
            (each.id, each.kind, printable(each.shown), names.get(each.node.hex(), "") if each.node else "all")
            for each in found.receivers
        ]
        out_table(("ID", "KIND", "ADDRESS", "SENT BY"), rows)
    for message in found.sent[-SHOWN:]:
        out(f"{format_wall(message.at_ms)}  {printable('; '.join(message.text.splitlines()))}")


@alerts.command()
@click.argument("receiver", metavar="ID")
@with_local_node
async def remove(client: Client, receiver: str) -> None:
    """Tell a receiver nothing more. Works on the machine of a full node."""
    await client.remove_alert(receiver)
    out(f"{printable(receiver)} is told nothing more")


@alerts.command()
@click.argument("receiver", metavar="[ID]", default="")
@json_option
@with_local_node
async def test(client: Client, receiver: str, as_json: bool) -> int:
    """Send a test message to one receiver, or to all. Exit code 1 if one was not reached."""
    tried = await client.try_alerts(receiver)
    if not tried:
        raise InvalidInput("nobody is told of problems yet; see 'dfs-core alerts add --help'")
    for each in tried:
        if as_json:
            out_json(each)
        else:
            result = f"not reached: {each.error}" if each.error else "sent"
            out(f"{each.id}  {each.kind} {printable(each.shown)}: {printable(result)}")
    return PART if any(each.error for each in tried) else OK
