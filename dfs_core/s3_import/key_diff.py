"""The result of comparing one key at the source and in the cluster: how it differs, and the steps that make it equal.

`key_comparison.py` computes the result, which never changes afterwards. It has three decisions:

- `Skip`: whether the import leaves the key alone, and why.
- `Fate`: for each local version, whether it stays or goes, and why. The counts for the user are derived from the fates.
- `Steps`: the changes that `key_writer.py` makes.

The cluster can only append a version, delete one, and change a lock. To change an older version, or to insert one, that
version and all newer ones are appended again, sharing the chunks of their earlier copies. These *superseded* copies are
then deleted.

Something is the cluster's *own* if no import of this source has put it there. Of the versions that were stored without
versioning, the newest *hides* the others: S3 shows only that one, and deleting it deletes them too. `description.py`
has the types that describe both sides.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from dfs_core.s3_import.description import LocalHistory, LocalVersion, Lock, SourceVersion

_STRONGER_RETENTION = "a retention that is weaker than the one in the cluster"


class Rules(NamedTuple):
    """The options of a comparison.

    The first three stand for --versions, --delete and --replace. `keeps_versions` is false if the local folder has no
    versioning, so that its older versions expire. `has_locks` says that the source bucket is known to have Object Lock;
    otherwise a retention that exists only in the cluster is no difference.
    """

    every_version: bool = False
    delete: bool = False
    replace: bool = False
    keeps_versions: bool = True
    has_locks: bool = False


class Skip(Enum):
    """What has happened to a key in the cluster, so that only an import with --replace adds versions to it."""

    CHANGED = "was changed in the cluster"
    DELETED = "was deleted in the cluster"
    PURGED = "was deleted permanently in the cluster after an earlier import"
    NEVER_IMPORTED = "was stored in the cluster, not by an import"
    OTHER_SOURCE = "was imported from another source"


class Fate(Enum):
    """Whether a local version or delete marker stays or goes, and why. `version_fates.py` has the table of cases."""

    # It stays, and is no difference.
    EQUAL = auto()  # it equals a version of the source, and is in the right place
    LEFT_ALONE = auto()  # it is not judged, or is a delete marker that must keep hiding a version

    # It goes.
    SUPERSEDED = auto()  # another copy of the same version of the source takes its place
    DELETED = auto()  # the source has deleted it
    REPLACED = auto()  # it is the cluster's own delete marker, and --replace is given

    # It stays, although the source does not have it.
    NEEDS_DELETE = auto()  # only --delete would remove it
    OWN_DATA = auto()  # no import of this source stored it, so none removes it
    OWN_MARKER = auto()  # it is a delete marker that no import is known to have added
    OWN_LOCK = auto()  # it has a retention or legal hold that was set in the cluster

    # It should go, but no import can remove it.
    COMPLIANCE_LOCK = auto()
    HIDES_OWN_DATA = auto()  # the older versions that it hides would go with it


REMOVED_FATES = (Fate.SUPERSEDED, Fate.DELETED, Fate.REPLACED)
_LIMITATION_OF_FATE = {
    Fate.COMPLIANCE_LOCK: "the removal of versions that are locked in compliance mode in the cluster",
    Fate.HIDES_OWN_DATA: "the removal of versions that hide older files of the cluster",
}


class StrongerLock(Enum):
    """Why a local version keeps a stronger lock than it has at the source."""

    OWN = auto()  # the lock was set in the cluster; that counts as a difference
    UNAVOIDABLE = auto()  # the retention is in compliance mode, or the source is not known to have Object Lock


class Append(NamedTuple):
    """A version or delete marker to add. `content` is a local version with the same data; `own_lock` is inherited."""

    version: SourceVersion
    content: LocalVersion | None = None
    own_lock: Lock = Lock()
    only_moves: bool = False  # it is unchanged, and is appended only to keep the order of the versions

    @property
    def inherits_stronger_lock(self) -> bool:
        source_lock = self.version.described.lock
        return self.own_lock != Lock() and self.own_lock.raised_to(source_lock) != source_lock


class LockChange(NamedTuple):
    """A change of the lock of `version` to `lock`, of which `imported` comes from the source."""

    version: LocalVersion
    lock: Lock
    imported: Lock


class Steps(NamedTuple):
    """The changes of one key, in the order in which they run. After any of them, the next comparison finds the rest."""

    adopted: Sequence[LocalVersion] = ()  # delete markers and locks that are only recorded as imported
    locks: Sequence[LockChange] = ()
    null_marker: int | None = None  # a new value for `LocalHistory.null_marker`
    appends: Sequence[Append] = ()
    removals: Sequence[LocalVersion] = ()  # oldest first

    @property
    def changes_key(self) -> bool:
        """Whether S3 clients can see the effect of a step."""
        return bool(self.locks or self.appends or self.removals) or self.null_marker is not None


@dataclass(frozen=True)
class KeyDiff:
    """The difference of one key, with both descriptions and the steps that the rules allow."""

    key: str
    source: Sequence[SourceVersion]
    local: LocalHistory

    differences: Sequence[str] = ()  # in words
    skip: Skip | None = None
    fates: Mapping[int, Fate] = field(default_factory=dict)  # by version number; a version without one is left alone
    steps: Steps = field(default_factory=Steps)

    stronger_locks: frozenset[StrongerLock] = frozenset()  # of the versions that stay
    purged: int = 0  # older versions of the source that are left out, because of a permanent deletion in the cluster
    foreign: str = ""  # set if the key has data that no import of this source stored; says where it is from

    def versions(self, fate: Fate) -> list[LocalVersion]:
        """Return the local versions that have the fate `fate`, oldest first."""
        return [version for version in self.local.shown if self.fates.get(version.number) is fate]

    def count(self, fate: Fate) -> int:
        return list(self.fates.values()).count(fate)

    def has(self, fate: Fate) -> bool:
        return fate in self.fates.values()

    @property
    def is_deleted_here(self) -> bool:
        """Whether the object or some of its versions are not copied because of a deletion in the cluster."""
        if self.skip is None:
            return self.purged > 0
        return self.skip in (Skip.DELETED, Skip.PURGED)

    @property
    def keeps_own_lock(self) -> bool:
        """Whether a lock stays that was set in the cluster, on its version or on a new copy of that version."""
        if self.has(Fate.OWN_LOCK) or StrongerLock.OWN in self.stronger_locks:
            return True
        return any(append.inherits_stronger_lock for append in self.steps.appends)

    @property
    def has_leftovers(self) -> bool:
        """Whether versions stay that should be removed, but cannot be."""
        return any(self.has(fate) for fate in _LIMITATION_OF_FATE)

    @property
    def limitations(self) -> set[str]:
        """The differences that no import can remove, in words."""
        limitations = {text for fate, text in _LIMITATION_OF_FATE.items() if self.has(fate)}
        if StrongerLock.UNAVOIDABLE in self.stronger_locks:
            limitations.add(_STRONGER_RETENTION)
        return limitations
