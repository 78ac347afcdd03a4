"""Search a node's files for a name, as somebody would who has its disks and its disk key.

With autolock, a raw search finds no name at all, so it could not fail. SQLite would show only the current rows. This
search therefore decrypts every page: also the free ones, and the outdated ones in a write-ahead log.
"""

import contextlib
import io
from collections.abc import Iterator
from pathlib import Path

from dfs_core.autolock import encrypted_file
from dfs_core.db.page_encryption import decrypt_page

_WAL_HEADER_BYTES = 32
_FRAME_HEADER_BYTES = 24  # begins with the number of the page


def files_naming(directory: Path, name: str, disk_key: bytes | None) -> set[Path]:
    """Return the files below `directory` that contain `name`, in the clear or encrypted with `disk_key`."""
    found = set()
    for path in filter(Path.is_file, directory.rglob("*")):
        with contextlib.suppress(FileNotFoundError):  # the node is running
            stored = path.read_bytes()
            if name.encode() in stored or (disk_key and name.encode() in _decrypted(path, stored, disk_key)):
                found.add(path)
    return found


def _decrypted(path: Path, stored: bytes, disk_key: bytes) -> bytes:
    if stored.startswith(encrypted_file.PREFIX):
        with encrypted_file.EncryptedFile(io.BytesIO(stored), disk_key) as file:
            return file.read_at(0, len(stored))
    if not stored or not path.name.endswith((".sqlite", ".sqlite-wal")):
        return b""
    pages = _pages_of_wal(stored) if path.name.endswith("-wal") else _pages_of_database(stored)
    return b"".join(decrypt_page(disk_key, number, page) for number, page in pages)


def _pages_of_database(stored: bytes) -> Iterator[tuple[int, bytes]]:
    page_bytes = int.from_bytes(stored[16:18], "big")
    for index in range(len(stored) // page_bytes):
        yield index + 1, stored[index * page_bytes : (index + 1) * page_bytes]


def _pages_of_wal(stored: bytes) -> Iterator[tuple[int, bytes]]:
    frame_bytes = _FRAME_HEADER_BYTES + int.from_bytes(stored[8:12], "big")
    for start in range(_WAL_HEADER_BYTES, len(stored) - frame_bytes + 1, frame_bytes):
        frame = stored[start : start + frame_bytes]
        yield int.from_bytes(frame[:4], "big"), frame[_FRAME_HEADER_BYTES:]
