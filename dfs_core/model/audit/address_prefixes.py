"""Compare two sorted lists of chunk addresses by the checksums of their parts, so that only differences are sent.

A *prefix* is a string of hexadecimal digits, and names the addresses that begin with it. It has sixteen *children*.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence

from blake3 import blake3

from dfs_core.errors import InvalidInput
from dfs_core.model.ids import Address

DIGITS = "0123456789abcdef"
SUM_BYTES = 6  # enough to find the differences; a complete hash confirms the result
EMPTY_SUM = blake3().digest(SUM_BYTES)
_LENGTH = 2 * Address.size
_PREFIX = re.compile(f"[{DIGITS}]{{0,{_LENGTH - 1}}}")


def bounds(prefix: str) -> tuple[bytes, bytes]:
    """Return the first and the last address with this prefix. Raises InvalidInput if it is malformed."""
    if not _PREFIX.fullmatch(prefix):
        raise InvalidInput("malformed request: a prefix of chunk addresses must consist of hexadecimal digits")
    return bytes.fromhex(prefix.ljust(_LENGTH, "0")), bytes.fromhex(prefix.ljust(_LENGTH, "f"))


def with_prefix(addresses: Sequence[bytes], prefix: str) -> Sequence[bytes]:
    """Return those of the sorted `addresses` that have this prefix."""
    first, last = bounds(prefix)
    return addresses[bisect_left(addresses, first) : bisect_right(addresses, last)]


def sums_of_children(prefix: str, pages: Iterable[Sequence[bytes]]) -> list[bytes]:
    """Return the checksum of each child of `prefix`. `pages` list the addresses with that prefix in order."""
    hashes = {digit: blake3() for digit in DIGITS}
    for page in pages:
        for digit, each in hashes.items():
            each.update(b"".join(with_prefix(page, prefix + digit)))
    return [each.digest(SUM_BYTES) for each in hashes.values()]
