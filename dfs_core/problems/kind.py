"""The definition of a kind of problem, from which `doctor`, the alerts and the reference take all they need."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.problems.problem import ERROR, WARNING, Problem, Remedy

if TYPE_CHECKING:
    from dfs_core.model.ids import NodeId


class Delay(Enum):
    """How long a problem must last before it causes an alert. The values are the words of the reference."""

    NONE = "at once"
    SHORT = "after two minutes"
    USUAL = "after ten minutes"
    DAY = "after a day"
    WITH_STATE = "with the health state"
    NEVER = "never"


class Kind(NamedTuple):
    """A kind of problem. Call it to describe an occurrence. Programs rely on `name`, so it never changes."""

    name: str
    severity: str
    check: str  # the label of its line in `doctor`
    help: str  # for the reference, in Markdown: what it means, and what to do
    command: str = ""  # the arguments of `dfs-core` in its remedy; each {} is one of a problem's `arguments`
    alert: Delay | None = None  # if it differs from the usual one for the severity
    shown_after_s: float = 0.0  # for a state that is normal while it is brief
    names_files: bool = False  # in its details or remedy, which vaults and alerts omit
    public_remedy: bool = False  # its remedy names no file, so they get that nevertheless
    by_date: bool = False  # a date decides it, so a node that distrusts its clock neither starts nor ends it

    def __call__(
        self,
        summary: str,
        *steps: str,
        details: str = "",
        nodes: Iterable[NodeId | str] = (),
        subject: str = "",
        arguments: Sequence[object] = (),
        severity: str = "",
        run_on: NodeId | None = None,
    ) -> Problem:
        """Return a problem of this kind, whose remedy consists of `steps`.

        Write nodes into the texts as short ids. The remedy has no command if that needs `arguments` and gets none.
        """
        remedy = Remedy("; ".join(filter(None, steps)), self._command(arguments), run_on.short if run_on else "")
        ids = [node if isinstance(node, str) else node.short for node in nodes]
        return Problem(self.name, severity or self.severity, summary, details, ids, subject, remedy)

    def _command(self, arguments: Sequence[object]) -> list[str]:
        words = self.command.split()
        if "{}" in words and not arguments:
            return []
        remaining = iter(arguments)
        return [str(next(remaining)) if word == "{}" else word for word in words]

    def checked_command(self, problem: Problem) -> list[str]:
        """Return this kind's command with the values that a node has sent in `problem`, or [] if they do not fit."""
        words = self.command.split()
        sent = problem.remedy.command
        if len(sent) != len(words):
            return []
        for at, (word, value) in enumerate(zip(words, sent, strict=True)):
            is_option = value.startswith("-") and "--" not in words[:at]
            if value != word and (word != "{}" or is_option):
                return []
        return list(sent)

    def alert_delay(self, severity: str) -> Delay:
        """Return when a problem of this kind causes an alert."""
        return self.alert or {ERROR: Delay.USUAL, WARNING: Delay.DAY}.get(severity, Delay.NEVER)
