"""Keep excluded files on their machine while a sync downloads, replaces or deletes the ignore files that exclude them.

Only a user may make a file lose its exclusion:

- Nothing below an arriving ignore file is uploaded before that file is in place.
- Before an ignore file is deleted because it is gone from the cluster, a "kept" copy of it is made, which still applies
  and is never uploaded. `leftover_files` removes the copy when it no longer excludes anything.
- An ignore file that goes back to an earlier mtime was restored, not edited. Each machine makes a kept copy of the
  newer version. The same holds for one that is replaced or deleted in a restore that `revert_guard` has recognized.
  The restored machine records that in an attribute of the directory's folder entry.
- No copy is made if a user deleted the ignore file on purpose. The listing cannot show that, because a directory that
  is being renamed or deleted also loses its keys one by one. So the machine on which the file was deleted, and its
  directory was not, records that in an attribute of the directory's folder entry.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from collections.abc import Collection, Sequence
from functools import cache, partial
from typing import TYPE_CHECKING

from blake3 import blake3

from dfs_core.client import confined_disk as disk
from dfs_core.client.connection import with_reconnect
from dfs_core.client.excludes import IGNORE_BYTES_MAX, KEPT_PREFIX, Rules, is_ignore_file
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_below, is_folder_key
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.state_db import SyncBase
from dfs_core.client.folders.tree_diff import IgnoredKeys, is_at_or_below
from dfs_core.client.ignore_file_syntax import parse_ignore_file
from dfs_core.client.symlink_following import open_followed
from dfs_core.client.tree import FOLDER_MODE, Found, Problem, Walked
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable, KeyNotFound, Refused
from dfs_core.util.typed_text import TypingMistake

if TYPE_CHECKING:
    from dfs_core.client.folders.sync_pass_state import SyncRun

_DELETED = "dfs-deleted:"  # stored, followed by the name of an ignore file; the value is the version that was deleted
_RESTORED = "dfs-restored:"  # the same, for the version that a restore from a backup replaced or deleted
_RECORDS_MAX = 20  # the number of earlier records that a folder entry keeps
_UPLOADS = (SyncAction.STORE, SyncAction.CONFLICT)
_DOWNLOADS = (SyncAction.RETRIEVE, SyncAction.CONFLICT)
_REMOVALS = (SyncAction.REMOVE, SyncAction.DELETE)


class IgnoreFileChanges:
    """Guards the steps of one sync pass that concern ignore files."""

    def __init__(self, run: SyncRun, sync_base: SyncBase) -> None:
        self._run, self._sync_base = run, sync_base
        self.kept: list[str] = []  # the paths of the copies that this pass has made
        self._restored: set[str] = set()  # the keys of the ignore files that a restore replaces or deletes
        self._watched: dict[str, object] = {}  # by path: the state of ignore files whose change needs another pass

    async def without_exposed(self, steps: list[Step], restored: Collection[str] = ()) -> list[Step]:
        """Drop the uploads that only the restore of an older ignore file allows, and keep their files excluded.

        `restored` are the keys of the ignore files that count as restored. Without any, their mtimes decide.
        """
        run = self._run
        changes = _dropping_rules(steps, restored) if restored else list(filter(_uploads_older_rules, steps))
        for (key, found, entry), _, _ in changes:
            assert entry is not None
            path = found.path if found is not None else run.disk_path(key)
            uploads = [one for one in steps if one.action in _UPLOADS and is_below(one.pair.key, _folder(key))]
            files = [one.pair.found for one in uploads if one.pair.found is not None]
            held = {one.key for one in files}
            if not files:
                continue
            with run.per_file_errors(path):
                newer = await with_reconnect(partial(run.client.retrieve, key, version=entry.version))
                exposed = await asyncio.to_thread(self._excluded_by, newer, key, path, files)
                if exposed and not run.dry_run:
                    copy = await asyncio.to_thread(write_kept_copy, path, newer)
                    text = f"{path} went back to an older version, but the newer patterns still apply"
                    if found is None:
                        text = f"{path} is missing after a restore, but its patterns still apply"
                    run.watcher.noted(path, f"{text}. To sync the files that they exclude, delete {copy}")
                held = exposed
            steps = [one for one in steps if one.pair.found is None or one.pair.found.key not in held]
        return steps

    async def record_restore(self, steps: list[Step], restored: Collection[str]) -> list[Step]:
        """Record in the cluster that a restore replaces or deletes these ignore files. Return the steps that remain."""
        run, held = self._run, set[str]()
        for step in () if run.dry_run else _dropping_rules(steps, restored):
            key = step.pair.key
            self._restored.add(key)
            held.add(key)
            with run.per_file_errors(run.disk_path(key)):
                if await asyncio.to_thread(disk.is_dir, run.disk_path(_folder(key))):
                    await self._record(_RESTORED, step, steps, held)
                held.remove(key)
        return [step for step in steps if step.pair.key not in held]

    def _excluded_by(self, content: bytes, ignore_key: str, ignore_path: str, files: Sequence[Found]) -> set[str]:
        """Return the keys of the `files` that this content of an ignore file would exclude. Does blocking I/O."""
        top = _folder(ignore_key)
        try:
            patterns = parse_ignore_file(content, os.path.dirname(ignore_path))  # noqa: PTH120
        except TypingMistake:  # that version never applied
            return set()
        ignored = IgnoredKeys(self._run.root, Walked(excluded=self._run.options.excluded))
        alone = None if disk.lexists(ignore_path) else Rules.of_file(self._run.disk_path(top), patterns)

        @cache
        def excludes(key: str, *, is_folder: bool) -> bool:
            rules, path = ignored.folder(_folder(key))[1], self._run.disk_path(key)
            if alone is not None:  # `with_copy` needs the original
                return alone.leave_out(path, is_folder=is_folder)
            return rules is None or rules.with_copy(ignore_path, patterns).leave_out(path, is_folder=is_folder)

        return {
            key
            for key in (found.key for found in files if found.key != ignore_key)
            if any(excludes(above, is_folder=True) for above in folders_above(key) if is_below(above, top))
            or (not is_folder_key(key) and excludes(key, is_folder=False))
        }

    async def prepare(self, steps: list[Step], unsettled: Collection[str]) -> list[Step]:
        """Return the steps that can be carried out without exposing a file, and make the kept copies for them.

        `unsettled` are the keys of ignore files that are still being saved.
        """
        run = self._run
        changes = [step for step in steps if is_ignore_file(_name(step.pair.key)) and step.pair.key not in unsettled]
        if run.dry_run or not (changes or unsettled):
            return steps
        for key in unsettled:
            text = "is still being changed, so nothing in its directory was uploaded. Close the program that writes it"
            run.failed(Problem(run.disk_path(key), FileUnusable(run.disk_path(key), text), key))
        arriving = {step.pair.key for step in changes if step.action in _DOWNLOADS}
        held = _uploads_below(steps, {_folder(key) for key in (*arriving, *unsettled)}, arriving) | set(unsettled)
        for step in changes:
            key, found, _ = step.pair
            if key in held:
                continue
            if step.action in (*_DOWNLOADS, SyncAction.DELETE) and (held or found is not None):
                self._watched[run.disk_path(key)] = await asyncio.to_thread(_state, run.disk_path(key))
            held.add(key)
            with run.per_file_errors(run.disk_path(key)):
                if step.action is SyncAction.REMOVE:
                    if key not in self._restored:
                        await self._record_deletion(step, steps, held)
                elif found is not None and await self._loses_rules(step, steps):
                    self.kept.append(await asyncio.to_thread(_keep_copy, found.path))
                held.remove(key)
        return [step for step in steps if step.pair.key not in held]

    async def finish(self) -> None:
        """Request another pass if this one has changed the rules. Call this after the steps were carried out."""
        for path, before in self._watched.items():
            self._run.needs_repeat |= await asyncio.to_thread(_state, path) != before

    async def _loses_rules(self, step: Step, steps: Sequence[Step]) -> bool:
        """Return whether the step deletes or replaces a local ignore file although no user has removed its patterns."""
        key = step.pair.key
        if step.action is SyncAction.RETRIEVE:
            entry, base = step.pair.entry, step.base
            is_older = entry is not None and base is not None and 0 < entry.mtime_ns < base.last_stored_mtime_ns
            if is_older or await asyncio.to_thread(self._was_replaced, _folder(key), steps):
                return True
        elif step.action is not SyncAction.DELETE:
            return False
        entry = await self._folder_entry(_folder(key))
        if _is_recorded(_RESTORED, step, entry):
            return True
        return step.action is SyncAction.DELETE and not _is_recorded(_DELETED, step, entry)

    async def _record_deletion(self, step: Step, steps: Sequence[Step], held: set[str]) -> None:
        """Record in the cluster that the user has deleted an ignore file, unless its whole directory is gone."""
        folder = _folder(step.pair.key)
        path = self._run.disk_path(folder)
        if await asyncio.to_thread(lambda: disk.is_dir(path) and not self._was_replaced(folder, steps)):
            await self._record(_DELETED, step, steps, held)

    async def _record(self, prefix: str, step: Step, steps: Sequence[Step], held: set[str]) -> None:
        """Record the stored version of the step's ignore file in the attribute that begins with `prefix`.

        This stores the directory's folder entry, so its key is added to `held`.
        """
        run, (key, _, removed) = self._run, step.pair
        assert removed is not None
        folder = _folder(key)
        entry = await self._folder_entry(folder)
        attributes = dict(list(entry.attributes.items())[-_RECORDS_MAX:]) if entry is not None else {}
        attributes[prefix + _name(key)] = str(removed.version)
        mode = entry.mode if entry is not None else stat.S_IFDIR | FOLDER_MODE
        own = next((one for one in steps if one.pair.key == folder_key(folder)), None)
        if own is not None and own.action is SyncAction.STORE and own.pair.found is not None:
            mode = own.pair.found.facts.st_mode
        with contextlib.suppress(Refused):  # a node is too old for attributes, so the other machines keep the rules
            expects = entry.version if entry is not None else 0
            await run.client.store(folder_key(folder), b"", mode=mode, expects=expects, attributes=attributes)
            held.add(folder_key(folder))
            run.needs_repeat = True  # to enter the new folder entry into the sync base

    async def _folder_entry(self, folder: str) -> KeyEntry | None:
        try:
            return (await with_reconnect(partial(self._run.client.stat, folder_key(folder), holders=False))).entry
        except KeyNotFound:
            return None

    def _was_replaced(self, folder: str, steps: Sequence[Step]) -> bool:
        """Return whether files below `folder` are being removed and none stays as it is. Does blocking I/O.

        The directory was then deleted, and another one has taken its name. Ignore files do not count.
        """
        changed = {
            step.pair.key: step.action
            for step in steps
            if is_below(step.pair.key, folder) and _is_content(step.pair.key) and step.action is not SyncAction.AGREE
        }
        if not any(action in _REMOVALS for action in changed.values()):
            return False
        rows = self._sync_base.below(folder).finish()
        return all(key in changed for key, row in rows.items() if _is_content(key) and not row.was_excluded)


async def excluded_in_cluster(run: SyncRun, steps: Sequence[Step], keys: Collection[str]) -> set[str]:
    """Return those of `keys` that the stored version of an ignore file among `steps` excludes, or may exclude."""
    excluded: set[str] = set()
    for (key, _, entry), _, _ in steps:
        if entry is None or not is_ignore_file(key):
            continue
        top = _folder(key)
        below = {one for one in keys if is_below(one, top) and one != key}
        if below and not stat.S_ISLNK(entry.mode) and entry.size <= IGNORE_BYTES_MAX:
            with run.per_file_errors(run.disk_path(key)), contextlib.suppress(TypingMistake):
                content = await with_reconnect(partial(run.client.retrieve, key, version=entry.version))
                rules = Rules.of_file(run.disk_path(top), parse_ignore_file(content, run.disk_path(top)))
                below = {
                    one
                    for one in below
                    for part in (one, *folders_above(one))
                    if is_below(part, top) and rules.leave_out(run.disk_path(part), is_folder=part != one)
                }
        excluded |= below
    return excluded


def _is_recorded(prefix: str, step: Step, folder: KeyEntry | None) -> bool:
    """Return whether the folder entry has a record with `prefix` that covers the ignore file as it was last synced."""
    version = folder.attributes.get(prefix + _name(step.pair.key), "") if folder is not None else ""
    return version.isdecimal() and step.base is not None and 0 < step.base.version <= int(version)


def drops_rules(step: Step) -> bool:
    """Return whether the step replaces or removes a stored ignore file."""
    (key, _, entry), action, _ = step
    if action not in (SyncAction.STORE, SyncAction.REMOVE) or entry is None:
        return False
    return is_ignore_file(_name(key)) and not stat.S_ISLNK(entry.mode) and entry.size <= IGNORE_BYTES_MAX


def _dropping_rules(steps: Sequence[Step], keys: Collection[str]) -> list[Step]:
    return [step for step in steps if step.pair.key in keys and drops_rules(step)]


def _uploads_older_rules(step: Step) -> bool:
    """Return whether the step replaces a stored ignore file by one with an earlier mtime than at the last sync."""
    found, base = step.pair.found, step.base
    return drops_rules(step) and found is not None and base is not None and found.facts.st_mtime_ns < base.mtime_ns


def _uploads_below(steps: Sequence[Step], folders: Collection[str], allowed: Collection[str]) -> set[str]:
    """Return the keys of the steps that upload from `folders`, and of the removals that may be their old names."""
    uploads = [
        step
        for step in steps
        if step.action in _UPLOADS and step.pair.key not in allowed and is_at_or_below(step.pair.key, folders)
    ]
    sizes = {step.size for step in uploads if step.pair.entry is None}
    old_names = [step for step in steps if step.action is SyncAction.REMOVE and step.size in sizes]
    return {step.pair.key for step in (*uploads, *old_names)}


def _keep_copy(path: str) -> str:
    """Make a kept copy of the ignore file at `path`, and return the path of the copy. Does blocking I/O."""
    with os.fdopen(open_followed(path, within_root=True), "rb") as source:
        return write_kept_copy(path, source.read())


def write_kept_copy(path: str, content: bytes) -> str:
    """Write `content` as a kept copy of the ignore file at `path`, and return the copy's path. Does blocking I/O."""
    copy = path.removesuffix(_name(path)) + KEPT_PREFIX + blake3(content).hexdigest()[:8]
    with contextlib.suppress(FileNotFoundError):
        disk.unlink(copy)  # it may be incomplete after a crash
    with os.fdopen(disk.open(copy, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666), "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    return copy


def _state(path: str) -> object:
    """Return a value that changes when the file at `path` is created, replaced or deleted. Does blocking I/O."""
    try:
        facts = disk.lstat(path)
    except OSError:
        return None
    return facts.st_ino, facts.st_size, facts.st_mtime_ns


def _is_content(key: str) -> bool:
    return not is_folder_key(key) and not is_ignore_file(_name(key))


def _name(key: str) -> str:
    return key.rpartition("/")[2]


def _folder(key: str) -> str:
    return key.rpartition("/")[0]
