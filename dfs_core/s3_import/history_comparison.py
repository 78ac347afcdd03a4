"""Compare all versions and delete markers of a key, for an import with --versions.

`compare_history` has these stages:

1. It leaves out the versions that cannot or must not be imported (`_scope`).
2. It finds the local versions that are right as they are (`version_matching.py`).
3. It decides whether the key is skipped (`_skip`), and gives each local version its fate (`version_fates.py`).
4. It appends the missing versions. If none is missing, it checks that the right version will be current (`_repair`).
5. It compares the locks and ids of the versions that stay.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from dfs_core.gateway.s3.buckets import NULL
from dfs_core.s3_import.description import Author, LocalHistory, LocalVersion, Lock, SourceVersion
from dfs_core.s3_import.key_diff import REMOVED_FATES, Append, Fate, KeyDiff, Rules, Skip, Steps
from dfs_core.s3_import.version_comparison import (
    MISSING,
    NEW_MARKER,
    NOT_AT_SOURCE,
    compare_locks,
    current_difference,
    differing_aspects,
    differs_in,
    foreign_origin,
    is_local_change,
    local_change,
    own_lock_of,
    plan_append,
)
from dfs_core.s3_import.version_fates import decide_fates, fate_if_superseded
from dfs_core.s3_import.version_matching import Matching, source_indexes
from dfs_core.util.format import counted

_DIFFERENT_VERSIONS = "has different versions"
# The fates of the versions that the source does not have, apart from those that no import can remove.
_EXTRA_FATES = (Fate.DELETED, Fate.REPLACED, Fate.NEEDS_DELETE, Fate.OWN_DATA, Fate.OWN_MARKER, Fate.OWN_LOCK)


def compare_history(key: str, source: Sequence[SourceVersion], local: LocalHistory, rules: Rules) -> KeyDiff:
    """Compare the versions `source`, oldest first, with the history of the local key `key`."""
    scope = _scope(source, local.shown, rules)
    matching = Matching(scope.source, scope.local)
    skip = _skip(scope, matching, local, rules)
    fates = decide_fates(matching, rules, skip)
    differences = _history_differences(scope, matching, local, skip, fates)

    appends: list[Append] = []
    if skip is None and matching.missing:
        appends = [_append(matching, index) for index in matching.missing]
    elif skip is None:
        repair = _repair(matching, fates, rules)
        appends += repair.appends
        differences += repair.differences
        fates |= repair.fates

    equal = _with_fate(matching, fates, Fate.EQUAL)
    locks = compare_locks(_copies_that_stay(matching, equal, skip), rules)
    differences += locks.differences
    null_marker = _new_null_marker(equal, matching.source, local)
    if null_marker is not None:
        differences.append(differs_in("version id"))

    steps = Steps(
        adopted=[*locks.unrecorded, *_unrecorded_markers(matching, fates)],
        locks=locks.changes,
        null_marker=null_marker,
        appends=appends,
        removals=_with_fate(matching, fates, *REMOVED_FATES),
    )
    return KeyDiff(
        key,
        source,
        local,
        differences=list(dict.fromkeys(differences)),
        skip=skip,
        fates=fates,
        steps=steps,
        stronger_locks=locks.stronger,
        purged=scope.purged,
        foreign=foreign_origin(_with_fate(matching, fates, Fate.OWN_DATA)),
    )


def _with_fate(matching: Matching, fates: Mapping[int, Fate], *wanted: Fate) -> list[LocalVersion]:
    return [version for version in matching.local if fates[version.number] in wanted]


def _append(matching: Matching, index: int) -> Append:
    newest = matching.local[-1] if matching.local else None
    return plan_append(matching.source[index], matching.copies[index], newest)


# -- the versions that are compared


class _Scope(NamedTuple):
    """The versions of both sides that are compared. To *purge* is to delete permanently in the cluster."""

    source: Sequence[SourceVersion]
    local: Sequence[LocalVersion]
    purged: int = 0  # the number of older versions that `source` lacks, because they were purged
    is_object_purged: bool = False  # an import would bring back the object itself, and not only older versions


def _scope(source: Sequence[SourceVersion], local: Sequence[LocalVersion], rules: Rules) -> _Scope:
    scope = _Scope(_importable(source, local), local)
    if not rules.keeps_versions:
        scope = _without_expired(scope)
    if not rules.replace:
        scope = _without_purged(scope)
    return scope


def _importable(source: Sequence[SourceVersion], local: Sequence[LocalVersion]) -> list[SourceVersion]:
    """Leave out the versions that can be neither read nor found in the cluster.

    A delete marker takes the place of such a current version, since an older one would otherwise pass for it.
    """
    importable = [version for version in source if not version.obstacle or _has_copy(version, local)]
    if not importable:
        return []
    lacks_current = importable[-1] is not source[-1]
    if lacks_current and not importable[-1].described.removed:
        importable.append(NEW_MARKER)
    return importable


def _has_copy(wanted: SourceVersion, local: Sequence[LocalVersion]) -> bool:
    return any(version.author is not Author.LOCAL and version.described.is_same(wanted.described) for version in local)


def _without_expired(scope: _Scope) -> _Scope:
    """Compare only from the newest imported version on. Versions before it would expire again."""
    indexes = source_indexes(scope.source, scope.local)
    for local_index, version in reversed(list(enumerate(scope.local))):
        if not version.removed and version.number in indexes:
            source_index = indexes[version.number]
            return _Scope(scope.source[source_index:], scope.local[local_index:])
    return scope


def _without_purged(scope: _Scope) -> _Scope:
    """Leave out the versions that were purged, and the older ones that the cluster does not have.

    An import without --versions has not stored the older ones, but a user who purges a file means these too.
    """
    purged_indexes = [index for index, version in enumerate(scope.source) if version.purged]
    if not purged_indexes:
        return scope
    copied_indexes = set(source_indexes(scope.source, scope.local).values())
    remaining = [
        version
        for index, version in enumerate(scope.source)
        if index > purged_indexes[-1] or index in copied_indexes or version.described.removed
    ]
    left_out = len(scope.source) - len(remaining)
    if not left_out:
        return scope
    only_markers_return = not scope.local and all(version.described.removed for version in remaining)
    if scope.source[-1].purged or only_markers_return:
        return scope._replace(is_object_purged=True)
    return scope._replace(source=remaining, purged=left_out)


# -- skipping


def _skip(scope: _Scope, matching: Matching, history: LocalHistory, rules: Rules) -> Skip | None:
    """Return why no version may be appended to the key, or None if versions may be."""
    if not rules.replace and _is_changed_in_cluster(matching, history.newest):
        return local_change(history)
    if scope.is_object_purged:
        return Skip.PURGED
    return None


def _is_changed_in_cluster(matching: Matching, newest: LocalVersion | None) -> bool:
    if newest is None or not matching.source:
        return False
    wanted = matching.source[-1]
    if newest.removed:
        return not matching.is_imported(newest) and not wanted.described.removed
    if matching.is_copy(newest) and not newest.revoked:
        return False
    return is_local_change(newest, wanted)


# -- differences in words


def lacks_purged(count: int) -> str:
    return f"lacks {counted(count, 'older version')} after a permanent deletion in the cluster"


def _history_differences(
    scope: _Scope, matching: Matching, history: LocalHistory, skip: Skip | None, fates: Mapping[int, Fate]
) -> list[str]:
    """Return in words which versions are missing in the cluster, and whether it has others."""
    differences = []
    if scope.is_object_purged:
        differences.append(Skip.PURGED.value)
    if scope.purged:
        differences.append(lacks_purged(scope.purged))
    if skip not in (None, Skip.PURGED):
        differences.append(current_difference(history, matching.source[-1]))
    if matching.missing and not scope.is_object_purged:
        differences.append(_first_missing_difference(matching))
    if _with_fate(matching, fates, *_EXTRA_FATES):
        differences.append(_DIFFERENT_VERSIONS if matching.source else NOT_AT_SOURCE)
    if not differences and _with_fate(matching, fates, Fate.SUPERSEDED):  # an interrupted import has left them
        differences.append(_DIFFERENT_VERSIONS)
    return differences


def _first_missing_difference(matching: Matching) -> str:
    index = matching.missing[0]
    wanted = matching.source[index]
    copies = matching.copies[index]
    if copies and not wanted.described.removed:
        aspects = differing_aspects(copies[-1], wanted)
        if aspects:
            return differs_in(*aspects)
    if any(not version.removed for version in matching.local):
        return _DIFFERENT_VERSIONS
    return MISSING


# -- the current version


class _Repair(NamedTuple):
    """Additions to a comparison that keep a wrong version from being current after the removals."""

    differences: Sequence[str] = ()
    appends: Sequence[Append] = ()
    fates: Mapping[int, Fate] = {}


def _repair(matching: Matching, fates: Mapping[int, Fate], rules: Rules) -> _Repair:
    """Check the version that would be current after the removals, for a key that lacks no version of the source."""
    staying = [version for version in matching.local if fates[version.number] not in REMOVED_FATES]
    if not staying:
        return _Repair()
    if matching.source:
        return _restore_current(matching, staying[-1], rules)
    return _keep_deleted(matching, staying[-1], rules)


def _restore_current(matching: Matching, next_current: LocalVersion, rules: Rules) -> _Repair:
    """Append the source's current version again if `next_current`, which must stay, would be current in its place."""
    right_current = matching.matched[-1]
    if next_current is right_current or (next_current.removed and right_current.removed):
        return _Repair()
    is_gone_at_source = next_current.author is Author.THIS_SOURCE and not matching.is_copy(next_current)
    if is_gone_at_source and next_current is matching.local[-1] and not rules.delete:
        return _Repair()  # it is current already, and only --delete takes an imported version away
    return _Repair(
        differences=["has another current version"],
        appends=[_append(matching, len(matching.source) - 1)],
        fates={right_current.number: fate_if_superseded(right_current)},
    )


