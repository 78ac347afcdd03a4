"""Decide whether a local file matches a stored version. All commands use these rules.

Equal size and mtime prove nothing: programs preserve or set the mtime, and some file systems round it. A file is
certainly unchanged only if its ctime, which no program can set, and its inode number also match those recorded when
the file was last read. Otherwise the file must be read and hashed.

The ctime alone does not identify a file: files that were written together share it, and keep it when their directory is
renamed. The device number is not compared, because it can change with each mount.
"""

from __future__ import annotations

import os
import stat
from enum import Enum, auto
from typing import NamedTuple, Self, cast

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files.found_files import TIME_MAX_NS, Found, PackedStat, has_mtime, mtime_of
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.sync.comparison_policy import ReadPolicy

SETTLE_S = 60  # a ctime is trusted only if it was this old when the file was read (see `state.stat_cache`)
UNKNOWN_NS = -1  # recorded in place of an untrusted ctime, so that the file is read again
_INODE_MASK = 2**63 - 1  # SQLite's integers are signed


class ContentMatch(Enum):
    """The degree of certainty that a local file has the same content as a stored version."""

    SURE = auto()
    LIKELY = auto()  # the file must be read to be sure
    NO = auto()


class KnownFile(NamedTuple):
    """The attributes that a local file had when it was last read, and the stored version that it matched then."""

    version: int
    size: int
    mtime_ns: int
    ctime_ns: int
    mode: int
    # The other fields are used only by `sync` (see `SyncBaseEntry`).
    shared: bool = False
    hash: str = ""
    stored_mtime_ns: int = 0
    stored_mode: int = -1
    is_saved: bool = True
    inode: int = 0  # 0 if an earlier release has written the record

    @classmethod
    def of(cls, key: str, version: int, file_stat: os.stat_result) -> Self:
        """Build a record from the `stat` result of a file. For a directory, only the mode is recorded."""
        if is_folder_key(key):
            return cls(version, 0, 0, 0, file_stat.st_mode)
        if isinstance(packed := cast("object", file_stat), PackedStat):
            mode, _, inode, size, mtime_ns, ctime_ns = packed.fields()
            return cls(version, size, mtime_ns, ctime_ns, mode, inode=inode & _INODE_MASK)
        ctime_ns, inode = min(file_stat.st_ctime_ns, TIME_MAX_NS), file_stat.st_ino & _INODE_MASK
        return cls(version, file_stat.st_size, mtime_of(file_stat), ctime_ns, file_stat.st_mode, inode=inode)

    def known_at(self, now_ns: int, settle_s: float = SETTLE_S) -> Self:
        """Return this record as it should be saved, given that the file was read at time `now_ns`.

        File timestamps are coarse, so two changes in quick succession can leave the same ctime. If the file changed
        less than `settle_s` seconds before it was read, the ctime is therefore replaced by UNKNOWN_NS.
        """
        settled = abs(now_ns - self.ctime_ns) >= settle_s * 10**9
        return self if settled else self._replace(ctime_ns=UNKNOWN_NS)

    def matches_both_sides(self, found: Found, entry: KeyEntry) -> bool:
        """Return whether both the local file and the stored version still match this record.

        This is the fast path, which nearly all files take.
        """
        file_stat = found.facts
        return (
            self.version == entry.version
            and self.ctime_ns == file_stat.st_ctime_ns
            and self.mtime_ns == file_stat.st_mtime_ns
            and self.size == file_stat.st_size
            and self.mode == file_stat.st_mode
            and self.inode == file_stat.st_ino & _INODE_MASK
        )

    def probably_unchanged(self, now: KnownFile) -> bool:
        """Return whether `now` has the same size, mtime and file type, so that the content is probably unchanged."""
        kinds = stat.S_IFMT(self.mode), stat.S_IFMT(now.mode)
        return (self.size, self.mtime_ns, kinds[0]) == (now.size, now.mtime_ns, kinds[1])

    def has_same_attributes(self, now: KnownFile) -> bool:
        """Return whether `now` has the same size, mtime, file type and permissions. The ctime is not compared."""
        return self.probably_unchanged(now) and stat.S_IMODE(self.mode) == stat.S_IMODE(now.mode)

    def certainly_unchanged(self, now: KnownFile) -> bool:
        """Return whether `now` also has the same ctime and inode, which proves the content unchanged."""
        return self.probably_unchanged(now) and self.ctime_ns == now.ctime_ns and self.inode in (0, now.inode)


def compare(
    found: Found, entry: KeyEntry, known: KnownFile | None = None, reads: ReadPolicy = ReadPolicy.POSSIBLY_CHANGED
) -> ContentMatch:
    """Judge from attributes alone whether a local file has the content of the stored version `entry`.

    `known` is the record from the last time that the file was read. A directory has no content, so it always matches.
    """
    if is_folder_key(entry.key):
        return ContentMatch.SURE
    is_symlink = stat.S_ISLNK(found.facts.st_mode)
    if entry.size != found.facts.st_size or stat.S_ISLNK(entry.mode) != is_symlink:
        return ContentMatch.NO
    if reads is ReadPolicy.ALL:
        return ContentMatch.LIKELY
    if known is not None and known.version == entry.version:
        now = KnownFile.of(entry.key, 0, found.facts)
        if known.probably_unchanged(now):
            return ContentMatch.SURE if known.certainly_unchanged(now) else ContentMatch.LIKELY
    return ContentMatch.LIKELY if has_mtime(found, entry) else ContentMatch.NO


def has_attributes(found: Found, entry: KeyEntry, known: KnownFile | None = None) -> bool:
    """Return whether a local file has the permissions and mtime of the stored version `entry`.

    Differences that are due to the limits of the local file system are ignored. `known` is the record from the last
    time that the file was read.
    """
    if (
        known is not None
        and known.version == entry.version
        and known.has_same_attributes(KnownFile.of(entry.key, 0, found.facts))
    ):
        return True
    mode = found.facts.st_mode
    if is_folder_key(entry.key):
        return not entry.mode or stat.S_IMODE(entry.mode) == stat.S_IMODE(mode)
    has_mode = not entry.mode or stat.S_ISLNK(mode) or (entry.mode ^ mode) & 0o777 == 0  # mode 0 means unknown
    return has_mode and has_mtime(found, entry)


def attributes_match(found: Found, entry: KeyEntry, known: KnownFile | None = None) -> bool:
    """Return whether a local file has the size, type, mtime and permissions of the stored version `entry`.

    The file must still be read to know whether the content is the same.
    """
    return compare(found, entry, known) is not ContentMatch.NO and has_attributes(found, entry, known)


def newer_side(found: Found, entry: KeyEntry) -> str:
    """Return which side has the later mtime: "folder" (the local file) or "store" (the version in the cluster).

    Returns "" if the two are equal within the resolution of the file system.
    """
    if has_mtime(found, entry):
        return ""
    return "folder" if mtime_of(found.facts) > entry.mtime_ns else "store"
