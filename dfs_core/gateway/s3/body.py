"""Read a request body: decode the aws-chunked encoding, and verify every digest that the client sent."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import re
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Protocol

from dfs_core.gateway.http.transfer_buffers import SMALL_BLOCK_BYTES
from dfs_core.gateway.s3 import checksums
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.signing import ALGORITHM, UNSIGNED, Claim, sign, signing_key
from dfs_core.gateway.s3.spool import Spool

STALL_TIMEOUT_S = 60.0
_STEP_BYTES = 64 * 1024  # must arrive within STALL_TIMEOUT_S
_LINE_BYTES_MAX = 4096
_TRAILERS_MAX = 16
_JOINED_CHUNKS_MAX = 1024  # tiny chunks need far more memory than their bytes
_SIZE_LINE = re.compile(rb"([0-9a-fA-F]{1,16})(?:;chunk-signature=([0-9a-f]{64}))?")
_STREAMING = {  # value of x-amz-content-sha256: (signed, with trailers)
    f"STREAMING-{ALGORITHM}-PAYLOAD": (True, False),
    f"STREAMING-{ALGORITHM}-PAYLOAD-TRAILER": (True, True),
    "STREAMING-UNSIGNED-PAYLOAD-TRAILER": (False, True),
}


class Content(Protocol):
    """A source of raw body bytes. `readany` returns the bytes that have arrived, or b"" at the end."""

    async def readany(self) -> bytes: ...


class Body:
    """A request body that yields its decoded bytes when iterated. Iteration raises S3Error if a digest is wrong.

    After the iteration, `digests` holds the computed digests by algorithm name. `checksum` is the checksum algorithm
    that the client chose, or "". `size` is -1 until the body has been read if the client declared no length.
    `block_bytes` returns how many bytes to collect for the next block.
    """

    def __init__(
        self, content: Content, headers: Mapping[str, str], claim: Claim | None = None, secret: str = ""
    ) -> None:
        self._content = content
        self.block_bytes: Callable[[], int] = lambda: SMALL_BLOCK_BYTES
        self._buffer = bytearray()
        self._ended = False
        self._expected: set[tuple[str, str]] = set()  # (algorithm, value); two different headers can carry an MD5
        self.digests: dict[str, bytes] = {}
        payload = headers.get("x-amz-content-sha256", UNSIGNED)
        self._verifier: _ChunkVerifier | None = None
        self._aws_chunked = payload in _STREAMING
        self._trailers: set[str] = set()
        if self._aws_chunked:
            signed, trailers = _STREAMING[payload]
            if signed:
                if claim is None:
                    raise S3Error("AccessDenied", "An anonymous body cannot have signed chunks")
                self._verifier = _ChunkVerifier(claim, secret)
            if trailers:
                self._trailers = {name.strip().lower() for name in headers.get("x-amz-trailer", "").split(",")} - {""}
        elif payload != UNSIGNED:
            if not re.fullmatch(r"[0-9a-f]{64}", payload):
                raise S3Error(
                    "InvalidArgument", "x-amz-content-sha256 must be a SHA-256 or name a payload signing mode"
                )
            self._sha256 = payload
        self.size = self._declared_size(headers)
        self.checksum = self._read_checksums(headers)
        self._hashers = {name: checksums.hasher(name) for name in self._needed_algorithms(payload)}

    def _declared_size(self, headers: Mapping[str, str]) -> int:
        text = headers.get("x-amz-decoded-content-length" if self._aws_chunked else "content-length", "")
        if not text and "transfer-encoding" in headers:
            return -1
        if not re.fullmatch(r"[0-9]{0,18}", text) or (self._aws_chunked and not text):
            raise S3Error("MissingContentLength", "You must provide the length of the content")
        return int(text or 0)

    def _read_checksums(self, headers: Mapping[str, str]) -> str:
        checksums.check_supported([*headers, *self._trailers])
        given = [name for header, name in checksums.HEADERS.items() if header in headers]
        trailing = [checksums.HEADERS[name] for name in self._trailers if name in checksums.HEADERS]
        if len(given) + len(trailing) > 1:
            raise S3Error("InvalidRequest", "Expecting a single x-amz-checksum- header")
        self._expected = {(name, headers[f"x-amz-checksum-{name}"]) for name in given}
        if "content-md5" in headers:
            self._expected.add(("md5", headers["content-md5"]))
        for name, text in self._expected:
            checksums.decoded(text, name)
        return (given + trailing + [""])[0]

    def _needed_algorithms(self, payload: str) -> set[str]:
        wanted = {name for name, _ in self._expected}
        if self.checksum:
            wanted.add(self.checksum)
        if not self._aws_chunked and payload != UNSIGNED:
            wanted.add("sha256")
        return wanted

    def add_digest(self, name: str) -> None:
        """Also compute the digest with the algorithm `name`. Call this before the first byte is read."""
        if name not in self._hashers:
            self._hashers[name] = checksums.hasher(name)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        size = 0
        async for block in self._decoded() if self._aws_chunked else self._plain():
            size += len(block)
            if 0 <= self.size < size:
                break
            if len(block) < _STEP_BYTES:
                self._hash(block)
                yield block
            else:  # hash in a thread while the caller sends the block
                hashing = asyncio.get_running_loop().run_in_executor(None, self._hash, block)
                yield block
                await hashing
        if size != self.size and self.size >= 0:
            raise S3Error("IncompleteBody", "The length of the body differs from the declared length")
        self.size = size
        self.digests = {name: hasher.digest() for name, hasher in self._hashers.items()}
        self._check()

    def _hash(self, block: bytes) -> None:
        for hasher in self._hashers.values():
            hasher.update(block)

    def _check(self) -> None:
        for name, text in self._expected:
            if self.digests[name] != checksums.decoded(text, name):
                raise S3Error("BadDigest", f"The {name.upper()} you specified did not match what was received")
        if not self._aws_chunked and hasattr(self, "_sha256") and self.digests["sha256"].hex() != self._sha256:
            raise S3Error("XAmzContentSHA256Mismatch", "The provided 'x-amz-content-sha256' does not match the body")

    async def read_all(self, size_max: int) -> bytes:
        """Read the whole body into memory. Raises S3Error if it is larger than `size_max` bytes or fails
        verification.
        """
        with Spool() as spool:
            async for block in self:
                await spool.append(block)
                if spool.size > size_max:
                    raise S3Error("EntityTooLarge", f"The body of this request must not exceed {size_max} bytes")
            return b"".join([block async for block in spool])

    # -- raw bytes

    async def _plain(self) -> AsyncIterator[bytes]:
        while block := await self._read_block():
            yield block

    async def _read_block(self) -> bytes:
        """Read at least `block_bytes()` of raw body, or the rest if the body ends before that.

        Raises S3Error (RequestTimeout) if the client sends fewer than _STEP_BYTES within STALL_TIMEOUT_S.
        """
        blocks: list[bytes] = []
        size = 0
        wanted = self.block_bytes()
        try:
            while size < wanted and not self._ended:
                step_end = size + _STEP_BYTES
                async with asyncio.timeout(STALL_TIMEOUT_S):
                    while size < step_end and not self._ended:
                        block = await self._content.readany()
                        self._ended = not block
                        blocks.append(block)
                        size += len(block)
        except TimeoutError:
            raise S3Error("RequestTimeout", "The body arrived too slowly") from None
        return b"".join(blocks)

    # -- aws-chunked

    async def _decoded(self) -> AsyncIterator[bytes]:
        """Join the chunks that have arrived into one block, which is thus as large as that of a plain body.

        restic sends chunks of 64 KiB, and each block costs a thread handoff and a message to the node.
        """
        pieces: list[bytes] = []
        async for piece in self._chunks():
            pieces.append(piece)
            next_may_wait = len(self._buffer) <= _LINE_BYTES_MAX
            if next_may_wait or len(pieces) == _JOINED_CHUNKS_MAX:
                block = b"".join(pieces)
                pieces.clear()
                yield block
        if pieces:
            yield b"".join(pieces)

    async def _chunks(self) -> AsyncIterator[bytes]:
        while True:
            found = _SIZE_LINE.fullmatch(await self._line())
            if found is None or (self._verifier is not None and found[2] is None):
                raise S3Error("IncompleteBody", "The body is declared as aws-chunked but has an invalid chunk header")
            left = int(found[1], 16)
            hasher = hashlib.sha256()
            last = not left
            while left:
                block = await self._take(left)
                left -= len(block)
                if self._verifier is not None:
                    hasher.update(block)
                yield block
            if self._verifier is not None:
                self._verifier.check(
                    "PAYLOAD", f"{hashlib.sha256().hexdigest()}\n{hasher.hexdigest()}", found[2].decode()
                )
            if last:
                await self._read_trailers()
                return
            if await self._line():
                raise S3Error("IncompleteBody", "A chunk of the body is longer than its declared size")

    async def _take(self, size_max: int) -> bytes:
        if not self._buffer:
            block = await self._read_block()
            if not block:
                raise S3Error("IncompleteBody", "The body ended too early")
            if len(block) <= size_max:
                return block
            self._buffer += block
        block = bytes(memoryview(self._buffer)[:size_max])
        del self._buffer[:size_max]
        return block

    async def _line(self) -> bytes:
        while (end := self._buffer.find(b"\n")) < 0:
            block = b"" if len(self._buffer) > _LINE_BYTES_MAX else await self._read_block()
            if not block:
                raise S3Error("IncompleteBody", "A line of the aws-chunked body is truncated or too long")
            self._buffer += block
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line.removesuffix(b"\r")

    async def _read_trailers(self) -> None:
        """Read the trailing headers that follow the last chunk, and verify their signature.

        If they contain a checksum, save it so that the body can be verified against it. Some clients omit the final
        empty line.
        """
        found: dict[str, str] = {}
        signature = ""
        for _ in range(_TRAILERS_MAX):
            if not self._buffer:
                self._buffer += await self._read_block()
            line = await self._line() if self._buffer else b""
            if not line:
                break
            name, _, value = line.decode("latin-1").partition(":")
            if name.lower() == "x-amz-trailer-signature":
                signature = value.strip()
            else:
                found[name.strip().lower()] = value.strip()
        if self._verifier is not None and self._trailers:
            signed = "".join(f"{name}:{value}\n" for name, value in found.items())
            self._verifier.check("TRAILER", hashlib.sha256(signed.encode("latin-1")).hexdigest(), signature)
        for header in self._trailers & checksums.HEADERS.keys():
            if header not in found:
                raise S3Error("InvalidRequest", f"The declared trailer {header} is missing")
            checksums.decoded(found[header], checksums.HEADERS[header])
            self._expected.add((checksums.HEADERS[header], found[header]))


class _ChunkVerifier:
    """Verifies the chunk signatures of an aws-chunked body.

    The signatures form a chain: each covers the previous one, and the first covers the signature of the request.
    """

    def __init__(self, claim: Claim, secret: str) -> None:
        self._claim, self._key = claim, signing_key(secret, claim.scope)
        self._previous = claim.signature

    def check(self, kind: str, hashes: str, signature: str) -> None:
        claim = self._claim
        text = f"{ALGORITHM}-{kind}\n{claim.time}\n{claim.scope}\n{self._previous}\n{hashes}"
        self._previous = sign(self._key, text)
        if not hmac.compare_digest(self._previous.encode(), signature.encode("latin-1")):
            raise S3Error("SignatureDoesNotMatch", "The signature of a chunk does not match")
