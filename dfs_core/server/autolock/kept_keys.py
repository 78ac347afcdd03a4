"""The file `kept-keys`: the keys that a node keeps for the disks of other nodes.

On a node with autolock the file is encrypted, so stolen full nodes cannot unlock each other. Elsewhere it is in the
clear: a key is only random bytes without the disk that has its slot. A damaged file counts as empty, because each node
gives its keeper a new key when they connect.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

import msgspec

from dfs_core.autolock.encrypted_file import from_stored, to_stored
from dfs_core.disk.io_error_classification import read_or_empty, translate_os_errors
from dfs_core.encoding.autolock_messages import UnlockRules
from dfs_core.errors import StoreError
from dfs_core.model.setting_values import UNLOCK_FROM, UNLOCK_WITHIN
from dfs_core.model.settings import SETTINGS
from dfs_core.store.data_dir import DataDir

_log = logging.getLogger(__name__)

KEPT_KEYS_NAME = "kept-keys"


def rules_in(settings: Mapping[str, int]) -> UnlockRules:
    """Return the rules that the cluster's `settings` call for. A missing setting has its default."""
    within_ms, source = (settings.get(name, SETTINGS[name].default) for name in (UNLOCK_WITHIN, UNLOCK_FROM))
    return UnlockRules(within_ms, from_anywhere=bool(source))


class KeptKey(msgspec.Struct):
    """The key for one node. `network` is the one from which the node has last rehearsed."""

    ticket_digest: bytes
    key: bytes
    network: str
    away_s: float = 0.0  # counted only while the keeper runs


class KeptKeys(msgspec.Struct):
    """All keys by node, and the rules that a full node has last sent."""

    keys: dict[bytes, KeptKey] = {}
    rules: UnlockRules = rules_in({})


def load_kept_keys(directory: DataDir) -> KeptKeys:
    """Read the file. Does blocking I/O."""
    path = directory.path / KEPT_KEYS_NAME
    try:
        with translate_os_errors(path):
            try:
                return msgspec.msgpack.decode(from_stored(path, read_or_empty(path)), type=KeptKeys)
            except FileNotFoundError:
                return KeptKeys()
    except (StoreError, msgspec.DecodeError, UnicodeDecodeError):
        _log.warning("%s is damaged, so this node can unlock others only after they have connected again", path)
        return KeptKeys()


def save_kept_keys(directory: DataDir, encoded: bytes) -> None:
    """Durably replace the file by the msgpack of `KeptKeys`. Does blocking I/O, and raises StoreError."""
    directory.replace_document(KEPT_KEYS_NAME, to_stored(directory.path / KEPT_KEYS_NAME, encoded))
