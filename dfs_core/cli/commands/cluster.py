"""Commands that show and change the cluster's members.

They are `status`, `peers`, `layout`, `drain`, `invite`, `remove` and `rename`.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import click
import msgspec

from dfs_core.cli.command_hints import retyped, with_commands
from dfs_core.cli.commands.maintenance import format_repair
from dfs_core.cli.key_lookup import file_entry, is_folder
from dfs_core.cli.options import (
    ABSENCE,
    CAPACITY,
    DURATION,
    NODE,
    NamedNode,
    WholeNumber,
    find_node,
    json_option,
    label_of,
    node_options,
    nodes_named,
    only_one,
    with_node,
    yes_option,
)
from dfs_core.cli.output import health_lines, names_of, out_fields, out_json, out_table, problem_lines
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, with_client
from dfs_core.cli.terminal import StatusLine, confirmed, line_width, out, printable, say
from dfs_core.client.connections.connection import repeated_requests
from dfs_core.client.texts.change_preview_text import (
    changed_shares,
    drain_needs,
    drain_targets,
    effects_of,
    effects_of_groups,
)
from dfs_core.client.texts.key_replacement import limits_of
from dfs_core.client.texts.problem_list import dismissal_hint, problems_of
from dfs_core.client.texts.shared_address_text import holder_text
from dfs_core.client.texts.space_text import data_size_text
from dfs_core.client.texts.unfinished_move_text import describe_move
from dfs_core.encoding.space_messages import Room
from dfs_core.errors import DfsError, InvalidInput, Refused
from dfs_core.limits import BAN_S_DEFAULT
from dfs_core.model.audit.health_finding import findings_of
from dfs_core.model.audit.replacement_advice import add_instead_of
from dfs_core.natural_order import natural_key
from dfs_core.paths import meant_node
from dfs_core.problems.advice import ADD_OR_FEWER, ADD_OR_FEWER_IN, with_advice, with_labels
from dfs_core.problems.follow_up_kinds import AFTER_THEFT
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import SUGGESTION
from dfs_core.util.format import counted, format_duration, format_size, short_id
from dfs_core.util.sudo import with_sudo

if TYPE_CHECKING:
    from dfs_core.client import (
        Client,
        LayoutFound,
        LayoutNode,
        LayoutPreviewed,
        MemberChange,
        NodeStatus,
        PeerStatus,
    )


_PEER_TITLES = ("NODE", "ID", "ROLE", "STATE", "SEEN", "ADDRESS", "CHUNKS", "BYTES", "FREE", "RTT")
_RIGHT_ALIGNED = frozenset(map(_PEER_TITLES.index, ("CHUNKS", "BYTES", "FREE", "RTT")))
# The columns to drop on a narrow terminal, in this order.
_DROPPABLE_COLUMNS = tuple(map(_PEER_TITLES.index, ("ID", "RTT", "CHUNKS", "BYTES", "FREE", "SEEN")))


@click.command()
@json_option
@with_node
async def status(client: Client, as_json: bool) -> None:
    """Show the state of a node, and of the cluster as this node sees it. Your mounts are listed too."""
    from dfs_core.doctor.mount_report import describe, mount_statuses

    with repeated_requests(0):  # a lost node is the news that the user wants, and at once
        node_status = await client.status()
    mounts = await asyncio.to_thread(mount_statuses)
    if as_json:
        out_json(node_status, mounts=msgspec.to_builtins(mounts))
    else:
        _show_status(node_status, [*map(describe, mounts)])


def _show_status(node_status: NodeStatus, mounts: Sequence[str]) -> None:
    problems = problems_of(node_status)
    fields = [
        *health_lines(node_status.health, findings_of(node_status)),
        *problem_lines(problem for problem in problems if problem.severity != SUGGESTION),
        *_repair_fields(node_status),
    ]
    if node_status.vaults.vaults:
        fields.append(("vault backup", node_status.vaults.text))
    fields += _cluster_fields(node_status)
    fields += _storage_fields(node_status)
    fields += [("mount", line) for line in mounts]
    fields += [("move", describe_move(move)) for move in node_status.unfinished_moves if move.running]
    fields += problem_lines(problem for problem in problems if problem.severity == SUGGESTION)
    if hint := dismissal_hint(node_status, problems):
        fields.append(("", hint))
    out_fields(fields)


def _cluster_fields(node_status: NodeStatus) -> list[tuple[str, str]]:
    """Return the rows that identify the node and its cluster."""
    nodes = counted(len(node_status.peers), "node")
    copies = counted(node_status.wanted_copies or node_status.copies, "copy")
    fields = [
        ("node", f"{_node_label(node_status)}, {node_status.role}, {node_status.state}"),
        ("listening", f"{node_status.listen}, for {format_duration(node_status.up_s)}"),
        ("cluster", f"{node_status.cluster}, {nodes}, target of {copies}"),
        *_log_fields(node_status),
    ]
    if node_status.shared_address.address:
        fields.append(("shared address", holder_text(node_status.shared_address, node_status.peers)))
    return fields


def _storage_fields(node_status: NodeStatus) -> list[tuple[str, str]]:
    """Return the rows about the node's disk space."""
    chunks = counted(node_status.chunks, "chunk")
    fields = [("here", f"{chunks}, {format_size(node_status.bytes)} of {format_size(node_status.capacity)} offered")]
    if node_status.held.chunks:
        fields.append(("held", _held_text(node_status)))
    fields.append(("free space", _free_space_text(node_status)))
    if node_status.reservations:
        fields.append(("reserved", _reservations_text(node_status)))
    fields.append(("data directory", node_status.data_dir))
    return fields


