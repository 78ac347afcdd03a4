"""A run of `dfs-core import`, and which of the reader's differences its output names.

A message excuses only the aspects that it is about, and only if its cause is real: an import cannot explain a
difference with a change in the cluster that nobody made.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from .differences import OF_VERSIONS, Difference, differences
from .reader import Bucket, Snapshot, Upload

_OF_KEY = ("current", "history", *OF_VERSIONS)
_PUBLIC = ("policy", "acl", "public")
_CANNOT = "cannot be imported.*"
# What no import can carry over, so that `--verify` accepts it: the message, and the aspects that may then differ.
_LIMITATIONS = {
    f"{_CANNOT}locked in compliance mode in the cluster": ("history",),
    f"{_CANNOT}versions that hide older files": ("history",),
    f"{_CANNOT}retention that is weaker": ("lock",),
    f"{_CANNOT}absence of object lock": ("object lock", "versioning"),
    f"{_CANNOT}absence of versioning": ("versioning",),
    f"{_CANNOT}statement . of the policy": ("policy", "public"),
    f"{_CANNOT}exact text of the policy": ("policy",),
    f"{_CANNOT}only MinIO grants": ("public",),
    f"{_CANNOT}read access to objects through the bucket ACL": ("public",),
}


@dataclass
class Run:
    """The options and result of a run, and what the reader saw of the source and of the cluster before and after it."""

    options: list[str]
    code: int
    output: str
    source: Snapshot
    before: Snapshot
    after: Snapshot
    edited: set[tuple[str, str]]  # the buckets and keys that were ever changed in the cluster; "" means settings
    confirmed: list[str]  # the questions that this run and earlier ones printed with --yes
    finished: Snapshot  # the cluster after the last import without a fault; a later one may have left settings paused
    purged: set[Upload]  # imported versions that a user deleted by id in the cluster, and that have not come back

    def buckets(self) -> Iterator[tuple[str, Bucket, Bucket, Bucket]]:
        """Yield the name of each bucket of the cluster, and its state at the source, before and after the run."""
        for name in sorted(self.before.keys() | self.after.keys()):
            source, before, after = (side.get(name, Bucket()) for side in (self.source, self.before, self.after))
            yield name, source, before, after

    def says(self, subject: str, pattern: str) -> bool:
        return _has_line(self.output.splitlines(), subject, pattern)

    def has_confirmed(self, bucket: str, pattern: str) -> bool:
        return _has_line(self.confirmed, bucket, pattern)

    def differences(self) -> list[Difference]:
        """Return the differences after the run, except the limitations that its output names."""
        found = differences(self.source, self.after, "--versions" in self.options)
        return [each for each in found if not self._is_limitation(each)]

    def _is_limitation(self, difference: Difference) -> bool:
        bucket, _, aspect, _ = difference
        if aspect == "extra bucket":  # its objects stay by design, but its public access does not
            if self.says(bucket, "was deleted at the source"):
                return not self.after[bucket].is_public() or (bucket, "") in self.edited
            return (bucket, "") in self.edited
        return any(aspect in aspects and self.says(bucket, text) for text, aspects in _LIMITATIONS.items())

    def names(self, difference: Difference) -> bool:
        """Return whether an import says that it has left this difference, for a true reason."""
        bucket, key, aspect, _ = difference
        if "--delete" not in self.options:
            if aspect == "extra bucket":
                return self.says(bucket, "was deleted at the source")
            is_surplus = aspect in _OF_KEY and self._has_surplus(bucket, key)
            if is_surplus and self.says(bucket, "deleted at the source (is|are) still here"):
                return True
        if aspect in _PUBLIC and (bucket, "") in self.edited and self.says(bucket, "policy: .* in the cluster"):
            return True
        if not key or (bucket, key) not in self.edited:
            return False
        return self.says(f"{bucket}/{key}", "in the cluster") or self.says(bucket, r"kept \d+ object.* the cluster")

    def _has_surplus(self, bucket: str, key: str) -> bool:
        """Return whether the cluster has versions of a key in addition to those that were to be imported."""
        source, cluster = self.source[bucket], self.after[bucket]
        if "--versions" not in self.options:
            return key in cluster.current and key not in source.current
        there, here = ([each.content for each in side.versions.get(key, [])] for side in (source, cluster))
        remaining = iter(here)
        return len(here) > len(there) and all(content in remaining for content in there)


def _has_line(lines: list[str], subject: str, pattern: str) -> bool:
    return any(re.match(f"(dfs-core: )?{re.escape(subject)}: .*{pattern}", line) for line in lines)
