"""Find out what an argument names in the cluster: a file, a folder, or the matches of a pattern.

An argument is a key if such a key exists or has existed. Only otherwise is it a pattern, or a path in the notation of
another program. A script that names a key twice, such as `rm 'a[1].jpg'`, therefore never reaches another file.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from dfs_core.cli.command_hints import plain_key
from dfs_core.cli.key_patterns import Item, has_wildcards, matching
from dfs_core.client.connections.read_scope import own_folders_only
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.errors import InvalidInput, KeyNotFound, NotAllowed
from dfs_core.model.ids import slash_error, to_nfc

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import Client, KeyEntry


@contextmanager
def _as_far_as_permitted(client: Client) -> Iterator[None]:
    """End the block if it asks about a path outside the folders of a limited operator.

    The argument may be a local path or a pattern. If it is a key after all, the node refuses the command itself.
    """
    with own_folders_only(), suppress(*[NotAllowed] if client.is_limited else []):
        yield


async def file_entry(client: Client, key: str, at: datetime | None = None) -> KeyEntry | None:
    """Return the entry of the file `key`, or None if there is no such file."""
    with _as_far_as_permitted(client):
        entries = (await client.page_keys(key, limit=1, at=at)).entries
        return next((entry for entry in entries if to_nfc(entry.key) == to_nfc(key)), None)
    return None


async def has_prefix(client: Client, prefix: str, at: datetime | None = None) -> bool:
    """Return whether the first key that begins with `prefix` is that of a file."""
    with _as_far_as_permitted(client):
        return bool((await client.page_keys(prefix, limit=1, at=at)).entries)
    return False


async def is_folder(client: Client, key: str, at: datetime | None = None) -> bool:
    """Return whether `key` is a folder, which may be empty. The top folder, "", always exists."""
    with _as_far_as_permitted(client):
        return not key or bool((await client.page_keys(f"{key.rstrip('/')}/", limit=1, folders=True, at=at)).entries)
    return False


async def refuse_file_as_folder(client: Client, folder: str) -> None:
    """Raise InvalidInput if creating `folder` would give a folder the name of a file. No file system can hold both."""
    for name in (folder, *folders_above(folder)):
        if await is_folder(client, name):
            return
        if await file_entry(client, name):
            raise InvalidInput(f"{name} is a file, not a folder; nothing was changed")


async def has_existed(client: Client, text: str) -> bool:
    """Return whether `text` is the name of a present or removed file or folder."""
    key = text.rstrip("/")
    if slash_error(key):
        return False
    if await is_folder(client, key):
        return True
    with _as_far_as_permitted(client), suppress(KeyNotFound):
        if (await client.page_keys(f"{key}/", limit=1, removed=True, folders=True)).entries:
            return True
        return bool((await client.page_history(key, limit=1)).entries)
    return False


async def meant_key(client: Client, text: str) -> str:
    """Return the key or pattern that `text` stands for: `text` itself, or its `plain_key`."""
    plain = plain_key(text)
    return text if plain == text or await has_existed(client, text) else plain


async def is_pattern(client: Client, text: str) -> bool:
    """Return whether `text` has wildcards, and is not the name of a present or removed file or folder."""
    return has_wildcards(text) and not await has_existed(client, text)


async def outermost_matches(client: Client, pattern: str, at: datetime | None, *, folders: bool) -> list[Item]:
    """Return the files that match `pattern`. With `folders`, a matching folder takes the place of its content."""
    found: list[Item] = []
    async for item in matching(client, pattern, at):
        is_covered = found and found[-1].entry is None and item.key.startswith(found[-1].key)
        if (folders or item.entry is not None) and not is_covered:
            found.append(item)
    return found