def _keep_deleted(matching: Matching, next_current: LocalVersion, rules: Rules) -> _Repair:
    """Hide `next_current`, which must stay although the source does not have the key, below a delete marker."""
    if next_current.removed:
        return _Repair()
    current = matching.local[-1]
    if current.removed:  # the marker was to be removed
        return _Repair(fates={current.number: Fate.LEFT_ALONE})
    would_reappear = next_current is not current
    should_be_deleted = rules.delete and next_current.author is Author.THIS_SOURCE
    if would_reappear or should_be_deleted:
        return _Repair(differences=[NOT_AT_SOURCE], appends=[Append(NEW_MARKER)])
    return _Repair()


# -- locks and delete markers that stay


def _copies_that_stay(
    matching: Matching, equal: Sequence[LocalVersion], skip: Skip | None
) -> Iterator[tuple[LocalVersion, SourceVersion, Lock]]:
    """Yield the arguments for `compare_locks`. A version that is appended gets its lock with that step instead."""
    for index, wanted in enumerate(matching.source):
        if wanted.described.removed or wanted.obstacle:
            continue
        copies = matching.copies[index]
        if index < len(equal):  # `equal` corresponds to the source's oldest versions, in order
            yield equal[index], wanted, own_lock_of(copies)
        elif skip and copies:
            yield copies[-1], wanted, own_lock_of(copies)


def _new_null_marker(
    equal: Sequence[LocalVersion], source: Sequence[SourceVersion], history: LocalHistory
) -> int | None:
    """Return the new value for `LocalHistory.null_marker`, or None if the recorded one is right.

    The value is the number of the delete marker whose id at the source is `null`, or 0 if there is none.
    """
    wanted_number = 0
    recorded_number = 0
    for version, at_source in zip(equal, source, strict=False):
        if not version.removed or version.is_null:  # a marker without versioning has that id by itself
            continue
        if at_source.listed.version_id == NULL:
            wanted_number = version.number
        if version.number == history.null_marker:
            recorded_number = version.number
    if wanted_number == recorded_number:
        return None
    return wanted_number


def _unrecorded_markers(matching: Matching, fates: Mapping[int, Fate]) -> list[LocalVersion]:
    """Return the delete markers that stay and are copies, but are not recorded as imported."""
    markers = [version for version in matching.local if version.removed and fates[version.number] not in REMOVED_FATES]
    return [marker for marker in markers if marker.author is Author.LOCAL and matching.is_copy(marker)]
