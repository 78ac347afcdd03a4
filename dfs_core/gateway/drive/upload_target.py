"""Where an upload goes and under which conditions, whether it arrives whole or in parts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from dfs_core.gateway.drive.drive_request import DriveRequest, unchanged
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import Item
from dfs_core.gateway.drive.responses import ALLOW, media_type
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.metadata import META


class UploadTarget(NamedTuple):
    path: str  # spelled as it is stored
    replaced: Item | None
    headers: dict[str, str]  # for the S3 layer: the type, the date, and the condition of the commit


async def upload_target(request: DriveRequest) -> UploadTarget:
    """Authorize an upload, and check its folder, its conditions and the locks. Raises DriveError or S3Error."""
    headers = {"content-type": media_type(request.path)}
    await request.permissions.require("PUT", request.path, headers | (unchanged(None) if request.tests_etag else {}))
    item = await request.files.find(request.path)
    if item and not item.entry:
        raise DriveError(405, "A folder has this name.", ALLOW)
    path = item.path if item else await request.files.new_path(request.path)
    await request.check(item, path)
    if request.tests_etag:
        headers |= unchanged(item)
    if mtime := request.headers.get("x-oc-mtime"):
        headers[f"{META}mtime"] = mtime
    return UploadTarget(path, item, headers)


@contextmanager
def committing() -> Iterator[None]:
    """Report a file that was deleted since `upload_target` as a failed condition."""
    try:
        yield
    except S3Error as error:
        if error.code == "NoSuchKey":
            raise DriveError(412) from None
        raise
