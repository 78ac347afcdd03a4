"""Write node.toml and its backup. With autolock, the webhook's URL is encrypted, since it often contains a token.

No other setting is secret: credentials for object storage come from the environment, and alerts are in state.sqlite.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from dfs_core.autolock.encrypted_setting import decrypted, encrypted
from dfs_core.disk import presence
from dfs_core.errors import ConfigError, StoreError
from dfs_core.server.config import (
    CONFIG_BACKUP,
    CONFIG_NAME,
    LEGACY_BACKUP_NAME,
    backup_if_config_lost,
    edited_config,
    read_config_and_backup,
    with_setting,
)
from dfs_core.store.data_dir import DataDir
from dfs_core.util.typed_text import TypingMistake, decode, encode
from dfs_core.util.typed_toml import parse_toml

_log = logging.getLogger(__name__)
_SECRET_SETTING = "s3_events"


def save_config(directory: DataDir, text: str) -> bytes:
    """Durably replace node.toml, and return its content. Raises StoreError on failure."""
    content = _protected(directory, encode(text))
    with directory.erasing_replaced(CONFIG_NAME):
        directory.replace_document(CONFIG_NAME, content)
    return content


def save_setting(directory: DataDir, name: str, value: str) -> None:
    """Durably change one setting in node.toml. Raises a DfsError, and leaves the file unchanged, on failure."""
    content = save_config(directory, edited_config(directory.path, name, value))
    try:
        directory.write_backup_copy(CONFIG_NAME, content)  # an older backup could bring a stopped service back
    except StoreError as error:  # the setting is saved, and the next start updates the backup
        _log.warning("could not update the backup of node.toml: %s", error)


def back_up_config(directory: DataDir) -> None:
    """Restore node.toml from its backup if it was lost, encrypt a secret that was typed into it, and update the backup.

    A failure, as on a full disk, is only logged: the next start tries again.
    """
    path = directory.path / CONFIG_NAME
    lost, (content, copied) = backup_if_config_lost(directory.path), read_config_and_backup(directory.path)
    if lost is not None:
        _log.warning("%s was missing or damaged; restoring the settings of the last start", path)
    settings = _protected(directory, lost or content)
    try:
        if settings and _differs(path, content, settings):
            with directory.erasing_replaced(CONFIG_NAME):
                directory.replace_document(CONFIG_NAME, settings)
        if settings and _differs(directory.path / CONFIG_BACKUP, copied, settings):
            with directory.erasing_replaced(CONFIG_BACKUP):
                directory.write_backup_copy(CONFIG_NAME, settings)
        with directory.erasing_replaced(LEGACY_BACKUP_NAME):
            (directory.path / LEGACY_BACKUP_NAME).unlink(missing_ok=True)
    except (OSError, StoreError) as error:
        _log.warning("could not update node.toml or its backup: %s", error)


def decrypt_config(directory: DataDir) -> None:
    """Write node.toml and its backup without encryption, before the key is given up. Raises StoreError on failure."""
    content = backup_if_config_lost(directory.path) or read_config_and_backup(directory.path)[0]
    clear = _converted(directory.path / CONFIG_NAME, content, decrypted)
    if clear != content:
        directory.replace_document(CONFIG_NAME, clear)
        directory.write_backup_copy(CONFIG_NAME, clear)


def _differs(path: Path, content: bytes, wanted: bytes) -> bool:
    return content != wanted or not presence.exists(path) or path.stat().st_size != len(wanted)


def _protected(directory: DataDir, content: bytes) -> bytes:
    return content if directory.slots is None else _converted(directory.path / CONFIG_NAME, content, encrypted)


def _converted(path: Path, content: bytes, convert: Callable[[Path, str], str | None]) -> bytes:
    with suppress(TypingMistake, ConfigError):  # loading the settings reports it
        text = decode(content)
        value = parse_toml(text).get(_SECRET_SETTING)
        if isinstance(value, str) and (converted := convert(path, value)) and converted != value:
            return encode(with_setting(path, text, _SECRET_SETTING, converted))
    return content
