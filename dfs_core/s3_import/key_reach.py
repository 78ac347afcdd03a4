"""Find the existing access keys that would reach the objects of an import, or a folder under a new name."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from dfs_core.client import AccessEntry, Client, NotAllowed
from dfs_core.model.access_rules import BucketScope
from dfs_core.s3_import.own_folders import reaches
from dfs_core.s3_import.settings_diff import Question
from dfs_core.s3_import.source import SourceBucket


class KeyReach(NamedTuple):
    """`plain` names the keys without policies that reach a folder. `questions` are about those with policies."""

    plain: list[str]
    questions: list[Question]


async def key_reach(client: Client, source: SourceBucket, folder: str) -> KeyReach:
    """Return which access keys reach `folder`.

    Imported policies were written for the names at the source. Under any other name, they may allow what they denied.
    """
    plain: list[str] = []
    try:
        keys = [key for key in await client.list_access() if not key.public]
    except NotAllowed:
        who = "imported access keys, which you may not list, could"
    else:
        plain = [key.name for key in keys if not key.policies and _in_scope(key, folder)]
        names = [key.name for key in keys if key.policies and reaches(key.policies, folder)]
        who = f"the imported access keys {', '.join(names)} would" if names else ""
    original = f"{source.name}/{source.prefix}"
    if not who or original == f"{folder}/":
        return KeyReach(plain, [])
    text = f"{who} reach the objects in {folder}/, whatever their policies say about {original}"
    return KeyReach(plain, [Question(text, text, stops_copying=True)])


def keys_gaining(keys: Iterable[AccessEntry], old: str, new: str) -> list[AccessEntry]:
    """Return the access keys that reach the folder `new`, but not the folder `old`."""

    def may_use(key: AccessEntry, folder: str) -> bool:
        return reaches(key.policies, folder) if key.policies else _in_scope(key, folder)

    return [key for key in keys if not key.public and may_use(key, new) and not may_use(key, old)]


def _in_scope(key: AccessEntry, folder: str) -> bool:
    scopes = key.buckets or [BucketScope(key.bucket, key.prefix)]
    starts = [f"{each.bucket}/{each.prefix}" if each.bucket else "" for each in scopes]
    return any(f"{folder}/".startswith(start) or start.startswith(f"{folder}/") for start in starts)
