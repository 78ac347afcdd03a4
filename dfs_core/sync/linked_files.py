"""Find the other names of a changed file: its hard links, and the symlinks that are followed to it.

The system reports a change only under the name that was used for writing. A comparison of just that name would leave
the old content in the cluster under the others. All keys here are spelled as on disk.
"""

from __future__ import annotations

import os
import stat
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import file_name, key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.symlink_following import SYMLINK_DEPTH_MAX
from dfs_core.client.tree import Problem, Root


class _Inode(NamedTuple):
    device: int
    number: int


class SeenLinks:
    """The symlinks and the files with several hard links that one comparison has seen."""

    def __init__(self) -> None:
        self.symlinks: list[str] = []
        self.hard_links: dict[str, tuple[_Inode, int]] = {}  # each with its number of names

    def record(self, items: Iterator[Found | Problem]) -> Iterator[Found | Problem]:
        """Yield `items` unchanged, and record the links among them."""
        for item in items:
            if isinstance(item, Found):
                facts = item.facts
                if stat.S_ISLNK(facts.st_mode):
                    self.symlinks.append(item.key)
                elif facts.st_nlink > 1 and stat.S_ISREG(facts.st_mode):
                    self.hard_links[item.key] = _Inode(facts.st_dev, facts.st_ino), facts.st_nlink
            yield item

    def update(self, other: SeenLinks) -> None:
        self.symlinks += other.symlinks
        self.hard_links |= other.hard_links


class LinkedFiles:
    """The links of a synced folder, as far as its comparisons have seen them."""

    def __init__(self) -> None:
        self._hard_links: dict[str, tuple[_Inode, int]] = {}
        self._name_counts: dict[_Inode, int] = {}
        self._groups: list[list[str]] = []  # the names of each file that has several in the folder
        self._targets: dict[str, list[str] | None] = {}  # `keys_on_the_way` by symlink; None until it is needed

    def update(self, seen: SeenLinks, was_compared: Callable[[str], bool], *, follows: bool) -> bool:
        """Take over the results of a comparison. `follows` says whether the sync follows symlinks.

        Returns whether a file has new names that the comparison did not find.
        """
        self._targets = {key: keys for key, keys in self._targets.items() if not was_compared(key)}
        self._targets |= dict.fromkeys(  # the patterns of an ignore file are always read through a symlink
            key for key in seen.symlinks if follows or is_ignore_file(key)
        )
        self._hard_links = {key: one for key, one in self._hard_links.items() if not was_compared(key)}
        self._hard_links |= seen.hard_links
        names = defaultdict(list)
        for key, (inode, _) in self._hard_links.items():
            names[inode].append(key)
        self._groups = [keys for keys in names.values() if len(keys) > 1]
        before, now = self._name_counts, dict(seen.hard_links.values())
        self._name_counts = {inode: now.get(inode) or before[inode] for inode in names}
        return any(count > max(len(names[inode]), before.get(inode, 0)) for inode, count in now.items())

    def other_names(self, root: Root, is_changed: Callable[[str], bool]) -> set[str]:
        """Return the keys whose content may change along with those for which `is_changed` holds. Does blocking I/O."""
        found = {key for group in self._groups if any(map(is_changed, group)) for key in group}
        for link, keys in self._targets.items():
            if keys is None:
                keys = self._targets[link] = list(keys_on_the_way(root, link))  # noqa: PLW2901
            if any(key in found or is_changed(key) for key in keys):
                found.add(link)
        return found


def keys_on_the_way(root: Root, link: str) -> Iterable[str]:
    """Yield the keys of the further symlinks and of the file that the symlink with the key `link` leads to.

    Stops where the path leaves the synced folder. Does blocking I/O.
    """
    left = [file_name(part) for part in reversed(link[len(root.key) + 1 :].split("/"))]
    at: list[str] = []
    followed = 0
    while left and followed <= SYMLINK_DEPTH_MAX:
        name = left.pop()
        if name == os.pardir:
            if not at:
                return
            at.pop()
            continue
        key = "/".join((root.key, *map(key_part, (*at, name))))
        try:
            target = Path(disk.readlink(Path(root.path, *at, name)))
        except OSError:  # it is missing, or is no symlink
            at.append(name)
            if not left:
                yield key
            continue
        yield key
        followed += 1
        if target.is_absolute():
            spellings = disk.split(root.path)[0], Path(root.path).absolute()
            tops = [top for top in spellings if target.is_relative_to(top)]
            if not tops:
                return
            at, target = [], target.relative_to(tops[0])
        left += reversed(target.parts)
