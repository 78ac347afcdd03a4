"""What MinIO checks before it executes a request, where that differs from Amazon and dfs.

Nothing that was imported from MinIO may allow a request that MinIO denied. `key_policy.py` applies these rules to each
request of an imported access key, and `s3_import/minio_bucket_policy.py` writes them into an imported bucket policy.
A request is identified by its action in dfs, such as "getobjectversion".
"""

from __future__ import annotations

from collections.abc import Collection
from functools import cache
from typing import NamedTuple

from dfs_core.gateway.s3.operation_table import ABSENT, ACTIONS, FIXED, LISTED
from dfs_core.gateway.s3.policy import VERSIONED, wildcard_match

# Condition keys that test a header. MinIO takes a missing header for an empty one.
HEADER_KEYS = {"aws:referer": "referer", "aws:useragent": "user-agent"}
# MinIO treats these settings as part of the bucket policy, or does not have them.
_LIKE_POLICY = frozenset(("acl", "cors", "ownershipControls", "publicAccessBlock", *FIXED, *LISTED, *ABSENT))


class Checks(NamedTuple):
    """The actions that a policy of MinIO must allow for a request."""

    actions: tuple[str, ...]  # on the request's own bucket or object
    in_some_releases: tuple[str, ...] = ()
    on_bucket: tuple[str, ...] = ()  # even if the request is for an object
    instead: str = ""  # an action that suffices by itself

    @property
    def strictest(self) -> tuple[str, ...]:
        """The actions on the request's own bucket or object that any release of MinIO requires."""
        return (*self.actions, *self.in_some_releases)


_CHECKS = {
    action: Checks((action,), on_bucket=("getbucketpolicy" if method == "GET" else "putbucketpolicy",))
    for (_, method, subresource), action in ACTIONS.items()
    if subresource in _LIKE_POLICY
}
_CHECKS |= {versioned: _CHECKS.get(plain, Checks((plain,))) for plain, versioned in VERSIONED.items()}
_CHECKS |= {
    "deleteobjectversion": Checks(("deleteobject",), in_some_releases=("deleteobjectversion",)),
    "getobjectattributes": Checks(("getobjectattributes", "getobject")),
    "getobjectversionattributes": Checks(("getobjectversionattributes", "getobjectversion")),
    "listbucketversions": Checks(("listbucketversions",), instead="listbucket"),
}


def checks_of(action: str) -> Checks:
    return _CHECKS.get(action) or Checks((action,))


@cache
def denied_with(action: str) -> frozenset[str]:
    """Return the actions of which a Deny on the request's resource stops the request, including `action` itself."""
    return frozenset((action,)).union(*(denied_with(each) for each in checks_of(action).strictest if each != action))


def effective_actions(patterns: Collection[str], *, allows: bool) -> tuple[str, ...]:
    """Return the action patterns of a statement as MinIO reads them: GetObjectVersion includes GetObject.

    An Allow counts only if it has that name without a wildcard.
    """
    name = "getobjectversion"
    implies = name in patterns if allows else any(wildcard_match(each, name) for each in patterns)
    return tuple(sorted({*patterns, *["getobject"] * implies}))
