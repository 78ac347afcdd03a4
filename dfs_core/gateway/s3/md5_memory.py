"""Remember the MD5s of many contents in little memory.

They are found by the content's BLAKE3 hash, so they cannot be stale, and outlast a move. They must not reach a disk,
where they would let somebody confirm a guess at the content of a purged file.
"""

from __future__ import annotations

from collections import defaultdict

_TAG_BYTES = 16  # of the BLAKE3 hash; its other bytes choose the group
_RECORD_BYTES = _TAG_BYTES + 16
_GROUPS = 4096


class Md5Memory:
    """The MD5s of up to `capacity` contents, at 32 bytes each. A dictionary would need five times that.

    Near the capacity, a new MD5 replaces an arbitrary one. rclone visits all files in turn, so replacing the oldest
    would lose each MD5 just before it is needed again.
    """

    def __init__(self, capacity: int = 2**21) -> None:
        self._group_bytes_max = capacity // _GROUPS * _RECORD_BYTES
        self._groups = defaultdict[int, bytearray](bytearray)  # each has records of a tag and an MD5

    def get(self, content_hash: str) -> bytes | None:
        group, tag = self._place(content_hash)
        at = group.find(tag)
        return None if at < 0 else bytes(group[at + _TAG_BYTES : at + _RECORD_BYTES])

    def add(self, content_hash: str, md5: bytes) -> None:
        group, tag = self._place(content_hash)
        if tag not in group:
            is_full = len(group) >= self._group_bytes_max
            at = int.from_bytes(md5) * _RECORD_BYTES % len(group) if is_full else len(group)
            group[at : at + _RECORD_BYTES] = tag + md5

    def _place(self, content_hash: str) -> tuple[bytearray, bytes]:
        digest = bytes.fromhex(content_hash)
        return self._groups[int.from_bytes(digest[_TAG_BYTES:]) % _GROUPS], digest[:_TAG_BYTES]
