"""Commands that show and change the cluster's members.

They are `status`, `peers`, `layout`, `drain`, `invite`, `remove` and `rename`.
"""

from __future__ import annotations

import asyncio
import math
import time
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


# Column titles of `peers`
_PEER_TITLES = ("NODE", "ID", "ROLE", "STATE", "SEEN", "ADDRESS", "CHUNKS", "BYTES", "FREE", "RTT")

_DROPPABLE_COLUMNS = (1, 9, 6, 7, 8, 4)  # columns of `peers` to drop on a narrow terminal, in this order


@click.command()
@json_option
@with_node
async def status(client: Client, as_json: bool) -> None:
    """Show the state of a node, and of the cluster as this node sees it. Your mounts are listed too."""
    from dfs_core.doctor.mount_report import describe, mount_statuses

    with repeated_requests(0):  # a lost node is the news that the user wants, and at once
        found = await client.status()
    mounts = await asyncio.to_thread(mount_statuses)
    if as_json:
        out_json(found, mounts=msgspec.to_builtins(mounts))
    else:
        _show_status(found, [*map(describe, mounts)])


def _show_status(found: NodeStatus, mounts: Sequence[str]) -> None:
    nodes, chunks = counted(len(found.peers), "node"), counted(found.chunks, "chunk")
    problems = problems_of(found)
    hint = dismissal_hint(found, problems)
    shared = found.shared_address
    out_fields(
        [
            *health_lines(found.health, findings_of(found)),
            *problem_lines(each for each in problems if each.severity != SUGGESTION),
            *_repair_fields(found),
            *([("vault backup", found.vaults.text)] if found.vaults.vaults else []),
            ("node", f"{_node_label(found)}, {found.role}, {found.state}"),
            ("listening", f"{found.listen}, for {format_duration(found.up_s)}"),
            (
                "cluster",
                (f"{found.cluster}, {nodes}, target of {counted(found.wanted_copies or found.copies, 'copy')}"),
            ),
            *_log_fields(found),
            *([("shared address", holder_text(shared, found.peers))] if shared.address else []),
            ("here", f"{chunks}, {format_size(found.bytes)} of {format_size(found.capacity)} offered"),
            *([("held", _held_text(found))] if found.held.chunks else []),
            ("free space", _free_space_text(found)),
            *([("reserved", _reservations_text(found))] if found.reservations else []),
            ("data directory", found.data_dir),
            *(("mount", line) for line in mounts),
            *(("move", describe_move(move)) for move in found.unfinished_moves if move.running),
            *problem_lines(each for each in problems if each.severity == SUGGESTION),
            *([("", hint)] if hint else []),
        ]
    )


def _free_space_text(found: NodeStatus) -> str:
    here = f"{format_size(found.free)} left"
    if found.room.free_bytes < 0:  # older nodes do not report the cluster's free space
        return here
    taking = sum(peer.member_state == "joined" and peer.capacity > 0 and peer.free >= 0 for peer in found.peers)
    wanted = found.copies if taking < found.copies else found.wanted_copies or found.copies
    copies = "all copies" if taking >= wanted else f"{taking} of {counted(wanted, 'copy')}"
    free = f"{format_size(found.room.free_bytes)} of files, with {copies}{_beyond_vaults_text(found.room)}"
    return f"{here} on this node; the cluster has space for {free}"


def _beyond_vaults_text(room: Room) -> str:
    more = format_size(room.beyond_vaults_bytes)
    return f"; the vaults limit this, and {more} more fit without a copy on a vault" if room.beyond_vaults_bytes else ""


def _reservations_text(found: NodeStatus) -> str:
    names = {peer.node: peer.name for peer in found.peers}
    return ", ".join(
        f"{format_size(each.bytes)} for the upload of {printable(each.key)} on {names.get(each.node, each.node)}"
        for each in found.reservations
    )


