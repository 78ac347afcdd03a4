"""The rights of a new access key, as the command line, the dashboard and Python programs name them.

A right is given only by naming it: a key has the folders that are named, and works with objects only unless it is an
`admin`. The defaults of the node's request allow everything, as older clients expect, so the client checks this.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

from dfs_core.errors import InvalidInput
from dfs_core.model.s3.access_rules import ADD, POLICY, WRITE_ONLY, BucketScope

if TYPE_CHECKING:
    from dfs_core.encoding.admin_messages import AccessEntry

LIST_OR_PATTERN = frozenset(",*?")  # in a folder's name, these characters are more likely meant as syntax
_LIMITS = ("objects_only", "read_only", "no_delete", "write_only")


class KeyRights(msgspec.Struct, frozen=True, kw_only=True):
    """The folders and the permissions of an access key. Each flag is named like its option of `access create`."""

    buckets: tuple[BucketScope, ...] = ()
    all_buckets: bool = False
    admin: bool = False
    objects_only: bool = False  # the default, which only an imported key must name
    read_only: bool = False
    no_delete: bool = False
    write_only: bool = False

    @property
    def names_folders(self) -> bool:
        return bool(self.buckets) or self.all_buckets

    @property
    def names_permission(self) -> bool:
        return self.admin or bool(self._flags(*_LIMITS))

    def check(self, spelled: Callable[[str], str], *, is_imported: bool) -> None:
        """Raise InvalidInput if the rights are incomplete or contradict each other.

        `spelled` returns how the user names a field. The programs of an imported key may rely on more than the default
        permission, so its permission must be named.
        """
        for first, others in (("admin", _LIMITS), ("read_only", ["write_only"]), ("all_buckets", ["buckets"])):
            if getattr(self, first) and (clashing := self._flags(*others)):
                raise InvalidInput(f"{spelled(first)} and {spelled(clashing[0])} cannot be used together")
        missing = []
        if not self.names_folders:
            missing.append(f"its folders ({spelled('buckets')}, or {spelled('all_buckets')})")
        if is_imported and not self.names_permission:
            missing.append(f"its permission ({spelled('objects_only')} or {spelled('admin')})")
        if missing:
            kind = "an imported" if is_imported else "a new"
            raise InvalidInput(f"{kind} access key must name {' and '.join(missing)}")

    def options(self) -> list[str]:
        """Return the options of `access create` that give exactly these rights."""
        flags = map(option_of, self._flags("admin", *_LIMITS, "all_buckets"))
        return [*flags, *(word for scope in self.buckets for word in ("--bucket", _bucket_text(scope)))]

    def _flags(self, *fields: str) -> list[str]:
        return [field for field in fields if getattr(self, field)]


def option_of(field: str) -> str:
    """Return the option of `access create` for a field of `KeyRights`."""
    return "--bucket" if field == "buckets" else f"--{field.replace('_', '-')}"


def argument_of(field: str) -> str:
    """Return the argument of `Client.create_access` for a field of `KeyRights`."""
    return {"buckets": "buckets=[...]", "no_delete": "deletes=False"}.get(field, f"{field}=True")


def rights_of(key: AccessEntry) -> KeyRights | None:
    """Return the rights of an existing key. Returns None if it has imported policies, which no options express."""
    if key.can == POLICY:
        return None
    return KeyRights(
        buckets=scopes_of(key),
        all_buckets=not key.bucket,
        admin=not key.can and not key.read_only,
        read_only=key.read_only,
        no_delete=key.can == ADD,
        write_only=key.can == WRITE_ONLY,
    )


def scopes_of(key: AccessEntry) -> tuple[BucketScope, ...]:
    """Return the folders that `key` names, which are none if it has all buckets or imported policies."""
    if key.can == POLICY or not key.bucket:
        return ()
    return key.buckets or (BucketScope(key.bucket, key.prefix),)


def parse_bucket(text: str, prefix: str = "") -> BucketScope:
    """Parse a bucket, a folder BUCKET/PATH, or BUCKET/TEXT* for all names that begin with TEXT.

    `prefix` is such a text for a whole bucket. Raises InvalidInput if it is combined with one of the other forms.
    """
    bucket, _, path = text.partition("/")
    if not bucket:
        raise InvalidInput(f"{text!r} does not begin with the name of a bucket")
    if not path:
        return BucketScope(bucket, prefix)
    if prefix:
        raise InvalidInput(f"{text!r} already has a prefix, so --prefix cannot be used with it")
    if path.endswith("*"):
        return BucketScope(bucket, path[:-1])
    return BucketScope(bucket, path if path.endswith("/") else f"{path}/")


def _bucket_text(scope: BucketScope) -> str:
    """Return the text that `parse_bucket` reads as `scope`. A final slash tells that an odd name is meant as it is."""
    is_odd_bucket = not scope.prefix and not LIST_OR_PATTERN.isdisjoint(scope.bucket)
    return f"{scope}/" if is_odd_bucket else str(scope)
