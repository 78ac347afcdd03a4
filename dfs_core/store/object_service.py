"""The objects of `objects` in a service that speaks S3, or in Azure."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from typing import Literal, ParamSpec, TypeVar

import obstore
from obstore.exceptions import AlreadyExistsError, BaseError, PermissionDeniedError, UnauthenticatedError

from dfs_core.errors import StoreError
from dfs_core.store.base import Buffer
from dfs_core.store.object_url import HINTS, REQUEST_S, UPLOAD_S, Listed, ObjectPlace

P = ParamSpec("P")
T = TypeVar("T")

LISTED_AT_ONCE = 1000
_NO_CONDITIONS = re.compile(r"now: (400|405|501) ")  # Backblaze B2 has no conditional requests


class Conflict(StoreError):
    """The service answered with 409 or 412. The library takes both for an object that exists (`client/retry.rs` of
    object_store), but Azure also refuses with 409 what a policy protects, or a container that is being deleted.
    """


class ServiceObjects:
    """As `Objects`. An object is whole and durable once the service has answered."""

    def __init__(self, place: ObjectPlace) -> None:
        """ConfigError: there are no credentials."""
        self._place = place
        self._store, self._uploads = place.connect(silent_s=REQUEST_S), place.connect()

    def begin(self) -> None:
        """Nothing to do."""

    def _ask(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """FileNotFoundError: there is no such object, or no such bucket."""
        try:
            return call(*args, **kwargs)
        except FileNotFoundError:
            raise
        except (BaseError, OSError, NotImplementedError) as error:
            advice = _advice(error, HINTS[self._place.service])
            kind = Conflict if isinstance(error, AlreadyExistsError) else StoreError
            raise kind(f"{self._place.text} cannot be used now: {_gist(error)}; {advice}") from None

    def get(self, name: str, limit_bytes: int) -> bytes | None:
        def read() -> bytes:
            answer = obstore.get(self._store, name)
            if answer.meta["size"] > limit_bytes:
                raise ValueError(f"{name} has {answer.meta['size']} bytes")
            return bytes(answer.bytes())

        try:
            return self._ask(read)
        except FileNotFoundError:
            return None

    def get_range(self, name: str, start: int, length: int) -> bytes | None:
        try:
            return bytes(self._ask(obstore.get_range, self._store, name, start=start, length=length))
        except FileNotFoundError:
            return None

    def size_of(self, name: str) -> int | None:
        try:
            size_bytes: int = self._ask(obstore.head, self._store, name)["size"]
        except FileNotFoundError:
            return None
        return size_bytes

    def sync(self, name: str) -> None:
        """Nothing to do."""

    def put(self, name: str, data: Buffer) -> None:
        self._put(name, data, "overwrite")

    def put_new(self, name: str, data: Buffer) -> bool:
        try:
            self._put(name, data, "create")
        except Conflict:
            if self.size_of(name) is None:
                raise
            return False
        except StoreError as error:
            if not _NO_CONDITIONS.search(str(error)):
                raise
            self._put(name, data, "overwrite")
        return True

    def _put(self, name: str, data: Buffer, mode: Literal["create", "overwrite"]) -> None:
        whole = memoryview(data).cast("B")  # the library takes bytes only
        try:
            self._ask(obstore.put, self._uploads, name, whole, mode=mode, use_multipart=False)
        except FileNotFoundError:
            raise StoreError(f"{self._place.text} does not exist: create the bucket") from None

    def set_aside(self, name: str, target: str) -> bool:
        try:
            self._ask(obstore.copy, self._store, name, target)
        except FileNotFoundError:
            return False
        return True

    def delete(self, name: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            self._ask(obstore.delete, self._store, name)

    def list(self, prefix: str) -> Iterator[list[Listed]]:
        pages = iter(obstore.list(self._store, prefix, chunk_size=LISTED_AT_ONCE))
        try:
            while page := self._ask(next, pages, None):
                yield [Listed(found["path"], found["size"], found["last_modified"].timestamp()) for found in page]
        except FileNotFoundError:
            raise StoreError(f"{self._place.text} does not exist") from None


def _advice(error: Exception, credentials: str) -> str:
    """What to do about it. The library's text ends with its own view of the error, which names the kind."""
    text = str(error)
    if isinstance(error, (PermissionDeniedError, UnauthenticatedError)):
        return f"check the credentials and what they allow: {credentials}"
    if "kind: Timeout" in text:
        return f"no answer in time ({REQUEST_S} s, or {UPLOAD_S} s for an upload): the line or the service is slow"
    if "BareRedirect" in text:
        return "check the region and the endpoint in the address"
    if "kind: Connect" in text:
        return "check the endpoint in the address and the network"
    return "check the service; it is tried again"


def _gist(error: Exception) -> str:
    """What went wrong, from the library's text: without addresses, whose queries can have a signature in them."""
    text = str(error)
    reason = text.split("\n", 1)[0].split(" - ")[-1].removeprefix("Server returned non-2xx status code: ")
    code = re.search(r"<Code>(\w+)</Code>", text)  # S3 says more in its document
    return re.sub(r"\?\S*", "", reason.split(": <")[0]).strip() + (f" ({code[1]})" if code else "")
