"""Compare one key at the source and in the cluster. `key_diff.py` describes the result.

With --versions, `history_comparison.py` compares all versions. Otherwise only the current version counts, and older
local versions are left alone. The first row that fits decides:

| at the source | in the cluster | result |
|---|---|---|
| nothing | nothing, or deleted | equal |
| nothing | imported from this source | deleted with --delete, by a delete marker |
| nothing | anything else | differs, and stays |
| cannot be imported | anything | stays |
| a version | an equal copy | equal, apart from the lock |
| a version | changed or deleted, even permanently | skipped, unless --replace is given |
| a version | anything else | the version is appended |
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from dfs_core.s3_import.description import Author, LocalHistory, LocalVersion, SourceVersion
from dfs_core.s3_import.history_comparison import compare_history
from dfs_core.s3_import.key_diff import Append, Fate, KeyDiff, Rules, Skip, Steps
from dfs_core.s3_import.version_comparison import (
    NEW_MARKER,
    NOT_AT_SOURCE,
    compare_locks,
    current_difference,
    differing_aspects,
    foreign_origin,
    is_local_change,
    local_change,
    plan_append,
)


def diff_key(key: str, source: Sequence[SourceVersion], local: LocalHistory, rules: Rules) -> KeyDiff:
    """Compare the versions `source`, oldest first, with the history of the local key `key`."""
    if rules.every_version:
        return compare_history(key, source, local, rules)
    if not source:
        return _compare_absent(key, local, rules)
    return _compare_current(key, source, local, rules)


def _compare_absent(key: str, local: LocalHistory, rules: Rules) -> KeyDiff:
    """Compare a key that the source does not have."""
    base = KeyDiff(key, (), local, foreign=foreign_origin(local.shown))
    newest = local.newest
    if newest is None or newest.removed:
        return base
    if newest.author is not Author.THIS_SOURCE:
        return replace(base, differences=[NOT_AT_SOURCE])
    if not rules.delete:
        return replace(base, differences=[NOT_AT_SOURCE], fates={newest.number: Fate.NEEDS_DELETE})
    steps = Steps(appends=[Append(NEW_MARKER)])
    return replace(base, differences=[NOT_AT_SOURCE], fates={newest.number: Fate.DELETED}, steps=steps)


def _compare_current(key: str, source: Sequence[SourceVersion], local: LocalHistory, rules: Rules) -> KeyDiff:
    """Compare the current versions of a key that the source has."""
    wanted = source[-1]
    copy = _current_copy(local, wanted)
    other_versions = [version for version in local.shown if version is not copy]
    base = KeyDiff(key, source, local, foreign=foreign_origin(other_versions))

    if wanted.obstacle:
        if copy is None:
            return base
        return replace(base, fates={copy.number: Fate.EQUAL})

    if copy is not None and not differing_aspects(copy, wanted):
        locks = compare_locks([(copy, wanted, copy.own_lock)], rules)
        return replace(
            base,
            differences=locks.differences,
            fates={copy.number: Fate.EQUAL},
            steps=Steps(adopted=locks.unrecorded, locks=locks.changes),
            stronger_locks=locks.stronger,
        )

    difference = Skip.PURGED.value if wanted.purged else current_difference(local, wanted)
    if skip := _skip(local, wanted, rules):
        return replace(base, differences=[difference], skip=skip)
    copies = [copy] if copy else []
    append = plan_append(wanted, copies, local.newest)
    return replace(base, differences=[difference], steps=Steps(appends=[append]))


def _current_copy(local: LocalHistory, wanted: SourceVersion) -> LocalVersion | None:
    """Return the current local version if it is the same upload as `wanted`, and otherwise None."""
    if local.newest is not None and local.newest.described.is_same(wanted.described):
        return local.newest
    return None


def _skip(local: LocalHistory, wanted: SourceVersion, rules: Rules) -> Skip | None:
    """Return why `wanted` must not be appended, or None if it may be."""
    if rules.replace:
        return None
    if local.newest is not None and is_local_change(local.newest, wanted):
        return local_change(local)
    if wanted.purged:
        return Skip.PURGED
    return None