def _held_text(found: NodeStatus) -> str:
    hold = format_duration(found.held.hold_s)
    return f"{format_size(found.held.bytes)} of deleted chunks under the deletion hold; each is freed after {hold}"


def _node_label(found: NodeStatus) -> str:
    short = short_id(found.node)
    return short if found.name in ("", short) else f"{found.name} ({short})"


def _log_fields(found: NodeStatus) -> list[tuple[str, str]]:
    if found.role != "full":  # a vault would show zeros, as if there were no leader and no files
        return [("log", "known to full nodes only: run 'status' on a full node to see the files and the leader")]
    voters = sum(peer.voter and peer.liveness in ("self", "up") for peer in found.peers)
    names = {peer.node: peer.name for peer in found.peers}
    leader = f"{names.get(found.leader) or short_id(found.leader)}, term {found.term}" if found.leader else "none known"
    up = f"{voters} of {counted(len(found.voters), 'voter')} up"
    return [
        ("log", f"leader {leader}; {up}; applied {found.applied_index:,}"),
        ("stored", f"{counted(found.keys, 'key')}, {format_size(found.logical_bytes)}"),
        *([("all versions", sizes)] if (sizes := data_size_text(found.data)) else []),
    ]


def _repair_fields(found: NodeStatus) -> list[tuple[str, str]]:
    few = f"{counted(found.under_chunks, 'chunk')}, {format_size(found.under_bytes)}" if found.under_chunks else ""
    fields = [("under-replicated", few), ("repair", format_repair(found.repair))]
    return [field for field in fields if field[1]]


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
        found = sorted(await client.peers(), key=lambda peer: natural_key(label_of(peer)))
        if action is not None and node is not None:
            chosen = find_node(found, node, "dfs-core peers", await client.operators()).node
            await _control_connection(client, action, chosen, BAN_S_DEFAULT if for_s is None else for_s)
            found = [peer for peer in await client.peers() if peer.node == chosen]
        if as_json:
            out_json(*found)
        else:
            names = {peer.node: label_of(peer) for peer in found}
            found.sort(key=_is_well)
            out_table(
                _PEER_TITLES,
                [_row(peer) for peer in found],
                right=frozenset((6, 7, 8, 9)),
                width=line_width(),
                spare=_DROPPABLE_COLUMNS,
                notes=[_notes(peer, names) for peer in found],
            )
            if action is None:
                await _show_operators(client, as_json=False)
        return 0

    return with_client(where, show)


def _is_well(peer: PeerStatus) -> bool:
    has_bad_disk = peer.storage == "failed" or any(disk.is_lost for disk in peer.disks)
    is_working = peer.liveness in ("self", "up") and peer.member_state == "joined"
    return peer.member_state == "removed" or (is_working and not has_bad_disk and not peer.full)


async def _show_operators(client: Client, *, as_json: bool) -> None:
    found = await client.operators()
    if as_json:
        out_json(*found)
        return
    if not found:
        return
    named = await names_of(client)
    names = {one.node: one.name for one in found}
    rows = [
        (
            one.name,
            short_id(one.node),
            one.can,
            (names.get(one.invited_by) or named(one.invited_by)) if one.invited_by else "?",
            "never" if one.seen_s < 0 else f"{format_duration(one.seen_s)} ago",
        )
        for one in found
    ]
    out_table(("OPERATOR", "ID", "CAN", "INVITED BY", "SEEN"), rows)


async def _control_connection(client: Client, action: str, node: str, for_s: float) -> None:
    if action == "disconnect":
        await client.disconnect_peer(node)
    elif action == "ban":
        await client.ban_peer(node, for_s)
    else:
        await client.allow_peer(node)


