"""Whether a file is a stored version: the one answer of all commands.

Equal sizes and dates prove nothing: programs keep or set dates, and some file systems round them. What is known of a
file proves that it is unchanged, since no program can set the ctime. Otherwise the file is read.
"""

from __future__ import annotations

import os
import stat
from enum import Enum, auto
from typing import NamedTuple, Self

from dfs_core.client.filenames import is_folder_key
from dfs_core.client.folders.command_policy import Reads
from dfs_core.client.tree import TIME_MAX_NS, Found, has_date, mtime_of
from dfs_core.encoding.control_messages import KeyEntry

SETTLE_S = 60  # how long a file must rest before its ctime proves something (`records`)
UNKNOWN_NS = -1  # instead of a ctime: the file must be read to know whether it has changed


class Same(Enum):
    """How sure it is that a file has the content of a version."""

    SURE = auto()
    LIKELY = auto()  # reading it will tell
    NO = auto()


class KnownFile(NamedTuple):
    """A version, and the attributes that a file with its content had on disk when it was last read."""

    version: int
    size: int
    mtime_ns: int
    ctime_ns: int
    mode: int
    shared: bool = False  # only `sync` uses this (`records.Agreed`)

    @classmethod
    def of(cls, key: str, version: int, facts: os.stat_result) -> Self:
        """A file or folder with these attributes. Of a folder, only the mode counts."""
        if is_folder_key(key):
            return cls(version, 0, 0, 0, facts.st_mode)
        return cls(version, facts.st_size, mtime_of(facts), min(facts.st_ctime_ns, TIME_MAX_NS), facts.st_mode)

    def known_at(self, now_ns: int, settle_s: float = SETTLE_S) -> Self:
        """The same for a file that was read at that time.

        If it was changed shortly before, a later change may leave the same ctime.
        """
        settled = abs(now_ns - self.ctime_ns) >= settle_s * 10**9
        return self if settled else self._replace(ctime_ns=UNKNOWN_NS)

    def is_still(self, found: Found, entry: KeyEntry) -> bool:
        """Whether neither side has changed. Fast, since it holds for nearly all files."""
        facts = found.facts
        return (
            self.version == entry.version
            and self.ctime_ns == facts.st_ctime_ns
            and self.mtime_ns == facts.st_mtime_ns
            and self.size == facts.st_size
            and self.mode == facts.st_mode
        )

    def has_content(self, now: KnownFile) -> bool:
        """Whether the file is probably unchanged, apart from its permissions."""
        kinds = stat.S_IFMT(self.mode), stat.S_IFMT(now.mode)
        return (self.size, self.mtime_ns, kinds[0]) == (now.size, now.mtime_ns, kinds[1])

    def has_facts(self, now: KnownFile) -> bool:
        """Whether the attributes that programs can set are unchanged."""
        return self.has_content(now) and stat.S_IMODE(self.mode) == stat.S_IMODE(now.mode)

    def is_surely(self, now: KnownFile) -> bool:
        """Whether the file is certainly unchanged."""
        return self.has_content(now) and self.ctime_ns == now.ctime_ns


def compare(found: Found, entry: KeyEntry, known: KnownFile | None = None, reads: Reads = Reads.DOUBTFUL) -> Same:
    """Whether the file has the version's content, judging by attributes. A folder has none that could differ."""
    if is_folder_key(entry.key):
        return Same.SURE
    is_link = stat.S_ISLNK(found.facts.st_mode)
    if entry.size != found.facts.st_size or stat.S_ISLNK(entry.mode) != is_link:
        return Same.NO
    if reads is Reads.ALL:
        return Same.LIKELY
    if known is not None and known.version == entry.version:
        now = KnownFile.of(entry.key, 0, found.facts)
        if known.has_content(now):
            return Same.SURE if known.is_surely(now) else Same.LIKELY
    return Same.LIKELY if has_date(found, entry) else Same.NO


def has_attributes(found: Found, entry: KeyEntry, known: KnownFile | None = None) -> bool:
    """Whether the file has the version's permissions and date, as far as its file system keeps them."""
    if (
        known is not None
        and known.version == entry.version
        and known.has_facts(KnownFile.of(entry.key, 0, found.facts))
    ):
        return True
    mode = found.facts.st_mode
    if is_folder_key(entry.key):
        return not entry.mode or stat.S_IMODE(entry.mode) == stat.S_IMODE(mode)
    has_mode = not entry.mode or stat.S_ISLNK(mode) or (entry.mode ^ mode) & 0o777 == 0  # 0: unknown
    return has_mode and has_date(found, entry)


def looks_same(found: Found, entry: KeyEntry) -> bool:
    """Whether a file of which nothing is known may be this version: one with its attributes that must be read."""
    return compare(found, entry) is not Same.NO and has_attributes(found, entry)


def newer_side(found: Found, entry: KeyEntry) -> str:
    """Which side has the later date: "folder", "store", or neither (empty), as far as the file system keeps dates."""
    if has_date(found, entry):
        return ""
    return "folder" if mtime_of(found.facts) > entry.mtime_ns else "store"
