"""Delete, move and copy files and folders for one access key, with the operations of `client/operations`.

A folder is read twice, page by page. The first pass only authorizes, so that a denied file leaves everything unchanged.
The second authorizes each page again before it changes it, because files may have been added in between.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

from dfs_core.client import DfsError, KeyEntry, NotEnoughCopies, QuotaExceeded, StoreFull, VersionChanged
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.local_files.conflict_names import conflict_name
from dfs_core.client.local_files.safe_renames import numbered
from dfs_core.client.operations.conditional_removal import remove_if_current
from dfs_core.client.operations.folder_transfer import target_keys, transfer_folder, unfinished_move
from dfs_core.client.operations.quota_lookup import largest_recent_size, quotas_by_folder
from dfs_core.client.operations.removal import RemovalPlan, plan_removal
from dfs_core.client.operations.transfer import KeyTransfer, Pair, PairTransfer, TransferPlan, plan_transfer
from dfs_core.gateway.drive.editor_saves import merge_backup
from dfs_core.gateway.drive.errors import DriveError, drive_error
from dfs_core.gateway.drive.files import Files, Item
from dfs_core.gateway.drive.paths import name_of, parent_of
from dfs_core.gateway.drive.readers import more_readers_test
from dfs_core.gateway.s3.errors import FULL_HEADER, S3Error
from dfs_core.gateway.s3.request import page_of
from dfs_core.model.space.quotas import RecentSizes, at_or_below, enclosing
from dfs_core.quota_growth import Growth

_FOLDER_MODE = 0o755
_SAVE_FOLDER_KEYS_MAX = 8  # a larger folder is not an editor's temporary one
_HAS_QUOTA = "This folder or one inside it has a quota, so only the person who runs dfs can rename or move it."


async def _awaits_nothing(_path: str) -> bool:
    return False


class FileChanges:
    def __init__(
        self,
        files: Files,
        check: Callable[[], Awaitable[None]],
        awaits_content: Callable[[str], Awaitable[bool]] = _awaits_nothing,
    ) -> None:
        """`check` is called once a change is authorized, and may refuse it because of a lock or a condition.

        `awaits_content` is passed to `merge_backup`.
        """
        self._check = check
        self._awaits_content = awaits_content
        self._files, self._client, self._permissions = files, files.client, files.permissions

    async def delete(self, item: Item, *, is_conditional: bool = False, may_end_save: bool = True) -> None:
        """Delete a file or folder. With `is_conditional`, raises VersionChanged if the file has a newer version.

        With `may_end_save`, an editor's backup joins the history of its document instead of the deleted files.
        """
        await self._permissions.require("DELETE", item.key)
        if item.entry is None:
            async for _ in self._deletable(item.path):
                pass
        await self._check()
        async with self._keeping_parent(item):
            if item.entry is None:
                with _in_steps("deleted"):
                    async for entries in self._deletable(item.path):
                        await self._delete_page(entries, may_end_save=may_end_save)
            elif may_end_save and await merge_backup(self._files, item.entry, self._awaits_content):
                return
            elif is_conditional:
                await remove_if_current(self._client, item.path, item.entry.version)
            else:
                await self._execute(RemovalPlan.of_file(item.path, item.entry.version))

    async def transfer(self, item: Item, target: str, replaced: Item | None, *, move: bool, overwrite: bool) -> None:
        """Move or copy a file or folder to `target`, where the key sees `replaced`.

        A file replaces a file in one step. An interrupted move of a folder is continued.
        """
        if item.entry:
            await self.authorize(item.entry, target, move=move, overwrite=overwrite)
        else:
            if move:
                await self._permissions.require("DELETE", item.key)
            async for _ in self._steps(item.path, target, move=move):
                pass
        if move and replaced and not item.entry and await unfinished_move(self._client, item.path, target):
            replaced = None
        if move and not item.entry and at_or_below(await quotas_by_folder(self._client), item.path):
            raise DriveError(403, _HAS_QUOTA)  # the node would allow it, since it sees only the gateway
        is_atomic = bool(item.entry and replaced and replaced.entry)
        if replaced and overwrite and not is_atomic:
            await self._check_quotas(item, target, replaced, move=move)
        await self._make_way(replaced, overwrite=overwrite, is_atomic=is_atomic)
        async with self._keeping_parent(item, is_needed=move and parent_of(item.path) != parent_of(target)):
            if item.entry:
                pairs, version, may_replace = [Pair(item.path, target)], item.entry.version, [target] * overwrite
                plan = await plan_transfer(
                    self._client, pairs, move=move, version=version, may_replace=may_replace, queries_warnings=False
                )
                if is_atomic:
                    await self._check()  # the plan may have found a newer version than a condition on the target names
                await self._execute(plan)
                return
            async with transfer_folder(self._client, item.path, target, move=move):
                with _in_steps("moved" if move else "copied"):
                    async for steps in self._steps(item.path, target, move=move):
                        page = PairTransfer(item.path, target, steps)
                        await self._execute(TransferPlan([page], move, {}, is_pinned=True, is_conditional=True))

    async def conflict_path(self, folder: str, user: str) -> str:
        """Return an unused conflict name for `folder`. Raises DriveError if more people could read a file there."""
        names = map(str, numbered(Path(parent_of(folder), conflict_name(name_of(folder), user))))
        while await self._files.find(target := next(names)):
            pass
        has_more_readers = await more_readers_test(self._files, folder.partition("/")[0])
        async for entries in self._entries(folder):
            targets = target_keys(folder, target, [entry.key for entry in entries])
            if any(has_more_readers(new, old) for old, new in targets.items()):
                raise DriveError(409, "A folder has this name, and was kept.")
        return target

    async def copy_empty(self, target: str, replaced: Item | None, *, overwrite: bool) -> None:
        """Copy a folder without its contents."""
        await self._make_way(replaced, overwrite=overwrite, is_atomic=False)
        await self._files.write(folder_key(target), {})

    async def _check_quotas(self, item: Item, target: str, replaced: Item, *, move: bool) -> None:
        """Raise QuotaExceeded now if the node would refuse the transfer once `replaced` has been deleted for it."""
        quotas = await quotas_by_folder(self._client)
        if not (enclosing(quotas, target) or at_or_below(quotas, target)):
            return
        freed = Growth(quotas)
        async for entry in self._files_of(replaced):
            freed.add(entry.key, -entry.size)
        added = Growth(quotas)
        async for entry in self._files_of(item):
            key = target if item.entry else target_keys(item.path, target, [entry.key])[entry.key]
            recent = RecentSizes(largest=await largest_recent_size(self._client, key))
            added.add_version(key, entry.size, recent, entry.key if move else "")
        if refusal := added.refusal(freed.by_folder):
            raise refusal

    async def _files_of(self, item: Item) -> AsyncIterator[KeyEntry]:
        if item.entry:
            yield item.entry
            return
        async for entries in self._entries(item.path):
            for entry in entries:
                yield entry

    async def _make_way(self, replaced: Item | None, *, overwrite: bool, is_atomic: bool) -> None:
        if replaced and not overwrite:
            raise DriveError(412)
        await (self.delete(replaced) if replaced and not is_atomic else self._check())

    async def _delete_page(self, entries: list[KeyEntry], *, may_end_save: bool) -> None:
        if may_end_save and len(entries) <= _SAVE_FOLDER_KEYS_MAX:
            entries = [each for each in entries if not await merge_backup(self._files, each, self._awaits_content)]
        await self._execute(await plan_removal(self._client, [entry.key for entry in entries]))

    async def _entries(self, folder: str) -> AsyncIterator[list[KeyEntry]]:
        if not await self._permissions.may_list(f"{folder}/", ""):
            raise DriveError(403)
        async for page in self._files.pages(f"{folder}/"):
            yield page.entries

    async def _deletable(self, folder: str) -> AsyncIterator[list[KeyEntry]]:
        async for entries in self._entries(folder):
            for entry in entries:
                await self._permissions.require("DELETE", entry.key)
            yield entries

    async def _steps(self, source: str, target: str, *, move: bool) -> AsyncIterator[dict[str, KeyTransfer]]:
        async for entries in self._entries(source):
            targets = target_keys(source, target, [entry.key for entry in entries])
            for entry in entries:
                await self.authorize(entry, targets[entry.key], move=move, overwrite=False)
            yield {entry.key: KeyTransfer(entry.version, targets[entry.key], 0) for entry in entries}

    async def authorize(self, entry: KeyEntry, target: str, *, move: bool, overwrite: bool) -> None:
        await self._permissions.require_copy(entry, target, {} if overwrite else {"if-none-match": "*"})
        if move:
            await self._permissions.require("DELETE", entry.key)

    async def _execute(self, plan: RemovalPlan | TransferPlan) -> None:
        (await self._files.execute(plan)).raise_first_error()

    @asynccontextmanager
    async def _keeping_parent(self, item: Item, *, is_needed: bool = True) -> AsyncIterator[None]:
        """Keep the folder of `item` while the block removes it. A folder without an entry ends with its last key."""
        if is_needed:
            await self._add_parent_entry(item, others=1)
        yield
        if is_needed:  # concurrent requests may have removed the other keys
            await self._add_parent_entry(item, others=0)

    async def _add_parent_entry(self, item: Item, *, others: int) -> None:
        parent = parent_of(item.path)
        page = await page_of(self._client, f"{parent}/", "/", limit=2)
        if len(page.entries) + len(page.folders) > others:
            return
        if await self._permissions.may("PUT", folder_key(parent) if "/" in parent else item.key):
            with suppress(VersionChanged, NotEnoughCopies, StoreFull):  # deleting must work in a full cluster
                await self._client.store(folder_key(parent), b"", mode=_FOLDER_MODE, expects=0)


@contextmanager
def _in_steps(done: str) -> Iterator[None]:
    """Reword an error in the second pass over a folder, since the usual texts say that nothing was changed."""
    try:
        yield
    except (DriveError, S3Error, DfsError) as error:
        known = drive_error(error)
        why = "The cluster has no room for the rest." if known.status == 507 else "Try again."
        if FULL_HEADER in known.headers:
            why = "One machine has no room for the rest."
        if isinstance(error, QuotaExceeded):
            why = "A quota has no room for the rest."
        raise DriveError(known.status, f"Not all files of the folder were {done}. {why}", known.headers) from error
