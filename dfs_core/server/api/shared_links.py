"""Handlers for the requests that create, list, look up and end the drive's links.

The drive decides what a link may read, at each request and with its issuer's permissions of that moment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from dfs_core.crypto.access_keys import seal_secret, secret_access_key
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import GrantAccess, RevokeAccess
from dfs_core.encoding.link_messages import CreateLink, EndLink, FindLink, LinkFound, LinksListed, ListLinks
from dfs_core.errors import InvalidInput, KeyNotFound, Refused
from dfs_core.model.layout import LEVEL_LINKS
from dfs_core.model.shared_links import LINK, VALID_S_MAX, link_id
from dfs_core.replication.files.link_reader import LinkReader
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.catching_up import catch_up_or_fail
from dfs_core.server.api.dispatch import answers
from dfs_core.transport.exchange import Exchange

_ADVICE = "'dfs-core access list --links' lists the links"


class LinksApi:
    def __init__(
        self, context: FullContext, *, writer: FileWriter, secrets: Callable[[], ClusterSecrets], levels: FeatureLevels
    ) -> None:
        self._context = context
        self._writer = writer
        self._secrets = secrets
        self._levels = levels
        self._reader = LinkReader(context, secrets)

    @answers(CreateLink)
    async def _create(self, exchange: Exchange, request: CreateLink) -> None:
        context = self._context
        if not 1 <= request.valid_s <= VALID_S_MAX:
            raise InvalidInput(f"a link must be valid for between 1 second and {VALID_S_MAX // 86400} days")
        await catch_up_or_fail(context.consensus)
        if not await asyncio.to_thread(context.catalog.path_exists, request.path):
            raise Refused("missing", "nothing is stored there yet: add a file first")
        await self._levels.require(LEVEL_LINKS)
        id_ = link_id(self._writer.command_id())
        secrets = self._secrets()
        epoch = secrets.current
        now_ms = int(context.clock.wall() * 1000)
        command = GrantAccess(
            id=self._writer.command_id(),
            access_key_id=id_,
            name=id_,
            read_only=True,
            bucket="",
            epoch=epoch,
            wall_ms=now_ms,
            can=LINK,
            prefix=str(now_ms + request.valid_s * 1000),
            made_by=request.issuer_id.encode(),
            sealed=seal_secret(request.path, key_id=id_, secrets=secrets, epoch=epoch, cluster_id=context.cluster),
        )
        await self._writer.propose(command)
        context.events.record("info", f"{id_} of the drive was created by access key {request.issuer_id}")
        await exchange.respond(await asyncio.to_thread(self._found, id_, None))

    @answers(FindLink)
    async def _find(self, exchange: Exchange, request: FindLink) -> None:
        stale = not await self._context.consensus.catch_up()
        await exchange.respond(await asyncio.to_thread(self._found, request.id, stale))

    @answers(ListLinks)
    async def _list(self, exchange: Exchange, request: ListLinks) -> None:
        stale = not await self._context.consensus.catch_up()
        await exchange.respond(LinksListed(await asyncio.to_thread(self._reader.valid, request.issuer_id), stale))

    @answers(EndLink)
    async def _end(self, exchange: Exchange, request: EndLink) -> None:
        await catch_up_or_fail(self._context.consensus)
        if not await asyncio.to_thread(self._context.catalog.link, request.id):
            raise KeyNotFound(request.id, _ADVICE, noun="link")
        await self._writer.propose(RevokeAccess(self._writer.command_id(), request.id))
        self._context.events.record("info", f"{request.id} of the drive was ended")

    def _found(self, id_: str, stale: bool | None) -> LinkFound:
        """Return a link with its secret. Raises KeyNotFound if it has ended. Does blocking I/O."""
        record = self._context.catalog.link(id_)
        if record and (entry := self._reader.entry(record)):
            return LinkFound(entry, secret_access_key(id_, secrets=self._secrets(), epoch=record.epoch), stale)
        error = KeyNotFound(id_, _ADVICE, noun="link")
        error.set_stale(bool(stale))
        raise error
