"""The passphrase and the key file of a node: the two ways to unlock it that its owner chooses."""

from __future__ import annotations

import os
import secrets
from dataclasses import dataclass, field
from pathlib import Path

from dfs_core.autolock.slots import KeySlots, PassphraseSlot
from dfs_core.disk.whole_files import FileTooLarge, read_rest
from dfs_core.errors import FileUnusable, InvalidInput

CHARACTERS_MIN = 12  # a thief can guess without a limit
KEY_FILE_BYTES_MAX = 64 * 1024
_LETTERS = "abcdefghjkmnpqrstuvwxyz23456789"  # without those that look alike


def random_passphrase() -> str:
    """Return five groups of four letters and digits, which have 99 bits."""
    return "-".join("".join(secrets.choice(_LETTERS) for _ in range(4)) for _ in range(5))


def check_passphrase(passphrase: str) -> str:
    """Return a new passphrase. Raises InvalidInput if it is too short, or could not be typed at a prompt."""
    if len(passphrase.strip()) < CHARACTERS_MIN:
        raise InvalidInput(f"a passphrase needs at least {CHARACTERS_MIN} characters, because a thief can guess it")
    if not passphrase.strip().replace("\N{NO-BREAK SPACE}", " ").isprintable():
        raise InvalidInput("a passphrase must be one line of printable text")
    return passphrase


def read_key_file(path: Path) -> str:
    """Return the passphrase that a key file stands for. Any bytes will do. Raises FileUnusable if it cannot be read."""
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), "rb") as file:  # a pipe would block
            content = read_rest(file, KEY_FILE_BYTES_MAX)
    except FileTooLarge:
        raise FileUnusable(str(path), f"a key file has at most {KEY_FILE_BYTES_MAX:,} bytes") from None
    except OSError as error:
        raise FileUnusable(str(path), f"the key file cannot be read: {error.strerror}") from error
    return passphrase_of_key_file(content)


def passphrase_of_key_file(content: bytes) -> str:
    """Decode a key file without losing a byte. Existing slots depend on this, so it must never change."""
    return content.decode(errors="surrogateescape")


@dataclass(frozen=True, slots=True)
class Passphrases:
    """A new passphrase, a new key file, both or neither."""

    typed: str = field(default="", repr=False)
    key_file: Path | None = None
    _in_key_file: str = field(default="", repr=False)

    @classmethod
    def checked(cls, data_dir: Path, passphrase: str = "", key_file: Path | str | None = None) -> Passphrases:
        """Read the key file. Raises InvalidInput or FileUnusable if it or the passphrase is unfit for this node."""
        typed = passphrase and check_passphrase(passphrase)
        if not key_file:
            return cls(typed)
        path = Path(key_file).absolute()
        if not str(path).isprintable():
            raise InvalidInput(f"the path of a key file must be printable, which {str(path)!r} is not")
        if path.resolve().is_relative_to(data_dir.resolve()):
            raise InvalidInput("a key file in the data directory would be stolen with it: put it on another medium")
        content = read_key_file(path)
        if not path.is_file():
            raise FileUnusable(str(path), "a key file must be a regular file, which the node can read at each start")
        if len(content.strip()) < CHARACTERS_MIN:
            raise FileUnusable(str(path), "the key file is too short: fill it with 'head -c 32 /dev/urandom'")
        return cls(typed, path, content)

    def __bool__(self) -> bool:
        return bool(self.typed or self.key_file)

    @property
    def settings(self) -> dict[str, str]:
        """The lines that node.toml needs."""
        return {"key_file": str(self.key_file)} if self.key_file else {}

    def open(self, slots: KeySlots) -> bytes | None:
        """Return the disk key, or None if neither the passphrase nor the key file opens a slot."""
        texts = filter(None, (self.typed, self._in_key_file))
        return next(filter(None, map(slots.open_with_passphrase, texts)), None)

    def slots_for(self, disk_key: bytes, old: tuple[PassphraseSlot, ...] = ()) -> tuple[PassphraseSlot, ...]:
        """Return `old`, in which a new passphrase has replaced the old passphrase, and a new key file the old file."""
        new = {False: self.typed, True: self._in_key_file}
        made = (PassphraseSlot.new(disk_key, text, is_key_file=kind) for kind, text in new.items() if text)
        return (*(slot for slot in old if not new[slot.is_key_file]), *made)
