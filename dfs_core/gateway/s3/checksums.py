"""S3 checksums: compute them while a body arrives, and combine those of the parts of a multipart upload.

The algorithms are listed as `ChecksumAlgorithm` in the S3 API model (botocore, `data/s3`). XXHASH64, XXHASH3 and
XXHASH128 are not supported, and requests that use them are rejected.
"""

from __future__ import annotations

import hashlib
from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Any, Protocol

from dfs_core.gateway.s3.errors import S3Error, not_implemented

CRCS = {"crc32": ("CRC32", 4), "crc32c": ("CRC32C", 4), "crc64nvme": ("CRC64-NVME", 8)}  # (anycrc model, bytes)
HASHES = {"md5": 16, "sha1": 20, "sha256": 32, "sha512": 64}
ALGORITHMS = (*CRCS, *HASHES)
SIZES = {name: size for name, (_, size) in CRCS.items()} | HASHES
HEADERS = {f"x-amz-checksum-{name}": name for name in ALGORITHMS}
_SETTINGS = {f"x-amz-checksum-{name}" for name in ("algorithm", "mode", "type")}
ELEMENTS = {header: f"Checksum{name.upper()}" for header, name in HEADERS.items()}  # header -> XML element


def check_supported(headers: Iterable[str]) -> None:
    """Raise S3Error (NotImplemented) if a header carries a checksum of an algorithm that the gateway cannot verify."""
    for name in headers:
        if name.startswith("x-amz-checksum-") and name not in HEADERS and name not in _SETTINGS:
            raise not_implemented(name)


class Hasher(Protocol):
    """An incremental hash or CRC, with the interface of `hashlib`."""

    def update(self, data: bytes | memoryview, /) -> None: ...
    def digest(self) -> bytes: ...


class _Crc:
    def __init__(self, name: str) -> None:
        self._model, self._size = _model(name), CRCS[name][1]
        self._value: int | None = None

    def update(self, data: bytes | memoryview) -> None:
        self._value = self._model.calc(data) if self._value is None else self._model.calc(data, self._value)

    def digest(self) -> bytes:
        return (self._value or 0).to_bytes(self._size)


@cache
def _model(name: str) -> Any:
    from anycrc import Model  # imported late: only requests with a CRC need it

    return Model(CRCS[name][0])


def hasher(name: str) -> Hasher:
    """Return a new hasher for the algorithm `name`, which is one of ALGORITHMS."""
    if name in CRCS:
        return _Crc(name)
    return hashlib.new(name, usedforsecurity=False)


def encoded(digest: bytes) -> str:
    return b64encode(digest).decode()


def decoded(text: str, name: str) -> bytes:
    """Decode a base64 digest that a client sent. Raises S3Error if it is not a valid digest for the algorithm
    `name`.
    """
    try:
        digest = b64decode(text, validate=True)
    except (Base64Error, ValueError):
        digest = b""
    if len(digest) != SIZES[name]:
        if name == "md5":
            raise S3Error("InvalidDigest", "The Content-MD5 you specified was invalid")
        raise S3Error("BadDigest", f"The value of x-amz-checksum-{name} is not a valid checksum of that type")
    return digest


def combined(name: str, parts: Sequence[tuple[bytes, int]], full_object: bool) -> str:
    """Return the checksum of a multipart object, given the (digest, size) of each part.

    With `full_object`, return the checksum of the concatenated bytes, which is possible only for CRCs. Otherwise return
    the COMPOSITE checksum: the checksum of the parts' digests, followed by "-" and the number of parts.
    """
    if full_object:
        value = int.from_bytes(parts[0][0])
        for digest, size in parts[1:]:
            value = _model(name).combine(value, int.from_bytes(digest), size)
        return encoded(value.to_bytes(CRCS[name][1]))
    outer = hasher(name)
    for digest, _ in parts:
        outer.update(digest)
    return f"{encoded(outer.digest())}-{len(parts)}"
