"""The values that a sync base stores. This module does no I/O."""

from __future__ import annotations

import stat
from enum import IntEnum
from typing import NamedTuple

from dfs_core.client.tree import FOLDER_MODE
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.model.history.file_version import VersionsLost, stored_mode
from dfs_core.sync.change_detection import UNKNOWN_NS, KnownFile

# Markers that are stored in place of a ctime:
EXCLUDED_NS = -2  # like UNKNOWN_NS, because the file was excluded at the last run
UNCONFIRMED_NS = -3  # the file is gone on one side, and the user has not confirmed its deletion yet
NEVER_SHARED_NS = -4  # the same, for a file that was never on both sides
REFUSED_NS = -5  # the file could not be created on this disk, so its absence is no deletion
PROVISIONAL_NS = -6  # the file was synced on a disk that may be the wrong one


class SyncBaseEntry(KnownFile):
    """The state of one file at the last sync.

    `shared` is true if both sides had the file after the last two-way sync or the last run of the sync daemon. If one
    side lacks such a file now, the user has removed it there. `version` is negative if the cluster lost that version in
    a recovery (see `after_rollback`), and 0 for a directory that has no folder entry.

    `size`, `mtime_ns`, `ctime_ns`, `mode` and `inode` describe the file on this disk. `hash`, `stored_mtime_ns` and
    `stored_mode` describe the stored version. Releases before 0.9.0 did not record these three (see `is_complete`).
    `is_saved` is false if they were added after the entry was read from the database.
    """

    __slots__ = ()

    @classmethod
    def of_directory(cls, mode: int) -> SyncBaseEntry:
        """Return the entry for a directory with this `st_mode` that has no folder entry in the cluster."""
        return cls(0, 0, 0, 0, mode, stored_mode=stat.S_IFDIR | FOLDER_MODE)

    @classmethod
    def of_refused(cls) -> SyncBaseEntry:
        """Return the entry for a stored file that could not be created on this disk."""
        return cls(0, 0, 0, REFUSED_NS, 0)

    def with_stored(self, entry: KeyEntry) -> SyncBaseEntry:
        """Return a copy of this entry with the hash and attributes of the stored version `entry`."""
        is_known = entry.hash or stat.S_ISDIR(self.mode)
        return SyncBaseEntry(*self[:6], entry.hash, entry.mtime_ns, entry.mode, True, self.inode) if is_known else self

    @property
    def is_complete(self) -> bool:
        """Whether the hash and the attributes of the stored version are known."""
        return self.stored_mode >= 0

    @property
    def last_stored_mode(self) -> int:
        """The mode of the stored version. If it is unknown, the mode on disk is the best guess."""
        return self.stored_mode if self.is_complete else stored_mode(self.mode)

    @property
    def last_stored_mtime_ns(self) -> int:
        """The mtime of the stored version. If it is unknown, the mtime on disk is the best guess."""
        return self.stored_mtime_ns if self.is_complete else self.mtime_ns

    def has_content_of(self, entry: KeyEntry) -> bool:
        """Return whether `entry` is the version recorded here, or is known to have the same content and file type."""
        is_same_type = stat.S_ISLNK(self.mode) == stat.S_ISLNK(entry.mode)
        return self.version == entry.version or (bool(self.hash) and self.hash == entry.hash and is_same_type)

    def without_ctime(self) -> SyncBaseEntry:
        """Return a copy of this entry with an unknown ctime, which forces the file to be read again.

        If the ctime field already holds a special marker value, the entry is returned unchanged.
        """
        return self if self.ctime_ns < UNKNOWN_NS else self._replace(ctime_ns=UNKNOWN_NS)

    def without_version(self) -> SyncBaseEntry:
        """Return a copy of this entry that has no stored version or ctime, and does not say that both sides had it."""
        return self.without_ctime()._replace(version=0, shared=False)

    def provisional(self) -> SyncBaseEntry:
        """Return a copy of this entry that counts only while the disk has the file unchanged (`BaseCorrector`)."""
        return self._replace(ctime_ns=PROVISIONAL_NS, shared=False)

    def after_rollback(self, numbers: VersionsLost) -> SyncBaseEntry:
        """Return a corrected copy of this entry, for a version that the cluster lost in a recovery.

        The next sync must not mistake the loss for a deliberate removal, so `shared` is cleared. `version` becomes a
        negative number that encodes the last version number that survived; `is_newer_than` decodes it.
        """
        return self.without_version()._replace(version=-numbers.kept - 1 if numbers.kept else 0)

    def is_newer_than(self, entry: KeyEntry) -> bool:
        """Return whether the version recorded here was lost in a recovery, and `entry` is an older, surviving one."""
        return entry.version < -self.version

    def is_version_reused(self, entry: KeyEntry | None) -> bool:
        """Return whether the cluster reused the version number recorded here: `entry` has it, with a different size.

        A recovery under a release before 0.8.0 has assigned stored version numbers a second time.
        """
        return entry is not None and self.version == entry.version and self.size != entry.size

    def may_be_stored_as(self, entry: KeyEntry) -> bool:
        """Return whether `entry` has the size and mtime of this pending upload. Only its hash can show that it is."""
        return (self.size, self.mtime_ns) == (entry.size, entry.mtime_ns)

    def resolve_upload(self, before: SyncBaseEntry | None, entry: KeyEntry | None) -> SyncBaseEntry | None:
        """Work out the sync base entry for an upload whose response was lost. `self` describes the file as it was sent.

        `before` is the entry from before the upload, and `entry` is the current version in the cluster. Returns
        an entry for that version if its hash shows that it is the upload, and otherwise `before`.
        """
        if entry is None or (before is not None and before.version == entry.version):
            return before
        is_stored = self.may_be_stored_as(entry) and self.hash == entry.hash
        return self._replace(version=entry.version).with_stored(entry) if is_stored else before

    @property
    def was_refused(self) -> bool:
        """Whether the file was never on this disk, because its download failed."""
        return self.ctime_ns == REFUSED_NS

    @property
    def is_provisional(self) -> bool:
        return self.ctime_ns == PROVISIONAL_NS

    @property
    def was_excluded(self) -> bool:
        """Whether the exclude rules left the file out of the last sync. Its deletion then needs confirmation."""
        return self.ctime_ns == EXCLUDED_NS

    @property
    def was_unconfirmed(self) -> bool:
        """Whether the file was already missing on one side at the last run, and its deletion awaits confirmation."""
        return self.ctime_ns in (UNCONFIRMED_NS, NEVER_SHARED_NS)


