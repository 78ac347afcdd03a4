"""`dfs-core status`: show the state of one node, and of the cluster as that node sees it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click
import msgspec

from dfs_core.cli.commands.maintenance import format_repair
from dfs_core.cli.options import (
    json_option,
    with_node,
)
from dfs_core.cli.output import health_lines, out_fields, out_json, problem_lines
from dfs_core.cli.terminal import printable
from dfs_core.client.connections.connection import repeated_requests
from dfs_core.client.texts.problem_list import dismissal_hint
from dfs_core.client.texts.shared_address_text import holder_text
from dfs_core.client.texts.space_text import data_size_text
from dfs_core.client.texts.unfinished_move_text import describe_move
from dfs_core.encoding.space_messages import Room
from dfs_core.problems.problem import SUGGESTION
from dfs_core.util.format import counted, folder_list, format_duration, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client import (
        Client,
        NodeStatus,
    )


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
    problems = node_status.problems
    fields = [
        *health_lines(node_status.health, node_status.findings),
        *problem_lines(problem for problem in problems if problem.severity != SUGGESTION),
        *_repair_fields(node_status),
    ]
    if node_status.vaults.vaults:
        fields.append(("vault backup", node_status.vaults.text))
    if node_status.limited_to:
        fields.append(("your folders", folder_list(node_status.limited_to)))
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
    copies = counted(node_status.wanted_copies, "copy")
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
    if node_status.data_dir:  # an operator that is limited to folders does not get it
        fields.append(("data directory", node_status.data_dir))
    return fields


def _free_space_text(node_status: NodeStatus) -> str:
    here = f"{format_size(node_status.free)} left"
    room = node_status.room
    if room.free_bytes < 0:  # no node that stores chunks has reported
        return here
    free = f"{format_size(room.free_bytes)} of files, with {_possible_copies_text(node_status)}"
    return f"{here} on this node; the cluster has space for {free}{beyond_vaults_text(room)}"


def _possible_copies_text(node_status: NodeStatus) -> str:
    """Return how many copies a new file can get, which is at most one for each node that accepts chunks."""
    accepting_nodes = [
        peer for peer in node_status.peers if peer.member_state == "joined" and peer.capacity > 0 and peer.free >= 0
    ]
    possible = len(accepting_nodes)
    # `wanted_copies` is the setting, and `copies` is that, limited by the number of nodes.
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
