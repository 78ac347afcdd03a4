"""Handlers for clients' requests to remove, copy and move keys."""

from __future__ import annotations

import asyncio
import contextlib
from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate

import msgspec

from dfs_core.encoding.control_messages import (
    CopyKey,
    KeysRemoved,
    RemoveKeys,
)
from dfs_core.encoding.trash_messages import PlanRemoval, RemovalPage
from dfs_core.errors import InvalidInput, KeyNotFound
from dfs_core.limits import (
    LIST_PAGE_MAX,
    PURGE_NAMES_MAX,
)
from dfs_core.model.copies.layout import LEVEL_MOVES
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
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.key_listings import PAGE_BYTES_MAX, KeyListings
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.files.bucket_renames import BucketRenames
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.server.files.key_describer import KeyDescriber
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.transport.exchange import Exchange

RETRY_WINDOW_S = 600  # a client retries an unanswered request for a few minutes at most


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
        levels: FeatureLevels,
        buckets: BucketSettings,
        renames: BucketRenames,
    ) -> None:
        """`moving_file` is the method of `FolderMovesApi` that moves a file's own number of copies with it."""
        super().__init__(log=context.consensus, catalog=context.catalog, lookup=lookup, describer=describer)
        self._copier, self._remover, self._token = copier, remover, context.token
        self._moving_file, self._levels = moving_file, levels
        self._buckets, self._renames = buckets, renames

    @answers(RemoveKeys)
    async def _remove_keys(self, exchange: Exchange, request: RemoveKeys) -> None:
        keys = [check_key(key.rstrip("/") if request.prefix else key) for key in request.keys]
        if request.prefix:
            await catch_up_or_fail(self._log)  # otherwise files that were just stored would silently be missed
            found: list[str] = []
            missing: list[str] = []
            for key in keys:
                folder = await self._folder_to_remove(key, purge=request.purge)
                below = await self._remover.keys_below(folder, purge=request.purge)
                found.extend(below)
                if not below:
                    missing.append(key)
        else:
            found, missing = keys if request.up_to else await self._all_to_remove(keys), []
        found = await self._buckets.removable(list(dict.fromkeys(found)))
        if not request.purge:
            removed, absent = await self._remover.remove(found)
            await exchange.respond(KeysRemoved(removed, missing + absent))
            return
        if not request.prefix and not all(map(is_hidden, found)):
            await self._log.catch_up()  # otherwise the reply could miss a recent rename
        # The log refuses each key separately, so it would purge the others, and it does not name the lock.
        if len(found) > 1 or request.up_to or not all(map(is_hidden, found)):
            await asyncio.to_thread(self._catalog.planned_removals, found, purge=True, up_to=request.up_to)
        earlier = await asyncio.to_thread(self._catalog.earlier_keys, found, PURGE_NAMES_MAX)
        removed, absent = await self._remover.remove(found, purge=True, up_to=request.up_to)
        paths = keys if request.prefix else found
        kept = await asyncio.to_thread(self._catalog.moved_away, paths, PURGE_NAMES_MAX, folders=request.prefix)
        await exchange.respond(KeysRemoved(removed, missing + absent, [*earlier], {now: old for old, now in kept}))

    @answers(PlanRemoval)
    async def _plan_removal(self, exchange: Exchange, request: PlanRemoval) -> None:
        names = [check_key(key.rstrip("/") if request.prefix else key) for key in request.keys]
        if not 1 <= len(names) <= (1 if request.prefix else LIST_PAGE_MAX):
            raise InvalidInput(f"a removal is planned for one folder, or for 1 to {LIST_PAGE_MAX} keys")
        await catch_up_or_fail(self._log)
        if request.prefix:
            paths = [await self._folder_to_remove(names[0], purge=request.purge)]
            if not request.after:  # the check covers the whole folder
                await self._buckets.check_unlocked(paths[0])
            keys = await asyncio.to_thread(self._remover.page_below, paths[0], request.after, request.purge)
        else:
            paths = await self._all_to_remove(names)
            keys = sorted({key for key in await self._buckets.removable(paths) if key > request.after})
        entries, up_to = await asyncio.to_thread(self._catalog.planned_removals, keys, purge=request.purge)
        found = {entry.key for entry in entries}
        missing = names * (not keys) if request.prefix else [key for key in keys if key not in found]
        kept: Sequence[tuple[str, str]] = ()
        if request.purge and not request.after:
            kept = await asyncio.to_thread(self._catalog.moved_away, paths, PURGE_NAMES_MAX, folders=request.prefix)
        sizes = accumulate(len(msgspec.msgpack.encode(entry)) for entry in entries)
        fitting = entries[: max(bisect_right([*sizes], PAGE_BYTES_MAX // 4), 1)]
        after = keys[-1] if request.prefix and len(keys) == LIST_PAGE_MAX else ""
        after = fitting[-1].key if len(fitting) < len(entries) else after
        missing = [] if request.after else missing
        await exchange.respond(RemovalPage(fitting, after, missing, {now: old for old, now in kept}, up_to))

    async def _folder_to_remove(self, folder: str, *, purge: bool) -> str:
        """Return the folder to remove: `folder` as the cluster spells it.

        As in `_to_remove`, the folder's other Unicode normal form is tried if the given one is unknown. A purge cannot
        be undone, so with `purge` the other form is not tried if the given one has any history at all.
        """
        cutoff_ms = 0 if purge else self._retry_cutoff_ms()

        def is_known(one: str) -> bool:
            return bool(self._catalog.names(f"{one}/", "", 1)) or self._catalog.has_changed_since(f"{one}/", cutoff_ms)

        return await asyncio.to_thread(known_normal_form, folder, is_known)

    async def _to_remove(self, key: str) -> str:
        """Return the key to remove: `key` as the cluster spells it, in Unicode NFC or NFD.

        If `key` itself was removed within the last RETRY_WINDOW_S, it is returned unchanged. The client may be retrying
        that removal after a lost response, and the retry must not remove a second file that has the other spelling.
        """
        return (await self._all_to_remove([key]))[0]

    async def _all_to_remove(self, keys: list[str]) -> list[str]:
        if all(len(normal_forms(key)) == 1 for key in keys):
            return keys
        await catch_up_or_fail(self._log)
        return await asyncio.to_thread(lambda: [*map(self._normal_form, keys)])

    def _normal_form(self, key: str) -> str:
        cutoff_ms = self._retry_cutoff_ms()

        def is_known(one: str) -> bool:
            found = self._catalog.newest(one)
            return found is not None and (not found.removed or found.log_ms >= cutoff_ms)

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
        opened = await self._lookup.find_for_change(request.source, request.version)
        if request.move and opened.version.key != await self._to_remove(request.source):
            raise KeyNotFound(request.source)
        if target == request.source:
            await self._renames.before_restore(target, opened.version.number)
        if request.version and has_public_acl(dict(opened.head.attributes)):
            await catch_up_or_fail(self._log)  # the target may just have been made private
        if request.move and opened.version.key == target:
            raise InvalidInput(f"nothing to move: the source key is already called {target!r}")
        source, move, expects = opened.version.key, request.move, request.expects
        if move and (bucket := bucket_of_entry(source)):
            move = bool(await self._buckets.removable([source]))  # or the end of the folder's move removes it
            if new_name := bucket_of_entry(target):
                await self._renames.begin(bucket, new_name)
                if await self._renames.is_rename(bucket, new_name):
                    expects = -1  # the rename has created the target
        if move and not is_hidden(target):
            await self._levels.raise_if_supported(LEVEL_MOVES)
        async with self._moving_file(source, target) if move else contextlib.nullcontext():
            stored = await self._copier.copy(opened, target, version_id, move=move, expects=expects)
        await exchange.respond(stored)
