"""The form in which an import describes the versions of a key, at the source and in the cluster alike."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from dfs_core.client import KeyEntry
from dfs_core.gateway.s3 import checksums
from dfs_core.s3_import.source import SourceObject

COMPLIANCE = "compliance"
PRIVATE = "private"
CONTENT_ATTRIBUTES = frozenset(("etag", "x-amz-checksum-type", *checksums.HEADERS))  # derived from the content


class Lock(NamedTuple):
    """The retention and legal hold of a version. A retention that has ended counts as none."""

    mode: str = ""
    until_ms: int = 0
    hold: bool = False

    def raised_to(self, other: Lock) -> Lock:
        """Return this lock with the hold of `other`, and with its retention if that is stronger in every respect.

        Mixing the mode of one with the date of the other could create an irreversible lock that neither side has.
        """
        stronger = other.until_ms >= self.until_ms and (self.mode != COMPLIANCE or other.mode == COMPLIANCE)
        return (other if stronger else self)._replace(hold=self.hold or other.hold)


class Version(NamedTuple):
    """A version of an object, or a delete marker if `removed` is set.

    `id`, `etag` and `modified_ms` are those at the source; a local version has them only if an import stored it. `acl`
    is "public-read", "private" if the object must opt out of a public bucket ACL, or "". `tags` and `acl` are None if
    the source denies access to them. `hash` is the content's BLAKE3, if known.
    """

    id: str = ""
    removed: bool = False
    size: int = 0
    etag: str = ""
    modified_ms: int = 0
    metadata: Mapping[str, str] = {}
    tags: Mapping[str, str] | None = {}
    acl: str | None = ""
    lock: Lock = Lock()
    hash: str = ""

    def is_same(self, other: Version) -> bool:
        """Return whether both describe one upload, whatever has happened to its tags, ACL and lock since."""
        return (
            not (self.removed or other.removed)
            and self.has_content_of(other)
            and abs(self.modified_ms - other.modified_ms) <= 1
            and (self.id == other.id or not self.id or not other.id)
        )

    def has_content_of(self, other: Version) -> bool:
        hashes_agree = self.hash == other.hash or not self.hash or not other.hash
        return (self.size, self.etag) == (other.size, other.etag) and hashes_agree


class SourceVersion(NamedTuple):
    """A version at the source.

    `obstacle` says why it cannot be imported, and `losses` what it loses on the way. `served_etag` is the ETag header,
    which some services spell differently from their listing. `purged` says that an import has stored the version, and
    that it has since been deleted permanently in the cluster.
    """

    described: Version
    listed: SourceObject
    obstacle: str = ""
    losses: tuple[str, ...] = ()
    served_etag: str = ""
    served_date: str = ""  # the Last-Modified header
    purged: bool = False


class Author(Enum):
    """Who stored a local version or delete marker."""

    THIS_SOURCE = "an import of this source"
    UNKNOWN_SOURCE = "an import that did not record enough to identify its source"
    OTHER_SOURCE = "an import of another source"
    LOCAL = "a user or program of the cluster"


class LocalVersion(NamedTuple):
    """A version in the cluster.

    `own_lock` is the part of its lock that no import may weaken: whatever was set in the cluster, and any retention in
    compliance mode. `hidden` are the older versions that a null version hides, and that go with it; `hides_own` is set
    if no import of this source stored one of them. `revoked` is set if its public ACL was revoked in the cluster.
    """

    described: Version
    entry: KeyEntry
    author: Author
    own_lock: Lock = Lock()
    is_null: bool = False  # it was stored without versioning, so its S3 id is "null"
    hidden: tuple[int, ...] = ()
    hides_own: bool = False
    revoked: bool = False

    @property
    def number(self) -> int:
        return self.entry.version

    @property
    def removed(self) -> bool:
        return self.entry.removed


class LocalHistory(NamedTuple):
    """The versions of a local key that are visible through S3, oldest first.

    `newest` is the last of them, or the removal of a key in a bucket without versioning, which S3 does not show.
    `null_marker` is the number of the delete marker that is recorded as having the id `null` at the source, or 0.
    `fingerprints` identify the versions in the key's history that imports stored, visible or not (`ledger.py`).
    """

    shown: tuple[LocalVersion, ...] = ()
    newest: LocalVersion | None = None
    null_marker: int = 0
    fingerprints: frozenset[bytes] = frozenset()
