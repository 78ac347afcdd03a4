"""Pair all files of a local directory with all keys below its key prefix, for `sync` and `check`.

Three things are left out of the comparison: excluded files (and keys that match the same patterns), dfs's own data, and
anything unreadable. In particular, a key below an unreadable directory must not count as missing on disk.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.connections.paged_listing import PageRetry
from dfs_core.client.exclusions.excludes import Rules
from dfs_core.client.filename_key_mapping import file_name, folders_above, is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.own_mounts import is_own_mount
from dfs_core.client.local_files.substitute_names import BAD_NAME_ERRNOS
from dfs_core.client.transfers.stored_symlinks import as_stored, may_replace_symlink
from dfs_core.client.tree import Problem, Root, Walked, belongs_to_dfs, stat_path, walk
from dfs_core.encoding.control_messages import KeyEntry, KeyPage
from dfs_core.errors import FileUnusable
from dfs_core.sync.comparison_policy import SymlinkPolicy
from dfs_core.sync.linked_files import SeenLinks
from dfs_core.sync.merge_join import FolderScan, Pair, Result
from dfs_core.sync.name_mapping import FolderListing, NameMapper, listings_from_keys, name_on_disk
from dfs_core.sync.omissions import CopiedLinks

_EMACS_LOCK = ".#"  # begins the name of a symlink that is meant to point to nothing


class TreeDiff(FolderScan[Result]):
    """A `FolderScan` of a whole directory tree that also yields the keys that have no local file."""

    def __init__(
        self,
        client: Client,
        root: Root,
        classify: Callable[[Pair], Result | None],
        how: Walked = Walked(),  # noqa: B008 - immutable
        links: SymlinkPolicy = SymlinkPolicy.AS_STORED,
        *,
        hashes: bool = False,
        page_retry: PageRetry | None = None,
        rules: Rules | None = None,
        was_link: Callable[[str], bool] = lambda key: False,
    ) -> None:
        """Prepare the comparison of `root`. With `how.folders`, directories and their folder entries are included.

        Pass `rules`, the exclude rules of the parent directory, if `root` is only part of a larger tree. `root` may
        then be a file or missing, and its own key is compared too. `was_link` returns whether a key was a symlink
        at the last sync; a symlink there is not followed.
        """
        self.left_out: list[str] = []  # paths that were skipped because they hold dfs's own data
        self.excluded: list[str] = []  # the paths of the local files and directories that patterns exclude
        self.reached: list[str] = []  # see `Walked.reached`
        self.followed = CopiedLinks()
        self.seen_links = SeenLinks()
        self._how = how = how._replace(
            keep_links=links is SymlinkPolicy.KEEP,
            left_out=self.left_out.append,
            followed=self.followed.add,
            passed_over=self.excluded.append,
            reached=self.reached.append,
        )
        self._root, self._links, self._is_part = root, links, rules is not None
        self._was_link = was_link
        self._ignored = IgnoredKeys(root, how, rules)
        files = _items(root, how._replace(keep_links=links is not SymlinkPolicy.FOLLOW), rules)
        files = self.seen_links.record(files)
        super().__init__(client, f"{root.key}/", files, classify, hashes=hashes, page_retry=page_retry)

    async def _first_page(self) -> KeyPage:
        page = await super()._first_page()
        if self._is_part:  # the root's own key sorts first among the keys that begin with it
            key = self._root.key
            own = await self._client.page_keys(key, limit=1, folders=True, hashes=self._hashes)
            entries = [entry for entry in own.entries if entry.key == key]
            return msgspec.structs.replace(page, entries=[*entries, *page.entries])
        return page

    def _fail(self, problem: Problem) -> None:
        super()._fail(problem)
        self._ignored.unreadable.add(problem.key)

    def _pair(self, key: str, entry: KeyEntry | None) -> Pair | None:
        pair = super()._pair(key, entry)
        if self._links is SymlinkPolicy.AS_STORED and pair is not None and pair.found is not None:
            is_stored = entry is not None and stat.S_ISLNK(entry.mode)
            if stat.S_ISLNK(pair.found.facts.st_mode) and not is_stored and not self._was_link(key):
                item = stat_path(pair.found.path, key, self._how)
                if isinstance(item, Problem) and key.rpartition("/")[2].startswith(_EMACS_LOCK):
                    return pair
                if isinstance(item, Problem):
                    self._fail(item)
                    return None
                return pair._replace(found=item)
        return pair

    def _remote_only(self, key: str, entry: KeyEntry | None) -> Pair | None:
        return None if self._ignored.ignores(key) else Pair(key, None, entry)


def _items(root: Root, how: Walked, rules: Rules | None) -> Iterator[Found | Problem]:
    """Yield the local files of `root`, or nothing if it is missing. With `rules`, `root` may also be a single file."""
    is_folder = disk.is_dir(root.path)
    if is_folder and not is_folder_key(root.key):
        yield from walk(root, how, rules)
    elif rules is not None and not disk.is_absent(root.path) and is_folder == is_folder_key(root.key):
        yield stat_path(root.path, root.key, how)


class IgnoredKeys:
    """Determines which stored keys below `root` a comparison must ignore.

    A key is ignored if its local path is excluded or unreadable. All methods do blocking I/O.
    """

    def __init__(self, root: Root, how: Walked, rules: Rules | None = None) -> None:
        """`rules` are the exclude rules of the parent directory if `root` is part of a larger tree, as for `walk`."""
        self.rules = rules
        self.unreadable: set[str] = set()  # keys of files and directories that could not be read
        self._root = root
        self._directories: dict[str, tuple[str, Rules | None]] = {}  # key prefix → its directory and exclude rules
        self._root_rules = Rules.of(root.path, how.excluded) if rules is None else rules

    def ignores(self, key: str) -> bool:
        """Return whether `key` must be ignored because its local path is excluded or unreadable."""
        if key in self.unreadable or key == self._root.key:  # an excluded root is never compared in the first place
            return key in self.unreadable
        above, _, part = key.rpartition("/")
        path, rules = self.folder(above)
        if rules is None:
            return True
        if is_folder_key(key):
            return rules.left_out
        path = os.path.join(path, file_name(part))
        return rules.exclude(path, is_folder=False) or is_own_mount(path)

    def excludes(self, key: str) -> bool:
        """Return whether `key` is ignored because it is excluded, rather than because its path is unreadable."""
        return self.ignores(key) and not is_at_or_below(key, self.unreadable)

    def folder(self, key: str) -> tuple[str, Rules | None]:
        """Return the local directory for the key prefix `key`, and the exclude rules that apply inside it.

        The rules are None if the whole directory is excluded or unreadable.
        """
        missing = []
        while key not in self._directories and key != self._root.key:
            if not key:  # the key is not below `root`
                return "", None
            missing.append(key)
            key = key.rpartition("/")[0]
        if key not in self._directories:
            self._directories[key] = self._root.path, self._enter(key, self._root.path, self._root_rules)
        path, rules = self._directories[key]
        for one in reversed(missing):  # not recursive: nesting has no limit
            path = os.path.join(path, name_on_disk(path, one.rpartition("/")[2]))
            if rules is not None:
                rules = None if rules.exclude(path, is_folder=True) else self._enter(one, path, rules)
            self._directories[one] = path, rules
        return path, rules

    def _enter(self, key: str, path: str, rules: Rules) -> Rules | None:
        if key in self.unreadable or (path != rules.top and is_own_mount(path)):
            return None
        try:
            names = frozenset(disk.listdir(path))
            return None if belongs_to_dfs(path, names) else rules.entering(path, names)
        except NotADirectoryError:
            return rules.entering(path, ())
        except OSError as error:  # if the directory exists, `walk` reports the error
            return rules.entering(path, ()) if error.errno in BAD_NAME_ERRNOS else None
        except FileUnusable:
            return None


async def merge_remapped(
    pairs: Sequence[Pair],
    root: Root,
    unknown: Iterable[str],
    others: Iterable[str] = (),
    refused_names: Callable[[], Mapping[str, str]] = dict,
) -> tuple[list[Pair], set[str]]:
    """Join each local file with the stored key that differs from its name only in spelling (see `NameMapper`).

    `unknown` are the keys of local paths that could not be read. `others` are further keys and key prefixes that the
    cluster has or had. `refused_names` is passed to `NameMapper`.

    Returns the pairs sorted by key, and the cluster's spellings of the `unknown` keys. Stored keys at or below an
    unreadable path are left out of the pairs, because they must not count as missing on disk.
    """
    listings: Mapping[str, FolderListing] = {}

    async def names_in(folder: str) -> FolderListing:
        return listings.get(folder, {})

    name_mapper = NameMapper(root, names_in, refused_names)
    ambiguous = [*filter(name_mapper.may_differ, unknown)]
    if not ambiguous and not any(pair.entry is None and name_mapper.may_differ(pair.key) for pair in pairs):
        return list(pairs), set()
    stored = {pair.key: pair for pair in pairs if pair.entry is not None}
    listings = listings_from_keys(
        chain(((key, pair.entry) for key, pair in stored.items()), ((key, None) for key in others))
    )
    hidden = {(await name_mapper.find(key))[0] for key in ambiguous}
    joined: dict[str, Pair] = {}
    for pair in pairs:
        if pair.entry is None:
            key, _ = await name_mapper.find(pair.key)
            match = stored.get(key, Pair(key, None, None))
            if match.found is not None or key in joined:  # another file has this key
                match = Pair(pair.key, None, None)
            local_file = pair.found
            if local_file is not None and may_replace_symlink(local_file, match.entry):
                local_file = await asyncio.to_thread(as_stored, local_file, match.entry)
            joined[match.key] = match._replace(found=local_file)
    found = (
        pair for pair in (stored | joined).values() if pair.found is not None or not is_at_or_below(pair.key, hidden)
    )
    return sorted(found, key=lambda pair: pair.key), hidden


def is_at_or_below(key: str, others: Collection[str]) -> bool:
    """Return whether `key` equals one of `others` or lies below one of them."""
    return bool(others) and any(one in others for one in (key, *folders_above(key)))
