"""What one access key may do in the drive: exactly what the gateway's `Authorizer` allows for the same S3 request.

Public access does not count, and nothing here can address a bucket itself, whose settings the drive never changes.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Awaitable, Callable, Mapping
from urllib.parse import quote

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.drive.paths import parent_of
from dfs_core.gateway.s3.body import Body
from dfs_core.gateway.s3.dispatch import S3Dispatcher
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.http_sender import HttpSender
from dfs_core.gateway.s3.key_mapping import can_be_bucket, dfs_key, dfs_prefix, object_key
from dfs_core.gateway.s3.request import Access, S3Request, access_denied
from dfs_core.gateway.s3.server import NO_BODY
from dfs_core.gateway.s3.tags import tags_of

_WILDCARD = re.compile(r"[*?$]")


class Permissions:
    """Authorizes the accesses of one request by their dfs keys."""

    def __init__(self, dispatcher: S3Dispatcher, access: Access, sender: HttpSender) -> None:
        self.access = access
        self._dispatcher = dispatcher
        self._sender = sender

    async def require(
        self,
        method: str,
        key: str,
        headers: Mapping[str, str] | None = None,
        *,
        body: Body = NO_BODY,
        query: Mapping[str, str] | None = None,
    ) -> S3Request:
        """Return the authorized S3 request for a file or a folder entry. Raises S3Error if it is denied."""
        bucket, name = key.partition("/")[0], object_key(key)
        if not name or dfs_key(bucket, name) != key:  # S3 has no object for this key
            raise access_denied()
        return await self._authorize(self._request(method, bucket, name, query, headers, body))

    async def require_reading(self, entry: KeyEntry) -> None:
        """Raise S3Error unless the key may read `entry`, which is the current version of its file."""
        (await self.require("GET", entry.key)).check_version(entry.version)

    async def require_with_tags(self, request: S3Request, entry: KeyEntry) -> None:
        """Raise S3Error unless a result of `require` is also allowed for an object with the tags of `entry`."""
        await self._authorize(dataclasses.replace(request, access=self.access, object_tags=tags_of(entry.attributes)))

    async def require_copy(self, entry: KeyEntry, target: str, headers: Mapping[str, str] | None = None) -> None:
        """Raise S3Error unless the key may copy the current version `entry` to `target`."""
        await self.require_reading(entry)
        source = quote(f"{entry.key.partition('/')[0]}/{object_key(entry.key)}")
        await self.require("PUT", target, {**(headers or {}), "x-amz-copy-source": source})

    async def confirm_lookup(self) -> None:
        """Raise an error if the names and versions that were just read from the node must not be shown after all."""

    async def may(self, method: str, key: str) -> bool:
        return await is_allowed(self.require(method, key))

    async def may_list(self, prefix: str, delimiter: str = "/") -> bool:
        """Return whether the key may list the dfs keys that begin with `prefix`, which includes a bucket."""
        bucket, slash, rest = prefix.partition("/")
        names = object_key(prefix)
        if not slash or dfs_prefix(names) != rest:
            return False
        query = {"prefix": names, "delimiter": delimiter} if delimiter else {"prefix": names}
        return await is_allowed(self._authorize(self._request("GET", bucket, "", query)))

    async def may_list_folder(self, folder: str) -> bool:
        """Return whether the key may list `folder` with all its subfolders, and thus know its size."""
        return await self.may_list(f"{folder}/", "")

    async def may_list_name(self, key: str, prefix: str) -> bool:
        """Return whether the listing of its folder shows `key`, which begins with the listable `prefix`."""
        return await self.may_list(max(prefix, f"{parent_of(key)}/", key=len))

    def bucket_test(self) -> Callable[[str], Awaitable[bool]]:
        """Return the test for the top-level folders that the key sees."""

        async def is_shown(name: str) -> bool:
            if not can_be_bucket(name):
                return False
            return (is_listed is not None and await is_listed(name)) or bool(await self.own_prefixes(name))

        try:
            is_listed = self._dispatcher.visible_buckets(self._request("GET", "", ""))
        except S3Error:
            is_listed = None
        return is_shown

    async def own_prefixes(self, folder: str = "") -> list[str]:
        """Return the prefixes in `folder` to which the key is limited. It sees the way to them, and nothing beside."""
        access = self.access
        if access.can == "policy":
            patterns = {one for policy in access.policies for each in policy if each.allows for one in each.resources}
            starts = {_WILDCARD.split(pattern)[0] for pattern in patterns}
            scopes = [(start.partition("/")[0], start.partition("/")[2]) for start in starts if "/" in start]
        else:
            scopes = [(each.bucket, each.prefix) for each in access.buckets] or [(access.bucket, access.prefix)]
        prefixes = sorted({f"{bucket}/{dfs_prefix(prefix)}" for bucket, prefix in scopes if bucket})
        inside = [each for each in prefixes if not folder or to_nfc(each).startswith(to_nfc(f"{folder}/"))]
        return [each for each in inside if access.can != "policy" or await self.may_list(each)]

    def _request(
        self,
        method: str,
        bucket: str,
        name: str,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: Body = NO_BODY,
    ) -> S3Request:
        sent = {**self._sender.browser_headers, **(headers or {})}
        return S3Request(method, bucket, name, query or {}, sent, self.access, body, peer=self._sender.peer)

    async def _authorize(self, request: S3Request) -> S3Request:
        if not can_be_bucket(request.bucket):
            raise access_denied()
        allowed = await self._dispatcher.authorize(request)
        if allowed.public_kinds is not None:
            raise access_denied()
        return allowed


async def is_allowed(check: Awaitable[object]) -> bool:
    """Return whether a check of `Permissions` passes."""
    try:
        await check
    except S3Error as error:
        if error.status not in (403, 404):
            raise
        return False
    return True
