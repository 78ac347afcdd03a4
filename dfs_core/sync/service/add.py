"""Add a folder to the list of synced folders. Invalid choices are rejected, and likely mistakes produce a warning."""

from __future__ import annotations

import asyncio
import os
import pwd
import secrets
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.connections.connection import reconnecting
from dfs_core.client.connections.read_scope import confirmed_if, own_folders_only
from dfs_core.client.exclusions.excludes import Excluded, Rules
from dfs_core.client.filename_key_mapping import key_part
from dfs_core.client.tree import has_files
from dfs_core.disk import presence
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.machine.system_node import may_use, refusal, system_node_in
from dfs_core.model.ids import check_key, normal_forms
from dfs_core.problems.advice import Explanation
from dfs_core.sync.name_mapping import find_folder
from dfs_core.sync.observe.mount_guard import check_outside_mounts
from dfs_core.sync.service.config import NodeTarget, SyncedFolder, check_new, edit_folders, load_folders, now_ms
from dfs_core.sync.service.move import move, moved_to
from dfs_core.sync.service.reporter import host_name
from dfs_core.sync.service.state import read_state
from dfs_core.sync.service.status_text import new_name
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.util.format import format_size, shell_line
from dfs_core.util.sudo import sudo_user

_OPTIONS = ("direction", "delete", "excludes", "includes", "exclude_caches", "links", "outside_links")
_FIRST_SYNC_NOTES = {
    "both": (
        "each side gets the other's files; where a file differs, both versions are kept, unless dfs knows that only"
        " one side changed it"
    ),
    "up": "local files are uploaded and replace stored ones that differ; other stored files stay",
    "down": "stored files are downloaded; local files are kept, as conflict copies where they differ",
}


class Merge(NamedTuple):
    """The question about a merge: its `reason`, its `effect`, and a key to suggest instead."""

    reason: str
    effect: str
    other_key: str


class CheckedFolder(NamedTuple):
    """A folder that passed the checks for being added to the list of synced folders.

    `warning` explains why adding it is probably a mistake, and `note` describes what the first sync will do. Both may
    be empty. `moved` is the synced folder whose files are now in this directory, if the warning is about that. The
    user must confirm a warning before the folder is added. If a `merge` is not confirmed, the sync service asks.
    """

    folder: SyncedFolder
    warning: str = ""
    note: str = ""
    moved: SyncedFolder | None = None
    merge: Merge | None = None

    def with_merge_confirmed(self) -> CheckedFolder:
        return self._replace(folder=msgspec.structs.replace(self.folder, may_merge=True))


def describe_move(moved: SyncedFolder, path: str) -> str:
    """Return why the directory `path` seems to be the new place of the folder `moved`."""
    return f"{path} has the files of {moved.path}, which is missing"


def describe_first_sync(folder: SyncedFolder) -> str:
    """Return what the first sync of `folder` does if both sides have files."""
    return f"{folder.path} and {folder.key}/ both have files: {_FIRST_SYNC_NOTES[folder.direction]}"


def default_key(path: Path) -> str:
    """Return the default key prefix for a synced directory: its name, after resolving symlinks."""
    return key_part(Path(os.path.realpath(path)).name)


