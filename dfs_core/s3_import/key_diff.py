"""Compute how one key differs between the source and the cluster, and the steps that make it equal.

The cluster can only append a version, delete one, and change a lock. To change an older version, or to insert one, that
version and all newer ones are appended again, sharing the chunks of their earlier copies. These *superseded* copies are
then deleted. The steps run in this order: locks, appends, and removals from the oldest on. After any of them, the next
comparison finds the rest.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import reduce
from typing import NamedTuple

from dfs_core.gateway.s3.acls import PUBLIC_READ
from dfs_core.gateway.s3.buckets import NULL
from dfs_core.gateway.s3.metadata import MODIFIED
from dfs_core.s3_import.description import COMPLIANCE, Author, LocalHistory, LocalVersion, Lock, SourceVersion, Version
from dfs_core.s3_import.provenance import FOLLOWS, FROM
from dfs_core.s3_import.source import SourceObject
from dfs_core.util.format import counted

IN_CLUSTER = "the cluster"
CHANGED = "was changed in the cluster"
_DELETED, _PURGED = "was deleted in the cluster", "was deleted permanently in the cluster after an earlier import"
_MARKER = SourceVersion(Version(removed=True), SourceObject("", 0, "", 0, removed=True))
_MISSING, _NOT_THERE = "is missing in the cluster", "does not exist at the source"
_LOCKED_LEFTOVER = "the removal of versions that are locked in compliance mode in the cluster"
_HIDING_LEFTOVER = "the removal of versions that hide older files of the cluster"
_LONGER_RETENTION = "a retention that is weaker than the one in the cluster"


class Rules(NamedTuple):
    """The options of a comparison.

    `keeps_versions` is false if the local folder has no versioning, so that its older versions expire. `has_locks` says
    that the source bucket is known to have Object Lock; otherwise a local retention is expected.
    """

    every_version: bool = False
    delete: bool = False
    replace: bool = False
    keeps_versions: bool = True
    has_locks: bool = False


class Append(NamedTuple):
    """A version or delete marker to add. `content` is a local version with the same data; `own_lock` is inherited."""

    version: SourceVersion
    content: LocalVersion | None = None
    own_lock: Lock = Lock()
    only_moves: bool = False  # it is unchanged, and is appended only to keep the order of the versions


class LockChange(NamedTuple):
    """A change of the lock of `version` to `lock`, of which `imported` comes from the source."""

    version: LocalVersion
    lock: Lock
    imported: Lock


@dataclass
class KeyDiff:
    """The difference of one key, with both descriptions and the steps that the rules allow."""

    key: str
    source: Sequence[SourceVersion]
    local: LocalHistory
    differences: list[str] = field(default_factory=list)
    limitations: set[str] = field(default_factory=set)  # differences that no import can remove

    locks: list[LockChange] = field(default_factory=list)
    appends: list[Append] = field(default_factory=list)
    removals: list[LocalVersion] = field(default_factory=list)
    adopted: list[LocalVersion] = field(default_factory=list)  # markers and locks to record as imported
    null_marker: int | None = None  # a new value for `LocalHistory.null_marker`

    equal: int = 0  # source versions that need no append
    removed: int = 0  # versions that the steps remove because the source has deleted them
    dropped: int = 0  # those of them that have data, unlike delete markers
    left: int = 0  # versions that only --delete would remove
    kept: str = ""  # says what has happened to the key in the cluster, if it is skipped for that reason
    purged: int = 0  # older versions that are left out, although the key is not skipped (`_without_purged`)
    kept_lock: bool = False  # a lock that was set in the cluster stays
    own_marker: bool = False  # a delete marker stays that no import is known to have added
    own_versions: list[LocalVersion] = field(default_factory=list)  # no import of this source stored or removes them
    foreign: str = ""  # set if the key has data that no import of this source stored; says where it is from

    @property
    def has_steps(self) -> bool:
        return bool(self.locks or self.appends or self.removals) or self.null_marker is not None

    @property
    def is_deleted_here(self) -> bool:
        """Whether the object or some of its versions are not copied because of a deletion in the cluster."""
        return self.kept in (_DELETED, _PURGED) or bool(self.purged and not self.kept)

    @property
    def has_leftovers(self) -> bool:
        """Whether versions stay that should be removed, but cannot be."""
        return bool(self.limitations & {_LOCKED_LEFTOVER, _HIDING_LEFTOVER})

    def differs(self, text: str) -> None:
        if text not in self.differences:
            self.differences.append(text)


def diff_key(key: str, source: Sequence[SourceVersion], local: LocalHistory, rules: Rules) -> KeyDiff:
    """Compare the versions `source`, oldest first, with the history of the local key `key`."""
    diff = KeyDiff(key, source, local)
    if rules.every_version:
        _HistoryComparison(diff, rules).run()
    else:
        _compare_current(diff, rules)
    for step in diff.appends:  # a version that is stored again takes over the lock that was set in the cluster
        there = step.version.described.lock
        diff.kept_lock |= step.own_lock != Lock() and step.own_lock.raised_to(there) != there
    return diff


def _compare_current(diff: KeyDiff, rules: Rules) -> None:
    """Compare only the current version. Older local versions are left alone."""
    newest, wanted = diff.local.newest, diff.source[-1] if diff.source else None
    same = newest is not None and wanted is not None and newest.described.is_same(wanted.described)
    _note_foreign(diff, (each for each in diff.local.shown if not (same and each is newest)))
    if wanted is None:
        if newest is not None and not newest.removed:
            diff.differs(_NOT_THERE)
            if newest.author is Author.THIS_SOURCE:
                diff.appends += [Append(_MARKER)] * rules.delete
                diff.removed, diff.left = (1, 0) if rules.delete else (0, 1)
                diff.dropped = diff.removed
    elif wanted.obstacle:
        diff.equal = int(same)
    elif newest is not None and same and not _aspects(newest, wanted):
        diff.equal = 1
        _compare_lock(diff, rules, newest, wanted, newest.own_lock)
    else:
        diff.differs(_PURGED if wanted.purged else _describe(diff.local, wanted))
        if newest is not None and _is_local_change(newest, wanted) and not rules.replace:
            diff.kept = _local_change(diff.local)
        elif wanted.purged and not rules.replace:
            diff.kept = _PURGED
        else:
            copies = [newest] if newest is not None and same else []
            diff.appends.append(_append(wanted, copies, [newest] if newest else []))


class _HistoryComparison:
    """The comparison of all versions and delete markers of a key."""

    def __init__(self, diff: KeyDiff, rules: Rules) -> None:
        self._diff, self._rules = diff, rules
        self._source, self._shown = _importable(diff.source, diff.local.shown), list(diff.local.shown)
        if not rules.keeps_versions:
            self._skip_expired()
        self._is_purged = False  # the key is skipped, because the import would bring the object itself back
        if not rules.replace:
            self._skip_purged()
        self._position = _positions(self._source, self._shown)  # by local version number: its index in `_source`
        self._copies: dict[int, list[LocalVersion]] = defaultdict(list)  # the reverse
        for each in self._shown:
            if each.number in self._position:
                self._copies[self._position[each.number]].append(each)
        self._matched = self._match()
        self._all_imported = all(each.removed or self._is_imported(each) for each in self._shown)

    def _skip_expired(self) -> None:
        """Compare only from the newest imported version on. Versions before it would expire again."""
        positions = _positions(self._source, self._shown)
        known = [at for at, each in enumerate(self._shown) if not each.removed and each.number in positions]
        if known:
            self._source, self._shown = (
                self._source[positions[self._shown[known[-1]].number] :],
                self._shown[known[-1] :],
            )

    def _skip_purged(self) -> None:
        """Leave out the versions that were deleted permanently in the cluster, or else the whole key."""
        rest = _without_purged(self._source, self._shown)
        if not (count := len(self._source) - len(rest)):
            return
        only_markers_return = not self._shown and all(each.described.removed for each in rest)
        self._is_purged = self._source[-1].purged or only_markers_return
        self._diff.differs(_PURGED if self._is_purged else lacks_purged(count))
        if not self._is_purged:
            self._source, self._diff.purged = rest, count

    def _is_imported(self, local: LocalVersion) -> bool:
        return local.author is Author.THIS_SOURCE or local.number in self._position

    def _fits(self, local: LocalVersion, at: int) -> bool:
        wanted = self._source[at]
        if wanted.described.removed:
            return local.removed and self._is_imported(local)
        return self._position.get(local.number) == at and not _aspects(local, wanted)

    def _match(self) -> list[LocalVersion]:
        """Return the local versions that equal the longest possible run of the source's oldest versions."""
        matched, candidates = list[LocalVersion](), iter(self._shown)
        for at in range(len(self._source)):
            if (found := next((each for each in candidates if self._fits(each, at)), None)) is None:
                return matched
            matched.append(found)
        if matched and self._fits(self._shown[-1], len(matched) - 1):  # of equal copies, keep the current one
            matched[-1] = self._shown[-1]
        return matched

    def run(self) -> None:
        diff, source, newest = self._diff, self._source, self._diff.local.newest
        if newest is not None and source and not self._rules.replace and self._is_changed_here(newest):
            diff.kept = _local_change(diff.local)
            diff.differs(_describe(diff.local, source[-1]))
        elif self._is_purged:
            diff.kept = _PURGED
        if (missing := range(len(self._matched), len(source))) and not self._is_purged:
            first, copies = source[missing[0]], self._copies[missing[0]]
            exists = any(not each.removed for each in self._shown)
            changed = _aspects(copies[-1], first) if copies and not first.described.removed else []
            diff.differs(_differs_in(changed) if changed else "has different versions" if exists else _MISSING)
        numbers = {each.number for each in self._matched}
        for each in self._shown:
            # Without the source's current version, a removal could make a version current that is so on neither side.
            if each.number not in numbers and diff.kept != _PURGED:
                self._compare_surplus(each)
        if not diff.kept:
            diff.appends += map(self._append, missing)
            if not source:
                self._keep_deleted()
            elif not missing:
                self._fix_current()
        self._compare_locks()
        self._compare_null_marker()
        diff.equal = len(self._matched)
        gone = {each.number for each in diff.removals}
        diff.removals = [each for each in self._shown if each.number in gone]
        markers = [each for each in self._shown if each.removed and each.number not in gone]
        diff.adopted += [each for each in markers if each.author is Author.LOCAL and self._is_imported(each)]

    def _is_changed_here(self, newest: LocalVersion) -> bool:
        if newest.removed:
            return not self._is_imported(newest) and not self._source[-1].described.removed
        return _is_local_change(newest, self._source[-1]) and (newest.revoked or newest.number not in self._position)

    def _append(self, at: int) -> Append:
        return _append(self._source[at], self._copies[at], self._shown[-1:])

    def _compare_surplus(self, local: LocalVersion) -> None:
        """Decide about a local version that matches none at the source."""
        diff, rules = self._diff, self._rules
        if local.number in self._position:
            if not diff.kept:
                self._remove_superseded(local)
            return
        if local.removed and local is self._shown[-1] and not self._source and any(map(_unremovable, self._shown)):
            return  # it hides a version that cannot be removed
        if not local.removed and local.author is not Author.THIS_SOURCE:
            _note_foreign(diff, [local])
            diff.own_versions.append(local)
        elif local.removed and not self._is_imported(local):
            if rules.replace and (self._source or (rules.delete and self._all_imported)) and not local.hides_own:
                diff.removals.append(local)
            else:
                diff.own_marker = True
        elif limitation := _unremovable(local):
            diff.limitations.add(limitation)
            return
        elif local.own_lock != Lock():
            diff.kept_lock = True
        elif rules.delete or (local.removed and self._hides_current(local)):
            diff.removals.append(local)
            diff.removed += 1
            diff.dropped += not local.removed
        else:
            diff.left += 1
        diff.differs("has different versions" if self._source else _NOT_THERE)

    def _hides_current(self, marker: LocalVersion) -> bool:
        """Return whether the source has undeleted the object by removing this delete marker."""
        if self._diff.kept or not self._source or len(self._matched) < len(self._source):
            return False
        return not self._matched[-1].removed and marker.number > self._matched[-1].number

    def _remove_superseded(self, local: LocalVersion) -> None:
        if limitation := _unremovable(local):
            self._diff.limitations.add(limitation)
        else:
            self._diff.removals.append(local)
            if not self._diff.differences:
                self._diff.differs("has different versions")

    def _remaining(self) -> list[LocalVersion]:
        gone = {each.number for each in self._diff.removals}
        return [each for each in self._shown if each.number not in gone]

    def _fix_current(self) -> None:
        """Append the source's current version again if a version that must stay would be current in its place."""
        top = self._remaining()[-1]
        awaits_delete = top is self._shown[-1] and top.author is Author.THIS_SOURCE and top.number not in self._position
        is_right = top is self._matched[-1] or (top.removed and self._matched[-1].removed)
        if not is_right and not (awaits_delete and not self._rules.delete):
            self._diff.differs("has another current version")
            self._diff.appends.append(self._append(len(self._source) - 1))
            self._remove_superseded(self._matched.pop())

    def _keep_deleted(self) -> None:
        """Keep a delete marker on a key that the source does not have, if a version must stay below it."""
        diff, remaining = self._diff, self._remaining()
        if not remaining or remaining[-1].removed:
            return
        top, newest = remaining[-1], self._shown[-1]
        if newest.removed:
            diff.removals.remove(newest)
            diff.removed -= newest.author is Author.THIS_SOURCE
        elif top is not newest or (self._rules.delete and top.author is Author.THIS_SOURCE):
            diff.differs(_NOT_THERE)
            diff.appends.append(Append(_MARKER))

    def _compare_null_marker(self) -> None:
        """Compare which of the delete markers that stay has the id `null`."""
        wanted = recorded = 0
        for local, there in zip(self._matched, self._source, strict=False):
            if local.removed and not local.is_null:
                wanted = local.number if there.listed.version_id == NULL else wanted
                recorded = local.number if local.number == self._diff.local.null_marker else recorded
        if wanted != recorded:
            self._diff.null_marker = wanted
            self._diff.differs(_differs_in(["version id"]))

    def _compare_locks(self) -> None:
        """Compare the locks of the versions that stay. A version that is appended gets its lock with that step."""
        for at, wanted in enumerate(self._source):
            copies = self._copies[at]
            staying = self._matched[at : at + 1] or (copies[-1:] if self._diff.kept else [])
            if staying and not wanted.described.removed and not wanted.obstacle:
                _compare_lock(self._diff, self._rules, staying[0], wanted, _own_lock(copies))


