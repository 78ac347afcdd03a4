"""Handlers for `dfs-core copies`, which shows and sets the target number of copies per folder."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.commands import SetCopies
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.space_messages import ChooseCopies, CopiesListed, FolderCopies, ListCopies
from dfs_core.errors import InvalidInput, Refused
from dfs_core.limits import COPIES_MAX
from dfs_core.model.audit.health import space_reasons
from dfs_core.model.copies.layout import LEVEL_FOLDER_COPIES, LEVEL_QUORUM_AFTER_PURGE
from dfs_core.model.folder_move import copies_at
from dfs_core.model.ids import check_key, known_normal_form
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.files.actual_copies import FolderUsage, with_actual_bytes
from dfs_core.server.space.copy_space import CopySpace
from dfs_core.transport.exchange import Exchange

ID_BYTES = 16


class FolderCopiesApi:
    """Handles the requests to list and set the number of copies per folder. Each full node has one instance."""

    def __init__(
        self,
        context: FullContext,
        space: CopySpace,
        levels: FeatureLevels,
        chunks: ChunkManager,
        health: Callable[[], HealthFound],
        on_chosen: Callable[[], None],
    ) -> None:
        """`on_chosen()` is called when the number of copies of a folder has been set."""
        self._on_chosen = on_chosen
        self._space, self._chunks, self._health = space, chunks, health
        self._context, self._catalog, self._levels = context, context.catalog, levels

    @answers(ListCopies)
    async def _list(self, exchange: Exchange, request: ListCopies) -> None:
        stale = not await self._context.consensus.catch_up()
        path = await asyncio.to_thread(self._normal_form, request.path) if request.path else ""
        folders = await asyncio.to_thread(self._folders, path, sizes=request.sizes)
        counting = await asyncio.to_thread(self._catalog.is_recounting)
        found = FolderUsage(folders, [], [])
        if request.sizes:
            found = await with_actual_bytes(folders, self._catalog, self._chunks, counting=counting)
        named, crowded = self._context.events.name_nodes, self._chunks.space.crowded_nodes()
        uncounted = [named(node.short) for node in found.uncounted]
        space_wait = [
            named(each.text) for each in space_reasons(found.awaited, sorted(crowded.intersection(found.awaited)))
        ]
        surplus_wait = self._health().report.surplus_wait
        await exchange.respond(CopiesListed(found.folders, counting, stale, surplus_wait, uncounted, space_wait))

    @answers(ChooseCopies)
    async def _choose(self, exchange: Exchange, request: ChooseCopies) -> None:
        if not 0 <= request.copies <= COPIES_MAX:
            raise InvalidInput(f"a folder's target must be 1 to {COPIES_MAX} copies, not {request.copies}")
        path = await asyncio.to_thread(self._normal_form, request.path)
        chosen = await asyncio.to_thread(self._catalog.folder_copies)
        if request.copies or path in chosen:
            await self._check_space(path, request.copies, chosen)
            if request.dry_run:
                await catch_up_or_fail(self._context.consensus)
                await self._levels.check(LEVEL_FOLDER_COPIES)
                return
            await self._levels.raise_if_supported(LEVEL_QUORUM_AFTER_PURGE)
            await self._levels.require(LEVEL_FOLDER_COPIES)
            command = SetCopies(self._context.token(ID_BYTES), path, request.copies)
            outcome = await self._context.consensus.propose(command)
            if outcome.reason:
                raise Refused(outcome.reason, outcome.text)
            self._on_chosen()
            await self._levels.place_groups_if_due()
        await exchange.respond(Done())

    async def _check_space(self, path: str, copies: int, chosen: Mapping[str, int]) -> None:
        """Raise NotEnoughCopies if setting `path` to `copies` (0 to inherit) adds copies that do not fit."""
        layout = self._context.members.layout
        before = {"": layout.copies, **chosen}
        after = {each: number for each, number in (before | {path: copies}).items() if number}
        copies = copies_at(after, path)
        if layout.target_copies(copies) <= layout.target_copies(copies_at(before, path)):
            return
        _, size = await asyncio.to_thread(self._size, path)
        counts = await asyncio.to_thread(self._catalog.counts)
        raised = (
            (version_id, copies)
            for key, version_id in self._catalog.chunked_versions_at(path)
            if copies_at(after, key) > copies_at(before, key)
        )
        # With all old versions, padding, and the bases of deltas, which may be four times as large as their file.
        most_bytes = min(counts.chunk_bytes, 6 * (size + counts.history_bytes - counts.logical_bytes))
        await self._space.check_folder(raised, path, most_bytes)

    def _normal_form(self, path: str) -> str:
        """Return `path` spelled as the cluster stores it, in Unicode NFC or NFD. Does blocking I/O.

        Raises InvalidInput if `path` is not a valid key.
        """

        def is_known(one: str) -> bool:
            return self._catalog.current(one) is not None or bool(self._catalog.names(f"{one}/", "", 1))

        return known_normal_form(check_key(path.rstrip("/")), is_known)

    def _folders(self, path: str, *, sizes: bool) -> list[FolderCopies]:
        """Return the target number of copies of the folder `path`, as a list with one item. Does blocking I/O.

        If `path` is empty, the list has the cluster's default first, and then every folder that has its own setting.
        With `sizes`, each item also counts its files and bytes, which requires reading the size of every file.
        """
        layout, chosen = self._catalog.layout(), self._catalog.folder_copies()
        counts = self._catalog.counts()
        found = {"": (counts.files, counts.logical_bytes - counts.hidden_bytes) if sizes else (0, 0)}
        for each in dict.fromkeys((*filter(None, [path]), *chosen)):
            if not path or each == path or each.startswith(f"{path}/"):
                found[each] = self._size(each) if sizes else (0, 0)
        own = dict(found)
        for each, (files, size) in found.items():
            if each:  # subtract its files from the enclosing folder
                parent = each.rpartition("/")[0]
                while parent not in found:
                    parent = parent.rpartition("/")[0]
                own[parent] = own[parent][0] - files, own[parent][1] - size
        shown = [path] if path else [*own]
        numbers = [copies or layout.copies for copies in self._catalog.copies_for(shown)]
        return [
            FolderCopies(each, copies, each in chosen, *own[each], own[each][1] * layout.target_copies(copies))
            for each, copies in zip(shown, numbers, strict=True)
        ]

    def _size(self, path: str) -> tuple[int, int]:
        """Return the number and total size of the files in the folder `path`, including a file with exactly that
        key.
        """
        file, after = self._catalog.current(path), ""
        files, size = (1, file.size) if file else (0, 0)
        while True:
            sums, after = self._catalog.folder_sums(f"{path}/", after)
            files, size = files + sum(one.files for one in sums), size + sum(one.bytes for one in sums)
            if not after:
                return files, size
