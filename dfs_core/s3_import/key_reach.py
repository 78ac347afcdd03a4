"""Find the existing access keys that would reach the objects of an import."""

from __future__ import annotations

from typing import NamedTuple

from dfs_core.client import AccessEntry, Client, NotAllowed
from dfs_core.model.s3.access_rules import BucketScope
from dfs_core.model.s3.imported_keys import ALL_KEYS, ImportedKeys
from dfs_core.s3_import.local_bucket import LocalSettings
from dfs_core.s3_import.own_folders import allow_command, reaches
from dfs_core.s3_import.settings_diff import Question
from dfs_core.s3_import.source import SourceBucket
from dfs_core.util.format import shell_word


class KeyReach(NamedTuple):
    """`admitted` are the imported keys that the bucket admits, or will admit if the import creates it."""

    admitted: ImportedKeys
    notes: list[str]
    questions: list[Question]


async def key_reach(client: Client, source: SourceBucket, folder: str, here: LocalSettings) -> KeyReach:
    """Return which access keys reach `folder`, whose bucket has the settings `here`.

    Imported policies were written for the names at MinIO. Under any other name, they may allow what they denied. An
    import therefore admits imported keys only to a bucket that it creates, for objects of MinIO under their own names.
    """
    bucket, original = folder.partition("/")[0], f"{source.name}/{source.prefix}"
    has_names_of_minio = source.service.is_minio and original == f"{folder}/"
    admitted = ALL_KEYS if has_names_of_minio and not here.exists else here.imported_keys
    notes = []
    try:
        keys = [key for key in await client.list_access() if not key.public]
    except NotAllowed:
        who = "imported access keys, which you may not list, could" * bool(admitted.all_but or admitted.listed)
    else:
        if plain := [key.name for key in keys if not key.policies and _in_scope(key, folder)]:
            notes.append(f"these existing access keys reach this folder: {', '.join(plain)}")
        covering = [key.name for key in keys if key.policies and reaches(key.policies, folder)]
        if closed := [name for name in covering if not admitted.includes(name)]:
            advice = f"to allow that, run {allow_command(bucket, closed)}"
            notes.append(f"the imported access keys {', '.join(closed)} cannot use {bucket}/; {advice}")
        names = [name for name in covering if admitted.includes(name)]
        if names and has_names_of_minio:  # an export of users does not say which server it is from
            advice = f"if they are users of another MinIO, run 'dfs-core access deny {shell_word(bucket)} --all'"
            notes.append(f"the imported access keys {', '.join(names)} can use {bucket}/; {advice}")
        who = f"the imported access keys {', '.join(names)} would" if names else ""
    if not who or has_names_of_minio:
        return KeyReach(admitted, notes, [])
    why = f"whatever their policies say about {original}" if source.service.is_minio else "which are not from MinIO"
    text = f"{who} reach the objects in {folder}/, {why}"
    return KeyReach(admitted, notes, [Question(text, text, stops_copying=True)])


def _in_scope(key: AccessEntry, folder: str) -> bool:
    scopes = key.buckets or [BucketScope(key.bucket, key.prefix)]
    starts = [f"{each.bucket}/{each.prefix}" if each.bucket else "" for each in scopes]
    return any(f"{folder}/".startswith(start) or start.startswith(f"{folder}/") for start in starts)