def _row(peer: PeerStatus) -> tuple[str, ...]:
    liveness = "locked" if peer.locked else peer.liveness
    state = liveness if peer.member_state == "joined" else f"{liveness}, {peer.member_state}"
    state += ", failed" if peer.storage == "failed" else ""
    seen = "never" if peer.seen_s < 0 else f"{format_duration(peer.seen_s)} ago"
    # A witness stores no chunks; it only votes
    role = "witness" if peer.role == "vault" and not peer.capacity else peer.role
    return (
        label_of(peer),
        short_id(peer.node),
        "leader" if peer.leader else role,
        state,
        "here" if peer.liveness == "self" else seen,
        peer.addresses[0] if peer.addresses else "?",
        f"{peer.chunks:,}" if peer.chunks >= 0 else "?",
        format_size(peer.bytes),
        format_size(peer.free),
        f"{peer.rtt_ms:.1f} ms" if peer.rtt_ms >= 0 else "",
    )


def _notes(peer: PeerStatus, names: Mapping[str, str]) -> list[str]:
    """Return the notes to print below a node's row in `peers`.

    They mention its storage, a ban, a connection error, its relay, and the nodes that cannot reach it.
    """
    banned = f"banned, ends in {format_duration(peer.banned_s)}" if peer.banned_s else ""
    via = f"reached through {names.get(peer.via, short_id(peer.via))}" if peer.via else ""
    cut_off = some_names(names.get(node, short_id(node)) for node in peer.unheard_by)
    storage = f"storage {peer.storage}: {printable(peer.storage_reason)}" if peer.storage_reason else ""
    error = peer.locked.text if peer.locked else peer.error
    return list(filter(None, (storage, banned, error, via, f"not reachable from {cut_off}" if cut_off else "")))


POLL_S = 1.0  # interval between progress updates of `drain`
STUCK_S = 20.0  # after this long without progress, `drain` points to `health`
REPORT_DELAY_S = 2.5  # within this time, every reachable node has sent a fresh report of its chunks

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
        found = await client.layout()
        if as_json:
            out_json(found)
            return 0
        out_table(_LAYOUT_TITLES, [_node_row(node) for node in found.nodes], right=_NUMERIC_COLUMNS)
        out("")
        out_fields(
            [
                ("copies", with_sudo(f"{found.copies} by default; 'dfs-core copies' lists the exceptions")),
                ("stored", _stored_text(found)),
                *_free_space_fields(found),
                ("revision", f"{found.revision:,}"),
            ]
        )
        return 0

    return with_client(where, run)


def _stored_text(found: LayoutFound) -> str:
    stored, usable = format_size(found.stored_bytes), format_size(found.usable_bytes)
    if found.stored_bytes > found.usable_bytes:
        return f"{stored}, but only about {usable} fit with {counted(found.copies, 'copy')} of everything"
    return f"{stored} of {usable} usable"


def _free_space_fields(found: LayoutFound) -> list[tuple[str, str]]:
    """Return the output rows that show the cluster's free space.

    If some nodes will fill up early and leave much space unusable on the others, a second row names them.
    """
    space = found.room
    if space.free_bytes < 0:  # older nodes do not report the cluster's free space
        return []
    fields = [("free", f"{format_size(space.free_bytes)} of files{_beyond_vaults_text(space)}")]
    if space.full and space.left_bytes > UNUSABLE_FRACTION_MIN * space.offered_bytes:
        names = some_names(label_of(node) for node in found.nodes if node.node in space.full)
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
        found = await with_wait_notice(client, client.layout())
        chosen = find_node(found.nodes, node, "dfs-core layout", await client.operators())
        edit = _member_change(chosen.node, zone, capacity, away_s=away, witness=witness)
        if await confirm_change(client, [edit], yes=yes, as_json=as_json) and not as_json:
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
    if not as_json and (await with_wait_notice(client, client.layout())).placement_groups:
        out("this cluster uses placement groups already")
    elif await confirm_change(client, [], yes=yes, as_json=as_json, placement_groups=True) and not as_json:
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
    found = await with_wait_notice(client, client.layout())
    chosen = find_node(found.nodes, node, "dfs-core layout", await client.operators())
    target_state = "joined" if undo else "draining"
    if chosen.state != target_state and not await confirm_change(
        client, [_member_change(chosen.node, state=target_state)], yes=yes, as_json=False
    ):
        return OK
    if undo:
        out(f"{label_of(chosen)} stores chunks again")
        return OK
    if no_wait:
        if problem := _why_not_removable(await client.layout()):
            say(problem)
        out(with_sudo(f"{label_of(chosen)} is draining; 'dfs-core layout' shows the progress"))
    elif unmoved := await _watch_drain(client, chosen.node):
        labels = {short_id(each.node): label_of(each) for each in found.nodes}
        say(with_labels(unmoved, labels.get))
        return PARTIAL
    else:
        elsewhere = " on another full node" if chosen.node == (await client.status()).node else ""
        remove = with_sudo(f"'dfs-core remove {short_id(chosen.node)}'")
        out(f"{label_of(chosen)} is empty and can be removed: {remove}{elsewhere}")
    return OK


