"""The WebDAV methods that read and change properties: PROPFIND, which also lists folders, and PROPPATCH."""

from __future__ import annotations

from collections.abc import AsyncIterator
from email.utils import parsedate_to_datetime

from aiohttp import web

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.drive import dav_xml
from dfs_core.gateway.drive.dav_xml import DAV
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import PROPERTIES, Item
from dfs_core.gateway.drive.permissions import is_allowed
from dfs_core.gateway.drive.responses import XML, http_date, reply, send_texts
from dfs_core.gateway.drive.space import SpaceCache
from dfs_core.gateway.drive.unfilled_files import unfilled_item
from dfs_core.gateway.s3.metadata import META

_SPACE = ("quota-available-bytes", "quota-used-bytes")
_WINDOWS = "{urn:schemas-microsoft-com:}Win32"
_WINDOWS_DATE = f"{_WINDOWS}LastModifiedTime"
_SECONDS_MAX = 2**33


async def propfind(request: DriveRequest, space: SpaceCache) -> web.StreamResponse:
    files, query = request.files, dav_xml.read_propfind(await request.document())
    top = await request.existing(unfilled=True)
    depth = "0" if top.entry else request.headers.get("depth", "infinity").partition(",")[0]  # Office: "1,noroot"
    if depth not in ("0", "1"):
        raise DriveError(403, "A folder is listed one level at a time. Send Depth: 0 or Depth: 1.")

    async def describe(items: list[Item]) -> AsyncIterator[str]:
        times = await files.folder_times(items)
        for item in items:
            more: dict[str, object] = {"getlastmodified": http_date(times[item.path])} if item.path in times else {}
            if item is top and not item.entry and any(DAV + name in query.named for name in _SPACE):
                more |= zip(_SPACE, await space.of(files, item.path), strict=True)
            known = dav_xml.live_properties(item, request.locks.on(item.path), more)
            custom = dav_xml.custom_properties(item)
            if custom and item.entry and await is_allowed(request.permissions.require_reading(item.entry)):
                known |= custom  # a listing alone does not show them
            yield dav_xml.description(item, known, query)

    async def document() -> AsyncIterator[str]:
        yield dav_xml.OPEN
        async for text in describe([top]):
            yield text
        if depth == "1":
            async for page in _members(request, top.path):
                async for text in describe(page):
                    yield text
        yield dav_xml.CLOSE

    return await send_texts(request.http, 207, XML, document())


async def _members(request: DriveRequest, folder: str) -> AsyncIterator[list[Item]]:
    unfilled = await request.unfilled.in_folder(request.user, folder)
    async for page in request.files.children(folder):
        for item in page if unfilled else ():
            if unfilled.pop(to_nfc(item.path), None):  # somebody else has filled it
                await request.unfilled.end(request.user, item.path)
        yield page
    yield [*unfilled.values()]


async def proppatch(request: DriveRequest) -> web.StreamResponse:
    """Change all named properties or none. Of those that Windows sets, only the date of a file is kept."""
    changes, item = dav_xml.read_proppatch(await request.document()), await request.existing(unfilled=True)
    await request.permissions.require("PUT", item.key)
    tags = [*dict.fromkeys(node.tag for node, _ in changes)]
    if all(tag.startswith(_WINDOWS) for tag in tags):  # Office sends these without the token of its own lock
        request.submitted += [lock for lock in request.locks.on(item.path) if lock.user == request.user]
    await request.check(item)
    request.locks.check(item.path, request.submitted)
    custom, attributes, failed = dav_xml.custom_properties(item), {}, {}
    for node, is_set in changes:
        if node.tag == _WINDOWS_DATE and is_set:
            if (seconds := _seconds(node.text or "")) is None:
                failed[node.tag] = 409
            elif item.entry and seconds != item.date_s:
                attributes[f"{META}mtime"] = str(seconds)
        elif node.tag.startswith(_WINDOWS):
            continue
        elif node.tag.startswith(DAV) or item.entry is None:
            failed[node.tag] = 403
        elif is_set:
            custom[node.tag] = dav_xml.serialized(node)
        else:
            custom.pop(node.tag, None)
    attributes[PROPERTIES] = "".join(custom.values())
    if len(attributes[PROPERTIES].encode()) > dav_xml.PROPERTIES_BYTES_MAX:
        failed = dict.fromkeys(tags, 507)
    if item.is_unfilled and not failed:
        await request.unfilled.keep(request.user, unfilled_item(item.path, item.date_s, attributes[PROPERTIES]))
    elif item.entry and not failed:
        await request.files.change(item.entry, attributes)
    by_status: dict[int, list[str]] = {}
    for tag in tags:
        by_status.setdefault(failed.get(tag, 424 if failed else 200), []).append(dav_xml.empty_element(tag))
    return reply(207, dav_xml.OPEN + dav_xml.response(item, by_status) + dav_xml.CLOSE, XML)


def _seconds(date: str) -> int | None:
    try:
        seconds = int(parsedate_to_datetime(date).timestamp())
    except (ValueError, OverflowError):
        return None
    return max(-_SECONDS_MAX, min(seconds, _SECONDS_MAX))
