"""All files of a folder and all keys below its key: the comparison of `sync` and `check`.

Not compared are excluded files (and keys that the same patterns exclude), data of dfs itself, and what cannot be read:
a key below an unreadable folder is not missing on disk.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain

import msgspec

from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.excludes import Rules
from dfs_core.client.filenames import file_name, folders_above, is_folder_key
from dfs_core.client.folders.command_policy import Links
from dfs_core.client.folders.common import PageRetry
from dfs_core.client.folders.name_mapping import Level, NameMapper, levels_of
from dfs_core.client.folders.scan import FolderScan, Kept, Pair
from dfs_core.client.local_writer import NO_SUCH_NAME
from dfs_core.client.tree import Found, Problem, Root, Walked, belongs_to_dfs, look, walk
from dfs_core.encoding.control_messages import KeyEntry, KeyPage
from dfs_core.errors import FileUnusable


class TreeDiff(FolderScan[Kept]):
    """All files of a folder, and all keys below its key."""

    def __init__(
        self,
        client: Client,
        root: Root,
        judge: Callable[[Pair], Kept | None],
        how: Walked = Walked(),  # noqa: B008 - immutable
        links: Links = Links.AS_STORED,
        *,
        hashes: bool = False,
        confirming: PageRetry | None = None,
        rules: Rules | None = None,
    ) -> None:
        """`how.folders`: folders and their entries are included (`is_folder_key`).

        `rules`: what is excluded, if `root` is only a part of a folder. It may then be a file or missing, and its own
        key is compared, too.
        """
        self.left_out: list[str] = []  # paths of data of dfs itself
        self.excluded = 0  # files and folders on disk that patterns leave out
        self._how = how = how._replace(
            keep_links=links is Links.KEEP, left_out=self.left_out.append, passed_over=self._pass_over
        )
        self._root, self._links, self._is_part = root, links, rules is not None
        self._outside = Outside(root, how, rules)
        files = _items(root, how._replace(keep_links=links is not Links.FOLLOW), rules)
        super().__init__(client, f"{root.key}/", files, judge, hashes=hashes, confirming=confirming)

    async def _first_page(self) -> KeyPage:
        page = await super()._first_page()
        if self._is_part:  # its own key is the first of all that begin so
            key = self._root.key
            own = await lasting(lambda: self._client.page_keys(key, limit=1, folders=True, hashes=self._hashes))
            entries = [entry for entry in own.entries if entry.key == key]
            return msgspec.structs.replace(page, entries=[*entries, *page.entries])
        return page

    def _pass_over(self, path: str) -> None:
        self.excluded += 1

    def _fail(self, problem: Problem) -> None:
        super()._fail(problem)
        self._outside.unknown.add(problem.key)

    def _pair(self, key: str, entry: KeyEntry | None) -> Pair | None:
        pair = super()._pair(key, entry)
        if self._links is Links.AS_STORED and pair is not None and pair.found is not None:
            is_stored = entry is not None and stat.S_ISLNK(entry.mode)
            if stat.S_ISLNK(pair.found.facts.st_mode) and not is_stored:
                item = look(pair.found.path, key, self._how)
                if isinstance(item, Problem):
                    self._fail(item)
                    return None
                return pair._replace(found=item)
        return pair

    def _alone(self, key: str, entry: KeyEntry | None) -> Pair | None:
        return None if self._outside.has(key) else Pair(key, None, entry)


def _items(root: Root, how: Walked, rules: Rules | None) -> Iterator[Found | Problem]:
    """The files of a folder, or with `rules`, of a part of it. Nothing if it is missing."""
    is_folder = os.path.isdir(root.path) and (rules is None or not os.path.islink(root.path))
    if is_folder and not is_folder_key(root.key):
        yield from walk(root, how, rules)
    elif rules is not None and os.path.lexists(root.path) and is_folder == is_folder_key(root.key):
        yield look(root.path, root.key, how)


class Outside:
    """Which keys below `root` say nothing about the folder: the files would be left out, or cannot be read.

    All methods block.
    """

    def __init__(self, root: Root, how: Walked, rules: Rules | None = None) -> None:
        """`rules`: as for `walk`."""
        self.rules = rules
        self.unknown: set[str] = set()  # keys of what could not be read
        self._root = root
        self._inside: dict[str, tuple[str, Rules | None]] = {}  # key of a folder → its path and rules
        self._begin = Rules.of(root.path, how.excluded) if rules is None else rules

    def has(self, key: str) -> bool:
        """Whether the files of this key are left out or unknown."""
        if key in self.unknown or key == self._root.key:  # a part that is excluded is not compared
            return key in self.unknown
        above, _, part = key.rpartition("/")
        path, rules = self.folder(above)
        if rules is None:
            return True
        if is_folder_key(key):
            return rules.left_out
        return rules.exclude(os.path.join(path, file_name(part)), is_folder=False)

    def excludes(self, key: str) -> bool:
        """Whether the files of this key are left out on purpose."""
        return self.has(key) and not is_in(key, self.unknown)

    def folder(self, key: str) -> tuple[str, Rules | None]:
        """The path of a key folder and the rules in it; None: everything in it is left out or unknown."""
        missing = []
        while key not in self._inside and key != self._root.key:
            if not key:  # it is not below `root`
                return "", None
            missing.append(key)
            key = key.rpartition("/")[0]
        if key not in self._inside:
            self._inside[key] = self._root.path, self._enter(key, self._root.path, self._begin)
        path, rules = self._inside[key]
        for one in reversed(missing):  # not recursive: nesting has no limit
            path = os.path.join(path, file_name(one.rpartition("/")[2]))
            if rules is not None:
                rules = None if rules.exclude(path, is_folder=True) else self._enter(one, path, rules)
            self._inside[one] = path, rules
        return path, rules

    def _enter(self, key: str, path: str, rules: Rules) -> Rules | None:
        if key in self.unknown:
            return None
        try:
            names = frozenset(os.listdir(path))
            return None if belongs_to_dfs(path, names) else rules.entering(path, names)
        except NotADirectoryError:
            return rules.entering(path, ())
        except OSError as error:  # `walk` reports what exists
            return rules.entering(path, ()) if error.errno in NO_SUCH_NAME else None
        except FileUnusable:
            return None


async def rejoin(
    pairs: Sequence[Pair], root: Root, unknown: Iterable[str], others: Iterable[str] = ()
) -> tuple[list[Pair], set[str]]:
    """Give each file the key that the store has for it under another name (`NameMapper`).

    `unknown`: keys of what could not be read. Returned are also the keys that the store has for these under another
    name; what it has there is not missing on disk, and left out. `others`: further keys and key folders that the store
    has or had.
    """
    levels: Mapping[str, Level] = {}

    async def names_in(folder: str) -> Level:
        return levels.get(folder, {})

    spelling = NameMapper(root, names_in)
    odd = [*filter(spelling.may_differ, unknown)]
    if not odd and not any(pair.entry is None and spelling.may_differ(pair.key) for pair in pairs):
        return list(pairs), set()
    stored = {pair.key: pair for pair in pairs if pair.entry is not None}
    levels = levels_of(chain(((key, pair.entry) for key, pair in stored.items()), ((key, None) for key in others)))
    hidden = {(await spelling.find(key))[0] for key in odd}
    joined: dict[str, Pair] = {}
    for pair in pairs:
        if pair.entry is None:
            key, _ = await spelling.find(pair.key)
            there = stored.get(key, Pair(key, None, None))
            if there.found is not None or key in joined:  # another file has this key
                there = Pair(pair.key, None, None)
            joined[there.key] = there._replace(found=pair.found)
    found = (pair for pair in (stored | joined).values() if pair.found is not None or not is_in(pair.key, hidden))
    return sorted(found, key=lambda pair: pair.key), hidden


def is_in(key: str, others: Collection[str]) -> bool:
    """Whether this is one of these keys, or below one of them."""
    return bool(others) and any(one in others for one in (key, *folders_above(key)))
