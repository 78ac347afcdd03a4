"""Making a folder and the keys below a key folder the same (`dfs-core sync`).

First both sides are compared, and every file that differs gets its step (`plan`). Then follow, in this order: room for
files that replace others, renames, deletions on disk, retrieving, storing, and removals in the store. Interrupted at
any point, the next run continues. No content is lost on the way (`replace`).

What somebody changes meanwhile is neither replaced nor removed. The comparison is then repeated.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from time import monotonic

from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.download import Retrieved
from dfs_core.client.filenames import file_name, folder_key, folders_above, is_below, is_folder_key
from dfs_core.client.folders.command_policy import Direction
from dfs_core.client.folders.common import TAKES_GROUPS, each, release_of
from dfs_core.client.folders.delete_guard import Guard, first_removal, unconfirmed
from dfs_core.client.folders.name_mapping import find_folder
from dfs_core.client.folders.plan import Act, Compared, Step, SyncOptions
from dfs_core.client.folders.readonly_dirs import Unlocked
from dfs_core.client.folders.remove import delete_files, remove_empty, remove_keys
from dfs_core.client.folders.rename import find_on_disk, rename_keys
from dfs_core.client.folders.retrieve import folder_of, retrieve_entries
from dfs_core.client.folders.safe_replace import clear_way, make_room
from dfs_core.client.folders.state_db import StatCache, SyncBase
from dfs_core.client.folders.store import FolderUploader, UploadCandidate
from dfs_core.client.folders.sync_run import SyncRun, SyncWatcher
from dfs_core.client.folders.tree_diff import is_in
from dfs_core.client.local_writer import PossibleNames
from dfs_core.client.tree import Found, Problem, Root, identity_of, root_of
from dfs_core.encoding.control_messages import FileStored, KeyEntry, NodeStatus
from dfs_core.errors import FileUnusable, InvalidInput, KeyNotFound
from dfs_core.errors import Unconfirmed as Unconfirmed  # the question that a run may end with
from dfs_core.model.ids import check_key, spellings

ROUNDS_MAX = 3  # comparisons, if files are changed meanwhile


class Synchroniser:
    """Synchronises one folder with one key folder, once or repeatedly."""

    def __init__(self, client: Client, folder: Path, key: str, options: SyncOptions, watcher: SyncWatcher) -> None:
        """InvalidInput: not a key. FileUnusable: there is no such folder to store."""
        self.client, self.options, self.watcher = client, options, watcher
        key = check_key(key.rstrip("/"))
        if options.policy.leads is Direction.UP or folder.exists():
            self.root = root_of(folder, key=key, recursive=True)
            if not self.root.folder:
                raise FileUnusable(str(folder), "is not a folder; 'dfs-core store' stores a file")
        else:
            self.root = Root(str(folder), key, folder=True)
            if options.policy.leads is Direction.BOTH:  # the name may be mistyped
                watcher.noted("", f"{folder} does not exist yet, and is made")
        self._identity: tuple[int, int] | None = None  # of the folder, when all of it was last compared
        self.compared: Compared | None = None  # by the last run, also if it ended with a question
        self.took_s = 0.0  # the comparisons of the last run, without what followed from them
        self.begins: Callable[[Sequence[Step]], None] = lambda steps: None  # is told what a run is about to do
        self._respelled: frozenset[str] = frozenset()
        self._is_stand_in = False  # as of `SyncRun`, when all of it was last compared

    async def run(self, only: Collection[str] = (), changed: Collection[str] | None = None) -> Compared:
        """Compare and synchronise everything, or only these keys and what is below them.

        `changed`: the keys of all files that were changed since the last run. None: any may have been. On disks that do
        not store the ctime, these files are read, and no others.
        Errors that concern one file are reported to the watcher. KeyNotFound: there is nothing to retrieve. NoMajority:
        nothing can be decided. Unconfirmed: a disk is missing, or nearly everything would be removed on one side; then
        everything else was done.
        FileUnusable: the folder was moved or replaced, so what is missing there was not deleted.
        """
        await asyncio.to_thread(self.check_folder, anew=not only)
        status = await self._find_key()
        only = await asyncio.to_thread(self._whole, only)
        path, lost = Path(self.root.path), status.versions_lost
        agreement = await asyncio.to_thread(partial(SyncBase, status.cluster, path, self.root.key, lost=lost))
        seen = await asyncio.to_thread(StatCache, status.cluster)
        self.took_s = 0.0
        try:
            for left in reversed(range(1 if self.options.dry_run else ROUNDS_MAX)):
                run = SyncRun(
                    self.client,
                    self.root,
                    self.options,
                    self.watcher,
                    agreement,
                    seen,
                    check_folder=self.check_folder,
                    may_repeat=left > 0,
                )
                run.is_stand_in = self._is_stand_in
                one = _Round(run, agreement, self.begins)
                try:
                    self.compared = compared = await one.run(only, changed)
                finally:
                    self.took_s += one.took_s
                    self._is_stand_in = run.is_stand_in
                changed = ()  # the others were read just now
                self._respelled = compared.respelled | (self._respelled if only else frozenset())
                if not run.is_late:
                    break
            if one.doubt is not None:
                raise one.doubt
            return compared
        finally:
            if (why := await asyncio.to_thread(agreement.close)) and self.options.policy.leads is Direction.BOTH:
                self.watcher.noted("", why)
            await asyncio.to_thread(seen.close)

    def check_folder(self, *, anew: bool = False) -> None:
        """FileUnusable: another folder, or none, has the folder's path now. Blocks.

        `anew`: another one is accepted, since everything will be compared.
        """
        if self.options.policy.leads is Direction.DOWN:  # nothing is removed in the store
            return
        now = identity_of(self.root.path)
        if self._identity is None or (anew and now is not None):
            self._identity = now
        elif now != self._identity:
            raise FileUnusable(self.root.path, "was moved or replaced; nothing is removed because of that")

    def _whole(self, keys: Collection[str]) -> set[str]:
        """What to compare after changes of these keys, which may be spelled as on disk or as in the store. Blocks.

        If the two differ, also only in upper and lower case where the disk ignores that, the folder with both names is
        compared: one name alone looks like a new or a deleted file.
        """
        root, names = self.root.key, PossibleNames()
        found = set()
        own, respelled = set[str](), set(self._respelled)
        for key in sorted(keys):
            typed = next((one for one in spellings(root) if key == one or is_below(key, one)), root)
            at, path = root, Path(self.root.path)
            with contextlib.suppress(OSError):  # what cannot be read is reported by the comparison
                for part in key[len(typed) + 1 :].split("/") if key != typed else ():
                    path /= file_name(part)
                    if at not in respelled and f"{at}/{part}" not in own and not names.is_own(path):
                        respelled.add(at)
                    if at in respelled:
                        break
                    at = f"{at}/{part}"
                    own.add(at)
            found.add(at)
        return found

    async def _find_key(self) -> NodeStatus:
        """Use the key folder as the store spells it. Returns the cluster's status."""
        status = await lasting(self.client.status)
        if release_of(status.version) < TAKES_GROUPS:
            raise InvalidInput(f"the node runs dfs {status.version}, which cannot synchronise: upgrade it first")
        key, exists = await find_folder(self.client, self.root.key)
        policy = self.options.policy
        if not exists and policy.leads is Direction.DOWN and not policy.agreed_only:
            raise KeyNotFound(f"{key}/")
        self.root = self.root._replace(key=key)
        return status