async def _watch_drain(client: Client, node: str) -> str:
    """Print the progress of a drain until the node holds no referenced chunks. Return `describe_unmoved_files`.

    Raises InvalidInput if another command cancels the drain or removes the node.
    """
    from dfs_core.client.texts.drain_result import describe_unmoved_files

    progress, status = DrainRate(), StatusLine()
    empty_since = math.inf
    while True:
        layout = await client.layout()
        found = next((each for each in layout.nodes if each.node == node), None)
        if found is None or found.state != "draining":
            raise InvalidInput("draining was cancelled by another command")
        left = found.held_chunks if found.held_chunks >= 0 else found.chunks
        now = time.monotonic()
        empty_since = min(empty_since, now) if left == 0 else math.inf
        if now - empty_since >= REPORT_DELAY_S:
            unmoved = await with_wait_notice(client, describe_unmoved_files(client, node))
            if unmoved is not None:
                return unmoved
            status.show("no chunks left; waiting for the other nodes to confirm their copies")
        if left:
            problem = _why_not_removable(layout)
            status.show(progress.line(left, now) + (f"; {problem}" if problem else progress.stuck))
        await asyncio.sleep(POLL_S)
        status.remove()


def _why_not_removable(found: LayoutFound) -> str:
    """Return a warning if too few nodes remain to take over a draining node's copies.

    Returns "" if there are enough.
    """
    others = drain_targets(found)
    if others >= drain_needs(found):
        return ""
    left = counted(others, "other node")
    reason = f"the chunks cannot be moved: the target is {drain_needs(found)} copies, but only {left} can store chunks"
    if not others or any(each.state == "out" for each in found.nodes):  # that node may return
        leaving = [(each.role, each.capacity) for each in found.nodes if each.state in ("draining", "out")]
        return with_advice(reason, add_instead_of(each for each in leaving if each[1]))
    return with_advice(reason, (ADD_OR_FEWER if found.copies > others else ADD_OR_FEWER_IN)(copies=others))


class _Sample(NamedTuple):
    at: float
    left: int


class DrainRate:
    """Estimates the speed of a drain from periodic samples of the number of chunks left."""

    def __init__(self) -> None:
        self._samples: list[_Sample] = []

    def line(self, left: int, now: float) -> str:
        """Record that `left` chunks remain at time `now`, and return a progress line with rate and remaining time.

        A negative `left` means that the chunks are still being counted.
        """
        if left >= 0:
            self._samples = [*self._samples[-29:], _Sample(now, left)]
        if left < 0:
            return "still counting the chunks that are left"
        first = self._samples[0]
        rate = (first.left - left) / (now - first.at) if now > first.at else 0.0
        estimate = f", {rate:.1f} per second, about {format_duration(left / rate)} left" if rate > 0 else ""
        return f"{counted(left, 'chunk')} left{estimate}"

    @property
    def stuck(self) -> str:
        """A hint to append to the progress line if no chunk has moved for `STUCK_S` seconds, otherwise ""."""
        samples = self._samples
        if not samples or samples[-1].at - samples[0].at < STUCK_S or samples[-1].left < samples[0].left:
            return ""
        return "; no chunk has moved for a while: 'dfs-core health' shows why"


