"""Handlers for the requests that create, list, look up, pause, resume and end the drive's links.

The drive decides what a link may read, at each request and with its issuer's permissions of that moment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from dfs_core.crypto.access_keys import ID_RANDOM_BYTES, access_key_id, seal_secret
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import GrantAccess, PauseLink, RevokeAccess, TrackLink
from dfs_core.encoding.link_messages import (
    CreateLink,
    EndLink,
    FindLink,
    FindLinks,
    LinkFound,
    LinksFound,
    LinksListed,
    ListLinks,
    ListPausedLinks,
    PausedLinksListed,
    PauseLinks,
    ResumeLink,
    SharePath,
)
from dfs_core.errors import KeyNotFound, Refused
from dfs_core.model.members.member import require_permission
from dfs_core.model.shared_links import LINK, check_validity, issuer_name, link_id
from dfs_core.replication.files.link_reader import LinkReader
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.transport.exchange import Exchange

_ADVICE = "'dfs-core access list --links' lists the links"


class LinksApi:
    def __init__(self, context: FullContext, *, writer: FileWriter, secrets: Callable[[], ClusterSecrets]) -> None:
        self._context = context
        self._writer = writer
        self._secrets = secrets
        self._reader = LinkReader(context, secrets)
        self._finding_issuer = asyncio.Lock()

    @answers(CreateLink)
    async def _create(self, exchange: Exchange, request: CreateLink) -> None:
        await self._check(request.path, request.valid_s)
        await exchange.respond(await self._issue(request))

    @answers(SharePath)
    async def _share(self, exchange: Exchange, request: SharePath) -> None:
        await self._check(request.path, request.valid_s)
        async with self._finding_issuer:
            issuer_id = await self._issuer_for(exchange.link.peer.digest if exchange.link.peer else b"")
        await exchange.respond(await self._issue(CreateLink(issuer_id, request.path, request.valid_s)))

    async def _check(self, path: str, valid_s: int) -> None:
        check_validity(valid_s)
        await catch_up_or_fail(self._context.consensus)
        if not await asyncio.to_thread(self._context.catalog.path_exists, path):
            raise Refused("missing", "nothing is stored there yet: add a file first")

    async def _issuer_for(self, operator: bytes) -> str:
        """Return the id of the access key that issues the links of `operator` or the owner. Creates it on first use."""
        name = issuer_name(operator.hex())
        for key in await asyncio.to_thread(self._context.catalog.access_keys):
            if key.name == name:
                if not key.read_only or key.bucket or key.can or (operator and key.made_by != operator):
                    raise Refused("taken", f"links need the name of the access key {name!r}: revoke that key")
                return key.access_key_id
        command = GrantAccess(
            id=self._writer.command_id(),
            access_key_id=access_key_id(self._writer.command_id()[:ID_RANDOM_BYTES]),
            name=name,
            read_only=True,
            bucket="",
            epoch=self._secrets().current,
            wall_ms=int(self._context.clock.wall() * 1000),
            made_by=operator,
        )
        await self._writer.propose(command)
        self._context.events.record("info", f"access key {command.access_key_id} was created for {name!r}")
        return command.access_key_id

    async def _issue(self, request: CreateLink) -> LinkFound:
        context = self._context
        id_ = link_id(self._writer.command_id())
        secrets = self._secrets()
        epoch = secrets.current
        now_ms = created_ms = int(context.clock.wall() * 1000)
        if not context.clock_trust.is_trusted():  # the command deletes the issuer's links that have expired by its date
            links = await asyncio.to_thread(context.catalog.links)
            created_ms = min([now_ms, *(each.expires_ms - 1 for each in links if each.issuer_id == request.issuer_id)])
        command = GrantAccess(
            id=self._writer.command_id(),
            access_key_id=id_,
            name=id_,
            read_only=True,
            bucket="",
            epoch=epoch,
            wall_ms=created_ms,
            can=LINK,
            prefix=str(now_ms + request.valid_s * 1000),
            made_by=request.issuer_id.encode(),
            sealed=seal_secret(request.path, key_id=id_, secrets=secrets, epoch=epoch, cluster_id=context.cluster),
        )
        await self._writer.propose(command)
        with suppress(Refused):  # the path was emptied just now, which the leader will find in the history
            await self._writer.propose(TrackLink(self._writer.command_id(), id_, request.path, accepts=True))
        context.events.record("info", f"{id_} of the drive was created by access key {request.issuer_id}")
        return await asyncio.to_thread(self._found, id_, None)

    @answers(FindLink)
    async def _find(self, exchange: Exchange, request: FindLink) -> None:
        stale = not await self._context.consensus.catch_up()
        await exchange.respond(await asyncio.to_thread(self._found, request.id, stale))

    @answers(FindLinks)
    async def _find_all(self, exchange: Exchange, request: FindLinks) -> None:
        stale = not await self._context.consensus.catch_up()
        found = await asyncio.to_thread(self._reader.valid, request.issuer_id)
        await exchange.respond(LinksFound([each.link for each in found], [each.secret for each in found], stale))

    @answers(ListLinks)
    async def _list(self, exchange: Exchange, request: ListLinks) -> None:
        stale = not await self._context.consensus.catch_up()
        found = await asyncio.to_thread(self._reader.valid, request.issuer_id)
        is_permitted = await self._permitted_issuers(exchange)
        await exchange.respond(LinksListed([each.link for each in found if is_permitted(each.link.issuer_id)], stale))

    async def _permitted_issuers(self, exchange: Exchange) -> Callable[[str], bool]:
        """Return the test for the ids of the access keys whose links the sender may list and end."""
        operator = exchange.link.peer if exchange.link.role == "operator" else None
        member = self._context.members.member(operator) if operator else None
        if operator is None or (member is not None and member.can == "manage"):
            return lambda _: True
        keys = await asyncio.to_thread(self._context.catalog.access_keys)
        own = (issuer_name(operator.digest.hex()), operator.digest)
        return {key.access_key_id for key in keys if (key.name, key.made_by) == own}.__contains__

    @answers(ListPausedLinks)
    async def _list_paused(self, exchange: Exchange, _: ListPausedLinks) -> None:
        await exchange.respond(PausedLinksListed(await asyncio.to_thread(self._reader.paused)))

    @answers(PauseLinks)
    async def _pause(self, exchange: Exchange, request: PauseLinks) -> None:
        await catch_up_or_fail(self._context.consensus)
        paths = set(request.paths)
        for found in await asyncio.to_thread(self._reader.valid, ""):
            if found.link.path in paths:
                await self._writer.propose(PauseLink(self._writer.command_id(), found.link.id))

    @answers(ResumeLink)
    async def _resume(self, exchange: Exchange, request: ResumeLink) -> None:
        await catch_up_or_fail(self._context.consensus)
        link = (await asyncio.to_thread(self._found, request.id, None)).link
        if not link.paused:
            return
        await self._writer.propose(TrackLink(self._writer.command_id(), link.id, link.path, accepts=True))
        self._context.events.record("info", f"{link.id} of the drive was resumed")

    @answers(EndLink)
    async def _end(self, exchange: Exchange, request: EndLink) -> None:
        await catch_up_or_fail(self._context.consensus)
        link = await asyncio.to_thread(self._context.catalog.link, request.id)
        if link is None:
            raise KeyNotFound(request.id, _ADVICE, noun="link")
        is_permitted = await self._permitted_issuers(exchange)
        if not is_permitted(link.issuer_id):
            require_permission("store", "manage", "ending somebody else's link")
        await self._writer.propose(RevokeAccess(self._writer.command_id(), request.id))
        self._context.events.record("info", f"{request.id} of the drive was ended")

    def _found(self, id_: str, stale: bool | None) -> LinkFound:
        """Return a link with its secret. Raises KeyNotFound if it has ended. Does blocking I/O."""
        if found := self._reader.find(id_):
            return replace(found, stale=stale)
        error = KeyNotFound(id_, _ADVICE, noun="link")
        error.set_stale(bool(stale))
        raise error
