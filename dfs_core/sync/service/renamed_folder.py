"""Stop a synced folder whose folder in the cluster was renamed, and let it follow when its user agrees.

To a pass, such a rename looks like the deletion of all files: it would delete them here, and upload the edited ones
under the old name. So no step is carried out until the user answers, and the sync base stays as it was.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from pathlib import Path

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import is_below, is_folder_key, to_nfc
from dfs_core.encoding.control_messages import NodeStatus, UnfinishedMove
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.model.members.folder_limit import OTHER_FOLDER
from dfs_core.problems.advice import Explanation
from dfs_core.sync.delete_confirmation import keys_digest
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.tree_overlap import MASS_DELETION_MIN
from dfs_core.sync.plan.steps import Step
from dfs_core.sync.record.sync_checkpoint import advance_if_behind
from dfs_core.sync.service.config import FolderRequest, SyncedFolder, edit_folders, find
from dfs_core.sync.service.connections import connect
from dfs_core.sync.service.leaving_files import LeavingFiles
from dfs_core.sync.service.rename_search import Rename, RenameSearch
from dfs_core.sync.service.state import Question
from dfs_core.sync.service.status_text import deletes_here
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.sync import Synchroniser
from dfs_core.util.format import shell_line

_FILES_EXAMINED = 3
# The search for a copy reads all names. In a large cluster, it does not follow each ordinary deletion.
_SMALL_CLUSTER_KEYS = 100_000


class FolderRenamed(Exception):
    """The folder in the cluster was renamed. `question` asks the user whether to follow."""

    def __init__(self, question: Question) -> None:
        super().__init__(question.text)
        self.question = question


class MoveUnfinished(FileUnusable):
    """The folder in the cluster is being moved, or its move was interrupted."""


class RenameGuard:
    """Stops the passes of one synced folder after a rename of its key prefix."""

    def __init__(self, sync: Synchroniser, folder: SyncedFolder) -> None:
        self._sync, self._client, self._folder = sync, sync.client, folder
        self._search = RenameSearch(sync.client, folder.key)

    async def check_pass(
        self, leaving: LeavingFiles, seen: Observation, draft: Sequence[Step], sync_base: SyncBase
    ) -> None:
        """Raise FolderRenamed or MoveUnfinished unless the pass may go on. `leaving` holds what may be a rename."""
        if seen.summary.stale:
            return
        lost = {one.pair.key for one in draft if one.pair.entry is None and one.base and one.base.version > 0}
        departed = leaving.add(seen, lost)
        if not (lost or leaving.is_waiting or seen.kept or not self._sync.is_stored):
            return
        status = await self._client.status()
        is_moving = self._unfinished_move(status) is not None
        may_search = status.keys <= _SMALL_CLUSTER_KEYS or len(lost) >= MASS_DELETION_MIN
        if not leaving.is_waiting and (is_moving or await self._may_be_leaving(departed, may_search=may_search)):
            await leaving.begin(departed)
        may_hold = self._sync.scheduler is not None and self._sync.scheduler.may_delay
        is_quiet = await leaving.settle(seen, is_moving=is_moving, may_hold=may_hold)
        if is_moving and (move := self._unfinished_move(await self._client.status())):
            raise self._unfinished_error(move)
        if is_quiet and (question := await self.question(sync_base)):
            # Later, the versions could not be looked up under their new keys.
            await advance_if_behind(self._client, sync_base, seen.checkpoint)
            raise FolderRenamed(question)
        if is_quiet and leaving.is_waiting:
            await asyncio.to_thread(leaving.mark_if_emptied, seen.root.key, sync_base)

    async def question(self, sync_base: SyncBase) -> Question | None:
        """Return the question about a rename that the user has not declined, or None."""
        rename = await self._search.find(sync_base)
        if rename is None or rename.id == self._folder.declined_rename:
            return None
        text = f"{self._folder.key}/ was renamed to {rename.target}/ in the cluster. Nothing is synced until you answer"
        wish = f"sync it with {rename.target}/ from now on, with the changes made here meanwhile"
        if rename.target == OTHER_FOLDER:
            text = f"{self._folder.key}/ was moved out of your folders. Nothing is synced until you answer"
            wish = "follow it, once the cluster's owner has added its new name to your folders"
        about = await asyncio.to_thread(keys_digest, [key for key in rename.gone if not is_folder_key(key)])
        return Question(
            self._folder.path, text, wish, len(rename.gone), about, renamed_to=rename.target, rename_id=rename.id
        )

    def _unfinished_move(self, status: NodeStatus) -> UnfinishedMove | None:
        key = to_nfc(f"{self._folder.key}/")
        return next((one for one in status.unfinished_moves if is_below(key, to_nfc(one.source))), None)

    def _unfinished_error(self, move: UnfinishedMove) -> MoveUnfinished:
        problem = f"is not synced until the move of {move.source}/ to {move.target}/ has ended"
        command = shell_line(("dfs-core", "mv", "-r", "--", move.source, move.target))
        advice = "" if move.running else f"It was interrupted; to finish it, run: {command}"
        if advice and move.target == OTHER_FOLDER:
            advice = "It was interrupted; the cluster's owner can finish it"
        return MoveUnfinished(self._folder.path, Explanation(problem, advice, ". "))

    async def _may_be_leaving(self, lost: Sequence[str], *, may_search: bool) -> bool:
        """Return whether the `lost` keys may be the first of a move that the cluster has no record of."""
        files = [key for key in lost if not is_folder_key(key)]
        for key in files[:: len(files) // _FILES_EXAMINED + 1]:
            history = await self._search.history(key)
            is_removed = bool(history) and history[0].removed
            if is_removed and await self._search.has_left_for_other_folder(history, may_search=may_search):
                return True
        return False


async def follow(folder: SyncedFolder, target: str, config_dir: Path | None = None) -> str:
    """Sync `folder` with `target`, the new name of its key prefix, from now on. It keeps its options and sync base.

    Returns that name. If `target` is OTHER_FOLDER, the name must since have been added to the operator's folders.
    Raises InvalidInput if `target` is no longer that name, or if this user syncs it already.
    """
    async with await connect(folder.reach, folder.cluster) as client:
        cluster, rename = await _current_rename(client, folder)
    if rename is not None and rename.target == OTHER_FOLDER:
        raise InvalidInput(f"{folder.key}/ was moved out of your folders: ask the cluster's owner to add its new name")
    if rename is None or target not in (rename.target, OTHER_FOLDER):
        raise InvalidInput(f"{folder.key}/ or {target}/ has changed again; nothing was done")
    await asyncio.to_thread(_change_key, folder, cluster, rename, config_dir)
    return rename.target


async def _current_rename(client: Client, folder: SyncedFolder) -> tuple[str, Rename | None]:
    cluster = (await client.status()).cluster
    sync_base = await asyncio.to_thread(SyncBase, cluster, Path(folder.path), folder.key)
    with contextlib.closing(sync_base), confirmed_reads():
        return cluster, await RenameSearch(client, folder.key).find(sync_base)


def _change_key(folder: SyncedFolder, cluster: str, rename: Rename, config_dir: Path | None) -> None:
    path, target = Path(folder.path), rename.target
    with edit_folders(config_dir) as folders:
        index = find(folders, folder.path)
        for other in folders:
            if other is not folders[index] and (is_below(f"{target}/", other.key) or is_below(other.key, target)):
                problem = f"{folder.path} cannot follow to {target}/, because {other.path} is synced with {other.key}/"
                advice = f"To stop syncing it, run: {shell_line(('dfs-core', 'folder', 'remove', folder.path))}"
                if deletes_here(folder):
                    delete = shell_line(("dfs-core", "folder", "resume", folder.key, "--delete"))
                    problem += f". To keep {folder.key}/, and delete the moved files in {folder.path}, run: {delete}"
                raise InvalidInput(Explanation(problem, advice, ". ", kind="remove_folder"))
        with (
            contextlib.closing(SyncBase(cluster, path, folder.key)) as old,
            contextlib.closing(SyncBase(cluster, path, target)) as new,
        ):
            old.copy_to(new)  # the old one stays valid, in case the list cannot be saved
            new.write({}, rename.unmoved)  # with an entry, their absence in `target` would look like a deletion
            new.rename_keys(folder.key, target)
            old.check_usable(folder.path)
            new.check_usable(folder.path)
        folders[index] = msgspec.structs.replace(folders[index], key=target, paused=False, wish=FolderRequest())
