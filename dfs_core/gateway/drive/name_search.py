"""Find files and folders by name, among those that one access key may list. There is no index: it reads their keys."""

from __future__ import annotations

import unicodedata
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from functools import partial

from dfs_core.client import NamePage
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.files import Item, is_file
from dfs_core.gateway.drive.paths import is_shown

RESULTS_MAX = 200


def _folded(text: str) -> str:
    text = unicodedata.normalize("NFD", text).casefold()
    if not text.isascii():
        for character in set(text):
            if unicodedata.category(character).startswith("M"):
                text = text.replace(character, "")
    return text


class Words:
    """What the user looks for. A text matches if it contains each word, whatever the case and the accents."""

    def __init__(self, text: str) -> None:
        self._words = set(_folded(text).split())

    def match(self, text: str) -> bool:
        folded = _folded(text)
        return all(word in folded for word in self._words)

    def matching(self, keys: list[str]) -> list[str]:
        """Return the keys that match. They are folded as one text, which is much faster."""
        found = [*zip(keys, _folded("\0".join(keys)).split("\0"), strict=False)]
        for word in self._words:
            found = [pair for pair in found if word in pair[1]]
        return [key for key, _ in found]


async def search(request: DriveRequest, words: Words) -> tuple[list[Item], bool]:
    """Return the first items below the request's folder whose names match, and whether there are more."""
    paths = []
    async with aclosing(_matching_paths(request, words)) as matching:
        async for path in matching:
            paths.append(path)
            if len(paths) > RESULTS_MAX:
                break
    shown = paths[:RESULTS_MAX]
    entries = await request.files.entries_of([path for path in shown if not path.endswith("/")])
    folders = [Item(path[:-1]) for path in shown if path.endswith("/")]
    files = [Item(path, entry) for path, entry in entries.items() if is_file(entry)]
    return folders + files, len(paths) > RESULTS_MAX


async def _matching_paths(request: DriveRequest, words: Words) -> AsyncGenerator[str, None]:
    """Yield the matches that the key may list. The path of a folder ends with a slash."""

    async def fetch(prefix: str, after: str) -> NamePage:
        request.check_connected()
        return await request.files.look_up(partial(request.files.client.page_names, prefix, after, folders=True))

    depth = request.path.count("/") + 1 if request.path else 0
    previous = ""
    for prefix in await request.files.listable_prefixes(request.path):
        async for page in pages_after(partial(fetch, prefix)):
            for key in words.matching(page.names):
                for path, name in _new_paths(key, previous, depth):
                    if not (words.match(name) and is_shown(name)):
                        continue
                    if await request.permissions.may_list_name(path.removesuffix("/"), prefix):
                        yield path
                previous = key


def _new_paths(key: str, previous: str, depth: int) -> Iterator[tuple[str, str]]:
    """Yield the path and name of `key`, and of its folders below `depth` that do not contain the `previous` key."""
    *folders, name = key.split("/")
    for at in range(depth, len(folders)):
        path = "/".join(folders[: at + 1]) + "/"
        if not previous.startswith(path):
            yield path, folders[at]
    if not is_folder_key(key):
        yield key, name
