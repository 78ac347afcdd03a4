"""Measure the space while the box Space is selected, and free space on request."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import Freeable, FreeableFound
from dfs_core.client.operations.purged_name_settings import notes_after_free, paths_at_stake
from dfs_core.client.texts.change_preview_text import HARMLESS
from dfs_core.client.texts.space_text import (
    available,
    folders_to_free,
    free_command,
    freed_lines,
    freed_warnings,
    paused_note,
)
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import SpaceMeasured
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import NoResponse
from dfs_tui.space.render import folder_text, loss_lines, purge_lines, purge_question
from dfs_tui.space.state import GROUPS, fingerprint
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import Choice, ask_text, ask_word
from dfs_tui.widgets.format import printable, sentence

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge

# A measurement reads all chunk references and walks all data directories. It is therefore repeated only after a
# change, and only after a pause that is a multiple of its duration.
PAUSE_S_MIN, PAUSE_FACTOR = 2.0, 5
WAIT_S = 86_400.0  # the client gives up by itself once the node stops making progress
RETRY_S = 5.0  # after a failed measurement
UNCHANGED_S = 60.0  # the pause after which it is repeated anyway, since some changes show in no report


class SpaceActions(Controller):
    """The controller of the box Space."""

    def prepare(self) -> None:
        self._measuring: Bridge | None = None
        self._measured: object = None  # the `fingerprint` at the start of the last measurement
        self._measured_on: Bridge | None = None
        self._is_requested = False  # whether `measure_soon` was called since the last measurement began
        self._ended_at = self._pause_s = 0.0

    @property
    def is_measuring(self) -> bool:
        return self._measuring is self.bridge

    @property
    def is_outdated(self) -> bool:
        """Whether the nodes have reported a change since the last measurement began."""
        return self._measured != fingerprint(self.bridge.view)

    def measure_soon(self) -> None:
        """Measure at the next `poll_when_due`, even if nothing seems to have changed."""
        self._is_requested = True

    def poll_when_due(self) -> None:
        """Start a measurement if the box Space is selected and its figures may be out of date."""
        if not self.app.is_drawn or self.app.pane.part != "space" or self.is_measuring:
            return
        pause_s = self._pause_s + (0.0 if self.is_outdated else UNCHANGED_S)
        is_due = (
            self._is_requested or self._measured_on is not self.bridge or self.bridge.now() >= self._ended_at + pause_s
        )
        if is_due and self.bridge.view.freshest is not None:
            self._measuring = self.bridge
            self.run(self._measure(), "space", "space", exclusive=True)

    async def _measure(self) -> FreeableFound | str:
        """Measure the space, and post the result or the error message as a `SpaceMeasured` event."""
        bridge = self._measuring = self.bridge
        state, begun, self._is_requested = fingerprint(bridge.view), bridge.now(), False
        self.app.draw_soon()
        try:
            found = await bridge.result_or_error(bridge.source.call(lambda client: client.space(), wait_s=WAIT_S))
        finally:
            if self._measuring is bridge:
                self._measuring = None
        self._measured, self._measured_on, self._ended_at = state, bridge, bridge.now()
        self._pause_s = max(PAUSE_S_MIN, PAUSE_FACTOR * (self._ended_at - begun))
        if isinstance(found, str):
            self._measured, self._pause_s = None, RETRY_S
        bridge.receive(SpaceMeasured(found, bridge.wall()))
        self.app.draw_soon()
        return found

    def do_free_space(self) -> None:
        """Select the box Space, and offer to delete everything that can be deleted."""
        self.app.enter("space")
        self._measuring = self.bridge
        self.run(self._offer([group.kind for group in GROUPS]), "free")

    def offer_history_of(self, folder: str) -> None:
        self.run(self._offer([group.kind for group in GROUPS], folder), "free")

    def _selected_kind(self) -> str:
        """Return the kind of data in the selected row, or "" if it cannot be freed."""
        return next((each.kind for each in GROUPS if each.name == self.app.pane.main_table().cursor_id), "")

    def can_free_selected(self) -> bool:
        return bool(self._selected_kind())

    def do_free_selected(self) -> None:
        kind = self._selected_kind()
        if not kind:
            self.show_message("This row cannot be freed here; select one with a size under FREEABLE.", Level.WARNING)
        else:
            self.run(self._offer([kind]), "free")

    async def _offer(self, kinds: Sequence[str], folder: str | None = None) -> None:
        """Measure again, so that the question names current sizes, and delete `kinds` if the user confirms."""
        if self.refuse_without_majority("free up space"):
            return
        self.show_message("Measuring what can be freed ...")
        if folder is None:
            found = await self._measure()
        else:  # the box keeps the figures of the whole cluster
            measuring = self.bridge.source.call(lambda client: client.space(folder=folder), wait_s=WAIT_S)
            found = await self.bridge.result_or_error(measuring)
        self.app.status.notices.end_information()
        if isinstance(found, str):
            self.show_message(found, Level.WARNING)
            return
        if found.paused:
            self.show_message(sentence(paused_note(found)), Level.WARNING)
            return
        offered = [each for each in available(found) if each.kind in kinds]
        if not offered:
            is_everything = len(kinds) > 1 and folder is None
            self.show_message("Nothing can be deleted to free up space." if is_everything else "Nothing to free here.")
            return
        self._ask_how(offered, found)

    def _ask_how(self, offered: Sequence[Freeable], found: FreeableFound) -> None:
        """Offer the ways to free `offered`, beginning with the one that loses the least."""
        harmless = [each for each in offered if each.kind in HARMLESS]
        history = [each.kind for each in offered if each.kind not in HARMLESS]
        answers = []
        if harmless:
            answers.append(Answer("Free without losing files", partial(self._delete, harmless, found)))
        if not found.folder and folders_to_free(found, history):
            answers.append(Answer("One folder ...", partial(self._choose_folder, history, found), harmless=True))
        if not answers:
            self._ask_purge(offered, found)
            return
        if history:
            answers.append(Answer("Purge all ...", partial(self._ask_purge, offered, found), harmless=True))
        self.confirm("Free up space?", loss_lines(offered, found), *answers, danger=True)

    def _choose_folder(self, kinds: Sequence[str], found: FreeableFound) -> None:
        def offer(folder: str) -> None:
            self.run(self._offer(kinds, folder), "free")

        def ask_path() -> None:
            self.ask(ask_text("Free which folder?", "The whole path of the folder.", self.glyphs), offer)

        choices = [
            Choice(printable(each.folder), partial(offer, each.folder), folder_text(each, kinds))
            for each in folders_to_free(found, kinds)
        ]
        self.choose_from("Free which folder?", [*choices, Choice("Another folder ...", ask_path)])

    def _ask_purge(self, chosen: Sequence[Freeable], found: FreeableFound) -> None:
        """Ask for a typed confirmation, because `chosen` includes old versions or deleted files."""
        text = purge_lines(chosen, found)
        dialog = ask_word(purge_question(chosen), "purge", text, self.glyphs, label="confirm", answer="Purge them")
        self.ask(dialog, lambda _: self._delete(chosen, found))

    def _delete(self, chosen: Sequence[Freeable], found: FreeableFound) -> None:
        self.run(self._free(self.bridge, chosen, found), "free")

    async def _free(self, bridge: Bridge, chosen: Sequence[Freeable], found: FreeableFound) -> None:
        await free(bridge, chosen, found.as_of, found.folder)
        self.measure_soon()


async def free(bridge: Bridge, chosen: Sequence[Freeable], as_of: int = -1, folder: str = "") -> None:
    """Delete the data of `chosen`.

    `as_of` and `folder` are those of the measurement that the user has confirmed, so that nothing else is deleted.
    """
    kinds = [each.kind for each in chosen]
    with bridge.track_action(free_command(kinds, folder), "no space was freed", ":free") as action:
        at_stake = await _if_available(bridge, partial(paths_at_stake, kinds=kinds, folder=folder))
        try:
            freed = await bridge.source.call(
                lambda client: client.free(kinds, folder=folder or None, as_of=as_of, report=False), wait_s=WAIT_S
            )
        except NoResponse:
            action.error_prefix = "It is not known whether space was freed"
            raise
        result = "; ".join(freed_lines(chosen, freed))
        action.error_prefix = f"{result}, but the vaults were not checked"
        warnings = await bridge.source.call(lambda client: freed_warnings(client, chosen, freed))
        notes = await _if_available(bridge, partial(notes_after_free, at_stake=at_stake))
        action.message = "; ".join([result, *(each.problem for each in warnings), *notes])
        action.level = Level.WARNING if warnings or notes else Level.INFO


async def _if_available(bridge: Bridge, read: Callable[[Client], Awaitable[list[str]]]) -> list[str]:
    """Return the result of `read`, or [] if it fails, because freeing space must not depend on it."""
    found = await bridge.result_or_error(bridge.source.call(read, wait_s=WAIT_S))
    return [] if isinstance(found, str) else found
