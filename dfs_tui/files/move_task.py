"""Move or copy files and folders within the cluster, as one step that can be undone.

A file is replaced only if the user has agreed to that. Every request names the version that it expects at its target,
so a file that another client stores there in the meantime is not overwritten either.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.folder_transfer import numbers_of_copies
from dfs_core.client.operations.transfer import Pair, TransferPlan, plan_transfer
from dfs_core.client.operations.warning_types import Overwrite
from dfs_core.util.format import shell_word
from dfs_tui.cluster.source import NoResponse, SourceError
from dfs_tui.files.plan_execution import add_warnings, execute_plan
from dfs_tui.files.state import describe_rows, parent_of
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

# Maps each new name to the old name, which ends in a slash for a folder, and to the files that the old name stands for.
MovePlan = Mapping[str, tuple[str, Sequence[str]]]
COMMANDS_SHOWN = 3


def target_of(key: str, old: str, new: str) -> str:
    """Return the key that the file `key` gets when the file or folder `old` is moved to `new`."""
    return f"{new}/{key.removeprefix(old)}" if old.endswith("/") else new


class MoveTask:
    """One move or copy of any number of files and folders. `replaces` holds the keys that may be overwritten."""

    def __init__(self, bridge: Bridge, plan: MovePlan, *, moves: bool, replaces: Container[str]) -> None:
        self._bridge, self._plan, self._moves, self._replaces = bridge, plan, moves, replaces
        self._command, self._did = ("mv", "moved") if moves else ("cp", "copied")

    async def run(self) -> None:
        """Carry out the plan and report the result. The completed part can be undone even if other keys fail."""
        bridge, one = self._bridge, len(self._plan) == 1
        what, was = describe_rows([old for old, _ in self._plan.values()]), "was" if one else "were"
        new, (old, _) = next(iter(self._plan.items()))
        where = f"{new}{'/' * old.endswith('/')}" if one else parent_of(new) or "/"
        again = (
            f"To repeat it, mark the files in Files ({KEY_OF['view_keys']}),"
            f" then choose Move or Duplicate in the menu ({KEY_OF['file_actions']})."
        )
        again = f":{self._command} {shell_word(old)} to {shell_word(new)}" if one else again
        folders: list[tuple[str, str]] = []  # those that an undo moves back, as in `UndoStep`
        with (
            bridge.steps.record_changes(f"{'move' if self._moves else 'copy'} of {what}", folders) as changes,
            bridge.track_action(self._command_line(), f"{what} {was} not {self._did}", again) as action,
        ):
            count = action.start_counting(sum(len(keys) for _, keys in self._plan.values()), self._did)
            pairs = [Pair(old.rstrip("/"), new, old.endswith("/")) for new, (old, _) in self._plan.items()]
            planning = partial(plan_transfer, pairs=pairs, move=self._moves, may_replace=self._replaces)
            plan, outcome = await bridge.source.call(planning, wait_s=None), Outcome()
            folders += [
                (one.source, one.target) for one in plan.transfers if self._moves and one.is_folder and not one.merges
            ]
            try:
                await execute_plan(bridge, action, plan, outcome, changes, plan.files, count)
            except SourceError as error:
                result = f"{what} {was} {self._did} to {new if one else where}"
                if isinstance(error, NoResponse):
                    then = (
                        "restores the old file but does not remove the new one"
                        if self._moves
                        else "does not remove the copy"
                    )
                    action.error_prefix = f"It is not known whether {result}; {KEY_OF['undo']} {then}"
                elif changes:
                    action.error_prefix = f"{result} only in part ({KEY_OF['undo']} undoes that)"
                raise
            finally:
                folders[:] = [pair for pair in folders if pair[0] in outcome.begun]
            folders += await self._moved_numbers(plan)
            action.outcome = f"{fmt.plural(plan.files, 'file')} {self._did}"
            action.message = f"{self._did.capitalize()} {what} to {where}"
            action.advice = f"{KEY_OF['undo']} undoes it" if changes else ""
            add_warnings(action, (each for each in outcome.warnings if not isinstance(each, Overwrite)))  # confirmed

    async def _moved_numbers(self, plan: TransferPlan) -> list[tuple[str, str]]:
        """Return the old and new name of each path whose number of copies was moved into a folder with other files.

        That folder has its own number, so an undo moves only these numbers back.
        """
        gone: set[str] = set()
        if merged := [one for one in plan.transfers if self._moves and one.merges]:
            with suppress(SourceError):
                gone = plan.numbers.keys() - (await self._bridge.source.call(numbers_of_copies)).keys()
        return [
            (path, one.target + path.removeprefix(one.source))
            for one in merged
            for path in gone
            if f"{path}/".startswith(f"{one.source}/")
        ]

    def _command_line(self) -> str:
        """Return the equivalent `dfs-core` commands, for the first few names."""
        first = islice(self._plan.items(), COMMANDS_SHOWN)
        arguments = ("-r " * old.endswith("/") + operands(old.rstrip("/"), new) for new, (old, _) in first)
        shown = "; ".join(f"dfs-core mv {each}" if self._moves else f"dfs-core cp {each}" for each in arguments)
        more = len(self._plan) - COMMANDS_SHOWN
        return f"{shown}  # and {more:,} more" if more > 0 else shown
