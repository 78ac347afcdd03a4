"""Show the owner, page by page, what a thief may have changed or a recovery may have brought back.

Only the last answer ends the step, and enter does not give it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client import InvalidInput, MissingFilesFound
from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.client.texts.link_issuers import is_issuer
from dfs_core.client.texts.missing_files import THEFT_TIME, missing_summary
from dfs_core.client.texts.setting_text import format_value
from dfs_core.client.texts.timespec import last_ms, parse_moment
from dfs_core.problems.follow_up_kinds import THEFT_REVIEW
from dfs_core.problems.problem import Problem
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.confirm_dialogs import ask_text

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge


_FILES_SHOWN = 8


class _Page(NamedTuple):
    title: str
    advice: str
    rows: Sequence[str]
    change: str  # the label of the answer that leaves the review
    action: str  # and its action
    asks_time: bool = False  # it shows nothing until the owner has said when the theft happened


class Review(Controller):
    """The dialogs of the steps `theft_review` and `lost_changes`."""

    def begin(self, problem: Problem) -> None:
        self.run(self._fetch(self.bridge, problem), "review")

    async def _fetch(self, bridge: Bridge, problem: Problem) -> None:
        read = _after_theft if problem.kind == THEFT_REVIEW.name else _after_recovery
        pages = await bridge.result_or_error(bridge.source.call(read))
        if isinstance(pages, str):
            self.show_message(f"The cluster cannot be checked now: {pages}", Level.ERROR)
        else:
            self._show(problem, pages, 0)

    def _ask_time(self, problem: Problem, pages: Sequence[_Page], error: str = "") -> None:
        def compare(text: str) -> None:
            try:
                since_ms = last_ms(parse_moment(text))
            except InvalidInput as invalid:
                self._ask_time(problem, pages, fmt.sentence(str(invalid)))
            else:
                self.run(self._compare(self.bridge, problem, pages, since_ms), "review")

        self.ask(ask_text("Missing files", error or f"{THEFT_TIME}.", self.glyphs), compare)

    async def _compare(self, bridge: Bridge, problem: Problem, pages: Sequence[_Page], since_ms: int) -> None:
        self.show_message("Comparing the files with a vault's snapshot.", Level.INFO)
        found = await bridge.result_or_error(bridge.source.call(lambda client: client.missing_files(since_ms)))
        if isinstance(found, str):
            found = MissingFilesFound(unchecked=[f"the files are not checked: {found}"])
        self._show(problem, [*pages[:-1], _missing_files(found)], len(pages) - 1)

    def _show(self, problem: Problem, pages: Sequence[_Page], at: int) -> None:
        page = pages[at]
        change = Answer(page.change, partial(self.app.perform, page.action), harmless=True, key="o")
        proceed = Answer("All right, next", partial(self._show, problem, pages, at + 1), harmless=True, key="r")
        if at + 1 == len(pages):
            end = partial(self.app.follow_up.end, problem.kind, "everything is checked")
            proceed = Answer("All is checked", end, key="a")
        answers = [proceed, change]
        if page.asks_time:
            answers = [Answer(page.change, partial(self._ask_time, problem, pages), harmless=True, key="w"), proceed]
        rows = [cell(f"  {fmt.printable(row)}", "strong") for row in page.rows]
        text: list[str | Cell] = [page.advice, "", *rows] if rows else [page.advice]
        self.confirm(f"Check {at + 1} of {len(pages)}: {page.title}", text, *answers)


async def _after_theft(client: Client) -> list[_Page]:
    listed = (await client.settings()).settings
    changed = [
        f"{each.name}: {format_value(each.name, each.value)} (default: {format_value(each.name, each.default)})"
        for each in listed
        if each.value != each.default
    ]
    settings = "Reset each setting that you did not change yourself." if changed else "All have their default."
    files = (
        "Not checked yet. A thief can delete files or replace them, and the vaults keep the earlier ones for 30 days."
    )
    return [
        await _nodes(client, "Remove each node that you do not know, as stolen: it would get a new secret too."),
        await _access(client, "End each access that you do not know, or whose key was saved on the stolen machine."),
        _Page("settings", settings, changed, "Open Settings", "settings"),
        _Page("missing files", files, [], "Say when it happened", "", asks_time=True),
    ]


def _missing_files(found: MissingFilesFound) -> _Page:
    advice = " ".join(fmt.sentence(each) for each in (*found.unchecked, missing_summary(found)))
    rows = [f"{each.state}: {each.key}" for each in found.files[:_FILES_SHOWN]]
    if found.total > len(rows):
        rows.append(f"and {found.total - len(rows):,} more, which 'dfs-core recovery missing' lists")
    return _Page("missing files", fmt.printable(advice), rows, "Look in the vaults", "recover_files")


async def _after_recovery(client: Client) -> list[_Page]:
    secret = (await client.secret_epochs()).epochs[-1].number
    shared = (await client.status()).shared_address
    rest = (
        "If you had replaced the secret or changed the shared address shortly before, do it again. After a restore,"
        " also set the expected backups again."
    )
    state = [f"version {secret} of the secret", f"shared address: {shared.host or 'none'}"]
    return [
        await _nodes(client, "If you had removed one of these nodes, remove it again."),
        await _access(client, "If you had ended the access of one of these, end it again."),
        _Page("the rest", rest, state, "New secrets", "new_secrets"),
    ]


async def _nodes(client: Client, advice: str) -> _Page:
    peers = [each for each in await client.peers() if each.member_state != "removed"]
    rows = [f"{each.name}: {each.role} node at {', '.join(each.addresses[:1]) or 'no known address'}" for each in peers]
    return _Page("nodes", advice, rows, "Open Nodes", "view_nodes")


async def _access(client: Client, advice: str) -> _Page:
    rows = [f"operator {each.name}: can {each.can}" for each in await client.operators()]
    for key in await client.list_access():
        allows = "signs links" if is_issuer(key) else " in ".join(describe_access(key))
        rows.append(f"access key {key.name}: {allows}, since {fmt.when(key.created_ms / 1000)}")
    return _Page(
        "operators and access keys", advice if rows else "There are none.", rows, "Open Sharing", "view_gateways"
    )
