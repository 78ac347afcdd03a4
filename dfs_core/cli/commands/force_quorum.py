"""`dfs-core recovery force-quorum` and `recovery lift`: recover after a majority of the voters was lost.

`force-quorum` lets one node continue without them, and pauses garbage collection. `lift` resumes it.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.commands.node import data_dir_option, how_to_start
from dfs_core.cli.commands.unlock import enter_stopped_node
from dfs_core.cli.options import json_option, label_of, with_node, yes_option
from dfs_core.cli.progress import PeriodicProgress, with_wait_notice
from dfs_core.cli.terminal import confirm_with_yes, confirmed, out, printable, say
from dfs_core.client.texts.problem_list import problems_of
from dfs_core.errors import PeerTooOld
from dfs_core.model.members.member import require_permission
from dfs_core.problems.cluster_kinds import FILES_INCOMPLETE
from dfs_core.problems.follow_up_kinds import BEFORE_LIFT
from dfs_core.problems.kinds import kind_of
from dfs_core.util.format import counted, short_id

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.model.ids import NodeId
    from dfs_core.server.quorum_recovery.force_quorum import ForceResult, Plan

REPEAT_REVOCATIONS = (
    "warning: the lost changes may include revocations. Check 'dfs-core access list' and 'dfs-core peers', and repeat"
    " any recent 'access revoke', 'remove' or 'rotate'"
)
FOLLOW_UP = "'dfs-core health' lists the remaining steps; check your files before the last, 'dfs-core recovery lift'"


@click.command("force-quorum")
@data_dir_option
@click.option(
    "--destroyed", metavar="NODE", multiple=True, help="Name a node that is permanently lost; repeat for each one."
)
@click.option("--last-voter", is_flag=True, help="Continue even if this node is not a voter or has lost log entries.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@json_option
def force_majority(
    data_dir: Path | None, destroyed: tuple[str, ...], last_voter: bool, yes: bool, as_json: bool
) -> int:
    """Make the cluster work again after a majority of its voters is permanently lost.

    Run this on a stopped voter, and leave all other surviving nodes running. The command asks them what they have,
    lists the files that no reachable node can supply, and asks for confirmation. Only the nodes named with --destroyed
    are removed; the others rejoin by themselves and keep their chunks. Changes that only the lost nodes had are gone.
    Garbage collection and expiry are paused until 'dfs-core recovery lift'. If a majority may return, start those nodes
    instead.
    """
    from dfs_core.server.quorum_recovery.force_quorum import force_quorum

    forced = force_quorum(
        enter_stopped_node(data_dir),
        destroyed,
        agree=lambda plan: confirm_with_yes(_describe_plan(plan), yes=yes),
        last_voter=last_voter,
        progress=PeriodicProgress("chunk", "checked"),
    )
    if as_json:
        out(json.dumps(_as_json(forced)))
    elif forced.plan is None:
        out("completed an earlier 'force-quorum' that was interrupted")
    else:
        out(f"this node has begun generation {forced.plan.generation} of the log")
    if forced.plan is not None and forced.awaited:
        voters = forced.plan.named(_ids(forced.awaited))
        say(f"warning: these voters may still follow the old log until they reach this node, so start it now: {voters}")
    say(how_to_start(data_dir))
    say(REPEAT_REVOCATIONS)
    say(FOLLOW_UP)
    return 0


def _ids(nodes: Iterable[NodeId]) -> str:
    return ", ".join(short_id(node) for node in nodes)


def _describe_plan(plan: Plan) -> list[str]:
    """Return lines that describe the effects of forcing a quorum, for the confirmation prompt."""
    files = [
        f"no reachable copy: {printable(each.key)}"
        + ("" if each.current else f", its older version {each.version}")
        + (plan.named(f" (was on {_ids(each.nodes)})") if each.nodes else "")
        for each in plan.unreadable
    ]
    groups = (
        (
            "this survivor has newer changes than this node, so its catalog is used",
            [plan.source] if plan.source else [],
        ),
        ("these nodes are removed permanently", plan.lost),
        ("files that only this witness knows are lost; it stays a member until you remove it", plan.witnesses),
        ("these full nodes stay members, keep their chunks and rejoin by themselves", plan.survivors),
        ("warning: these nodes run a release before 0.9.0, so they exit and rejoin only once upgraded", plan.outdated),
        ("warning: these nodes did not respond, and may have more files; start them first if you can", plan.silent),
        (
            "these vaults may have newer files; once they respond, 'dfs-core health' names those and how to get them",
            plan.vaults,
        ),
        ("warning: these nodes are named as destroyed, but they are running", plan.running),
    )
    lines = [
        f"node {short_id(plan.node)} continues with everything up to log index {plan.index:,}, as generation "
        f"{plan.generation}; later changes by other nodes are lost",
        *(f"{text}: {_ids(nodes)}" for text, nodes in groups if nodes),
        f"{counted(len(files), 'file version')}, listed above, cannot be read from the nodes that stay and responded"
        if files
        else "every file can be read from the nodes that stay and responded",
    ]
    if plan.may_lack_entries:  # the dashboard gives --last-voter at once, so its user has seen no refusal
        lines.insert(0, "warning: this node is no voter, or its log has lost entries, so stored files may be missing")
    valid = [f"access key {printable(name)}" for name in plan.access_keys]
    valid += [plan.named(f"operator {short_id(node)}") for node in plan.operators]
    revived = [f"valid afterwards, even if a lost change has revoked them: {', '.join(valid)}"] if valid else []
    return [*files, *map(plan.named, lines), *revived]


def _as_json(forced: ForceResult) -> dict[str, object]:
    plan = forced.plan
    if plan is None:
        return {"generation": None, "ended_earlier": True}
    nodes = {
        "removed": plan.lost,
        "survivors": plan.survivors,
        "outdated": plan.outdated,
        "silent": plan.silent,
        "destroyed_but_running": plan.running,
        "awaited": forced.awaited,
    }
    return {
        "generation": plan.generation,
        "ended_earlier": False,
        "catalog_from": str(plan.source or plan.node),
        **{name: [str(node) for node in group] for name, group in nodes.items()},
        "unreadable": [
            {"key": each.key, "version": each.version, "current": each.current, "nodes": list(map(str, each.nodes))}
            for each in plan.unreadable
        ],
    }


@click.command()
@yes_option
@with_node
async def lift(client: Client, yes: bool) -> None:
    """Resume deleting garbage and old versions, which 'recovery force-quorum' and 'recovery restore' have paused.

    First check that all files are present ('dfs-core ls', 'status'). Unreferenced chunks may belong to files that only
    the lost nodes knew about, and they are deleted after this command. If a surviving node or a vault knows such
    files, is offline or is not checked, or if other steps of the recovery are open, the command says so, and on a
    terminal it asks for confirmation. If such files are known, it needs --yes without a terminal.
    """
    require_permission(client.permission, "manage")
    lost = await _lost_file_warnings(client)
    warnings = lost + await _offline_warnings(client) + await _vault_warnings(client) + await _open_steps(client)
    for warning in warnings:
        say(f"warning: {warning}")
    question = "Have you checked the files, so that garbage collection may resume?"
    if (lost or (warnings and sys.stdin.isatty())) and not yes and not confirmed(question):
        out("not confirmed: nothing was changed")
        return
    await with_wait_notice(client, client.lift_hold())
    out("garbage collection and expiry are enabled again")


async def _lost_file_warnings(client: Client) -> list[str]:
    """Return a warning for each node or vault whose old catalog lists files that the cluster has lost."""
    status = await client.status()
    labels = {peer.node: label_of(peer) for peer in status.peers}
    incomplete = (each for each in problems_of(status) if kind_of(each) == FILES_INCOMPLETE)
    return [f"{each.summary}. This makes the remaining parts deletable" for each in incomplete] + [
        f"{labels.get(node, short_id(node))} knows {counted(files, 'file')} that the cluster has lost. This"
        " makes their chunks deletable: 'dfs-core status' shows how to get them back"
        for node, files in status.abandoned_files.items()
    ]


async def _offline_warnings(client: Client) -> list[str]:
    """Return a warning for each offline full node, because its catalog may list files that the cluster has lost."""
    return [
        f"{label_of(peer)} is offline. If it has not rejoined since the recovery, it may know files that the cluster"
        " lacks, and this makes their chunks deletable: start it first"
        for peer in await client.peers()
        if peer.role == "full" and peer.member_state != "removed" and peer.liveness not in ("self", "up")
    ]


async def _vault_warnings(client: Client) -> list[str]:
    """Return a warning for each reason why files may be missing unnoticed, such as a vault that was not compared."""
    try:
        found = await client.missing_files()
    except PeerTooOld:
        return []
    return [f"{printable(why)}. The cluster may lack files" for why in found.unchecked]


async def _open_steps(client: Client) -> list[str]:
    """Return a warning for each step after the recovery that should come before this one."""
    steps = (each for each in problems_of(await client.status()) if kind_of(each) in BEFORE_LIFT)
    return [f"an earlier step is open: {each.summary}" for each in steps]