@reconnecting
async def examine(client: Client, requested: SyncedFolder, config_dir: Path | None = None) -> CheckedFolder:
    """Check the local directory and the key prefix of a folder that the user wants to sync, and assign it an id.

    A folder that is already synced keeps its id if it was moved, or if `requested` has excludes, a limit or an address.
    Raises InvalidInput if the key is invalid or the folder overlaps one that is already synced. Raises FileUnusable if
    the directory cannot be used.
    """
    path, key = Path(requested.path), check_key(requested.key.rstrip("/"))
    exists_locally = await asyncio.to_thread(_check_folder, requested)
    folders = await asyncio.to_thread(load_folders, config_dir)
    moved = await asyncio.to_thread(moved_to, folders, path)
    if moved is not None and moved.key in normal_forms(key):
        return _continuation_of(moved, requested)
    cluster = (await client.status()).cluster
    if known := await asyncio.to_thread(_changed_by, folders, requested, key, cluster):
        return _changed(known, requested, cluster)
    await asyncio.to_thread(_check_not_renamed, folders, requested.path, config_dir)
    await asyncio.to_thread(check_new, folders, requested.path, key)
    has_local_files = await asyncio.to_thread(has_files, path)
    with confirmed_if(has_local_files and requested.direction != "down"):  # a new node may not know the folder yet
        key, is_stored = await find_folder(client, key)
    found = msgspec.structs.replace(
        requested, id=secrets.token_hex(4), key=key, cluster=cluster, added_ms=now_ms(), path=str(path)
    )
    warning = note = ""
    if moved is not None:
        command = shell_line(("dfs-core", "folder", "move", moved.key, str(path)))
        warning = f"{describe_move(moved, str(path))}. To keep it in sync with {moved.key}/"
        warning += f" instead of starting {key}/, run: {command}"
    elif not is_stored:
        if other := await _other_case(client, key):
            warning = f"the cluster has no {key}/, but it has {other}/, which differs only in case"
        elif not exists_locally:
            warning = f"neither the directory {path} nor {key}/ in the cluster exists; is a name mistyped?"
        elif requested.direction == "down":
            warning = f"there is no {key}/ in the cluster yet; is the name mistyped?"
    elif has_local_files:
        note = describe_first_sync(found)
    if not warning and await asyncio.to_thread(_contains_home, path):
        warning = (
            f"{path} contains the settings and caches of your programs, which change all the time. It is better to add"
            " folders inside it, such as Documents"
        )
    checked = await with_first_comparison(client, found, is_stored=is_stored)
    return checked._replace(warning=warning, note=note, moved=moved)


async def with_first_comparison(client: Client, folder: SyncedFolder, *, is_stored: bool) -> CheckedFolder:
    """Return the new `folder` with the question of its first sync about a merge, if it has one.

    The result holds for the sync service too, so files that the user then puts into an empty directory cause no
    question. But a folder that the cluster lacks may get somebody else's files before its first sync.
    """
    checked = CheckedFolder(folder)
    if folder.may_merge or folder.direction == "down" or not await asyncio.to_thread(has_files, Path(folder.path)):
        return checked.with_merge_confirmed()
    if not is_stored:
        return checked
    from dfs_core.sync.service.first_comparison import compare_first  # `folder list` does not need the sync's modules

    effect, is_conclusive = await compare_first(client, folder)
    if not effect:
        return checked.with_merge_confirmed() if is_conclusive else checked
    reason = f"{folder.path} and {folder.key}/ in the cluster both have files"
    return checked._replace(merge=Merge(reason, effect, f"{folder.key}-{key_part(host_name())}"))


def _check_not_renamed(folders: list[SyncedFolder], path: str, config_dir: Path | None) -> None:
    """Raise InvalidInput if `path` waits after a rename. Adding it anew would lose its sync base. Does blocking I/O."""
    for one in folders:
        target = new_name(read_state(one, config_dir).questions)
        if target and os.path.realpath(one.path) == os.path.realpath(path):
            problem = f"{one.path} is already synced with {one.key}/, which was renamed to {target}/"
            command = shell_line(("dfs-core", "folder", "resume", one.key, "--accept"))
            raise InvalidInput(Explanation(problem, f"To follow it, run: {command}", ". "))


def _with_changes(known: SyncedFolder, requested: SyncedFolder, reach: NodeTarget | None = None) -> SyncedFolder:
    """Return `known` with the excludes of `requested` after its own, its limit, and `reach` or its remote node."""
    added = tuple(pattern for pattern in requested.excludes if pattern not in known.excludes)
    return msgspec.structs.replace(
        known,
        excludes=known.excludes + added,
        exclude_caches=known.exclude_caches or requested.exclude_caches,
        reach=reach or (requested.reach if requested.reach.connect else known.reach),
        limit_rate=known.limit_rate if requested.limit_rate is None else requested.limit_rate,
    )


