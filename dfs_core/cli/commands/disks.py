"""`dfs-core disk`: list, add and remove the disks on which a node keeps its chunks."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import CAPACITY, PATH, json_option, local_options, node_options, not_empty
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.problems.advice import with_advice
from dfs_core.problems.disk_advice import lost_disk_advice
from dfs_core.util.format import format_size, shell_word

if TYPE_CHECKING:
    from dfs_core.client import Client, DiskReport, NodeStatus, PeerStatus

POLL_S, PROGRESS_EVERY_S = 0.5, 10.0


@click.group(invoke_without_command=True)
@json_option
@node_options
@click.pass_context
def disk(ctx: click.Context, as_json: bool, where: NodeSelector) -> None:
    """List, add or remove the disks on which a node keeps its chunks.

    A new node keeps them in its data directory. If one of several disks fails, the node goes on with the others, and
    fetches the lost chunks from other nodes.
    """
    if ctx.invoked_subcommand is None:
        ctx.exit(_list(as_json, where))
    # Options before the subcommand apply to it: it must not act on another node than the one that was named.
    given = {name: value for name, value in {**vars(where), "as_json": as_json}.items() if value}
    ctx.default_map = {ctx.invoked_subcommand: given}


@disk.command("list")
@json_option
@node_options
def list_disks(as_json: bool, where: NodeSelector) -> int:
    """Show the state and the space of each disk, and how much is still to be moved off it.

    The exit code is 1 if a disk has failed or is missing.
    """
    return _list(as_json, where)


def _list(as_json: bool, where: NodeSelector) -> int:
    disks = _disks(where)
    if as_json:
        out_json(*disks)
    elif not disks:
        say("this node keeps no chunks on a disk")
    else:
        titles = ("DISK", "STATE", "STORED", "FREE", "CAPACITY", "TO MOVE")
        out_table(titles, map(_row, disks), right=frozenset((2, 3, 4, 5)))
        for each in (each for each in disks if each.reason):
            advice = lost_disk_advice(each) if each.is_lost else ""
            out(printable(with_advice(f"{each.path}: {each.reason}", advice)))
    return PARTIAL if any(each.is_lost for each in disks) else OK


def _disks(where: NodeSelector) -> list[DiskReport]:
    disks: list[DiskReport] = with_client(where, lambda client: client.disks())
    return disks


def _row(found: DiskReport) -> tuple[str, ...]:
    stored, free = ("?", "?") if found.is_lost else (format_size(found.bytes), format_size(found.free))
    to_move = format_size(found.moving_bytes) if found.moving_bytes else ""
    return found.path, found.shown_state, stored, free, format_size(found.capacity), to_move


def _node(where: NodeSelector) -> tuple[Path, list[DiskReport]]:
    """Return the data directory and the disks of the node, which must be on this machine."""
    if where.is_remote:
        raise InvalidInput("disks can only be changed on the machine of their node: run this command there")

    async def ask(client: Client) -> tuple[NodeStatus, list[DiskReport]]:
        return await client.status(), await client.disks()

    status, disks = with_client(where, ask)
    return Path(status.data_dir), disks


def _absolute(ctx: click.Context, param: click.Parameter, text: str) -> Path:
    return Path(os.path.abspath(PATH.convert(not_empty(ctx, param, text), param, ctx)))  # noqa: PTH100 - no symlinks


@disk.command()
@click.argument("path", type=click.Path(readable=False), callback=_absolute)
@click.option(
    "--capacity",
    type=CAPACITY,
    help="Space to use on this disk, such as 4T. Default: 90% of its free space, but at least 80 MiB stay free.",
)
@json_option
@local_options
def add(path: Path, capacity: int | None, as_json: bool, where: NodeSelector) -> int:
    """Let the running node keep chunks in PATH, a new or empty directory on another disk.

    The node's capacity grows, and a share of its chunks moves to the disk in the background. If PATH is a disk of this
    node already, this changes its capacity or cancels its removal. The disk of a node that was removed from this
    cluster is taken over with its chunks. For the system service, use sudo.
    """
    from dfs_core.cli.service_disks import prepared_disk

    if capacity == 0:
        raise InvalidInput("a disk needs a capacity; to stop using it, run 'dfs-core disk remove'")
    data_dir, disks = _node(where)
    peers: list[PeerStatus] = with_client(where, lambda client: client.peers())
    members = [peer.node for peer in peers if peer.member_state != "removed"]
    with prepared_disk(data_dir, path, disks, members):
        added = with_client(where, lambda client: client.add_disk(path, capacity))
    if as_json:
        out_json(added.disk, node_capacity=added.capacity)
    else:
        sizes = f"{format_size(added.disk.capacity)}; the node's capacity is now {format_size(added.capacity)}"
        out(f"{printable(added.disk.path)} holds up to {sizes}")
    if added.beside:
        other = printable(added.beside[0])
        say(f"warning: it is on the same file system as {other}, so they share their space and fail together")
    if not added.disk.is_data_dir:
        _warn_about_file_system(Path(added.disk.path))
    if any(each.chunks > 0 and each.path != added.disk.path for each in disks):
        say("chunks move in the background; 'dfs-core disk list' shows the progress")
    if [each.is_data_dir for each in disks] == [True] and not added.disk.is_data_dir:
        say(f"to keep only metadata in the data directory: dfs-core disk remove {printable(shell_word(str(data_dir)))}")
    return 0


def _warn_about_file_system(path: Path) -> None:
    from dfs_core.disk.mounts import mount_of
    from dfs_core.local.disk_checks import mount_problem

    if (mount := mount_of(path)) is None:
        return
    if mount.path == Path("/"):
        undo = f"if you meant another disk, run 'dfs-core disk remove {shell_word(str(path))}' before you mount it"
        say(printable(with_advice(f"warning: {path} is on the root file system", undo)))
    problem, advice = mount_problem(mount)
    if problem:
        say(with_advice(f"warning: {problem}", advice))


@disk.command()
@click.argument("path", type=click.Path(readable=False), callback=_absolute)
@json_option
@local_options
def remove(path: Path, as_json: bool, where: NodeSelector) -> int:
    """Move all chunks from the disk PATH to the node's other disks, and stop using it.

    The command waits until the disk is empty. If you interrupt it, the node goes on. If you remove the data directory,
    it keeps only the catalog and the other metadata. A disk that has failed or is missing is dropped at once, and is
    not changed; 'dfs-core disk add' brings it back with its chunks.
    """
    from dfs_core.cli.service_disks import released_disk

    data_dir, disks = _node(where)
    with released_disk(data_dir, disks):
        removed = with_client(where, lambda client: client.remove_disk(path))
        if not removed.disk.is_lost:
            _wait_until_empty(where, removed.disk)
    shown = printable(removed.disk.path)
    if as_json:
        out_json(removed.disk, node_capacity=removed.capacity)
    else:
        done = "now holds only metadata" if removed.disk.is_data_dir else "is no longer used"
        out(f"{shown} {done}; the node's capacity is now {format_size(removed.capacity)}")
    if removed.disk.is_lost:
        say(
            "its chunks were not moved: any that no other node has are unreadable until 'dfs-core recovery import"
            f" {printable(shell_word(removed.disk.path))}' has copied them. Keep the disk until 'dfs-core health'"
            " says HEALTHY"
        )
    return 0


def _wait_until_empty(where: NodeSelector, leaving: DiskReport) -> None:
    """Show the progress until the node no longer lists the disk. Raises StoreError if its chunks cannot be moved."""
    printed_at = time.monotonic() - PROGRESS_EVERY_S + 2 * POLL_S
    while found := next((each for each in _disks(where) if each.path == leaving.path), None):
        if not found.leaving:
            raise InvalidInput(f"the removal of {found.path} was cancelled")
        if found.is_lost or (found.reason and found.state != "slow"):
            advice = lost_disk_advice(found) if found.is_lost else "the node keeps trying"
            raise StoreError(with_advice(f"cannot move all chunks off {found.path}: {found.reason}", advice))
        if found.bytes and time.monotonic() - printed_at >= PROGRESS_EVERY_S:
            printed_at = time.monotonic()
            say(f"{format_size(found.bytes)} of {format_size(max(found.bytes, leaving.bytes))} are still to be moved")
        time.sleep(POLL_S)
