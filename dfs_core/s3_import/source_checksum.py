"""Check a downloaded object against the checksum that the source of an import has sent with it."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from dfs_core.errors import DfsError
from dfs_core.gateway import checksums

_TYPE = "x-amz-checksum-type"


def parts_to_measure(headers: Mapping[str, str]) -> int:
    """Return the number of parts if the checksum in `headers` may be a composite one without its suffix, or else 0.

    Garage sends the composite checksum of a multipart object without "-N" and without a type. It then looks like the
    checksum of the whole content, and only the sizes of the parts can show which of the two it is.
    """
    header, parts = _header(headers), re.search(r'-(\d{1,5})"?$', headers.get("etag", ""))
    if not header or "-" in headers[header] or headers.get(_TYPE) == "FULL_OBJECT":
        return 0
    return int(parts[1]) if parts else 0


class SourceChecksum:
    """The check of one download. With `part_sizes`, the composite checksum of those parts is accepted too."""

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
        if self._whole is None:
            return {self._header: self._expected, _TYPE: "COMPOSITE"} if self._header else {}
        if checksums.encoded(self._whole.digest()) == self._expected:
            return {self._header: self._expected, _TYPE: "FULL_OBJECT"}
        digests = [(hasher.digest(), size) for hasher, size in self._parts]
        composite = f"{self._expected}-{len(digests)}"  # without the suffix, S3 clients would reject their downloads
        if digests and checksums.combined(self._algorithm, digests, full_object=False) == composite:
            return {self._header: composite, _TYPE: "COMPOSITE"}
        raise DfsError("the downloaded data does not match the source's checksum")


def _header(headers: Mapping[str, str]) -> str:
    return next((name for name in checksums.HEADERS if name in headers), "")
