"""`dfs-core peers`: list the nodes and operators, or control one node's connection to another."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import (
    DURATION,
    KEY,
    NODE,
    find_node,
    json_option,
    label_of,
    node_options,
)
from dfs_core.cli.output import names_of, out_json, out_table
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import line_width, printable
from dfs_core.limits import BAN_S_DEFAULT
from dfs_core.natural_order import natural_key
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.too_old import too_old
from dfs_core.util.format import folder_list, format_duration, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client import (
        Client,
        OperatorStatus,
        PeerStatus,
    )


_PEER_TITLES = ("NODE", "ID", "ROLE", "STATE", "SEEN", "ADDRESS", "CHUNKS", "BYTES", "FREE", "RTT")
_RIGHT_ALIGNED = frozenset(map(_PEER_TITLES.index, ("CHUNKS", "BYTES", "FREE", "RTT")))
# The columns to drop on a narrow terminal, in this order.
_DROPPABLE_COLUMNS = tuple(map(_PEER_TITLES.index, ("ID", "RTT", "CHUNKS", "BYTES", "FREE", "SEEN")))


@click.command()
@click.argument("action", type=click.Choice(["disconnect", "ban", "allow", "grant"]), required=False)
@click.argument("node", type=NODE, required=False)
@click.option("--for", "for_s", type=DURATION, help="Duration of a ban. Default: 10m; at most 24h.")
@click.option(
    "--folder", "folders", type=KEY, metavar="FOLDER", multiple=True, help="The folder for 'grant'. Can be repeated."
)
@click.option("--operators", "only_operators", is_flag=True, help="List the operators only.")
@json_option
@node_options
def peers(
    action: str | None,
    node: str | None,
    for_s: float | None,
    folders: tuple[str, ...],
    only_operators: bool,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """List the cluster's nodes as one node sees them, or control that node's connection to NODE.

    NODE is a name or an id prefix. Below the nodes, the operators are listed with their permissions, who invited them,
    and when they were last seen. With --json, operators are only listed if --operators is given.

    'disconnect NODE' closes the connection; both nodes reconnect immediately. 'ban NODE' makes the queried node reject
    NODE and stop connecting to it, until the ban expires, 'allow NODE' is run, or the queried node restarts. During the
    ban, the two nodes see each other as down. If most nodes cannot reach a node for a long time, its copies are rebuilt
    on other nodes. A ban is refused if it would cut the queried node off from a majority of the voters.

    'grant OPERATOR --folder FOLDER' adds a folder for an operator that is limited to folders. To take one away, remove
    the operator, delete the operator directory on its machine, and invite it again.

    Columns that do not fit the terminal (80 columns in a pipe) are omitted; --json shows everything.
    """
    if action is not None and node is None:
        raise click.UsageError(f"'peers {action}' needs a node; 'dfs-core peers' lists them")
    if for_s is not None and action != "ban":
        raise click.UsageError("--for can only be used with 'peers ban NODE'")
    if bool(folders) != (action == "grant"):
        raise click.UsageError("'grant' and --folder belong together: 'peers grant OPERATOR --folder FOLDER'")

    async def show(client: Client) -> int:
        if folders and node is not None:
            await client.add_operator_folders(node, folders)
        if only_operators or folders:
            await _show_operators(client, as_json=as_json)
            return 0
        nodes = sorted(await client.peers(), key=lambda peer: natural_key(label_of(peer)))
        if action is not None and node is not None:
            node_id = find_node(nodes, node, "dfs-core peers", await client.operators()).node
            await _control_connection(client, action, node_id, BAN_S_DEFAULT if for_s is None else for_s)
            nodes = [peer for peer in await client.peers() if peer.node == node_id]
        if as_json:
            out_json(*nodes)
        else:
            _show_peers(nodes)
            if action is None:
                await _show_operators(client, as_json=False)
        return 0

    return with_client(where, show)


def _show_peers(nodes: Sequence[PeerStatus]) -> None:
    names = {peer.node: label_of(peer) for peer in nodes}
    troubled_first = sorted(nodes, key=_is_well)
    out_table(
        _PEER_TITLES,
        [_row(peer) for peer in troubled_first],
        right=_RIGHT_ALIGNED,
        width=line_width(),
        spare=_DROPPABLE_COLUMNS,
        notes=[_notes(peer, names) for peer in troubled_first],
    )


def _is_well(peer: PeerStatus) -> bool:
    has_bad_disk = peer.storage == "failed" or any(disk.is_lost for disk in peer.disks)
    is_working = peer.liveness in ("self", "up") and peer.member_state == "joined"
    return peer.member_state == "removed" or (is_working and not has_bad_disk and not peer.full)


async def _show_operators(client: Client, *, as_json: bool) -> None:
    operators = await client.operators()
    if as_json:
        out_json(*operators)
        return
    if not operators:
        return
    node_name = await names_of(client)
    operator_names = {operator.node: operator.name for operator in operators}
    rows = []
    for operator in operators:
        inviter = "?"
        if operator.invited_by:
            inviter = operator_names.get(operator.invited_by) or node_name(operator.invited_by)
        rows.append((operator.name, short_id(operator.node), operator.can, inviter, _last_seen(operator.seen_s)))
    notes = [_operator_notes(operator) for operator in operators]
    out_table(("OPERATOR", "ID", "CAN", "INVITED BY", "SEEN"), rows, notes=notes)


def _operator_notes(operator: OperatorStatus) -> list[str]:
    notes = [f"only in {folder_list(operator.folders)}"] if operator.folders else []
    return [*notes, str(too_old(operator.name))] if operator.too_old else notes


def _last_seen(seen_s: float) -> str:
    return "never" if seen_s < 0 else f"{format_duration(seen_s)} ago"


async def _control_connection(client: Client, action: str, node: str, for_s: float) -> None:
    if action == "disconnect":
        await client.disconnect_peer(node)
    elif action == "ban":
        await client.ban_peer(node, for_s)
    else:
        await client.allow_peer(node)


def _row(peer: PeerStatus) -> tuple[str, ...]:
    return (
        label_of(peer),
        short_id(peer.node),
        _role(peer),
        _state(peer),
        "here" if peer.liveness == "self" else _last_seen(peer.seen_s),
        peer.addresses[0] if peer.addresses else "?",
        f"{peer.chunks:,}" if peer.chunks >= 0 else "?",
        format_size(peer.bytes),
        format_size(peer.free),
        f"{peer.rtt_ms:.1f} ms" if peer.rtt_ms >= 0 else "",
    )


def _role(peer: PeerStatus) -> str:
    if peer.leader:
        return "leader"
    if peer.role == "vault" and not peer.capacity:
        return "witness"  # it stores no chunks, and only votes
    return peer.role


def _state(peer: PeerStatus) -> str:
    state = "locked" if peer.locked else "too old" if peer.too_old else peer.liveness
    if peer.member_state != "joined":
        state += f", {peer.member_state}"
    if peer.storage == "failed":
        state += ", failed"
    return state


def _notes(peer: PeerStatus, names: Mapping[str, str]) -> list[str]:
    """Return the notes to print below a node's row in `peers`.

    They mention its storage, a ban, a connection error, its relay, and the nodes that cannot reach it.
    """
    notes = []
    if peer.storage_reason:
        notes.append(f"storage {peer.storage}: {printable(peer.storage_reason)}")
    if peer.banned_s:
        notes.append(f"banned, ends in {format_duration(peer.banned_s)}")
    error = peer.locked.text if peer.locked else peer.error
    if error:
        notes.append(error)
    if peer.via:
        notes.append(f"reached through {names.get(peer.via, short_id(peer.via))}")
    cut_off = some_names(names.get(node, short_id(node)) for node in peer.unheard_by)
    if cut_off:
        notes.append(f"not reachable from {cut_off}")
    return notes
