"""The records of an uncompressed ZIP archive, with ZIP64 where a size, an offset or the number of members needs it.

Unlike with `zipfile`, the length of the archive is known before any content is read, and a member needs little memory.
Each checksum follows its content, so the archive can be streamed.
"""

from __future__ import annotations

import stat
import struct
import time
from typing import NamedTuple

_MAX_16 = 0xFFFF
_MAX_32 = 0xFFFF_FFFF  # in a field, it means that the value is in a ZIP64 record
_VERSION = 20
_VERSION_64 = 45
_MADE_ON_UNIX = 3 << 8 | _VERSION_64
_FLAGS = 0x0808  # the name is in UTF-8, and a descriptor follows the content
_STORED = 0
_DOS_FOLDER = 0x10
_ZIP64_FIELD = 0x0001
_UNIX_TIME_FIELD = 0x5455
_FIRST_S = 315_619_200  # 2 January 1980, since a DOS date is in local time and begins with that year
_LAST_S = _MAX_32


class Member(NamedTuple):
    """A file, or a folder if `name` ends with a slash. `mode` includes the type."""

    name: bytes
    size: int
    mode: int
    mtime_s: int

    def header(self) -> bytes:
        is_large = self.size >= _MAX_32
        fields = self._common_fields(crc=0, zip64=[self.size, self.size] if is_large else [])
        return b"PK\3\4" + fields.fixed + self.name + fields.extra

    def descriptor(self, crc: int) -> bytes:
        layout = "<4sIQQ" if self.size >= _MAX_32 else "<4sIII"
        return struct.pack(layout, b"PK\7\10", crc, self.size, self.size)

    def directory_record(self, crc: int, offset: int) -> bytes:
        """Return the record for the central directory. `offset` is that of the member's header."""
        is_large = max(self.size, offset) >= _MAX_32
        fields = self._common_fields(crc, zip64=[self.size, self.size, offset] if is_large else [])
        attributes = self.mode << 16 | (_DOS_FOLDER if stat.S_ISDIR(self.mode) else 0)
        start = struct.pack("<4sH", b"PK\1\2", _MADE_ON_UNIX)
        place = struct.pack("<6xII", attributes, _MAX_32 if is_large else offset)
        return start + fields.fixed + place + self.name + fields.extra

    def _common_fields(self, crc: int, zip64: list[int]) -> _Fields:
        seconds = min(max(self.mtime_s, _FIRST_S), _LAST_S)
        local = time.localtime(seconds)
        date = (local.tm_year - 1980) << 9 | local.tm_mon << 5 | local.tm_mday
        clock = local.tm_hour << 11 | local.tm_min << 5 | local.tm_sec // 2
        extra = struct.pack("<HHBI", _UNIX_TIME_FIELD, 5, 1, seconds)
        version = _VERSION
        size = self.size
        if zip64:
            extra = struct.pack(f"<HH{len(zip64)}Q", _ZIP64_FIELD, 8 * len(zip64), *zip64) + extra
            version = _VERSION_64
            size = _MAX_32
        fixed = struct.pack(
            "<5H3I2H", version, _FLAGS, _STORED, clock, date, crc, size, size, len(self.name), len(extra)
        )
        return _Fields(fixed, extra)


class _Fields(NamedTuple):
    """What the header and the directory record of a member have in common."""

    fixed: bytes
    extra: bytes


class Directory:
    """The central directory, which ends the archive. `offset` is the length of the members so far."""

    def __init__(self) -> None:
        self.offset = 0
        self._records_bytes = 0
        self.count = 0

    def add(self, member: Member, crc: int) -> bytes:
        """Count `member`, and return its record. The caller writes the records after the last member."""
        record = member.directory_record(crc, self.offset)
        self._records_bytes += len(record)
        self.offset += len(member.header()) + member.size + len(member.descriptor(crc))
        self.count += 1
        return record

    def end(self) -> bytes:
        """Return what follows the records."""
        count = self.count
        size = self._records_bytes
        if count < _MAX_16 and self.offset + size < _MAX_32:
            return struct.pack("<4s4xHHII2x", b"PK\5\6", count, count, size, self.offset)
        record = struct.pack("<HH8x4Q", _MADE_ON_UNIX, _VERSION_64, count, count, size, self.offset)
        return (
            struct.pack("<4sQ", b"PK\6\6", len(record))
            + record
            + struct.pack("<4s4xQI", b"PK\6\7", self.offset + size, 1)
            + struct.pack("<4s4xHHII2x", b"PK\5\6", _MAX_16, _MAX_16, _MAX_32, _MAX_32)
        )

    @property
    def archive_size(self) -> int:
        return self.offset + self._records_bytes + len(self.end())
