"""Handlers for clients' requests to remove, copy and move keys."""

from __future__ import annotations

import asyncio
import contextlib
from bisect import bisect_right
from collections.abc import Callable
from itertools import accumulate

import msgspec

from dfs_core.encoding.control_messages import (
    CopyKey,
    KeysRemoved,
    RemoveKeys,
)
from dfs_core.encoding.trash_messages import PlannedRemoval, PlanRemoval, RemovalPage
from dfs_core.errors import InvalidInput, KeyNotFound
from dfs_core.limits import (
    LIST_PAGE_MAX,
    PURGE_NAMES_MAX,
)
from dfs_core.model.ids import (
    VersionId,
    check_key,
    is_hidden,
    known_normal_form,
    normal_forms,
)
from dfs_core.model.s3.bucket_settings import bucket_of_entry
from dfs_core.model.s3.object_acl import has_public_acl
from dfs_core.replication.files.version_operations import FileCopier, KeyRemover
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.key_listings import PAGE_BYTES_MAX, KeyListings
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.files.bucket_renames import BucketRenames
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.server.files.key_describer import KeyDescriber
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.server.request_author import author_of
from dfs_core.transport.exchange import Exchange

RETRY_WINDOW_S = 600  # a client retries an unanswered request for a few minutes at most
_PLAN_ENTRIES_BYTES_MAX = PAGE_BYTES_MAX // 4  # a page of a plan also needs room for missing and renamed keys
_NO_CONDITION = -1  # for `expects`: the target may have any version, or none