def _changed_by(folders: list[SyncedFolder], requested: SyncedFolder, key: str, cluster: str) -> SyncedFolder | None:
    """Return the synced folder that `requested` would change, or that has another cluster. Does blocking I/O."""
    path = os.path.realpath(requested.path)
    same = (one for one in folders if os.path.realpath(one.path) == path and one.key in normal_forms(key))
    return next((one for one in same if _with_changes(one, requested) != one or one.cluster not in ("", cluster)), None)


def _changed(known: SyncedFolder, requested: SyncedFolder, cluster: str) -> CheckedFolder:
    """Return the folder `known` with the excludes, the limit and the node of `requested`, which belongs to `cluster`.

    Raises InvalidInput if anything else would change.
    """
    remove, changed = shell_line(("dfs-core", "folder", "remove", known.path)), _with_changes(known, requested)
    if known.cluster and known.cluster != cluster:
        problem = f"{known.path} is already synced with another cluster"
        raise InvalidInput(Explanation(problem, f"to change that, first run: {remove}", "; ", kind="remove_folder"))
    if _has_other_options(msgspec.structs.replace(requested, excludes=()), changed):
        raise InvalidInput(
            f"{known.path} is already synced with other options. To change only the address, the limit or excludes,"
            f" leave out the other options. To change them too, first run: {remove}"
        )
    notes = [f"the sync now connects to {changed.reach.connect}"] if changed.reach != known.reach else []
    if changed.limit_rate != known.limit_rate:
        speed = f"at most {format_size(changed.limit_rate)}/s" if changed.limit_rate else "at full speed"
        notes.append(f"the sync now transfers {speed}")
    if (changed.excludes, changed.exclude_caches) != (known.excludes, known.exclude_caches):
        options = shell_line(Excluded(changed.excludes, changed.exclude_caches).arguments())
        notes.append(f"the sync now uses {options}. Excluded files stay where they are, also in the cluster")
    elif changed.limit_rate == known.limit_rate:
        notes.append("continues with the same options")
    return CheckedFolder(changed, note=", and ".join(notes))


def _has_other_options(requested: SyncedFolder, known: SyncedFolder) -> bool:
    """Return whether the user has given an option that the folder `known` does not have."""
    default = new_synced_folder(Path(requested.path), requested.key)
    return any(getattr(requested, name) not in (getattr(known, name), getattr(default, name)) for name in _OPTIONS)


def _continuation_of(moved: SyncedFolder, requested: SyncedFolder) -> CheckedFolder:
    """Return the folder `moved` with its new path. Raises InvalidInput if `requested` has other options."""
    if _has_other_options(requested, moved) or requested.limit_rate not in (None, moved.limit_rate):
        command = shell_line(("dfs-core", "folder", "move", moved.key, requested.path))
        problem = f"{moved.path} was moved here, but is synced with other options"
        raise InvalidInput(Explanation(problem, f"To keep them, run: {command}", ". ", kind="move_folder"))
    note = f"{moved.path} was moved to {requested.path}; the sync continues there with the same options"
    return CheckedFolder(msgspec.structs.replace(moved, path=requested.path), note=note)


def _check_not_through_sudo(requested: SyncedFolder) -> None:
    """Raise InvalidInput if root, through sudo, would sync a directory of another user, or create one inside it."""
    user, path = sudo_user(), Path(requested.path)
    if user is None:
        return
    uid = next(each for each in (path, *path.parents) if presence.exists(each)).stat().st_uid
    if uid == 0:
        return
    owner = str(uid)
    with suppress(KeyError):
        owner = pwd.getpwuid(uid).pw_name
    key = () if requested.key == default_key(path) else (requested.key,)
    command = shell_line(("dfs-core", "folder", "add", requested.path, *key))
    default = new_synced_folder(path, requested.key)
    has_options = any(getattr(requested, name) != getattr(default, name) for name in (*_OPTIONS, "limit_rate"))
    options = ", adding the same options" if has_options else ""
    how = "Run this without sudo" if uid == user.pw_uid else f"Log in as {owner}, and run this"
    record = system_node_in(Path(requested.reach.data_dir)) if requested.reach.data_dir else None
    admit = f" ({refusal(record, owner)})" if record and not may_use(record, uid) else ""
    raise InvalidInput(
        f"{path} belongs to {owner}, but with sudo, the files that arrive would belong to root. {how}{options}:"
        f" {command}{admit}"
    )


