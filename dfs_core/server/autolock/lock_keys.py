"""The file `lock-keys`: the keys that a node keeps for others under the cluster lock, and its TLS key for that.

The file is never encrypted, so that a locked node can hand the keys out. A key is only random bytes without the disk
that has its slot, and no member trusts the TLS key. A damaged file counts as empty, because each node gives its keeper
a new key when they connect.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Annotated

import msgspec

from dfs_core.crypto.identity import SEED_BYTES
from dfs_core.disk.io_error_classification import read_or_empty
from dfs_core.store.data_dir import DataDir

_log = logging.getLogger(__name__)

LOCK_KEYS_NAME = "lock-keys"


class LockKey(msgspec.Struct, frozen=True):
    """The key for one node. With `is_for_test`, that node's machine is only pretended, so it asks over loopback."""

    ticket_digest: bytes
    key: bytes
    is_for_test: bool = False


class LockKeys(msgspec.Struct, frozen=True):
    """The private TLS key, and all kept keys by node."""

    seed: Annotated[bytes, msgspec.Meta(min_length=SEED_BYTES, max_length=SEED_BYTES)]
    keys: dict[bytes, LockKey] = {}

    def owner(self, digest: bytes) -> bytes | None:
        """Return the node whose ticket has this `digest`, or None if no key is kept for it."""
        return next((node for node, key in self.keys.items() if key.ticket_digest == digest), None)


def load_lock_keys(data_dir: Path) -> LockKeys | None:
    """Read the file, or return None if it is missing or damaged. Does blocking I/O."""
    path = data_dir / LOCK_KEYS_NAME
    try:
        return msgspec.msgpack.decode(read_or_empty(path), type=LockKeys)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, msgspec.DecodeError, UnicodeDecodeError):
        _log.warning("%s is damaged, so this node can unlock others only after they have connected again", path)
        return None


def save_lock_keys(directory: DataDir, keys: LockKeys) -> None:
    """Durably replace the file. Does blocking I/O, and raises StoreError."""
    with directory.erasing_replaced(LOCK_KEYS_NAME):
        directory.replace_document(LOCK_KEYS_NAME, msgspec.msgpack.encode(keys))
