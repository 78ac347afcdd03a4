"""Recognise a git directory, and git's own files in it. Names are relative to the git directory.

The *state* of a repository (refs, HEAD, index, logs, an unfinished merge) is valid only as a whole: a loose ref that
git has deleted hides the packed one if it stays or returns. Objects never change, so a surplus one does no harm, but
they must arrive before the state that refers to them. Any name that is not listed here is an ordinary file. The git
directory of a submodule is a repository of its own.
"""

from __future__ import annotations

import re
from enum import Enum, auto

from dfs_core.client.filename_key_mapping import FOLDER_PART, file_name, folder_key, is_folder_key, to_nfc
from dfs_core.client.local_files import confined_disk as disk

HEAD = "HEAD"
CONFIG = "config"
PACKED_REFS = "packed-refs"

_FOLDER = re.escape(FOLDER_PART)
_WORK_TREE = r"(?:worktrees/[^/]+/)?"
_OPERATION = (
    r"(?:MERGE|CHERRY_PICK|REVERT|REBASE)_HEAD|MERGE_(?:MSG|MODE|AUTOSTASH)|SQUASH_MSG"
    r"|BISECT_(?:ANCESTORS_OK|EXPECTED_REV|FIRST_PARENT|HEAD|LOG|NAMES|RUN|START|TERMS)"
    r"|(?:rebase-merge|rebase-apply|sequencer)/.+"
)
_STATE = (
    rf"{_WORK_TREE}(?:(?:ORIG_|FETCH_|logs/)?HEAD|index|sharedindex\.[0-9a-f]+|(?:refs|logs/refs|reftable)/.+"
    rf"|logs/{_FOLDER}|(?:COMMIT|TAG)_EDITMSG|AUTO_MERGE|MERGE_RR|config\.worktree|{_OPERATION})"
    rf"|worktrees/[^/]+/(?:commondir|gitdir|locked|{_FOLDER})|config|packed-refs|shallow|gc\.log|info/refs"
    r"|objects/(?:info/(?:packs|commit-graph|commit-graphs/.+)|pack/multi-pack-index.*)"
)
_OBJECT = rf"objects/(?:(?:[0-9a-f]{{2}}|pack)/[^/]+|(?:info/)?{_FOLDER})"
_TRANSIENT = (
    rf"(?:{_STATE}|{_WORK_TREE}(?:info/sparse-checkout|next-index-\d+)|gc\.pid|objects/(?:maintenance|schedule))\.lock"
    rf"|gc\.pid|packed-refs\.new|{_WORK_TREE}fsmonitor--daemon.*|objects/(?:.+/)?(?:tmp_|\.tmp-).*"
)
_ROLES = re.compile(f"(?P<TRANSIENT>{_TRANSIENT})|(?P<STATE>{_STATE})|(?P<OBJECT>{_OBJECT})")
_BEFORE_OWN_NAME = re.compile(rf"/(?=(?:{_TRANSIENT}|{_STATE}|{_OBJECT})\Z)")
_REF = re.compile(rf"{_WORK_TREE}(?:refs/.+|HEAD|MERGE_AUTOSTASH|rebase-(?:merge|apply)/autostash)")


class GitFileRole(Enum):
    """What a file is to its repository."""

    OBJECT = auto()
    STATE = auto()
    TRANSIENT = auto()  # a lock or temporary file, which blocks git on any other machine
    ORDINARY = auto()


def role_of(name: str) -> GitFileRole:
    found = _ROLES.fullmatch(name)
    return GitFileRole[found.lastgroup] if found and found.lastgroup else GitFileRole.ORDINARY


def is_essential(name: str) -> bool:
    """Return whether the file or directory `name` holds objects or state."""
    return not {role_of(name), role_of(folder_key(name))}.isdisjoint((GitFileRole.OBJECT, GitFileRole.STATE))


def possible_git_folders(key: str) -> list[str]:
    """Return the folders in which `key` would be one of git's own files, the outermost first."""
    return [key[: found.start()] for found in _BEFORE_OWN_NAME.finditer(key)]


def is_git_directory(path: str) -> bool:
    """Return whether git would take `path` for a repository. Does blocking I/O."""
    return disk.lexists(f"{path}/{HEAD}") and disk.is_dir(f"{path}/objects") and disk.is_dir(f"{path}/refs")


def is_transient(path: str) -> bool:
    """Return whether `path` is a lock or a temporary file of a git directory. Does blocking I/O."""
    return has_role(path, GitFileRole.TRANSIENT)


def has_role(path: str, role: GitFileRole) -> bool:
    """Return whether a file at `path` would have `role` in a git directory on the disk. Does blocking I/O."""
    folders = (one for one in possible_git_folders(path) if role_of(path[len(one) + 1 :]) is role)
    return any(map(is_git_directory, folders))


def name_in(repository: str, key: str) -> str:
    """Return the name of `key` in the git directory with the key `repository`."""
    return to_nfc(key[len(repository) + 1 :])


def path_of(repository: str, name: str) -> str:
    """Return the path of a file or folder entry in the git directory with the path `repository`."""
    parts = name.removesuffix(f"/{FOLDER_PART}").split("/")
    return "/".join((repository, *map(file_name, parts)))


def is_ref(name: str) -> bool:
    """Return whether the file names one commit, which may be reachable in no other way."""
    return bool(_REF.fullmatch(name)) and not is_folder_key(name)


def holds_refs(name: str) -> bool:
    return is_ref(name) or name == PACKED_REFS or is_table_list(name)


def is_fetched(name: str) -> bool:
    """Return whether the ref only mirrors another repository."""
    return name.startswith(("refs/remotes/", "refs/prefetch/"))


def is_table_list(name: str) -> bool:
    """Return whether the file lists the tables of the reftable format. It changes whenever a ref does."""
    return name.removeprefix(work_tree_of(name)) == "reftable/tables.list"


def is_index(name: str) -> bool:
    return name.removeprefix(work_tree_of(name)) == "index"


def is_operation(name: str) -> bool:
    """Return whether the file belongs to an unfinished merge, rebase or the like in the main work tree."""
    return bool(re.fullmatch(_OPERATION, name))


def loose_object(object_id: str) -> str:
    """Return the name of the file that has this object until git packs it."""
    return f"objects/{object_id[:2]}/{object_id[2:]}"


def is_pack(name: str) -> bool:
    return name.endswith(".pack") and role_of(name) is GitFileRole.OBJECT


def work_tree_of(name: str) -> str:
    """Return "worktrees/ID/" for a file of a linked work tree, and else ""."""
    found = re.match(_WORK_TREE, name)
    return found[0] if found else ""
