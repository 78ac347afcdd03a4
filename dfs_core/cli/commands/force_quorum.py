"""`dfs-core recovery force-quorum`: let one node continue after a majority of the voters was lost.

It pauses garbage collection until `recovery lift`.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.commands.node import data_dir_option, how_to_start
from dfs_core.cli.commands.unlock import enter_stopped_node
from dfs_core.cli.options import json_option
from dfs_core.cli.progress import PeriodicProgress
from dfs_core.cli.terminal import confirm_with_yes, out, printable, say
from dfs_core.problems.too_old import too_old
from dfs_core.util.format import counted, short_id

if TYPE_CHECKING:
    from dfs_core.model.ids import NodeId
    from dfs_core.server.quorum_recovery.force_quorum import ForcePlan, ForceResult

REPEAT_REVOCATIONS = (
    "warning: the lost changes may include revocations: repeat any recent 'access revoke', 'remove' or 'rotate'"
)
FOLLOW_UP = (
    "next: let a new machine join in place of each lost one ('dfs-core invite'), check your files, and finish with"
    " 'dfs-core recovery lift'"
)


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
    The cluster deletes nothing until 'dfs-core recovery lift'. If a majority may return, start those nodes instead.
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


def _describe_plan(plan: ForcePlan) -> list[str]:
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
    for node in plan.too_old:
        lines.append(str(too_old(short_id(node)).within("warning: ", ", so its files cannot be read yet")))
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
        "silent": plan.silent,
        "too_old": plan.too_old,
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