def _importable(source: Sequence[SourceVersion], shown: Sequence[LocalVersion]) -> list[SourceVersion]:
    """Leave out the versions that can be neither read nor found in the cluster.

    A delete marker takes the place of such a current version, since an older one would otherwise pass for it.
    """
    found = [
        version
        for version in source
        if not version.obstacle
        or any(each.author is not Author.LOCAL and each.described.is_same(version.described) for each in shown)
    ]
    return [*found, _MARKER] if found and found[-1] is not source[-1] and not found[-1].described.removed else found


def _without_purged(source: Sequence[SourceVersion], shown: Sequence[LocalVersion]) -> list[SourceVersion]:
    """Leave out the versions that were deleted permanently in the cluster, and the older ones that it does not have.

    An import without --versions has not stored the older ones, but a user who purges a file means these too.
    """
    last = max((at for at, each in enumerate(source) if each.purged), default=-1)
    here = set(_positions(source, shown).values()) if last >= 0 else set()
    return [each for at, each in enumerate(source) if at > last or at in here or each.described.removed]


def lacks_purged(count: int) -> str:
    return f"lacks {counted(count, 'older version')} after a permanent deletion in the cluster"


def _positions(source: Sequence[SourceVersion], shown: Sequence[LocalVersion]) -> dict[int, int]:
    """Return, by version number, the index in `source` of each local version that is a copy of one there.

    Delete markers have no identity. They correspond if they follow the same version at the same distance.
    """
    by_id = {version.described.id: at for at, version in enumerate(source)}
    positions: dict[int, int] = {}
    anchor, markers = -1, Counter[int]()
    for local in shown:
        if local.removed:
            markers[anchor] += 1
            at = anchor + markers[anchor]
            if at < len(source) and all(each.described.removed for each in source[anchor + 1 : at + 1]):
                positions[local.number] = at
        elif local.author is not Author.LOCAL:
            known = [by_id[local.described.id]] if local.described.id in by_id else []
            for at in known if local.described.id and "" not in by_id else range(len(source)):
                if local.described.is_same(source[at].described):
                    positions[local.number] = anchor = at
                    markers[anchor] = 0
    return positions


