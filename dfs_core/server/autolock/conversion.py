"""Turn autolock on or off for a stopped node: write a converted copy of each secret file, then commit all at once.

Chunks are encrypted already, and stay as they are. A failure or a kill before the commit changes nothing.
"""

from __future__ import annotations

import re
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

from dfs_core.autolock import conversion_commit
from dfs_core.autolock.conversion_commit import COMPANIONS, erase, files_below, staged_files
from dfs_core.autolock.disk_key import forget, key_of, unlock, using_key
from dfs_core.autolock.encrypted_file import PREFIX, BlockDamaged, open_private
from dfs_core.autolock.slots import SLOTS_COPY, SLOTS_NAME, KeySlots
from dfs_core.db import page_encryption
from dfs_core.db.connection import check_intact, copy_content, damaged_files
from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import FileDamaged, InvalidInput, StoreError
from dfs_core.limits import MIB
from dfs_core.server.config_file import back_up_config, decrypt_config
from dfs_core.server.databases.db_repair import LOG_NAME, STATE_NAME
from dfs_core.server.databases.db_upgrade import upgrade_databases
from dfs_core.store.data_dir import DataDir
from dfs_core.store.durable_io import Disk

# Paths below the data directory. `recovery rejoin` keeps the files of a former member in the same layout. Other files
# may be the owner's, and stay as they are. tests/process/server/autolock/test_stolen_disk.py fails for a kind of
# file that is missing.
_FORMER = r"(former[-.]\w+/)?"
_DATABASE = re.compile(_FORMER + r"([\w.-]+\.sqlite|snapshot\.incoming)")
_OTHER_SECRET = re.compile(
    _FORMER + r"(state\.copy|kept-keys|identity/[\w-]+\.pem|secrets/.+|quarantine/(?![0-9a-f]{64}\b).+|snapshot\.part)"
    r"|former[-.]\w+/[\w.-]+\.new|certificates/(\d+|tmp\w+)/(signer\.pem|server\.pem|tmp\w+)"
)
_SEARCHED = ("identity", "secrets", "certificates", "quarantine", "former[-.]*")
_LEFTOVERS = ("tmp/*", "snapshot.part", "snapshot.whole*", "state.new", "*.sqlite.new*")  # nothing needs them
_DURABLE = (LOG_NAME, STATE_NAME)


def turn_on(directory: DataDir, disk_key: bytes, slots: KeySlots) -> None:
    """Encrypt a full node's directory with `disk_key`, which `slots` wrap, and leave it unlocked. Does blocking I/O.

    Raises StoreFull if there is no room for a copy of the databases, and StoreError if one is damaged.
    """
    if directory.marker.role != "full" or directory.slots is not None:
        raise InvalidInput("only a full node without autolock can be encrypted")
    page_encryption.require_support()
    upgrade_databases(directory.path)
    _stage(directory.path, disk_key)
    with translate_os_errors(directory.path):
        for name in (SLOTS_NAME, SLOTS_COPY):
            _new_file(staged_files(directory.path) / name).write_bytes(slots.encode())
    unlock(directory.path, disk_key)
    directory.commit_conversion(slots)
    back_up_config(directory)


def turn_off(directory: DataDir) -> None:
    """Decrypt an unlocked directory. Does blocking I/O, and raises like `turn_on`."""
    slots = directory.slots
    if slots is None:
        raise InvalidInput("this node has no autolock")
    _stage(directory.path, None)
    decrypt_config(directory)  # if the commit is not reached, the next start encrypts it again
    directory.commit_conversion(None)
    forget(directory.path, slots.key_id)


def _stage(data_dir: Path, disk_key: bytes | None) -> None:
    """Write a copy of each secret file that is encrypted with `disk_key`, or is in the clear if that is None."""
    staging, disk = staged_files(data_dir), Disk()
    with translate_os_errors(data_dir), using_key(staging, disk_key):
        if not presence.exists(data_dir / LOG_NAME):  # its repair needs the files in quarantine/ as they are
            raise StoreError(f"{data_dir / LOG_NAME} is missing: start the node, which repairs that, and try again")
        try:
            for path in _secret_files(data_dir):
                _convert(data_dir, path, _new_file(staging / path.relative_to(data_dir)))
        except BaseException:
            conversion_commit.discard(data_dir, disk)
            raise
        for pattern in _LEFTOVERS:
            for path in presence.matching(data_dir, pattern):
                erase(path, disk)


def _secret_files(data_dir: Path) -> Iterator[Path]:
    inner = (path for name in _SEARCHED for top in presence.matching(data_dir, name) for path in files_below(top))
    for path in (*sorted(presence.matching(data_dir, "*")), *inner):
        name = path.relative_to(data_dir).as_posix()
        if not (_DATABASE.fullmatch(name) or _OTHER_SECRET.fullmatch(name) or _has_lost_database(data_dir, name)):
            continue
        found = path.lstat()
        if stat.S_ISLNK(found.st_mode) or found.st_dev != data_dir.stat().st_dev:
            if "quarantine" in name:  # what disk damage has left
                continue
            raise StoreError(f"{path} is a link or on another file system: move it into {data_dir}, and try again")
        if stat.S_ISREG(found.st_mode):
            yield path


def _has_lost_database(data_dir: Path, name: str) -> bool:
    """Return whether `name` is a write-ahead log or journal that a crash has left without its database."""
    database, _, kind = name.rpartition("-")
    return f"-{kind}" in COMPANIONS and bool(_DATABASE.fullmatch(database)) and not presence.exists(data_dir / database)


def _new_file(path: Path) -> Path:
    for parent in reversed(path.parents):
        if not presence.exists(parent):
            parent.mkdir(mode=0o700)
    path.touch(mode=0o600)
    return path


def _convert(data_dir: Path, path: Path, copy: Path) -> None:
    if not _DATABASE.fullmatch(path.relative_to(data_dir).as_posix()) or _is_encrypted_file(path):
        _convert_bytes(data_dir, path, copy)
        return
    try:
        check_intact(path, durable=path.name in _DURABLE)
        copy_content(path, copy)
    except FileDamaged as error:
        damaged_files.pop(error.path, None)  # the node finds the damage again if it uses the file
        if path.parent == data_dir and path.name.count(".") == 1:
            raise StoreError(f"{error}. Start the node, which repairs that, and try again") from error
        _convert_bytes(data_dir, path, copy)  # a former catalog: it is kept as it is, like one in quarantine
        for suffix in COMPANIONS:
            if presence.exists(companion := Path(f"{path}{suffix}")):
                _convert_bytes(data_dir, companion, _new_file(Path(f"{copy}{suffix}")))


def _is_encrypted_file(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(PREFIX)) == PREFIX


def _convert_bytes(data_dir: Path, path: Path, copy: Path) -> None:
    """Convert a file without interpreting it. An encrypted one that is damaged stays as it is."""
    is_encrypted = key_of(data_dir) is not None and _is_encrypted_file(path)
    try:
        with (
            open_private(path, "rb") if is_encrypted else path.open("rb") as source,
            open_private(copy, "wb") as target,
        ):
            shutil.copyfileobj(source, target, MIB)
    except BlockDamaged:
        copy.unlink()
