"""Decide which local versions of a key an import with --versions deletes permanently.

`version_matching.py` defines *matched* and *copy*. For each local version, the first row that fits gives its `Fate`.
An empty first cell repeats the one above it, and an empty condition always fits.

| local version | condition | fate | goes |
|---|---|---|---|
| matched | | EQUAL | |
| any other | the key is skipped as purged | LEFT_ALONE | |
| another copy | the key is skipped | LEFT_ALONE | |
| | it cannot be removed | COMPLIANCE_LOCK, HIDES_OWN_DATA | |
| | | SUPERSEDED | yes |
| the current delete marker | the source lacks the key, and a version cannot be removed | LEFT_ALONE | |
| the cluster's own data | | OWN_DATA | |
| the cluster's own delete marker | --replace may remove it | REPLACED | yes |
| | | OWN_MARKER | |
| imported, but gone at the source | it cannot be removed | COMPLIANCE_LOCK, HIDES_OWN_DATA | |
| | it was locked in the cluster | OWN_LOCK | |
| | --delete, or it is a marker above the source's current object | DELETED | yes |
| | | NEEDS_DELETE | |

`history_comparison.py` then checks which version would be current, and may correct one fate.
"""

from __future__ import annotations

from dfs_core.s3_import.description import COMPLIANCE, LocalVersion, Lock
from dfs_core.s3_import.key_diff import Fate, Rules, Skip
from dfs_core.s3_import.version_matching import Matching


def decide_fates(matching: Matching, rules: Rules, skip: Skip | None) -> dict[int, Fate]:
    """Return the fate of each local version, by version number."""
    table = _FateTable(matching, rules, skip)
    return {version.number: table.fate_of(version) for version in matching.local}


def fate_if_superseded(copy: LocalVersion) -> Fate:
    return _fate_if_unremovable(copy) or Fate.SUPERSEDED


def _fate_if_unremovable(version: LocalVersion) -> Fate | None:
    """Return the fate that says why a version cannot be deleted, or None if it can be."""
    if version.described.lock.mode == COMPLIANCE:
        return Fate.COMPLIANCE_LOCK
    if version.hides_own:
        return Fate.HIDES_OWN_DATA
    return None


class _FateTable:
    """The table of the module's docstring, for one key."""

    def __init__(self, matching: Matching, rules: Rules, skip: Skip | None) -> None:
        self._matching = matching
        self._rules = rules
        self._skip = skip
        self._matched_numbers = {version.number for version in matching.matched}
        self._has_own_data = any(not (version.removed or matching.is_imported(version)) for version in matching.local)

    def fate_of(self, version: LocalVersion) -> Fate:
        if version.number in self._matched_numbers:
            return Fate.EQUAL
        if self._skip is Skip.PURGED:
            # Without the source's current version, a removal could make a version current that is so on neither side.
            return Fate.LEFT_ALONE
        if self._matching.is_copy(version):
            if self._skip:  # no new copy is appended
                return Fate.LEFT_ALONE
            return fate_if_superseded(version)
        if self._is_marker_above_unremovable(version):
            return Fate.LEFT_ALONE
        if not self._matching.is_imported(version):
            return self._fate_of_own(version)
        return self._fate_of_gone(version)

    def _fate_of_own(self, version: LocalVersion) -> Fate:
        if not version.removed:
            return Fate.OWN_DATA
        if not self._rules.replace or version.hides_own:
            return Fate.OWN_MARKER
        if self._matching.source:
            return Fate.REPLACED
        # The source does not have the key, so its marker goes only together with all of its data.
        if self._rules.delete and not self._has_own_data:
            return Fate.REPLACED
        return Fate.OWN_MARKER

    def _fate_of_gone(self, version: LocalVersion) -> Fate:
        """Return the fate of an imported version that the source no longer has."""
        if unremovable := _fate_if_unremovable(version):
            return unremovable
        if version.own_lock != Lock():
            return Fate.OWN_LOCK
        if self._rules.delete or self._is_marker_above_current(version):
            return Fate.DELETED
        return Fate.NEEDS_DELETE

    def _is_marker_above_unremovable(self, version: LocalVersion) -> bool:
        """Return whether `version` is the delete marker of a key that the source lacks, but that cannot be emptied."""
        local = self._matching.local
        if self._matching.source or not version.removed or version is not local[-1]:
            return False
        return any(_fate_if_unremovable(other) for other in local)

    def _is_marker_above_current(self, version: LocalVersion) -> bool:
        """Return whether `version` is a delete marker that the source has removed, so that the object exists again."""
        matching = self._matching
        if not version.removed or self._skip or not matching.source or matching.missing:
            return False
        current = matching.matched[-1]
        return not current.removed and version.number > current.number
