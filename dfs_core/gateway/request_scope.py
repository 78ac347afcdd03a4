"""What a request is about: the keys in the store that it names, however it spells them.

`reach_of` is the only place that says so. `Rights` judges the same objects, and the operations have only a client that
refuses all other keys (`ScopedClient`): so what nobody judged is not touched, whatever an operation makes of a request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextvars import ContextVar
from typing import Any, cast

from dfs_core.client import Client, FileVersion
from dfs_core.client.filenames import one_spelling
from dfs_core.gateway.key_mapping import is_upload_into, store_key, store_prefix, uploads_into
from dfs_core.gateway.request import S3Request, access_denied


class Scope:
    """`writes`: keys that may be written. `reads`: others that may be read, and `lists` how such keys begin.

    `uploads`: the bucket whose uploads in parts it is about. They are written by requests that write.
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
        self._reads, self._writes = set(map(one_spelling, reads)), set(map(one_spelling, writes))
        self._lists = None if lists is None else one_spelling(lists)
        self._uploads, self._writes_uploads = one_spelling(uploads), writes_uploads

    def add(self, keys: Iterable[str]) -> None:
        """More that may be written: the rights to them are judged one by one."""
        self._writes.update(map(one_spelling, keys))

    def check(self, key: str, *, writes: bool) -> None:
        """S3Error: the request does not name this key, or only to read it."""
        name = one_spelling(key)  # a node finds it by each Unicode form
        if name in self._writes or (self._uploads and self._is_upload(name) and (self._writes_uploads or not writes)):
            return
        if writes or not (name in self._reads or (self._lists is not None and name.startswith(self._lists))):
            raise access_denied()

    def _is_upload(self, name: str) -> bool:
        return is_upload_into(self._uploads, name) or name == uploads_into(self._uploads)


_NOTHING = Scope()
_reach: ContextVar[Scope] = ContextVar("reach")  # of the request that this task answers


def begin(reach: Scope) -> None:
    """From now on, this task answers a request about this."""
    _reach.set(reach)


def judged(keys: Iterable[str]) -> None:
    """The body of the request names these keys in the store, too, and it may write them."""
    _reach.get().add(keys)


def reach_of(request: S3Request) -> Scope:
    """What a request names. S3Error: no key in the store can be like this."""
    bucket, writes = request.bucket, request.method not in ("GET", "HEAD")
    if request.key:
        own, source = [store_key(bucket, request.key)], request.source
        reads = [] if source is None else [store_key(source.bucket, source.key)]
        if writes:
            return Scope(writes=own, reads=reads, uploads=bucket, writes_uploads=True)
        return Scope(reads=own, uploads=bucket)
    if request.what in ("", "versions") and not writes:
        return Scope(lists=f"{bucket}/{store_prefix(request.query.get('prefix', ''))}")
    return Scope(uploads=bucket, writes_uploads=writes)


# How the client's methods name keys: their arguments by position, and whether these are written.
_READ, _WRITTEN = False, True
_NAMED: dict[str, tuple[tuple[int, bool], ...]] = {
    "compose": ((0, _WRITTEN), (1, _READ)),
    "find": ((0, _READ),),
    "find_lock": (),  # it takes the number of a version that was found
    "forget": ((0, _WRITTEN),),
    "history": ((0, _READ),),
    "list_level": ((0, _READ),),
    "lock": ((0, _WRITTEN),),
    "mark_removed": ((0, _WRITTEN),),
    "move": ((0, _WRITTEN), (1, _WRITTEN)),
    "page_history": ((0, _READ),),
    "remove": ((0, _WRITTEN),),
    "retrieve_stream": ((0, _READ),),
    "stat": ((0, _READ),),
    "store": ((0, _WRITTEN),),
    "store_stream": ((1, _WRITTEN),),
}


class ScopedClient:
    """A client for what the request names that the current task answers."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Callable[..., Any]:
        """AttributeError: operations have no use for this method, so nobody has said which keys it touches."""
        if name not in _NAMED:
            raise AttributeError(name)
        method = getattr(self._client, name)

        def call(*given: Any, **more: Any) -> Any:
            reach = _reach.get(_NOTHING)
            for at, writes in _NAMED[name]:
                for key in _keys_in(given[at]):
                    reach.check(key, writes=writes)
            return method(*given, **more)

        return call


def reached(client: Client) -> Client:
    """The client that operations get."""
    return cast(Client, ScopedClient(client))


def _keys_in(given: Any) -> list[str]:
    """Those of an argument: a key, a version, or several."""
    each = [given] if isinstance(given, str | FileVersion) else given
    return [one.key if isinstance(one, FileVersion) else one for one in each]
