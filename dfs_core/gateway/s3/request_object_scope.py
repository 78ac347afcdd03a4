"""The scope of an S3 request: the dfs keys that it may touch, however the request spells them.

`scope_of` is the only place that derives the scope. `Authorizer` authorizes the same objects, and operation handlers
get only a `ScopedClient`, which rejects all other keys. So a handler that misinterprets a request still cannot touch a
key that was not authorized.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextvars import ContextVar
from typing import Any, cast

from dfs_core.client import Client, FileVersion, KeyEntry
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.s3.key_mapping import dfs_key, dfs_prefix, is_upload_into, uploads_prefix
from dfs_core.gateway.s3.request import S3Request, access_denied


class Scope:
    """The dfs keys that one S3 request may read and write.

    The keys in `writes` may be read and written. The keys in `reads`, and all keys under the prefix `lists`, may only
    be read. `uploads` is the bucket whose multipart uploads may be read, and also written if `writes_uploads` is set.
    `is_taken_away` tells whether a move between two keys has taken a file out of the requester's reach.
    """

    def __init__(
        self,
        *,
        reads: Iterable[str] = (),
        writes: Iterable[str] = (),
        lists: str | None = None,
        uploads: str = "",
        writes_uploads: bool = False,
    ) -> None:
        self._reads, self._writes = set(map(to_nfc, reads)), set(map(to_nfc, writes))
        self._lists = None if lists is None else to_nfc(lists)
        self._uploads, self._writes_uploads = to_nfc(uploads), writes_uploads
        self.is_taken_away: Callable[[str, str], Awaitable[bool]] | None = None

    def add(self, keys: Iterable[str]) -> None:
        """Add writable keys to the scope. The caller must have authorized each of them."""
        self._writes.update(map(to_nfc, keys))

    def check(self, key: str, *, writes: bool) -> None:
        """Raise S3Error if `key` is outside the scope, or if `writes` is set and the key is in scope only for
        reading.
        """
        name = to_nfc(key)  # a node finds a key under any Unicode normal form
        if name in self._writes or (self._uploads and self._is_upload(name) and (self._writes_uploads or not writes)):
            return
        if writes or not (name in self._reads or (self._lists is not None and name.startswith(self._lists))):
            raise access_denied()

    def _is_upload(self, name: str) -> bool:
        return is_upload_into(self._uploads, name) or name == uploads_prefix(self._uploads)


_EMPTY_SCOPE = Scope()
_current_scope: ContextVar[Scope] = ContextVar("scope")  # the scope of the request that the current task handles


def set_scope(scope: Scope) -> None:
    """Set the scope of the request that the current task handles."""
    _current_scope.set(scope)


def extend_scope(keys: Iterable[str]) -> None:
    """Add dfs keys from the request body to the current scope as writable. The caller must have authorized them."""
    _current_scope.get().add(keys)


async def without_taken_away(entries: Sequence[KeyEntry]) -> list[KeyEntry]:
    """Drop the rows of files that were moved out of the requester's reach.

    `entries` is a history with `latest_keys`. The delete marker of such a move is dropped too, as deleting it would
    bring the file back. Work without a requester, such as that of lifecycle rules, gets all rows.
    """
    is_taken_away = _current_scope.get(_EMPTY_SCOPE).is_taken_away
    moves = {(entry.key, entry.renamed_to) for entry in entries if entry.renamed_to}
    hidden = {move for move in moves if is_taken_away and await is_taken_away(*move)}
    return [entry for entry in entries if (entry.key, entry.renamed_to) not in hidden]


def scope_of(request: S3Request) -> Scope:
    """Return the scope of a request. Raises S3Error if it names an object that cannot be mapped to a dfs key."""
    bucket, writes = request.bucket, request.method not in ("GET", "HEAD")
    if request.key:
        own, source = [dfs_key(bucket, request.key)], request.source
        reads = [] if source is None else [dfs_key(source.bucket, source.key)]
        if writes:
            return Scope(writes=own, reads=reads, uploads=bucket, writes_uploads=True)
        return Scope(reads=own, uploads=bucket)
    if request.subresource in ("", "versions") and not writes:
        return Scope(lists=f"{bucket}/{dfs_prefix(request.query.get('prefix', ''))}")
    return Scope(uploads=bucket, writes_uploads=writes)


# Client method -> (position, whether it is written) for each argument that holds keys.
_READ, _WRITTEN = False, True
_KEY_ARGUMENTS: dict[str, tuple[tuple[int, bool], ...]] = {
    "compose": ((0, _WRITTEN), (1, _READ)),
    "find": ((0, _READ),),
    "find_lock": (),  # takes only the number of a version that was already looked up
    "forget": ((0, _WRITTEN),),
    "list_level": ((0, _READ),),
    "lock": ((0, _WRITTEN),),
    "mark_removed": ((0, _WRITTEN),),
    "md5": ((0, _READ),),
    "move": ((0, _WRITTEN), (1, _WRITTEN)),
    "page_history": ((0, _READ),),
    "remove": ((0, _WRITTEN),),
    "retrieve_stream": ((0, _READ),),
    "stat": ((0, _READ),),
    "store": ((0, _WRITTEN),),
    "store_stream": ((1, _WRITTEN),),
}


class ScopedClient:
    """A proxy for `Client` that rejects every key outside the scope of the current task's request."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Callable[..., Any]:
        """Return the client's method `name`, wrapped in a scope check.

        Raises AttributeError if the method is not in `_KEY_ARGUMENTS`, because it is then unknown which keys it
        touches.
        """
        if name not in _KEY_ARGUMENTS:
            raise AttributeError(name)
        method = getattr(self._client, name)

        def call(*given: Any, **more: Any) -> Any:
            scope = _current_scope.get(_EMPTY_SCOPE)
            for at, writes in _KEY_ARGUMENTS[name]:
                for key in _keys_in(given[at]):
                    scope.check(key, writes=writes)
            return method(*given, **more)

        return call


def scoped_client(client: Client) -> Client:
    """Wrap `client` in a `ScopedClient`, for use by operation handlers."""
    return cast(Client, ScopedClient(client))


def _keys_in(given: Any) -> list[str]:
    """Return the keys in an argument of a client method, which is a key, a `FileVersion`, or several of either."""
    each = [given] if isinstance(given, str | FileVersion) else given
    return [one.key if isinstance(one, FileVersion) else one for one in each]
