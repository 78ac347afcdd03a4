"""A local file with its key and its stat result, and the comparison of its mtime with a stored one."""

from __future__ import annotations

import os
import struct
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import KeyEntry

TIME_MAX_NS = 2**63 - 1


class PackedStat(bytes):
    """The fields of an os.stat_result that change detection compares, packed into a sixth of the memory."""

    __slots__ = ()

    @classmethod
    def of(cls, file_stat: os.stat_result, mode: int = 0) -> PackedStat:
        """Pack a stat result. Times are clamped to the years 1677 to 2262, as they are when a file is stored.

        A nonzero `mode` takes the place of the file's own.
        """
        mode = mode or file_stat.st_mode
        ctime_ns = max(-TIME_MAX_NS, min(file_stat.st_ctime_ns, TIME_MAX_NS))
        return cls(
            _PACKED_STAT.pack(
                mode, file_stat.st_dev, file_stat.st_ino, file_stat.st_size, mtime_of(file_stat), ctime_ns
            )
        )

    def with_times(self, mtime_ns: int, ctime_ns: int) -> PackedStat:
        return PackedStat(_PACKED_STAT.pack(*_PACKED_STAT.unpack(self)[:4], min(mtime_ns, TIME_MAX_NS), ctime_ns))

    def fields(self) -> tuple[int, ...]:
        """Return the mode, device, inode, size, mtime and ctime. That is faster than reading several properties."""
        return _PACKED_STAT.unpack(self)

    @property
    def st_mode(self) -> int:
        return int(_PACKED_STAT.unpack(self)[0])

    @property
    def st_dev(self) -> int:
        return int(_PACKED_STAT.unpack(self)[1])

    @property
    def st_ino(self) -> int:
        return int(_PACKED_STAT.unpack(self)[2])

    @property
    def st_size(self) -> int:
        return int(_PACKED_STAT.unpack(self)[3])

    @property
    def st_mtime_ns(self) -> int:
        return int(_PACKED_STAT.unpack(self)[4])

    @property
    def st_ctime_ns(self) -> int:
        return int(_PACKED_STAT.unpack(self)[5])


_PACKED_STAT = struct.Struct("<IQQqqq")


def mtime_of(file_stat: os.stat_result) -> int:
    """Return the mtime to store, clamped to the range of 64-bit nanoseconds (the years 1677 to 2262)."""
    mtime_ns = file_stat.st_mtime_ns
    return mtime_ns if abs(mtime_ns) <= TIME_MAX_NS else max(-TIME_MAX_NS, min(mtime_ns, TIME_MAX_NS))


# The mtime resolutions of FAT, HFS+ and ext3, exFAT, some network file systems, and NTFS and SMB.
_TIME_STEPS_NS = (2 * 10**9, 10**9, 10**7, 10**6, 10**3, 100)
TIME_STEP_MAX_NS = max(_TIME_STEPS_NS)  # the coarsest resolution of file times


def has_mtime(found: Found, entry: KeyEntry) -> bool:
    """Return whether the file has the stored mtime, allowing for rounding by the file system."""
    return is_same_mtime(found.facts.st_mtime_ns, entry.mtime_ns)


def is_same_mtime(on_disk_ns: int, mtime_ns: int) -> bool:
    """Return whether a file system may have rounded `mtime_ns` to `on_disk_ns`."""
    apart = abs(mtime_ns - on_disk_ns)
    return not apart or any(on_disk_ns % step == 0 and apart < step for step in _TIME_STEPS_NS)


class Found(NamedTuple):
    """A local file, symlink or directory, with its key. `facts` is its stat result at the time when it was found."""

    path: str
    key: str
    facts: os.stat_result