def _free_space_text(node_status: NodeStatus) -> str:
    here = f"{format_size(node_status.free)} left"
    room = node_status.room
    if room.free_bytes < 0:  # older nodes do not report the cluster's free space
        return here
    free = f"{format_size(room.free_bytes)} of files, with {_possible_copies_text(node_status)}"
    return f"{here} on this node; the cluster has space for {free}{beyond_vaults_text(room)}"


def _possible_copies_text(node_status: NodeStatus) -> str:
    """Return how many copies a new file can get, which is at most one for each node that accepts chunks."""
    accepting_nodes = [
        peer for peer in node_status.peers if peer.member_state == "joined" and peer.capacity > 0 and peer.free >= 0
    ]
    possible = len(accepting_nodes)
    for target in (node_status.copies, node_status.wanted_copies):
        if possible < target:
            return f"{possible} of {counted(target, 'copy')}"
    return "all copies"


def beyond_vaults_text(room: Room) -> str:
    """Return the suffix for an amount of free space that the vaults limit, or "" if they do not."""
    if not room.beyond_vaults_bytes:
        return ""
    return f"; the vaults limit this, and {format_size(room.beyond_vaults_bytes)} more fit without a copy on a vault"


def _reservations_text(node_status: NodeStatus) -> str:
    names = {peer.node: peer.name for peer in node_status.peers}
    texts = []
    for reservation in node_status.reservations:
        node = names.get(reservation.node, reservation.node)
        texts.append(f"{format_size(reservation.bytes)} for the upload of {printable(reservation.key)} on {node}")
    return ", ".join(texts)


def _held_text(node_status: NodeStatus) -> str:
    size = format_size(node_status.held.bytes)
    hold = format_duration(node_status.held.hold_s)
    return f"{size} of deleted chunks under the deletion hold; each is freed after {hold}"


def _node_label(node_status: NodeStatus) -> str:
    short = short_id(node_status.node)
    return short if node_status.name in ("", short) else f"{node_status.name} ({short})"


def _log_fields(node_status: NodeStatus) -> list[tuple[str, str]]:
    if node_status.role != "full":  # a vault would show zeros, as if there were no leader and no files
        return [("log", "known to full nodes only: run 'status' on a full node to see the files and the leader")]
    voters_up = [peer for peer in node_status.peers if peer.voter and peer.liveness in ("self", "up")]
    voters = f"{len(voters_up)} of {counted(len(node_status.voters), 'voter')} up"
    fields = [
        ("log", f"leader {_leader_text(node_status)}; {voters}; applied {node_status.applied_index:,}"),
        ("stored", f"{counted(node_status.keys, 'key')}, {format_size(node_status.logical_bytes)}"),
    ]
    if sizes := data_size_text(node_status.data):
        fields.append(("all versions", sizes))
    return fields


def _leader_text(node_status: NodeStatus) -> str:
    if not node_status.leader:
        return "none known"
    names = {peer.node: peer.name for peer in node_status.peers}
    name = names.get(node_status.leader) or short_id(node_status.leader)
    return f"{name}, term {node_status.term}"


