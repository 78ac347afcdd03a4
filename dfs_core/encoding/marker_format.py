"""The format of the marker, the file that identifies the directory of a node or an operator.

    "dfsF1" | check 16 | msgpack map (cluster, node, role, capacity)

The check is a prefix of the BLAKE3 digest of the rest. The digit is the format version: a release reads all older
formats and rejects newer ones.

Format 2 has chunks in packs, which an older release would report as lost.

Format 3 is used only by vaults with a deletion hold. An older release would carry out the cluster's deletions
immediately, even for chunks that are already held, so it must not run there. Never lower this format: that would
end the hold.

Formats 4 and 5 are 2 and 3 with chunks on added disks, which an older release would report as lost.

Formats 6 and 7 are 2 and 4 with autolock, whose files an older release would take for damaged. Format 8 means that
files are being replaced to turn autolock on or off (`autolock/conversion_commit.py`).

Formats 9 and 10 are 6 and 7 with the cluster lock, under which an older release would unlock no other node. The digits
end here: from format 10 on, the digit is 9 and the map has the `format`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import msgspec
from blake3 import blake3

from dfs_core.errors import InvalidInput, StoreError
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.members.member import check_role
from dfs_core.problems.advice import REJOIN_AS_NEW_NODE, explained

FORMAT = 10
FORMAT_CLUSTER_LOCK, FORMAT_DISKS_AND_CLUSTER_LOCK = 9, 10
FORMAT_AUTOLOCK, FORMAT_DISKS_AND_AUTOLOCK, FORMAT_CONVERTING = 6, 7, 8
FORMAT_PLAIN, FORMAT_PACKED, FORMAT_DELETION_HOLD, FORMAT_DISKS, FORMAT_DISKS_AND_HOLD = 1, 2, 3, 4, 5
_PREFIX = b"dfsF"
_CHECK_BYTES = 16
_LAST_DIGIT = 9


class _LaterFormat(msgspec.Struct):
    format: int = _LAST_DIGIT


class _MarkerDocument(msgspec.Struct, omit_defaults=True):
    cluster: bytes
    node: bytes
    role: str
    capacity: int
    format: int = 0


@dataclass(frozen=True, slots=True)
class Marker:
    """The content of the marker file, which identifies a data directory's node and cluster.

    `role` and `capacity` (in bytes) are the values that the node had when it was admitted. The capacity also follows
    changes of its disks.
    """

    cluster: ClusterId
    node: NodeId
    role: str
    capacity: int
    format: int = FORMAT_PLAIN

    @property
    def has_deletion_hold(self) -> bool:
        return self.format in (FORMAT_DELETION_HOLD, FORMAT_DISKS_AND_HOLD)

    @property
    def has_added_disks(self) -> bool:
        return self.format in (
            FORMAT_DISKS,
            FORMAT_DISKS_AND_HOLD,
            FORMAT_DISKS_AND_AUTOLOCK,
            FORMAT_DISKS_AND_CLUSTER_LOCK,
        )

    @property
    def has_autolock(self) -> bool:
        """Whether the directory is encrypted, with either kind of lock."""
        return self.has_cluster_lock or self.format in (FORMAT_AUTOLOCK, FORMAT_DISKS_AND_AUTOLOCK)

    @property
    def has_cluster_lock(self) -> bool:
        return self.format in (FORMAT_CLUSTER_LOCK, FORMAT_DISKS_AND_CLUSTER_LOCK)

    def with_autolock(self, is_on: bool, *, is_cluster_lock: bool = False) -> Marker:
        if (is_on, is_cluster_lock) == (self.has_autolock, self.has_cluster_lock):
            return self
        if is_cluster_lock:
            return replace(self, format=FORMAT_DISKS_AND_CLUSTER_LOCK if self.has_added_disks else FORMAT_CLUSTER_LOCK)
        if self.has_added_disks:
            return replace(self, format=FORMAT_DISKS_AND_AUTOLOCK if is_on else FORMAT_DISKS)
        return replace(self, format=FORMAT_AUTOLOCK if is_on else FORMAT_PACKED)

    def encode(self) -> bytes:
        """Return the bytes of the marker file."""
        digit, later = (self.format, 0) if self.format <= _LAST_DIGIT else (_LAST_DIGIT, self.format)
        document = _MarkerDocument(self.cluster.digest, self.node.digest, self.role, self.capacity, later)
        body = msgspec.msgpack.encode(document)
        return _PREFIX + str(digit).encode() + _checksum(body, digit) + body

    @classmethod
    def decode(cls, data: bytes, path: object) -> Marker:
        """Decode a marker file. Raises StoreError, naming `path`, if it is damaged or from a newer dfs."""
        damaged = StoreError(
            explained(
                f"{path} is damaged. Check the disk; if no other file is affected, restore it from a backup",
                REJOIN_AS_NEW_NODE(),
            )
        )
        number = format_of(data)
        if not number:
            raise damaged
        if number > FORMAT:
            raise StoreError(
                f"{path} was written by a newer dfs (format {number}; this one supports up to {FORMAT}): upgrade dfs"
            )
        body = _checked_body(data, min(number, _LAST_DIGIT))
        if not body:
            raise damaged
        try:
            found = msgspec.msgpack.decode(body, type=_MarkerDocument)
            return cls(ClusterId(found.cluster), NodeId(found.node), check_role(found.role), found.capacity, number)
        except (msgspec.MsgspecError, InvalidInput) as error:
            raise damaged from error


def format_of(data: bytes) -> int:
    """Return the format version in the bytes of a marker file, or 0 if they are not a marker."""
    digit = data[len(_PREFIX) : len(_PREFIX) + 1]
    number = int(digit) if data.startswith(_PREFIX) and digit.isdigit() else 0
    if number < _LAST_DIGIT:
        return number
    try:
        return max(number, msgspec.msgpack.decode(_checked_body(data, number), type=_LaterFormat).format)
    except msgspec.MsgspecError:
        return number


def _checked_body(data: bytes, digit: int) -> bytes:
    """Return the map of a marker file, or no bytes if its checksum is wrong."""
    body = data[len(_PREFIX) + 1 + _CHECK_BYTES :]
    return body if data[len(_PREFIX) + 1 :][:_CHECK_BYTES] == _checksum(body, digit) else b""


def _checksum(body: bytes, number: int) -> bytes:
    """Return the checksum of a marker file. From format 2 on, it also covers the format version `number`."""
    return blake3(body if number == FORMAT_PLAIN else b"%d" % number + body).digest(_CHECK_BYTES)
