"""Open a data directory that has autolock with the recovery sheet, and keep work copies of its catalogs encrypted.

The procedures that take no sheet let NodeLocked through, whose message says how to unlock the node.
"""

from __future__ import annotations

import secrets
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from dfs_core.autolock.conversion_commit import STAGING_NAME, staged_files
from dfs_core.autolock.disk_key import available_key, using_key
from dfs_core.autolock.slots import KEY_BYTES, KeySlots, read_slots, slots_lost
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.marker_format import FORMAT_CONVERTING
from dfs_core.errors import DfsError, InvalidInput, StoreError
from dfs_core.paths import default_node, node_data_dir
from dfs_core.store.data_dir import marker_of


def file_trees(data_dir: Path) -> tuple[Path, ...]:
    """Return the directories with a node's files. A file in an earlier one replaces that of its name in a later one.

    There are two if a conversion was committed and then interrupted. Only `DataDir.open` finishes it, which writes.
    """
    with suppress(StoreError):  # a catalog is worth reading even without a marker
        if marker_of(data_dir).format == FORMAT_CONVERTING:
            return staged_files(data_dir), data_dir
    return (data_dir,)


def slots_of_stopped(data_dir: Path) -> KeySlots | None:
    """Return the slots as `read_slots` does. After an interrupted conversion, return those that it will leave."""
    trees = file_trees(data_dir)
    if len(trees) > 1 and not marker_of(data_dir / STAGING_NAME).has_autolock:
        return None
    return next(filter(None, map(read_slots, trees)), None)


def key_from_sheet(data_dir: Path, sheet: RecoverySheet) -> bytes | None:
    """Return the disk key of a data directory, or None if it has no autolock. Only reads, and unlocks nothing.

    Raises InvalidInput if the directory is locked and the sheet does not open it, and StoreError if its slots are lost.
    """
    slots = slots_of_stopped(data_dir)
    if slots is None:
        if _is_marked_encrypted(data_dir):
            raise slots_lost(data_dir)
        return None
    disk_key = slots.open_with_secrets(sheet.secrets.epochs) or available_key(data_dir, slots)
    if disk_key is None:
        raise InvalidInput(
            f"{data_dir} is locked, and this recovery sheet does not open it: use the newest sheet of its cluster, or"
            " unlock it with its passphrase ('dfs-core unlock')"
        )
    return disk_key


def _is_marked_encrypted(data_dir: Path) -> bool:
    with suppress(StoreError):  # a catalog is worth reading even without a marker
        return marker_of(data_dir).has_autolock
    return False


@contextmanager
def work_directory(prefix: str, data_dirs: Iterable[Path] = ()) -> Iterator[Path]:
    """Yield a temporary directory for catalogs.

    If this machine's node or one of `data_dirs` has autolock, they are encrypted with a key that is never stored.
    """
    key = secrets.token_bytes(KEY_BYTES) if _may_have_autolock(data_dirs) else None
    with tempfile.TemporaryDirectory(prefix=prefix) as name, _deleted_if_killed(name), using_key(Path(name), key):
        yield Path(name)


@contextmanager
def _deleted_if_killed(directory: str) -> Iterator[None]:
    """Delete `directory` if this process dies within the block, because a catalog is large and names all files.

    No handler runs after SIGKILL, so a shell waits for the end of its input. Its own session protects it from Ctrl-C.
    """
    script = 'read -r _ || rm -rf -- "$0"'
    with subprocess.Popen(
        ["/bin/sh", "-c", script, directory],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    ) as watcher:
        try:
            yield
        finally:
            watcher.communicate(b"\n")


def _may_have_autolock(data_dirs: Iterable[Path]) -> bool:
    try:
        return any(read_slots(each) is not None for each in (*data_dirs, default_node() or node_data_dir()))
    except DfsError:  # such as the system node's directory, which only root can read
        return True
