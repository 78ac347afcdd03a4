"""Where an upload goes and under which conditions, whether it arrives whole or in parts."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from dfs_core.client.connections.paged_history import history_rows
from dfs_core.gateway.drive.drive_request import DriveRequest, unchanged
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import Item, is_file
from dfs_core.gateway.drive.responses import ALLOW, media_type
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.metadata import META, etag_of


class UploadTarget(NamedTuple):
    path: str  # spelled as it is stored
    replaced: Item | None
    headers: dict[str, str]  # for the S3 layer: the type, the date, and the condition of the commit


async def upload_target(request: DriveRequest) -> UploadTarget:
    """Authorize an upload, and check its folder, its conditions and the locks. Raises DriveError or S3Error."""
    headers = upload_headers(request)
    await request.permissions.require("PUT", request.path, headers | (unchanged(None) if request.tests_etag else {}))
    stored, unfilled = await asyncio.gather(request.files.find(request.path), request.unfilled_file())  # one request
    item = stored or unfilled
    try:
        if item and not item.entry:
            raise DriveError(405, "A folder has this name.", ALLOW)
        path = item.path if item else await request.files.new_path(request.path)
    except DriveError:
        if not request.is_from_page:  # a program must learn that its condition has failed, and a person why
            await request.check(item)
        raise
    await request.check(item, path, former_etags=await _former_etags(request, item))
    return UploadTarget(path, item, headers | (unchanged(item) if request.tests_etag else {}))


async def _former_etags(request: DriveRequest, item: Item | None) -> set[str]:
    """Return the other ETags that the content of `item` has had, if a request under a lock expects another ETag.

    The same bytes get an MD5 or an opaque ETag, depending on who stores them. So a visitor who only closes the file, or
    runs `touch`, can change its ETag.
    """
    if not (item and item.entry and request.held_locks(request.path)):
        return set()
    expected = request.expected_etags
    if not expected or etag_of(item.entry).strip('"') in expected:
        return set()
    rows = history_rows(request.files.client, item.path, hashes=True)
    return {etag_of(row) async for row in rows if is_file(row) and row.hash == item.entry.hash}


def upload_headers(request: DriveRequest) -> dict[str, str]:
    """Return the type and the date of an upload, as headers for the S3 layer."""
    headers = {"content-type": media_type(request.path)}
    if mtime := request.headers.get("x-oc-mtime"):
        headers[f"{META}mtime"] = mtime
    return headers


@contextmanager
def committing() -> Iterator[None]:
    """Report a file that was deleted since `upload_target` as a failed condition."""
    try:
        yield
    except S3Error as error:
        if error.code == "NoSuchKey":
            raise DriveError(412) from None
        raise
