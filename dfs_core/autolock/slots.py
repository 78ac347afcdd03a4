"""The file `autolock`: a node's random disk key, wrapped (RFC 3394) once for each way to unlock the node.

    autolock, identity/autolock    "dfsL1" | check 16 | msgpack `KeySlots`

Any one slot gives the disk key. Nothing in the file is secret without a recovery sheet, a passphrase or a keeper's key.
"""

from __future__ import annotations

import secrets
import unicodedata
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Self

import msgspec
from blake3 import blake3
from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap, aes_key_wrap

from dfs_core.disk.io_error_classification import read_or_empty, translate_os_errors
from dfs_core.errors import StoreError

SLOTS_NAME = "autolock"
SLOTS_COPY = f"identity/{SLOTS_NAME}"
KEY_BYTES = 32
_PREFIX = b"dfsL1"
_CHECK_BYTES = _SALT_BYTES = 16


def derive(material: bytes, purpose: str) -> bytes:
    """Derive the key for one purpose."""
    return blake3(material, derive_key_context=f"dfs v1 autolock, {purpose}").digest(KEY_BYTES)


def id_of(disk_key: bytes) -> bytes:
    """Return the public name of a disk key, by which a wrong key is told from a damaged file."""
    return derive(disk_key, "key id")


def _unwrap(wrapped: bytes, key: bytes) -> bytes | None:
    try:
        return aes_key_unwrap(key, wrapped)
    except (InvalidUnwrap, ValueError):
        return None


class SheetSlot(msgspec.Struct, frozen=True, tag="sheet"):
    """Opened by the cluster secret of `epoch`, which is on the recovery sheet of that epoch and on all later ones."""

    epoch: int
    salt: bytes
    wrapped: bytes

    @classmethod
    def new(cls, disk_key: bytes, epoch: int, secret: bytes) -> Self:
        salt = secrets.token_bytes(_SALT_BYTES)
        return cls(epoch, salt, aes_key_wrap(derive(secret + salt, "sheet"), disk_key))

    def open(self, epochs: Mapping[int, bytes]) -> bytes | None:
        """Return the disk key, or None if these secrets do not open the slot."""
        secret = epochs.get(self.epoch)
        return None if secret is None else _unwrap(self.wrapped, derive(secret + self.salt, "sheet"))


class PassphraseSlot(msgspec.Struct, frozen=True, tag="passphrase"):
    """Opened by a passphrase, which a person types or a key file holds. Both methods take a fraction of a second."""

    salt: bytes
    wrapped: bytes
    is_key_file: bool = False  # a node has at most one slot of each kind

    @classmethod
    def new(cls, disk_key: bytes, passphrase: str, *, is_key_file: bool = False) -> Self:
        salt = secrets.token_bytes(_SALT_BYTES)
        return cls(salt, aes_key_wrap(_stretch(passphrase, salt), disk_key), is_key_file)

    def open(self, passphrase: str) -> bytes | None:
        """Return the disk key, or None if the passphrase is wrong."""
        return _unwrap(self.wrapped, _stretch(passphrase, self.salt))


def _stretch(passphrase: str, salt: bytes) -> bytes:
    """Run Argon2id with the second parameter set of RFC 9106, section 4."""
    from cryptography.hazmat.primitives.kdf.argon2 import Argon2id  # most processes never need it

    text = unicodedata.normalize("NFKC", passphrase).strip()  # keyboards and editors differ in these
    function = Argon2id(salt=salt, length=KEY_BYTES, iterations=3, lanes=4, memory_cost=64 * 1024)
    return function.derive(text.encode(errors="surrogatepass"))


class KeeperSlot(msgspec.Struct, frozen=True, tag="keeper"):
    """Opened by a random key that the member `keeper` holds, and hands out in return for `ticket`."""

    keeper: bytes
    addresses: tuple[str, ...]
    ticket: bytes
    wrapped: bytes
    name: str = ""  # of the keeper, for the messages of a locked node
    is_rehearsed: bool = False  # the keeper has handed out this key once
    pin: bytes = b""  # under the cluster lock, the id of the TLS key with which the keeper hands out keys

    @classmethod
    def new(cls, disk_key: bytes, keeper: bytes, addresses: Iterable[str], ticket: bytes, kept_key: bytes) -> Self:
        return cls(keeper, tuple(addresses), ticket, aes_key_wrap(kept_key, disk_key))

    def open(self, kept_key: bytes) -> bytes | None:
        """Return the disk key, or None if this is not the key of the slot."""
        return _unwrap(self.wrapped, kept_key)


class KeySlots(msgspec.Struct, frozen=True):
    """All slots of one disk key."""

    key_id: bytes
    sheets: tuple[SheetSlot, ...] = ()
    passphrases: tuple[PassphraseSlot, ...] = ()
    keepers: tuple[KeeperSlot, ...] = ()
    is_cluster_lock: bool = False  # its keepers also answer while they are locked themselves

    def open_with_secrets(self, epochs: Mapping[int, bytes]) -> bytes | None:
        """Return the disk key for the cluster secrets of a recovery sheet, or None if they open no slot."""
        return next(filter(None, (slot.open(epochs) for slot in self.sheets)), None)

    def open_with_passphrase(self, passphrase: str) -> bytes | None:
        """Return the disk key, or None if the passphrase opens no slot."""
        return next(filter(None, (slot.open(passphrase) for slot in self.passphrases)), None)

    def encode(self) -> bytes:
        body = msgspec.msgpack.encode(self)
        return _PREFIX + blake3(body).digest(_CHECK_BYTES) + body


def _decode(data: bytes) -> KeySlots | None:
    body = data[len(_PREFIX) + _CHECK_BYTES :]
    if data != _PREFIX + blake3(body).digest(_CHECK_BYTES) + body:
        return None
    return msgspec.msgpack.decode(body, type=KeySlots)


def read_slots(data_dir: Path) -> KeySlots | None:
    """Return the slots of a data directory, or None if it has none. Raises StoreError if both files are damaged."""
    is_damaged = False
    for path in (data_dir / SLOTS_NAME, data_dir / SLOTS_COPY):
        with translate_os_errors(path):
            try:
                slots = _decode(read_or_empty(path))
            except (FileNotFoundError, NotADirectoryError):
                continue
        if slots is not None:
            return slots
        is_damaged = True
    if is_damaged:
        raise slots_lost(data_dir)
    return None


def slots_lost(data_dir: Path) -> StoreError:
    return StoreError(
        f"{data_dir} is encrypted, but the file '{SLOTS_NAME}' with its key and the copy in identity/ are missing or"
        " damaged: restore one of them from any backup of this directory, or replace this node with a new one"
    )