def _aspects(local: LocalVersion, wanted: SourceVersion) -> list[str]:
    """Return what differs between a version and its local copy, apart from the lock, which can change in place."""
    here, there = local.described, wanted.described
    if wanted.obstacle:
        return []
    differing = {
        "metadata": here.metadata != there.metadata,
        "tags": there.tags not in (None, here.tags),
        "ACL": there.acl not in (None, here.acl),
        "version id": there.id not in ("", here.id or NULL * local.is_null),
        "mtime": MODIFIED not in local.entry.attributes,  # release 0.7.0 did not show it to S3 clients
    }
    return [aspect for aspect, differs in differing.items() if differs]


def _local_change(history: LocalHistory) -> str:
    """Return in words what has happened in the cluster to a key that an import must not overwrite."""
    assert history.newest is not None
    if history.newest.removed:
        return _DELETED
    if history.newest.author is Author.OTHER_SOURCE:
        return "was imported from another source"
    return CHANGED if history.fingerprints else "was stored in the cluster, not by an import"


def _describe(history: LocalHistory, wanted: SourceVersion) -> str:
    """Say how the local current version differs from that of the source."""
    local = history.newest
    if local is None or local.removed:
        return _MISSING
    if local.author is Author.LOCAL:
        return _local_change(history)
    if local.described.is_same(wanted.described):
        return _differs_in(_aspects(local, wanted) or ["its versions"])
    return _differs_in(["mtime" if local.described.has_content_of(wanted.described) else "content"])


