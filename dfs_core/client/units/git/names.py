"""Recognise the directory of a git repository, the roles of its files, and its refs. git itself is never run.

The *state* of a repository (refs, HEAD, index, logs, an unfinished merge) is valid only as a whole: a loose ref that
git has deleted hides the packed one if it stays or returns. Objects never change, so a surplus one does no harm, but
they must arrive before the state that refers to them. Names here are relative to the git directory.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from pathlib import Path

from dfs_core.client import confined_disk as disk
from dfs_core.client.filename_key_mapping import CONFLICT_MARK, FOLDER_PART, key_part
from dfs_core.client.tree import Found, is_partial

HEAD, PACKED_REFS = "HEAD", "packed-refs"
# A bare repository may have any name, so a directory is examined if it has one of these entries.
_ENTRY = re.compile(
    r"/(?:(?<=\.git/)|(?=(?:[A-Z_]*HEAD|config|index|logs|objects|packed-refs|refs"
    r"|reftable|shallow|worktrees)(?:/|$)))"
)
_NESTED = r"(?:(?:modules|worktrees)/.+?/)?"  # the git directory of a submodule or of another work tree
_TRANSIENT = re.compile(rf".*\.lock|{_NESTED}(?:gc\.pid|fsmonitor--.*|objects/(?:.+/)?(?:tmp_|\.tmp-).*)", re.DOTALL)
_OBJECT = re.compile(rf"{_NESTED}(?:(?:lfs|annex)/|objects/(?:[0-9a-f]{{2}}|pack)/(?!multi-pack-index))", re.DOTALL)
_INDEPENDENT = re.compile(rf"{_NESTED}(?:hooks/|info/(?!refs$)|description$)", re.DOTALL)
_OBJECT_ID = re.compile(r"[0-9a-f]{40}(?:[0-9a-f]{24})?")


class Role(Enum):
    """What a file is to its repository."""

    OBJECT = auto()
    STATE = auto()
    TRANSIENT = auto()  # a lock or temporary file, which blocks git on any other machine
    INDEPENDENT = auto()  # a hook or a conflict copy, which is valid by itself


def role_of(name: str) -> Role:
    if _TRANSIENT.fullmatch(name):
        return Role.TRANSIENT
    if _OBJECT.match(name):
        return Role.OBJECT
    return Role.INDEPENDENT if CONFLICT_MARK in name or name == FOLDER_PART or _INDEPENDENT.match(name) else Role.STATE


def possible_git_folders(key: str) -> list[str]:
    """Return the folders above `key` that may be git directories, judging by names, the outermost first."""
    return [key[: found.start()] for found in _ENTRY.finditer(key)] if _ENTRY.search(key) else []


def is_git_directory(path: str) -> bool:
    """Return whether git would take `path` for a repository. Does blocking I/O."""
    return disk.lexists(f"{path}/{HEAD}") and disk.is_dir(f"{path}/objects") and disk.is_dir(f"{path}/refs")


def is_transient(path: str) -> bool:
    """Return whether `path` is a lock or a temporary file of a git directory. Does blocking I/O."""
    folders = (one for one in possible_git_folders(path) if role_of(path[len(one) + 1 :]) is Role.TRANSIENT)
    return any(map(is_git_directory, folders))


def is_ref(name: str) -> bool:
    """Return whether the file says where a branch or tag of the repository itself points."""
    return name == PACKED_REFS or (name.startswith("refs/") and not name.endswith(FOLDER_PART))


def is_pack(name: str) -> bool:
    return name.endswith(".pack") and role_of(name) is Role.OBJECT


def state_files(path: str, below: str = "") -> Iterator[Found]:
    """Yield the state files of the git directory `path`, with their names as keys. Does blocking I/O."""
    try:
        entries = list(disk.entries(path))
    except (FileNotFoundError, NotADirectoryError):
        return
    for entry, is_directory in entries:
        name = below + key_part(entry)
        if is_directory and role_of(f"{name}/x") is Role.STATE:
            yield from state_files(f"{path}/{entry}", f"{name}/")
        elif not is_directory and role_of(name) is Role.STATE and not is_partial(entry):
            try:
                facts = disk.lstat(f"{path}/{entry}")
            except FileNotFoundError:
                continue
            if stat.S_ISREG(facts.st_mode):
                yield Found(f"{path}/{entry}", name, facts)


def read_file(path: Path | str) -> bytes:
    """Return the content of a small file, or b"" if it is missing. Does blocking I/O."""
    if disk.file_type(path) != stat.S_IFREG:
        return b""
    with disk.reader(path) as file:
        return file.readall()


def packed_refs(content: bytes) -> dict[str, str]:
    """Return the object id of each ref in a `packed-refs` file."""
    lines = (line.partition(" ") for line in content.decode(errors="replace").split("\n"))
    return {name: tip for tip, _, name in lines if _OBJECT_ID.fullmatch(tip) and name.startswith("refs/")}


def tip_of(name: str, loose: bytes | None, packed: Mapping[str, str]) -> str:
    """Return the object id of a ref, given its file if it has one. Returns "" if it is missing or symbolic."""
    text = packed.get(name, "") if loose is None else loose.decode(errors="replace").strip()
    return text if _OBJECT_ID.fullmatch(text) else ""


def logged_tips(log: bytes) -> list[str]:
    """Return the object ids that a ref has had according to its reflog, the current one last."""
    return [tip for line in log.decode(errors="replace").split("\n") for tip in line.split(" ")[:2] if tip]
