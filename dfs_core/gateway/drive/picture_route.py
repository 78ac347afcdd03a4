"""`GET file?picture=SIDE`: an upright JPEG without metadata, for the tiles and the preview of the file page."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web

from dfs_core.client import KeyEntry
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.history import History
from dfs_core.gateway.drive.responses import PROTECTION, extension_of
from dfs_core.gateway.drive.thumbnails import CACHE_BYTES, HEIC_EXTENSIONS
from dfs_core.gateway.s3.metadata import matches
from dfs_core.gateway.s3.request import S3Response

_SIDES = [str(side) for side in CACHE_BYTES]
_NO_HEIC = 'This drive cannot show HEIC photos, as iPhones take them. Ask its owner to install the extra "heic" of dfs.'

_Read = Callable[[str], Awaitable[S3Response]]  # authorizes and answers a GET or a HEAD


async def picture(request: DriveRequest) -> web.StreamResponse:
    side = request.http.query["picture"]
    if side not in _SIDES:
        raise DriveError(400, f"The parameter picture must be {' or '.join(_SIDES)}.")
    entry, read = await _original(request)
    await read("HEAD")  # a cached thumbnail and a 304 need the same rights as the original
    extension = extension_of(request.path)
    if extension not in request.thumbnails.extensions:
        if request.thumbnails.enabled and extension in HEIC_EXTENSIONS:
            raise DriveError(415, _NO_HEIC)
        raise DriveError(415, "This drive makes no thumbnails for this kind of file.")
    headers = PROTECTION | {"etag": f'"{entry.hash[:32]}-{side}"'}
    if matches(request.headers.get("if-none-match", ""), headers["etag"]):
        return web.Response(status=304, headers=headers)
    jpeg = await request.thumbnails.get(entry, int(side), partial(read, "GET"), request.check_connected)
    if not jpeg:
        raise DriveError(415, "This picture is damaged, or too large for a preview.")
    return web.Response(headers=headers | {"content-type": "image/jpeg"}, body=jpeg)


async def _original(request: DriveRequest) -> tuple[KeyEntry, _Read]:
    if "version" in request.http.query:
        history = History(request.files)
        entry = await history.version(request.path, request.version_number("version"))
        return entry, lambda method: history.read(method, entry, {})
    item = await request.files.file(request.path)
    if item is None or item.entry is None:
        raise DriveError(404)
    return item.entry, lambda method: request.files.read(method, item, {})
