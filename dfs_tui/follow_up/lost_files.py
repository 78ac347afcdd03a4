"""Get files back with `recovery files`: list the snapshots, write the lost files of one, and store them again.

The real commands run in the terminal, and ask for the recovery sheet there. Only the last one changes the cluster.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from dfs_core.client.texts.missing_files import TAKEN_DIRECTORY, LostFilesWritten
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.local_fs import list_directory
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import RESPONDING, NodeRow, node_rows
from dfs_tui.own_node.recovered_files import PUT_RECOVERED
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, MenuItem, cell
from dfs_tui.widgets.confirm_dialogs import MenuDialog, ask_text

_TITLE = "Get files back"
_COMMANDS_MAX = 5


class _Snapshot(msgspec.Struct, frozen=True):
    """A line of `recovery files --json`."""

    since_ms: int
    files: int
    cliff: bool
    changed: int = 0
    removed: int = 0

    @property
    def at(self) -> str:
        return fmt.exact_time(self.since_ms / 1000)

    def text(self, *, is_marked: bool) -> str:
        mark = " <- look here" if is_marked else ""
        return f"{fmt.plural(self.files, 'file')}; {self.removed:,} removed, {self.changed:,} replaced{mark}"


class LostFiles(Controller):
    """The dialogs that lead from a vault, or from a node's earlier catalog, to files that are stored again."""

    def from_vaults(self) -> None:
        vaults = [row for row in node_rows(self.bridge.view) if row.role == "vault" and row.capacity_bytes]
        if running := [row.address for row in vaults if row.state in RESPONDING]:
            text = "Vaults keep purged and replaced files for a while. This only lists their snapshots."
            command = _lost_files_command(running)
            if self.app.terminal.can_hand_over:
                self._begin(text, Answer("List them", lambda: self.run(self._list(command), "command"), harmless=True))
            else:
                self.app.terminal.offer(_TITLE, [text], command)
        elif vaults:
            self.show_message("No vault is running: start one, and try again.", Level.WARNING)
        else:
            self.show_message(
                f"There is no vault. In Files ({KEY_OF['view_keys']}),"
                f" {KEY_OF['trash']} shows the deleted files that remain.",
                Level.WARNING,
            )

    def from_snapshot(self, vaults: Sequence[str], arrived_ms: int) -> None:
        """Get files from the snapshot that reached the vaults at these addresses at `arrived_ms`."""
        self._ask_folder(_lost_files_command(vaults), arrived_ms)

    def from_node(self, row: NodeRow) -> None:
        """Get the files that only an earlier catalog of the node of `row` lists."""
        view = self.bridge.view
        running = [each.address for each in node_rows(view) if each.role == "full" and each.state in RESPONDING]
        text = f"{row.name} has kept the earlier lists of files. This saves the files that the cluster lacks."

        async def save(data_dir: Path) -> None:
            await self.app.recovered_files.save(data_dir, running)
            await self.app.recovered_files.offer_to_store(data_dir)  # even if some could not be saved

        if self.app.own_node.can_control(row):
            self._begin(text, Answer("Save them", partial(self.app.own_node.work_on, save), harmless=True))
        else:
            arguments = (*_arguments(["DATA_DIR", *running]), "--to=back")
            command = CoreCommand(arguments, sudo=self.app.terminal.is_system_node, machine=row.name)
            self.app.terminal.offer(_TITLE, [text, f"The dashboard on {row.name} can do it, too."], command)

    def _begin(self, text: str, start: Answer) -> None:
        self.confirm(_TITLE, [text, "", "Have the recovery sheet ready: the command asks for its code."], start)

    async def _list(self, command: CoreCommand) -> None:
        outcome = await self.app.terminal.hand_over(_with(command, "--json"), capture=True, pause=False)
        if outcome.code:
            return
        found = msgspec.json.Decoder(_Snapshot).decode_lines(outcome.output)
        if not found:
            self.show_message("The vaults have no complete snapshot.", Level.WARNING)
            return
        marked = _before_mass_changes(found)
        items = [MenuItem(str(at), each.at[:-4], each.text(is_marked=at in marked)) for at, each in enumerate(found)]
        likeliest = marked[-1] if marked else len(found) - 1
        menu = MenuDialog("Take the files as they were at", items[::-1], self.glyphs, chosen=str(likeliest))
        self.renew_origin()
        self.ask(menu, lambda at: self._ask_folder(command, found[int(at)].since_ms))

    def _ask_folder(self, command: CoreCommand, since_ms: int) -> None:
        def ask_place(folder: str) -> None:
            only = folder.strip() if folder.strip(" /") else ""
            write = partial(self._offer_to_write, command, since_ms, only)
            self.app.terminal.ask_path(_TITLE, "The files are written to a new folder in this one.", write, "~")

        self.ask(
            ask_text(_TITLE, "Which folder or file do you need? Leave this empty for all.", self.glyphs), ask_place
        )

    def _offer_to_write(self, command: CoreCommand, since_ms: int, only: str, parent: str) -> None:
        # The name depends only on the choices, so that another attempt continues an interrupted one.
        target = Path(parent) / f"recovered-{since_ms}-{zlib.crc32(os.fsencode(only)):08x}"
        selection = [f"--only={only}"] if only else []
        command = _with(command, *selection, "--at", fmt.exact_time(since_ms / 1000), "--to", str(target))
        text = "This writes the files that the cluster has lost to this machine, and stores nothing yet."
        if self.app.terminal.can_hand_over:
            self._begin(text, Answer("Write them", lambda: self.run(self._write(command, target), "command"), True))
        else:
            self.app.terminal.offer(_TITLE, [text], command)

    async def _write(self, command: CoreCommand, target: Path) -> None:
        outcome = await self.app.terminal.hand_over(_with(command, "--json"), capture=True)
        if not outcome.output:  # it has ended early, and has said why
            return
        result = msgspec.json.decode(outcome.output, type=LostFilesWritten)
        remarks = _remarks(result, target)
        self.renew_origin()
        if result.to_store:
            self._offer_to_store(target, result.to_store, remarks)
        else:
            is_intact = outcome.code == 0 and not result.name_taken
            summary = "The cluster has lost no file of that snapshot." if is_intact else "No file can be stored."
            self.confirm(_TITLE, [summary, *remarks], Answer("OK", lambda: None, harmless=True))

    def _offer_to_store(self, target: Path, count: int, remarks: Sequence[str | Cell]) -> None:
        async def store() -> None:
            names = await list_directory(str(target))  # only now, because the user may have deleted some
            paths = [str(target / name) for name in sorted(names) if name != f"{TAKEN_DIRECTORY}/"]
            if paths:
                await self.app.terminal.hand_over(CoreCommand((*PUT_RECOVERED, "--", *paths)))
            else:
                self.show_message(f"No file is left in {target}.", Level.WARNING)

        text: list[str | Cell] = [
            f"Found {fmt.plural(count, 'lost file')}. Delete any that you have purged on purpose, in:",
            cell(fmt.printable(fmt.tilde(str(target))), "accent"),
            *remarks,
        ]
        answer = Answer("Store them", lambda: self.run(store(), "store"))
        self.confirm("Store the files again?", text, answer, missed=f"Recovered files wait in {target}.")


