"""The requests that fetch pages of listings from a node.

A node lists another Unicode normal form of a prefix that has no keys, so each result is filtered by its prefix.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from datetime import UTC, datetime

from dfs_core.client import Client, DfsError, KeyEntry, KeyNotFound
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.mount.pages import (
    END,
    PRESENT,
    REMOVED,
    Item,
    Page,
    Place,
    Subfolder,
    Version,
    steps_up,
    version_item_name,
)

PAGE_ITEMS = 2000
_DIRECTORIES_MAX = 3 * PAGE_ITEMS  # from one listing; each key can lie in thousands of nested folders


async def fetch_level(client: Client, place: Place, after: str, limit: int) -> Page:
    """Return up to `limit` items of one directory that follow `after`."""
    prefix, start = place.prefix, after and place.prefix + after
    found = await client.list_level(
        prefix, after=start, limit=limit, removed=place.view == REMOVED, folders=True, at=_moment(place.view)
    )
    listed: list[tuple[str, Item]] = [(entry.key, Version.of(entry)) for entry in found.entries]
    listed += [(key, Subfolder()) for key in found.folders]
    listed.sort(key=lambda one: one[0])
    items = {key[len(prefix) :]: item for key, item in listed if key.startswith(prefix) and key > start}
    last = found.after[len(prefix) :] if found.after and found.after.startswith(prefix) else END
    return Page(place, after, last, items)


async def fetch_subtree(client: Client, place: Place, scope: str) -> list[Page]:
    """Return the directories that one recursive listing covers completely. `place` is the last, if it is covered.

    The listing begins at `place`. `scope` is its prefix, or that of its parent to continue into the next directories.
    """
    start = place.prefix if scope != place.prefix else ""
    found = await client.page_keys(scope, start, PAGE_ITEMS, folders=True, at=_moment(place.view))
    tree = _group_by_directory([entry for entry in found.entries if entry.key.startswith(scope)], scope)
    if tree is None:
        return []
    own = tree.pop(place.prefix, {})
    tree.pop(scope, None)
    tree[place.prefix] = own
    covered = {prefix: items for prefix, items in tree.items() if not (found.after and found.after.startswith(prefix))}
    for prefix, items in covered.items():
        for name, item in items.items():
            if isinstance(item, Subfolder):
                item.mode = mode_in(tree[prefix + name])
    return [Page(Place(prefix, place.view), "", END, items) for prefix, items in covered.items()]


async def fetch_versions(client: Client, place: Place, on_progress: Callable[[], None]) -> Page:
    """Return the versions of a file, including those under its earlier names."""
    items: dict[str, Item] = {}
    with contextlib.suppress(KeyNotFound):
        async for entry in client.history(place.prefix):
            on_progress()
            if not entry.removed:
                items[version_item_name(entry.version)] = Version.of(entry)
    return Page(place, "", END, dict(sorted(items.items())))


async def fetch_modes(client: Client, prefixes: list[str], view: int) -> list[int]:
    """Return the stored mode of each folder, or 0 if it has none."""
    keys = [prefix + FOLDER_PART for prefix in prefixes]
    if view == PRESENT:
        return [0 if isinstance(one, DfsError) else one[0].mode for one in await client.find_files(keys)]
    pages = await asyncio.gather(*(client.page_keys(key, limit=1, folders=True, at=_moment(view)) for key in keys))
    return [sum(one.mode for one in page.entries if one.key == key) for key, page in zip(keys, pages, strict=True)]


def mode_in(items: dict[str, Item]) -> int:
    """Return the mode of the folder entry among a directory's items, or 0 if there is none."""
    own = items.get(FOLDER_PART)
    return own.mode if isinstance(own, Version) else 0


def _moment(view: int) -> datetime | None:
    return datetime.fromtimestamp(view / 1000, UTC) if view > 0 else None


def _group_by_directory(entries: list[KeyEntry], scope: str) -> dict[str, dict[str, Item]] | None:
    """Return the items of each directory from `scope` down, by prefix, or None if there are too many directories."""
    tree: dict[str, dict[str, Item]] = {scope: {}}
    for entry in entries:
        item: Item = Version.of(entry)
        for prefix, name in steps_up(entry.key):
            is_known = prefix in tree
            tree.setdefault(prefix, {})[name] = item
            if is_known:
                break
            item = Subfolder()
        if len(tree) > _DIRECTORIES_MAX:
            return None
    return tree