def _differs_in(aspects: Sequence[str]) -> str:
    return f"differs from the source in {', '.join(aspects)}"


def _is_local_change(newest: LocalVersion, wanted: SourceVersion) -> bool:
    if newest.revoked and wanted.described.acl == PUBLIC_READ:
        return True
    if newest.author is Author.OTHER_SOURCE:
        return not newest.described.is_same(wanted.described)
    return newest.author is Author.LOCAL


def _append(wanted: SourceVersion, copies: Sequence[LocalVersion], others: Sequence[LocalVersion]) -> Append:
    """Plan to add a version, given its earlier local `copies`, and `others` that may have the same content."""
    there = wanted.described
    if there.removed:
        return Append(wanted)
    if not copies:  # only an MD5 proves that another upload has the same content
        alike = [each for each in others if wanted.listed.has_md5_etag and each.described.has_content_of(there)]
        return Append(wanted, alike[-1] if alike else None)
    here = copies[-1].described  # what the source does not reveal stays as it is
    known = there._replace(
        tags=here.tags if there.tags is None else there.tags, acl=here.acl if there.acl is None else there.acl
    )
    if wanted.obstacle:
        known = here
    return Append(wanted._replace(described=known), copies[-1], _own_lock(copies), not _aspects(copies[-1], wanted))


