"""Adding a folder to the list: what cannot be right is refused, and what is hardly meant is asked about."""

from __future__ import annotations

import asyncio
import os
import secrets
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.excludes import Excluded, Rules
from dfs_core.client.filenames import key_part
from dfs_core.client.folders.name_mapping import find_folder
from dfs_core.client.folders.state_db import SyncBase
from dfs_core.client.sync_service.config import SyncedFolder, changing, check_new, listed, now_ms
from dfs_core.client.tree import has_files
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.model.ids import check_key

_MEET = {
    "both": "each gets those of the other, and both versions of what differs",
    "up": "the store gets those of the folder, also where they differ, and keeps its others",
    "down": "the folder gets those of the store, and keeps its own, also where they differ",
}


class Examined(NamedTuple):
    """A folder that can be added. `doubt`: why it is hardly meant, or empty. `note`: what will happen at first."""

    folder: SyncedFolder
    doubt: str = ""
    note: str = ""


def key_of(path: Path) -> str:
    """The key folder that a folder gets if none is named."""
    return key_part(Path(os.path.realpath(path)).name)


async def examine(client: Client, wanted: SyncedFolder, at: Path | None = None) -> Examined:
    """Look at both sides. `wanted`: its id is chosen here. InvalidInput, FileUnusable: it cannot be added."""
    path, key = Path(wanted.path), check_key(wanted.key.rstrip("/"))
    is_there = await asyncio.to_thread(_check_folder, wanted)
    await asyncio.to_thread(lambda: check_new(listed(at), wanted.path, key))
    key, is_stored = await find_folder(client, key)
    cluster = (await lasting(client.status)).cluster
    found = msgspec.structs.replace(
        wanted, id=secrets.token_hex(4), key=key, cluster=cluster, added_ms=now_ms(), path=str(path)
    )
    doubt = note = ""
    has_own = await asyncio.to_thread(has_files, path)
    if not is_stored:
        if other := await _other_case(client, key):
            doubt = f"the store has {other}/, and no {key}/"
        elif not is_there:
            doubt = f"there is neither a folder {path} nor {key}/ in the store; is a name mistyped?"
        elif wanted.direction == "down":
            doubt = f"there is no {key}/ in the store yet; is the name mistyped?"
    elif has_own:
        note = f"{path} and {key}/ both have files: {_MEET[wanted.direction]}"
    if not doubt and await asyncio.to_thread(_has_home, path):
        doubt = (
            f"{path} also has the settings and caches of your programs, which change all the time. It is better to add"
            " folders in it, such as Documents"
        )
    return Examined(found, doubt, note)


def _check_folder(wanted: SyncedFolder) -> bool:
    """Whether the folder exists. Blocks."""
    path = Path(wanted.path)
    Rules.of(wanted.path, Excluded(wanted.excludes, wanted.exclude_caches, wanted.includes))
    if not os.path.lexists(path):
        if wanted.direction == "up":
            raise FileUnusable(wanted.path, "does not exist")
        return False
    if not path.is_dir():
        raise FileUnusable(wanted.path, "is not a folder; choose the one in which it is")
    needed = os.R_OK | os.X_OK | (0 if wanted.direction == "up" else os.W_OK)
    if not os.access(path, needed):
        raise FileUnusable(wanted.path, "your user may not read it" if wanted.direction == "up" else "is read-only")
    return True


def _has_home(path: Path) -> bool:
    """Whether the user's home folder is this one, or in it. Blocks."""
    home = os.path.expanduser("~")  # noqa: PTH111 - pathlib raises where there is none
    return home != "~" and Path(os.path.realpath(home)).is_relative_to(os.path.realpath(path))


async def _other_case(client: Client, key: str) -> str:
    """A key folder whose name differs from `key` only in upper and lower case."""
    above, slash, _ = key.rpartition("/")
    page = await client.list_level(f"{above}{slash}")
    folders = (name.rstrip("/") for name in page.folders)
    return next((name for name in folders if name.casefold() == key.casefold()), "")


def add(folder: SyncedFolder, at: Path | None = None) -> None:
    """List an examined folder, and make it if it does not exist. Blocks. InvalidInput: another one is in the way."""
    with changing(at) as folders:
        check_new(folders, folder.path, folder.key)
        try:
            Path(folder.path).mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise FileUnusable(folder.path, f"cannot be made: {error.strerror}") from error
        known = SyncBase(folder.cluster, Path(folder.path), folder.key)  # by `sync`, or when it was listed before
        known.begin_anew()
        known.close()
        folders.append(folder)


def wanted_folder(path: Path, key: str, **options: object) -> SyncedFolder:
    """What `examine` takes. InvalidInput: the folder has no name to use as its key."""
    whole = os.path.abspath(path)  # noqa: PTH100 - without following links
    if not (key or key_of(Path(whole))):
        raise InvalidInput(f"{whole} has no name of its own: name the key, too")
    return msgspec.convert({"id": "", "path": whole, "key": key or key_of(Path(whole)), **options}, SyncedFolder)
