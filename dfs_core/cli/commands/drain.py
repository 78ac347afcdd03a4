"""`dfs-core drain`: move all chunks off a node, and show the progress until the node can be removed."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from typing import TYPE_CHECKING, NamedTuple

import click

from dfs_core.cli.commands.layout import confirm_change, member_change
from dfs_core.cli.options import (
    NODE,
    find_node,
    label_of,
    with_node,
    yes_option,
)
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import OK, PARTIAL
from dfs_core.cli.terminal import StatusLine, out, say
from dfs_core.client.texts.change_preview_text import (
    drain_needs,
    drain_targets,
)
from dfs_core.errors import InvalidInput
from dfs_core.model.audit.replacement_advice import add_instead_of
from dfs_core.problems.advice import ADD_OR_FEWER, ADD_OR_FEWER_IN, with_advice, with_labels
from dfs_core.util.format import counted, format_duration, short_id
from dfs_core.util.sudo import with_sudo

if TYPE_CHECKING:
    from dfs_core.client import (
        Client,
        LayoutFound,
    )


POLL_S = 1.0  # interval between progress updates of `drain`
STUCK_S = 20.0  # after this long without progress, `drain` points to `health`
REPORT_DELAY_S = 2.5  # within this time, every reachable node has sent a fresh report of its chunks
_SAMPLES_MAX = 30  # the rate covers this many of the latest updates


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
            if unmoved_files is not None:  # None until the cluster can tell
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
