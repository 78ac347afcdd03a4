"""Answer the requests of people who have opened a link. Their URLs are /.link/ID/NAME/…, where NAME is what is shared.

No answer may contain a name above or beside NAME, so errors get fixed texts. The secret is in the fragment of the link,
which no server, proxy or Referer gets. The page exchanges it for a cookie that only the URLs of this link receive.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from aiohttp import web

from dfs_core.client import Client, DfsError, KeyNotFound, LinkEntry, LinkFound
from dfs_core.gateway.drive import login, page_routes
from dfs_core.gateway.drive.drive_request import READ_HEADERS, DriveRequest
from dfs_core.gateway.drive.errors import DriveError, drive_error
from dfs_core.gateway.drive.files import Files, Item
from dfs_core.gateway.drive.link_permissions import LinkPermissions
from dfs_core.gateway.drive.locks import Locks
from dfs_core.gateway.drive.paths import name_of, parent_of, path_of
from dfs_core.gateway.drive.responses import json_reply, reply, send_file
from dfs_core.gateway.drive.thumbnails import Thumbnails
from dfs_core.gateway.drive.unfilled_files import UnfilledFiles
from dfs_core.gateway.s3.dispatch import S3Dispatcher
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.http_sender import sender_of
from dfs_core.gateway.s3.server import AccessCache, LookupCache
from dfs_core.model.shared_links import ID_PATTERN

ENDED = "This link has expired, was ended, or is incomplete, or its files are gone. Ask the person who sent it."
_READ_ONLY = "A link allows only looking and downloading."
_TEXTS = {403: _READ_ONLY, 404: "", 412: "", 416: "The file has no such range."}  # "" selects the default text
_FAILED = "The storage is not available at the moment. Try again in a minute."
_URL = re.compile(rf"/\.({ID_PATTERN})(/.*)")
_COOKIE = "dfs-link"
_RECHECK_S = 0.25  # together with the time for which a lookup is cached, this stays below a second
_SHARED_ROUTES = (("GET", "list"), ("GET", "search"), ("GET", "picture"), ("HEAD", "picture"))

_Handler = Callable[[DriveRequest], Awaitable[web.StreamResponse]]
log = logging.getLogger("dfs.drive")


def is_visit(request: web.BaseRequest) -> bool:
    return _URL.fullmatch(request.raw_path) is not None


def asks_for_page(request: web.BaseRequest) -> bool:
    """Return whether a visit is for the page itself. Mail programs and messengers append parameters of their own."""
    return _parts(request)[1] == "/" and "list" not in request.query


def _parts(request: web.BaseRequest) -> tuple[str, str]:
    """Return the link's id, and the rest of the URL without its query."""
    found = _URL.fullmatch(request.raw_path.partition("?")[0])
    assert found is not None
    return found[1], found[2]


