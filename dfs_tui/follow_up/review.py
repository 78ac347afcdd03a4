"""Show the owner what a thief may have changed, or a recovery may have brought back.

One review serves both emergencies. Only its answer "All is checked" ends their steps, and enter does not give it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import DfsError
from dfs_core.client.texts.cluster_review import access_key_lines, node_lines, operator_lines
from dfs_core.problems.follow_up_kinds import LOST_CHANGES, THEFT_REVIEW
from dfs_core.problems.problem import Problem
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.follow_up.plans import THEFT
from dfs_tui.settings.tasks import label_of
from dfs_tui.settings.titles import shown_value, title_of
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.confirm_dialogs import Choice

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge

_ADVICE = {
    THEFT_REVIEW.name: "Remove or reset all that you do not know, and end each access whose key the thief has.",
    LOST_CHANGES.name: "Repeat each recent change that is undone here. After a restore, also set the expected backups"
    " again. If a lost machine served S3 or the drive, start them again in Sharing, and give each device the new"
    " address and authority.",
}
# The label, action and advice of each way to change something.
_CHANGES = (
    ("Report a theft", "stolen", "an unknown node or operator would get new secrets too"),
    ("Open Nodes", "view_nodes", "remove a node again"),
    ("Open Sharing", "view_gateways", "access keys, S3, the drive and the shared address"),
    ("Open Settings", "settings", "reset a setting"),
    ("Open Alerts", "alerts", "a thief knows the addresses of the receivers"),
    ("New secrets", "new_secrets", "this also ends the open invitations"),
)
_LABEL_WIDTH = 16


class Review(Controller):
    """The dialog of the steps `theft_review` and `lost_changes`."""

    def begin(self, problem: Problem) -> None:
        listed = {each.kind for each in (problem, *self.app.follow_up.open_steps())}
        self.run(self._fetch(self.bridge, [step for step in _ADVICE if step in listed]), "review")

    async def _fetch(self, bridge: Bridge, steps: Sequence[str]) -> None:
        listed = await bridge.result_or_error(bridge.source.call(_sections))
        if isinstance(listed, str):
            self.show_message(f"The cluster cannot be checked now: {listed}", Level.ERROR)
        else:
            self._show(steps, listed)

    def _show(self, steps: Sequence[str], sections: dict[str, list[str]]) -> None:
        follow_up = self.app.follow_up
        text: list[str | Cell] = [" ".join(_ADVICE[step] for step in steps)]
        answers = [
            Answer("All is checked", partial(follow_up.end, steps, "everything is checked"), key="a"),
            Answer("Change", self._offer_changes, harmless=True, key="c"),
        ]
        if THEFT_REVIEW.name in steps:
            files, tone = follow_up.missing_files.summary(THEFT)
            text.append(cell(fmt.clip(fmt.printable(files), 200, self.glyphs.ellipsis), tone))
            if follow_up.missing_files.is_compared(THEFT):
                show = partial(follow_up.missing_files.show, THEFT)
                answers.append(Answer("Missing files", show, harmless=True, key="f"))
            else:
                ask = partial(follow_up.missing_files.ask_time, partial(self._show, steps, sections))
                answers.insert(0, Answer("Say when", ask, harmless=True, key="w"))
        text.append("")
        for label, rows in sections.items():
            for at, row in enumerate(rows or ["none"]):
                text.append(((fmt.pad("" if at else label, _LABEL_WIDTH), "dim"), (fmt.printable(row), "strong")))
        self.confirm("Review the cluster", text, *answers)

    def _offer_changes(self) -> None:
        choices = [Choice(label, partial(self.app.perform, action), text) for label, action, text in _CHANGES]
        self.choose_from("What needs a change?", choices)


async def _sections(client: Client) -> dict[str, list[str]]:
    """Return the rows of the review, by their heading."""
    return {
        "Nodes": await node_lines(client),
        "Operators": await operator_lines(client),
        "Invitations": await _invitations(client),
        "Access keys": await access_key_lines(client),
        "Alerts go to": [label_of(each) for each in (await client.alerts()).receivers],
        "Settings": await _changed_settings(client),
        "Secret": [f"version {(await client.secret_epochs()).epochs[-1].number}"],
        "Shared address": [(await client.status()).shared_address.host or "none"],
    }


async def _invitations(client: Client) -> list[str]:
    try:
        nodes = await client.open_invitations()
    except DfsError as error:  # the review still shows all else
        return [f"not checked: {error}"]
    rows = []
    for node in nodes:
        if node.unchecked:
            rows.append(f"{node.name} is not checked: {node.unchecked}")
        rows += [f"{count} open from {node.name}, role {role}" for role, count in Counter(node.roles).items()]
    return rows


async def _changed_settings(client: Client) -> list[str]:
    changed = [each for each in (await client.settings()).settings if each.value != each.default]
    rows = []
    for each in changed:
        value, default = shown_value(each.name, each.value), shown_value(each.name, each.default)
        rows.append(f"{title_of(each.name)}: {value} (default: {default})")
    return rows or ["all have their default"]
