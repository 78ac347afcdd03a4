"""The receipts that a remote client has received for its upload to one key (`server/files/upload_receipts.py`).

They are appended to a file as they arrive, so that they survive a killed client. The file is only a shortcut: each
receipt is used only for bytes that have its hash, and errors of the file are ignored. Methods do blocking I/O.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.client.tree import STATE_DIR
from dfs_core.disk.whole_files import read_whole
from dfs_core.encoding.delta_messages import SectionStored
from dfs_core.errors import DfsError
from dfs_core.limits import CHUNK_BYTES_MAX
from dfs_core.paths import home

KEPT_S = 7 * 86400.0  # far longer than nodes keep the chunks, because a sleeping node's time does not count


class UploadJournal:
    """The journal of one key in one cluster. `sections` has the receipts of earlier attempts, by their offset."""

    def __init__(self, cluster: bytes, key: str) -> None:
        self.sections: dict[int, SectionStored] = {}
        self._path: Path | None = None
        with suppress(DfsError, OSError):
            directory = home() / STATE_DIR / "uploads"
            self._path = directory / blake3(cluster + key.encode()).hexdigest(16)
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            _delete_old(directory)
            for line in read_whole(self._path).splitlines():
                with suppress(msgspec.DecodeError, UnicodeDecodeError):
                    section = msgspec.json.decode(line, type=SectionStored)
                    if 0 < section.length <= CHUNK_BYTES_MAX:
                        self.sections[section.start] = section

    def add(self, section: SectionStored) -> None:
        if self._path is not None and section.receipt and self.sections.get(section.start) != section:
            with suppress(OSError), open(self._path, "ab", opener=_private) as file:
                file.write(b"\n" + msgspec.json.encode(section))  # the line before may be incomplete

    def delete(self) -> None:
        self.sections = {}
        if self._path is not None:
            with suppress(OSError):
                self._path.unlink()


def _private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def _delete_old(directory: Path) -> None:
    for path in directory.iterdir():
        with suppress(OSError):
            if time.time() - path.stat().st_mtime > KEPT_S:
                path.unlink()
