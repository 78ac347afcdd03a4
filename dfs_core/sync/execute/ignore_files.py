"""Make the kept copies and records that must precede a change of an ignore file (see `plan.ignore_file_changes`)."""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Sequence

from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.client.exclusions.kept_copies import write_kept_copy
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.tree import FOLDER_MODE
from dfs_core.errors import Refused
from dfs_core.sync.arriving_rules import keep_rules, needs_copy
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.plan.ignore_file_changes import linked_ignore_files
from dfs_core.sync.plan.steps import Plan, Prerequisite, Step, SyncAction, basic_steps

# An attribute of a folder entry, followed by the name of an ignore file. The value is the version that a restore from a
# backup replaced or deleted. Machines with release 0.18.0 make a kept copy for such a change only if they find it.
_RESTORE_PREFIX = "dfs-restored:"
_RECORDS_MAX = 20  # the number of earlier records that a folder entry keeps


class IgnoreFiles:
    """Meets the prerequisites of the steps of one pass."""

    def __init__(self, run: Execution) -> None:
        self._run = run
        self.kept: list[str] = []  # the paths of the copies of ignore files that this pass replaces or deletes
        self._kept_for_new: list[str] = []  # those of them that precede a new ignore file
        self._watched: dict[str, object] = {}  # by path: the state of ignore files whose change needs another pass

    async def prepare(self, plan: Plan) -> list[Step]:
        """Return the steps of `plan`, except those whose prerequisite has failed or has made them obsolete."""
        run, dropped = self._run, set[str]()
        for path in plan.changing_rules:
            self._watched[path] = await asyncio.to_thread(_state, path)
        for key, path, content, notice in plan.kept_copies:
            dropped.add(key)
            with run.report.per_file_errors(path):
                copy = await asyncio.to_thread(write_kept_copy, path, content)
                run.report.kept(copy, notice)
                run.report.retry()
                dropped.remove(key)
        for step in basic_steps(plan.steps):
            key = step.pair.key
            if step.prerequisite is None or step.hold is not None or key in dropped:
                continue
            dropped.add(key)
            with run.report.per_file_errors(run.seen.disk_path(key)):
                if step.prerequisite is Prerequisite.KEEP_COPY:
                    await asyncio.to_thread(self._keep_rules, step)
                else:
                    dropped.update(await self._record_restore(step, plan.steps))
                dropped.remove(key)
        if not dropped:
            return plan.steps
        return [step for step in plan.steps if dropped.isdisjoint(one.pair.key for one in basic_steps([step]))]

    def _keep_rules(self, step: Step) -> None:
        """Make a kept copy of each ignore file whose patterns the step changes. Does blocking I/O."""
        seen, (key, found, _) = self._run.seen, step.pair
        if found is None:
            self._kept_for_new.append(copy := keep_rules(seen.disk_path(key)))
            self.kept.append(copy)
            return
        own = [found.path] if is_ignore_file(key) else []
        self.kept += map(keep_rules, (*own, *linked_ignore_files(seen).get(found.key, ())))

    def _drop_needless(self, copy: str) -> None:
        """Delete the copy for a new ignore file unless an older file needs it: it may exclude this pass's downloads."""
        seen = self._run.seen
        if disk.lexists(copy) and not needs_copy(seen.root, seen.options.excluded, copy, seen.excluded_paths):
            disk.unlink(copy)

    async def finish(self) -> None:
        """Request another pass if this one has changed the rules. Call this after the steps were carried out."""
        for copy in self._kept_for_new:
            with self._run.report.per_file_errors(copy):
                await asyncio.to_thread(self._drop_needless, copy)
        for path, before in self._watched.items():
            if await asyncio.to_thread(_state, path) != before:
                self._run.report.retry()

    async def _record_restore(self, step: Step, steps: Sequence[Step]) -> list[str]:
        """Record the stored version of the step's ignore file in the folder entry of its directory.

        Returns the key of the directory's folder entry if that was stored.
        """
        run, removed = self._run, step.pair.entry
        assert removed is not None
        folder, _, name = step.pair.key.rpartition("/")
        entry = await run.seen.cluster.current(key := folder_key(folder))
        attributes = dict(list(entry.attributes.items())[-_RECORDS_MAX:]) if entry is not None else {}
        attributes[_RESTORE_PREFIX + name] = str(removed.version)
        mode = entry.mode if entry is not None else stat.S_IFDIR | FOLDER_MODE
        own = next((one for one in basic_steps(steps) if one.pair.key == key), None)
        if own is not None and own.action is SyncAction.STORE and own.pair.found is not None:
            mode = own.pair.found.facts.st_mode
        try:
            await run.client.store(key, b"", mode=mode, expects=entry.version if entry else 0, attributes=attributes)
        except Refused:  # the folder entry has changed meanwhile, so the other machines keep the rules
            return []
        run.report.retry()  # to enter the new folder entry into the sync base
        return [key]


def _state(path: str) -> object:
    """Return a value that changes when the file at `path` is created, replaced or deleted. Does blocking I/O."""
    try:
        facts = disk.lstat(path)
    except OSError:
        return None
    return facts.st_ino, facts.st_size, facts.st_mtime_ns
