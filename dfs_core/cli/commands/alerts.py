"""`dfs-core alerts`: manage the receivers of alerts, mute problems, and list the alerts that were sent."""

from __future__ import annotations

from itertools import zip_longest
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import DURATION, json_option, local_options, with_local_node, with_node
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, with_client
from dfs_core.cli.terminal import input_lines, out, printable, say
from dfs_core.client.texts.mute_text import describe_mute
from dfs_core.errors import InvalidInput
from dfs_core.util.format import format_wall

if TYPE_CHECKING:
    from dfs_core.client import Client

ALERTS_SHOWN = 10  # number of recent alerts that `list` prints


@click.group()
def alerts() -> None:
    """Configure who gets an alert when the cluster has a problem.

    An alert is sent when a problem that 'dfs-core status' shows has lasted, usually for ten minutes. Another message
    follows when it is resolved, and each says what is still wrong. An error is repeated every week. Suggestions and
    short outages send none.

    If one full node cannot deliver an alert, the others try.
    """


@alerts.command()
@click.argument("kind", type=click.Choice(["mail", "webhook", "ntfy", "heartbeat"]))
@click.argument("address")
@json_option
@local_options
def add(kind: str, address: str, as_json: bool, where: NodeSelector) -> int:
    """Add a receiver of alerts.

    Use 'mail you@example.com', 'webhook URL', 'ntfy TOPIC' or 'heartbeat URL'. If ADDRESS is '-', it is read from
    standard input. Run this on the machine of a full node.

    A TOPIC that is not a URL is one of the public server ntfy.sh, and needs at least 16 random characters.

    A heartbeat is a request every 45 seconds while the cluster has a majority. A service such as healthchecks.io or
    Uptime Kuma tells you when they stop.

    Mail goes through this machine's mail server. Instead of an address, 'mail' also accepts a command that sends the
    mail: it gets the text on standard input and the subject in DFS_ALERT. A mail receiver applies to this machine only,
    so add it on every full node that can send mail. The other kinds apply to all nodes.
    """
    given = next(input_lines(), "").strip() if address == "-" else address
    if not given:
        raise InvalidInput("ADDRESS is '-', but standard input contains no address")

    async def run(client: Client) -> int:
        receiver = await client.add_alert(kind, given)
        if as_json:
            out_json(receiver)
            return OK
        what = "heartbeats go to" if kind == "heartbeat" else f"alerts go to {kind}"
        out(f"{receiver.id}: {what} {printable(receiver.shown)}")
        say(f"to send a test alert: dfs-core alerts test {receiver.id}")
        return OK

    return with_client(where, run)


@alerts.command("list")
@json_option
@with_node
async def list_(client: Client, as_json: bool) -> None:
    """List the alert receivers, the mutes and the latest alerts. Secrets are not shown."""
    found, names = await client.alerts(), {peer.node: peer.name for peer in (await client.status()).peers}
    if as_json:
        out_json(found)
        return
    if not found.receivers:
        say("no alert receiver is configured; see 'dfs-core alerts add --help'")
    else:
        rows = [
            (each.id, each.kind, printable(each.shown), names.get(each.node.hex(), "") if each.node else "all")
            for each in found.receivers
        ]
        out_table(("ID", "KIND", "ADDRESS", "SENT BY"), rows)
    for muted in found.muted:
        out(printable(describe_mute(muted)))
    for message, receivers in list(zip_longest(found.sent, found.delivered_to))[-ALERTS_SHOWN:]:
        to = f"to {', '.join(receivers)}: " if receivers else ""
        out(f"{format_wall(message.at_ms)}  {printable(to + '; '.join(message.text.splitlines()))}")


@alerts.command()
@click.argument("kind")
@click.option("--for", "duration", type=DURATION, default="7d", show_default=True, help="How long the mute lasts.")
@json_option
@with_node
async def mute(client: Client, kind: str, duration: float, as_json: bool) -> None:
    """Send no alerts about the current problems of KIND for a time.

    KIND is a kind of problem, such as 'unreachable'; with another word, the error names the current ones. Alerts return
    if the problem gets worse, or affects another machine. 'status' and the exit codes do not change. 'mass_deletion'
    and 'data_lost' cannot be muted.
    """
    muted = await client.mute_alerts(kind, duration)
    if as_json:
        out_json(muted)
    else:
        out(printable(describe_mute(muted)))


@alerts.command()
@click.argument("kind")
@with_node
async def unmute(client: Client, kind: str) -> None:
    """Send alerts about the problems of KIND again."""
    await client.unmute_alerts(kind)
    out(f"{printable(kind)} is no longer muted")


@alerts.command()
@click.argument("receiver", metavar="ID")
@with_local_node
async def remove(client: Client, receiver: str) -> None:
    """Remove a receiver of alerts. Run this on the machine of a full node."""
    await client.remove_alert(receiver)
    out(f"{printable(receiver)} no longer receives alerts")


@alerts.command()
@click.argument("receiver", metavar="[ID]", default="")
@json_option
@with_local_node
async def test(client: Client, receiver: str, as_json: bool) -> int:
    """Send a test alert to the receiver ID, or to all receivers.

    Each full node sends one. The exit code is 1 if no node reaches a receiver.
    """
    results = await client.try_alerts(receiver)
    if not results:
        raise InvalidInput("no alert receiver is configured; see 'dfs-core alerts add --help'")
    for each in results:
        if as_json:
            out_json(each)
        else:
            result = f"delivery failed: {each.error}" if each.error else "sent"
            out(f"{each.id}  {each.kind} {printable(each.shown)}: {printable(result)}")
            for node, error in each.nodes.items() if len(each.nodes) > 1 else ():
                out(printable(f"  from {node}: {error or 'sent'}"))
    return PARTIAL if any(each.error for each in results) else OK
