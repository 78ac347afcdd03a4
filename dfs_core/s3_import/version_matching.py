"""Find out which local versions of a key stand for which versions of the source.

A local version is a *copy* of a version of the source if an import stored it from the same upload. A version can have
several copies, and they can be outdated or in the wrong order. The *matched* versions are those that are right as they
are: they equal the source's oldest versions, in order. All further versions of the source are *missing*.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from dfs_core.s3_import.description import Author, LocalVersion, SourceVersion
from dfs_core.s3_import.version_comparison import differing_aspects


class Matching:
    """The versions and delete markers of a key on both sides, oldest first, and how they correspond."""

    def __init__(self, source: Sequence[SourceVersion], local: Sequence[LocalVersion]) -> None:
        self.source = source
        self.local = local
        self._source_index = source_indexes(source, local)
        self.copies: list[list[LocalVersion]] = [[] for _ in source]  # by index in `source`
        for version in local:
            if self.is_copy(version):
                self.copies[self._source_index[version.number]].append(version)
        self.matched = self._match()
        self.missing = range(len(self.matched), len(source))  # indexes in `source`

    def is_copy(self, version: LocalVersion) -> bool:
        return version.number in self._source_index

    def is_imported(self, version: LocalVersion) -> bool:
        """Return whether a version is from this source. A copy is, even if that was not recorded."""
        return version.author is Author.THIS_SOURCE or self.is_copy(version)

    def _match(self) -> list[LocalVersion]:
        """Return the local versions that equal the longest possible run of the source's oldest versions."""
        matched: list[LocalVersion] = []
        for version in self.local:
            if self._equals(version, len(matched)):
                matched.append(version)
        newest_index = len(self.source) - 1
        is_complete = len(matched) == len(self.source)
        if matched and is_complete and self._equals(self.local[-1], newest_index):
            matched[-1] = self.local[-1]  # of equal copies, keep the current one
        return matched

    def _equals(self, version: LocalVersion, index: int) -> bool:
        """Return whether the source has a version at `index`, and `version` can stay as that version."""
        if index >= len(self.source):
            return False
        wanted = self.source[index]
        if wanted.described.removed:
            return version.removed and self.is_imported(version)
        return self._source_index.get(version.number) == index and not differing_aspects(version, wanted)


def source_indexes(source: Sequence[SourceVersion], local: Sequence[LocalVersion]) -> dict[int, int]:
    """Return, by version number, the index in `source` of each local version that is a copy of one there.

    Delete markers have no identity. They correspond if they follow the same version at the same distance.
    """
    index_by_id = {version.described.id: index for index, version in enumerate(source)}
    indexes: dict[int, int] = {}
    last_copied = -1  # the index of the version with data that the local delete markers follow
    distance = 0
    for version in local:
        if version.removed:
            distance += 1
            if _markers_follow(source, last_copied, distance):
                indexes[version.number] = last_copied + distance
            continue
        index = _index_of_upload(version, source, index_by_id)
        if index is not None:
            indexes[version.number] = index
            last_copied = index
            distance = 0
    return indexes


def _markers_follow(source: Sequence[SourceVersion], index: int, count: int) -> bool:
    """Return whether the `count` versions after `source[index]` exist, and are all delete markers."""
    last = index + count
    return last < len(source) and all(version.described.removed for version in source[index + 1 : last + 1])


def _index_of_upload(
    version: LocalVersion, source: Sequence[SourceVersion], index_by_id: Mapping[str, int]
) -> int | None:
    """Return the index of the newest version in `source` of which `version` is a copy, or None if there is none."""
    if version.author is Author.LOCAL:
        return None
    version_id = version.described.id
    candidates: Sequence[int]
    if not version_id or "" in index_by_id:  # without ids on both sides, every version must be tried
        candidates = range(len(source))
    elif version_id in index_by_id:
        candidates = [index_by_id[version_id]]
    else:
        return None
    for index in reversed(candidates):
        if version.described.is_same(source[index].described):
            return index
    return None
