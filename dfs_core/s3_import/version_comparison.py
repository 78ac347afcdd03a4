"""Compare single versions of a key with those of the source, put their differences into words, and plan their steps."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from dfs_core.gateway.s3.acls import PUBLIC_READ
from dfs_core.gateway.s3.buckets import NULL
from dfs_core.gateway.s3.metadata import MODIFIED
from dfs_core.s3_import.description import COMPLIANCE, Author, LocalHistory, LocalVersion, Lock, SourceVersion, Version
from dfs_core.s3_import.key_diff import Append, LockChange, Rules, Skip, StrongerLock
from dfs_core.s3_import.provenance import FOLLOWS, FROM
from dfs_core.s3_import.source import SourceObject

IN_CLUSTER = "the cluster"
MISSING = "is missing in the cluster"
NOT_AT_SOURCE = "does not exist at the source"
# A delete marker that the import adds although the source lists none.
NEW_MARKER = SourceVersion(Version(removed=True), SourceObject("", 0, "", 0, removed=True))


# -- differences


def differing_aspects(copy: LocalVersion, wanted: SourceVersion) -> list[str]:
    """Return what differs between a version and its local copy, apart from the lock, which can change in place."""
    if wanted.obstacle:
        return []
    here = copy.described
    there = wanted.described
    aspects = []
    if there.metadata != here.metadata:
        aspects.append("metadata")
    if there.tags is not None and there.tags != here.tags:
        aspects.append("tags")
    if there.acl is not None and there.acl != here.acl:
        aspects.append("ACL")
    if there.id and there.id != _id_at_source(copy):
        aspects.append("version id")
    if MODIFIED not in copy.entry.attributes:  # release 0.7.0 did not show it to S3 clients
        aspects.append("mtime")
    return aspects


def _id_at_source(copy: LocalVersion) -> str:
    """Return the source's version id under which S3 clients find a local copy, or "" if there is none."""
    if copy.described.id:
        return copy.described.id
    return NULL if copy.is_null else ""


def differs_in(*aspects: str) -> str:
    return f"differs from the source in {', '.join(aspects)}"


def current_difference(history: LocalHistory, wanted: SourceVersion) -> str:
    """Return in words how the current local version differs from `wanted`, the current version of the source."""
    newest = history.newest
    if newest is None or newest.removed:
        return MISSING
    if newest.author is Author.LOCAL:
        return local_change(history).value
    if newest.described.is_same(wanted.described):
        aspects = differing_aspects(newest, wanted) or ["its versions"]
        return differs_in(*aspects)
    if newest.described.has_content_of(wanted.described):
        return differs_in("mtime")
    return differs_in("content")


# -- changes in the cluster


def is_local_change(newest: LocalVersion, wanted: SourceVersion) -> bool:
    """Return whether appending `wanted` would undo something that no import of this source has done."""
    if newest.revoked and wanted.described.acl == PUBLIC_READ:
        return True
    if newest.author is Author.OTHER_SOURCE:
        return not newest.described.is_same(wanted.described)
    return newest.author is Author.LOCAL


def local_change(history: LocalHistory) -> Skip:
    """Return what has happened in the cluster to a key that an import must not overwrite."""
    assert history.newest is not None
    if history.newest.removed:
        return Skip.DELETED
    if history.newest.author is Author.OTHER_SOURCE:
        return Skip.OTHER_SOURCE
    if history.fingerprints:  # an import has stored one of its versions
        return Skip.CHANGED
    return Skip.NEVER_IMPORTED


def foreign_origin(versions: Sequence[LocalVersion]) -> str:
    """Return the origin of the newest data in `versions` that no import of this source stored, or "" if it has none."""
    for version in reversed(versions):
        if version.removed or version.author is Author.THIS_SOURCE:
            continue
        if version.author is Author.LOCAL:
            return IN_CLUSTER
        return version.entry.attributes.get(FROM, IN_CLUSTER)
    return ""


# -- appends


def plan_append(wanted: SourceVersion, copies: Sequence[LocalVersion], newest: LocalVersion | None) -> Append:
    """Plan to add a version, given its earlier local `copies`. The key's `newest` version may have the same content."""
    if wanted.described.removed:
        return Append(wanted)
    if copies:
        copy = copies[-1]
        completed = wanted._replace(described=_completed_from(copy, wanted))
        return Append(completed, copy, own_lock_of(copies), only_moves=not differing_aspects(copy, wanted))
    # Only an MD5 proves that another upload has the same content.
    if newest is not None and wanted.listed.has_md5_etag and newest.described.has_content_of(wanted.described):
        return Append(wanted, newest)
    return Append(wanted)


def _completed_from(copy: LocalVersion, wanted: SourceVersion) -> Version:
    """Return the description of `wanted`, in which the parts that the source does not reveal are those of `copy`."""
    if wanted.obstacle:
        return copy.described
    described = wanted.described
    if described.tags is None:
        described = described._replace(tags=copy.described.tags)
    if described.acl is None:
        described = described._replace(acl=copy.described.acl)
    return described


# -- locks


class LockDiff(NamedTuple):
    """How the locks of the versions that stay differ. The locks of `unrecorded` are to be recorded as imported."""

    changes: list[LockChange]
    unrecorded: list[LocalVersion]
    stronger: frozenset[StrongerLock]

    @property
    def differences(self) -> list[str]:
        if self.changes or StrongerLock.OWN in self.stronger:
            return [differs_in("lock")]
        return []


def own_lock_of(copies: Iterable[LocalVersion]) -> Lock:
    """Return the lock that no import may weaken, for a version that has these local copies."""
    lock = Lock()
    for copy in copies:
        lock = lock.raised_to(copy.own_lock)
    return lock


def compare_locks(versions: Iterable[tuple[LocalVersion, SourceVersion, Lock]], rules: Rules) -> LockDiff:
    """Plan to give local copies the locks of the source, without weakening the locks that were set in the cluster.

    Each item of `versions` has a copy, its version at the source, and the lock that must not be weakened.
    """
    changes = []
    unrecorded = []
    stronger = set()
    for copy, wanted, own_lock in versions:
        source_lock = wanted.described.lock
        new_lock = own_lock.raised_to(source_lock)
        if new_lock != copy.described.lock:
            is_hold_imported = source_lock.hold and not own_lock.hold  # a hold of both sides stays the cluster's own
            imported = source_lock._replace(hold=is_hold_imported)
            changes.append(LockChange(copy, new_lock, imported))
        elif new_lock == source_lock and _may_be_from_older_import(copy, own_lock):
            unrecorded.append(copy)
        if new_lock != source_lock:
            stronger.add(_why_stronger(new_lock, source_lock, rules))
    return LockDiff(changes, unrecorded, frozenset(stronger))


def _may_be_from_older_import(copy: LocalVersion, own_lock: Lock) -> bool:
    """Return whether a lock may count as the cluster's own only because releases before 0.10.0 recorded no locks."""
    if FOLLOWS in copy.entry.attributes or own_lock == Lock():
        return False
    return own_lock.hold or own_lock.mode != COMPLIANCE  # a retention in compliance mode always counts as own


def _why_stronger(lock: Lock, source_lock: Lock, rules: Rules) -> StrongerLock:
    if lock.hold != source_lock.hold:
        return StrongerLock.OWN
    if lock.mode == COMPLIANCE or not rules.has_locks:
        return StrongerLock.UNAVOIDABLE
    return StrongerLock.OWN
