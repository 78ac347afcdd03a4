"""Apply an operator's limit to each of its requests, and to everything that the node sends in response."""

from __future__ import annotations

import asyncio
from functools import partial

import msgspec
from msgspec.structs import replace

from dfs_core.encoding.control_messages import ListKeys
from dfs_core.encoding.message_base import Message
from dfs_core.errors import NotAllowed, StaleLayout, VersionNotFound
from dfs_core.model.ids import NodeId
from dfs_core.model.members.folder_limit import FolderLimit
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.folder_limits.replies import Replies
from dfs_core.server.folder_limits.request_check import RequestCheck
from dfs_core.server.folder_limits.versions import ReadableVersions
from dfs_core.transport.exchange import Exchange

_NO_FOLDERS = FolderLimit(())


class FolderGate:
    """Stands between limited operators and the handlers of one node. `context` is None on a node without a catalog."""

    def __init__(self, context: FullContext | None) -> None:
        self._context = context
        self._known: dict[NodeId, tuple[int, FolderLimit]] = {}  # each with the revision of the layout that has it

    async def limit_of(self, operator: NodeId) -> FolderLimit:
        """Return the folders of a limited operator. There are none while this node's catalog does not know them."""
        if self._context is None:
            return _NO_FOLDERS
        revision, limit = self._known.get(operator, (-1, _NO_FOLDERS))
        if revision != self._context.members.revision:
            revision, limit = await self._read(self._context, operator)
        return limit

    async def _read(self, context: FullContext, operator: NodeId) -> tuple[int, FolderLimit]:
        revision, folders = await asyncio.to_thread(context.catalog.operator_folders, operator)
        self._known[operator] = revision, FolderLimit(folders)
        return self._known[operator]

    async def admit(self, exchange: Exchange, operator: NodeId) -> None:
        """Prepare `exchange` for its handler. Raises NotAllowed or NotFound if the handler must not run."""
        request = exchange.request
        limit = await self.limit_of(operator)
        if self._context is None:
            exchange.request = RequestCheck(request, limit, lambda key, number: False).checked()
        else:
            exchange.request, limit = await self._checked(self._context, request, operator, limit)
        exchange.folder_limit = limit
        exchange.narrowed = partial(self._narrowed, request, operator)

    async def _checked(
        self, context: FullContext, request: msgspec.Struct, operator: NodeId, limit: FolderLimit
    ) -> tuple[msgspec.Struct, FolderLimit]:
        check = _Check(context, request, limit)
        try:
            checked = await check.checked()
            if not check.has_missed_version:
                return checked, limit
        except (NotAllowed, StaleLayout, VersionNotFound):
            pass
        # The folder or the version may just have been added through another node.
        is_stale = not await context.consensus.catch_up()
        _, limit = await self._read(context, operator)
        try:
            return await _Check(context, request, limit).checked(), limit
        except VersionNotFound as error:
            raise error.set_stale(is_stale) from None

    async def _narrowed(self, request: msgspec.Struct, operator: NodeId, message: Message) -> Message | None:
        limit = await self.limit_of(operator)  # a watch lasts for months, and folders may be added meanwhile
        catalog = self._context.catalog if self._context else None
        return await Replies(request, operator, limit, catalog).narrowed(message)


class _Check:
    """One attempt to check a request against this node's catalog."""

    def __init__(self, context: FullContext, request: msgspec.Struct, limit: FolderLimit) -> None:
        self._request, self._limit = request, limit
        self._versions = ReadableVersions(context.catalog, limit)
        self.has_missed_version = False

    async def checked(self) -> msgspec.Struct:
        if not self._limit.folders:
            raise StaleLayout("this node does not know the folders of this operator yet: try again in a moment")
        return await asyncio.to_thread(self._checked)

    def _checked(self) -> msgspec.Struct:
        request = RequestCheck(self._request, self._limit, self._is_readable).checked()
        if isinstance(request, ListKeys) and request.at_ms:
            # Callers take an empty first page for an empty folder, so it must not consist of files that have left.
            after = self._versions.start_of_listing(request.prefix, request.after, request.at_ms)
            return replace(request, after=after, names=False)
        return request

    def _is_readable(self, key: str, number: int) -> bool:
        is_readable = self._versions.includes(key, number)
        self.has_missed_version |= not is_readable
        return is_readable
