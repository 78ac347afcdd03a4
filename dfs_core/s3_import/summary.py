"""Count what an import or a comparison finds and does, and put the counts into words."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from dfs_core.gateway.s3.buckets import NULL
from dfs_core.s3_import.key_diff import Fate, KeyDiff
from dfs_core.util.format import counted, format_size

_IDS_SHOWN = 5


def verify_advice(diff: KeyDiff) -> Iterator[str]:
    """Yield advice for the differences of a key that a plain repetition of the import would leave."""
    if diff.is_deleted_here:
        yield "an import with --replace copies it again"
    elif diff.skip:
        yield "an import with --replace overwrites that"
    elif diff.has(Fate.OWN_DATA) and diff.source:
        ids = [NULL if version.is_null else str(version.number) for version in diff.versions(Fate.OWN_DATA)]
        listed = ", ".join(ids[:_IDS_SHOWN])
        if len(ids) > _IDS_SHOWN:
            listed += ", …"
        yield (
            f"no import removes the {counted(len(ids), 'version')} that only the cluster has;"
            f" if you do not need that data, use an S3 client to delete version id {listed}"
        )
    elif diff.has(Fate.OWN_MARKER):
        yield "an import with --delete --replace removes the delete marker from the cluster"
    if diff.has(Fate.NEEDS_DELETE):
        yield "an import with --delete removes what the source no longer has"


class Tally:
    """Counts of objects by reason, with the first object of each as an example."""

    def __init__(self) -> None:
        self._counts = Counter[str]()
        self._examples: dict[str, str] = {}

    def add(self, reason: str, key: str, count: int = 1) -> None:
        self._counts[reason] += count
        self._examples[reason] = min(key, self._examples.get(reason, key))

    def total(self) -> int:
        return self._counts.total()

    def example(self) -> str:
        return min(self._examples.values(), default="")

    def __iter__(self) -> Iterator[tuple[str, int, str]]:
        """Yield each reason with its count and its example."""
        return ((reason, count, self._examples[reason]) for reason, count in self._counts.items())


@dataclass
class ImportStats:
    """The statistics of one import or comparison."""

    copied: int = 0
    bytes: int = 0
    already_imported: int = 0
    metadata_updated: int = 0  # already imported, but their tags, metadata or locks were updated
    kept_local: int = 0  # skipped because they were changed locally
    removed: int = 0
    deleted_at_source: int = 0  # deleted at the source, but still present locally
    deleted_here: int = 0  # keys that lack an object or version because it was deleted locally
    etag_changed: int = 0  # their ETag at the source is not the MD5 of the content
    equal: int = 0  # keys without a difference
    different: int = 0  # keys and settings with a difference, before the import changed anything
    failed: int = 0  # keys that could not be compared or copied
    incomplete: int = 0  # settings, tags and ACLs that could not be read or set
    unconfirmed: int = 0
    refused: Tally = field(default_factory=Tally)  # objects that cannot be imported

    @property
    def has_errors(self) -> bool:
        return bool(self.failed or self.incomplete)

    def add_planned(self, diff: KeyDiff) -> str:
        """Count the steps of `diff` as if they had been carried out, and return them in words."""
        listed = [step for step in diff.steps.appends if step.version.listed.key]
        copied = [step.version.described.size for step in listed if step.content is None]
        rewritten = len(listed) - len(copied)
        self.copied, self.bytes = self.copied + len(copied), self.bytes + sum(copied)
        self.already_imported += rewritten
        self.metadata_updated += rewritten - sum(step.only_moves for step in listed) + len(diff.steps.locks)
        self.removed += diff.count(Fate.DELETED)
        steps = {
            "copy": len(copied),
            "rewrite": rewritten,
            "change the lock of": len(diff.steps.locks),
            "remove": diff.count(Fate.DELETED),
        }
        words = [f"{verb} {counted(count, 'version')}" for verb, count in steps.items() if count]
        return f"{', '.join(words) or 'tidy its history'} ({'; '.join(diff.differences)})"

    def import_summary(self, *, dry_run: bool = False) -> str:
        copied, removed = ("to copy", "to remove") if dry_run else ("copied", "removed")
        parts = [f"{self.copied} {copied} ({format_size(self.bytes)})", f"{self.already_imported} already imported"]
        if self.metadata_updated:
            parts.append(f"{self.metadata_updated} of them {'get' if dry_run else 'got'} new tags, metadata or locks")
        if self.removed:
            parts.append(f"{self.removed} {removed}")
        if self.kept_local:
            parts.append(
                f"{self.kept_local} skipped because they were stored or changed in the cluster:"
                " --replace overwrites them"
            )
        if self.failed:
            parts.append(f"{self.failed} failed: repeat the command")
        return ", ".join(parts)

    def verify_summary(self) -> str:
        parts = [f"{counted(self.equal, 'object')} equal", f"{self.different} different"]
        if self.refused.total():
            parts.append(f"{self.refused.total()} cannot be imported")
        if self.has_errors:
            parts.append(f"{self.failed + self.incomplete} could not be compared")
        return ", ".join(parts)
