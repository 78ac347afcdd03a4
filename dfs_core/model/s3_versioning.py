"""Versioning of buckets in S3: what the entry of a bucket's folder says about it, and which versions S3 shows.

Each change of a bucket writes a new version of this entry. Versions are numbered in the order of the log, so one that
is newer than the entry which enabled versioning has an id of its own. All others have the id "null", and S3 knows only
the newest of these.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

STATUS, SPANS, CREATED = "dfs-versioning", "dfs-versioned", "dfs-created"  # attributes of the entry
DOCUMENT = "dfs-document-"  # before the name of what else is set for a bucket, such as its policy and lifecycle rules
ENABLED = "Enabled"
Spans = tuple[tuple[int, int], ...]  # the numbers between which versions got an id
_ALWAYS = 2**63


def has_rules(attributes: Iterable[str]) -> bool:
    """Whether the entry of a bucket says more than that it exists."""
    return any(name in (STATUS, SPANS) or name.startswith(DOCUMENT) for name in attributes)


def spans_of(attributes: Mapping[str, str], entry: int) -> Spans:
    """`entry`: the number of the entry's version that has these attributes."""
    spans = []
    for span in attributes.get(SPANS, "").split():
        first, _, last = span.partition("-")
        spans.append((int(first), int(last or entry)))
    if attributes.get(STATUS) == ENABLED:
        spans.append((entry, _ALWAYS))
    return tuple(spans)


def has_id(spans: Spans, number: int) -> bool:
    """Whether a version has an id of its own."""
    return any(first < number < last for first, last in spans)


def visible(spans: Spans, versions: Iterable[tuple[int, bool]]) -> set[int]:
    """The numbers of a key's versions that S3 shows. `versions`: number and whether it is a removal, newest first."""
    found: set[int] = set()
    null_seen = False
    for number, removed in versions:
        if has_id(spans, number):
            found.add(number)
        elif not null_seen:
            null_seen = True
            if not removed or (spans and number > spans[0][0]):  # earlier removals left no marker
                found.add(number)
    return found
