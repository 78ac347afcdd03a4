"""Compare the reader's snapshots of the source and the cluster."""

from collections.abc import Iterator
from typing import NamedTuple

from .reader import Bucket, Snapshot, Version

OF_VERSIONS = ("content", "etag", "modified", "metadata", "tags", "lock", "public")


class Difference(NamedTuple):
    bucket: str
    key: str  # "" for the bucket and its settings
    aspect: str
    detail: str = ""


def differences(source: Snapshot, cluster: Snapshot, versions: bool) -> list[Difference]:
    """Return the differences in settings and current objects, and with `versions` in the history of each key."""
    found = []
    for name in sorted(source.keys() | cluster.keys()):
        if name in source and name in cluster:
            found += [Difference(name, *each) for each in _of_bucket(source[name], cluster[name], versions)]
        else:
            found.append(Difference(name, "", "missing bucket" if name in source else "extra bucket"))
    return found


def _of_bucket(source: Bucket, cluster: Bucket, versions: bool) -> Iterator[tuple[str, str, str]]:
    for name in sorted(source.settings.keys() | cluster.settings.keys()):
        if source.settings.get(name) != cluster.settings.get(name):
            yield "", name, f"{source.settings.get(name)} != {cluster.settings.get(name)}"
    if source.grants != cluster.grants:
        yield "", "public", f"{sorted(source.grants)} != {sorted(cluster.grants)}"
    for key in sorted(source.versions.keys() | cluster.versions.keys()):
        current = ([side.current[key]] if key in side.current else [] for side in (source, cluster))
        yield from ((key, *each) for each in _of_versions("current", *current))
        if versions:
            histories = (side.versions.get(key, []) for side in (source, cluster))
            yield from ((key, *each) for each in _of_versions("history", *histories))


def _of_versions(what: str, source: list[Version], cluster: list[Version]) -> Iterator[tuple[str, str]]:
    expected, found = ([version.content or "marker" for version in side] for side in (source, cluster))
    if expected != found:
        yield what, f"{expected} != {found}"
        return
    for there, here in zip(source, cluster, strict=True):
        for aspect in OF_VERSIONS:
            if getattr(there, aspect) != getattr(here, aspect):
                yield aspect, f"{there.content}: {getattr(there, aspect)} != {getattr(here, aspect)}"
