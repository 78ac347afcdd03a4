"""Check the request of a limited operator against its row in `request_table.py`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from dfs_core.catalog.query import VERSION_MAX
from dfs_core.encoding.control_messages import ComposeFile
from dfs_core.errors import KeyNotFound, VersionNotFound
from dfs_core.model.history.version_note import is_note
from dfs_core.model.ids import FOLDER_PART, slash_error
from dfs_core.model.members.folder_limit import FolderLimit
from dfs_core.server.folder_limits.request_table import REQUESTS, Row, Use

Struct = TypeVar("Struct", bound=msgspec.Struct)


class RequestCheck:
    """The check of one request. `is_readable(key, number)` returns whether the operator may read a version."""

    def __init__(self, request: msgspec.Struct, limit: FolderLimit, is_readable: Callable[[str, int], bool]) -> None:
        self._request, self._limit, self._is_readable = request, limit, is_readable

    def checked(self) -> msgspec.Struct:
        """Return the request as its handler may get it. Raises NotAllowed or NotFound if that must not happen."""
        row = REQUESTS.get(type(self._request))
        if row is None:
            raise self._limit.refusal("do this")
        return self._checked(self._request, row)

    def _checked(self, struct: Struct, row: Row) -> Struct:
        changes: dict[str, object] = {}
        for name, use in row.items():
            value = getattr(struct, name)
            if use is Use.UNSET:
                if value:
                    raise self._limit.refusal(_FORBIDDEN_OPTIONS.get(name, "do this"))
            elif use is Use.VERSION:
                changes[name] = self._version(struct, getattr(struct, next(iter(row))), value)
            elif isinstance(value, list):
                changes[name] = [self._value(each, use, is_in_batch=True) for each in value]
            elif value is not None:
                changes[name] = self._value(value, use, is_in_batch=struct is not self._request)
        return replace(struct, **changes)

    def _value(self, value: Any, use: Use | Row, *, is_in_batch: bool) -> Any:
        if not isinstance(use, Use):
            return self._checked(value, use)
        if self._allows(use, value):
            return value
        if use is Use.PREFIX and self._limit.covers(value):
            return f"{value}/"
        # Clients ask whether a folder is a file, and for the entries of the folders above their own.
        folder = value.removesuffix(f"/{FOLDER_PART}")
        if use is Use.LOOKUP and not slash_error(folder) and self._limit.leads_to(folder):
            if not is_in_batch:
                raise KeyNotFound(value)
            return value  # its result is removed from the reply
        if use is Use.REMOVED and self._limit.covers(value):  # as for any folder that is named without `prefix`
            raise KeyNotFound(value)
        raise self._limit.path_refusal(folder)

    def _allows(self, use: Use, path: str) -> bool:
        if use is Use.FOLDER_OR_ALL and not path:
            return not getattr(self._request, "sizes", True)
        if use in (Use.FOLDER, Use.FOLDER_OR_ALL) or (use is Use.REMOVED and getattr(self._request, "prefix", False)):
            return self._limit.covers(path)
        return self._limit.contains(path) or (use in (Use.LOOKUP, Use.PREFIX) and is_note(path))

    def _version(self, struct: msgspec.Struct, key: str, number: int) -> int:
        """Return `number` if it may be read. Any other version seems not to exist."""
        if not number or self._is_readable(key, number):
            return number
        if struct is self._request or isinstance(self._request, ComposeFile):
            raise VersionNotFound(key, number)
        return VERSION_MAX  # the handler leaves this one file out of its batch, or does without this base


_FORBIDDEN_OPTIONS = {
    "hash": "name a file by its hash",
    "purge": "delete anything permanently",
    "recorded": "read the event log",
    "jobs": "see the jobs of other machines",
}
