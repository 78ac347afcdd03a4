"""Read directory trees for comparison, and guard a tree that sync must never touch."""

# ruff: noqa: PTH115, PTH123, PTH208 - the trees are read after each action, and `Path` is slow

import os
import re
import stat
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3
from inotify_simple import INotify, flags

_TOKEN = re.compile(rb"<\d{4}>")


class Item(NamedTuple):
    """A file, symlink or directory. `data` is the content of a file or the target of a symlink."""

    mode: int
    data: bytes = b""
    mtime_ns: int = 0

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    @property
    def is_link(self) -> bool:
        return stat.S_ISLNK(self.mode)

    @property
    def hash(self) -> str:
        return blake3(self.data).hexdigest()

    @property
    def tokens(self) -> set[bytes]:
        """The unique marks of all edits that the content includes."""
        return set(_TOKEN.findall(self.data))

    def __repr__(self) -> str:
        text = b"".join(sorted(self.tokens)) if len(self.data) > 60 else self.data
        return f"{stat.filemode(self.mode)} {text.decode()!r}"


Tree = dict[str, Item]  # by relative path


def read_item(path: Path | str) -> Item:
    facts = os.lstat(path)
    if stat.S_ISDIR(facts.st_mode):
        return Item(facts.st_mode)
    if stat.S_ISLNK(facts.st_mode):
        return Item(facts.st_mode, os.fsencode(os.readlink(path)))
    with open(path, "rb", buffering=0) as file:
        return Item(facts.st_mode, file.read(), facts.st_mtime_ns)


def read_tree(folder: Path | str, prefix: str = "") -> Tree:
    """Return everything below `folder` in sorted order, without following symlinks."""
    tree = {}
    for name in sorted(os.listdir(folder)):
        item = tree[prefix + name] = read_item(f"{folder}/{name}")
        if item.is_directory:
            tree |= read_tree(f"{folder}/{name}", f"{prefix}{name}/")
    return tree


def tokens_in(*trees: Tree) -> set[bytes]:
    """Return the tokens in all files, except in the copies that sync keeps of deleted ignore files."""
    return {token for tree in trees for name, item in tree.items() if not is_kept_rules(name) for token in item.tokens}


def is_kept_rules(name: str) -> bool:
    """Return whether `name` is a file in which sync keeps the patterns of a directory that was deleted elsewhere."""
    return name.rpartition("/")[2].startswith(".dfsignore.kept-")


def parents(name: str) -> list[str]:
    """Return the directories above a relative path, from "" for the root downwards."""
    parts = name.split("/")
    return ["/".join(parts[:count]) for count in range(len(parts))]


class Sentinel:
    """A tree outside the synced folders, with the same names as inside. inotify reports each access to it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        (folder / "e").mkdir(parents=True)
        for name in ("a", "b.txt", "c", "e/c", ".dfsignore"):
            (folder / name).write_text("private\n")
        self._inotify = INotify(nonblocking=True)
        reads = flags.OPEN | flags.ACCESS
        changes = flags.MODIFY | flags.ATTRIB | flags.CREATE | flags.DELETE | flags.MOVED_FROM | flags.MOVED_TO
        for path in (folder, folder / "e"):
            self._inotify.add_watch(path, reads | changes | flags.DELETE_SELF | flags.MOVE_SELF)

    def accesses(self) -> list[str]:
        """Describe each time since the last call that a file or directory was opened, read or changed."""
        events = self._inotify.read(timeout=0)
        return [f"{event.name or '.'}: {flags.from_mask(event.mask)[0].name}" for event in events]

    def close(self) -> None:
        self._inotify.close()