def _remarks(result: LostFilesWritten, target: Path) -> list[str | Cell]:
    """Return the lines about the files that will not be stored."""
    lines: list[str | Cell] = []
    if result.failed:
        lines.append(f"{fmt.plural(result.failed, 'file')} could not be written. Repeat these steps to try again.")
    if result.name_taken:
        place = fmt.printable(fmt.tilde(str(target / TAKEN_DIRECTORY)))
        lines.append(f"Not stored, because the name is taken: {fmt.plural(result.name_taken, 'file')} in {place}")
    if result.in_history:
        lines.append(
            f"The history still has {fmt.plural(result.in_history, 'changed file')},"
            f" which Files ({KEY_OF['view_keys']}) can restore. That"
            " undoes your own changes too."
        )
    lines += [cell(fmt.printable(f"$ {command}"), "accent") for command in result.restore_commands[:_COMMANDS_MAX]]
    if len(result.restore_commands) > _COMMANDS_MAX:
        lines.append(f"… and {fmt.plural(len(result.restore_commands) - _COMMANDS_MAX, 'other folder')}")
    return lines


def _lost_files_command(vaults: Sequence[str]) -> CoreCommand:
    return CoreCommand((*_arguments(vaults), "--lost"))


def _arguments(sources: Sequence[str]) -> tuple[str, ...]:
    return "recovery", "files", *(f"--from={each}" for each in sources)


def _with(command: CoreCommand, *more: str) -> CoreCommand:
    return command._replace(arguments=(*command.arguments, *more))


def _before_mass_changes(found: Sequence[_Snapshot]) -> list[int]:
    """Return the position of the last snapshot before each mass change."""
    return [at - 1 for at, each in enumerate(found) if each.cliff and at]
