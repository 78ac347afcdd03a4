"""Hand the terminal to a real `dfs-core` command, which may ask for sudo's password or a secret, and come back."""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import PIPE
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from dfs_core.client import DfsError
from dfs_core.machine.node_record import RecordedNode
from dfs_core.machine.system_node import is_administrator, shared_socket, system_node
from dfs_core.paths import default_node
from dfs_core.util.child_python import python_environment
from dfs_core.util.format import shell_line
from dfs_tui.cluster.controller_base import Controller, user_environment
from dfs_tui.cluster.core_command import CoreCommand, Outcome
from dfs_tui.cluster.local_fs import expand_home, list_directory
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.nodes.state import NodeRow
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.format import printable
from dfs_tui.widgets.lent_terminal import LentTerminal, lent_terminal

NOT_STARTED = 127  # the exit code that shells use for it


class TerminalCommands(Controller):
    """The controller that runs commands of `dfs-core` in the terminal."""

    @property
    def can_hand_over(self) -> bool:
        return not (self.app.read_only or self.app.is_web)

    @property
    def is_system_node(self) -> bool:
        """Whether the node on screen is this machine's system service, whose files this user needs sudo for."""
        record = self.system_node
        return record is not None and not is_administrator(record, os.geteuid())

    @property
    def system_node(self) -> RecordedNode | None:
        """The record of this machine's system service, if that is the node on screen."""
        record = system_node()
        if record is None or self.bridge.view.can_run_nodes:
            return None
        directory = None
        match self.bridge.source.node_options:
            case ("--control", socket) if Path(socket) == shared_socket(record):
                return record
            case ("--data-dir", given):
                directory = Path(given)
            case ():
                with suppress(DfsError):
                    directory = default_node()
        return record if directory is not None and record.names(directory) else None

    @property
    def is_remote(self) -> bool:
        """Whether the dashboard reaches the cluster over the network, as an operator."""
        return "--connect" in (self.bridge.source.node_options or ())

    def is_here(self, row: NodeRow) -> bool:
        """Return whether the dashboard reaches the node of `row` on this machine."""
        reports = self.bridge.view.reports.values()
        return row.local or (not self.is_remote and any(each.report.node == row.node for each in reports))

    def on_node(self, row: NodeRow, *arguments: str, needs_root: bool = False) -> CoreCommand:
        """Return the command for the node of `row`. Other machines are taken to be set up like this one."""
        command = CoreCommand(arguments, sudo=needs_root and self.is_system_node)
        if local := self.bridge.view.local.get(row.id):
            return CoreCommand(tuple(command.words([], ["--control", local.control])), selects_node=False)
        return command if self.is_here(row) else command._replace(machine=row.name)

    def ask_path(self, title: str, about: str, then: Callable[[str], None], initial: str = "") -> None:
        """Ask for a path that a command needs. `then` gets it absolute, since no shell will expand it."""
        from dfs_tui.widgets.path_dialogs import PathDialog

        def chosen(typed: str) -> None:
            try:
                then(str(expand_home(typed).absolute()))
            except SourceError as error:
                self.show_message(str(error), Level.WARNING)

        footer = [(), PathDialog.buttons([("enter", "Continue"), ("tab", "complete"), ("esc", "Cancel")])]
        above = [cell(about), ()]
        dialog = PathDialog(
            title, "path", initial, list_directory, str, lambda _: [()], lambda: footer, self.glyphs, above=above
        )
        self.ask(dialog, chosen)

    def _node_options(self, command: CoreCommand) -> Sequence[str]:
        if command.sudo and (record := self.system_node):
            return "--data-dir", record.data_dir  # root may have another default node
        return self.app.lists.node_options()

    def line_of(self, command: CoreCommand) -> str:
        """Return the command as the user would type it."""
        return shell_line(command.words(["dfs-core"], self._node_options(command)))

    def argv_of(self, command: CoreCommand) -> list[str]:
        """Return the command with the path of this installation, which sudo would not find by its name."""
        from dfs_core.local.service_plan import program

        return command.words(program(), self._node_options(command))

    def offer(
        self,
        title: str,
        lines: Sequence[str | Cell],
        command: CoreCommand,
        then: Callable[[Outcome], object] | None = None,
        *,
        harmless: bool = True,
    ) -> None:
        """Show what `command` will do, and run it if the user agrees. If it cannot run here, say where it can.

        `harmless` is as in `Answer`. A command that asks for confirmation itself is harmless.
        """
        line = self.line_of(command)
        shown = cell(printable(f"$ {line}"), "accent")
        if command.machine or not self.can_hand_over:
            where = f"Run this in a terminal on {command.machine or os.uname().nodename}:"
            copy = Answer("Copy the command", partial(self.app.lists.copy_text, line), harmless=True)
            select = Answer("Text to select", partial(self.app.lists.show_text, line), harmless=True)
            self.confirm(title, [*lines, "", where, shown], copy, select)
            return

        async def run() -> None:
            outcome = await (self._show_report(title, command) if command.is_report else self.hand_over(command))
            if then is not None:
                then(outcome)

        where = "The dashboard runs this in the terminal, and then comes back:"
        start = Answer("Run it", lambda: self.run(run(), "command"), harmless)
        self.confirm(title, [*lines, "", where, shown], start)

    async def _show_report(self, title: str, command: CoreCommand) -> Outcome:
        """Run `command`, and show its output in a dialog, because it would scroll off the terminal."""
        from dfs_tui.app.doctor_report import report_lines
        from dfs_tui.widgets.text_dialog import TextDialog

        outcome = await self.hand_over(command, capture=True, pause=False)
        if outcome.output:
            self.renew_origin()  # it only shows text, so keys that were pressed meanwhile do no harm
            self.show_dialog(TextDialog(title, report_lines(outcome.output, self.app.size.width), self.glyphs))
        return outcome

    async def hand_over(
        self, command: CoreCommand, *, stdin: str = "", capture: bool = False, pause: bool = True
    ) -> Outcome:
        """Run `command` in the terminal. Wait for enter afterwards if it has failed, or if `pause` is true.

        `stdin` goes to the command through a pipe, and `capture` takes its standard output. Neither is recorded.
        """
        assert self.can_hand_over
        assert not command.machine
        line = self.line_of(command)
        with (
            self.bridge.track_action(line, "") as action,
            lent_terminal(self.app, has_secrets=command.has_secrets) as terminal,
        ):
            terminal.write(f"\n$ {printable(line)}\n")
            outcome = await _run(self.argv_of(command), terminal, stdin, capture=capture)
            is_done = outcome.code == 0 or (command.is_report and bool(outcome.output))
            if is_done:
                action.outcome = "Done"
            else:
                is_interrupted = terminal.is_interrupted or outcome.is_interrupted
                action.outcome = "Interrupted" if is_interrupted else f"Failed with exit code {outcome.code}"
                action.failed = True
                action.level = Level.WARNING
            plain = tuple(word for word in command.arguments if word != "--json")  # Log has the exact command
            action.message = f"{action.outcome}: {self.line_of(command._replace(arguments=plain))}"
            terminal.discard_input()
            if pause or not is_done:
                terminal.write(f"\n{action.outcome}. Press enter to return to the dashboard. ")
                await terminal.wait_for_enter()
                terminal.discard_input()
        self.bridge.source.refresh()  # the command may have restarted the node
        self.app.machine_check.check_soon()
        return outcome


async def _run(argv: Sequence[str], terminal: LentTerminal, stdin: str, *, capture: bool) -> Outcome:
    try:
        process = await asyncio.create_subprocess_exec(
            *argv,
            stdin=PIPE if stdin else None,
            stdout=PIPE if capture else None,
            env=python_environment(user_environment()),
        )
    except (OSError, ValueError) as error:  # ValueError: an argument with a NUL byte
        terminal.write(f"{printable(argv[0])} cannot be started: {getattr(error, 'strerror', error)}\n")
        if argv[0] == "sudo":
            terminal.write("Without sudo, start the dashboard as root for this step.\n")
        return Outcome(NOT_STARTED)
    output, _ = await process.communicate(stdin.encode(errors="replace") if stdin else None)
    return Outcome(await process.wait(), (output or b"").decode(errors="replace"))
