"""Give up all lost files, as `dfs-core lost --give-up-all` does."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client.operations.lost_files import (
    IntactVersion,
    LostFiles,
    give_up_lost_files,
    is_deletion_paused,
    survey_lost_files,
)
from dfs_core.client.texts import lost_files_text as texts
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import cell
from dfs_tui.widgets.text_dialog import TextDialog, text_width

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_PAUSED = (
    "The cluster deletes nothing until the recovery is finished, so no file can be given up yet.",
    "",
    "The last step of the recovery offers to give up the lost files.",
)


class GivingUp(Controller):
    """The dialogs that come before the lost files are given up."""

    async def begin(self, bridge: Bridge) -> None:
        if await bridge.result_or_error(bridge.source.call(is_deletion_paused)) is True:
            self._offer_to_finish_recovery()
            return
        self.show_message("Searching for the lost files")
        lost = await bridge.result_or_error(bridge.source.call(survey_lost_files, wait_s=None))
        if isinstance(lost, str):
            self.show_message(f"The lost files cannot be listed: {lost}", Level.ERROR)
        elif lost.versions:
            text = [fmt.printable(line) for line in texts.question_lines(lost)]
            give_up = Answer("Give up", lambda: self.run(self._give_up_and_report(bridge, lost), "give up"))
            self.confirm(texts.question_title(lost), text, give_up, danger=True)
        else:
            bridge.note(Level.WARNING, fmt.sentence(texts.nothing_lost_text(lost)))

    async def _give_up_and_report(self, bridge: Bridge, lost: LostFiles) -> None:
        if lines := await give_up_all(bridge, lost):
            width = text_width(self.app.size.width)
            wrapped = [cell(part) for line in lines for part in fmt.wrap(line, width)]
            dialog = TextDialog("Files with an earlier version", wrapped, self.glyphs)
            self.show_dialog(dialog, missed="The log names the files that have an earlier version.")

    def _offer_to_finish_recovery(self) -> None:
        follow_up = self.app.follow_up
        if follow_up.may_lift():
            answer = Answer("Finish the recovery", follow_up.ask_to_lift, harmless=True)
        else:
            answer = Answer("Open To do", partial(self.app.perform, "to_do"), harmless=True)
        self.confirm("Finish the recovery first", _PAUSED, answer)


async def give_up_all(bridge: Bridge, lost: LostFiles) -> list[str]:
    """Give up the files, and return the lines about those with an intact version. The log gets these lines too."""
    lines: list[str] = []

    def report(intact: IntactVersion) -> None:
        lines.append(fmt.printable(texts.intact_version_text(intact)))

    with bridge.track_action("dfs-core lost --give-up-all", "Not all lost files were given up") as action:
        progress = partial(action.advance, participle="deleted")
        try:
            work = partial(give_up_lost_files, lost=lost, progress=progress, report=report)
            outcome = await bridge.source.call(work, wait_s=None)
        finally:  # a second run would not name the files that this one has changed
            for line in lines:
                bridge.announce(line)
        for failure in outcome.failures:
            bridge.note(Level.WARNING, fmt.printable(failure))
        action.message = texts.outcome_text(outcome)
        if outcome.left:
            action.message += f"; {texts.left_text(outcome)}"
            action.level = Level.WARNING
    bridge.source.refresh()
    return lines
