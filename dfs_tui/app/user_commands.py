"""Run the commands defined in the user's settings: fill in the selection, ask for confirmation, show the output."""

from __future__ import annotations

import asyncio
from asyncio.subprocess import DEVNULL, PIPE, STDOUT
from collections.abc import Mapping, Sequence
from functools import partial

from dfs_tui.app.config import UserCommand, fill_placeholders
from dfs_tui.cluster.controller_base import TASK_ORIGIN, Controller, TaskOrigin, user_environment
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.nodes.state import node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import cell
from dfs_tui.widgets.confirm_dialogs import ask_text
from dfs_tui.widgets.text_dialog import TextDialog

OUTPUT_BYTES = 1 << 20  # output beyond this limit is discarded
Values = Mapping[str, str]


class UserCommands(Controller):
    """The controller that runs user-defined commands. A command that uses `{key}` runs once per marked key, in
    order.
    """

    def begin(self, command: UserCommand) -> None:
        """Show the command's prompt and confirmation, if it has them, then run it on the current selection."""
        if command.terminal and self.app.is_web:
            self.show_message(f"{command.name} needs a terminal and cannot run in a browser.", Level.WARNING)
            return
        node = next((row.name for row in node_rows(self.bridge.view) if row.id == self.app.views.node), "")
        keys = [""]
        if command.needs("key"):
            here = self.app.view_name == "keys"
            keys = [entry.key for entry in self.app.keys.selected_entries()] if here else []
        if not keys or (command.needs("node") and not node):
            self.show_message(
                f"{command.name} acts on a {'node' if keys else 'file'}: select one first.", Level.WARNING
            )
            return
        each = [{"key": key, "node": node, "cluster": self.app.clusters.shown, "answer": ""} for key in keys]
        if command.prompt:
            dialog = ask_text(command.name, command.prompt, self.glyphs)
            self.ask(dialog, lambda answer: self._confirm(command, [{**values, "answer": answer} for values in each]))
        else:
            self._confirm(command, each)

    def _confirm(self, command: UserCommand, each: Sequence[Values]) -> None:
        run = partial(self.run, self._run(command, each), "command", "own")
        if not command.question:
            run()
            return
        questions = [fmt.printable(fill_placeholders(command.question, values)) for values in each]
        more = [f"and {len(questions) - 6} more"] if len(questions) > 6 else []
        self.confirm(command.name, [*questions[:6], *more], Answer("Yes", run), danger=True)

    async def _run(self, command: UserCommand, each: Sequence[Values]) -> None:
        lines: list[str] = []
        for values in each:
            words: Sequence[str] = command.run
            try:
                words = command.build_argv(values)
                if command.terminal:
                    code, output = await self.run_in_terminal(words), ""
                else:
                    code, output = await _in_background(words)
            except (OSError, ValueError) as error:  # ValueError: an unsafe value, or an argument with a NUL byte
                self.bridge.note(Level.ERROR, f"{command.name}: {words[0]}: {getattr(error, 'strerror', 0) or error}")
                return
            lines += output.expandtabs().splitlines()
            if code:
                last = f": {lines[-1]}" if lines else ""
                self.bridge.note(Level.ERROR, f"{command.name} exited with code {code}{last}")
                break
        else:
            self.bridge.note(Level.INFO, f"{command.name}: {lines[0] if len(lines) == 1 else 'done'}")
        if len(lines) > 1:
            shown = TextDialog(command.name, [cell(fmt.printable(line)) for line in lines], self.glyphs)
            # Always show the output: the dialog takes no answer and does not depend on the cluster.
            TASK_ORIGIN.set(TaskOrigin(self.bridge, self.app.last_key_at, None))
            self.show_dialog(shown, missed=f"{command.name} has ended: {lines[-1]}")


async def _in_background(words: Sequence[str]) -> tuple[int, str]:
    process = await asyncio.create_subprocess_exec(
        *words, stdin=DEVNULL, stdout=PIPE, stderr=STDOUT, env=user_environment(), start_new_session=True
    )
    assert process.stdout is not None
    kept = b""
    try:
        while part := await process.stdout.read(1 << 16):
            kept += part[: OUTPUT_BYTES - len(kept)]
        return await process.wait(), kept.decode(errors="replace")
    finally:
        if process.returncode is None:  # the dashboard is quitting
            process.terminate()