class ChangeKind(IntEnum):
    """The kinds of `BegunChange`. The numbers are stored."""

    DOWNLOAD = 1  # the path gets the content of a version, also by a rename or a local copy
    DELETION = 2  # the local file is deleted or renamed
    DIRECTORY = 3  # the directory is created, or loses files
    REMOVAL = 4  # the key is removed or renamed in the cluster


class BegunChange(NamedTuple):
    """A change that a pass was about to make (see `record.begun_changes`). `path` is relative to the synced directory.

    The other fields describe the stored version and its future entry. For `recorded_mode`, see `StepModes.recorded`.
    A download without a `hash` only says that the absence of its file is no deletion (`record.begun_restores`).
    """

    kind: ChangeKind
    path: str = ""
    version: int = 0
    size: int = 0
    hash: str = ""
    stored_mtime_ns: int = 0
    stored_mode: int = 0
    recorded_mode: int = 0
    shared: bool = False


class GuardRecord(NamedTuple):
    """A change that the guard holds, with its `plan.losses.Loss`, or that it has let pass recently, with `held` 0.

    In the stored rows, `noticed_s` is 0 for a deletion.
    """

    noticed_s: int
    held: int


class ExcludedPath(NamedTuple):
    """A directory of `excluded_paths`. `size` and `mtime_ns` are those of its path plus `sample`.

    `parent` and `size` are columns of the stored table.
    """

    inode: int
    parent: int
    sample: bytes
    size: int
    mtime_ns: int
    is_gone: bool = False


class JournalOwner(NamedTuple):
    """The database file beside which a journal was seen (`journal_owners`). `stamp` is the file's size and times."""

    journal: str
    inode: str
    stamp: str
    hash: str