def _check_folder(requested: SyncedFolder) -> bool:
    """Validate the local directory and the exclude patterns, and return whether the directory exists.

    Raises FileUnusable if it is not a directory, lacks the needed permissions, or is missing although the sync only
    uploads. Does blocking I/O.
    """
    path = Path(requested.path)
    check_outside_mounts(path)
    _check_not_through_sudo(requested)
    Rules.of(requested.path, Excluded(requested.excludes, requested.exclude_caches, requested.includes))
    if not os.path.lexists(path):
        if requested.direction == "up":
            raise FileUnusable(requested.path, "does not exist")
        return False
    if not presence.is_dir(path):
        raise FileUnusable(requested.path, "is not a directory; add the directory that contains it")
    needed = os.R_OK | os.X_OK | (0 if requested.direction == "up" else os.W_OK)
    if not os.access(path, needed):
        raise FileUnusable(
            requested.path, "you do not have permission to read it" if requested.direction == "up" else "is read-only"
        )
    return True


def _contains_home(path: Path) -> bool:
    """Return whether `path` is the user's home directory or contains it. Does blocking I/O."""
    home = os.path.expanduser("~")  # noqa: PTH111 - pathlib raises where there is none
    return home != "~" and Path(os.path.realpath(home)).is_relative_to(os.path.realpath(path))


async def _other_case(client: Client, key: str) -> str:
    """Return a key prefix in the cluster that differs from `key` only in case, or "" if there is none."""
    above, slash, _ = key.rpartition("/")
    with own_folders_only():
        page = await client.list_level(f"{above}{slash}")
    folders = (name.rstrip("/") for name in page.folders)
    # A limited operator sees its own folders even before they exist.
    return next((name for name in folders if name != key and name.casefold() == key.casefold()), "")


def add(folder: SyncedFolder, config_dir: Path | None = None) -> None:
    """Add a folder that `examine` has checked to the list, and create its directory if necessary.

    Raises InvalidInput if it overlaps a folder that is already synced, and FileUnusable if the directory cannot be
    created. Does blocking I/O.
    """
    with edit_folders(config_dir) as folders:
        for index, one in enumerate(folders):
            if one.id == folder.id and one.path != folder.path:  # `examine` has found that it was moved
                move(folders, index, Path(folder.path))
                return
            if one.id == folder.id and one != (changed := _with_changes(one, folder, folder.reach)):
                folders[index] = changed
                return
        check_new(folders, folder.path, folder.key)
        try:
            Path(folder.path).mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise FileUnusable(folder.path, f"cannot be created: {error.strerror}") from error
        sync_base = SyncBase(folder.cluster, Path(folder.path), folder.key)  # may exist from an earlier sync
        sync_base.clear_shared()
        sync_base.close()
        folders.append(folder)


def new_synced_folder(path: Path, key: str, **options: object) -> SyncedFolder:
    """Build the `SyncedFolder` to pass to `examine`. Does blocking I/O.

    An empty `key` defaults to that with which the directory is synced already, or else to the name of the directory.
    Raises InvalidInput if `key` is empty and the directory has no name.
    """
    absolute = os.path.abspath(path)  # noqa: PTH100 - without following symlinks
    if not key:
        same = (one.key for one in load_folders() if os.path.realpath(one.path) == os.path.realpath(absolute))
        key = next(same, default_key(Path(absolute)))
    if not key:
        raise InvalidInput(f"{absolute} has no name that could serve as the key: give the KEY argument as well")
    return msgspec.convert(
        {"id": "", "path": absolute, "key": key, "links": "keep", "may_merge": False, **options},
        SyncedFolder,
    )