class LinkVisits:
    def __init__(self, client: Client, dispatcher: S3Dispatcher, thumbnails: Thumbnails) -> None:
        self._client = client
        self._dispatcher = dispatcher
        self._thumbnails = thumbnails
        self._watched_links = LookupCache(self._working_link)  # too old to decide what a request may see
        self._issuers = AccessCache(client)
        self._routes: dict[tuple[str, str], _Handler] = {key: page_routes.ROUTES[key] for key in _SHARED_ROUTES}
        # A second set, so that visitors evict no member's selection. The issuer cannot know of the hidden files.
        self._routes |= page_routes.archive_routes(only_shown=True)

    async def respond(self, http: web.BaseRequest) -> web.StreamResponse:
        try:
            return await self._respond(http)
        except (S3Error, DfsError) as error:
            known = drive_error(error)
            if known.status >= 500:
                log.warning("%s %r: %s", http.method, http.path, error)
            raise DriveError(known.status, _TEXTS.get(known.status, _FAILED), known.headers) from None

    async def _respond(self, http: web.BaseRequest) -> web.StreamResponse:
        id_, url = _parts(http)
        signs_in = http.method == "POST" and "login" in http.query
        secret = http.headers.get("authorization", "").partition(" ")[2] if signs_in else http.cookies.get(_COOKIE, "")
        link, files = await self._open(http, id_, secret)
        if signs_in:
            response = reply(204)
            is_https = login.is_https(http)
            response.set_cookie(_COOKIE, secret, path=f"/.{id_}/", secure=is_https, httponly=True, samesite="Strict")
            return response
        handler = self._handler(http) if url != "/" else partial(_describe, link=link)
        path = link.path.removesuffix("/")
        if url != "/" and path_of(url).partition("/")[0] != name_of(path):
            raise DriveError(404)
        request = DriveRequest(
            http, files, Locks(), UnfilledFiles(self._client), self._thumbnails, url=url, base=parent_of(path)
        )
        watching = asyncio.create_task(self._abort_at_end(http, link))
        try:
            return await handler(request)
        finally:
            watching.cancel()

    async def _abort_at_end(self, http: web.BaseRequest, link: LinkEntry) -> None:
        """Cut the connection once the link is no longer known to be valid. An archive could otherwise run for hours."""
        with suppress(DriveError, DfsError, S3Error):
            while True:
                await asyncio.sleep(_RECHECK_S)
                await self._watched_links.find(link.id)
        if http.transport is not None:
            http.transport.abort()

    async def _working_link(self, id_: str) -> LinkFound:
        """Look up a link. Raises DriveError if it is paused or has ended."""
        try:
            found = await self._client.find_link(id_)
        except KeyNotFound:
            raise DriveError(410, ENDED) from None
        if found.link.paused:
            raise DriveError(410, ENDED)
        return found

    async def _recheck(self, before: LinkFound) -> None:
        """Raise DriveError unless the link's path has had only the shared content since the lookup `before`."""
        if (await self._working_link(before.link.id)).since != before.since:
            raise DriveError(410, ENDED)

    async def _open(self, http: web.BaseRequest, id_: str, secret: str) -> tuple[LinkEntry, Files]:
        """Return the link and what it may read. Raises DriveError if it does not work, or `secret` is wrong."""
        found = await self._working_link(id_)
        if not (secret.isascii() and hmac.compare_digest(secret, found.secret)):
            raise DriveError(410, ENDED)
        try:
            issuer = await self._issuers.find(found.link.issuer_id)
        except KeyNotFound:
            raise DriveError(410, ENDED) from None
        recheck = partial(self._recheck, found)
        permissions = LinkPermissions(self._dispatcher, issuer, sender_of(http), found.link.path, recheck)
        return found.link, Files(self._client, self._dispatcher, permissions)

    def _handler(self, http: web.BaseRequest) -> _Handler:
        for name in http.query:
            if (http.method, name) in self._routes:
                return self._routes[http.method, name]
            if (http.method, name) in page_routes.ROUTES:
                raise DriveError(403, _READ_ONLY)
        if http.method not in ("GET", "HEAD"):
            raise DriveError(403, _READ_ONLY)
        return _download


async def _describe(request: DriveRequest, link: LinkEntry) -> web.StreamResponse:
    """Answer for the top of a link, which lists only the shared file or folder."""
    if request.http.method != "GET":
        raise DriveError(403, _READ_ONLY)
    shared = link.path
    is_folder = shared.endswith("/")
    item = await (request.files.folder(shared[:-1]) if is_folder else request.files.file(shared))
    if item is None:
        raise DriveError(410, ENDED)
    rights = {"may_write": False, "may_delete": False}
    entry = page_routes.row_of(Item(shared.removesuffix("/"), item.entry))
    listing = {**rights, "thumbnails": request.thumbnails.extensions, "entries": [entry]}
    return json_reply({**listing, "expires_ms": link.expires_ms})


async def _download(request: DriveRequest) -> web.StreamResponse:
    method = request.http.method
    item = await request.existing(small=method == "GET" and "range" not in request.headers)
    if item.entry is None:
        raise DriveError(404)
    result = await request.files.read(method, item, request.passed(*READ_HEADERS))
    return await send_file(request.http, item.path, item.entry, result)
