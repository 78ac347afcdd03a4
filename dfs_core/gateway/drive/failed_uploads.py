"""Recognize the DELETE with which a WebDAV client cleans up after a failed upload.

rclone deletes the target a second after any failed PUT, because other servers keep a fragment there. Here it would
delete the intact old file. So each failed upload makes the drive refuse one DELETE of that path by the same program and
login. Requests are noted before their login is checked, since an upload can fail there too. If a folder has the
name, `webdav.py` renames it instead.

`editor_saves.py` also learns here what a program has just failed to upload, or has just deleted.
"""

from __future__ import annotations

import hashlib
import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from aiohttp import web

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.s3.rclone_md5 import is_rclone

CLEAN_UP_S = 60.0  # rclone repeats its DELETE while the drive does not answer
_PATHS_MAX, _PER_PATH_MAX = 10_000, 8
_KEPT = "An upload of this file may just have failed. The file is intact and was kept. To delete it, try again."


@dataclass(eq=False)
class _Upload:
    guards_until: float = math.inf  # while it runs: the client may notice a broken connection before the drive does


class FailedUploads:
    def __init__(self) -> None:
        self._uploads: dict[bytes, list[_Upload]] = {}
        self._new_until = time.monotonic() + CLEAN_UP_S
        self._refused: set[bytes] = set()  # while the drive is new
        self._deleted_until: dict[bytes, float] = {}

    @contextmanager
    def watching(self, request: web.BaseRequest) -> Iterator[None]:
        """Note a request, which has failed if the block raises."""
        if "authorization" not in request.headers:  # the page, where only a person deletes
            yield
        elif request.method == "PUT":
            with self._uploading(_id_of(request)):
                yield
        elif request.method == "DELETE":
            pending = self._pending(_id_of(request))
            try:
                yield
                self._note_deletion(_id_of(request))
            finally:
                for upload in pending:  # a clean-up that failed for another reason may be repeated
                    upload.guards_until = max(upload.guards_until, time.monotonic() + CLEAN_UP_S)
        else:
            yield
            self._note_reading(request)

    def refuse_clean_up(self, request: web.BaseRequest) -> None:
        """Raise DriveError if this DELETE of a file is a clean-up. rclone does not repeat a request after a 409.

        A DELETE from the page is never refused, nor one after a program other than rclone has read the file.
        The caller skips this check for a DELETE with a condition on the ETag.
        """
        id_ = _id_of(request)
        # A restart breaks uploads that this process has never seen, so at first it assumes one for every file.
        is_first = is_rclone(request.headers) and time.monotonic() < self._new_until and id_ not in self._refused
        if is_first:
            self._refused.add(id_)
        if uploads := self._uploads.get(id_):
            del uploads[0]
        elif not is_first:
            return
        raise DriveError(409, _KEPT)

    def has_failed(self, request: web.BaseRequest, path: str) -> bool:
        """Return whether the last upload of `path` by the program and login of `request` has just failed."""
        return any(upload.guards_until < math.inf for upload in self._pending(_id_of(request, path)))

    def has_deleted(self, request: web.BaseRequest, path: str) -> bool:
        """Return whether the program and login of `request` have just deleted `path`."""
        return self._deleted_until.get(_id_of(request, path), 0.0) > time.monotonic()

    def _note_deletion(self, id_: bytes) -> None:
        self._deleted_until.pop(id_, None)
        self._deleted_until[id_] = time.monotonic() + CLEAN_UP_S
        if len(self._deleted_until) > _PATHS_MAX:
            del self._deleted_until[next(iter(self._deleted_until))]

    @contextmanager
    def _uploading(self, id_: bytes) -> Iterator[None]:
        self._uploads[id_] = [*self._pending(id_)[1 - _PER_PATH_MAX :], upload := _Upload()]
        if len(self._uploads) > _PATHS_MAX:
            del self._uploads[next(iter(self._uploads))]
        try:
            yield
        finally:
            upload.guards_until = time.monotonic() + CLEAN_UP_S
        self._forget_ended(id_)

    def _note_reading(self, request: web.BaseRequest) -> None:
        # rclone's clean-up always comes, even if it reads the file in between.
        if self._uploads and request.method in ("GET", "HEAD", "PROPFIND") and not is_rclone(request.headers):
            self._forget_ended(_id_of(request))  # the client knows what it would delete

    def _pending(self, id_: bytes) -> list[_Upload]:
        return self._keep(id_, after=time.monotonic())

    def _forget_ended(self, id_: bytes) -> None:
        self._keep(id_, after=math.inf)

    def _keep(self, id_: bytes, *, after: float) -> list[_Upload]:
        if kept := [each for each in self._uploads.pop(id_, ()) if each.guards_until >= after]:
            self._uploads[id_] = kept
        return [*kept]


def _id_of(request: web.BaseRequest, path: str = "") -> bytes:
    """Return a digest of the request's login, program and path, or of another `path`. It contains no secret."""
    path, headers = to_nfc(path or request.path.strip("/")), request.headers
    parts = (headers.get("authorization"), headers.get("user-agent"), path)
    return hashlib.sha256(ascii(parts).encode()).digest()