def _repair_fields(node_status: NodeStatus) -> list[tuple[str, str]]:
    fields = []
    if node_status.under_chunks:
        chunks = counted(node_status.under_chunks, "chunk")
        fields.append(("under-replicated", f"{chunks}, {format_size(node_status.under_bytes)}"))
    if repair := format_repair(node_status.repair):
        fields.append(("repair", repair))
    return fields


@click.command()
@click.argument("action", type=click.Choice(["disconnect", "ban", "allow"]), required=False)
@click.argument("node", type=NODE, required=False)
@click.option("--for", "for_s", type=DURATION, help="Duration of a ban. Default: 10m; at most 24h.")
@click.option("--operators", "only_operators", is_flag=True, help="List the operators only.")
@json_option
@node_options
def peers(
    action: str | None, node: str | None, for_s: float | None, only_operators: bool, as_json: bool, where: NodeSelector
) -> int:
    """List the cluster's nodes as one node sees them, or control that node's connection to NODE.

    NODE is a name or an id prefix. Below the nodes, the operators are listed with their permissions, who invited them,
    and when they were last seen. With --json, operators are only listed if --operators is given.

    'disconnect NODE' closes the connection; both nodes reconnect immediately. 'ban NODE' makes the queried node reject
    NODE and stop connecting to it, until the ban expires, 'allow NODE' is run, or the queried node restarts. During the
    ban, the two nodes see each other as down. If most nodes cannot reach a node for a long time, its copies are rebuilt
    on other nodes. A ban is refused if it would cut the queried node off from a majority of the voters.

    Columns that do not fit the terminal (80 columns in a pipe) are omitted; --json shows everything.
    """
    if action is not None and node is None:
        raise click.UsageError(f"'peers {action}' needs a node; 'dfs-core peers' lists them")
    if for_s is not None and action != "ban":
        raise click.UsageError("--for can only be used with 'peers ban NODE'")

    async def show(client: Client) -> int:
        if only_operators:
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
    out_table(("OPERATOR", "ID", "CAN", "INVITED BY", "SEEN"), rows)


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
    state = "locked" if peer.locked else peer.liveness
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


POLL_S = 1.0  # interval between progress updates of `drain`
STUCK_S = 20.0  # after this long without progress, `drain` points to `health`
REPORT_DELAY_S = 2.5  # within this time, every reachable node has sent a fresh report of its chunks
_SAMPLES_MAX = 30  # the rate covers this many of the latest updates

_LAYOUT_TITLES = ("NODE", "ROLE", "STATE", "ZONE", "CAPACITY", "HOLDS", "SHOULD HOLD", "CHUNKS")

_NUMERIC_COLUMNS = frozenset((4, 5, 6, 7))

# Nodes do not all fill up at the same time, which leaves some space unusable. `layout` mentions that space only if it
# exceeds this fraction of the total.
UNUSABLE_FRACTION_MIN = 0.05


@click.group(invoke_without_command=True)
@json_option
@node_options
@click.pass_context
def layout(ctx: click.Context, as_json: bool, where: NodeSelector) -> None:
    """Show how much each node stores, or change a node's zone or capacity."""
    if ctx.invoked_subcommand is None:
        ctx.exit(_show(as_json, where))
    # Options before the subcommand apply to it: it must not act on another node than the one that was named.
    given = {name: value for name, value in {**vars(where), "as_json": as_json}.items() if value}
    ctx.default_map = {ctx.invoked_subcommand: given}


@layout.command()
@json_option
@node_options
def show(as_json: bool, where: NodeSelector) -> int:
    """Show the zone, capacity and state of each node, and the usable capacity of the cluster."""
    return _show(as_json, where)


def _show(as_json: bool, where: NodeSelector) -> int:
    async def run(client: Client) -> int:
        cluster_layout = await client.layout()
        if as_json:
            out_json(cluster_layout)
            return 0
        out_table(_LAYOUT_TITLES, [_node_row(node) for node in cluster_layout.nodes], right=_NUMERIC_COLUMNS)
        out("")
        out_fields(
            [
                ("copies", with_sudo(f"{cluster_layout.copies} by default; 'dfs-core copies' lists the exceptions")),
                ("stored", _stored_text(cluster_layout)),
                *_free_space_fields(cluster_layout),
                ("revision", f"{cluster_layout.revision:,}"),
            ]
        )
        return 0

    return with_client(where, run)


def _stored_text(cluster_layout: LayoutFound) -> str:
    stored = format_size(cluster_layout.stored_bytes)
    usable = format_size(cluster_layout.usable_bytes)
    if cluster_layout.stored_bytes > cluster_layout.usable_bytes:
        return f"{stored}, but only about {usable} fit with {counted(cluster_layout.copies, 'copy')} of everything"
    return f"{stored} of {usable} usable"


