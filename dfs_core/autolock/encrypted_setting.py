"""A secret value in node.toml. The file itself stays text, because people edit it and a locked node reads it.

The value is "encrypted:", followed by the base64 of an encrypted file (`encrypted_file.py`).
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from contextlib import suppress
from pathlib import Path

from dfs_core.autolock.disk_key import key_for
from dfs_core.autolock.encrypted_file import from_stored, to_stored
from dfs_core.errors import StoreError

PREFIX = "encrypted:"


def encrypted(file: Path, value: str) -> str:
    """Return what to write to `file` for `value`, which is the value itself without autolock."""
    if not value or value.startswith(PREFIX) or key_for(file) is None:
        return value
    return PREFIX + b64encode(to_stored(file, value.encode())).decode()


def decrypted(file: Path, value: str) -> str | None:
    """Return the plaintext of a value in `file`, or None if it was changed or is from another node."""
    if not value.startswith(PREFIX):
        return value
    with suppress(ValueError, StoreError):
        return from_stored(file, b64decode(value.removeprefix(PREFIX), validate=True)).decode() or None
    return None
