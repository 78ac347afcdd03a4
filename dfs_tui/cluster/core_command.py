"""A command of `dfs-core` that the dashboard runs for the user, or shows where it cannot run it."""

from __future__ import annotations

import signal
from collections.abc import Sequence
from typing import NamedTuple

_WITH_SECRETS = ("autolock", "init", "invite", "join", "lock", "recovery", "unlock")


class CoreCommand(NamedTuple):
    """The `arguments` of `dfs-core`. They are shown and recorded, so they never contain a secret.

    With `selects_node`, the command gets the options that select the cluster on screen. `machine` is the name of
    another machine on which it must run. `program` replaces `dfs-core`, for the few remedies of the system.
    """

    arguments: tuple[str, ...]
    sudo: bool = False
    machine: str = ""
    selects_node: bool = True
    program: str = ""
    gets_sheet: bool = False  # on its standard input, as the command of a printer does

    @property
    def has_secrets(self) -> bool:
        """Whether a sheet, passphrase or invitation may appear on the terminal while it runs."""
        if self.arguments[:2] == ("recovery", "lift"):
            return False
        return self.gets_sheet or self.arguments[0] in _WITH_SECRETS

    @property
    def is_report(self) -> bool:
        """Whether it prints more than a screen holds, asks nothing, and has an exit code that only sums that up."""
        return not self.program and self.arguments[0] == "doctor"

    def words(self, program: Sequence[str], node_options: Sequence[str]) -> list[str]:
        """Return the whole command line."""
        arguments = list(self.arguments)
        if self.program:
            program = [self.program]
        elif self.selects_node and not self.machine:
            end = arguments.index("--") if "--" in arguments else len(arguments)
            arguments[end:end] = node_options
        return ["sudo", *program, *arguments] if self.sudo else [*program, *arguments]


class Outcome(NamedTuple):
    """The exit code of a command, and its standard output if that was captured."""

    code: int
    output: str = ""

    @property
    def is_interrupted(self) -> bool:
        return self.code in (128 + signal.SIGINT, -signal.SIGINT)  # sudo's terminal keeps the signal from the dashboard