async def confirm_change(
    client: Client, changes: Sequence[MemberChange], *, yes: bool, as_json: bool, placement_groups: bool = False
) -> bool:
    """Preview a layout change, ask the user to confirm it, and apply it. Return whether it was applied.

    Raises InvalidInput if the cluster refuses the change.
    """
    found = await with_wait_notice(client, client.preview_layout(changes, placement_groups=placement_groups))
    if as_json:
        out_json(found)
    elif placement_groups:
        out_fields([(name, with_sudo(text)) for name, text, _ in effects_of_groups(found, await names_of(client))])
    else:
        show_preview(found, await names_of(client), is_drain=any(change.state == "draining" for change in changes))
    if found.refused:
        raise InvalidInput(found.refused)
    if as_json and not yes:
        return False
    if not yes:
        await with_wait_notice(client, client.check_layout(changes))
        if not confirmed("Change the layout?"):
            out("not confirmed: nothing was changed")
            return False
    await with_wait_notice(client, client.change_layout(changes, found.revision, placement_groups=placement_groups))
    return True


def show_preview(found: LayoutPreviewed, named: Callable[[str], str], *, is_drain: bool = False) -> None:
    """Print the effects of a layout change. `named` maps a node id to the node's name."""
    effects = effects_of(found, len(found.lost_files), is_drain=is_drain)
    out_fields((name, text) for name, text, _ in (*effects, *changed_shares(found, named)))


START_S = 15.0  # how long `invite` waits for a starting node, as in 'dfs-core node & dfs-core invite'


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
    from dfs_core.client.texts.invitation_text import join_command, who_can_join  # `status` starts faster without it

    if can and role != "operator":
        raise click.UsageError("--can only applies to operators: add --role operator")

    async def run(client: Client) -> int:
        for number in range(count):
            invited = await client.invite(role, expires, not no_address, can or "")
            if number == 0 and not no_address:  # only now, because the node may refuse to invite
                say(who_can_join(await client.status()))
            for warning in invited.warnings if number == 0 else ():
                say(f"warning: {warning}")
            if as_json:
                out_json(invited)
            else:
                out(invited.line)
        if not as_json:
            each = "" if count == 1 else "each "
            who = f"operator with the permission '{can or 'manage'}'" if role == "operator" else f"{role} node"
            is_here = role != "operator" and not where.is_remote and not where.control
            join = join_command(role, meant_node(where.data_dir).folder if is_here else None, "INVITATION")
            say(f"{each}valid for one {who}, for {format_duration(expires)}: on the new machine, run '{join}'")
        return 0

    return with_client(where, run, wait_s=START_S)


