"""Get files back with `recovery files`: list the snapshots, write the chosen one to a folder, and store it again.

The real commands run in the terminal, and ask for the recovery sheet there. Only the last one changes the cluster.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand, Outcome
from dfs_tui.cluster.local_fs import list_directory
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.nodes.state import RESPONDING, NodeRow, node_rows
from dfs_tui.own_node.recovered_files import PUT_RECOVERED
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.confirm_dialogs import MenuDialog, ask_text

_TITLE = "Get files back"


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

    @property
    def text(self) -> str:
        change = f"{self.removed:,} removed, {self.changed:,} replaced" + " <- look here" * self.cliff
        return f"{fmt.plural(self.files, 'file')}; {change}"


class LostFiles(Controller):
    """The dialogs that lead from a vault, or from a node's earlier catalog, to files that are stored again."""

    def from_vaults(self) -> None:
        vaults = [row for row in node_rows(self.bridge.view) if row.role == "vault" and row.capacity_bytes]
        if running := [row.address for row in vaults if row.state in RESPONDING]:
            text = "Vaults keep purged and replaced files for a while. This only lists their snapshots."
            command = CoreCommand(_arguments(running), selects_node=False)
            if self.app.terminal.can_hand_over:
                self._begin(text, Answer("List them", lambda: self.run(self._list(command), "command"), harmless=True))
            else:
                self.app.terminal.offer(_TITLE, [text], command)
        elif vaults:
            self.show_message("No vault is running: start one, and try again.", Level.WARNING)
        else:
            self.show_message("There is no vault. In Files (4), d shows the deleted files that remain.", Level.WARNING)

    def from_snapshot(self, vaults: Sequence[str], arrived_ms: int) -> None:
        """Get files from the snapshot that reached the vaults at these addresses at `arrived_ms`."""
        self._ask_folder(CoreCommand(_arguments(vaults), selects_node=False), arrived_ms)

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
        items = [MenuItem(str(at), each.at[:-4], each.text) for at, each in enumerate(found)]
        menu = MenuDialog("Take the files as they were at", items[::-1], self.glyphs, chosen=str(_likeliest(found)))
        self.renew_origin()
        self.ask(menu, lambda at: self._ask_folder(command, found[int(at)].since_ms))

    def _ask_folder(self, command: CoreCommand, since_ms: int) -> None:
        def ask_place(folder: str) -> None:
            only = [f"--only={folder.strip()}"] if folder.strip(" /") else []
            write = partial(self._write, _with(command, *only), since_ms)
            self.app.terminal.ask_path(_TITLE, "The files are written to a new folder in this one.", write, "~")

        self.ask(
            ask_text(_TITLE, "Which folder or file do you need? Leave this empty for all.", self.glyphs), ask_place
        )

    def _write(self, command: CoreCommand, since_ms: int, parent: str) -> None:
        # The name depends only on the snapshot, so that another attempt continues an interrupted one.
        target = Path(parent) / f"recovered-{since_ms}"

        def written(outcome: Outcome) -> None:
            if not outcome.is_interrupted:  # one file that the vaults lack must not keep the others out
                self.renew_origin()
                self.run(self._offer_to_store(target, is_complete=outcome.code == 0), "store")

        text = ["This writes the files to this machine, and changes nothing in the cluster. It asks for the sheet."]
        at = fmt.exact_time(since_ms / 1000)
        self.app.terminal.offer(_TITLE, text, _with(command, "--at", at, "--to", str(target)), written)

    async def _offer_to_store(self, target: Path, *, is_complete: bool) -> None:
        paths = [str(target / name) for name in sorted(await list_directory(str(target)))]
        if not paths:
            self.show_message("No file was written. Try another line of the list.", Level.WARNING)
            return
        text = [
            f"The files are in {fmt.printable(str(target))}. Check them, and delete any that you do not want back.",
            "Storing them replaces even newer versions, which stay in the history.",
        ]
        if not is_complete:
            text.append("Some files were not written. Repeat these steps to try them again.")
        command = CoreCommand((*PUT_RECOVERED, "--", *paths))
        self.app.terminal.offer("Store the files again?", text, command, harmless=False)


def _arguments(sources: Sequence[str]) -> tuple[str, ...]:
    return "recovery", "files", *(f"--from={each}" for each in sources)


def _with(command: CoreCommand, *more: str) -> CoreCommand:
    return command._replace(arguments=(*command.arguments, *more))


def _likeliest(found: Sequence[_Snapshot]) -> int:
    """Return the position of the snapshot before the last mass change, or else of the newest."""
    before_change = [at - 1 for at, each in enumerate(found) if each.cliff and at]
    return before_change[-1] if before_change else len(found) - 1
