"""Handlers for `dfs-core copies`, which shows and sets the target number of copies per folder."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import NamedTuple

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.commands import SetCopies
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.space_messages import ChooseCopies, CopiesListed, FolderCopies, ListCopies
from dfs_core.errors import InvalidInput, Refused
from dfs_core.limits import COPIES_MAX
from dfs_core.model.audit.health import space_reasons
from dfs_core.model.folder_move import copies_at
from dfs_core.model.ids import check_key, known_normal_form
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.files.actual_copies import FolderUsage, with_actual_bytes
from dfs_core.server.space.copy_space import CopySpace
from dfs_core.transport.exchange import Exchange

ID_BYTES = 16
# How many times its own size a version's chunks take at most: with padding, and with the base of a delta, which may be
# four times as large as its file.
_CHUNK_BYTES_FACTOR_MAX = 6


class _Size(NamedTuple):
    """The number of some files, and their total size."""

    files: int = 0
    bytes: int = 0


class FolderCopiesApi:
    """Handles the requests to list and set the number of copies per folder. Each full node has one instance."""

    def __init__(
        self,
        context: FullContext,
        space: CopySpace,
        chunks: ChunkManager,
        health: Callable[[], HealthFound],
        on_chosen: Callable[[], None],
    ) -> None:
        """`on_chosen()` is called when the number of copies of a folder has been set."""
        self._context = context
        self._catalog = context.catalog
        self._space = space
        self._chunks = chunks
        self._health = health
        self._on_chosen = on_chosen

    @answers(ListCopies)
    async def _list(self, exchange: Exchange, request: ListCopies) -> None:
        stale = not await self._context.consensus.catch_up()
        path = await asyncio.to_thread(self._normal_form, request.path) if request.path else ""
        folders = await asyncio.to_thread(self._folders, path, sizes=request.sizes)
        counting = await asyncio.to_thread(self._catalog.is_recounting)
        if request.sizes:
            usage = await with_actual_bytes(folders, self._catalog, self._chunks, counting=counting)
        else:
            usage = FolderUsage(folders, uncounted=[], awaited=[])
        with_node_names = self._context.events.name_nodes
        crowded = sorted(self._chunks.space.crowded_nodes().intersection(usage.awaited))
        uncounted = [with_node_names(node.short) for node in usage.uncounted]
        space_wait = [with_node_names(reason.text) for reason in space_reasons(usage.awaited, crowded)]
        surplus_wait = self._health().report.surplus_wait
        await exchange.respond(CopiesListed(usage.folders, counting, stale, surplus_wait, uncounted, space_wait))

    @answers(ChooseCopies)
    async def _choose(self, exchange: Exchange, request: ChooseCopies) -> None:
        if not 0 <= request.copies <= COPIES_MAX:
            raise InvalidInput(f"a folder's target must be 1 to {COPIES_MAX} copies, not {request.copies}")
        path = await asyncio.to_thread(self._normal_form, request.path)
        overrides = await asyncio.to_thread(self._catalog.folder_copies)
        if request.copies or path in overrides:  # otherwise the folder is to inherit its number, and already does
            await self._check_space(path, request.copies, overrides)
            if request.dry_run:
                await catch_up_or_fail(self._context.consensus)
                return  # the response is then `Done`
            command = SetCopies(self._context.token(ID_BYTES), path, request.copies)
            outcome = await self._context.consensus.propose(command)
            if outcome.reason:
                raise Refused(outcome.reason, outcome.text)
            self._on_chosen()
        await exchange.respond(Done())

    async def _check_space(self, path: str, copies: int, overrides: Mapping[str, int]) -> None:
        """Raise NotEnoughCopies if setting `path` to `copies` (0 to inherit) adds copies that do not fit."""
        layout = self._context.members.layout
        before = {"": layout.copies, **overrides}
        after = {**before, path: copies}
        if not copies:
            del after[path]
        new_copies = copies_at(after, path)
        if layout.target_copies(new_copies) <= layout.target_copies(copies_at(before, path)):
            return
        size = await asyncio.to_thread(self._size, path)
        counts = await asyncio.to_thread(self._catalog.counts)
        raised_versions = (
            (version_id, new_copies)
            for key, version_id in self._catalog.chunked_versions_at(path)
            if copies_at(after, key) > copies_at(before, key)
        )
        old_versions_bytes = counts.history_bytes - counts.logical_bytes  # all of them may be in this folder
        most_bytes = min(counts.chunk_bytes, _CHUNK_BYTES_FACTOR_MAX * (size.bytes + old_versions_bytes))
        await self._space.check_folder(raised_versions, path, most_bytes)

    def _normal_form(self, path: str) -> str:
        """Return `path` spelled as the cluster stores it, in Unicode NFC or NFD. Does blocking I/O.

        Raises InvalidInput if `path` is not a valid key.
        """

        def is_known(spelling: str) -> bool:
            return self._catalog.current(spelling) is not None or bool(self._catalog.names(f"{spelling}/", "", 1))

        return known_normal_form(check_key(path.rstrip("/")), is_known)

    def _folders(self, path: str, *, sizes: bool) -> list[FolderCopies]:
        """Return the target number of copies of the folder `path`, as a list with one item. Does blocking I/O.

        If `path` is empty, the list has the cluster's default first, and then every folder that has its own setting.
        With `sizes`, each item also counts its files and bytes, which requires reading the size of every file.
        """
        layout = self._catalog.layout()
        overrides = self._catalog.folder_copies()
        counts = self._catalog.counts()
        if path:
            shown_folders = [path]
            measured_folders = [path, *(folder for folder in overrides if folder.startswith(f"{path}/"))]
        else:
            shown_folders = ["", *overrides]
            measured_folders = list(overrides)
        own_sizes = dict.fromkeys(shown_folders, _Size())
        if sizes:
            total_sizes = {"": _Size(counts.files, counts.logical_bytes - counts.hidden_bytes)}
            for folder in measured_folders:
                total_sizes[folder] = self._size(folder)
            own_sizes = _without_nested_folders(total_sizes)

        items = []
        for folder, override in zip(shown_folders, self._catalog.copies_for(shown_folders), strict=True):
            copies = override or layout.copies
            size = own_sizes[folder]
            bytes_of_all_copies = size.bytes * layout.target_copies(copies)
            items.append(FolderCopies(folder, copies, folder in overrides, size.files, size.bytes, bytes_of_all_copies))
        return items

    def _size(self, path: str) -> _Size:
        """Return the size of the files in the folder `path`, including a file with exactly that key."""
        files = 0
        total_bytes = 0
        if file := self._catalog.current(path):
            files = 1
            total_bytes = file.size
        after = ""
        while True:
            subfolders, after = self._catalog.folder_sums(f"{path}/", after)
            files += sum(subfolder.files for subfolder in subfolders)
            total_bytes += sum(subfolder.bytes for subfolder in subfolders)
            if not after:
                return _Size(files, total_bytes)


def _without_nested_folders(total_sizes: Mapping[str, _Size]) -> dict[str, _Size]:
    """Subtract each folder's size from that of the nearest enclosing folder in `total_sizes`, which has the root ""."""
    own_sizes = dict(total_sizes)
    for folder, size in total_sizes.items():
        if not folder:
            continue
        parent = folder.rpartition("/")[0]
        while parent not in total_sizes:
            parent = parent.rpartition("/")[0]
        parent_size = own_sizes[parent]
        own_sizes[parent] = _Size(parent_size.files - size.files, parent_size.bytes - size.bytes)
    return own_sizes
