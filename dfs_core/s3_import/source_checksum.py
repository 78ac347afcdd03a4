"""Check a downloaded object against the checksum that the source of an import has sent with it."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from dfs_core.errors import DfsError
from dfs_core.gateway.s3 import checksums

_TYPE = "x-amz-checksum-type"
_PART_COUNT = re.compile(r'-(\d{1,5})"?$')


def parts_to_measure(headers: Mapping[str, str]) -> int:
    """Return the number of parts if the checksum in `headers` is or may be a composite one, or else 0.

    A composite checksum covers the checksums of the parts, and ends in "-N". Garage sends it without that suffix and
    without a type. It then looks like the checksum of the whole content, and only the parts can show which it is.
    """
    header = _header(headers)
    if not header or headers.get(_TYPE) == "FULL_OBJECT":
        return 0
    parts = _PART_COUNT.search(headers[header]) or _PART_COUNT.search(headers.get("etag", ""))
    return int(parts[1]) if parts else 0


class SourceChecksum:
    """The check of one download. A composite checksum can be checked only if `part_sizes` are known."""

    def __init__(self, headers: Mapping[str, str], part_sizes: Sequence[int]) -> None:
        self._header = _header(headers)
        self._expected, self._algorithm = headers.get(self._header, ""), checksums.HEADERS.get(self._header, "")
        self._whole = checksums.hasher(self._algorithm) if self._header and "-" not in self._expected else None
        self._parts = [(checksums.hasher(self._algorithm), size) for size in part_sizes]
        self._at = self._filled = 0  # the current part, and how many of its bytes have arrived

    def update(self, block: bytes) -> None:
        if self._whole:
            self._whole.update(block)
        while block and self._at < len(self._parts):
            hasher, size = self._parts[self._at]
            piece, block = block[: size - self._filled], block[size - self._filled :]
            hasher.update(piece)
            self._filled += len(piece)
            if self._filled == size:
                self._at, self._filled = self._at + 1, 0

    def attributes(self) -> dict[str, str]:
        """Return the checksum as the gateway stores it. Raises DfsError if the data does not match it."""
        if self._whole is None and not self._parts:
            return {self._header: self._expected, _TYPE: "COMPOSITE"} if self._header else {}
        if self._whole and checksums.encoded(self._whole.digest()) == self._expected:
            return {self._header: self._expected, _TYPE: "FULL_OBJECT"}
        digests = [(hasher.digest(), size) for hasher, size in self._parts]
        # Without the suffix, S3 clients would reject their downloads.
        composite = f"{self._expected.partition('-')[0]}-{len(digests)}"
        if digests and checksums.combined(self._algorithm, digests, full_object=False) == composite:
            return {self._header: composite, _TYPE: "COMPOSITE"}
        raise DfsError("the downloaded data does not match the source's checksum")


def _header(headers: Mapping[str, str]) -> str:
    return next((name for name in checksums.HEADERS if name in headers), "")
