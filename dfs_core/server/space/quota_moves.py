"""Let quotas follow a renamed folder, and refuse the move or copy of a folder that does not fit as a whole.

A quota is set at the new name before the first file moves, and removed from the old name after the last. In between,
`Quota.moved_from` links the two, so that even a folder above its quota can be renamed. A target that has files or a
quota of its own keeps its state, and the quota then stays at the old name.
"""

from __future__ import annotations

from collections.abc import Callable

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.commands import SetQuota
from dfs_core.errors import NotAllowed
from dfs_core.model.ids import check_key
from dfs_core.model.space.quotas import Quotas, at_or_below, enclosing, is_same_folder
from dfs_core.problems.advice import explained
from dfs_core.server.space.quota_check import Arrival, QuotaCheck


class QuotaMoves:
    """Plans the commands for the beginning and the end of a folder move. All methods do blocking I/O."""

    def __init__(self, catalog: CatalogReader, check: QuotaCheck, command_id: Callable[[], bytes]) -> None:
        self._catalog = catalog
        self._check = check
        self._command_id = command_id

    def begin(self, source: str, target: str, *, move: bool, may_manage: bool) -> list[SetQuota]:
        """Return the commands that precede a move or copy. Raises NotAllowed or QuotaExceeded if it must not begin."""
        quotas = self._check.quotas()
        moved = at_or_below(quotas, source) if move else []
        if moved and not may_manage:
            problem = f"the folder {min(moved)!r} has a quota, which only an operator who can manage may move"
            raise NotAllowed(explained(problem, "rename it on a node's machine"))
        self._check_room(quotas, source, target, move=move)
        commands = []
        for old in moved:
            new = check_key(target + old.removeprefix(source))
            if new not in quotas and not self._catalog.has_files_below(new):
                commands.append(SetQuota(self._command_id(), new, quotas[old].quota_bytes, old))
        return commands

    def end(self, source: str, target: str) -> list[SetQuota]:
        """Return the commands that follow a move. If it was given up, each name that has files keeps the quota."""
        quotas = self._check.quotas()
        is_complete = not self._catalog.has_files_below(source)
        commands = []
        for old in at_or_below(quotas, source):
            new = target + old.removeprefix(source)
            if new not in quotas or not is_same_folder(quotas, old, new):
                continue
            kept = (
                [new] if is_complete else [name for name in (old, new) if self._catalog.has_files_below(name)] or [old]
            )
            for name in (new, old):
                commands.append(SetQuota(self._command_id(), name, quotas[name].quota_bytes if name in kept else 0))
        return commands

    def _check_room(self, quotas: Quotas, source: str, target: str, *, move: bool) -> None:
        affected = {*enclosing(quotas, target), *at_or_below(quotas, target)}
        if move:
            affected.difference_update(enclosing(quotas, source))
        if not affected:
            return
        arrivals = (
            Arrival(target + each.key.removeprefix(source), each.size, each.key if move else "")
            for each in self._catalog.versions_below(source)
        )
        if refusal := self._check.growth_of(arrivals).refusal():
            raise refusal