def _free_space_fields(cluster_layout: LayoutFound) -> list[tuple[str, str]]:
    """Return the output rows that show the cluster's free space.

    If some nodes will fill up early and leave much space unusable on the others, a second row names them.
    """
    space = cluster_layout.room
    if space.free_bytes < 0:  # older nodes do not report the cluster's free space
        return []
    fields = [("free", f"{format_size(space.free_bytes)} of files{beyond_vaults_text(space)}")]
    if space.full and space.left_bytes > UNUSABLE_FRACTION_MIN * space.offered_bytes:
        names = some_names(label_of(node) for node in cluster_layout.nodes if node.node in space.full)
        fields.append(
            ("limit", f"{names} will fill up first, leaving {format_size(space.left_bytes)} unusable on other nodes")
        )
    return fields


def _state_of(node: LayoutNode) -> str:
    state = node.state if node.up else f"{node.state}, not running"
    return f"{state}, may be offline for {format_duration(node.away_s)}" if node.away_s else state


def _node_row(node: LayoutNode) -> tuple[str, ...]:
    return (
        label_of(node),
        f"{node.role}, witness" if node.witness else node.role,
        _state_of(node),
        node.zone,
        format_size(node.capacity),
        format_size(node.bytes) if node.bytes >= 0 else "?",
        format_size(node.placed_bytes),
        f"{node.chunks:,}" if node.chunks >= 0 else "?",
    )


