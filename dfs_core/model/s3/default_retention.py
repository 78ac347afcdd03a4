"""S3's `DefaultRetention`: the Object Lock that a bucket applies to a new version if the upload specifies none."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple
from xml.parsers import expat

from dfs_core.model.s3.s3_versioning import DOCUMENT

OBJECT_LOCK = "object-lock"  # name of the bucket's object lock configuration document
NO_RETENTION = "-"  # as the mode of the lock for a new version: not even the default retention


class DefaultLock(NamedTuple):
    """A bucket's default retention. `mode` is "governance" or "compliance"."""

    mode: str
    days: int


def default_lock(attributes: Mapping[str, str]) -> DefaultLock | None:
    """Parse the default retention from the attributes of a bucket's entry.

    Returns None if the bucket does not lock new versions. The S3 gateway has already validated the XML document.
    """
    document = attributes.get(f"{DOCUMENT}{OBJECT_LOCK}", "")
    if "DefaultRetention" not in document:
        return None
    texts: dict[str, str] = {}
    names: list[str] = []
    parser = expat.ParserCreate(namespace_separator=" ")

    def add(text: str) -> None:
        texts[names[-1]] = texts.get(names[-1], "") + text

    parser.StartElementHandler = lambda name, _: names.append(name.rpartition(" ")[2])
    parser.EndElementHandler = lambda _: names.pop()
    parser.CharacterDataHandler = add
    parser.Parse(document, True)
    days = int(texts["Days"]) if texts.get("Days") else 365 * int(texts["Years"])
    return DefaultLock(texts["Mode"].strip().lower(), days)