def _member_change(
    node: str,
    zone: str | None = None,
    capacity: int | None = None,
    state: str | None = None,
    away_s: float | None = None,
    witness: bool | None = None,
) -> MemberChange:
    from dfs_core.client import MemberChange  # `status` starts faster without it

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

    from dfs_core.client.texts.removal_preview import preview_removal, remove_stolen
    from dfs_core.model.ids import NodeId
    from dfs_core.model.members.member import require_permission
    from dfs_core.model.members.node_names import clean_name, no_match_error, sharing_name

    as_key = {"remove a key": retyped(node, command="rm", drop=["--force", "--stolen", "--yes"])}
    if clean_name(node) != node and not set(node.lower()) <= set("0123456789abcdef"):
        raise with_commands(InvalidInput(f"{node!r} is not a node ('dfs-core peers' lists them)"), as_key)

    async def run(client: Client) -> int:
        require_permission(client.permission, "manage")
        peers = await client.peers()
        operators = await client.operators()
        everyone: list[NamedNode] = [*peers, *operators]
        matching = nodes_named(everyone, node)
        labels = [(one.node, label_of(one)) for one in everyone]
        # Only the node knows the removed members. It would take an empty name for a theft of the secrets.
        if stolen and node and not matching and not sharing_name(node, labels):
            await with_wait_notice(client, client.report_theft(node))
            out(f"{node} was already removed")
            await _show_theft_steps(client, peers, is_remembered=True)
            return 0
        if not matching and len(node) != 2 * NodeId.size:  # report this before asking for a confirmation
            why = no_match_error(node, labels)
            if sharing_name(node, labels):
                raise InvalidInput(why)
            more = f"; the operators are {', '.join(map(label_of, operators))}" if operators else ""
            raise with_commands(InvalidInput(f"{why}{more}"), as_key)
        chosen = only_one(matching, node) if any(peer in matching for peer in peers) else None
        member, label = (chosen.node, label_of(chosen)) if chosen else (node, node)
        aftermath = "all nodes now reject it"
        warning = ""
        if peer := next((peer for peer in peers if peer is chosen), None):
            preview = await with_wait_notice(client, preview_removal(client, peer, say, force=force))
            show_preview(preview.layout, await names_of(client))
            if preview.refusal and not (force and preview.can_force):
                raise Refused("preview", preview.refusal)
            aftermath = preview.aftermath
            warning = preview.old_disk_warning
            label = label if label == short_id(member) else f"{label} ({short_id(member)})"
        else:
            await _report_revocations(client, node)
        if not yes and not confirmed(f"Remove {label} from the cluster permanently?"):
            out("not confirmed: nothing was changed")
            return 0
        if stolen:
            is_remembered = await with_wait_notice(client, remove_stolen(client, member, force, say))
            out(f"removed {label}; all nodes now reject it")
            remaining = [peer for peer in peers if peer is not chosen]
            await _show_theft_steps(client, remaining, is_remembered=is_remembered)
            return 0
        await with_wait_notice(client, client.remove_member(member, force, on_progress=say))
        out(f"removed {label}; {aftermath}")
        if warning:
            say(warning)
        return 0

    return with_client(where, run)


async def _show_theft_steps(client: Client, remaining: Sequence[PeerStatus], *, is_remembered: bool) -> None:
    from dfs_core.client.texts.lasting_invitations import lasting_after_theft
    from dfs_core.client.texts.removal_preview import STEPS_NOT_REMEMBERED

    for warning in lasting_after_theft(remaining):
        say(f"warning: {warning}")
    if not is_remembered:
        say(f"warning: {STEPS_NOT_REMEMBERED}")
        return
    with suppress(DfsError):  # an operator may have removed itself
        steps = [each for each in problems_of(await client.status()) if kind_of(each) in AFTER_THEFT]
        out_fields(problem_lines(steps))
    say("'dfs-core health' shows each further step")


async def _report_revocations(client: Client, node: str) -> None:
    """Print what else is revoked when the operator named `node` is removed.

    Its invitations are revoked, the operators that it invited are removed, and the access keys that any of them created
    are revoked. Nodes that any of them invited remain members, so a warning is printed for each.
    """
    operators = await client.operators()
    removed = [one.node for one in nodes_named(operators, node)]
    if len(removed) != 1:  # unknown or ambiguous: the removal request will report the error
        return
    for creator in removed:  # the list grows during the loop, which makes the search transitive
        removed += [one.node for one in operators if one.invited_by == creator]
    say("removing this operator also revokes all unused invitations that it created")
    for one in operators:
        if one.node in removed[1:]:
            say(f"this also removes the operator {one.name}, whom the removed operator invited")
    for key in await client.list_access():
        if key.made_by in removed:
            say(f"this also revokes the access key {key.access_key_id} ({key.name}); {limits_of(key)}")
    for peer in await client.peers():
        if peer.invited_by in removed:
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
            command = retyped(key, name.rstrip("/"), command="mv", add=["-r"] * is_stored_folder)
            raise with_commands(InvalidInput(f"{node!r} is not a node"), {"rename a key or a folder": command})
    await client.rename_node(node, name)
