"""The S3 ACLs that the gateway supports: private, public-read and public-read-write.

A client can specify an ACL by its canned name or as the equivalent list of grants.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

PUBLIC_READ, PUBLIC_WRITE = "public-read", "public-read-write"
ACLS = ("private", PUBLIC_READ, PUBLIC_WRITE)
ACCEPTED_ACLS = (*ACLS, "bucket-owner-full-control", "bucket-owner-read")  # buckets and objects have the same owner
EVERYONE = "http://acs.amazonaws.com/groups/global/AllUsers"
GRANTS = {  # header -> the permission that it grants
    "x-amz-grant-full-control": "FULL_CONTROL",
    "x-amz-grant-read": "READ",
    "x-amz-grant-read-acp": "READ_ACP",
    "x-amz-grant-write": "WRITE",
    "x-amz-grant-write-acp": "WRITE_ACP",
}
_OWNER = ("dfs", "FULL_CONTROL")
_READS, _WRITES = (EVERYONE, "READ"), (EVERYONE, "WRITE")
_GRANTEE = re.compile(r'\s*(?:id|uri)\s*=\s*"?([^",]*)"?\s*', re.IGNORECASE)


def acl_of(grants: Iterable[tuple[str, str]]) -> str:
    """Return the canned ACL that equals these (grantee, permission) pairs, or "" if no supported ACL does."""
    found = frozenset(grants) - {_OWNER}
    return {frozenset(): "private", frozenset((_READS,)): PUBLIC_READ, frozenset((_READS, _WRITES)): PUBLIC_WRITE}.get(
        found, ""
    )


def asks_for_grants(headers: Mapping[str, str]) -> bool:
    """Return whether `headers` specify an ACL other than private."""
    return headers.get("x-amz-acl", "private") != "private" or any(name in headers for name in GRANTS)


def as_private(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Return `headers` with the ACL private in place of the one that they specify."""
    return {name: text for name, text in headers.items() if name not in GRANTS} | {"x-amz-acl": "private"}


def with_acl(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Return `headers` with the x-amz-grant-* headers replaced by the equivalent canned ACL in x-amz-acl.

    Returns `headers` unchanged if x-amz-acl is already set, or if no supported ACL equals the grants.
    """
    given = headers.keys() & GRANTS.keys()
    if not given or "x-amz-acl" in headers:
        return headers
    grants = set()
    for name in given:
        for text in headers[name].split(","):
            grantee = _GRANTEE.fullmatch(text)
            grants.add((grantee[1] if grantee else text, GRANTS[name]))
    acl = acl_of(grants)
    others = {name: text for name, text in headers.items() if name not in given}
    return {**others, "x-amz-acl": acl} if acl else headers
