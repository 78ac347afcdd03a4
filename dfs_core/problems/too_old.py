"""The message about a machine whose release is too old to connect, and the advice that replaces all other on it.

Such a machine has lost nothing, and starting it does not help. While one is absent, no advice may therefore give up a
machine or a file: the upgrade may bring back the majority, or the only copies.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from dfs_core import __version__
from dfs_core.problems.advice import START, UPGRADE_MACHINE, Explanation, explained, it
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.text_parsers import RUNS_TOO_OLD

if TYPE_CHECKING:
    from dfs_core.problems.problem import Problem

THIS_MACHINE = "this machine"


def too_old(*machines: str, newer: str = "", where: str = "") -> Explanation:
    """Return the message about `machines`. `newer` is the program that refuses them, by default this release.

    `where` names the place of the upgrade, if `machines` names a program and not its machine.
    """
    is_one = len(machines) == 1
    runs = RUNS_TOO_OLD if is_one else "run releases that are too old for"
    place = "that machine" if is_one else "those machines"
    fact = f"{some_names(machines)} {runs} {newer or f'dfs {__version__}'}"
    return explained(fact, UPGRADE_MACHINE(machine=where or place))


class Absence(NamedTuple):
    """Why some nodes are not connected. Both fields have short ids.

    `to_upgrade` has those that are too old, and this node if it is too old for one of them. `offline` has the rest.
    """

    offline: Sequence[str] = ()
    to_upgrade: Sequence[str] = ()

    @property
    def upgrade_step(self) -> str:
        """The advice to upgrade the machines, or "" if there are none."""
        return UPGRADE_MACHINE(machine=some_names(self.to_upgrade)) if self.to_upgrade else ""

    def steps(self, *if_lost: str, named: bool = False) -> list[str]:
        """Return the advice that brings the nodes back. The steps `if_lost` follow only if no machine is too old.

        With `named`, the advice always names the offline nodes, because the text before it does not.
        """
        offline = some_names(self.offline) if named or self.to_upgrade else it(len(self.offline))
        start = [START(it=offline)] if self.offline else []
        return [self.upgrade_step, *start] if self.to_upgrade else [*start, *if_lost]

    def advising(self, problem: Problem) -> Problem:
        """Return `problem` with the upgrade as its remedy, or unchanged if no machine is too old."""
        return problem.awaiting_upgrade(self.to_upgrade, "; ".join(self.steps())) if self.to_upgrade else problem
