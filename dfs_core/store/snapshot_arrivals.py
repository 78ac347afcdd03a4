"""A vault's second record of when the roots of catalog snapshots arrived. With them, everything else is found.

    snapshots/<64 hex>    a hole as long as the root; its date is that of the arrival
    snapshots/all         empty; each root among the vault's chunks has such a file

The first record is in `held.sqlite`. If that is lost, it is filled from here; without `all`, from the chunks as well.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from dfs_core.model.ids import Address

_ROOT = re.compile(r"[0-9a-f]{64}")


class Noted(NamedTuple):
    """The size of a root, and when it arrived by the wall clock."""

    size_bytes: int
    wall_s: float


class ArrivalNotes:
    """All methods block. A note that cannot be written is left out, since the first record has it, too."""

    def __init__(self, folder: Path) -> None:
        """`folder`: that of the vault."""
        self._folder = folder / "snapshots"
        self._all = self._folder / "all"

    @property
    def are_unfinished(self) -> bool:
        """Whether roots are being looked for among the chunks. False for a vault of an older release."""
        return self._folder.is_dir() and not self.are_complete

    @property
    def are_complete(self) -> bool:
        """Whether each root has a note."""
        return self._all.is_file()

    def read(self) -> dict[Address, Noted]:
        """All notes."""
        found: dict[Address, Noted] = {}
        with suppress(OSError), os.scandir(self._folder) as entries:
            for entry in entries:
                if _ROOT.fullmatch(entry.name):
                    facts = entry.stat()
                    found[Address.parse(entry.name)] = Noted(facts.st_size, facts.st_mtime)
        return found

    def add(self, root: Address, noted: Noted) -> None:
        """Note the arrival of a root."""
        with suppress(OSError):
            path = self._folder / str(root)
            self.begin()
            path.touch(mode=0o600)
            os.truncate(path, noted.size_bytes)
            os.utime(path, (noted.wall_s, noted.wall_s))

    def remove(self, root: Address) -> None:
        """The root is deleted."""
        with suppress(OSError):
            (self._folder / str(root)).unlink()

    def begin(self) -> None:
        """From now on, the notes are unfinished unless they are complete."""
        with suppress(OSError):
            self._folder.mkdir(mode=0o700, exist_ok=True)

    def finish(self) -> None:
        """Each root has a note now."""
        with suppress(OSError):
            self._all.touch(mode=0o600)
