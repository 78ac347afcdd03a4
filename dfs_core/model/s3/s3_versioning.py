"""S3 bucket versioning: which versions of a key have an S3 version id, and which are visible through S3.

A bucket's settings are attributes of its folder entry, and each change writes a new version of that entry. Versions are
numbered in log order, so an object version has its own id if it is newer than the entry that enabled versioning. All
other versions have the id "null", and S3 shows only the newest of them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from blake3 import blake3

from dfs_core.model.ids import IMPORT_RECORDS

STATUS, SPANS, CREATED = "dfs-versioning", "dfs-versioned", "dfs-created"  # attribute names of the bucket's entry
DOCUMENT = "dfs-document-"  # prefix of attributes with other bucket configuration, such as policy and lifecycle rules
STANDS_FOR = "dfs-stands-for"  # on the copy that the rename of a bucket makes of a version: the number of that version
ENABLED = "Enabled"
Spans = tuple[tuple[int, int], ...]  # ranges of version numbers during which versioning was enabled
_ALWAYS = 2**63


def spans_of(attributes: Mapping[str, str], entry: int) -> Spans:
    """Return the ranges of version numbers during which an S3 bucket had versioning enabled.

    A bucket's settings are stored as the `attributes` of its folder entry. `entry` is the version number of that entry.
    """
    spans = []
    for span in attributes.get(SPANS, "").split():
        first, _, last = span.partition("-")
        spans.append((int(first), int(last or entry)))
    if attributes.get(STATUS) == ENABLED:
        spans.append((entry, _ALWAYS))
    return tuple(spans)


def format_spans(spans: Spans) -> str:
    """Serialise the ranges of version numbers that have versioning enabled, merging adjacent ranges.

    A range that is still open is written without an end. The text is stored in the bucket's new folder entry, and
    readers take that entry's version number as the end.
    """
    merged: list[tuple[int, int]] = []
    for first, last in spans:
        begins = merged.pop()[0] if merged and merged[-1][1] == first else first
        merged.append((begins, last))
    return " ".join(f"{first}-{'' if last == _ALWAYS else last}" for first, last in merged)


def has_id(spans: Spans, number: int) -> bool:
    """Return whether version `number` was stored while versioning was enabled, and so has its own S3 version id."""
    return any(first < number < last for first, last in spans)


def run_start(spans: Spans, number: int) -> int:
    """Return the lowest number from which on all versions up to `number` have an id, or all have none.

    A search for the other kind of version continues below it. It is 0 if no older version can have an id.
    """
    starts = (start for first, last in spans for start in (first + 1, last))
    return max((start for start in starts if start <= number), default=0)


def original_number(number: int, attributes: Mapping[str, str]) -> int:
    """Return the number by which S3 knows a version, which a rename of its bucket does not change."""
    text = attributes.get(STANDS_FOR, "")
    return int(text) if text.isdecimal() and len(text) < 20 else number


def visible(spans: Spans, versions: Iterable[tuple[int, bool]]) -> set[int]:
    """Return the numbers of the versions of a key that are visible through S3.

    `versions` are (number, is tombstone) pairs, newest first.
    """
    found: set[int] = set()
    null_seen = False
    for number, removed in versions:
        if has_id(spans, number):
            found.add(number)
        elif not null_seen:
            null_seen = True
            if not removed or (spans and number > spans[0][0]):  # deletions before versioning leave no delete marker
                found.add(number)
    return found


def null_marker_key(key: str) -> str:
    """Return the hidden key that records which imported delete marker of `key` had the id "null" at its source."""
    return f"{IMPORT_RECORDS}null-markers/{blake3(key.encode()).hexdigest()[:32]}"
