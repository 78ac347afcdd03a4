"""How a bucket with object lock locks new versions that nobody asks another lock for: `DefaultRetention` of S3."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple
from xml.parsers import expat

from dfs_core.model.s3_versioning import DOCUMENT

OBJECT_LOCK = "object-lock"  # the name of the document


class DefaultLock(NamedTuple):
    """`mode`: governance or compliance."""

    mode: str
    days: int


def default_lock(attributes: Mapping[str, str]) -> DefaultLock | None:
    """What the entry of a bucket says. None: new versions are not locked. The S3 endpoint has checked the document."""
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
