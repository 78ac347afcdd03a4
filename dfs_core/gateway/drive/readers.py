"""Whether a new name would have readers that an existing name lacks.

The rules are compared by the names that they cover, and are not evaluated: their conditions depend on requests that
nobody has sent yet. In doubt, the new name has more readers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from dfs_core.client import AccessEntry, KeyStatement
from dfs_core.gateway.drive.files import Files
from dfs_core.gateway.drive.paths import is_within, parent_of
from dfs_core.gateway.s3.key_mapping import has_prefix, object_key
from dfs_core.gateway.s3.policy import Statement, wildcard_match
from dfs_core.gateway.s3.public_access import bucket_policy
from dfs_core.gateway.s3.request import prefixes_in


async def has_more_readers(files: Files, new: str, old: str) -> bool:
    """Return whether an access key, a policy, public access or a link may let somebody read `new`, but not `old`."""
    bucket = new.partition("/")[0]
    if old.partition("/")[0] != bucket:  # each has its own settings, and admits its own imported keys
        return True
    if (await more_readers_test(files, bucket))(new, old):
        return True
    if parent_of(new) == parent_of(old):
        return False
    shared = [link.path.removesuffix("/") for link in await files.client.list_links()]
    return any(is_within(new, path) and not is_within(old, path) for path in shared)


async def more_readers_test(files: Files, bucket: str) -> Callable[[str, str], bool]:
    """Return `has_more_readers` for many names in one bucket. It ignores links."""
    keys = [key for key in await files.client.list_access() if key.can != "write-only" and not key.ended]
    statements: list[Statement | KeyStatement] = [each for key in keys for policy in key.policies for each in policy]
    if policy := bucket_policy(await files.buckets.get(bucket)):
        statements += policy.statements

    def test(new: str, old: str) -> bool:
        reaches_only_new = any(_reaches(key, new) and not _reaches(key, old) for key in keys)
        return reaches_only_new or any(_favours(statement, new, old) for statement in statements)

    return test


def _reaches(key: AccessEntry, path: str) -> bool:
    return any(has_prefix(object_key(path), prefix) for prefix in prefixes_in(key, path.partition("/")[0]))


def _favours(statement: Statement | KeyStatement, new: str, old: str) -> bool:
    """Return whether a statement allows reading only `new`, or denies reading only `old`."""
    if not _covers(statement.actions, "getobject"):
        return False
    covers_new = _covers(statement.resources, _resource(new))
    covers_old = _covers(statement.resources, _resource(old))
    if statement.allows:
        return covers_new and not covers_old
    return covers_old and not covers_new


def _covers(patterns: Iterable[str], text: str) -> bool:
    return any(wildcard_match(pattern, text) for pattern in patterns)


def _resource(path: str) -> str:
    return f"{path.partition('/')[0]}/{object_key(path)}"
