"""The permissions of S3 access keys that need feature level 9: several buckets, key policies, and most kinds of key.

The catalog stores them as JSON in the column for a key's prefix, and `RULES` in the column `can`. Releases without
feature level 9 can neither apply such a command nor open such a catalog, so they never misread these permissions.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime

import msgspec

from dfs_core.errors import InvalidInput, NotAllowed
from dfs_core.model.ids import check_key

# The values of `can`, apart from "" for no restriction.
ADD, OBJECTS, WRITE_ONLY, POLICY = "add", "objects", "write-only", "policy"
RULES = "rules"  # `can` in the log and the catalog, if `prefix` holds encoded `AccessRules`
RULES_BYTES_MAX = 32 * 1024  # of one access key
ALL_RULES_BYTES_MAX = 4 * 1024 * 1024  # of all access keys, because one message lists them


class BucketScope(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The objects of `bucket` whose names begin with `prefix`."""

    bucket: str
    prefix: str = ""

    def __str__(self) -> str:
        if not self.prefix:
            return self.bucket
        return f"{self.bucket}/{self.prefix}" + "*" * (not self.prefix.endswith("/"))  # or it would look like a folder


class KeyStatement(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One statement of an access key's own policy.

    `actions` are wildcard patterns in lower case and without "s3:". `resources` are wildcard patterns for BUCKET/KEY.
    `conditions` has the form of the Condition block of a bucket policy.
    """

    allows: bool
    actions: tuple[str, ...]
    resources: tuple[str, ...]
    conditions: dict[str, dict[str, tuple[str, ...]]] = {}


KeyPolicy = tuple[KeyStatement, ...]


def expiry(end: str) -> KeyStatement:
    """Return the statement that denies everything from the time `end` on, which is in ISO 8601 format."""
    return KeyStatement(False, ("*",), ("*",), {"DateGreaterThanEquals": {"aws:CurrentTime": (end,)}})


def has_expired(policies: Iterable[KeyPolicy], now: datetime) -> bool:
    """Return whether one of `policies` has an `expiry` that is not after `now`."""
    for statement in (each for policy in policies for each in policy):
        for end in statement.conditions.get("DateGreaterThanEquals", {}).get("aws:CurrentTime", ()):
            with suppress(ValueError, TypeError):  # a policy may have a time in another format, or without a zone
                if statement == expiry(end) and datetime.fromisoformat(end) <= now:
                    return True
    return False


class AccessRules(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The permissions of an access key. Without `buckets` it may use all buckets. Each of `policies` must allow."""

    can: str = ""
    buckets: tuple[BucketScope, ...] = ()
    policies: tuple[KeyPolicy, ...] = ()

    @property
    def needs_encoding(self) -> bool:
        """Whether one bucket, one prefix and "add" are not enough to express these permissions."""
        return self.can in (OBJECTS, WRITE_ONLY, POLICY) or len(self.buckets) > 1

    @property
    def summary(self) -> BucketScope:
        """The values for the fields `bucket` and `prefix`, which can describe only one bucket or all.

        In any other case the bucket is a text with a slash, which no program can take for the name of a bucket.
        """
        if self.can == POLICY:
            return BucketScope("n/a (policy)")
        if len(self.buckets) > 1:
            return BucketScope(", ".join(str(each) if each.prefix else f"{each}/" for each in self.buckets))
        return self.buckets[0] if self.buckets else BucketScope("")

    def encode(self) -> str:
        """Return the text for the catalog. Raises InvalidInput if a bucket is invalid or the text is too long."""
        for each in self.buckets:
            if not each.bucket or "/" in check_key(each.bucket):
                raise InvalidInput("a bucket name must not be empty or contain '/'")
        data = msgspec.json.encode(self)
        if len(data) > RULES_BYTES_MAX:
            raise InvalidInput(f"the permissions of an access key can have at most {RULES_BYTES_MAX} bytes")
        return data.decode()


def stored_rules(can: str, bucket: str, prefix: str) -> AccessRules:
    """Return the permissions in a key's columns of the catalog. Raises NotAllowed if they cannot be decoded."""
    if can != RULES:
        return AccessRules(can, (BucketScope(bucket, prefix),) if bucket else ())
    try:
        return msgspec.json.decode(prefix, type=AccessRules)
    except msgspec.DecodeError:
        raise NotAllowed("this node cannot read the permissions of an access key: upgrade dfs") from None