class KeysApi(KeyListings):
    """Handles clients' requests to remove, copy and move keys on a full node, in addition to the listings."""

    def __init__(
        self,
        context: FullContext,
        *,
        lookup: Lookup,
        copier: FileCopier,
        remover: KeyRemover,
        describer: KeyDescriber,
        moving_file: Callable[[str, str], contextlib.AbstractAsyncContextManager[None]],
        buckets: BucketSettings,
        renames: BucketRenames,
    ) -> None:
        """`moving_file` is the method of `FolderMovesApi` that moves a file's own number of copies with it."""
        super().__init__(log=context.consensus, catalog=context.catalog, lookup=lookup, describer=describer)
        self._token = context.token
        self._copier = copier
        self._remover = remover
        self._moving_file = moving_file
        self._buckets = buckets
        self._renames = renames

    @answers(RemoveKeys)
    async def _remove_keys(self, exchange: Exchange, request: RemoveKeys) -> None:
        paths = _checked_paths(request)
        missing_folders: list[str] = []
        if request.prefix:
            keys, missing_folders = await self._keys_in_folders(paths, purge=request.purge)
        elif request.up_to:  # the purge follows a plan, which has spelled the keys as the cluster does
            keys = paths
        else:
            keys = await self._keys_to_remove(paths)
        keys = await self._buckets.removable(list(dict.fromkeys(keys)))
        if not request.purge:
            removed, missing_keys = await self._remover.remove(keys, author=author_of(exchange, request.access_key))
            await exchange.respond(KeysRemoved(removed, missing_folders + missing_keys))
            return

        has_files = not all(map(is_hidden, keys))  # hidden keys, such as parts of uploads, have no renames or locks
        if has_files and not request.prefix:
            await self._log.catch_up()  # otherwise the reply could miss a recent rename
        if has_files or len(keys) > 1 or request.up_to:
            # Planning raises if any key cannot be purged. The log refuses each key separately, so it would purge the
            # others, and it does not name the lock.
            await asyncio.to_thread(self._catalog.planned_removals, keys, purge=True, up_to=request.up_to)
        earlier_keys = await asyncio.to_thread(self._catalog.earlier_keys, keys, PURGE_NAMES_MAX)
        removed, missing_keys = await self._remover.remove(keys, purge=True, up_to=request.up_to)
        survivors = await self._surviving_files(paths if request.prefix else keys, folders=request.prefix)
        await exchange.respond(KeysRemoved(removed, missing_folders + missing_keys, list(earlier_keys), survivors))

    async def _keys_in_folders(self, folders: list[str], *, purge: bool) -> tuple[list[str], list[str]]:
        """Return the keys that a removal of `folders` affects, and the folders that have no such key."""
        await catch_up_or_fail(self._log)  # otherwise files that were just stored would silently be missed
        keys: list[str] = []
        missing_folders: list[str] = []
        for folder in folders:
            stored_name = await self._folder_to_remove(folder, purge=purge)
            keys_below = await self._remover.keys_below(stored_name, purge=purge)
            keys.extend(keys_below)
            if not keys_below:
                missing_folders.append(folder)
        return keys, missing_folders

    async def _surviving_files(self, paths: list[str], *, folders: bool) -> dict[str, str]:
        """Return the files that survive a purge of `paths` because they were renamed: the old key by the new one."""
        renames = await asyncio.to_thread(self._catalog.moved_away, paths, PURGE_NAMES_MAX, folders=folders)
        return {new_key: old_key for old_key, new_key in renames}

    @answers(PlanRemoval)
    async def _plan_removal(self, exchange: Exchange, request: PlanRemoval) -> None:
        requested_paths = _checked_paths(request)
        paths_max = 1 if request.prefix else LIST_PAGE_MAX
        if not 1 <= len(requested_paths) <= paths_max:
            raise InvalidInput(f"a removal is planned for one folder, or for 1 to {LIST_PAGE_MAX} keys")
        await catch_up_or_fail(self._log)
        is_first_page = not request.after
        if request.prefix:
            folder = await self._folder_to_remove(requested_paths[0], purge=request.purge)
            if is_first_page:  # the check covers the whole folder
                await self._buckets.check_unlocked(folder)
            paths = [folder]
            keys = await asyncio.to_thread(self._remover.page_below, folder, request.after, request.purge)
        else:
            paths = await self._keys_to_remove(requested_paths)
            keys = sorted({key for key in await self._buckets.removable(paths) if key > request.after})
        entries, up_to = await asyncio.to_thread(self._catalog.planned_removals, keys, purge=request.purge)

        missing: list[str] = []
        survivors: dict[str, str] = {}
        if is_first_page:
            if not request.prefix:
                planned_keys = {entry.key for entry in entries}
                missing = [key for key in keys if key not in planned_keys]
            elif not keys:
                missing = requested_paths
            if request.purge:
                survivors = await self._surviving_files(paths, folders=request.prefix)

        page = _fitting_entries(entries)
        if len(page) < len(entries):
            continue_after = page[-1].key
        elif request.prefix and len(keys) == LIST_PAGE_MAX:  # the folder may have more keys
            continue_after = keys[-1]
        else:
            continue_after = ""
        await exchange.respond(RemovalPage(page, continue_after, missing, survivors, up_to))

    async def _folder_to_remove(self, folder: str, *, purge: bool) -> str:
        """Return the folder to remove: `folder` as the cluster spells it.

        As in `_key_to_remove`, the folder's other Unicode normal form is tried if the given one is unknown. A purge
        cannot be undone, so with `purge` the other form is not tried if the given one has any history at all.
        """
        cutoff_ms = 0 if purge else await asyncio.to_thread(self._retry_cutoff_ms)

        def is_known(spelling: str) -> bool:
            prefix = f"{spelling}/"
            return bool(self._catalog.names(prefix, "", 1)) or self._catalog.has_changed_since(prefix, cutoff_ms)

        return await asyncio.to_thread(known_normal_form, folder, is_known)

    async def _key_to_remove(self, key: str) -> str:
        """Return the key to remove: `key` as the cluster spells it, in Unicode NFC or NFD.

        If `key` itself was removed within the last RETRY_WINDOW_S, it is returned unchanged. The client may be retrying
        that removal after a lost response, and the retry must not remove a second file that has the other spelling.
        """
        return (await self._keys_to_remove([key]))[0]

    async def _keys_to_remove(self, keys: list[str]) -> list[str]:
        if all(len(normal_forms(key)) == 1 for key in keys):
            return keys
        await catch_up_or_fail(self._log)
        return await asyncio.to_thread(lambda: [*map(self._normal_form, keys)])

    def _normal_form(self, key: str) -> str:
        cutoff_ms = self._retry_cutoff_ms()

        def is_known(spelling: str) -> bool:
            newest = self._catalog.newest(spelling)
            if newest is None:
                return False
            return not newest.removed or newest.log_ms >= cutoff_ms

        return known_normal_form(key, is_known)

    def _retry_cutoff_ms(self) -> int:
        """Return the time RETRY_WINDOW_S ago by the log's clock. A client may still be retrying any later removal."""
        cluster = self._catalog.cluster()
        return max(cluster.log_ms - 1000 * RETRY_WINDOW_S, 0) if cluster else 0

    @answers(CopyKey)
    async def _copy_key(self, exchange: Exchange, request: CopyKey) -> None:
        target = check_key(request.target)
        if request.move and target == request.source:
            raise InvalidInput("nothing to move: source and target are the same key")
        version_id = VersionId(request.id or self._token(VersionId.size))
        author = author_of(exchange, request.access_key)
        opened = await self._lookup.find_for_change(request.source, request.version)
        # The lookup may have found the key's other Unicode form, which a retried move must not take away.
        if request.move and opened.version.key != await self._key_to_remove(request.source):
            raise KeyNotFound(request.source)
        if target == request.source:
            await self._renames.before_restore(target, opened.version.number, author)
        if request.version and has_public_acl(dict(opened.head.attributes)):
            await catch_up_or_fail(self._log)  # the target may just have been made private
        if request.move and opened.version.key == target:
            raise InvalidInput(f"nothing to move: the source key is already called {target!r}")
        source = opened.version.key
        move = request.move
        expects = request.expects
        bucket = bucket_of_entry(source)
        if move and bucket:
            if not await self._buckets.removable([source]):
                move = False  # the bucket still has keys, so only the end of the folder's move removes its entry
            if new_name := bucket_of_entry(target):
                await self._renames.begin(bucket, new_name, author)
                if await self._renames.is_rename(bucket, new_name):
                    expects = _NO_CONDITION  # the rename has created the target
        moving_copies_setting = self._moving_file(source, target) if move else contextlib.nullcontext()
        async with moving_copies_setting:
            stored = await self._copier.copy(opened, target, version_id, move=move, expects=expects, author=author)
        await exchange.respond(stored)


def _checked_paths(request: RemoveKeys | PlanRemoval) -> list[str]:
    """Return the request's keys, or its folders without a trailing slash. Raises InvalidInput if one is invalid."""
    if request.prefix:
        return [check_key(folder.rstrip("/")) for folder in request.keys]
    return [check_key(key) for key in request.keys]


def _fitting_entries(entries: list[PlannedRemoval]) -> list[PlannedRemoval]:
    """Return the leading entries that fit in one page, but at least the first."""
    running_sizes = list(accumulate(len(msgspec.msgpack.encode(entry)) for entry in entries))
    count = bisect_right(running_sizes, _PLAN_ENTRIES_BYTES_MAX)
    return entries[: max(count, 1)]