def _own_lock(copies: Iterable[LocalVersion]) -> Lock:
    return reduce(Lock.raised_to, (each.own_lock for each in copies), Lock())


def _compare_lock(diff: KeyDiff, rules: Rules, local: LocalVersion, wanted: SourceVersion, own: Lock) -> None:
    """Give a local version the source's lock, without weakening the part `own` that was set in the cluster."""
    here, there = local.described.lock, wanted.described.lock
    lock = own.raised_to(there)
    if lock != here:
        diff.locks.append(LockChange(local, lock, there._replace(hold=there.hold and not own.hold)))
        diff.differs(_differs_in(["lock"]))
    elif (
        lock == there
        and FOLLOWS not in local.entry.attributes
        and own != Lock()
        and (own.hold or own.mode != COMPLIANCE)
    ):
        diff.adopted.append(local)  # releases before 0.10.0 did not record the locks that they imported
    if lock.hold == there.hold and lock != there and (lock.mode == COMPLIANCE or not rules.has_locks):
        diff.limitations.add(_LONGER_RETENTION)
    elif lock != there:
        diff.kept_lock = True
        diff.differs(_differs_in(["lock"]))


def _unremovable(local: LocalVersion) -> str:
    """Return the limitation that keeps a version from being deleted, or "" if there is none."""
    if local.described.lock.mode == COMPLIANCE:
        return _LOCKED_LEFTOVER
    return _HIDING_LEFTOVER if local.hides_own else ""


def _note_foreign(diff: KeyDiff, versions: Iterable[LocalVersion]) -> None:
    for each in versions:
        if not each.removed and each.author is not Author.THIS_SOURCE:
            is_local = each.author is Author.LOCAL
            diff.foreign = IN_CLUSTER if is_local else each.entry.attributes.get(FROM, IN_CLUSTER)
