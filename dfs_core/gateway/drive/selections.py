"""The files and folders that a request of the page selects.

A selection is a JSON list of paths relative to the request's folder. That of a folder ends with a slash.
"""

from __future__ import annotations

import hashlib
from urllib.parse import quote

import msgspec

from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.paths import path_of, url_of
from dfs_core.gateway.s3.errors import S3Error

BYTES_MAX = 4 * 1024 * 1024
_KEPT_MAX = 8


async def read_selection(request: DriveRequest) -> bytes:
    try:
        return await request.body().read_all(BYTES_MAX)
    except S3Error as error:
        if error.code == "EntityTooLarge":
            raise DriveError(413, "Too many files are selected. Choose their folder instead.") from None
        raise


def selected_paths(folder: str, selection: bytes) -> list[str]:
    """Return the full paths, except those within a selected folder. Raises DriveError if `selection` is malformed."""
    try:
        names = msgspec.json.decode(selection, type=list[str])
    except (msgspec.DecodeError, UnicodeDecodeError):
        names = []
    if not names or not all(names):
        raise DriveError(400, "A selection must be a JSON list of names.")
    start = url_of(folder, is_folder=True)
    paths = {path_of(start + quote(name)) + "/" * name.endswith("/") for name in names}
    folders = {path[:-1] for path in paths if path.endswith("/")}
    return sorted(path for path in paths if folders.isdisjoint(folders_above(path.removesuffix("/"))))


class Selections:
    """Keeps the latest selections until they are downloaded. A download has no body, and its URL holds few names."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, str], bytes] = {}

    def keep(self, user: str, selection: bytes) -> str:
        """Return the token with which the same access key finds `selection`."""
        token = hashlib.sha256(selection).hexdigest()[:32]
        self._kept.pop((user, token), None)
        self._kept[user, token] = selection
        if len(self._kept) > _KEPT_MAX:
            del self._kept[next(iter(self._kept))]
        return token

    def find(self, user: str, token: str) -> bytes:
        if (user, token) not in self._kept:
            raise DriveError(404, "This download has expired. Select the files again.")
        return self._kept[user, token]