class _Round:
    """The steps of one run in their order. It is also the watcher of storing and retrieving."""

    def __init__(self, run: SyncRun, agreement: SyncBase, begins: Callable[[Sequence[Step]], None]) -> None:
        self._run, self._agreement, self._begins = run, agreement, begins
        self._unlocked = Unlocked()
        self._mounts: set[Path] = set()
        self.took_s = 0.0  # the comparison
        self.doubt: Unconfirmed | None = None  # why files that are gone on one side were not removed on the other

    async def run(self, only: Collection[str], changed: Collection[str] | None) -> Compared:
        run = self._run
        started = monotonic()
        steps = await run.planner.steps(only, changed)
        self.took_s = monotonic() - started
        if run.planner.settled and not run.dry_run:  # these files may be sent again, and that may fail
            await asyncio.to_thread(self._agreement.write, run.planner.settled)
        await asyncio.to_thread(run.check_folder)
        if run.planner.compared.stale:
            steps = await self._without_removals(steps)
        steps = await self._check(steps, whole=run.planner.parts == [run.root.key])
        try:
            await asyncio.to_thread(self._unlock, steps)
            await self._carry_out(steps)
        finally:
            await asyncio.to_thread(self._unlocked.lock)
            if not run.dry_run:
                await asyncio.to_thread(self._agreement.write_mounts, self._mounts)
                await asyncio.to_thread(run.record)
        return run.planner.compared

    async def _without_removals(self, steps: list[Step]) -> list[Step]:
        """No leader confirmed the keys: one may exist although it is not listed."""
        if self._run.options.policy.leads is not Direction.DOWN and not self._run.dry_run:
            raise await unconfirmed(self._run.client)
        return [step for step in steps if step.act is not Act.DELETE]

    async def _check(self, steps: list[Step], *, whole: bool) -> list[Step]:
        """The steps that need no confirmation. Unconfirmed: nothing may be done without one.

        What is in doubt is recorded first: new files must not make it look like a few deletions to the next run.
        """
        run, options = self._run, self._run.options
        guard = Guard(run.root, self._agreement, options)
        survivors = run.planner.survivors if whole else None
        steps, held, doubt, self._mounts, gone = await asyncio.to_thread(guard.check, steps, survivors)
        if whole:
            run.is_stand_in = any(step.act is Act.REMOVE for step in gone)
        # What was deleted elsewhere may still be on a disk that is away, and must go from it, too.
        run.planner.forgotten = [key for key in run.planner.forgotten if not is_in(key, guard.left_alone)]
        for error in held:
            run.failed(Problem(error.path, error))
        if doubt is None:
            return steps
        if lost := [step for step in gone if step.act is Act.DELETE]:
            doubt = guard.too_many(gone, await first_removal(run.client, run.root.key, lost))
        if run.dry_run:
            run.watcher.noted(doubt.path, str(doubt))
            return steps
        if not gone:
            raise doubt
        self.doubt = doubt
        doubted = {step.pair.key: step.doubted() for step in gone}
        await asyncio.to_thread(self._agreement.write, doubted)
        # Folders wait, too: a mount point is empty, and has permissions of its own.
        return [step._replace(act=Act.KEEP) if step.is_folder or step.pair.key in doubted else step for step in steps]

    def _unlock(self, steps: Sequence[Step]) -> None:
        """Permit changes in read-only folders where this run changes something. Blocks.

        Killed before they are read-only again, the next run must not take that for a change: their state is forgotten.
        """
        run, acts = self._run, (Act.RETRIEVE, Act.DELETE, Act.CONFLICT)
        keys = {above for step in steps if step.act in acts for above in folders_above(step.pair.key)}
        folders = {}
        for key in keys if not run.dry_run else ():
            with contextlib.suppress(InvalidInput):
                folders[run.path(key) if key != run.root.key else run.folder] = key
        if needed := self._unlocked.needed(folders):
            entries = [folder_key(folders[path]) for path in needed]
            rows = {key: self._agreement.below(key).at(key) for key in entries}
            self._agreement.write({}, entries)
            run.keep({key: row for key, row in rows.items() if row is not None})
            retrieved = {step.pair.key for step in steps if step.act is Act.RETRIEVE}  # with other permissions
            self._unlocked.unlock({path: folder_key(folders[path]) not in retrieved for path in needed})

    async def _carry_out(self, steps: list[Step]) -> None:
        run = self._run
        self._begins(steps)
        for (key, found, entry), act, agreed in steps:
            if act is Act.AGREE and found is not None and entry is not None and not run.is_stand_in:
                had = agreed is not None and agreed.shared and agreed.version == entry.version
                run.agree(key, entry.version, found, shared=run.shares or had)
        steps = await make_room(run, steps)
        steps = await rename_keys(run, steps)
        steps = await find_on_disk(run, steps)
        run.watcher.begins(sum(step.size for step in steps if step.act in (Act.RETRIEVE, Act.STORE)))
        steps = await delete_files(run, steps)
        steps = await clear_way(run, steps)
        await self._retrieve([step for step in steps if step.act is Act.RETRIEVE])
        await remove_empty(run)  # the folders of renamed files
        await self._store([step for step in steps if step.act is Act.STORE])
        await remove_keys(run, [step for step in steps if step.act is Act.REMOVE])

    async def _retrieve(self, steps: Sequence[Step]) -> None:
        run = self._run
        entries = sorted((step.pair.entry for step in steps if step.pair.entry), key=lambda entry: entry.key)
        key_of = run.planner.key_on_disk
        if run.dry_run:
            for entry in entries:
                self._tell_retrieved(entry, run.folder / key_of(entry.key)[len(run.root.key) + 1 :], 0)
            return
        if not entries:
            return
        run.reads = False
        await retrieve_entries(run.client, run.root.key, run.folder, entries, self, run.on_disk)
        run.reads = True
        for entry in entries:
            if is_folder_key(entry.key):
                run.arrive(entry, folder_of(run.folder, run.root.key, key_of(entry.key)))

    async def _store(self, steps: Sequence[Step]) -> None:
        """Store files. They were compared, so none is read for that again."""
        run = self._run
        files = [(step.pair.found._replace(key=step.pair.key), step.pair.entry) for step in steps if step.pair.found]
        if run.dry_run:
            for found, _ in files:
                run.done("store", found.key, found.path, found.facts.st_size)
        elif files:
            if run.both:
                sent = [found for found, _ in files if not is_folder_key(found.key)]
                await asyncio.to_thread(self._agreement.send, sent)
            await FolderUploader(run.client, self, run.options.policy).run(each(UploadCandidate(*one) for one in files))

    # -- what storing and retrieving report

    def stored(self, found: Found, outcome: FileStored) -> None:
        self._run.agree(found.key, outcome.version, found, size=outcome.size)
        self._run.done("store", found.key, found.path, outcome.size, sent=outcome.sent_bytes)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        self._run.agree(found.key, outcome.version, found)

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        self._run.agree(found.key, entry.version, found)

    def retrieved(self, outcome: Retrieved) -> None:
        entry, path = outcome.entry, outcome.path
        self._run.arrive(entry, path)
        if (old := self._run.renamed.get(entry.key)) and outcome.skipped:
            self._run.done("rename", entry.key, path, entry.size, old)
        elif not outcome.skipped:
            self._tell_retrieved(entry, path, outcome.length)

    def _tell_retrieved(self, entry: KeyEntry, path: Path, length: int) -> None:
        same = self._run.on_disk.same.get(entry.key)
        if same is not None and same.moves and not length:
            self._run.done("rename", entry.key, path, entry.size, same.path)
        elif not is_folder_key(entry.key):
            self._run.done("retrieve", entry.key, path, entry.size)

    def moved(self, count: int) -> None:
        self._run.watcher.moved(count)

    def noted(self, path: str, text: str) -> None:
        self._run.watcher.noted(path, text)

    def failed(self, problem: Problem) -> None:
        self._run.failed(problem)
