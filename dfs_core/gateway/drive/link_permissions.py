"""What the visitor of a link may do: read the current files at its path, as far as its issuer may do so now."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from dfs_core.gateway.drive.permissions import Permissions
from dfs_core.gateway.s3.body import Body
from dfs_core.gateway.s3.dispatch import S3Dispatcher, authorize_top_level
from dfs_core.gateway.s3.http_sender import HttpSender
from dfs_core.gateway.s3.key_mapping import TOP_LEVEL
from dfs_core.gateway.s3.request import Access, S3Request, access_denied
from dfs_core.gateway.s3.server import NO_BODY


class LinkPermissions(Permissions):
    """The permissions of `issuer`, narrowed to `path`. That is a file, or a folder if it ends with a slash.

    Another file can take the path between the check of the link and a lookup, so each lookup is followed by `recheck`.
    """

    def __init__(
        self,
        dispatcher: S3Dispatcher,
        issuer: Access,
        sender: HttpSender,
        path: str,
        recheck: Callable[[], Awaitable[None]],
    ) -> None:
        super().__init__(dispatcher, issuer, sender)
        self._path = path
        self._recheck = recheck

    async def confirm_lookup(self) -> None:
        await self._recheck()

    async def require(
        self,
        method: str,
        key: str,
        headers: Mapping[str, str] | None = None,
        *,
        body: Body = NO_BODY,
        query: Mapping[str, str] | None = None,
    ) -> S3Request:
        if method not in ("GET", "HEAD") or query or not (key == self._path or self._is_in_folder(key)):
            raise access_denied()
        if "/" in key:
            return await super().require(method, key, headers)
        # Members see no file that is outside all buckets, so only the owner or an operator can have shared this one.
        request = self._request(method, TOP_LEVEL, key, headers=headers)
        authorize_top_level(request)
        return request

    async def may_list(self, prefix: str, delimiter: str = "/") -> bool:
        return self._is_in_folder(prefix) and await super().may_list(prefix, delimiter)

    async def own_prefixes(self, folder: str = "") -> list[str]:
        return await super().own_prefixes(folder) if self._is_in_folder(f"{folder}/") else []

    def _is_in_folder(self, key: str) -> bool:
        return self._path.endswith("/") and key.startswith(self._path)
