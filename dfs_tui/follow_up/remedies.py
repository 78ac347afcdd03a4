"""The remedies of the problems that follow a theft or a recovery. The first choice of each is harmless."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.problems import cluster_kinds
from dfs_core.problems import follow_up_kinds as kinds
from dfs_core.problems.kind import Kind
from dfs_core.problems.problem import Problem
from dfs_core.util.format import short_id
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.follow_up.plans import RECOVERY
from dfs_tui.follow_up.review import Review
from dfs_tui.nodes.state import RESPONDING, node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import Choice

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp

Step = Callable[["DfsApp", Problem], Choice | None]  # None if it cannot be taken here

_END_THEFT = (
    "Do this only if nobody else has had the machine or the sheet, or if you accept the risk.",
    "",
    "The cluster forgets the remaining steps. A thief who knows the secret can then use each older access key, and"
    " decrypt new files too.",
)


def _choice(label: str, start: Callable[[DfsApp, Problem], object]) -> Step:
    return lambda app, problem: None if app.read_only else Choice(label, partial(start, app, problem))


def _action(label: str, action: str) -> Step:
    return _choice(label, lambda app, _: app.perform(action))


def _owners_word(label: str, question: str) -> Step:
    """Return the step that ends the problem once the user has confirmed `label`."""

    def ask(app: DfsApp, problem: Problem) -> None:
        text = [fmt.sentence(problem.statement), "", "The cluster does not remind you of this again."]
        app.follow_up.ask_to_end(problem.kind, question, text, label)

    return _choice(label, ask)


def _older_keys(app: DfsApp) -> list[Problem]:
    return [each for each in app.follow_up.open_steps() if each.kind == kinds.THEFT_ACCESS_KEY.name]


def _revoke_one(app: DfsApp, problem: Problem) -> None:
    keys = _older_keys(app)
    if len(keys) < 2:
        app.follow_up.ask_to_revoke([problem])
        return
    choices = [Choice("Revoke", partial(app.follow_up.ask_to_revoke, [each]), each.summary) for each in keys]
    app.follow_up.choose_from("Which access key?", choices)


def _revoke_all(app: DfsApp, _: Problem) -> Choice | None:
    keys = _older_keys(app)
    if app.read_only or len(keys) < 2:
        return None
    return Choice(f"Revoke all {len(keys)} older keys", partial(app.follow_up.ask_to_revoke, keys))


def _ask_whereabouts(app: DfsApp, problem: Problem) -> None:
    text = ["Whoever has a lost full node knows the cluster's secrets and access keys. To do then leads to new ones."]
    stolen = Answer("Somebody may have one", app.follow_up.report_secrets, key="s")
    safe = Answer("Destroyed, or with me", partial(app.follow_up.end, [problem.kind], "nobody else has them"), key="d")
    app.follow_up.confirm("Where are the lost machines?", text, stolen, safe)


def _show_reconnection(app: DfsApp, problem: Problem) -> None:
    vaults = [row.address for row in node_rows(app.bridge.view) if row.role == "vault" and row.state in RESPONDING]
    command = CoreCommand(("status", "--connect", next(iter(vaults), "VAULT")), machine="each operator's machine")
    text = [fmt.sentence(problem.statement), "The step ends once each has used the cluster after this command."]
    app.terminal.offer("Reconnect the operators", text, command)


def _abandoned_files(app: DfsApp, problem: Problem) -> Choice | None:
    keepers = [problem.remedy.node] if problem.remedy.node else problem.nodes  # a full node keeps a vault's snapshot
    row = next((row for row in node_rows(app.bridge.view) if short_id(row.node) in keepers), None)
    if row is None:
        return None
    return Choice("Get the files back", partial(app.follow_up.lost_files.from_node, row), f"from {row.name}")


def _check_files(app: DfsApp, _: Problem) -> Choice:
    return Choice("Check the files", partial(app.follow_up.missing_files.show, RECOVERY))


def _lift(app: DfsApp, _: Problem) -> Choice | None:
    if not app.follow_up.may_lift():
        return None
    return Choice("Resume deleting", app.follow_up.ask_to_lift, "asks about the open steps, and finishes")


_REVIEW = _choice("Review the cluster", lambda app, problem: Review(app).begin(problem))
_END = _choice(
    "End these steps",
    lambda app, _: app.follow_up.ask_to_end(kinds.THEFT, "End the steps after the theft?", _END_THEFT, "End them"),
)
_SKIP = _owners_word("Skip this step", "Skip this step?")

FOLLOW_UP_STEPS: Mapping[Kind, Sequence[Step]] = {
    kinds.THEFT_REVIEW: [_REVIEW, _END],
    kinds.THEFT_SECRET: [_choice("Replace the secret", lambda app, problem: app.follow_up.rotate(problem)), _END],
    kinds.THEFT_ACCESS_KEY: [_choice("Revoke a key", _revoke_one), _revoke_all, _END],
    kinds.THEFT_AUTHORITY: [_choice("Replace the authority", lambda app, _: app.do("replace_authority")), _END],
    kinds.LOST_MACHINES: [_choice("Say where they are", _ask_whereabouts)],
    kinds.LOST_CHANGES: [_REVIEW],
    kinds.NODES_NOT_REPLACED: [_choice("Add a machine", lambda app, _: app.machines.add("node")), _SKIP],
    kinds.OPERATORS_UNAWARE: [_choice("Show the command", _show_reconnection), _SKIP],
    kinds.NEWER_FILES: [
        _action("Open Sync", "view_folders"),
        _action("Store files", "store"),
        _owners_word("They are uploaded", "Are the newer files uploaded?"),
    ],
    kinds.ALERTS_LOST: [_action("Set up alerts", "alerts"), _SKIP],
    cluster_kinds.FILES_ABANDONED: [_abandoned_files, _check_files, _lift],
    cluster_kinds.FILES_INCOMPLETE: [_action("Store files", "store"), _check_files, _lift],
    cluster_kinds.GC_PAUSED: [_check_files, _lift],
}
