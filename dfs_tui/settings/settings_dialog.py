"""The dialog Settings. Its rows are whatever the node lists."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.texts.setting_preview import SettingPreview, preview_setting
from dfs_core.client.texts.setting_text import expected_input
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.settings.fetched_list_dialog import FetchedListDialog
from dfs_tui.settings.tasks import change_setting
from dfs_tui.settings.titles import TITLE_WIDTH, explanation_of, shown_value, title_of, with_title
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, Column, Row, cell
from dfs_tui.widgets.format import printable, sentence
from dfs_tui.widgets.value_dialog import ValueDialog

if TYPE_CHECKING:
    from dfs_core.client import Client, SettingEntry
    from dfs_tui.cluster.controller_base import Controller

_COLUMNS = (
    Column("setting", "SETTING", TITLE_WIDTH),
    Column("value", "VALUE", 12),
    Column("default", "DEFAULT", 12),
)
_VALUE_CHARS_MAX = 40


class _Change(NamedTuple):
    typed: str
    preview: SettingPreview


class SettingsDialog(FetchedListDialog):
    """The settings of the cluster. Enter asks for a new value, and previews it."""

    width_max = 98

    def __init__(self, controller: Controller, selected: str) -> None:
        super().__init__("Settings of the cluster", _COLUMNS, controller.bridge, controller.glyphs)
        self.wanted_row = selected
        self._controller = controller
        self._read_only = controller.app.read_only
        self._settings: dict[str, SettingEntry] = {}
        self._is_stale = False

    async def fetch(self) -> Mapping[str, Row]:
        found = await self.bridge.source.call(lambda client: client.settings())
        self._settings = {each.name: each for each in found.settings}
        self._is_stale = found.stale
        return {each.name: _cells(each) for each in found.settings}

    def details(self, row: str) -> list[Cell]:
        lines = [
            cell(printable(sentence(explanation_of(self._settings[row])))),
            cell(printable(f"By hand: its name in commands is {row}."), "dim"),
        ]
        if self._is_stale:
            lines.append(cell("No majority has confirmed these values, so they may be out of date.", "warn"))
        return lines

    def key_hints(self, row: str) -> str:
        return "enter shows the command" if self._read_only else "enter changes it"

    def choose(self, row: str) -> None:
        setting = self._settings[row]
        text = [
            sentence(explanation_of(setting)),
            "",
            f"It is {shown_value(row, setting.value)} now; the default is {shown_value(row, setting.default)}.",
            f"Type {expected_input(row)}. If data would move or be deleted, you get a preview first.",
        ]
        verb = "Show the command" if self._read_only else "Change it"
        prompt: ValueDialog[_Change] = ValueDialog(
            title_of(row),
            text,
            partial(self._preview, row),
            self.glyphs,
            label="value",
            verb=verb,
            max_length=_VALUE_CHARS_MAX,
        )
        self._controller.ask(prompt, self._confirm)

    async def _preview(self, name: str, typed: str) -> _Change | str:
        async def preview(client: Client) -> SettingPreview:
            found = await preview_setting(client, name, typed)
            if (found.effects or found.warning) and not self._read_only:
                await client.check_setting(name, found.value)
            return found

        found = await self.bridge.result_or_error(self.bridge.source.call(preview))
        return with_title(name, found) if isinstance(found, str) else _Change(typed, found)

    def _confirm(self, change: _Change) -> None:
        preview = change.preview
        question = with_title(preview.name, preview.question)
        lines = [cell(sentence(effect.problem)) for effect in preview.effects]
        if preview.warning:
            lines.append(cell(sentence(with_title(preview.name, preview.warning)), "warn"))
        if self._read_only:
            command = CoreCommand(("settings", preview.name, change.typed))
            self._controller.app.terminal.offer(question, lines, command)
        elif lines:
            answer = Answer("Change it", partial(self._apply, change), harmless=not preview.warning)
            self._controller.confirm(question, lines, answer, danger=bool(preview.warning))
        else:
            self._apply(change)

    def _apply(self, change: _Change) -> None:
        request = change_setting(self.bridge, change.preview.name, change.preview.value, change.typed)
        self._controller.run(self.follow(request), "setting")


def _cells(setting: SettingEntry) -> Row:
    return {
        "setting": cell(printable(title_of(setting.name)), "strong"),
        "value": cell(shown_value(setting.name, setting.value), "" if setting.value == setting.default else "accent"),
        "default": cell(shown_value(setting.name, setting.default), "dim"),
    }
