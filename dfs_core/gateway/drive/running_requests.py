"""Tell the page whether the drive is still working on one of its requests.

Silence does not tell a request that was lost from one that takes minutes, and the drive finishes a change even if the
connection breaks. So the page gives each request a random id, and looks at the files only once that request has ended.
A change begins at most once, and not after it was reported as ended: a proxy may deliver it late, and a browser
silently sends it again if a connection breaks. That second attempt would be refused because of the first one's result.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from aiohttp import web

from dfs_core.gateway.drive.errors import DriveError

_HEADER = "x-dfs-request"
_ID = re.compile(r"[0-9a-f]{32}")
_USED_MAX = 1000


class RunningRequests:
    def __init__(self) -> None:
        self._running: list[str] = []
        self._used: dict[str, None] = {}  # the oldest first

    @contextmanager
    def watching(self, request: web.BaseRequest) -> Iterator[None]:
        """Count `request` as running within the block. Raises DriveError if it is a change whose id is used up."""
        id_ = request.headers.get(_HEADER, "")
        if request.method != "GET" and _ID.fullmatch(id_):
            if id_ in self._used:
                raise DriveError(503, "This request has arrived twice, or too late.")
            self._use(id_)
        self._running.append(id_)
        try:
            yield
        finally:
            self._running.remove(id_)

    def is_running(self, id_: str) -> bool:
        """Return whether the request `id_` is being handled. If it has not arrived yet, it will be refused."""
        if not _ID.fullmatch(id_):
            raise DriveError(400, "The parameter running must be the id of a request.")
        self._use(id_)
        return id_ in self._running

    def _use(self, id_: str) -> None:
        self._used[id_] = None
        if len(self._used) > _USED_MAX:
            del self._used[next(iter(self._used))]