@layout.command("set")
@click.argument("node", type=NODE)
@click.option("--zone", help="The node's zone, a group of nodes that can fail together; '' for its machine.")
@click.option("--capacity", type=CAPACITY, help="Disk space that the node offers, like 500G.")
@click.option(
    "--away",
    metavar="DURATION",
    type=ABSENCE,
    help="Mark the node as intermittent: it may be offline for this long, like 3d. 'no' undoes this.",
)
@click.option(
    "--witness/--no-witness",
    default=None,
    help="Let this vault vote in leader elections if there are only two full nodes.",
)
@yes_option
@json_option
@node_options
def set_node(
    node: str,
    zone: str | None,
    capacity: int | None,
    away: float | None,
    witness: bool | None,
    yes: bool,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Change the layout settings of NODE (a name or an id prefix), after a preview of the data that will move.

    A node with --away is intermittent, like a laptop. It does not vote. The other nodes hold the target number of
    copies without it, and it holds its share of the chunks as extra copies.

    With --json, the preview is printed and nothing is changed unless --yes is given.
    """
    if zone is None and capacity is None and away is None and witness is None:
        raise click.UsageError("nothing to change: give --zone, --capacity, --away or --witness")

    async def change(client: Client) -> int:
        cluster_layout = await with_wait_notice(client, client.layout())
        chosen = find_node(cluster_layout.nodes, node, "dfs-core layout", await client.operators())
        edit = member_change(chosen.node, zone, capacity, away_s=away, witness=witness)
        is_applied = await confirm_change(client, [edit], yes=yes, as_json=as_json)
        if is_applied and not as_json:
            out(f"updated {label_of(chosen)}; the cluster moves chunks in the background")
        return 0

    return with_client(where, change)


@layout.command()
@yes_option
@json_option
@with_node
async def groups(client: Client, yes: bool, as_json: bool) -> None:
    """Switch to placement groups, after a preview of the data that will move.

    With placement groups, the leader checks and repairs a large cluster much faster. Clusters that were created with
    0.13.0 or later turn them on by themselves. Older ones should switch when they have twelve nodes.

    All nodes must run 0.13.0 or later. The switch cannot be undone, and rules out a downgrade. Chunks move in the
    background, and a copy is deleted only after its replacement has been made.

    With --json, the preview is printed and nothing is changed unless --yes is given.
    """
    if not as_json:
        cluster_layout = await with_wait_notice(client, client.layout())
        if cluster_layout.placement_groups:
            out("this cluster uses placement groups already")
            return
    is_applied = await confirm_change(client, [], yes=yes, as_json=as_json, placement_groups=True)
    if is_applied and not as_json:
        out(with_sudo("switched to placement groups; 'dfs-core health' shows the progress of the move"))


@click.command()
@click.argument("node", type=NODE)
@click.option("--undo", is_flag=True, help="Cancel draining; the node stores chunks again.")
@click.option("--no-wait", is_flag=True, help="Do not wait until all chunks are moved.")
@yes_option
@with_node
async def drain(client: Client, node: str, undo: bool, no_wait: bool, yes: bool) -> int:
    """Move all chunks off NODE (a name or an id prefix), and report when it can be removed.

    The node keeps its copies until other nodes have them, so nothing is lost if it stops early. Draining continues if
    you interrupt this command: run it again to watch the progress, or with --undo to cancel draining.

    If files have no intact copy that could be moved, they are named, and the exit code is 1.
    """
    cluster_layout = await with_wait_notice(client, client.layout())
    chosen = find_node(cluster_layout.nodes, node, "dfs-core layout", await client.operators())
    target_state = "joined" if undo else "draining"
    if chosen.state != target_state:
        change = member_change(chosen.node, state=target_state)
        if not await confirm_change(client, [change], yes=yes, as_json=False):
            return OK
    if undo:
        out(f"{label_of(chosen)} stores chunks again")
        return OK
    if no_wait:
        if problem := _why_not_removable(await client.layout()):
            say(problem)
        out(with_sudo(f"{label_of(chosen)} is draining; 'dfs-core layout' shows the progress"))
        return OK
    unmoved_files = await _watch_drain(client, chosen.node)
    if unmoved_files:
        labels = {short_id(member.node): label_of(member) for member in cluster_layout.nodes}
        say(with_labels(unmoved_files, labels.get))
        return PARTIAL
    is_queried_node = chosen.node == (await client.status()).node
    elsewhere = " on another full node" if is_queried_node else ""
    remove_command = with_sudo(f"'dfs-core remove {short_id(chosen.node)}'")
    out(f"{label_of(chosen)} is empty and can be removed: {remove_command}{elsewhere}")
    return OK


async def _watch_drain(client: Client, node: str) -> str:
    """Print the progress of a drain until the node holds no referenced chunks.

    Returns a text that names the files which could not be moved, or "" if there are none. Raises InvalidInput if
    another command cancels the drain or removes the node.
    """
    from dfs_core.client.texts.drain_result import describe_unmoved_files

    progress = DrainRate()
    status_line = StatusLine()
    empty_since: float | None = None
    while True:
        cluster_layout = await client.layout()
        draining = next((member for member in cluster_layout.nodes if member.node == node), None)
        if draining is None or draining.state != "draining":
            raise InvalidInput("draining was cancelled by another command")
        chunks_left = draining.held_chunks if draining.held_chunks >= 0 else draining.chunks  # negative if unknown
        now = time.monotonic()
        if chunks_left != 0:
            empty_since = None
            problem = _why_not_removable(cluster_layout)
            line = progress.line(chunks_left, now)
            status_line.show(f"{line}; {problem}" if problem else line + progress.stuck)
        elif empty_since is None:
            empty_since = now
        elif now - empty_since >= REPORT_DELAY_S:
            unmoved_files = await with_wait_notice(client, describe_unmoved_files(client, node))
            if unmoved_files is not None:
                return unmoved_files
            status_line.show("no chunks left; waiting for the other nodes to confirm their copies")
        await asyncio.sleep(POLL_S)
        status_line.remove()


def _why_not_removable(cluster_layout: LayoutFound) -> str:
    """Return a warning if too few nodes remain to take over a draining node's copies.

    Returns "" if there are enough.
    """
    targets = drain_targets(cluster_layout)
    copies = drain_needs(cluster_layout)
    if targets >= copies:
        return ""
    other_nodes = counted(targets, "other node")
    reason = f"the chunks cannot be moved: the target is {copies} copies, but only {other_nodes} can store chunks"
    members = cluster_layout.nodes
    # Do not advise fewer copies if none would be left, or if a node is only out and may return.
    if not targets or any(member.state == "out" for member in members):
        leaving = [member for member in members if member.state in ("draining", "out") and member.capacity]
        return with_advice(reason, add_instead_of((member.role, member.capacity) for member in leaving))
    if cluster_layout.copies > targets:
        return with_advice(reason, ADD_OR_FEWER(copies=targets))
    return with_advice(reason, ADD_OR_FEWER_IN(copies=targets))  # only some folders have too high a target


class _Sample(NamedTuple):
    at: float
    left: int


class DrainRate:
    """Estimates the speed of a drain from periodic samples of the number of chunks left."""

    def __init__(self) -> None:
        self._samples: deque[_Sample] = deque(maxlen=_SAMPLES_MAX)

    def line(self, left: int, now: float) -> str:
        """Record that `left` chunks remain at time `now`, and return a progress line with rate and remaining time.

        A negative `left` means that the chunks are still being counted.
        """
        if left < 0:
            return "still counting the chunks that are left"
        self._samples.append(_Sample(now, left))
        first = self._samples[0]
        rate = (first.left - left) / (now - first.at) if now > first.at else 0.0
        text = f"{counted(left, 'chunk')} left"
        if rate > 0:
            text += f", {rate:.1f} per second, about {format_duration(left / rate)} left"
        return text

    @property
    def stuck(self) -> str:
        """A hint to append to the progress line if no chunk has moved for `STUCK_S` seconds, otherwise ""."""
        if not self._samples:
            return ""
        first, last = self._samples[0], self._samples[-1]
        if last.at - first.at < STUCK_S or last.left < first.left:
            return ""
        return "; no chunk has moved for a while: 'dfs-core health' shows why"


async def confirm_change(
    client: Client, changes: Sequence[MemberChange], *, yes: bool, as_json: bool, placement_groups: bool = False
) -> bool:
    """Preview a layout change, ask the user to confirm it, and apply it. Return whether it was applied.

    Raises InvalidInput if the cluster refuses the change.
    """
    preview = await with_wait_notice(client, client.preview_layout(changes, placement_groups=placement_groups))
    if as_json:
        out_json(preview)
    elif placement_groups:
        out_fields([(name, with_sudo(text)) for name, text, _ in effects_of_groups(preview, await names_of(client))])
    else:
        show_preview(preview, await names_of(client), is_drain=any(change.state == "draining" for change in changes))
    if preview.refused:
        raise InvalidInput(preview.refused)
    if as_json and not yes:
        return False
    if not yes:
        await with_wait_notice(client, client.check_layout(changes))
        if not confirmed("Change the layout?"):
            out("not confirmed: nothing was changed")
            return False
    await with_wait_notice(client, client.change_layout(changes, preview.revision, placement_groups=placement_groups))
    return True


def show_preview(preview: LayoutPreviewed, named: Callable[[str], str], *, is_drain: bool = False) -> None:
    """Print the effects of a layout change. `named` maps a node id to the node's name."""
    effects = effects_of(preview, len(preview.lost_files), is_drain=is_drain)
    out_fields((name, text) for name, text, _ in (*effects, *changed_shares(preview, named)))


START_S = 15.0  # how long `invite` waits for a starting node, as in 'dfs-core node & dfs-core invite'
_REJECTED = "all nodes now reject it"


@click.command()
@click.option(
    "--role",
    type=click.Choice(["full", "vault", "witness", "operator"]),
    default="full",
    show_default=True,
    help=(
        "full: stores and serves files. vault: holds only encrypted chunks, for an untrusted machine. witness: "
        "only votes, for clusters of two nodes. operator: a person who uses the cluster from another machine."
    ),
)
@click.option(
    "--can",
    type=click.Choice(["read", "store", "manage"]),
    help=(
        "Permissions of an operator: read; store (add versions, but delete nothing permanently); or manage "
        "(everything, the default)."
    ),
)
@click.option("--expires", type=DURATION, default="1h", show_default=True, help="How long the invitation is valid.")
@click.option(
    "--count",
    type=WholeNumber(1, 100),
    default=1,
    show_default=True,
    help=("Number of invitations, each for one new node."),
)
@click.option("--no-address", is_flag=True, help=("Omit this node's addresses; the new node finds it by mDNS."))
@json_option
@node_options
def invite(
    role: str, can: str | None, expires: float, count: int, no_address: bool, as_json: bool, where: NodeSelector
) -> int:
    """Print a single-use invitation that lets a new node join the cluster (--count prints several).

    Keep the invitation secret until it is used. On the new machine, run 'dfs-core join INVITATION'. To hide it from
    other users of that machine, run 'dfs-core join -' and pass it on standard input. If the inviting node is still
    starting, this command waits for it.
    """
    from dfs_core.client.texts.invitation_text import join_command, who_can_join  # only this command needs it

    if can and role != "operator":
        raise click.UsageError("--can only applies to operators: add --role operator")

    async def run(client: Client) -> int:
        for number in range(count):
            invited = await client.invite(role, expires, not no_address, can or "")
            if number == 0:  # not before the first invitation, because the node may refuse to invite
                if not no_address:
                    say(who_can_join(await client.status()))
                for warning in invited.warnings:
                    say(f"warning: {warning}")
            if as_json:
                out_json(invited)
            else:
                out(invited.line)
        if not as_json:
            valid = "valid" if count == 1 else "each valid"
            who = f"operator with the permission '{can or 'manage'}'" if role == "operator" else f"{role} node"
            data_dir = None
            if role != "operator" and not where.is_remote and not where.control:
                data_dir = meant_node(where.data_dir).folder
            join = join_command(role, data_dir, "INVITATION")
            say(f"{valid} for one {who}, for {format_duration(expires)}: on the new machine, run '{join}'")
        return 0

    return with_client(where, run, wait_s=START_S)


def member_change(
    node: str,
    zone: str | None = None,
    capacity: int | None = None,
    state: str | None = None,
    away_s: float | None = None,
    witness: bool | None = None,
) -> MemberChange:
    from dfs_core.client import MemberChange  # `layout` starts faster without it

    return MemberChange(node, zone, capacity, state, away_s, witness)


@click.command()
@click.argument("node", type=NODE)
@click.option("--force", is_flag=True, help="Remove the node even if files are then left with one copy or none.")
@click.option("--stolen", is_flag=True, help="Somebody else may have the machine: show the next steps as problems.")
@yes_option
@node_options
def remove(node: str, force: bool, stolen: bool, yes: bool, where: NodeSelector) -> int:
    """Remove NODE (a name or an id prefix) from the cluster permanently.

    Shows which data will move and which files would lose their last reachable copy, and then asks for confirmation.
    NODE may also be an operator. If the name is unknown, the error lists the operators.

    With --stolen, all earlier invitations end, and 'dfs-core health' leads through the steps that must follow, until
    they are done or you run 'dfs-core dismiss theft'. NODE may then also be a machine that is already removed.
    """
    from dfs_core.model.members.member import require_permission
    from dfs_core.model.members.node_names import clean_name, sharing_name

    as_key = {"remove a key": retyped(node, command="rm", drop=["--force", "--stolen", "--yes"])}
    can_be_name = clean_name(node) == node
    can_be_id = set(node.lower()) <= set("0123456789abcdef")
    if not can_be_name and not can_be_id:
        raise with_commands(InvalidInput(f"{node!r} is not a node ('dfs-core peers' lists them)"), as_key)

    async def run(client: Client) -> int:
        require_permission(client.permission, "manage")
        peers = await client.peers()
        operators = await client.operators()
        everyone: list[NamedNode] = [*peers, *operators]
        matching = nodes_named(everyone, node)
        if not matching:
            labels = [(member.node, label_of(member)) for member in everyone]
            # Only the node knows the removed members. It would take an empty name for a theft of the secrets.
            if stolen and node and not sharing_name(node, labels):
                await with_wait_notice(client, client.report_theft(node))
                out(f"{node} was already removed")
                await _show_theft_steps(client, peers, is_remembered=True)
                return 0
            _require_full_id(node, labels, operators, as_key)  # report this before asking for a confirmation
        peer = next((candidate for candidate in peers if candidate in matching), None)
        if peer is not None:
            only_one(matching, node)  # raises if the name is ambiguous
            removal = await _preview_node_removal(client, peer, force=force)
        else:  # an operator, or a full id that is not listed
            await _report_revocations(client, node)
            removal = _Removal(member=node, label=node, aftermath=_REJECTED, warning="")
        if not yes and not confirmed(f"Remove {removal.label} from the cluster permanently?"):
            out("not confirmed: nothing was changed")
        elif stolen:
            remaining = [other for other in peers if other is not peer]
            await _remove_stolen(client, removal, remaining, force=force)
        else:
            await with_wait_notice(client, client.remove_member(removal.member, force, on_progress=say))
            out(f"removed {removal.label}; {removal.aftermath}")
            if removal.warning:
                say(removal.warning)
        return 0

    return with_client(where, run)


class _Removal(NamedTuple):
    """A node or operator that is about to be removed, and what to print afterwards."""

    member: str  # as the request names it
    label: str  # as the user sees it
    aftermath: str
    warning: str


def _require_full_id(
    name: str, labels: list[tuple[str, str]], operators: Sequence[NamedNode], as_key: Mapping[str, str]
) -> None:
    """Raise InvalidInput for a `name` that matches no member, unless it is as long as a full id.

    `labels` has the id and the label of each member, and `as_key` the command for a user who meant a key.
    """
    from dfs_core.model.ids import NodeId
    from dfs_core.model.members.node_names import no_match_error, sharing_name

    hex_digits = 2 * NodeId.size
    if len(name) == hex_digits:
        return
    problem = no_match_error(name, labels)
    if sharing_name(name, labels):
        raise InvalidInput(problem)
    if operators:
        problem += f"; the operators are {', '.join(map(label_of, operators))}"
    raise with_commands(InvalidInput(problem), as_key)


async def _preview_node_removal(client: Client, peer: PeerStatus, *, force: bool) -> _Removal:
    """Print what the removal of a node would do. Raises Refused if the node must not be removed."""
    from dfs_core.client.texts.removal_preview import preview_removal

    preview = await with_wait_notice(client, preview_removal(client, peer, say, force=force))
    show_preview(preview.layout, await names_of(client))
    if preview.refusal and not (force and preview.can_force):
        raise Refused("preview", preview.refusal)
    label = label_of(peer)
    if label != short_id(peer.node):
        label += f" ({short_id(peer.node)})"
    return _Removal(peer.node, label, preview.aftermath, preview.old_disk_warning)


async def _remove_stolen(client: Client, removal: _Removal, remaining: Sequence[PeerStatus], *, force: bool) -> None:
    from dfs_core.client.texts.removal_preview import remove_stolen

    is_remembered = await with_wait_notice(client, remove_stolen(client, removal.member, force, say))
    out(f"removed {removal.label}; {_REJECTED}")
    await _show_theft_steps(client, remaining, is_remembered=is_remembered)


async def _show_theft_steps(client: Client, remaining: Sequence[PeerStatus], *, is_remembered: bool) -> None:
    from dfs_core.client.texts.lasting_invitations import lasting_after_theft
    from dfs_core.client.texts.removal_preview import STEPS_NOT_REMEMBERED

    for warning in lasting_after_theft(remaining):
        say(f"warning: {warning}")
    if not is_remembered:
        say(f"warning: {STEPS_NOT_REMEMBERED}")
        return
    with suppress(DfsError):  # an operator may have removed itself
        steps = [problem for problem in problems_of(await client.status()) if kind_of(problem) in AFTER_THEFT]
        out_fields(problem_lines(steps))
    say("'dfs-core health' shows each further step")


async def _report_revocations(client: Client, node: str) -> None:
    """Print what else is revoked when the operator named `node` is removed.

    Its invitations are revoked, the operators that it invited are removed, and the access keys that any of them created
    are revoked. Nodes that any of them invited remain members, so a warning is printed for each.
    """
    operators = await client.operators()
    removed_ids = [operator.node for operator in nodes_named(operators, node)]
    if len(removed_ids) != 1:  # unknown or ambiguous: the removal request will report the error
        return
    for inviter in removed_ids:  # the list grows during the loop, which makes the search transitive
        removed_ids += [operator.node for operator in operators if operator.invited_by == inviter]
    say("removing this operator also revokes all unused invitations that it created")
    for operator in operators:
        if operator.node in removed_ids[1:]:  # the first one is `node` itself
            say(f"this also removes the operator {operator.name}, whom the removed operator invited")
    for key in await client.list_access():
        if key.made_by in removed_ids:
            say(f"this also revokes the access key {key.access_key_id} ({key.name}); {limits_of(key)}")
    for peer in await client.peers():
        if peer.invited_by in removed_ids:
            say(
                f"this operator invited the {peer.role} node {label_of(peer)}, which remains: if you do not recognise"
                f" it, run 'dfs-core drain {short_id(peer.node)}', then remove it, too"
            )


@click.command()
@click.argument("node", type=NODE)
@click.argument("name")
@with_node
async def rename(client: Client, node: str, name: str) -> None:
    """Rename NODE (a name or an id prefix) to NAME.

    Commands accept a node's name wherever they accept its id. The node must be running. To rename a key, use 'dfs-core
    mv'.
    """
    if not nodes_named(await client.peers(), node):
        key = node.rstrip("/")
        is_stored_folder = bool(key) and await is_folder(client, key)
        if is_stored_folder or await file_entry(client, key):
            options = ["-r"] if is_stored_folder else []
            command = retyped(key, name.rstrip("/"), command="mv", add=options)
            raise with_commands(InvalidInput(f"{node!r} is not a node"), {"rename a key or a folder": command})
    await client.rename_node(node, name)
