"""Stop `sync` from spreading an older copy of a folder, such as a restored backup, unless the user confirms it.

A file has gone back if its content has changed and its mtime is earlier than at the last sync. A restore may also give
all files new mtimes; if most files were rewritten, a content that is in the history of its key therefore counts too.
If many files go back within a short time, their uploads wait for confirmation. So do all removals, because an older
copy lacks the newer files, and the uploads of all files that the cluster lacks, because they may have been deleted
since. The sync base records the waiting keys, so that a partial comparison asks the same question.

One branch of a git repository counts as many files, since its commits would be lost on all machines.

A smaller restore needs no confirmation, but its ignore files must not expose anything (see `ignore_file_changes`).
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.content_comparison import hash_files
from dfs_core.client.folders.delete_confirmation import keys_digest
from dfs_core.client.folders.plan.ignore_file_changes import drops_rules, excluded_in_cluster
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.errors import KeyNotFound, Unconfirmed
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.util.format import counted, shell_line

if TYPE_CHECKING:
    from dfs_core.client.folders.sync_pass_state import SyncRun

MANY_FILES = 10
_FEW_FILES = 3  # this many count as many if they are most of the folder
_WINDOW_S = 600  # a restore that is still running is seen in several passes
_PROBED_FILES = 100
_NAMES_SHOWN = 3
_GIT_REF = re.compile(r"/\.git/(?:refs/|packed-refs$)")


class RevertGuard:
    """Checks the steps of one sync pass for files that went back to older versions."""

    def __init__(self, run: SyncRun) -> None:
        self._run = run
        self._replaced: dict[str, SyncAction] = {}  # the actions that take the place of planned ones, by key
        self._downloads: dict[str, tuple[int, bool]] = {}  # the records of the files that get their newer version back
        self.question: Unconfirmed | None = None  # set if steps wait for the user's confirmation
        self.restored_rules: set[str] = set()  # keys of the ignore files that look restored, whatever the user answers

    async def examine(self, steps: Sequence[Step]) -> None:
        """Decide which steps must wait. Call this before the delete guard, for which the same confirmation counts."""
        run, options, now_s = self._run, self._run.options, int(time.time())
        before = await asyncio.to_thread(run.sync_base.reverted)
        is_open = any(held for _, held in before.values())
        # A key that was compared is recorded again below, if it still waits.
        compared = set(run.planner.compared_keys)
        records = {
            key: (at_s, held)
            for key, (at_s, held) in before.items()
            if (not is_at_or_below(key, compared) if held else abs(now_s - at_s) < _WINDOW_S)
        }
        back = await self._gone_back(steps, before) if options.policy.direction is not Direction.DOWN else []
        records |= dict.fromkeys(back, (now_s, False))
        waiting = {key for key, (at_s, held) in records.items() if held and at_s}.union(back)
        if waiting and (is_open or await self._are_many(len(records)) or await self._restores_branch(steps, back)):
            self.restored_rules = {step.pair.key for step in steps if drops_rules(step)}
            # A removal is recorded without a time, since it alone is no reason to ask.
            removed = {step.pair.key for step in steps if step.action is SyncAction.REMOVE and not step.is_folder}
            removed |= {key for key, (at_s, held) in records.items() if held and not at_s}
            records = dict.fromkeys(waiting, (now_s, True)) | dict.fromkeys(removed, (0, True))
            added = [step for step in steps if step.action is SyncAction.STORE and step.pair.entry is None]
            if options.brings_back:
                deleted = await self._in_history([step._replace(base=None) for step in added if not step.is_folder])
                self._replaced = dict.fromkeys(back, SyncAction.RETRIEVE) | dict.fromkeys(deleted, SyncAction.DELETE)
                excluded = await excluded_in_cluster(run, steps, self._replaced)
                self._replaced |= dict.fromkeys(excluded, SyncAction.KEEP)
                records = self._downloads = dict.fromkeys(set(back) - excluded, (now_s, True))
            elif options.confirmed or options.confirmation.covers(records):
                records = {}
            elif run.dry_run:
                run.watcher.noted(str(run.folder), str(self._build_question(waiting, removed)))
            else:
                self.question = self._build_question(waiting, removed)
                removals = [step.pair.key for step in steps if step.action is SyncAction.REMOVE]
                self._replaced = dict.fromkeys((*back, *removals, *(step.pair.key for step in added)), SyncAction.KEEP)
        else:
            records = {} if is_open else records
            self.restored_rules = await self._rules_in_small_restore(steps)
        if records != before and not run.dry_run and not run.planner.comparison.stale:
            await asyncio.to_thread(run.sync_base.write_reverted, records)

    def hold_back(self, steps: list[Step]) -> list[Step]:
        """Return `steps` with the actions that `examine` has chosen."""
        if not self._replaced:
            return steps
        return [_with_action(step, self._replaced.get(step.pair.key)) for step in steps]

    def release_downloaded(self) -> None:
        """Delete the records of the files that got their newer version back. Call it after `SyncRun.save`.

        A file whose download failed is asked about again, instead of being uploaded. Does blocking I/O.
        """
        if self._downloads:
            failed = {key: record for key, record in self._downloads.items() if not self._run.has_synced(key)}
            self._run.sync_base.write_reverted(failed)

    async def _are_many(self, count: int) -> bool:
        return count >= MANY_FILES or await self._are_most(count)

    async def _are_most(self, count: int) -> bool:
        return count >= _FEW_FILES and 2 * count > await asyncio.to_thread(self._run.sync_base.file_count)

    async def _restores_branch(self, steps: Sequence[Step], back: Collection[str]) -> bool:
        """Return whether a git ref among the keys in `back` was restored. git itself never sets an old mtime.

        A wrong clock also causes an earlier mtime, so objects must be missing too, or the ref must be in the history.
        """
        keys = set(filter(_GIT_REF.search, back))
        refs = [step for step in steps if step.pair.key in keys and _has_earlier_mtime(step)]
        removed = (step.pair.key for step in steps if step.action is SyncAction.REMOVE)
        return bool(refs) and (any("/.git/objects/" in key for key in removed) or bool(await self._in_history(refs)))

    async def _rules_in_small_restore(self, steps: Sequence[Step]) -> set[str]:
        """Return the keys of the ignore files that are deleted or go back while another file below them goes back.

        An earlier content alone is no sign of a restore, since that is also the result of removing a new pattern.
        """
        dropped = [(step.pair.key.rpartition("/")[0], step) for step in steps if drops_rules(step)]
        uploads: dict[str, list[Step]] = {folder: [] for folder, _ in dropped}
        for step in steps if dropped else ():
            if step.action is SyncAction.STORE and step.size and not is_ignore_file(step.pair.key):
                for folder in uploads.keys() & folders_above(step.pair.key):
                    uploads[folder].append(step)
        restored = set()
        for folder, step in dropped:
            if uploads[folder] and (step.action is SyncAction.REMOVE or await self._in_history([step])):
                exposed = await excluded_in_cluster(self._run, [step], [one.pair.key for one in uploads[folder]])
                others = [one for one in uploads[folder] if one.pair.key not in exposed]
                if await self._in_history(sorted(others, key=lambda one: one.pair.entry is None)[:_PROBED_FILES]):
                    restored.add(step.pair.key)
        return restored

    async def _gone_back(self, steps: Sequence[Step], recorded: Collection[str]) -> list[str]:
        """Return the keys of the uploads that would replace a version by an older one."""
        uploads = [step for step in steps if _replaces_synced_version(step)]
        older = await self._with_new_content([step for step in uploads if _has_earlier_mtime(step)])
        others = [step for step in uploads if not _has_earlier_mtime(step)]
        if await self._are_most(len(uploads)):
            probed = others[:: len(others) // _PROBED_FILES + 1]
            if len(probed) < len(others) and not await self._in_history(probed):
                others = []
        else:
            others = [step for step in others if step.pair.key in recorded]
        return [*older, *await self._in_history(others)]

    async def _with_new_content(self, steps: Sequence[Step]) -> list[str]:
        """Return the keys of the files whose content differs from that of the last sync."""
        equal_size = [
            step.pair.found for step in steps if step.pair.found and step.base and step.base.size == step.size
        ]
        hashes = await hash_files(equal_size, lambda problem: None)  # the upload reports the error
        return [key for (key, found, _), _, base in steps if found and base and hashes.get(found.path) != base.hash]

    async def _in_history(self, steps: Sequence[Step]) -> list[str]:
        """Return the keys of the files that have the content of an earlier version, and not that of the last sync."""
        earlier: dict[str, set[str]] = {}

        async def fetch(step: Step) -> None:
            last_hash = step.base.hash if step.base else ""
            with contextlib.suppress(KeyNotFound):
                versions = (await self._run.client.page_history(step.pair.key, hashes=True)).entries
                earlier[step.pair.key] = {one.hash for one in versions if one.size == step.size} - {last_hash, ""}

        await run_concurrently(as_async(steps), fetch, METADATA_OPS_IN_FLIGHT)
        files = {key: found for (key, found, _), _, _ in steps if found is not None and earlier.get(key)}
        hashes = await hash_files(list(files.values()), lambda problem: None)
        return [key for key, found in files.items() if hashes.get(found.path) in earlier[key]]

    def _build_question(self, older: Collection[str], removed: Collection[str]) -> Unconfirmed:
        run, root = self._run, self._run.root.key
        names = [key.removeprefix(f"{root}/") for key in sorted(older)[:_NAMES_SHOWN]]
        listed = ", ".join([*names, "…"] if len(older) > _NAMES_SHOWN else names)
        fact = (
            f"{counted(len(older), 'file')} ({listed}) went back to older versions, as if the directory was restored"
            " from a backup. The cluster still has the newer versions"
        )
        effect = f"store the older versions of {counted(len(older), 'file')}"
        effect += f"{', store' if removed else ' and'} any files that only this directory has"
        if removed:
            effect += f", and remove {counted(len(removed), 'missing file')} from {root}/ in the cluster"
        words = (
            "sync",
            str(run.folder),
            root,
            "--down",
            *run.options.excluded.arguments(),
            *run.options.node_arguments,
        )
        text = (
            f"{fact}. To {effect}, add --yes. To get the newer versions back, run: {shell_line(('dfs-core', *words))}"
        )
        keys = {*older, *removed}
        question = Unconfirmed(str(run.folder), text, len(keys), effect, fact, keys_digest(keys))
        question.went_back = True
        return question


def _with_action(step: Step, action: SyncAction | None) -> Step:
    """Return `step` with another action, if one is given. A deletion rests on the history, not on the sync base."""
    if action is None:
        return step
    return Step(step.pair, action, None if action is SyncAction.DELETE else step.base)


def _replaces_synced_version(step: Step) -> bool:
    """Return whether the step uploads a file over the content that it had at the last sync."""
    entry, base = step.pair.entry, step.base
    is_upload = step.action is SyncAction.STORE and entry is not None and not step.is_folder
    return is_upload and entry is not None and base is not None and base.version > 0 and base.has_content_of(entry)


def _has_earlier_mtime(step: Step) -> bool:
    found, base = step.pair.found, step.base
    return found is not None and base is not None and found.facts.st_mtime_ns < base.mtime_ns
