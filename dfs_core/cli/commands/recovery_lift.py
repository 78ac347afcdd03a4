"""`dfs-core recovery lift`: finish a recovery, so that the cluster deletes again.

At a terminal, it also takes the steps that end only with the owner's word. With --yes or without a terminal, nobody
has given that word, so those steps stay open.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from dfs_core.cli.giving_up import confirm_giving_up, give_up, survey
from dfs_core.cli.options import label_of, with_node, yes_option
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import OK
from dfs_core.cli.terminal import confirmed, out, read_answer, say, say_all
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.operations.lost_files import LostFiles, is_deletion_paused
from dfs_core.client.texts.cluster_review import access_key_lines, node_lines, operator_lines
from dfs_core.client.texts.missing_files import missing_summary, restored_state_text
from dfs_core.encoding.admin_messages import MissingFilesFound
from dfs_core.errors import InvalidInput
from dfs_core.model.members.member import require_permission
from dfs_core.problems.cluster_kinds import FILES_INCOMPLETE
from dfs_core.problems.follow_up_kinds import BEFORE_LIFT, LOST_CHANGES, LOST_MACHINES, NEWER_FILES
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.too_old import too_old
from dfs_core.util.format import counted, escaped, shell_line, short_id

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.encoding.control_messages import NodeStatus
    from dfs_core.problems.problem import Problem

_ENDED_BY_REVIEW = (LOST_CHANGES, NEWER_FILES)
_FILES_QUESTION = "Are your files checked, so that the cluster may delete again?"
_REVIEW_QUESTION = "Is all this checked, so that the cluster may delete again?"


@click.command()
@yes_option
@with_node
async def lift(client: Client, yes: bool) -> int:
    """Finish a recovery: let the cluster delete old versions and unused data again.

    'recovery restore' and 'recovery force-quorum' have paused that, because such data may belong to files that only
    the lost nodes knew about. First check that all files are present.

    On a terminal, the command asks whether somebody else has a lost machine. It then shows what the recovery may have
    undone, the members, the access keys and the missing files. Your confirmation ends the steps lost_changes and
    newer_files. It warns of nodes that are offline, vaults that are not checked, and other open steps. If files have
    lost their data, a separate question offers to give them up, as 'dfs-core lost --give-up-all' does.

    With --yes or without a terminal, it only warns: it ends no step, and removes no file. If a surviving node or a
    vault knows files that the cluster has lost, it needs --yes without a terminal.
    """
    require_permission(client.permission, "manage")
    if yes or not sys.stdin.isatty():
        await _lift_unattended(client, yes=yes)
        return OK
    return await _lift_with_owner(client)


async def _lift_unattended(client: Client, *, yes: bool) -> None:
    missing, status = await _state_of_recovery(client)
    _show_restored_state(missing)
    lost_file_warnings = _lost_file_warnings(status)
    warnings = [*lost_file_warnings, *_unchecked_warnings(status, missing)]
    _warn([*warnings, *map(_open_step_warning, _open_steps(status))])
    if lost_file_warnings and not yes:
        confirmed(_FILES_QUESTION)  # raises the error that asks for --yes
    await _resume_deleting(client)


async def _lift_with_owner(client: Client) -> int:
    with confirmed_reads():  # a node lists no steps until it has a majority
        access_keys = await with_wait_notice(client, access_key_lines(client))
    missing, status = await _state_of_recovery(client)
    steps = _open_steps(status)
    questions = [step for step in steps if kind_of(step) is LOST_MACHINES]
    reviewed_steps = [step for step in steps if kind_of(step) in _ENDED_BY_REVIEW]
    other_steps = [step for step in steps if step not in questions and step not in reviewed_steps]
    for step in questions:
        if not await _settle_lost_machines(client, step):
            return OK

    if reviewed_steps:
        await _show_review(client, reviewed_steps, access_keys)
    _show_restored_state(missing)
    _show_missing_files(missing)
    warnings = [*_lost_file_warnings(status), *_unchecked_warnings(status, missing)]
    warnings += map(_open_step_warning, other_steps)
    _warn(warnings)
    to_give_up = await _offer_giving_up(client)

    question = _REVIEW_QUESTION if reviewed_steps else _FILES_QUESTION
    if (steps or warnings) and not confirmed(question):
        out("not confirmed: deleting is not resumed, and no file is given up")
        return OK
    if reviewed_steps:
        await client.dismiss_suggestion(*(step.kind for step in reviewed_steps))
    try:
        await _resume_deleting(client)
    except InvalidInput:  # there is nothing to lift, but the steps outlast an earlier `lift --yes`
        if not (questions or reviewed_steps):
            raise
        out("the cluster was already deleting again")
    return await give_up(client, to_give_up) if to_give_up else OK


async def _offer_giving_up(client: Client) -> LostFiles | None:
    """Return the files that have lost their data, if the owner gives them up. That can run only after the pause."""
    if not await is_deletion_paused(client):
        return None
    lost = await survey(client)
    if lost.versions and confirm_giving_up(lost):
        return lost
    return None


async def _settle_lost_machines(client: Client, step: Problem) -> bool:
    """Ask whether somebody else has a lost machine. End the step and return True only if the answer is no."""
    answer = read_answer(f"{escaped(step.summary)} Type 'no' if not: ")
    if answer in ("no", "n"):
        await client.dismiss_suggestion(LOST_MACHINES.name)
        return True
    say("nothing was changed. If somebody else may have one of them, run this first; it covers them all:")
    out(shell_line(["dfs-core", *LOST_MACHINES.checked_command(step)]))
    return False


async def _show_review(client: Client, steps: Sequence[Problem], access_keys: Sequence[str]) -> None:
    for step in steps:
        say(step.text)
    _show_list("members", [*await node_lines(client), *await operator_lines(client)])
    _show_list("access keys", access_keys or ["none"])


def _show_restored_state(missing: MissingFilesFound) -> None:
    if text := restored_state_text(missing):
        say(text)


def _show_missing_files(missing: MissingFilesFound) -> None:
    if missing.files:
        _show_list(missing_summary(missing), [f"{file.state}: {file.key}" for file in missing.files])
    else:
        say(missing_summary(missing))


def _show_list(heading: str, lines: Sequence[str]) -> None:
    say(f"{heading}:")
    for line in lines:
        say_all(f"  {escaped(line)}")


async def _resume_deleting(client: Client) -> None:
    await with_wait_notice(client, client.lift_hold())
    out("the cluster deletes old versions and unused data again")


def _open_steps(status: NodeStatus) -> list[Problem]:
    return [problem for problem in status.problems if kind_of(problem) in BEFORE_LIFT]


async def _state_of_recovery(client: Client) -> tuple[MissingFilesFound, NodeStatus]:
    """Return the files that the recovery has lost, and the node's status.

    The status comes second, because the first request makes a node that has just joined fetch the open steps.
    """
    return await client.missing_files(), await client.status()


def _warn(warnings: Sequence[str]) -> None:
    for warning in warnings:
        say(f"warning: {warning}")


def _open_step_warning(step: Problem) -> str:
    return f"an earlier step is open: {step.text}"


def _lost_file_warnings(status: NodeStatus) -> list[str]:
    """Return a warning for each node or vault whose old catalog lists files that the cluster has lost."""
    warnings = []
    for problem in status.problems:
        if kind_of(problem) is FILES_INCOMPLETE:
            warnings.append(f"{problem.summary}. This makes the remaining parts deletable")
    labels = {peer.node: label_of(peer) for peer in status.peers}
    for node, files in status.abandoned_files.items():
        warnings.append(
            f"{labels.get(node, short_id(node))} knows {counted(files, 'file')} that the cluster has lost. This makes"
            " their data deletable: 'dfs-core status' shows how to get them back"
        )
    return warnings


def _unchecked_warnings(status: NodeStatus, missing: MissingFilesFound) -> list[str]:
    """Return a warning for each reason why files may be missing unnoticed: an offline node, or an unchecked vault."""
    warnings = []
    for peer in status.peers:
        if peer.too_old:
            why = too_old(label_of(peer))
            warnings.append(str(why.within(after=". It may have files that the cluster lacks")))
        elif peer.role == "full" and peer.member_state != "removed" and peer.liveness not in ("self", "up"):
            warnings.append(
                f"{label_of(peer)} is offline. If it has not rejoined since the recovery, it may know files that the"
                " cluster lacks, and this makes their data deletable: start it first"
            )
    warnings += [f"{why}. The cluster may lack files" for why in missing.unchecked]
    return warnings
