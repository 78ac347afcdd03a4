"""Show which files a recovery has lost, or which have changed since a theft, and lead to getting them back."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import InvalidInput, MissingFilesFound
from dfs_core.client.texts.missing_files import THEFT_TIME, missing_summary, restored_state_text
from dfs_core.client.texts.timespec import last_ms, parse_moment
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.follow_up.plans import RECOVERY, THEFT, Plan
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, Tone, cell
from dfs_tui.widgets.confirm_dialogs import ask_text

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_TITLE = "Missing files"
_NAMED_MAX = 200


def _summary(found: MissingFilesFound) -> str:
    return missing_summary(found, min(len(found.files), _NAMED_MAX))


class MissingFiles(Controller):
    """The controller that keeps the last comparison for each plan."""

    def prepare(self) -> None:
        self._found: dict[Plan, tuple[Bridge, MissingFilesFound]] = {}
        self._is_checking = False

    def _result(self, plan: Plan) -> MissingFilesFound | None:
        bridge, found = self._found.get(plan, (None, None))
        return found if bridge is self.bridge else None

    def is_compared(self, plan: Plan) -> bool:
        return self._result(plan) is not None

    def forget_ended(self) -> None:
        """Forget the results of emergencies that are over, because they say nothing about a later one."""
        for plan in [*self._found]:
            if not any(step.problems for step in self.app.follow_up.progress(plan)):
                del self._found[plan]

    def check(self, plan: Plan) -> None:
        """Update the result of a recovery, which the node has ready. After a theft, the owner starts the comparison."""

        async def update() -> None:
            try:
                await self._compare(self.bridge, RECOVERY, None)
            finally:
                self._is_checking = False

        if plan is RECOVERY and not self._is_checking:
            self._is_checking = True
            self.run(update(), "missing files")

    async def _compare(self, bridge: Bridge, plan: Plan, since_ms: int | None) -> None:
        # Only the first page is kept, because a thief may have changed a million files.
        call = bridge.source.call(lambda client: client.missing_files(since_ms, on_page=lambda files: None))
        found = await bridge.result_or_error(call)
        if isinstance(found, str):
            found = MissingFilesFound(unchecked=[f"the files are not checked: {found}"])
        self._found[plan] = bridge, found
        self.app.draw_soon()

    def summary(self, plan: Plan) -> tuple[str, Tone]:
        """Return a short text with the first names, and its tone."""
        if (found := self._result(plan)) is None:
            return f"{_TITLE}: not checked {'until you say when it happened' if plan is THEFT else 'yet'}.", "warn"
        if found.total:
            names = ", ".join(each.key for each in found.files[:_NAMED_MAX])
            return f"{_summary(found)}: {names}", "bad"
        if found.unchecked:
            return f"{_TITLE}: {'; '.join(found.unchecked)}.", "warn"
        return f"{_TITLE}: {'; '.join(filter(None, (missing_summary(found), restored_state_text(found))))}.", "good"

    def ask_time(self, then: Callable[[], object], error: str = "") -> None:
        """Ask when the theft happened, compare the files with those of that time, and call `then`."""

        async def compare(since_ms: int) -> None:
            self.show_message("Comparing the files with a vault's snapshot.")
            await self._compare(self.bridge, THEFT, since_ms)
            self.app.status.notices.end_information()
            then()

        def parse(text: str) -> None:
            try:
                since_ms = last_ms(parse_moment(text))
            except InvalidInput as invalid:
                self.ask_time(then, fmt.sentence(str(invalid)))
            else:
                self.run(compare(since_ms), "missing files")

        self.ask(ask_text(_TITLE, error or f"{THEFT_TIME}.", self.glyphs), parse)

    def show(self, plan: Plan) -> None:
        """Name the files, after finding out which they are if that is not known."""

        async def compare() -> None:
            await self._compare(self.bridge, RECOVERY, None)
            self._list(RECOVERY)

        if plan is RECOVERY:
            self.run(compare(), "missing files")
        elif self.is_compared(THEFT):
            self._list(THEFT)
        else:
            self.ask_time(partial(self._list, THEFT))

    def _list(self, plan: Plan) -> None:
        if (found := self._result(plan)) is None:
            return
        follow_up = self.app.follow_up
        text: list[str | Cell] = [fmt.sentence(each) for each in (_summary(found), *found.unchecked)]
        text += [cell(fmt.printable(f"  {each.state}: {each.key}"), "strong") for each in found.files[:_NAMED_MAX]]
        if len(found.files) > _NAMED_MAX:
            text.append("'dfs-core recovery missing' lists the others.")
        answers = [Answer("Back", partial(follow_up.open_page, plan), harmless=True, key="b")]
        if found.files and found.arrived_ms:
            answers.append(Answer("Recover them", partial(self._recover, found), harmless=True, key="r"))
        if plan is THEFT:
            again = partial(self.ask_time, partial(self._list, THEFT))
            answers.append(Answer("Other time", again, harmless=True, key="t"))
        else:
            answers.append(Answer("Open Files", partial(self.app.enter, "keys"), harmless=True, key="o"))
        answers.append(Answer("Snapshots", follow_up.do_recover_files, harmless=True, key="s"))
        self.confirm(_TITLE, text, *answers)

    def _recover(self, found: MissingFilesFound) -> None:
        self._found.pop(THEFT, None)  # storing the files outdates it
        self.app.follow_up.lost_files.from_snapshot(found.vaults, found.arrived_ms)
